"""Write and read the history in a checkpoint: the recent changes of all namespaces
(``docs/internals/format/checkpoint.md``).

A change is written with the old state of its pair, but without the new one. The new state is found when the file is
read: it is the old state of the pair's next change, or the present state. The creation of a pair is usually not
written, because the pair itself shows the revision at which it was created.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, Final, Protocol

import msgspec

from kvql.support.records import NamedTuple
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.definitions import DEFINITIONS, table_name
from kvql_server.engines.entries import Entry, Meta
from kvql_server.engines.hashtable.checkpoint_columns import (
    decode_states,
    encode_metas,
    encode_states,
    numbers_bytes,
    numbers_of,
)
from kvql_server.engines.journal import Journal
from kvql_server.engines.journal_records import LATER, Erased, Puts, Record, RunMeta, Step, Sweep, state_bytes, steps_in

BLOCK_STEPS: Final = 2048
BLOCK_BYTES: Final = 4 << 20
_GONE: Final = 1
_EXPIRED: Final = 2
_HAD: Final = 4
"""The flags of a change in a checkpoint: the pair was removed; it had expired; it had existed before the change."""
_ERASED: Final = {-1: 8, 0: 16, 1: 24}
"""The flags of a change that PURGE has erased, for each value of ``Erased.rows``."""
_ERASED_ROWS: Final = {flags: rows for rows, flags in _ERASED.items()}

_encode: Final = msgspec.msgpack.Encoder().encode


class Kept(NamedTuple):
    """The recent changes of a namespace that a new checkpoint must contain."""

    namespace: str
    floor: int
    floor_time: int | None
    records: list[Record]
    runs: Sequence[RunMeta] = ()
    """The bulk loads of earlier checkpoints that have no records."""


class StateColumns(msgspec.Struct, array_like=True):
    types: bytes
    values: list[Any]
    revisions: bytes
    metas: list[Meta]
    which: bytes
    extras: list[tuple[int, int, int, int | None]]


class FactColumn(msgspec.Struct, array_like=True, frozen=True):
    """The different facts of some steps, and for each step the index of its own, unless all are equal."""

    texts: list[str]
    which: list[int]

    @classmethod
    def of(cls, facts: Sequence[str]) -> FactColumn | None:
        if not any(facts):
            return None
        numbers = {text: number for number, text in enumerate(dict.fromkeys(facts))}
        return cls(list(numbers), [numbers[text] for text in facts] if len(numbers) > 1 else [])

    def at(self, index: int) -> str:
        return self.texts[self.which[index] if self.which else 0]


class StepColumns(msgspec.Struct, array_like=True, frozen=True):
    """Some changes of a namespace, as a checkpoint contains them: a list of all keys, then all revisions, and so on.

    ``states`` has the old states of the changed pairs, in the same order. A new pair has no old state.
    """

    namespace: str
    keys: list[str]
    flags: bytes
    revisions: bytes
    metas: list[Meta]
    which: bytes
    states: StateColumns
    facts: FactColumn | None = None


class JournalRow(msgspec.Struct, array_like=True, frozen=True):
    namespace: str
    floor: int
    floor_time: int | None
    runs: list[RunMeta] = []


class _Head(msgspec.Struct, array_like=True, frozen=True):
    namespace: str


_decode_head: Final = msgspec.msgpack.Decoder(_Head).decode
decode_steps: Final = msgspec.msgpack.Decoder(StepColumns).decode
decode_journals: Final = msgspec.msgpack.Decoder(list[JournalRow]).decode
"""Decodes the block of a checkpoint that tells how far the history of each namespace reaches back. ``decode_steps``
decodes a block with changes. Both raise ``msgspec.DecodeError`` if the content is invalid."""


# ── writing ───────────────────────────────────────────────────────────────────────────────────────────────────────


def keep(journals: list[Journal], now: int, revision: int) -> list[Kept]:
    """Return each namespace's changes that a checkpoint must contain. ``revision`` is the newest one of the store."""
    out: list[Kept] = []
    for journal in journals:
        journal.trim(now)
        if journal.keep_us:
            records = journal.records(journal.floor, revision)
            runs = [run for run in journal.implied_runs if run.last > journal.floor]
            out.append(Kept(journal.namespace, journal.floor, journal.floor_time, records, runs))
        else:
            out.append(Kept(journal.namespace, revision, now, []))
    return out


def step_blocks(kept: Kept) -> Iterator[tuple[bytes, int]]:
    """Encode the changes of a namespace in blocks for a checkpoint. Return each block with its number of changes."""
    steps = steps_of(kept.records, is_complete=kept.namespace == DEFINITIONS)
    return ((encode_steps(kept.namespace, block), len(block)) for block in blocks_of(steps))


def blocks_of(steps: Iterable[Step]) -> Iterator[list[Step]]:
    block: list[Step] = []
    size = 0
    for step in steps:
        block.append(step)
        if step.previous is not None:
            size += state_bytes(step.previous)
        if len(block) >= BLOCK_STEPS or size >= BLOCK_BYTES:
            yield block
            block, size = [], 0
    if block:
        yield block


def steps_of(records: list[Record], *, is_complete: bool = False) -> Iterator[Step]:
    """Return the changes one by one. Unless ``is_complete``, leave out a creation if the pair shows all about it."""
    # The creations in these commits can't be inferred from the pairs, because PURGE may have erased some of them.
    purged = {record.revision for record in records if type(record) is Erased}
    for record in records:
        if type(record) is Erased or (type(record) is Step and record.revision in purged):
            yield record
        elif type(record) is Step:
            is_described = record.meta.statements or record.meta.origin or record.facts
            if record.previous is not None or type(record.entry) is not Entry or is_described or is_complete:
                yield record
        elif type(record) is Sweep:
            yield from steps_in(record)


def _flags_of(step: Step) -> int:
    if type(step) is Erased:
        return _ERASED[step.rows]
    return (
        (_GONE if step.entry is None else 0)
        | (_EXPIRED if step.expired else 0)
        | (_HAD if step.previous is not None else 0)
    )


def encode_steps(namespace: str, steps: list[Step]) -> bytes:
    flags = bytes(map(_flags_of, steps))
    metas, which = encode_metas([step.meta for step in steps])
    states = encode_states([step.previous for step in steps if step.previous is not None])
    revisions = numbers_bytes(array("q", [step.revision for step in steps]))
    columns = namespace, [step.key for step in steps], flags, revisions, metas, which, states
    facts = FactColumn.of([step.facts for step in steps])
    return _encode(columns if facts is None else (*columns, facts))


def journals_payload(kept: list[Kept]) -> bytes:
    """Encode the last block of a checkpoint: how far the history of each namespace reaches back."""
    rows = [(one.namespace, one.floor, one.floor_time, _runs_of(one)) for one in kept]
    return _encode([row if row[-1] else row[:-1] for row in rows])


def _runs_of(kept: Kept) -> list[RunMeta]:
    """Return the bulk loads. They get no steps, and their pairs have neither the statements nor the origin."""
    later = [RunMeta(record.first, record.revision, record.meta) for record in kept.records if type(record) is Puts]
    return [*kept.runs, *later]


def namespace_of(payload: bytes) -> str:
    """Return the namespace whose changes are in this block. Raises ``msgspec.DecodeError`` if the block is invalid."""
    return _decode_head(payload).namespace


# ── reading ───────────────────────────────────────────────────────────────────────────────────────────────────────


class JournalOwner(Protocol):
    """The part of ``Store`` that loading the history needs."""

    unknown: tuple[int, int | None]

    def journal(self, namespace: str) -> Journal: ...
    def current(self, namespace: str, key: str) -> Entry | None: ...
    def first_puts(self, namespace: str, after: int, until: int) -> Iterator[tuple[str, Entry]]: ...


class Past:
    """Collects the changes that a checkpoint contains, and adds them to the journals after all pairs were read."""

    def __init__(self) -> None:
        self._steps: dict[str, list[Step]] = {}

    def add(self, payload: bytes) -> None:
        """Read a block with changes of one namespace, and keep them until :meth:`load` is called."""
        namespace, steps = read_steps(payload)
        self._steps.setdefault(namespace, []).extend(steps)

    def load(self, payload: bytes, store: JournalOwner, revision: int) -> None:
        """Read the last block of the checkpoint, and add the collected changes to the history of their namespaces. Call
        this after all pairs were read into the tables."""
        rows = decode_journals(payload)
        if all(row.namespace != DEFINITIONS for row in rows):  # before format 11
            rows += [
                JournalRow(DEFINITIONS, row.floor, row.floor_time) for row in rows if row.namespace == SYSTEM_NAMESPACE
            ]
        for row in rows:
            journal = store.journal(row.namespace)
            steps = self._steps.pop(row.namespace, [])
            journal.load(row.floor, row.floor_time, linked(steps, partial(store.current, table_name(row.namespace))))
            journal.newest = max(journal.newest, row.floor)
            if row.floor < revision and row.namespace != DEFINITIONS:
                journal.implied, journal.implied_until = partial(store.first_puts, row.namespace), revision
                journal.implied_runs = row.runs
        # The last block of a checkpoint lists every namespace that ever changed. So other namespaces have no earlier
        # changes.
        store.unknown = (0, None)
        if self._steps:
            raise ValueError(f"namespace {next(iter(self._steps))} has history, but no journal")


def read_steps(payload: bytes) -> tuple[str, list[Step]]:
    """Decode a block with changes. Return their namespace, and the changes without their new states."""
    columns = decode_steps(payload)
    states = iter(decode_states(columns.states))
    revisions, which = numbers_of("q", columns.revisions), numbers_of("H", columns.which)
    steps: list[Step] = []
    for key, flags, revision, number in zip(columns.keys, columns.flags, revisions, which, strict=True):
        if flags in _ERASED_ROWS:
            steps.append(Erased(revision, columns.metas[number], "", None, None, rows=_ERASED_ROWS[flags]))
            continue
        previous = next(states) if flags & _HAD else None
        entry = None if flags & _GONE else LATER
        facts = "" if columns.facts is None else columns.facts.at(len(steps))
        steps.append(Step(revision, columns.metas[number], key, entry, previous, bool(flags & _EXPIRED), facts))
    if next(states, None) is not None:
        raise ValueError("the history contains old row versions that do not belong to any change")
    return columns.namespace, steps


def linked(steps: list[Step], present: Callable[[str], Entry | None]) -> list[Step]:
    """Add to each change the new state of its pair: the old state of the pair's next change, or the present state."""
    after: dict[str, Any] = {}
    out: list[Step] = []
    for step in reversed(steps):
        if step.entry is LATER:
            entry = after[step.key] if step.key in after else present(step.key)
            if entry is None:
                raise ValueError(f"the row version for revision {step.revision} is missing")
            out.append(Step(step.revision, step.meta, step.key, entry, step.previous, False, step.facts))
        else:
            out.append(step)
        after[step.key] = step.previous
    out.reverse()
    return out
