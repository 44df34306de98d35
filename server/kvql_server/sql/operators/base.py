"""Define what all operators share: how they are connected, which columns they pass on, and how EXPLAIN shows them."""

from __future__ import annotations

import math
import time
from abc import ABC, abstractmethod
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import copy
from dataclasses import dataclass
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, Self, TypeAlias

from kvql import errors
from kvql.language.dialects import Dialect
from kvql.v1 import kvql_pb2 as pb
from kvql_server.request.context import Call
from kvql_server.request.memory import Memory, Overflow
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions import text as sql
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.comparands import name_of
from kvql_server.sql.expressions.fields import wild_depths
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE, OperandType, united
from kvql_server.sql.expressions.trees import Node, Nodes, Slot, reads_documents
from kvql_server.sql.expressions.untyped import text_of
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.scans.explain import Stage
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.sql.operators.spilling import Spill
    from kvql_server.system.temporary import TemporaryFile

Batches: TypeAlias = AsyncIterator[Batch]
DEPTH_MAX: Final = 350
"""The maximum number of operators that wait for each other. Each is a call in Python, which allows 1,000."""
_OF_ROWS: Final = ("21", "22")
"""The classes of the errors that depend on the values in rows."""


def is_of_rows(error: errors.Error) -> bool:
    """Return whether an error depends on the values in rows."""
    return error.sqlstate.startswith(_OF_ROWS)


def columnar() -> Any:
    """Return the package ``columnar``. It imports numpy, so call this only for a columnar batch."""
    return import_module("kvql_server.sql.operators.columnar")


async def peeked(stream: Batches) -> tuple[bool, Batches]:
    """Return whether the first batch is columnar, and all batches."""
    first = await anext(stream, None)
    return (False, chained([])) if first is None else (first.is_columnar, chained([first], stream))


async def chained(batches: list[Batch], rest: Batches | None = None) -> Batches:
    """Yield the batches of a list, which forgets them, and then those of a stream."""
    batches.reverse()
    while batches:
        yield batches.pop()
    if rest is not None:
        async for batch in rest:
            yield batch


@dataclass(slots=True)
class OperatorStage(Stage):
    """The row of EXPLAIN for an operator, from which the PostgreSQL port takes further details."""

    operator: Operator | None = None


def operator_of(stage: Stage) -> Operator | None:
    return stage.operator if isinstance(stage, OperatorStage) else None


class Context:
    """The objects that all operators of one statement share."""

    def __init__(self, transaction: Transaction, call: Call, *, has_one_row: bool, asks_engine: bool) -> None:
        self.asks_engine = asks_engine
        """Whether the planning may use the engine. It must not in a thread."""
        self.transaction = transaction
        self.work = call.work
        self.settings = call.settings
        self.builder = Builder.of(call, Scope(""), transaction.time, is_checked=has_one_row)
        self.row_bytes_max = (
            call.settings.message_bytes_max if has_one_row and sql_context(call).constants is None else 0
        )
        """For a query without sources: the maximum size of its row, which is checked while it is computed."""
        self.is_prepared = sql_context(call).makes_function
        """Whether the plan is made for the function of a prepared statement. Then it never runs itself."""
        self.is_small = True
        """Whether the plan is expected to read few rows."""
        self.memory = Memory(call.settings.query_bytes_max, call.work.held)
        self.memory.spill_bytes = call.settings.spill_bytes
        self.new_file = call.temporary_file
        self.files: set[TemporaryFile] = set()
        self.users = 1
        """The number of calls of ``release`` after which the plan no longer runs."""
        self.on_release: Callable[[], None] | None = None
        """Is called after the last of them."""
        self.nodes = Nodes()
        self.hides_pairs = False
        """Whether the user may not read all pairs of a source. Columns have their values too, so neither the work of
        the statement nor its plan may depend on what else a column has."""
        self.hides_counts = False
        """Whether an index finds the pairs of such a source. Its other entries decide how many rows are read ahead, and
        when it is given up. So EXPLAIN ANALYZE measures only the last stage."""
        self.seeks_error = False
        """Whether an operator reads its input again to find the first row that fails."""
        self.spent: Any = None
        """Counts the memory of results in vectors, as soon as there are any."""
        self.if_field: dict[tuple[str, str], errors.Error] = {}
        """Errors that apply only if a namespace has a field, by the names of both."""
        self.call = call
        self.results: dict[int, Slot] = {}
        """The slots of aggregates, window functions and functions that return rows, by the identities of the calls."""
        self.changed = ""
        """The namespace that the statement may have written to when the next planned subqueries run."""
        self.describes = False
        """Whether the plan is made only for its types."""
        self.made_of: dict[Slot, list[Node]] = {}
        """With ``describes``: the expressions whose values a slot has."""
        self.before_names: dict[Slot, Slot] = {}
        """For a result column that shows a type such as ``regclass`` as a name: the slot with this type."""
        self.quoted: set[Slot] = set()
        """Under PostgreSQL's rules: the slots of quoted constants, whose type is still open."""
        self.late_fields: set[tuple[str, tuple[Any, ...]]] = set()
        """The keys in ``builder.paths`` of the fields that are read only for the few rows after a LIMIT."""
        self.scans: list[Any] = []
        """The scans that must still be prepared."""
        self.explains = call.request.mode in (pb.MODE_EXPLAIN, pb.MODE_EXPLAIN_ANALYZE)
        transaction.will_read(self.builder.columns, self.builder.notes)

    @property
    def dialect(self) -> Dialect:
        """The dialect of the query that is being planned. A view has that of its definition."""
        return self.builder.rules.dialect

    @contextmanager
    def in_view(self) -> Iterator[None]:
        """Plan the query of a view, which is never refused as a mistake."""
        builder = self.builder
        before = builder.is_in_view, builder.step
        builder.is_in_view = True
        try:
            yield
        finally:
            builder.is_in_view, builder.step = before

    @contextmanager
    def under(self, rules: Rules) -> Iterator[None]:
        """Translate expressions under other rules, such as those of a view."""
        before, self.builder.rules = self.builder.rules, rules
        try:
            yield
        finally:
            self.builder.rules = before

    def prepare(self) -> None:
        """Finish the plan, in the engine's thread."""
        while self.scans and not self.describes:
            self.scans.pop().prepare()

    def release(self) -> None:
        """Close the temporary files of the operators that have not run to their end."""
        self.users -= 1
        while self.files and not self.users:
            self.files.pop().close()
        if self.on_release is not None and not self.users:
            self.on_release()

    def slot(self, type: OperandType = ANY_TYPE, name: str = "") -> Slot:
        return Slot(self.builder.name("s"), type, name)

    def like(self, *slots: Slot) -> Slot:
        """Return a new slot that can hold the values of all these."""
        made = self.slot(united([slot.type for slot in slots]), slots[0].name)
        made.made_from = slots
        made.is_from_documents = any(slot.is_from_documents for slot in slots)
        if self.describes:
            self.made_of[made] = [*dict.fromkeys([node for slot in slots for node in self.made_of.get(slot, ())])]
        return made

    def slot_for(self, node: Node) -> Slot:
        """Return a new slot for the values of a column."""
        item = self.builder.translate(node)
        made = self.slot(item.type, name_of(item))
        made.is_from_documents = reads_documents(node)
        return made

    def name_in_hint(self, node: Node) -> str:
        """Print an expression in a form that can take a cast."""
        return text_of(Item("", node=node))

    def rules_for(self, slots: Iterable[Slot]) -> Rules:
        """Return the rules for an operation on the values of these slots."""
        return self.builder.rules.for_operands([slot.type for slot in slots])

    def fields_of(self, slot: Slot, head: str, *, with_late: bool = True) -> list[tuple[Any, ...]]:
        """Return the paths to the fields that the statement reads in a slot, each after ``head``."""
        read = [place for place in self.builder.paths if with_late or place not in self.late_fields]
        paths = [steps for code, steps in read if code.lstrip("(").startswith(slot.code)]
        parents = {steps[:end] for steps in paths for end in range(len(steps))}
        return [(head, *steps) for steps in dict.fromkeys(paths) if steps not in parents and not wild_depths(steps)]

    def text(self, nodes: Iterable[Node], between: str = ", ") -> str:
        """Return expressions as text for EXPLAIN. For other statements, return an empty text."""
        return between.join([sql.text(node) for node in nodes]) if self.explains else ""


class Pace:
    """Belongs to an operator that calls functions with effects, and says whether it must take one row at a time.

    Then it computes a row only when a later operator asks for it, as in PostgreSQL. This is slow, so it is set only if
    that operator may stop early, or has effects too."""

    is_single = False


class Operator(ABC):
    """A step of a plan. It reads the batches of its ``inputs``; the first one is the stream that it continues."""

    name = ""
    """The name in EXPLAIN. An operator without a name is not shown; its time counts for the next one."""
    detail = ""
    keeps_order = False
    """Whether the rows stay in the order of the first input."""
    only_filters = False
    """Whether the operator leaves out some rows, as a ``Filter`` does, and changes nothing else."""
    has_pairs = False
    """Whether the operator begins a plan with the pairs of a namespace."""
    may_stop = False
    """Whether a later operator may need only the first rows."""
    most: int | None = None
    """The number of rows after which a LIMIT needs no more. Later rows must cause neither errors nor notices."""

    spilled = 0
    """The bytes that the operator has written to temporary files."""

    def __init__(self, context: Context, inputs: Sequence[Operator], reads: Iterable[Slot] = ()) -> None:
        self.context = context
        self.work = context.work
        self.memory = context.memory.part()
        self.inputs = inputs
        self.reads = frozenset(reads)
        self.wanted: frozenset[Slot] = frozenset()
        """The slots that later operators read. A batch may lack all others."""
        self.size: float = inputs[0].size if inputs else 1
        """The estimated number of rows."""
        self.depends: frozenset[int] = frozenset[int]().union(*[one.depends for one in inputs])
        """The ``id`` of each ``Given`` operator below this one. Without any, each run has the same rows."""
        self.depth: int = 1 + max([one.depth for one in inputs], default=0)
        if self.depth > DEPTH_MAX:
            hint = "use fewer joins and subqueries, or store an intermediate result with INSERT … SELECT"
            raise errors.error(errors.TOO_COMPLEX, "the query is too complex", hint=hint)
        self.has_effects: bool = any(one.has_effects for one in inputs)
        """Whether this operator or one before it calls functions with effects."""
        self.pace: Pace | None = None
        self.paces: frozenset[Pace] = frozenset[Pace]().union(*[one.paces for one in inputs])
        """The paces of this operator and those before it, as far as they still run when it has its first row."""
        self.slow = Counter[str]()
        """For columnar batches: how often code for single rows has run, by the reason."""
        self._returned = 0
        self._time_s: float | None = None

    def need(self, wanted: frozenset[Slot]) -> None:
        """Say which slots later operators read. Call this for the last operator, before the plan runs."""
        self.wanted = wanted
        for one in self.inputs:
            one.need(wanted | self.reads)

    def note_effects(self) -> None:
        """Say that this operator calls functions with effects. It must then read its rows from ``paced``."""
        self.inputs[0].slow_down()
        self.has_effects = True
        self.pace = Pace()
        self.paces |= {self.pace}

    def slow_down(self) -> None:
        """Let no effect happen for a row before a later operator asks for it."""
        for pace in self.paces:
            pace.is_single = True

    def paced(self) -> Batches:
        """Return the batches of the first input."""
        stream = self.inputs[0].batches()
        return self._singly(stream) if self.pace is not None and self.pace.is_single else stream

    async def _singly(self, stream: Batches) -> Batches:
        async for batch in stream:
            for at in range(batch.size):
                await self.work.turn()
                yield batch.part(at, at + 1)

    @abstractmethod
    def run(self) -> Batches:
        """Yield the rows. No batch is empty."""

    def batches(self) -> Batches:
        return self._measured() if self.context.explains and self.name else self.run()

    async def _measured(self) -> Batches:
        stream = self.run()
        while True:
            start = time.perf_counter()
            batch = await anext(stream, None)
            self._time_s = (self._time_s or 0.0) + time.perf_counter() - start
            if batch is None:
                return
            self._returned += batch.size
            yield batch

    def stream(self) -> list[Operator]:
        """Return the operators up to this one through which the rows pass in the same order."""
        out = [self]
        while out[-1].keeps_order:
            out.append(out[-1].inputs[0])
        return out[::-1]

    def shown_inputs(self) -> Sequence[Operator]:
        return self.inputs

    def _stages(self, level: int, seen: set[Operator]) -> Iterator[tuple[Stage, float]]:
        """Yield the stages up to this operator, each with its own time."""
        before = 0.0
        for at, one in enumerate(self.shown_inputs()):
            if one not in seen:
                seen.add(one)
                for stage, own in one._stages(level + bool(at), seen):
                    before += own
                    yield stage, own
        if self.name:
            spilled = self.spilled and f"temporary file: {-(-self.spilled // 1024):,} kB"
            detail = "; ".join(filter(None, [self.detail, self._slowness(), spilled or ""]))
            stage = OperatorStage(
                "  " * level + self.name, detail, rows=self._returned, time_s=self._time_s, operator=self
            )
            yield stage, max(0.0, (self._time_s or 0.0) - before)

    def _slowness(self) -> str:
        """Say what was computed without vectors, here and in the operators before that have no name."""
        slow, last = +self.slow, self
        while last.inputs and not (last := last.inputs[0]).name:
            slow += last.slow
        shown = ", ".join([f"{count:,} for {reason}" for reason, count in slow.most_common()])
        return f"one by one: {shown}" if shown and not self.context.hides_pairs else ""

    def stages(self) -> list[Stage]:
        """Return the plan for EXPLAIN. The second input of an operator stands before it, indented."""
        out, total = [], 0.0
        for stage, own in self._stages(0, set()):
            total += own
            stage.time_s = None if stage.time_s is None else total
            out.append(stage)
        for stage in out[:-1] if self.context.hides_counts else ():
            stage.rows = stage.time_s = None
        return out

    def spill(self) -> Spill:
        """Return a temporary file for batches. Use it in a ``with`` block."""
        from kvql_server.sql.operators.spilling import Spill

        return Spill(self)

    def twin(self, memory: Memory, *also: Slot) -> Self:
        """Return an operator that does the same for a part of the rows, and passes further slots on."""
        made = copy(self)
        made.memory, made.wanted = memory, self.wanted.union(also)
        return made

    async def buffered(
        self, stream: Batches, slots: Collection[Slot], keys: Sequence[Slot], enough: float = math.inf
    ) -> tuple[bool, list[Batch]]:
        """Read batches until their rows no longer fit into memory, or are ``enough``. Return whether they fit, and the
        batches. ``keys`` are the slots that will be sorted or hashed."""
        memory, batches, size, counted = self.memory.part(spills=True), list[Batch](), 0, 0
        unread: int | None = None
        try:
            async for batch in stream:
                batches.append(batch)
                size += batch.size
                memory.take(batch.whole_weight(slots) + batch.size * batch.key_bytes(len(keys)))
                if size >= enough:
                    break
                if batch.is_columnar and unread is None:
                    unread = await columnar().spilling.unread_bytes(batch, keys, memory.room() // (2 * size), self.work)
                if unread:
                    memory.take(unread * (size - counted))
                    counted = size
        except Overflow:
            memory.free()
            return False, batches
        memory.free()
        return True, batches

    def forget(self) -> None:
        """Drop what this operator and those before it have computed, because they will begin again."""
        self._returned = 0
        self.slow.clear()
        for one in self.shown_inputs():
            one.forget()

    async def again(self, source: Operator, skipped: Mapping[Any, int]) -> Batches:
        """Read an input from its start once more. ``skipped`` has the counts for notices from before the first time."""
        counts = self.context.builder.skipped
        seen, counts.types = counts.types, defaultdict(int, skipped)
        source.forget()
        async for batch in source.batches():
            yield batch
        for kind, count in seen.items():  # a query of WITH may not have run again
            counts.types[kind] = max(count, counts.types[kind])

    async def gathered(self, stream: Batches, slots: Iterable[Slot] | None) -> Batch:
        """Return all rows as one batch of lists, and count their memory. Without ``slots``, it has the columns that
        this or a later operator reads."""
        columns: dict[Slot, Any] = {slot: [] for slot in slots or ()}
        size = 0
        async for whole in stream:
            if slots is None and not size:
                columns = {slot: [] for slot in whole.columns if slot in self.wanted or slot in self.reads}
            async for batch in whole.listed(columns, self.work):
                self.memory.take(batch.weight(columns))
                for slot, column in columns.items():
                    column += batch[slot]
                size += batch.size
        return Batch(columns, size)
