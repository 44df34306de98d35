"""Check the definitions that an undo has changed against the rows and views as they are after it."""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from contextlib import contextmanager

from msgspec.structs import replace

from kvql import errors
from kvql.errors import Error
from kvql_server.catalog.auth import rights_on
from kvql_server.catalog.records import EXPIRING, FOREIGN_KEY, Constraint, Index, Namespace
from kvql_server.model import content_types
from kvql_server.request.key_rule import KEYS, allows_text, change_rule
from kvql_server.statements.admin import indexes
from kvql_server.statements.admin.tables import constraints, row_rewrites, views
from kvql_server.statements.admin.tables.schema import Schema, token
from kvql_server.statements.constraints import checking
from kvql_server.statements.constraints.row_lookup import Table
from kvql_server.statements.undoing.catalog.catalogs import Id, Relation, open_table
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Conflict, Report
from kvql_server.statements.undoing.values import cells
from kvql_server.statements.undoing.values.namespace_undo import is_of_data


class Validation:
    """Checks one table, view or namespace of the target."""

    def __init__(self, schema: Schema, commits: Commits, report: Report, id: Id, name: str) -> None:
        self._schema = schema
        self._transaction = schema.transaction
        self._commits = commits
        self._report = report
        self._id = id
        self._name = name
        now = commits.catalogs.now.stored(id)
        self._now = Namespace("") if now is None else now.record
        self._is_restored = id not in commits.catalogs.now.live

    @contextmanager
    def _blaming(self, title: str = "", reason: str = "") -> Iterator[None]:
        """Turn an error into a conflict of one part. If that is withdrawn already, or not named, the whole is."""
        try:
            yield
        except Error as e:
            if not is_of_data(e):
                raise
            detail = f" ({e.hint})" if e.hint and e.sqlstate.startswith("23") else ""
            self._report.withdraw(self._part(title), Conflict(self._name, reason or e.message + detail))

    def _part(self, title: str) -> Hashable:
        return (self._id, title) if title and (self._id, title) not in self._report.withdrawn else self._id

    async def _target(self) -> Namespace:
        record = await self._schema.get(self._name)
        open_table(self._transaction, self._name, record)
        return record

    async def build(self) -> None:
        """Build the new indexes. Call this after the rows were written, because they may remove duplicates."""
        await self._check_keys(await self._target())
        record = await self._target()
        for index in record.indexes:
            if index not in self._now.indexes:
                with self._blaming(_title(index)):
                    await indexes.build(self._transaction, self._schema.call, self._name, index, record.fields)

    async def _check_keys(self, record: Namespace) -> None:
        """If some rows were written under another primary key, let its index enforce it instead of their keys."""
        before = self._commits.earliest.stored(self._id)
        origins = [self._now, *([before.record] if before else [])]
        if not record.keyed or all(_key_form(one) == _key_form(record) for one in origins):
            return
        table = Table(self._name, record)
        assert table.key is not None
        async for whole in self._transaction.scan(self._name):
            async for page in self._schema.call.work.pieces(list(whole)):
                found = table.rows([entry.value for _, entry in page])
                has_nulls = any(row.get(name) is None for row in found for name in table.key.columns)
                if has_nulls or table.keys(found) != [key for key, _ in page]:
                    own = [replace(one, id=token()) if one.name == table.key.name else one for one in record.indexes]
                    await self._schema.change(self._name, keyed=False, indexes=tuple(own))
                    return

    async def check(self, undone_rules: set[str]) -> None:
        record = await self._target()
        await self._check_views(record)
        if record.view is not None:
            return
        await self._check_options(record)
        await self._check_not_null(record)
        if rights_on(self._commits.user, record).reach is None:
            self._transaction.writing.constrain(self._name)  # errors may show its values
        present = {(field.number, field.type, field.arguments) for field in self._now.fields}
        changed = {one.name for one in record.fields if (one.number, one.type, one.arguments) not in present}
        await self._check_rules(record, undone_rules, changed)
        for child, key in await constraints.referencing(self._schema, self._name):
            is_older = child in self._now.children
            if is_older and (changed & {*key.parent_columns} or record.unique_index(key.parent_columns) is None):
                with self._blaming(reason=f"a foreign key of {await self._title_of(child)} depends on its definition"):
                    await self._check_constraint(child, key)

    async def _check_rules(self, record: Namespace, undone: set[str], changed: set[str]) -> None:
        """Validate the rules that come back, and those on columns whose values have ``changed``."""
        for index in record.indexes if record.fields else ():
            is_due = changed or self._is_restored or _title(index) in undone
            if index.unique and index not in self._now.indexes and is_due:
                with self._blaming(_title(index)):
                    await checking.validate(self._transaction, self._schema.call, self._name, index.name)
        for one in record.constraints:
            title = f"constraint {one.name}"
            is_new = title in undone or (self._is_restored and (one.parent or one not in self._now.constraints))
            if (one.check or one.parent) and (is_new or changed & {*one.columns}):
                with self._blaming(title):
                    await self._check_constraint(self._name, one)

    async def _title_of(self, name: str) -> str:
        return self._commits.title_of(Relation(name, await self._schema.get(name)))

    async def _check_constraint(self, table: str, constraint: Constraint) -> None:
        if constraint.kind == FOREIGN_KEY:
            parent = await self._schema.catalog.namespace(self._transaction, constraint.parent)
            if parent is None or parent.unique_index(constraint.parent_columns) is None:
                raise errors.error(
                    errors.NO_SUCH_OBJECT, f"constraint {constraint.name} has no unique key to reference"
                )
            await constraints.check_types(self._schema, table, constraint)
            was = self._commits.catalogs.now.stored(Relation(constraint.parent, parent).id)
            open_table(self._transaction, constraint.parent, parent)
            is_first = was is None or not was.record.children
            if is_first and (
                EXPIRING & parent.options.keys() or await row_rewrites.expire(self._schema, constraint.parent)
            ):
                message = f"constraint {constraint.name} cannot reference rows that expire"
                raise errors.error(errors.NOT_SUPPORTED, message)
        await constraints.validate(self._schema, table, constraint)

    async def _check_options(self, record: Namespace) -> None:
        transaction, call = self._transaction, self._schema.call
        new = {name: value for name, value in record.options.items() if value != self._now.options.get(name)}
        if content_types.allows_scripts(new.get("types")):
            await call.access.check_publishing(transaction, call.principal, "let a namespace serve scripts")
        for option in sorted(EXPIRING & new.keys()) if record.children else ():
            reason = "its rows cannot expire, because a foreign key references it"
            self._report.withdraw(self._part(f"option {option}"), Conflict(self._name, reason))
        with self._blaming(f"option {KEYS}"):
            if record.keyed and not allows_text(record):
                raise errors.error(errors.NOT_SUPPORTED, "its primary key needs keys = 'text'")
            await change_rule(transaction, call, self._name, self._now, text=allows_text(record))

    async def _check_not_null(self, record: Namespace) -> None:
        required = {field.number for field in self._now.fields if field.not_null}
        names = [field.name for field in record.fields if field.not_null and field.number not in required]
        if not names:
            return
        async for key, entry in self._commits.work.each(self._transaction.scan(self._name)):
            row = cells.of_row(entry.value)
            for name in [name for name in names if name not in row]:
                reason = f"it has no value for column {name}, which was NOT NULL"
                conflict = Conflict(self._name, reason, key, cells.row_title(record, row))
                self._report.withdraw(self._part(f"NOT NULL of column {name}"), conflict)

    async def _check_views(self, record: Namespace) -> None:
        """Check that this view, and those that stay on top of this namespace, still give their columns."""
        is_back = record.materialized is not None and self._id not in self._commits.catalogs.now.live
        if is_back or (record.view is not None and record.view.query != (self._now.view and self._now.view.query)):
            with self._blaming(reason="its query no longer fits its tables"):
                await views.check_fit(self._schema, self._name)
        if record.fields != self._now.fields:
            for name in [name for name in record.readers if name in self._now.readers]:
                with self._blaming(reason=f"{await self._title_of(name)} depends on its columns"):
                    await views.check_fit(self._schema, name)


def _title(index: Index) -> str:
    return f"constraint {index.name.strip()}" if index.constraint else f"index {index.name}"


def _key_form(record: Namespace) -> object:
    """Return all on which the key of a row depends."""
    key = record.primary_key if record.keyed else None
    fields = {field.name: (field.number, field.type, field.arguments) for field in record.fields}
    return key and [fields[name] for name in key.columns]
