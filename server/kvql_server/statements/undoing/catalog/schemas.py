"""Undo the changes of schemas and enums.

The enums go back first. Then all three catalogs have the same copies of them, so the other phases see no change of a
type. Schemas and enums are removed last, if nothing needs them any more.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from copy import copy
from typing import TypeAlias, TypeVar

from msgspec.structs import replace

from kvql import errors
from kvql.language.full_names import is_temporary
from kvql.values.enum_types import EnumType
from kvql_server.catalog import schemas
from kvql_server.catalog.records import NAMESPACE, SCHEMA, SEQUENCES, TYPE
from kvql_server.catalog.schemas import EnumRecord, Owned, SchemaRecord
from kvql_server.engines.base import SYSTEM_NAMESPACE, Put
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.sql import enum_uses
from kvql_server.statements.admin.schemas import enum_label_renaming, enums, restoring
from kvql_server.statements.admin.tables.schema import Schema
from kvql_server.statements.undoing.catalog import catalogs, enum_labels
from kvql_server.statements.undoing.catalog.catalogs import Definitions, Id, Sides, open_table
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Conflict, Report

_Record = TypeVar("_Record", SchemaRecord, EnumRecord)
_Labels: TypeAlias = tuple[tuple[str, str], ...]


def _types_of(catalog: Definitions) -> dict[int, EnumType]:
    return {one.oid: one.named(name) for name, one in catalog.enums.items()}


def _with_types(catalog: Definitions, types: Mapping[int, EnumType], renamings: enum_labels.Renamings) -> Definitions:
    """Return a catalog whose tables have these definitions of their enums, and the new texts of their labels."""
    made = copy(catalog)
    made.live = dict(catalog.live)
    for id, relation in catalog.live.items() if types else ():
        if renamings:
            made.live[id] = relation._replace(record=enum_labels.in_record(renamings, relation.name, relation.record))
        for oid, old in enum_uses.of_record(relation.record).items():
            if types.get(oid, old) != old:
                made.live[id] = relation._replace(record=enum_uses.with_enum(made.live[id].record, old, types[oid]))
    made.named = {one.name: one for one in made.live.values()}
    return made


def _comment_of(record: Owned | None) -> str | None:
    return None if record is None else record.comment


class SchemaUndo:
    """Its constructor and ``begin`` replace ``commits.catalogs``."""

    def __init__(self, changes: Schema, commits: Commits) -> None:
        self._changes = changes
        self._transaction = changes.transaction
        self._commits = commits
        self._catalogs = commits.catalogs
        before, after, now = commits.catalogs
        self._types = Sides(*map(_types_of, commits.catalogs))
        self._schemas = [
            name
            for name in before.schemas | after.schemas
            if _comment_of(before.schemas.get(name)) != _comment_of(after.schemas.get(name))
        ]
        self._oids = [oid for oid in self._types.before | self._types.after if self._is_changed(oid)]
        self._target: dict[int, EnumType] = {}
        self.tables: dict[Id, str] = {}
        """The tables that have got other copies of enums, and so perhaps new indexes."""
        self._show(now, self._types.before | self._types.after | self._types.now)

    @property
    def has_changes(self) -> bool:
        return bool(self._schemas or self._oids)

    def _show(self, now: Definitions, types: Mapping[int, EnumType]) -> None:
        before, after, _ = self._catalogs
        commits = self._commits
        commits.catalogs = Sides(
            _with_types(before, types, commits.renamed_before), _with_types(after, types, commits.renamed_after), now
        )

    def _show_target(self, now: Definitions) -> None:
        """Show the catalogs with the enums of the target, which ``now`` has already."""
        before, after, present = [catalog.enums.values() for catalog in self._catalogs]
        self._commits.renamed_before = enum_labels.between(before, now.enums.values())
        self._commits.renamed_after = enum_labels.between(after, present)
        self._show(now, self._types.before | self._types.after | self._types.now | self._target)

    def _records(self, oid: int) -> list[EnumRecord | None]:
        both = zip(self._catalogs, self._types, strict=True)
        return [catalog.enums[types[oid].name] if oid in types else None for catalog, types in both]

    def _is_changed(self, oid: int) -> bool:
        before, after, _ = map(_comment_of, self._records(oid))
        return before != after or self._types.before.get(oid) != self._types.after.get(oid)

    def check_rights(self) -> None:
        """Raise 42501 unless the user owns each schema and enum that goes back."""
        user = self._commits.user
        states: list[Iterable[Owned | None]] = [self._records(oid) for oid in self._oids]
        states += [[catalog.schemas.get(name) for catalog in self._catalogs] for name in self._schemas]
        for sides in states:
            *_, last = filter(None, sides)
            if not (user.is_admin or last.belongs_to(user)):
                raise self._commits.denied("the undo would change a schema or type that belongs to another user")

    # ── before the tables ─────────────────────────────────────────────────────────────────────────────────────

    async def begin(self, report: Report) -> None:
        transaction = self._transaction
        self._target = dict(self._types.now)
        self.tables = {}
        if not self.has_changes:
            self._show_target(self._catalogs.now)
            return
        for prefix in (SCHEMA, TYPE):
            transaction.guard(SYSTEM_NAMESPACE, prefix, prefix_end(prefix))
        for name in self._schemas:
            self._merge_schema(name, report)
        records = {oid: self._merge_enum(oid, report) for oid in self._oids if oid not in report.withdrawn}
        names = [one.name for one in self._target.values()]
        for oid in records.keys() & self._target.keys():
            if names.count(name := self._target[oid].name) > 1:
                report.withdraw(oid, Conflict(name, "the name is in use again"))
        report.settle()
        for oid in records.keys() & self._types.now.keys():  # types may exchange their names
            transaction.delete(SYSTEM_NAMESPACE, TYPE + self._types.now[oid].name)
        for record in filter(None, records.values()):
            await self._put_enum(record)
        now = await catalogs.read(transaction.look, transaction.store_time, self._commits.work)
        self._show_target(now)

    def _merge_schema(self, name: str, report: Report) -> None:
        before, after, now = [catalog.schemas.get(name) for catalog in self._catalogs]
        if after and not now:
            report.skip(Conflict(name, "the schema was dropped later", is_repaired=before is None))
        elif now and not after:
            report.skip(Conflict(name, "the name is in use again", is_repaired=True))
        elif before and after and now:
            schemas.put(self._transaction, name, _with_comment(Sides(before, after, now), name, report))
            report.defined("ALTER", name, f"the comment on schema {name} is restored")
        elif before:
            schemas.put(self._transaction, name, self._renamed(before) or replace(before, grants=()))
            report.defined("CREATE", name, f"schema {name} is restored")

    def _renamed(self, record: SchemaRecord) -> SchemaRecord | None:
        """Return today's record of a schema that the commits have only renamed, so that it keeps its grants."""
        before, after, now = [catalog.schemas for catalog in self._catalogs]
        names = [name for name, one in after.items() if one == record and name not in before]
        return now.get(names[0]) if len(names) == 1 else None

    def _merge_enum(self, oid: int, report: Report) -> EnumRecord | None:
        """Enter an enum into the target or remove it there, and return its record."""
        before, after, now = self._records(oid)
        names = [types[oid].name for types in self._types if oid in types]
        name = names[-1]
        if bool(after) != bool(now):
            report.withdraw(oid, Conflict(name, f"the type was {'created' if now else 'dropped'} later"))
            return now
        if before is None:
            if self._types.after[oid] != self._types.now[oid]:
                report.overwrite_or_withdraw(oid, Conflict(name, "the type was changed later"))
            del self._target[oid]
            return None
        record = before
        if after and now:
            record = _with_comment(Sides(before, after, now), name, report)
            sides = Sides(before.identified, after.identified, now.identified)
            record = record.with_labels(_labels(sides, name, report))
            name = report.merged(names[0], names[1], name, name, "its name")
        report.defined("ALTER" if now else "CREATE", name, f"type {name} is restored")
        self._target[oid] = record.named(name)
        return record

    async def _put_enum(self, record: EnumRecord) -> None:
        new = self._target[record.oid]
        schemas.put(self._transaction, new.name, record)
        for table, old in (await enums.users(self._changes, new.oid)).items():
            if old != new:
                await enums.replace_copy(self._changes, table, old, new)
                self.tables[(await self._changes.get(table)).identity(table)] = table

    async def rename_labels(self, installed: Mapping[Id, str]) -> None:
        """Rename the labels in the rows of the tables that come back. ALTER TYPE has not reached these."""
        commits = self._commits
        for id, name in installed.items() if commits.renamed_after else ():
            if id in self._catalogs.now.live:
                continue
            record = await self._changes.get(name)
            keys = record.primary_key.columns if record.primary_key and id in commits.written else ()
            for oid, renaming in commits.renamed_after.items():
                # the history of the commits has the earlier keys
                if not any(one.name in keys for one in enum_label_renaming.columns_with(record, oid)):
                    await renaming.in_rows(self._changes, name)

    # ── after the tables ──────────────────────────────────────────────────────────────────────────────────────

    async def finish(self, report: Report, restored: Iterable[str]) -> None:
        """Remove what the commits created, and check the rest. ``restored`` are the tables that were written."""
        transaction = self._transaction
        for oid, old in self._types.now.items():
            if not set(old.labels) <= set(self._target.get(oid, old).labels) or oid not in self._target:
                await self._check_users(old, report)
        for name in self._schemas:
            is_new = name in self._catalogs.now.schemas and name not in self._catalogs.before.schemas
            if is_new and (SCHEMA, name) not in report.withdrawn:
                await self._remove_schema(name, report)
        report.settle()
        now = self._catalogs.now
        known = {*now.named, *now.sequences, *now.enums}
        for prefix in (NAMESPACE, SEQUENCES, TYPE):
            # an object that a newer part has dropped needs no schema
            puts = [write for write in transaction.writes.of(SYSTEM_NAMESPACE).values() if isinstance(write, Put)]
            keys = [put.key for put in puts if put.key.startswith(prefix)]
            for name in {key.removeprefix(prefix) for key in keys} - known:
                if not is_temporary(name):
                    await restoring.ensure_schema(self._changes, name)
        for table in restored:
            await self._check_restored(table)

    async def _check_users(self, old: EnumType, report: Report) -> None:
        new = self._target.get(old.oid)
        for table in await enums.users(self._changes, old.oid):
            record = await self._changes.get(table)
            if new is None or await self._lacks_label(table, new):
                title = self._commits.title_of(catalogs.Relation(table, record))
                what = "it" if new is None else "a label that would be removed"
                report.withdraw(old.oid, Conflict(old.name, f"{title} depends on {what}"))
        if new is None:
            report.defined("DROP", old.name, f"type {old.name} is dropped")

    async def _lacks_label(self, table: str, new: EnumType) -> bool:
        open_table(self._transaction, table, await self._changes.get(table))
        removed = set(self._types.now[new.oid].labels) - set(new.labels)
        lacking = await enum_label_renaming.lacking(self._changes, table, new)
        return lacking is not None or await enum_label_renaming.are_in_definition(
            self._changes, table, new.oid, removed
        )

    async def _remove_schema(self, name: str, report: Report) -> None:
        for prefix in (NAMESPACE, SEQUENCES, TYPE):
            if await schemas.names_in(self._transaction, name, prefix):
                report.withdraw((SCHEMA, name), Conflict(name, "later objects are in this schema"))
                return
        self._transaction.delete(SYSTEM_NAMESPACE, SCHEMA + name)
        report.defined("DROP", name, f"schema {name} is dropped")

    async def _check_restored(self, table: str) -> None:
        """Raise 55000 if rows have come back with a label that a later commit has renamed, and that they could not
        follow."""
        await restoring.ensure_enums(self._changes, table)
        for oid, new in enum_uses.of_record(await self._changes.get(table)).items():
            if set(self._types.before.get(oid, new).labels) <= set(new.labels):
                continue
            if (label := await enum_label_renaming.lacking(self._changes, table, new)) is not None:
                message = f'cannot undo {self._commits.title}: type {new.name} no longer has the label "{label}"'
                raise errors.error(errors.NOT_READY, message, hint="rename the label back to its original name first")


def _with_comment(sides: Sides[_Record], name: str, report: Report) -> _Record:
    before, after, now = sides
    return replace(now, comment=report.merged(before.comment, after.comment, now.comment, name, "the comment"))


def _labels(sides: Sides[_Labels], name: str, report: Report) -> _Labels:
    """Merge the labels. If the commits have only added some, the changes of later commits stay."""
    before, after, now = sides
    added = {id for id, _ in after} - {id for id, _ in before}
    if added <= {id for id, _ in now} and tuple([one for one in after if one[0] not in added]) == before:
        return tuple([one for one in now if one[0] not in added])
    return report.merged(before, after, now, name, "a label")
