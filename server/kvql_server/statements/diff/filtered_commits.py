"""Find the changes of the commits that satisfy a condition, for ``SHOW DIFF REVISION … WHERE``.

Other commits can lie between the chosen ones, so comparing the first state with the last would show their changes too.
Instead, the commits of each table are split into *runs* of chosen commits, and each run is compared on its own. The
results are then joined wherever one run continues from the value that an earlier one has left::

    chosen   price 5 → 6                 chosen   price 5 → 6
    other    name  a → b                 other    price 6 → 10
    chosen   price 6 → 7                 chosen   price 10 → 11
    result   price 5 → 7                 result   price 5 → 6, price 10 → 11

The commits that remove expired pairs are never chosen. The results that are joined must fit in ``query_bytes_max``.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Hashable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import groupby
from typing import Any, Final, NamedTuple

from kvql.language.names import listed
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql.values.differences import ABSENT, Difference, Path, differences, is_identical
from kvql_server.engines.base import SYSTEM_NAMESPACE, Summary
from kvql_server.model.validation import is_head
from kvql_server.request.memory import Memory, weight
from kvql_server.sql.expressions.access_path import FULL
from kvql_server.sql.history import erased
from kvql_server.statements.diff.cancelled_changes import ReversalSearch
from kvql_server.statements.diff.definitions import Redefinition
from kvql_server.statements.diff.pairs import Candidate, States, candidates
from kvql_server.statements.diff.revisions import CatalogChanges, Run, check_numbers, has_same_columns, states_of
from kvql_server.statements.show_history.history_visibility import Sight, Table
from kvql_server.statements.show_history.named_keys import NamedKeys
from kvql_server.statements.undoing.driver.selection import Selection
from kvql_server.transaction import Transaction

_ENTRY_BYTES: Final = 200
"""The estimated memory of a pair's change, without its key and values."""
_REVISION_BYTES: Final = 80


class PairChange(NamedTuple):
    """A pair before and after a run, or after several runs with no other change to this pair between them."""

    run: Run
    old: Any
    new: Any


class Interleaved:
    """A table in which other commits lie between the chosen ones."""

    def __init__(self, transaction: Transaction, sight: Sight, table: Table, runs: Sequence[Run]) -> None:
        self.namespace = table.name
        self.is_secret = table.record.is_secret
        self.states_of = partial(states_of, transaction, sight, table)
        self._snapshot = sight.snapshot
        self._table = table
        self._work = sight.call.work
        self._runs = runs

    async def changes(self, memory: Memory) -> dict[str, list[PairChange]]:
        """Return the changes of each pair, oldest first."""
        found: dict[str, list[PairChange]] = {}
        for run in self._runs:
            with ExitStack() as closing:
                async for page in self._candidates(run, closing, memory):
                    for key, old, new in page:
                        earlier = found.setdefault(key, [])
                        if earlier and _is_same(earlier[-1].new, old):
                            first = earlier.pop()
                            memory.give_back(_size(key, first))
                            change = PairChange(Run(first.run.before, run.last), first.old, new)
                        else:
                            change = PairChange(run, old, new)
                        memory.take(_size(key, change))
                        earlier.append(change)
        return found

    def _candidates(self, run: Run, closing: ExitStack, memory: Memory) -> AsyncIterator[list[Candidate]]:
        if run.existed and run.exists and has_same_columns(self._table.record, run.before, run.last):
            return self._written(run)
        return candidates(self.states_of(run, closing), FULL, self._work, memory)

    async def _written(self, run: Run) -> AsyncIterator[list[Candidate]]:
        """Read a run's changes from the history. Opening its two states would cost a pass over all later commits."""
        table = self._table
        conversion = table.record.conversion and table.record.conversion.until(run.last)
        async for page in self._snapshot.changes(table.storage, run.before, run.last):
            await self._work.turn()
            shown = [one for one in page if table.reach is None or not table.reach.hides(one.key)]
            if conversion is None:
                yield [(one.key, one.previous, one.entry) for one in shown]
            else:
                yield [(one.key, conversion.entry(one.previous), conversion.entry(one.entry)) for one in shown]


def _size(key: str, change: PairChange) -> int:
    return _ENTRY_BYTES + len(key) + sum([weight(entry.value) for entry in change[1:] if entry is not None])


def _is_same(one: Any, other: Any) -> bool:
    if one is None or other is None:
        return one is other
    if is_head(one.value) and one.revision != other.revision:  # equal heads can have different members
        return False
    return is_identical(one.value, other.value) and one.expires_at == other.expires_at


def joined(steps: Iterable[Sequence[Difference]]) -> Iterator[Difference]:
    """Combine the differences of one pair from several runs: 5 → 6 and 6 → 7 at the same path become 5 → 7."""
    found: list[Difference] = []
    combined: set[int] = set()
    latest: dict[Path, int] = {}
    for step in steps:
        added = set()
        for one in step:
            at = latest.get(one.path)
            if at is not None and _continues(found[at], one):
                found[at] = found[at]._replace(new=one.new)
                combined.add(at)
                continue
            added.add(one.path)
            latest[one.path] = len(found)
            found.append(one)
        # Combining moves a change to an earlier row. It must not pass a change of a value around it, or inside it.
        around = {prefix for path in added for prefix in _prefixes(path)}
        latest = {path: at for path, at in latest.items() if path not in around and added.isdisjoint(_prefixes(path))}
    for at, one in enumerate(found):
        yield from differences(one.old, one.new, one.path) if at in combined else [one]


def _prefixes(path: Path) -> list[Path]:
    return [path[:length] for length in range(len(path))]


def _continues(earlier: Difference, later: Difference) -> bool:
    if not earlier.path or any(isinstance(step, int) for step in earlier.path):
        return False  # whole values are joined as pairs, and a position in an array may mean another item by now
    if earlier.new is ABSENT or later.old is ABSENT:
        return earlier.new is later.old
    return next(differences(earlier.new, later.old), None) is None


class ChosenCommits:
    """The commits that satisfy a condition, in a range or in the whole history. Call ``prepare`` first."""

    def __init__(self, transaction: Transaction, sight: Sight, command: pb.ShowDiffCommand) -> None:
        self._transaction = transaction
        self._sight = sight
        self._call = sight.call
        self._command = command
        self._chosen: set[int] = set()
        self._catalogs: dict[int, CatalogChanges] = {}
        """The changes of the catalog in each commit between the chosen ones, and in these, oldest first."""
        self._runs: list[tuple[Table, list[Run]]] = []
        self.redefinitions: list[Redefinition] = []
        self.named_keys: NamedKeys | None = None
        """If the condition names keys, only these are shown."""

    async def prepare(self, asking: Transaction) -> list[Notice]:
        """Choose the commits and find their runs. ``asking`` is the user's transaction, which gives ``now()``."""
        command = self._command
        first = 1
        last = self._transaction.revision
        if command.HasField("first"):
            first = command.first
            last = command.last if command.HasField("last") else first
            check_numbers(first, last, self._transaction.revision)
        selection = Selection(self._call, first, last, self._sight.subject, has_range=command.HasField("first"))
        await selection.read(asking, command.where)
        self._chosen = selection.chosen
        self.named_keys = selection.named_keys
        if not self._chosen:
            notice = Notice("no commit matches the condition", "SHOW HISTORY VERBOSE lists the commits")
            return [
                notice,
                *selection.of_condition,
                *(await self._ended(selection, first - 1) if command.HasField("first") else []),
            ]
        before = min(self._chosen) - 1
        last = max(self._chosen)
        for revision in sorted([one.revision for one in await self._commits(SYSTEM_NAMESPACE, before, last)]):
            self._catalogs[revision] = await CatalogChanges.read(self._sight, revision - 1, revision)
        await self._read_definitions()
        erased_changes = 0
        for table in sorted(self._sight.tables.values(), key=lambda one: (one.name, one.since)):
            is_named = self.named_keys is None or table.name in self.named_keys.by_table
            if is_named and table.since < last and table.record.view is None:
                erased_changes += await self._add_table(table, max(before, table.since), last)
        notices = [erased.skipped(erased_changes)] if erased_changes else []
        notices += selection.of_condition
        return notices + await self._ended(selection, first - 1 if command.HasField("first") else before)

    def states(self, closing: ExitStack) -> Iterator[States | Interleaved]:
        """Yield what to compare in each namespace. States stay open until the next ones, or until ``closing`` ends."""
        opened = closing.enter_context(ExitStack())
        for table, runs in self._runs:
            if len(runs) == 1:
                yield states_of(self._transaction, self._sight, table, runs[0], opened)
                opened.close()
            else:
                yield Interleaved(self._transaction, self._sight, table, runs)

    def reversals(self) -> ReversalSearch:
        before = min(self._chosen, default=1) - 1
        return ReversalSearch(self._sight, before, max(self._chosen, default=0), self._chosen, self.named_keys)

    async def _commits(self, storage: str, before: int, last: int) -> list[Summary]:
        found: list[Summary] = []
        await self._call.work.turn()
        async for page in self._sight.snapshot.commits(storage, before, last):
            await self._call.work.turn()
            self._call.work.take(_REVISION_BYTES * len(page))
            found += page
        return found

    async def _add_table(self, table: Table, before: int, last: int) -> int:
        """Find the runs of a table. Return how many changes of the chosen commits PURGE has erased there."""
        storage = table.storage
        oldest, _ = await self._call.engine.find_oldest(storage)
        before = max(before, oldest)
        commits = await self._commits(storage, before, last)
        redefined = [at for at, catalog in self._catalogs.items() if at > before and storage in catalog.existence]
        revisions = sorted({*redefined, *[commit.revision for commit in commits]})
        runs = []
        for is_chosen, group in groupby(revisions, self._chosen.__contains__):
            run = list(group)
            if is_chosen:
                existed = self._exists(storage, run[0], run[0] - 1)
                runs.append(Run(run[0] - 1, run[-1], existed, self._exists(storage, run[-1], run[-1])))
        if runs:
            self._runs.append((table, runs))
        return 0 if table.reach else sum([commit.erased for commit in commits if commit.revision in self._chosen])

    def _exists(self, storage: str, commit: int, revision: int) -> bool:
        """Return whether a table that a commit has changed existed at the ``revision`` just before or after it."""
        return commit not in self._catalogs or self._catalogs[commit].exists(storage, revision)

    async def _read_definitions(self) -> None:
        latest: dict[Hashable, int] = {}
        found: list[Redefinition] = []
        shown = self._chosen if self.named_keys is None else self._chosen - self.named_keys.other_definitions.keys()
        for revision, catalog in self._catalogs.items():
            for one in await catalog.redefinitions() if revision in shown else ():
                at = latest.get(one.identity)
                if at is not None and found[at].new == one.old:
                    found[at] = one._replace(old=found[at].old)
                else:
                    latest[one.identity] = len(found)
                    found.append(one)
        self.redefinitions = sorted([one for one in found if one.old != one.new], key=lambda one: one.name)

    async def _ended(self, selection: Selection, before: int) -> list[Notice]:
        """Name the tables that may have changed after a revision, but whose history doesn't reach back to it."""
        names = []
        for storage, table in self._sight.tables.items():
            if selection.is_unrelated_cache(table):
                continue
            oldest, _ = await self._call.engine.find_oldest(storage)
            # for a user with hidden keys, the notice must not depend on them
            changed = None if table.reach else self._sight.snapshot.changed(storage)
            if (
                table.record.view is None
                and oldest > max(before, table.since)
                and (changed is None or changed > before)
            ):
                names.append(table.name)
        if not names:
            return []
        return [Notice(f"the history of {listed(sorted(names))} does not go back to revision {before + 1}")]
