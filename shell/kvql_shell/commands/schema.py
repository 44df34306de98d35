"""``\\schema`` and ``kvql schema``: the statements that create tables and views, in an order in which they run.

The statements are those of SHOW CREATE TABLE. In the script for a whole store, a part whose meaning depends on
PostgreSQL's rules comes after ``PRAGMA rules = postgres``, and the few statements that would fail are replaced.

The script leaves out comments on schemas, enums and sequences that no table uses.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterator, Mapping
from typing import Any, Final, NamedTuple

from kvql import ast, errors
from kvql.client import Client
from kvql.compiler.statements import Prepared
from kvql.files import schemas
from kvql.files.definitions.steps import only
from kvql.language.dialects import KVQL, Dialect, by_pragma
from kvql.language.full_names import PUBLIC, full_name, is_temporary, schema_of
from kvql.language.generated_names import sequence_name
from kvql.node import changed, found
from kvql.printer import unparse
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql.values.sql_types import SERIALS
from kvql_shell.script_format.script import reformat

_MAIN: Final = ast.Name("main")
"""An empty store may have this namespace already, for example after ``kvql.open``."""
_SPARE_NAME: Final = "kvql_new_index"
_SEQUENCES: Final = """
SELECT nspname, relname, format_type(seqtypid, NULL), seqstart, seqincrement, seqmin, seqmax, seqcycle
FROM pg_sequence JOIN pg_class c ON c.oid = seqrelid JOIN pg_namespace n ON n.oid = relnamespace
WHERE c.oid NOT IN (SELECT objid FROM pg_depend WHERE deptype IN ('a', 'i')) ORDER BY 1, 2"""
"""Selects the sequences that belong to no column."""


class _Statement(NamedTuple):
    text: str
    tree: ast.Statement | None
    """None if this client can't parse the text."""
    dialect: Dialect = KVQL


_Group = list[_Statement]
"""The statements for one table or view."""


def schema(client: Client, name: ast.Name | None, *, without: str = "") -> tuple[str, list[Notice]]:
    """Return the statements for one table, or for each that the user may read, and the notices about them."""
    names = [ast.Name(row[0]) for row in client.run(ast.ShowTables()).rows] if name is None else [name]
    names = [one for one in names if not is_temporary(one.text) and one.text != without]
    groups: dict[str, _Group] = {}
    notices: list[Notice] = []
    for one in names:
        result = client.run(_exact_script(one.text) if name is None and client.dialect is KVQL else ast.ShowCreate(one))
        # the ordinary statement returns only the text
        groups[one.text] = [
            _parsed(row[-1], by_pragma(row[0]) if len(row) > 1 else client.dialect) for row in result.rows
        ]
        notices += result.notices
    first: _Group = []
    if name is None:
        first = [*_schemas_and_enums(client), *_lone_sequences(client, groups)]
        if not first and list(map(_trees, groups.values())) == [(ast.CreateNamespace(_MAIN),)]:
            return "", notices  # nothing was ever declared: the first write has created this namespace
        repeated = _repeated_index_names(groups)
        groups = {
            table: [new for old in group for new in _runnable(old, table, repeated)] for table, group in groups.items()
        }
    script = "\n\n".join([_text(group, client.dialect) for group in (first, *_in_order(groups)) if group])
    return reformat(iter((script,)))[1], notices


def _exact_script(table: str) -> Any:
    """Return a SHOW CREATE TABLE whose rows each have a dialect and a statement."""
    return Prepared(lambda: pb.Request(show_create=pb.ShowCreateCommand(namespace=table, with_rules=True)))


def _parsed(text: str, dialect: Dialect) -> _Statement:
    try:
        return _Statement(text, only(text, dialect), dialect)
    except (ValueError, errors.Error):
        return _Statement(text, None, dialect)


def _printed(tree: ast.Statement) -> _Statement:
    return _Statement(f"{unparse(tree)};", tree)


def _trees(group: _Group) -> tuple[ast.Statement | None, ...]:
    return tuple([one.tree for one in group])


def _text(group: _Group, usual: Dialect) -> str:
    """Join statements. Switch the rules for those of another dialect, and switch back afterwards."""
    lines = []
    rules = usual
    for statement in group:
        if statement.dialect is not rules and usual is KVQL:
            rules = statement.dialect
            lines.append(_printed(ast.UseRules(rules.name)).text)
        lines.append(statement.text)
    if rules is not usual:
        lines.append(_printed(ast.UseRules(usual.name)).text)
    return "\n".join(lines)


# ── objects that belong to no table ───────────────────────────────────────────────────────────────────────────────────


def _lone_sequences(client: Client, groups: Mapping[str, _Group]) -> _Group:
    """Return the statements for the sequences that no table creates."""
    try:
        rows = list(client.run(_SEQUENCES).rows)
    except (errors.ProgrammingError, errors.DataError, errors.NotSupportedError):  # a foreign store has no catalog
        return []
    created = {one.name.text for group in groups.values() for one in found(_trees(group), ast.CreateSequence)}
    statements = []
    for home, own, kind, start, step, least, most, cycles in rows:
        name = full_name(home, own)
        if name not in created and not is_temporary(name):
            options = ast.SequenceOptions(kind, start, step, least, most, cycle=cycles or None)
            statements.append(_printed(ast.CreateSequence(ast.Name(name), options)))
    return statements


def _schemas_and_enums(client: Client) -> _Group:
    names, enums = schemas.of_store(client)
    created: list[ast.Statement] = [ast.CreateSchema(ast.Name(name)) for name in names]
    created += [ast.CreateType(ast.Name(name), tuple(map(ast.Literal, enums[name]))) for name in sorted(enums)]
    return list(map(_printed, created))


# ── statements that would fail ────────────────────────────────────────────────────────────────────────────────────────


def _runnable(statement: _Statement, table: str, repeated: Container[tuple[str, str]]) -> _Group:
    """Return a statement, or its replacement. ``repeated`` is the result of ``_repeated_index_names``."""
    tree = statement.tree
    home = schema_of(table)
    if tree == ast.CreateNamespace(_MAIN):
        return [_printed(ast.CreateNamespace(_MAIN, if_not_exists=True))]
    if (index := _index_of(tree, table)) is not None and (home, index) in repeated:
        return [_printed(changed(tree, name=ast.Name(table), part=ast.Name(index)))]
    name = tree.name if isinstance(tree, ast.CreateIndex) and statement.dialect.has_global_index_names else None
    if name is not None and name.span is not None and (home, name.text) in repeated:
        # PostgreSQL's rules refuse a name that another table's index has, so the index gets it under KVQL's rules
        text = statement.text[: name.span.start] + _SPARE_NAME + statement.text[name.span.end :]
        renaming = ast.Alter(
            "INDEX", ast.Name(full_name(home, _SPARE_NAME)), (ast.Alteration("RENAME", new_name=name),)
        )
        return [_parsed(text, statement.dialect), _printed(renaming)]
    return [statement]


def _index_of(comment: ast.Statement | None, table: str) -> str | None:
    """Return the name of the index that a COMMENT ON INDEX is about, without its schema."""
    if not isinstance(comment, ast.CommentOn) or comment.kind != "INDEX":
        return None
    home = schema_of(table)
    return comment.name.text if home == PUBLIC else comment.name.text.removeprefix(f"{home}.")


def _repeated_index_names(groups: Mapping[str, _Group]) -> set[tuple[str, str]]:
    """Return the names that indexes of several tables in one schema have, each after that schema."""
    counts = Counter[tuple[str, str]]()
    for table, group in groups.items():
        named: list[ast.CreateIndex | ast.Constraint] = []
        named += found(_trees(group), ast.CreateIndex)
        named += [one for one in found(_trees(group), ast.Constraint) if one.kind in ("PRIMARY KEY", "UNIQUE")]
        counts.update([(schema_of(table), one.name.text) for one in named if one.name])
    return {name for name, count in counts.items() if count > 1}


# ── order ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def _in_order(groups: Mapping[str, _Group]) -> Iterator[_Group]:
    """Yield the statements of each table after those of the tables that it needs.

    If tables reference each other, their foreign keys are added at the end.
    """
    for_sequences = _needed_for_sequences(groups)
    waiting = {name: (_needed(group) | for_sequences[name]) - {name} for name, group in groups.items()}
    later: _Group = []

    def must_wait(name: str) -> tuple[bool, bool]:
        """Only foreign keys can be postponed."""
        return bool(found(_trees(groups[name]), ast.CreateView)), not for_sequences[name].isdisjoint(waiting)

    while waiting:
        ready = [name for name, needed in waiting.items() if needed.isdisjoint(waiting)]
        for name in ready:
            del waiting[name]
            yield groups[name]
        if not ready:
            name = min(waiting, key=must_wait)
            del waiting[name]
            now, postponed = _without_foreign_keys(groups[name], name, set(waiting))
            later += postponed
            yield now
    yield later


def _parent(constraint: ast.Constraint) -> str:
    return "" if constraint.parent is None else constraint.parent.text


def _needed(group: _Group) -> set[str]:
    """Return the tables that statements reference or read."""
    trees = _trees(group)
    sources: list[ast.Source | ast.Join] = [*found(trees, ast.Source), *found(trees, ast.Join)]
    return {source.namespace.text for source in sources} | set(map(_parent, found(trees, ast.Constraint)))


def _needed_for_sequences(groups: Mapping[str, _Group]) -> dict[str, set[str]]:
    """Return the tables that must come before each table, so that all sequences get their names.

    The owner of a sequence comes before the tables that share it. It also comes before a table that would otherwise
    take its name for a ``serial`` or identity column, as a new ``users`` would from a renamed one.
    """
    automatic: dict[str, set[str]] = {}
    owners: dict[str, str] = {}
    for table, group in groups.items():
        trees = _trees(group)
        columns = [one for one in found(trees, ast.FieldDef) if one.identity or one.type.name in SERIALS]
        unnamed = [one for one in columns if one.sequence is None or one.sequence.name is None]
        automatic[table] = {sequence_name(table, one.name.text) for one in unnamed}
        owners |= {one.name.text: table for one in found(trees, ast.SequenceOptions) if one.name}
        for change in [one for one in found(trees, ast.Alter) if one.kind == "SEQUENCE"]:
            new_name = change.actions[0].new_name
            owners[full_name(schema_of(table), new_name.text) if new_name else change.name.text] = table
    owners = {name: table for table, names in automatic.items() for name in names} | owners
    needed = {}
    for table, group in groups.items():
        names = automatic[table] | {one.name.text for one in found(_trees(group), ast.CreateSequence)}
        needed[table] = {owners[name] for name in names if name in owners} - {table}
    return needed


def _without_foreign_keys(group: _Group, table: str, parents: set[str]) -> tuple[_Group, _Group]:
    """Split a table's statements into those that can run before ``parents`` exist, and the others."""
    keys = [key for key in found(_trees(group), ast.Constraint) if _parent(key) in parents]
    now: _Group = []
    later = [_printed(_adding(table, key)) for key in keys]
    for statement in group:
        tree = statement.tree
        if isinstance(tree, ast.CommentOn) and tree.kind == "CONSTRAINT" and tree.part in [key.name for key in keys]:
            later.append(statement)
        elif not any(one in keys for one in found(tree, ast.Constraint)):
            now.append(statement)
        elif isinstance(tree, ast.CreateNamespace):
            now.append(_without_constraints(statement, tree, keys))
    return now, later


def _adding(table: str, key: ast.Constraint) -> ast.Alter:
    return ast.Alter("TABLE", ast.Name(table), (ast.Alteration("ADD_CONSTRAINT", constraints=(key,)),))


def _without_constraints(statement: _Statement, table: ast.CreateNamespace, keys: list[ast.Constraint]) -> _Statement:
    """Cut constraints out of a CREATE TABLE. Printing its tree would lose the quotes that PostgreSQL's rules need."""
    text = statement.text
    spans = [one.span for one in table.constraints if one in keys and one.span is not None]
    for span in sorted(spans, key=lambda one: -one.start):
        text = text[: span.start].removesuffix(", ") + text[span.end :]
    return _parsed(text, statement.dialect)
