"""Recognize a statement that differs from an earlier one only in the types of the integers in a list after IN.

psycopg gives each integer the smallest type that fits, so hardly two lists of ids have the same types. These types
decide only how the values are decoded: the compiled statement has no casts for them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

from kvql import ast
from kvql.node import found
from kvql.values.sql_types import named

_WIDE: Final = named("int4").oid
OIDS: Final = frozenset({named("int2").oid, _WIDE})
_ITEMS_MIN: Final = 4
"""Fewer integers have so few combinations of types that each can have its own description."""


def may_be_in(oids: Sequence[int]) -> bool:
    """Return whether parameters of these types may be such a list."""
    return sum(map(oids.count, OIDS)) >= _ITEMS_MIN


def widened(oids: Sequence[int]) -> tuple[int, ...]:
    return tuple([_WIDE if oid in OIDS else oid for oid in oids])


def parameters_in(statement: ast.Statement, oids: Sequence[int]) -> set[int]:
    """Return the parameters that occur only in lists such as ``id IN ($1, $2::bigint)``, whose items are all integers.
    No column of the result and no other parameter can get its type from them."""
    integers = {at for at, oid in enumerate(oids) if oid in OIDS}
    listed = Counter[object]()
    for test in found(statement, ast.In):
        items = [one.operand if isinstance(one, ast.Cast) else one for one in test.items]
        names = [one.name if isinstance(one, ast.Param) else None for one in items]
        if isinstance(test.operand, ast.Column) and integers.issuperset(names):
            listed.update(names)
    uses = Counter[object]([one.name for one in found(statement, ast.Param)])
    return {at for at in integers if 0 < listed[at] == uses[at]}
