"""Carry out UPDATE … SET and DELETE FROM. Each changes all pairs that match a condition, in one commit."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, suppress
from typing import Any, Final

from kvql.errors import Error
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.engines.base import Page
from kvql_server.engines.sizes import run_bytes
from kvql_server.request import time_slices
from kvql_server.request.context import Call, Work
from kvql_server.sql import expressions
from kvql_server.sql.costing import count_steps, total_steps
from kvql_server.sql.expressions.misspelt_names import TRUE, Program
from kvql_server.sql.reading.explain import Stage, explained, with_totals
from kvql_server.statements.read.sparse_fields import correct_hints
from kvql_server.statements.write import batches, targets
from kvql_server.statements.write.admission import Admission
from kvql_server.statements.write.assignments import Assignments, time_of
from kvql_server.statements.write.batches import Batches
from kvql_server.statements.write.returning import Returning
from kvql_server.statements.write.search import Search
from kvql_server.statements.write.wrong_names import WrongNames
from kvql_server.transaction import Transaction

_LONG_JSON: Final = 65_536
_OLD_ENTRY_BYTES: Final = 100
"""An ordinary commit also keeps the old entry of each pair in memory."""
_PAGE_ROWS: Final = 64
"""On a server, so many rows are changed together."""


class Change:
    """An UPDATE or DELETE, translated. ``assignments`` is None for DELETE."""

    def __init__(self, search: Search, command: batches.Command) -> None:
        transaction, call, builder = search.transaction, search.call, search.builder
        self.search, self.command, base = search, command, 0
        self.assignments: Assignments | None = None
        self.programs: list[Program] = []
        """The expressions that may contain misspelt field names."""
        old, new = ("e", False), ("o", True)
        if isinstance(command, pb.UpdateRowsCommand):
            builder.clause, old, new = "SET", ("o", False), ("e", False)
            admission = Admission(transaction, call, search.namespace, search.record)
            self.assignments = Assignments(builder, command.assignments, admission, 0, time_of(transaction, call))
            self.programs, base = [*self.assignments.programs], self.assignments.base
        if search.is_alone:
            self.programs.append(Program(command.where, base, TRUE))
        self.returning = Returning(
            transaction, call, search.namespace, search.record, command.returning, base + count_steps(command.where),
            old=old, new=new, alias=command.alias, give=search.give,
        )  # fmt: skip
        row = "None" if self.assignments is None else self.assignments.row
        self._function = expressions.page_function(builder, f"(k, e, {row})")

    def stage(self) -> Stage:
        command = self.command
        if not isinstance(command, pb.UpdateRowsCommand):
            return Stage(
                "delete",
                f"from namespace {self.search.namespace}{batches.shown(command)}",
                target=self.search.namespace,
            )
        shown = ", ".join(map(targets.shown, command.assignments))
        return Stage("update", shown + batches.shown(command), target=self.search.namespace)

    async def _found(self, given: Page | None = None) -> AsyncIterator[list[Any]]:
        """Yield the pairs to change, each with the values of SET. With ``given``, search only among these pairs."""
        search, transaction, work = self.search, self.search.transaction, self.search.call.work
        search.scan.given = given
        found: list[Any] = []
        left = 0

        async def counted() -> AsyncIterator[Page]:
            nonlocal left
            async for page in search.pages():
                left = len(page)
                yield page

        async for page in time_slices.in_turns(counted(), work, search.builder):
            more, error = await _until_error(work, self._function, page)
            found += more
            left -= len(page)
            is_full = work.yields and len(found) >= _PAGE_ROWS
            if found and (is_full or not left or error is not None):  # whole pages are written faster
                if given is not None or not transaction.abilities.has_snapshots:
                    transaction.reading.choose(search.namespace, found)
                yield found
                found = []
            if error is not None:
                raise error

    async def write(self, some: Batches | None) -> int:
        """Change the pairs, and return their number."""
        search, assignments, count = self.search, self.assignments, 0
        transaction, work, namespace = search.transaction, search.call.work, search.namespace
        record = search.record
        is_checked = (
            not record.children if assignments is None else bool(record.fields) and assignments.keeps_keys(record)
        )
        async for page in self._found() if some is None else some.pages(search, self._found):
            count += len(page)
            if not page:
                continue
            keys, olds, rows = zip(*page, strict=True)
            await transaction.writing.spill_ahead(len(page), work)
            transaction.writes.weigh(_OLD_ENTRY_BYTES * len(page))
            if assignments is None:
                if record.children and search.call.dialect.acts_on_replaced_parents:
                    transaction.checks.watch_replacements()
                if transaction.abilities.commits_bulk:
                    transaction.writes.weigh(run_bytes((), [old.value for old in olds]))
                async for piece in work.pieces(list(keys)):
                    transaction.writing.delete_many(namespace, piece, is_checked)
                await self.returning.add(page)
                continue
            is_long = work.yields and run_bytes(keys, [old.value for old in olds]) > 2 * _LONG_JSON
            changed = [] if is_long else assignments.apply_all(olds, rows)
            for key, entry, values in page[len(changed) :]:
                await work.turn()
                if work.yields and type(entry.value) is Json and len(entry.value.text) > _LONG_JSON:
                    # use another thread for long JSON: decoding and encoding a megabyte takes a tenth of a second
                    changed.append(await work.aside(assignments.apply, key, entry, values))
                else:
                    changed.append(assignments.apply(key, entry, values))
            new, ends = zip(*changed, strict=True)
            transaction.writing.put_many(namespace, keys, new, ends, is_checked)
            if self.returning.wanted:
                now = await transaction.reading.written(namespace, keys)
                await self.returning.add(list(zip(keys, now, olds, strict=True)))
        return count


async def _until_error(work: Work, function: Callable[[Page], list[Any]], page: Page) -> tuple[list[Any], Error | None]:
    """Compute the changes of a page. If a pair fails, return the changes before it with its error. One of these may
    fail when it is stored, and the user must get the same error however the pages are cut."""
    try:
        return await time_slices.computed(work, function, page), None
    except Error as e:
        found: list[Any] = []
        with suppress(Error):
            for key, entry in page if len(page) > 1 else ():
                await work.turn()
                found += function(Page([key], [entry]))
        return found, e


def _steps(command: batches.Command) -> int:
    assigned = command.assignments if isinstance(command, pb.UpdateRowsCommand) else ()
    return total_steps([part.expression for part in (*assigned, *command.returning)])


async def change(transaction: Transaction, call: Call, some: Batches | None = None) -> Result:
    """Carry out ``UPDATE ns SET …`` or ``DELETE FROM ns …``. ``some`` chooses the pairs of one commit if the statement
    has BATCHES."""
    request = call.request
    command = request.update_rows if request.HasField("update_rows") else request.delete_rows
    batches.check(call, command)
    with ExitStack() as closing:
        search = await Search.of(transaction, call, command, closing)
        made = await time_slices.aside(call.work, _steps(command), lambda: Change(search, command))
        if made.assignments is not None or request.mode:
            transaction.will_read(("value", "key.ttl"))
        if request.mode == pb.MODE_EXPLAIN:
            return explained([*search.plan.last.stages(), made.stage()])
        if some is not None and made.assignments is not None:
            some.new_fields = made.assignments.new_fields = some.new_fields or made.assignments.new_fields
        started = time.perf_counter()
        count = await write_checked(made, some)
    if request.mode == pb.MODE_EXPLAIN_ANALYZE:
        return with_totals([*search.plan.last.stages(), made.stage()], count, started)
    if some is not None:
        return some.result(count)
    result = made.returning.result(count)
    result.notices = [*expressions.notices(search.builder), *result.notices]
    await correct_hints(transaction, call, search.namespace, result.notices)
    if made.assignments is not None and made.assignments.new_fields.missing:
        result.notices += made.assignments.new_fields.notices()
    return result


async def write_checked(made: Change, some: Batches | None) -> int:
    """Change the pairs, and return their number. Raise 42703 if the statement depends on a field that no pair has."""
    search = made.search
    if some is not None and some.pairs:  # an earlier commit of the same statement has checked the names
        return await made.write(some)
    names = WrongNames(search.transaction, search.call, search.namespace, search.builder)
    try:
        count = await made.write(some)
    except Error as e:
        if search.transaction.writes.is_full:
            batches.suggest(search.call, made.command, search.record, e)
        # a misspelt field name may have caused the error, and then the error about the name is more useful
        await names.check(made.programs, 1, search.path)
        raise
    if some is None or count or some.is_last:
        await names.check(made.programs, count, search.path)
    if count:
        await search.check_names()
    return count
