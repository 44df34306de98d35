"""Decode and check PUT, UPDATE and UPSERT.

A *run* is one or more of these statements that a client sends in one message. ``read`` decodes the run, ``granted``
checks whether the user may write, ``compute`` computes the values of expressions, and ``check`` checks keys and
values.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.language.names import CLOCKS, exact, short
from kvql.protocol.codec import JSON, decode_values, in_parts
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, literal
from kvql_server.catalog.auth import WRITE
from kvql_server.catalog.records import Namespace
from kvql_server.model import validation
from kvql_server.request.context import Call
from kvql_server.sql.costing import count_steps, uses
from kvql_server.statements.keys import AT_ONCE_MAX, PUTS_AT_ONCE_MAX, exists, many
from kvql_server.statements.write.pair_validation import Admission
from kvql_server.transaction import Transaction

DEFAULT_TTL: Final = "default_ttl"
"""The name of the namespace option for pairs that are written without a time to live. Its value is their time to live
in milliseconds."""

PUT, UPDATE, UPSERT = pb.WRITE_MODE_PUT, pb.WRITE_MODE_UPDATE, pb.WRITE_MODE_UPSERT
BOOLEAN_WORDS: Final = {
    spelling: meaning
    for word, meaning in {"true": True, "false": False, "yes": True, "no": False, "on": True, "off": False}.items()
    for spelling in (word, word.upper(), word.title())
}
"""The strings that are probably meant as booleans if they replace one."""
COUNTED_AS: Final[dict[int, str]] = {PUT: "inserted", UPDATE: "updated", UPSERT: "upserted"}
"""For each mode, the field of ``TableChanges`` that counts its pairs."""


@dataclass(slots=True)
class Run:
    """A run: the PUT, UPDATE or UPSERT statements that a client has sent in one message. ``sizes`` has the number of
    pairs that each statement writes. It is None if each statement writes one pair."""

    mode: int
    keys: Sequence[str]
    values: Any
    """A list, or ``ObjectColumns`` for one PUT whose values have arrived in that form."""
    sizes: list[int] | None
    ttl_ms: int
    stop: bool
    reads_old: bool = False
    """Whether a new value may depend on the old one, as in ``UPDATE visits (value + 1)``."""
    not_computed: dict[int, Error] = field(default_factory=dict)
    """The errors of statements whose values cannot be computed, by the index of the statement."""
    kept: frozenset[str] = frozenset()
    """The declared fields that a Redis command has taken from a stored row."""
    facts: Sequence[str] = ()
    """The facts of each pair, unless all are simply set. Only a run of one statement has them."""
    are_computed: Sequence[bool] = ()
    """Whether each value has arrived as an expression. It is empty if none has."""
    kept_expiry: dict[int, int | None] | None = None
    """The expiry of each pair that UPSERT computes from its old value, by the index of the pair."""

    @property
    def count(self) -> int:
        return len(self.keys) if self.sizes is None else len(self.sizes)

    @property
    def at_once(self) -> int:
        """The number of statements that are committed before other requests run."""
        return PUTS_AT_ONCE_MAX if self.mode == PUT else AT_ONCE_MAX

    def size(self, index: int) -> int:
        return 1 if self.sizes is None else self.sizes[index]

    def bounds(self) -> Iterator[tuple[int, int]]:
        """Yield for each statement in the message the index of its first pair, and the index after its last pair."""
        if self.sizes is None:
            yield from zip(range(len(self.keys)), range(1, len(self.keys) + 1), strict=True)
            return
        start = 0
        for size in self.sizes:
            yield start, start + size
            start += size

    def fail(self, index: int, error: Error, at: int, steps: int) -> None:
        """Record the error that the value of a pair cannot be computed. ``index`` is the index of the statement, and
        ``at`` that of the pair. The error names the wrong step (operator, constant or name) by its number; ``steps``
        steps come before this pair."""
        if error.part == pb.PART_STEP:
            error.item += steps
        else:
            error.item, error.part = error.item or at + 1, error.part or pb.PART_VALUE
        self.not_computed.setdefault(index, error)

    def parts(self, most: int, first: int = 0) -> Iterator[Run]:
        """Split the statements of one message, beginning with the one at index ``first``, into groups of at most
        ``most`` statements, so that other requests can run in between."""
        start = first if self.sizes is None else sum(self.sizes[:first])
        for at in range(first, self.count, most):
            sizes = None if self.sizes is None else self.sizes[at : at + most]
            stop = start + (most if sizes is None else sum(sizes))
            yield self._with(start, stop, sizes)
            start = stop

    def only(self, start: int, end: int) -> Run:
        """Return a run with only one of the statements. The pairs of this statement begin at index ``start`` and end
        before index ``end``. The new run has its own copy of their values."""
        return self._with(start, end, [end - start])

    def _with(self, start: int, end: int, sizes: list[int] | None) -> Run:
        """Return a run with some of the pairs, and with all clauses."""
        return replace(
            self,
            keys=self.keys[start:end],
            values=self.values[start:end],
            sizes=sizes,
            not_computed={},
            are_computed=self.are_computed[start:end],
        )


async def read(call: Call) -> Run:
    """Decode the PUT, UPDATE or UPSERT statements in the request. Raise 22023 if the request contradicts itself."""
    command = call.request.write
    objects = None
    if command.values.member_names:
        from kvql_server.statements.write.inserts import bulk_encoder

        if command.values.types.strip(bytes([JSON])) or command.values.expressions:
            raise errors.error(errors.INVALID, "with member columns, all values must be JSON")
        objects = await bulk_encoder.validated(
            call, await bulk_encoder.received(call, command.values, len(command.values.types))
        )
    return await many(call, len(command.keys), _read, call, objects)


def _read(call: Call, objects: Sequence[Json] | None) -> Run:
    command = call.request.write
    mode = command.mode
    keys = in_parts(command.keys)
    if objects is None:
        values: Any = decode_values(command.values, expressions=True, intervals=False, trusted=call.trusts_json)
    else:
        values = objects if mode == PUT and not is_run(command) else list(objects)
    if mode not in (PUT, UPDATE, UPSERT):
        raise errors.error(errors.INVALID, f"unknown write mode {mode}")
    if len(keys) != len(values):
        raise errors.error(
            errors.INVALID, f"the number of keys ({len(keys)}) does not match the number of values ({len(values)})"
        )
    if not keys:
        raise errors.error(errors.INVALID, "at least one key is required")
    sizes = None if command.each else list(command.statement_sizes) or [len(keys)]
    if sizes is not None and (sum(sizes) != len(keys) or 0 in sizes):
        raise errors.error(errors.INVALID, "statement_sizes must be positive and add up to the number of keys")
    if command.ttl_ms:
        validation.check_ttl(command.ttl_ms)
        if mode == UPDATE:
            raise errors.error(
                errors.INVALID, "UPDATE does not accept a TTL", hint="use EXPIRE to set a TTL, or PERSIST to remove one"
            )
    stop = call.request.on_error == pb.ON_ERROR_STOP
    are_computed = [type(value) is pb.Expression for value in values] if command.values.expressions else ()
    return Run(mode, keys, values, sizes, command.ttl_ms, stop, reads_old(command), are_computed=are_computed)


# ── reading old values ────────────────────────────────────────────────────────────────────────────────────────────


def is_run(command: pb.WriteCommand) -> bool:
    """Return whether a write command contains more than one statement."""
    return len(command.keys) > 1 if command.each else len(command.statement_sizes) > 1


def names_columns(expression: pb.Expression) -> bool:
    return uses(expression, (pb.OP_COLUMN,))


def reads_old(command: pb.WriteCommand) -> bool:
    """Return whether the command must read the old values of its pairs, as in ``UPDATE visits (value + 1)``."""
    return command.mode != PUT and any(map(names_columns, command.values.expressions))


def keeps_expiry(call: Call, command: pb.WriteCommand, value: Any) -> bool:
    """Return whether an UPSERT changes an existing pair instead of replacing it, as an increment without TTL does."""
    if command.mode != UPSERT or command.ttl_ms or type(value) is not pb.Expression:
        return False
    from kvql_server.sql.expressions.decoding import nodes_with

    names = [node.parts[0].lower() for node in nodes_with(value, (pb.OP_COLUMN,))]
    reads_value = any(name != "key" and name not in CLOCKS for name in names)
    return reads_value and call.dialect.writes_only_what_is_named


def type_change_error(call: Call, run: Run, at: int, old: Any) -> Error | None:
    """Return an error if UPDATE would replace the value ``old`` with a string that is evidently a mistake.

    ``at`` is the index of the pair. An expression, such as a string with a cast, is never such a mistake.
    """
    new = run.values[at]
    if type(new) is not str or type(old) is str or (run.are_computed and run.are_computed[at]):
        return None
    from kvql_server.statements.write import type_changes

    return type_changes.constant_error(call, run.keys[at], old, new) if call.request.HasField("write") else None


# ── rules ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def check(
    transaction: Transaction, call: Call, run: Run, namespace: str, record: Namespace, olds: Sequence[Any] = ()
) -> dict[int, Error]:
    """Check statements against the rules of their namespace and the keys that the user may write, without reading any
    pairs. Return the errors by the index of their statement. Call ``granted`` first. ``olds`` has the present value
    for each key, if a CHECK may need it."""
    admission, failures = Admission(transaction, call, namespace, record), run.not_computed.copy()
    has_twice = run.mode == PUT and run.sizes is not None and not _are_different(run.keys)
    if type(run.values) is not list and admission.fields and admission.reach is None and not has_twice:
        from kvql_server.statements.write.inserts.bulk_encoder import EncodedRows, Encoder

        if type(encoded := Encoder(admission, transaction.time).of_objects(run.values, run.keys)) is EncodedRows:
            run.values = encoded.values
            return failures
    if failures or has_twice or not admission.takes_all(run.keys, run.values, run.mode != UPDATE):
        _admit(run, admission, transaction.time, failures, olds)
    return failures


def invalid_everywhere(run: Run) -> dict[int, Error]:
    """Return the errors of statements that no namespace accepts. They reveal nothing about the rules of a namespace to
    a user who may not write to it."""
    _admit(run, Admission.anywhere(), 0, failures := run.not_computed.copy())
    return failures


def _admit(run: Run, admission: Admission, now: int, failures: dict[int, Error], olds: Sequence[Any] = ()) -> None:
    """Replace the values by those to store, and add the first error of each statement to ``failures``."""
    run.values = run.values if type(run.values) is list else list(run.values)
    for index, (start, end) in enumerate(run.bounds()):
        seen: set[str] = set()
        for item, at in enumerate(range(start, end) if index not in failures else (), 1):
            key = run.keys[at]
            old = olds[at] if olds else None
            try:
                run.values[at] = admission.pair(key, run.values[at], now, run.mode != UPDATE, item, run.kept, old)
                if run.mode == PUT and key in seen:
                    raise exists(key, item)
            except Error as e:
                e.item, e.part = e.item or item, e.part or pb.PART_VALUE
                failures[index] = e
                break
            seen.add(key)


def _are_different(keys: Sequence[str]) -> bool:
    seen: set[str] = set()
    for at in range(0, len(keys), AT_ONCE_MAX):  # in parts, so that other threads can run in between
        seen.update(keys[at : at + AT_ONCE_MAX])
    return len(seen) == len(keys)


async def compute(call: Call, run: Run, now: int) -> None:
    """Replace the expressions in PUT, UPDATE or UPSERT statements by their values. Expressions that need the old pair
    are left for the module ``read_modify_write``. Call this before the snapshot is taken, because it may let other
    requests run."""
    if not call.request.write.values.expressions or pb.Expression not in set(map(type, run.values)):
        return
    from kvql_server.request.memory import Unwritten

    with Unwritten(call.lane.account) as unwritten:
        await _compute_each(call, run, now, unwritten.add)


async def _compute_each(call: Call, run: Run, now: int, counted: Callable[[Any], Any]) -> None:
    for index, (start, end) in enumerate(run.bounds()):
        steps = 0
        for at in range(start, end):
            value = run.values[at]
            if type(value) is not pb.Expression:
                continue
            run.values[at] = None
            # leave expressions that need the old pair to the module ``read_modify_write``
            if run.mode == PUT or not names_columns(value):
                await call.work.turn()
                try:
                    from kvql_server.sql.expressions import Scope
                    from kvql_server.statements.write.put_values import value_of

                    new, _, _ = await value_of(call, now, value, Scope())
                    run.values[at] = counted(new)
                except Error as e:
                    if e.sqlstate == errors.UNKNOWN_COLUMN:
                        e.hint = _no_pair(value)
                    run.fail(index, e, at - start, steps)
            steps += count_steps(value)


def _no_pair(expression: pb.Expression) -> str:
    """Return a hint for a PUT whose value contains a column name. PUT creates pairs, so there is no old pair to read
    the column from."""
    from kvql_server.sql.expressions.decoding import nodes_with

    name = next(nodes_with(expression, (pb.OP_COLUMN,))).parts[0]
    if name.lower() == "value":
        return "PUT cannot read the old value; to increment a counter, use UPSERT visits (coalesce(value, 0) + 1)"
    return f"strings must be in single quotes: {literal(short(exact(name)))}"


# ── the namespace ─────────────────────────────────────────────────────────────────────────────────────────────────


async def access(transaction: Transaction, call: Call, run: Run, namespace: str) -> tuple[Namespace, bool]:
    """Return the namespace to write to, and whether the write creates it. UPDATE never creates one. Raise an error if
    the user may not write to the namespace. If the statement is also invalid, raise the error for the invalid statement
    instead."""
    try:
        return await granted(transaction, call, run, namespace)
    except Error:
        await compute(call, run, transaction.time)
        failures = await many(call, len(run.keys), invalid_everywhere, run)
        if 0 in failures:
            raise failures[0] from None
        raise


async def granted(transaction: Transaction, call: Call, run: Run, namespace: str) -> tuple[Namespace, bool]:
    """Return the namespace to write to, and whether the write creates it. If the user may not write to it, raise the
    error for the missing right, even if the statement is also invalid."""
    if run.mode == UPDATE:
        return await call.access.existing(transaction, call.principal, namespace, WRITE), False
    record, new = await call.access.writable(
        transaction, call.principal, namespace, must_exist=call.request.needs_namespace
    )
    if new:
        await call.note_new_namespace(transaction, namespace)
    run.ttl_ms = run.ttl_ms or record.options.get(DEFAULT_TTL, 0)
    return record, new
