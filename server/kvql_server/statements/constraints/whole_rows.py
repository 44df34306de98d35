"""Convert rows that arrive as JSON objects, such as those of IMPORT, a column at a time.

This is the fast path of ``declared.conform``. Most members are already spelt as their column stores them, which one
regular expression can prove for a whole column. In other columns, each distinct member is converted once.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Any, Final

from kvql.errors import Error
from kvql.values.sql_types import named
from kvql_server.catalog.records import Field
from kvql_server.engines.member_columns import member_columns
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.statements.constraints.declared import Members, conform_member, member_text

_NULL: Final = "null"


def conformed_columns(
    fields: Sequence[Field], values: Sequence[Any], zone: str, *, takes_scalars: bool
) -> dict[str, Members] | None:
    """Return the members to store, for each field that the rows have. Return None unless all rows are objects with the
    same declared members, and all of these fit their columns."""
    columns = member_columns(tuple([field.name for field in fields]), values, raw=True, only=True)
    if columns is None:
        return None
    rules = Rules(zone=zone)
    out = {}
    for field, column in zip(fields, columns, strict=True):
        if field.generated or (not field.sequence and column[0] is None and not any(column)):
            continue
        try:
            lines = b"\n".join(column).decode()
            out[field.name] = _conformed(field, lines, rules, takes_scalars=takes_scalars)
        except (Error, TypeError):  # ``join`` raises TypeError if only some rows have the member
            return None
    return out


def _conformed(field: Field, lines: str, rules: Rules, *, takes_scalars: bool) -> Members:
    given = Members(lines.split("\n"))
    stored_form = _stored_form(field, rules)
    if stored_form is not None and stored_form.fullmatch(lines + "\n"):
        return given
    distinct = Members(set(given))
    members = [conform_member(field, member, rules, takes_scalars=takes_scalars) for member in distinct.decoded()]
    texts = dict(zip(distinct, map(member_text, members), strict=True))
    return Members(map(texts.__getitem__, given))


@lru_cache(maxsize=1024)
def _stored_form(field: Field, rules: Rules) -> re.Pattern[str] | None:
    """Return a pattern for lines of JSON texts that a column stores as they are, if its type has one."""
    pattern = types.of(named(field.type, field.arguments), rules).member_pattern
    if pattern is None:
        return None
    if not field.not_null:
        pattern = f"{pattern}|{_NULL}"
    # the alternative that never matches works around a bug in possessive repeats before Python 3.11.5
    return re.compile(f"(?:(?:{pattern})\n|(?!))*+")
