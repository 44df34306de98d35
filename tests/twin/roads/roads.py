"""The roads that a statement can take. To add one, write a record, and name the functions that prove it was taken."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

from kvql_server.engines.hashtable.frame_cache import Frames
from kvql_server.engines.hashtable.lsm import bulk_indexes, index_size_estimates
from kvql_server.executor.prepared import bound_statements, cache_lookup, fast_path, fast_requests, in_transaction
from kvql_server.executor.transactions import groups
from kvql_server.frontends.grpc.prepared import SessionStatements
from kvql_server.frontends.local.session import LocalSession
from kvql_server.frontends.postgres import copy_columns, copy_formats, statement_fast_path
from kvql_server.request import memory
from kvql_server.sql.expressions import index_predicates
from kvql_server.sql.operators import (
    deferred_index_scan,
    index_top_n,
    sources,
    spilling,
    spools,
    subqueries,
    subquery_early_exit,
    tables,
)
from kvql_server.sql.operators.columnar import evaluation
from kvql_server.sql.planning import access, functional_dependencies, paging, predicate_pushdown
from kvql_server.sql.scans import gin_index_search, index_choice, indexed
from kvql_server.sql.vectors import stored
from kvql_server.statements.prepared import codegen, plan_cache, policy
from kvql_server.statements.write import put_batch_execution
from kvql_server.statements.write.inserts import insert_rows
from kvql_server.transaction import bulk_writes, write_set

from kvql.compiler import bulk, inserts, templates
from kvql.transport import direct_calls, single_keys
from tests.soak import columns
from tests.twin.roads import doors, sending
from tests.twin.roads.members import of_members
from tests.twin.roads.pages import of_pages

Changes = dict[Any, dict[str, Any]]
"""New values for attributes of modules and classes."""


def _nothing(*_: Any, **__: Any) -> None:
    return None


NO_FAST_PATH: Changes = {
    policy: {"AFTER": 10**9, "SLOW_S": 60},
    templates: {"template_of": _nothing},
    statement_fast_path.Repeated: {"of": _nothing},
    Frames: {"of": _nothing},
    functional_dependencies: {"columns_in": lambda *_: set()},
    copy_columns.Speller: {"of": _nothing},
    copy_formats.Rows: {"take_many": lambda _: []},
}
"""Every road begins with these changes, and turns on only what it is about."""

_PREPARED: Changes = {
    policy: {"AFTER": policy.AFTER},
    templates: {"template_of": templates.template_of},
    statement_fast_path.Repeated: {"of": vars(statement_fast_path.Repeated)["of"]},
}
_MANY: Changes = _PREPARED | {inserts: {"ROWS_MIN": 3}}
_COLUMNS: Changes = columns.SMALL | {Frames: {"of": Frames.of, "pairs_min": 0}}
_KEPT_PLANS: Changes = _PREPARED | {policy: {"AFTER": policy.AFTER + 1}, plan_cache.Statement: {"prepare": _nothing}}
"""No function takes the place of a plan, and plans are made at the execution that has the special constants."""
_COPY: Changes = {
    copy_columns.Speller: {"of": vars(copy_columns.Speller)["of"]},
    copy_formats.Rows: {"take_many": copy_formats.Rows.take_many},
}
_NO_INDEXES: Changes = {
    index_choice: {"for_condition": _nothing, "for_order": _nothing},
    access: {"index_for": _nothing},
}
_SPILLED_WRITES: Changes = {
    write_set: {"SPILL_BYTES": 1, "AHEAD_WRITES": 2, "DIRECT_WRITES": 2},
    bulk_writes: {"SMALL_WRITES": 1},
}
_SPILLED_ROWS: Changes = {
    memory: {"_ROOM_MIN": 200},
    memory.Memory: {"room": lambda _: 200},
    spools: {"_BLOCK_MIN": 100},
    spilling: {"_PARTITIONS": 3},
}

_OVER_GRPC = (SessionStatements, "bind"), (direct_calls.DirectCalls, "_result")
_SHORT_COMMIT = (fast_path.FastPath, "commit")
_EMBEDDED = (LocalSession, "_run_as_request")
_QUICK = (LocalSession, "_write_at_once"), (LocalSession, "_control_at_once")
_ON_SERVER = (in_transaction.InTransaction, "run_on_server"), (in_transaction.InTransaction, "_keep_and_lock")
_RUN = (put_batch_execution, "write_run")
_IN_TRANSACTION = (cache_lookup, "_call")
_KEPT_WRITES = (in_transaction.InTransaction, "keep")
_KEPT_PLAN = (cache_lookup, "_by_cached_plan")
_INDEX = (indexed, "read")
_VECTORS = (evaluation.Terms, "_run")


@dataclass(frozen=True)
class Road:
    name: str
    proofs: tuple[tuple[Any, str], ...]
    """Functions, by their owner and name. The road was taken if each of them has returned something but None, False
    or 0. A constructor only needs to be called."""
    door: type = doors.Local
    send: Callable[..., Any] = sending.one_by_one
    changes: Changes = field(default_factory=dict, hash=False)
    in_folder: bool = False
    restarts: bool = False
    reconnects: bool = False
    """Whether the session ends where another road restarts, and with it the statements that it has prepared."""
    adds_indexes: bool = False
    reads_others: bool = False
    """Whether it reads other pairs than the general path. Then it may get other errors and notices from them."""
    generate: Callable[..., Any] | None = None
    """Makes its cases, if the usual ones would seldom take it."""

    @property
    def forms(self) -> tuple[bool, ...]:
        """Whether the statements that the road speeds up have parameters."""
        if self.send in (sending.as_script, sending.as_shell, sending.in_pipeline):
            return (False,)
        return (True,) if self.send is sending.with_executemany or self.door is doors.LocalAsyncio else (False, True)

    @property
    def is_postgres(self) -> bool:
        return self.door is doors.Port

    @property
    def general(self) -> Road:
        """The road with which this one is compared. In a folder and on MongoDB, a change of columns writes no rows."""
        door = doors.Port if self.is_postgres else doors.Local
        in_folder = self.in_folder or self.door is doors.OnMongo
        return Road("general", (), door, in_folder=in_folder, reconnects=self.restarts and self.is_postgres)


SENDING = (
    Road("prepared", (_EMBEDDED, *_QUICK, _SHORT_COMMIT, _IN_TRANSACTION, _KEPT_WRITES), changes=_PREPARED),
    Road(
        "prepared, server",
        ((templates.Template, "bind"), *_OVER_GRPC, _IN_TRANSACTION, *_ON_SERVER, _SHORT_COMMIT),
        doors.Remote,
        changes=_PREPARED,
    ),
    Road(
        "executemany",
        (_RUN, (inserts, "merged"), (LocalSession, "execute_group")),
        send=sending.with_executemany,
        changes=_MANY,
    ),
    Road("executemany, server", (_RUN, (inserts, "merged")), doors.Remote, sending.with_executemany, _MANY),
    Road("executemany, asyncio", (_RUN,), doors.RemoteAsyncio, sending.with_executemany, _MANY),
    Road("shell", (_RUN, (LocalSession, "execute_group")), send=sending.as_shell, changes=_PREPARED),
    Road("shell, server", (_RUN, (bulk.Run, "add"), (bulk.Run, "take")), doors.Remote, sending.as_shell, _PREPARED),
    Road("script", (_IN_TRANSACTION,), send=sending.as_script, changes=_PREPARED),
    Road("script, asyncio", (_IN_TRANSACTION,), doors.RemoteAsyncio, sending.as_script, _PREPARED),
    Road("pipeline", (_RUN,), send=sending.in_pipeline, changes=_PREPARED),
    Road("pipeline, MongoDB", (_RUN, (groups._Group, "outcomes")), doors.OnMongo, sending.in_pipeline, _PREPARED),
    Road("asyncio", (_EMBEDDED, _SHORT_COMMIT), doors.LocalAsyncio, changes=_PREPARED, in_folder=True),
    Road("tasks, server", (_RUN, (single_keys, "_request")), doors.RemoteAsyncio, sending.in_tasks, _PREPARED),
    Road(
        "prepared, port",
        (_IN_TRANSACTION, (cache_lookup, "repeat"), (bound_statements.Repeated, "run"), *_ON_SERVER, _SHORT_COMMIT),
        doors.Port,
        changes=_PREPARED,
    ),
)
"""The roads that depend on how a client sends its statements."""

_STORING = (
    Road("columns", (_VECTORS,), changes=_COLUMNS),
    Road("indexes", (_INDEX,), adds_indexes=True, reads_others=True),
    Road("indexes, prepared", (_INDEX, _IN_TRANSACTION), changes=_PREPARED, adds_indexes=True, reads_others=True),
    Road("kept plans", (_INDEX, _KEPT_PLAN), changes=_KEPT_PLANS, adds_indexes=True, reads_others=True),
    Road("kept plans, columns", (_VECTORS, _KEPT_PLAN), changes=_KEPT_PLANS | _COLUMNS),
    Road("no indexes", (), changes=_NO_INDEXES, reads_others=True),
    Road("spilled writes", ((bulk_writes, "commit"),), changes=_SPILLED_WRITES, in_folder=True),
    Road("spilled rows", ((spilling.Spill, "__init__"),), changes=_SPILLED_ROWS, in_folder=True),
    Road("restarted", (_INDEX,), in_folder=True, restarts=True, adds_indexes=True, reads_others=True),
)
_IN_LAYERS = Road(
    "restarted, columns",
    (_VECTORS, (stored.Stored, "__init__")),
    changes=_COLUMNS | columns.IN_LAYERS,
    in_folder=True,
    restarts=True,
)

_FIRST_AND_HOT = (
    Road(
        "kept plans, first execution",
        (_VECTORS, _KEPT_PLAN, (plan_cache.Plans, "missed")),
        changes=_PREPARED | _COLUMNS | {plan_cache.Statement: {"prepare": _nothing}},
    ),
    Road(
        "prepared, specialised",
        ((plan_cache.Statement, "adopt"), (codegen, "with_defaults"), (fast_path.FastPath, "attempt")),
        changes=_PREPARED | {policy: _PREPARED[policy] | {"CREDIT_MAX": 1}},
        adds_indexes=True,
        reads_others=True,
    ),
)
"""On the first, a plan treats all values as parameters. On the second, a function is hot after two executions, so the
fifth execution replaces it with one for the statement's literals."""

_OVERFLOWING: Changes = _COLUMNS | {index_choice: {"FOUND_MAX": 0, "expected": lambda *_: 0}}
_BY_MEMBERS = Road(
    "members",
    ((gin_index_search, "_complete"), (index_predicates, "_of_json"), _INDEX),
    adds_indexes=True,
    reads_others=True,
    generate=of_members,
)
_WITH_INDEXES = (
    Road("indexes, then columns", (_INDEX, _VECTORS), changes=_OVERFLOWING, adds_indexes=True, reads_others=True),
    replace(
        _BY_MEMBERS,
        name="members, prepared",
        proofs=((gin_index_search, "_complete"), _IN_TRANSACTION),
        changes=_PREPARED,
    ),
    replace(
        _BY_MEMBERS,
        name="members, in layers",
        proofs=((gin_index_search, "_complete"), (bulk_indexes, "_without"), (index_size_estimates, "_outline_of")),
        changes=_SPILLED_WRITES,
        in_folder=True,
        restarts=True,
    ),
    replace(
        _BY_MEMBERS, name="members, then columns", proofs=((sources.Scan, "_instead_of_index"),), changes=_OVERFLOWING
    ),
    replace(_BY_MEMBERS, name="members, MongoDB", proofs=((gin_index_search, "_complete"), _INDEX), door=doors.OnMongo),
    replace(_BY_MEMBERS, name="members, port", door=doors.Port, changes=_PREPARED),
)

_EARLY: Changes = {
    tables: {"ROWS_FEW": 0},
    access: {"CHOSEN_COST": 2},
    sources: {"WALK_GAIN": 0},
    subquery_early_exit: {"FIRST_PARTNERS": 1, "PARTNERS_FEW": 0},
    functional_dependencies: {"columns_in": functional_dependencies.columns_in},
}
_STOPPING = Road(
    "pages",
    (
        (index_top_n.Walk, "is_certain"),
        (subquery_early_exit.Enough, "_sought"),
        (subquery_early_exit.Demand, "lacking"),
        (subqueries.Apply, "_should_ask"),
        (deferred_index_scan.Awaited, "_values"),
        (predicate_pushdown, "_values"),
        (functional_dependencies, "_exact_key"),
        (index_choice, "for_ends"),
        (index_top_n, "_first"),
        (sources.Scan, "_shorter_walk"),
        (indexed.Rounds, "_turn"),
    ),
    changes=_EARLY,
    adds_indexes=True,
    reads_others=True,
    generate=of_pages,
)
_STOPPING_EARLY = (
    _STOPPING,
    replace(
        _STOPPING,
        name="pages, columns",
        changes=_EARLY | _COLUMNS | {sources: _EARLY[sources] | _COLUMNS[sources]},
        door=doors.Port,
    ),
    replace(
        _STOPPING,
        name="pages, kept plans",
        proofs=(*_STOPPING.proofs, (paging, "_turn_to")),
        changes=_EARLY | _PREPARED,
        door=doors.Port,
    ),
)

ROADS = (
    *SENDING,
    *_STORING,
    _IN_LAYERS,
    Road(
        "COPY, port",
        ((insert_rows.Converter, "members"), (copy_formats.Format, "_separated")),
        doors.Port,
        changes=_COPY,
    ),
    *_FIRST_AND_HOT,
    *_WITH_INDEXES,
    *_STOPPING_EARLY,
    *[replace(road, name=f"{road.name}, port", door=doors.Port) for road in _STORING],
    Road("single commits, restarted", (_SHORT_COMMIT,), changes=_PREPARED, in_folder=True, restarts=True),
    Road("repeated reads, server", ((fast_requests, "run"),), doors.Remote, sending.with_repeated_reads, _PREPARED),
)
