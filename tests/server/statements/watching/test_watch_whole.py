"""Watches that return whole pairs: a program that reads them has an exact copy of a namespace."""

from __future__ import annotations

import random
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from kvql_server.statements.watching.running_watches import Watches
from kvql_server.statements.watching.watcher import Watcher
from kvql_server.system.clock import SystemClock
from kvql_server.system.settings import Settings

from kvql.v1 import kvql_pb2 as pb
from tests.server.copying import FIELDS, Copy, pairs_of, whole_rows
from tests.server.frontends.grpc.test_watch_wire import Watch, watch
from tests.server.here import Here, metadata_of
from tests.server.support import Wire, put
from tests.servers import Server

LOADED = 5_000


def change(connection: Any, choose: random.Random) -> None:
    """Make a random change of the namespace: of one pair, of many or of all."""
    key, some = f"k{choose.randrange(99)}", ", ".join(f"k{choose.randrange(99)} {choose.random()}" for _ in range(5))
    connection.execute(
        choose.choice(
            [
                f"UPSERT {key} {choose.choice(['1', 'text', 'NULL', 'true', '1.50'])} COMMENT 'because'",
                f"UPSERT {some}",
                f"UPSERT {some} TTL {choose.choice(['5ms', '50ms', '1h'])}",
                f"DELETE FROM shop WHERE key = '{key}'",
                "DELETE FROM shop WHERE key.version > 3",
                f'UPSERT {key} {{"tags": [1, "é"]}}',
                f"UPDATE shop SET value = 1 WHERE key LIKE 'load{choose.randrange(10)}%'",
            ]
        )
    )


@pytest.mark.guarantee("watches")
@pytest.mark.long
def test_an_exact_copy_over_kill_9(tmp_path: Path) -> None:
    """The server is killed during the first load, after it, and in the middle of a large commit."""
    choose = random.Random(1)
    server = Server(tmp_path / "server", keeps_port=True).start()
    copy = Copy(server)
    try:
        with server.connect("shop") as connection:
            connection.executemany("PUT ? ?", [(f"load{n}", n) for n in range(LOADED)])
        for has_come in (lambda: copy.events > 0, lambda: copy.live, lambda: copy.live and not copy.complete):
            with server.connect("shop") as connection:
                for _ in range(20):
                    change(connection, choose)
                connection.execute("UPDATE shop SET value = 7 WHERE key LIKE 'load%' COMMENT 'all'")
            while not has_come():
                copy.read()
            server.kill()
            server.start()
        with server.connect("shop") as connection:
            connection.execute("DELETE FROM shop WHERE key.ttl < INTERVAL '10 s'")
            copy.read_until(connection.execute("UPSERT last 1").revision)
        assert copy.pairs == pairs_of(Wire(server)) and len(copy.pairs) > LOADED / 2
    finally:
        copy.close()
        server.stop()


@pytest.mark.long
def test_a_copy_of_the_keys_that_a_user_may_read(server: Server) -> None:
    with server.connect("shop") as admin:
        admin.executemany("PUT ? ?", [(f"{letter}{n}", n) for letter in "abc" for n in range(3_000)])
        admin.execute("GRANT READ ON NAMESPACE shop WHERE KEY LIKE 'b%' TO user")
        copy = Copy(server, "user")
        copy.read()
        admin.execute("UPSERT a1 0, b1 0, c1 0")
        copy.read_until(admin.execute("DELETE FROM shop WHERE key LIKE '%7'").revision)
        assert (
            copy.pairs == pairs_of(Wire(server, "user")) == pairs_of(Wire(server), "key LIKE 'b%'")
            and len(copy.pairs) > 2_000
        )
        copy.close()


async def test_the_time_of_the_reports_never_goes_back(here: Here, monkeypatch: pytest.MonkeyPatch) -> None:
    """A commit gets its time before it is acknowledged, so a report without events can have a later one."""
    later = SystemClock().now() + 3_600_000_000
    monkeypatch.setattr(Watcher, "_known_until", later)
    login = await metadata_of(here.stub, "ann")
    await here.stub.Execute(put([("a", 1)], "shop"), metadata=login)
    call = here.stub.Watch(pb.Request(namespace="shop", watch=pb.WatchCommand(progress_ms=100)), metadata=login)
    while (await call.read()).progress.time != later:
        pass
    await here.stub.Execute(put([("b", 1)], "shop"), metadata=login)
    while not (response := await call.read()).HasField("rows"):
        pass
    call.cancel()
    assert response.progress.time == later


def test_the_fields_of_each_event(admin: Wire) -> None:
    """For a removed pair they are those of the old pair."""
    admin.execute(put([("a", 1), ("b", 1.0)]))
    one = Watch(admin, watch(initial=True, whole=True))
    assert list(one.first.rows_header.names[6:]) == list(FIELDS[1:])
    admin.execute(pb.Request(text=pb.TextCommand(text="UPDATE shop SET value = 2 WHERE TRUE COMMENT 'why'")))
    admin.execute(pb.Request(text=pb.TextCommand(text="DELETE FROM shop WHERE TRUE")))
    rows: list[tuple[Any, ...]] = []
    while len(rows) < 7:
        response = one.read()
        rows += whole_rows(response.rows) if response.HasField("rows") else []
    one.call.cancel()
    first = rows[0][1]
    created, changed = rows[0][8], rows[3][9]
    assert type(created) is datetime and created < changed
    old = (first, 1, created, created, "admin", None, None)
    new = (first + 1, 2, created, changed, "admin", "why", None)
    assert rows == [
        ("INITIAL", first, "a", None, 1, "admin", *old),
        ("INITIAL", first, "b", None, 1.0, "admin", *old),
        ("LIVE", first, *[None] * 11),
        ("UPDATE", first + 1, "a", 1, 2, "admin", *new),
        ("UPDATE", first + 1, "b", 1.0, 2, "admin", *new),
        ("DELETE", first + 2, "a", 2, None, "admin", *new),
        ("DELETE", first + 2, "b", 2, None, "admin", *new),
    ]
    assert type(rows[4][3]) is float, "equal to the integer beside it, but of another type"


def test_on_a_lane_of_a_session(admin: Wire) -> None:
    """A text continues there too, and the watch of whole pairs beside it gets the same changes."""
    admin.execute(put([("a", 1)]))
    position = Watch(admin, watch()).first.progress.position
    admin.execute(put([("b", 2), ("c", 3)]))
    session = admin.session()
    command = watch(initial=True, whole=True)
    command.id = command.lane = 1
    session.send(command, pb.Request(id=2, lane=2, text=pb.TextCommand(text="WATCH shop"), resume=position))
    session.read_until(lambda: len(session.rows_of(2)) == 2)

    def whole() -> list[tuple[Any, ...]]:
        return [row for r in session.responses if r.id == 1 and r.HasField("rows") for row in whole_rows(r.rows)]

    session.read_until(lambda: len(whole()) == 4)
    assert [row[2] for row in session.rows_of(2)] == ["b", "c"]
    assert [(row[0], row[2], row[7]) for row in whole()] == [
        *(("INITIAL", key, 1) for key in "abc"),
        ("LIVE", None, None),
    ]
    session.close()


def test_large_values_are_loaded_in_portions(admin: Wire) -> None:
    for at in range(0, 40, 10):
        admin.execute(put([(f"k{n:02}", "x" * 50_000) for n in range(at, at + 10)]))
    one, keys = Watch(admin, watch(initial=True, whole=True)), []
    while len(keys) < 41:
        response = one.read()
        assert response.ByteSize() < 300_000
        keys += [row[2] for row in whole_rows(response.rows)]
    assert keys == [*(f"k{n:02}" for n in range(40)), None]
    one.call.cancel()


@pytest.mark.long
def test_progress_as_often_as_the_client_asks(admin: Wire) -> None:
    """The server's own interval is ten seconds, so the test would need a minute without ``progress_ms``."""
    revision = admin.execute(put([("a", 1)])).responses[-1].done.revision
    before = datetime.now(UTC).timestamp() * 1e6
    one = Watch(admin, watch(progress_ms=1))
    times = [one.read().progress.time for _ in range(6)]
    assert before <= times[0] < times[-1] and sorted(set(times)) == times
    assert all(later - earlier > 90_000 for earlier, later in pairwise(times)), "not more often"
    assert all(r.progress.revision == revision and not r.HasField("rows") for r in one.responses)
    one.call.cancel()


def test_a_copy_has_its_time_as_soon_as_it_is_loaded(admin: Wire) -> None:
    """Without it, a gateway would not serve a new copy before the next report, which comes after seconds."""
    admin.execute(put([("a", 1)]))
    before = datetime.now(UTC).timestamp() * 1e6
    one = Watch(admin, watch(initial=True, whole=True))
    while not (response := one.read()).HasField("rows") or whole_rows(response.rows)[-1][0] != "LIVE":
        assert not response.progress.time
    assert response.progress.time >= before
    one.call.cancel()


def test_many_watches_report_less_often() -> None:
    watches = Watches(Settings(watch_progress_s=5.0))
    assert [watches.progress_s(asked) for asked in (0, 1, 1_000, 60_000)] == [5.0, 0.1, 1.0, 5.0]
    watches._running = set(range(2_000))  # type: ignore[arg-type]  # only their number counts
    assert [watches.progress_s(asked) for asked in (0, 1, 1_000, 3_000)] == [5.0, 2.0, 2.0, 3.0]
