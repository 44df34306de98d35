"""Decide which reads may be slightly stale, because their namespaces have the option ``max_read_lag``.

When several servers share a store, a read normally begins with a *confirmation*: the server asks MongoDB whether it
has seen every commit. That costs several times as much as the read itself. A read may reuse an earlier confirmation if
all of these are true:

- It runs outside a transaction, and uses only namespaces that have the option. The smallest lag counts.
- The confirmation began no longer ago than that lag.
- Its connection has made such a read before, and the server has all the writes that the client has told it about.

Only the requests that this module recognises can lag. Views, system tables and anything new are exact.

The lag is measured with a monotonic clock, so it doesn't depend on synchronized clocks, and a server that is cut off
from MongoDB stops answering once it has passed. Reads inside a client method that may write are exact. Dropping the
namespace or lowering the option can also take one lag to reach other servers. A client that spreads its connections
over several servers without passing on its revisions can miss its own write, or read an older value than before.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import closing
from typing import Final

from kvql.errors import Error
from kvql.protocol.fast_path_fields import ENVELOPE, SETTINGS, Handled
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Catalog
from kvql_server.engines.peers import PeerEngine
from kvql_server.request.context import Call
from kvql_server.request.running_request import Freshness
from kvql_server.request.session_state import Lane
from kvql_server.sql.costing import expressions_of
from kvql_server.sql.expressions.decoding import nodes_with
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.trees import CASTS
from kvql_server.sql.planning.table_opening import reads_catalog
from kvql_server.transaction import Transaction

_READS: Final = Handled(
    Request=f"{ENVELOPE} {SETTINGS} exact_values queries get has list select",
    SelectCommand="namespace from_session projections where distinct group_by group_all having order_by limit offset "
    "alias joins sources distinct_on named column_names grouping_sets qualify limit_expression offset_expression "
    "with_ties",
)
_SOURCE: Final = pb.Source
_STORED: Final = frozenset({_SOURCE.NAMESPACE, _SOURCE.MEMBERS})
_DERIVED: Final = frozenset(
    {
        _SOURCE.QUERY, _SOURCE.LATERAL, _SOURCE.NAMED, _SOURCE.FUNCTION, _SOURCE.VALUES, _SOURCE.INNER, _SOURCE.LEFT,
        _SOURCE.RIGHT, _SOURCE.FULL, _SOURCE.UNION, _SOURCE.INTERSECT, _SOURCE.EXCEPT, _SOURCE.SUMMARY, _SOURCE.SAMPLE,
    }
)  # fmt: skip
"""The sources that read no namespace themselves."""


def namespaces_of(request: pb.Request, lane: Lane) -> Collection[str]:
    """Return the namespaces that a plain read uses. Return none for a request that must always be exact.

    A request without a command stands for Redis commands, which read the current namespace.
    """
    if not _READS.covers(request):
        return ()
    current = request.namespace or lane.namespace
    if not request.HasField("select"):
        return (request.list.namespace or current,)
    names = set[str]()
    for query in (request.select, *request.queries):
        if not _READS.covers(query) or _looks_elsewhere(query):
            return ()
        if query.namespace or query.from_session:
            names.add(query.namespace or current)
        names.update([join.namespace for join in query.joins])
        for source in query.sources:
            if source.kind in _STORED:
                names.add(source.name or current)
            elif source.kind not in _DERIVED:
                return ()
    return names


def _looks_elsewhere(query: pb.SelectCommand) -> bool:
    """Return whether a query calls a function that can see more than its arguments, such as ``pg_table_size``."""
    for expression in expressions_of(query):
        for node in nodes_with(expression, (pb.OP_CALL, *CASTS)) if expression.names else ():
            function = functions.find(node.name)
            if reads_catalog(node) or (function is not None and function.takes_call):
                return True
    return False


def allowed_s(catalog: Catalog, lane: Lane, namespaces: Collection[str]) -> float:
    """Return the seconds by which a read of these namespaces may lag, or 0 if it must be exact."""
    # with a search path or temporary tables, a name may have come to mean another table
    if not namespaces or lane.transaction is not None or lane.path.is_active:
        return 0.0
    return min([catalog.read_lags.get(name, 0.0) for name in namespaces])


def is_fresh(engine: PeerEngine, freshness: Freshness | None, lag_s: float) -> bool:
    """Return whether the server can answer a read with this lag on a connection without a new confirmation."""
    if freshness is None or not freshness.has_read or freshness.min_revision > engine.revision:
        return False
    return engine.confirmation_age_s < lag_s and engine.failed is None


async def confirm_unless_fresh(engine: PeerEngine, call: Call) -> None:
    """Bring the server up to date for a request outside a transaction, unless it is a read that may lag."""
    work = call.work
    catalog = call.access.catalog
    namespaces = namespaces_of(call.request, call.lane) if catalog.read_lags and work.freshness else ()
    if not allowed_s(catalog, call.lane, namespaces):
        await engine.current(work.arrived_s)
        return
    assert work.freshness is not None
    # The privileges come first, because the check may have to wait for MongoDB, and the option may change meanwhile.
    may_lag = work.freshness.has_read and await _may_read(call, namespaces)
    if not (may_lag and is_fresh(engine, work.freshness, allowed_s(catalog, call.lane, namespaces))):
        await engine.current(work.arrived_s)
        work.freshness.has_read = True


async def _may_read(call: Call, namespaces: Collection[str]) -> bool:
    """Return whether the user may read these namespaces. A refusal is always exact, so GRANT takes effect at once."""
    with closing(Transaction(call.engine, call.principal.name, tracked=False, read_only=True)) as transaction:
        try:
            for name in namespaces:
                if await call.access.find(transaction, call.principal, name) is None:
                    return False
        except Error:
            return False
    return True
