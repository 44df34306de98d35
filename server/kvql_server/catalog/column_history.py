"""Find the columns that a table had at an earlier revision, and convert its old rows to later columns.

``Namespace.changes`` lists each change of a column. Stores before the folder format 11 kept whole lists of columns
instead (``Namespace.layouts``), and the revisions of added columns in a system key. Both are still read.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from itertools import count

from msgspec.structs import replace

from kvql.values import Json, Type
from kvql.values.sql_types import named
from kvql_server.catalog.records import ADDED_COLUMNS, ColumnChange, Field, Namespace
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.row_layouts import UNCOMMITTED, Conversion
from kvql_server.transaction import Transaction


class Layouts:
    """The columns of a table at each revision of its history."""

    def __init__(self, record: Namespace, changes: Sequence[ColumnChange]) -> None:
        self._record = record
        self.changes = changes

    def since(self, revision: int) -> list[ColumnChange]:
        """Return the changes after a revision, oldest first."""
        return [change for change in self.changes if change.step.revision > revision]

    def is_computed_since(self, field: Field, revision: int, until: int = UNCOMMITTED) -> bool:
        """Return whether the values that a column had at a revision need more than a cast to get the meaning of a later
        one, by default today's."""
        return self._computations(field, revision) != self._computations(field, until)

    def _computations(self, field: Field, revision: int) -> list[ColumnChange]:
        return [one for one in self._retypings(field, revision) if one.is_computed or one.has_lossy_casts]

    def _retypings(self, field: Field, revision: int) -> list[ColumnChange]:
        """Return the changes of a column's type up to a revision, newest first, without those that were undone."""
        found = []
        for change in reversed(self.changes):
            if change.is_retyped and change.step.number == field.number and change.step.revision <= revision:
                revision = change.restores or revision
                found.append(change)
        return found

    def fields_at(self, revision: int) -> tuple[Field, ...]:
        """Return the columns at a revision. Only their names, numbers and types are those of that time."""
        return _undone(self._record.fields, self.since(revision))

    def record_at(self, revision: int) -> Namespace:
        """Return the record with which AS OF reads a revision. Columns that were merely added since are NULL."""
        first = next((change for change in self.since(revision) if change.before), None)
        record = replace(self._record, keyed=self._is_keyed_since(revision))
        if first is None:
            return record
        fields = self.fields_at(first.step.revision - 1)
        keys = []
        if record.keyed and (key := record.primary_key):
            numbers = {field.name: field.number for field in record.fields}
            names = {field.number: field.name for field in fields}
            keys.append(replace(key, columns=tuple([names[numbers[column]] for column in key.columns])))
        return replace(record, fields=fields, indexes=(), constraints=tuple(keys))

    def record_since(self, oldest: int) -> Namespace:
        """Return the record with which HISTORY OF reads all states since a revision."""
        fields = {field.number: field for field in self._record.fields}
        for change in self.since(oldest):
            if change.is_retyped and change.before and (field := fields.get(change.before.number)):
                fields[field.number] = _also_for(field, change.before)
        return replace(self._record, fields=tuple(fields.values()), keyed=self._is_keyed_since(oldest))

    def _is_keyed_since(self, revision: int) -> bool:
        """Return whether the keys have followed from today's primary key ever since a revision."""
        record = self._record
        if not record.keyed or record.primary_key is None or 0 < record.keyed_after >= revision:
            return False
        numbers = {field.number for field in record.fields if field.name in record.primary_key.columns}
        return all(change.is_rename for change in self.since(revision) if change.step.number in numbers)

    def conversion_of_history(self, begins_at: int) -> Conversion:
        """Return the conversion for HISTORY OF. If ADD COLUMN has written a row, the state before has no default.
        A dropped member stays, unless its name is used again or the history ``begins_at`` a time after the drop."""
        steps = []
        names, numbers = set[str](), set[int]()
        for change in reversed(self.changes):
            step = change.step
            # for a gateway, ``since`` is the revision at which the table became public
            has_ended = step.revision <= self._record.since or (change.keeps_rows and 0 < change.time <= begins_at)
            if step.new or has_ended or step.old.lower() in names or step.number in numbers:
                steps.append(step if change.keeps_rows else step._replace(fill=""))
            names.add(step.new.lower())
            numbers.add(step.number)
        steps.reverse()
        return Conversion(steps, self._record.version_times, revives=True)

    def conversion(self, revision: int = UNCOMMITTED) -> Conversion:
        """Return the conversion of the engine's entries to the names of the columns at a revision, by default today's.
        It does not convert types."""
        return Conversion([change.step for change in self.changes if change.step.revision <= revision], revives=True)


async def of(transaction: Transaction, record: Namespace) -> Layouts:
    """Return the layouts of a table, with those that an earlier release has recorded."""
    changes = list(record.changes)
    later = _undone(record.fields, changes) if record.layouts else ()
    unused = count(-1, -1)
    for layout in reversed(record.layouts):
        if (marker := await transaction.get(SYSTEM_NAMESPACE, layout.marker)) is not None:
            earlier = _matched(layout.fields, later, unused)
            changes[:0] = [replace(change, revision=marker.revision) for change in differences(earlier, later)]
            later = earlier
    return Layouts(record, changes)


def differences(before: Sequence[Field], after: Sequence[Field], retyped: Container[int] = ()) -> list[ColumnChange]:
    """Return the changes from one list of columns to another. The columns whose numbers are in ``retyped`` get new
    values, even if their types stay."""
    old = {field.number: _bare(field) for field in before}
    new = {field.number: _bare(field) for field in after}
    changes = [ColumnChange(old[number], position=at) for at, number in enumerate(old) if number not in new]
    changes.reverse()  # so that each position also holds after the drops before it
    for number, field in new.items():
        if (was := old.get(number)) is None:
            changes.append(ColumnChange(after=field))
        elif was != field or number in retyped:
            is_retyped = number in retyped or replace(was, name=field.name) != field
            changes.append(ColumnChange(was, field, is_retyped=is_retyped))
    return changes


def _also_for(field: Field, earlier: Field) -> Field:
    """Return a column that also shows the values of its earlier type. Fractions are not rounded."""
    now, then = named(field.type), named(earlier.type)
    if now.name == then.name:
        return replace(field, arguments=(), not_null=False)
    has_fractions = now.stored is Type.INTEGER and then.stored in (Type.DECIMAL, Type.FLOAT)
    return Field(field.name, "numeric" if has_fractions else field.type, number=field.number, is_mixed=True)


def _bare(field: Field) -> Field:
    return Field(field.name, field.type, field.arguments, number=field.number)


def _undone(fields: Sequence[Field], changes: Sequence[ColumnChange]) -> tuple[Field, ...]:
    out = list(fields)
    for change in reversed(changes):
        before = [change.before] if change.before else []
        if change.after is None:
            out[change.position : change.position] = before
        else:
            out = [one for field in out for one in (before if field.number == change.after.number else [field])]
    return tuple(out)


def _matched(earlier: Sequence[Field], later: Sequence[Field], unused: Iterator[int]) -> tuple[Field, ...]:
    """Number columns that were recorded without numbers. A column has the number of the later one with its name, or
    else of a new name with its place and type."""
    names = {field.name for field in earlier}
    left = list(later)
    out = []
    for field in earlier:
        same = [at for at, one in enumerate(left) if one.name == field.name]
        is_renamed = bool(left) and left[0].name not in names and left[0].type == field.type
        number = left.pop(0).number if same == [0] or (is_renamed and not same) else next(unused)
        out.append(replace(field, number=number))
    return tuple(out)


async def computed_columns(transaction: Transaction, table: str, record: Namespace) -> dict[str, int]:
    """Return for each column that was added with a default the last revision whose rows are older than it.
    RESTORE gives such rows the default, and keeps the NULL of newer ones."""
    entry = await transaction.get(SYSTEM_NAMESPACE, ADDED_COLUMNS + transaction.storage(table))
    by_name = entry.value.load() if entry is not None and isinstance(entry.value, Json) else {}
    by_number = {field.number: by_name.get(field.name, 0) for field in _undone(record.fields, record.changes)}
    added = [change.step for change in record.changes if not change.before and (change.is_computed or change.fill)]
    by_number |= {step.number: step.revision - 1 for step in added}
    return {field.name: by_number.get(field.number, 0) for field in record.fields}
