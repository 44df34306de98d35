"""Read fields where collections make a difference: in members, and beside large hashes.

``scope`` wraps such a value in a call of one of these functions before a field is read from it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from kvql import errors
from kvql.protocol.commands import properties_of
from kvql.result import WarningNotice
from kvql_server.collections.heads import HASH, Head
from kvql_server.model.validation import is_head
from kvql_server.sql.expressions.fields import json_in

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder


def define(builder: Builder) -> None:
    builder.constants.is_reusable = False  # a prepared statement would lose the warning
    if "member_fields" not in builder.variables:
        builder.variables["member_fields"] = _member_fields()
        builder.variables["hash_fields"] = _hash_fields(builder)


def _member_fields() -> Callable[[Any], Any]:
    """Return ``json_in`` with a memory of one value, because a query often reads several fields of a row."""
    last: tuple[Any, Any] = None, None

    def document(value: Any) -> Any:
        nonlocal last
        if value is not last[0]:
            last = value, json_in(value)
        return last[1]

    return document


def _hash_fields(builder: Builder) -> Callable[[Any], Any]:
    """Return a function that passes values on, and refuses a hash whose fields are not in its value."""
    request = None if builder.call is None else builder.call.statement
    chooses_writes = request is not None and (properties_of(request).searches_rows or request.HasField("restore"))
    refuses = chooses_writes or builder.may_refuse  # a stored view keeps its result
    warning = WarningNotice(
        "the statement cannot read the fields of a large hash, because they are stored as separate members",
        "read the fields with MEMBERS OF, or skip large hashes by starting the condition with key.type <> 'HASH'",
    )

    def checked(value: Any) -> Any:
        if is_head(value) and Head.of(value).kind == HASH:
            if refuses:
                raise errors.error(errors.WRONG_OBJECT, warning.message, hint=warning.hint)
            if warning not in builder.notes:
                builder.notes.append(warning)
        return value

    return checked
