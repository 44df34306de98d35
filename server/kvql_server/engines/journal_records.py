"""The records of which a journal consists: the changes of a namespace, in the order of their commits."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import repeat
from typing import Any, Final, TypeAlias

import msgspec

from kvql_server.engines.base import Change, Commit, Page
from kvql_server.engines.entries import Meta
from kvql_server.engines.sizes import value_bytes

STEP_BYTES: Final = 160
STATE_BYTES: Final = 80
VALUE_BYTES: Final = 40
PUT_BYTES: Final = 16
"""The approximate memory, in bytes, of a change (``STEP_BYTES``), of the earlier state of the pair (``STATE_BYTES``),
of the value in this state (``VALUE_BYTES``), and of a new pair in a bulk load (``PUT_BYTES``). The characters of keys
and texts are not included. Measured with ``make bench ROW=history``."""

LATER: Final = object()
"""The new state of a step that was read from a file. It is the old state of the key's next step, or the present one."""
INSERTED, UPDATED, DELETED, EXPIRED = range(4)
"""The kinds of steps, as the archive stores them."""
NO_STATE: Final = 2**63 - 1
"""Stands for the oldest replaced revision in a block whose steps have only created pairs."""


class Step(msgspec.Struct, frozen=True, gc=False):
    """The change of one pair by one commit. ``previous`` is the pair's old value and metadata, ``entry`` the new."""

    revision: int
    meta: Any
    """Time, user and comment of the commit (``entries.Meta``)."""
    key: str
    entry: Any
    previous: Any
    expired: bool = False
    facts: str = ""
    """See ``base.Put.facts``."""


class Erased(Step, frozen=True, gc=False):
    """Takes the place of a step that PURGE has erased. It has an empty key and no states, and comes last in its commit.
    Code that asks for the type ``Step`` passes over it."""

    rows: int = 0
    """1 if the step had created its pair, and -1 if it had removed it."""
    told: Change | None = None
    """The change without its old state, if the PURGE itself has made it. Running watches need it; no file has it."""


class Puts(msgspec.Struct, frozen=True, gc=False):
    """Many successive commits, each of which created one pair. ``revision`` is the number of the last commit."""

    revision: int
    meta: Any
    keys: Sequence[str]
    entries: Sequence[Any]

    @property
    def first(self) -> int:
        return self.revision - len(self.keys) + 1

    def steps(self, after: int, until: int) -> list[Step]:
        """Return a step for each commit after the revision ``after``, up to ``until``."""
        chosen = slice(max(0, after + 1 - self.first), max(0, until + 1 - self.first))
        revisions = range(self.first, self.revision + 1)[chosen]
        return list(map(Step, revisions, repeat(self.meta), self.keys[chosen], self.entries[chosen], repeat(None)))


class RunMeta(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A :class:`Puts` without its pairs, as a checkpoint contains it."""

    first: int
    last: int
    meta: Meta


class Sweep(msgspec.Struct, frozen=True):
    """The removal of all pairs of a namespace by one commit. The keys in ``kept`` are left out: each has a
    :class:`Step`.

    ``table`` has the removed pairs. The journal calls ``forget`` when it no longer needs this record.
    """

    revision: int
    meta: Any
    table: Any
    kept: frozenset[str]
    bytes: int
    forget: Callable[[], None]
    erased: frozenset[str] = frozenset()
    """The keys of those pairs in ``table`` that PURGE has erased."""

    def states(self) -> Iterator[tuple[str, Any]]:
        kept = self.kept
        return (pair for pair in self.table.live_pairs() if pair[0] not in kept)


class Pending(msgspec.Struct, frozen=True, eq=False):
    """A large commit that is still being applied. Changes that are already in the tables have records before this one.

    ``keys`` contains the keys of the remaining writes, and perhaps some others.
    """

    revision: int
    meta: Any
    keys: Collection[str]
    finish: Callable[[], None]
    """A function that applies the remaining writes of the commit at once."""


Record: TypeAlias = Step | Puts | Sweep | Pending


def steps_in(record: Record) -> Iterable[Step]:
    """Return a step for each change in a record."""
    if type(record) is Puts:
        return record.steps(0, record.revision)
    if type(record) is Sweep:
        return (Step(record.revision, record.meta, key, None, state) for key, state in record.states())
    return (record,) if isinstance(record, Step) else ()


def with_erased(commit: Commit, records: Sequence[Record]) -> Commit:
    """Add to a commit what its records still show of erased changes."""
    erased = [record for record in records if type(record) is Erased]
    told = [record.told for record in erased if record.told]
    return msgspec.structs.replace(commit, erased_rows=sum([record.rows for record in erased]), told=told)


def replacing(steps: list[Step], written_by: int | None) -> list[Step]:
    """Return the steps that replace or remove a state of at most this revision, or all if it is None."""
    if written_by is None:
        return steps
    return [step for step in steps if step.previous is not None and step.previous.revision <= written_by]


def page_of(steps: Sequence[Step]) -> Page:
    return Page([step.key for step in steps], steps)


def state_bytes(entry: Any) -> int:
    """Return the approximate memory, in bytes, of an earlier state of a pair."""
    return STATE_BYTES + VALUE_BYTES + value_bytes(entry.value)


def step_bytes(step: Step) -> int:
    """Return the approximate memory, in bytes, of the change of a pair, with the earlier state of the pair."""
    return STEP_BYTES if step.previous is None else STEP_BYTES + state_bytes(step.previous)


def changes_of(record: Record) -> int:
    """Return how many changes a record of the journal contains."""
    return len(record.keys) if type(record) is Puts else 1


def bytes_of(record: Record) -> int:
    """Return the approximate memory, in bytes, of a record of the journal."""
    if isinstance(record, Step):
        return step_bytes(record)
    if type(record) is Puts:
        return STEP_BYTES + PUT_BYTES * len(record.keys)
    return record.bytes if type(record) is Sweep else 0
