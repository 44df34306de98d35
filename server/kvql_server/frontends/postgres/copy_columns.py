"""Convert the cells of COPY to the JSON texts that rows store, a column at a time, for ``write.inserts.bulk_encoder``.

Cells are converted while they arrive, before the statement has a transaction. ``Speller`` accepts only pieces whose
cells all fit their columns. Other pieces become the values of an ordinary INSERT, which reports the error.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from typing import Any, Final, NamedTuple

from kvql.errors import Error
from kvql.protocol.object_columns import ObjectColumns
from kvql.v1 import kvql_pb2 as pb
from kvql.values.sql_types import SqlType, named
from kvql_server.catalog.records import Field, Namespace
from kvql_server.request.context import Call
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.assigning import assigned_all
from kvql_server.sql.expressions.library.environment import rules_of
from kvql_server.sql.expressions.postgres.assignments import for_any_constant
from kvql_server.statements.constraints.declared import member_text
from kvql_server.statements.write.inserts.insert_rows import Columns, Converter, Source, Values, named_fields, values_of
from kvql_server.transaction import Transaction

_AFTER_COLUMN: Final = b"\t"
"""The JSON text of a member never contains this character."""


class Piece(NamedTuple):
    """Some rows, as the members of the columns ``fields``."""

    fields: Sequence[Field]
    rows: int
    text: bytes
    is_compressed: bool = False

    def compressed(self) -> Piece:
        return self._replace(text=zlib.compress(self.text, 1), is_compressed=True)

    async def source(self, transaction: Transaction, call: Call, namespace: str, record: Namespace) -> Source:
        """Take the place of ``insert_rows.source_of``."""
        text = await call.work.aside(zlib.decompress, self.text) if self.is_compressed else self.text
        objects = ObjectColumns([field.name for field in self.fields], [text.split(_AFTER_COLUMN)], is_stored=True)
        if named_fields(call.request, record) == self.fields:
            convert = Converter(transaction, call, namespace, record, len(self.fields))
            return Columns(self.rows, partial(convert.members, transaction, call, objects))
        # the table was altered while the rows arrived
        columns = await call.work.aside(values_of, self.fields, objects)
        return Values(transaction, call, namespace, record, list(chain.from_iterable(zip(*columns, strict=True))))


class Speller:
    """Converts cells for the columns of one COPY. Any thread may use it."""

    def __init__(
        self, request: pb.Request, fields: Sequence[Field], decoders: Sequence[Callable[[bytes], Any]], is_binary: bool
    ) -> None:
        self._rules = rules_of(request)
        self._fields = fields
        self._decoders = decoders
        self._is_binary = is_binary

    @classmethod
    def of(
        cls,
        request: pb.Request,
        record: Namespace,
        given: Sequence[SqlType],
        decoders: Sequence[Callable[[bytes], Any]],
        is_binary: bool,
    ) -> Speller | None:
        """Return None unless the INSERT names only plain columns, and its ``decoders`` read values of their types."""
        fields = named_fields(request, record)
        if fields is None or [named(field.type).oid for field in fields] != [sql.oid for sql in given]:
            return None
        return cls(request, fields, decoders, is_binary)

    def piece(self, cells: Sequence[bytes | None]) -> Piece | None:
        """Convert the cells of whole rows. Return None if one is wrong."""
        width = len(self._fields)
        try:
            columns = [b"\n".join(self._column(at, cells[at::width])) + b"\n" for at in range(width)]
        except Error:
            return None
        return Piece(self._fields, len(cells) // width, _AFTER_COLUMN.join(columns))

    def _column(self, at: int, cells: Sequence[Any]) -> Sequence[bytes]:
        field = self._fields[at]
        present = cells if all(cells) else [cell for cell in cells if cell is not None]
        has_nulls = len(present) < len(cells)
        if not present or (field.not_null and has_nulls):
            return self._one_by_one(at, cells)
        record = types.of(named(field.type, field.arguments), self._rules)
        forms = record.text_forms(present) if self._is_binary else present
        texts = None if forms is None else record.member_texts(forms)
        if texts is None:
            return self._one_by_one(at, cells)
        if not has_nulls:
            return texts
        rest = iter(texts)
        return [b"null" if cell is None else next(rest) for cell in cells]

    def _one_by_one(self, at: int, cells: Sequence[bytes | None]) -> list[bytes]:
        """Take the steps of an INSERT, once for each different cell."""
        field = self._fields[at]
        decode = self._decoders[at]
        distinct = dict.fromkeys(cells)
        # no decoder returns a word such as 'now', so the time of the statement does not matter
        values = [
            None if cell is None else for_any_constant(field.type, self._rules, decode(cell), 0) for cell in distinct
        ]
        members = assigned_all(field, values, self._rules)
        texts = dict(zip(distinct, map(str.encode, map(member_text, members)), strict=True))
        return list(map(texts.__getitem__, cells))
