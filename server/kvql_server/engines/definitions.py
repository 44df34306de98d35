"""The history of definitions: those records of the system namespace that describe namespaces and sequences.

The system namespace keeps no history, because it has passwords and signing keys. Its journal copies the changes of
definitions to a second journal, which is kept as long as the longest history of any namespace. A namespace that is
removed permanently leaves this history, too. ``catalog.records`` describes the keys and values.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Any, Final, TypeAlias

import msgspec

from kvql.support.records import NamedTuple
from kvql.values import Json
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.journal import Journal
from kvql_server.engines.journal_records import Pending, Record, Step

DEFINITIONS: Final = "$definitions"
"""The name of the second journal. No table has this name."""
ERASED_KEY: Final = "erased/table"
"""The system key that is written whenever a namespace is removed permanently. It has no value. Its history is all that
remains of the namespace: who erased it, and when."""
UNDO_KEY: Final = "undo/record"
"""The system key that an undo writes if the data is already correct, so that there is a commit to hold its record. It
has no value."""
PREFIXES: Final = ("namespace/", "dropped/", "sequences/", "schema/", "type/", "layout/", ERASED_KEY, UNDO_KEY)
_COUNTER: Final = "sequence/"
_STORAGE: Final = "storage/"
_NOTED: Final = (*PREFIXES, _COUNTER, _STORAGE)

States: TypeAlias = set[tuple[str, int]]
"""The keys of some records, each with the revision that wrote it."""


def is_kept(key: str, entry: object) -> bool:
    """Return whether the change of a system key to ``entry`` has a history. A counter has one only for its removal."""
    return key.startswith(PREFIXES) or (entry is None and key.startswith(_COUNTER))


def purged_by(step: Step) -> str:
    """Return the storage that a change of a system key marks as removed permanently, or ""."""
    is_mark = step.key.startswith(_STORAGE) and step.entry is not None and step.entry.expires_at is not None
    return step.key.removeprefix(_STORAGE) if is_mark else ""


def journal_name(namespace: str) -> str:
    return DEFINITIONS if namespace == SYSTEM_NAMESPACE else namespace


def table_name(journal: str) -> str:
    return SYSTEM_NAMESPACE if journal == DEFINITIONS else journal


class Purge(NamedTuple):
    """The permanent removal of storages, and their records that have left the history in memory."""

    revision: int
    names: set[str]
    """The storages, and the counters of the sequences that belonged to them."""
    states: States


class SystemJournal(Journal):
    """The journal of the system namespace."""

    __slots__ = ("definitions", "purges")

    def __init__(self, definitions: Journal, floor: int, floor_time: int | None) -> None:
        super().__init__(SYSTEM_NAMESPACE, floor, floor_time)
        self.definitions = definitions
        self.purges: list[Purge] = []
        """The removals whose records may still be in files of history."""
        self.keep(0, 0)

    def add(self, record: Record) -> None:
        Journal.add(self, record)
        if type(record) is Step and record.key.startswith(_NOTED):
            if is_kept(record.key, record.entry):
                self.definitions.add(record)
            elif storage := purged_by(record):
                self._purge(storage, record.revision)

    def add_new(self, steps: Sequence[Step]) -> None:
        for step in steps:
            self.add(step)

    def begin(self, pending: Pending) -> None:
        super().begin(pending)
        self.definitions.begin(pending)

    def carried_out(self, steps: Sequence[Step]) -> None:
        super().carried_out(steps)
        self.definitions.carried_out([step for step in steps if is_kept(step.key, step.entry)])

    def complete(self) -> None:
        super().complete()
        self.definitions.complete()

    def forget(self, revision: int) -> None:
        super().forget(revision)
        self.purges = [purge for purge in self.purges if purge.revision > revision]

    def _purge(self, storage: str, revision: int) -> None:
        if self.purges and self.purges[-1].revision == revision and storage in self.purges[-1].names:
            return
        records = self.definitions.between(0, revision)
        self.purges.append(purge := purge_of(records, storage, revision))
        self.definitions.replace(without(records, purge.states))


class _Record(msgspec.Struct):
    """The record of a namespace, of a dropped one, or of a sequence."""

    storage: str = ""
    namespace: _Record | None = None
    sequences: dict[str, _Record] = {}
    counter: str = ""


_decode: Final = msgspec.json.Decoder(_Record).decode


def _storage_of(key: str, value: object) -> str:
    """Return the storage to which a record belongs, or the name of its counter."""
    if type(value) is Json and key.startswith(("namespace/", "dropped/", "sequences/")):
        record = _decode(value.text)
        return record.counter.removeprefix(_COUNTER) or (record.namespace or record).storage or key.partition("/")[2]
    return key.removeprefix(_COUNTER).removeprefix("layout/added/")


def purge_of(records: Sequence[Record], storage: str, revision: int) -> Purge:
    """Find the states of a storage in changes that end with its permanent removal, and those of the others that this
    commit removes."""
    names = {storage}
    for step in records:
        if type(step) is Step and step.revision == revision and step.key.startswith("dropped/") and step.previous:
            names.add(_storage_of(step.key, step.previous.value))
            sequences = _decode(step.previous.value.text).sequences
            names.update(sequence.counter.removeprefix(_COUNTER) for sequence in sequences.values())
    return Purge(revision, names, states_of(records, names))


def states_of(records: Iterable[Record], storages: Collection[str]) -> States:
    """Return the records of these storages that the changes have replaced or removed."""
    return {
        (step.key, step.previous.revision)
        for step in records
        if type(step) is Step and step.previous is not None and _storage_of(step.key, step.previous.value) in storages
    }


def without(records: Iterable[Record], states: States) -> list[Any]:
    """Return the changes as they would be if these states had never existed. The commits that wrote them lose their
    statements, except for the first line, which lists storages."""
    kept: list[Record] = []
    writers = {revision for _, revision in states}
    for step in records:
        if type(step) is not Step:
            kept.append(step)
            continue
        entry = None if (step.key, step.revision) in states else step.entry
        previous = None if step.previous is None or (step.key, step.previous.revision) in states else step.previous
        if entry is not None or previous is not None:
            meta = step.meta
            if step.revision in writers:
                meta = msgspec.structs.replace(meta, statements=meta.statements.partition("\n")[0])
            kept.append(Step(step.revision, meta, step.key, entry, previous))
    return kept
