"""Apply the assignments of UPDATE … SET and ON CONFLICT DO UPDATE SET, such as ``SET value = 1, key.ttl = 5m``.

SET leaves its target unchanged if the new value is NULL because it reads a missing field. A subquery returns a missing
field as an ordinary NULL, which SET does store.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import cached_property, partial
from itertools import chain, compress
from operator import is_
from types import NoneType
from typing import TYPE_CHECKING, Any, NamedTuple

from kvql import errors
from kvql.errors import Error, Reason
from kvql.language.names import KEY, SCORE, VALUE
from kvql.v1 import kvql_pb2 as pb
from kvql.values import VALUE_BYTES_MAX, Json, Type, parse_interval, to_interval_micros, to_micros, type_of
from kvql.values.json_text import STORED_NULL
from kvql.values.sql_types import named
from kvql_server.catalog.records import ALWAYS, Field, Namespace
from kvql_server.engines.base import Entry, Origin
from kvql_server.engines.errors import Unusual
from kvql_server.model import common_errors, validation
from kvql_server.request.context import Call
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions import Builder, Item, binder
from kvql_server.sql.expressions.batch_function_builder import cells
from kvql_server.sql.expressions.calls import call as function_call
from kvql_server.sql.expressions.fields import UNCHANGED, kvql, plain, reach, resembles_path, shown, with_member
from kvql_server.sql.expressions.library.assigning import assigned, assigned_all
from kvql_server.sql.expressions.library.environment import OWN
from kvql_server.sql.expressions.library.json_concatenation_guard import Glued, unglued
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.runtime import ttl_of
from kvql_server.sql.expressions.trees import EFFECT, Node, walk
from kvql_server.sql.expressions.typed_tree import Bindings
from kvql_server.sql.history.effects import Effects
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.operators.projection import Projection
from kvql_server.sql.planning.assignment_targets import EXPIRES_AT, TTL, Path, Target, from_one, not_removable, position
from kvql_server.sql.planning.write_column_usage import path_in, write_of
from kvql_server.sql.planning.write_plans import SetPlan
from kvql_server.sql.planning.writes import Assignment
from kvql_server.statements.constraints import defaults
from kvql_server.statements.constraints.declared import default_of, dump_row, unchanged
from kvql_server.statements.write.pair_validation import Admission, stored
from kvql_server.statements.write.put_decoding import BOOLEAN_WORDS
from kvql_server.statements.write.updates.new_fields import NewFields
from kvql_server.statements.write.updates.row_editor import row_editor
from kvql_server.statements.write.updates.time_formats import MAY_HOLD_TIME, have_lost_formats, in_old_formats
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.engines.pair_columns import PairColumns
    from kvql_server.sql.expressions.likely_mistakes.assigned import AssignmentCheck
    from kvql_server.statements.write.type_changes import SetClause
    from kvql_server.statements.write.updates.bulk_json_set import Edited
    from kvql_server.statements.write.updates.document_edits import Editor

ONLY_DOCUMENTS = "to update only JSON values, add WHERE key.type = 'JSON'"
_MANY = 32
_FAILURES_MAX = 4
"""After so many batches in a row that vectors couldn't compute, a statement stops trying."""
_SUBSCRIPT_ERROR = "2202E"
_INDEX = re.compile(r"-?[0-9]{1,18}")


class Assigned(NamedTuple):
    """The new values and times of expiry of some pairs."""

    values: list[Any] | Edited
    ends: Sequence[int | None]
    origin: Origin = None
    members: dict[str, bytes] | None = None
    """The lines of the members that ``origin`` names, if they are known."""

    @property
    def texts(self) -> list[str] | None:
        """The texts of the values, or None unless all are JSON."""
        if not isinstance(self.values, list):
            return self.values.texts
        return [value.text for value in self.values] if set(map(type, self.values)) == {Json} else None


class Assignments:
    """A SET clause, compiled. ``projection`` computes the values for a row, and ``apply`` puts them into its pair."""

    def __init__(self, plan: SetPlan, admission: Admission, now: int, clause: str = "SET") -> None:
        """``now`` is the time at which a new time to live starts, in microseconds since 1970."""
        self.plan = plan
        builder = plan.feed.first.context.builder
        builder.clause = clause
        # an assignment must read key.ttl at the same time at which it sets it, so that SET key.ttl = key.ttl changes
        # nothing
        builder.variables["ttl_of"] = ttl_of(now)
        self._admission, self._rules = admission, builder.rules
        self.targets = [one.target for one in plan.assignments]
        items: list[Item] = []
        bindings: Bindings = {}
        plain_nodes: list[Node] = []
        self._may_glue = False
        self._may_skip = False
        for assignment in plan.assignments:
            builder.takes_changes = assignment.target.in_item is not None
            item = _translated(builder, assignment, bindings)
            builder.takes_changes = False
            is_missing = _missing_elsewhere(builder, assignment, plan)
            if (
                not is_missing and assignment.value in bindings and item is bindings[assignment.value].item
            ):  # it has no conversion
                plain_nodes.append(assignment.value)
                self._may_glue |= builder.has_glue
            if assignment.subscripts:
                # the value of this assignment is a tuple: the new value, and then the rest of the path
                item = Item(cells(builder, [item, *map(builder.translate, assignment.subscripts)]))
            if is_missing:
                self._may_skip = True
                new = builder.name("t")
                is_null = f"({new} := {item.code}){'[0]' if assignment.subscripts else ''} is None"
                code = f"({builder.bind(UNCHANGED)} if {is_null} and ({is_missing}) else {new})"
                item = Item(code, item.depth + 2)
            items.append(item)
        writes = [write_of(one) for one in plan.assignments if one.target.column in ("", "value")]
        self.effects = Effects(writes, partial(path_in, plan.old), bindings, builder.constants)
        if self.effects.has_probes:
            items.append(Item(self.effects.probe_code(builder)))
        self._editor: Editor | None = None
        if any(one.is_edit for one in self.targets):
            from kvql_server.statements.write.updates import document_edits

            self._editor = document_edits.Editor(self.targets)
            builder.constants.is_reusable = False  # a prepared statement would not see the editor's notices
        self._check_once(self.targets[-1].step)
        _check_generated(self.targets, admission.fields)
        self._sets_declared = all(one.field is not None and not one.rest for one in self.targets)
        self._sets_whole = any(one.column == "value" for one in self.targets)
        changed = {one.path[0] if one.path else None for one in self.targets if not one.column}
        is_known = not self._sets_whole and None not in changed
        self._kept = {field.name for field in admission.fields} - changed if is_known else ()
        self._builder = builder
        values = [one.value for one in plan.assignments if one.value is not None]
        self._inputs = [path for node in walk(values, bool) if (path := path_in(plan.old, node))]
        self._is_upsert = clause == "ON CONFLICT"
        self._keeps_kind = not self._is_upsert and any(map(_keeps_kind, plan.assignments))
        self._keep_booleans = {
            one.target
            for one in plan.assignments
            if _keeps_boolean(one) and not (self._is_upsert and one.target.column)
        }
        self._is_suspect = any(map(_may_slip, self.targets))
        self._row_editor = row_editor(admission.fields) if self._sets_declared and self._sets_members else None
        self._now = now
        self.new_fields = self._unseen_fields()
        condition = None if plan.condition is None else builder.translate(plan.condition)
        self.projection = Projection(plan.feed, items, condition)
        self._bindings = bindings
        self._plain_nodes = plain_nodes
        self._failures = 0

    def keeps_keys(self, record: Namespace) -> bool:
        """Return whether the assignments cannot break a primary, unique or foreign key."""
        from kvql_server.statements.constraints.bulk_precheck import keeps_keys

        return self._sets_declared and keeps_keys(record, self._kept)

    @property
    def admission(self) -> Admission:
        return self._admission

    def begin(self, now: int) -> None:
        """Begin an execution of the statement."""
        self._now = now
        if not self._sets_declared:  # otherwise no field can be new
            self.new_fields = self._unseen_fields()

    def _unseen_fields(self) -> NewFields:
        return NewFields(self.targets, self._builder.paths, self.plan.old.entries.code, self._inputs)

    def _check_once(self, base: int) -> None:
        seen: set[Path] = set()
        for target in self.targets:
            # key.ttl and key.expires_at both set the expiry time, so a statement may set only one of them
            path: Path = (target.column.replace(TTL, EXPIRES_AT),) if target.column else ("value", *target.path)
            if target.rest or target.removes or target.in_item is not None:
                path += (id(target),)  # it is known only for each pair
            if (
                path in seen
                or (not target.column and ("value",) in seen)
                or (target.column == "value" and any(p[:1] == ("value",) for p in seen))
            ):
                name = shown(target.path) or target.column
                error = errors.error(errors.SYNTAX, f"multiple assignments to {name}", item=base, part=pb.PART_STEP)
                raise error.about(postgres_message=f'multiple assignments to same column "{name}"')
            seen.add(path)

    def facts(self, rows: Sequence[Sequence[Any]]) -> list[str]:
        """Return the facts for some rows of ``projection``. If there are probes, they are the last value of each."""
        effects = self.effects
        return [effects.text(row[-1]) for row in rows] if effects.has_probes else [effects.text()] * len(rows)

    def apply_all(self, entries: Sequence[Entry], rows: Sequence[Sequence[Any]]) -> Assigned | None:
        """Return what ``apply`` returns for many pairs, five times as fast. Return None unless this only replaces or
        adds members of objects, and all is well."""
        fields = self._admission.fields
        if len(entries) < _MANY or not self.new_fields.has_compared or (fields and not self._sets_declared):
            return None
        if self._admission.has_collections and any(validation.is_head(entry.value) for entry in entries):
            return None
        if self._may_skip and any(one is UNCHANGED for one in chain.from_iterable(rows)):
            return None
        if self.effects.has_probes:
            rows = [row[:-1] for row in rows]
        if self._editor is not None:
            return self._edit_all(entries, rows) if self._editor.is_plain and not fields else None
        if not self._sets_members:
            return None
        texts = [entry.value.text for entry in entries if type(entry.value) is Json]
        if not texts or len(texts) < len(entries):
            return None
        columns = self._converted(list(zip(*rows, strict=True)))
        may_have_slips = bool(columns) and self._may_have_slips(columns)
        if may_have_slips and self._reads_absent_fields(entries, rows):
            return None
        edited = columns and self._with_members(texts, columns)
        if not edited or self._loses_time_formats(entries, rows, edited):
            return None
        if may_have_slips:
            self._count_slips(entries, rows)
        return Assigned(edited, [entry.expires_at for entry in entries], edited.origin, edited.members)

    @property
    def has_vectors(self) -> bool:
        """Whether ``apply_vectors`` is worth trying."""
        nodes = self._plain_nodes
        if len(nodes) < len(self.targets) or any(node.contains & EFFECT for node in nodes):
            return False
        is_known = self.effects.probed_nodes is not None and (self._sets_declared or not self._admission.fields)
        return is_known and self._sets_members and not self._is_suspect and self._failures < _FAILURES_MAX

    async def apply_vectors(self, rows: Batch, olds: PairColumns) -> tuple[Edited, list[str]] | None:
        """Do the work of ``projection``, ``apply_all`` and ``facts`` for a columnar batch. Return None, and change
        nothing, if a row needs the code for single rows, for example because of an error or a notice."""
        self._failures += 1
        nodes = [*self._plain_nodes, *(self.effects.probed_nodes or ())]
        found = await self.projection.vectors(rows, nodes, self._bindings) if olds.are_json else None
        if found is None:
            return None
        computed = await self.plan.feed.first.work.aside(self._apply_columns, olds.values, found)
        if computed is not None:
            self._failures = 0
        return computed

    def _apply_columns(self, texts: list[str], found: list[list[Any]]) -> tuple[Edited, list[str]] | None:
        given = found[: len(self.targets)]
        probed = found[len(self.targets) :]
        if not (self._sets_declared or MAY_HOLD_TIME.isdisjoint(map(type, chain.from_iterable(given)))):
            return None
        if not (columns := self._converted(given)) or self._may_have_slips(columns):
            return None
        # Vectors don't mark the texts that must not replace an object. And only ``apply`` reports a misspelt name.
        may_glue = self._may_glue or any(typed.item.is_glued for typed in self._bindings.values())
        edited = self._with_members(texts, columns, only_scalars=may_glue or not self.new_fields.has_compared)
        if edited is None:
            return None
        facts = self.effects.text
        return edited, list(map(facts, zip(*probed, strict=True))) if probed else [facts()] * len(texts)

    @property
    def _sets_members(self) -> bool:
        """Whether each assignment sets a member of an object, under a name that is the same for all rows."""
        return not any(one.is_edit or one.column or one.rest or int in map(type, one.path) for one in self.targets)

    def _converted(self, given: Sequence[Sequence[Any]]) -> list[Sequence[Any]]:
        """Return the new values of each target as members. Return an empty list if one is wrong or unusual."""
        if not all({Glued, type(defaults.DEFAULT)}.isdisjoint(map(type, column)) for column in given):
            return []
        try:
            return [
                column if target.field is None else assigned_all(target.field, column, self._rules)
                for target, column in zip(self.targets, given, strict=True)
            ]
        except Error:
            return []

    def _may_have_slips(self, columns: Sequence[Sequence[Any]]) -> bool:
        pairs = zip(self.targets, columns, strict=True)
        return self._is_suspect or any(one.holds_json and NoneType in map(type, new) for one, new in pairs)

    def _with_members(
        self, texts: Sequence[str], columns: Sequence[Sequence[Any]], *, only_scalars: bool = False
    ) -> Edited | None:
        """Set the members of many objects, and check the results. Return None unless all is well."""
        from kvql_server.statements.write.updates.bulk_json_set import Edited, with_members

        if texts and self._may_replace_booleans(texts, columns):
            return None
        paths = [one.path for one in self.targets]
        order = [field.name for field in self._admission.fields]
        edited = with_members(texts, paths, columns, order, only_scalars=only_scalars)
        if edited is not None and (complete := self._admission.complete) is not None:
            try:
                completed = [complete(value, self._kept).text for value in edited]
            except Error:
                return None
            if completed != edited.texts:
                edited = Edited(completed, edited.had, None)
        if edited is None or not self._admission.admits_values(edited, self._kept):
            return None
        self.new_fields.found(list(compress(paths, edited.had)))
        return edited

    def _edit_all(self, entries: Sequence[Entry], rows: Sequence[Sequence[Any]]) -> Assigned | None:
        """Do the work of ``apply_all`` for a clause with FOR or REMOVE."""
        if self._admission.complete is not None or self.new_fields.suspects():  # a later pair may have the field
            return None
        if self._reads_absent_fields(entries, rows):
            return None
        from kvql_server.statements.write.updates.bulk_json_set import with_items

        values = with_items([entry.value for entry in entries], self.targets, rows)
        if not values or set(map(type, values)) != {Json} or not self._admission.admits_values(values):
            return None
        if self._loses_time_formats(entries, rows, values):
            return None
        self._count_slips(entries, rows)
        return Assigned(values, [entry.expires_at for entry in entries])

    def apply(self, key: str, entry: Entry, values: Sequence[Any]) -> tuple[Any, int | None]:
        """Carry out the assignments for one pair. Return its new value, and its new expiry time in microseconds since
        1970. Raise an error if the namespace does not allow the value."""
        old: Any = entry.value
        value, expires_at = old, entry.expires_at
        if self.effects.has_probes:
            values = values[:-1]
        document: Any = None
        changed_inside = set[str | int]()
        target = self.targets[0]
        may_slip = self._is_suspect
        if self._admission.has_collections and validation.is_head(value) and not (self._is_upsert and self._sets_whole):
            return value, self._end_of_collection(values)
        applied = self._without_absent_fields(value, values) if may_slip or None in values else values
        may_slip |= applied is not values
        if self._row_editor is not None and not may_slip and (row := self._set_columns(old, values)) is not None:
            return row, expires_at
        try:
            if (editor := self._editor) is not None:
                document = editor.begin(value, applied, self.new_fields)
            for target, new in zip(self.targets, applied, strict=True):
                if editor is not None and target.is_edit:
                    changed_inside.update(editor.assign(target, key, entry.value))
                    continue
                path = target.path
                if new is UNCHANGED:
                    self.new_fields.look(json_python(old))
                    continue
                if target.rest:
                    new, *rest = new
                    path += tuple(map(from_one if target.from_one else position, rest))
                if type(new) is Glued:
                    new = unglued(new, None if target.column.startswith("key.") else entry.value, path)
                if new is None and target.holds_json:
                    may_slip = True
                elif type(new) is str and new in BOOLEAN_WORDS:
                    self._check_boolean(target, key, entry.value, path, new)
                if target.column == "value":
                    value = stored(new)
                elif target.column == SCORE:
                    continue  # it is not a part of the pair; ``collections.changing`` stores it
                elif target.column:
                    expires_at = end_of(target.column, new, self._now)
                else:
                    if document is None:
                        document = _document(key, value, path)
                        if self.new_fields.missing:
                            self.new_fields.look(document)
                    if target.is_in_json and not self._rules.dialect.has_json_scalars:
                        _forget_json_null(document, path[0])
                    elif target.is_in_json:
                        path = _fitted(document, path)
                    if target.from_one and target.rest:
                        _check_dimensions(document, path, target.declared)
                    if target.from_one and len(path) == 2:
                        _pad(document, *path)
                    with_member(document, path, self._member(target.declared, new))
                    if target.field is None:
                        changed_inside.add(path[0])
            if editor is not None:
                editor.finish(document)
            if document is not None:
                value = self._dump(document, changed_inside)
                if not self._sets_declared and self._loses_time_formats([entry], [values], [value]):
                    written = [one for one in values if type(one) is str]
                    document = in_old_formats(json_python(old), json_python(value), written)
                    value = self._dump(document, changed_inside)
            kept = unchanged(entry.value, value) if self._sets_whole and self._admission.fields else self._kept
            value = self._admission.value(value, self._now, is_built=not self._sets_whole, kept=kept, old=entry.value)
            if self._keeps_kind and (type(value) is Json) != (type(entry.value) is Json):
                self._check_kind(key, entry.value, value)
        except Error as e:
            e.item, e.part = target.step, pb.PART_STEP
            common_errors.add_table(e, self._admission.namespace)
            raise
        if may_slip and type(entry.value) is Json:
            self._count_slips([entry], [values])
        return value, expires_at

    def _set_columns(self, old: Any, values: Sequence[Any]) -> Any:
        """Do the work of ``apply`` for whole columns of a table, without decoding the other columns. Return None if a
        value is wrong or unusual."""
        assert self._row_editor is not None
        members = {}
        try:
            for target, new in zip(self.targets, values, strict=True):
                if type(new) is Glued or new is UNCHANGED or (new is None and target.holds_json):
                    return None
                members[target.path[0]] = self._member(target.field, new)
            row = self._row_editor.replaced(old, members)
            if row is None:
                return None
            return self._admission.value(row, self._now, is_built=True, kept=self._kept, old=old)
        except Error:
            return None

    @cached_property
    def _slip_checks(self) -> list[AssignmentCheck]:
        from kvql_server.sql.expressions.likely_mistakes.assigned import AssignmentCheck

        removed = {one.path for one in self.targets if one.removes and not one.rest}
        skips_absent = self._rules.dialect.writes_only_what_is_named
        return [
            AssignmentCheck(number, one, self.plan.old.slots, removed, skips_absent=skips_absent)
            for number, one in enumerate(self.plan.assignments)
        ]

    def _without_absent_fields(self, old: Any, values: Sequence[Any]) -> Sequence[Any]:
        """Replace each NULL that comes from a missing field with UNCHANGED. Return ``values`` itself if none does."""
        if type(old) is not Json:
            return values
        applied = [check.applied(old, new) for check, new in zip(self._slip_checks, values, strict=True)]
        return values if all(map(is_, applied, values)) else applied

    def _reads_absent_fields(self, entries: Sequence[Entry], rows: Sequence[Sequence[Any]]) -> bool:
        """Return whether an assignment must leave one of these documents alone, which only ``apply`` can do."""
        for at, check in enumerate(self._slip_checks):
            for entry, values in zip(entries, rows, strict=True) if check.reads_fields else ():
                if type(entry.value) is Json and check.applied(entry.value, values[at]) is not values[at]:
                    return True
        return False

    def _end_of_collection(self, values: Sequence[Any]) -> int | None:
        """Return the new time of expiry of a head. Nothing else can be assigned."""
        if any(one.column not in (TTL, EXPIRES_AT) for one in self.targets):
            raise validation.head_error(self._admission.namespace)
        new = unglued(values[0], None, ()) if type(values[0]) is Glued else values[0]
        return end_of(self.targets[0].column, new, self._now)

    def _count_slips(self, entries: Sequence[Entry], rows: Sequence[Sequence[Any]]) -> None:
        """Count the slips in documents that were changed. ``rows`` has the new values for each."""
        builder = self._builder
        if not builder.reports_slips:
            return
        for at, check in enumerate(self._slip_checks):
            if check.is_needed:
                check.count([entry.value for entry in entries], [values[at] for values in rows], builder.skipped)
        self._leave_slips_to_executor()

    def _check_kind(self, key: str, old: Any, new: Any) -> None:
        """Raise 42804 if a document would become a scalar, or a string that contains JSON would become a document."""
        from kvql_server.sql.expressions.library.arrays import json_in

        if type(old) is Json:
            raise self._errors_for(key, ()).lost_document(old, new)
        if json_in(old) is not None:
            raise self._errors_for(key, ()).lost_string()

    def _check_boolean(self, target: Target, key: str, old: Any, path: Path, new: str) -> None:
        """Raise 42804 if a constant such as ``'false'`` would replace a boolean."""
        if target not in self._keep_booleans:
            return
        before = json_python(old) if type(old) is Json else old
        for step in path:
            before = reach(before, step)
        if type(before) is bool:
            raise self._errors_for(key, path).lost_boolean(new)

    def _may_replace_booleans(self, texts: Sequence[str], columns: Sequence[Sequence[Any]]) -> bool:
        """Return whether ``_check_boolean`` could refuse one of these documents."""
        for target, new in zip(self.targets, columns, strict=True):
            if target in self._keep_booleans and type(new[0]) is str and new[0] in BOOLEAN_WORDS:
                name = json.dumps(target.path[-1], ensure_ascii=False)
                if any(f"{name}: true" in text or f"{name}: false" in text for text in texts):
                    return True
        return False

    def _errors_for(self, key: str, path: Path) -> SetClause:
        from kvql_server.statements.write.type_changes import SetClause

        builder = self._builder
        if builder.call is not None and sql_context(builder.call).makes_function:
            raise Unusual  # the hint needs the parameters of this execution
        return SetClause(builder, key, path)

    def _leave_slips_to_executor(self) -> None:
        builder = self._builder
        if builder.skipped.types and builder.call is not None and sql_context(builder.call).makes_function:
            builder.skipped.clear()
            raise Unusual  # only the executor has notices

    def _loses_time_formats(
        self, entries: Sequence[Entry], rows: Sequence[Sequence[Any]], values: Sequence[Any]
    ) -> bool:
        """Return whether a timestamp may have replaced a fixed-width time string in the new ``values``."""
        if self._sets_declared or MAY_HOLD_TIME.isdisjoint(map(type, chain.from_iterable(rows))):
            return False
        olds = [entry.value for entry in entries]
        # another assignment may have copied the old time, so then the new values show nothing
        compared = values if len(self.targets) == 1 else ()
        return self._rules.dialect.writes_only_what_is_named and have_lost_formats(olds, compared)

    def _member(self, field: Field | None, value: Any) -> Any:
        if field is None:
            return plain(value)
        if value is not defaults.DEFAULT:
            return assigned(field, value, self._rules)
        return None if field.generated else default_of(field, self._now, self._rules.zone)

    def _dump(self, document: Any, changed_inside: set[str | int]) -> Json:
        if not self._admission.fields:
            return Json.dump(document)
        for field in self._admission.fields if changed_inside else ():
            if field.name in changed_inside:
                if field.name not in document:  # as after REMOVE value['name']
                    raise not_removable(field)
                # A text column would take the array that a subscript has made of its value.
                rules = self._rules if named(field.type).category != "S" else OWN
                document[field.name] = assigned(field, kvql(document[field.name]), rules)
        return dump_row(self._admission.fields, document)


def _missing_elsewhere(builder: Builder, assignment: Assignment, plan: SetPlan) -> str:
    """Return the code that tests whether an assignment reads a missing field of another source, or "" if it can't."""
    target, value = assignment.target, assignment.value
    if value is None or value.slots.issubset(plan.old.slots) or target.is_edit or not target.holds_json:
        return ""
    from kvql_server.sql.expressions.likely_mistakes.assigned import missing_elsewhere

    return missing_elsewhere(builder, value, plan.old.slots) if builder.rules.dialect.writes_only_what_is_named else ""


def _keeps_kind(assignment: Assignment) -> bool:
    """Return whether an assignment replaces the whole value without a cast, which would show that its type is meant."""
    return assignment.target.column == "value" and not (assignment.value is not None and assignment.value.is_cast)


def _keeps_boolean(assignment: Assignment) -> bool:
    """Return whether an assignment stores a constant or a parameter in a place that has no declared type."""
    target = assignment.target
    is_constant = assignment.value is not None and assignment.value.op == pb.OP_CONSTANT
    return is_constant and target.holds_json and target.declared is None


def _check_generated(targets: Sequence[Target], fields: Sequence[Field]) -> None:
    """Raise 428C9 for a change inside a generated column, such as ``SET a[1] = 0``, which would have no effect."""
    generated = {field.name for field in fields if field.generated}
    for target in targets:
        if target.field is None and target.path and target.path[0] in generated:
            from kvql_server.statements.constraints.violations import only_default

            raise only_default(str(target.path[0]), is_identity=False, is_update=True)


def _may_slip(target: Target) -> bool:
    """Return whether an assignment can be a slip even if its value is not NULL."""
    if target.removes and target.path in ((KEY,), (VALUE,)):
        return True
    return bool(target.rest) or target.in_item is not None or any(map(resembles_path, target.path))


def _check_dimensions(row: Any, path: Sequence[Any], item: Field | None) -> None:
    """Raise 2202E if a path does not fit the dimensions of an array. Only an array of one dimension can grow."""
    column, *indexes = path
    sizes = []
    inner = row.get(column)
    while type(inner) is list and inner:
        sizes.append(len(inner))
        inner = inner[0]
    if not sizes or len(sizes) == len(indexes) == 1:
        return
    if item is None or named(item.type).stored is Type.JSON:  # an array of JSON has one dimension
        return
    if len(indexes) != len(sizes):
        raise errors.error(_SUBSCRIPT_ERROR, "wrong number of array subscripts")
    if any(index >= size for index, size in zip(indexes, sizes, strict=True)):
        raise errors.error(_SUBSCRIPT_ERROR, "array subscript out of range")


def _pad(row: Any, column: Any, index: Any) -> None:
    """Add NULLs to an array up to an item that will be set."""
    _check_index(index)
    if items := row.get(column):
        items += [None] * (index - len(items))


def _check_index(index: int) -> None:
    if index > VALUE_BYTES_MAX // len("null, "):
        raise errors.error("54000", "array size exceeds the maximum allowed")


def _fitted(row: Any, path: Path) -> Path:
    """Return the subscripts of a JSON column as PostgreSQL reads them, and make the containers that they need.

    The container decides whether ``'1'`` or ``1`` is a name or an index. A missing one is an array if the subscript
    looks like an index; only the first subscript must also have the type of one.
    """
    steps, holder = [path[0]], row
    for step in path[1:]:
        is_index = _INDEX.fullmatch(str(step)) is not None
        place = steps[-1]
        inner = holder.get(place) if type(holder) is dict else holder[place]
        if inner is None:
            is_array = type(step) is int if holder is row else is_index
            inner = holder[place] = [] if is_array else {}
        if type(inner) is dict:
            steps.append(str(step))
        elif type(inner) is list and is_index and int(step) >= -len(inner):
            _check_index(int(step))
            inner += [None] * (int(step) + 1 - len(inner))
            steps.append(int(step))
        else:
            break  # ``with_member`` reports it
        holder = inner
    return (*steps, *path[len(steps) :])


def _forget_json_null(row: Any, column: str | int) -> None:
    if row.get(column) == STORED_NULL:
        row[column] = None


def _translated(builder: Builder, assignment: Assignment, bindings: Bindings) -> Item:
    """Return the code for the right side of an assignment."""
    target, value = assignment.target, assignment.value
    field = target.field
    if value is None:
        return _default(builder, field)
    if field is not None and (field.generated or field.identity == ALWAYS):
        from kvql_server.statements.constraints.violations import only_default

        raise only_default(field.name, is_identity=False, is_update=True)
    if target.is_in_json and builder.rules.dialect.has_json_scalars:
        from kvql_server.sql.expressions.postgres.jsons import literal

        return literal(builder, builder.new_value(value, bindings, converts=True))
    if builder.clause == "MERGE":  # like INSERT, it stores a text as a text, even in the place of JSON
        return for_column(builder, value, target.declared, bindings)
    return builder.new_value(value, bindings, converts=target.declared)


def for_column(builder: Builder, value: Node, field: Field | None, bindings: Bindings | None = None) -> Item:
    """Return the code of a value that a column gets."""
    item = binder.bind(builder, value, bindings).item
    return item if field is None else builder.for_field(item, field)


def _default(builder: Builder, field: Field | None) -> Item:
    if field is None or not field.sequence or builder.clause == "MERGE":  # MERGE takes all its numbers at once
        return Item(builder.bind(defaults.DEFAULT), 1)
    return function_call(builder, "nextval", [builder.constant('"' + field.sequence.replace('"', '""') + '"')])


def _document(key: str, value: Any, path: Path) -> Any:
    """Decode the JSON value in which SET changes the field or item at ``path``."""
    begins, members = ("{", "fields") if type(path[0]) is str else ("[", "items")
    if type(value) is Json and value.text.startswith(begins):
        return json_python(value)
    what = type_of(value).name
    if type(value) is Json:
        what = "a JSON object" if value.text.startswith("{") else "a JSON array"
    raise errors.error(
        errors.TYPE_MISMATCH, f"the value of key {key} is {what} and has no {members}", hint=ONLY_DOCUMENTS
    ).about(reason=Reason.NOT_A_DOCUMENT)


def end_of(column: str, value: Any, now: int) -> int | None:
    """Return the new expiry time of a pair after ``SET key.ttl = value`` or ``SET key.expires_at = value``: in
    microseconds since 1970, or None for never. Raise 42804 for a wrong type and 22023 for a time to live that is out of
    range."""
    if value is None:
        return None
    if column == TTL and type(value) is str:
        with suppress(errors.Error):  # any other text gets the error below
            value = parse_interval(value)
    if column == TTL and isinstance(value, timedelta):
        micros = to_interval_micros(value)
        validation.check_ttl(-(-micros // 1000))
        return now + micros
    if column == EXPIRES_AT and isinstance(value, datetime):
        return to_micros(value)
    wanted, example = ("INTERVAL", "5m") if column == TTL else ("TIMESTAMP", "now() + 5m")
    raise errors.error(
        errors.TYPE_MISMATCH,
        f"{column} must be {wanted} or NULL, not {type_of(value).name}",
        hint=f"for example {example}",
    )


def time_of(transaction: Transaction, call: Call) -> int:
    """Return the time at which a new time to live starts. Inside BEGIN … COMMIT this is the current time, not the time
    of BEGIN."""
    if call.lane.transaction is None:
        return transaction.time
    return call.clock.now() if call.request.export else call.clock.statement_time()
