"""Keep ``public.t`` apart from ``t``, which may mean a temporary table.

The full name of a table in the schema ``public`` has no schema, so the parser only marks such a name (``InPublic``).
A request has two ways to say that the name was qualified:

- Usually it has the plain name, and lists it in ``Request.in_public``. This keeps it on the server's fast paths.
- If the name occurs again, as in ``INSERT INTO public.t SELECT * FROM t``, that list can't tell the two apart. The
  request then has the name ``public.t``, and asks the server to resolve it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kvql import ast, errors
from kvql.language.full_names import PUBLIC, TEMPORARY, InPublic
from kvql.language.names import sql_name
from kvql.node import Node, changed, found
from kvql.values.texts import quote


def is_ambiguous(statement: ast.Statement, in_public: Sequence[str]) -> bool:
    """Return whether a name may occur more than once. ``in_public`` has one item for each qualified name."""
    name, *others = in_public
    return bool(others) or sum(one.text == name for one in found(statement, ast.Name)) > 1


def with_public(node: Any) -> Any:
    """Return a statement whose names begin with ``public.`` wherever its text had this."""
    if isinstance(node, InPublic):
        return f"{PUBLIC}.{node}"
    if type(node) is tuple:
        return tuple(map(with_public, node))
    if not isinstance(node, Node) or isinstance(node, ast.Literal | ast.Column):
        return node
    return changed(node, **{name: with_public(getattr(node, name)) for name in node._fields})


def temporary_table_query(name: str) -> str:
    """Return a query that has a row if this name, as a statement would spell it, means a temporary table."""
    return f"SELECT 1 FROM pg_catalog.pg_class WHERE oid = to_regclass({quote(name)}) AND relpersistence = 't'"


def hidden_by_temporary(name: str) -> errors.Error:
    """Return the error for a statement such as USE, which can't keep the schema of ``public.name``."""
    return errors.error(
        errors.NOT_SUPPORTED,
        f"cannot use {PUBLIC}.{name} in this statement, because a temporary table has the same name",
        hint=f"drop {TEMPORARY}.{sql_name(name)}, or give it another name",
    )
