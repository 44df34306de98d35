"""Carry out the commands of one client that has logged in.

Most commands take the fast path (``short``). Of the others, those that only read share a transaction if they have
arrived together, and SETs without conditions share a request. Each remaining command has a transaction of its own. The
executor repeats it if another commit has changed what it has read.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing, closing, nullcontext
from functools import partial
from itertools import islice, takewhile
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvql.errors import OUTCOME_UNKNOWN, PERMISSION_DENIED, UNAVAILABLE, Error
from kvql.protocol.codec import encode_values
from kvql.protocol.commands import wait_ms_of
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Principal
from kvql_server.catalog.records import User
from kvql_server.engines.peers import Alone
from kvql_server.executor import Lane, Steps, Work
from kvql_server.executor.transactions import groups
from kvql_server.frontends.redis.authorization import Verdicts
from kvql_server.frontends.redis.eager import begin
from kvql_server.frontends.redis.language import shown
from kvql_server.frontends.redis.multi import Multi
from kvql_server.frontends.redis.pairs import Command, Pairs
from kvql_server.frontends.redis.replies import NESTED, NO_ARRAY, OK, Blocked, Refusal
from kvql_server.frontends.redis.scan import Cursors
from kvql_server.frontends.redis.scripts.evaluation import RUN_SCRIPTS
from kvql_server.frontends.redis.scripts.pool import Lease
from kvql_server.frontends.redis.set_command_batching import RUN_MIN, PlainSet, Request, run_at
from kvql_server.frontends.redis.short import ShortCommands
from kvql_server.frontends.redis.values import key_of, value_of
from kvql_server.frontends.shared import text_statements
from kvql_server.frontends.shared.session import LaneSession
from kvql_server.request.context import Call, Statement
from kvql_server.request.origin import Origin
from kvql_server.request.scheduler import TURN_S
from kvql_server.statements.keys import AT_ONCE_MAX
from kvql_server.statements.watching.running_watches import watches_of
from kvql_server.statements.watching.watcher import Watching
from kvql_server.system.user_limits import IDLE_TIMEOUT, Held
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.frontends.redis.connection import Connection

T = TypeVar("T")
START_NAMESPACE: Final = "main"
"""The namespace of Redis' database 0."""
READS_MAX: Final = 128
"""The maximum number of commands that only read and are carried out together. They take half a millisecond."""
TOGETHER_BYTES: Final = 1024 * 1024
"""The number of bytes of replies after which no further commands are carried out together."""
_NAMESPACE_READS: Final = frozenset(
    {"KEYS", "SCAN", "DBSIZE", "SINTERCARD", "ZUNION", "ZINTER", "ZDIFF", "ZINTERCARD", "XINFO"}
)
"""The commands without ``by_key`` that read nothing but the current namespace."""
Step = tuple[Command, Request]
"""A command with its arguments."""


def _are_long(steps: Sequence[Step]) -> bool:
    """Return whether one of the commands may take longer than a millisecond."""
    return any(command.long or len(arguments) > command.short_max for command, arguments in steps)


def _by_key(commands: Mapping[bytes, Command], requests: Sequence[Request], at: int) -> Iterator[Step]:
    """Yield the commands from the index ``at`` on, as long as they are valid, short, and name all their pairs."""
    for index in range(at, len(requests)):
        request = requests[index]
        command, count = commands.get(request[0].upper()), len(request)
        if command is None or command.kind == "client" or not command.by_key or not command.accepts(count):
            return
        if count > AT_ONCE_MAX or command.blocks:
            return
        yield command, request[1:]


async def _replies(pairs: Pairs, steps: Sequence[Step]) -> list[Any]:
    """Carry out commands that only read, and return a reply or an error for each. Stops after a millisecond, or if the
    replies are large."""
    replies, size, held, ends_s = list[Any](), 0, pairs.call.work.held, time.monotonic() + TURN_S
    for command, arguments in steps:
        try:
            pairs.session.verdicts.authorize(pairs.namespace, command.name, command.kind, arguments)
            pairs.running = command.name, arguments
            reply = await command.function(pairs, *arguments)
        except (Error, Refusal) as e:
            if isinstance(e, Error) and e.sqlstate == PERMISSION_DENIED:
                pairs.session.finish_failed(pairs.call, e)
            reply = e
        replies.append(reply)
        if type(reply) is bytes:
            size += len(reply)
        elif held is not None and held.bytes > TOGETHER_BYTES:  # many values, which the command has counted
            break
        if size > TOGETHER_BYTES or time.monotonic() > ends_s:
            break
    return replies


class Session(LaneSession):
    """The session of a user who has logged in with the Redis protocol."""

    def __init__(self, connection: Connection, user: str, record: User) -> None:
        server = connection.server
        backend = server.backend
        principal = Principal(user, generation=record.generation, id=record.id, text_keys=True)
        super().__init__(backend, principal, connection.peer)
        self.connection, self.lane.group = connection, self
        self.lane.origin = Origin(connection.claims)
        self.namespace = START_NAMESPACE
        self.revision = 0
        """The newest revision that the replies show. It must be durable before they are sent."""
        self.multi = Multi(self)
        self.received = Held(self.account)
        """Counts the memory of requests that have not been carried out yet."""
        self.cursors = server.cursors[user] = server.cursors.get(user, Cursors())
        self.commands: Mapping[bytes, Command] = server.commands
        self.usage = server.usage[user]
        self.lua = Lease(server.scripts, server.scripts.of(self.principal, self.account))
        self._unread = 0
        self._pairs: Pairs | None = None
        """The pairs of the last attempt of the running command."""
        self.verdicts = Verdicts(self.executor, self.lane, self.principal)
        self.short = ShortCommands(self)
        self._watches: set[Work] = set()

    # ── the session among others ──────────────────────────────────────────────────────────────────────────────

    @property
    def works(self) -> Iterable[Work]:
        return self._watches if self.work is None else (self.work, *self._watches)

    @property
    def memory(self) -> int:
        return super().memory + self.received.bytes + self.multi.held.bytes + self.held.bytes + self._unread

    @property
    def busy(self) -> bool:
        return self.work is not None

    def end(self, error: Error) -> None:
        self.connection.close(error)

    @property
    def unread(self) -> int:
        """The size of the replies that the client has not read yet. They count as memory of the user, even above the
        limit: the commands may have changed data, so their replies must be sent."""
        return self._unread

    @unread.setter
    def unread(self, size: int) -> None:
        self.account.used += size - self._unread
        self._unread = size

    def tick(self, now_s: float) -> None:
        self.connection.count_unread()
        transaction = self.lane.transaction
        idle_s = self.account.time_limit_s(IDLE_TIMEOUT, self.backend.settings)
        if transaction is not None and self.work is None and transaction.last_used_s < now_s - idle_s:
            transaction.abandon("the transaction was idle for too long and has been rolled back")

    def close(self) -> None:
        """Stop the running command, and roll back the open transaction."""
        if self.work is not None:
            self.work.cancel()
        self.multi.end()
        self.received.free()
        self.held.free()
        self.unread = 0
        self.lane.rollback()

    # ── commands ──────────────────────────────────────────────────────────────────────────────────────────────

    async def answer(self, requests: Sequence[Request], at: int, command: Command) -> list[Any]:
        """Carry out the request with the index ``at``, and those behind it that can be carried out together with it.
        Returns their replies. This is the general path, for commands that ``short`` has left."""
        steps: list[Step] = [(command, requests[at][1:])]
        if command.blocks:
            return [await self._carry_out_blocking(steps[0])]
        if not command.by_key:
            return await self._carry_out(steps)
        if command.kind == "read":
            reads = islice(_by_key(self.commands, requests, at + 1), READS_MAX - 1) if at + 1 < len(requests) else ()
            for step in reads:
                if step[0].kind != "read":
                    break
                steps.append(step)
            return await self._carry_out(steps)
        run = run_at(requests, at)
        if len(run) < RUN_MIN and self.executor.peers is not None and (replies := await self._as_group(requests, at)):
            return replies
        return await (self._set_all(run) if run else self._carry_out(steps))

    async def _as_group(self, requests: Sequence[Request], at: int) -> list[Any]:
        """Let commands from the index ``at`` on wait together for a store that servers share, and return their
        replies. Return none if the first command must be carried out alone."""
        # the position of a new item in a list needs the final revision
        following = takewhile(lambda step: not step[0].of_collections, _by_key(self.commands, requests, at))
        steps = list(islice(following, groups.WRITES_MAX))
        if not steps or (len(steps) == 1 and run_at(requests, at)):  # a plain SET becomes an UPSERT
            return []
        replies: dict[int, Any] = {}
        sizes: dict[int, int] = {}

        async def function(number: int, transaction: Transaction, call: Call) -> Result:
            try:
                reply = replies[number] = await Pairs(transaction, call, self).run(*steps[number])
            except Refusal:
                raise Alone from None
            if type(reply) is bytes:
                sizes[number] = len(reply)
            elif work.held is not None and type(reply) in NESTED:  # many values, which the command has counted
                sizes[number] = work.held.bytes
            if sum(sizes.values()) > TOGETHER_BYTES:
                raise Alone
            return Result(completed=1)

        work = self.executor.work(account=self.account)
        call = self.executor.call(pb.Request(namespace=self.namespace), self.lane, self.principal, work)
        try:
            self._begin(work, long=True)
            functions = [Steps(partial(function, number)) for number in range(len(steps))]
            outcomes = await groups.carry_out_steps(self.executor, call, functions)
        except Error as e:
            return [e]
        finally:
            self._ended(work)
        return [one if isinstance(one, Error) else replies[number] for number, one in enumerate(outcomes)]

    async def _carry_out(self, steps: Sequence[Step]) -> list[Any]:
        """Carry out commands that only read, or one that writes. Returns a reply or an error for each, but may stop
        after some of those that read."""
        writes = steps[0][0].kind == "write"
        replies: list[Any] = []

        async def function(transaction: Transaction, call: Call) -> Result:
            pairs = self.pairs(transaction, call)
            replies[:] = [await pairs.run(*steps[0])] if writes else await _replies(pairs, steps)
            return Result(completed=len(replies))

        try:
            command, arguments = steps[0]
            has_scripts = command.function in RUN_SCRIPTS
            key = arguments[0].decode(errors="replace") if writes and command.by_key else ""
            await self.execute(
                function,
                len(steps),
                writes=writes,
                long=_are_long(steps),
                has_scripts=has_scripts,
                key=key,
                may_lag=self._may_lag(command),
            )
        except (Error, Refusal) as e:
            return [e] * len(steps)
        return replies

    def _may_lag(self, command: Command) -> bool:
        """Return whether ``max_read_lag`` applies to a command. Reads after WATCH belong to a transaction."""
        is_plain_read = command.kind == "read" and (command.by_key or command.name.upper() in _NAMESPACE_READS)
        return is_plain_read and not (command.blocks or self.multi.watched)

    async def _carry_out_blocking(self, step: Step) -> Any:
        """Carry out a command such as BLPOP, and repeat it until it finds something, or its time is over."""
        command, arguments = step
        first = await self._try_once(command, arguments)
        if type(first) is not Blocked or self.lane.transaction is not None:
            return first

        async def attempt() -> Any:
            if self.connection.is_closing:
                return NO_ARRAY
            reply = await self._try_once(command, first.arguments or arguments)
            return None if type(reply) is Blocked else reply

        work = Work(float("inf"))
        call = self.executor.call(pb.Request(), self.lane, self.principal, work)
        keys = list(map(key_of, first.keys))
        takes = command.kind == "write"
        self._watches.add(work)
        try:
            async with self.connection.blocked():
                reply = await watches_of(call).waiters.wait(
                    call, self.namespace, keys, attempt, first.timeout_s, takes=takes
                )
        except Error as e:
            return e
        finally:
            self.watched(work)
        return NO_ARRAY if reply is None else reply

    async def _try_once(self, command: Command, arguments: Request) -> Any:
        replies = await self.short.answer([(command.name.encode(), *arguments)], 0)
        return (replies or await self._carry_out([(command, arguments)]))[0]

    async def _set_all(self, run: Sequence[PlainSet]) -> list[Any]:
        """Carry out SETs without conditions. Each is a commit of its own."""
        try:
            write = pb.WriteCommand(
                mode=pb.WRITE_MODE_UPSERT,
                keys=[key_of(one.key) for one in run],
                values=encode_values([value_of(one.value) for one in run]),
                each=True,
                ttl_ms=run[0].ttl_ms,
            )
            request = pb.Request(namespace=self.namespace, write=write)
            result = await self._execute(request, long=len(run) > AT_ONCE_MAX)
        except (Error, Refusal) as e:
            if len(run) == 1 or (isinstance(e, Error) and e.sqlstate in (OUTCOME_UNKNOWN, UNAVAILABLE)):
                return [e] * len(run)
            # find out which of them cannot be carried out
            return [reply for one in run for reply in await self._set_all((one,))]
        replies: list[Any] = [OK] * len(run)
        for error in result.errors:
            replies[error.statement or 0] = error
        if result.failed > len(result.errors):
            # the result contains only the first errors, so carry out the SETs behind them again
            end = (result.errors[-1].statement or 0) + 1
            replies[end:] = await self._set_all(run[end:])
        return replies

    # ── the executor ──────────────────────────────────────────────────────────────────────────────────────────

    def pairs(self, transaction: Transaction, call: Call) -> Pairs:
        """Return the pairs that a transaction sees."""
        self._pairs = Pairs(transaction, call, self)
        return self._pairs

    async def look(self, function: Callable[[Pairs], Awaitable[T]], namespace: str = "") -> T:
        """Call a short function that reads the newest commits, even while a command is running."""
        request = pb.Request(namespace=namespace or self.namespace)
        call = self.executor.call(request, self.lane, self.principal, Work(float("inf")))
        with closing(Transaction(self.backend.engine, self.user, tracked=False, read_only=True)) as transaction:
            self.revision = max(self.revision, transaction.revision)
            return await function(Pairs(transaction, call, self))

    async def execute(
        self,
        function: Statement,
        count: int,
        *,
        writes: bool,
        long: bool = True,
        has_scripts: bool = False,
        key: str = "",
        may_lag: bool = False,
    ) -> Result:
        """Carry out a function that stands for ``count`` commands as one transaction, and deliver the messages that it
        has published. It is called again after a conflict with another commit. With ``may_lag``, it only reads the
        current namespace, and ``max_read_lag`` applies."""
        request = pb.Request(namespace=self.namespace)
        steps = Steps(function, count, writes, key=key, cleared=self._cleared)
        try:
            result = await self._execute(request, steps, long=long, has_scripts=has_scripts, may_lag=may_lag)
        finally:
            pairs, self._pairs = self._pairs, None
        revision = result.committed
        if pairs is not None and pairs.messages:
            delivery = begin(self.connection.server.hub.deliver(pairs.messages, self.revision))
            if delivery is not None:
                await asyncio.shield(delivery)  # go on even if the publisher disconnects
        if pairs is not None and revision and pairs.transaction.writing.head_watches and not pairs.transaction.is_large:
            written = pairs.transaction.writes.of(pairs.transaction.storage(pairs.namespace))
            await self.executor.watches.waiters.offer(pairs.namespace, written.values(), revision)
        return result

    def _cleared(self) -> Sequence[str]:
        return () if self._pairs is None else self._pairs.cleared

    def finish_failed(self, call: Call, error: Error) -> None:
        """Report a failed command whose error doesn't reach the executor, such as one in a script or in MULTI."""
        self.executor.pipeline.finish(call, "redis", time.monotonic(), error)

    async def carry_out_text(self, command: pb.TextCommand, *, maps: bool) -> Any:
        """Carry out the statements of a KVQL text, and return the reply for the last one."""
        work, reply = self.executor.work(account=self.account), None
        work.freshness = None if self.multi.watched else self.freshness
        asked = pb.Request(namespace=self.namespace, text=command)
        try:
            self._begin(work, long=True)
            async with aclosing(text_statements.in_turns(asked, work)) as statements:
                async for _, one, _ in statements:
                    asked = one.request
                    async with self.connection.blocked() if wait_ms_of(asked) else nullcontext():
                        result = await text_statements.carry_out(self.executor, one, self.lane, self.principal, work)
                    self.namespace = result.namespace or self.namespace
                    reply = await shown(result, work, maps=maps)
        except Error:
            if self.lane.transaction is not None:
                self.lane.transaction.failed = True
            raise
        finally:
            self._ended(work)
        return reply

    async def _execute(
        self,
        request: pb.Request,
        steps: Steps | None = None,
        *,
        long: bool,
        has_scripts: bool = False,
        may_lag: bool = False,
    ) -> Result:
        work = self.executor.work(account=self.account)
        if may_lag:
            work.freshness = self.freshness
        try:
            self._begin(work, long=long)
            if has_scripts:  # wait before the transaction begins, or its snapshot would be outdated
                await self.lua.process(work)
            return await self.executor.execute(request, self.lane, self.principal, work, steps)
        finally:
            self._ended(work)

    async def watch(self, namespace: str, since: int | None) -> tuple[Watching, Work]:
        """Begin to watch a namespace after the revision ``since``, or from now on. Call ``watched`` at the end."""
        work = self.executor.work(account=self.account)
        self.backend.check_serving()
        work.share(self.backend.scheduler, self.account)
        self._watches.add(work)
        try:
            # ask for the stored entries, because the summary of a collection looks like a hash
            request = pb.Request(namespace=namespace, watch=pb.WatchCommand(from_revision=since, whole=True))
            result = await self.executor.execute(request, Lane(group=self, peer=self.peer), self.principal, work)
        except BaseException:
            self.watched(work)
            raise
        assert isinstance(result.rows, Watching)
        result.rows.watcher.follows_rights = True  # Redis's notifications promise no complete picture
        return result.rows, work

    def watched(self, work: Work) -> None:
        """Free the memory of a watch that has ended."""
        self._watches.discard(work)
        work.free()

    def _begin(self, work: Work, *, long: bool) -> None:
        """Check that the user may run another command, and let others run meanwhile if it is long."""
        self.backend.check_serving()
        self.account.check()
        if long:
            work.share(self.backend.scheduler, self.account)
        else:
            work.standby = self.backend.scheduler, self.account
        self.work = work

    def _ended(self, work: Work) -> None:
        self.work = None
        self.lua.end()
        work.free()
        self.finish_stop()
        self.revision = max(self.revision, work.revision)
