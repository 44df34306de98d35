"""List what statements read and write, and their parameters, without a store."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple, get_args

from kvql import ast
from kvql.language.full_names import full_name, own_name, schema_of, written_name
from kvql.node import Node
from kvql.syntax.tables import replace_tables

_READ_IN_USE: Final = (ast.Get, ast.Has, ast.CopyKey, ast.CopyPrefix)
_WRITE_IN_USE: Final = get_args(ast.ShortWrite)
_READ_NAMED: Final = (
    ast.Take,
    ast.Count,
    ast.ShowKeys,
    ast.ShowData,
    ast.ShowPrefixes,
    ast.Describe,
    ast.ShowCreate,
    ast.Watch,
)
_WRITE_NAMED: Final = (
    ast.Insert, ast.Update, ast.Delete, ast.Merge, ast.Restore, ast.Import, ast.Truncate, ast.CreateNamespace,
    ast.AlterNamespace, ast.DropNamespace, ast.CreateIndex, ast.DropIndex, ast.PurgeRows, ast.Take,
)  # fmt: skip


_UNKNOWN: Final = "*"
_RUN_OTHERS: Final = (ast.SourceFile, ast.Execute)
"""These run statements that are not in the tree."""


class Usage(NamedTuple):
    """The tables and parameters that some statements use.

    The name ``"*"`` represents tables that the statements don't name explicitly, as with SOURCE, RESTORE REVISION and
    CASCADE. The underlying tables of a view are never listed, and neither are tables affected by a foreign key action.
    """

    reads: frozenset[str]
    """The tables, views and namespaces that are read. The target of a write is here only if a query names it, too."""
    writes: frozenset[str]
    """The tables, views, namespaces and sequences whose rows or definitions change. DRY RUN and EXPLAIN count, too."""
    parameters: tuple[str | int, ...]
    """The names of the parameters, or their numbers from 0, in the order of the text. Variables of LET are left out."""

    @property
    def is_complete(self) -> bool:
        """Whether neither ``reads`` nor ``writes`` contains ``"*"``."""
        return _UNKNOWN not in self.reads and _UNKNOWN not in self.writes


_NO_TABLES: Final = ("INDEX", "SCHEMA", "TYPE")


def usage(statements: ast.Statement | Iterable[ast.Statement], *, namespace: str = "main") -> Usage:
    """Return what a statement or script reads and writes. ``namespace`` is the current namespace until a USE."""
    if isinstance(statements, str):
        raise TypeError("usage() expects syntax trees, not str; use kvql.usage(kvql.parse(text))")
    reads: set[str] = set()
    writes: set[str] = set()
    parameters: dict[str | int, None] = {}
    variables: set[str | int] = set()
    for statement in [statements] if isinstance(statements, Node) else statements:
        reads.update(_read_by_queries(statement, namespace))
        for node in statement.walk():
            reads.update(_read(node, namespace))
            writes.update(_written(node, namespace))
            if _writes_others(node):
                writes.add(_UNKNOWN)
        found = sorted(statement.find_all(ast.Param), key=lambda one: one.span.start if one.span else 0)
        parameters.update({one.name: None for one in found if one.name not in variables})
        if isinstance(statement, ast.Use):
            namespace = statement.namespace.text
        elif isinstance(statement, ast.Let):
            variables.add(statement.name.text)
    return Usage(frozenset(reads), frozenset(writes), tuple(parameters))


def _read_by_queries(statement: ast.Statement, in_use: str) -> list[str]:
    names = []

    def note(table: ast.Source) -> ast.Source:
        names.append(table.namespace.text)
        return table

    replace_tables(statement, note, namespace=in_use)
    return names


def _named(name: ast.Name | None, in_use: str) -> str:
    return in_use if name is None else name.text


def _read(node: Node, in_use: str) -> Iterator[str]:
    """Yield the names that a node reads outside of queries."""
    if isinstance(node, _READ_IN_USE) or (isinstance(node, ast.KeyTransfer) and node.into is not None):
        yield in_use
    elif isinstance(node, _READ_NAMED) or (isinstance(node, ast.Export) and node.query is None):
        yield _named(node.namespace, in_use)
    elif isinstance(node, ast.ShowHistory):
        yield _named(node.namespace, _UNKNOWN)
    elif isinstance(node, ast.DiffState):
        yield node.namespace.text
    elif isinstance(node, _RUN_OTHERS) or (isinstance(node, ast.ShowDiff) and node.old_state is None):
        yield _UNKNOWN
    elif isinstance(node, ast.Lock):
        yield from [name.text for name in node.names]
    elif isinstance(node, ast.SequenceOptions) and node.table is not None:
        yield node.table.text
    elif isinstance(node, ast.Constraint) and node.parent is not None:
        yield node.parent.text
    elif isinstance(node, ast.FieldDef) and node.like is not None:
        yield node.like.text
    elif isinstance(node, ast.CopyStream) and node.query is None and not node.is_from:
        yield node.table


def _written(node: Node, in_use: str) -> Iterator[str]:
    if isinstance(node, ast.KeyTransfer):
        yield _named(node.into, in_use)
        if isinstance(node, ast.RenameKey | ast.RenamePrefix):
            yield in_use
    elif isinstance(node, _WRITE_IN_USE):
        yield in_use
    elif isinstance(node, _WRITE_NAMED):
        yield _named(node.namespace, in_use)
    match node:
        case ast.Truncate(others=names) | ast.Drop(names=names) if getattr(node, "kind", "") not in _NO_TABLES:
            yield from [name.text for name in names]
        case ast.Alter(kind=kind, name=name, actions=actions) if kind not in _NO_TABLES:
            yield name.text
            renamed = [one.new_name for one in actions if one.action == "RENAME" and one.new_name is not None]
            yield from [full_name(schema_of(name.text), own_name(new.text)) for new in renamed]
            homes = [one.new_name for one in actions if one.action == "SET_SCHEMA" and one.new_name is not None]
            yield from [full_name(home.text, own_name(name.text)) for home in homes]
        case ast.CreateView(name=name) | ast.RefreshView(name=name) | ast.CreateSequence(name=name):
            yield name.text
        case ast.CommentOn(kind=kind, name=name) if kind not in _NO_TABLES:
            yield name.text
        case ast.RestoreNamespace():
            yield (node.name or node.namespace).text
        case ast.CopyStream(is_from=True):
            yield node.table
        case ast.Call(name="nextval" | "setval", arguments=(ast.Literal(value=str(sequence)), *_)):
            yield written_name(sequence, folds=False)
        case ast.Call(name="nextval" | "setval"):
            yield _UNKNOWN


def _writes_others(node: Node) -> bool:
    """Return whether a node can change tables that it does not name."""
    match node:
        case ast.Drop(cascade=True) | ast.Truncate(cascade=True) | ast.Alteration(cascade=True):
            return True
        case ast.Drop(kind="INDEX") | ast.CommentOn(kind="INDEX") | ast.Alter(kind="INDEX"):
            return True  # only the store knows the table of an index
        case ast.Alter(kind="SCHEMA" | "TYPE", actions=actions):
            return any(one.action.startswith(("RENAME", "SET_SCHEMA")) for one in actions)
        case ast.Discard(what=what):
            return what in ("ALL", "TEMP", "TEMPORARY")
    return isinstance(node, (ast.RestoreRevision, *_RUN_OTHERS))
