"""Turn the states that SHOW DIFF compares into its rows.

The rows are sorted by namespace and key. In an array or list, an inserted item is shown at its new position, and any
other item at its old position. For other collections, ``path`` identifies the member, and a sorted set shows its scores
as the values. On the PostgreSQL port, ``old_value`` and ``new_value`` have the type ``text``.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import chain
from typing import Any, Final

from kvql import errors
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, differences, from_micros
from kvql.values.differences import ABSENT, Difference, is_identical
from kvql_server.collections.heads import Head, summary
from kvql_server.engines.base import Compacted
from kvql_server.model.validation import is_head
from kvql_server.request.context import Call
from kvql_server.request.memory import Memory, weight
from kvql_server.sql.history.as_of import AsOf
from kvql_server.sql.operators.member_tables import MemberTable
from kvql_server.sql.operators.tables import Table
from kvql_server.statements.count_and_show import Rows, keys_of
from kvql_server.statements.diff import members
from kvql_server.statements.diff.cancelled_changes import ReversalSearch
from kvql_server.statements.diff.definitions import Redefinition
from kvql_server.statements.diff.filtered_commits import Interleaved, PairChange, joined
from kvql_server.statements.diff.pairs import States, candidates, value_in
from kvql_server.statements.diff.unlisted_members import Side, UnlistedMembers
from kvql_server.statements.show_history.named_keys import NamedKeys
from kvql_server.transaction.opened_namespaces import Names

Compared = Callable[[ExitStack], Iterable[States | Interleaved]]
"""Opens the states of each namespace in turn. The stack closes those that are open when reading stops."""

_EXPIRY: Final = ("\0expires_at",)
"""The path of an expiry time. No field has this name, because no document contains a NUL."""
_PAGE_BYTES: Final = 1 << 18
_SHORT_BYTES: Final = 2_000
"""Larger values are compared in a thread, so that other requests can run meanwhile."""
_PARSED_FACTOR: Final = 10
"""A parsed document needs about so many times the memory of its text."""


class DiffRows:
    """Computes the rows of one SHOW DIFF. After the last row, ``notices`` says what the rows leave out."""

    def __init__(
        self,
        call: Call,
        command: pb.ShowDiffCommand,
        redefinitions: Sequence[Redefinition],
        compared: Compared,
        notices: list[Notice],
        closing: ExitStack,
        reversals: ReversalSearch | None,
        named_keys: NamedKeys | None,
    ) -> None:
        self._call = call
        self._command = command
        self._redefinitions = redefinitions
        self._compared = compared
        self._notices = notices
        self._closing = closing
        self.hides_secrets = False
        self.hides_all = False
        """Whether the values of ordinary namespaces are hidden too, because they may be copies of secrets."""
        self.names: Names | None = None
        """If the rows have secret values, this records their keys for the audit log."""
        self._hides_expiry = False
        self._reversals = reversals
        self._named_keys = named_keys
        self._differing = Counter[str]()
        """The number of pairs with differences in each table."""
        self._unlisted = UnlistedMembers()

    async def pages(self) -> AsyncIterator[Rows]:
        """Join small pages, and end at the LIMIT."""
        limit = self._command.limit if self._command.HasField("limit") else sys.maxsize
        memory = Memory(self._call.settings.query_bytes_max, self._call.work.held).part()
        opened = self._closing.enter_context(ExitStack())
        self._differing = Counter()
        self._unlisted = UnlistedMembers()
        pages = self._small_pages(opened, memory)
        rows: Rows = []
        size = 0
        try:
            while limit and (page := await anext(pages, None)) is not None:
                del page[limit:]
                limit -= len(page)
                rows += page
                size += weight(tuple(page))
                if size >= _PAGE_BYTES:
                    yield rows
                    rows = []
                    size = 0
        except Compacted:  # the engine's message may name a storage that the user must not know
            raise errors.error(errors.COMPACTED, "the history does not go back that far") from None
        opened.close()
        memory.free()
        notices = self._unlisted.notices() if self._command.verbose else self._omissions()
        if self._reversals is not None and limit:  # a diff that ends at its LIMIT is known to be incomplete
            notices += await self._reversals.notices(self._differing)
        self._notices += [
            notice for notice in notices if notice not in self._notices
        ]  # a query can read the rows twice
        if rows:
            yield rows

    def _omissions(self) -> list[Notice]:
        """Return the notice about the changes that only VERBOSE would show."""
        # the rows of a new namespace already show that it exists
        hides_definitions = any(
            not (one.is_bare_namespace and self._differing[one.name]) and any(one.rows()) for one in self._redefinitions
        )
        kinds = {"expiry times": self._hides_expiry, "definitions": hides_definitions}
        if hidden := " and ".join([kind for kind, is_hidden in kinds.items() if is_hidden]):
            return [Notice(f"changes to {hidden} are not shown", "to include them, use SHOW DIFF VERBOSE")]
        return []

    async def _small_pages(self, opened: ExitStack, memory: Memory) -> AsyncIterator[Rows]:
        for redefinition in self._redefinitions if self._command.verbose else ():
            yield list(redefinition.rows())
        work = self._call.work
        for table in self._compared(opened):
            of_table = memory.part()
            pairs = self._of_states(table, of_table) if isinstance(table, States) else self._of_runs(table, of_table)
            async for key, found, is_long in pairs:
                if self.names is not None and table.is_secret:
                    self.names.note_secret_reads(table.namespace, [key])
                is_hidden = (self.hides_secrets and table.is_secret) or self.hides_all
                rows = self._rows(table.namespace, key, found, is_hidden=is_hidden)
                is_first_page = True
                while some := await work.aside(_next_page, rows) if is_long else _next_page(rows):
                    self._differing[table.namespace] += is_first_page
                    is_first_page = False
                    yield some
            of_table.free()

    def _rows(
        self, namespace: str, key: str, found: Iterable[Difference], *, is_hidden: bool
    ) -> Iterator[tuple[Any, ...]]:
        for one in found:
            if one.path != _EXPIRY:
                yield (one.hidden() if is_hidden else one).row(namespace, key)
            elif self._command.verbose:
                yield one.change, namespace, key, "key.expires_at", None if one.old is ABSENT else one.old, one.new
            else:
                self._hides_expiry = True

    def _is_named(self, namespace: str, key: str) -> bool:
        return self._named_keys is None or self._named_keys.includes(namespace, key)

    async def _of_states(self, states: States, memory: Memory) -> AsyncIterator[tuple[str, Iterable[Difference], bool]]:
        """Yield each key with its differences, and with whether reading them may take long."""
        path, matches = keys_of(self._command)
        sides = _side_of(states.old), _side_of(states.new)
        of_pair = memory.part()
        async for page in candidates(states, path, self._call.work, memory):
            for key, old, new in page:
                await self._call.work.turn()
                if (matches is None or matches(key)) and self._is_named(states.namespace, key):
                    self._note_collections(key, value_in(old), value_in(new), sides)
                    found, is_long = await self._compare(lambda: states, key, value_in(old), value_in(new), of_pair)
                    yield key, _with_expiry(found, old, new) if states.has_expiry else found, is_long
                    of_pair.free()

    async def _of_runs(
        self, table: Interleaved, memory: Memory
    ) -> AsyncIterator[tuple[str, Iterable[Difference], bool]]:
        """Do the same as ``_of_states`` for a table with several runs of chosen commits."""
        changes = await table.changes(memory)
        of_pair = memory.part()
        for key in sorted(changes):
            if not self._is_named(table.namespace, key):
                continue
            steps = [await self._of_change(table, key, change, of_pair) for change in changes.pop(key)]
            is_long = len(steps) > 1 or steps[0][1]
            yield key, joined([*found] for found, _ in steps) if len(steps) > 1 else steps[0][0], is_long
            of_pair.free()

    async def _of_change(
        self, table: Interleaved, key: str, change: PairChange, memory: Memory
    ) -> tuple[Iterable[Difference], bool]:
        await self._call.work.turn()
        sides = Side(table.namespace, change.run.before), Side(table.namespace, change.run.last)
        self._note_collections(key, value_in(change.old), value_in(change.new), sides)
        with ExitStack() as closing:
            states = partial(table.states_of, change.run, closing)
            found, is_long = await self._compare(states, key, value_in(change.old), value_in(change.new), memory)
        return _with_expiry(found, change.old, change.new), is_long

    def _note_collections(self, key: str, old: Any, new: Any, sides: tuple[Side, Side]) -> None:
        """Note a collection that only one of the two sides has."""
        if is_head(old) and is_head(new) and Head.of(old).kind == Head.of(new).kind:
            return
        if is_head(old):
            self._unlisted.add("DELETE", sides[0], key)
        if is_head(new):
            self._unlisted.add("INSERT", sides[1], key)

    async def _compare(
        self, states: Callable[[], States], key: str, old: Any, new: Any, memory: Memory
    ) -> tuple[Iterable[Difference], bool]:
        """Return the differences of two values, and whether reading them may take long. Only collections need the
        ``states``."""
        kinds = [Head.of(value).kind for value in (old, new) if is_head(value)]
        if len(kinds) == 2 and kinds[0] == kinds[1]:
            before, after = _member_tables(states(), key)
            contents = await members.contents(before, after, key, kinds[0], self._call.work, memory)
            found = differences.differences(*contents)
            is_secret = before.heads.record.is_secret or after.heads.record.is_secret
            if (self.hides_secrets and is_secret) or self.hides_all:
                found = (one._replace(path=()) for one in found)  # the members of a set are in the paths
            return found, True
        if is_identical(old, new):
            return (), False
        if kinds or type(old) is not Json or type(new) is not Json:
            return [Difference((), summary(old), summary(new))], False
        size = len(old.text) + len(new.text)
        memory.take(_PARSED_FACTOR * size)
        return differences.differences(old, new), size > _SHORT_BYTES


def _side_of(table: Table | None) -> Side:
    if table is None:
        return Side("", None)  # it has no collections to name
    return Side(table.name, table.reader.revision if isinstance(table.reader, AsOf) else None)


def _member_tables(states: States, key: str) -> list[MemberTable]:
    own = states.members and states.members(key)
    return [MemberTable(states.transaction, table, 0, own) for table in (states.old, states.new) if table is not None]


def _with_expiry(found: Iterable[Difference], old: Any, new: Any) -> Iterable[Difference]:
    """Add the difference between the expiry times of two entries, unless the pair is deleted."""
    if new is None or new.expires_at == (None if old is None else old.expires_at):
        return found
    return chain(found, [Difference(_EXPIRY, ABSENT if old is None else _expiry(old), _expiry(new))])


def _expiry(entry: Any) -> Any:
    return None if entry.expires_at is None else from_micros(entry.expires_at)


def _next_page(rows: Iterator[tuple[Any, ...]]) -> Rows:
    page = []
    size = 0
    while size < _PAGE_BYTES and (row := next(rows, None)) is not None:
        page.append(row)
        size += weight(row)
    return page
