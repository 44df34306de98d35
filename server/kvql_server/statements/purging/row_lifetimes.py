"""Read the retained versions of a table's keys, and divide them into lifetimes (*lives*), each from an insertion to a
deletion."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Hashable
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec

from kvql.values import Json
from kvql_server.catalog import column_history
from kvql_server.catalog.records import Namespace
from kvql_server.engines.admin_interface import Erasing
from kvql_server.engines.base import Page, Summary
from kvql_server.engines.journal_records import Step
from kvql_server.engines.sizes import pair_bytes
from kvql_server.model.write_metadata import earlier_key
from kvql_server.request.context import Call
from kvql_server.sql.expressions.access_path import Path, point
from kvql_server.sql.history import row_facts
from kvql_server.transaction import Transaction
from kvql_server.transaction.schema_converting_snapshot import as_stored

NOW: Final = 2**62
"""The end of a state that was the present one when the statement began."""
_KEYS_ONE_BY_ONE: Final = 16
"""Each read goes through all history that is in memory. So more keys are read as one range."""
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode

Cells: TypeAlias = dict[str, Hashable]


class State(NamedTuple):
    """An entry as it is stored, and the revision that has replaced or removed it."""

    entry: Any
    end: int


class Life:
    """The states of one key from an insertion up to a deletion, as far as they are kept."""

    __slots__ = ("first", "key", "states")

    def __init__(self, key: str, first: int) -> None:
        self.key = key
        self.first = first
        """The revision of its first state. It is 0 in the oldest life of a key, whose earlier history has ended."""
        self.states: list[State] = []

    @property
    def last(self) -> Any:
        return self.states[-1].entry

    @property
    def end(self) -> int:
        return self.states[-1].end

    @property
    def created(self) -> int:
        """The revision of its insertion, or 0 if the history no longer has this state."""
        entry = self.states[0].entry
        revision: int = entry.revision
        return revision if entry.version == 1 else 0


class Past:
    """The history of one table up to the snapshot of the statement. It ignores the rights of the user."""

    def __init__(
        self,
        transaction: Transaction,
        call: Call,
        engine: Erasing,
        name: str,
        record: Namespace,
        known: column_history.Layouts,
    ) -> None:
        self.name = name
        self.record = record
        self.storage = record.storage_of(name)
        self.layouts = known
        self.conversion = known.conversion()
        self.snapshot = as_stored(transaction.snapshot)
        self.work = call.work
        self._engine = engine
        self._lives: dict[str, list[Life]] = {}
        self.overwritten: set[tuple[str, int]] = set()
        """The loaded keys that another pair has moved onto, as with Redis's RENAME, and the revisions of this."""

    async def former(self, path: Path) -> AsyncIterator[Page]:
        """Yield the steps that have replaced or removed the pairs of a path, by key and then by revision."""
        ranges = [(path.start, path.end)]
        if path.keys is not None:
            ranges = [(key, key + "\0") for key in sorted(path.keys)]
        if len(ranges) > _KEYS_ONE_BY_ONE:
            ranges = [(ranges[0][0], ranges[-1][1])]
        for start, end in ranges:
            async for page in self._engine.former(self.storage, self.snapshot.revision, start, end):
                await self.work.turn()
                if path.keys is not None:
                    page = Page.of(pair for pair in page if pair[0] in path.keys)
                if len(page):
                    yield page

    async def load(self, keys: Collection[str]) -> None:
        """Read the lives of some keys, for :meth:`lives`."""
        steps: dict[str, list[Step]] = {key: [] for key in keys if key not in self._lives}
        if not steps:
            return
        async for page in self.former(point(*steps)):
            for key, step in page:
                self.work.take(pair_bytes(key, step.previous.value))
                steps[key].append(step)
                if earlier_key(step.facts):
                    self.overwritten.add((key, step.revision))
        async for some in self.work.pieces(sorted(steps)):
            for key, present in zip(some, await self.snapshot.get_many(self.storage, some), strict=True):
                states = [State(step.previous, step.revision) for step in steps[key]]
                self._lives[key] = _divided(key, states if present is None else [*states, State(present, NOW)])

    async def commit(self, revision: int) -> Summary | None:
        pages = self.snapshot.commits(self.storage, revision - 1, revision)
        commits = [commit async for page in pages for commit in page]
        return commits[0] if commits else None

    async def moves(self, revision: int) -> AsyncIterator[row_facts.Move]:
        """Yield the changes of keys that a commit has recorded."""
        commit = await self.commit(revision)
        if commit is not None and commit.updated + min(commit.inserted, commit.deleted):
            async for move in row_facts.moves(self.snapshot, self.storage, revision - 1, revision, self.work):
                yield move

    def life_until(self, key: str, revision: int) -> Life | None:
        """Return the life that a commit has ended."""
        return next((life for life in self._lives[key] if life.end == revision), None)

    def lives(self, key: str) -> list[Life]:
        """Return the lives of a key, oldest first."""
        return self._lives[key]

    def life_with(self, key: str, revision: int) -> Life | None:
        """Return the life with the state that a commit has written."""
        found = (life for life in self._lives[key] if life.states[0].entry.revision <= revision <= life.last.revision)
        return next(found, None)

    def value(self, entry: Any) -> Any:
        """Return the value of a stored entry, with today's names of the columns."""
        return self.conversion.value(entry.value, entry.revision)

    def cells(self, entry: Any) -> Cells:
        """Return the columns of a row, or the members of a document. Any other value is one cell without a name."""
        value = self.value(entry)
        if type(value) is Json and value.text.startswith("{"):
            return {name: bytes(cell) for name, cell in _members(value.text).items()}
        return {"": repr(value)}


def _divided(key: str, states: list[State]) -> list[Life]:
    lives: list[Life] = []
    for state in states:
        if not lives or state.entry.version == 1:
            lives.append(Life(key, state.entry.revision if lives else 0))
        lives[-1].states.append(state)
    return lives
