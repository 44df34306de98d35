"""Keep the translations of small SELECTs, and use them again when the same statement comes with other constants.

To translate ``SELECT value WHERE key = ?`` to Python code takes ten times as long as to read the value. A kept plan has
neither constants of WHERE nor anything else that belongs to one execution. It is found by the rest of the statement and
the types of these constants (``Shape``). Whether it is also right for the constants themselves, the declared fields and
the types of the stored values is checked each time.

Each user has a share of the memory for plans, so that nobody can make the statements of others slow.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple, TypeAlias

from kvql.codec import decode_values
from kvql.errors import Error
from kvql.imports import lazy
from kvql.v1 import kvql_pb2 as pb
from kvql_server.access.catalog import Field
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction

with lazy():
    from kvql_server.expressions.reuse import Reusable, Translated

STEPS_MAX: Final = 100
_BYTES_MAX: Final = 8_192
"""The maximum size, in bytes, of a statement whose plan is kept, and of its constants."""
_PLANS_MAX: Final = 4
"""The maximum number of plans for one shape. They differ in constants or in the types of the stored values."""
_KEPT_RARELY: Final = 16
"""If a shape comes with ever new patterns, each needs a plan of its own. Then only every 16th is kept."""
_ENTRY_BYTES: Final = 500
SHARE_BYTES: Final = 2 * 1024 * 1024
"""The estimated memory, in bytes, that the plans of one user may take."""
TOTAL_BYTES: Final = 16 * SHARE_BYTES
"""The estimated memory, in bytes, that the plans of all users may take."""


_Key: TypeAlias = tuple[bytes, bytes, str, bool]


class Shape(NamedTuple):
    """A statement without those constants that may change, and these constants."""

    key: _Key
    """The statement, the types of the constants, the namespace, and whether the result gets a column with the time of
    expiry. For the value of a pair, the last part is whether the pair is new."""
    constants: Sequence[Any]


class Kept(NamedTuple):
    """The translation of a statement, for other constants."""

    other: Any
    """The ``Rows`` of a SELECT, or the targets of an UPDATE."""
    code: Reusable
    fields: Sequence[Field]
    kinds: frozenset[type] | None
    """The types of the values in the namespace, if the code is right only for these types."""
    places: dict[str, int]


def shape_of(call: Call, namespace: str) -> Shape | None:
    """Return the shape of a SELECT, or None if its plan cannot be kept."""
    command = call.request.select
    where = command.where
    if call.request.mode or command.history or command.HasField("as_of") or len(where.steps) > STEPS_MAX:
        return None
    constants = where.constants
    if constants.ByteSize() > _BYTES_MAX:
        return None
    try:
        values = decode_values(constants, intervals=True)
    except Error:
        return None
    # write the statement without the constants of WHERE and the numbers after LIMIT, and then put these back
    limit, offset = command.limit, command.offset
    if limit > 1:
        command.limit = 1
    if offset > 1:
        command.offset = 1
    if values:
        where.ClearField("constants")
    text = command.SerializeToString()
    if values:
        where.constants.CopyFrom(constants)
    if limit > 1:
        command.limit = limit
    if offset > 1:
        command.offset = offset
    if len(text) > _BYTES_MAX:
        return None
    return Shape((b"s" + text, constants.types, namespace, call.request.tell_expiry), values)


def shape_of_change(call: Call, namespace: str, command: pb.UpdateRowsCommand | pb.DeleteRowsCommand) -> Shape | None:
    """Return the shape of an UPDATE or DELETE, or None if its plan cannot be kept. The constants of SET may change,
    too."""
    if call.request.mode or command.returning or not command.HasField("where") or call.request.language:
        return None
    kind, assigned = (b"u", command.assignments) if isinstance(command, pb.UpdateRowsCommand) else (b"d", ())
    changing = [*[one.expression for one in assigned], command.where]
    given = [expression.constants for expression in changing]
    if sum([len(one.steps) for one in changing]) > STEPS_MAX or sum([one.ByteSize() for one in given]) > _BYTES_MAX:
        return None
    try:
        values = [value for constants in given for value in decode_values(constants, intervals=True)]
    except Error:
        return None
    # write the statement without the constants, and then put them back
    for expression in changing:
        expression.ClearField("constants")
    text = command.SerializeToString()
    for expression, constants in zip(changing, given, strict=True):
        expression.constants.CopyFrom(constants)
    types = b"\xff".join([constants.types for constants in given])
    return Shape((kind + text, types, namespace, call.request.tell_expiry), values) if len(text) <= _BYTES_MAX else None


def shape_of_value(expression: pb.Expression, namespace: str, *, is_new: bool) -> Shape | None:
    """Return the shape of the expression that gives one pair its value, or None if its plan cannot be kept."""
    if len(expression.steps) > STEPS_MAX or expression.ByteSize() > _BYTES_MAX:
        return None
    constants = expression.constants
    try:
        values = decode_values(constants, intervals=True)
    except Error:
        return None
    rest = pb.Expression()
    rest.CopyFrom(expression)
    rest.ClearField("constants")
    return Shape((b"v" + rest.SerializeToString(), constants.types, namespace, is_new), values)


class _Entry:
    """The plans for one shape, the newest first, and how often none of them was right."""

    __slots__ = ("misses", "plans", "size")

    def __init__(self, size: int) -> None:
        self.plans: list[Kept] = []
        self.misses = 0
        self.size = size


class _Share:
    """The plans of one user, in the order in which their statements came first, and their estimated memory."""

    __slots__ = ("entries", "size")

    def __init__(self) -> None:
        self.entries: dict[_Key, _Entry] = {}
        self.size = 0


class Plans:
    """The plans of all users."""

    def __init__(self) -> None:
        self._shares: dict[str, _Share] = {}
        self.size = 0
        """The estimated memory that all plans take, in bytes."""

    def find(
        self, call: Call, shape: Shape, now: int, fields: Sequence[Field], transaction: Transaction | None = None
    ) -> tuple[Any, Translated] | None:
        """Return the translation of a statement, if a plan for it is kept. ``fields`` are the declared fields of the
        namespace. Without a ``transaction``, only plans that are right for all types of values are found."""
        share = self._shares.get(call.principal.name)
        entry = None if share is None else share.entries.get(shape.key)
        for kept in () if entry is None else entry.plans:
            if kept.fields is not fields and kept.fields != fields:
                continue
            if kept.kinds is not None and (transaction is None or kept.kinds != transaction.kinds(shape.key[2])):
                continue
            translated = kept.code.again(shape.constants, now)
            if translated is not None:
                call.places = kept.places.copy()
                return kept.other, translated
        return None

    def keep(self, call: Call, shape: Shape, fields: Sequence[Field], translated: tuple[Any, Translated]) -> None:
        """Keep the translation of a statement that came for the second time, for other constants. If the user has too
        many plans, forget the oldest ones."""
        other, (builder, _, function) = translated
        share = self._shares.setdefault(call.principal.name, _Share())
        entry = share.entries.get(shape.key)
        if entry is None:
            entry = share.entries[shape.key] = _Entry(_ENTRY_BYTES + len(shape.key[0]))
            self._count(share, entry.size)
        entry.misses += 1
        often = entry.misses > 2 * _PLANS_MAX
        if builder.constants.is_reusable and entry.misses > 1 and not (often and entry.misses % _KEPT_RARELY):
            made = Kept(other, Reusable(builder, function), fields, builder.constants.kinds, dict(call.places))
            entry.plans.insert(0, made)
            dropped = entry.plans.pop().code.size if len(entry.plans) > _PLANS_MAX else 0
            entry.size += made.code.size - dropped
            self._count(share, made.code.size - dropped)
        while share.size > SHARE_BYTES:
            self._count(share, -share.entries.pop(next(iter(share.entries))).size)
        while self.size > TOTAL_BYTES:
            self.size -= self._shares.pop(next(iter(self._shares))).size

    def _count(self, share: _Share, size: int) -> None:
        share.size += size
        self.size += size
