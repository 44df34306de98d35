"""Check each document that is read for schema drift, and warn once about each difference."""

from __future__ import annotations

import copy
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from kvql import errors
from kvql.language.names import in_quotes, listed
from kvql.mapping.coding import Holder, Outdated, Place
from kvql.mapping.defaults import dump_with_defaults
from kvql.mapping.drift import statements
from kvql.mapping.drift.changes import Change, changes_in, confirmed, renames_in
from kvql.mapping.drift.detection import Difference, Mismatch, Step, fast_check, has_classes, mismatches
from kvql.mapping.layouts import Layout, Name
from kvql.mapping.libraries import MISFITS
from kvql.support.warning import emit
from kvql.values import Json

_WARNINGS_MAX: Final = 20
"""Documents that another program wrote can each have different fields, so there must be a limit."""


class DriftMonitor:
    """Watches the documents of one class in one place. ``load`` and ``dump`` convert between them and objects."""

    def __init__(
        self, class_name: str, layout: Layout, place: Place, load: Callable[[Any], Any], dump: Callable[[Any], Any]
    ) -> None:
        self._class_name = class_name
        self._layout = layout
        self._place = place
        self._load = load
        self._dump = dump
        self._harmless: frozenset[Difference] = frozenset()
        """The differences that the class causes itself, for example with a serializer."""
        self._reported: frozenset[Difference] = frozenset()
        self._warnings = 0
        self.has_seen_extra_fields = False
        """Once this is true, ``fast_check`` may let documents pass whose fields the class lacks."""
        self.fast_check: Callable[[str], object] = len
        """Raises ``msgspec.MsgspecError`` for the text of each document that needs ``check``."""
        self._update_check()

    def _update_check(self) -> None:
        holder = self._place.holder
        if holder is Holder.HISTORY or not has_classes(self._layout):
            self.fast_check = len  # it accepts every text
        elif holder is Holder.CACHE:  # an outdated result must be a miss even after the dict has reported its fields
            self.fast_check = fast_check(self._layout, self._harmless)
        elif self._warnings < _WARNINGS_MAX or not self.has_seen_extra_fields:
            self.fast_check = fast_check(self._layout, self._harmless | self._reported)
        else:
            self.fast_check = len

    def check(self, stored: Json, value: Any, key: str) -> None:
        """Warn if the document that gave ``value`` has other fields. For a memoized result, raise ``Outdated``."""
        is_result = self._place.holder is Holder.RESULT
        ignored = self._harmless if is_result else self._harmless | self._reported
        document = stored.load()
        found = list(mismatches(document, self._layout))
        self.has_seen_extra_fields |= any(one.extra for one in found)
        if all(one.differences <= ignored for one in found):
            return
        try:
            saved = dump_with_defaults(value, self._dump, self._load).load()
            found = self._confirm(found, saved)
            if all(one.differences <= ignored | self._harmless for one in found):
                return
            if is_result:
                raise Outdated
            changes = []
            for one in found:
                changes += changes_in(one, renames_in(one, partial(self._accepts, document, one)), value, saved)
        except MISFITS:  # the object can't be saved, so nothing can be lost, and the read must still succeed
            return
        self._warn(changes, key)

    def refuse_loss(self, source: Json, saved: Any, key: str) -> None:
        """Raise 22023 if the document ``saved`` would drop fields of ``source`` because the class lacks them."""
        document = saved.load() if type(saved) is Json else None
        found = [confirmed(one, document) for one in mismatches(source.load(), self._layout)]
        lost = dict.fromkeys(_shown(Change(one, name, None), name) for one in found for name in one.extra)
        if lost:
            subject = self._place.subject(key)
            raise errors.error(
                errors.INVALID,
                f"saving {subject} would drop {listed(list(lost))}, which {self._class_name} lacks",
                hint="add the fields to the class, or migrate the data and read it again; "
                "to replace the whole value, assign a new object",
            )

    def hint_for_error(self, stored: Json, key: str) -> str | None:
        """Return how to migrate a document that can't be read, if the cause is a renamed or removed field."""
        if self._place.holder in (Holder.RESULT, Holder.HISTORY):
            return None
        document = stored.load()
        changes = []
        with suppress(*MISFITS):
            for one in list(mismatches(stored.load(), self._layout)):
                required = [name for name in one.missing if one.record.fields[name].is_required]
                for new, old in renames_in(one._replace(missing=required), lambda _, __: True).items():
                    _rename(document, one.path, old, new)
                    changes.append(Change(one, old, new))
            if changes:
                self._load(document)
            else:
                changes = self._changes_of_strict_class(stored)
            if changes:
                return self._hint(self._first_step(changes), key)
        return None

    def _changes_of_strict_class(self, stored: Json) -> list[Change]:
        """Return the changes for a class that forbids unknown fields. Raise if the document has other faults."""
        with suppress(*MISFITS):
            self._load(stored)
            return []  # the class accepts the fields, so they didn't cause the error
        found = list(mismatches(stored.load(), self._layout))
        document = stored.load()
        for one in found:
            for name in reversed(one.extra):  # in an array, the names are positions
                del _part(document, one.path)[name]
        value = self._load(document)
        saved = dump_with_defaults(value, self._dump, self._load).load()
        changes = []
        for one in found:
            real = confirmed(one, saved)
            changes += changes_in(real, renames_in(real, partial(self._accepts, document, real)), value, saved)
        return changes

    def _confirm(self, found: list[Mismatch], saved: Any) -> list[Mismatch]:
        real = [confirmed(one, saved) for one in found]
        harmless = set().union(*[one.differences for one in found]).difference(*[one.differences for one in real])
        if not harmless <= self._harmless:
            self._harmless |= harmless
            self._update_check()
        return [one for one in real if one.differences]

    def _accepts(self, document: Any, mismatch: Mismatch, old: Name, new: Name) -> bool:
        renamed = copy.deepcopy(document)
        part = _part(renamed, mismatch.path)
        part.pop(old, None)
        part[new] = mismatch.stored[old]
        try:
            self._load(renamed)
        except MISFITS:
            return False
        return True

    def _first_step(self, changes: list[Change]) -> list[Change]:
        """Return the changes that fit into one statement. The others get their own warning later."""
        return [one for one in changes if statements.changes_columns(one, self._place)] or changes

    def _warn(self, changes: list[Change], key: str) -> None:
        changes = self._first_step(changes)
        subject = self._place.subject(key)
        message = f"{subject} has different fields from {self._class_name}: {_consequences(changes)}"
        warning = errors.ResultWarning(f"{message}\nHINT: {self._hint(changes, key)}")
        before = self._reported
        names = {(one.mismatch.record, name) for one in changes for name in (one.old, one.new) if name is not None}
        # perhaps another thread was faster, or these changes must be made before the others
        if names <= before or self._warnings >= _WARNINGS_MAX:
            return
        self._reported = before | names
        try:
            emit(warning)
        except errors.ResultWarning:  # a program that makes this warning an error wants every such read to fail
            self._reported = before
            raise
        self._warnings += 1
        self._update_check()

    def _hint(self, changes: Sequence[Change], key: str) -> str:
        assumptions: dict[str, None] = {}
        for change in changes:
            if change.old is not None:
                old = _shown(change, change.old)
                fate = "is no longer needed" if change.new is None else f"was renamed to {_shown(change, change.new)}"
                assumptions[f"{old} {fate}"] = None
        condition = f"if {' and '.join(assumptions)}, " if assumptions else ""
        if statements.changes_columns(changes[0], self._place):
            return f"{condition}migrate the table with: {statements.alter_table(changes, self._place)}"
        statement = statements.update(changes, self._place, key)
        if statements.is_for_one_object(changes):
            advice = "each object computes its own default, so read and save every object"
            return f"{advice}; {condition}you can migrate this one with: {statement}"
        return f"{condition}migrate the data with: {statement}"


def _consequences(changes: Sequence[Change]) -> str:
    extra = list(dict.fromkeys(_shown(one, one.old) for one in changes if one.old is not None))
    missing = list(dict.fromkeys(_shown(one, one.new) for one in changes if one.new is not None))
    parts = []
    if extra:
        parts.append(f"saving the object would drop {listed(extra)}")
    if missing:
        parts.append(f"it lacks {listed(missing)}, so Python fills in a default that SQL queries won't see")
    return "; ".join(parts)


def _shown(change: Change, name: Name) -> str:
    """Return the path of a field, such as ``"lines[*].price"``."""
    steps = [*change.mismatch.path, Step(name)]
    parts = [one.wildcard or (f"[{one.name}]" if isinstance(one.name, int) else f".{one.name}") for one in steps]
    return in_quotes("".join(parts).removeprefix("."))


def _rename(document: Any, path: tuple[Step, ...], old: Name, new: Name) -> None:
    part = _part(document, path)
    part[new] = part.pop(old)


def _part(document: Any, path: tuple[Step, ...]) -> Any:
    for step in path:
        document = document[step.name]
    return document
