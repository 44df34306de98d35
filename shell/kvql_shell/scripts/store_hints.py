"""Improve hints at the prompt by what the store contains.

They say where a missing key is, and that Enter has run the line before.
"""

from __future__ import annotations

import re
import time
from contextlib import suppress
from typing import Final

from kvql import ast, errors
from kvql.client import Client
from kvql.errors import Error, Reason
from kvql.language.names import sql_table

_NAMESPACES_MAX: Final = 20
_SEARCH_S: Final = 0.5
_CLAUSE: Final = re.compile(
    r"(?i)(?:WHERE|AND|OR|ON|(?:(?:LEFT|RIGHT|FULL|INNER|CROSS|NATURAL|OUTER)\s+)*JOIN|GROUP\s+BY|HAVING|ORDER\s+BY|LIMIT"
    r"|OFFSET|UNION|INTERSECT|EXCEPT|QUALIFY|WINDOW)(?:\s|\(|\Z)"
)
"""Matches the beginning of a line that continues a query."""


def hint(client: Client, error: Error, source: str) -> str | None:
    """Return a hint for an error of the statement ``source``, or None if nothing in the store explains it."""
    if error.sqlstate == errors.SYNTAX and _CLAUSE.match(source):
        advice = "the previous line ran when you pressed Enter; type \\multiline to make SQL wait for a semicolon"
        return f"{error.hint}. {advice}" if error.hint else advice
    return _namespace_of(client, error) if error.reason == Reason.KEY_NOT_FOUND else None


def of_redis_command(client: Client, source: str) -> str | None:
    """Return the one statement for a command such as LRANGE that fits the type of its key."""
    from kvql.hints import redis
    from kvql.hints.writing import Untranslatable
    from kvql.printer.words import namespace

    text = source.rstrip().removesuffix(";")
    name = namespace(ast.Name(client.namespace))
    with suppress(Error, Untranslatable, ValueError):
        advice = redis.for_collection(text, name)
        if advice is None:
            return None
        if client.foreign is not None:
            is_json = True
        else:
            with client.sibling() as other:  # the error has ended an open transaction
                other.namespace = client.namespace
                types = other.run("SELECT key.type WHERE key = ?", redis.words_in(text)[1:2]).rows
                is_json = list(types) == [("JSON",)]
        advice = redis.for_value(text, name) if is_json else advice
        return None if advice is None else str(advice)
    return None


def _namespace_of(client: Client, missing: Error) -> str | None:
    """Return the statement that selects the namespace with the key that ``missing`` is about, or None.

    Only the first namespaces that the user may read are searched, one key in each. This happens on another connection,
    so that an open transaction reads nothing more.
    """
    statement = ast.Has((ast.Literal(missing.facts.get("subject")),))
    end = time.monotonic() + _SEARCH_S
    with suppress(Error), client.sibling() as other:  # if the search fails, the user still sees the error itself
        names = [name for name, *_ in other.run(ast.ShowNamespaces(), timeout=_SEARCH_S).rows]
        for name in names[:_NAMESPACES_MAX]:
            other.namespace = name
            with suppress(Error):  # the namespace does not allow such a key
                ((_, exists),) = other.run(statement, timeout=max(end - time.monotonic(), 0.001)).rows
                if exists and name != client.namespace:
                    return f"this key exists in namespace {name}; to switch to it, run USE {sql_table(name)}"
    return None
