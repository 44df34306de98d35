"""Find the tables, views and namespaces that a statement names."""

from __future__ import annotations

from typing import Final

from kvql import ast
from kvql.language.full_names import TEMPORARY, own_name, schema_of
from kvql.language.names import is_slip
from kvql.node import Node, found
from kvql.values.sql_types import SERIALS, SQL_TYPES

_FIELDS: Final[dict[type[Node], tuple[str, ...]]] = {
    ast.Constraint: ("parent",),
    ast.FieldDef: ("like",),
    ast.Lock: ("names",),
    ast.RefreshView: ("name",),
    ast.SequenceOptions: ("table",),
    ast.Truncate: ("namespace", "others"),
}
"""The fields with names of tables. Other nodes have them in ``namespace``."""
_OF_SEQUENCES: Final = frozenset({"nextval", "currval", "setval", "pg_get_serial_sequence"})


def defined(statement: ast.Statement) -> list[ast.Name]:
    """Return the names of the tables and views that a definition creates, changes or drops."""
    match statement:
        case ast.CreateNamespace() | ast.AlterNamespace() | ast.DropNamespace() | ast.CreateIndex() | ast.DropIndex():
            return [statement.namespace]
        case ast.CreateView() | ast.CommentOn() if not _is_about_other_object(statement):
            return [statement.name]
        case ast.Alter() if not _is_about_other_object(statement):
            renamed = [
                one.new_name for one in statement.actions if one.new_name and one.action == "RENAME" and not one.name
            ]
            return [statement.name, *renamed]
        case ast.Drop() if not _is_about_other_object(statement):
            return list(statement.names)
    return []


def new_name(statement: ast.Statement) -> ast.Name | None:
    """Return the name that a definition gives to a table or a view."""
    names = defined(statement)
    if isinstance(statement, ast.CreateNamespace | ast.CreateView):
        return names[0]
    return names[1] if isinstance(statement, ast.Alter) and len(names) > 1 else None


def tables(statement: ast.Statement, nodes: list[Node]) -> list[ast.Name]:
    """Return the names of all tables and views of a statement with these nodes, but not the names of its WITH."""
    names: list[object] = [*defined(statement)]
    for node in nodes:
        for field in _FIELDS.get(type(node), ("namespace",)):
            value = getattr(node, field, None)
            names += value if isinstance(value, tuple) else [value]
    queries = {name.text.lower() for node in nodes if isinstance(node, ast.With) for name in _hiding_names(node)}
    return [name for name in names if isinstance(name, ast.Name) and name.text.lower() not in queries]


def _hiding_names(clause: ast.With) -> list[ast.Name]:
    """Return the names of WITH, except those whose query reads a table of the same name."""
    return [
        query.name
        for query in clause.queries
        if clause.recursive or all(getattr(node, "namespace", None) != query.name for node in found(query, Node))
    ]


def has_other_objects(nodes: list[Node]) -> bool:
    """Return whether the nodes of a statement name another object than a table, or a table in a text or a cast."""
    return any(
        _is_about_other_object(node)
        or (isinstance(node, ast.Call) and node.name in _OF_SEQUENCES)
        or has_row_type(node)
        or (isinstance(node, ast.TypeName) and (node.name.lower() == "regclass" or _may_be_enum(node.name)))
        for node in nodes
    )


def _may_be_enum(name: str) -> bool:
    """Return whether a type is neither built in, nor probably a misspelt one, such as ``integr``."""
    known = SQL_TYPES.keys() | SERIALS.keys()
    return bool(name) and name not in known and not any(len(one) > 5 and is_slip(name, one) for one in known)


def temporary_names(statement: ast.Statement) -> list[ast.Name]:
    """Return both names of the temporary table or view that a statement creates."""
    new = new_name(statement)
    return [new, ast.Name(own_name(new.text))] if new is not None and schema_of(new.text) == TEMPORARY else []


def changes_unnamed_tables(statement: ast.Statement) -> bool:
    """Return whether a definition can change tables that ``defined`` does not list."""
    if isinstance(statement, ast.Alter):
        return statement.kind == "SCHEMA" or any(one.action == "SET_SCHEMA" for one in statement.actions)
    return isinstance(statement, ast.Drop) and statement.kind in ("SCHEMA", "TYPE") and statement.cascade


def has_row_type(node: Node) -> bool:
    """Return whether a node is a call that gets a table as a type, as in ``jsonb_populate_record(NULL::t, …)``."""
    return isinstance(node, ast.Call) and node.name.startswith(("json_populate_", "jsonb_populate_"))


def _is_about_other_object(node: Node) -> bool:
    if isinstance(node, ast.Alter | ast.Drop | ast.CommentOn):
        return node.kind in ("INDEX", "SEQUENCE", "SCHEMA", "TYPE")
    return isinstance(node, ast.CreateSequence | ast.CreateSchema | ast.CreateType)
