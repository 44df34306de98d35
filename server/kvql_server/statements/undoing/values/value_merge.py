"""Merge the three values of one pair, cell by cell.

``before`` and ``after`` are entries as the engine has them. ``now`` is read by the transaction after the definitions
were installed, so a row has the names of the target, but still its present types.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

import msgspec

from kvql import errors
from kvql.errors import Error
from kvql.language.names import short
from kvql.values import Json
from kvql_server.catalog.column_history import Layouts
from kvql_server.catalog.records import CHECK, Field, Namespace
from kvql_server.engines.base import Entry
from kvql_server.engines.row_layouts import UNCOMMITTED
from kvql_server.model.sameness import is_same_value
from kvql_server.model.write_metadata import Facts, Kind, Path
from kvql_server.sql.history.row_similarity import Likeness
from kvql_server.statements.admin.tables.schema import Schema
from kvql_server.statements.constraints import declared
from kvql_server.statements.constraints.single_row_checks import completer
from kvql_server.statements.undoing import findings
from kvql_server.statements.undoing.catalog import enum_labels
from kvql_server.statements.undoing.catalog.catalogs import Relation, Sides
from kvql_server.statements.undoing.values import cells, counters, paths
from kvql_server.statements.undoing.values.cells import VALUE, Cast, Cell, Cells, Shape
from kvql_server.statements.undoing.values.later import Later
from kvql_server.statements.write import sequences

CHANGED_LATER: Final = "it was changed later"
STAYS_CONVERTED: Final = "its column stays converted by USING"
_NUMERIC: Final = Field("counter", "numeric")


class Outcome(NamedTuple):
    """The pair after the undo. With a ``conflict``, it is that of KEEP LATER or MERGE if the statement has one, and
    else that of DO UPDATE. The mergers in this module leave the expiry time to ``pairs``."""

    value: Any
    expires_at: int | None = None
    conflict: str = ""
    replaces: bool = False
    """Whether the key passes from one row to another."""
    columns: Sequence[str] = ()
    """The cells that conflict."""
    stays: bool = False
    """Whether KEEP LATER has left an episode as it is, because the whole pair conflicts."""
    other_unit: str = ""
    """A column that has a later value, although the undo takes back a USING that has computed all its values."""
    is_earlier: bool = False
    """Whether the last episode that was undone has brought back the row from before it, in the place of any other."""


class Span(NamedTuple):
    """The revisions before and after some commits, each with the labels that have other texts in the target."""

    before: int
    last: int
    renamed_before: enum_labels.Renamings
    renamed_after: enum_labels.Renamings


class Documents:
    """Merges the values of a namespace without declared fields."""

    is_verbatim = True
    """Whether ``earlier`` returns a valid value."""
    changes_all = False
    """Whether a change of the columns reaches rows that the commits have not written."""
    alterations: Collection[int] = ()
    """The revisions that have changed columns. Some engines write all rows for that."""
    conversions: Collection[int] = ()
    """Those of them that have computed new values, so that older states of a row can't be compared with newer ones."""

    def earlier(self, before: Entry) -> Any:
        return before.value

    def current(self, entry: Entry | None) -> Entry | None:
        """Return an entry that comes from the engine as the transaction would read it now."""
        return entry

    def title(self, now: Entry | None, earlier: Entry | None) -> str:
        """Return the primary key of a pair, from its present state or else from one that the engine has kept."""
        return ""

    def content(self, entry: Entry, *, is_stored: bool) -> object:
        """Return what to compare of a state after the commits. One that ``is_stored`` comes from the engine."""
        return type(entry.value), entry.value

    def stored_cells(self, entry: Entry) -> Mapping[str, Any]:
        """Return the cells of an entry that comes from the engine, by the names of the target."""
        return cells.of_document(entry.value) if cells.is_document(entry.value) else {VALUE: entry.value}

    def whole(self, entry: Entry | None) -> Any:
        """Return the value of an entry that comes from the engine as a part."""
        if entry is None:
            return None
        return self.stored_cells(entry) if cells.is_document(entry.value) else cells.as_part(entry.value)

    def present(self, now: Entry) -> Any:
        """Do the same for an entry that the transaction has read."""
        return self.whole(now)

    def renamed(self, facts: Facts, revision: int) -> Facts:
        """Give the facts of a commit the names of the target."""
        return facts

    def aliases(self, path: Path) -> list[Path]:
        """Return the paths through which a later statement may have read a part."""
        return [path]

    def is_saved_whole(self, facts: Facts) -> bool:
        """Return whether a write names all columns, as an ORM does. It then sets only those that differ."""
        return False

    def may_count(self, name: str) -> bool:
        """Return whether COUNTERS accepts a field."""
        return True

    def fingerprint(self, entry: Entry, *, is_before: bool) -> int:
        """Return a hash of a pair before or after the commits, without its keys."""
        return hash(repr(entry.value))

    def changed(self, before: Entry, after: Entry) -> tuple[str, ...]:
        """Return the cells that differ between two entries of the engine."""
        old, new = self.stored_cells(before), self.stored_cells(after)
        return tuple([name for name in {*old, *new} if old.get(name) != new.get(name)])

    def differ(self, before: Entry, after: Entry) -> bool:
        return not is_same_value(before.value, after.value)

    def agree(self, before: Entry, now: Entry, columns: Sequence[str]) -> bool:
        """Return whether a pair has the same cells in these columns as before the commits."""
        return not columns

    def later_change(self, after: Entry, now: Entry) -> Outcome:
        """Describe any difference between the whole value now and after the commits. The result has no value."""
        if is_same_value(after.value, now.value):
            return Outcome(None)
        names = [VALUE]
        if cells.is_document(after.value) and cells.is_document(now.value):
            written, current = cells.of_document(after.value), cells.of_document(now.value)
            names = [name for name in written | current if written.get(name) != current.get(name)]
        return Outcome(None, conflict=CHANGED_LATER, columns=names)

    def checked(self, value: Any, now: Entry | None) -> Any:
        """Return the result of drafts, if it satisfies the constraints."""
        return value

    async def restored(self, before: Entry) -> Outcome:
        """Return the whole earlier value."""
        return Outcome(before.value)

    async def kept(self, now: Entry, before: Entry | None) -> Outcome:
        """Return the value of a pair that is not undone. ``before`` is None unless it existed before the commits."""
        return Outcome(now.value)

    async def merged(self, before: Entry, after: Entry, now: Entry, later: Later) -> Outcome:
        if not self.differ(before, after):
            return Outcome(now.value)
        return await self._merged_values(Sides(before.value, after.value, now.value), later)

    async def _merged_values(self, values: Sides[Any], later: Later) -> Outcome:
        sides = Sides(*map(cells.as_part, values))
        part, clashes = await paths.merged((), sides, later)
        names = list(map(cells.name_of, clashes))
        conflict = CHANGED_LATER if () in clashes else _changed_later("member", names)
        return Outcome(values.now if part is sides.now else cells.as_value(part), conflict=conflict, columns=names)

    async def as_created_later(self, after: Entry, now: Entry, later: Later) -> Outcome | None:
        """Return what the later writes alone would have made of a pair that the commits have created, or None."""
        if cells.is_document(now.value):
            is_known = await later.would_create(())
        else:
            is_known = await later.kind_at(()) in (Kind.SET, Kind.ADDED, Kind.APPENDED)
            if await later.needs_pair():
                later.findings.add(findings.updated_after_creation(VALUE))
        return await self._merged_values(Sides(None, after.value, now.value), later) if is_known else None

    async def without_counted(self, after: Entry, now: Entry, later: Later) -> Any:
        """Return a pair that the commits have created, and that stays, without their share in its counters."""
        if not (cells.is_document(after.value) and cells.is_document(now.value)):
            number = counters.added(after.value, now.value) if await later.counts(()) else None
            return now.value if number is None else counters.part_of(number, like=now.value)
        current = cells.of_document(now.value)
        counts = await _later_counts(cells.of_document(after.value), current, later)
        return cells.joined(current | counts) if counts else now.value


async def _later_counts(written: Cells, current: Cells, later: Later) -> Cells:
    """Return what later writes have added to the counters of an inserted row."""
    is_upserted = await later.would_create(())
    counts: Cells = {}
    for name, cell in current.items():
        is_counter = await later.counts((name,)) or (is_upserted and await later.kind_at((name,)) is Kind.ADDED)
        if is_counter and (number := counters.added(written.get(name), cell)) is not None:
            counts[name] = counters.cell_of(number)
    return counts


class _Retyped(NamedTuple):
    """The casts of a column whose type is not the same at all three revisions."""

    before_to_target: Cast
    after_to_now: Cast
    now_to_target: Cast
    target_to_now: Cast


class Rows(Documents):
    """Merges the rows of a table. Methods raise an ``Error`` for a row that does not fit the target.

    With ``keeps_columns``, the table's definition could not go back. A merger that ``is_draft`` leaves the constraints
    to ``checked``, because further episodes may follow."""

    def __init__(
        self,
        schema: Schema,
        span: Span,
        table: Relation,
        records: Sides[Namespace],
        past: Layouts,
        *,
        keeps_columns: bool = False,
        is_draft: bool = False,
    ) -> None:
        name, target, _ = table
        self._schema = schema
        self._span = span
        self._name = name
        self._target = target
        self._past = past
        self._likeness = Likeness(target)
        self._before = Shape(past, span.before, records.before.fields, target.fields)
        self._after = Shape(past, span.last, records.after.fields, target.fields)
        self._now = Shape(past, UNCOMMITTED, records.now.fields, target.fields)
        following = enum_labels.following(target, past, span.before)
        self._before.renamings = enum_labels.of_columns(span.renamed_before, following)
        self._after.renamings = enum_labels.of_columns(span.renamed_after, following)
        self.alterations = {change.step.revision for change in past.changes}
        self.conversions = {one.step.revision for one in past.changes if one.is_retyped or one.is_computed}
        plain = [field.name for field in target.fields if not field.generated]
        self._compared = [name for name in plain if name in self._after.fields and name in self._now.fields]
        self._merged = [name for name in self._compared if name in self._before.fields]
        self._revived = [field for field in target.fields if field.name not in self._now.fields]
        self._required = [one.name for one in target.fields if one.not_null and self._was_required(one)]
        self._retyped: dict[str, _Retyped] = {}
        self._fitting: dict[str, Cast] = {}
        """The casts from a computed number to the types of counters."""
        self._transformed: list[str] = []
        """The columns whose earlier values need more than a cast to get the meaning that they have in the target."""
        self._reconverted: list[str] = []
        """The columns whose values the commits have computed with more than a cast, which the undo takes back."""
        self._still_converted: list[str] = []
        """The columns of ``_transformed`` that the undone commits have computed, rather than later ones."""
        for one in target.fields:
            if one.name not in self._merged or one.name in following:
                continue
            if past.is_computed_since(one, span.last):
                self._transformed.append(one.name)
            elif past.is_computed_since(one, span.before, span.last):
                goes_back = not keeps_columns and cells.has_type_of(one, self._before.fields[one.name])
                if goes_back:
                    self._reconverted.append(one.name)
                else:
                    self._transformed.append(one.name)
                    self._still_converted.append(one.name)
        # the CHECKs that come back are validated afterwards, so that DO NOTHING can leave them out
        checks = [one for one in target.constraints if one.kind == CHECK]
        present = {one.name for one in records.now.constraints}
        applied = [
            one if one in records.now.constraints else msgspec.structs.replace(one, not_valid=True)
            for one in checks
            if one.name in present
        ]
        if is_draft:
            applied = []
            self._required = []
        enforced = msgspec.structs.replace(target, constraints=tuple(applied))
        self._complete = completer(name, enforced, schema.zone)
        is_as_before = records.before.fields == target.fields and {*checks} <= {*records.before.constraints}
        is_retyped = any(change.is_retyped for change in past.since(span.last))
        self.is_verbatim = is_as_before and not (is_retyped or self._before.renamings or self._transformed)
        self.changes_all = bool(self._reconverted) or any(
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

    def current(self, entry: Entry | None) -> Entry | None:
        converted: Entry | None = self._now.conversion.entry(entry)
        return converted

    def title(self, now: Entry | None, earlier: Entry | None) -> str:
        row = cells.of_row(now.value) if now else self._now.cells(earlier) if earlier else {}
        return cells.row_title(self._target, row)

    def content(self, entry: Entry, *, is_stored: bool) -> object:
        row = self._now.cells(entry) if is_stored else cells.of_row(entry.value)
        return [row.get(name) for name in self._compared if name not in self._retyped]

    def stored_cells(self, entry: Entry) -> Mapping[str, Any]:
        return self._now.cells(entry)

    def present(self, now: Entry) -> Any:
        return cells.of_row(now.value)

    def renamed(self, facts: Facts, revision: int) -> Facts:
        if not self.alterations:
            return facts
        target = {field.number: field.name for field in self._target.fields}
        names = {one.name: target[one.number] for one in self._past.fields_at(revision) if one.number in target}
        parts = {path: kind for path, kind in facts.parts.items() if not path}
        parts |= {(names[path[0]], *path[1:]): kind for path, kind in facts.parts.items() if path and path[0] in names}
        casts = [((names[path[0]], *path[1:]), name) for path, name in facts.casts if path and path[0] in names]
        return facts._replace(parts=parts, casts=frozenset(casts))

    def aliases(self, path: Path) -> list[Path]:
        found: list[Path] = [path, *[(one.name,) for one in self._target.fields if one.generated]]
        for change in self._past.since(self._span.before) if self.alterations else ():
            if change.step.number == self._field(path[0]).number:
                found += [(one.name, *path[1:]) for one in (change.before, change.after) if one is not None]
        return found

    def is_saved_whole(self, facts: Facts) -> bool:
        key = self._target.primary_key.columns if self._target.primary_key else ()
        return all(name in key or facts.assigns((name,)) for name in self._compared)

    def may_count(self, name: str) -> bool:
        return any(one.name == name and counters.is_number(one) for one in self._target.fields)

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

    def later_change(self, after: Entry, now: Entry) -> Outcome:
        if after.revision == now.revision:
            return Outcome(None)
        written, current = self._after.cells(after), cells.of_row(now.value)
        clashes = [name for name in self._compared if not self._is_as_written(name, written, current)]
        added = [field for field in self._target.fields if field.name not in self._after.fields]
        clashes += [one.name for one in added if is_assigned(self._schema, self._past, one, current.get(one.name))]
        return Outcome(None, conflict=_changed_later("column", clashes), columns=clashes)

    def checked(self, value: Any, now: Entry | None) -> Any:
        row = cells.of_row(value)
        return self._completed(row, row, now and now.value)

    def fingerprint(self, entry: Entry, *, is_before: bool) -> int:
        row = (self._before if is_before else self._after).cells(entry)
        texts = {name: bytes(cell) for name in self._merged if (cell := row.get(name)) is not None}
        return self._likeness.fingerprint(texts)

    def _is_as_written(self, name: str, written: Cells, current: Cells) -> bool:
        if name not in self._retyped:
            return written.get(name) == current.get(name)
        with suppress(Error):
            return self._retyped[name].after_to_now(written.get(name)) == current.get(name)
        return False

    # ── merging ───────────────────────────────────────────────────────────────────────────────────────────────

    async def restored(self, before: Entry) -> Outcome:
        if self.is_verbatim:
            return Outcome(self.earlier(before))
        old = self._before.cells(before)
        row = {name: self._earlier_cell(name, old) for name in old}
        await self._fill(row, [field for field in self._target.fields if field.name not in self._before.fields])
        clashes = [name for name in self._transformed if row.get(name) is not None]
        conflict = _changed_later("the type of column", clashes)
        return Outcome(self._completed(row, old), conflict=conflict, columns=clashes)

    async def kept(self, now: Entry, before: Entry | None) -> Outcome:
        return await self._with(now, {}, None if before is None else self._before.cells(before), [])

    async def merged(self, before: Entry, after: Entry, now: Entry, later: Later) -> Outcome:
        old, written, current = self._before.cells(before), self._after.cells(after), cells.of_row(now.value)
        undone: Cells = {}
        clashes: list[str] = []
        for name in self._merged:
            if old.get(name) == written.get(name):
                continue
            is_as_written = name not in self._transformed and self._is_as_written(name, written, current)
            is_cast = name in self._retyped and self._was_only_cast(name, old, written)
            if is_cast and not is_as_written:
                continue
            sides = Sides(old.get(name), (current if is_as_written else written).get(name), current.get(name))
            if is_as_written or self._is_comparable(name):
                cell, found = await paths.merged((name,), sides, later)
            else:
                is_changed = not self._is_as_written(name, written, current)
                later.findings.add(findings.converted(name, is_kept=later.rules.keeps, is_changed=is_changed))
                cell = sides.now if later.rules.keeps else sides.before
                found = [(name,)]
            if not is_cast:
                clashes += map(cells.name_of, found)
            if cell is sides.before:
                undone[name] = self._earlier_cell(name, old)
            elif cell is not sides.now:
                undone[name] = await self._fitted(name, cell)
        untouched = [name for name in self._still_converted if self._is_as_written(name, written, current)]
        changed = [name for name in clashes if name not in untouched]
        merged = await self._with(now, undone, old, changed or clashes)
        return merged._replace(conflict=STAYS_CONVERTED) if clashes and not changed else merged

    async def as_created_later(self, after: Entry, now: Entry, later: Later) -> Outcome | None:
        return None  # the history lacks the values that an upsert would have inserted

    async def without_counted(self, after: Entry, now: Entry, later: Later) -> Any:
        current = cells.of_row(now.value)
        counts = await _later_counts(self._after.cells(after), current, later)
        names = [name for name in self._compared if name in counts and self._is_comparable(name)]
        if not names or self.changes_all:
            return now.value
        undone = {name: await self._fitted(name, counts[name]) for name in names}
        return self._completed(current | undone, current, now.value)

    def _field(self, name: str) -> Field:
        return next(one for one in self._target.fields if one.name == name)

    def _is_comparable(self, name: str) -> bool:
        """Return whether the cells of a column mean the same at all three revisions."""
        if name in self._transformed or name in self._reconverted:
            return False
        return name not in self._retyped or counters.is_number(self._field(name))

    async def _fitted(self, name: str, cell: Cell) -> Cell:
        """Give a computed number or a merged text the type of its column. Raise an error if it doesn't fit."""
        if name not in self._fitting:
            field = self._field(name)
            source = _NUMERIC if counters.is_number(field) else msgspec.structs.replace(field, arguments=())
            self._fitting[name] = await cells.cast(self._schema, self._name, source, field)
        return self._fitting[name](cell)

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

    async def _with(self, now: Entry, undone: Cells, old: Cells | None, clashes: list[str]) -> Outcome:
        """Give the present row the ``undone`` cells, and the columns of the target."""
        current = dict.fromkeys(cells.of_document(now.value)) | cells.of_row(now.value)
        row = current | undone
        for name, casts in self._retyped.items():
            if name not in undone and (cell := row.get(name)) is not None:
                row[name] = casts.now_to_target(cell)
                if row[name] != cell and cells.decoded(casts.target_to_now(row[name])) != cells.decoded(cell):
                    raise errors.error(errors.BAD_CAST, f"the earlier type of column {name} would change a later value")
        mixed = [name for name in self._reconverted if name not in undone and row.get(name) is not None]
        other_unit = next((name for name in mixed if old is None or row[name] != old.get(name)), "")
        if old is None:
            await self._fill(row, self._revived)
        else:
            row |= {field.name: old[field.name] for field in self._revived if field.name in old}
            row = {name: cell for name, cell in row.items() if cell is not None or name in old or name not in undone}
        value = now.value
        if row != current or self._revived:
            value = self._completed(row, current, None if self.changes_all else now.value)
        return Outcome(value, conflict=_changed_later("column", clashes), columns=clashes, other_unit=other_unit)

    async def _fill(self, row: Cells, fields: list[Field]) -> None:
        """Give a row the columns that the table did not have when it was written."""
        transaction, schema = self._schema.transaction, self._schema
        for field in fields:
            added = [one for one in self._past.since(self._span.before) if one.step.number == field.number]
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
    """Describe the conflict of some fields, naming each of them. Return an empty string if there are none."""
    reasons = [f"{kind} {short(name)} was changed later" for name in names[: findings.FIELDS_MAX]]
    return ", ".join(reasons)
