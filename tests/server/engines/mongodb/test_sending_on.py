"""Waiting clients leave a server that has lost MongoDB, but only for one that has it."""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from kvql_server.frontends.grpc import admin_client

import kvql
from kvql.transport import channel, repeats, watch
from kvql.transport.login import Access
from tests.server.engines.mongodb import cut_off
from tests.servers import PASSWORD, WAIT_S, Server, wait_until

pytestmark = pytest.mark.long


def record_who_stays(monkeypatch):
    """Return a set that gets each channel which looks for a better server in vain."""
    staying = set()
    look = channel.Channel.better_place

    async def better_place(self):
        place = await look(self)
        if place is None:
            staying.add(self)
        return place

    monkeypatch.setattr(channel.Channel, "better_place", better_place)
    return staying


@pytest.mark.guarantee("mongodb")
def test_clients_go_on_at_the_other_server(mongodb, tmp_path, monkeypatch):
    def address(*servers):
        return f"kvql://admin@{','.join(f'localhost:{server.port}' for server in servers)}/main"

    def connect(*servers):
        return stack.enter_context(kvql.connect(address(*servers), password=PASSWORD, ca=first.ca, autocommit=True))

    def row(connection, statement):
        return threads.submit(lambda: connection.execute(statement).fetchone())

    def start(cut, **options):
        prefix = (sys.executable, "-P", cut_off.__file__, str(cut))
        server = Server(tmp_path, arguments=("--engine", url), prefix=prefix, **options).start()
        servers.callback(server.kill)
        return server

    def is_serving(server):
        return admin_client.health(f"kvql://localhost:{server.port}", Path(server.ca).parent, WAIT_S) == "SERVING"

    def refuses_logins(server):
        try:
            kvql.connect(address(server, server), password=PASSWORD, ca=first.ca, timeout=1).close()
        except kvql.Error as e:
            return e.sqlstate == "57P03"

    monkeypatch.setattr(Access, "spread", lambda _: False)
    monkeypatch.setattr(channel, "NEXT_ADDRESS_S", WAIT_S)
    url, cut, second_cut = mongodb.url("sending_on"), tmp_path / "cut", tmp_path / "second_cut"
    with ThreadPoolExecutor(8) as threads, ExitStack() as servers, ExitStack() as stack:
        first = start(cut)
        second = start(second_cut, logs=[tmp_path])
        writer, reader, watcher, idle = (connect(first, second) for _ in range(4))
        alone = connect(first)
        stack.callback(cut.unlink, missing_ok=True)
        stack.callback(second_cut.unlink, missing_ok=True)
        writer.execute("PUT n 0")
        writer.execute("PUT fixed 7")
        idle.execute("BEGIN")
        idle.execute("PUT idle 1")
        alone.execute("BEGIN")
        alone.execute("PUT alone 1")
        events = watcher.execute("WATCH WHERE key = 'n'")

        cut.touch()
        committed = threads.submit(alone.execute, "COMMIT")
        event = threads.submit(events.fetchone)
        read = row(reader, "SELECT max(value) FROM main")
        assert row(writer, "UPDATE main SET value = value + 1 WHERE key = 'n' RETURNING value").result(WAIT_S) == (1,)
        assert read.result(WAIT_S) == (7,)
        assert event.result(WAIT_S)[2:5] == ("n", 0, 1)
        assert row(connect(first, second), "GET n").result(WAIT_S) == ("n", 1)

        cut.unlink()
        committed.result(WAIT_S)
        alone.execute("GET n")  # the server has MongoDB again
        idle.execute("COMMIT")
        assert [key for (key,) in reader.execute("SELECT key FROM main")] == ["alone", "fixed", "idle", "n"]

        # If all servers lose MongoDB, everybody stays. A client that reconnected would fail, for lack of patience.
        monkeypatch.setattr(repeats, "RETURN_S", 0)
        monkeypatch.setattr(watch, "RECONNECT_S", 0)
        writer.execute("BEGIN")
        writer.execute("UPSERT n 2")
        event = threads.submit(events.fetchone)
        job = row(reader, "POP jobs WAIT 600s")
        cut.touch()
        wait_until(lambda: not is_serving(first))
        second_cut.touch()
        committed = threads.submit(writer.execute, "COMMIT")
        wait_until(lambda: refuses_logins(second))
        staying = record_who_stays(monkeypatch)
        wait_until(lambda: len(staying) >= 3)
        assert not (event.done() or job.done() or committed.done())
        second_cut.unlink()
        committed.result(WAIT_S)
        writer.execute("PUSH jobs 'a'")
        assert event.result(WAIT_S)[2:5] == ("n", 1, 2)
        assert job.result(WAIT_S)[-1] == "a"
