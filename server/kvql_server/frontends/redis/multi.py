"""Carry out MULTI, EXEC, DISCARD, WATCH and UNWATCH.

EXEC carries out all queued commands in one KVQL transaction. If another commit has changed what they have read, the
executor repeats them. If one of them fails, none has an effect; Redis would keep the others.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.result import Result
from kvql_server.engines.row_layouts import shown_revision
from kvql_server.frontends.redis import channels, client, info
from kvql_server.frontends.redis.replies import NO_ARRAY, OK, Refusal, Status, error_text
from kvql_server.frontends.redis.requests import ARGUMENT_BYTES
from kvql_server.frontends.redis.scripts import evaluation
from kvql_server.frontends.redis.values import key_of
from kvql_server.request.context import Call
from kvql_server.sql.history import read_digest_recording
from kvql_server.system.user_limits import Held
from kvql_server.transaction import Transaction
from kvql_server.transaction.read_digest import VALUE, ReadDigest

if TYPE_CHECKING:
    from kvql_server.frontends.redis.connection import Connection
    from kvql_server.frontends.redis.session import Session, Step

QUEUED: Final = Status(b"QUEUED")
AT_ONCE: Final = frozenset({b"MULTI", b"EXEC", b"DISCARD", b"WATCH", b"QUIT", b"RESET"})
"""The commands that are not queued after MULTI."""
_QUEUED: Final = frozenset(
    {client.select, client.ping, client.echo, client.time_, client.config, client.command, info.client}
)
"""The commands without pairs that can be queued. It does no harm if they are repeated."""
_AFTER_COMMIT: Final = frozenset({channels.subscribe, channels.psubscribe, channels.unsubscribe, channels.punsubscribe})
"""The commands that are carried out after the commit, because they cannot be undone."""
_WATCHED_MAX: Final = 10_000
_WATCHED_BYTES: Final = 200
"""The estimated memory that a watched key takes besides its bytes."""


class Multi:
    """The commands that a client has queued since MULTI, and the keys that it watches."""

    def __init__(self, session: Session) -> None:
        self.steps: list[Step] | None = None
        """The queued commands, or None outside MULTI."""
        self.failed = False
        """Whether a command could not be queued. EXEC then carries out nothing."""
        self.watched: dict[tuple[str, str], int] = {}
        """The revision of each watched pair, by its namespace and key; 0 for missing pairs."""
        self.session = session
        self.held = Held(session.account)

    def add(self, step: Step) -> Any:
        """Queue a command, and return the reply. It is error 53400 if the user has no memory left."""
        assert self.steps is not None
        try:
            if step[0].kind == "client" and step[0].function not in (*_QUEUED, *_AFTER_COMMIT, unwatch):
                raise Refusal("ERR this command is not allowed inside MULTI")
            self.held.take(sum(map(len, step[1])) + ARGUMENT_BYTES * (len(step[1]) + 4))
        except (Error, Refusal) as e:
            self.failed = True
            return e
        self.steps.append(step)
        return QUEUED

    def end(self) -> None:
        self.steps, self.failed, self.watched = None, False, {}
        self.held.free()


def _multi(connection: Connection) -> Multi:
    assert connection.session is not None
    return connection.session.multi


async def multi(connection: Connection) -> Any:
    state = _multi(connection)
    if state.steps is not None:
        raise Refusal("ERR MULTI calls can not be nested")
    if state.session.lane.transaction is not None:
        raise errors.error(
            errors.ACTIVE_TRANSACTION, "there is already a transaction in progress", hint="COMMIT ends it"
        )
    state.steps, state.failed = [], False
    return OK


async def discard(connection: Connection) -> Any:
    state = _multi(connection)
    if state.steps is None:
        raise Refusal("ERR DISCARD without MULTI")
    state.end()
    return OK


async def watch(connection: Connection, *keys: bytes) -> Any:
    state = _multi(connection)
    session = state.session
    if state.steps is not None:
        raise Refusal("ERR WATCH inside MULTI is not allowed")
    if len(state.watched) + len(keys) > _WATCHED_MAX:
        raise errors.error(errors.LIMIT, f"a client can watch at most {_WATCHED_MAX:,} keys")
    names = [key_of(key) for key in keys]
    state.held.take(sum(map(len, keys)) + _WATCHED_BYTES * len(keys))

    async def read(transaction: Transaction, call: Call) -> Result:
        pairs = session.pairs(transaction, call)
        revisions = await pairs.read(names, lambda _, entry: 0 if entry is None else shown_revision(entry))
        for name, revision in zip(names, revisions, strict=True):
            state.watched.setdefault((session.namespace, name), revision)
        return Result()

    await session.execute(read, len(names), writes=False)
    return OK


async def unwatch(connection: Connection) -> Any:
    _multi(connection).end()
    return OK


async def exec_(connection: Connection) -> Any:
    """Carry out the queued commands in one transaction. Returns their replies, or nil if a watched pair has changed."""
    state = _multi(connection)
    session = state.session
    if state.steps is None:
        raise Refusal("ERR EXEC without MULTI")
    steps, watched, failed, start = state.steps, state.watched, state.failed, session.namespace
    state.steps, state.watched = None, {}
    replies: list[Any] | None = None

    async def carry_out(transaction: Transaction, call: Call) -> Result:
        nonlocal replies
        replies, session.namespace = None, start
        pairs = session.pairs(transaction, call)
        transaction.digest = ReadDigest(transaction.writes)
        pairs.shows_writes = False
        pairs.returned_fields = VALUE  # a client watches a key because it then reads it
        for (namespace, key), revision in watched.items():
            await call.work.turn()
            pairs.use(namespace)
            entry = await pairs.get(key)
            if revision != (0 if entry is None else shown_revision(entry)):
                return Result()
        pairs.use(start)
        replies = []
        for command, arguments in steps:
            await call.work.turn()
            try:
                if command.function in _AFTER_COMMIT or command.function is unwatch:
                    replies.append(OK)
                elif command.kind == "client":
                    replies.append(await command.function(connection, *arguments))
                    pairs.use(session.namespace)
                else:
                    replies.append(await pairs.run(command, arguments))
                    if type(replies[-1]) is bytes:
                        call.work.take(len(replies[-1]))
            except (Error, Refusal) as e:
                connection.server.refusals.note((command.name.encode(), *arguments[:1]), e, session.user)
                if isinstance(e, Error):
                    session.finish_failed(call, e)
                raise Refusal(
                    f"EXECABORT Transaction discarded because command {len(replies) + 1} has failed: {error_text(e)}"
                ) from None
        read_digest_recording.attach(transaction, call)
        return Result()

    try:
        if failed:
            raise Refusal("EXECABORT Transaction discarded because of previous errors.")
        has_scripts = any(step[0].function in (*evaluation.RUN_SCRIPTS, evaluation.script) for step in steps)
        await session.execute(carry_out, max(1, len(steps)), writes=True, has_scripts=has_scripts)
    except (Error, Refusal):
        session.namespace = start
        raise
    finally:
        state.end()
    if replies is None:
        return NO_ARRAY
    for at, (command, arguments) in enumerate(steps):
        if command.function in _AFTER_COMMIT:
            replies[at] = await command.function(connection, *arguments)
    return replies
