"""Compute ``pg_user_budgets``, which shows how much of its ``max_unreviewed_rows`` each user has used."""

from __future__ import annotations

from collections.abc import AsyncIterator
from datetime import timedelta
from typing import Any, Final

from kvql.values import from_micros
from kvql_server.catalog.records import User
from kvql_server.catalog.review_ledger import Ledger
from kvql_server.request.context import Call
from kvql_server.sql.system_catalog.objects import Schema
from kvql_server.system.user_limits import MAX_UNREVIEWED_ROWS, row_limits
from kvql_server.transaction import Transaction

VIEW: Final = "pg_user_budgets"


async def rows(transaction: Transaction, call: Call, schema: Schema) -> AsyncIterator[dict[str, Any]]:
    """Yield a row for each visible user with a budget. Reading these figures never causes a conflict."""
    for name, user in schema.accounts.items():
        if not isinstance(user, User) or MAX_UNREVIEWED_ROWS not in user.limits:
            continue
        await call.work.turn()
        ledger = Ledger(transaction, name)
        with transaction.looking():
            used = await ledger.balance()
            oldest = await ledger.oldest()
            newest = await ledger.newest()
        row: dict[str, Any] = {
            "usename": name,
            "can_login": user.can_login,
            **row_limits(user.limits),
            "unreviewed_rows": used.rows,
            "unreviewed_commits": used.commits,
        }
        if oldest is not None and newest is not None:
            row["oldest_revision"] = oldest.revision
            row["newest_revision"] = newest.revision
            row["oldest_time"] = from_micros(oldest.time)
            row["oldest_age"] = timedelta(microseconds=max(0, transaction.time - oldest.time))
        yield row
