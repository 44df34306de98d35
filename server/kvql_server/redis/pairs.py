"""Read and write pairs for Redis commands, by the rules of KVQL's own statements."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from kvql.v1 import kvql_pb2 as pb
from kvql_server.access.auth import WRITE
from kvql_server.engines.base import Entry, Page
from kvql_server.model import rules
from kvql_server.redis.values import key_of
from kvql_server.request.context import Call
from kvql_server.statements.keys import AT_ONCE_MAX
from kvql_server.statements.write import writes
from kvql_server.statements.write.runs import Run
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.redis.scan import Cursors

DEFAULT: Final = 0
"""The time of expiry for pairs that expire when the namespace says: never, or after its ``default_ttl``."""

_ITEM_BYTES: Final = 64
"""The estimated memory that an item of a reply takes besides its bytes."""


class Pairs:
    """The pairs that the commands of one transaction see. A namespace that does not exist looks empty, and so does one
    that the user may not read."""

    def __init__(self, transaction: Transaction, call: Call, cursors: Cursors) -> None:
        self.call = call
        self.cursors = cursors
        self.cleared: list[str] = []
        """The namespaces for which ``clear`` was called, for the audit log."""
        self._transaction = transaction
        self._is_readable: bool | None = None

    @property
    def namespace(self) -> str:
        return self.call.request.namespace

    def use(self, namespace: str) -> None:
        """Let the following commands use another namespace."""
        self.call.request.namespace = namespace
        self._is_readable = None

    @property
    def now(self) -> int:
        """The time in microseconds since 1970."""
        return self.call.clock.now()

    def count_reply(self, items: Iterable[bytes | None]) -> None:
        """Count the memory of a reply with many items. Raises error 53400 if the user has too little left."""
        self.call.work.take(sum([len(item) + _ITEM_BYTES for item in items if item is not None]))

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    async def get(self, key: str) -> Entry | None:
        return await self._transaction.get(self.namespace, key) if await self._readable() else None

    async def names(self, keys: Sequence[bytes]) -> list[str]:
        """Return the keys that a client has sent as text. Other requests run after every ``AT_ONCE_MAX`` of them."""
        out: list[str] = []
        for at in range(0, len(keys), AT_ONCE_MAX):
            await self.call.work.turn()
            out += [key_of(key) for key in keys[at : at + AT_ONCE_MAX]]
        return out

    async def get_many(self, keys: Sequence[str]) -> list[Entry | None]:
        """Return the values and metadata of the keys, in their order; None for missing keys."""
        if not await self._readable():
            return [None] * len(keys)
        out: list[Entry | None] = []
        for at in range(0, len(keys), AT_ONCE_MAX):
            await self.call.work.turn()
            out += await self._transaction.get_many(self.namespace, keys[at : at + AT_ONCE_MAX])
        return out

    async def scan(self, start: str = "", end: str | None = None) -> AsyncIterator[Page]:
        """Yield the pairs with keys from ``start`` up to, but not including, ``end``, in the order of the keys."""
        if await self._readable():
            async for page in self._transaction.scan(self.namespace, start, end):
                await self.call.work.turn()
                yield page

    async def count(self) -> int:
        return await self._transaction.count(self.namespace, self.call.work.turn) if await self._readable() else 0

    async def _readable(self) -> bool:
        if self._is_readable is None:
            call = self.call
            found = await call.access.find(self._transaction, call.principal, self.namespace)
            self._is_readable = found is not None
        return self._is_readable

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    async def put(self, pairs: Mapping[str, Any], expires_at: int | None = DEFAULT) -> None:
        """Insert or replace pairs. They expire at ``expires_at`` (microseconds since 1970), or never if it is None."""
        if expires_at:
            rules.check_ttl(max(1, (expires_at - self.now) // 1000))
        keys, values = list(pairs), list(pairs.values())
        for at in range(0, len(keys), AT_ONCE_MAX):
            await self.call.work.turn()
            some = keys[at : at + AT_ONCE_MAX]
            run = Run(pb.WRITE_MODE_UPSERT, some, values[at : at + AT_ONCE_MAX], None, 0, stop=True)
            await writes.carry_out(self._transaction, self.call, run, (0, len(some)))
        self._is_readable = None  # this may have created the namespace
        if expires_at != DEFAULT:
            for key in pairs:
                await self._expire(key, expires_at)

    async def _expire(self, key: str, expires_at: int | None) -> None:
        [entry] = await self._transaction.written(self.namespace, (key,))
        assert entry is not None
        self._transaction.put(self.namespace, key, entry.value, expires_at)

    async def replace(self, key: str, old: Entry | None, value: Any) -> None:
        """Write a new value. If the pair exists, it keeps its time of expiry."""
        await self.put({key: value}, DEFAULT if old is None else old.expires_at)

    async def delete(self, keys: Sequence[str]) -> int:
        """Delete those of the pairs that exist, and return their number."""
        if not await self._writable():
            return 0
        entries = await self.get_many(keys)
        found = {key for key, entry in zip(keys, entries, strict=True) if entry is not None}
        for key in found:
            self._transaction.delete(self.namespace, key)
        return len(found)

    async def clear(self) -> None:
        """Delete all pairs that the user can read."""
        self.cleared.append(self.namespace)
        if not await self._writable():
            return
        if self._transaction.reach(self.namespace) is None:
            self._transaction.clear(self.namespace)
            return
        async for page in self.scan():
            for key in page.keys:
                self._transaction.delete(self.namespace, key)

    async def _writable(self) -> bool:
        """Return whether there is a namespace to write to. Raises error 42501 if the user may only read it."""
        call = self.call
        return await call.access.find(self._transaction, call.principal, self.namespace, WRITE) is not None
