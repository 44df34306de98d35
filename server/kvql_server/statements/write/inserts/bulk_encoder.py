"""Encode many new rows at once, a column at a time.

Every bulk insert uses this encoder: IMPORT, COPY, INSERT … SELECT, and an INSERT with many rows, as ``executemany``
sends it. ``Admission`` converts each column to the texts that the rows store. The encoder then joins these to the JSON
of each row, and computes the keys. The transaction gets both the rows and the columns, so nothing parses them again.

The encoder reports no errors. If a row is wrong or unusual, it returns None, and the caller converts the rows one by
one, which finds the first error and its position. It reads nothing from the store, so any thread may run it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, repeat
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

from kvql.errors import Error
from kvql.protocol.object_columns import ObjectColumns
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.catalog.records import Constraint
from kvql_server.engines.json_field_columns import member_columns
from kvql_server.request.context import Call
from kvql_server.request.running_request import PIECE_ROWS
from kvql_server.statements.keys import many
from kvql_server.statements.write.pair_validation import Admission
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.sql.expressions.library.environment import Rules

Proposed: TypeAlias = tuple[str | None, Any, int | None, bool]
"""A row of an INSERT: its key (or None), its value, its expiry time, and whether the statement itself sets this expiry
time."""

T = TypeVar("T")

_SERVED_KEYS: Final = 2048
"""The number of keys that a server looks for in one time slice."""
_INLINE_BYTES: Final = 65_536


class EncodedRows(Sequence[Proposed]):
    """Rows that the namespace accepts, without an object for each. ``keys`` is None if they are still to be generated.

    Code that needs single rows can use this as a list of them.
    """

    def __init__(self, keys: Sequence[str] | None, values: ObjectColumns) -> None:
        self.keys = keys
        self.values = values

    def __len__(self) -> int:
        return len(self.values)

    def __getitem__(self, at: Any) -> Any:
        if isinstance(at, slice):
            return list(_proposed(self.keys and self.keys[at], self.values[at]))
        return self.keys and self.keys[at], self.values[at], None, False

    def __iter__(self) -> Iterator[Proposed]:
        return _proposed(self.keys, self.values)


def _proposed(keys: Sequence[str] | None, values: Sequence[Any]) -> Iterator[Proposed]:
    return zip(keys or repeat(None), values, repeat(None), repeat(False))


def joined(pages: Sequence[Sequence[Proposed]]) -> Sequence[Proposed]:
    """Concatenate the rows of one statement. They stay encoded if they all have the same columns."""
    if len(pages) == 1:
        return pages[0]
    encoded = [page for page in pages if isinstance(page, EncodedRows)]
    values = ObjectColumns.joined([page.values for page in encoded]) if len(encoded) == len(pages) else None
    if values is None:
        return list(chain.from_iterable(pages))
    return EncodedRows(list(chain.from_iterable([page.keys or () for page in encoded])) or None, values)


class Encoder:
    """Encodes the rows of one statement. ``now`` is the time for defaults.

    With a ``primary_key``, the encoder computes the keys, and any that the caller passes must be the same.
    """

    def __init__(self, admission: Admission, now: int, primary_key: Constraint | None = None) -> None:
        self._admission = admission
        self._now = now
        self._primary_key = primary_key

    def of_values(
        self, columns: Mapping[str, Sequence[Any]], count: int, keys: Sequence[Any] | None, rules: Rules
    ) -> Sequence[Proposed] | None:
        """Encode rows that are given as a list of SQL values for each declared field. Instead of a list, COPY passes
        the ``bytes`` of a column that it has converted already."""
        try:
            return self._rows(self._admission.value_columns(columns, rules), count, keys)
        except Error:
            return None

    def of_objects(self, objects: Sequence[Any], keys: Sequence[Any] | None) -> Sequence[Proposed] | None:
        """Encode rows that are given as whole JSON objects. Unless these are columns, the namespace must have declared
        fields."""
        columns = objects if isinstance(objects, ObjectColumns) else self._columns_of(objects)
        if columns is None:
            return None
        try:
            return self._rows(self._admission.json_columns(columns), len(columns), keys)
        except Error:
            return None

    def _columns_of(self, values: Sequence[Any]) -> ObjectColumns | None:
        """Take valid JSON objects apart. Return None unless they all have the same members, and all are declared."""
        names = tuple([field.name for field in self._admission.fields])
        found = member_columns(names, values, raw=True, only=True)
        present = {name: cells for name, cells in zip(names, found or (), strict=False) if any(cells)}
        if not present or any(None in cells for cells in present.values()):
            return None
        return ObjectColumns(present, [[b"\n".join(cells) + b"\n" for cells in present.values()]], is_stored=True)

    def _rows(self, members: dict[str, bytes], count: int, keys: Sequence[Any] | None) -> Sequence[Proposed] | None:
        admission = self._admission
        if keys is not None and not (set(map(type, keys)) == {str} and admission.rule.admits(keys)):
            return None
        members = admission.with_defaults(members, count, self._now)
        if not members:
            return None
        if self._primary_key is not None:
            from kvql_server.statements.constraints.columns import keys_from

            computed = keys_from(members, self._primary_key.columns)
            if computed is None or (keys is not None and list(keys) != computed):
                return None
            keys = computed
        objects = ObjectColumns(members, [list(members.values())], is_stored=True)
        values: Sequence[Any] = objects
        if admission.complete is not None:
            completed = list(map(admission.complete, objects))
            if any(field.generated for field in admission.fields):  # otherwise it has only checked them
                values = completed
        admission.check_values(values)
        return EncodedRows(keys, objects) if values is objects else list(_proposed(keys, values))


async def aside(call: Call, objects: ObjectColumns, function: Callable[..., T], *arguments: Any) -> T:
    """Call a function that processes some objects. If they are many or large, a server does this in a thread."""
    await call.work.turn()
    is_long = len(objects) > PIECE_ROWS or objects.text_bytes > _INLINE_BYTES
    return await call.work.aside(function, *arguments) if is_long else function(*arguments)


async def received(call: Call, values: pb.Values, count: int) -> ObjectColumns:
    """Return the objects that a request has as columns. Their members aren't validated yet."""
    objects = await many(call, count, partial(ObjectColumns.decode, values, count, trusted=call.trusts_json))
    call.work.check_room(objects.text_bytes)
    return objects


async def validated(call: Call, objects: ObjectColumns) -> Sequence[Json]:
    """Return some objects in the stored form, as columns if possible. Raise an error for invalid JSON."""

    def validate() -> Sequence[Json]:
        stored = objects.normalized()
        return stored if stored is not None and stored.texts else list(Json.parse_many(objects.texts))

    return await aside(call, objects, validate)


async def are_new(transaction: Transaction, call: Call, namespace: str, keys: Sequence[str]) -> bool:
    """Return whether some keys are distinct, and none of them exists."""
    reading = transaction.reading
    seen: set[str] = set()
    size = _SERVED_KEYS if call.work.yields else len(keys)
    for start in range(0, len(keys), size):
        await call.work.turn()
        seen.update(some := keys[start : start + size])
        # an ordinary commit needs each key in the cache, where only ``get_many`` puts it on a server
        is_bulk = transaction.writes.is_load or transaction.writes.is_spilled
        if reading.lacks(namespace, some) or (is_bulk and await reading.files_lack(namespace, some)):
            continue
        async for piece in call.work.pieces(list(some), PIECE_ROWS if call.work.yields else _SERVED_KEYS):
            if any(await transaction.get_many(namespace, piece)):
                return False
    return len(seen) == len(keys)
