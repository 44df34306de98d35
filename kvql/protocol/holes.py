"""Find the *holes* of a request: its keys, constants, limits and times to live, which differ from call to call.

The client fills the holes of a finished request instead of compiling a text again. The server prepares one function for
all requests that differ only in their holes. Both number the holes in the order in which ``places`` finds them.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from typing import Any, Final

from kvql.protocol.codec import EXPRESSION, decode_values, encode_values
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb

NUMBERS: Final = frozenset({"limit", "offset", "ttl_ms", "lease_ms", "job_wait_ms"})
_HOLES: Final = NUMBERS | {"keys", "key", "values"}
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

    def write(self, values: Sequence[Any], copy: pb.Request | None = None) -> None:
        """Replace the values of the holes, or those at the same place in a ``copy`` of the request. Leave the
        expressions among them as they are."""
        message = self.message
        if copy is not None:
            part: Any = copy
            for step in self.path:
                part = part[step] if isinstance(step, int) else getattr(part, step)
            message = part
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
        values, held = place.read(), getattr(place.message, place.name)
        out += values
        if place.name in ("constants", "values"):
            types = held.types
            _clear(held)
            held.types = types if place.name == "constants" else types.translate(_KINDS)
        elif place.name == "key":
            place.write(["?"])  # a request with an empty key lacks this hole, so it must not look the same
        else:
            place.write([""] * len(values) if place.name not in NUMBERS else [1])
    return out
