"""Answer the messages of a client that has logged in: simple queries, and Parse, Bind, Describe, Execute and Sync."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from kvql import ast, errors, parser
from kvql.compiler import inserts
from kvql.parser.literals import split
from kvql.similar_texts import ListLengths
from kvql.v1 import kvql_pb2 as pb
from kvql_server.frontends.postgres import commands, insert_batches, wire
from kvql_server.frontends.postgres.auto_parameterization import Similar
from kvql_server.frontends.postgres.list_padding import PaddedQuery
from kvql_server.frontends.postgres.portals import ALL, Portal
from kvql_server.frontends.postgres.prepared import REPEATED_MAX, Prepared, parsed, types_of
from kvql_server.frontends.postgres.session import Session
from kvql_server.frontends.shared.backend import public
from kvql_server.frontends.shared.text_statements import INLINE_MAX, TextStatement, is_worth_merging, located

_INLINE_BYTES: Final = 4_096
"""The size of the largest Bind that is read without a thread."""
_EXECUTE: Final = wire.message(b"E", bytes(5))
_ALONE: Final = (_EXECUTE + b"S", wire.message(b"D", b"P\0") + _EXECUTE + b"S")
"""The messages that most drivers send after Bind."""
_NEXT: Final = (_ALONE[0][:-1], _ALONE[1][:-1])
"""The same without the Sync, as in a pipeline. Inside a block, it doesn't matter what follows."""
_REMEMBERED_MAX: Final = 32 * INLINE_MAX
"""Above this length of all recent statements, a long one, such as an ORM's query of the catalog, displaces others."""


class Dialogue:
    """After an error, all messages up to the next Sync are skipped."""

    def __init__(self, session: Session) -> None:
        self.session, self._connection = session, session.connection
        self._similar = Similar(session)
        self._skips = False
        self._single_rows = 0
        """The number of further rows of a rejected batch, which must run one by one."""
        self._fresh: Prepared | None = None
        """The statement that was described last, if nothing has run since."""
        self._lists = ListLengths()
        self._padded: PaddedQuery | None = None
        """The original of the unnamed statement, if that has a padded list."""

    async def answer(self, kind: str, body: bytes) -> None:
        session = self.session
        if kind == "X":
            await self._connection.send()
            self._connection.close()
        elif kind == "p":
            raise wire.violation("unexpected password message")
        elif kind == "S" or not (self._skips or kind in "dcf"):  # the last are the rest of a COPY that has failed
            session.is_ready = False
            if kind != "S":
                await self._attempt(_HANDLERS[kind](self, body))
            if kind in "SQF":
                if session.must_finish:
                    await self._attempt(session.finish(), fails=False)
                self._skips, self._fresh = False, None
                self._single_rows = 0
                session.ready()

    async def _attempt(self, step: Awaitable[object], *, fails: bool = True) -> None:
        try:
            await step
        except Exception as e:  # noqa: BLE001 - an unexpected one is logged, and the client gets the id of the entry
            error = public(e, "a statement")
            if self._padded is not None:
                self._padded.relocate(error)
            self._connection.out += wire.failure(error)
            self._skips = self._connection.must_send = True
            if fails:
                self.session.fail()
        if self.session.work is not None:
            self.session.use(None)

    def _remembered(self, statement: Prepared, oids: tuple[int, ...] = ()) -> Prepared:
        recent = self.session.recent
        length = len(statement.text) + len(oids)
        if length <= _REMEMBERED_MAX // 4:
            recent[statement.text, oids] = statement
            while length > INLINE_MAX and sum([len(text) + len(types) for text, types in recent]) > _REMEMBERED_MAX:
                recent.popitem(last=False)
        return statement

    async def query(self, body: bytes) -> None:
        session, text = self.session, wire.read_text(body)
        if "" in session.portals:
            session.close_portal("")  # in PostgreSQL, a simple query uses the unnamed portal too
        if (known := session.recent.get((text, ()))) is not None:
            await self._simple(self._remembered(await known.renewed(session)))
            return
        shape, literals = split(text, REPEATED_MAX)
        if literals and (general := await self._similar.find(shape)) is not None:
            await self._in_place_of(text, general, literals)
        elif len(nodes := await parsed(session, text)) <= 1:
            statement = await Prepared(text, next(iter(nodes), None)).for_one_run(session)
            await self._simple(self._remembered(statement))
            if literals:
                await self._similar.note(shape, literals, statement)
        else:
            await self._script(text, nodes)

    async def _script(self, text: str, nodes: list[ast.Statement]) -> None:
        """Run the statements of a simple query, and empty the list."""
        session = self.session
        nodes.reverse()
        singles = 0  # the further statements of a series that couldn't be merged
        try:
            while nodes:
                await session.backend.scheduler.pause()
                (await session.new_work()).check()
                session.block = session.block or "implicit"
                statement = await Prepared(text, nodes[-1]).for_one_run(session)
                if not singles:
                    series = inserts.Series(reversed(nodes))
                    if statement.node is nodes[-1] and await self._insert_series(statement, series):
                        del nodes[-series.size :]
                        continue
                    singles = series.size
                singles = max(0, singles - 1)
                nodes.pop()
                await self._simple(statement)
        finally:
            while nodes:  # to free all of them together would block others
                del nodes[-100:]
                await session.backend.scheduler.pause()

    async def _insert_series(self, first: Prepared, series: inserts.Series) -> bool:
        """Run a series of INSERTs as one statement and answer each of them, or return False."""
        session = self.session
        # a client's own time limit is meant for each statement
        if not is_worth_merging(series, session.lane) or session.has_own_limit or session.backend.stopping:
            return False
        session.last = first
        each = await series.run(session.execute, first.compiled(session, ()).request)
        if each is None:
            return False
        self._connection.out += wire.complete(first.tag.format(each.row_count)) * series.size
        return True

    async def _in_place_of(self, text: str, general: Prepared, literals: list[Any]) -> None:
        try:
            await self._simple(general, literals)
        except errors.Error as e:
            if e.span is None:
                raise
            e.span = e.source = None  # they belong to the text with parameters
            [node] = parser.statements(text, postgres=True)
            raise located(e, TextStatement(node, pb.Request(), text)) from None

    async def _simple(self, statement: Prepared, arguments: Sequence[Any] = ()) -> None:
        if self._is_plain_write(statement) and await self._write(statement, arguments, b""):
            return
        portal = Portal(self.session, statement, arguments)
        portal.must_describe = portal.is_simple = True
        try:
            await commands.execute(portal, ALL)
        finally:
            portal.close()

    async def parse(self, body: bytes) -> None:
        session, (name, text, oids) = self.session, wire.read_parse(body)
        session.check_unused(name)
        session.keep(name, None)
        if name:
            await self._prepare(name, text, oids)
        else:
            await self._prepare_unnamed(text, oids)
        self._connection.out += wire.PARSED

    async def _prepare_unnamed(self, text: str, oids: tuple[int, ...]) -> None:
        """Prepare the unnamed statement, with a padded list if that has had several lengths."""
        self._padded = None
        padded = PaddedQuery.of(text, oids)
        if padded is not None and self._lists.varies(padded.list):
            with suppress(errors.Error):  # the original text gives the error its position
                await self._prepare("", padded.padded_text, padded.padded_oids)
                self._padded = padded
                return
        statement = await self._prepare("", text, oids)
        if padded is not None and padded.suits(statement):
            self._lists.note(padded.list)

    async def _prepare(self, name: str, text: str, oids: tuple[int, ...]) -> Prepared:
        session = self.session
        if (known := session.recent.get((text, oids))) is not None:
            statement = await known.renewed(session)
        elif (shared := await self._similar.shared(text, oids)) is not None:
            statement = shared
        elif len(nodes := await parsed(session, text)) > 1:
            raise errors.error(errors.SYNTAX, "cannot insert multiple commands into a prepared statement")
        else:
            statement = await Prepared(text, next(iter(nodes), None), await types_of(session, oids)).described(session)
            self._similar.share(statement, oids)
        session.keep(name, statement)
        self._fresh = self._remembered(statement, oids)
        return statement

    async def _remove_padding(self) -> None:
        """Make the unnamed statement the one that the client has sent."""
        if self._padded is not None and "" in self.session.statements:
            await self._prepare("", self._padded.text, self._padded.oids)
        self._padded = None

    async def bind(self, body: bytes) -> None:
        session = self.session
        work = None if len(body) <= _INLINE_BYTES else await session.new_work()
        bind = wire.read_bind(body) if work is None else await work.aside(wire.read_bind, body)
        if self._padded is not None and not bind.statement:
            if (padded := self._padded.bind(bind)) is not None:
                bind = padded
            else:
                await self._remove_padding()
                work = work and await session.new_work()
        statement, rules = session.statement(bind.statement), session.rules
        if not bind.portal and "" in session.portals:
            session.close_portal("")  # it is replaced even if the new statement fails, or needs no portal
        arguments = (
            statement.arguments(bind, rules) if work is None else await work.aside(statement.arguments, bind, rules)
        )
        if statement is not self._fresh:
            await statement.check_columns(session)
        if work or bind.portal or not await self._at_once(statement, arguments, bind.result_formats):
            portal = Portal(session, statement, arguments, bind.result_formats, len(body))
            session.open(bind.portal, portal)
            if session.block and statement.is_query and not self._is_executed_next(bind.portal):
                await commands.take_snapshot(portal)
            self._connection.out += wire.BOUND

    def _is_executed_next(self, name: str) -> bool:
        """Return whether the client has already asked for a portal's rows, so that nothing can happen in between."""
        following = self._connection.messages.data
        at = 1 + int.from_bytes(following[1:5]) if following[:1] == b"D" else 0
        return following[at : at + 1] == b"E" and following.startswith(name.encode() + b"\0", at + 5)

    async def _at_once(self, statement: Prepared, arguments: list[Any], formats: tuple[int, ...]) -> bool:
        """If a repeated statement is executed alone and its result is short, answer without a portal."""
        session, following = self.session, self._connection.messages.data
        if session.block and not statement.is_query:
            if not (following.startswith(_NEXT) and self._is_plain_write(statement)):
                return False
            describes = following[:1] == b"D"
            head = wire.BOUND + statement.shape((), formats, session.rules).description * describes
            if await self._insert_batch(statement, arguments, head, _NEXT[describes]):
                return True
            if is_done := await self._write(statement, arguments, head):
                del following[: len(_ALONE[describes]) - 1]
            return is_done
        if not following.startswith(_ALONE) or (repeated := statement.repeated(session, arguments)) is None:
            return False
        if session.backend.stopping or (values := repeated.template.values(arguments)) is None:
            return False
        session.last = statement
        shape = statement.shape(statement.columns or (), formats, session.rules)
        if not shape.columns:
            result = await repeated.run(session, values) or await session.run(
                repeated.statement(values), await session.new_work(), repeated.steps(values)
            )
        elif (found := await repeated.read(session, values)) is None:
            return False
        else:
            result = found
        rows, describes = list(result.rows), following[:1] == b"D"
        del following[: len(_ALONE[describes]) - 1]
        for notice in result.notices:
            session.tell(notice)
        tag = wire.complete(statement.tag.format(len(rows) if shape.columns else result.row_count))
        self._connection.out += wire.BOUND + shape.description * describes + shape.messages(rows) + tag
        return True

    async def _insert_batch(self, statement: Prepared, arguments: list[Any], head: bytes, execute: bytes) -> bool:
        """Insert a row together with those of the following messages, or return False."""
        session = self.session
        unread = self._connection.messages.data
        if self._single_rows:
            self._single_rows -= 1
            return False
        batch = (
            None if session.backend.stopping else insert_batches.gather(session, statement, arguments, unread, execute)
        )
        if batch is None:
            return False
        session.check_alive()
        session.last = statement
        self._fresh = None
        result = await inserts.attempt(session.execute, batch.request, batch.rows)
        if result is None:
            self._single_rows = batch.rows - 1
            return False
        del unread[: batch.end]
        self._connection.out += (
            head + wire.complete(statement.tag.format(result.row_count // batch.rows))
        ) * batch.rows
        return True

    def _is_plain_write(self, statement: Prepared) -> bool:
        return bool(self.session.block) and statement.is_planned and getattr(statement.node, "returning", None) == ()

    async def _write(self, statement: Prepared, arguments: Sequence[Any], head: bytes) -> bool:
        """Carry out a repeated write of a block without a portal, or return False. ``head`` begins the answer."""
        session = self.session
        repeated = statement.repeated(session, arguments)
        if repeated is None or session.backend.stopping or (values := repeated.template.values(arguments)) is None:
            return False
        session.last = statement
        self._fresh = None
        self._connection.out += head
        result = await repeated.run(session, values) or await session.run(
            repeated.statement(values), await session.short_work(), repeated.steps(values)
        )
        for notice in result.notices:
            session.tell(notice)
        self._connection.out += wire.complete(statement.tag.format(result.row_count))
        return True

    async def describe(self, body: bytes) -> None:
        session, connection, (is_portal, name) = self.session, self._connection, wire.read_target(body)
        if is_portal:
            portal = session.portal(name)
            portal.must_describe, following = True, connection.messages.data
            if portal.columns is None:
                if following[:1] == b"E" and following.startswith(body[1:], 5):
                    return
                portal.columns = await commands.columns_before(session, portal.statement)
            portal.describe()
            return
        if not name:
            await self._remove_padding()
        statement = session.statement(name)
        if statement is not self._fresh:
            await statement.check_columns(session)
        if not statement.is_planned or statement.columns is None:
            statement = statement.promising(await commands.columns_before(session, statement))
            session.keep(name, statement)
        connection.out += wire.parameter_types([sql.oid for sql in statement.parameters])
        connection.out += statement.shape(statement.columns or (), (), session.rules).description

    async def execute(self, body: bytes) -> None:
        session, (name, most), self._fresh = self.session, wire.read_execute(body), None
        portal = session.portal(name)
        if not session.block and self._connection.messages.data[:1] != b"S" and not await self._is_alone():
            session.block = "implicit"
        await commands.execute(portal, most or ALL)

    async def _is_alone(self) -> bool:
        """Return whether a Sync follows before any other statement. Only then can the executor commit this one at
        once, and repeat it after a conflict."""
        while not self._connection.messages.data:
            await self._connection.more()
        return next((kind for kind in self._connection.messages.ahead() if kind not in "HC"), "") == "S"

    async def close(self, body: bytes) -> None:
        is_portal, name = wire.read_target(body)
        if is_portal:
            self.session.close_portal(name)
        else:
            self.session.keep(name, None)
        self._connection.out += wire.CLOSED

    async def flush(self, _: bytes) -> None:
        self._connection.must_send = True

    async def call_function(self, _: bytes) -> None:
        raise errors.error(errors.NOT_SUPPORTED, "FunctionCall messages and large objects are not supported")


_HANDLERS: Final[dict[str, Callable[[Dialogue, bytes], Awaitable[None]]]] = {
    "Q": Dialogue.query, "P": Dialogue.parse, "B": Dialogue.bind, "D": Dialogue.describe, "E": Dialogue.execute,
    "C": Dialogue.close, "H": Dialogue.flush, "F": Dialogue.call_function,
}  # fmt: skip
