"""Find the calls in a statement that the server would refuse for their name or their number of arguments."""

from __future__ import annotations

from typing import Final

from kvql import ast, errors
from kvql.errors import Error
from kvql.language import functions
from kvql.language.function_hints import hint_for
from kvql.language.functions import Kind
from kvql.language.names import CLOCKS
from kvql.node import found
from kvql.parser import Parsed

_NO_FUNCTIONS: Final = CLOCKS | {"rollup", "cube"}
"""Words that are only written like calls, as in ``current_timestamp(3)``."""


def mistakes(parsed: Parsed) -> list[Error]:
    """Return an error for each wrong call. The types of the arguments are not checked."""
    if "(" not in parsed.text:
        return []
    sources = {id(one.call) for one in found(parsed.statement, ast.TableFunction)}
    out = []
    for call in found(parsed.statement, ast.Call):
        if (mistake := _mistake(call, is_source=id(call) in sources)) is not None:
            mistake.span = call.span
            mistake.source = parsed.text
            out.append(mistake)
    return out


def _mistake(call: ast.Call, *, is_source: bool) -> Error | None:
    name = call.name.lower()
    entry = functions.table().get(name)
    if entry is None:
        if not name.isidentifier() or name in _NO_FUNCTIONS:
            return None
        hint = hint_for(name, functions.table())
        return errors.error(errors.UNKNOWN_FUNCTION, f"function {call.name} does not exist", hint=hint)
    if entry.kind is Kind.WINDOW and call.over is None:
        hint = f"use {name}(…) OVER (ORDER BY …) in the select list"
        return errors.error(errors.WINDOWING, f"window function {name} requires an OVER clause", hint=hint)
    if entry.kind in (Kind.SCALAR, Kind.ROWS) and call.over is not None:
        return errors.error(errors.WINDOWING, f"OVER specified, but {name} is not a window function or an aggregate")
    count = len(call.arguments) + call.within_group
    if name == "unnest" and is_source:  # after FROM, it takes several arrays side by side
        count = min(count, 1)
    has_names = any(isinstance(one, ast.Call) and one.name == "=>" for one in call.arguments)
    if (count < entry.least and not has_names) or (entry.most is not None and count > entry.most):
        return errors.error(errors.UNKNOWN_FUNCTION, f"{functions.takes(name, entry.least, entry.most)}, not {count}")
    return None
