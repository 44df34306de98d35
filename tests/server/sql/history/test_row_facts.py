"""The history records what each write has done to a row, and older commits are judged by their syntax trees."""

from __future__ import annotations

from contextlib import closing
from types import SimpleNamespace

import pytest
import redis
from kvql_server.engines import base
from kvql_server.engines.base import Delete, Put, Transaction, at_once
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.engines.hashtable.engine import HashTableEngine
from kvql_server.model import write_metadata
from kvql_server.model.commit_statement_format import _without_facts, line_of
from kvql_server.sql.history.recorded import statements_of
from kvql_server.sql.history.row_facts import FactReader
from kvql_server.transaction import write_set
from msgspec.structs import replace

from tests.folders import add_layer, as_program, with_checkpoints
from tests.hash_tables import back_up, close_unsaved, step
from tests.server.frontends.postgres.port import connect, started
from tests.server.statements.purging.stores import Store
from tests.servers import ADMIN, PASSWORD

DOCUMENT = '{"n": 5, "m": 2, "name": "n", "tags": ["x"], "p": {"q": 1}}'
WORK = SimpleNamespace(turn=at_once, take=lambda size: None)
PREPARED = 40
"""After so many executions, a statement is prepared."""


def listed(engine, storage, after):
    async def read():
        with closing(engine.snapshot()) as snapshot:
            return [one async for page in snapshot.facts(storage, after, snapshot.revision) for one in page]

    return [(one.key, one.text.replace("\t", " ").replace("\n", " from ")) for one in step(read())]


def last_facts(store, script, storage="d"):
    return dict(listed(store.engine, storage, store.revision_of(script) - 1))


def record_as_release_0_5(monkeypatch):
    """Make the engine store commits without the facts of their rows and statements."""
    commit_many = HashTableEngine.commit_many

    def without_facts(commit):
        writes = [replace(write, facts="") if type(write) is base.Put else write for write in commit.writes]
        return replace(commit, writes=writes, statements=_without_facts(commit.statements))

    def commit(engine, commits, relied=()):
        return commit_many(engine, [without_facts(one) for one in commits], relied)

    monkeypatch.setattr(HashTableEngine, "commit_many", commit)


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with closing(Store(tmp_path_factory.mktemp("facts"))) as made:
        made("CREATE NAMESPACE d; USE d")
        yield made


@pytest.fixture
def store(shared):
    shared(f"TRUNCATE d; PUT a {DOCUMENT}; PUT c 5")
    return shared


@pytest.mark.parametrize(
    ("clause", "expected"),
    [
        ("n = n + 1", "+.n"),
        ("n = 1 + d.value.n - m", "+.n"),
        ("n = coalesce(n, 0) - (SELECT count(*) FROM d)", "+.n"),
        ("value[name] = value[name] + 1", "+.n"),
        ("n = CASE WHEN m = 1 THEN n + 1 WHEN m = 2 THEN n - 1 ELSE n END", "+.n"),
        ("n = least(greatest(n - 5, 0), 9)", "+.n"),
        ("n = greatest(n - 6, 0)", "~.n"),
        ("n = greatest(n, 7)", "~.n"),
        ("n = CASE WHEN n > 0 THEN n - 1 ELSE n END", "~.n"),
        ("n = 1 - n, m = m + m", "~.n ~.m"),
        ("n = coalesce(n, m) + 1", "~.n"),
        ('tags = coalesce(tags, []) || ["y"]', ">.tags"),
        ("n = 2 * n + 1", "~.n"),
        ("n = coalesce(n, 100) + 1", "~.n"),
        ("n = (SELECT d.n * g FROM generate_series(2, 2) AS g)", "~.n"),
        ("n = m + 1, m = m, key.ttl = 1h REMOVE p.q", "=.n =.p.q"),
        ("n = coalesce(7, n)", "?.n"),
        ('tags = tags || ["y"]', ">.tags"),
        ("tags = array_append(tags, 'y')", ">.tags"),
        ('tags = ["y"] || tags', "~.tags"),
        ("tags[0] = 'y'", "~.tags"),
        ("t = 'y' FOR t IN tags END", "~.tags"),
        ("p = jsonb_set(p, '{q}', to_jsonb((p ->> 'q')::int + 1))", "+.p.q ?.p.q.%cint4"),
        ('value = json_patch(value, {"p": {"q": 2}, "a.b": 1})', "=.a%2Eb =.p.q"),
        ('value = json_patch(value, {"p": {"q": (p.q + 1)}})', "+.p.q"),
        ('value = value || {"m": 3}', "=.m"),
        ('value = {"n": (n + 1)}', "= +.n"),
    ],
)
def test_the_facts_of_an_assignment(store, clause, expected):
    assert last_facts(store, f"UPDATE d SET {clause} WHERE key = 'a'") == {"a": expected}


UPSERT = "INSERT INTO d VALUES ('c', 1), ('e', 1), ('f', 9) ON CONFLICT DO UPDATE SET value = value"
MERGE = """MERGE INTO d USING (VALUES ('c', 1), ('e', 2)) AS s (k, x) ON d.key = s.k
    WHEN MATCHED THEN UPDATE SET value = s.x + d.value WHEN NOT MATCHED THEN INSERT VALUES (s.k, s.x)"""


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("UPSERT c 6", {}),
        ("UPSERT e (coalesce(value, 0) + 1)", {"e": "+"}),
        (f"{UPSERT} + excluded.value", {"c": "+", "e": "+", "f": "+"}),
        (f"{UPSERT} + 1", {"c": "+", "e": "+", "f": "~"}),
        (MERGE, {"c": "+", "e": "+"}),
        ("UPDATE c (value + 1); UPDATE c (value - 3); EXPIRE c 1h", {"c": "+"}),
        ("UPDATE c (value + 1); UPDATE c (value * 3)", {"c": "~"}),
        ("UPDATE c (value + 1); UPDATE c 3", {"c": "="}),
        ("UPDATE c 3; UPDATE c (value + 1)", {}),
        ("DELETE c; UPSERT c (coalesce(value, 0) + 1)", {}),
        ("TRUNCATE d; UPSERT c (coalesce(value, 0) + 1)", {}),
        ("UPDATE c (value + 1); SAVEPOINT s; UPDATE c 3; RENAME KEY c TO e; ROLLBACK TO s", {"c": "+"}),
        ("DELETE c; UPDATE d SET n = 1; UPDATE d SET n = n + 1, m = m + 1", {"a": "=.n +.m"}),
        ("RENAME KEY c TO e; UPDATE e (value + 1); RENAME KEY e TO f", {"f": "+ from c"}),
        ("RENAME KEY a TO e; RENAME KEY c TO a; RENAME KEY e TO c", {"a": "- from c", "c": "- from a"}),
        ("PUT e 1; RENAME KEY e TO f", {}),
    ],
)
def test_the_facts_of_a_transaction(store, script, expected):
    assert last_facts(store, f"BEGIN; {script}; COMMIT") == expected


@pytest.mark.long
@pytest.mark.parametrize(
    ("statement", "parameters", "expected"),
    [
        ("UPDATE c (least(value + ?, 1000))", [1, -1, 5000], ["+", "+", "~"]),
        ("UPDATE d SET n = least(n + ?, 1000) WHERE key = 'a'", [1, -1, 5000], ["+.n", "+.n", "~.n"]),
        ("UPDATE d SET p = json_patch(p, ?) WHERE key = 'a'", [{"q": 1}, {"r": 1}], ["=.p.q", "=.p.r"]),
        ("INSERT VALUES ('e', 2) ON CONFLICT DO UPDATE SET value = value + ?", [1, 2, 3], ["~", "+", "~"]),
    ],
)
def test_a_prepared_statement_has_the_facts_of_each_execution(store, statement, parameters, expected):
    found = []
    for parameter in parameters[:1] * PREPARED + parameters:
        store("DELETE FROM d WHERE key = 'e'")
        store.con.execute(statement, [parameter])
        found += [text for _, text in listed(store.engine, "d", store.con.last_revision - 1)]
    assert found == expected[:1] * PREPARED + expected


@pytest.mark.long
def test_bulk_commits_and_cascades(store, monkeypatch):
    store("""CREATE TABLE p (id text PRIMARY KEY, n int);
        INSERT INTO p SELECT g::text, g FROM generate_series(1, 600) AS g;
        CREATE TABLE child (p text PRIMARY KEY REFERENCES p ON UPDATE CASCADE); INSERT INTO child VALUES ('7')""")
    monkeypatch.setattr(write_set, "SPILL_BYTES", 10_000)
    found = last_facts(store, "UPDATE p SET id = 'x' || id, n = greatest(n - 100, 0)", "p")
    assert any(history.stamps for history in manifest.read(OsFiles(), str(store.folder)).history)
    assert found == {f"x{n}": f"~.id {'~' if n < 100 else '+'}.n from {n}" for n in range(1, 601)}
    assert listed(store.engine, "child", 0) == [("x7", "=.p from 7")]

    async def earlier_keys(keys):
        with closing(store.engine.snapshot()) as snapshot:
            reader = FactReader(snapshot, "p", 0, WORK, ["p"])
            return [(await reader.of(key, store.con.last_revision, None, object())).earlier_key for key in keys]

    keys = sorted(found)[::7] + sorted(found)[::-30]
    assert step(earlier_keys(keys)) == [key[1:] for key in keys]


@pytest.mark.parametrize("opener", [as_program, pytest.param(with_checkpoints, marks=pytest.mark.checkpoints)])
def test_the_log_checkpoints_the_archive_and_backups_keep_facts(opener, tmp_path):
    engine = opener(tmp_path / "store")
    commits = [[Put("a", "k", 1, None, "+")], [Delete("a", "k"), Put("a", "l", 1, None, "-\nk"), Put("a", "m", 1)]]
    engine.sync(step(engine.commit_many([Transaction((), writes) for writes in commits]))[-1])
    expected = [("k", "+"), ("l", "- from k")]
    for _ in range(2):
        close_unsaved(engine)
        engine = opener(tmp_path / "store")
        assert listed(engine, "a", 0) == expected
        add_layer(engine)
    engine.close_now()
    back_up(tmp_path / "store", tmp_path / "copy")
    engine = as_program(tmp_path / "copy")
    add_layer(engine)
    assert listed(engine, "a", 0) == expected
    engine.close_now()


@pytest.mark.long
def test_the_other_ports_record_facts():
    commands = {
        "INCRBY a 2": "+",
        "INCRBYFLOAT b 0.5": "+",
        "APPEND c x": "~",
        "HSET d f 1 g 2": "=.f =.g",
        "HDEL d f": "=.f",
        "HSETNX d f 1": "~.f",
        "HINCRBY e f 1": "+.f",
        "EXPIRE e 1000": "-",
        "RENAME e f": "- from e",
    }
    script = "redis.call('DECR', 'g') redis.call('EXPIRE', 'g', 900) redis.call('SET', 'h', 1) redis.call('INCR', 'h')"
    with started("--redis", "localhost:0") as server:
        with redis.Redis(
            port=server.redis_port, ssl=True, ssl_ca_certs=server.ca, username=ADMIN, password=PASSWORD
        ) as client:
            for command in commands:
                client.execute_command(*command.split())
            client.eval(script, 0)
            client.pipeline(transaction=False).incr("i").hincrby("j", "f").set("k", 1).execute()
        with connect(server) as con:
            con.execute("CREATE TABLE t (id text PRIMARY KEY, n int, tags text[], doc jsonb)")
            con.execute("""INSERT INTO t VALUES ('a', 1, '{x}', '{"n": 1}')""")
            con.execute("UPDATE t SET n = greatest(%s + n, 0), tags = tags || '{y}', doc = doc || %s", [1, '{"m": 1}'])
            con.execute("UPDATE t SET doc = jsonb_set(doc, ARRAY['n'], ((doc ->> 'n')::int + 1)::text::jsonb)")
        server.stop()
        engine = as_program(server.data)
        assert [text for _, text in listed(engine, "main", 0)] == [*commands.values(), "+", "+", "+.f"]
        assert listed(engine, "t", 0) == [("a", "+.n >.tags =.doc.m"), ("a", "+.doc.n ?.doc.n.%cint4")]
        engine.close_now()


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("UPDATE d AS x SET n = 1 + coalesce(x.n, 0) WHERE key = 'a'", "ADDED"),
        ("WITH w AS (UPDATE d SET n = n - 1 WHERE key = 'a') SELECT 1", "ADDED"),
        ("UPDATE d SET n = n + 1 WHERE key IN ('a'" + ", 'b'" * 350 + ")", "ADDED"),
        ("UPDATE d SET n = 2 * n WHERE key = 'a'", "COMPUTED"),
        ("UPDATE d SET n = 6, m = n + 1 WHERE key = 'a'", "SET"),
        ('UPSERT a {"n": 6}', "SET"),
        ("UPDATE d SET n = n + 1 WHERE key = 'a'; UPDATE d SET n = 0 WHERE key = 'b'", "COMPUTED"),
    ],
    ids=lambda text: text[:40],
)
def test_a_commit_without_facts_is_judged_by_its_statements(store, monkeypatch, script, expected):
    record_as_release_0_5(monkeypatch)
    assert last_facts(store, f"BEGIN; {script}; COMMIT") == {}

    async def judged(revision):
        with closing(store.engine.snapshot()) as snapshot:
            [change] = [one async for page in snapshot.changes("d", revision - 1, revision) for one in page]
            return await FactReader(snapshot, "d", 0, WORK, ["d"]).of("a", revision, change.previous, change.entry)

    assert step(judged(store.con.last_revision)).kind_at(("n",)).name == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("UPDATE t SET p = ? * coalesce(p, ?) WHERE p IS NOT NULL", {"scaled": ("p",), "is_whole": True}),
        ('UPDATE t SET "a WHERE b" = q * ?', {"scaled": (), "is_whole": True, "assigned": ("a WHERE b",)}),
        ("UPDATE t SET n = (SELECT count(*) FROM u) WHERE …", {"assigned": ("n",), "is_whole": False}),
        ("UPDATE t SET a = {?: (b::numeric(?, ?))} WHERE c > ?", {"assigned": ("a",), "is_cut": False}),
        ("INSERT INTO t VALUES (?), … TTL ? ON CONFLICT (…) DO UPDATE SET id = ?", {"assigned": ("id",)}),
        ("INSERT OR REPLACE INTO t SELECT * FROM (VALUES …) CROSS JOIN (SELECT a FROM u)", {"sources": {"u"}}),
        ("RESTORE REVISION 3 TO 5 ON CONFLICT DO UPDATE", {"undone": range(3, 6), "overwrites": True}),
        ("CREATE UNIQUE INDEX i ON t (a)", {"inserts": False, "deletes": False}),
        ("UPDATE ? ?, …", {"updates": False, "deletes": False}),
        ("WITH (((", {"inserts": True, "deletes": True}),
    ],
)
def test_recorded_statements(text, expected):
    [write] = statements_of(line_of(["t"], text))
    assert {name: getattr(write, name) for name in expected} == expected


def test_a_branch_that_is_not_taken_gets_no_notice(store):
    store("UPDATE d SET n = coalesce(n, absent) + 1, name = coalesce(name, name || absent) WHERE key = 'a'")
    assert store.notices == []


@pytest.mark.long
def test_a_key_that_an_undo_has_changed_back_is_not_doubled(store):
    store("CREATE TABLE m (id text PRIMARY KEY, n int); INSERT INTO m VALUES ('old', 1)")
    change = store.revision_of("UPDATE m SET id = 'new', n = 2")
    undo = store.revision_of(f"RESTORE REVISION {change}")
    assert store(f"UPDATE m SET n = 3; RESTORE REVISION {undo} ON CONFLICT MERGE; SELECT * FROM m") == [("old", 3)]


def test_any_name_fits_into_facts_and_their_length_is_limited():
    odd = write_metadata.Facts({("a.b", "%2E\t\n", ""): write_metadata.Kind.ADDED}, "old\nkey")
    assert write_metadata.parsed(odd.text) == odd
    many = write_metadata.Facts(
        {(f"field {n}",): write_metadata.Kind.SET for n in range(1000)} | {("n",): write_metadata.Kind.ADDED}
    )
    assert many.text == "?\t+.n"
