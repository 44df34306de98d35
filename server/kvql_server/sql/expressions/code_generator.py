"""Translate expressions to Python code.

The ``binder`` calls ``generate`` for each node, after its operands. The result is an ``Item`` with the node's type and
code. The type follows from those of the operands (see ``result_types``), and never changes afterwards.

The generated code contains no text of a request: names are looked up in fixed tables, constants are bound to variables,
and the rest comes from templates. So expressions of the same form have the same code, which Python compiles only once
(see ``execution``).

In the generated code, ``k`` is the key of a pair, and ``e`` is its entry (its value and metadata). In a plan, ``e`` is
the number of a row instead: see ``trees``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.language.functions import Kind, Volatility
from kvql.language.names import SESSION_NAMES
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import NESTING_MAX, Type, from_micros, type_of
from kvql.values.sql_types import SQL_TYPES, SqlType, named, spelling
from kvql_server.catalog.records import Field
from kvql_server.request.context import Call
from kvql_server.sql.context import sql_context
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions import (
    binder,
    calls,
    collection_misuse_notices,
    comparands,
    conditions,
    own_order,
    quantifiers,
    result_types,
    traps,
    typed_arrays,
    untyped,
    value_operators,
    view_dialect_boundaries,
)
from kvql_server.sql.expressions.code_fragments import (
    AS_WRITTEN,
    CALLS_MAX,
    DISTINCT,
    FILTER,
    NEGATED,
    VIEW_RULES,
    Item,
    malformed,
)
from kvql_server.sql.expressions.constants import Constants, Known
from kvql_server.sql.expressions.decoding import nodes_of
from kvql_server.sql.expressions.fields import MISSING, Decoder, FieldPath, present
from kvql_server.sql.expressions.library import functions, json_concatenation_guard, operators
from kvql_server.sql.expressions.library.environment import OWN, Rules, rules_of
from kvql_server.sql.expressions.library.operand_coercion import OF_FIELD
from kvql_server.sql.expressions.library.operand_types import (
    FIELD_TYPE,
    VALUE_TYPE,
    OperandType,
    Origin,
    exactly,
    of_type,
)
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.expressions.memory_metering import ROW_BYTES_MAX, operand_bytes_max
from kvql_server.sql.expressions.python_code_writer import CodeWriter
from kvql_server.sql.expressions.scope import ARRAY, FIELDS, Columns, Found, Scope, source_of
from kvql_server.sql.expressions.trees import (
    AS_FIELD,
    AS_KEY,
    CASTS,
    QUERIES,
    WILDCARDS,
    Node,
    Reference,
    blamed,
    mark_negated,
    of_slot,
)
from kvql_server.sql.expressions.typed_tree import Bindings
from kvql_server.sql.expressions.weights import COMPARISONS, is_heavy, long

if TYPE_CHECKING:
    from kvql_server.sql.expressions.untyped import ComparedField
    from kvql_server.sql.expressions.wildcards import Wildcards

Handler = Callable[["Builder", pb.Step, list[Item]], Item]

_CONDITIONS: Final = frozenset({"WHERE", "HAVING", "ON CONFLICT"})
"""The clauses whose expression must be BOOLEAN. If the same wrong expression is also in another clause, the error
points to the clause that needs BOOLEAN."""
_PATHS_LOOKED_AROUND: Final = 50
"""The maximum number of absent JSON fields in a statement for which similar names are collected. A notice suggests
these names."""
_FOLDED_BYTES_MAX: Final = 16 * 1024 * 1024
"""The maximum size, in bytes, of all long texts in those parts of a statement that are constant. These parts are
computed only once, before any row is read."""
_PREPARED_BYTES_MAX: Final = 16 * 1024
"""The same for a statement that is being prepared, which no thread does."""
_DECODERS_MAX: Final = 16
"""A decoder keeps its last JSON value. So all further values of a statement share one."""
_PATH_MAX: Final = NESTING_MAX
"""The maximum number of names and indexes in the path to a JSON field. JSON that is nested more deeply cannot be
stored."""

_CLOCK_TYPES: Final = {
    "current_timestamp": "timestamptz", "localtimestamp": "timestamp", "current_date": "date", "localtime": "time",
    "current_time": "time",
}  # fmt: skip
_CALL: Final = pb.Step(op=pb.OP_CALL)
_SIMILAR: Final = "similarity_op"
"""The function that ``%`` stands for between texts."""
_SEARCHES: Final = frozenset({pb.OP_LIKE, pb.OP_MATCH, pb.OP_STARTS_WITH})
_BESIDE_TEXT: Final = COMPARISONS | _SEARCHES | {pb.OP_IN, pb.OP_BETWEEN}


class Builder(CodeWriter):
    """Translates all expressions of one statement to Python functions. ``now`` is the time of the statement, in
    microseconds since 1970. ``steps_max`` is the maximum number of operators and operands in the statement."""

    def __init__(
        self,
        scope: Scope,
        now: int,
        steps_max: int,
        places: dict[str, int] | None = None,
        check: Callable[[], None] | None = None,
        user: str = "",
        shared: Constants | None = None,
        rules: Rules = OWN,
    ) -> None:
        super().__init__(shared or Constants(now), now, places, check)
        self.scope = scope
        self.rules = rules
        self.call: Call | None = None
        """The request, for functions that read the session or the catalog. A stored expression has none."""
        self._in_conditions: set[str] = set()
        self.clause = "an expression"
        if shared is not None and shared.is_for_function:
            shared.builders.append(self)
        self.skipped: operators.Skipped = self.variables.setdefault("skipped", operators.Skipped())
        self._foldable = _FOLDED_BYTES_MAX if shared is None else _PREPARED_BYTES_MAX
        self._constant_bytes = 0
        self.bytes_max = ROW_BYTES_MAX
        """The limit for the operands that an expression needs at the same time."""
        self.step = 0
        """The position of the operator or operand that is being translated, counted from 1 over the whole statement. It
        is 0 if errors do not refer to positions."""
        self.columns: set[str] = set()
        """The columns of pairs that the statement reads, such as ``key.ttl``."""
        self.searched = ""
        """The last text search of the statement, in a form that also searches values of other types, such as
        ``value::text LIKE``. A hint suggests this form."""
        self.pattern: Known[Any] | None = None
        """The pattern of this search, if it is a constant text."""
        self.starred: list[tuple[Reference, str, bool]] = []
        """For each LIKE whose ``*`` may be meant as a wildcard: its operand, its pattern, and whether it is ILIKE."""
        self.slips: dict[Any, int] = {}
        """The slips that were counted before the first row. ``skipped`` has the others."""
        self.compared: set[str] = set()
        """The names of the fields that are compared or searched. If one has the wrong type, its row is skipped."""
        self.compared_fields: list[ComparedField] = []
        """The fields whose comparisons are checked for strings that spell numbers."""
        self.unquoted: dict[Type, str] = {}
        """For the types that an ordering skips although its constant spells one: a hint on how to write it."""
        self.reads_times = False
        """Whether texts of pairs are read as times. A hint then says why others were skipped."""
        self.writes = False
        """Whether the condition of WHERE chooses pairs that the statement changes."""
        self.is_negated = False
        """Whether the operand that is being translated stands under a negation in a write."""
        self.defers: bool | None = None
        """While the condition of one pair is translated: whether it must end with ``Skipped.chooses``."""
        self.has_volatile_call = False
        """Whether a function has been translated that can have another result each time."""
        self.needs_rows = False
        """Whether only the code for single rows can compute the operator that is being translated."""
        self.is_special = False
        """The ``Item.is_special`` of the operator that is being translated."""
        self.has_glue = False
        """Whether an argument of a function may be a text that ``||`` has made of JSON."""
        self.user = user
        """The name that ``current_user`` stands for. It is empty if the expression belongs to no session."""
        self.shows_notices = True
        """Whether the user gets notices. If not, a condition that can never be TRUE is an error."""
        self.tolerates_mistakes = False
        """Whether the statement must run as it was written, because it is a stored definition."""
        self.is_in_view = False
        """Whether the query of a view is being planned, or a part of a view inside a write is being translated."""
        self.own_steps: int | None = None
        """The number of steps in the statement itself, if the steps of views follow them."""
        self.field_names: set[str] = set()
        """The names of the fields that may be refused as misspelt. ``value['name']`` doesn't add to them."""
        self.field_references: dict[tuple[str, tuple[str | int, ...]], Reference] = {}
        """How the statement first names each of these fields, by its key in ``paths``."""
        self.padded_keys: dict[str, Callable[[Sequence[str]], Sequence[str]]] = {}
        """For each table whose keys are padded integers, by the code of its key: the function that pads digits."""
        self.is_lenient = False
        """Whether a constant that cannot be converted stays as it is. Otherwise the statement fails."""
        self._new_values: set[Node] = set()
        self.is_new_value = False
        """Whether the operand that is being translated can become the value that SET stores."""
        self.watches_summaries = False
        """Whether ``collection_misuse_notices`` has added its test to the code."""
        self.reads_contents = False
        """Whether that test also applies to whole values and their sizes."""
        self.notes: list[Notice] = []
        """Notices for the user that do not depend on the generated code."""
        self.paths: dict[tuple[str, tuple[str | int, ...]], FieldPath] = {}
        """The JSON fields that the statement reads. The dict key is a tuple: the Python code that computes the JSON
        value, and the path to the field inside it."""
        self.wildcards: Wildcards | None = None
        """It is made for the first ``[*]`` or FOR."""
        self.takes_changes = False
        """Whether the expression is that of an assignment with FOR. The result of FOR is a list, and not a value."""
        self.heavy = False
        """Whether the expressions take longer to compute for rows with longer values."""
        self.extra = 0
        """The estimated time for each row that slow operators need, such as the search for a long pattern. The unit is
        the time of a simple operator."""
        self.proposed = ""
        """In ON CONFLICT: the code of the value that the INSERT proposes."""
        self.literals: dict[Known[Any], Node] | None = None
        """If it is set, it collects the nodes of the literals."""
        self.literal_types: dict[Known[Any], SqlType] = {}
        """The types to which literals were cast under PostgreSQL's rules."""
        self._decode: dict[str, Decoder] = {}
        self.now = now
        self._steps_left = steps_max

    # ── names and constants ───────────────────────────────────────────────────────────────────────────────────

    @property
    def reports_slips(self) -> bool:
        return self.shows_notices

    @property
    def is_stored(self) -> bool:
        """Whether the operand that is being translated is part of a view."""
        return self.is_in_view or (self.own_steps is not None and self.step > self.own_steps)

    @property
    def checks_mistakes(self) -> bool:
        """Whether the operand that is being translated gets the checks that can make its statement fail."""
        return self.reports_slips and not self.is_stored

    @property
    def may_refuse(self) -> bool:
        """Whether a mistake in the operand that is being translated is an error, before any row is read."""
        return self.call is not None and not (self.tolerates_mistakes or self.is_stored)

    @property
    def is_costly(self) -> bool:
        """Whether the constants are too long to compute all that follows from them in advance."""
        return self._foldable < 0

    @classmethod
    def of(cls, call: Call, scope: Scope, now: int, *, is_checked: bool = False, places: bool = True) -> Builder:
        """Return a builder for expressions of a statement. ``is_checked`` is for those that compute only one row.
        With ``places``, errors of the generated code get their position from ``SqlContext.places``."""
        context = sql_context(call)
        check = call.work.check if is_checked else None
        known = context.places if places else None
        made = cls(scope, now, call.settings.expression_steps_max, known, check, call.principal.name, context.constants)
        made.rules, made.call = rules_of(call.statement), call
        made.bytes_max = operand_bytes_max(call)
        made.tolerates_mistakes = bool(call.principal.expands)
        return made

    def scratch(self) -> Builder:
        """Return a builder with the same names and rules, whose code and notices are thrown away."""
        return Builder(self.scope, self.now, self._steps_left, user=self.user, rules=self.rules)

    def constant(self, value: Any, kind: Type | None = None) -> Item:
        """Return the Python code for a constant. If its value is NULL, ``kind`` is its type. For all other values,
        ``kind`` is ignored."""
        return self.known(Known("", value), kind)

    def _written(self, step: pb.Step, value: Any) -> Item:
        """Return the Python code for a literal or parameter of the statement."""
        item = self.known(self.constants.given(step.arity, value))
        item.is_given = True
        if step.flags & AS_WRITTEN and item.type.only is Type.JSON:
            item = replace(item, type=item.type.with_origin(Origin.LISTED))
        if not self.rules.dialect.infers_literal_types:
            return item
        if self.rules.dialect.for_documents is not None and item.type.origin is not Origin.LISTED:
            return item  # ``untyped`` marks an integer where its width matters
        from kvql_server.sql.expressions.postgres import conversions

        return conversions.literal(self, item)

    def placed(self, item: Item, name: str) -> Item:
        """Return an operand as it is meant where the type with this name is needed."""
        if item.type.only is Type.BOOLEAN or not self.rules.for_operands((item.type,)).dialect.infers_literal_types:
            return item
        from kvql_server.sql.expressions.postgres import conversions

        return conversions.placed(self, item, named(name))

    def for_field(self, item: Item, field: Field) -> Item:
        """Return a value for a declared field, after the conversions that depend on the type of its expression."""
        from kvql_server.sql.expressions.library.assigning import adapter

        if item.type.times is not None:
            from kvql_server.sql.expressions import file_times

            item = file_times.for_field(self, item, field)
        if untyped.needs_assignment_cast(self.rules, item, field):
            from kvql_server.sql.expressions.postgres import assignments

            return assignments.for_field(self, item, field)
        # columns can have values that KVQL's rules would not store: JSON scalars, and NaN
        source = item.type.declared if item.type.origin in (Origin.JSONB, Origin.FLOAT_COLUMN) else None
        if item.type.is_json and Type.TEXT in item.types and named(field.type).name in ("json", "jsonb"):
            source = item.type.sql  # a JSON string, whose content the column must not read as JSON
        if source is None or (adapt := adapter(source, field, self.rules.for_operands((item.type,)))) is None:
            return item
        self.settle(item)
        function = self.bind(lambda value: None if value is None else adapt(value))
        return Item(f"{function}({item.code})", item.depth + 1)

    def known(self, known: Known[Any], kind: Type | None = None) -> Item:
        """Return the Python code for a value that was computed from constants."""
        value = known.peek()
        stored = (kind or Type.NULL) if value is None else type_of(value)
        return Item(self.variable(known), known=known, type=exactly(stored))

    # ── programs ──────────────────────────────────────────────────────────────────────────────────────────────

    @contextmanager
    def only_reading(self, clause: str) -> Iterator[None]:
        """Translate a clause of a write that does not search for the pairs to change."""
        before = self.clause, self.writes
        self.clause = clause
        self.writes = False
        try:
            yield
        finally:
            self.clause, self.writes = before

    def new_value(self, root: Node, bindings: Bindings | None = None, *, converts: Field | bool | None = None) -> Item:
        """Translate the right side of an assignment. Its result can be ``Glued``. ``converts`` is the declared
        field, which reads a text as its own type. ``bindings`` gets the typed nodes."""
        bindings = {} if bindings is None else bindings
        results = _results(root)
        self._new_values, self.has_glue = set(results), False
        try:
            item = self._whole(root, bindings)
        finally:
            self._new_values, self.is_new_value = set(), False
        texts = [bindings[node].item for node in results if _is_written_text(bindings[node].item, self.proposed)]
        if isinstance(converts, Field):
            item = self.for_field(item, converts)
        item = traps.stored(self, item)
        known = [text.known for text in texts if text.known is not None]
        may_spell = len(known) < len(texts) or (
            known and self.constants.derive(json_concatenation_guard.spells_json, *known).value
        )
        if may_spell and not converts:
            # ``folded`` may have removed the variable of a constant
            codes = [text.code if text.known is None else self.variable(text.known) for text in texts]
            item = Item(
                f"{self.bind(json_concatenation_guard.spelt)}({self.spread([item.code, *codes])})", item.depth + 1
            )
        if self.has_glue and Type.JSON in item.types:
            item = Item(f"{self.bind(json_concatenation_guard.built)}({item.code})", item.depth + 1)
        return item

    def program(self, expression: pb.Expression, base: int | None = None) -> Item:
        """Translate an expression to Python code, and return this code. Raise error 22023 if the expression is
        malformed, and 54001 if it is too long. ``base`` is the number of operators and operands before it in the
        statement, or None if errors do not refer to positions."""
        return self._whole(self.tree(expression, base))

    def tree(self, expression: pb.Expression, base: int | None) -> Node:
        """Return the tree of an expression that no planner binds. ``scope`` gives its names their meaning."""
        self._steps_left -= count_steps(expression)
        if self._steps_left < 0:
            raise errors.error(
                errors.TOO_COMPLEX, "the expression is too long", hint="split the statement into smaller ones"
            )
        nodes = nodes_of(expression, base)
        if self.writes or self.clause in ("SET", "ON CONFLICT"):
            self.constants.is_reusable &= not mark_negated(nodes)
        return nodes[-1]

    def _whole(self, root: Node, bindings: Bindings | None = None) -> Item:
        item = binder.bind(self, root, bindings).item
        if self.clause in ("SET", "ON CONFLICT") and not root.children:
            self._may_be_text([item])
        return self.placed(item, "bool") if self.clause == "WHERE" else item

    def translate(self, root: Node) -> Item:
        """Bind a tree without aggregates, and return only its Python code."""
        return binder.bind(self, root).item

    def generate(self, node: Node, operands: list[Item]) -> Item:
        """Translate one node of the statement. Its errors, now and for later rows, get the position of the node."""
        self.step = node.at
        self.steps += 1
        self.is_negated = node.is_negated
        self.is_new_value = node in self._new_values
        try:
            item = self._of_view(node, operands) if node.view_rules else self.applied(node, operands)
        except Error as e:
            raise blamed(e, node) from None
        if not item.is_constant:
            item.node = node
        if node.at and item.code:
            self._remember(item, node.at)
        return item

    def _of_view(self, node: Node, children: list[Item]) -> Item:
        self.is_new_value = False
        with view_dialect_boundaries.inside(self, node.view_rules):
            return self.applied(node, children)

    def _may_be_text(self, items: Sequence[Item]) -> None:
        for item in items:
            if item.is_bare and item.location is not None:
                self.paths[item.location].may_be_text = True

    def _remember(self, item: Item, step: int) -> None:
        """Remember the position of an operand in the statement. If the operand cannot be computed for a row, the error
        refers to this position."""
        if item.code[-1:] == ")":
            self.places[item.code] = step
        if item.raw:
            self.places[item.raw] = step
        if item.type.only is not Type.BOOLEAN:
            test = f"boolean({item.code})"
            if test not in self.places or (self.clause in _CONDITIONS and test not in self._in_conditions):
                self.places[test] = step
            if self.clause in _CONDITIONS:
                self._in_conditions.add(test)

    def applied(self, node: Node, children: list[Item]) -> Item:
        """Translate one node, whose operands are ``children``."""
        step, op = node.step, node.op
        if op == pb.OP_COLUMN:
            column = self._named(node) if node.reference is None else self._resolved(node.reference)
            if column.location is not None:
                self.note_field_names(column.location[1])
            if node.reference is not None and not self.is_stored:
                self.field_references.setdefault(column.location or (column.code, ()), node.reference)
            return column
        if op in (pb.OP_FIELD, pb.OP_EACH_FIELD):
            self.note_field_names([node.name])
        if op == pb.OP_CONSTANT:
            literal = self._written(step, node.peek())
            if self.literals is not None and literal.known is not None:
                self.literals[literal.known] = node
            return literal
        before, self.needs_rows = len(self.functions), False
        for position, child in enumerate(children):
            if not child.code and not child.is_star and (position or op not in value_operators.ARITHMETIC):
                self.settle(child)
        if op in QUERIES:  # a planner would have replaced it
            hint = "compute the value in a separate statement"
            raise errors.error(errors.NOT_SUPPORTED, f"a subquery is not supported in {self.clause}", hint=hint)
        item = self._with_operands(node, children)
        self.heavy = self.heavy or is_heavy(op, item, children)
        item = self.shallow(item)
        item.needs_rows = self.needs_rows
        if op in CASTS:
            item.is_cast_text = item.type.only is Type.TEXT and Type.TEXT in children[0].types
        if item.is_constant:
            self._count_constant(item, children)
        else:
            made = min(len(self.functions) - before, 2)
            item.calls = max(item.calls, max([child.calls for child in children], default=0) + made)
            if item.calls > CALLS_MAX:
                raise errors.error(
                    errors.TOO_COMPLEX,
                    "the expression is nested too deeply",
                    hint="split the expression into several steps",
                )
        return item

    def note_field_names(self, steps: Sequence[str | int]) -> None:
        """Record that the statement names these fields in a way that can be a mistake."""
        if not self.is_stored:
            self.field_names.update([step for step in steps if isinstance(step, str)])

    def _count_constant(self, item: Item, children: Sequence[Item]) -> None:
        """Count a constant that an operator has made. Conversions make these even where ``folded`` does not."""
        size = long(item)
        if size and not any(child.kind is item.kind and long(child) == size for child in children):
            self._constant_bytes += size
            if self._constant_bytes > self.bytes_max:
                raise _constants_too_long()

    def _with_operands(self, node: Node, children: list[Item]) -> Item:
        step, op = node.step, node.op
        if any(child.rows for child in (children[:-1] if op == pb.OP_ANY else children)):
            raise malformed("a subquery's rows cannot be used as a single value")
        if op == pb.OP_TRY_CAST and not children[0].is_star:
            from kvql_server.sql.expressions import try_cast

            return try_cast.translate(self, replace(node, step=pb.Step(op=pb.OP_CAST, arity=step.arity)), children)
        if any(child.document for child in children):
            count = _json_operands(node)
            children = [*map(_as_document, children[:count]), *children[count:]]
        if any(child.type.times for child in children):
            from kvql_server.sql.expressions.file_times import for_operator

            children = for_operator(self, node, children)
        self._note_intent(node, children)
        if (node.name if op == pb.OP_CALL else op) in traps.SLIPPERY and self.checks_mistakes:
            children = traps.watched(self, node, children)
        if self.scope.has_collections:
            children = collection_misuse_notices.watched_operands(self, node, children)
        if op != pb.OP_CALL:
            if any(child.is_star for child in children):
                raise malformed("* cannot be used as a value")
            if op in WILDCARDS or (op == pb.OP_FIELD and self.wildcards and children[0].code in self.wildcards.items):
                from kvql_server.sql.expressions import wildcards

                self.wildcards = self.wildcards or wildcards.Wildcards()
                return self.wildcards.translate(self, node, children)
            if op == pb.OP_MODULO and value_operators.compares_texts(self, children):
                self.needs_rows = True
                return self._by_rules(_CALL, _SIMILAR, children, partial(self._call, _SIMILAR, _CALL))
            if op in _BESIDE_TEXT:
                self._may_be_text(children[1:])
            return self._by_rules(step, node.name, children, partial(self._operator, node))
        if step.flags & VIEW_RULES:
            return view_dialect_boundaries.result(self, step, children)
        if node.value is not None:
            item = own_order.applied(self, node.value, children[0])
            if node.name == AS_FIELD:
                return replace(item, type=FIELD_TYPE)
            return comparands.with_key_type(item, children[0]) if node.name == AS_KEY else item
        if any(child.label for child in children):
            labelled = [(child.label, replace(child, label="")) for child in children]
            children = calls.in_order(node.name, labelled, self.constant)
            self.needs_rows = True
        return self._by_rules(step, node.name, children, partial(self._call, node.name, step))

    def _note_intent(self, node: Node, children: list[Item]) -> None:
        """Record the signs that a missing field is intended, so that it gets no notice."""
        optional: Sequence[Item] = ()
        if node.op == pb.OP_IS_MISSING or (node.op == pb.OP_IS_NULL and not node.step.flags & NEGATED):
            optional = children
        elif node.op == pb.OP_CALL and node.name.lower() in ("coalesce", "ifnull"):
            optional = children[:-1]
            fields = [self.paths[item.location] for item in children if item.location in self.paths]
            for field in fields:
                field.alternatives += tuple([step for path in fields for step in path.steps])
        is_presence_test = node.op in (pb.OP_IS_MISSING, pb.OP_IS_NULL) and node.step.flags & NEGATED
        if is_presence_test and children and children[0].location in self.paths:
            self.paths[children[0].location].is_tested_for_presence = True
        elif node.op == pb.OP_IS_MISSING and children and children[0].location in self.paths:
            self.paths[children[0].location].is_tested_for_absence = True
        for item in optional:
            if item.location in self.paths:
                self.paths[item.location].is_optional = True

    def _by_rules(self, step: pb.Step, name: str, children: list[Item], plain: Callable[[list[Item]], Item]) -> Item:
        """Translate an operator under the rules that its operands call for."""
        rules = self.rules
        if rules.dialect.for_documents is not None and untyped.are_for_documents(step, name, children):
            given = [
                self._beside_document(one) if untyped.needs_plain_form(step, name, one) else one for one in children
            ]
            self.rules = OWN
        else:
            given = untyped.for_postgres(rules, children)
        try:
            return self._by_dialect(step, name, given, plain)
        finally:
            self.rules = rules

    def _beside_document(self, item: Item) -> Item:
        from kvql_server.sql.expressions.postgres.conversions import beside_document

        return beside_document(self, item)

    def _by_dialect(self, step: pb.Step, name: str, children: list[Item], plain: Callable[[list[Item]], Item]) -> Item:
        """Translate an operator. The types that KVQL has only from PostgreSQL always follow its rules."""
        is_foreign = self.rules.dialect.resolves_overloads or (step.op == pb.OP_CAST and _names_objects(name))
        if any(child.is_star for child in children):
            return plain(children)
        if not is_foreign and not any(map(_is_foreign, children)):
            if any(child.type.element or child.type.item_of for child in children):
                return typed_arrays.translated(self, step, name, children, plain)
            return plain(children)
        from kvql_server.sql.expressions.postgres.operators import translated

        return translated(self, step, name, children, plain)

    def _operator(self, node: Node, children: list[Item]) -> Item:
        step, op = node.step, node.op
        if op == pb.OP_STAR:
            return Item("", is_star=True)
        if op == pb.OP_CAST:
            return self.folded(value_operators.cast(self, node.name, children), children)
        if op == pb.OP_FIELD:
            return value_operators.index(self, children[0], self.constant(node.name))
        if op in (pb.OP_SORT, pb.OP_WINDOW, pb.OP_FRAME_END):
            message = f"aggregates and window functions are not allowed in {self.clause}"
            raise errors.error(
                errors.WINDOWING, message, hint="move the function call into a subquery, and refer to its result column"
            )
        if op == pb.OP_JSON_ARRAY and node.parts and (field := self._array_field(node.parts)) is not None:
            return (value_operators.array_or_item if field.column == ARRAY else value_operators.index)(
                self, field, children[0]
            )
        if op == pb.OP_STAR_OF:
            message = f"{'.'.join(node.parts)}.* is not supported in {self.clause}"
            raise errors.error(errors.NOT_SUPPORTED, message, hint="list the columns explicitly")
        handler = _HANDLERS.get(op)
        if handler is None:
            raise malformed(f"unknown operator {op}")
        return self.folded(handler(self, step, children), children)

    def folded(self, item: Item, children: Sequence[Item]) -> Item:
        """Compute an operand once, before any row is read, if it is constant, such as ``1 + 2``. If this fails, leave
        it to be computed for each row, and let the error be reported there."""
        if not children or item.is_glued or not all(child.is_constant for child in children):
            return item
        self._foldable -= sum(map(long, children))
        if self._foldable < 0:
            if self._check is not None:
                # do not compute the operand in advance, because there is only one row
                return item
            raise _constants_too_long()
        try:
            value = self.compiled(item.raw or item.code)(None, None)
        except Error:
            self.constants.is_reusable = False
            return item
        # computing a constant may have counted a skipped row; reset the count, because no row was read yet
        self.skipped.types.clear()
        folded = self.known(self._as_constant(value, item, children), item.type.only)
        self._foldable -= long(folded)
        own = result_types.of_folded(item.type, folded.type, is_present_null=value is None and bool(item.raw))
        return Item(folded.code, type=own, known=folded.known, raw="MISSING" if value is MISSING else "")

    def _as_constant(self, value: Any, item: Item, children: Sequence[Item]) -> Known[Any]:
        """Return the value that ``item`` has computed. It is computed again if a prepared statement changes a child."""
        if not self.constants.stay([child.known for child in children]):
            self.constants.is_reusable &= value is not MISSING
            return self.constants.computed(item.raw or item.code, present(value))
        for child in children:
            # free the memory of the operands, because only their result is needed now
            self.variables.pop(child.code, None)
        self.notes += [notice for notice in self.skipped.doubts.values() if notice and notice not in self.notes]
        return Known("", present(value))

    # ── columns ───────────────────────────────────────────────────────────────────────────────────────────────

    def _resolved(self, reference: Reference) -> Item:
        slot, found, columns, parts = reference
        if columns is not None:
            item = self.column(found, columns, is_bare=len(parts) == 1)
            if found.declared is not None:
                self.paths[reference.location].found = True  # no notice: it always exists
            return item
        if found.clock:
            return self.field_or(slot.code, found, self.meaning(found.clock))
        if not found.path:
            return of_slot(self, slot, slot.code)
        item = self.path_item(slot.code, found.path)
        return item if found.seen is None else replace(item, type=found.seen)

    def _named(self, node: Node) -> Item:
        try:
            return self._column(node.parts)
        except errors.Error as e:
            if e.sqlstate == errors.UNKNOWN_COLUMN and node.may_be_user and self.scope.has_clocks:
                return self._column(["current_user"])
            raise

    def _column(self, parts: Sequence[str]) -> Item:
        found = self.scope.find(parts)
        return self.column(found, self.scope.columns, is_bare=len(parts) == 1)

    def _array_field(self, word: Sequence[str]) -> Item | None:
        """Return what the word in ``array[x]`` can mean as a name, or None if it has no such meaning."""
        scope = self.scope
        if scope.declares(word[0]):
            return self._column(word)
        if scope.fields or not self.rules.dialect.fields_hide_keywords or scope.namespace is None:
            return None
        return self.column(scope.find(word)._replace(clock=ARRAY), scope.columns, is_bare=False)

    def column(self, found: Found, columns: Columns, *, is_bare: bool) -> Item:
        """Return the Python code that reads a column or a field of a pair."""
        if FIELDS in columns and found.column == "value":
            from kvql_server.sql.expressions import collection_fields

            collection_fields.define(self)
        if found.clock:
            return self._clock(found)
        self.columns.add(found.column)
        code, kind = source_of(columns, found)
        if found.column == "key.size" and self.scope.has_collections and FIELDS not in columns:
            code = collection_misuse_notices.watched_content(
                self, code, source_of(columns, found._replace(column="value"))[0]
            )
        if found.path:
            item = self.path_item(code, found.path)
            if found.declared is not None:
                item = value_operators.declared(self, item, found.declared)
        else:
            own = VALUE_TYPE if kind is None else exactly(kind)
            item = Item(code, code.count("("), own, is_key=code == "k", column=found.column)
            if FIELDS in columns and found.column == "value":
                item.document = source_of(columns, found._replace(column=FIELDS))[0]
        if found.seen is not None and found.seen.stored and found.declared is None:
            item = replace(item, type=found.seen)
        item.is_bare = is_bare and bool(found.path)
        return item

    def _clock(self, found: Found) -> Item:
        """Return the Python code for a name such as ``current_date``, which a field of this name hides."""
        own = self.meaning(found.clock)
        if not found.path or not self.rules.dialect.fields_hide_keywords:
            return own
        self.columns.add(found.column)
        return self.field_or(source_of(self.scope.columns, found)[0], found, own)

    def meaning(self, name: str) -> Item:
        """Return the constant that a name such as ``current_date`` stands for."""
        if name == ARRAY:
            return self.constant(None)
        if name in SESSION_NAMES:
            if not self.user:
                raise errors.error(errors.NOT_SUPPORTED, f"{name} is not supported in {self.clause}")
            return replace(self.constant(SESSION_NAMES[name] or self.user), type=of_type(named("name")))
        now = self.constants.derive(from_micros, self.constants.now)
        if self.rules.dialect.has_time_zones or _CLOCK_TYPES[name] == "time":
            from kvql_server.sql.expressions.postgres import conversions

            return conversions.cast(self, self.known(now), named(_CLOCK_TYPES[name]))
        time = self.known(self.constants.derive(_midnight, now) if name == "current_date" else now)
        if name != "current_timestamp" and self.rules.dialect.has_exact_types:
            return replace(time, type=of_type(named(_CLOCK_TYPES[name])))
        return replace(time, type=time.type.with_origin(Origin.DATE)) if name == "current_date" else time

    def field_or(self, value: str, found: Found, own: Item) -> Item:
        """Return the Python code that reads a field which hardly any ``value`` has, or else gives ``own``."""
        name = self.bind(found.path[0])
        code = f"field_or({value}, {name}, {own.code})"
        either = OperandType(OF_FIELD | own.types, own.type.origin)
        column = ARRAY if found.clock == ARRAY else ""
        return Item(code, code.count("("), either, raw=f"field_or({value}, {name}, MISSING)", column=column)

    def path_item(self, value: str, steps: tuple[str | int, ...]) -> Item:
        """Return the Python code that reads a field of a JSON value. ``value`` is the code that computes the JSON
        value, and ``steps`` is the path to the field inside it."""
        is_watched = self.scope.has_collections and steps in collection_misuse_notices.FIELDS
        document = collection_misuse_notices.watched(self, value) if is_watched else value
        raw = f"{self.path(value, steps).name}({document})"
        return Item(f"present({raw})", document.count("(") + 2, raw=raw, location=(value, steps), type=FIELD_TYPE)

    def path(self, value: str, steps: tuple[str | int, ...], kind: type[FieldPath] = FieldPath) -> FieldPath:
        """Return the one reader that a field has in the statement."""
        if len(steps) > _PATH_MAX:
            raise errors.error(errors.TOO_COMPLEX, f"JSON is nested too deeply (the limit is {_PATH_MAX} levels)")
        self.heavy = True
        self.extra += 10
        path = self.paths.get((value, steps))
        if path is None:
            looks = len(self.paths) < _PATHS_LOOKED_AROUND
            owner = value if value in self._decode or len(self._decode) < _DECODERS_MAX else ""
            decode = self._decode.get(owner) or self._decode.setdefault(owner, Decoder())
            path = self.paths[value, steps] = kind(steps, decode, looks=looks)
            path.name = self.bind(path)
        return path

    # ── calls ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _call(self, name: str, step: pb.Step, children: list[Item]) -> Item:
        if name == "=>" and len(children) == 2 and children[0].kind is str:
            return replace(children[1], label=children[0].value.lower())
        if self.scope.has_collections and name in ("->", "->>") and len(children) == 2:
            document, step_name = children
            if (
                document.column == "value"
                and step_name.kind is str
                and (step_name.value,) in collection_misuse_notices.FIELDS
            ):
                children = [replace(document, code=collection_misuse_notices.watched(self, document.code)), step_name]
        function = functions.find(name)
        if function is None:
            raise calls.unknown(name)
        if function.kind is Kind.AGGREGATE:
            raise errors.error(
                errors.GROUPING,
                f"aggregate functions are not allowed in {self.clause}",
                hint="use HAVING for conditions on aggregates" if self.clause == "WHERE" else None,
            )
        if function.kind is Kind.ROWS:
            hint = f"call the function in FROM, or in a subquery: EXISTS (SELECT 1 FROM {name}(…) AS item WHERE …)"
            raise errors.error(
                errors.NOT_SUPPORTED, f"{name} returns rows and is not allowed in {self.clause}", hint=hint
            )
        if function.kind is Kind.WINDOW:
            hint = f"use {name}(…) OVER (ORDER BY …) in the select list"
            raise errors.error(errors.WINDOWING, f"window function {name} requires an OVER clause", hint=hint)
        if any(child.is_star for child in children) or step.flags & (DISTINCT | FILTER):
            what = f"{name}(*)" if any(c.is_star for c in children) else "FILTER" if step.flags & FILTER else "DISTINCT"
            raise errors.error(errors.SYNTAX, f"{what} specified, but {name} is not an aggregate function")
        arguments = children
        if name == "timezone" and step.flags & AS_WRITTEN and children:
            arguments = [*children[:-1], replace(children[-1], type=children[-1].type.with_origin(Origin.LOCAL))]
        item = calls.call(self, name, arguments)
        self.has_volatile_call |= function.volatility is Volatility.VOLATILE
        return self.folded(item, children) if children and function.volatility is not Volatility.VOLATILE else item


def _constants_too_long() -> Error:
    message = "the constants in the expression are too large"
    return errors.error(errors.TOO_COMPLEX, message, hint="pass the result as a parameter")


def _as_document(item: Item) -> Item:
    return replace(item, code=item.document, document="") if item.document else item


def _json_operands(node: Node) -> int:
    """Return how many of its first operands an operator or a function reads as JSON."""
    if node.op == pb.OP_CALL and node.name in ("@>", "<@", "json_patch"):
        return 2
    return 1 if _reads_json(node) else 0


def _reads_json(node: Node) -> bool:
    """Return whether an operator or a function looks into its first operand as into JSON."""
    if node.op != pb.OP_CALL:
        return node.op in (pb.OP_FIELD, pb.OP_INDEX, pb.OP_EACH, pb.OP_EACH_VALUE, pb.OP_SUBTRACT)
    is_function = node.name.startswith("json") and "_build_" not in node.name
    return is_function or node.name in ("->", "->>", "#>", "#>>", "#-", "?", "?|", "?&", "@?", "@@")


def _names_objects(type_name: str) -> bool:
    sql = SQL_TYPES.get(spelling(type_name))
    return sql is not None and class_of(sql.element or sql).names_objects


def _is_foreign(item: Item) -> bool:
    sql = item.type.declared
    return sql is not None and class_of(sql).is_foreign


def _results(root: Node) -> list[Node]:
    """Return the nodes whose value can become the result of an expression, or a part of its text. They are connected
    with the root by nothing but ``||``, ``coalesce`` and the results of CASE."""
    found = [root]
    for node in found:  # the list grows
        if node.op == pb.OP_CASE:
            found += [node.children[at] for at in node.results]
        elif node.op == pb.OP_CONCAT or (node.op == pb.OP_CALL and node.name == "coalesce"):
            found += node.children
        elif node.op == pb.OP_FOR:
            found.append(node.children[1])
    return found


def _is_written_text(item: Item, proposed: str) -> bool:
    """Return whether an operand is a text constant, or a value of the row that INSERT proposes."""
    is_proposed = bool(proposed) and (item.code if item.location is None else item.location[0]) == proposed
    return is_proposed or (item.is_given and item.kind is str)


_HANDLERS: Final[dict[int, Handler]] = {
    **conditions.HANDLERS,
    **value_operators.HANDLERS,
    pb.OP_ANY: quantifiers.quantified,
}


def _midnight(time: datetime) -> datetime:
    return time.replace(hour=0, minute=0, second=0, microsecond=0)
