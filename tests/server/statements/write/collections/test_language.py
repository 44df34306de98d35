"""Collections in a store of this process: what a golden script cannot show."""

from __future__ import annotations

import asyncio
import io
import pickle
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session
from kvql_shell.subcommands.copying import Copy

import kvql
import kvql.aio
from kvql import ast, parser
from kvql.hints import redis
from kvql.printer.words import CLAUSE_WORDS
from tests.servers import WAIT_S, wait_until
from tests.shell.commands.test_diff import typed

pytestmark = pytest.mark.long

FILL = r"""
PUT plain {"collection": "list", "size": 1};
PUSH l v, 1.50, (1e0), (NULL), x'00', e'a\n''b', {"n": 1};
INSERT MEMBERS SELECT 'long', n FROM generate_series(1, 600) AS n;
INSERT MEMBERS (key, key.type, member) VALUES ('s', 'SET', 'v'), ('s', 'SET', x'ff'), ('e', 'STREAM', '7-0') TTL 1h;
INSERT MEMBERS (key, member, score) VALUES ('z', 'v', 0.1), ('z', '007', 'inf'::float);
INSERT MEMBERS (key, key.type, member, value) VALUES ('h', 'HASH', 'f', x'fe'), ('x', 'STREAM', '1-1', ["a",1,"a",2]);
"""


@pytest.fixture
def con(tmp_path):
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as opened:
        opened.executescript(FILL)
        yield opened


def content(con, name="main"):
    members = f"SELECT key, CASE WHEN key.type <> 'LIST' THEN member END, score, value FROM MEMBERS OF {name}"
    return repr([*con.execute(f"SELECT *, key.type, key.expires_at FROM {name}"), *con.execute(members)])


def test_a_dump_has_all_members_and_can_be_loaded_twice(con, tmp_path):
    assert con.execute("EXPORT TO 'all.kvql'").rowcount == 8
    for _ in range(2):
        con.execute("IMPORT FROM 'all.kvql' INTO other")
        assert content(con, "other") == content(con)
    con.execute("EXPORT WHERE key = 'z' TO 'one.kvql'")
    assert (tmp_path / "one.kvql").read_text().count("INSERT") == 1
    for target in ("'a.jsonl'", "'a.csv' WITH (header = FALSE)"):
        with pytest.raises(kvql.NotSupportedError, match="collections cannot be exported"):
            con.execute(f"EXPORT TO {target}")
    assert not list(tmp_path.glob("a.*"))


def test_a_copy_follows_members_and_types(con, tmp_path):
    with kvql.connect(":memory:", autocommit=True) as target:
        target.executescript("PUT l 1; PUSH surplus 1; PUSH z 1")
        copy = Copy(con._client, target._client, str(tmp_path / "rejected.jsonl"))
        assert copy.run()[:4] == (8, 8, 1, 0)
        con.execute("UPDATE MEMBERS OF main SET value = '600' WHERE key = 'long' AND value = 600")
        assert [copy.run().written for _ in range(2)] == [1, 0]
        assert content(target) == content(con)


@pytest.mark.parametrize("clause", ["WITH INITIAL", "FROM REVISION 0"])
def test_a_watch_resumes_between_two_members(con, clause):
    seen = []
    position = None
    for _ in range(3):
        with con.watch(
            f"WATCH MEMBERS OF main WHERE key IN ('l', 'z') AND (score > 0 OR n = 1) {clause}", after=position
        ) as watch:
            event = next(watch)
            seen.append((event.key, event.value, event.score))
            position = watch.position
    assert seen == [("l", {"n": 1}, None), ("z", "v", 0.1), ("z", "007", float("inf"))]
    with con.watch("SELECT * FROM MEMBERS OF main") as members, con.watch("WATCH") as heads:
        con.execute("DELETE FROM MEMBERS OF main WHERE score < 1")
        event = next(members)
        assert (event.event, event.old_value, event.member) == ("DELETE", "v", "v")
        assert next(heads).value == {"collection": "zset", "size": 1}


def test_repeated_statements_keep_their_notices(con):
    for _ in range(30):
        for text in ("GET ?", "SELECT key, value WHERE key = ?"):
            assert not con.execute(text, ["plain"]).notices
            assert [one.sqlstate for one in con.execute(text, ["l"]).notices] == ["01K02"]
        with pytest.raises(kvql.ProgrammingError, match="large hash"):
            con.execute("SELECT f WHERE key = ?", ["h"]).fetchall()


def test_a_join_on_columns_reads_members(con):
    con.execute("""INSERT INTO many SELECT 'k' || n, {"n": (n)} FROM generate_series(1, 30000) AS n""")
    con.execute("""INSERT MEMBERS SELECT 'q', '{"n":' || n || '}' FROM generate_series(1, 3000) AS n""")
    join = "many p JOIN MEMBERS OF main m ON m.n = p.n WHERE m.key = 'q' AND p.n + m.n > 0"
    assert con.execute(f"SELECT count(m.member), max(m.n) FROM {join}").fetchall() == [(3000, 3000)]


def test_an_idempotent_pop_takes_one_item(con):
    assert [con.execute("POP long WAIT 1s", idempotency_key="k").fetchall() for _ in range(2)] == [[("long", 1)]] * 2


def test_waiting_threads_leave_a_connection_for_the_push():
    with kvql.open(":memory:") as store, ThreadPoolExecutor(3) as threads:
        assert store.pull("q", "none", timeout=0.01) == "none"
        pulls = [threads.submit(store.pull, "q", timeout=WAIT_S) for _ in range(3)]
        wait_until(lambda: len(store._pool._waiters) == 3)
        store.push("q", 1, 2, 3, 4)
        assert sorted(one.result() for one in pulls) == [1, 2, 3]
        with pytest.raises(kvql.Error, match="cannot return the members"):
            store.pop("q")
        assert store.pull("q") == 4
        with pytest.raises(ValueError, match="negative"):
            store.pull("q", timeout=-1)


async def test_a_waiting_task_lets_others_run_and_can_be_cancelled():
    async with await kvql.aio.open(":memory:") as store:
        cancelled, pull = [asyncio.create_task(store.pull("q", timeout=None)) for _ in range(2)]
        assert await store.pull("q", timeout=0.03) is None
        cancelled.cancel()
        await asyncio.wait([cancelled])
        await store.push("q", 1, 2)
        assert await pull == 1
        assert await store.pull("other", timeout=0.05) is None
        assert await store.pull("q") == 2


@pytest.mark.guarantee("queues")
def test_programs_share_a_queue_in_a_folder(tmp_path):
    worker = """import kvql, sys
with kvql.open(sys.argv[1]) as store:
    while (job := store.pull("jobs", timeout=None)) != "stop":
        store.push("done", job)"""
    with kvql.open(tmp_path) as store:
        workers = [subprocess.Popen([sys.executable, "-c", worker, tmp_path]) for _ in range(2)]
        try:
            store.push("jobs", *range(20))
            assert sorted(store.pull("done", timeout=WAIT_S) for _ in range(20)) == list(range(20))
            store.push("jobs", "stop", "stop")
            assert [one.wait(WAIT_S) for one in workers] == [0, 0]
        finally:
            for one in workers:
                one.kill()
        assert len(store) == 0


def test_the_prompt_shows_members():
    out = io.StringIO()
    with closing(Session(Access(Target(":memory:")))) as session:
        shell = Shell(session, Output(out, out, Format.TABLE, Style()))
        questions = []
        shell.ask = questions.append
        typed(shell, 'PUSH q first, second; PUT array ["a"];')
        assert " first\n second\n" in typed(shell, "GET q")
        assert "is a collection, which cannot be opened in the editor" in typed(shell, "\\edit q")
        assert "HINT: write POP q\n" in typed(shell, "LPOP q")
        assert "HINT: write UPDATE main REMOVE" in typed(shell, "LPOP array")
        typed(shell, "DELETE FROM MEMBERS OF main;")
        assert questions == ["this deletes 2 members of main. Continue? [y/N] "]


def test_the_hints_for_redis_commands_do_their_work(con):
    def run(command):
        cursor = con.execute(redis.for_collection(command, "main").statement)
        return [row[-1] for row in cursor] if cursor.description else None

    for command in (
        "RPUSH q a b c d e f",
        "LSET q -2 x",
        "LTRIM q 1 -1",
        "LREM q 0 c",
        "ZINCRBY z 5 w",
        "XADD x * f v",
    ):
        run(command)
    assert [*map(run, ("RPOP q", "LRANGE q 0 -1", "ZREVRANGE z 1 1", "XLEN x"))] == [["f"], ["b", "d", "x"], [5], [2]]
    for names, example in redis.OF_COLLECTIONS:
        run(f"{names.split()[0]} {example.rstrip('…')}")


def test_any_name_can_follow_members_of():
    for name in (*CLAUSE_WORDS, "remove", "tablesample", "of", "members", "order.lines"):
        for text in ('FROM MEMBERS OF "{}"', 'UPDATE MEMBERS OF "{}" SET n = 1', 'WATCH MEMBERS OF "{}"'):
            tree = kvql.parse_statement(text.format(name))
            assert kvql.parse_statement(kvql.unparse(tree)) == tree
    for rest in ("", ", t", " ORDER BY 1", " LEFT JOIN t ON a", " TABLESAMPLE SYSTEM (1)", " AS OF REVISION 1", " (a)"):
        assert not any(
            one.members for one in kvql.parse_statement(f"SELECT 1 FROM members of{rest}").find_all(ast.Source)
        )
    for text in ("DELETE FROM MEMBERS OF ", "WATCH members of "):
        assert "namespace" in parser.expected(text, len(text)).notions


@pytest.mark.parametrize("write", ["DELETE FROM MEMBERS OF main", "update members of main set value = 0"])
def test_the_hint_for_limit_chooses_members_and_not_whole_collections(con, write):
    with pytest.raises(kvql.Error) as raised:
        con.execute(f"{write} WHERE key = 'long' LIMIT 2")
    condition = raised.value.hint.removeprefix("use ").replace("MEMBERS OF ", "")
    condition = condition.replace("…", "{}").format("MEMBERS OF main WHERE key = 'long'", "member", 2)
    assert con.execute(f"{write} {condition}").rowcount == 2


def test_a_correction_does_not_break_a_job_that_is_a_text(con):
    con.execute("""PUSH jobs '{"n":1}', plain""")
    for joined in ('value || {"k": 2}', """value || '{"k": 2}'""", '{"k": 2} || value::text'):
        with pytest.raises(kvql.DataError, match="value::jsonb"):
            con.execute(f"UPDATE MEMBERS OF main SET value = {joined} WHERE key = 'jobs' AND n = 1")
    with pytest.raises(kvql.Error, match="IS NOT MISSING"):
        con.execute("UPDATE MEMBERS OF main SET n = 2 WHERE key = 'jobs'")
    merge = """UPDATE MEMBERS OF main SET value = (value::jsonb || {"k": 2})%s WHERE n IS NOT MISSING"""
    with pytest.raises(kvql.ProgrammingError, match="would be replaced with a document"):
        con.execute(merge % "")
    con.execute(merge % "::text")
    assert con.execute("POP jobs").fetchall() == [("jobs", '{"n": 1, "k": 2}')]


@pytest.mark.parametrize("floats", [False, True])
def test_a_dict_with_a_decoder_can_be_listed_beside_its_queue(floats):
    with kvql.open(":memory:", encoder=pickle.dumps, decoder=pickle.loads, floats=floats) as store:
        store["a"] = {1}
        store.push("q", {2}, {3})
        assert store.pull("q") == {2}
        assert dict(store.items()) == {"a": {1}, "q": {"collection": "list", "size": 1}}
        assert [one.value["size"] for one in store.history("q")] == [2, 1]
