"""WATCH in process: its events, where it begins, and how it ends."""

from __future__ import annotations

import asyncio
import random
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.catalog.records import Namespace
from kvql_server.engines.base import Compacted
from kvql_server.executor import Executor, Lane, step
from kvql_server.request.scheduler import Scheduler
from kvql_server.statements.watching import watcher
from kvql_server.statements.watching.running_watches import may_rest
from kvql_server.statements.watching.watcher import Watcher, Watching
from kvql_server.system.clock import ManualClock
from kvql_server.system.settings import Settings

import kvql
from kvql.client.events import Event
from kvql.compiler import compile_statement
from kvql.parser import parse
from tests.server.engines.oracle import Oracle
from tests.server.watching import Watched, content, events
from tests.servers import WAIT_S, Server


@pytest.fixture(params=["memory", "hashtable"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Watched]:
    made = Watched(":memory:" if request.param == "memory" else str(tmp_path / "store"))
    yield made
    if not made.connection.closed:
        made.close()


def summary(watch: Any) -> list[tuple[str, str | None, Any, Any]]:
    """Return the event, key, old value and value."""
    return [(e.event, e.key, e.old_value, e.value) for e in events(watch)]


def failure(store: Watched, text: str, **options: Any) -> kvql.Error:
    with pytest.raises(kvql.Error) as caught:
        store.connection.watch(text, **options).next(0.3)
    return caught.value


# ── events ────────────────────────────────────────────────────────────────────────────────────────────────────────────

HIGH, LOW = 10, 1
MATRIX = [  # the value before, the statement, and the event for WHERE value > 5
    (None, f"PUT k {HIGH}", "PUT"), (None, f"PUT k {LOW}", None),
    (HIGH, "UPDATE k 11", "UPDATE"), (HIGH, f"UPDATE k {LOW}", "LEAVE"),
    (LOW, f"UPDATE k {HIGH}", "ENTER"), (LOW, "UPDATE k 2", None),
    (HIGH, "DELETE k", "DELETE"), (LOW, "DELETE k", None),
    (HIGH, "EXPIRE k 1ms", "EXPIRE"), (LOW, "EXPIRE k 1ms", None),
    (HIGH, "TRUNCATE NAMESPACE main", "DELETE"), (LOW, "TRUNCATE NAMESPACE main", None),
    (HIGH, f"UPSERT k {HIGH}", "UPDATE"), (HIGH, "UPSERT k 'text'", "LEAVE"), (HIGH, "UPSERT k NULL", "LEAVE"),
]  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize(("before", "change", "event"), MATRIX)
def test_enter_and_leave(store: Watched, before: int | None, change: str, event: str | None) -> None:
    store.run("PUT other 1")
    if before is not None:
        store.run(f"PUT k {before}")
    watch = store.connection.watch("WATCH main WHERE value > 5")
    store.run(change)
    found = [e for e in events(watch) if e.event != "UPDATE" or not change.startswith("EXPIRE")]
    assert [e.event for e in found] == ([] if event is None else [event])
    if event in ("EXPIRE", "DELETE"):
        assert found[0].old_value == HIGH and found[0].value is None


def test_all_fields_of_an_event(store: Watched) -> None:
    watch = store.connection.watch("WATCH")
    revision = store.run("PUT a 1").revision
    event = watch.next(WAIT_S)
    assert event == Event("PUT", revision, "a", None, 1, "admin") and event.old_value is None
    store.run('UPSERT a {"x": [1, 2]}')
    assert watch.next(WAIT_S) == Event("UPDATE", revision + 1, "a", 1, {"x": [1, 2]}, "admin")
    store.run("EXPIRE a 1ms")
    events(watch)
    event = store.connection.watch(f"WATCH main FROM REVISION {revision + 2}").next(WAIT_S)
    assert event is not None and (event.event, event.old_value, event.by) == ("EXPIRE", {"x": [1, 2]}, None)


def test_a_renamed_pair_is_a_deletion_and_a_new_pair(store: Watched) -> None:
    store.run("PUT a 1")
    watch = store.connection.watch("WATCH main")
    revision = store.run("RENAME KEY a TO b").revision
    assert [(e.event, e.revision, e.key, e.old_value, e.value) for e in events(watch)] == [
        ("DELETE", revision, "a", 1, None),
        ("PUT", revision, "b", None, 1),
    ]


def test_the_events_of_a_commit_come_in_order_of_the_keys(store: Watched) -> None:
    watch = store.connection.watch("WATCH main")
    store.run("BEGIN")
    store.run("PUT c 1, a 1")
    store.run("PUT b 1")
    store.run("UPDATE b 2")
    store.run("PUT d 1")
    store.run("DELETE d")
    assert events(watch, 0.05) == []
    store.run("COMMIT")
    assert summary(watch) == [("PUT", "a", None, 1), ("PUT", "b", None, 2), ("PUT", "c", None, 1)]


def test_expiry_comes_in_order_and_before_what_follows() -> None:
    clock = ManualClock()
    store = Watched(":memory:", clock)
    watch = store.connection.watch("WATCH main")
    store.run("PUT a 1 TTL 60ms")
    store.run("PUT b 1 TTL 20ms")
    for _ in range(2):
        clock.advance(0.04)
        store.engine.tick()
    assert [(e.event, e.key) for e in events(watch)] == [("PUT", "a"), ("PUT", "b"), ("EXPIRE", "b"), ("EXPIRE", "a")]
    store.run("PUT a 2 TTL 1ms")
    clock.advance(0.01)
    store.run("PUT a 3")
    assert summary(watch) == [("PUT", "a", None, 2), ("EXPIRE", "a", 2, None), ("PUT", "a", None, 3)]
    store.close()


def test_an_expiry_is_reported_when_it_happens(store: Watched) -> None:
    """No other request comes. The store's own timer must trigger the event."""
    watch = store.connection.watch("WATCH main")
    store.run("PUT a 1 TTL 20ms")
    assert [(e.event, e.key) for e in (watch.next(WAIT_S), watch.next(WAIT_S)) if e] == [("PUT", "a"), ("EXPIRE", "a")]


def test_conditions_reach_into_json_and_hidden_columns(store: Watched) -> None:
    watch = store.connection.watch(
        "WATCH main WHERE city = 'Ulm' AND key.version > 1 AND key.updated_by = ?", ["admin"]
    )
    store.run('PUT ann {"city": "Ulm"}, bob {"city": "Bonn"}')
    store.run('UPDATE ann {"city": "Ulm", "n": 1}')
    store.run("UPDATE main SET city = 'Ulm' WHERE key = 'bob'")
    store.run("UPDATE main SET city = 'Rom' WHERE key = 'ann'")
    assert [(e.event, e.key) for e in events(watch)] == [("ENTER", "ann"), ("ENTER", "bob"), ("LEAVE", "ann")]


def test_a_select_can_be_watched(store: Watched) -> None:
    store.run("PUT a 1")
    watch = store.connection.watch("SELECT * FROM main WHERE value > :n", {"n": 0})
    store.run("PUT b 2")
    assert summary(watch) == [("PUT", "b", None, 2)]
    assert failure(store, "SELECT key FROM main").sqlstate == "0A000"
    assert failure(store, "SELECT * FROM main LIMIT 1").sqlstate == "0A000"
    assert failure(store, "GET a").sqlstate == "0A000"


# ── where it begins ───────────────────────────────────────────────────────────────────────────────────────────────────


def test_with_initial(store: Watched) -> None:
    store.run("PUT b 2, a 1, c 30")
    watch = store.connection.watch("WATCH main WHERE value < 10 WITH INITIAL")
    store.run("PUT d 4")
    revision = store.run("UPDATE a 40").revision
    found = events(watch)
    assert [(e.event, e.key) for e in found] == [
        ("INITIAL", "a"),
        ("INITIAL", "b"),
        ("LIVE", None),
        ("PUT", "d"),
        ("LEAVE", "a"),
    ]
    assert [e.revision for e in found] == [revision - 2] * 3 + [revision - 1, revision]


@pytest.mark.long
def test_from_revision_excludes_that_revision(store: Watched) -> None:
    first = store.run("PUT a 1").revision
    store.run("PUT b 2")
    store.run("PUT c 3")
    assert summary(store.connection.watch(f"WATCH main FROM REVISION {first}")) == [
        ("PUT", "b", None, 2),
        ("PUT", "c", None, 3),
    ]
    assert summary(store.connection.watch("WATCH main FROM REVISION ?", [first + 2])) == []
    error = failure(store, f"WATCH main FROM REVISION {first + 3}")
    assert error.sqlstate == "22023" and "in the future" in error.message
    initial = store.connection.watch(f"WATCH main WITH INITIAL FROM REVISION {first + 1}")
    assert [e[:3:2] for e in events(initial)] == [("INITIAL", "a"), ("INITIAL", "b"), ("LIVE", None), ("PUT", "c")]


def test_resuming_does_not_split_a_commit(store: Watched) -> None:
    watch = store.connection.watch("WATCH main")
    store.run("PUT " + ", ".join(f"k{n:02} {n}" for n in range(20)))
    store.run("PUT z 1")
    seen = []
    while len(seen) < 21:
        event = watch.next(WAIT_S)
        assert event is not None
        seen.append(event.key)
        position = watch.position
        assert bool(content(position).after_key) is (len(seen) < 20)
        watch.close()
        watch = store.connection.watch("WATCH main", after=position)
    assert seen == [*(f"k{n:02}" for n in range(20)), "z"]


def test_another_store_is_an_error(store: Watched, tmp_path: Path) -> None:
    store.run("PUT a 1")
    position = store.connection.watch("WATCH main").position
    other = Watched(str(tmp_path / "other"))
    try:
        other.run("PUT a 1")
        error = failure(other, "WATCH main", after=position)
        assert error.sqlstate == "72000" and isinstance(error, kvql.OperationalError) and "WITH INITIAL" in str(error)
    finally:
        other.close()


# ── the end of a watch ────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_namespace_that_is_dropped_ends_it(store: Watched) -> None:
    assert failure(store, "WATCH nowhere").sqlstate == "3F000"
    store.run("INSERT INTO shop VALUES ('a', 1)")
    watch = store.connection.watch("WATCH shop")
    store.run("DROP NAMESPACE shop")
    with pytest.raises(kvql.Error, match="shop does not exist") as caught:
        watch.next(WAIT_S)
    assert caught.value.sqlstate == "3F000" and watch.closed and watch.next(1) is None


@pytest.mark.parametrize("text", ["WATCH shop", "WATCH shop WHERE key = 'a'"])
@pytest.mark.parametrize("is_recreated", [False, True])
def test_a_purge_between_two_reads_ends_it(store: Watched, text: str, is_recreated: bool) -> None:
    store.run("INSERT INTO shop VALUES ('a', 1)")
    watch = store.connection.watch(text)
    store.run("UPDATE shop SET value = 2")
    assert watch.next(WAIT_S).value == 2
    store.run("DROP NAMESPACE shop PURGE")
    if is_recreated:
        store.run("INSERT INTO shop VALUES ('a', 3)")
    with pytest.raises(kvql.Error) as caught:
        watch.next(WAIT_S)
    assert caught.value.sqlstate == "3F000"


def test_a_purge_is_not_mistaken_for_falling_behind(store: Watched, monkeypatch: pytest.MonkeyPatch) -> None:
    purged = threading.Event()

    async def changes(_: Watcher) -> None:
        """Read nothing before the purge, and then find the history deleted."""
        if purged.is_set():
            raise Compacted("the history is deleted")

    monkeypatch.setattr(Watcher, "_changes", changes)
    monkeypatch.setattr(watcher, "CHECK_S", float("inf"))
    store.run("INSERT INTO shop VALUES ('a', 1)")
    watch = store.connection.watch("WATCH shop")
    store.run("DROP NAMESPACE shop PURGE")
    purged.set()
    with pytest.raises(kvql.Error) as caught:
        watch.next(WAIT_S)
    assert caught.value.sqlstate == "3F000"


def test_a_recreated_namespace_does_not_show_the_old_one(store: Watched) -> None:
    first = store.run("INSERT INTO shop VALUES ('secret', 1)").revision
    idle = store.connection.watch("WATCH shop")
    position = idle.position
    store.run("UPDATE shop SET value = 2")
    store.run("DROP NAMESPACE shop")
    store.run("INSERT INTO shop VALUES ('fresh', 1)")
    with pytest.raises(kvql.Error, match="was dropped") as caught:
        idle.next(WAIT_S)
    assert caught.value.sqlstate == "3F000"
    assert failure(store, "WATCH shop", after=position).sqlstate == "3F000"
    for begin in ("", "WITH INITIAL "):
        watch = store.connection.watch(f"WATCH shop {begin}FROM REVISION {first}")
        assert [e.key for e in events(watch) if e.key] == ["fresh"], begin


def test_dropped_and_recreated_in_one_transaction(store: Watched) -> None:
    """The old pairs belong to the old namespace, so events of the new one must not contain their values."""
    first = store.run("INSERT INTO shop VALUES ('secret', 1), ('both', 1)").revision
    open_before = store.connection.watch("WATCH shop")
    store.run("BEGIN")
    store.run("DROP NAMESPACE shop")
    store.run("INSERT INTO shop VALUES ('both', 2)")
    store.run("COMMIT")
    with pytest.raises(kvql.Error, match="was dropped") as caught:
        open_before.next(WAIT_S)
    assert caught.value.sqlstate == "3F000"
    for begin in ("", "WITH INITIAL "):
        summary = events(store.connection.watch(f"WATCH shop {begin}FROM REVISION {first}"))
        assert [(e.key, e.value, e.old_value) for e in summary if e.key] == [("both", 2, None)], begin


def test_falling_behind_is_an_error(store: Watched) -> None:
    store.run("PUT a 0")
    store.engine.keep_history("main", 0, 0)
    watch = store.connection.watch("WATCH main")
    revision = content(watch.position).from_revision
    for n in range(12):
        store.run("UPSERT a ?", [f"{n}" * 200_000])
    with pytest.raises(kvql.OperationalError, match="the watch has fallen behind: revision") as caught:
        watch.next(WAIT_S)
    assert caught.value.sqlstate == "72000" and "WITH INITIAL" in str(caught.value.hint)
    error = failure(store, f"WATCH main FROM REVISION {revision}")
    assert error.sqlstate == "72000" and "no longer in the history" in error.message and "fallen" not in error.message


OF_KEYS = {
    "key = 'b1'": lambda key: key == "b1",
    "key IN ('a0', 'b1', 'd2')": lambda key: key in ("a0", "b1", "d2"),
    "key ^= 'b'": lambda key: key.startswith("b"),
    "key BETWEEN 'b1' AND 'c0'": lambda key: "b1" <= key <= "c0",
    "key > 'd'": lambda key: key > "d",
}


@pytest.mark.parametrize("condition", OF_KEYS)
def test_writes_to_other_keys_are_not_read(store: Watched, condition: str) -> None:
    store.run("PUT a 0")
    store.engine.keep_history("main", 0, 0)
    watch = store.connection.watch(f"WATCH main WHERE {condition}")
    assert watch.next(0.05) is None
    key = next(filter(OF_KEYS[condition], ["b1", "d2"]))
    for value in range(2):
        for n in range(12):  # more than the history holds
            store.run("UPSERT a ?", [f"{n}" * 200_000])
        store.run("UPSERT ? ?", [key, value])
        event = watch.next(WAIT_S)
        assert event is not None and (event.key, event.value) == (key, value)


@pytest.mark.long
def test_watches_of_some_keys_get_the_same_events_as_a_watch_of_all(store: Watched) -> None:
    store.run("PUT a 0")
    whole = store.connection.watch("WATCH main")
    watches = {condition: store.connection.watch(f"WATCH main WHERE {condition}") for condition in OF_KEYS}
    seen: dict[str, list[Any]] = {condition: [] for condition in OF_KEYS}
    choices, keys = random.Random(1), [f"{letter}{n}" for letter in "abcd" for n in range(3)]
    for n in range(120):
        if n % 40 == 20:
            store.run("TRUNCATE NAMESPACE main")
            store.connection.executemany("PUT ? ?", [(key, n) for key in keys + [f"a{n}x{i}" for i in range(99)]])
        elif n % 3:
            store.run("UPSERT ? ?", [choices.choice(keys), n])
        else:
            store.run("DELETE FROM main WHERE key IN (?, ?)", choices.sample(keys, 2))
        if n % 4 == 0:
            condition = choices.choice(list(OF_KEYS))
            seen[condition] += events(watches[condition], 0.01)
    everything = events(whole)
    for condition, holds in OF_KEYS.items():
        found = [(e.event, e.revision, e.key, e.value) for e in seen[condition] + events(watches[condition])]
        assert found == [(e.event, e.revision, e.key, e.value) for e in everything if holds(e.key)]


def test_a_condition_that_cannot_be_computed_ends_it(store: Watched) -> None:
    watch = store.connection.watch("WATCH main WHERE 10 / value > 1")
    store.run("PUT a 2")
    assert watch.next(WAIT_S) is not None
    store.run("PUT b 0")
    with pytest.raises(kvql.Error, match="division by zero") as caught:
        watch.next(WAIT_S)
    assert caught.value.span is not None


@pytest.mark.parametrize(
    "condition", ["key.ttl > INTERVAL '1 s'", "main.KEY.TTL IS NULL", "key.updated_at > now() - INTERVAL '1 d'"]
)
def test_a_condition_does_not_depend_on_the_time(store: Watched, condition: str) -> None:
    store.run("PUT a 1")
    error = failure(store, f"WATCH main WHERE {condition}")
    assert error.sqlstate == "0A000" and error.span is not None and error.hint
    store.connection.watch("WATCH main WHERE ttl = 1 AND value.key.ttl IS NULL").close()


def test_not_inside_a_transaction_and_not_explained(store: Watched) -> None:
    store.run("PUT a 1")
    store.run("BEGIN")
    with pytest.raises(kvql.Error) as caught:
        store.run("WATCH main")
    assert caught.value.sqlstate == "25001"
    watch = store.connection.watch("WATCH main")  # this watch has a stream of its own
    store.run("ROLLBACK")
    store.run("PUT b 1")
    assert summary(watch) == [("PUT", "b", None, 1)]


def test_cancel_ends_it_from_another_thread(store: Watched) -> None:
    store.run("PUT a 1")
    watch = store.connection.watch("WATCH main")
    ended = threading.Event()

    def cancel() -> None:
        while not ended.wait(0.1):  # cancelling has no effect until the watch has begun
            store.connection.cancel()

    canceller = threading.Thread(target=cancel)
    canceller.start()
    with pytest.raises(kvql.OperationalError) as caught:
        watch.next()
    ended.set()
    canceller.join()
    assert caught.value.sqlstate == "57014"
    assert store.run("GET a").fetchone() == ("a", 1)


def test_closing_releases_everything(store: Watched) -> None:
    store.run("PUT a 1, b 2")
    running = store.store._shared.executor.watches
    for text in ("WATCH main", "WATCH main WITH INITIAL"):
        watch = store.connection.watch(text)
        assert watch.next(0) is None or text.endswith("INITIAL")
        assert len(running) == 1
        watch.close()
        watch.close()
        assert len(running) == 0 and watch.next(1) is None
        assert store.engine.status()["open_snapshots"] == 0
        for event in store.connection.watch(text, timeout=0.01):
            assert event
            break
        assert len(running) == 0, "left by break"
    cursor = store.run("WATCH main FROM REVISION 0")
    assert cursor.fetchone()[:3] == ("PUT", 1, "a")
    cursor.close()
    assert len(running) == 0
    kept = store.connection.watch("WATCH main WITH INITIAL")
    kept.next(1)
    store.connection.close()
    assert len(running) == 0
    with pytest.raises(kvql.InterfaceError):
        kept.next(1)
    kept.close()


def test_a_commit_without_changes(server_of: Callable[[str], Server]) -> None:
    """A watch must not take all time of the server after the TRUNCATE of an empty namespace."""
    with server_of("hashtable").connect("blank") as connection:
        connection.execute("CREATE NAMESPACE blank")
        watch = connection.watch("WATCH")
        assert watch.next(0) is None
        connection.execute("TRUNCATE NAMESPACE blank")
        connection.execute("PUT a 1", timeout=WAIT_S)
        assert watch.next(WAIT_S).key == "a"


def test_watches_that_begin_at_once_are_counted() -> None:
    """A long condition is compiled in a thread. Other watches can begin in the meantime, and must be counted."""
    executor = Executor(Oracle(), settings=Settings(watches_per_user_max=1), start_namespace="main")
    (statement,) = parse("WATCH main WHERE " + " OR ".join(f"value = {n}" for n in range(300)))

    async def begin() -> Any:
        work = executor.work()
        work.scheduler = Scheduler()
        return (await executor.execute(compile_statement(statement), Lane("main"), LOCAL, work)).rows

    async def both() -> list[Any]:
        return await asyncio.gather(begin(), begin(), begin(), return_exceptions=True)

    began = asyncio.run(both())
    assert [one.sqlstate for one in began if isinstance(one, kvql.Error)] == ["53400", "53400"]
    for one in began:
        if isinstance(one, Watching):
            one.close()
    assert len(executor.watches) == 0


def test_many_watches_check_for_changes_at_the_same_time(store: Watched) -> None:
    executor = store.store._shared.executor
    (statement,) = parse("WATCH main")
    command = compile_statement(statement)

    async def begin() -> Any:
        return (await executor.execute(command, Lane("main"), LOCAL, executor.work())).rows

    store.run("PUT a 1")
    moment = executor.watches.rest_until
    watches = [step(begin()) for _ in range(4)]
    assert moment("main", sent=True) == moment("main", sent=False) == 0
    watches += [step(begin()) for _ in range(96)]
    for sent in (True, False):
        before = time.monotonic()
        one, other = moment("main", sent=sent), moment("main", sent=sent)
        assert before < one <= other
        rest_s = 0.04 if sent else 0.01
        assert (one / rest_s) == pytest.approx(round(one / rest_s)), "all watches get the same moments"
    assert moment("elsewhere", sent=True) == 0
    assert may_rest(Namespace("ann")) and not may_rest(Namespace("ann", {"history": 0}))
    assert not may_rest(Namespace("ann", {"history_bytes": 1 << 20})), "changes could be deleted in the meantime"
    for watch in watches:
        watch.close()
    assert moment("main", sent=True) == 0
