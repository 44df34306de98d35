"""Generate code for statements with expressions: SELECT, INSERT, UPDATE and DELETE."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import ExitStack
from functools import partial
from typing import Any, Final

from kvql.protocol.codec import decode_values
from kvql.support.stepping import step
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import NAMESPACE, ON_NULL, SEQUENCE, Field, Namespace, formula_in
from kvql_server.engines.base import SYSTEM_NAMESPACE, WholeEntry
from kvql_server.engines.errors import Unusual
from kvql_server.engines.index_entries import Definition, entries_of, is_null
from kvql_server.engines.index_entries import Search as IndexSearch
from kvql_server.request.memory import weight
from kvql_server.sql.costing import count_steps, steps_of
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions.decoding import decoded, is_default, nodes_with
from kvql_server.sql.expressions.fields import EACH_MEMBER, FieldPath
from kvql_server.sql.expressions.index_terms import definition
from kvql_server.sql.expressions.library.assigning import assigned, storer
from kvql_server.sql.expressions.library.environment import rules_of
from kvql_server.sql.expressions.library.json_concatenation_guard import Glued
from kvql_server.sql.operators.subqueries import Apply
from kvql_server.sql.planning.names import Pairs
from kvql_server.sql.planning.sources import Plan
from kvql_server.sql.scans.row_keys import key_of
from kvql_server.statements import queue_rules
from kvql_server.statements.constraints import defaults
from kvql_server.statements.prepared.codegen import need
from kvql_server.statements.prepared.codegen_keys import KEYS_MAX, ByKeys, Ending
from kvql_server.statements.prepared.codegen_operators import Loops
from kvql_server.statements.read import planned
from kvql_server.statements.write.inserts import insert_rows
from kvql_server.statements.write.inserts.generated_keys import GENERATED_DIGITS
from kvql_server.statements.write.inserts.insert_rows import Converter
from kvql_server.statements.write.inserts.on_conflict import Conflicts
from kvql_server.statements.write.planning import plan_insert
from kvql_server.statements.write.put_decoding import DEFAULT_TTL
from kvql_server.statements.write.put_values import lines_of, value_code
from kvql_server.statements.write.returning import Returning
from kvql_server.statements.write.updates.assignments import Assignments
from kvql_server.statements.write.updates.update_delete import Change
from kvql_server.transaction.fast_path_reads import Reader

_ROW_BYTES_MAX: Final = 16_384
_RETURNED_BYTES_MAX: Final = 65_536


class Statements(ByKeys):
    """Has a method for each command that can be prepared."""

    _has_default = False

    def _value(self, expression: pb.Expression, namespace: str | None, record: Namespace) -> None:
        """Leave the pair to the executor if ``read_modify_write`` has a notice or an error for it."""
        code, scope = self._code, Scope() if namespace is None else Scope(namespace, record.fields, nullable=True)
        code.translate()
        builder = Builder.of(self._call, scope, self._transaction.time)
        code.add(f"v, facts = {value_code(builder, expression)}")
        code.unless(f"type(v) is {code.bind(Glued)}")
        if scope.namespace is not None:
            code.unless("v is None and (e is None or e.value is None)")
            code.unless("e is not None and (type(e.value) is Json) != (type(v) is Json)")
            self._transaction.writes.record(lines_of(builder, expression, record.storage_of(scope.namespace)))
        if builder.paths:
            code.unless(f"type(v) is not Json or not {_all_found(builder.paths.values(), record)}")

    def select(self, command: pb.SelectCommand) -> Ending:
        rows, plan = self._query(command)
        self._code.columns = planned.columns_of(plan)
        self._code.is_query = len(self._code.translate().builders) == 1
        return rows, f"len({rows})", 0

    def _query(self, command: pb.SelectCommand) -> tuple[str, Plan]:
        """Return the variable with the rows of a SELECT, and its plan."""
        self._code.translate()
        with ExitStack() as closing:
            steps = range(steps_of(command))
            planner, plan = step(
                planned.planned(self._transaction, self._call, command, steps, closing, planned.of_select)
            )
            need(not planner.context.if_field)
            self._code.described = planned.description(planner, plan)
            return Loops(self._code, self._pairs_max).rows(plan.last, plan.slots), plan

    def update_rows(self, command: pb.UpdateRowsCommand | pb.DeleteRowsCommand) -> Ending:
        code, _ = self._code, self._open(command.namespace)
        code.translate()
        with ExitStack() as closing:
            change = step(Change.of(self._transaction, self._call, command, closing))
            plan, returning = change.plan, change.applier.returning
            need(not change.planner.context.if_field)
            if change.assignments is not None and _spares_keys(change.assignments, change.record):
                self.table = ""  # no execution needs a check
            code.add("rows = []")
            made = self._assigning(change.assignments, change.builder)
            loops = Loops(code, self._pairs_max)
            with code.block():
                loops.each(plan.last)
                code.add(f"k, e = {_variables(plan.target)}")
                if change.assignments is None:
                    code.add(f"writes.append(Delete({self._storage}, k))")
                else:
                    code.add(f"row = {change.assignments.projection.code}")
                    self._assign(change.assignments, made)
                    self._put_row()
                if returning is not None:
                    self._returning(returning, loops, deletes=change.assignments is None)
        if isinstance(command, pb.UpdateRowsCommand) and command.lease_ms:
            # the executor refuses a TAKE in a transaction, and lets it wait
            code.unless(f"{code.hole(command, 'lease_ms')} and io.is_block")
            code.unless(f"{code.hole(command, 'job_wait_ms')} and not writes")
            code.unless(
                f"len(writes) > 1 and {code.bind(queue_rules.has_last_attempt)}(writes)"
            )  # such a job is taken alone
            # it also looks for jobs that a wrong clock has left in the future
            code.unless(f"not writes and {code.bind(self._call.engine)}.period_ahead.stop > io.direct.time")
        # the executor searches the namespace for a field that these pairs lack
        all_found = _all_found(change.deciding, change.record)
        code.unless(f"{'writes and ' * (plan.scan.path.keys is not None)}not {all_found}")
        if change.assignments is None:
            self._count(deleted="len(writes)")
        else:
            self._count(updated="len(writes)")
        return self._ending(returning, made)

    delete_rows = update_rows

    def _put_row(self) -> None:
        """Write the pair ``k``. A function counts no memory, so it leaves several long values to the executor."""
        code = self._code
        code.unless(f"writes and {code.bind(weight)}(v) > {_ROW_BYTES_MAX}")
        code.add(f"writes.append(Put({self._storage}, k, v, ends, facts))")

    def _assign(self, assignments: Assignments, made: str) -> None:
        """Set ``v``, ``ends`` and ``facts`` from the values in ``row``."""
        code, effects = self._code, assignments.effects
        facts = f"{code.bind(effects.text)}(row[-1])" if effects.has_probes else code.bind(effects.text())
        code.add(f"v, ends = {made}.apply(k, e, row)", f"facts = {facts}")

    def _facts_of_new(self, conflicts: Conflicts) -> str:
        """Return the code for the facts of the inserted value ``v``."""
        if conflicts.inserted is None or conflicts.plan is None:
            return "''"
        builder = conflicts.plan.setting.feed.first.context.builder
        constants = [builder.translate(node).code for node in conflicts.inserted.constants]
        return f"{self._code.bind(conflicts.inserted.text)}(v, [{', '.join(constants)}])"

    def _assigning(self, assignments: Assignments | None, builder: Builder) -> str:
        """Let SET begin again, and return its variable."""
        if assignments is None:
            return ""
        self._collect_notices(assignments.admission)
        self._code.add(f"{(made := self._code.bind(assignments))}.begin(start := io.start())")
        self._code.add(*["ttl_of = ttl_at(start)"] * ("key.ttl" in builder.columns))
        return made

    def _returning(self, returning: Returning, loops: Loops, *, deletes: bool = False) -> None:
        """Add the row for the pair ``k``. Unless it is deleted, ``v`` and ``ends`` replace its entry ``e``."""
        code, feed = self._code, returning.plan.feed
        # these lines run for each row, but a subquery without outer values must run only once
        need(all(one.outer for one in feed.last.stream() if isinstance(one, Apply)))
        loops.note_key(returning.plan.old.table, "k", "io.digest and e is not None")
        key = "k" if returning.key_in is None else f"{code.bind(returning.key_in)}(v)"
        new = "None, None" if deletes else f"{key}, io.pending(v, ends, e)"
        code.add(f"{_variables(returning.plan.new)} = {new}")
        has_ttl = "key.ttl" in feed.first.context.builder.columns
        if has_ttl:
            code.add("later, ttl_of = ttl_of, ttl_at(now)")
        loops.each(feed.last)
        code.unless(f"rows and {code.bind(weight)}(rows[-1]) > {_ROW_BYTES_MAX}")
        code.add(f"rows.append({returning.projection.code})")
        if has_ttl:
            code.add("ttl_of = later")

    def _ending(self, returning: Returning | None, assignments: str, count: str = "len(writes)") -> Ending:
        code = self._code
        if assignments:
            code.unless(f"{assignments}.new_fields.missing and {assignments}.new_fields.suspects()")
        if returning is None:
            return "()", count, 0
        code.unless(f"{code.bind(weight)}(tuple(rows)) > {_RETURNED_BYTES_MAX}")
        code.columns = returning.columns
        return "rows", count, 0

    def insert(self, command: pb.InsertCommand) -> Ending:
        code, call, transaction = self._code, self._call, self._transaction
        namespace, record = self._open(command.namespace)
        code.translate()
        convert, rows, is_one = self._given(command, namespace, record)
        with ExitStack() as closing:
            planner, plan = step(plan_insert(transaction, call, namespace, record, closing))
        conflicts = Conflicts(transaction, call, namespace, record, transaction.time, plan.conflict)
        deciding = [] if planner is None else list(planner.context.builder.paths.values())
        need(is_one or not conflicts.indexes)
        self._collect_notices(convert.admission)
        need(convert.admission.rule.admits_all_derived_keys)
        need(all(one.not_null or one.identity != ON_NULL for one in convert.counted))
        returning = None if plan.returning is None else Returning(plan.returning)
        need(plan.returning is None or plan.returning.feed.is_direct)
        code.add("rows, count, start = [], 0, io.start()", "replaced = 0", *["seen = set()"] * (not is_one))
        made = "" if planner is None else self._assigning(conflicts.updates, planner.context.builder)
        code.add(f"default = {self._expiry(command, 'start', record.options.get(DEFAULT_TTL, 0))}")
        with code.block(f"for row in {rows}:"):
            if convert.columns == [insert_rows.KEY, insert_rows.VALUE] and not record.keyed:
                code.unless("type(k := row[0]) is not str")
                code.add(f"v, ends = {code.bind(convert.admission.pair)}(k, row[1], now, True), default")
            elif not self._built(convert, record):
                code.add(f"k, v, ends, is_timed = {code.bind(convert.row)}(1, row, now, start)")
                code.add("if not is_timed: ends = default")
            if is_one and insert_rows.KEY not in convert.columns and not record.keyed:
                self._generated_key(namespace)
            code.unless("k is None" if is_one else "k is None or k in seen or seen.add(k)")
            code.add(f"e = io.get({self._storage}, k)")
            if plan.conflict is not None:
                code.add(f"{plan.conflict.excluded.keys.variable} = k")
            if conflicts.indexes:
                self._rival(namespace, conflicts)
            with code.block(f"if e is None or {conflicts.replaces}:"):
                code.unless("ends is not None and ends <= now")
                code.add(f"facts = {self._facts_of_new(conflicts)}")
            with code.block("else:"):
                skip = f"io.add_obstacle({self._storage}, k, {conflicts.lock_mode}); continue"
                if conflicts.ignores:
                    code.add(skip)
                elif conflicts.updates is None or plan.conflict is None:
                    if is_one:  # ``writes`` isn't empty if the row has taken a number, which the error may use up
                        code.add(f"if not (writes or io.is_block): io.error = {code.bind(conflicts.exists)}(k, v, 1)")
                    code.add("raise Unusual")
                else:
                    proposed = f"{code.bind(WholeEntry)}(v, 0, 1, now, now, io.user, '', ends)"
                    code.add(f"{plan.conflict.excluded.entries.variable} = {proposed}")
                    code.add(f"{_variables(plan.conflict.setting.old)} = k, e")
                    code.add(f"if (row := {conflicts.updates.projection.code}) is None: {skip}")
                    code.unless(f"not {_all_found(deciding, record)}")
                    self._assign(conflicts.updates, made)
            self._put_row()
            code.add("count += 1", "last_key = k")
            code.add("if e is not None: replaced += 1")
            if returning is not None:
                code.add(f"{_variables(returning.plan.old)} = None if e is None else k, e")
                self._returning(returning, Loops(code, self._pairs_max))
        if record.fields:  # the general path reports no values if it has stored none
            code.unless("notices and not count")
        if record.has_integer_key:
            code.last_id = "int(last_key) if count else None"
        self._count(inserted="count - replaced", updated="replaced")
        return self._ending(returning, made, "count")

    def _given(self, command: pb.InsertCommand, namespace: str, record: Namespace) -> tuple[Converter, str, bool]:
        """Return the converter and the code of the rows of an INSERT, and whether there is exactly one."""
        request, converter = self._call.request, partial(Converter, self._transaction, self._call, namespace, record)
        need(not request.queries or (command.HasField("select") and not command.on_conflict.assignments))
        if command.HasField("select"):
            need(not request.tell_expiry)  # it adds a column
            found, plan = self._query(command.select)
            need(len((convert := converter(len(plan.slots))).named) == len(plan.slots))
            need(insert_rows.row_caster(self._call, self._transaction.time, plan.slots, convert.fields) is None)
            need(convert.columns == convert.named and not convert.reserved)
            return convert, found, False
        convert = converter(width := command.width)
        values = decode_values(command.values, expressions=True, intervals=True)
        need(len(convert.named) == width and 0 < len(values) <= KEYS_MAX * width and not len(values) % width)
        rows: list[dict[str, str]] = [{} for _ in values[::width]]
        for field in [one for one in convert.counted if one.name in convert.columns]:
            at = convert.columns.index(field.name)
            if at >= width or all(type(one) is pb.Expression and is_default(one) for one in values[at::width]):
                numbers = self._numbers(namespace, record, field, len(rows))
                for place, row in enumerate(rows):
                    row[field.name] = f"{numbers}[{place}]"
        need(all(one.name in rows[0] for one in convert.reserved))
        for at, value in enumerate(values):
            if (name := convert.named[at % width]) not in rows[at // width]:
                rows[at // width][name] = self._code_of(command, record, at, value, convert.fields[at % width])
        tuples = [f"({', '.join([row[name] for name in convert.columns])},), " for row in rows]
        return convert, f"({''.join(tuples)})", len(rows) == 1

    def _built(self, convert: Converter, record: Namespace) -> bool:
        """Write the code for ``convert.row``, if the statement sets only declared fields and the key."""
        code, rules, key = self._code, rules_of(self._call.statement), convert.primary_key
        given = {name: f"row[{at}]" for at, name in enumerate(convert.columns)}
        fields = [
            one for one in record.fields if not one.generated and (one.name in given or one.not_null or one.default)
        ]
        names = {one.name for one in fields} | (set() if key else {insert_rows.KEY})
        if not fields or not names.issuperset([*given, *(key.columns if key else ())]) or self._has_default:
            return False
        members = []
        for one in fields:
            own = rules if one.name in given else defaults.declared_rules(one, rules.zone)
            field, store = code.bind(one), code.bind(storer(one.name, one.type, one.arguments, own))
            value = given.get(one.name) or self._default(one, rules.zone)
            general = f"{code.bind(assigned)}({field}, v, {code.bind(own)})"
            members.append(f"{code.bind(one.name)}: type(v := {value}) in (str, int) and {store}(v) or {general}")
        code.add(f"o = {{{', '.join(members)}}}")
        code.add(f"v, ends = {code.bind(convert.admission.value)}(Json.dump(o), now, is_built=True), default")
        if insert_rows.KEY in given:
            code.unless(f"type(k := {given[insert_rows.KEY]}) is not str or {code.bind(convert.admission.key)}(k)")
        else:
            code.add(f"k = {code.bind(key_of)}(map(o.get, {code.bind(key.columns)}))" if key else "k = None")
        return True

    def _default(self, field: Field, zone: str) -> str:
        default = decoded(field.default)
        constants = nodes_with(default, (pb.OP_CONSTANT,))
        need(count_steps(default) and not any(one.step.arity for one in constants))  # it would name a parameter
        return defaults.translated(default, self._transaction.time, field, zone, self._code.translate())[1]

    def _rival(self, namespace: str, conflicts: Conflicts) -> None:
        """Set ``k`` and ``e`` to the pair that a row conflicts with in a unique index, if there is one."""
        code, transaction = self._code, self._transaction
        need(
            transaction.reach(namespace) is None
            and not transaction.writes.write(SYSTEM_NAMESPACE, NAMESPACE + namespace)
        )
        find = partial(_rivals, [definition(one, conflicts.record.fields) for one in conflicts.indexes])
        code.add(
            f"rivals = [k] * (e is not None and {conflicts.by_key}) + {code.bind(find)}(io, {self._storage}, k, v)"
        )
        code.unless("{*rivals} - {k}" if conflicts.replaces else "len({*rivals}) > 1 or (e is not None and not rivals)")
        code.add(f"if rivals: e = io.get({self._storage}, k := rivals[0])")

    def _code_of(self, command: pb.InsertCommand, record: Namespace, at: int, value: Any, field: Field | None) -> str:
        """Return the code for one of the values after VALUES."""
        if type(value) is not pb.Expression:
            hole = self._code.hole(command, "values", at)
            adapt = insert_rows.hole_step(self._call, field)
            return hole if adapt is None else f"{self._code.bind(adapt)}({hole}, now)"
        if record.fields and is_default(value):
            self._has_default = True
            return self._code.bind(defaults.DEFAULT)
        return insert_rows.translated(self._call, self._transaction.time, value, 0, field)[1]

    def _numbers(self, namespace: str, record: Namespace, field: Field, count: int) -> str:
        """Return the variable with the next numbers of a column's sequence."""
        from kvql_server.statements.write import sequences

        code, sequence = self._code, step(self._call.access.catalog.sequence(self._transaction, field.sequence))
        if sequence is None or (sequence.table, sequence.column) != (namespace, field.name):
            raise Unusual
        need(self._transaction.reach(namespace) is None)
        index = sequences.followed_index(sequence, record)
        take = partial(
            sequences.take_directly, field.sequence, sequence, definition(index, record.fields) if index else None
        )
        code.add(f"{(numbers := code.name('t'))} = {code.bind(take)}(io, {self._storage}, writes, {count})")
        return numbers

    def _generated_key(self, namespace: str) -> None:
        """Give a row without a key the next number, as ``generated_keys.keys_for`` does."""
        code, transaction, system = self._code, self._transaction, self._code.bind(SYSTEM_NAMESPACE)
        need(transaction.reach(namespace) is None)
        place, record = code.bind(SEQUENCE + transaction.storage(namespace)), code.bind(NAMESPACE + namespace)
        entry: Any = step(transaction.get(SYSTEM_NAMESPACE, NAMESPACE + namespace))
        # either the definition is still the newest, or the transaction has written both it and the counter
        found = f"io.direct.newest().get({system}, {record})" if entry.revision else f"io.look_up({system}, {place})"
        code.unless(f"io.is_block and ((e := {found}) is None or e.revision != {entry.revision})")
        code.add(f"k = str(io.advance({place}, lambda last: last + 1, writes)).zfill({GENERATED_DIGITS})")
        code.unless(f"io.get({self._storage}, k) is not None")


def _rivals(indexes: list[Definition], io: Reader, storage: str, key: str, value: Any) -> list[str]:
    """Return what ``Conflicts.rivals`` does."""
    keys: list[str] = []
    for index in indexes:
        if (term := index.term(key, value)) is not None and not is_null(term):
            found = io.find(storage, IndexSearch(index.name, (entries_of(term),), KEYS_MAX))
            pairs = io.by_keys(storage, found.keys + found.changed, io.look_up)
            keys += [other for other, entry in pairs if index.term(other, entry.value) == term]
    return keys


def _spares_keys(assignments: Assignments, record: Namespace) -> bool:
    """Return whether SET changes nothing that a constraint compares with other rows."""
    if any(key.match_full and key.not_valid for key in record.foreign_keys):
        return False  # every UPDATE rechecks such a key
    indexes = [index for index in record.indexes if index.unique or index.constraint]
    used = {() if formula_in(path) else path[:1] for index in indexes for path in index.paths}
    if () in used or any(index.condition for index in indexes) or any(field.generated for field in record.fields):
        return False
    if any(EACH_MEMBER in target.path[:1] for target in assignments.targets):
        return False  # value.* can reach any field
    return all(target.path and target.path[:1] not in used for target in assignments.targets)


def _variables(source: Pairs) -> str:
    return f"{source.keys.variable}, {source.entries.variable}"


def _all_found(paths: Iterable[FieldPath], record: Namespace) -> str:
    """Return the code that tests whether some pair has had each of these fields."""
    declared = {(field.name,) for field in record.fields}
    found = [f"{path.name}.found" for path in paths if path.steps not in declared]
    return f"({' and '.join(['True', *found])})"
