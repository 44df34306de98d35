"""Merge the catalog. This writes nothing.

The names come first: which tables, columns and sequences the target has, and what they are called. With these names,
the three records of each table can be compared part by part. The lists of children and readers follow from the rest.
"""

from __future__ import annotations

from collections.abc import Hashable

from msgspec.structs import replace

from kvql.full_names import is_temporary
from kvql_server.catalog.records import PUBLIC, Namespace, View
from kvql_server.statements.undoing import sequences, tables
from kvql_server.statements.undoing.catalogs import Definitions, Id, Relation, Sides
from kvql_server.statements.undoing.commits import Commits
from kvql_server.statements.undoing.names import Names, Translation
from kvql_server.statements.undoing.report import Conflict, Report
from kvql_server.statements.undoing.sequences import Found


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
    options = {name: value for name, value in record.options.items() if name != PUBLIC}
    indexes = [replace(index, id="") for index in record.indexes]
    shown = record.comment, record.unlogged, record.tuning
    return relation.name, record.fields, constraints, indexes, options, _query_of(record), shown


def _query_of(record: Namespace) -> str:
    return record.view.query if record.view else ""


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
        if is_implied and relation.name not in before.named:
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

    async def merge(self, changed: list[Id]) -> None:
        now, turn = self._catalogs.now, self._commits.call.work.turn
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
            self.relations[id] = Relation(name, self._record(id))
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
        elif now:
            is_same = definition_of(after, catalogs.after) == definition_of(now, catalogs.now)
            if not is_same:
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

    def _record(self, id: Id) -> Namespace:
        sides = self._sides(id)
        is_restored = id not in self._catalogs.now.live
        if sides.now.record.view is not None:
            return self._view(sides, is_restored)
        parts = Sides(*[Translation(self._names, catalog, catalog.live[id]) for catalog in self._sources[id]])
        merge = tables.TableMerge(sides, parts, self._commits.title_of(sides.now), self._report)
        merge.is_restored = is_restored
        self.undone_rules[id] = merge.undone_rules
        return merge.record(self._names.columns[id])

    def _view(self, sides: Sides[Relation], is_restored: bool) -> Namespace:
        before, after, now = [side.record for side in sides]
        id, name = sides.now.id, sides.now.name
        query = self._report.merged(_query_of(before), _query_of(after), _query_of(now), name, "its query")
        comment = self._report.merged(before.comment, after.comment, now.comment, name, "the comment")
        is_restored |= query != _query_of(now)
        catalog = self._catalogs.before if is_restored else self._catalogs.now
        source = catalog.live[id].record
        assert source.view is not None
        for read in source.view.reads:
            table = catalog.named.get(read)
            if table is not None and self._names.relations.get(table.id) == read:
                continue
            if is_restored or table is None:
                self._report.withdraw(id, Conflict(name, f"it reads {read}, which no longer exists"))
            else:
                self._report.withdraw(table.id, Conflict(read, f"{self._commits.title_of(sides.now)} depends on it"))
        view = replace(source.view, widths=self._widths(source.view, catalog))
        return replace(now, view=view, fields=source.fields, comment=comment)

    def _widths(self, view: View, catalog: Definitions) -> tuple[int, ...]:
        """Count the columns of the target up to the last one that a view sees in each of its tables."""
        widths = []
        for name, width in zip(view.reads, view.widths, strict=True):
            table = catalog.named.get(name)
            if table is None or table.id not in self._names.columns or not width:
                widths.append(width)
            else:
                last = table.record.fields[width - 1].number
                widths.append(sum(number <= last for number in self._names.columns[table.id]))
        return tuple(widths)

    def _link(self) -> None:
        children: dict[str, list[str]] = {}
        readers: dict[str, list[str]] = {}
        for name, record, _ in self.relations.values():
            for key in record.foreign_keys:
                children.setdefault(key.parent, []).append(name)
            for read in record.view.reads if record.view else ():
                readers.setdefault(read, []).append(name)
        for id, (name, record, _) in self.relations.items():
            linked = replace(
                record,
                children=_in_order_of(record.children, children.get(name, [])),
                readers=_in_order_of(record.readers, [*readers.get(name, []), *filter(is_temporary, record.readers)]),
            )
            self.relations[id] = Relation(name, linked)


def _in_order_of(earlier: tuple[str, ...], names: list[str]) -> tuple[str, ...]:
    return tuple([name for name in dict.fromkeys([*earlier, *names]) if name in names])
