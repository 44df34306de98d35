"""Build a plan from the bottom up, by adding one operator after another."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final, Protocol, cast

from kvql import errors
from kvql.language.functions import takes
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql.values.sql_types import SqlType, named
from kvql_server.sql.expressions import own_order
from kvql_server.sql.expressions.calls import for_request, in_order
from kvql_server.sql.expressions.code_fragments import DISTINCT, FILTER
from kvql_server.sql.expressions.library import casts, functions, implicit, json_scalars, pattern_rules, types
from kvql_server.sql.expressions.library.arrays import object_of, piece_of
from kvql_server.sql.expressions.library.environment import OWN
from kvql_server.sql.expressions.library.functions import RowFunction, Rows
from kvql_server.sql.expressions.library.operand_types import FIELD_TYPE, of_type
from kvql_server.sql.expressions.trees import (
    AGGREGATE,
    ROWS,
    SUBQUERY,
    VOLATILE,
    WINDOW,
    Node,
    Slot,
    blamed,
    rebuilt,
    walk,
)
from kvql_server.sql.operators.base import Operator
from kvql_server.sql.operators.evaluation import Evaluator
from kvql_server.sql.operators.filter_limit_distinct import Compute, Distinct, Filter
from kvql_server.sql.operators.joins import Expand, Producer
from kvql_server.sql.operators.sorting import SortKey
from kvql_server.sql.operators.subqueries import Apply, Question, Subquery
from kvql_server.sql.planning.conditional_subqueries import guards_in

_REFUSED: Final = {
    AGGREGATE: (errors.GROUPING, "aggregate functions"),
    WINDOW: (errors.WINDOWING, "window functions"),
    ROWS: (errors.NOT_SUPPORTED, "set-returning functions"),
}
_HINTS: Final = {
    (AGGREGATE, "WHERE"): "use HAVING for conditions on aggregates",
    (
        WINDOW,
        "WHERE",
    ): "move the window function into a subquery: SELECT * FROM (SELECT …, rank() OVER (…) AS n FROM …) WHERE n = 1",
}


def refuse(nodes: Sequence[Node], kinds: int, clause: str) -> None:
    """Raise an error if the expressions contain nodes of these kinds, which the clause does not allow."""
    for node in walk(nodes, lambda one: one.contains & kinds):
        if node.kind & kinds:
            sqlstate, what = _REFUSED[node.kind]
            hint = _HINTS.get((node.kind, clause))
            message = f"{what} are not allowed in {clause}"
            if (node.kind, clause) == (ROWS, "WHERE"):
                message = f"{node.name} returns rows and is not allowed in WHERE"
                hint = (
                    "call the function in FROM, or in a subquery: "
                    f"EXISTS (SELECT 1 FROM {node.name}(…) AS item WHERE …)"
                )
                if node.name == "regexp_matches":  # in DuckDB, it returns a boolean
                    hint = "to test for a match, use regexp_like(text, pattern)"
            raise blamed(errors.error(sqlstate, message, hint=hint), node)


class QuestionPlanner(Protocol):
    """Plans the subquery of IN again so that it looks up single values. ``variants.Variants`` implements it."""

    def question(self, flow: Flow, rows: Subquery, outer: Sequence[Slot]) -> Question | None: ...


class Flow:
    """A plan so far. ``last`` is its last operator, and ``known`` has the slot of each expression that it computes, by
    the identity of the expression."""

    def __init__(self, first: Operator) -> None:
        self.last = first
        self.context = first.context
        self.known: dict[int, Slot] = {}
        self.group_slots: frozenset[Slot] | None = None
        """After GROUP BY: the slots of the sources that can still be read."""

    def lowered(self, root: Node) -> Node:
        """Return an expression that reads slots in place of the parts that are computed already. Add an operator for
        each of its subqueries."""
        if not self.known and self.group_slots is None and not root.contains & SUBQUERY:
            return root
        return self._lowered(root, guards_in(self.context.nodes, root, self.known))

    def with_subqueries(self, root: Node) -> Node:
        """Do the same as ``lowered``, but only for the subqueries. A write needs the other parts as they are."""
        if not root.contains & SUBQUERY:
            return root
        nodes = self.context.nodes
        guards = guards_in(nodes, root, ())

        def change(node: Node) -> Node:
            return nodes.of_slot(self._applied(node, guards), node.at) if node.kind & SUBQUERY else node

        return rebuilt(root, lambda node: node.contains & SUBQUERY and not node.kind & SUBQUERY, change)

    def _lowered(self, root: Node, guards: Mapping[Node, Node | None]) -> Node:
        known, nodes = self.known, self.context.nodes

        def change(node: Node) -> Node:
            if node.identity in known and node.op != pb.OP_CONSTANT:
                return nodes.of_slot(known[node.identity], node.at)
            if node.kind & SUBQUERY:
                return nodes.of_slot(self._applied(node, guards), node.at)
            if node.is_array_field and self.group_slots is not None and not node.slots <= self.group_slots:
                return nodes.constant(None)
            return node

        return rebuilt(root, lambda node: node.identity not in known and not node.kind & SUBQUERY, change)

    def _applied(self, subquery: Node, guards: Mapping[Node, Node | None]) -> Slot:
        """Return the slot with the results of a subquery. With a guard, it serves only places with the same one."""
        guard = guards.get(subquery)
        identity = subquery.identity if guard is None else self.context.nodes.of_both(subquery, guard)
        if identity not in self.known:
            guard = guard and self._lowered(guard, guards)
            if guard is not None and guard.contains & VOLATILE:
                guard = None  # the expression would get another value
            outer = self.slots(subquery.children)
            rows = subquery.value
            variants = cast("QuestionPlanner | None", rows.variants)  # operators don't know about flows
            question = None if variants is None else variants.question(self, rows, outer)
            self.last = apply = Apply(self.last, rows, outer, guard)
            apply.question = question
            apply.detail = f"{subquery.step.argument + 1}" + (", as a join" if outer else ", once")
            self.known[identity] = apply.added
        return self.known[identity]

    def slots(self, nodes: Sequence[Node]) -> list[Slot]:
        """Return a slot for each expression, and compute those that have none yet."""
        lowered = [self.lowered(node) for node in nodes]
        new = {node.identity: one for node, one in zip(nodes, lowered, strict=True) if one.plain is None}
        if new:
            self.last = compute = Compute(self.last, list(new.values()))
            self.known.update(zip(new, compute.added, strict=True))
            for slot, expression in zip(compute.added, new.values(), strict=True):
                slot.expression = expression
            self.context.quoted.update([self.known[at] for at, node in new.items() if node.value_type is str])
            if self.context.describes:
                self.context.made_of |= {self.known[identity]: [node] for identity, node in new.items()}
        return [one.plain or self.known[node.identity] for node, one in zip(nodes, lowered, strict=True)]

    def cast(self, slots: Sequence[Slot], types: Sequence[SqlType | None]) -> list[Slot]:
        """Return the values of each slot as its type in ``types``. With None, a slot stays as it is."""
        nodes = self.context.nodes
        both = zip(map(nodes.of_slot, slots), types, strict=True)
        return self.slots([node if sql is None else nodes.cast(node, sql) for node, sql in both])

    def comparable(self, slots: Sequence[Slot], others: Sequence[Slot]) -> list[Slot]:
        """Return the values of each slot as ``=`` compares them with those of another, so that they can be hashed."""
        rules = self.context.builder.rules
        both = zip(slots, others, strict=True)
        types = [implicit.to_compare(slot.type, other.type, rules) for slot, other in both]
        return self.hashable([*map(self._item_beside, self.cast(slots, types), others)])

    def _item_beside(self, slot: Slot, other: Slot) -> Slot:
        convert = implicit.item_form(slot.type, other.type)
        return slot if convert is None else self.slots([self.context.nodes.converted(slot, convert, "of_item")])[0]

    def hashable(self, slots: Sequence[Slot]) -> list[Slot]:
        """Return for each slot one whose values are the same where its own are equal. Mostly, it is that slot."""
        out = []
        for slot in slots:
            convert = implicit.equal_form(slot.type, self.context.builder.rules)
            out += [slot] if convert is None else self.slots([self.context.nodes.converted(slot, convert, "equal")])
        return out

    def distinct(self, slots: Sequence[Slot]) -> None:
        """Keep the first of the rows that are equal in these slots."""
        keys = self.hashable(slots)
        self.last = Distinct(self.last, keys)

    def filter(self, conditions: Sequence[Node], name: str = "filter") -> None:
        """Keep the rows for which all conditions are TRUE. Those with subqueries are checked last, one by one."""
        if self.context.dialect.infers_literal_types:
            cast = self.context.nodes.cast_to
            conditions = [cast(one, "bool") if one.value_type is str else one for one in conditions]
        plain = [one for one in conditions if not one.contains & SUBQUERY]
        for terms in [plain, *[[one] for one in conditions if one.contains & SUBQUERY]]:
            if terms:
                all_terms = self.context.nodes.joined(pb.OP_AND, terms)
                condition = Evaluator(self.context, [self.lowered(all_terms)])
                self.last = Filter(self.last, condition)
                self.last.name, self.last.detail = name, self.context.text([all_terms])
                self.last.size *= share(terms)

    def sort_key(self, slot: Slot, descending: bool = False, nulls_first: bool | None = None) -> SortKey:
        """Return a key for sorting; this may add an operator."""
        if nulls_first is None:
            nulls_first = self._puts_nulls_first(slot, descending=descending)
        key = (
            self.slots([own_order.in_utc(self.context.nodes, self.context.nodes.of_slot(slot), slot.type)])[0]
            if slot.type.has_written_times
            else self.sortable(*self.hashable([slot]))
        )
        return SortKey(key, descending, nulls_first)

    def _puts_nulls_first(self, slot: Slot, *, descending: bool) -> bool:
        """Return the default place of NULL. A value that is missing from a document is last in both directions."""
        if slot.is_from_documents and self.context.dialect.reads_spelt_values:
            return False
        return self.context.dialect.puts_nulls_first(descending=descending)

    def sort_keys(self, slot: Slot, descending: bool, nulls_first: bool | None) -> list[SortKey]:
        """Return keys with the order of ``sort_key``. For ``jsonb``, two keys are much faster than one."""
        parts = [slot]
        if slot.type.is_json and own_order.sortable(slot.type, self.context.builder.rules):
            converted = partial(self.context.nodes.converted, slot)
            parts = self.slots([converted(json_scalars.rank, "rank"), converted(json_scalars.within_rank, "value")])
            for part in parts:
                part.type = FIELD_TYPE
        return [self.sort_key(part, descending, nulls_first) for part in parts]

    def sortable(self, slot: Slot) -> Slot:
        """Return a slot that is sorted as the type of this one demands. For most types, it is the same slot."""
        convert = own_order.sortable(slot.type, self.context.builder.rules)
        return slot if convert is None else self.slots([self.context.nodes.converted(slot, convert, "sortable")])[0]

    def as_text(self, slot: Slot) -> Slot:
        """Return a slot without the padding that a ``char`` carries."""
        is_padded = implicit.carries_padding(slot.type.sql, self.context.builder.rules)
        return self.cast([slot], [named("text")])[0] if is_padded else slot

    def without_json_null(self, slot: Slot) -> Slot:
        """Return a slot that has NULL where this one has JSON's null."""
        if not self.context.builder.rules.keeps_json_null(slot.type):
            return slot
        return self.slots([self.context.nodes.converted(slot, json_scalars.without_null, "without_null")])[0]

    def normal(self, slot: Slot) -> Slot:
        """Return the values of a slot that KVQL's rules have read, in the spelling that the present rules expect."""
        convert = casts.normal_when_read(slot.type.declared, self.context.builder.rules)
        if convert is None or not casts.is_read_raw(slot.type.declared, OWN):
            return slot
        return self.slots([self.context.nodes.converted(slot, convert, "normal")])[0]

    def as_item(self, slot: Slot) -> Slot:
        """Return a slot that has the values of this one as an array stores them."""
        if slot.type.only is Type.BYTES and self.context.dialect.has_exact_types:
            convert = _bytes_as_item
        elif self.context.builder.rules.keeps_json_null(slot.type):
            convert = json_scalars.to_item
        else:
            return slot
        return self.slots([self.context.nodes.converted(slot, convert, "as_item")])[0]

    def producer(self, call: Node, *, is_value: bool = False) -> Producer:
        """Compute the arguments of a function that returns rows, and make slots for its columns."""
        function, count = functions.get(call.name, RowFunction), len(call.children)
        if not is_value:
            refuse(call.children, ROWS, f"the arguments of {call.name}")
        if function.has_open_columns:
            hint = f"call the function in the FROM clause: {call.name}(…) AS item (name text, n integer)"
            raise blamed(errors.error(errors.SYNTAX, f"{call.name} requires a column definition list", hint=hint), call)
        if call.step.flags & (DISTINCT | FILTER) or call.step.clauses or not function.takes(count):
            message = (
                f"{takes(call.name, function.least, function.most)}, "
                "and does not support clauses such as DISTINCT or FILTER"
            )
            raise blamed(errors.error(errors.UNKNOWN_FUNCTION, message), call)
        arguments = [self.as_text(slot) for slot in self.slots(self._in_order(call))]
        is_typed = self.context.rules_for(arguments).dialect.resolves_overloads
        if is_typed and any(slot in self.context.quoted for slot in arguments):
            from kvql_server.sql.expressions.postgres.calls import literal_types

            given = [None if slot in self.context.quoted else slot.type for slot in arguments]
            arguments = self.cast(arguments, literal_types(function, given))
        if (
            is_typed
            and count
            and function.signatures[0].parameters[0].sql == "jsonb"
            and arguments[0] in self.context.quoted
        ):
            nodes = self.context.nodes
            arguments[:1] = self.slots([nodes.cast_to(nodes.of_slot(arguments[0]), "jsonb")])
        if function.takes_pattern and self.context.dialect.has_editions and self.context.dialect.has_unicode_patterns:
            pattern = self.context.nodes.converted(arguments[1], pattern_rules.with_word_boundaries, "pattern")
            arguments[1:2] = self.slots([pattern])
        types = [slot.type for slot in arguments]
        if function.takes_call:
            function = for_request(self.context.builder, function)
        rows = function.rows(types)
        if (is_typed or any(one.has_labels for one in types)) and function.postgres is not None:
            rows = function.postgres(rows, types, self.context.builder.rules)
        if is_typed and is_value and len(function.columns) > 1:
            rows = _of_records(rows, [*function.columns])
        added = [self.context.slot(one) for one in rows.types]
        for slot in added:
            slot.is_from_documents = any(one.is_from_documents for one in arguments)
        if not is_typed and call.name == "unnest":
            for slot, array, node in zip(added, types, call.children, strict=False):
                slot.type = slot.type.as_item_of(array.element)
                if _lists_integers(node):
                    slot.type = replace(slot.type, inferred=Type.INTEGER)
        self.context.results[call.identity] = added[0]
        return Producer(rows.call, arguments, added, call)

    def _in_order(self, call: Node) -> Sequence[Node]:
        """Return the arguments of a call, of which some may have names, by their positions."""
        labelled = [
            (str(one.children[0].value), one.children[1]) if one.name == "=>" and len(one.children) == 2 else ("", one)
            for one in call.children
        ]
        if not any(label for label, _ in labelled):
            return call.children
        try:
            return in_order(call.name, labelled, self.context.nodes.constant)
        except errors.Error as e:
            raise blamed(e, call) from None

    def expand(self, nodes: Sequence[Node]) -> None:
        """Add operators for the functions in these expressions that return rows, from the innermost."""
        while calls := self._open_calls(nodes):
            self._expand({node.identity: node for node in calls if not self._open_calls(node.children)})

    def _open_calls(self, nodes: Sequence[Node]) -> list[Node]:
        found = walk(nodes, lambda node: node.contains & ROWS and node.identity not in self.known)
        return [node for node in found if node.kind & ROWS and node.identity not in self.known]

    def _expand(self, calls: Mapping[int, Node]) -> None:
        producers = [self.producer(call, is_value=True) for call in calls.values()]
        for producer in producers:
            if len(producer.added) > 1:
                hint = f"call the function in the FROM clause: FROM …, {producer.node.name}(…) AS member"
                message = f"{producer.node.name} returns several columns"
                raise blamed(errors.error(errors.NOT_SUPPORTED, message, hint=hint), producer.node)
            self.known[producer.node.identity] = producer.added[0]
        self.last = Expand(self.last, producers)
        self.last.detail = self.context.text(calls.values())


def _of_records(rows: Rows, columns: Sequence[str]) -> Rows:
    """Return a call that gives each row as one value, as ``(f(x)).name`` needs it."""

    def records(*arguments: Any) -> Iterator[Json]:
        for row in rows.call(*arguments) or ():
            yield object_of(dict(zip(columns, map(piece_of, map(json_scalars.to_item, row)), strict=True)))

    fields = tuple([one.sql or named("any") for one in rows.types])
    return Rows(rows.name, records, [of_type(named("record")._replace(fields=fields, field_names=tuple(columns)))])


def share(conditions: Sequence[Node]) -> float:
    """Estimate the fraction of rows for which all conditions are TRUE."""
    out = 1.0
    for condition in conditions:
        out *= 0.1 if condition.op == pb.OP_EQ else 0.9 if condition.op == pb.OP_NE else 0.4
    return out


def _bytes_as_item(value: Any) -> Any:
    return None if value is None else types.of(named("bytea")).to_item(value)


def _lists_integers(array: Node) -> bool:
    """Return whether an array is built from constants and integer columns, whose items divide as they would alone."""
    if array.contains:
        return False
    columns = [node.field or node.plain for node in walk([array], bool) if node.slots and not node.children]
    return all(column is not None and column.type.only is Type.INTEGER for column in columns)
