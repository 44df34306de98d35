"""Rename labels of an enum in the rows and the stored expressions of a table, which contain them as texts."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kvql import errors
from kvql.protocol.codec import decode_values
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql.values.enum_types import EnumType
from kvql.values.sql_types import named
from kvql_server.catalog.records import Field, Namespace
from kvql_server.engines.base import Entry
from kvql_server.request.feature_detection import messages_in
from kvql_server.sql import enum_uses
from kvql_server.sql.expressions import Scope, encoding
from kvql_server.sql.expressions.decoding import decoded, nodes_of
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.trees import Node
from kvql_server.statements.admin.tables import formulas, row_rewrites, views
from kvql_server.statements.admin.tables.schema import Schema

_COMPARISONS: Final = frozenset(
    {pb.OP_EQ, pb.OP_NE, pb.OP_LT, pb.OP_LE, pb.OP_GT, pb.OP_GE, pb.OP_DISTINCT, pb.OP_BETWEEN, pb.OP_IN, pb.OP_ANY}
)


def columns_with(record: Namespace, oid: int) -> list[Field]:
    """Return the columns of an enum and of its arrays."""
    return [one for one in record.fields if oid in enum_uses.of_types([one.type])]


def _labels_in(member: Any) -> Iterator[Any]:
    if type(member) is list:
        for item in member:
            yield from _labels_in(item)
    elif member is not None:
        yield member


async def lacking(changes: Schema, table: str, enum: EnumType) -> str | None:
    """Return a label that a row has and the enum lacks."""
    record = await changes.get(table)
    names = [one.name for one in columns_with(record, enum.oid)]
    known = set(enum.labels)
    async for page in changes.transaction.scan(table):
        for _, entry in page:
            await changes.call.work.turn()
            assert isinstance(entry.value, Json)
            row = entry.value.load()
            for label in _labels_in([row.get(name) for name in names]):
                if label not in known:
                    return str(label)
    return None


async def are_in_definition(changes: Schema, table: str, oid: int, labels: Iterable[str]) -> bool:
    """Return whether an expression of a table, or one of its views, may need one of these labels."""
    for label in labels:
        try:
            if await Renaming(oid, {label: f"{label}?"}).in_definition(changes, table) != await changes.get(table):
                return True
        except errors.Error as e:
            if e.sqlstate != errors.STILL_NEEDED:
                raise
            return True
    return False


class Renaming(NamedTuple):
    oid: int
    names: Mapping[str, str]
    """The new text of each label that changes."""

    @property
    def _title(self) -> str:
        return f'rename label "{next(iter(self.names))}"'

    async def in_rows(self, changes: Schema, table: str) -> bool:
        """Return whether any row has changed."""
        record = await changes.get(table)
        names = {one.name for one in columns_with(record, self.oid)}
        if record.view is not None or not names:
            return False

        def change(key: str, entry: Entry, members: row_rewrites.Members) -> row_rewrites.Members:
            for name in names & members.keys():
                members[name] = self.in_cell(members[name])
            return members

        key = record.primary_key if record.keyed else None
        return await row_rewrites.rewrite(
            changes, table, change, moves=key is not None and not names.isdisjoint(key.columns)
        )

    def in_cell(self, cell: msgspec.Raw) -> msgspec.Raw:
        member = msgspec.json.decode(cell)
        return cell if (new := self._member(member)) == member else row_rewrites.member(new)

    def _member(self, member: Any) -> Any:
        if type(member) is list:
            return [self._member(item) for item in member]
        return self.names.get(member, member) if type(member) is str else member

    def _constant(self, value: Any) -> Any:
        """Rename the label in a constant, which can be an array or the text of one."""
        if type(value) is Json:
            return Json.dump(self._member(value.load()))
        if type(value) is str and value not in self.names and value.startswith("{"):
            texts = types.of(named("text[]"))
            try:
                array = texts.cast(value)
            except errors.Error:
                return value
            return value if self._constant(array) == array else texts.format(self._constant(array))
        return self._member(value)

    async def in_definition(self, changes: Schema, table: str) -> Namespace:
        record = await changes.get(table)
        for name in (table, *record.readers):
            if (view := (await changes.get(name)).query) is not None and self._is_in_query(view.query):
                await views.check_none(changes, [name], self._title)
        return self.in_record(table, record)

    def in_record(self, table: str, record: Namespace) -> Namespace:
        scope = Scope(table, record.fields)
        fields = [replace(one, default=self._formula(one.default, scope, one.type)) for one in record.fields]
        record = replace(record, fields=tuple(fields))
        return enum_uses.with_formulas(record, lambda formula: self._formula(formula, scope))

    def _is_in_query(self, stored: str) -> bool:
        parts = messages_in(pb.Request.FromString(b64decode(stored)))
        constants = [decode_values(one.constants, intervals=True) for one in parts if type(one) is pb.Expression]
        return any(self._has_label(value) for values in constants for value in values)

    def _has_label(self, value: Any) -> bool:
        return type(value) in (str, Json) and self._constant(value) != value

    def _formula(self, stored: str, scope: Scope, result: str = "") -> str:
        """Return a stored expression with the new label. Raise 2BP01 for a constant whose type is not evident."""
        if not stored:
            return stored
        expression = decoded(stored)
        nodes = list(nodes_of(expression))
        if not any(self._has_label(node.value) for node in nodes):
            return stored
        if self.oid not in enum_uses.of_types([result, *[_type_of(node, scope) for node in nodes]]):
            return stored
        wanted = {id(nodes[-1]): result}
        for node in nodes:
            among = node.children if node.op in _COMPARISONS else [node]
            own = next(filter(None, [_type_of(one, scope) for one in among]), "")
            wanted |= {id(child): own for child in node.children}
        values = []
        for node in [one for one in nodes if one.op == pb.OP_CONSTANT]:
            if self._has_label(node.value) and not wanted[id(node)]:
                message = f"cannot {self._title} because an expression in table {scope.namespace} uses it"
                raise errors.error(
                    errors.STILL_NEEDED, message, hint="redefine the expression, casting the label to the enum type"
                )
            is_label = self.oid in enum_uses.of_types([wanted[id(node)]])
            values.append(self._constant(node.value) if is_label else node.value)
        return formulas.encoded(encoding.with_constants(expression, values))


def _type_of(node: Node, scope: Scope) -> str:
    """Return the type of a cast or a column, and an empty text for other nodes."""
    if node.op == pb.OP_COLUMN and (field := scope.find(node.parts).declared) is not None:
        return field.type
    return node.name if node.is_cast else ""
