"""Each clause of each write, as one case. A new clause gets a line in ``CLAUSES``.

A line is sent several times. ``{k}`` is a key of a pair in ``main`` that expires, and ``{id}`` that of a row in ``t``,
which ``source`` also has. ``{new}`` and ``{next}`` are such that do not exist yet, and ``{n}`` is a number. Each
execution gets others, so a difference names its line: the key of line 7 begins with 7.
"""

from __future__ import annotations

import re

from kvql.values import literal
from tests.twin.roads.cases import Case, Sent

_MERGE = "MERGE INTO t AS a USING (SELECT {id}::int AS id) AS s ON a.id = s.id"
_MERGE_NEW = "MERGE INTO t USING (SELECT {next}::int AS id) AS s ON t.id = s.id WHEN NOT MATCHED THEN INSERT"
_UPSERT = "INSERT INTO t (id, n) VALUES ({id}, {n}) ON CONFLICT"
CLAUSES = (
    "RESTORE REVISION @0 ON CONFLICT DO NOTHING COMMENT 'c'",
    "RESTORE REVISION @1 TO @0 ON CONFLICT DO UPDATE WITH (FORCE)",
    "RESTORE REVISION @1 TO @0 WHERE updated > {n} COUNTERS (t.n) ON CONFLICT KEEP LATER",
    "RESTORE REVISION WHERE revision = @0 ON CONFLICT DO NOTHING",
    "PUT {new} {n}",
    "PUT {new} {n} TTL 2h",
    "PUT {new} {n} COMMENT 'c'",
    "PUT {new} {n}, {other} 2",
    "PUT {k} {n}, {new} 2 ON CONFLICT DO NOTHING",
    "PUT {new} (1 + {n})",
    "UPSERT {k} {n}",
    "UPSERT {k} {n} TTL 2h",
    "UPSERT {k} {n} COMMENT 'c'",
    "UPSERT {k} {n}, {new} 2",
    "UPSERT {k} (value + {n})",
    "UPDATE {k} {n}",
    "UPDATE {k} {n} COMMENT 'c'",
    "UPDATE {k} (value + {n})",
    "DELETE {k}",
    "DELETE {k} COMMENT 'c'",
    "RENAME KEY {k} TO {new}",
    "RENAME KEY {k} TO {new} COMMENT 'c'",
    *[
        f"{verb} {{k}} {clauses}"
        for verb in ("RENAME KEY", "COPY KEY", "RENAME PREFIX", "COPY PREFIX")
        for clauses in ("TO {new} ON CONFLICT DO UPDATE COMMENT 'c'", "TO {new} INTO main")
    ],
    "UPSERT ({k} || '') {n}",
    "UPSERT (concat({k}, '')) {n}",
    "EXPIRE {k} 2h",
    "EXPIRE {k} 2h COMMENT 'c'",
    "PERSIST {k}",
    "PERSIST {k} COMMENT 'c'",
    "INSERT INTO main VALUES ({new}, {n})",
    "INSERT INTO t (id, n) VALUES ({next}, {n})",
    "INSERT INTO t (id, n) VALUES ({next}, {n}) TTL 2h",
    "INSERT INTO t (id, n) VALUES ({next}, {n}) COMMENT 'c'",
    "INSERT INTO t (id, n) VALUES ({next}, {n}) RETURNING n",
    "INSERT INTO t (id, n) SELECT {next}, n FROM source WHERE id = {id}",
    "INSERT INTO counted DEFAULT VALUES",
    "INSERT INTO counted (id, n) OVERRIDING SYSTEM VALUE VALUES ({next}, {n})",
    "INSERT INTO counted (id, n) OVERRIDING USER VALUE VALUES ({next}, {n})",
    "INSERT OR REPLACE INTO t (id, n) VALUES ({id}, {n})",
    "INSERT OR IGNORE INTO t (id, n) VALUES ({id}, {n})",
    f"{_UPSERT} DO NOTHING",
    f"{_UPSERT} (id) DO UPDATE SET n = t.n + excluded.n",
    f"{_UPSERT} (id) DO UPDATE SET n = 0 WHERE t.id % 2 = 0",
    f"{_UPSERT} ON CONSTRAINT t_pkey DO UPDATE SET n = 0",
    "INSERT INTO t (id, u) VALUES ({next}, {id}) ON CONFLICT (u) WHERE u > 0 DO UPDATE SET n = 0",
    "INSERT INTO signed (u, n) VALUES (0 - {id}::int, {n}) ON CONFLICT (abs(u)) DO UPDATE SET n = excluded.n",
    "INSERT INTO t AS a (id) VALUES ({id}) ON CONFLICT (id) DO UPDATE SET n = a.n + 1",
    "WITH w AS (SELECT {next}::int AS id) INSERT INTO t (id) SELECT id FROM w",
    "UPDATE main SET value = {n} WHERE key = {k}",
    "UPDATE t SET n = {n} WHERE id = {id}",
    "UPDATE t SET n = {n} WHERE id = {id} COMMENT 'c'",
    "UPDATE t SET n = {n} WHERE id = {id} RETURNING n",
    "UPDATE t SET tags[1] = 'b' WHERE id = {id}",
    "UPDATE t SET tags[*] = 'b' WHERE id = {id}",
    "UPDATE t REMOVE tags[1] WHERE id = {id}",
    "UPDATE t SET x = x || 'b' FOR x IN tags WHEN {n} > 21 END WHERE id = {id}",
    "UPDATE t SET n = 0 WHERE id IN ({id}, {id} + 5) BATCHES OF 1",
    "UPDATE t AS a SET n = s.n + 1 FROM source AS s WHERE s.id = a.id AND a.id = {id}",
    "WITH w AS (SELECT {id}::int AS id) UPDATE t SET n = 0 WHERE id IN (SELECT id FROM w)",
    "DELETE FROM t WHERE id = {id}",
    "DELETE FROM t WHERE id = {id} COMMENT 'c'",
    "DELETE FROM t WHERE id = {id} RETURNING n",
    "DELETE FROM t WHERE id IN ({id}, {id} + 5) BATCHES OF 1",
    "DELETE FROM t AS a USING source AS s WHERE s.id = a.id AND a.id = {id}",
    "WITH w AS (SELECT {id}::int AS id) DELETE FROM t WHERE id IN (SELECT id FROM w)",
    "WITH w AS (DELETE FROM t WHERE id = {id} RETURNING n) SELECT n FROM w",
    f"{_MERGE} WHEN MATCHED AND a.id % 2 = 0 THEN UPDATE SET n = 0 WHEN MATCHED THEN DELETE COMMENT 'c'",
    f"{_MERGE} WHEN MATCHED THEN DELETE RETURNING a.id",
    f"WITH w AS (SELECT 1 AS n) {_MERGE_NEW} (id, n) OVERRIDING USER VALUE VALUES (s.id, (SELECT n FROM w))",
    "PUSH {new} {n}, 2 COMMENT 'c'",
    "POP {new} WAIT 1ms COMMENT 'c'",
    "INSERT INTO MEMBERS OF main VALUES ('queue', {n})",
    "UPDATE MEMBERS OF main SET value = value + 1 WHERE key = 'queue' AND value = {n}",
    "PUSH queue {n}",
    "POP queue",
    "TAKE FROM jobs FOR 1h WAIT 1ms",
    "UPDATE jobs SET due = '2000-01-01' WHERE tries > 0",
    "DELETE FROM MEMBERS OF main WHERE value = {n}",
    "RESTORE {k} AS OF REVISION @3 COMMENT 'c'",
    "RESTORE FROM t WHERE id = {id} AS OF REVISION @2 BATCHES OF 1",
    "TRUNCATE counted, source RESTART IDENTITY CASCADE COMMENT 'c'",
)
READS = ("GET {k}", "SELECT n FROM t WHERE id = {id}")
"""Some roads are proved by reads, too."""
TIMES = 5

_NUMBERS = f"generate_series(1, {len(CLAUSES) + len(READS)}) AS line, generate_series(0, 9) AS at"
_SETUP = (
    "CREATE TABLE t (id integer PRIMARY KEY, n integer, u integer, tags text[])",
    "CREATE UNIQUE INDEX ON t (u) WHERE u > 0",
    "CREATE TABLE counted (id integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n integer)",
    "CREATE TABLE source (id integer PRIMARY KEY, n integer)",
    "CREATE TABLE signed (id integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY, u integer, n integer)",
    "CREATE UNIQUE INDEX ON signed (abs(u))",
    "CREATE NAMESPACE main",
    "CREATE NAMESPACE undone",
    "CREATE QUEUE jobs",
    "INSERT INTO jobs (job, due) SELECT n, '2000-01-01'::timestamptz FROM generate_series(1, 4) AS n",
    f"INSERT INTO source SELECT 100 * line + at, at FROM {_NUMBERS}",
    "INSERT INTO main (key, value) SELECT id || 'k', n FROM source TTL 1h",
    "INSERT INTO t SELECT id, n, id, ARRAY['a', 'a'] FROM source",
    "INSERT INTO signed (u, n) SELECT id, n FROM source ORDER BY id",
    "UPDATE main SET value = value + 1",
    "UPDATE t SET n = n + 1",
    "INSERT INTO undone (key, value) VALUES ('a', 1)",
)


def sent(line: int, at: int, *, has_parameters: bool, is_postgres: bool = False) -> Sent:
    number = 100 * (line + 1) + at
    values = {"k": f"{number}k", "new": f"{number}new", "other": f"{number}other", "id": number, "next": number + 50}
    values["n"] = 20 + at
    parameters = []

    def filled(found: re.Match) -> str:
        if not has_parameters:
            return literal(values[found[1]])
        parameters.append(values[found[1]])
        return f"${len(parameters)}" if is_postgres else "?"

    return Sent(re.sub(r"\{(\w+)\}", filled, (*CLAUSES, *READS)[line]), tuple(parameters))


def case(*, has_parameters: bool, is_postgres: bool) -> Case:
    """Send each line with autocommit, and then with other values in a transaction."""
    statements = []
    for line in range(len(CLAUSES) + len(READS)):
        each = [sent(line, at, has_parameters=has_parameters, is_postgres=is_postgres) for at in range(TIMES + 3)]
        statements += each[:TIMES]
        if not re.search(
            "BATCHES|WAIT|^RESTORE REVISION|^MERGE.*RETURNING", each[0].text
        ):  # a transaction refuses these
            statements += [Sent("BEGIN"), *each[TIMES:], Sent("COMMIT")]
    return Case(tuple(map(Sent, _SETUP)), tuple(statements), is_postgres=is_postgres)
