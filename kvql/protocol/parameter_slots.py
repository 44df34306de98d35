"""Find the parameter slots (*holes*) of a request: the keys, constants, limits and TTLs that differ from call to call.

The client fills the holes of a finished request instead of compiling a text again. The server prepares one function for
all requests that differ only in their holes. Both number the holes in the order in which ``places`` finds them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache, partial
from operator import attrgetter
from typing import Any, Final

from kvql import errors
from kvql.protocol.codec import EXPRESSION, JSON, decode_values, encode_values
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql.values.json_text import JSON_NULL

PREPARED_MAX: Final = 256
"""The number of statements that one session can prepare."""
PREPARED_BYTES_MAX: Final = 4096
PARAMETER_BYTES_MAX: Final = 65_536
NUMBERS: Final = frozenset({"limit", "offset", "ttl_ms", "lease_ms", "job_wait_ms"})
_HOLES: Final = NUMBERS | {"keys", "key", "values"}
_SLOTS_MAX: Final = 32
"""Finding the slots takes quadratic time, so longer lists are always encoded again."""
_FIXED: Final = frozenset({"steps", "target"})
_KINDS: Final = bytes([code if code == EXPRESSION else 0 for code in range(256)])


class Place(NamedTuple):
    """A field with holes. ``path`` has the names and indexes that lead from the request to ``message``."""

    message: Any
    name: str
    path: tuple[str | int, ...]

    def read(self) -> list[Any]:
        """Return the values of the holes. Among the ``values`` of a write, an expression stands for itself."""
        held = getattr(self.message, self.name)
        if self.name in ("constants", "values"):
            return decode_values(held, expressions=self.name == "values", intervals=True)
        return list(held) if self.name == "keys" else [held]

    def name_of(self, index: int) -> str:
        """Return the name of a hole in ``pb.Request.placeholders``."""
        return ".".join(map(str, (*self.path, self.name, index)))

    def write(self, values: Sequence[Any], copy: pb.Request | None = None) -> None:
        """Replace the values of the holes, or those at the same place in a ``copy`` of the request. Leave the
        expressions among them as they are."""
        message = self.message if copy is None else _follow(self.path, copy)
        held = getattr(message, self.name)
        if self.name == "keys":
            held[:] = values
        elif self.name not in ("constants", "values"):
            setattr(message, self.name, values[0])
        elif not held.expressions:
            held.Clear()
            encode_values(values, held)
        else:
            _clear(held)
            made = encode_values(values)
            made.ClearField("expressions")
            held.MergeFrom(made)

    def blank(self) -> None:
        """Remove the values of the holes. Their number stays, and so do the types of constants."""
        held = getattr(self.message, self.name)
        if isinstance(held, pb.Values):
            types = held.types
            _clear(held)
            held.types = types if self.name == "constants" else types.translate(_KINDS)
        elif self.name == "keys":
            held[:] = [""] * len(held)
        elif isinstance(held, str):
            setattr(self.message, self.name, "?")  # a request with an empty key lacks this hole, so it must differ
        elif type(held) is int:
            setattr(self.message, self.name, 1)


def _follow(path: Sequence[str | int], part: Any) -> Any:
    for step in path:
        part = part[step] if isinstance(step, int) else getattr(part, step)
    return part


class _Slot(NamedTuple):
    """Where a request stores a string or an integer: at ``offset`` in the repeated ``field`` of a nested message."""

    kind: type
    message_of: Callable[[pb.Request], Any]
    field: str
    offset: int
    position: int
    """The index among the values of all types."""


def _slot(place: Place, values: list[Any], at: int) -> _Slot | None:
    """Return the slot of a key, or of a constant that is a string or an integer. Return None for any other hole."""
    kind = type(values[at])
    if place.name == "keys":
        return _Slot(kind, _getter(place.path), "keys", at, at)
    if place.name not in ("constants", "values") or kind not in (str, int):
        return None
    field = "texts" if kind is str else "integers"
    offset = len(getattr(encode_values(values[:at]), field))
    return _Slot(kind, _getter((*place.path, place.name)), field, offset, at)


def _getter(path: Sequence[str | int]) -> Callable[[pb.Request], Any]:
    has_index = int in map(type, path)
    return partial(_follow, path) if has_index else attrgetter(".".join(map(str, path)))


class Binder:
    """Puts parameters into the chosen holes of a request, or of its copies."""

    def __init__(self) -> None:
        self.names: list[str] = []
        self.numbers: list[int] = []
        """The positions of the chosen holes among all holes."""
        self._values: list[Any] = []
        self._places: list[tuple[Place, list[Any], list[int]]] = []
        self._slots: list[_Slot | None] = []
        self._typed: list[tuple[int, type]] = []
        """The parameters that are keys or numbers, each with the type that it needs."""

    @classmethod
    def by_names(cls, request: pb.Request, names: Sequence[str]) -> Binder:
        """Choose holes by their names. Raise error 22023 unless the request has all of them, in this order."""
        binder = cls()
        wanted = set(names)
        for place in places(request):
            try:
                values = place.read()
            except AttributeError:  # some commands have a field `values` that is not a pb.Values
                raise errors.error(errors.INVALID, "this statement cannot be prepared") from None
            plain = [at for at, value in enumerate(values) if not isinstance(value, pb.Expression)]
            binder.add(place, values, [at for at in plain if place.name_of(at) in wanted])
        if binder.names != list(names):
            raise errors.error(errors.INVALID, "the placeholders don't match the statement")
        return binder

    def add(self, place: Place, values: list[Any], chosen: list[int]) -> None:
        """Add the next place of the request, with its values and the indexes of those that parameters replace."""
        for at in chosen:
            if place.name not in ("constants", "values"):
                self._typed.append((len(self.names), int if place.name in NUMBERS else str))
            self._slots.append(_slot(place, values, at) if len(values) <= _SLOTS_MAX else None)
            self.names.append(place.name_of(at))
            self.numbers.append(len(self._values) + at)
        if chosen:
            self._places.append((place, values, chosen))
        self._values += values

    def fill(self, request: pb.Request, parameters: Sequence[Any]) -> None:
        """Put parameters into a fresh copy of the request. If all of them fit their slots, nothing is encoded again."""
        for slot, value in zip(self._slots, parameters, strict=True):
            if slot is None:
                break
            kind, message_of, field, offset, position = slot
            message = message_of(request)
            if type(value) is kind:
                getattr(message, field)[offset] = value
            elif type(value) is Json and field == "texts" and value.text != JSON_NULL.text:
                message.texts[offset] = value.text
                types = bytearray(message.types)
                types[position] = JSON
                message.types = bytes(types)
            else:
                break
        else:
            return
        rest = iter(parameters)
        for place, values, chosen in self._places:
            values = values.copy()
            for at in chosen:
                values[at] = next(rest)
            place.write(values, request)

    def all_values(self, parameters: list[Any]) -> list[Any] | None:
        """Return what ``taken`` would find after ``fill``, or None if protobuf could convert or omit a parameter."""
        for at, kind in self._typed:
            if type(parameters[at]) is not kind or not parameters[at]:
                return None
        if len(parameters) == len(self._values):
            return parameters
        values = self._values.copy()
        for at, number in enumerate(self.numbers):
            values[number] = parameters[at]
        return values


def clear_prepared(request: pb.Request) -> None:
    """Remove the fields that refer to a prepared statement."""
    for name in ("prepared", "parameters", "placeholders"):
        request.ClearField(name)


def _clear(values: pb.Values) -> None:
    for name in ("types", "integers", "texts", "floats", "blobs", "infinite"):
        values.ClearField(name)


def places(request: pb.Request) -> list[Place]:
    """Return the fields with holes. Positions, as in ``ORDER BY 2`` and ``SET tags[0]``, are not holes."""
    found: list[Place] = []
    _find(request, (), found)
    return found


def _find(message: Any, path: tuple[str | int, ...], found: list[Place]) -> None:
    if type(message) is pb.Expression:  # only its constants are holes, so skip the slow ListFields
        if message.HasField("constants") and not _is_position(message):
            found.append(Place(message, "constants", path))
        return
    for field, value in message.ListFields():
        name, has_holes, leads_on, is_repeated = _role(field)
        if has_holes:
            found.append(Place(message, name, path))
        if leads_on and is_repeated:
            for at, one in enumerate(value):
                _find(one, (*path, name, at), found)
        elif leads_on:
            _find(value, (*path, name), found)


@cache
def _role(field: Any) -> tuple[str, bool, bool, bool]:
    """Return the name of a field, whether it has holes, whether its messages may have some, and whether it repeats."""
    leads_on = field.message_type is not None and field.name not in _FIXED
    return field.name, field.name in _HOLES, leads_on, field.is_repeated


def _is_position(expression: pb.Expression) -> bool:
    return len(expression.steps) == 1 and bool(expression.steps[0].flags & 1 << 7)


def taken(request: pb.Request) -> list[Any]:
    """Return the values of all holes, and remove them from the request. The types of constants stay."""
    out: list[Any] = []
    for place in places(request):
        out += place.read()
        place.blank()
    return out
