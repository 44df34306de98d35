"""The fast path's entrance for embedded mode: find a statement's prepared function without building a request (ADR 31).

The client caches a ``Template`` for each text that it has executed twice, and the template holds the function. A SQL
statement adopts the function that its first executions have left in the plan cache, so it isn't planned again.
``frontends.local.session`` takes the store's locks, and then gives the statement to the gate.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from kvql_server.executor import on_demand

if TYPE_CHECKING:
    from kvql.compiler.templates import Template
    from kvql_server.executor.executor import Executor
    from kvql_server.request.context import Call
    from kvql_server.statements.prepared.plan_cache import Statement


_PLANNED: Final = frozenset({"select", "insert", "update_rows", "delete_rows"})
"""The commands that the general path plans, and for which it fills the plan cache."""


def due_statement(namespace: str, template: Template) -> Statement | None:
    """Count an execution for which there is no function. Return the statement if it should now be prepared."""
    statement: Statement | None = template.prepared.get(namespace)
    if statement is None:
        has_parameters = bool(template.changing) and template.command in _PLANNED
        statement = on_demand.plan_cache.Statement(has_parameters=has_parameters)
        template.prepared[namespace] = statement
    statement.missed()
    return statement if statement.is_due else None


def prepare(executor: Executor, call: Call, namespace: str, template: Template, values: list[Any]) -> None:
    """Take over the function from the plan cache if it has one, or else generate one."""
    statement: Statement = template.prepared[namespace]
    request = template.bind(values)
    request.namespace = namespace
    # A cached function ignores the fields around its statement, such as COMMENT, because the executor handles them.
    # Here nothing would, so such a statement must go on to ``prepare``, which refuses it.
    if template.command in _PLANNED and on_demand.plan_cache.essence(request, namespace) == request:
        fingerprint, all_values = on_demand.plan_cache.fingerprint_of(request, namespace)
        cached = executor.plan_cache.statement(call.principal, fingerprint)
        if statement.adopt(cached, all_values, template.changing):
            return
    asked = executor.call(request, call.lane, call.principal, call.work)
    statement.prepare(asked, template.changing, is_shared=False, is_lenient=template.is_lenient)
