"""Carry out DROP and TRUNCATE with what depends on their objects, and tie a restored table to the others again.

If a referenced table has been replaced, the restored foreign key refers to the new table. It becomes NOT VALID if some
rows no longer match, and is dropped if the referenced column is gone.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from heapq import heappop, heappush

from msgspec.structs import replace

from kvql import errors
from kvql.language.full_names import schema_of
from kvql.language.names import short
from kvql.result import Notice, Result, skip_notice
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog import records
from kvql_server.request.context import Call
from kvql_server.statements.admin import dropped
from kvql_server.statements.admin.tables import constraints, sequences, views
from kvql_server.statements.admin.tables.schema import (
    INDEX,
    MATERIALIZED,
    SCHEMA,
    SEQUENCE,
    TABLE,
    TYPE,
    VIEW,
    Schema,
    changed,
    index_named,
    kind_of,
    wrong_kind,
)
from kvql_server.transaction import Transaction


async def drop(transaction: Transaction, call: Call) -> Result:
    """Carry out DROP of tables, views, sequences, indexes, schemas or types."""
    schema, command = Schema(transaction, call), call.request.drop
    if command.absent:
        return Result(notices=[skip_notice(f"{short(command.kind.lower())} {short(command.absent)} does not exist")])
    if command.kind in (SCHEMA, TYPE):
        from kvql_server.statements.admin.schemas import enums, statements

        await (enums.drop if command.kind == TYPE else statements.drop)(
            schema, [*dict.fromkeys(command.names)], command
        )
        return schema.result()
    names = []
    for name in dict.fromkeys(command.names):
        await call.work.turn()
        if await schema.kind_of(name, command.kind, if_exists=command.if_exists):
            names.append(name)
    for name in names if command.kind == SEQUENCE else ():
        await sequences.drop(schema, name, cascade=command.cascade)
    for name in names if command.kind == INDEX else ():
        record = await schema.get(table := await schema.table_of_index(name))
        if index := index_named(table, record, name):
            await constraints.drop_index(schema, table, index, cascade=command.cascade)
    if command.kind in (TABLE, VIEW, MATERIALIZED):
        await namespaces(schema, names, cascade=command.cascade, purge=command.purge)
    return schema.result()


async def namespaces(schema: Schema, names: Sequence[str], *, cascade: bool, purge: bool) -> None:
    """Drop tables or views. Children go before their parents, so that they keep their foreign keys for RESTORE."""
    left = {name: await schema.get(name) for name in names}
    gone = _GoneChildren(schema)
    storages: list[str] = []
    for name in _dependents_first(left):
        await schema.call.work.turn()
        del left[name]
        await gone.remove_from(name)
        if (record := await schema.catalog.namespace(schema.transaction, name)) is None:
            continue  # CASCADE has dropped this view
        if record.query is not None:
            await views.drop(schema, name, cascade=cascade, purge=purge)
            continue
        await views.drop_all(schema, record.readers, f"table {name}", cascade=cascade, purge=purge)
        for child, key in await constraints.referencing(schema, name):
            if child != name:
                dependent = await schema.title(child, f"constraint {key.name} on")
                schema.cascade(f"table {name}", dependent, allowed=cascade or child in left)
                await gone.remove_all()
                await constraints.drop(schema, child, key.name)
        gone.add(name, record)
        await gone.remove_from(name)  # it may reference itself
        for sequence in (owned := await sequences.owned(schema, name)):
            await sequences.drop(schema, sequence, cascade=cascade, with_table=name)
        schema.notices += await dropped.put_away(
            schema.transaction, schema.call, name, owned, purge=purge, storages=storages
        )
    await gone.remove_all()
    dropped.list_storages(schema.transaction, storages)


class _GoneChildren:
    """The dropped tables that the records of their parents still list. To write a record takes as long as its list."""

    def __init__(self, schema: Schema) -> None:
        self._schema = schema
        self._by_parent: dict[str, set[str]] = {}

    def add(self, name: str, record: records.Namespace) -> None:
        for key in record.foreign_keys:
            self._by_parent.setdefault(key.parent, set()).add(name)

    async def remove_from(self, name: str) -> None:
        schema = self._schema
        gone = self._by_parent.pop(name, None)
        if gone and (parent := await schema.catalog.namespace(schema.transaction, name)) is not None:
            await schema.change(name, children=tuple([one for one in parent.children if one not in gone]))

    async def remove_all(self) -> None:
        for name in [*self._by_parent]:
            await self._schema.call.work.turn()
            await self.remove_from(name)


def _dependents_first(tables: Mapping[str, records.Namespace]) -> list[str]:
    """Sort tables so that each comes after its children and views. Otherwise, and in a circle, keep their order."""
    names = list(tables)
    waits_for = [0] * len(names)
    awaited: dict[str, list[int]] = {}
    for at, (name, record) in enumerate(tables.items()):
        for other in {*record.children, *record.readers} - {name}:
            if other in tables:
                waits_for[at] += 1
                awaited.setdefault(other, []).append(at)
    free = [at for at, count in enumerate(waits_for) if not count]
    ordered: dict[str, None] = {}
    rest = (name for name in names if name not in ordered)
    while len(ordered) < len(names):
        name = names[heappop(free)] if free else next(rest)
        ordered[name] = None
        for at in awaited.pop(name, ()):
            waits_for[at] -= 1
            if not waits_for[at]:
                heappush(free, at)
    return list(ordered)


async def restored(schema: Schema, old: str, name: str, kept: records.Dropped) -> None:
    """Give a table that was dropped under the name ``old`` its sequences back, and check its foreign keys."""
    transaction, record = schema.transaction, await schema.own(name)
    if record.materialized:
        from kvql_server.statements.admin.tables import materialized

        await materialized.restored(schema, name, kept)
        return
    names = {}
    for was, sequence in kept.sequences.items():
        is_taken = await schema.catalog.sequence(transaction, was) or await schema.catalog.namespace(transaction, was)
        is_free = not is_taken and schema_of(was) == schema_of(name)
        names[was] = was if is_free else await sequences.free_name(schema, name, sequence.column)
        sequences.put(schema, names[was], replace(sequence, table=name))
    for field in record.fields:
        if field.sequence in names:
            await schema.change_field(name, field.name, sequence=names[field.sequence])
        elif field.sequence and await schema.catalog.sequence(transaction, field.sequence):
            sequences.put(schema, field.sequence, await sequences.own(schema, field.sequence))
        elif field.sequence:
            schema.notices.append(
                Notice(f"column {field.name} no longer has a default, because sequence {field.sequence} was dropped")
            )
            await schema.change_field(name, field.name, sequence="")
    living = {one.identity(table): table for table, one in await schema.visible()} if kept.parents else {}
    parents = {was: living[identity] for was, identity in kept.parents.items() if identity in living} | {old: name}
    own = [replace(one, parent=parents.get(one.parent, one.parent)) for one in record.constraints]
    await schema.change(name, constraints=tuple(own))
    orphans = {key.name for key in record.foreign_keys if key.parent not in parents}
    for key in (await schema.get(name)).foreign_keys:
        await (_adopt if key.name in orphans else constraints.link)(schema, name, key)
    for key in (await schema.get(name)).foreign_keys:
        try:
            await constraints.validate(schema, name, key)
        except errors.Error as e:
            if key.name not in orphans or e.sqlstate != errors.FOREIGN_KEY_VIOLATION:
                raise
            await schema.change(
                name, constraints=changed((await schema.get(name)).constraints, key.name, not_valid=True)
            )
            message = (
                f"constraint {key.name} is NOT VALID: table {key.parent} was recreated without the referenced rows"
            )
            schema.notices.append(
                Notice(message, "to use the original table, restore it before the tables that reference it")
            )


async def _adopt(schema: Schema, table: str, key: records.Constraint) -> None:
    """Link a foreign key whose parent is gone to the table that has its name now, or drop it if that is impossible."""
    transaction, call = schema.transaction, schema.call
    exists = await schema.catalog.namespace(transaction, key.parent) is not None
    reason = f"table {key.parent} does not exist"
    if exists or [one async for one in call.access.dropped(transaction, call.principal, key.parent)]:
        try:
            return await constraints.link(schema, table, key)
        except errors.Error as e:
            if not e.sqlstate.startswith("42") or e.sqlstate == errors.PERMISSION_DENIED or not exists:
                raise  # for a dropped table, the error says how to restore it
            reason = e.message
    schema.notices.append(Notice(f"constraint {key.name} was dropped: {reason}"))
    return await constraints.drop(schema, table, key.name)


async def truncated(schema: Schema, first: str, command: pb.TruncateCommand) -> list[str]:
    """Return all tables that a TRUNCATE empties. Raise 0A000 if it would leave rows without their parents."""
    names = list(dict.fromkeys([first, *command.others]))
    listed = set(names)
    for name in names:  # the list grows
        await schema.call.work.turn()
        if (record := await schema.own(name)).query is not None:
            raise wrong_kind(name, TABLE, kind_of(record))
        for child in [child for child in record.children if child not in listed]:
            if not command.cascade:
                message = "cannot truncate a table referenced in a foreign key constraint"
                hint = f'table "{child}" references "{name}"; truncate both in one statement, or add CASCADE'
                raise errors.error(errors.NOT_SUPPORTED, message, hint=hint)
            schema.notices.append(Notice(f'truncate cascades to table "{child}"'))
            names.append(child)
            listed.add(child)
        if command.restart_identity and schema.call.request.mode != pb.MODE_EXPLAIN:
            for sequence in await sequences.owned(schema, name):
                await sequences.alter(schema, sequence, pb.SequenceOptions(restart=True))
    return names
