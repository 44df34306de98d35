"""Keep the values that nginx asks for in memcached, and delete them when they change.

nginx reads memcached itself, and asks the gateway only for a value that is missing there. The gateway then answers and
stores the value (``fill``). If the pair changes later, the gateway deletes it (``delete``), and the next reader gets
the new one. Both functions run in the event loop without interruption and use one connection to each node, which
carries out its commands in order. So an old value never replaces a newer one.

After a connection was lost, or if a node does not read, commands are missing. Then the node may contain old values, and
the gateway removes all of them (``flush_all``) as soon as it reaches the node again. A node that refuses this
command gets no values.

memcached only holds strings, numbers and JSON values of up to 1 MB, whose keys have at most 200 characters from ``A-Z
a-z 0-9 _ ~ : / -``. Nodes must not be started with ``-F``, which disables ``flush_all``.
"""

from __future__ import annotations

import asyncio
import logging
import re
import socket
from collections.abc import Iterable, Sequence
from typing import Any, Final

from kvql_server.frontends.gateway.copies import Pair
from kvql_server.frontends.gateway.ring import Ring
from kvql_server.model.content_types import JSON, TEXT

_LOG: Final = logging.getLogger("kvql.gateway")
CACHED: Final = re.compile(r"[A-Za-z0-9_~:/-]{1,200}")
"""The keys that nginx asks memcached for. memcached accepts 250 bytes, and ``deploy/edge`` has the same pattern."""
_NAMESPACE: Final = re.compile(r"[A-Za-z0-9_]{1,40}")
_KINDS: Final = {TEXT: "t", JSON: "j"}
"""How the names of values in memcached begin, by Content-Type. Values of other types are not stored there, because
nginx could not send them with the right header."""
VALUE_BYTES_MAX: Final = 1_000_000
"""memcached refuses values of a mebibyte."""
_WAITING_BYTES_MAX: Final = 4 * 1024 * 1024
"""If more bytes wait for a node, it is considered as unreachable."""
_FLUSH: Final = b"flush_all\r\n"
_RETRY_S: Final = 0.5
_SETTLED_S: Final = 1.0
_BROKEN_MS: Final = 10_000
_REPLY_BYTES_MAX: Final = 200
_REPORTED_MAX: Final = 16


class Node(asyncio.Protocol):
    """The connection to one memcached node."""

    def __init__(self, address: str) -> None:
        self.address = address
        self._transport: Any = None
        self._is_behind = False
        """Whether the node does not read, so that commands are left out."""
        self._lost = asyncio.Event()
        self._unsent: list[bytes] = []
        """Commands that are sent together, when the event loop has called all that is ready now."""
        self._unconfirmed: set[bytes] | None = None
        """The names that were stored before the node has answered the first ``flush_all``. None after its answer."""
        self._refuses_flush = False
        self._reply = b""
        """The beginning of a line that the node is sending."""
        self._reported: set[str] = set()

    async def run(self) -> None:
        """Connect, and connect again whenever the connection is lost."""
        host, _, port = self.address.rpartition(":")
        loop, is_reported = asyncio.get_running_loop(), False
        while True:
            self._lost.clear()
            try:
                async with asyncio.timeout(5):
                    await loop.create_connection(lambda: self, host.strip("[]"), int(port))
            except (OSError, TimeoutError) as e:
                if not is_reported:
                    _LOG.warning("memcached %s cannot be reached: %s", self.address, e or "no response")
                is_reported = True
            else:
                is_reported = False
                await self._lost.wait()
            await asyncio.sleep(_RETRY_S)

    def send(self, command: bytes) -> None:
        """Send a command, unless the node cannot be reached. Then all its values will be removed later."""
        if self._transport is None or self._is_behind:
            return
        if not self._unsent:
            asyncio.get_running_loop().call_soon(self._write)
        self._unsent.append(command)

    def store(self, name: bytes, value: bytes, expiry_s: int) -> None:
        """Store a value, unless it could not be removed again with ``flush_all``."""
        if self._refuses_flush or self._transport is None or self._is_behind:
            return
        if self._unconfirmed is not None:
            self._unconfirmed.add(name)
        self.send(b"set %s 0 %d %d noreply\r\n%s\r\n" % (name, expiry_s, len(value), value))

    def _write(self) -> None:
        commands, self._unsent = self._unsent, []
        if self._transport is not None and commands:
            self._transport.write(b"".join(commands))

    # ── called by the event loop ──────────────────────────────────────────────────────────────────────────────────

    def connection_made(self, transport: Any) -> None:
        transport.set_write_buffer_limits(high=_WAITING_BYTES_MAX, low=0)
        wire: socket.socket | None = transport.get_extra_info("socket")
        if wire is not None and hasattr(socket, "TCP_USER_TIMEOUT"):
            # end a connection on which the other side does not react; by default, this takes 15 minutes
            wire.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _BROKEN_MS)
        self._transport, self._is_behind, self._unsent = transport, False, []
        self._unconfirmed, self._reply = set(), b""
        self.send(_FLUSH)

    def data_received(self, data: bytes) -> None:
        """Read the replies. Only the first ``flush_all`` and one after a pause have one, and commands that fail."""
        *lines, rest = (self._reply + data).split(b"\n")
        self._reply = rest[:_REPLY_BYTES_MAX]
        for line in lines:
            reply = line[:_REPLY_BYTES_MAX].strip().decode(errors="replace")
            stored, self._unconfirmed = self._unconfirmed, None
            if reply == "OK":
                self._flushed()
            elif stored is not None:
                self._refuses_flush = True
                self.send(b"".join(_delete(name) for name in stored))
                self._report(logging.ERROR, "will not be used, because it rejected flush_all", reply)
            elif not self._refuses_flush:  # for example, a value is too large; nginx then asks the gateway for it
                self._report(logging.WARNING, "rejected a command", reply)

    def _flushed(self) -> None:
        """Flush once more in a moment. The node may have hung, and then it carries out the commands of the old
        connection at the same time."""
        self._refuses_flush = False
        self._reported.clear()
        _LOG.info("memcached %s is ready", self.address)
        asyncio.get_running_loop().call_later(_SETTLED_S, self.send, b"flush_all noreply\r\n")

    def _report(self, level: int, what: str, reply: str) -> None:
        """Log each different error once."""
        if reply not in self._reported and len(self._reported) < _REPORTED_MAX:
            self._reported.add(reply)
            _LOG.log(level, "memcached %s %s: %s", self.address, what, reply)

    def pause_writing(self) -> None:
        self._is_behind = True
        _LOG.warning("memcached %s is not responding", self.address)

    def resume_writing(self) -> None:
        self._is_behind = False
        self.send(_FLUSH)

    def connection_lost(self, exc: Exception | None) -> None:
        _LOG.warning("the connection to memcached %s was lost", self.address)
        self._transport = None
        self._lost.set()


class Memcached:
    """The memcached nodes of a gateway. No other gateway may write to them."""

    def __init__(self, addresses: Sequence[str], expiry_s: int) -> None:
        self.nodes = [Node(address) for address in addresses]
        self._ring = Ring(addresses)
        self._expiry_s = expiry_s

    async def run(self) -> None:
        await asyncio.gather(*[node.run() for node in self.nodes])

    def fill(self, namespace: str, key: str, pair: Pair, left_us: float) -> None:
        """Store the value of a pair that was just read from the copy. It expires with the pair, ``left_us``
        microseconds from now, or earlier."""
        expiry_s, value = int(min(self._expiry_s, left_us / 1_000_000)), pair.body
        kind = _KINDS.get(pair.content_type)
        if expiry_s < 1 or kind is None or len(value) > VALUE_BYTES_MAX or not _is_cached(namespace, key):
            return  # an expiry of 0 would mean: never
        name = _name(kind, namespace, key)
        self._node(name).store(name, value, expiry_s)

    def delete(self, namespace: str, keys: Iterable[str]) -> None:
        """Delete the values of changed pairs. Call this before any request can read the copy again."""
        commands: dict[Node, list[bytes]] = {}
        for key in keys:
            if _is_cached(namespace, key):
                for kind in _KINDS.values():  # the value may have had another type before
                    name = _name(kind, namespace, key)
                    commands.setdefault(self._node(name), []).append(_delete(name))
        for node, lines in commands.items():
            node.send(b"".join(lines))

    def clear(self) -> None:
        """Remove all values, because changes were missed."""
        for node in self.nodes:
            node.send(b"flush_all noreply\r\n")

    def _node(self, name: bytes) -> Node:
        return self.nodes[self._ring.node(name)]


def _delete(name: bytes) -> bytes:
    return b"delete %s noreply\r\n" % name


def _is_cached(namespace: str, key: str) -> bool:
    return _NAMESPACE.fullmatch(namespace) is not None and CACHED.fullmatch(key) is not None


def _name(kind: str, namespace: str, key: str) -> bytes:
    """Return the name of a pair in memcached, which nginx computes from the URL."""
    return f"{kind}:{namespace}:{key}".encode()
