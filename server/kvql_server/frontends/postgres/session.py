"""Hold the state of a client that has logged in, and give its statements to the executor.

A *block* is a transaction as the client sees it: from BEGIN to COMMIT, or several statements up to a Sync. The
executor's transaction begins only with the first statement that reads or writes.
"""

from __future__ import annotations

import math
import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from time import monotonic
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

from msgspec.structs import replace

from kvql import errors
from kvql.errors import Error
from kvql.result import Notice, Result
from kvql.support.recent import Recent
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Principal
from kvql_server.catalog.records import User
from kvql_server.executor import Lane, Steps, Work
from kvql_server.executor.transactions import control
from kvql_server.frontends.postgres import wire
from kvql_server.frontends.postgres.advisory import Locks
from kvql_server.frontends.postgres.channels import Channels
from kvql_server.frontends.redis.session import START_NAMESPACE
from kvql_server.frontends.shared import text_statements
from kvql_server.frontends.shared.session import LaneSession
from kvql_server.model import common_errors
from kvql_server.request.context import Call
from kvql_server.request.origin import POSTGRES_SESSION, Origin, new_session
from kvql_server.request.scheduler import TURN_S
from kvql_server.request.sessions import Activity
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.session_settings import COMMENT, SETTINGS, WEAK_LEVELS, SessionSettings, milliseconds, rules_for
from kvql_server.system.user_limits import IDLE_TIMEOUT, STATEMENT_TIMEOUT

if TYPE_CHECKING:
    from kvql_server.frontends.postgres.connection import Connection
    from kvql_server.frontends.postgres.portals import Portal
    from kvql_server.frontends.postgres.prepared import Prepared

STATEMENTS_MAX: Final = 10_000
PORTALS_MAX: Final = 1_000
_SHOWN_MAX: Final = 1_024
_RECENT_MAX: Final = 32
_ACTIONS: Final = pb.TransactionCommand


class _Work(Work):
    """Counts as a short request, which waits for no turn, until it has run for as long as one."""

    async def turn(self) -> None:
        if self.cancelled or monotonic() > self.begun_s + TURN_S:
            await super().turn()

    async def pause(self) -> None:
        if monotonic() > self.begun_s + TURN_S:
            await super().pause()


class _Mark(NamedTuple):
    """The state that a rollback restores besides the data. The first mark is the start of the transaction."""

    name: str
    values: Mapping[str, str]
    lasting: Mapping[str, str]
    pending: int
    portals: int


class Session(LaneSession):
    """The session of a user who has logged in with PostgreSQL's protocol. ``given`` are its first settings."""

    def __init__(self, connection: Connection, user: str, record: User, given: Mapping[str, str]) -> None:
        principal = Principal(user, generation=record.generation, id=record.id)
        super().__init__(connection.server.backend, principal, connection.peer)
        self.connection: Connection = connection
        self.cipher = connection.cipher
        self._has_used_secrets = False
        """Whether the text of the last statement may contain a value of a secret namespace."""
        self.socket_address = connection.socket_address
        self.transaction_id = 0
        """The result of ``txid_current``, or 0 before its first call in the transaction."""
        self.settings = SessionSettings(
            self.account,
            self.backend.settings,
            self.executor.sessions.give_number(self),
            session_authorization=user,
            is_superuser="on" if record.is_admin else "off",
            max_connections=str(self.backend.settings.sessions_max),
        )
        self.settings.follows_isolation = self.backend.engine.abilities.is_only_server
        if self.backend.settings.isolation == "postgres":
            self.settings.set("default_transaction_isolation", "read committed")
        for name, value in given.items():
            self.settings.set(name, value)
        self.settings.first = self.settings.values = self.settings.lasting
        self._origin = Origin(self._claims, session=POSTGRES_SESSION + new_session())
        self.renew_lane()
        self.last: Prepared | None = None
        """The running or last statement."""
        self.statements: dict[str, Prepared] = {}
        self.recent: Recent[tuple[str, tuple[int, ...]], Prepared] = Recent(_RECENT_MAX)
        """Short statements by their text and types, for clients that do not prepare them."""
        self.portals: dict[str, Portal] = {}
        self.opened = 0
        """The number of portals so far."""
        self.channels = Channels(self)
        self.block: Literal["", "implicit", "explicit"] = ""
        self.is_ready = False
        """Whether the client has sent no whole message since ReadyForQuery."""
        self.revision = self._durable = 0
        self._has_failed = self.is_cancelled = False
        self._marks = [self._mark("")]
        self._reported: Mapping[str, str] = {}

    # ── the session among others ──────────────────────────────────────────────────────────────────────────────

    @property
    def works(self) -> Iterable[Work]:
        return {work for work in (self.work, *[one.work for one in self.portals.values()]) if work is not None}

    @property
    def memory(self) -> int:
        return super().memory + self.held.bytes + self.connection.counted

    @property
    def busy(self) -> bool:
        return self.connection.is_eager or not self.connection.is_idle

    @property
    def activity(self) -> Activity:
        state = "idle in transaction (aborted)" if self._has_failed else "idle in transaction"
        if self.busy or not self.block:
            state = "active" if self.busy else "idle"
        shown = ""
        if self.last is not None:  # other statements may contain passwords
            is_shown = self.last.is_planned and not (self._has_used_secrets or any(one.secrets for one in self.works))
            shown = self.last.own_text[:_SHOWN_MAX] if is_shown else self.last.tag.removesuffix(" {}")
        return Activity(state, shown, self.connection.active_s, self.settings.values["application_name"])

    def cancel(self) -> None:
        """Cancel the running statement, if there is one."""
        self.is_cancelled = self.busy and not self.is_ready
        if self.work is not None:
            self.work.cancel()

    def end(self, error: Error) -> None:
        self.connection.close(error)

    def tick(self, now_s: float) -> None:
        connection, limits, idle_s = self.connection, self.backend.settings, now_s - self.connection.active_s
        connection.count_buffers()
        own = IDLE_TIMEOUT if self.block else "idle_session_timeout"
        idle_max_s = self._patience_s(IDLE_TIMEOUT)
        if connection.is_clogged and idle_s > (unread_s := self._patience_s(STATEMENT_TIMEOUT)):
            connection.cut_off(f"the client has not read its results for {unread_s:g} s")
        elif not connection.is_idle:
            return
        elif connection.messages.is_partial and self.is_ready and idle_s > limits.handshake_timeout_s:
            connection.cut_off(f"the client did not complete its message within {limits.handshake_timeout_s:g} s")
        elif not self.is_ready and idle_s > idle_max_s:
            connection.cut_off(f"the client did not finish its statement within {idle_max_s:g} s")
        elif self.is_ready and idle_s > self.settings.asked_s(own):
            connection.close(errors.error("25P03" if self.block else "57P05", f"terminating connection due to {own}"))
        else:
            for portal in self.portals.values():
                portal.expire(now_s - idle_max_s)
            if idle_s > idle_max_s and self.lane.transaction is not None:
                self.lane.transaction.abandon("the transaction was idle for too long and has been rolled back")

    def _patience_s(self, key: str) -> float:
        """Return how long the server waits for the client. A SET can only make this longer."""
        return max(self.settings.time_limit_s(key), self.account.time_limit_s(key, self.backend.settings))

    def close(self) -> None:
        self.use(None)
        self.close_portals()
        self.channels.close()
        self.locks.release_all()
        self.locks.end_transaction()
        self.last = None
        self.statements.clear()
        self.recent.clear()
        self.lane.rollback()
        self.held.free()

    # ── statements ────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def rules(self) -> Rules:
        values = self.settings.values
        return rules_for(values["timezone"], values["datestyle"], values["intervalstyle"], values["bytea_output"])

    @property
    def is_read_only(self) -> bool:
        return self.settings.values["transaction_read_only"] == "on"

    @property
    def limit_s(self) -> float:
        return self.settings.time_limit_s(STATEMENT_TIMEOUT)

    @property
    def has_own_limit(self) -> bool:
        """Whether the client has asked for a time limit, which then also ends a WATCH or a long COPY."""
        return self.settings.asked_s(STATEMENT_TIMEOUT) != math.inf

    def new_lane(self, namespace: str = START_NAMESPACE) -> Lane:
        return Lane(namespace, self, self.account, self._origin, self.peer)

    def _claims(self, _: pb.Request) -> tuple[str, str]:
        values = self.settings.values
        return values["application_name"], values.get(COMMENT, "")

    def renew_lane(self) -> None:
        self.path.settings = self.settings
        self.lane = self.new_lane()
        self.lane.mark_effects = self._mark_effects
        self.locks = Locks(self.lane, self.executor.locks.locker(self.lane))
        self.lane.await_wanted = self.locks.reserve
        self.locks.locker.timeout_s = lambda: milliseconds(self.settings.values["lock_timeout"]) / 1000

    def _mark_effects(self) -> Callable[[], None]:
        pending = len(self.channels.pending)
        values = self.settings.values, self.settings.lasting
        held = self.locks.held.copy() if self.locks.held else None

        def undo() -> None:
            self.channels.forget(pending)
            self.settings.values, self.settings.lasting = values
            self.locks.wanted.clear()
            self.locks.release(self.locks.held if held is None else self.locks.held - held)

        return undo

    async def new_work(self) -> Work:
        await self.connection.enter_task()
        return self._new_work()

    async def short_work(self) -> Work:
        """Do the same for a statement that probably never waits, and then needs no task. MongoDB's driver needs one."""
        return self._new_work() if self.executor.peers is None else await self.new_work()

    def _new_work(self) -> Work:
        work = _Work(self.limit_s)
        work.arrived_s = self.connection.received_s  # so Parse, Bind and Execute share one confirmation
        work.freshness = self.freshness
        work.share(self.backend.scheduler, self.account)
        self.use(work)
        return work

    def use(self, work: Work | None) -> None:
        """Make ``work`` the one that runs, and end the last one unless a portal keeps it."""
        last, self.work = self.work, work
        if last is not None:
            self.revision = max(self.revision, last.revision)
            if last.held is not None and last.held.bytes and last not in self.works:
                last.free()
        self.finish_stop()
        if work is not None and self.is_cancelled:
            work.cancel()

    async def durable(self) -> None:
        revision = self.revision if self.work is None else max(self.revision, self.work.revision)
        if revision > self._durable:
            await self.backend.durable(revision)
            self._durable = revision

    def flagged(self, request: pb.Request) -> pb.Request:
        rules = self.rules
        request.postgres = True
        request.time_zone = rules.zone or "UTC"
        request.day_first = rules.day_first
        request.iso_intervals = rules.iso_intervals
        request.escapes_bytes = rules.escapes_bytes
        return request

    def call(self, work: Work) -> Call:
        return self.executor.call(self.flagged(pb.Request()), self.lane, self.path.admitted(self.principal), work)

    @property
    def reads_committed(self) -> bool:
        return self.settings.values["transaction_isolation"] in WEAK_LEVELS

    def check_isolation(self) -> None:
        if self.lane.transaction is not None and self.lane.transaction.reads_committed != self.reads_committed:
            message = "SET TRANSACTION ISOLATION LEVEL must be called before any query"
            raise errors.error(errors.ACTIVE_TRANSACTION, message)

    async def enter(self, work: Work | None = None, *, immediate: bool = False) -> None:
        """Begin the executor's transaction, if the next statement needs one."""
        if self.block or self.is_read_only:
            if self.lane.transaction is None:
                self.block = self.block or "implicit"
                work = work or await self.short_work()
                begun = await self._act(work, _ACTIONS.BEGIN, read_committed=self.reads_committed, immediate=immediate)
                for notice in begun.notices:
                    self.tell(notice)
            self.check_isolation()
            assert self.lane.transaction is not None
            self.lane.transaction.read_only = self.is_read_only

    async def run(
        self, one: text_statements.TextStatement, work: Work, steps: Steps | None = None, lane: Lane | None = None
    ) -> Result:
        """Carry out a request: in the block, or else in another ``lane``."""
        if lane is None:
            await self.enter(work)
        if one.request.HasField("alter_user") and not self.principal.login:
            # A login needs a name to go on after it has changed its own password. Those without one share caches.
            self.principal = replace(self.principal, login=secrets.token_hex(16))
        try:
            return await text_statements.carry_out(self.executor, one, lane or self.lane, self.principal, work, steps)
        finally:
            self._has_used_secrets = bool(work.secrets)
            self.locks.end_statement()

    def keep(self, name: str, statement: Prepared | None) -> None:
        """Give a statement its name, or remove the one with this name."""
        if statement is not None:
            if name and name not in self.statements and len(self.statements) >= STATEMENTS_MAX:
                message = f"too many prepared statements (the limit is {STATEMENTS_MAX:,} per session)"
                raise errors.error(errors.LIMIT, message, hint="remove some with DEALLOCATE")
            self.held.take(statement.size + len(name))
        if (old := self.statements.pop(name, None)) is not None:
            self.held.give_back(old.size + len(name))
        if statement is not None:
            self.statements[name] = statement

    def statement(self, name: str) -> Prepared:
        if name not in self.statements:
            raise errors.error("26000", f'prepared statement "{name[:64]}" does not exist')
        return self.statements[name]

    def check_unused(self, name: str) -> None:
        if name and name in self.statements:
            raise errors.error("42P05", f'prepared statement "{name[:64]}" already exists')

    def open(self, name: str, portal: Portal) -> None:
        if name and name in self.portals:
            raise errors.error("42P03", f'cursor "{name[:64]}" already exists')
        if name and len(self.portals) >= PORTALS_MAX:
            raise errors.error(
                errors.LIMIT,
                f"too many open cursors (the limit is {PORTALS_MAX:,} per session)",
                hint="close the cursors that you no longer need",
            )
        self.close_portal(name)
        self.held.take(portal.size)
        self.portals[name], portal.number = portal, self.opened
        self.opened += 1

    def portal(self, name: str) -> Portal:
        if name not in self.portals:
            raise errors.error("34000", f'cursor "{name[:64]}" does not exist')
        return self.portals[name]

    def close_portal(self, name: str) -> None:
        if (portal := self.portals.pop(name, None)) is not None:
            self.held.give_back(portal.size)
            portal.close()

    def close_portals(self, since: int = 0, *, keeps_held: bool = False) -> None:
        for name, portal in list(self.portals.items()):
            if portal.number >= since and not (keeps_held and portal.is_held):
                self.close_portal(name)

    def tell(self, notice: Notice) -> None:
        # PostgreSQL also warns about statements of transactions that have no effect (class 25)
        warns = notice.sqlstate.startswith(("01", "25")) and notice.sqlstate not in errors.DOUBTS
        severity = "WARNING" if warns else notice.severity
        if severity == "WARNING" and notice.sqlstate == "00000":
            notice = notice._replace(sqlstate=errors.WARNING)
        level = self.settings.values["client_min_messages"]
        if level != "error" and (level != "warning" or severity == "WARNING"):
            self.connection.out += wire.notice(notice, severity)

    def ready(self) -> None:
        """Tell the client that it may send the next statement, and what has changed."""
        connection, values = self.connection, self.settings.values
        if self.settings.warnings:
            for warning in self.settings.warnings:
                self.tell(warning)
            self.settings.warnings.clear()
        if values is not self._reported:
            for key, setting in SETTINGS.items():
                if setting.reported and values[key] != self._reported.get(key):
                    connection.out += wire.message(b"S", wire.texts(setting.name, values[key]))
            self._reported = values
        self.is_ready, connection.must_send, self.is_cancelled = True, True, False
        if self.channels.waiting:
            self.channels.hand_over()
        connection.out += wire.IDLE if not self.block else wire.FAILED if self._has_failed else wire.IN_TRANSACTION

    # ── transactions ──────────────────────────────────────────────────────────────────────────────────────────

    def _mark(self, name: str) -> _Mark:
        return _Mark(name, self.settings.values, self.settings.lasting, len(self.channels.pending), self.opened)

    def _back_to(self, mark: _Mark) -> None:
        self.settings.values, self.settings.lasting, self._has_failed = mark.values, mark.lasting, False
        self.channels.forget(mark.pending)
        self.close_portals(mark.portals)

    @contextmanager
    def unchanged(self) -> Iterator[None]:
        """Undo what functions such as ``set_config`` do while planning computes constants."""
        mark = self._mark("")
        try:
            yield
        finally:
            self._back_to(mark)

    async def _act(self, work: Work, action: pb.TransactionCommand.Action.ValueType, **more: Any) -> Result:
        request = self.flagged(pb.Request(transaction=pb.TransactionCommand(action=action, **more)))
        return await self.run(text_statements.TextStatement(None, request, None), work, lane=self.lane)

    async def execute(self, request: pb.Request) -> Result:
        """Run a request that has no text of its own in the block. This is an ``inserts.Execute``."""
        return await self.run(text_statements.TextStatement(None, self.flagged(request), None), await self.new_work())

    def fail(self) -> None:
        self._has_failed, self.is_cancelled = True, False
        self.locks.wanted.clear()
        if self.lane.transaction is not None:
            self.lane.transaction.failed = True
            self.lane.open_block.back_to_savepoint()

    def check_alive(self) -> None:
        """Raise error 25P02 if the transaction has failed."""
        if (transaction := self.lane.transaction) is not None and transaction.failed:
            raise control.aborted(transaction)
        if self._has_failed:
            raise errors.error(errors.TRANSACTION_ABORTED, common_errors.TRANSACTION_ABORTED)

    def check_block(self, what: str) -> None:
        if self.block != "explicit":
            raise errors.error(errors.NO_TRANSACTION, f"{what} can only be used in transaction blocks")

    @property
    def must_finish(self) -> bool:
        """Whether a Sync has anything to commit or to undo."""
        if self.block:
            return self.block == "implicit"
        _, values, _, _, opened = self._marks[0]
        return (
            self._has_failed
            or self.transaction_id > 0
            or values is not self.settings.values
            or opened != self.opened
            or bool(self.channels.pending or self.locks.locker.taken)
        )

    async def finish(self, *, commits: bool = True) -> bool:
        """End the transaction, and return whether it was committed. One that has failed is rolled back."""
        is_committed = False
        try:
            if commits and not self._has_failed:
                if self.channels.pending:
                    await self.channels.admit()
                if self.lane.transaction is not None:
                    await self._act(await self.short_work(), _ACTIONS.COMMIT)
                is_committed = True
        finally:
            self.block = ""
            self.transaction_id = 0
            self.locks.end_transaction()
            if is_committed:
                self.settings.values = self.settings.lasting
                self.close_portals(keeps_held=True)
                if self.channels.pending:
                    await self.channels.commit()
            else:
                self._back_to(self._marks[0])
            self._marks = [self._mark("")]
            try:
                if self.lane.transaction is not None:
                    await self._act(await self.new_work(), _ACTIONS.ROLLBACK)
            finally:
                self.lane.rollback()
        return is_committed

    async def savepoint(self, action: pb.TransactionCommand.Action.ValueType, name: str) -> None:
        """Carry out SAVEPOINT, RELEASE or ROLLBACK TO."""
        statements = {_ACTIONS.SAVEPOINT: "SAVEPOINT", _ACTIONS.RELEASE: "RELEASE SAVEPOINT"}
        self.check_block(statements.get(action, "ROLLBACK TO SAVEPOINT"))
        await self.enter(work := await self.new_work())
        await self._act(work, action, name=name)
        if action == _ACTIONS.SAVEPOINT:
            self._marks.append(self._mark(name))
            return
        while self._marks[-1].name != name:
            self._marks.pop()
        if action == _ACTIONS.RELEASE:
            self._marks.pop()
        else:
            self._back_to(self._marks[-1])
