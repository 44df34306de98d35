"""Check whether an addition that went through a cast can be repeated on another value.

``n = n::int + 1`` adds 1 to 17, but turns 10.44 into 11. The write records the type of such a cast (``Facts.casts``).
Only the undo knows the right value, so it checks that the cast would have left that value alone too.

If only the sum was rounded, as in ``(n + 0.5)::int``, the undo repeats the addition and reports that it may be inexact.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from kvql.language.dialects import POSTGRES
from kvql.values.sql_types import named
from kvql_server.model.write_metadata import ROUNDED
from kvql_server.sql.expressions.cast_rules import Cast
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE
from kvql_server.statements.undoing.values import counters


def are_kept(types: Iterable[str], *parts: Any) -> bool:
    """Return whether a cast to each of these recorded types keeps the numbers in some parts."""
    for recorded in types:
        if recorded == ROUNDED:
            continue
        name, *sizes = recorded.split(",")
        # PostgreSQL's rules enforce all limits of a type. A write under looser rules has recorded a wider type
        cast = Cast(ANY_TYPE, named(name, map(int, sizes)), Rules(POSTGRES))
        numbers = [counters.amount(None, part) for part in parts]
        if None in numbers or not all(map(cast.keeps_number, numbers)):
            return False
    return True
