"""Make column names case-insensitive when the shell has opened a data file, as they are for a file after FROM.

The file's rows are documents, whose field names are case-sensitive. Each request is therefore rewritten to use the
file's own spelling. An explicit path such as ``value.city`` always means exactly that field.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, Final

from kvql.language.names import CLOCKS, RESERVED, VALUE, part
from kvql.v1 import kvql_pb2 as pb

_OF_WRITES: Final = ("old", "new", "excluded")
_OF_NUMBERS: Final = frozenset({
    "sum", "avg", "min", "max", "median", "stddev", "stddev_pop", "stddev_samp", "variance", "var_pop", "var_samp",
    "abs", "round", "floor", "ceil", "sqrt",
})  # fmt: skip
"""Functions that make no sense for a whole row. As their argument, ``value`` can only mean a column with that name."""
_JOINS: Final = (pb.Source.INNER, pb.Source.LEFT, pb.Source.RIGHT, pb.Source.FULL)
_WITH_TABLES: Final = (
    pb.SelectCommand, pb.Join, pb.UpdateRowsCommand, pb.DeleteRowsCommand, pb.InsertCommand, pb.MergeCommand,
)  # fmt: skip


def messages(message: Any) -> Iterator[Any]:
    """Yield a message and all messages inside it."""
    yield message
    for field, value in message.ListFields():
        if field.message_type is not None and field.name not in ("steps", "values", "constants"):
            for one in value if field.is_repeated else [value]:
                yield from messages(one)


class Spelling:
    """The columns of the file that is read as ``namespace``."""

    def __init__(self, namespace: str, columns: Sequence[str]) -> None:
        self._namespace = namespace
        self._has_value_column = VALUE in columns and len(columns) > 1
        counts = Counter(map(str.lower, columns))
        self._columns = {
            name.lower(): name
            for name in columns
            if counts[name.lower()] == 1 and name.lower() not in RESERVED and name.lower() not in CLOCKS
        }

    def applied(self, request: pb.Request) -> pb.Request:
        """Return a request with the file's spelling. Beside another source, a name needs that of the file before it."""
        request = pb.Request.FromString(request.SerializeToString())
        parts = list(messages(request))
        tables = [table for one in parts if (table := _table_of(one, request.namespace))]
        own = {alias or name for name, alias in tables if name == self._namespace}
        others = {alias or name for name, alias in tables if name != self._namespace}
        if not own:
            return request
        qualifiers = own - others if others else own.union(_OF_WRITES)
        # an alias of the result may hide a field, so only its own expression is sure to mean the column
        aliases = [one for one in parts if isinstance(one, pb.Projection) and one.aliased]
        hiding = {one.name.lower() for one in aliases if not self._mentions(one.expression, one.name)}
        if request.queries:  # a subquery may return a column of its own that is called value
            hiding.add(VALUE)
        for one in parts:
            if isinstance(one, pb.Expression):
                self._respell(one, qualifiers, None if others else hiding)
            elif isinstance(one, pb.Source) and one.kind in _JOINS and not others:  # the columns of USING
                one.columns[:] = [self._columns.get(name.lower(), name) for name in one.columns]
            elif isinstance(one, pb.Assignment) and _target_of(request) == self._namespace:
                one.path[:] = self._path(one.path, own, set())
        return request

    def _mentions(self, expression: pb.Expression, name: str) -> bool:
        return name.lower() in map(str.lower, expression.names)

    def _respell(self, expression: pb.Expression, qualifiers: set[str], hiding: set[str] | None) -> None:
        for at, step in enumerate(expression.steps):
            if step.op == pb.OP_COLUMN:
                written = expression.names[step.argument : step.argument + step.arity]
                path = self._path(written, qualifiers, hiding)
                is_value = self._has_value_column and path == [VALUE] and hiding is not None and VALUE not in hiding
                if is_value and _is_number_argument(expression, at):
                    path = [VALUE, VALUE]
                    step.arity = len(path)
                if path != written:
                    step.argument = len(expression.names)  # other steps may share the old names
                    expression.names.extend(path)

    def _path(self, written: Sequence[str], qualifiers: set[str], hiding: set[str] | None) -> list[str]:
        """``hiding`` has the names that stay without a qualifier. None stands for all."""
        path = list(written)
        at = int(len(path) > 1 and path[0] in qualifiers)
        if path and (at or (hiding is not None and path[0].lower() not in hiding)):
            column = self._columns.get(path[at].lower())
            path[at] = path[at] if column is None else part(column)
        return path


def _is_number_argument(expression: pb.Expression, at: int) -> bool:
    """Return whether a step is the only argument of one of the functions in ``_OF_NUMBERS``."""
    calls = [step for step in expression.steps[at + 1 : at + 2] if step.op == pb.OP_CALL and step.arity == 1]
    return any(expression.names[call.argument].lower() in _OF_NUMBERS for call in calls)


def _target_of(request: pb.Request) -> str:
    command = getattr(request, request.WhichOneof("command") or "", None)
    return getattr(command, "namespace", "") or request.namespace


def _table_of(message: Any, in_use: str) -> tuple[str, str] | None:
    """Return the name and the alias of the source that a part of a request reads. Only a namespace has a name."""
    if isinstance(message, pb.Source):
        if message.kind in (pb.Source.NAMESPACE, pb.Source.HISTORY, pb.Source.MEMBERS):
            return message.name, message.alias
        return None  # the columns of the other sources match in any case
    if isinstance(message, pb.SelectCommand) and not (message.namespace or message.from_session):
        return None
    if isinstance(message, pb.PurgeRowsCommand):
        return message.namespace or in_use, ""
    return (message.namespace or in_use, message.alias) if isinstance(message, _WITH_TABLES) else None
