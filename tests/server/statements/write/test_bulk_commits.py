"""A statement that writes very many pairs commits them as a layer. Users see no difference from an ordinary commit."""

import errno
import json
import random
import subprocess
import sys
from decimal import Decimal

import pytest
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.hashtable.lsm import stack, writer
from kvql_server.statements.write.updates import assignments
from kvql_server.tools.verify.check_store import examine

import kvql
from kvql.values import Json
from tests.repetitions import enough
from tests.soak.columns import answer
from tests.spilling import spill_early

COUNT = 300
EVERYTHING = "SELECT key, value::text, key.version, key.comment, key.expires_at IS NULL FROM {} ORDER BY key"


@pytest.fixture
def commits(monkeypatch):
    """Make bulk commits from a few pairs on, and return a list that has the revision of each."""
    monkeypatch.setattr(writer, "COLUMN_PAIRS", 64)
    return spill_early(monkeypatch, 2000)


def fill(con, count=COUNT):
    choices = random.Random(1)
    rows = [
        (
            f"k{n * 7 % count:03}",
            {"n": n, "g": n % 5, "mail": f"m{n}", "in": {"p": Decimal(n) / 4}, "t": choices.choice(["é\n", "x"])},
        )
        for n in range(count)
    ]
    con.execute("CREATE NAMESPACE t")
    con.execute("USE t")
    con.executemany("PUT ? ?", rows)
    return con


@pytest.fixture
def con(tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as made:
        yield fill(made)


def statement(choices):
    source, target = choices.sample(["t", "t", "u"], 2)
    where = choices.choice(
        ["TRUE", "n % 2 = 0", "g = 3", "n > 100", "key >= 'k100'", "mail >= 'm2'", "g IN (SELECT 1)"]
    )
    change = choices.choice(
        [
            "n = n + 1",
            '"in".p = n / 8.0',
            "g = (g + 1) % 5, extra = mail",
            "mail = 'm' || (n % 250)",
            "mail = mail || 'x'",
            "mail = NULL",
            "key.ttl = 1h",
            "key.ttl = NULL",
            "value = value || '{\"z\": [1]}'::json",
            "n = 1 / (n - 150)",
            "t = now() - now()",
            "t = 0.5::float * n",
            "fresh = coalesce(fresh, 0) + 1",
            't = "in"',
            "key.expires_at = now() - 1h",
        ]
    )
    key = choices.choice(["key", "key || 'a'", "key || 'b'", "reverse(key)", "'c' || g"])
    return choices.choice(
        [
            f"UPDATE {source} SET {change} WHERE {where} COMMENT 'why'",
            f"UPDATE {source} SET {change} WHERE {where}",
            "UPDATE t SET g = o.g FROM u AS o WHERE o.key = t.key",
            f"DELETE FROM {source} WHERE {where} AND n % {choices.randint(1, 4)} = 0",
            f"INSERT INTO {target} SELECT {key}, value FROM {source} WHERE {where}",
            f"INSERT INTO u SELECT {key}, value FROM t WHERE {where} TTL 2h",
            f"INSERT INTO typed (n, mail) SELECT n, mail FROM t WHERE {where}",
            "UPDATE typed SET n = n * 2, mail = upper(mail)",
        ]
    )


def outcome(con, text):
    try:
        cursor = con.execute(text)
        return cursor.rowcount, repr(cursor.notices)
    except kvql.Error as e:
        return e.sqlstate


@pytest.mark.long
@pytest.mark.parametrize(
    "seed", [0, *[pytest.param(seed, marks=pytest.mark.long) for seed in range(1, enough(2, soak=6))]]
)
def test_random_statements_do_the_same_as_in_memory(tmp_path, commits, seed, monkeypatch):
    choices = random.Random(seed)
    with kvql.connect(tmp_path, autocommit=True) as stored, kvql.connect(":memory:", autocommit=True) as plain:
        for con in (stored, plain):
            fill(con).executescript(
                "CREATE NAMESPACE u; CREATE NAMESPACE typed (n INTEGER, mail TEXT); CREATE INDEX ON t (g); "
                "CREATE UNIQUE INDEX ON u (mail)" + "; CREATE UNIQUE INDEX ON t (mail)" * (seed % 2)
            )
        for _ in range(40):
            text, found = statement(choices), []
            for con in (stored, plain):
                monkeypatch.setattr(assignments, "_MANY", 2 if con is stored else 10**9)
                before = con.execute("SELECT 1").revision
                found.append(
                    [outcome(con, text), *[answer(con, EVERYTHING.format(name)) for name in ("t", "u", "typed")]]
                )
                found[-1] += [
                    answer(con, EVERYTHING.format(f"t AS OF REVISION {before}")),
                    answer(con, "SELECT key FROM t WHERE g = 3 AND key < 'k1'"),
                    answer(con, "SELECT key FROM u WHERE mail = 'm12'"),
                    answer(con, "SELECT (SELECT count(*) FROM t), (SELECT count(*) FROM u)"),
                ]
            assert found[0] == found[1], text
    assert len(commits) > 10
    assert not examine(OsReader(), str(tmp_path)).findings


@pytest.mark.long
def test_a_bulk_commit_can_be_undone(con, commits):
    before = con.execute("SELECT key, value FROM t")
    rows = before.fetchall()
    for text in ("UPDATE t SET n = 0", "DELETE FROM t WHERE TRUE", "INSERT INTO t SELECT key || 'x', value FROM t"):
        con.execute(text)
        con.execute(f"RESTORE FROM t WHERE TRUE AS OF REVISION {before.revision}")
        assert con.execute("SELECT key, value FROM t").fetchall() == rows
    assert len(commits) == 6


def test_batches_are_ordinary_commits(con, commits):
    assert con.execute("UPDATE t SET n = 0 BATCHES OF 200").rowcount == COUNT
    assert not commits


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        ("int[]", "{1,NULL}"),
        ("float[]", "{1e30,0.5}"),
        ("jsonb", '{"a": [1.50, "é"], "b": {}}'),
        ("json", '{"b":  1e2}'),
        ("numeric(5, 2)", "2"),
        ("float", "Infinity"),
        ("interval", "1 mon"),
        ("bytea", "ab"),
    ],
)
def test_a_backfill_of_many_rows_stores_what_one_of_few_does(monkeypatch, kind, text):
    found = []
    for many in (2, 10**9):
        monkeypatch.setattr(assignments, "_MANY", many)
        with kvql.connect(":memory:", autocommit=True) as con:
            con.execute(f"CREATE TABLE t (a {kind}, b {kind})")
            con.execute(f"INSERT INTO t (b) SELECT '{text}'::{kind} FROM generate_series(1, 3)")
            con.execute("UPDATE t SET a = b")
            found.append(con.execute("SELECT value::text FROM t WHERE a IS NOT NULL").fetchall())
    assert found[0] == found[1] != []


@pytest.mark.parametrize(
    "odd",
    [
        '{"a": "é", "b": "ü"}',
        '{"b": {"a": 1}, "a": [1, {"c": 2}]}',
        '{"b": {"a": 1}}',
        '{"b": 1}',
        '{"x\\"a": 1}',
        '{"b": "\\"a\\": 1", "a": null}',
        '[{"a": 1}]',
    ],
)
@pytest.mark.parametrize("new", ["2", "NULL", "'\"a\": ö'", "e'1\\n2'", """'{"a": [1, 2.50]}'::json"""])
def test_one_member_is_set_in_many_rows_as_in_few(monkeypatch, odd, new):
    found = []
    for many in (2, 10**9):
        monkeypatch.setattr(assignments, "_MANY", many)
        with kvql.connect(":memory:", autocommit=True) as con:
            texts = ['{"a": 1}', odd, '{"c": 1.0, "a": 10, "d": []}']
            con.executemany("PUT ? ?", [(f"k{n}", Json.parse(text)) for n, text in enumerate(texts)])
            found.append([outcome(con, f"UPDATE main SET a = {new}"), answer(con, "SELECT value::text")])
    assert found[0] == found[1]


BULK_PROGRAM = """
import sys, kvql
from kvql_server.transaction import write_set
write_set.SPILL_BYTES = 2000
with kvql.connect(sys.argv[1], autocommit=True) as con:
    con.execute(sys.argv[2])
"""


@pytest.mark.long
@pytest.mark.parametrize("history", ["1h", "0s"])
def test_another_program_sees_the_commit_and_goes_on(con, tmp_path, history):
    con.execute(f"ALTER NAMESPACE t SET (history = '{history}')")
    con.execute("INSERT INTO other VALUES ('a', 1)")
    with kvql.connect(tmp_path) as reader, kvql.connect(tmp_path) as writer, con.watch("WATCH t") as events:
        assert reader.execute("SELECT sum(g) FROM t").fetchall() == [(600,)]
        writer.execute("UPDATE other SET value = value + 1")
        subprocess.run([sys.executable, "-c", BULK_PROGRAM, tmp_path, "UPDATE t SET g = 1"], check=True)
        assert len(list(tmp_path.glob("log-*"))) == 1  # no other program can follow the older ones
        assert con.execute("SELECT sum(g) FROM t").fetchall() == [(COUNT,)]
        assert reader.execute("SELECT sum(g) FROM t").fetchall() == [(600,)]
        writer.commit()
        reader.execute("UPDATE t SET g = 9 WHERE key = 'k001'")
        with pytest.raises(kvql.Error, match="could not serialize"):
            reader.commit()
        seen = [next(events) for _ in range(COUNT)]
    assert len({event.key for event in seen}) == COUNT
    assert {event.value["g"] for event in seen} == {1}
    assert con.execute("SELECT value FROM other").fetchall() == [(2,)]


@pytest.mark.guarantee("atomicity")
def test_a_full_disk_fails_only_the_statement(con, commits, tmp_path, monkeypatch):
    def full(self):
        self.writer.end_file()
        written.extend(tmp_path / layer.file for layer in self.writer.layers)
        raise OSError(errno.ENOSPC, "No space left on device")

    written = []
    with monkeypatch.context() as patch:
        patch.setattr("kvql_server.engines.hashtable.lsm.bulk.BulkLayer.finish", full)
        assert con.execute("UPDATE t SET n = 1").rowcount == COUNT  # it fits into the log
        patch.setattr("kvql_server.transaction.write_set.WriteSet.take_back", lambda _: False)
        assert outcome(con, "UPDATE t SET g = 1") == "53100"
    assert written and not any(path.exists() for path in written)
    assert con.execute("SELECT sum(g) FROM t").fetchall() == [(600,)]
    assert con.execute("UPDATE t SET g = 1").rowcount == COUNT and len(commits) == 1


@pytest.mark.long
def test_other_members_keep_their_stored_form(monkeypatch):
    for other in (
        "1e2",
        "1E2",
        "-0",
        "0.0000001",
        '"\\u0001\\/"',
        "1.50",
        "[1e-2, {}]",
        "10" * 40,
        "[2.5e+10]",
        "1E-300",
    ):
        text = f'{{"a": 1, "b": {other}}}'
        found = []
        for many in (2, 10**9):
            monkeypatch.setattr(assignments, "_MANY", many)
            with kvql.connect(":memory:", autocommit=True) as con:
                con.executemany("PUT ? ?", [(f"k{n}", Json.parse(text)) for n in range(3)])
                con.execute("UPDATE main SET a = a / 3.0, c = 1e30::float")
                found.append(con.execute("SELECT value::text").fetchall())
        assert found[0] == found[1]


@pytest.mark.long
def test_an_import_keeps_few_pairs_in_memory_and_finds_keys_that_exist(tmp_path, monkeypatch):
    from kvql_server.engines.hashtable.maintenance import program, rules
    from kvql_server.frontends import local

    monkeypatch.setattr(rules, "LOAD_BYTES", 1 << 20)
    monkeypatch.setattr(program, "IMPORT_PAIRS", 100)
    monkeypatch.setattr(stack, "_IMPORT_HASHES", 0)
    rows = [{"id": f"k{n * 7919 % 20_000}", "text": "x" * 200} for n in range(20_000)]
    (tmp_path / "rows.jsonl").write_text("\n".join(map(json.dumps, [*rows, rows[7]])))
    with kvql.connect(tmp_path / "store", autocommit=True, files=tmp_path) as con:
        assert "k15433" in str(answer(con, "IMPORT FROM 'rows.jsonl' INTO t KEY id"))
        table = local._open[str((tmp_path / "store").resolve())].engine._store.tables["t"]
        assert table.in_layers._hashes is not None and len(table.entries) < 10_000
        assert con.execute("SELECT count(*), count(DISTINCT key) FROM t").fetchall() == [(20_000, 20_000)]
