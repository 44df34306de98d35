"""The plan cache: store the prepared functions and cached plans of statements, within a memory limit for each user.

A statement is found by its *fingerprint*, a digest of its request without the keys, constants and limits. So these
requests share one entry, and differ only in the values that are passed to its function:

    SELECT name FROM users WHERE id = 7
    SELECT name FROM users WHERE id = ?

Each entry (``Statement``) also counts its executions, and asks ``policy`` when to prepare or abandon a function.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, closing
from copy import copy
from dataclasses import dataclass
from hashlib import blake2b
from struct import Struct
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from kvql.errors import Error
from kvql.protocol import parameter_slots
from kvql.protocol.commands import COMMANDS
from kvql.protocol.fast_path_fields import ENVELOPE
from kvql.result import Result
from kvql.support.stepping import Suspended, step
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql_server.catalog.auth import Principal
from kvql_server.engines import base
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.errors import Unusual
from kvql_server.request.context import Call
from kvql_server.request.running_request import Work
from kvql_server.request.session_state import Lane
from kvql_server.sql.context import sql_context
from kvql_server.statements.prepared import policy
from kvql_server.system.policy import Policy, PolicyStamp
from kvql_server.transaction import Transaction
from kvql_server.transaction.fast_path_reads import Opened, Reader, Relied, TooMany, state_of
from kvql_server.transaction.reading import Reading

if TYPE_CHECKING:
    from kvql_server.sql.expressions import Builder
    from kvql_server.statements.prepared.cached_plan import CachedPlan

_VARIANTS_MAX: Final = 6
"""The number of functions for one statement. They differ in the types of their parameters."""
_PLANS_MAX: Final = 4
_OWN_RECORDS_MAX: Final = 1_024
BYTES_MAX: Final = 8_192
"""The size of the largest request that becomes a function."""
PLAN_BYTES_MAX: Final = 65_536
"""The same for a query that keeps its operators."""
_STATEMENTS_MAX: Final = 512
SHARE_BYTES: Final = 16 * 1024 * 1024
"""The estimated memory for the functions and plans of one user, so that nobody can push out those of others."""
TOTAL_BYTES: Final = 4 * SHARE_BYTES
_USERS_MAX: Final = 256
_DIGEST: Final = Struct("q").pack
_DIGEST_BYTES: Final = 8
_ENVELOPE: Final[list[Any]] = ENVELOPE.split()


@dataclass(slots=True, eq=False)
class Prepared:
    """The function of a statement, and what it relies on."""

    function: Callable[..., Result | None]
    source: str
    relied: Relied
    opened: Opened
    pairs_max: int
    columns: frozenset[str]
    may_have_intervals: bool
    table: str
    """The namespace that the statement changes, if its constraints must be checked against other rows."""
    is_table: bool
    """Whether this namespace has constraints at all."""
    passes: Callable[[Reader], bool] | None
    """Returns whether the writes of an execution need no check."""
    related: Relied
    """The definitions of other tables on which ``passes`` relies. It guards those that it uses."""
    hides_rows: bool
    """Whether the user may read only some keys of a namespace in ``opened``."""
    described: Any
    """See ``planned.description``."""
    line: str
    """The text and the facts that commits record for the statement."""
    limits_keys: bool
    """Whether the user may write only some keys of a namespace in ``opened``."""
    stamp: PolicyStamp
    """The rules' verdict, and the settings that the rules and the planner have read."""
    version: object = None
    """The policy version at which ``relied`` and ``stamp`` were last checked."""
    reader: object = None
    """The ``token`` of the reader that made this check, and so has opened the function's tables."""

    def enter(self, io: Reader, current: Policy) -> bool:
        """Return whether everything that the function relies on is unchanged. If so, get ``io`` ready for it."""
        version = current.version
        if version is not self.version and not self.stamp.holds(current):
            return False
        if self.related and not io.sees(self.related, io.look_up):
            return False
        if not io.enter(self.relied, self.opened):
            return False
        self.version = version
        self.reader = io.token
        return True

    def unchecked(self, io: Reader) -> str:
        """Return ``table`` if the writes that the function has just made must be checked."""
        try:
            return "" if not self.table or (self.passes is not None and self.passes(io)) else self.table
        except (Unusual, base.EngineError):
            return self.table

    def with_literals(self, values: Sequence[Any], changing: Sequence[int]) -> Prepared:
        """Return a copy that takes only the values at the positions ``changing``, and keeps the other ``values``."""
        made = copy(self)
        made.reader = None
        if len(changing) < len(values):
            from kvql_server.statements.prepared.codegen import with_defaults

            made.function = with_defaults(self.function, self.source, values, changing)
        return made


class Plans:
    """The cached plans of one query. A plan is taken out of ``idle`` while it runs."""

    __slots__ = ("_digests", "_pause", "_wait", "changing", "idle")

    def __init__(self) -> None:
        self.idle: list[CachedPlan] = []
        """The last one used comes first."""
        self.changing: set[int] = set()
        """The holes that have had different values."""
        self._digests = b""
        self._wait = policy.first_plan_wait(policy.AFTER, 0)
        self._pause = 0

    @property
    def size(self) -> int:
        return len(self._digests) + 64 * len(self.changing) + sum([plan.size for plan in self.idle])

    def schedule(self, function_wait: int, values: int) -> None:
        """Set the time of the first plan, for a new query with this number of values."""
        self._wait = policy.first_plan_wait(function_wait, values)
        if self._wait == 1:
            self.changing = set(range(values))

    def missed(self, values: Sequence[Any]) -> bool:
        """Count an execution that no plan has fitted. Return whether to make a plan for it."""
        before = self._digests
        self._digests = now = b"".join([_DIGEST(hash(one.text if type(one) is Json else one)) for one in values])
        changed = {at // _DIGEST_BYTES for at, (a, b) in enumerate(zip(before, now, strict=False)) if a != b}
        self._wait -= 1
        if not changed <= self.changing:
            self.changing |= changed
            if self.idle:  # one plan can take the place of them all
                self.idle, self._wait = [], 0
        if self._wait > 0:
            return False
        self._wait = self._pause = policy.plan_pause_after_miss(self._pause)
        return True

    def used(self) -> None:
        self._wait = self._pause = policy.plan_pause_after_hit(self._pause)

    def add(self, plan: CachedPlan) -> None:
        self.idle = [plan, *self.idle[: _PLANS_MAX - 1]]


class Statement:
    """An entry of the plan cache: the functions and plans of one statement, and the numbers that ``policy`` needs."""

    __slots__ = (
        "_credit",
        "_is_generic",
        "_is_hot",
        "_pause",
        "_wait",
        "counts",
        "has_run_once",
        "is_new",
        "last",
        "line",
        "may_have_intervals",
        "plans",
        "printed",
        "variants",
        "was_large",
    )

    def __init__(self, *, has_parameters: bool = False) -> None:
        self.variants: list[Prepared] = []
        self.plans = Plans()
        self.last: Prepared | None = None
        """The function that has returned the last result."""
        self.line = ""
        """The ``line`` of that function."""
        self.printed = ""
        """For a write that has taken the general path: its text for the history, which contains no values."""
        self._wait = policy.first_wait(has_parameters=has_parameters)
        """The number of executions without a function that are left until the next attempt to prepare one."""
        self._pause = policy.AFTER
        self._credit = 0
        self._is_generic = False
        """Whether the functions come from ``adopt``, and treat the statement's literals as parameters."""
        self._is_hot = False
        self.is_new = True
        """Whether no execution has been counted yet."""
        self.has_run_once = False
        """Whether the statement has parameters, and has added to its user's debt by running exactly once."""
        self.was_large = False
        """Whether the last execution read too many pairs for a function."""
        self.counts = False
        """Whether an execution inside BEGIN … COMMIT has changed a counter."""
        self.may_have_intervals = False

    @property
    def size(self) -> int:
        """The estimated memory in bytes."""
        return self.plans.size + len(self.printed) + sum([BYTES_MAX + 30 * len(one.source) for one in self.variants])

    def run(self, io: Reader, values: Sequence[Any], current: Policy, must_enter: bool = False) -> Result | None:
        """Return the result, or None if the executor must carry the statement out. Then look at ``is_due``.

        ``must_enter`` checks the function's records in the catalog even if the policy version hasn't changed."""
        try:
            for prepared in self.variants:
                if must_enter or prepared.version is not current.version or prepared.reader is not io.token:
                    if not prepared.enter(io, current):
                        if not io.is_block:  # a transaction may just be too old, or have changed the catalog itself
                            self.variants = []
                            self._wait = self._pause = policy.AFTER
                        break
                    if must_enter:
                        prepared.reader = None  # a ROLLBACK TO may undo the definitions that it has just seen
                io.left = prepared.pairs_max
                if io.taken or io.counters:
                    io.taken, io.counters = {}, []
                result = prepared.function(io, *values)
                if result is not None:
                    self.last = prepared
                    self.line = prepared.line
                    if self._credit < policy.CREDIT_MAX:  # these lines avoid calls, because every execution gets here
                        self._credit += 1
                    elif self._is_generic:
                        self._specialise()
                    return result
        except TooMany:
            self.wasted()
            return None
        except (Unusual, Error, base.EngineError):
            return None
        self.missed()
        return None

    def schedule(self, wait: int, values: int) -> None:
        """Let a new statement with this number of values get its function on execution number ``wait``."""
        self._wait = wait
        self.plans.schedule(wait, values)

    def missed(self) -> None:
        """Count an execution for which there is no function."""
        self._wait -= 1
        self.is_new = False
        self.was_large = False

    def postpone(self) -> None:
        """Delay the next attempt, because the last execution read too many pairs for a function."""
        self._wait = policy.wait_after_large_run(self._wait)
        self.was_large = True

    def wasted(self) -> None:
        """Count a run that did too much work. Abandon the functions if this happens often."""
        credit = policy.credit_after_waste(self._credit)
        self._credit = credit or 0
        if credit is None:
            self.variants = []

    def _specialise(self) -> None:
        """Drop the adopted functions of a hot statement, so that the next execution prepares its own."""
        self.variants = []
        self._wait = 0
        self._is_generic = False
        self._is_hot = True

    @property
    def is_due(self) -> bool:
        return self._wait <= 0

    @property
    def is_nearly_due(self) -> bool:
        """Whether the next execution without a function makes one."""
        return self._wait <= 1

    def prepare(self, call: Call, changing: Sequence[int], *, is_shared: bool, is_lenient: bool = False) -> bool:
        """Make a function for ``call.request`` and others that differ in the holes ``changing``. Return whether this is
        possible. ``is_shared`` says that other requests wait while it runs."""
        self._begin_attempt()
        for ties in (False, True):  # GROUP BY n % 10 is valid only beside the same constant
            try:
                made = _prepared(call, changing, ties, is_shared, is_lenient)
            except (Unusual, Suspended, base.EngineError):
                return False
            except Error:
                continue
            self._add(made)
            return True
        return False

    def adopt(self, cached: Statement, values: Sequence[Any], changing: Sequence[int]) -> bool:
        """Reuse the work that was done for ``cached``, the plan cache's entry for the same statement. Return False if
        the caller must ``prepare`` a function after all.

        The functions of ``cached`` take all the ``values`` of a request, while this statement's take only those at the
        positions ``changing``."""
        if cached.was_large:
            self._begin_attempt()
            return True
        if self.variants or self._is_hot or not cached.variants:
            return False
        self._begin_attempt()
        for prepared in reversed(cached.variants):
            self._add(prepared.with_literals(values, changing))
        self._is_generic = len(changing) < len(values)
        return True

    def _begin_attempt(self) -> None:
        has_plan = bool(self.plans.idle) and not self.variants
        self._wait = self._pause = policy.pause_after_attempt(self._pause, has_plan=has_plan)

    def _add(self, prepared: Prepared) -> None:
        self.line = prepared.line
        self.may_have_intervals |= prepared.may_have_intervals
        self.variants = [prepared, *self.variants[: _VARIANTS_MAX - 1]]


class _CatalogReading(Reading):
    """Records which keys of the catalog are read, also among its own writes."""

    asked: frozenset[str] = frozenset()

    async def get(self, namespace: str, key: str, decided: Any = None) -> base.Entry | None:
        if namespace == SYSTEM_NAMESPACE:
            self.asked |= {key}
        return await super().get(namespace, key, decided)

    def relied(self) -> Relied:
        keys = self.asked.union(self.guards.catalog_keys)
        return {key: state_of(step(self.get(SYSTEM_NAMESPACE, key))) for key in keys}


def pairs_max(builders: Iterable[Builder], tables: int, *, is_shared: bool) -> int:
    """Return the number of pairs that a function with the expressions of ``builders`` may read."""
    steps = sum([builder.steps + builder.extra for builder in builders])
    return policy.pairs_max(steps, tables, is_shared=is_shared)


def _release_builders(call: Call) -> None:
    """Break the reference cycle between the constants and their builders, which would keep the request alive."""
    if (constants := sql_context(call).constants) is not None:
        constants.builders.clear()


def _prepared(given: Call, changing: Sequence[int], ties: bool, is_shared: bool, is_lenient: bool) -> Prepared:
    from kvql_server.statements.prepared.codegen import Code, need, need_handled
    from kvql_server.statements.prepared.codegen_keys import ByKeys

    request, work = pb.Request(), Work(0)
    request.CopyFrom(given.request)
    work.forever()
    call = given.nested(
        request, principal=replace(given.principal, login=""), lane=Lane(given.lane.namespace), work=work
    )
    command = request.WhichOneof("command") or ""
    need_handled(request)
    need(request.ByteSize() <= BYTES_MAX or not is_shared)
    stamp = call.pipeline.authorize_reuse(call)
    need(stamp.is_reusable)
    call.settings = stamp.settings
    with closing(Transaction(call.engine, call.principal.name)) as transaction, ExitStack() as cleanup:
        cleanup.callback(_release_builders, call)
        reading = _CatalogReading(
            transaction.names, transaction.snapshots, transaction.writes, transaction.guards, transaction.user
        )
        transaction.reading = reading
        # a transaction may have created the namespace that it uses
        own = {} if given.lane.transaction is None else given.lane.transaction.writes.of(SYSTEM_NAMESPACE)
        need(len(own) <= _OWN_RECORDS_MAX)
        for one in own.values():
            transaction.writes.add(one, 0)
        sql_context(call).records_reads = COMMANDS[command].writes
        if sql_context(call).records_reads:
            from kvql_server.sql.history import statement_text

            transaction.writes.record(statement_text.recorded(given))
        code = Code(call, transaction.time, changing, ties=ties)
        kind = ByKeys
        if code.steps or not hasattr(ByKeys, command):
            from kvql_server.statements.prepared.codegen_sql import Statements

            kind = Statements
        need(hasattr(kind, command))
        statements = kind(code, transaction, policy.pairs_max(is_shared=is_shared), is_lenient=is_lenient)
        rows, number, completed = getattr(statements, command)(getattr(request, command))
        need(not transaction.names.secrets)
        if transaction.names.with_collections and code.columns:
            from kvql_server.statements.collection_summaries import without_heads

            rows = f"{code.bind(without_heads)}({rows})"
        function, source = code.function(rows, number, completed)
        constants = sql_context(call).constants
        builders = () if constants is None else constants.builders
        relied, passes = reading.relied(), None
        if statements.table and statements.is_table:
            from kvql_server.statements.constraints.prepared_precheck import Screen

            passes = Screen(transaction, statements.table).passes
        return Prepared(
            function,
            source,
            relied,
            [
                (name, transaction.storage(name), reach, transaction.conversion(name))
                for name, reach in transaction.names.opened.items()
            ],
            pairs_max(builders, len(transaction.names.opened), is_shared=is_shared),
            frozenset[str]().union(*[builder.columns for builder in builders]),
            bool(builders) and any(column.type in (None, Type.INTERVAL) for column in code.columns or ()),
            statements.table,
            statements.is_table,
            passes,
            {key: state for key, state in reading.relied().items() if key not in relied},
            any(reach is not None and reach.reads is not None for reach in transaction.names.opened.values()),
            code.described,
            transaction.writes.statements,
            any(reach is not None for reach in transaction.names.opened.values()),
            stamp,
        )


class _Share(dict[tuple[bytes, Principal], Statement]):
    """The statements of one user, from the least to the most recently used."""

    debt = 0
    """See ``policy.DEBT_MAX``."""


class PlanCache:
    """The statements of all users of a store."""

    def __init__(self) -> None:
        self._shares: dict[str, _Share] = {}

    @property
    def size(self) -> int:
        """The estimated memory in bytes."""
        return sum([one.size for share in self._shares.values() for one in share.values()])

    def statement(self, principal: Principal, fingerprint: bytes) -> Statement:
        """Return the entry for a fingerprint, and create it if necessary."""
        share = self._shares.get(principal.name)
        if share is None:
            if len(self._shares) >= _USERS_MAX:
                del self._shares[next(iter(self._shares))]
            share = self._shares[principal.name] = _Share()
        key = fingerprint, replace(principal, login="") if principal.login else principal
        statement = share[key] = share.pop(key) if key in share else Statement()
        if len(share) > _STATEMENTS_MAX:
            del share[next(iter(share))]
        if statement.has_run_once:
            statement.has_run_once = False
            share.debt = policy.debt_after_second_run(share.debt)
        return statement

    def expect_repeats(self, principal: Principal, statement: Statement, values: int) -> None:
        """Bring forward the preparation of a new statement that has parameters. Call this right after ``statement``,
        and call ``charge`` once the statement has had its chance to be prepared."""
        share = self._shares[principal.name]
        is_first = principal.local and len(share) == 1
        wait = policy.first_wait(has_parameters=True, debt=share.debt, is_first_of_program=is_first)
        statement.schedule(wait, values)

    def charge(self, principal: Principal, statement: Statement, *, has_failed: bool) -> None:
        """Add the first execution of a statement to its user's debt. The second execution repays it."""
        share = self._shares.get(principal.name)
        if share is not None:
            share.debt = policy.debt_after_first_run(share.debt, has_failed=has_failed)
            statement.has_run_once = True

    def trim(self, user: str) -> None:
        """Forget the statements that were not used for the longest time, if they take too much memory."""
        share = self._shares.get(user) or _Share()
        size = sum([one.size for one in share.values()])
        while size > SHARE_BYTES:
            size -= share.pop(next(iter(share))).size
        while len(self._shares) > TOTAL_BYTES // SHARE_BYTES and self.size > TOTAL_BYTES:
            del self._shares[next(iter(self._shares))]


def essence(request: pb.Request, namespace: str) -> pb.Request:
    """Return a copy of a request without the fields on which its plan cannot depend."""
    made = pb.Request()
    made.CopyFrom(request)
    for name in _ENVELOPE:
        made.ClearField(name)
    made.namespace = request.namespace or namespace
    return made


def without_values(request: pb.Request, namespace: str) -> pb.Request:
    """Return a copy of a request with only what its fingerprint covers."""
    made = essence(request, namespace)
    for place in parameter_slots.places(made):
        place.blank()
    return made


def fingerprint_of(request: pb.Request, namespace: str) -> tuple[bytes, list[Any]]:
    """Return the fingerprint of a request, and the values that it leaves out (``kvql.protocol.parameter_slots``)."""
    values = parameter_slots.taken(shape := essence(request, namespace))
    return blake2b(shape.SerializeToString(), digest_size=16).digest(), values
