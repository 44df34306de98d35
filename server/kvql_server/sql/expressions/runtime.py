"""Define the functions that the server calls while it computes expressions. Expressions are compiled to Python code,
and ``NAMES`` lists the functions that this code can use."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from datetime import timedelta
from functools import lru_cache
from typing import Any, Final

from kvql.values import Json, encoded_size, from_micros, interval_of, type_of
from kvql_server.engines.base import PartialEntry, Removed
from kvql_server.engines.row_layouts import shown_revision
from kvql_server.model import validation
from kvql_server.model.validation import is_head
from kvql_server.sql.expressions import fields
from kvql_server.sql.expressions.library import json_concatenation_guard, operand_coercion, operators
from kvql_server.sql.expressions.library.like import Like
from kvql_server.sql.expressions.library.operators import Skipped
from kvql_server.sql.expressions.library.ordering import group_key
from kvql_server.sql.expressions.library.pattern_rules import for_operator


def type_name(value: Any) -> str:
    if is_head(value):
        return str(value.load()["collection"]).upper()
    return type_of(value).name


def time_of(micros: int | None) -> Any:
    return None if micros is None else from_micros(micros)


def size_of(entry: Any) -> int:
    """Return the size of a value in bytes. For a pair of a foreign store, this is the memory that it takes there."""
    return entry.size if isinstance(entry, PartialEntry) else encoded_size(entry.value)


def revision_of(entry: Any) -> int | None:
    """Return the revision of the commit that last changed a pair, or None if it is not committed yet."""
    if isinstance(entry, PartialEntry):
        raise entry.lacks("revision")
    return shown_revision(entry) or None


def event_of(state: Any) -> str:
    """Return the kind of change that led to a state in the history of a pair: PUT, UPDATE, DELETE or EXPIRE."""
    if isinstance(state, Removed):
        return "EXPIRE" if state.expired else "DELETE"
    return "PUT" if state.version == 1 else "UPDATE"


def ttl_of(now: int) -> Callable[[int | None], timedelta | None]:
    def ttl(expires_at: int | None) -> timedelta | None:
        return None if expires_at is None else interval_of(max(expires_at - now, 0))

    return ttl


@lru_cache(maxsize=256)
def compiled_like(pattern: str, escape: str, insensitive: bool) -> Like:
    """Compile a LIKE pattern, or take it from a cache. Raise error 22023 if it is too long or ends with its escape
    character."""
    validation.check_pattern(pattern)
    return Like(pattern, escape, insensitive=insensitive)


def matches(value: Any, test: Callable[[str], bool], skipped: Skipped, row: Any) -> bool | None:
    """Return whether a value matches a constant pattern of LIKE or ``~``. If the value is not TEXT, return None and
    count its row as skipped."""
    if type(value) is str:
        return test(value)
    if value is not None:
        skipped.note(value, row)
    return None


def like(value: Any, pattern: Any, escape: Any, insensitive: bool, skipped: Skipped, row: Any) -> bool | None:
    """Return whether a value matches a LIKE pattern that is not constant, but computed for each row."""
    if pattern is None or escape is None:
        return None
    if type(pattern) is not str or type(escape) is not str:
        raise operators.no_operator("LIKE", value, pattern)
    return matches(value, compiled_like(pattern, escape, insensitive).matches, skipped, row)


def match(value: Any, pattern: Any, insensitive: bool, skipped: Skipped, row: Any) -> bool | None:
    """Return whether a value matches a regular expression that is not constant, but computed for each row."""
    if pattern is None:
        return None
    if type(pattern) is not str:
        raise operators.no_operator("~", value, pattern)
    return matches(value, for_operator(pattern, insensitive), skipped, row)


def among_keys(value: Any, keys: frozenset[Hashable], has_null: bool) -> bool | None:
    """Compute ``value IN (…)`` for a list of constants. ``keys`` is the set of these constants, so that a single
    look-up is enough. ``has_null`` says whether NULL is one of them."""
    if value is None:
        return None
    if group_key(value) in keys:
        return True
    return None if has_null else False


NO_BRANCH: Final = object()
"""Stands for "no branch matches". A long CASE expression is split into several functions, and each returns this if none
of its branches matches."""

NAMES: Final[dict[str, Any]] = {
    "NO_BRANCH": NO_BRANCH,
    "event_of": event_of,
    "type_name": type_name, "time_of": time_of, "size_of": size_of,
    "revision_of": revision_of, "boolean": operators.boolean,
    "negation": operators.negation, "equal": operators.equal, "same": operators.same,
    "between": operators.between, "among": operators.among, "among_keys": among_keys,
    "starts_with": operators.starts_with, "matches": matches, "like": like, "match": match,
    "less": operators.less, "less_equal": operators.less_equal, "greater": operators.greater,
    "greater_equal": operators.greater_equal, "add": operators.add, "subtract": operators.subtract,
    "multiply": operators.multiply, "divide": operators.divide, "modulo": operators.modulo,
    "negate": operators.negate, "plus": operators.plus, "concat": operators.concat,
    "concat_all": operators.concat_all, "chain": operators.chain,
    "present": fields.present, "MISSING": fields.MISSING, "index": fields.index, "json_object": fields.json_object,
    "json_array": fields.json_array, "aligned": operand_coercion.aligned, "as_time": operand_coercion.as_time,
    "glue": json_concatenation_guard.glue,
    "field_or": fields.field_or, "array_or_item": fields.array_or_item, "concat_arrays": operators.concat_arrays,
    "concat_blank": operators.concat_blank,
}  # fmt: skip
"""The functions and constants that the generated Python code of expressions can use, by their names in this code."""


def length_of(cell: Any) -> int:
    """Return the length of a value, or of that in the entry of a pair. Short types count as 16."""
    value = getattr(cell, "value", cell)
    kind = type(value)
    return len(value.text) if kind is Json else len(value) if kind is str or kind is bytes else 16
