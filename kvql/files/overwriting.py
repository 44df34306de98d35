"""Count the pairs that an IMPORT would change, so that the prompt can ask first. This reads the file once more."""

from __future__ import annotations

import os
from contextlib import suppress
from itertools import islice
from typing import Any, Final

from kvql import ast
from kvql.errors import Error
from kvql.files import formats
from kvql.files.description import Description
from kvql.files.host import Host, bound, namespaces
from kvql.files.importing import replacements
from kvql.language.names import KEY, VALUE, is_metadata
from kvql.values import display
from kvql.values.differences import ABSENT, differ

_AT_ONCE: Final = 1000
_COMPUTED_AT_ONCE: Final = 100


def overwritten(host: Host, statement: ast.Import) -> tuple[int, bool]:
    """Return the number of pairs, and whether it is exact. If it is not, it is an upper limit."""
    session, statement = host.session, bound(statement, dict(host.variables) or None)
    name = session.namespace if statement.namespace is None else statement.namespace.text
    conflict, path = statement.on_conflict, host.path(statement.path)
    form = formats.by_ending(path) if statement.format is None else formats.named(statement.format)
    if not (form == formats.KVQL or (conflict and conflict.assignments)) or not os.path.exists(path):
        return 0, True
    total = namespaces(session).get(name, 0)
    if not total or not os.path.isfile(path):  # a pipe can be read only once
        return total, False
    before, session.namespace = session.namespace, name
    try:
        with suppress(OSError):  # the IMPORT reports it
            found = Description.of_namespace(session, ast.Name(name)) if session.foreign is None else Description()
            if found.hides_pair or (found.is_constrained_table and form != formats.KVQL):
                return total, False
            if conflict is not None and conflict.target not in ((), (KEY,)):
                return min(total, sum(1 for _ in replacements(host, statement))), False
            return _changed(
                host, statement, compares=_only_sets_values(statement, found)
            ), conflict is None or conflict.where is None
        return 0, True
    finally:
        session.namespace = before


def _only_sets_values(statement: ast.Import, found: Description) -> bool:
    """Return whether a pair stays as it is if it has the value of the file already."""
    assignments = statement.on_conflict.assignments if statement.on_conflict else ()
    for one in assignments:
        if isinstance(one, ast.Removal):
            return False
        if not isinstance(one.target, ast.Column) or not isinstance(one.value, ast.Column):
            return False
        source, *path = one.value.parts
        if source.lower() != "excluded" or tuple(path) != one.target.parts or is_metadata(path):
            return False
    return statement.ttl is None and "default_ttl" not in found.options


def _changed(host: Host, statement: ast.Import, *, compares: bool) -> int:
    found = set[str]()
    pairs = replacements(host, statement)
    while some := list(islice(pairs, _AT_ONCE)):
        named = [pair for pair in some if type(pair[0]) is str]
        others = [pair for pair in some if type(pair[0]) is not str]
        for at in range(0, len(others), _COMPUTED_AT_ONCE):
            named += _computed(host, others[at : at + _COMPUTED_AT_ONCE])
        values = dict(named)
        column = ast.Column((KEY,))
        items = (ast.Item(column), ast.Item(ast.Column((VALUE,)) if compares else ast.Literal(None)))
        query = ast.Select(items, where=ast.In(column, tuple(map(ast.Literal, values or [""]))))
        for key, value in host.session.run(query).rows:
            if not compares or differ(value, values.get(key, ABSENT)):
                found.add(key)
    return len(found)


def _computed(host: Host, pairs: list[tuple[Any, Any]]) -> list[tuple[str, Any]]:
    """Return pairs with the texts of their keys. Leave out those that fail, because the IMPORT rejects their rows."""
    keys = [key if isinstance(key, ast.Expression) else ast.Literal(key) for key, _ in pairs]
    try:
        [row] = host.session.run(ast.Select(tuple(map(ast.Item, keys)))).rows
    except Error as e:
        if e.sqlstate[:2] not in ("22", "42"):
            raise
        return [named for pair in pairs for named in _computed(host, [pair])] if len(pairs) > 1 else []
    return [(display(key), value) for key, (_, value) in zip(row, pairs, strict=True) if key is not None]
