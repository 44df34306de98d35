"""Values in memcached are never older than the gateway's copy: forced interleavings, and the ring of nginx.

The nodes of these tests are simulated. ``test_edge`` uses real ones.
"""

from __future__ import annotations

import asyncio
import random
from collections import deque
from typing import Any

import pytest
from kvql_server.frontends.gateway.copies import Copy, Memory, Pair, Public, changed_keys
from kvql_server.frontends.gateway.memcached import VALUE_BYTES_MAX, Memcached, Node
from kvql_server.model.content_types import BYTES, TEXT

from kvql.transport.replica_stream import PairEvent
from kvql.values import Json
from tests.repetitions import enough
from tests.server.frontends.gateway.test_answers import LIVE, put

FOREVER = float("inf")


class Store:
    """A memcached node that carries out commands only when the test says so."""

    def __init__(self) -> None:
        self.values: dict[bytes, bytes] = {}
        self.connections: list[Connection] = []

    def step(self, choice: random.Random) -> None:
        """Carry out the next command of one connection."""
        waiting = [one for one in self.connections if one.commands]
        if waiting:
            self._run(choice.choice(waiting).commands.popleft())

    def run_all(self, choice: random.Random) -> None:
        while any(one.commands for one in self.connections):
            self.step(choice)

    def _run(self, command: bytes) -> None:
        line, _, value = command.partition(b"\r\n")
        verb, *words = line.split(b" ")
        if verb == b"set":
            assert len(value) == int(words[3]) + 2 and words[4:] == [b"noreply"]
            self.values[words[0]] = value[:-2]
        elif verb == b"delete":
            self.values.pop(words[0], None)
        else:
            assert verb == b"flush_all"
            self.values.clear()


class Connection:
    """A transport of asyncio whose bytes wait until the node reads them."""

    def __init__(self, store: Store) -> None:
        self.commands: deque[bytes] = deque()
        store.connections.append(self)

    def write(self, data: bytes) -> None:
        rest = data
        while rest:
            line, _, rest = rest.partition(b"\r\n")
            size = int(line.split(b" ")[4]) + 2 if line.startswith(b"set") else 0
            self.commands.append(line + b"\r\n" + rest[:size])
            rest = rest[size:]

    def set_write_buffer_limits(self, high: int, low: int) -> None:
        assert high > low

    def get_extra_info(self, name: str) -> Any:
        return None


def connect(node: Node, store: Store) -> Connection:
    made = Connection(store)
    node.connection_made(made)
    return made


@pytest.mark.guarantee("gateways")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(4, soak=10)))
async def test_no_order_of_fills_and_changes_leaves_an_old_value(seed: int) -> None:
    """A thousand runs with each seed: readers, changes, a slow node, and lost connections in any order."""
    choice = random.Random(seed)
    for _ in range(1_000):
        memcached, store = Memcached(["m:1"], 60), Store()
        [node] = memcached.nodes
        copy = Copy(Public("shop", "1", None, None), Memory(10**9))
        copy.apply([put("a", "0"), put("b", "0"), LIVE])
        connect(node, store)
        for revision in range(choice.randrange(5, 40)):
            match choice.randrange(9):
                case 8:
                    await asyncio.sleep(0)  # the gateway sends its commands to the node
                case 0 | 1:
                    key = choice.choice("ab")
                    value = choice.choice([None, str(revision), Json(f"[{revision}]")])
                    event = put(key, value, revision, event="DELETE" if value is None else "UPDATE")
                    copy.apply([event])
                    memcached.delete("shop", changed_keys([event]))
                case 2 | 3 | 4:
                    key = choice.choice("ab")
                    if key in copy.pairs:
                        memcached.fill("shop", key, copy.pairs[key], FOREVER)
                case 5 | 6:
                    store.step(choice)
                case 7 if choice.random() < 0.3:
                    # what the node has not read yet, it may still carry out, even after commands of the next connection
                    node.connection_lost(None)
                    if choice.random() < 0.5:
                        copy.apply([put("a", f"lost {revision}", revision, event="UPDATE")])
                        memcached.delete("shop", ["a"])
                    connect(node, store)
                case 7 if choice.random() < 0.3:
                    node.pause_writing()
                    copy.apply([put("b", f"left out {revision}", revision, event="UPDATE")])
                    memcached.delete("shop", ["b"])
                    node.resume_writing()
        await asyncio.sleep(0)
        store.run_all(choice)
        if len(store.connections) > 1:
            memcached.clear()  # the second flush, a second after the node has answered
            await asyncio.sleep(0)
            store.run_all(choice)
        for name, found in store.values.items():
            pair = copy.pairs[name.decode()[len("t:shop:") :]]
            assert (found, name[:1]) == (pair.body, b"t" if pair.content_type is TEXT else b"j")


async def test_a_node_is_flushed_again_after_its_first_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvql_server.frontends.gateway.memcached._SETTLED_S", 0)
    [node], store = Memcached(["m:1"], 60).nodes, Store()
    made = connect(node, store)
    await asyncio.sleep(0)
    made.commands.clear()
    node.data_received(b"OK\r\n")
    while not made.commands:
        await asyncio.sleep(0)
    assert list(made.commands) == [b"flush_all noreply\r\n"]


async def test_errors_are_reported_once_and_flush_nothing(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    [node], store = Memcached(["m:1"], 60).nodes, Store()
    made = connect(node, store)
    node.data_received(b"OK\r\n")
    await asyncio.sleep(0)
    made.commands.clear()
    monkeypatch.setattr("kvql_server.frontends.gateway.memcached._SETTLED_S", 0)
    for data in (b"SERVER_ERROR out of", b" memory\r\nSERVER_ERROR out of memory\r\n"):
        node.data_received(data)
    node.store(b"k", b"1", 60)
    for _ in range(3):
        await asyncio.sleep(0)
    assert list(made.commands) == [b"set k 0 60 1 noreply\r\n1\r\n"]
    warnings = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    assert warnings == ["memcached m:1 rejected a command: SERVER_ERROR out of memory"]


@pytest.mark.parametrize("reply", [b"CLIENT_ERROR flush_all not allowed", b"CLIENT_ERROR unauthenticated", b"ERROR"])
async def test_a_node_that_refuses_the_flush_keeps_no_value(reply: bytes) -> None:
    memcached, store, pair = Memcached(["m:1"], 60), Store(), Pair(b"x", TEXT, 1, FOREVER)
    [node] = memcached.nodes
    connect(node, store)
    memcached.fill("shop", "before", pair, FOREVER)
    node.data_received(reply + b"\r\n")
    memcached.fill("shop", "after", pair, FOREVER)
    await asyncio.sleep(0)
    store.run_all(random.Random(0))
    assert not store.values
    node.connection_lost(None)
    connect(node, store)
    node.data_received(b"OK\r\n")
    memcached.fill("shop", "again", pair, FOREVER)
    await asyncio.sleep(0)
    store.run_all(random.Random(0))
    assert list(store.values) == [b"t:shop:again"]


async def test_a_node_that_is_down_is_reported_once(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """And again after it was reached meanwhile."""
    monkeypatch.setattr("kvql_server.frontends.gateway.memcached._RETRY_S", 0)
    caplog.set_level("INFO", "kvql.gateway")
    attempts, stop = iter([False] * 3 + [True] + [False] * 3), asyncio.Event()

    async def attempt(make: Any, _host: str, _port: int) -> None:
        reached = next(attempts, None)
        if reached is None:
            stop.set()
            await asyncio.Event().wait()
        if not reached:
            raise ConnectionRefusedError("refused")
        asyncio.get_running_loop().call_soon(make().connection_lost, None)

    monkeypatch.setattr(asyncio.get_running_loop(), "create_connection", attempt)
    running = asyncio.create_task(Node("m:1").run())
    await stop.wait()
    running.cancel()
    refused, lost = "memcached m:1 cannot be reached: refused", "the connection to memcached m:1 was lost"
    assert caplog.messages == [refused, lost, refused]


async def test_what_nginx_does_not_ask_for_is_not_stored() -> None:
    memcached, store = Memcached(["m:1"], 60), Store()
    sent = connect(memcached.nodes[0], store).commands
    await asyncio.sleep(0)
    sent.clear()
    small = Pair(b"x", TEXT, 1, FOREVER)
    for key in ("a b", "a.html", "é", "a%20b", "", "a" * 201, "a\r\nflush_all", "a\n"):
        memcached.fill("shop", key, small, FOREVER)
        memcached.delete("shop", [key])
    memcached.fill("n" * 41, "a", small, FOREVER)
    memcached.fill("shop", "a", Pair(b"x" * (VALUE_BYTES_MAX + 1), TEXT, 1, FOREVER), FOREVER)
    memcached.fill("shop", "a", Pair(b"x", BYTES, 1, FOREVER), FOREVER)
    memcached.fill("shop", "a", small, 999_999)  # an expiry of 0 would mean: never
    await asyncio.sleep(0)
    assert not sent
    memcached.fill("shop", "a" * 200, small, 2_900_000)
    await asyncio.sleep(0)
    assert [command.split(b" ")[3] for command in sent] == [b"2"]


def test_changed_keys() -> None:
    events = [put("a", 1, event="INITIAL"), LIVE, put("b", 1), PairEvent("EXPIRE", 2, "c", None, 2, None)]
    assert changed_keys(events) == ["b", "c"]
