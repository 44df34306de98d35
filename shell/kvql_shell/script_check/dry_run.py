"""Check statements with the server's own code, on an empty store in memory.

Definitions are carried out there, so that later statements find their tables. Other statements are only planned. A
table that the script does not define may exist in the real store with any columns. An empty namespace stands in for it,
and only the errors that no definition could prevent are reported.
"""

from __future__ import annotations

from contextlib import suppress
from enum import Enum, auto
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from kvql import ast, errors
from kvql.compiler.error_positions import span_of
from kvql.errors import Error
from kvql.language.dialects import KVQL, Dialect
from kvql.language.full_names import schema_of
from kvql.language.names import sql_table
from kvql.node import Node, changed, found
from kvql_shell.script_check import mentions, query_rewriting
from kvql_shell.script_check.certainty import breaks_options, is_certain
from kvql_shell.script_check.query_rewriting import STAND_IN

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.parser.bulk_put_parser import Columns
    from kvql_shell.script_check.schema import Schema

Descriptions: TypeAlias = dict[str, list[tuple[Any, ...]]]
"""The rows of DESCRIBE for some tables."""

_TIMEOUT_S: Final = 5.0
_AMBIGUOUS_MAX: Final = 20
_CREATIONS: Final = (ast.CreateNamespace, ast.CreateView)
_CHANGES: Final = (ast.AlterNamespace, ast.DropNamespace, ast.DropIndex, ast.Alter, ast.Drop, ast.CommentOn)
_DEFINITIONS: Final = (*_CREATIONS, *_CHANGES, ast.CreateIndex, ast.CreateSequence, ast.CreateSchema, ast.CreateType)


class _Known(Enum):
    """How much the empty store has in common with the real one, for one name."""

    NOTHING = auto()
    EXISTENCE = auto()
    """It exists, but its fields or their types depend on its pairs."""
    DEFINITION = auto()
    """It has the same definition, or exists in neither."""


class Rehearsal:
    """Checks the statements of one script, in order. With ``schema``, all other names are unknown to the real store."""

    def __init__(self, schema: Schema | None = None) -> None:
        self._schema = schema
        self._client: Client | None = None
        """The connection to the empty store. Without a schema, a script of PUTs never opens it."""
        self._known: dict[str, _Known] = {}
        self._others = _Known.NOTHING if schema is None else _Known.DEFINITION
        self._has_all_objects = schema is not None
        """Whether the empty store has all sequences and indexes of the real one."""
        self._present: set[str] = set()
        """Some names that need no new stand-in."""
        self._defined: set[str] = set()
        self._same_options: set[str] = set()
        """The namespaces whose rules for keys and values are those of the real store."""
        self._by_columns: dict[frozenset[str], ast.Name] = {}
        self._in_transaction = False
        self._has_uncommitted = False
        self.is_unchanged = True
        """Whether another script could begin with this state."""

    def close(self) -> None:
        if self._client is not None:
            self._client.close()
            self._client = None

    def forget(self) -> None:
        """Go on as if any table could have any definition."""
        self.close()
        self._schema = None
        self._others = _Known.NOTHING
        self._has_all_objects = False
        self.is_unchanged = False
        self._known.clear()
        self._present.clear()
        self._defined.clear()
        self._same_options.clear()
        self._by_columns.clear()

    def descriptions(self) -> Descriptions:
        """Describe the tables that the script has defined or changed, as they are now."""
        described: Descriptions = {}
        for name in self._defined:
            with suppress(Error):  # it was dropped
                described[name] = self._run(ast.Describe(ast.Name(name)))
        return described

    def check(self, statement: ast.Statement, dialect: Dialect, used: str | None) -> None:
        """Raise an error if a statement can never run after the earlier ones. ``used`` is from the last USE."""
        inner = statement.statement if isinstance(statement, ast.DryRun) else statement
        if isinstance(inner, ast.Import):
            self._follow_import(inner.namespace or self._in_use(used))
            return
        keyed = query_rewriting.with_written_keys(statement)
        statement = query_rewriting.query_in(statement)
        nodes = found(statement, Node)
        if any(isinstance(node, ast.File) for node in nodes):
            statement = query_rewriting.without_files(statement)
        has_parameters = any(isinstance(node, ast.Param) for node in nodes)
        statement = query_rewriting.with_values(statement, dialect)
        match statement:
            case ast.Begin() | ast.Commit() | ast.Rollback():
                self._follow_transaction(statement)
            case ast.RestoreRevision(where=where) if where is not None:
                try:
                    self._plan(ast.ShowHistory(where=where), dialect, knows_values=not has_parameters)
                finally:
                    self.forget()
            case ast.RestoreNamespace() | ast.RestoreRevision():
                self.forget()
            case _ if mentions.changes_unnamed_tables(statement):
                self.forget()
            case _ if names := mentions.temporary_names(statement):  # one name can now mean two tables
                self._lose_track(names)
                self.is_unchanged = False
            case ast.Use(namespace=name):
                self._may_create(name)
            case _ if isinstance(statement, _DEFINITIONS):
                self._define(statement, dialect, knows_values=not has_parameters)
            case _:
                self._plan(statement, dialect, knows_values=not has_parameters)
                if isinstance(statement, ast.KeyTransfer) and statement.into is not None:
                    self._may_create(statement.into)
                if keyed is not None:
                    self._check_keys(keyed, dialect, getattr(keyed, "namespace", None) or self._in_use(used))

    def doubtful(self, series: Columns, used: str | None) -> list[int]:
        """Return the places of the PUTs in a series that need ``check``. One statement for all is much faster."""
        name = self._in_use(used)
        if not self._knows_options(name):
            return []
        pairs = tuple(map(ast.Pair, map(ast.Literal, series.keys), map(ast.Literal, series.values)))

        def error_of(some: tuple[ast.Pair, ...]) -> Error | None:
            return self._error_in(name, ast.Upsert(some), KVQL)

        if error_of(pairs) is None:
            return []
        return [place for place, pair in enumerate(pairs) if (e := error_of((pair,))) and breaks_options(e, [])]

    def _follow_transaction(self, statement: ast.Begin | ast.Commit | ast.Rollback) -> None:
        """The empty store commits each definition at once, because an error would end its transaction."""
        if isinstance(statement, ast.Rollback) and self._has_uncommitted:
            self.forget()
        if not isinstance(statement, ast.Rollback) or statement.savepoint is None:
            self._in_transaction = isinstance(statement, ast.Begin)
            self._has_uncommitted = False

    # ── the rules for keys and values ─────────────────────────────────────────────────────────────────────────────

    def _in_use(self, used: str | None) -> ast.Name:
        first = None if self._schema is None else self._schema.namespace
        return ast.Name(used or first or STAND_IN)

    def _knows_options(self, name: ast.Name) -> bool:
        if self._schema is None:
            return False
        self._open()
        return name.text in self._same_options

    def _note_created(self, name: ast.Name) -> None:
        """A new namespace takes its rule for keys from the settings of its store."""
        if self._schema is not None and self._schema.has_word_keys:
            self._same_options.add(name.text)

    def _follow_import(self, name: ast.Name) -> None:
        """If IMPORT creates a namespace, the file decides its options."""
        self._may_create(name)
        if self._knows_options(name) and self._level(name) is _Known.NOTHING:
            self._same_options.remove(name.text)
            self.is_unchanged = False

    def _check_keys(self, statement: ast.Statement, dialect: Dialect, name: ast.Name) -> None:
        if self._knows_options(name):
            error = self._error_in(name, query_rewriting.with_values(statement, dialect), dialect)
            if error is not None and breaks_options(error, found(statement, Node)):
                if error.hint and self._level(name) is _Known.NOTHING:  # only its stand-in exists
                    altering = f"ALTER NAMESPACE {sql_table(name.text)} SET"
                    error.hint = error.hint.replace(altering, f"CREATE NAMESPACE {sql_table(name.text)} WITH")
                raise error

    def _error_in(self, name: ast.Name, statement: ast.Statement, dialect: Dialect) -> Error | None:
        """Try a statement with this namespace in use. It changes nothing."""
        assert self._client is not None
        self._client.namespace = name.text
        try:
            self._run(ast.DryRun(statement) if isinstance(statement, ast.Write) else statement, dialect)
        except Error as e:
            return e
        finally:
            self._client.namespace = STAND_IN
        return None

    # ── statements about rows ─────────────────────────────────────────────────────────────────────────────────────

    def _plan(self, statement: ast.Statement, dialect: Dialect, *, knows_values: bool) -> None:
        nodes = found(statement, Node)
        if query_rewriting.harmless(statement, nodes) is None:
            return
        self._open()
        names = mentions.tables(statement, nodes)
        self._stand_in(names)
        planned = self._with_inserted_columns(statement)
        harmless = query_rewriting.harmless(planned, found(planned, Node) if planned is not statement else nodes)
        assert harmless is not None
        try:
            self._run(harmless, dialect)
        except Error as e:
            self._judge(e, nodes, names, knows_values=knows_values and not query_rewriting.depends_on_rows(nodes))
            if (hidden := self._behind_ambiguity(harmless, e, dialect)) is not None:
                self._judge(hidden, nodes, names, knows_values=False)
        for node in nodes:
            if isinstance(node, ast.Insert):
                self._may_create(node.namespace)

    def _behind_ambiguity(self, statement: ast.Statement, error: Error, dialect: Dialect) -> Error | None:
        """In a join of stand-ins, each bare name is ambiguous. Return the misplaced call that this error hides."""
        for _ in range(_AMBIGUOUS_MAX):
            if error.sqlstate != errors.AMBIGUOUS_COLUMN:
                return error if error.sqlstate in (errors.GROUPING, errors.WINDOWING) else None
            statement = query_rewriting.with_qualified(statement, error.span)
            try:
                self._run(statement, dialect)
            except Error as e:
                error = e
            else:
                break
        return None

    def _with_inserted_columns(self, statement: ast.Statement) -> ast.Statement:
        """Let an INSERT into an unknown table write into one that has the columns which it names."""
        if not isinstance(statement, ast.Insert) or not statement.columns or self._is_defined(statement.namespace):
            return statement
        if statement.members:  # their columns are the same in every namespace
            return statement
        columns = frozenset(column.parts[0] for column in statement.columns)
        if columns not in self._by_columns:
            self._by_columns[columns] = ast.Name(f"{STAND_IN}{len(self._by_columns)}")
            fields = tuple([ast.FieldDef(ast.Name(column), ast.TypeName("json")) for column in sorted(columns)])
            with suppress(Error):
                self._run(ast.CreateNamespace(self._by_columns[columns], fields, table=True))
        alias = statement.alias or statement.namespace
        insert: ast.Insert = changed(statement, namespace=self._by_columns[columns], alias=alias)
        return insert

    def _judge(self, error: Error, nodes: list[Node], names: list[ast.Name], *, knows_values: bool) -> None:
        """Raise an error of the empty store if the real one would have it, too."""
        if any(isinstance(node, ast.AsOf) or getattr(node, "history", False) for node in nodes):
            knows_tables = False  # the tables may have had other definitions
        elif error.sqlstate == errors.NO_SUCH_NAMESPACE:
            knows_tables = any(map(self._is_defined, names))  # all other names have stand-ins
        else:
            knows_tables = self._knows_all(nodes, names)
        if is_certain(error, nodes, knows_tables=knows_tables, knows_values=knows_values):
            raise error

    def _knows_all(self, nodes: list[Node], names: list[ast.Name]) -> bool:
        uses_session = any(
            (isinstance(node, ast.Insert) and node.namespace is None)
            or (isinstance(node, ast.Select) and node.source is None and _may_read_session(node))
            for node in nodes
        )
        lacks_objects = not self._has_all_objects and mentions.has_other_objects(nodes)
        return not uses_session and not lacks_objects and all(map(self._is_defined, names))

    # ── definitions ───────────────────────────────────────────────────────────────────────────────────────────────

    def _define(self, statement: ast.Statement, dialect: Dialect, *, knows_values: bool) -> None:
        self._open()
        self.is_unchanged = False
        self._has_uncommitted |= self._in_transaction
        nodes, targets = found(statement, Node), mentions.defined(statement)
        names = mentions.tables(statement, nodes)
        new = mentions.new_name(statement)
        may_exist = new is not None and self._level(new) is _Known.NOTHING
        if new is not None and may_exist:
            names = [name for name in names if name != new]
            self._remove_stand_in(new)
        if new is not None and not self._has_all_objects:
            self._assume_schema(new.text)
        shows_options = isinstance(statement, ast.CreateNamespace | ast.AlterNamespace | ast.CreateIndex)
        if may_exist or not shows_options or not knows_values:
            self._same_options -= {name.text for name in targets}
        self._stand_in(names)
        self._present -= {name.text for name in targets}
        if isinstance(statement, _CHANGES) and not all(map(self._may_change, names)):
            self._lose_track(targets)
            return
        try:
            self._run(_without_rows(statement), dialect)
        except Error as e:
            try:
                self._judge(e, nodes, names, knows_values=knows_values)
            finally:
                self._lose_track(targets)
        else:
            self._defined.update(name.text for name in targets)
            self._record(statement, names, may_exist=may_exist)
            if knows_values and isinstance(statement, ast.CreateNamespace) and self._may_change(statement.namespace):
                self._note_created(statement.namespace)

    def _record(self, statement: ast.Statement, names: list[ast.Name], *, may_exist: bool) -> None:
        """Note what is known about the tables of a definition that has succeeded."""
        targets = mentions.defined(statement)
        level = self._level(targets[0]) if targets else _Known.NOTHING
        if isinstance(statement, ast.DropNamespace | ast.Drop):
            level = _Known.DEFINITION
        elif isinstance(statement, _CREATIONS):
            if statement.if_not_exists and (may_exist or level is _Known.EXISTENCE):
                return
            is_declared = isinstance(statement, ast.CreateView) or (statement.table and statement.select is None)
            is_exact = is_declared and all(self._is_defined(name) for name in names if name != targets[0])
            level = _Known.DEFINITION if is_exact else _Known.EXISTENCE
        self._known.update({name.text: level for name in targets})

    def _lose_track(self, names: list[ast.Name]) -> None:
        self._has_all_objects = False
        self._known.update({name.text: _Known.NOTHING for name in names})
        self._same_options -= {name.text for name in names}

    def _level(self, name: ast.Name) -> _Known:
        return _Known.NOTHING if name.text == STAND_IN else self._known.get(name.text, self._others)

    def _is_defined(self, name: ast.Name | None) -> bool:
        return name is not None and self._level(name) is _Known.DEFINITION

    def _may_change(self, name: ast.Name) -> bool:
        return self._level(name) is not _Known.NOTHING

    # ── the empty store ───────────────────────────────────────────────────────────────────────────────────────────

    def _run(self, statement: ast.Statement, dialect: Dialect = KVQL) -> list[tuple[Any, ...]]:
        assert self._client is not None
        self._client.dialect = dialect
        try:
            return list(self._client.run(statement, timeout=_TIMEOUT_S).rows)
        except Error as e:
            raise e.at(
                span_of(statement, e.item, e.part, e.facts.get("subject")) if e.item or e.part else None
            ) from None

    def _open(self) -> None:
        if self._client is not None:
            return
        from kvql.client import Client

        self._client = Client.in_process(":memory:", STAND_IN)
        self._create(STAND_IN)
        if self._schema is not None:
            self._copy(self._schema)

    def _copy(self, schema: Schema) -> None:
        """Create the tables of the real store. A definition that fails is repeated after the others."""
        from kvql.files import schemas

        assert self._client is not None
        schemas.create(self._client, schema.schemas, schema.enums)
        self._same_options.update(schema.tables)
        waiting = [statement for statements in schema.tables.values() for statement in statements]
        while waiting and len(failed := [one for one in waiting if not self._copied(one)]) < len(waiting):
            waiting = failed
        for statement in waiting:
            self._lose_track(mentions.defined(statement))
        if hidden := [ast.Name(name) for name, statements in schema.tables.items() if not statements]:
            self._lose_track(hidden)
        for sequence in schema.sequences:
            self._copied(ast.CreateSequence(ast.Name(sequence), if_not_exists=True))
        self._may_create(ast.Name(schema.namespace) if schema.namespace else None)
        self.is_unchanged = True

    def _copied(self, statement: ast.Statement) -> bool:
        try:
            self._run(statement)
        except Error:
            return False
        self._record(statement, mentions.tables(statement, found(statement, Node)), may_exist=False)
        return True

    def _create(self, name: str) -> bool:
        """Create a stand-in, unless the name exists. Return whether it is new."""
        if name in self._present:
            return False
        self._present.add(name)
        self._assume_schema(name)
        try:
            self._run(ast.CreateNamespace(ast.Name(name), table=True))
        except Error:
            return False
        return True

    def _assume_schema(self, table: str) -> None:
        if "." in table:
            with suppress(Error):
                self._run(ast.CreateSchema(ast.Name(schema_of(table))))

    def _stand_in(self, names: list[ast.Name]) -> None:
        for name in names:
            if self._level(name) is _Known.NOTHING:
                self._create(name.text)

    def _remove_stand_in(self, name: ast.Name) -> None:
        for kind in ("TABLE", "VIEW", "MATERIALIZED VIEW"):
            with suppress(Error):
                self._run(ast.Drop(kind, (name,), if_exists=True, cascade=True))
                return

    def _may_create(self, name: ast.Name | None) -> None:
        """Note that a write creates this namespace if it is missing."""
        if name is not None and self._is_defined(name):
            self._open()
            if self._create(name.text):
                self._known[name.text] = _Known.NOTHING
                self._note_created(name)
                self.is_unchanged = False


def _may_read_session(select: ast.Select) -> bool:
    return bool(found(select, ast.Column) or found(select, ast.Star))


def _without_rows(statement: ast.Statement) -> ast.Statement:
    if isinstance(statement, ast.CreateNamespace) and statement.select is not None:
        statement = changed(statement, no_data=True)
    if isinstance(statement, ast.CreateView) and statement.materialized:
        statement = changed(statement, no_data=True)
    return statement
