"""Compile and execute generated Python code, and find the part of a statement at which it has failed."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from itertools import islice
from types import CodeType
from typing import Any, Final

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb

_KEPT_CHARACTERS: Final = 8_192
"""The maximum length, in characters, of generated Python code that is kept in a cache after it was compiled. The cache
holds up to 1,024 pieces of code."""
_SOURCES: Final = "sources"
"""The name of a variable in the generated Python code. It holds the text of this code, so that after an error the
failed part of the expression can be found."""


def _compiled(source: str) -> CodeType:
    return compile(source, f"<generated {hash(source):x}>", "exec")


_compiled_once = lru_cache(maxsize=1024)(_compiled)


def placed(error: Error, places: Mapping[str, int]) -> Error:
    """Add to an error the position of the operator or operand that caused it while a row was computed, if this position
    can be found."""
    if not error.item and error.span is None and places and error.part != pb.PART_NAMESPACE:
        error.item = _raised_by(error, places)
        error.part = pb.PART_STEP if error.item else 0
    return error


def _raised_by(error: Error, places: Mapping[str, int]) -> int:
    """Return the position of the operator or operand that caused an error, counted from 1 over the whole statement, or
    0 if it is unknown. Python's traceback shows which part of the generated code has failed."""
    found = 0
    trace = error.__traceback__
    while trace is not None:
        code = trace.tb_frame.f_code
        source = trace.tb_frame.f_globals.get(_SOURCES, {}).get(code.co_filename)
        if source is not None:
            line, _, start, end = next(islice(code.co_positions(), trace.tb_lasti // 2, None))
            if line is not None:
                text = source.split("\n")[line - 1].encode()[start:end].decode(errors="replace")
                found = places.get(text, found)
        trace = trace.tb_next
    return found


def execute(source: str, variables: dict[str, Any], *, kept: bool = True) -> dict[str, Any]:
    """Execute generated Python code with these variables, and return them together with those that the code has set.
    ``kept`` says whether the compiled code may be kept in a cache."""
    code = _compiled_once(source) if kept and len(source) <= _KEPT_CHARACTERS else _compiled(source)
    variables.setdefault(_SOURCES, {})[code.co_filename] = source
    exec(code, variables)  # noqa: S102 - the code comes from fixed templates, not from the request
    return variables
