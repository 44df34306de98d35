"""Translate the operators of ``inet``, ``cidr`` and ``macaddr``. The large module ``ipaddress`` is imported late."""

from __future__ import annotations

import operator
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.values import INTEGER_MAX, INTEGER_MIN, Type
from kvql.values.sql_types import SQL_TYPES
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import casts
from kvql_server.sql.expressions.library.types.network import interface
from kvql_server.sql.expressions.postgres.conversions import BOOL, INT8, cast, computed, sql_of

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_INET: Final = SQL_TYPES["inet"]
_MAC: Final = SQL_TYPES["macaddr"]
_OF_BITS: Final[dict[str, Callable[..., int]]] = {
    "&": operator.and_,
    "|": operator.or_,
    "~": operator.invert,
    "trunc": lambda number: number >> 24 << 24,
}


def _out_of_range() -> Error:
    return errors.error(errors.OVERFLOW, "result is out of range")


def _address(like: Any, number: int, length: int) -> Any:
    """Return an address of the same family as another."""
    if not 0 <= number < 2**like.max_prefixlen:
        raise _out_of_range()
    return casts.caster("inet")(str(type(like)((number, length))))


def _of_one_family(a: str, b: str) -> tuple[Any, Any]:
    left, right = interface(a), interface(b)
    if left.version != right.version:
        raise errors.error(errors.INVALID, "cannot combine inet values of different sizes")
    return left, right


def _is_inside(a: str, b: str) -> bool:
    inner, outer = interface(a).network, interface(b).network
    return bool(inner.version == outer.version and inner != outer and inner.subnet_of(outer))


def _overlap(a: str, b: str) -> bool:
    return bool(interface(a).network.overlaps(interface(b).network))


def _combined(combine: Callable[[int, int], int], a: str, b: str) -> Any:
    left, right = _of_one_family(a, b)
    return _address(left, combine(int(left), int(right)), max(left.network.prefixlen, right.network.prefixlen))


def _inverted(text: str) -> Any:
    address = interface(text)
    return _address(address, ~int(address) % 2**address.max_prefixlen, address.network.prefixlen)


def _moved(direction: int, text: str, distance: int) -> Any:
    address = interface(text)
    return _address(address, int(address) + direction * distance, address.network.prefixlen)


def _distance(a: str, b: str) -> int:
    left, right = _of_one_family(a, b)
    if not INTEGER_MIN <= (distance := int(left) - int(right)) <= INTEGER_MAX:
        raise _out_of_range()
    return distance


_OF_ADDRESSES: Final[dict[str, tuple[Callable[..., Any], Any]]] = {
    "<<": (_is_inside, BOOL),
    ">>": (lambda a, b: _is_inside(b, a), BOOL),
    "&&": (_overlap, BOOL),
    "&": (partial(_combined, operator.and_), _INET),
    "|": (partial(_combined, operator.or_), _INET),
    "~": (_inverted, _INET),
    "-": (_distance, INT8),
}
OPERATORS: Final = frozenset({*_OF_ADDRESSES, *_OF_BITS, "+"})


def are_meant(operands: list[Item]) -> bool:
    return any(sql_of(item).category == "I" or sql_of(item) is _MAC for item in operands)


def _of_hardware(combine: Callable[..., int], *addresses: str) -> str:
    number = combine(*[int(one.replace(":", ""), 16) for one in addresses])
    return (number % 2**48).to_bytes(6).hex(":")


def translated(builder: Builder, sign: str, operands: list[Item]) -> Item:
    is_hardware = any(sql_of(item) is _MAC for item in operands)
    exists = sign in _OF_BITS if is_hardware else sign != "trunc"
    if not exists or len(operands) != (1 if sign in ("~", "trunc") else 2):
        titles = ", ".join([sql_of(item).title for item in operands])
        raise errors.error(errors.UNKNOWN_FUNCTION, f"operator does not exist: {sign} for {titles}")
    if is_hardware:
        both = [cast(builder, item, _MAC) for item in operands]
        return computed(builder, partial(_of_hardware, _OF_BITS[sign]), _MAC, *both)
    if sign == "+" or (sign == "-" and operands[1].types == {Type.INTEGER}):
        address, distance = operands[::-1] if sign == "+" and sql_of(operands[0]).category != "I" else operands
        move = partial(_moved, 1 if sign == "+" else -1)
        return computed(builder, move, _INET, cast(builder, address, _INET), cast(builder, distance, INT8))
    compute, sql = _OF_ADDRESSES[sign]
    return computed(builder, compute, sql, *[cast(builder, item, _INET) for item in operands])
