"""Each row of the table in docs/reference/python.rst: what a read returns after a failure.

The clock of the server is an hour ahead.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import sys
import time
import warnings
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kvql_server.catalog.throttle import Throttle

import kvql
from kvql import errors
from kvql.replica import feed, local_reads
from kvql.transport import repeats
from kvql.transport.replica_stream import Following
from tests.cluster import clocks
from tests.kvql.client.proxy import Proxy
from tests.kvql.replica.parts import frozen, opened, outcome, restart_with, tool, wait_for_error, wait_for_pairs
from tests.repetitions import enough
from tests.servers import PASSWORD, WAIT_S, Server, wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def own(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    folder = tmp_path_factory.mktemp("replicas")
    program = folder / "kvql-server"
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" "{clocks.__file__}" 3600 1 "$@"\n')
    program.chmod(0o700)
    server = Server(folder, keeps_port=True, programs=folder).start()
    yield server
    server.stop()


@pytest.fixture
def admin(own: Server) -> Iterator[Any]:
    if own.process.poll() is not None:  # a test has failed while the server was away
        own.start()
    own.drop_namespaces()
    with own.connect("shop") as connection:
        connection.execute("PUT a 1, b 2")
        yield connection


@pytest.fixture
def warned() -> Iterator[list[warnings.WarningMessage]]:
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("ignore")
        warnings.simplefilter("always", kvql.ReplicaWarning)
        yield caught


def test_a_killed_server(own: Server, admin: Any, warned: list[Any]) -> None:
    with opened(own, "shop") as store, opened(own, "shop", max_stale=1) as strict:
        changes: list[kvql.Change] = []
        store.set("soon", 3, ttl=2)
        store.on_change(changes.append)
        revision = store.revision
        own.kill()
        own.stop()
        wait_until(lambda: store["a"] == 1 and warned)
        assert "reads may return stale data" in str(warned[0].message) and warned[0].filename == __file__
        wait_for_pairs(store, {"a": 1, "b": 2})
        wait_until(lambda: store.age > 1 and strict.age > 1)
        assert (len(warned), len(store), store.get("soon"), store.revision) == (1, 2, None, revision)
        reads = (lambda: strict["a"], lambda: "x" in strict, strict.__len__, lambda: list(strict.items()))
        assert set(map(outcome, reads)) == {"OperationalError 08006"}
        own.start()
        admin.execute("UPSERT a 5")
        for each in (store, strict):
            wait_for_pairs(each, {"a": 5, "b": 2})
        wait_until(lambda: {key for change in changes for key in change.keys} >= {"a", "soon"})
        assert store.restores == 0 and not any(change.reloaded for change in changes)


@pytest.mark.guarantee("replicas")
def test_a_frozen_server(own: Server, admin: Any, warned: list[Any], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(feed, "SILENCE_S", WAIT_S)  # nothing may depend on the connection
    monkeypatch.setattr(local_reads, "WARNS_S", 1.5)
    with opened(own, "shop") as store, opened(own, "shop", max_stale=1) as strict:
        with frozen(own):
            warned.clear()
            wait_until(lambda: store["a"] == 1 and store.age > 2 and strict.age > 1)
            assert (store["a"], len(warned), outcome(lambda: strict["a"])) == (1, 1, "OperationalError 08006")
        wait_until(lambda: store.age < 1 and outcome(lambda: strict["a"]) == "1")


def test_a_load_gets_more_time_for_a_large_value(own: Server, admin: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    admin.execute("PUT large ?", [bytes(1_000_000)])
    real_next = Following.next
    held: list[Following] = []

    async def slow_next(call: Following) -> Any:
        message = await real_next(call)
        if message.events and not held:  # on a slow link, this message is still on its way when the time is up
            held.append(call)
            await asyncio.Event().wait()
        return message

    monkeypatch.setattr(Following, "next", slow_next)
    with opened(own, "shop") as store:
        assert len(store["large"]) == 1_000_000 and held


def test_another_server_takes_over(own: Server, admin: Any, warned: list[Any]) -> None:
    """The first address hangs. ``test_run`` has real takeovers."""
    first = Proxy(own.port)
    url = f"kvql://admin@localhost:{first.port},localhost:{own.port}/shop"
    with kvql.open(url, password=PASSWORD, ca=own.ca, replica=True) as store:
        first.answers.clear()
        admin.execute("UPSERT a 5")
        wait_for_pairs(store, {"a": 5, "b": 2})
        first.close()


@pytest.mark.parametrize("revision", enough(["lower", "equal"], soak=["lower", "equal", "higher"]))
def test_a_restored_store(own: Server, admin: Any, warned: list[Any], revision: str, tmp_path: Path) -> None:
    """The second restore has the id of the first, and the server has new commits before the replica reaches it."""
    tool("backup", own.data, tmp_path / "backup")
    proxy = Proxy(own.port)
    with opened(own, "shop", port=proxy.port) as store:
        changes: list[kvql.Change] = []
        store.on_change(changes.append)
        for number in (1, 2) if revision == "lower" else (1, 2, 3):
            with own.connect("shop") as writer:
                for n in range(9):
                    writer.execute("UPSERT a ?", [10 + n])
                lost = writer.last_revision
            wait_for_pairs(store, {"a": 18, "b": 2})
            if number == 3:
                break
            proxy.answers.clear()
            restart_with(own, tmp_path / "backup")
            with own.connect("shop") as writer:
                writer.execute("UPSERT a 0")
                while revision != "lower" and writer.last_revision < lost + 5 * (revision == "higher"):
                    writer.execute("UPSERT a 0")
            proxy.cut()
            wait_for_pairs(store, {"a": 0, "b": 2})
            assert store.restores == number == len([one for one in warned if "restored" in str(one.message)])
            wait_until(lambda number=number: len([change for change in changes if change.restored]) == number)
    proxy.close()


@pytest.mark.parametrize("restarts", [False, True])
def test_a_purge_while_it_is_away(own: Server, admin: Any, warned: list[Any], restarts: bool) -> None:
    proxy = Proxy(own.port)
    with opened(own, "shop", port=proxy.port) as store:
        proxy.target = 0
        proxy.cut()
        admin.execute("PURGE FROM shop WHERE key = 'a'")
        if restarts:
            own.stop()
            own.start()
        proxy.target = own.port
        wait_until(lambda: store.revision >= admin.last_revision)
        assert (dict(store.items()), store.restores) == ({"b": 2}, 0)
    proxy.close()


def test_a_restore_that_only_lacks_a_pair(own: Server, admin: Any, warned: list[Any], tmp_path: Path) -> None:
    own.stop()
    shutil.copytree(own.data, tmp_path / "copy")
    own.start()
    proxy = Proxy(own.port)
    with opened(own, "shop", port=proxy.port) as store:
        store["c"] = 3
        proxy.target = 0
        restart_with(own, tmp_path / "copy")
        with own.connect("other") as writer:
            while writer.execute("UPSERT a 0").revision < store.revision + 5:
                pass
        proxy.target = own.port
        wait_until(lambda: store.restores == 1)
        assert store == {"a": 1, "b": 2}
    proxy.close()


def test_a_call_breaks_before_the_restored_pairs_arrive(
    own: Server, admin: Any, warned: list[Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own.stop()
    shutil.copytree(own.data, tmp_path / "copy")
    own.start()
    proxy, take, breaks = Proxy(own.port), feed.Feed._take, [kvql.errors.error("08006", "the connection was lost")]

    def take_unless_broken(*arguments: Any) -> bool:
        if breaks:
            raise breaks.pop()
        return take(*arguments)

    with opened(own, "shop", port=proxy.port) as store:
        store["a"] = 3
        proxy.target = 0
        restart_with(own, tmp_path / "copy")
        with own.connect("shop") as writer:
            while writer.execute("UPSERT a 0").revision < store.revision + 5:
                pass
        monkeypatch.setattr(feed.Feed, "_take", take_unless_broken)
        proxy.target = own.port
        wait_for_pairs(store, {"a": 0, "b": 2})
        assert (breaks, store.restores) == ([], 1)
    proxy.close()


def test_a_write_before_the_restore_is_noticed(own: Server, admin: Any, warned: list[Any], tmp_path: Path) -> None:
    tool("backup", own.data, tmp_path / "backup")
    with opened(own, "shop") as store:
        store.update({f"k{n}": n for n in range(20)})
        restart_with(own, tmp_path / "backup")
        store["c"] = 3
        assert (dict(store.items()), store.restores) == ({"a": 1, "b": 2, "c": 3}, 1)


@pytest.mark.parametrize("lost_commits", [1, 5])
def test_a_write_after_a_restore_waits_for_its_replica(
    own: Server, admin: Any, warned: list[Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lost_commits: int
) -> None:
    """The restored store uses the revisions again, so the write's revision is not above the connection's last one."""
    tool("backup", own.data, tmp_path / "backup")
    real_begin = Following.begin
    failures: list[errors.Error] = []

    async def begin_after_failures(call: Following) -> None:
        if failures:
            await asyncio.sleep(0.2)  # the pause itself is under test: the write finishes before the replica
            raise failures.pop()
        await real_begin(call)

    monkeypatch.setattr(Following, "begin", begin_after_failures)
    with opened(own, "shop") as store:
        for number in range(lost_commits):
            store["lost"] = number
        restart_with(own, tmp_path / "backup")
        failures += [errors.error(errors.CONNECTION_LOST, "the connection is not ready") for _ in range(5)]
        store["c"] = 3
        assert (dict(store.items()), store.restores) == ({"a": 1, "b": 2, "c": 3}, 1)


def test_the_last_revision_follows_a_restore(own: Server, admin: Any, tmp_path: Path) -> None:
    tool("backup", own.data, tmp_path / "backup")
    for number in range(5):
        admin.execute("UPSERT lost ?", [number])
    restart_with(own, tmp_path / "backup")
    revision = admin.execute("PUT c 3").revision
    assert admin.last_revision == revision


def test_a_missing_namespace(own: Server, admin: Any) -> None:
    assert outcome(lambda: opened(own, "shop", "user")) == "ProgrammingError 3F000"
    assert outcome(lambda: opened(own, "shpo")) == "ProgrammingError 3F000"
    assert [name for name, *_ in admin.execute("SHOW NAMESPACES")] == ["shop"]
    admin.execute("GRANT READ ON NAMESPACE shop TO user")
    with opened(own, "shop", "user") as store:
        for away, back in [
            ("DROP NAMESPACE shop", "RESTORE NAMESPACE shop"),
            ("REVOKE READ ON NAMESPACE shop FROM user", "GRANT READ ON NAMESPACE shop TO user"),
        ]:
            admin.execute(away)
            wait_for_error(store, "3F000")
            assert store._replica._copy.pairs == {}
            admin.execute(back)
            wait_for_pairs(store, {"a": 1, "b": 2})


@pytest.mark.parametrize("is_connected", [True, False])
def test_changed_rights(own: Server, admin: Any, warned: list[Any], is_connected: bool) -> None:
    grant, revoke = "GRANT READ ON NAMESPACE shop {} TO user", "REVOKE READ ON NAMESPACE shop {} FROM user"
    only = "WHERE KEY LIKE '{}%'".format
    admin.execute(grant.format(only("a")))
    proxy = Proxy(own.port)
    with opened(own, "shop", "user", port=proxy.port) as store:
        assert store == {"a": 1}
        for statement, pairs in [
            (grant.format(only("b")), {"a": 1, "b": 2}),
            (revoke.format(only("a")), {"b": 2}),
            (grant.format(""), {"a": 1, "b": 2}),
            (f"BEGIN; {revoke.format('')}; {grant.format(only('a'))}; COMMIT", {"a": 1}),
        ]:
            if not is_connected:
                proxy.answers.clear()
            admin.executescript(statement)
            if not is_connected:
                proxy.cut()
            wait_for_pairs(store, pairs)
        assert store.restores == 0
    proxy.close()


def test_a_dropped_user(own: Server, admin: Any, warned: list[Any]) -> None:
    create = "CREATE USER ann PASSWORD 'a long password'; GRANT READ ON NAMESPACE shop TO ann"
    admin.executescript(create)
    with opened(own, "shop", "ann", password="a long password") as store:
        admin.execute("DROP USER ann")
        wait_for_error(store, "28P01")
        assert store._replica._copy.pairs == {}
        admin.executescript(create)
        wait_for_pairs(store, {"a": 1, "b": 2})


def test_a_dropped_user_with_many_workers(own: Server, admin: Any, warned: list[Any]) -> None:
    admin.executescript("CREATE USER bob PASSWORD 'a long password'; GRANT READ ON NAMESPACE shop TO bob")
    # failures count for each address, and gRPC goes on to the other address of localhost if the first one is slow
    as_bob = partial(opened, own, "shop", "bob", host="127.0.0.1")
    with as_bob(password="a long password") as store:
        for number in range(Throttle.PER_NAME.at_once):  # the other workers have used up the attempts
            assert outcome(partial(as_bob, password=f"old password {number}")).endswith("28P01")
        admin.execute("DROP USER bob")
        wait_for_error(store, "53400")
        assert store._replica._copy.pairs == {}
        for refusal in (errors.error(errors.LOGIN_FAILED, "wrong user or password"), errors.throttled(60)):
            store._replica._failed(refusal, 0.0)
        assert outcome(lambda: store["a"]).endswith("28P01")  # a known cause is kept


def test_an_ended_session(own: Server, admin: Any, warned: list[Any]) -> None:
    admin.execute("GRANT READ ON NAMESPACE shop TO user")
    with opened(own, "shop", "user") as store:
        assert store.ttl("a") is None  # only a call that needs the server starts the second session
        sessions = [row[0] for row in admin.execute("SHOW SESSIONS") if row[1] == "user"]
        for session in sessions:
            admin.execute(f"CANCEL {session}")
        admin.execute("ALTER SYSTEM ROTATE KEY")
        admin.execute("UPSERT a 5")
        wait_for_pairs(store, {"a": 5, "b": 2})
        assert len(sessions) == 2


def test_lost_history(own: Server, admin: Any, warned: list[Any]) -> None:
    admin.execute("ALTER NAMESPACE shop SET (history = '0s')")
    proxy = Proxy(own.port)
    with opened(own, "shop", port=proxy.port) as store:
        changes: list[kvql.Change] = []
        store.on_change(changes.append)
        proxy.target = 0
        proxy.cut()
        admin.execute("DELETE a")
        admin.executemany("UPSERT ? ?", [("c", "x" * 500_000)] * 9 + [("c", 3)])
        proxy.target = own.port
        wait_for_pairs(store, {"b": 2, "c": 3})
        wait_until(lambda: changes)
        assert changes[0][1:] == ({"a", "c"}, True, False)
    proxy.close()


def test_a_write_whose_event_never_arrives(
    own: Server, admin: Any, warned: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    proxy = Proxy(own.port)
    with opened(own, "shop", replica=False) as store, opened(own, "shop", port=proxy.port) as cut_off:
        monkeypatch.setattr(store, "_replica", cut_off._replica)
        monkeypatch.setattr(repeats, "RETURN_S", 0.3)
        proxy.answers.clear()
        assert store.incr("a", 4) == 5
        assert store["a"] == 1 and "was committed, but has not reached" in str(warned[0].message)
        proxy.answers.set()
        wait_for_pairs(store, {"a": 5, "b": 2})
    proxy.close()


def test_expiry_follows_the_clock_of_the_server(own: Server, admin: Any) -> None:
    with opened(own, "shop") as store:
        store.set("later", 1, ttl=1800)
        with store.connection() as con:
            assert con.execute("SELECT now()").fetchone()[0].timestamp() > time.time() + 3000
        assert "later" in store and store.age < 1800


FORKS = """
import json, os, sys, threading, time, kvql
options = json.loads(sys.argv[1])
store, changed = kvql.open(**options, replica=True), threading.Event()
store.on_change(lambda change: "child" in change.keys and changed.set())
store["a"] = 1
for n in range(3):
    if (child := os.fork()) == 0:
        assert store["a"] == 1 + n
        with kvql.open(**options) as other:
            other["a"] = 2 + n
        while store["a"] != 2 + n:
            time.sleep(0.01)
        store["child"] = n
        assert store["child"] == n and changed.wait(100)
        sys.exit()
    assert os.waitpid(child, 0)[1] == 0
    while store.get("child") != n:
        time.sleep(0.01)
    assert changed.wait(100)
    changed.clear()
if (child := os.fork()) == 0:
    sys.exit()
print(os.waitpid(child, 0)[1], store["a"])
"""


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")
def test_a_fork(target: dict[str, Any]) -> None:
    command = [sys.executable, "-W", "ignore", "-c", FORKS, json.dumps(target)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S)
    assert (done.stdout, done.stderr, done.returncode) == ("0 4\n", "", 0)
