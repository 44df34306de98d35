"""Find the stored views that this release refuses, or computes differently from an earlier one.

The views are planned in a store in memory that has only the definitions. So no row is read, and no file changes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import closing
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.language.dialects import dialect_of
from kvql.language.full_names import is_temporary
from kvql.support.stepping import step
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog import view_names
from kvql_server.catalog.auth import LOCAL
from kvql_server.catalog.records import NAMESPACE, SCHEMA, SEQUENCES, TYPE, Namespace, View, decode_entry
from kvql_server.engines import base, opening
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry
from kvql_server.executor import Executor, Lane
from kvql_server.request.feature_detection import messages_in
from kvql_server.sql.costing import expressions_of
from kvql_server.sql.expressions.decoding import nodes_of
from kvql_server.sql.expressions.trees import without_casts
from kvql_server.statements.admin.tables import views
from kvql_server.statements.admin.tables.schema import Schema
from kvql_server.system.clock import SystemClock
from kvql_server.transaction import Transaction

_DEFINITIONS: Final = (NAMESPACE, SCHEMA, SEQUENCES, TYPE)
_WITHOUT_SUMMER: Final = ("CET", "EET", "MET", "WET")
"""Under PostgreSQL's rules, these names had summer time up to release 0.4."""


def findings(system: Iterable[tuple[str, Entry]]) -> Iterator[str]:
    """Yield a sentence for each such view. ``system`` has the pairs of the system namespace."""
    definitions = {key: entry for key, entry in system if key.startswith(_DEFINITIONS)}
    records = {
        key.removeprefix(NAMESPACE): decode_entry(entry, Namespace)
        for key, entry in definitions.items()
        if key.startswith(NAMESPACE)
    }
    queries = {name: record.query for name, record in records.items() if record.query and not is_temporary(name)}
    if not queries:
        return
    engine = opening.in_memory(SystemClock())
    try:
        puts = [base.Put(SYSTEM_NAMESPACE, key, entry.value) for key, entry in definitions.items()]
        step(engine.commit_many([base.Transaction((), puts)]))
        executor = Executor(engine)
        step(executor.start())
        for name, view in sorted(queries.items()):
            error = _planning_error(executor, name)
            if error is not None and (error.sqlstate == errors.NOT_SUPPORTED or not _needs_pairs(view, records)):
                yield f"{name}: the view's query no longer runs ({error.message}); drop and recreate the view"
            elif zone := _fixed_zone(view):
                yield (
                    f"{name}: time zone '{zone}' ignores daylight saving time; "
                    "use a name such as 'Europe/Berlin' instead"
                )
    finally:
        step(engine.close())


def _planning_error(executor: Executor, name: str) -> Error | None:
    call = executor.call(pb.Request(), Lane(), LOCAL, executor.work())
    with closing(Transaction(executor.engine, "", tracked=False)) as transaction:
        try:
            step(views.check_fit(Schema(transaction, call), name))
        except Error as e:
            return e
    return None


def _needs_pairs(view: View, records: dict[str, Namespace]) -> bool:
    """Return whether the plan of a view can depend on more than definitions: on documents, or on the history."""
    waiting = [view]
    for one in waiting:  # the list grows
        if any(type(message) is pb.AsOf for message in messages_in(view_names.request_of(one))):
            return True
        read = [records[name] for name in one.reads if name in records]
        if not all(record.fields for record in read):
            return True
        waiting += [record.view for record in read if record.view is not None and record.view not in waiting]
    return False


def _fixed_zone(view: View) -> str:
    """Return one of ``_WITHOUT_SUMMER`` that a view has after AT TIME ZONE, or an empty text."""
    request = view_names.request_of(view)
    for query in (request.select, *request.queries) if dialect_of(request).has_time_zones else ():
        for node in [node for one in expressions_of(query) if one.steps for node in nodes_of(one)]:
            for argument in node.children if node.name in ("timezone", "date_trunc", "make_timestamptz") else ():
                if (zone := str(without_casts(argument).value).upper()) in _WITHOUT_SUMMER:
                    return zone
    return ""
