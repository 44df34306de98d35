"""The namespace options ``max_keys`` and ``max_bytes``: what a full namespace refuses, in every way of a write."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.executor import Executor, Lane
from kvql_server.request.scheduler import Scheduler
from kvql_server.transaction import bulk_writes, write_set

import kvql
from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from tests.folders import as_server
from tests.server.support import BEGIN, COMMIT, PUT, UPDATE, UPSERT, Wire, act, command, get, request, write
from tests.server.timed import ENGINES, TimedStore
from tests.servers import wait_until

FULL = ("53400", "namespace s has 3 of 3 keys")


@pytest.fixture(params=ENGINES)
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[TimedStore]:
    """Open a store whose namespace ``s`` has all its three keys."""
    made = TimedStore(request.param, tmp_path)
    made("CREATE NAMESPACE s WITH (max_keys = 3); CREATE NAMESPACE other")
    made("USE s; PUT a 1, b 2, c 3")
    yield made
    made.close()


@pytest.mark.parametrize(
    "statement",
    [
        "PUT d 4",
        "UPSERT d 4",
        "PUT d 4 TTL 1h",
        "UPSERT a 5, d 4",
        "INSERT INTO s VALUES ('d', 4)",
        "INSERT INTO s VALUES ('d', 4) ON CONFLICT DO NOTHING RETURNING key",
        "INSERT INTO s SELECT key || 'd', value FROM s",
        "BEGIN; PUT d 4; COMMIT",
        "BEGIN; PUT e 4; DELETE e; PUT d 4; COMMIT",
    ],
)
def test_a_full_namespace_refuses_new_keys(store: TimedStore, statement: str) -> None:
    error = store.first.refusal(statement)
    assert error.sqlstate == "53400" and " of 3 keys" in error.message
    assert error.hint == "delete some pairs, or raise the limit: ALTER NAMESPACE s SET (max_keys = …)"
    store.first.lane.rollback()
    assert len(store("SELECT key FROM s")) <= 3


def test_restored_pairs_count(store: TimedStore) -> None:
    revision = store.revision
    store("DELETE a; PUT d 4")
    assert store.first.refusal(f"RESTORE a AS OF REVISION {revision}").sqlstate == "53400"
    store(f"RESTORE FROM s AS OF REVISION {revision}")


@pytest.mark.parametrize(
    "statement",
    [
        "UPSERT a 'a much longer text than before'",
        "UPDATE a 5",
        "UPDATE s SET value = 1",
        "RENAME KEY a TO d",
        "DELETE a; PUT d 4",
        "BEGIN; PUT d 4; DELETE a; COMMIT",
        "TRUNCATE NAMESPACE s; PUT d 1, e 1, f 1",
        "BEGIN; TRUNCATE NAMESPACE s; PUT d 1, e 1, f 1; COMMIT",
        "DROP NAMESPACE s; RESTORE NAMESPACE s AS t; USE t; UPSERT a 5",
        "USE other; PUT a 1, b 1, c 1, d 1",
        "ALTER NAMESPACE s SET (max_keys = 4); PUT d 4",
        "ALTER NAMESPACE s SET (max_keys = NULL); PUT d 4, e 5",
    ],
)
def test_what_does_not_add_keys_works(store: TimedStore, statement: str) -> None:
    store(statement)


def test_expired_pairs_make_space_at_once(store: TimedStore) -> None:
    store("DELETE a; PUT short 1 TTL 1m")
    assert store.first.refusal("PUT d 4").sqlstate == "53400"
    store.clock.advance(61)
    store("PUT d 4")


def test_expired_pairs_make_space_for_a_large_commit(store: TimedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    store("ALTER NAMESPACE s SET (max_keys = 6); PUT short 1 TTL 1m")
    monkeypatch.setattr(write_set, "SPILL_BYTES", 1)
    monkeypatch.setattr(write_set, "AHEAD_WRITES", 2)
    monkeypatch.setattr(bulk_writes, "SMALL_WRITES", 1)
    insert = "INSERT INTO s VALUES ('x', 1), ('y', 1), ('z', 1) RETURNING key"
    assert store.first.refusal(insert).sqlstate == "53400"
    store.clock.advance(61)
    store(insert)
    assert store.first.refusal("PUT d 4").message == "namespace s has 6 of 6 keys"


def test_bytes(store: TimedStore) -> None:
    store("CREATE NAMESPACE t WITH (max_bytes = 3000); USE t; PUT a ?", ["x" * 2000])
    error = store.first.refusal("PUT b ?", ["x" * 1000])
    assert (error.sqlstate, error.message) == ("53400", "namespace t has 2,201 of 3,000 bytes")
    assert store.first.refusal("UPDATE a ?", ["x" * 3000]).sqlstate == "53400"
    store("UPDATE a ?", ["y" * 2000])
    store("PUT b 1; UPDATE a 1")


def test_a_quota_stays_after_a_restart_and_under_another_name(tmp_path: Path) -> None:
    store = TimedStore("hashtable", tmp_path)
    store("CREATE NAMESPACE s WITH (max_keys = 1); USE s; PUT a 1")
    store.reopen()
    assert store.first.refusal("USE s; PUT b 1").sqlstate == "53400"
    store("DROP NAMESPACE s; RESTORE NAMESPACE s AS t")
    assert store.first.refusal("USE t; PUT b 1").message == "namespace t has 1 of 1 keys"
    store("CREATE NAMESPACE s; USE s; PUT a 1, b 1")
    store.close()


# ── many writes in one message ────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("mode", [PUT, UPSERT])
@pytest.mark.parametrize("stop", [False, True])
def test_a_run_writes_what_fits(admin: Wire, mode: int, stop: bool) -> None:
    admin.execute(command("CREATE NAMESPACE s WITH (max_keys = 3)"))
    run = write(mode, [(key, 1) for key in "abcde"], each=True)
    sent = request("s", write=run, on_error=pb.ON_ERROR_STOP if stop else pb.ON_ERROR_CONTINUE)
    if stop:
        error = admin.refusal(sent)
        assert (error.sqlstate, error.message, error.statement) == (*FULL, 3)
    else:
        done = admin.execute(sent).responses[0].done
        assert (done.completed, done.failed) == (3, 2)
        assert {(e.sqlstate, e.message) for e in done.errors} == {FULL}
    assert admin.rows(get("a", "b", "c", namespace="s")) == [("a", 1), ("b", 1), ("c", 1)]


def test_a_run_of_updates_stops_at_the_quota(admin: Wire) -> None:
    admin.execute(command("CREATE NAMESPACE s WITH (max_bytes = 1000)"))
    admin.execute(command("PUT a 1, b 1, c 1", "s"))
    long = "x" * 900
    run = write(UPDATE, [("a", 2), ("b", long), ("c", 2), ("a", 3)], each=True)
    error = admin.refusal(request("s", write=run, on_error=pb.ON_ERROR_STOP))
    assert (error.sqlstate, error.statement) == ("53400", 1)
    assert admin.rows(get("a", "b", "c", namespace="s")) == [("a", 2), ("b", 1), ("c", 1)]
    done = admin.execute(request("s", write=run, on_error=pb.ON_ERROR_CONTINUE)).responses[0].done
    assert (done.completed, done.failed) == (3, 1)
    assert admin.rows(get("a", "b", "c", namespace="s")) == [("a", 3), ("b", 1), ("c", 2)]


@pytest.mark.parametrize("on_error", [pb.ON_ERROR_STOP, pb.ON_ERROR_CONTINUE])
def test_a_statement_that_fails_makes_no_space_for_the_others_of_its_run(admin: Wire, on_error: int) -> None:
    admin.execute(command("CREATE NAMESPACE s WITH (max_bytes = 3000)"))
    admin.execute(request("s", write=write(PUT, [("a", "x" * 2000)])))
    run = write(PUT, [("b", "x" * 1000), ("a", "")], each=True)
    sent = request("s", write=run, on_error=on_error)
    if on_error == pb.ON_ERROR_STOP:
        assert admin.refusal(sent).sqlstate == "53400"
    else:
        done = admin.execute(sent).responses[0].done
        assert [e.sqlstate for e in done.errors] == ["53400", "23505"]
    assert admin.rows(command("SELECT key", "s")) == [("a",)]


def test_each_update_of_a_run_must_fit(admin: Wire) -> None:
    admin.execute(command("CREATE NAMESPACE s WITH (max_bytes = 1000)"))
    admin.execute(command("PUT a 1", "s"))
    run = write(UPDATE, [("a", "x" * 900), ("a", 2)], each=True)
    error = admin.refusal(request("s", write=run, on_error=pb.ON_ERROR_STOP))
    assert (error.sqlstate, error.statement) == ("53400", 0)


# ── two writers ───────────────────────────────────────────────────────────────────────────────────────────────────


def test_one_of_two_transactions_gets_the_last_place(admin: Wire) -> None:
    admin.execute(command("CREATE NAMESPACE s WITH (max_keys = 1)"))
    session = admin.session()
    for lane in (1, 2):
        session.ask(act(BEGIN, id=10 + lane, lane=lane))
        session.ask(request("s", id=20 + lane, lane=lane, write=write(PUT, [(f"k{lane}", 1)])))
    codes = [session.ask(act(COMMIT, id=30 + lane, lane=lane)).error.sqlstate for lane in (1, 2)]
    assert codes == ["", "53400"]
    session.close()


@pytest.mark.long
async def test_large_commits_and_small_ones_do_not_use_the_same_space(tmp_path: Path) -> None:
    """Each fits alone. The small writes come while the large ones are measured and applied."""
    engine = as_server(tmp_path, sync="checkpoint")
    executor, scheduler = Executor(engine), Scheduler()

    async def run(statement: str, *, at_once: bool = False) -> str:
        work = executor.work()
        work.scheduler = None if at_once else scheduler
        try:
            await executor.execute(command(statement, "s"), Lane(), LOCAL, work)
        except Error as e:
            return e.sqlstate
        return ""

    await run("CREATE NAMESPACE s WITH (max_keys = 5000)")
    loads = [asyncio.create_task(run("PUT " + ", ".join(f"{first}{n} 1" for n in range(4990)))) for first in ("a", "b")]
    small = 0
    while not all(load.done() for load in loads):
        await run(f"PUT c{small} 1", at_once=True)
        small += 1
        await asyncio.sleep(0)
    assert "53400" in [await load for load in loads]
    assert engine.size("s")[0] <= 5000
    await engine.close()


def test_a_full_table_speaks_of_rows(store: TimedStore) -> None:
    store("CREATE TABLE t (id integer PRIMARY KEY); ALTER NAMESPACE t SET (max_keys = 1); INSERT INTO t VALUES (1)")
    error = store.first.refusal("INSERT INTO t VALUES (2)")
    assert error.message == "namespace t has 1 of 1 rows"
    assert error.hint == "delete some rows, or raise the limit: ALTER NAMESPACE t SET (max_keys = …)"


@pytest.mark.parametrize(
    "statement",
    ["PUT d 4", "INSERT INTO s VALUES ('d', 4), ('e', 5)", "PUSH d 4", "INSERT INTO t VALUES ('a', repeat('x', 2000))"],
)
def test_a_dry_run_fails_as_the_write_does(store: TimedStore, statement: str) -> None:
    store("CREATE NAMESPACE t WITH (max_bytes = 1000)")
    error = store.first.refusal(f"DRY RUN {statement}")
    assert (error.sqlstate, error.message) == ("53400", store.first.refusal(statement).message)


@pytest.mark.parametrize("store", ["hashtable"], indirect=True)
def test_a_dry_undo_needs_space(store: TimedStore) -> None:
    store("DELETE a")
    undo = f"DRY RUN RESTORE REVISION {store.revision}"
    assert len(store(undo)) == 1
    store("PUT d 4")
    assert store.first.refusal(undo).sqlstate == "53400"


def test_a_dry_run_passes_as_the_write_does(store: TimedStore) -> None:
    assert len(store("DRY RUN UPDATE a 5")) == 1
    assert len(store("BEGIN; DRY RUN PUT d 4")) == 1
    store("COMMIT; ALTER NAMESPACE s SET (evict = TRUE, max_bytes = 3000)")
    assert len(store("DRY RUN PUT d 4")) == 1
    assert len(store("DRY RUN UPDATE s SET value = repeat('x', 2000) BATCHES OF 1")) == 3
    assert store("SELECT key FROM s ORDER BY key") == [("a",), ("b",), ("c",)]


@pytest.mark.parametrize("read_only", [False, True])
@pytest.mark.parametrize("verb", ["PUT", "PUSH"])
def test_a_dry_run_in_a_folder_gets_the_space_of_expired_data(tmp_path: Path, verb: str, read_only: bool) -> None:
    value = "x" * 6000
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.execute("CREATE NAMESPACE main WITH (max_bytes = 10000)")
        con.execute(f"{verb} old ?", [value])
        with pytest.raises(Error, match="53400"):
            con.execute("DRY RUN PUT new ?", [value])
        with kvql.connect(tmp_path, autocommit=True, read_only=read_only) as other:
            con.execute("EXPIRE old 20ms")
            wait_until(lambda: other.get("old") is None)
            assert other.execute("DRY RUN PUT new ?", [value]).fetchall() == [("INSERT", "new", None, value)]
