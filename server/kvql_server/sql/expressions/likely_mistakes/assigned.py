"""Check one assignment of SET or REMOVE for likely mistakes, given the old document and the new value."""

from __future__ import annotations

import json
from collections.abc import Container, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from kvql.language.names import RESERVED
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.sql.expressions.fields import MISSING, UNCHANGED, reach, resembles_path, wild_depths
from kvql_server.sql.expressions.library.operators import Skipped
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.likely_mistakes import absent, literal, positions
from kvql_server.sql.expressions.likely_mistakes.absent import Absent, OnlyInItem
from kvql_server.sql.expressions.likely_mistakes.base import Path, Slip
from kvql_server.sql.expressions.likely_mistakes.hidden import Hidden
from kvql_server.sql.expressions.scope import source_of
from kvql_server.sql.expressions.trees import Node, Slot

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder


class Target(Protocol):
    """The left side of an assignment, as ``planning.assignment_targets`` describes it."""

    column: str
    path: Path
    rest: list[str | int | pb.Expression]
    in_item: Path | None
    holds_json: bool

    @property
    def pattern(self) -> Path: ...


class Assignment(Protocol):
    """``value`` is None for DEFAULT, and ``subscripts`` are the trees of ``target.rest``."""

    @property
    def target(self) -> Target: ...

    @property
    def value(self) -> Node | None: ...

    @property
    def subscripts(self) -> Sequence[Node]: ...


class AssignmentCheck:
    """``old`` has the old pair, and ``removed`` has the paths after REMOVE. With ``skips_absent``, a NULL that comes
    from a missing field is not stored."""

    def __init__(
        self, number: int, assignment: Assignment, old: Container[Slot], removed: Container[Path], *, skips_absent: bool
    ) -> None:
        self._target = target = assignment.target
        value, subscripts = assignment.value, assignment.subscripts
        if value is not None and value.op == pb.OP_FOR:
            value = value.children[1]
        self._from_one = [positions.from_one(one) for one in subscripts if one.counts_from_one]
        self._dotted = [(at, _as_member(step)) for at, step in enumerate(target.path) if resembles_path(step)]
        self._of_document: list[Absent] = []
        self._of_item: list[Absent] = []
        may_skip = skips_absent and target.holds_json
        for start, steps in absent.causes(value) if value is not None and may_skip else ():
            if start.op == pb.OP_ITEM:
                self._of_item.append(Absent(number, target.pattern, (start.name, *steps)))
            elif start.reference is not None and start.reference.slot in old:
                found = start.reference.found
                # A declared column is never absent, and its subscripts and arrows follow PostgreSQL.
                is_field = found.declared is None and bool(steps or found.path)
                if found.column == "value" and is_field:
                    self._of_document.append(Absent(number, target.pattern, (*found.path, *steps)))
        copied = _copied_column(value, old)
        self._hidden = Hidden(copied) if copied in RESERVED and (copied,) in removed else None
        self._null = ""
        """If one absent field is the only possible slip: its text where it is null."""
        has_others = self._dotted or target.rest or target.in_item is not None
        if not has_others and [len(one.field) for one in self._of_document] == [1]:
            self._null = f"{_as_member(self._of_document[0].field[0])} null"
        self.reads_fields = bool(self._of_document or self._of_item)
        self.is_needed = any((self._from_one, self._dotted, self.reads_fields, self._hidden))

    def applied(self, old: Json, new: Any) -> Any:
        """Return the new value without the NULLs that come from missing fields, or ``new`` itself if there are none.

        A single value becomes UNCHANGED. The changes of FOR lose the items that must be left alone."""
        if not self.reads_fields or new is UNCHANGED:
            return new
        value = new[0] if self._target.rest else new
        if self._target.in_item is None:
            return UNCHANGED if value is None and self._lacks_field(old) else new
        changes = value or ()
        kept = [one for one in changes if one[2] is not None or not self._lacks_field(old, one[1])]
        if len(kept) == len(changes):
            return new
        return (kept, *new[1:]) if self._target.rest else kept

    def _lacks_field(self, old: Json, item: Any = None) -> bool:
        if any(_at(item, slip.field[1:]) is MISSING for slip in self._of_item):
            return True
        if not self._of_document or (self._null and self._null in old.text and old.text.rfind("{") == 0):
            return False
        document = json_python(old)
        return any(_at(document, slip.field) is MISSING for slip in self._of_document)

    def count(self, documents: Sequence[Any], values: Sequence[Any], skipped: Skipped) -> None:
        """``values`` are the new values for the old documents, as ``Assignments.apply`` gets them."""
        null = self._null
        for old, new in zip(documents, values, strict=True):
            # mostly the field is null itself. In a flat document, the text shows that faster
            if not null or (new is None and (null not in old.text or old.text.rfind("{") > 0)):
                self._count_one(old, new, skipped)

    def _count_one(self, old: Json, new: Any, skipped: Skipped) -> None:
        target = self._target
        if new is UNCHANGED:
            return
        if target.rest:
            new, *subscripts = new
            for mixed in self._from_one if None not in subscripts else ():
                skipped.types[mixed] += 1
        for at, written in self._dotted:
            if written not in old.text:
                literal.check_member(skipped, _at(json_python(old), target.path[:at]), str(target.path[at]))
        slip = self._of_value(old, new) if target.in_item is None else self._of_items(old, new)
        if slip is not None:
            skipped.types[slip] += 1

    def _of_value(self, old: Json, new: Any) -> Slip | None:
        if self._hidden is not None and reach(json_python(old), self._hidden.name) not in (MISSING, new):
            return self._hidden
        return self._absent_in(old) if new is None else None

    def _of_items(self, old: Json, changes: Any) -> Slip | None:
        if not (self._of_item or self._of_document):
            return None
        has_null = False
        for _, item, new in changes or ():
            if new is None:
                has_null = True
                for slip in self._of_item:
                    if _at(item, slip.field[1:]) is MISSING:
                        return slip
        found = self._absent_in(old) if has_null else None
        if found is not None and any(_at(item, found.field) is not MISSING for _, item, _ in changes):
            return OnlyInItem(found.number, found.target, found.field)
        return found

    def _absent_in(self, old: Json) -> Absent | None:
        if not self._of_document:
            return None
        document = json_python(old)
        depths = wild_depths(self._target.path)
        before = _at(document, self._target.path[: min(depths, default=None)])
        # nothing changes where null stays null, or where there are no items to set
        if before is None or (depths and before in (MISSING, [], {})):
            return None
        return next((slip for slip in self._of_document if _at(document, slip.field) is MISSING), None)


def missing_elsewhere(builder: Builder, value: Node, old: Container[Slot]) -> str:
    """Return the code that tests whether a document of another source, such as ``excluded``, lacks a field that a new
    value needs. Return "" if the value reads no such field. An outer join without a match has no document."""
    tests = []
    for start, steps in absent.causes(value):
        reference = start.reference
        if reference is None or reference.columns is None or reference.slot in old:
            continue
        found = reference.found
        if found.column == "value" and found.declared is None and not found.clock and (steps or found.path):
            document, _ = source_of(reference.columns, found)
            tests.append(f"{builder.bind(partial(_lacks, (*found.path, *steps)))}({document})")
    return " or ".join(tests)


def _lacks(path: Path, document: Any) -> bool:
    return type(document) is Json and _at(json_python(document), path) is MISSING


def _copied_column(value: Node | None, old: Container[Slot]) -> str:
    """Return the name of the old pair's column, if the value is only that column. Otherwise return ""."""
    reference = None if value is None else value.reference
    if reference is None or reference.slot not in old or reference.found.path:
        return ""
    return reference.found.column


def _at(value: Any, path: Path) -> Any:
    for step in path:
        value = reach(value, step)
    return value


def _as_member(name: str | int) -> str:
    """Return the start of a member in the text of a document."""
    return json.dumps(name, ensure_ascii=False) + ":"
