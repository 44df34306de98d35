"""A commit records the paths that it has read, and an undo names the later commits that have read its mistake."""

from __future__ import annotations

from contextlib import closing

import pytest
from kvql_server.sql.history import recorded
from kvql_server.statements.undoing.side_effects import readers

import kvql
from kvql import errors
from tests.server.statements.undoing.twins import Store

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
SETUP = """
CREATE TABLE t (id int PRIMARY KEY, "Unit Price" int, total int, n int, code text UNIQUE);
CREATE TABLE u (id int PRIMARY KEY, x int, y int);
CREATE VIEW v AS SELECT id, "Unit Price" AS cost, total, n FROM t;
INSERT INTO t VALUES (1, 7, 0, 0, 'a'), (2, 8, 0, 0, 'b'); INSERT INTO u VALUES (1, 0, 0), (2, 0, 0);
PUT k {"n": 1, "y": 0, "o": {"a": 1, "b": 2}, "l": [1]}, other {"n": 1, "y": 0}, c 1; PUSH q 1, 2
"""
PRICE = 'UPDATE t SET "Unit Price" = 70 WHERE id = 1'
FIELDS = "UPDATE main SET n = 9, o.a = 9, l = [2] WHERE key = 'k'"
MANY = "; ".join(f"UPDATE u AS {'a' * 50}{n} SET x = 1 WHERE id = 1" for n in range(45))
TOTAL = 'UPDATE t SET total = "Unit Price" * 2 WHERE id = 1'
SKIP = "ON CONFLICT DO NOTHING"
IF_CHEAP = 'ON CONFLICT (id) DO UPDATE SET n = 1 WHERE t."Unit Price" < 10'
CASCADE = "ALTER TABLE u ADD FOREIGN KEY (x) REFERENCES t ON DELETE CASCADE"
DEFAULT = "ALTER TABLE u ALTER x SET DEFAULT 9"
SUM = "UPDATE t SET n = (SELECT sum(x) + 1 FROM u)"

# a ! marks the commits that must be named
STORIES = [
    [PRICE, f"!{TOTAL}", 'UPDATE t SET total = "Unit Price" WHERE id = 2', "UPDATE t SET n = n + 1"],
    [PRICE, "UPDATE v SET n = 1 WHERE id = 1", "!UPDATE v SET total = cost WHERE id = 1"],
    [PRICE, 'UPDATE t SET "Unit Price" = "Unit Price" + 1 WHERE id = 1 RETURNING *, "Unit Price"'],
    [PRICE, '!UPDATE t SET n = 1 WHERE "Unit Price" < 10', "!UPDATE t SET total = n WHERE id = 1"],
    [PRICE, '!DELETE FROM t WHERE id IN (1, 2) AND "Unit Price" < 10'],
    [PRICE, "UPDATE u SET x = (SELECT count(*) FROM t)", "!UPDATE u SET x = (SELECT sum(cost) FROM v)"],
    [PRICE, f"!{TOTAL}", "!UPDATE u SET x = total FROM t WHERE t.id = u.id", "!INSERT INTO u SELECT 3, sum(x) FROM u"],
    [PRICE, "!CREATE TABLE copied AS SELECT * FROM t", "CREATE TABLE ids AS SELECT id FROM t"],
    [PRICE, "!INSERT INTO main SELECT 'row' || id, to_jsonb(t) FROM t"],
    [PRICE, '!MERGE INTO u USING t ON u.id = t.id WHEN MATCHED THEN UPDATE SET x = "Unit Price"'],
    [PRICE, '!INSERT INTO t (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET total = t."Unit Price"'],
    [PRICE, "!WITH w AS (UPDATE v SET n = 1 WHERE id = 1 RETURNING *) INSERT INTO u SELECT 3, cost FROM w"],
    [PRICE, '!INSERT INTO u SELECT 3, max(p) FROM t, LATERAL (SELECT t."Unit Price" AS p) AS l'],
    [PRICE, '!INSERT INTO u SELECT 3, 1 FROM t GROUP BY "Unit Price" LIMIT 1'],
    [PRICE, '!UPDATE t SET n = 1 WHERE "Unit Price" > 0 BATCHES OF 5'],
    [PRICE, 'ALTER TABLE t RENAME "Unit Price" TO p', "ALTER TABLE t RENAME TO r", "!UPDATE r SET total = p"],
    [PRICE, "DROP VIEW v", '!ALTER TABLE t ALTER total TYPE bigint USING "Unit Price"'],
    [PRICE, "!UPDATE t SET id = 5 WHERE id = 1", '!UPDATE t SET total = "Unit Price" WHERE id = 5'],
    [PRICE, f"BEGIN; {MANY}; UPDATE t SET n = 1; COMMIT", f"!BEGIN; {MANY}; {TOTAL}; COMMIT"],
    [PRICE, f"BEGIN; SAVEPOINT s; {TOTAL}; ROLLBACK TO s; UPDATE t SET n = 1; COMMIT"],
    ["DELETE FROM t WHERE id = 1", "UPDATE t SET n = 1 WHERE id = 2", "!UPDATE u SET x = (SELECT count(*) FROM t)"],
    [
        "UPDATE t SET code = 'c' WHERE id = 1",
        "!INSERT INTO t (id, code) VALUES (3, 'c') ON CONFLICT (code) DO UPDATE SET n = 1",
    ],
    [FIELDS, "UPDATE other (jsonb_set(value, '{y}', to_jsonb(n)))", "!UPDATE k (jsonb_set(value, '{y}', to_jsonb(n)))"],
    [FIELDS, "UPDATE main SET y = o.b WHERE key = 'k'", "!UPDATE main SET y = o WHERE key = 'k'"],
    [FIELDS, """UPDATE k (json_patch(value, {"n": (n + 1)}))""", """!UPDATE k (value || {"y": (n + 1)})"""],
    [FIELDS, "!UPDATE main SET n = greatest(n - 1, 0) WHERE key = 'k'"],
    [FIELDS, "!RENAME KEY k TO z", "!UPDATE main SET y = l[0] WHERE key = 'z'"],
    [PRICE, "CREATE TABLE w AS SELECT * FROM v", "!INSERT INTO u SELECT 3, max(cost) FROM w", "DROP TABLE w PURGE"],
    [
        PRICE,
        "CREATE TABLE w (c int) WITH (history = '0s'); INSERT INTO w SELECT cost FROM v",
        "!INSERT INTO u SELECT 3, max(c) FROM w",
    ],
    ["CREATE OR REPLACE VIEW v AS SELECT id, 1 AS cost, total, n FROM t", "!UPDATE u SET x = cost FROM v"],
    [FIELDS, "UPDATE u SET y = cost FROM v", "DROP VIEW v"],
    ["EXPIRE k 1h", "UPDATE main SET y = n WHERE key = 'k'", "!UPDATE main SET y = 5 WHERE key.ttl IS NOT NULL"],
    [
        "DELETE FROM u WHERE id = 1",
        "!TRUNCATE u",
        "INSERT INTO u VALUES (5)",
        "!UPDATE t SET n = (SELECT max(x) FROM u)",
    ],
    ["UPDATE u SET x = 1", "TRUNCATE u"],
    ["PUT a 1", f"INSERT VALUES ('b', 2) {SKIP}", f"!INSERT VALUES ('a', 2), ('d', 1 + 2) {SKIP}"],
    ["PUT a 1", f"!INSERT INTO main SELECT code, 2 FROM t {SKIP}"],
    [PRICE, f"INSERT INTO t (id) VALUES (2) {IF_CHEAP}", f"!INSERT INTO t (id) VALUES (1), (2) {IF_CHEAP}"],
    [PRICE, 'ALTER TABLE t ADD g int GENERATED ALWAYS AS ("Unit Price" * 2) STORED', "!UPDATE u SET x = g FROM t"],
    ["UPDATE u SET x = 2", CASCADE, "UPDATE t SET n = 1 WHERE id = 2", "!DELETE FROM t WHERE id = 2"],
    ["UPDATE u SET y = 2", "UPDATE u SET x = 2", CASCADE, "DELETE FROM t WHERE id = 2"],
    ["BEGIN; DROP TABLE u; CREATE TABLE u (id int); COMMIT", "!UPDATE t SET n = (SELECT count(*) + 1 FROM u)"],
    [DEFAULT, SUM, "INSERT INTO u (id) VALUES (3)", f"!{SUM}"],
    ["PUSH q 3", "PUSH q 4", "!UPDATE u SET x = (SELECT count(*) FROM MEMBERS OF main)"],
]


def named(ask, notices):
    doubts = [one for one in notices if "read data changed by the undone commits" in one.message]
    assert [one.sqlstate for one in doubts] in ([], [errors.DOUBT], [errors.DOUBT] * 2)  # certain and less certain
    return sorted({row[0] for one in doubts for row in ask(one.hint)})


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("story", STORIES, ids=lambda story: story[-1][-50:])
def test_exactly_the_readers_are_named(story, monkeypatch):
    monkeypatch.delattr(recorded, "_of_text")  # nothing parses the text of a new commit
    with closing(Store(script=SETUP)) as store:
        undo = store.happen(story[0])
        expected = []
        for text in story[1:]:
            store(text.removeprefix("!"))
            if text.startswith("!"):
                expected.append(store.revision)
        assert named(store, store.first.result(f"{undo} ON CONFLICT MERGE").notices) == expected


PARTIAL = "CREATE UNIQUE INDEX ON u (x) WHERE y > 0"
FORMULA = "CREATE UNIQUE INDEX ON t (lower(code))"
BY_PARTIAL = "INSERT INTO u VALUES (3, 0, 1) ON CONFLICT (x) WHERE y > 0 DO UPDATE SET x = 5"
BY_FORMULA = "INSERT INTO t (id, code) VALUES (3, 'A') ON CONFLICT (lower(code)) DO UPDATE SET n = t.n + 1"
LINKED = "UPDATE u SET x = id"
REMOVAL = "DELETE FROM t WHERE id = 2"


@pytest.mark.parametrize(
    ("setup", "mistake", "later"),
    [
        (PARTIAL, "UPDATE u SET y = 1 WHERE id = 1", f"!{BY_PARTIAL}"),
        (FORMULA, "UPDATE t SET code = 'A' WHERE id = 1", f"!{BY_FORMULA}"),
        (FORMULA, "UPDATE t SET n = 7", BY_FORMULA),
        (LINKED, "CREATE UNIQUE INDEX ON u (x)", "!INSERT OR REPLACE INTO u VALUES (3, 1, 0)"),
        (LINKED, "CREATE UNIQUE INDEX ON u (x)", "UPDATE u SET y = 1 WHERE x = 1"),
        (FORMULA, "CREATE INDEX ON t (code)", BY_FORMULA),
        (LINKED, CASCADE, f"!{REMOVAL}"),
        (f"{LINKED}; {CASCADE}", "ALTER TABLE u ADD CHECK (x > 0), ALTER x SET DEFAULT 1", REMOVAL),
        (
            f"{LINKED}; ALTER TABLE u ADD FOREIGN KEY (x) REFERENCES t ON DELETE SET DEFAULT",
            "ALTER TABLE u ALTER x SET DEFAULT 1",
            f"!{REMOVAL}",
        ),
        (
            "CREATE TABLE w (code text REFERENCES t (code) ON DELETE CASCADE); INSERT INTO w VALUES ('a')",
            "UPDATE t SET code = CASE id WHEN 1 THEN 'b' ELSE 'a' END",
            f"!{REMOVAL}",
        ),
    ],
)
def test_a_constraint_reads_for_its_statement(setup, mistake, later):
    with closing(Store(script=f"{SETUP}; {setup}")) as store:
        undo = store.happen(mistake)
        store(later.removeprefix("!"))
        expected = [store.revision] if later.startswith("!") else []
        notices = store.first.result(f"{undo} ON CONFLICT MERGE").notices
        assert named(store, notices) == expected
        assert not (expected and any("merged cleanly" in one.message for one in notices))
        assert errors.STILL_WRONG not in [one.sqlstate for one in notices]  # the result may be right


@pytest.mark.parametrize("is_repaired", [False, True])
def test_each_write_that_took_a_wrong_default_is_named(is_repaired):
    with closing(Store(script=SETUP)) as store:
        undo = store.happen(DEFAULT)
        store("UPDATE u SET x = x + 1")
        first = store.revision + 1
        store("INSERT INTO u (id) VALUES (3)")
        store("UPDATE u SET x = DEFAULT WHERE id = 1")
        store("INSERT OR REPLACE INTO u (id) VALUES (2)")
        store("INSERT INTO u (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET y = excluded.x")
        if is_repaired:
            store("ALTER TABLE u ALTER x DROP DEFAULT")
        notices = store.first.result(f"{undo} ON CONFLICT MERGE").notices
        [hint] = [one.hint for one in notices if "while the undone schema change was in effect" in one.message]
        assert sorted(row[0] for row in store(hint)) == list(range(first, first + 4))


def check_repeated_statements(con):
    """The later executions run as prepared functions. Only a parameter tells an addition from a read."""
    con.executescript(SETUP)
    con.executescript(f"BEGIN; {PRICE}; {FIELDS}; COMMIT")
    mistake = con.last_revision
    expected = []
    for text, harmless, reading in [
        ('UPDATE t SET total = "Unit Price" WHERE id = ?', 2, 1),
        ("UPDATE k (jsonb_set(value, ?, to_jsonb((value->>'n')::int + 1)))", "{n}", "{y}"),
        ("UPDATE main SET value = jsonb_set(value, ?, to_jsonb(n + 1)) WHERE key = 'k'", "{n}", "{y}"),
    ]:
        for parameter in [harmless] * 4 + [reading, harmless] * 8:
            con.execute(text, [parameter])
            if parameter == reading:
                expected.append(con.last_revision)
    notices = con.execute(f"DRY RUN RESTORE REVISION {mistake} ON CONFLICT MERGE").notices
    assert named(con.execute, notices) == expected
    return mistake, expected


def test_reads_of_prepared_statements_outlast_the_log(tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as con:
        mistake, expected = check_repeated_statements(con)
        con.execute("VACUUM")
    with kvql.connect(tmp_path, autocommit=True) as con:
        assert named(con.execute, con.execute(f"RESTORE REVISION {mistake} ON CONFLICT MERGE").notices) == expected


@pytest.mark.parametrize("text", ["DELETE FROM t WHERE id = ?", f"INSERT INTO u (id) VALUES (101), (?) {SKIP}"])
def test_prepared_cascades_and_skips_are_reads(text):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript(f"{SETUP}; UPDATE u SET x = 1; {CASCADE}; INSERT INTO t (id) SELECT generate_series(10, 29)")
        mistake = con.execute("INSERT INTO u SELECT id + 100, id FROM t").revision
        expected = [con.execute(text, [number]).revision for number in range(10, 30)]
        assert named(con.execute, con.execute(f"RESTORE REVISION {mistake} ON CONFLICT MERGE").notices) == expected


def test_the_counter_of_a_dict_reads_nothing(tmp_path):
    with kvql.open(tmp_path) as pairs, kvql.connect(tmp_path, autocommit=True) as con:
        pairs["c"] = 1
        con.execute("UPDATE c 50")
        assert pairs.incr("c") == 51
        assert not named(con.execute, con.execute(f"RESTORE REVISION {con.last_revision} ON CONFLICT MERGE").notices)


def test_reads_have_no_values_and_are_purged_with_their_table(tmp_path):
    def is_stored(word):
        return any(word in path.read_bytes() for path in tmp_path.iterdir())

    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript("""CREATE NAMESPACE d; INSERT INTO d VALUES ('k', {"y": 1})""")
        con.execute("UPDATE d SET y = coalesce(value.rare_field, value[?], 2)", ["secret"])
        assert is_stored(b"v.rare_field") and not is_stored(b"secret")
        con.execute("DROP NAMESPACE d PURGE")
        assert not is_stored(b"rare_field")


def test_a_temporary_table_may_have_carried_the_mistake():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript(f"{SETUP}; {PRICE}")
        undo = f"RESTORE REVISION {con.last_revision}"
        con.executescript("CREATE TEMP TABLE w AS SELECT * FROM v; INSERT INTO u SELECT 3, max(cost) FROM w")
        reader = con.last_revision
        assert named(con.execute, con.execute(undo).notices) == [reader]


@pytest.mark.parametrize("is_saved", [False, True])
def test_commits_that_read_nothing_are_passed_over(tmp_path, monkeypatch, is_saved):
    asked = []
    has_read = readers._has_read
    monkeypatch.setattr(readers, "_has_read", lambda lines: asked.append(lines) or has_read(lines))
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript("PUT a 1; UPDATE a 2")
        undo = f"DRY RUN RESTORE REVISION {con.last_revision}"
        con.execute("INSERT INTO main SELECT 'b', sum(value) FROM main")
        reader = con.last_revision
        con.execute("VACUUM")
        con.executemany("UPSERT ? 1", [(f"k{n}",) for n in range(4_000)])
        if is_saved:
            con.execute("VACUUM")
        assert named(con.execute, con.execute(undo).notices) == [reader]
        assert len(asked) < 1_500
