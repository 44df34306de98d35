"""Dropped namespaces: for how long and by which users they can be restored, and when their data is deleted."""

from __future__ import annotations

import types
from collections.abc import Iterator
from pathlib import Path

import pytest
from kvql_server.catalog.records import STORAGE
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.executor import step
from kvql_server.statements.admin import dropped

import kvql
from kvql.values import Json
from tests.folders import as_server
from tests.hash_tables import abandon, back_up
from tests.server.sql.history.test_as_of import add_user
from tests.server.timed import ENGINES, TimedStore
from tests.server.watching import Watched
from tests.servers import WAIT_S, Server, wait_until

HOUR = 3600
SECRET = "not-for-ever"


@pytest.fixture(params=ENGINES)
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[TimedStore]:
    made = TimedStore(request.param, tmp_path)
    yield made
    made.close()


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[TimedStore]:
    made = TimedStore("hashtable", tmp_path)
    yield made
    made.close()


def upkeep(store: TimedStore) -> None:
    """Run the upkeep that a server runs regularly."""
    store.engine.tick()
    while step(store.executor.tick()):
        pass


def storages(store: TimedStore) -> set[str]:
    """Return the storages that the engine has, apart from the catalog's."""
    names = store.engine._store.tables if store.kind == "hashtable" else store.engine.namespaces
    return set(names) - {SYSTEM_NAMESPACE}


def on_disk(store: TimedStore, text: str) -> bool:
    """Return whether one of the store's files contains the text."""
    return any(text.encode() in path.read_bytes() for path in (store.folder / "store").iterdir())


# ── time ──────────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_it_can_be_restored_until_its_history_time_is_over(store: TimedStore) -> None:
    store("CREATE NAMESPACE s WITH (history = '10m'); INSERT INTO s VALUES ('a', 1); DROP NAMESPACE s")
    store.clock.advance(599)
    upkeep(store)
    store("RESTORE NAMESPACE s; DROP NAMESPACE s")  # a new drop starts the time again
    store.clock.advance(599)
    upkeep(store)
    store("BEGIN; RESTORE NAMESPACE s; ROLLBACK")
    store.clock.advance(1)
    assert store.first.refusal("RESTORE NAMESPACE s").sqlstate == "3F000"  # this does not depend on the upkeep
    assert store.first.result("SHOW NAMESPACES").notices == []
    upkeep(store)
    assert store.first.refusal("RESTORE NAMESPACE s").sqlstate == "3F000"


def test_pairs_that_expired_meanwhile_stay_expired(store: TimedStore) -> None:
    store("PUT a 1 TTL 1m; PUT b 2 TTL 30m; PUT c 3; DROP NAMESPACE main")
    store.clock.advance(120)
    upkeep(store)
    store("RESTORE NAMESPACE main")
    assert store("SELECT key, key.ttl FROM main") == [("b", store("SELECT INTERVAL '28m'")[0][0]), ("c", None)]
    store.clock.advance(28 * 60)
    assert store("SHOW KEYS") == [("c",)]


@pytest.mark.long
def test_its_pairs_are_not_history(store: TimedStore) -> None:
    """The namespace is restored completely, even if its pairs exceed ``history_bytes``."""
    store("CREATE NAMESPACE s WITH (history_bytes = 1000); USE s")
    store("INSERT INTO s VALUES " + ", ".join(f"('k{n}', '{'x' * 1000}')" for n in range(3000)))
    store("DROP NAMESPACE s; PUT a 1; DELETE a")
    upkeep(store)
    store("RESTORE NAMESPACE s AS t")
    assert store("SELECT count(*) FROM t") == [(3000,)]


def test_its_history_comes_back(store: TimedStore) -> None:
    store("PUT a 1")
    first = store.revision
    store.clock.advance(60)
    store("UPDATE a 2; DROP NAMESPACE main; PUT a 9; RESTORE NAMESPACE main AS old")
    store.clock.advance(60)
    assert store("SELECT value FROM old AS OF REVISION ?", [first]) == [(1,)]
    assert store("SELECT value FROM old AS OF TIMESTAMP now() - 100s") == [(1,)]
    assert store("SELECT value FROM HISTORY OF old") == [(1,), (2,)]
    assert store("RESTORE FROM old AS OF TIMESTAMP now() - 100s; SELECT value FROM old") == [(1,)]
    # the new namespace has none of the old one's history
    assert store("SELECT value FROM HISTORY OF main") == [(9,)]


# ── the final deletion ────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.guarantee("erasure")
def test_nothing_of_it_is_left_in_memory(store: TimedStore) -> None:
    for n in range(3):
        store(f"PUT a 'not-for-ever', b {n}; DROP NAMESPACE main")
    assert len(storages(store)) == 3
    store.clock.advance(HOUR)
    upkeep(store)
    if store.kind == "hashtable":
        store.engine.checkpoint()
    upkeep(store)
    assert storages(store) == set()
    store.clock.advance(HOUR)
    upkeep(store)
    assert store("SHOW NAMESPACES") == []
    store("PUT a 1")
    assert storages(store) == {"main"}


@pytest.mark.parametrize("statement", ["DROP NAMESPACE main PURGE", "DROP NAMESPACE main; DROP NAMESPACE main PURGE"])
def test_purged_pairs_leave_the_disk_with_the_next_checkpoint(folder: TimedStore, statement: str) -> None:
    folder(f"PUT a '{SECRET}'; {statement}; PUT a 1")
    folder.engine._log.flush()
    assert on_disk(folder, SECRET)
    folder.engine.checkpoint()
    assert not on_disk(folder, SECRET)
    assert folder("SHOW DATA") == [("a", 1)]


@pytest.mark.guarantee("erasure")
def test_purge_does_not_leave_its_work_to_an_upkeep_that_has_just_begun(
    folder: TimedStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder(f"CREATE NAMESPACE s; INSERT INTO s VALUES ('a', '{SECRET}'); CREATE NAMESPACE other")
    finish_purge = dropped.finish_purge
    pauses = []

    @types.coroutine
    def pause_once():
        pauses.append(True)
        if len(pauses) == 1:
            yield

    background = dropped.remove_due(folder.engine, folder.executor.catalog, pause_once)

    async def after_the_upkeep_has_begun(*arguments):
        background.send(None)
        await finish_purge(*arguments)

    monkeypatch.setattr(dropped, "finish_purge", after_the_upkeep_has_begun)
    folder("DROP NAMESPACE s PURGE")
    erased = Json.dump({"(table)": {"definition": "erased"}})
    assert [row[3] for row in folder("SHOW HISTORY")].count(erased) == 1
    step(background)
    upkeep(folder)
    assert [row[3] for row in folder("SHOW HISTORY")].count(erased) == 1
    assert folder.executor.catalog.ends == []
    folder.engine.checkpoint()
    upkeep(folder)
    assert "s" not in storages(folder)


@pytest.mark.guarantee("erasure")
def test_purged_pairs_leave_the_disk_after_a_crash(folder: TimedStore) -> None:
    """The log still contains the pairs. The next start must not keep them for another hour of history."""
    folder(f"PUT a '{SECRET}'; DROP NAMESPACE main PURGE; PUT a 1")
    crash(folder)
    folder.engine.checkpoint()
    assert not on_disk(folder, SECRET)


@pytest.mark.guarantee("erasure")
def test_its_time_can_end_while_the_store_is_stopped(folder: TimedStore) -> None:
    folder(f"PUT a '{SECRET}'; DROP NAMESPACE main")
    folder.engine.checkpoint()
    folder.engine.close_now()
    folder.clock.advance(HOUR)
    folder.open()
    upkeep(folder)
    folder.engine.checkpoint()
    assert not on_disk(folder, SECRET)
    assert folder.first.refusal("RESTORE NAMESPACE main").sqlstate == "3F000"


@pytest.mark.long
def test_a_store_in_process_deletes_it_without_a_timer(tmp_path: Path) -> None:
    """A store in process has no event loop and no timer for its upkeep."""
    store = Watched(str(tmp_path / "store"))
    store.run("CREATE NAMESPACE s WITH (history = '1ms')")
    store.run("INSERT INTO s VALUES ('a', 1)")
    store.run("DROP NAMESPACE s")

    def is_gone() -> bool:
        store.run("SHOW NAMESPACES")
        return not store.state(store.engine.shown_revision("s"), "s")

    wait_until(is_gone)
    store.close()


# ── starts and crashes ────────────────────────────────────────────────────────────────────────────────────────────────


def crash(store: TimedStore) -> None:
    """Simulate ``kill -9`` after all answers were sent, then start again."""
    store.engine._log.flush()
    abandon(store.engine)
    store.engine.lock.release()
    store.open()


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("sync", ["always", "interval", "checkpoint"])
@pytest.mark.parametrize("end", ["closed", "killed", "checkpoint and killed"])
def test_it_comes_back_after_a_start(tmp_path: Path, sync: str, end: str) -> None:
    store = TimedStore("hashtable", tmp_path)
    store.close()
    store.engine = as_server(tmp_path / "store", clock=store.clock, sync=sync)  # type: ignore[arg-type]  # a mode
    store.executor.engine = store.engine
    store("CREATE TABLE t (n INTEGER) WITH (history = '2h'); INSERT INTO t (n) VALUES (1), (2)")
    store("DROP NAMESPACE t; CREATE NAMESPACE t; INSERT INTO t VALUES ('k', 5)")
    store.engine.sync(store.revision)
    if end == "closed":
        store.reopen()
    else:
        if end != "killed":
            store.engine.checkpoint()
        crash(store)
    store.clock.advance(HOUR)
    upkeep(store)
    assert store("SELECT * FROM t") == [("k", 5)]
    store("RESTORE NAMESPACE t AS old; INSERT INTO old (n) VALUES (3)")
    crash(store)
    assert store("SELECT key, n FROM old") == [(f"{n:012}", n) for n in (1, 2, 3)]
    assert store("SELECT * FROM t") == [("k", 5)]
    store.close()


def test_a_backup_has_it(folder: TimedStore) -> None:
    folder("PUT a 1; DROP NAMESPACE main; PUT a 2")
    folder.engine._log.flush()
    (folder.folder / "copy").mkdir()
    back_up(folder.folder / "store", folder.folder / "copy" / "store")
    copy = TimedStore("hashtable", folder.folder / "copy")
    assert copy("RESTORE NAMESPACE main AS old; SHOW DATA FROM old") == [("a", 1)]
    copy.close()


@pytest.mark.guarantee("undo")
@pytest.mark.long
def test_a_killed_server_has_it(tmp_path: Path) -> None:
    """Kill the server right after DROP, after RESTORE and after PURGE."""
    server = Server(tmp_path).start()
    try:
        with server.connect() as connection:
            connection.execute("INSERT INTO shop VALUES ('a', 1)")
            connection.execute("DROP NAMESPACE shop")
        server.kill()
        server.start()
        with server.connect() as connection:
            connection.execute("RESTORE NAMESPACE shop")
        server.kill()
        server.start()
        with server.connect("shop") as connection:
            assert connection.execute("SHOW DATA").fetchall() == [("a", 1)]
            connection.execute("DROP NAMESPACE shop PURGE")
        server.kill()
        server.start()
        with server.connect() as connection:
            with pytest.raises(kvql.Error, match="no dropped namespace"):
                connection.execute("RESTORE NAMESPACE shop")
            assert connection.execute("SHOW NAMESPACES").fetchall() == []
    finally:
        server.stop()


def test_a_crash_at_any_time_of_the_deletion(folder: TimedStore) -> None:
    """The final deletion is one commit. After a crash before it, the next start deletes the pairs."""
    for before in (True, False):
        folder("PUT a 1; DROP NAMESPACE main")
        folder.clock.advance(HOUR)
        if not before:
            upkeep(folder)
        crash(folder)
        assert folder.first.refusal("RESTORE NAMESPACE main").sqlstate == "3F000"
        upkeep(folder)
        folder.engine.checkpoint()
        assert storages(folder) == set()


# ── which namespace ───────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.guarantee("undo")
def test_only_its_owner_and_administrators_see_it(store: TimedStore) -> None:
    ann, bob = (store.session(add_user(store, name)) for name in ("ann", "bob"))
    ann("INSERT INTO shop VALUES ('a', 'of ann'); DROP NAMESPACE shop")
    for statement in ("RESTORE NAMESPACE {}", "SELECT * FROM {}", "DROP NAMESPACE {}", "DROP NAMESPACE {} PURGE"):
        errors = [bob.refusal(statement.format(name)) for name in ("shop", "none")]
        assert {(e.sqlstate, e.message.replace("shop", "none"), e.hint) for e in errors} == {
            (errors[1].sqlstate, errors[1].message, errors[1].hint)
        }
    assert bob.result("SHOW NAMESPACES").notices == []
    # another user takes the name, sees nothing of the old namespace, and drops the new one
    bob("INSERT INTO shop VALUES ('b', 'of bob')")
    assert bob("SELECT key FROM shop") == bob("SELECT key FROM HISTORY OF shop") == [("b",)]
    error = ann.refusal("RESTORE NAMESPACE shop")
    assert (error.sqlstate, error.hint) == ("42501", "RESTORE NAMESPACE shop AS shop2")
    ann("RESTORE NAMESPACE shop AS shop2")
    assert ann("SELECT value FROM shop2") == [("of ann",)]
    ann("DROP NAMESPACE shop2")
    bob("DROP NAMESPACE shop")
    assert ann.refusal("RESTORE NAMESPACE shop").sqlstate == "3F000"
    store("RESTORE NAMESPACE shop2; RESTORE NAMESPACE shop")  # by an administrator; the owners stay the same
    assert store("SHOW NAMESPACES") == [("shop", "bob", 1), ("shop2", "ann", 1)]


def test_a_reused_name_has_its_own_pairs(store: TimedStore) -> None:
    """Namespaces of the same name have different storages."""
    store("PUT a 1; DROP NAMESPACE main; RESTORE NAMESPACE main AS other; PUT a 2; DROP NAMESPACE main; PUT a 3")
    store("DROP NAMESPACE other; RESTORE NAMESPACE main AS other; PUT b 3")
    assert store("SELECT value FROM other") == [(2,)]
    assert store("SELECT value FROM main") == [(3,), (3,)]
    store("DROP NAMESPACE main PURGE; RESTORE NAMESPACE other AS main")
    assert store("SELECT value FROM main") == [(1,)]


def test_two_creators_and_a_conflict(store: TimedStore) -> None:
    """The error names the namespace, not its storage."""
    store("PUT a 1; DROP NAMESPACE main; PUT a 1")
    one, two = store.session(), store.session()
    one("BEGIN; GET a; PUT b 1")
    two("UPDATE a 2")
    assert "key 'a' in namespace main changed" in one.refusal("COMMIT").message
    one("BEGIN; SELECT count(*); PUT b 1")
    two("PUT c 2")
    assert "pairs in namespace main changed" in one.refusal("COMMIT").message
    one("BEGIN; RESTORE NAMESPACE main AS old")
    two("RESTORE NAMESPACE main AS old")
    assert one.refusal("COMMIT").sqlstate == "40001"


def test_a_repeated_drop_counts_once(tmp_path: Path) -> None:
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.execute("PUT a 1")
        notices = []
        for _ in range(2):
            notices.append(connection.execute("DROP NAMESPACE main", idempotency_key=b"drop").notices)
            connection.execute("UPSERT a 2")
        assert notices[0] == notices[1] != []
        for _ in range(2):
            connection.execute("RESTORE NAMESPACE main AS old", idempotency_key=b"restore")
        assert connection.execute("SHOW NAMESPACES").fetchall() == [("main", "admin", 1), ("old", "admin", 1)]


# ── watches ───────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("target", [":memory:", "store"])
def test_a_watch_ends_with_its_namespace(tmp_path: Path, target: str) -> None:
    store = Watched(target if target == ":memory:" else str(tmp_path / target))
    store.run("PUT a 1")
    watch = store.connection.watch("WATCH main")
    assert watch.next(0.1) is None
    store.run("DROP NAMESPACE main")
    with pytest.raises(kvql.Error, match="namespace main was dropped") as caught:
        watch.next(WAIT_S)
    assert caught.value.sqlstate == "3F000"
    # a watch on the start namespace also notices its creation, even if another one of that name was dropped
    watch = store.connection.watch("WATCH main")
    assert watch.next(0.1) is None
    store.run("PUT a 2")
    event = watch.next(WAIT_S)
    assert event is not None and (event.event, event.value) == ("PUT", 2)
    store.close()


def test_storages_are_marked_only_while_they_are_taken(store: TimedStore) -> None:
    store("PUT a 1; DROP NAMESPACE main; RESTORE NAMESPACE main")
    snapshot = store.engine.snapshot()
    assert step(snapshot.get(SYSTEM_NAMESPACE, STORAGE + "main")) is None
    snapshot.close()


@pytest.mark.parametrize(
    "change", ["CREATE NAMESPACE more", "DROP NAMESPACE bobs", "ALTER NAMESPACE bobs SET (history = '2h')"]
)
def test_namespaces_of_others_are_no_conflict(store: TimedStore, change: str) -> None:
    """Otherwise the conflict would reveal that another user changed something."""
    ann, bob = (store.session(add_user(store, name)) for name in ("ann", "bob"))
    ann("CREATE NAMESPACE anns")
    bob("CREATE NAMESPACE bobs")
    ann("BEGIN; SHOW NAMESPACES; USE bobs; USE anns; PUT a 1")
    bob(change)
    ann("COMMIT")
    assert ann("SELECT value FROM anns") == [(1,)]
