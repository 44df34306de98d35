"""Merge the three values of one pair, cell by cell.

``before`` and ``after`` are entries as the engine has them. ``now`` is read by the transaction after the definitions
were installed, so a row has the names of the target, but still its present types.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec

from kvql import errors
from kvql.errors import Error
from kvql.names import short
from kvql.values import Json
from kvql_server.catalog.layouts import Layouts
from kvql_server.catalog.records import CHECK, FOREIGN_KEY, PRIMARY_KEY, Field, Namespace
from kvql_server.engines.base import Entry
from kvql_server.engines.row_layouts import UNCOMMITTED
from kvql_server.model.sameness import is_same_value
from kvql_server.statements.admin.tables.schema import Schema
from kvql_server.statements.constraints import declared
from kvql_server.statements.constraints.rules import completer
from kvql_server.statements.undoing import cells, labels, tables
from kvql_server.statements.undoing.catalogs import Sides
from kvql_server.statements.undoing.cells import Cast, Cell, Cells, Shape
from kvql_server.statements.undoing.commits import Commits
from kvql_server.statements.write import sequences


class Merged(NamedTuple):
    """The value that a pair gets. If there is a ``conflict``, it is the one for DO UPDATE."""

    value: Any
    conflict: str = ""


class Documents:
    """Merges the values of a namespace without declared fields."""

    is_verbatim = True
    """Whether ``earlier`` returns a valid value."""
    changes_all = False
    """Whether a change of the columns reaches rows that the commits have not written."""

    def earlier(self, before: Entry) -> Any:
        return before.value

    def title(self, now: Entry | None, earlier: Entry | None) -> str:
        """Return the primary key of a pair, from its present state or else from one that the engine has kept."""
        return ""

    def content(self, entry: Entry, *, is_stored: bool) -> object:
        """Return what to compare of a state after the commits. One that ``is_stored`` comes from the engine."""
        return type(entry.value), entry.value

    def differ(self, before: Entry, after: Entry) -> bool:
        return not is_same_value(before.value, after.value)

    def agree(self, before: Entry, now: Entry, columns: Sequence[str]) -> bool:
        """Return whether a pair has the same cells in these columns as before the commits."""
        return not columns

    def later_change(self, after: Entry, now: Entry) -> str:
        """Describe any difference between the whole value now and after the commits."""
        return "" if is_same_value(after.value, now.value) else "it was changed later"

    async def restored(self, before: Entry) -> Merged:
        """Return the whole earlier value."""
        return Merged(before.value)

    async def kept(self, now: Entry, before: Entry | None) -> Merged:
        """Return the value of a pair that is not undone. ``before`` is None unless it existed before the commits."""
        return Merged(now.value)

    async def merged(self, before: Entry, after: Entry, now: Entry) -> Merged:
        if not self.differ(before, after):
            return Merged(now.value)
        conflict = self.later_change(after, now)
        if not conflict or not all(cells.is_document(side.value) for side in (before, after, now)):
            return Merged(before.value, conflict)
        old, written, current = sides = [cells.of_document(side.value) for side in (before, after, now)]
        members: Cells = {}
        clashes = []
        for name in tables.in_order(sides):
            is_undone = old.get(name) != written.get(name)
            if is_undone and current.get(name) != written.get(name):
                clashes.append(name)
            if (cell := (old if is_undone else current).get(name)) is not None:
                members[name] = cell
        return Merged(cells.joined(members), _changed_later("member", clashes))


class _Retyped(NamedTuple):
    """The casts of a column whose type is not the same at all three revisions."""

    before_to_target: Cast
    after_to_now: Cast
    now_to_target: Cast
    target_to_now: Cast


class Rows(Documents):
    """Merges the rows of a table. Methods raise an ``Error`` for a row that does not fit the target."""

    def __init__(
        self, schema: Schema, commits: Commits, name: str, records: Sides[Namespace], target: Namespace, past: Layouts
    ) -> None:
        self._schema = schema
        self._commits = commits
        self._name = name
        self._target = target
        self._past = past
        self._before = Shape(past, commits.before, records.before.fields, target.fields)
        self._after = Shape(past, commits.last, records.after.fields, target.fields)
        self._now = Shape(past, UNCOMMITTED, records.now.fields, target.fields)
        following = labels.following(target, past, commits.before)
        self._before.renamings = labels.of_columns(commits.renamed_before, following)
        self._after.renamings = labels.of_columns(commits.renamed_after, following)
        plain = [field.name for field in target.fields if not field.generated]
        self._compared = [name for name in plain if name in self._after.fields and name in self._now.fields]
        self._merged = [name for name in self._compared if name in self._before.fields]
        self._revived = [field for field in target.fields if field.name not in self._now.fields]
        self._required = [one.name for one in target.fields if one.not_null and self._was_required(one)]
        self._retyped: dict[str, _Retyped] = {}
        self._transformed = [
            one.name
            for one in target.fields
            if one.name in self._merged and one.name not in following and past.is_computed_since(one, commits.last)
        ]
        """The columns whose values a later ALTER has computed with more than a cast."""
        # the CHECKs that come back are validated afterwards, so that DO NOTHING can leave them out
        checks = [one for one in target.constraints if one.kind == CHECK]
        present = {one.name for one in records.now.constraints}
        applied = [
            one if one in records.now.constraints else msgspec.structs.replace(one, not_valid=True)
            for one in checks
            if one.name in present
        ]
        enforced = msgspec.structs.replace(target, constraints=tuple(applied))
        self._complete = completer(name, enforced, schema.zone)
        is_as_before = records.before.fields == target.fields and {*checks} <= {*records.before.constraints}
        is_retyped = any(change.is_retyped for change in past.since(commits.last))
        self.is_verbatim = is_as_before and not is_retyped and not self._before.renamings
        self.changes_all = any(
            field.name not in self._now.fields or not cells.has_type_of(field, self._now.fields[field.name])
            for field in target.fields
        )

    def _was_required(self, field: Field) -> bool:
        return field.name in self._now.fields and self._now.fields[field.name].not_null

    async def prepare(self) -> None:
        """Compile the casts."""
        for field in self._target.fields:
            before, after, now = [one.fields.get(field.name, field) for one in (self._before, self._after, self._now)]
            if not all(cells.has_type_of(field, side) for side in (before, after, now)):
                ways = (before, field), (after, now), (now, field), (field, now)
                self._retyped[field.name] = _Retyped(
                    *[await cells.cast(self._schema, self._name, *one) for one in ways]
                )

    # ── comparing ─────────────────────────────────────────────────────────────────────────────────────────────

    def earlier(self, before: Entry) -> Any:
        return self._before.conversion.value(before.value, before.revision)

    def title(self, now: Entry | None, earlier: Entry | None) -> str:
        row = cells.of_row(now.value) if now else self._now.cells(earlier) if earlier else {}
        return cells.row_title(self._target, row)

    def content(self, entry: Entry, *, is_stored: bool) -> object:
        row = self._now.cells(entry) if is_stored else cells.of_row(entry.value)
        return [row.get(name) for name in self._compared if name not in self._retyped]

    def differ(self, before: Entry, after: Entry) -> bool:
        """A change of a column's type does not count."""
        old, written = self._before.cells(before), self._after.cells(after)
        return any(
            old.get(name) != written.get(name)
            and cells.has_type_of(self._before.fields[name], self._after.fields[name])
            for name in self._merged
        )

    def agree(self, before: Entry, now: Entry, columns: Sequence[str]) -> bool:
        old, current = self._before.cells(before), cells.of_row(now.value)
        return all(old.get(name) == current.get(name) for name in columns)

    def later_change(self, after: Entry, now: Entry) -> str:
        if after.revision == now.revision:
            return ""
        written, current = self._after.cells(after), cells.of_row(now.value)
        clashes = [name for name in self._compared if not self._is_as_written(name, written, current)]
        added = [field for field in self._target.fields if field.name not in self._after.fields]
        clashes += [one.name for one in added if is_assigned(self._schema, self._past, one, current.get(one.name))]
        return _changed_later("column", clashes)

    def fingerprint(self, entry: Entry, *, is_before: bool) -> int:
        """Return a hash of a row before or after the commits, without its primary and foreign keys."""
        row = (self._before if is_before else self._after).cells(entry)
        keys = {
            name for one in self._target.constraints if one.kind in (PRIMARY_KEY, FOREIGN_KEY) for name in one.columns
        }
        return hash(msgspec.json.encode([row.get(name) for name in self._merged if name not in keys]))

    def _is_as_written(self, name: str, written: Cells, current: Cells) -> bool:
        if name not in self._retyped:
            return written.get(name) == current.get(name)
        with suppress(Error):
            return self._retyped[name].after_to_now(written.get(name)) == current.get(name)
        return False

    # ── merging ───────────────────────────────────────────────────────────────────────────────────────────────

    async def restored(self, before: Entry) -> Merged:
        if self.is_verbatim:
            return Merged(self.earlier(before))
        old = self._before.cells(before)
        row = {name: self._earlier_cell(name, old) for name in old}
        await self._fill(row, [field for field in self._target.fields if field.name not in self._before.fields])
        clashes = [name for name in self._transformed if row.get(name) is not None]
        return Merged(self._completed(row, old), _changed_later("the type of column", clashes))

    async def kept(self, now: Entry, before: Entry | None) -> Merged:
        if not self.changes_all:
            return Merged(now.value)
        return await self._with(now, {}, None if before is None else self._before.cells(before), [])

    async def merged(self, before: Entry, after: Entry, now: Entry) -> Merged:
        old, written, current = self._before.cells(before), self._after.cells(after), cells.of_row(now.value)
        undone: Cells = {}
        clashes = []
        for name in self._merged:
            if old.get(name) == written.get(name):
                continue
            if not self._is_as_written(name, written, current) or name in self._transformed:
                if self._was_only_cast(name, old, written):
                    continue
                clashes.append(name)
            undone[name] = self._earlier_cell(name, old)
        return await self._with(now, undone, old, clashes)

    def _was_only_cast(self, name: str, old: Cells, written: Cells) -> bool:
        """Return whether the commits gave a cell another type, and lost nothing of it."""
        if cells.has_type_of(self._before.fields[name], self._after.fields[name]):
            return False
        with suppress(Error):
            casts = self._retyped[name]
            return casts.now_to_target(casts.after_to_now(written.get(name))) == old.get(name)
        return False

    def _earlier_cell(self, name: str, old: Cells) -> Cell:
        return self._retyped[name].before_to_target(old.get(name)) if name in self._retyped else old.get(name)

    async def _with(self, now: Entry, undone: Cells, old: Cells | None, clashes: list[str]) -> Merged:
        """Give the present row the ``undone`` cells, and the columns of the target."""
        current = dict.fromkeys(cells.of_document(now.value)) | cells.of_row(now.value)
        row = current | undone
        for name, casts in self._retyped.items():
            if name not in undone and (cell := row.get(name)) is not None:
                row[name] = casts.now_to_target(cell)
                if row[name] != cell and cells.decoded(casts.target_to_now(row[name])) != cells.decoded(cell):
                    raise errors.error(errors.BAD_CAST, f"the earlier type of column {name} would change a later value")
        if old is None:
            await self._fill(row, self._revived)
        else:
            row |= {field.name: old[field.name] for field in self._revived if field.name in old}
            row = {name: cell for name, cell in row.items() if name in old or name not in undone}
        if row == current and not self._revived:
            return Merged(now.value, _changed_later("column", clashes))
        return Merged(
            self._completed(row, current, None if self.changes_all else now.value), _changed_later("column", clashes)
        )

    async def _fill(self, row: Cells, fields: list[Field]) -> None:
        """Give a row the columns that the table did not have when it was written."""
        transaction, schema = self._schema.transaction, self._schema
        for field in fields:
            added = [one for one in self._past.since(self._commits.before) if one.step.number == field.number]
            if added and added[0].before is None and not added[0].is_computed and not field.sequence:
                if added[0].fill:
                    cast = await cells.cast(schema, self._name, added[0].after or field, field)
                    row[field.name] = cast(msgspec.Raw(added[0].fill.encode()))
            elif field.sequence:
                await sequences.fill(transaction, schema.call, field.sequence, numbers := [None], None)
                row[field.name] = cells.of_member(numbers[0])
            elif field.default:
                row[field.name] = cells.of_member(declared.default_of(field, transaction.time, schema.zone))

    def _completed(self, row: Cells, stored: Cells, now: Any = None) -> Json:
        """Compute the generated columns whose inputs differ from a ``stored`` row, and check the result."""
        fields = self._target.fields
        value = cells.joined({field.name: row[field.name] for field in fields if field.name in row})
        if self._complete is not None:
            kept = {one.name for one in fields if row.get(one.name) == stored.get(one.name)}
            value = self._complete(value, kept, now)
            row = cells.of_row(value)
        for name in self._required:
            if row.get(name) is None:
                raise errors.error(errors.NOT_NULL, f"column {name} cannot be NULL")
        return value


def is_assigned(schema: Schema, past: Layouts, field: Field, cell: Cell) -> bool:
    """Return whether a statement has given an added column this cell, rather than the column's default. A default that
    differs from row to row cannot be told from an assignment."""
    if cell is None or field.generated or field.sequence:
        return False
    if any(one.step.number == field.number and one.fill.encode() == bytes(cell) for one in past.changes):
        return False
    if not field.default:
        return True
    defaults = [cells.of_member(declared.default_of(field, time, schema.zone)) for time in (0, schema.transaction.time)]
    return defaults[0] == defaults[1] != cell


def _changed_later(kind: str, names: list[str]) -> str:
    return f"{kind} {short(names[0])} was changed later" if names else ""
