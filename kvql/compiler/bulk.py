"""Send many writes in one message, which is much faster than one message for each (``docs/internals/adr/0003``).

A run is a series of writes that fit into one message: statements of the same kind, such as PUT, with the same time to
live and comment. Each write still succeeds or fails by itself. ``Run`` collects the statements of a script. ``RowRuns``
does so for ``executemany``, which executes one statement with many rows of parameters.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from decimal import Decimal
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeGuard, cast

from kvql import ast
from kvql.compiler.expressions import encode_constants
from kvql.compiler.operands import pair_value
from kvql.compiler.parameters import Given, Parameters, encodable, key_of
from kvql.compiler.statements import PairWrite, Prepared, compile_statement, pairs_of, write_request
from kvql.errors import Error
from kvql.node import found
from kvql.protocol.codec import JSON, TEXT
from kvql.protocol.fast_path_fields import Handled
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, check_decimal
from kvql.values.json_text import length_of

if TYPE_CHECKING:
    from kvql.protocol.object_columns import ObjectColumns

PAIRS_MAX: Final = 2000
"""The maximum number of pairs that are written with one message.

Larger messages are not faster, and they delay other clients: a GET takes 1.9 ms while the server writes 2,000 pairs,
and 5.6 ms while it writes 5,000.
"""
BYTES_MAX: Final = 1024 * 1024
_HANDLED: Final = Handled(
    Put="pairs ttl comment", Upsert="pairs ttl comment", UpdateKey="pair comment", Pair="key value"
)
"""A further clause must also be part of ``Run._form``, and ``merges`` must refuse a parameter in it."""


class Run:
    """Collects a run: a series of writes of the same kind, such as PUT, which the client sends in one message."""

    __slots__ = ("_bytes", "_form", "_keys", "_model", "_values", "sizes", "statements_max")

    def __init__(self, statements_max: int = PAIRS_MAX) -> None:
        self.statements_max = statements_max
        self._model: PairWrite | None = None
        self._form: object = None
        """The kind, the time to live and the comment of ``_model``, which all statements must share."""
        self._keys: list[str] = []
        self._values: list[Any] = []
        self.sizes: list[int] = []
        """The number of pairs of each statement."""
        self._bytes = 0

    def __len__(self) -> int:
        return len(self.sizes)

    def add(self, statement: ast.Statement) -> bool:
        """Add a statement to the message. Return False if it does not fit, and must be sent in another message.

        It does not fit if the message is full, or if it differs from the other statements in its kind, time to live or
        comment.
        """
        if not isinstance(statement, PairWrite) or not _HANDLED.covers(statement):
            return False
        pairs, form = pairs_of(statement), (type(statement), getattr(statement, "ttl", None), statement.comment)
        if form != self._form:
            if self.sizes:
                return False
            try:
                write_request(statement, [], [], Parameters())
            except Error:  # the time to live or the comment is invalid, or a parameter
                return False
            self._model, self._form = statement, form
        if self.sizes and (
            self._bytes > BYTES_MAX
            or len(self._keys) + len(pairs) > PAIRS_MAX
            or len(self.sizes) >= self.statements_max
        ):
            return False
        keys, values, size = [], [], self._bytes
        for pair in pairs:
            if not _HANDLED.covers(pair):
                return False
            key, value = pair.key, pair.value
            if type(key) is not ast.Literal or type(key.value) is not str or type(value) is not ast.Literal:
                return False
            if type(value.value) not in _MERGED and type(value.value) is not Json and not _is_exact(value.value):
                return False
            keys.append(key.value)
            values.append(value.value)
            size += 16 + 4 * (len(key.value) + length_of(value.value))
        if self.sizes and size > 2 * BYTES_MAX:  # the server would refuse the message, with all its statements
            return False
        self._keys += keys
        self._values += values
        self._bytes = size
        self.sizes.append(len(pairs))
        return True

    def take(self, kind: type[ast.Put] | type[ast.Upsert], keys: list[str], values: list[Any], start: int) -> int:
        """Add many PUT or UPSERT statements to the message. They are given as a list of keys and a list of values.

        Begin at the index ``start`` of the lists. Return the number of statements that were added. If the message is
        empty, at least one statement is added.
        """
        if not self.sizes:
            self._model, self._form = kind(()), (kind, None, None)
        elif self._form != (kind, None, None):
            return 0
        room = min(PAIRS_MAX - len(self._keys), self.statements_max - len(self.sizes))
        if room <= 0 or self._bytes > BYTES_MAX:
            return 0
        keys, values = keys[start : start + room], values[start : start + room]
        size = 16 * len(keys) + 4 * (sum(map(len, keys)) + sum([len(v) for v in values if type(v) is str]))
        if self._bytes + size > BYTES_MAX:
            taken = self._fitting(keys, values)
            del keys[taken:], values[taken:]
        else:
            self._bytes += size
        self._keys += keys
        self._values += values
        self.sizes += [1] * len(keys)
        return len(keys)

    def _fitting(self, keys: list[str], values: list[Any]) -> int:
        """Return how many of these pairs still fit into the message. Add their size to the size of the message."""
        for taken, (key, value) in enumerate(zip(keys, values, strict=True)):
            if self._bytes > BYTES_MAX:
                return taken
            self._bytes += 16 + 4 * (len(key) + (len(value) if type(value) is str else 0))
        return len(keys)

    def request(self) -> pb.Request:
        """Return the protobuf message that executes all collected statements."""
        assert self._model is not None
        request = write_request(self._model, self._keys, self._values, Parameters())
        if set(self.sizes) == {1}:
            request.write.each = True
        else:
            request.write.statement_sizes.extend(self.sizes)
        return request


_MERGED: Final = frozenset({str, int, bool, float, type(None), bytes})
_SIZED: Final = frozenset({str, bytes})


def _is_exact(number: object) -> bool:
    """Return whether a value is a decimal number that KVQL can store.

    It cannot store NaN or a number with more than 1,000 digits. The parser never makes these, but a program can.
    """
    try:
        return type(number) is Decimal and check_decimal(number) is number
    except Error:
        return False


def compiled_pairs(
    model: ast.Put | ast.Upsert | ast.Insert, keys: list[str] | None, values: Sequence[Any]
) -> ast.Statement:
    """Return one statement that writes many pairs, without a node of the syntax tree for each. ``model`` has its other
    clauses; an INSERT must have the columns key and value, or without ``keys`` only the value. Unless ``values`` is a
    list, it must be ``ObjectColumns``, and the store must understand these."""

    def request() -> pb.Request:
        listed = values if isinstance(values, list) else []
        if not isinstance(model, ast.Insert):
            assert keys is not None
            encodable("".join(keys), None)
            made = write_request(model, keys, listed, Parameters())
        else:
            made = compile_statement(model)
            made.insert.values.Clear()
            cells = listed if keys is None else [one for pair in zip(keys, listed, strict=False) for one in pair]
            encode_constants(cells if listed else keys or [], made.insert.values)
        if listed is not values:
            objects = cast("ObjectColumns", values)
            into = made.insert.values if made.HasField("insert") else made.write.values
            into.types = bytes([TEXT, JSON] if into.texts else [JSON]) * len(objects)
            objects.encode(into)
            made.has_built_json = objects.is_stored
        return made

    return cast(ast.Statement, Prepared(request))


# ── executemany ───────────────────────────────────────────────────────────────────────────────────────────────────


class Message(NamedTuple):
    """A request that executes one statement for several rows of parameters, as a part of ``executemany``.

    ``first`` is the index of the first of these rows, and ``size`` is the number of rows.
    """

    first: int
    size: int
    request: pb.Request
    merged: bool = True


def merges(statement: ast.Statement) -> TypeGuard[PairWrite]:
    """Return whether many executions of a statement can become one request, as those of ``PUT ? ?`` can."""
    if not isinstance(statement, PairWrite) or not all(map(_HANDLED.covers, (statement, *pairs_of(statement)))):
        return False
    clauses = getattr(statement, "ttl", None), statement.comment
    kinds = [(type(pair.key), type(pair.value)) for pair in pairs_of(statement)]
    return kinds == [(ast.Param, ast.Param)] and ast.Param not in map(type, clauses)


def chunks(rows: Iterable[Given], size: int) -> Iterator[list[Any]]:
    """Yield the rows in lists. If ``rows`` raises an exception, yield those before it first."""
    # a generator may fill the same list or dict again for its next row
    copies = (row.copy() if type(row) is list or type(row) is dict else row for row in rows)
    rest = iter(rows) if type(rows) in _ROWS else copies
    for first in rest:
        chunk = [first]
        try:
            chunk.extend(islice(rest, size - 1))
        except Exception:
            yield chunk
            raise
        yield chunk


class RowRuns:
    """Makes the requests for ``executemany``, which executes one statement with many rows of parameters.

    Iterate over this object to get the requests, in the order of the rows. For an invalid row, you get an error
    instead; its ``statement`` is the index of the row. If ``rows`` is a generator that raises an exception, you first
    get the requests for the rows before it.
    """

    def __init__(
        self, statement: ast.Statement, rows: Iterable[Given], compile_row: Callable[[Given], pb.Request] | None = None
    ) -> None:
        self._compile_row = compile_row or partial(compile_statement, statement)
        self._statement = statement
        self._rows = rows
        self._next = 0

    def __iter__(self) -> Iterator[Message | Error]:
        if merges(statement := self._statement):
            for chunk in chunks(self._rows, PAIRS_MAX):
                for outcome in _at_once(statement, chunk) or _row_by_row(statement, chunk):
                    yield self._numbered(outcome)
            return
        for index, row in enumerate(self._rows):
            try:
                request = self._compile_row(row)
            except Error as e:
                e.statement = index
                yield e
            else:
                yield Message(index, 1, request, merged=False)

    def _numbered(self, outcome: pb.Request | Error) -> Message | Error:
        first = self._next
        if isinstance(outcome, Error):
            outcome.statement, self._next = first, first + 1
            return outcome
        outcome.write.each = True
        self._next += len(outcome.write.keys)
        return Message(first, self._next - first, outcome)


def _at_once(statement: PairWrite, chunk: list[Any]) -> list[pb.Request] | None:
    """Return the requests for some rows of parameters, or None if the rows are unusual, and each must be checked."""
    key, value = (param.name for param in found(statement, ast.Param))
    if isinstance(key, str) or isinstance(value, str):
        return None
    if not set(map(type, chunk)) <= _ROWS or set(map(len, chunk)) != {max(key, value) + 1}:
        return None
    keys = [row[key] for row in chunk]
    values = [row[value] for row in chunk]
    kinds = set(map(type, values))
    if set(map(type, keys)) != {str} or not kinds <= _MERGED:
        return None
    size = 4 * sum(map(len, keys)) + 16 * len(keys)
    if kinds & _SIZED:
        lengths = [len(v) for v in values if type(v) in _SIZED]
        # a very large value would make its message much longer than the others: so check the size of each row
        if max(lengths) > BYTES_MAX // 16:
            return None
        size += 4 * sum(lengths)
    step = -(-len(chunk) // min(len(chunk), size // BYTES_MAX + 1))
    parts = [slice(at, at + step) for at in range(0, len(keys), step)]
    try:
        return [write_request(statement, keys[part], values[part], Parameters()) for part in parts]
    except (ValueError, Error):  # a key or a value is invalid, such as a text with a lone surrogate
        return None


def _row_by_row(statement: PairWrite, chunk: list[Any]) -> Iterator[pb.Request | Error]:
    [pair] = pairs_of(statement)
    keys, values, size = list[str](), list[Any](), 0
    for row in chunk:
        failed = None
        try:
            bound = Parameters.of(row)
            key, value = key_of(pair.key, bound), pair_value(pair.value, bound)
            bound.finish(statement.span)
        except Error as e:
            failed = e
        if keys and (failed or size > BYTES_MAX):
            yield write_request(statement, keys, values, Parameters())
            keys, values, size = [], [], 0
        if failed:
            yield failed
            continue
        keys.append(key)
        values.append(value)
        size += len(key) + (4 * length_of(value) or 64)
    if keys:
        yield write_request(statement, keys, values, Parameters())


_ROWS: Final = frozenset({tuple, list})
