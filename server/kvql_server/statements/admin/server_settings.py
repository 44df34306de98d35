"""Carry out SHOW SETTINGS."""

from __future__ import annotations

import os
import re
from typing import Any, Final

from msgspec.structs import asdict

from kvql.result import Result, ResultColumn
from kvql.values import Type
from kvql_server.engines import admin_interface
from kvql_server.request.context import Call
from kvql_server.system.budget import BUDGET_VARIABLE
from kvql_server.system.settings import RELOADED
from kvql_server.transaction import Transaction

COLUMNS: Final = (
    ResultColumn("name", Type.TEXT),
    ResultColumn("value", Type.TEXT),
    ResultColumn("source", Type.TEXT),
    ResultColumn("reloads", Type.BOOLEAN),
    ResultColumn("pending", Type.TEXT),
)
_IN_LOGIN: Final = re.compile(r"(://[^:/@]*:).*(?=@)", re.DOTALL)
_IN_QUERY: Final = re.compile(r"([?&;][^=&]*(?:password|secret|token|properties)[^=&]*=)[^&]*", re.IGNORECASE)


async def show(transaction: Transaction, call: Call) -> Result:
    with transaction.looking():
        await call.access.check_admin(transaction, call.principal, "view the server settings")
    reloader = call.sessions.reloader
    rows: list[Any] = []
    for name, value in asdict(call.pipeline.policy.settings).items():
        if reloader is None:
            rows.append((name, _text(value), None, False, None))
            continue
        pending = reloader.pending.get(name)
        source = reloader.sources.get(name, "default")
        rows.append((name, _text(value), source, name in RELOADED, None if pending is None else _text(pending)))
    # the budget belongs to the open store, and not to ``Settings``
    budget = admin_interface.memory_budget(transaction.snapshots.engine)
    origin = "environment" if BUDGET_VARIABLE in os.environ else "default"
    shown = None if budget is None else str(budget)
    rows.append(("memory_bytes", shown, None if reloader is None else origin, False, None))
    return Result(COLUMNS, sorted(rows), len(rows))


def _text(value: object) -> str:
    """Return a value as an environment variable would have it, without the passwords in a URL."""
    if value is None:
        return ""
    if isinstance(value, str):
        return _IN_QUERY.sub(r"\1***", _IN_LOGIN.sub(r"\1***", value))
    return str(value).lower().removesuffix(".0")
