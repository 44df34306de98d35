"""Carry out COPY from and to the client. All rows that a client sends are inserted by one statement."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing, suppress
from itertools import cycle
from typing import Any, Final

from kvql import ast, errors
from kvql.errors import Error
from kvql.language.names import part
from kvql.protocol.codec import decode_values, encode_values
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.executor import Steps
from kvql_server.executor.handlers import function_of
from kvql_server.frontends.postgres import values, wire
from kvql_server.frontends.postgres.copy_columns import Piece, Speller
from kvql_server.frontends.postgres.copy_filter import RowFilter
from kvql_server.frontends.postgres.copy_formats import BINARY_END, BINARY_HEAD, Format, Rows
from kvql_server.frontends.postgres.portals import ALL, Portal
from kvql_server.frontends.postgres.prepared import Prepared, computed, table
from kvql_server.frontends.postgres.rows import Row
from kvql_server.frontends.postgres.session import Session
from kvql_server.frontends.shared.text_statements import TextStatement
from kvql_server.request.context import Call
from kvql_server.statements.write.inserts.insert_rows import source_of
from kvql_server.system.user_limits import Held
from kvql_server.transaction import Transaction

_PIECE_BYTES: Final = 128 * 1024
"""The size of the data that is converted at a time."""


async def copy(portal: Portal, node: ast.CopyStream) -> str:
    session, names = portal.session, node.columns
    portal.describe()
    if node.query is None and not names:
        record = await table(session, node.table)
        names = tuple([field.name for field in record.fields if not field.generated]) or ("key", "value")
    target, columns = ast.Name(node.table), tuple([ast.Column((part(name),)) for name in names])
    if not node.is_from:
        query = node.query or ast.Select(tuple(map(ast.Item, columns)), source=ast.Source(target))
        with closing(await portal.inner(query)) as source:
            return f"COPY {await _send(source, dict(node.options))}"
    insert = ast.Insert(target, columns, (tuple(map(ast.Param, range(len(names)))),))
    statement = await Prepared("", insert, [None] * len(names)).described(session)
    with closing(_Load(session, statement, Format(dict(node.options), names))) as load:
        wanted = None if node.where is None else await RowFilter.of(portal, node, names, statement.parameters)
        if wanted is None:
            await load.prepare(node.table)
        await load.receive()
        if wanted is not None:
            await load.keep_only(wanted)
        return f"COPY {await load.insert()}"


async def _send(source: Portal, options: dict[str, Any]) -> int:
    connection = source.session.connection
    if source.columns is None and not source.statement.is_planned:
        await source.start()
    if not source.columns:
        raise errors.error(errors.NOT_SUPPORTED, "COPY query must have a RETURNING clause")
    form = Format(options, [one.name for one in source.columns])
    source.formats = (form.is_binary,)
    if source.result is None:
        await source.start()
    shape, head = source.shape, BINARY_HEAD

    def encode(rows: Sequence[Row]) -> bytes:
        nonlocal head
        if not form.is_binary:
            return form.messages(shape.cells(rows))
        first, head = head + shape.messages(rows[:1])[5:], b""  # clients expect the head with the first row
        return wire.message(b"d", first) + shape.messages(rows[1:], b"d")

    connection.out += wire.copy_begins(b"H", len(form.names), form.is_binary)
    if form.has_header:
        connection.out += form.messages([[name.encode()] for name in form.names], is_header=True)
    while not source.is_past_end:
        await connection.send()
        await source.send(ALL, encode)
    connection.out += wire.message(b"d", head + BINARY_END) * form.is_binary + wire.COPY_DONE
    return source.position


class _Load:
    """The rows of one COPY FROM, in pieces. Each is converted for its table already, or has the encoded values of an
    INSERT."""

    def __init__(self, session: Session, statement: Prepared, form: Format) -> None:
        self._session, self._format, self._rows = session, form, Rows(form)
        self._types = statement.parameters
        self._decoders = [values.decoder(sql, form.is_binary, session.rules) for sql in statement.parameters]
        self._request = statement.compiled(session, [None] * len(form.names)).request
        self._request.insert.ClearField("values")
        self._request.insert.overriding = "SYSTEM"
        self._speller: Speller | None = None
        self._pieces: list[Piece | bytes] = []
        self._bytes = 0
        self._lines_done = int(form.has_header)
        self._held = Held(session.account)

    async def prepare(self, name: str) -> None:
        """Let the cells be converted for the columns of a table as they arrive, if that is possible."""
        with suppress(Error):  # the INSERT reports it
            record = await table(self._session, name)
            self._speller = Speller.of(self._request, record, self._types, self._decoders, self._format.is_binary)

    async def receive(self) -> None:
        session, connection, rows = self._session, self._session.connection, self._rows
        work, limits, due, kind = await session.new_work(), session.backend.settings, _PIECE_BYTES, ""
        work.forever()
        connection.out += wire.copy_begins(b"G", len(self._decoders), self._format.is_binary)
        await connection.send()
        while kind != "c":
            await work.turn()
            if (message := connection.messages.take()) is None:
                await connection.more()
                continue
            kind, body = message
            if kind == "f":
                raise errors.error(errors.CANCELLED, f"COPY from stdin failed: {wire.read_text(body)}")
            if kind not in "dcHS":
                raise wire.violation(f"unexpected message type {kind} during COPY from stdin")
            rows.data += body
            if len(rows.data) >= due or kind == "c":
                is_large = self._bytes > self._held.left // 4
                self._keep(await computed(work, len(rows.data), self._converted, kind == "c", is_large))
                due = _PIECE_BYTES + 2 * len(rows.data)
                if len(rows.data) > limits.message_bytes_max:
                    raise errors.error(
                        wire.TOO_LARGE, f"COPY row is too large (the limit is {limits.message_bytes_max:,} bytes)"
                    )

    def _keep(self, piece: Piece | bytes) -> None:
        size = len(piece.text if isinstance(piece, Piece) else piece)
        self._pieces.append(piece)
        self._bytes += size
        self._held.take(size)

    def _converted(self, is_last: bool, compresses: bool) -> Piece | bytes:
        cells = self._rows.take_many()
        try:
            for row in self._rows.take(is_last=is_last):
                cells += row
        except Error as e:
            self._values(cells)  # an error in an earlier line comes first
            self._note_line(e, self._rows.line)
            raise
        if not cells:
            return b""
        piece: Piece | bytes | None = self._speller.piece(cells) if self._speller else None
        if not isinstance(piece, Piece):
            piece = bytes(encode_values(self._values(cells)).SerializeToString())
        elif compresses:
            piece = piece.compressed()
        self._lines_done = self._rows.line
        return piece

    def _values(self, cells: list[bytes | None]) -> list[Any]:
        """Decode the cells of the rows after the last piece. An error names the first wrong line."""
        width = len(self._types)
        with suppress(Error):
            if not self._format.is_binary:
                return self._by_columns(cells)
        found: list[Any] = []
        try:
            for decode, cell in zip(cycle(self._decoders), cells):
                found.append(None if cell is None else decode(cell))
        except Error as e:
            self._note_line(e, self._lines_done + len(found) // width + 1)
            raise
        return found

    def _note_line(self, error: Error, line: int) -> None:
        error.add_note(f"COPY {self._request.insert.namespace}, line {line}")

    def _by_columns(self, cells: list[bytes | None]) -> list[Any]:
        found: list[Any] = [None] * len(cells)
        width = len(self._types)
        for at, sql in enumerate(self._types):
            found[at::width] = values.parse_column(sql, self._session.rules, cells[at::width])
        return found

    async def keep_only(self, wanted: RowFilter) -> None:
        for at, piece in enumerate(self._pieces):
            assert isinstance(piece, bytes)
            kept = await wanted.passing(decode_values(pb.Values.FromString(piece), intervals=True))
            self._pieces[at] = encode_values(kept).SerializeToString() if kept else b""

    async def insert(self) -> int:
        one, work = TextStatement(None, self._request, None), await self._session.new_work()
        return (await self._session.run(one, work, Steps(self._insert))).row_count

    async def _insert(self, transaction: Transaction, call: Call) -> Result:
        count = 0
        insert: Callable[..., Awaitable[Result]] = function_of("insert")
        converted = [piece for piece in self._pieces if isinstance(piece, Piece)]
        if not transaction.writes.is_spilled:
            transaction.writes.foresee(sum([piece.rows for piece in converted]), self._bytes)
        for piece in self._pieces:
            if not piece:
                continue
            request = pb.Request()
            request.CopyFrom(call.request)
            if isinstance(piece, Piece):
                # the history shows whether there was more than one row, but no values
                encode_values([None] * len(piece.fields) * min(piece.rows, 2), request.insert.values)
            else:
                request.insert.values.ParseFromString(piece)
            if not self._session.has_own_limit:
                call.work.renew(self._session.limit_s)
            await call.work.turn()
            own = call.nested(request)
            source = piece.source if isinstance(piece, Piece) else source_of
            count += (await insert(transaction, own, source=source)).row_count
        return Result(row_count=count)

    def close(self) -> None:
        self._pieces.clear()
        self._held.free()
