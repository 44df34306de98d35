"""Read and write pairs for Redis commands, by the rules of KVQL's own statements."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql.language.namespace_options import SECRET
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import READ, WRITE
from kvql_server.catalog.records import NAMESPACE, Field, Namespace
from kvql_server.collections import kinds
from kvql_server.collections.base import Collection, WrongKind, find
from kvql_server.collections.hashes import document_bytes_max
from kvql_server.collections.heads import Head
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Page
from kvql_server.engines.sizes import value_bytes
from kvql_server.frontends.redis import read_fields
from kvql_server.frontends.redis.replies import Refusal
from kvql_server.frontends.redis.values import WRONG_TYPE, key_of
from kvql_server.model import validation
from kvql_server.model.commit_statement_format import ANY_KEYS, OWN_KEYS, read_line
from kvql_server.model.permitted_key_ranges import Reach, denied
from kvql_server.model.write_metadata import KEPT
from kvql_server.request.context import Call, value_limit
from kvql_server.request.key_rule import padded
from kvql_server.request.running_request import SHORT_BYTES
from kvql_server.sql.history import statement_text
from kvql_server.statements.keys import AT_ONCE_MAX
from kvql_server.statements.write import put_in_transaction
from kvql_server.statements.write.put_decoding import Run
from kvql_server.transaction import Transaction
from kvql_server.transaction.key_pages import FEW_KEYS

if TYPE_CHECKING:
    from kvql_server.frontends.redis.connection import Connection
    from kvql_server.frontends.redis.session import Session

T = TypeVar("T")
C = TypeVar("C", bound=Collection)
DEFAULT: Final = 0
"""The time of expiry for pairs that expire when the namespace says: never, or after its ``default_ttl``."""

_ITEM_BYTES: Final = 64
"""The estimated memory that an item of a reply takes besides its bytes."""
_DATABASE: Final = re.compile(r"db[1-9][0-9]{0,3}")
"""The names of the namespaces that SELECT reaches by a number, besides ``main``."""


class Command(NamedTuple):
    """One command. ``function`` is called with the arguments that the client has sent."""

    function: Callable[..., Any]
    arity: int
    """The number of arguments with the name of the command, as Redis counts them. If it is negative, more are
    allowed."""
    kind: Literal["read", "write", "client"]
    """Commands that read or write pairs get a ``Pairs`` as their first argument, the others the ``Connection``."""
    long: bool = False
    """Whether the command can take longer than a millisecond even if it has few arguments."""
    by_key: bool = True
    """Whether a command that reads or writes needs only the pairs that it names, in the current namespace. Only such
    commands are carried out together with others."""
    short_max: int = AT_ONCE_MAX
    """The number of arguments above which the command is long anyway."""
    blocks: bool = False
    """Whether the command can return ``Blocked``."""
    of_collections: bool = False
    """Whether it is a command for lists, sets, sorted sets or streams."""
    name: str = ""

    def accepts(self, count: int) -> bool:
        """Return whether a request can have ``count`` arguments, with the name of the command."""
        return count == self.arity if self.arity > 0 else count >= -self.arity


class Message(NamedTuple):
    """A message for a channel. ``record`` is that of its namespace."""

    namespace: str
    record: Namespace
    channel: bytes
    payload: bytes
    sender: int = 0
    """The number of the PostgreSQL client that has sent it."""
    others: tuple[str, ...] = ()
    """The other numbered databases whose subscribers get it too."""


def is_numbered(namespace: str) -> bool:
    """Return whether SELECT reaches a namespace by a number."""
    return namespace == "main" or _DATABASE.fullmatch(namespace) is not None


class Pairs:
    """The pairs that the commands of one transaction see. A namespace that does not exist looks empty, and so does one
    that the user may not read."""

    def __init__(self, transaction: Transaction, call: Call, session: Session) -> None:
        self.transaction = transaction
        self.call = call
        self.session = session
        self.cleared: list[str] = []
        """The namespaces for which ``clear`` was called, for the audit log."""
        self.messages: list[Message] = []
        """The messages that are delivered if the transaction commits."""
        self._is_readable: bool | None = None
        self._record: Namespace | None = None
        self.shows_writes = True
        """Whether the reply to a write can influence later commands. In MULTI it can't."""
        self.running: tuple[str, Sequence[bytes]] = ("", ())
        """The name and the arguments of the running command."""
        self.returned_fields: str | None = None
        """The fields under which the read digest records the reads of the running command, if it records them."""
        self.known_now = 0
        """The value of ``now``, or 0 before its first use."""

    @property
    def connection(self) -> Connection:
        return self.session.connection

    @property
    def namespace(self) -> str:
        return self.call.request.namespace

    def use(self, namespace: str) -> None:
        """Let the following commands use another namespace."""
        self.call.request.namespace = namespace
        self._is_readable = None

    @contextmanager
    def using(self, namespace: str) -> Iterator[None]:
        """Use another namespace inside a ``with`` block."""
        before = self.namespace
        self.use(namespace)
        try:
            yield
        finally:
            self.use(before)

    async def databases(self, *, with_current: bool = False) -> list[str]:
        """Return the namespaces ``main``, ``db1``, ``db2`` … that exist, and that the user may read."""
        names, found = ["main"], list[str]()
        async for page in self.transaction.look(SYSTEM_NAMESPACE, NAMESPACE + "db1", NAMESPACE + "db:"):
            names += filter(_DATABASE.fullmatch, [key.removeprefix(NAMESPACE) for key in page.keys])
        names.sort(key=lambda name: (name != "main", len(name), name))
        for name in dict.fromkeys([*names, self.namespace] if with_current else names):
            await self.call.work.turn()
            if await self.call.access.find(self.transaction, self.call.principal, name) is not None:
                found.append(name)
        return found

    async def channel_reach(self) -> Reach | None:
        """Return which channels of the namespace the user may read; None means all. Raises error 42501 if the user may
        neither read the namespace nor create it."""
        try:
            await self.call.access.writable(self.transaction, self.call.principal, self.namespace, READ)
        except Error as e:  # its hint is for a user who wants to create the namespace
            raise denied(self.namespace) if e.sqlstate == errors.PERMISSION_DENIED else e from None
        return self.transaction.reach(self.namespace)

    @property
    def now(self) -> int:
        """The time in microseconds since 1970. As in Redis, it stands still during a transaction or script."""
        self.known_now = self.known_now or self.call.clock.statement_time()
        return self.known_now

    def run(self, command: Command, arguments: Sequence[bytes]) -> Awaitable[Any]:
        """Carry out a command. If it writes, record its name for the history."""
        self.session.verdicts.authorize(self.namespace, command.name, command.kind, arguments)
        if command.kind == "write":
            self.transaction.writes.record(statement_text.plain(self.namespace, command.name))
        if (digest := self.transaction.digest) is not None:
            is_shown = self.shows_writes or command.kind != "write"
            self.returned_fields = read_fields.fields_of(command.name, arguments, digest) if is_shown else None
        self.running = command.name, arguments
        reply: Awaitable[Any] = command.function(self, *arguments)
        return reply

    def authorize_write(self) -> None:
        """Authorize the running command again, before it writes to a namespace that it is ``using``."""
        name, arguments = self.running
        self.session.verdicts.authorize(self.namespace, name, "write", arguments)

    def note_read(self, word: str) -> None:
        """Record for an undo what a write depends on, where the name of its command does not show this."""
        self.transaction.writes.record(read_line(self.namespace, word))

    def _audit(self, keys: Iterable[str]) -> None:
        if read_fields.shows_values(*self.running):
            self.transaction.names.note_secret_reads(self.namespace, keys)

    def _note_returned(self, keys: Iterable[str] | None, start: str = "", end: str | None = None) -> None:
        """Add keys to the read digest, or else a range."""
        digest = self.transaction.digest
        if digest is None or self.returned_fields is None or self._record is None:
            return
        storage = self.transaction.storage(self.namespace)
        if keys is None:
            digest.add_range(storage, self.returned_fields, start, end)
        else:
            digest.add_keys(storage, self.returned_fields, keys)

    async def attempt(self, command: Command, arguments: Sequence[bytes]) -> Any:
        """Carry out a command. If it fails, undo its writes, so that the transaction can go on."""
        writes, cleared = self.transaction.writes, len(self.cleared)
        mark = writes.mark()
        try:
            return await self.run(command, arguments)
        except (Error, Refusal):
            for _ in writes.back_to(mark):
                await self.call.work.pause()
            del self.cleared[cleared:]
            self._is_readable = None
            raise
        finally:
            writes.forget()

    def count_lookup(self, key: str, entry: Entry | None) -> Entry | None:
        """Count a read for the hits and misses of INFO and for eviction, and return its result."""
        if self.call.access.catalog.caches and self._is_readable is not False:
            marks = self.call.marks(self.transaction, self.namespace)
            if marks is not None:
                marks.note(padded(self._record, (key,))[0], entry)
        self._count_for_info(entry)
        return entry

    def _count_for_info(self, entry: Entry | None) -> None:
        if entry is None:
            self.session.usage.misses += 1
        else:
            self.session.usage.hits += 1

    def count_reply(self, items: Iterable[bytes | None]) -> None:
        """Count the memory of a reply with many items. Raises error 53400 if the user has too little left."""
        self.call.work.take(sum([len(item) + _ITEM_BYTES for item in items if item is not None]))

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    async def get(self, key: str) -> Entry | None:
        if not await self.readable():
            return None
        [key] = padded(self._record, (key,))
        if self.transaction.names.reaches:
            self.transaction.names.check_lookup(self.namespace, [key])
        if self._record is not None and SECRET in self._record.options:
            self._audit([key])
        if self.returned_fields is not None:
            self._note_returned([key])
        return await self.transaction.get(self.namespace, key)

    async def names(self, keys: Sequence[bytes]) -> list[str]:
        """Return the keys that a client has sent as text. Other requests run after every ``AT_ONCE_MAX`` of them."""
        out: list[str] = []
        for at in range(0, len(keys), AT_ONCE_MAX):
            await self.call.work.turn()
            out += [key_of(key) for key in keys[at : at + AT_ONCE_MAX]]
        return out

    async def read(self, keys: Sequence[str], function: Callable[[str, Entry | None], T]) -> list[T]:
        """Call a function for each key with its pair, or with None, and return the results. Only a page of pairs is
        in memory at a time, so the function must charge the values that it keeps."""
        if not await self.readable():
            return [function(key, None) for key in keys]
        keys = padded(self._record, keys)
        if self.transaction.names.reaches:
            self.transaction.names.check_lookup(self.namespace, keys)
        if self._record is not None and SECRET in self._record.options:
            self._audit(keys)
        if self.returned_fields is not None:
            self._note_returned(keys)
        if len(keys) <= FEW_KEYS:
            return list(map(function, keys, await self.transaction.get_many(self.namespace, keys)))
        out: list[T] = []
        async for page in self.transaction.reading.key_pages(self.namespace, keys, AT_ONCE_MAX):
            if out:
                self.call.work.lengthen()
                await self.call.work.turn()
            out += map(function, page, await self.transaction.get_many(self.namespace, page))
        return out

    async def scan(self, start: str = "", end: str | None = None) -> AsyncIterator[Page]:
        """Yield the pairs with keys from ``start`` up to, but not including, ``end``, in the order of the keys."""
        if await self.readable():
            self._note_returned(None, start, end)
            async for page in self.transaction.scan(self.namespace, start, end):
                await self.call.work.turn()
                yield page

    async def count(self) -> int:
        if not await self.readable():
            return 0
        self._note_returned(None)
        return await self.transaction.count(self.namespace, self.call.work.turn)

    async def value_bytes_max(self) -> int:
        await self.readable()
        return validation.USUAL_LIMIT.size if self._record is None else value_limit(self.call, self._record).size

    async def is_secret(self) -> bool:
        return await self.readable() and self._record is not None and self._record.is_secret

    async def readable(self) -> bool:
        """Return whether the namespace exists, and the user may read it."""
        if self._is_readable is None:
            call = self.call
            found = await call.access.find(self.transaction, call.principal, self.namespace)
            self._is_readable, self._record = found is not None, found
        return self._is_readable

    # ── collections ───────────────────────────────────────────────────────────────────────────────────────────

    async def open_if(self, kind: type[C], key: bytes, *, writes: bool = False) -> C | None:
        """Return a collection, which is empty if the key is missing. Return None if the key has another type."""
        name = key_of(key)
        record, entry = await find(self.transaction, self.call, self.namespace, name, writes=writes)
        self._record = record
        if self._record is not None and SECRET in self._record.options:
            self._audit([name])
        if self.returned_fields is not None:
            self._note_returned([name])
        self._is_readable = None if writes else record is not None  # a write may create the namespace
        if not writes:
            self._count_for_info(entry)  # ``find`` has counted it for eviction
        try:
            return kind(self.transaction, self.call, self.namespace, name, record, entry)
        except WrongKind:
            return None

    async def open(self, kind: type[C], key: bytes, *, writes: bool = False) -> C:
        """Do the same as ``open_if``, but refuse a key with another type."""
        found = await self.open_if(kind, key, writes=writes)
        if found is None:
            raise Refusal(WRONG_TYPE)
        return found

    def open_awaited(self, kind: type[C], key: bytes, *, writes: bool) -> Awaitable[C | None]:
        """Open a key of a blocking command. A client that waits already goes on waiting if it gets another type."""
        if self.connection.is_blocked:
            return self.open_if(kind, key, writes=writes)
        return self.open(kind, key, writes=writes)

    async def first_filled(self, kind: type[C], keys: Sequence[bytes]) -> tuple[bytes, C] | None:
        """Return the first of the keys from which a member can be taken, with its collection."""
        for key in keys:
            found = await self.open_awaited(kind, key, writes=True)
            if found is not None and found.size:
                if len(keys) > 1:
                    self.note_read(OWN_KEYS if key == keys[0] else ANY_KEYS)
                return key, found
            await self.call.work.turn()
        return None

    async def collection_of(self, key: str, entry: Entry, *, writes: bool = False) -> Collection | None:
        """Return the collection whose head is a pair that was read, or None if it has a plain value."""
        if not validation.is_head(entry.value):
            return None
        return await self.open(kinds.CLASSES[Head.of(entry.value).kind], key.encode(), writes=writes)

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    async def put(
        self,
        pairs: Mapping[str, Any],
        expires_at: int | None = DEFAULT,
        kept: frozenset[str] = frozenset(),
        facts: str = "",
    ) -> None:
        """Insert or replace pairs. They expire at ``expires_at`` (microseconds since 1970), or never if it is None.
        ``kept`` names the declared fields that come from a stored row. ``model.write_metadata`` describes ``facts``."""
        if expires_at:
            validation.check_ttl(max(1, (expires_at - self.now) // 1000))
        keys, values = list(pairs), list(pairs.values())
        for at in range(0, len(keys), AT_ONCE_MAX):
            await self.call.work.turn()
            some = keys[at : at + AT_ONCE_MAX]
            run = Run(pb.WRITE_MODE_UPSERT, some, values[at : at + AT_ONCE_MAX], [len(some)], 0, stop=True, kept=kept)
            run.facts = [facts] * len(some)
            await put_in_transaction.carry_out(self.transaction, self.call, run)
            keys[at : at + AT_ONCE_MAX] = run.keys  # numbers may have been padded
        self._is_readable = None  # this may have created the namespace
        if expires_at != DEFAULT:
            for key in keys:
                await self._expire(key, expires_at)

    @property
    def fields(self) -> Sequence[Field]:
        """The declared fields. They are known after a read, and until ``use``."""
        return () if self._record is None else self._record.fields

    @property
    def hash_bytes_max(self) -> int | None:
        """The size above which a hash becomes a collection; None if it cannot. It is known after a read."""
        return document_bytes_max(self._record)

    @property
    def columns(self) -> frozenset[str]:
        """The names of the ``fields``."""
        return frozenset(field.name for field in self.fields)

    async def _expire(self, key: str, expires_at: int | None) -> None:
        [entry] = await self.transaction.reading.written(self.namespace, (key,))
        assert entry is not None
        self.transaction.put(self.namespace, key, entry.value, expires_at, facts=KEPT)

    async def replace(
        self, key: str, old: Entry | None, value: Any, kept: frozenset[str] = frozenset(), facts: str = ""
    ) -> None:
        """Write a new value. If the pair exists, it keeps its time of expiry."""
        await self.put({key: value}, DEFAULT if old is None else old.expires_at, kept, facts)

    async def set_expiry(self, key: str, entry: Entry, expires_at: int | None) -> None:
        """Set or remove the time of expiry of a pair that was read."""
        collection = await self.collection_of(key, entry, writes=True)
        if collection is None:
            await self.put({key: entry.value}, expires_at, self.columns, KEPT)
            return
        if expires_at is not None:
            validation.check_ttl(max(1, (expires_at - self.now) // 1000))
        await collection.expire_at(expires_at)

    async def rename(self, key: str, entry: Entry, new_key: str) -> None:
        """Give a pair that was read another key. This replaces a pair with that key."""
        if (collection := await self.collection_of(key, entry, writes=True)) is not None:
            await kinds.rename(collection, new_key)
            return
        facts = await self.transaction.writing.facts_of_move(self.namespace, padded(self._record, (key,))[0])
        await self.delete((key,))
        await self.put({new_key: entry.value}, entry.expires_at, self.columns, facts)

    async def delete(self, keys: Sequence[str]) -> int:
        """Delete those of the pairs that exist, and return their number."""
        if not await self._writable():
            return 0
        sizes = await self.read(keys, lambda key, entry: None if entry is None else (key, value_bytes(entry.value)))
        found = dict(filter(None, sizes))
        for key in found:
            self.transaction.delete(self.namespace, key)
        if (size := sum(found.values())) > SHORT_BYTES:
            self.call.work.lengthen()
            self.transaction.writes.weigh_removed(self.transaction.storage(self.namespace), size)
            await self.transaction.writing.spill_ahead(0, self.call.work)
        return len(found)

    async def clear(self) -> None:
        """Delete all pairs that the user can read."""
        self.cleared.append(self.namespace)
        if not await self._writable():
            return
        self.note_read(ANY_KEYS)
        if self.transaction.reach(self.namespace) is None:
            self.transaction.clear(self.namespace)
            return
        async for page in self.scan():
            for key in page.keys:
                self.transaction.delete(self.namespace, key)

    async def _writable(self) -> bool:
        """Return whether there is a namespace to write to. Raises error 42501 if the user may only read it."""
        call = self.call
        return await call.access.find(self.transaction, call.principal, self.namespace, WRITE) is not None
