"""Run the unchanged functions of Redis commands on the fast path (``executor.prepared.fast_path``).

Commands that have arrived together go to the engine in one call, each as a commit of its own. So history, watches and
versions are the same as if they had been sent one by one. A quota is checked for all of them: if their result fits,
the states in between need not. A command that fails, or turns out to be long, is left to the general path.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from kvql.errors import Error
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.catalog.auth import WRITE
from kvql_server.catalog.records import Namespace
from kvql_server.collections.base import WrongKind
from kvql_server.engines.base import Delete, EngineError, Entry, Put
from kvql_server.engines.errors import Unusual
from kvql_server.engines.sizes import value_bytes
from kvql_server.frontends.redis.pairs import DEFAULT, C, Pairs, T
from kvql_server.frontends.redis.replies import Refusal
from kvql_server.frontends.redis.set_command_batching import SET_NAMES, Request, plain_set
from kvql_server.frontends.redis.values import key_of
from kvql_server.model import validation
from kvql_server.model.write_metadata import KEPT
from kvql_server.request.context import Call
from kvql_server.request.key_rule import padded
from kvql_server.request.running_request import SHORT_BYTES, Work
from kvql_server.request.scheduler import TURN_S
from kvql_server.sql.history import statement_text
from kvql_server.statements.keys import AT_ONCE_MAX
from kvql_server.statements.write.pair_validation import Admission
from kvql_server.statements.write.put_decoding import DEFAULT_TTL
from kvql_server.system.user_limits import Account
from kvql_server.transaction import Transaction
from kvql_server.transaction.fast_path_transaction import ShortTransaction

if TYPE_CHECKING:
    from kvql_server.frontends.redis.session import Session
    from kvql_server.transaction.fast_path_reads import Reader

TOGETHER_S: Final = 4 * TURN_S
"""The time, in seconds, after which no further command joins. A run of SETs computes about as long."""
_SKIPS: Final = 16
"""So often a session leaves out the road for a command, after it has read many members in vain."""
_FREE_TURNS: Final = 6
"""A command on one member offers so many turns to other requests. One that offers more must end in time."""


class ShortCommands:
    """The entrance to the fast path for one session."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._commands = session.commands
        self._road = session.executor.fast_path
        self._pipeline = session.executor.pipeline
        self._work = _ShortWork(session.account)
        self._pairs: _ShortPairs | None = None
        self._opened_for: object = None
        """The policy version and the namespace for which ``_pairs`` has the rights and rules."""
        self._authorized: dict[str, int] = {}
        """The commands that may run for as long as ``_opened_for`` holds, each with its number of words."""
        self._alone = 0
        """The number of commands that must still be committed alone, because they were not admitted together."""
        self._skips: dict[str, int] = {}
        work = Work(math.inf)
        work.scheduler = session.backend.scheduler  # a long eviction lets others run
        self._call = session.executor.call(pb.Request(), session.lane, session.principal, work)
        upsert = pb.Request(write=pb.WriteCommand(mode=pb.WRITE_MODE_UPSERT, keys=[""], each=True))
        self._set_call = session.executor.call(upsert, session.lane, session.principal, work)
        """History and metrics show a plain SET as an UPSERT, because many of them become a run."""
        self._set_lines: dict[bool, str] = {}
        """Its lines for the history, with a time to live and without one."""

    async def answer(self, requests: Sequence[Request], at: int) -> list[Any]:
        """Carry out commands from the index ``at`` on, and return their replies. Return none if the first one must go
        the general path."""
        if self._skips and self._is_skipped(self._commands[requests[at][0].upper()].name):
            return []
        session = self._session
        begun_s = monotonic()
        io = self._road.enter(session.lane, session.principal.name, begun_s) or self._enter_lagging()
        if io is None or session.backend.stopping or session.account.used > session.account.bytes_max:
            return []
        if self._opened_for != (self._pipeline.policy.version, session.namespace):
            await self._open()
            # other requests may have run meanwhile
            io = self._road.enter(session.lane, session.principal.name, begun_s) or self._enter_lagging()
            if io is None or self._opened_for != (self._pipeline.policy.version, session.namespace):
                return []
        pairs = self._pairs
        if pairs is None:
            return []
        short = pairs.short = ShortTransaction(io.direct, pairs.storage, session.executor.engine.abilities)
        pairs.transaction = short  # type: ignore[assignment]  # it has the methods that commands use
        pairs.lookups = []
        keys: list[str] = []
        values: list[Any] = []
        pairs.unchecked_keys = keys
        pairs.unchecked_values = values
        try:
            replies, sets = await self._run(pairs, requests, at, begun_s)
        finally:
            del pairs.short, pairs.transaction, pairs.unchecked_values  # an idle session must keep no values
        revision = short.revision
        if short.commits:
            assert pairs.admission is not None
            is_valid = not keys or pairs.admission.takes_all(keys, values, True)
            try:
                revision = await self._road.commit(self._call, io, short.commits, short.all_writes) if is_valid else 0
            except Error as e:
                self._pipeline.finish(self._call, "redis", begun_s, e)
                return [e] * len(replies)
            if not revision:
                self._alone = max(self._alone, len(replies) - 1)
                return []
        session.revision = max(session.revision, revision)
        if pairs.lookups:
            pairs.count_lookups()
        if sets:
            self._pipeline.finish(self._set_call, "write", begun_s, Result(completed=sets))
        if len(replies) > sets:
            self._pipeline.finish(self._call, "redis", begun_s, Result(completed=len(replies) - sets))
        if short.heads is not None and short.commits:
            await session.executor.watches.waiters.offer(session.namespace, short.commits[-1].writes, revision)
        return replies

    def _enter_lagging(self) -> Reader | None:
        session = self._session
        if session.namespace not in session.executor.catalog.read_lags or session.multi.watched:
            return None
        return self._road.enter_lagging(session.lane, session.principal.name, (session.namespace,), session.freshness)

    def _is_skipped(self, name: str) -> bool:
        left = self._skips.pop(name, 0)
        if left:
            self._skips[name] = left - 1
        return left > 0

    async def _open(self) -> None:
        """Look up the rights and rules of the session's namespace."""
        session = self._session
        version = self._pipeline.policy.version
        if session.executor.peers is not None:  # the catalog may have to be fetched from MongoDB
            await session.connection.enter_task()
        namespace = session.namespace
        self._opened_for = version, namespace
        self._authorized = {}
        self._pairs = None
        self._call.request.namespace = self._set_call.request.namespace = namespace
        for has_ttl in (True, False):
            self._set_call.request.write.ttl_ms = int(has_ttl)
            self._set_lines[has_ttl] = statement_text.recorded(self._set_call)
        call = session.executor.call(self._call.request, session.lane, session.principal, self._work)
        try:
            with closing(Transaction(call.engine, session.user, tracked=False)) as transaction:
                record = await call.access.find(transaction, call.principal, namespace)
                if record is None or record.query is not None or record.is_secret:
                    return
                self._pairs = _ShortPairs(transaction, call, session, record)
                if session.executor.peers is not None:
                    return  # with other servers, every write needs guards
                await call.access.find(transaction, call.principal, namespace, WRITE)
                if not (record.fields or record.constrained):  # rows need the checks of a transaction
                    self._pairs.admission = Admission(transaction, call, namespace, record)
        except (Error, EngineError):
            pass  # the general path reports it

    async def _run(
        self, pairs: _ShortPairs, requests: Sequence[Request], at: int, begun_s: float
    ) -> tuple[list[Any], int]:
        """Call the functions of some commands. Return their replies, and the number of plain SETs among them."""
        short = pairs.short
        work = self._work
        work.bytes = 0
        work.ends_s = begun_s + TOGETHER_S
        replies: list[Any] = []
        sets = 0
        namespace = self._session.namespace
        authorize = self._session.verdicts.authorize
        authorized = self._authorized
        ends_s = begun_s + TURN_S
        for index in range(at, len(requests)):
            request = requests[index]
            count = len(request)
            command = self._commands.get(request[0].upper())
            if command is None or command.kind == "client" or not command.by_key or count > AT_ONCE_MAX:
                break
            if replies and (command.blocks or not (count == command.arity or command.accepts(count))):
                break
            if command.kind == "write" and pairs.admission is None:
                break
            work.turns = pairs.known_now = 0
            short.read_lines = ""
            looked_up = len(pairs.lookups)
            arguments = request[1:]
            try:
                name = command.name
                if authorized.get(name) != count and authorize(namespace, name, command.kind, arguments):
                    authorized[name] = count
                reply = await command.function(pairs, *arguments)
            except (Unusual, Refusal, Error, EngineError) as e:
                del pairs.lookups[looked_up:]
                if type(e) is Unusual and command.long and command.of_collections and not replies:
                    self._skips[command.name] = _SKIPS
                break
            replies.append(reply)
            if short.own:
                plain = plain_set(request) if command.name in SET_NAMES else None
                line = (
                    statement_text.plain(namespace, command.name)
                    if plain is None
                    else self._set_lines[plain.ttl_ms > 0]
                )
                if plain is not None:
                    sets += 1
                if not short.commits:
                    ends_s = work.ends_s if self._begin_writing(pairs) else 0.0
                short.end_command(line)
                if short.heads is not None:
                    break  # a later scan would miss its members, and a client may wait for them
            if type(reply) is bytes:
                work.bytes += len(reply)
            if work.bytes > SHORT_BYTES or monotonic() > ends_s:
                break
        return replies, sets

    def _begin_writing(self, pairs: _ShortPairs) -> bool:
        """Name the author of the commits. Return whether further commands may join the first one that writes."""
        call = self._call
        origin = call.lane.origin
        origin.follow(call.request)
        pairs.short.author = call.principal.name, origin.comment, origin.text
        if self._alone:
            self._alone -= 1
            return False
        indexes = self._call.engine.indexes
        # a unique index could refuse a write that later commands have seen
        return not (indexes.enforced and indexes.has_unique(pairs.storage))


class _ShortWork(Work):
    """Ends a command as soon as it needs a thread, much time or much memory."""

    def __init__(self, account: Account) -> None:
        super().__init__(math.inf)
        self._account = account
        self.bytes = 0
        self.ends_s = 0.0
        self.turns = 0

    async def turn(self) -> None:
        self.turns += 1
        if self.turns > _FREE_TURNS and monotonic() > self.ends_s:
            raise Unusual

    def take(self, size: int) -> None:
        self.bytes += size
        if self.bytes > min(SHORT_BYTES, self._account.bytes_max - self._account.used):
            raise Unusual

    def lengthen(self) -> None:
        raise Unusual

    async def aside(self, function: Callable[..., T], *arguments: Any) -> T:
        raise Unusual


class _ShortPairs(Pairs):
    """The pairs of one namespace, with the rights and rules that ``transaction`` has found."""

    short: ShortTransaction
    unchecked_keys: list[str]
    unchecked_values: list[Any]
    """The written pairs. It is faster to check them against the rules together."""

    def __init__(self, transaction: Transaction, call: Call, session: Session, record: Namespace) -> None:
        super().__init__(transaction, call, session)
        self.storage = transaction.storage(self.namespace)
        self.admission: Admission | None = None
        """None if only commands that read can take the road."""
        self.lookups: list[tuple[str, bool]] = []
        """The keys that were read, and whether they exist. They count only if their commands stay on the road."""
        self._record = record
        self._is_readable = True
        self._is_keyed = record.keyed
        self._conversion = record.conversion
        self._reach = transaction.reach(self.namespace)
        self._default_ms = record.options.get(DEFAULT_TTL, 0)

    def count_lookup(self, key: str, entry: Entry | None) -> Entry | None:
        self.lookups.append((key, entry is not None))
        return entry

    def count_lookups(self) -> None:
        usage = self.session.usage
        marks = self.call.access.catalog.caches.get(self.storage)
        for key, exists in self.lookups:
            if exists:
                usage.hits += 1
            else:
                usage.misses += 1
            if marks is not None:
                marks.note(padded(self._record, (key,))[0], exists)
        self.lookups = []

    async def get(self, key: str) -> Entry | None:
        if self._is_keyed:
            [key] = padded(self._record, (key,))
        if self._reach is not None and self._reach.hides(key):
            raise Unusual  # the general path reports the error
        entry = self.short.read(self.storage, key)
        return entry if self._conversion is None else self._conversion.entry(entry)

    async def read(self, keys: Sequence[str], function: Callable[[str, Entry | None], T]) -> list[T]:
        return [function(key, await self.get(key)) for key in keys]

    async def open_if(self, kind: type[C], key: bytes, *, writes: bool = False) -> C | None:
        name = key_of(key)
        if self._is_keyed or (writes and self._reach is not None and not self._reach.may_write(name)):
            raise Unusual
        entry = await self.get(name)
        if not writes:
            self.count_lookup(name, entry)
        try:
            return kind(self.transaction, self.call, self.session.namespace, name, self._record, entry)
        except WrongKind:
            return None

    async def put(
        self,
        pairs: Mapping[str, Any],
        expires_at: int | None = DEFAULT,
        kept: frozenset[str] = frozenset(),
        facts: str = "",
    ) -> None:
        assert self.admission is not None
        short = self.short
        if expires_at == DEFAULT:
            expires_at = self.call.expires_at(self._default_ms) if self._default_ms else None
        elif expires_at is not None:
            validation.check_ttl((expires_at - self.now) // 1000)  # later commands must not see an expired pair
        for key, value in pairs.items():
            old = short.read(self.storage, key)  # this also brings it into memory for the commit
            if old is not None and self.admission.has_collections and validation.is_head(old.value):
                raise Unusual  # its members must go too
            self._put(key, value, expires_at, facts)

    async def replace(
        self, key: str, old: Entry | None, value: Any, kept: frozenset[str] = frozenset(), facts: str = ""
    ) -> None:
        if old is None or (type(old.value) is Json and validation.is_head(old.value)):
            await self.put({key: value}, facts=facts)
        else:
            self._put(key, value, old.expires_at, facts)

    async def set_expiry(self, key: str, entry: Entry, expires_at: int | None) -> None:
        if validation.is_head(entry.value) or expires_at is None:
            await super().set_expiry(key, entry, expires_at)
        else:
            validation.check_ttl((expires_at - self.now) // 1000)
            self._put(key, entry.value, expires_at, KEPT)

    def _put(self, key: str, value: Any, expires_at: int | None, facts: str) -> None:
        if self._reach is None:
            self.unchecked_keys.append(key)
            self.unchecked_values.append(value)
        else:
            assert self.admission is not None
            self.admission.pair(key, value, self.short.direct.time, True)
        self.short.write(Put(self.storage, key, value, expires_at, facts))

    async def delete(self, keys: Sequence[str]) -> int:
        count = 0
        for key in keys:
            old = await self.get(key)
            if old is None:
                continue
            if validation.is_head(old.value) or (self._reach is not None and not self._reach.may_write(key)):
                raise Unusual
            self.short.weigh(value_bytes(old.value))
            self.short.write(Delete(self.storage, key))
            count += 1
        return count
