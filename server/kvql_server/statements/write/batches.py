"""Choose the pairs for each commit of an UPDATE, DELETE or RESTORE with BATCHES.

Such a statement makes many commits, called batches. Each reads the pairs in the order of their keys, and begins after
the last key of the batch before. So the statement changes no pair twice, even if the new pair still satisfies the
condition. It depends only on the pairs that it changes: other clients can write to the rest of the namespace without a
conflict. The module ``executor.commands.batches`` makes the commits.

A pair that another client inserts is included if its key sorts after the current batch. A Redis server has no key
order. The server's time limit applies to each commit, while the client's timeout applies to the whole statement. After
a lost connection, the Python client resumes by itself. A statement with BATCHES can't change a primary key.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.changes import Changes
from kvql.errors import Error
from kvql.language.names import counted, sql_table
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Namespace
from kvql_server.engines.base import Page
from kvql_server.request.context import Call
from kvql_server.sql import expressions
from kvql_server.sql.expressions import Builder
from kvql_server.sql.expressions.access_path import Path, compared, intersect
from kvql_server.sql.history import retention
from kvql_server.sql.scans import pairs
from kvql_server.statements.watching.watcher import dropped
from kvql_server.statements.write.updates.new_fields import NewFields
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.sql.history.as_of import AsOf
    from kvql_server.statements.write.updates.update_delete import Change

READ_MAX: Final = 65_536
"""The number of pairs after which a batch ends, even if it has found only a few to change. Otherwise, a rare condition
would need one long batch, and a conflict would repeat all of it."""
BYTES_MAX: Final = 16 << 20
"""The size, in bytes, of the new pairs after which a batch ends."""
BATCH_PAIRS: Final = 1_000
"""The number of pairs that are read from a foreign store at a time."""
_PIECE: Final = 64
"""The number of pairs after which the size of the batch is checked."""

Command = pb.UpdateRowsCommand | pb.DeleteRowsCommand


def check(call: Call, command: Command | pb.RestoreCommand) -> None:
    """Raise an error if the statement has BATCHES and something that BATCHES does not support."""
    if not command.HasField("batch_size"):
        return
    if not command.batch_size:
        raise errors.error(errors.INVALID, "BATCHES OF must be at least 1", hint="BATCHES OF 1000")
    if getattr(command, "returning", None):
        raise errors.error(
            errors.NOT_SUPPORTED, "RETURNING is not supported with BATCHES", hint="remove either RETURNING or BATCHES"
        )
    if call.request.mode == pb.MODE_EXPLAIN_ANALYZE:
        raise errors.error(
            errors.NOT_SUPPORTED,
            "EXPLAIN ANALYZE is not supported with BATCHES",
            hint="remove either ANALYZE or BATCHES",
        )
    if call.lane.transaction is not None and call.request.mode == pb.MODE_RUN:
        raise errors.error(
            errors.ACTIVE_TRANSACTION,
            "BATCHES cannot be used inside a transaction",
            hint="run COMMIT first, or remove BATCHES",
        )


def suggest(call: Call, command: Command | pb.RestoreCommand, record: Namespace, error: Error) -> None:
    """Change the hint of an error to suggest BATCHES, if the change is too large for one commit and BATCHES can be
    used."""
    inside = call.lane.transaction is not None
    if (
        inside
        or call.request.mode != pb.MODE_RUN
        or getattr(command, "returning", None)
        or command.HasField("batch_size")
    ):
        return
    table = sql_table(command.namespace)
    if isinstance(command, pb.RestoreCommand):
        error.hint = (
            f"to restore the {record.item_noun}s in several smaller commits, use RESTORE FROM {table} … BATCHES"
        )
    elif isinstance(command, pb.UpdateRowsCommand):
        error.hint = f"to update the {record.item_noun}s in several smaller commits, use UPDATE {table} SET … BATCHES"
    else:
        error.hint = f"to delete the {record.item_noun}s in several smaller commits, use DELETE FROM {table} … BATCHES"


def shown(command: Command | pb.RestoreCommand) -> str:
    """Return the text with which EXPLAIN describes BATCHES, or an empty text without it."""
    return f", {counted(command.batch_size, 'pair')} in each commit" if command.HasField("batch_size") else ""


class Earlier:
    """The earlier state of a namespace, for all batches of a RESTORE. They share one scan, because to begin it takes
    time for each change since. Until ``close``, their commits do not push this state out of the history."""

    def __init__(self, call: Call, namespace: str, record: Namespace, reader: AsOf, path: Path) -> None:
        self._call, self._namespace, self.reader = call, namespace, reader
        self._scan = pairs.read(reader, namespace, path)
        self._pages: list[Page] = []
        """The pages that were read, from the one in which the last commit has ended."""
        if call.engine.abilities.is_only_server:
            retention.lift(call.engine, namespace, record)

    async def pages(self, after: str) -> AsyncIterator[Page]:
        cuts = [(page, bisect_right(page.keys, after)) for page in self._pages]
        self._pages = [Page(page.keys[at:], page.entries[at:]) for page, at in cuts if at < len(page)]
        for kept in list(self._pages):
            yield kept
        while (page := await anext(self._scan, None)) is not None:
            at = bisect_right(page.keys, after)
            self._pages.append(page := Page(page.keys[at:], page.entries[at:]))
            yield page

    async def close(self) -> None:
        self.reader.close()
        if self._call.engine.abilities.is_only_server:
            await retention.apply(self._call.engine, self._call.access.catalog, self._namespace)


class Batches:
    """The progress of a statement with BATCHES: what its commits have changed, and where the next batch begins."""

    def __init__(self, size: int) -> None:
        self._size_max = self.size = size
        """The number of pairs in the next commit."""
        self.pairs = 0
        self.noun = "pair"
        """The word for the pairs in messages."""
        self.commits = 0
        self.changes: Changes = ()
        self.after = ""
        """The last key that the batches have read so far. The next one begins after it."""
        self.ended = False
        """Whether the batches have read all pairs."""
        self.fixed: tuple[int, ...] = ()
        """Numbers that the first batch has found for all. A repeated request gets them, too."""
        self.counted, self.counting = Counter[str](), Counter[str]()
        """Figures for notices: those of the committed batches, and those of the running one."""
        self.earlier: Earlier | None = None
        self._since = -1
        """The revision in which the namespace was created."""
        self._read = 0
        self._total = 0
        self._skipped = Counter[Any]()
        self._doubts: dict[Any, Any] = {}
        self._surprises: dict[Any, Any] = {}
        self._found: set[Any] = set()
        self._builder: Builder | None = None
        self.new_fields: NewFields | None = None
        # what the running batch has done; it counts only after the commit
        self.last = ""
        self.is_last = False
        self._reads = self._changes = 0
        self._scan: AsyncIterator[Page] | None = None
        self._keys: list[str] = []
        """For a foreign store: the scan of all batches, and the keys that it has found and no batch has committed."""

    @property
    def in_order(self) -> bool:
        """Whether the batches read the pairs in the order of their keys."""
        return self._scan is None

    @property
    def position(self) -> str:
        """The text with which ``resume`` goes on after the running batch."""
        return "\0".join([*map(str, self.fixed), self.last])

    @property
    def percent(self) -> int:
        """How much of the namespace was read, in percent; 0 if unknown."""
        return min(99, self._read * 100 // self._total) if self._total else 0

    def measure(self, transaction: Transaction, call: Call, namespace: str, path: Path) -> None:
        """Find out how many pairs the statement has to read. This is known only for whole namespaces."""
        if not self._total and path.name == "full" and transaction.reach(namespace) is None:
            self._total = call.engine.size(transaction.storage(namespace))[0]

    async def begin(self, transaction: Transaction, namespace: str, path: Path, builder: Builder, call: Call) -> Path:
        """Begin the next batch, and return the part of ``path`` that is left."""
        self._builder, self.last, self.is_last, self._reads = builder, self.after, False, 0
        transaction.writes.new_file = None  # a batch is bounded, and a bulk commit would keep other writers out
        self.counting.clear()
        since = await call.access.catalog.since(transaction, namespace)
        if self._since not in (-1, since):
            raise dropped(namespace, again=since > 0)
        self._since = since
        self.measure(transaction, call, namespace, path)
        return self.rest(path)

    def rest(self, path: Path) -> Path:
        return intersect(path, compared(">", self.after)) if self.after else path

    def passed(self, last: str, reads: int, transaction: Transaction) -> bool:
        """Note that the running batch has read more pairs, up to the key ``last``. Return whether it must end."""
        self.last = last
        self._reads += reads
        return transaction.writes.bytes >= BYTES_MAX or self._reads >= READ_MAX

    def shrink(self) -> bool:
        """Halve the running batch, which was too large for a commit. Return False if this is not possible."""
        self.size = self._changes // 2
        return self.size > 0

    async def write(self, change: Change) -> None:
        """Read the pairs for the next batch, and let ``change`` write those that match."""
        transaction, call, namespace, path = change.transaction, change.call, change.namespace, change.plan.scan.path
        self.noun = change.record.item_noun
        rest = await self.begin(transaction, namespace, path, change.builder, call)
        if path.keys is None and not transaction.abilities.sorts_keys:
            read = self._unordered(transaction, namespace, path)
        else:
            read = (
                transaction.look(namespace, rest.start, rest.end)
                if rest.keys is None
                else pairs.read(transaction, namespace, rest)
            )
        left = self.size
        async for page in read:
            await call.work.turn()
            at = 0
            while at < len(page):
                end = at + min(left, _PIECE)
                few = page if end - at >= len(page) else Page(page.keys[at:end], page.entries[at:end])
                left -= await change.write(few)
                at = end
                if self.passed(few.keys[-1], len(few), transaction) or not left:
                    return
        self.is_last = True

    async def _unordered(self, transaction: Transaction, namespace: str, path: Path) -> AsyncIterator[Page]:
        """Yield the pairs of a foreign store that no batch has committed yet. One scan finds the keys for all batches.
        After a conflict, the batch reads the pairs of the same keys again."""
        if self._scan is None:
            scan = transaction.newest()
            scan.will_read(())
            self._scan = scan.look(namespace, path.start, path.end, "any")
            scan.close()
        at = 0
        while True:
            if at == len(self._keys):
                page = await anext(self._scan, None)
                if page is None:
                    return
                self._keys += page.keys
            keys = self._keys[at : at + BATCH_PAIRS]
            at += len(keys)
            entries = await transaction.reading.fetch(namespace, keys)
            yield Page.of((key, entry) for key, entry in zip(keys, entries, strict=True) if entry is not None)

    def result(self, count: int) -> Result:
        """Return the result of the statement if the running batch, which changes ``count`` pairs, is committed."""
        result = Result(row_count=self.pairs + count, completed=self.commits + (count > 0), changes=self.changes)
        builder, self._changes = self._builder, count
        if self.is_last and builder is not None:
            # the notices are about all batches, not only about the last one
            for kind, number in self._skipped.items():
                builder.skipped.types[kind] += number
            builder.skipped.doubts |= self._doubts
            builder.skipped.surprises |= self._surprises
            for field in builder.paths.values():
                field.found = field.found or field.steps in self._found
            result.notices = expressions.notices(builder)
        return result

    def committed(self, result: Result) -> None:
        """Count the running batch, which was committed. ``result`` is the result of the statement up to now."""
        self.pairs, self.commits = result.row_count, result.completed
        self.changes = result.changes
        self.after, self.ended = self.last, self.is_last
        self._read += self._reads
        self.counted += self.counting
        self.size = min(self._size_max, self.size + self.size // 8 + 1)
        if self._keys and not self.is_last:
            del self._keys[: self._keys.index(self.last) + 1]
        if self._builder is not None:
            self._skipped.update(self._builder.skipped.types)
            self._doubts = self._builder.skipped.doubts | self._doubts
            self._surprises |= self._builder.skipped.surprises
            self._found |= {field.steps for field in self._builder.paths.values() if field.found}

    def resume(self, done: Result, position: str) -> None:
        """Go on at a position, because earlier batches of the same request were committed."""
        self.changes = done.changes
        *fixed, self.after = position.split("\0")
        self.pairs, self.commits, self.fixed = done.row_count, done.completed, tuple(map(int, fixed))
