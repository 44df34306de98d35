"""Load the modules that only some statements need, at their first use (ADR 42).

``on_demand.popping`` is the real module ``executor.commands.popping``. Use such a name only inside a function. To add a
module, list it twice: for type checkers, and in ``PACKAGES``. A test compares the two lists.

Most parts of the executor import this module, so a part that is listed here can pull its imports into a cycle. Import a
part that depends on ``interface`` or ``limits.space`` inside the function that needs it instead.
"""

from __future__ import annotations

from functools import cache
from types import ModuleType
from typing import TYPE_CHECKING, Final

from kvql.support.imports import load

if TYPE_CHECKING:
    from kvql_server.collections import expiring as expiring
    from kvql_server.collections import orphaned_member_cleanup as orphaned_member_cleanup
    from kvql_server.executor import change_counts as change_counts
    from kvql_server.executor import read_lag as read_lag
    from kvql_server.executor import schema_hooks as schema_hooks
    from kvql_server.executor import statement_audit as statement_audit
    from kvql_server.executor import statement_tables as statement_tables
    from kvql_server.executor.commands import explain_dry_run as explain_dry_run
    from kvql_server.executor.commands import popping as popping
    from kvql_server.executor.commands import purging as purging
    from kvql_server.executor.commands import taking as taking
    from kvql_server.executor.limits import budget_queue as budget_queue
    from kvql_server.executor.limits import eviction as eviction
    from kvql_server.executor.limits import growth as growth
    from kvql_server.executor.limits import reversibility as reversibility
    from kvql_server.executor.locking import key_queues as key_queues
    from kvql_server.executor.locking import statement_locks as statement_locks
    from kvql_server.executor.prepared import autocommit_writes as autocommit_writes
    from kvql_server.executor.prepared import cache_lookup as cache_lookup
    from kvql_server.executor.prepared import in_transaction as in_transaction
    from kvql_server.executor.transactions import autocommit as autocommit
    from kvql_server.executor.transactions import control as control
    from kvql_server.executor.transactions import in_explicit_transaction as in_explicit_transaction
    from kvql_server.request import feature_detection as feature_detection
    from kvql_server.request import idempotency as idempotency
    from kvql_server.request import lock_modes as lock_modes
    from kvql_server.request import secrets as secrets
    from kvql_server.request import time_slices as time_slices
    from kvql_server.request.distributed_locks import coordinator as coordinator
    from kvql_server.sql import resolving as resolving
    from kvql_server.sql import session_settings as session_settings
    from kvql_server.sql import type_inference as type_inference
    from kvql_server.sql.expressions import execution as execution
    from kvql_server.sql.expressions import text as text
    from kvql_server.sql.history import as_of as as_of
    from kvql_server.sql.history import statement_text as statement_text
    from kvql_server.sql.history.statement_text import shapes as shapes
    from kvql_server.statements import collection_summaries as collection_summaries
    from kvql_server.statements import computed_keys as computed_keys
    from kvql_server.statements import constraints as constraints
    from kvql_server.statements.admin import dropped as dropped
    from kvql_server.statements.admin import table_locks as table_locks
    from kvql_server.statements.admin.tables import large_changes as large_changes
    from kvql_server.statements.constraints import checking as checking
    from kvql_server.statements.prepared import cached_plan as cached_plan
    from kvql_server.statements.prepared import plan_cache as plan_cache
    from kvql_server.statements.write import import_bulk_commits as import_bulk_commits
    from kvql_server.statements.write import in_with as in_with
    from kvql_server.statements.write import put_autocommit as put_autocommit
    from kvql_server.statements.write import put_batch_execution as put_batch_execution
    from kvql_server.statements.write import sequences as sequences
    from kvql_server.statements.write.views import updatable_views as updatable_views
    from kvql_server.system import statement_totals as statement_totals
    from kvql_server.transaction import fast_path_reads as fast_path_reads

PACKAGES: Final = {
    "orphaned_member_cleanup": "kvql_server.collections",
    "expiring": "kvql_server.collections",
    "autocommit": "kvql_server.executor.transactions",
    "change_counts": "kvql_server.executor",
    "reversibility": "kvql_server.executor.limits",
    "eviction": "kvql_server.executor.limits",
    "growth": "kvql_server.executor.limits",
    "in_explicit_transaction": "kvql_server.executor.transactions",
    "in_transaction": "kvql_server.executor.prepared",
    "key_queues": "kvql_server.executor.locking",
    "statement_locks": "kvql_server.executor.locking",
    "explain_dry_run": "kvql_server.executor.commands",
    "schema_hooks": "kvql_server.executor",
    "statement_audit": "kvql_server.executor",
    "statement_tables": "kvql_server.executor",
    "budget_queue": "kvql_server.executor.limits",
    "cache_lookup": "kvql_server.executor.prepared",
    "popping": "kvql_server.executor.commands",
    "purging": "kvql_server.executor.commands",
    "taking": "kvql_server.executor.commands",
    "control": "kvql_server.executor.transactions",
    "autocommit_writes": "kvql_server.executor.prepared",
    "feature_detection": "kvql_server.request",
    "idempotency": "kvql_server.request",
    "lock_modes": "kvql_server.request",
    "secrets": "kvql_server.request",
    "time_slices": "kvql_server.request",
    "coordinator": "kvql_server.request.distributed_locks",
    "type_inference": "kvql_server.sql",
    "read_lag": "kvql_server.executor",
    "resolving": "kvql_server.sql",
    "session_settings": "kvql_server.sql",
    "execution": "kvql_server.sql.expressions",
    "text": "kvql_server.sql.expressions",
    "as_of": "kvql_server.sql.history",
    "statement_text": "kvql_server.sql.history",
    "shapes": "kvql_server.sql.history.statement_text",
    "computed_keys": "kvql_server.statements",
    "collection_summaries": "kvql_server.statements",
    "constraints": "kvql_server.statements",
    "dropped": "kvql_server.statements.admin",
    "table_locks": "kvql_server.statements.admin",
    "large_changes": "kvql_server.statements.admin.tables",
    "checking": "kvql_server.statements.constraints",
    "plan_cache": "kvql_server.statements.prepared",
    "cached_plan": "kvql_server.statements.prepared",
    "in_with": "kvql_server.statements.write",
    "import_bulk_commits": "kvql_server.statements.write",
    "put_autocommit": "kvql_server.statements.write",
    "put_batch_execution": "kvql_server.statements.write",
    "sequences": "kvql_server.statements.write",
    "updatable_views": "kvql_server.statements.write.views",
    "statement_totals": "kvql_server.system",
    "fast_path_reads": "kvql_server.transaction",
}


@cache
def statements(name: str) -> ModuleType:
    """Return the module of a handler."""
    return load("kvql_server.statements." + name)


if not TYPE_CHECKING:  # a type checker would accept every name

    def __getattr__(name: str) -> ModuleType:
        if name not in PACKAGES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        module = load(f"{PACKAGES[name]}.{name}")
        globals()[name] = module  # later uses do not get here
        return module
