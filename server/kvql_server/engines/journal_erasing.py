"""Take the states that PURGE FROM erases out of a journal."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from kvql_server.engines.base import DamagedLayer
from kvql_server.engines.entries import Meta
from kvql_server.engines.erasures import Erasures
from kvql_server.engines.journal import Journal
from kvql_server.engines.journal_records import Erased, Puts, Record, Step, Sweep


def erase(journal: Journal, erasures: Erasures, meta: Meta) -> None:
    """Call this when all writes of the erasing commit are in the tables."""
    journal.recall(journal.floor)
    revision = erasures.revision
    records = [new for record in journal.between(0, journal.newest) for new in _applied(record, erasures)]
    deleted = {one.told.key for one in records if type(one) is Erased and one.told and one.revision == revision}
    earlier = erasures.removed_earlier(deleted)
    records += [Erased(revision, meta, "", None, None)] * earlier
    records.sort(key=lambda record: (record.revision, type(record) is Erased))
    journal.replace(records)
    if earlier:
        journal.newest = max(journal.newest, revision)


def _applied(record: Record, erasures: Erasures) -> Iterator[Record]:
    if type(record) is Step:
        yield from erasures.applied(record)
    elif type(record) is Puts and not erasures.by_key.keys().isdisjoint(record.keys):
        yield from _split(record, erasures)
    elif type(record) is Sweep:
        yield from _swept(record, erasures)
    else:
        yield record


def _split(run: Puts, erasures: Erasures) -> Iterator[Record]:
    start = 0
    for at in [at for at, key in enumerate(run.keys) if key in erasures.by_key]:
        if start < at:
            yield Puts(run.first + at - 1, run.meta, run.keys[start:at], run.entries[start:at])
        yield from erasures.applied(Step(run.first + at, run.meta, run.keys[at], run.entries[at], None))
        start = at + 1
    if start < len(run.keys):
        yield Puts(run.revision, run.meta, run.keys[start:], run.entries[start:])


def _swept(sweep: Sweep, erasures: Erasures) -> Iterator[Record]:
    """Give the keys steps of their own, because the old table cannot change."""
    erased = set(sweep.erased)
    for key, erasure in erasures.by_key.items():
        try:
            state = sweep.table.entry_before(key, sweep.revision)
        except DamagedLayer:  # nobody can read it
            continue
        if state is not None and erasure.covers(state.revision):
            erased.add(key)
        if state is not None and key not in sweep.kept:
            yield from erasures.applied(Step(sweep.revision, sweep.meta, key, None, state))
    yield replace(sweep, kept=sweep.kept.union(erasures.by_key), erased=frozenset(erased))
