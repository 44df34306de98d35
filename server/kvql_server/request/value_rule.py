"""Derive the rules for values from the options of a namespace and the settings of the server."""

from __future__ import annotations

from kvql_server.catalog.records import Namespace
from kvql_server.model.rules import USUAL_LIMIT, ValueRule
from kvql_server.request.context import Call, value_limit


def value_rule(record: Namespace, call: Call | None = None, *, of_members: bool = False) -> ValueRule:
    """Return the rules for the values of a namespace, or for the members of its collections.

    ``call`` only affects plain strings and bytes, so you can omit it for the rows of a table."""
    words_only = False
    limit = USUAL_LIMIT
    if call is not None:
        words_only = not of_members and record.options.get("values", call.settings.values) == "word"
        limit = value_limit(call, record)
    return ValueRule(words_only, limit, () if of_members else record.fields)
