"""Keep the functions and plans of statements that are repeated, within a limit of memory for each user."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass
from hashlib import blake2b
from struct import Struct
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from kvql.errors import Error
from kvql.protocol import holes
from kvql.protocol.commands import COMMANDS
from kvql.protocol.handled import ENVELOPE
from kvql.result import Result
from kvql.support.stepping import Suspended, step
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql_server.catalog.auth import Principal
from kvql_server.engines import base
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.errors import Unusual
from kvql_server.request.context import Call
from kvql_server.request.lane import Lane
from kvql_server.request.work import Work
from kvql_server.sql.context import sql_context
from kvql_server.transaction import Transaction
from kvql_server.transaction.direct import Opened, Reader, Relied, TooMany, state_of
from kvql_server.transaction.reading import Reading

if TYPE_CHECKING:
    from kvql_server.sql.expressions import Builder
    from kvql_server.statements.prepared.cached_plan import CachedPlan

AFTER = 3
"""The execution at which a statement is prepared. This takes about as long as to plan it three times. A query keeps
its operators from the execution before, which costs little."""
_AFTER_MAX: Final = 4_096
_VARIANTS_MAX: Final = 6
"""The number of functions for one statement. They differ in the types of their parameters."""
_PLANS_MAX: Final = 4
_PLAN_PAUSE_MAX: Final = 64
_CREDIT_MAX, _WASTE = 64, 8
PAIRS_MAX: Final = 1_024
"""The number of pairs that a function may read in the user's own process. For more, columns are faster."""
_WORK_MAX: Final = 30_000
"""On a server: the product of pairs and operators that a function may handle. This takes one or two milliseconds."""
_OWN_RECORDS_MAX: Final = 1_024
SLOW_S: Final = 0.005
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
    epoch: object = None
    """The ``epoch`` of the last reader for which ``relied`` was checked."""

    def unchecked(self, io: Reader) -> str:
        """Return ``table`` if the writes that the function has just made must be checked."""
        try:
            return "" if not self.table or (self.passes is not None and self.passes(io)) else self.table
        except (Unusual, base.EngineError):
            return self.table


class Plans:
    """The kept plans of one query, and when to make another. A plan that runs is not in ``idle``."""

    __slots__ = ("_digests", "_pause", "_wait", "changing", "idle")

    def __init__(self) -> None:
        self.idle: list[CachedPlan] = []
        """The last one used comes first."""
        self.changing: set[int] = set()
        """The holes that have had different values."""
        self._digests = b""
        self._wait = AFTER - 1
        self._pause = 0

    @property
    def size(self) -> int:
        return len(self._digests) + 64 * len(self.changing) + sum([plan.size for plan in self.idle])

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
        self._wait = self._pause = min(2 * self._pause or 1, _PLAN_PAUSE_MAX)
        return True

    def used(self) -> None:
        self._wait = self._pause = self._pause // 2

    def add(self, plan: CachedPlan) -> None:
        self.idle = [plan, *self.idle[: _PLANS_MAX - 1]]


class Statement:
    """The functions of one statement, and when to prepare another."""

    __slots__ = ("_credit", "_pause", "_wait", "counts", "last", "line", "may_have_intervals", "plans", "variants")

    def __init__(self) -> None:
        self.variants: list[Prepared] = []
        self.plans = Plans()
        self.last: Prepared | None = None
        """The function that has returned the last result."""
        self.line = ""
        """The ``line`` of that function."""
        self._wait = self._pause = AFTER
        self._credit = 0
        self.counts = False
        """Whether an execution inside BEGIN … COMMIT has changed a counter."""
        self.may_have_intervals = False

    @property
    def size(self) -> int:
        """The estimated memory in bytes."""
        return self.plans.size + sum([BYTES_MAX + 30 * len(one.source) for one in self.variants])

    def run(self, io: Reader, values: Sequence[Any]) -> Result | None:
        """Return the result, or None if the executor must carry the statement out. Then look at ``is_due``."""
        try:
            for prepared in self.variants:
                if prepared.epoch is not io.epoch:
                    if not (io.sees(prepared.related, io.look_up) and io.enter(prepared.relied, prepared.opened)):
                        if not io.is_block:  # a transaction may just be too old, or have changed the catalog itself
                            self.variants, self._wait, self._pause = [], AFTER, AFTER
                        break
                    prepared.epoch = io.epoch
                io.left = prepared.pairs_max
                if io.taken or io.counters:
                    io.taken, io.counters = {}, []
                result = prepared.function(io, *values)
                if result is not None:
                    self.last = prepared
                    self.line = prepared.line
                    if self._credit < _CREDIT_MAX:
                        self._credit += 1
                    return result
        except TooMany:
            self.wasted()
            return None
        except (Unusual, Error, base.EngineError):
            return None
        self.missed()
        return None

    def missed(self) -> None:
        """Count an execution for which there is no function."""
        self._wait -= 1

    def postpone(self) -> None:
        """Do not plan in vain, because the last execution has read too many pairs for a function."""
        self._wait = max(self._wait, AFTER + 1)

    def wasted(self) -> None:
        """Drop the functions for some time if they often do much work in vain."""
        self._credit -= _WASTE
        if self._credit < 0:
            self.variants, self._credit = [], 0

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
        growth = 8 if self.plans.idle and not self.variants else 2  # with a plan, there is less to gain
        self._wait = self._pause = min(growth * self._pause, _AFTER_MAX)
        for ties in (False, True):  # GROUP BY n % 10 is valid only beside the same constant
            try:
                made = _prepared(call, changing, ties, is_shared, is_lenient)
            except (Unusual, Suspended, base.EngineError):
                return False
            except Error:
                continue
            self.line = made.line
            self.may_have_intervals |= made.may_have_intervals
            self.variants = [made, *self.variants[: _VARIANTS_MAX - 1]]
            return True
        return False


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
    """Return the number of pairs that a function may read. Each passes through the expressions of its own table."""
    cost = 20 + sum([builder.steps + builder.extra for builder in builders]) // max(1, tables)
    return _WORK_MAX // cost if is_shared else PAIRS_MAX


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
    with closing(Transaction(call.engine, call.principal.name)) as transaction:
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
            from kvql_server.sql.history import texts

            transaction.writes.record(texts.recorded(given))
        code = Code(call, transaction.time, changing, ties=ties)
        kind = ByKeys
        if code.steps or not hasattr(ByKeys, command):
            from kvql_server.statements.prepared.codegen_sql import Statements

            kind = Statements
        need(hasattr(kind, command))
        statements = kind(code, transaction, _WORK_MAX // 20 if is_shared else PAIRS_MAX, is_lenient=is_lenient)
        rows, number, completed = getattr(statements, command)(getattr(request, command))
        if transaction.names.with_collections and code.columns:
            from kvql_server.statements.summaries import without_heads

            rows = f"{code.bind(without_heads)}({rows})"
        function, source = code.function(rows, number, completed)
        constants = sql_context(call).constants
        builders = () if constants is None else constants.builders
        relied, passes = reading.relied(), None
        if statements.table and statements.is_table:
            from kvql_server.statements.constraints.screen import Screen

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
        )


class PlanCache:
    """The prepared statements of all users. Each is found by its request without the values of the holes."""

    def __init__(self) -> None:
        self._shares: dict[str, dict[tuple[bytes, Principal], Statement]] = {}

    @property
    def size(self) -> int:
        """The estimated memory in bytes."""
        return sum([one.size for share in self._shares.values() for one in share.values()])

    def statement(self, principal: Principal, shape: bytes) -> Statement:
        share = self._shares.get(principal.name)
        if share is None:
            if len(self._shares) >= _USERS_MAX:
                del self._shares[next(iter(self._shares))]
            share = self._shares[principal.name] = {}
        key = shape, replace(principal, login="") if principal.login else principal
        statement = share[key] = share.pop(key) if key in share else Statement()
        if len(share) > _STATEMENTS_MAX:
            del share[next(iter(share))]
        return statement

    def trim(self, user: str) -> None:
        """Forget the statements that were not used for the longest time, if they take too much memory."""
        share = self._shares.get(user, {})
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


def shape_of(request: pb.Request, namespace: str) -> tuple[bytes, list[Any]]:
    """Return the digest by which a request finds its functions, and the values of its holes."""
    values = holes.taken(shape := essence(request, namespace))
    return blake2b(shape.SerializeToString(), digest_size=16).digest(), values
