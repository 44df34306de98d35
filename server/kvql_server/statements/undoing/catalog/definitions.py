"""Merge the catalog. This writes nothing.

The names come first: which tables, columns and sequences the target has, and what they are called. With these names,
the three records of each table can be compared part by part. The lists of children and readers follow from the rest.
"""

from __future__ import annotations

from collections.abc import Hashable

from msgspec.structs import replace

from kvql.language.full_names import is_temporary
from kvql_server.catalog import view_names
from kvql_server.catalog.records import NAMESPACE, NEVER_RESTORED, Namespace, decode_entry
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.statements.undoing.catalog import sequences, tables
from kvql_server.statements.undoing.catalog.catalogs import Definitions, Id, Relation, Sides
from kvql_server.statements.undoing.catalog.names import Names, Translation
from kvql_server.statements.undoing.catalog.sequences import Found
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Conflict, Report
from kvql_server.statements.undoing.values.trails import Trails


def definition_of(relation: Relation | None, catalog: Definitions) -> object:
    """Return all of a namespace that an undo can change, apart from the names that it has for other tables."""
    if relation is None:
        return None
    record = relation.record
    constraints: list[object] = []
    for one in record.constraints:
        if (parent := catalog.named.get(one.parent)) is None:
            constraints.append(one)
        else:
            numbers = {field.name: field.number for field in parent.record.fields}
            columns = [numbers.get(name) for name in one.parent_columns]
            constraints.append((replace(one, parent="", parent_columns=()), parent.id, columns))
    options = {name: value for name, value in record.options.items() if name not in NEVER_RESTORED}
    indexes = [replace(index, id="") for index in record.indexes]
    shown = record.comment, record.unlogged, record.tuning
    return relation.name, record.fields, constraints, indexes, options, _query_of(record), record.refresh, shown


def _query_of(record: Namespace) -> tuple[str, ...]:
    """Return the query of a view, with its options."""
    return (record.view.query, *record.tuning) if record.view else ()


def changed_by(commits: Commits) -> list[Id]:
    """Return the tables, views and namespaces whose definitions the undo takes back."""
    before, after, _ = commits.catalogs
    changed = []
    for id, relation in (before.live | after.live).items():
        old, new = before.live.get(id), after.live.get(id)
        # a write creates its namespace; that one stays, unless an earlier one needs the name
        is_implied = (
            old is None and id in commits.written and not (relation.record.fields or relation.record.created_at)
        )
        if is_implied and relation.name not in before.named and relation.name not in commits.needed_names:
            continue
        if definition_of(old, before) != definition_of(new, after):
            changed.append(id)
    return changed


class Target:
    """The catalog after the undo."""

    def __init__(self, commits: Commits, report: Report) -> None:
        self._commits = commits
        self._catalogs = commits.catalogs
        self._report = report
        self._names = Names()
        self.relations = dict(commits.catalogs.now.live)
        self.sequences: list[tuple[Sides[Found | None], Found | None]] = []
        self.undone_rules: dict[Id, set[str]] = {}
        self._sources: dict[Id, Sides[Definitions]] = {}
        """The catalogs whose records are merged, for each namespace of the target."""
        self._views: dict[Id, tuple[Namespace, bool]] = {}
        """The merged record of each view, still with earlier names for its tables, and whether its query goes back."""

    async def merge(self, changed: list[Id]) -> None:
        now, turn = self._catalogs.now, self._commits.work.turn
        self._sources = dict.fromkeys(now.live, Sides(now, now, now))
        for id in changed:
            if id not in self._report.withdrawn:
                self._choose_sources(id)
        for id in self._sources:
            await turn()
            self._name(id)
        self._merge_sequences()
        self._report.settle()
        self.relations = {}
        for id, name in self._names.relations.items():
            await turn()
            self.relations[id] = Relation(name, await self._record(id))
        self._link()
        self._report.settle()

    def _sides(self, id: Id) -> Sides[Relation]:
        return Sides(*[catalog.live[id] for catalog in self._sources[id]])

    def _choose_sources(self, id: Id) -> None:
        """Decide whether a namespace is altered, dropped or restored."""
        catalogs, report = self._catalogs, self._report
        before, after, now = [catalog.live.get(id) for catalog in catalogs]
        if now and any(map(is_temporary, now.record.readers)):
            report.withdraw(id, Conflict(now.name, "a temporary view depends on it"))
        elif after and not now:
            report.withdraw(id, Conflict(after.name, "it was dropped later"))
        elif now and not after:
            report.withdraw(id, Conflict(now.name, "it was restored later"))
        elif before and now:
            self._sources[id] = catalogs
        elif after and now:
            refreshed = after._replace(record=replace(after.record, refresh=now.record.refresh))
            if definition_of(refreshed, catalogs.after) != definition_of(now, catalogs.now):
                report.overwrite_or_withdraw(id, Conflict(now.name, "its definition was changed later"))
            del self._sources[id]
        elif before:
            then, kept = catalogs.after.dropped.get(id), catalogs.now.dropped.get(id)
            if then and kept and then.record.fields != kept.record.fields:
                report.withdraw(id, Conflict(before.name, "it was restored and changed later"))
            self._sources[id] = Sides(catalogs.before, catalogs.before, catalogs.before)

    def _name(self, id: Id) -> None:
        before, after, now = sides = self._sides(id)
        self._names.relations[id] = self._report.merged(before.name, after.name, now.name, now.name, "its name")
        if now.record.view is None:
            self._names.columns[id] = tables.column_names(sides, self._report)
        else:
            self._views[id] = self._merged_view(sides)
            self._names.columns[id] = view_names.numbered(self._views[id][0].fields)

    def _merge_sequences(self) -> None:
        """Merge the sequences, and check that no two objects get the same name."""
        names, live = self._names, self._catalogs.now.live
        claims: list[tuple[bool, Hashable, str]] = [
            (id not in live or live[id].name != name, id, name) for id, name in names.relations.items()
        ]
        for id, sides in sequences.matched(self._catalogs).items():
            target = sequences.merged(id, sides, names, self._report)
            self.sequences.append((sides, target))
            for side in filter(None, sides):
                names.sequence_ids[side.record.counter] = id
                names.sequences[side.record.counter] = target.name if target else ""
            if target is not None:
                owner = target.column[0] if target.column else id
                claims.append((sides.now is None or sides.now.name != target.name, owner, target.name))
        taken = {name for is_new, _, name in claims if not is_new}
        for is_new, claimant, name in claims:
            if is_new and name in taken:
                self._report.withdraw(claimant, Conflict(name, "the name is in use again"))

    async def _record(self, id: Id) -> Namespace:
        sides = self._sides(id)
        is_restored = id not in self._catalogs.now.live
        if sides.now.record.view is not None:
            record, is_restored = self._views[id]
            return self._following(sides.now, record, is_restored)
        parts = Sides(*[Translation(self._names, catalog, catalog.live[id]) for catalog in self._sources[id]])
        merge = tables.TableMerge(sides, parts, self._commits.title_of(sides.now), self._report)
        merge.is_restored = is_restored
        if self._report.skips:
            merge.recreated_indexes = await self._recreated_indexes(sides)
        self.undone_rules[id] = merge.undone_rules
        record = merge.record(self._names.columns[id])
        if record.materialized is None:
            return record
        return self._following(sides.now, replace(record, refresh=self._refresh(sides)), is_restored)

    async def _recreated_indexes(self, sides: Sides[Relation]) -> set[str]:
        """Return the indexes that the commits created, and that someone else has dropped and created again.

        Only the history shows this, because an index also gets a new id whenever it is rebuilt."""
        before, after, now = [_index_names(side.record) for side in sides]
        created = (after - before) & now
        if not created:
            return set()
        recreated: set[str] = set()
        trails = Trails(self._commits, SYSTEM_NAMESPACE, self._commits.last)
        for step in await trails.of(NAMESPACE + sides.now.name):
            await self._commits.work.turn()
            if step.before is None or step.after is None or trails.is_chosen(step.revision):
                continue
            old, new = [_index_names(decode_entry(entry, Namespace)) for entry in (step.before, step.after)]
            added = created & (new - old)
            if added and (await trails.statements(step.revision)).undone is None:
                recreated |= added
        return recreated

    def _refresh(self, sides: Sides[Relation]) -> str:
        """Return the REFRESH whose rows a materialized view gets. Those of two different ones must never be mixed."""
        before, after, now = [side.record.refresh for side in sides]
        return before if now == after else now

    def _merged_view(self, sides: Sides[Relation]) -> tuple[Namespace, bool]:
        before, after, now = [side.record for side in sides]
        name = sides.now.name
        merged = self._report.merged
        query = merged(_query_of(before), _query_of(after), _query_of(now), name, "its query")
        source = now if query == _query_of(now) else before
        fields = list(source.fields)
        # the columns of a view never move
        for at, (old, new, present) in enumerate(zip(before.fields, after.fields, now.fields, strict=False)):
            typed = [replace(one, type=fields[at].type, arguments=fields[at].arguments) for one in (old, new, present)]
            fields[at] = merged(typed[0], typed[1], typed[2], name, f"column {present.name}")
        if len({field.name for field in fields}) < len(fields):
            self._report.withdraw(sides.now.id, Conflict(name, "two of its columns would have the same name"))
        comment = merged(before.comment, after.comment, now.comment, name, "the comment")
        record = replace(now, view=source.view, tuning=source.tuning, fields=tuple(fields), comment=comment)
        return record, source is not now or sides.now.id not in self._catalogs.now.live

    def _following(self, now: Relation, record: Namespace, is_restored: bool) -> Namespace:
        """Return the record of a view of either kind with the names that its tables and columns have in the target."""
        catalog = self._catalogs.before if is_restored else self._catalogs.now
        view = record.query
        assert view is not None
        reads = list(view.reads)
        for at, read in enumerate(view.reads):
            table = catalog.named.get(read)
            if table is not None and table.id in self._names.relations:
                reads[at] = self._names.relations[table.id]
                earlier = view_names.numbered(table.record.fields)
                view = view_names.with_columns(view, at, earlier, self._names.columns[table.id])
            elif is_restored or table is None:
                self._report.withdraw(now.id, Conflict(now.name, f"it reads {read}, which no longer exists"))
            else:
                self._report.withdraw(table.id, Conflict(read, f"{self._commits.title_of(now)} depends on it"))
        return record.with_query(view_names.with_tables(view, reads))

    def _link(self) -> None:
        children: dict[str, list[str]] = {}
        readers: dict[str, list[str]] = {}
        for name, record, _ in self.relations.values():
            for key in record.foreign_keys:
                children.setdefault(key.parent, []).append(name)
            for read in record.query.reads if record.query else ():
                readers.setdefault(read, []).append(name)
        for id, (name, record, _) in self.relations.items():
            linked = replace(
                record,
                children=_in_order_of(record.children, children.get(name, [])),
                readers=_in_order_of(record.readers, [*readers.get(name, []), *filter(is_temporary, record.readers)]),
            )
            self.relations[id] = Relation(name, linked)


def _index_names(record: Namespace) -> set[str]:
    return {index.name for index in record.indexes}


def _in_order_of(earlier: tuple[str, ...], names: list[str]) -> tuple[str, ...]:
    return tuple([name for name in dict.fromkeys([*earlier, *names]) if name in names])
