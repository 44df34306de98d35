"""Derive the rules for values from the options of a namespace and the settings of the server."""

from __future__ import annotations

from kvql_server.catalog.records import Namespace
from kvql_server.model.validation import USUAL_LIMIT, ValueRule
from kvql_server.request.context import Call, engine_value_limit, value_limit


def value_rule(record: Namespace, call: Call | None = None, *, of_members: bool = False) -> ValueRule:
    """Return the rules for the values of a namespace, or for the members of its collections.

    Without ``call``, the server's settings and the engine's limit are ignored. That is enough for a cascade, which only
    changes the key columns of a stored row."""
    words_only = False
    limit = value_limit(call, record)
    fields = () if of_members else record.fields
    engine_limit = None
    if call is not None:
        words_only = not of_members and record.options.get("values", call.settings.values) == "word"
        if fields and limit.size > USUAL_LIMIT.size:
            engine_limit = engine_value_limit(call)
    return ValueRule(words_only, limit, fields, engine_limit)
