"""Cut the names that are too long for the catalog to 63 bytes, as PostgreSQL does.

Other long names stay whole, because programs may rely on them: aliases, names of WITH, and fields of documents.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

from kvql import ast
from kvql.errors import Error
from kvql.names import NAME_LENGTH_MAX, cut_name
from kvql.node import Node, changed, found
from kvql_server.catalog.records import Namespace

_LONG: Final = rf'(?<!\w)\w{{{NAME_LENGTH_MAX + 1}}}|"\w[^"]{{{NAME_LENGTH_MAX}}}'
_may_have: Final = re.compile(_LONG).search
_TEXT_OR_LONG: Final = re.compile(rf"'[^']*'|({_LONG})|\"[^\"]*\"")
_PART: Final = re.compile(rf'[^."\[\]]{{{NAME_LENGTH_MAX + 1},}}')
_OF_USERS: Final = frozenset({"user", "role", "grantee", "owner"})
_OF_TABLES: Final = frozenset({"namespace", "table", "parent", "like", "others", "names"})
_TABLES_MAX: Final = 100


def may_be_in(text: str, start: int, end: int) -> bool:
    """Return whether a statement may have a long name. This is fast."""
    return bool(_may_have(text, start, end)) and any(one[1] for one in _TEXT_OR_LONG.finditer(text, start, end))


async def to_cut(statement: ast.Statement, table: Callable[[str], Awaitable[Namespace]]) -> dict[str, str]:
    """Return the short form of each name that must be cut. ``table`` reads the catalog."""
    of_with = {one.name.text for one in found(statement, ast.NamedQuery)}
    defines = isinstance(statement, ast.Management | ast.Definition)
    cut: dict[str, str] = {}
    others: dict[str, str] = {}
    tables: dict[str, None] = {}
    for node, field, text in _texts(statement):
        is_table = (field in _OF_TABLES or isinstance(node, ast.Alter)) and text not in of_with
        is_object = isinstance(node, ast.TypeName | ast.Savepoint | ast.Release | ast.Rollback) or field == "constraint"
        is_defined = defines and not isinstance(node, ast.Column)
        into = cut if is_table or is_object or is_defined else others
        into |= {name: cut_name(name) for name in _PART.findall(text)}
        if is_table:
            tables[text] = None
    for name in list(tables)[:_TABLES_MAX] if others.keys() - cut.keys() else ():
        with suppress(Error):  # the statement reports this itself
            columns = {one.name for one in (await table(applied(name, cut))).fields}
            cut |= {long: short for long, short in others.items() if short in columns}
    return cut


def _texts(statement: ast.Statement) -> Iterator[tuple[Node, str, str]]:
    """Yield the names in a tree, each with the node and the field that have it."""
    for node in found(statement, Node):
        for field in () if isinstance(node, ast.Literal | ast.Name) else node._fields:
            value = getattr(node, field)
            for one in value if type(value) is tuple else (value,):
                if isinstance(one, str | ast.Name) and field not in _OF_USERS:
                    yield node, field, one if isinstance(one, str) else one.text


def applied(node: Any, cut: Mapping[str, str]) -> Any:
    """Return a tree or a name with the short forms."""
    if isinstance(node, str):
        short = _PART.sub(lambda name: cut.get(name[0], name[0]), node)
        return node if short == node else type(node)(short)
    if type(node) is tuple:
        return tuple([applied(one, cut) for one in node])
    if not isinstance(node, Node) or isinstance(node, ast.Literal):
        return node
    return changed(node, **{name: applied(getattr(node, name), cut) for name in node._fields if name not in _OF_USERS})
