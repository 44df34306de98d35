"""Refuse a statement with a misspelt field, unless a search of the whole namespace finds that field.

``expressions.misspelt_fields`` finds the evidence in the rows that the statement has read. The search only runs if
there is such evidence, and never makes the transaction conflict with others.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from typing import TypeAlias

from kvql.values import Value
from kvql_server.engines.base import Page
from kvql_server.request import time_slices
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions import Builder, misspelt_fields
from kvql_server.sql.expressions.access_path import FULL
from kvql_server.sql.expressions.misspelt_fields import Misspelling
from kvql_server.sql.operators.base import Context
from kvql_server.sql.operators.tables import Table

Sources: TypeAlias = Sequence[tuple[str, Table]]
"""The tables of a statement, each after the code that reads its pairs."""


async def check_query(context: Context, sources: Sources) -> None:
    """Raise 42703 if a field of a query is misspelt. Call it after the last row."""

    async def refutes(table: Table, misspelling: Misspelling) -> bool:
        if table.is_current and not table.of_members:
            pages = context.transaction.look(table.namespace, order="entries")
        else:
            pages = table.read(FULL, "key")
        return await has_value(pages, misspelling.is_refuted_by, context.work, context.builder)

    await refuse_unless_refuted(context.builder, misspelt_fields.find(context.builder), sources, refutes)


async def refuse_unless_refuted(
    builder: Builder,
    found: Iterable[Misspelling],
    sources: Sources,
    refutes: Callable[[Table, Misspelling], Awaitable[bool]],
) -> None:
    """Raise 42703 for the first possible misspelling that no source ``refutes``. An indexed field always exists."""
    for misspelling in found:
        field = misspelling.field
        # The field of a subquery or a function can come from any table.
        tables = [table for code, table in sources if code in misspelling.source] or [table for _, table in sources]
        for table in tables:
            if table.lent is not None:
                field.found = field.found or field.steps[0] in table.lent.message.columns
            elif not field.found:
                is_indexed = any(field.steps in index.paths for index in table.record.indexes)
                field.found = is_indexed or await refutes(table, misspelling)
        if not field.found:
            raise misspelling.error(builder)


async def has_value(pages: AsyncIterator[Page], test: Callable[[Value], bool], work: Work, builder: Builder) -> bool:
    """Return whether the value of any pair passes a test."""

    def in_page(page: Page) -> bool:
        return any(test(entry.value) for entry in page.entries)

    async for page in time_slices.in_turns(pages, work, builder):
        if await time_slices.computed(work, in_page, page):
            return True
    return False
