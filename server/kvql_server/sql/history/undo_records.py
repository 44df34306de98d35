"""Write and read the record of what an undo has reverted (``docs/internals/format/log.md``).

The record is one of the commit's statement lines, so it expires with the commit. It holds revisions and the names of
storages, but no keys or fields, because PURGE doesn't rewrite these lines. Details about a single row belong to that
row's facts (``model.write_metadata.remainders``). ``statements.show_history.undone`` combines the two.
"""

from __future__ import annotations

import zlib
from base64 import b64decode, b64encode
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import accumulate, chain, pairwise
from typing import Final

from kvql_server.model import commit_statement_format
from kvql_server.model.commit_statement_format import CLAUSES, NOTHING, REOPENED, RESTORED_TO, REVERTED
from kvql_server.sql.history.recorded_reads import paths_in, word

_SKIPPED: Final = "s"
_DROPPED: Final = "d"
_CACHED_COMMITS_MAX: Final = 100


@dataclass(slots=True)
class UndoRecord:
    """The commits that an undo has reverted, with the exceptions."""

    commits: set[int]
    skipped: dict[str, set[int]]
    """For each storage, the commits with a change that stayed. The system namespace stands for definitions."""
    dropped: dict[str, set[int]]
    """For each storage whose table the undo has dropped, the commits that had defined the table."""
    reopened: set[int] = field(default_factory=set)
    """The commits of earlier undos about which this one has decided again in some rows (``values.multi_step_undo``)."""
    clauses: set[str] = field(default_factory=set)
    """How each undo of the commit has resolved conflicts. Release 0.9 didn't record this, and never reopened a row."""

    @property
    def line(self) -> str:
        words = [NOTHING, REVERTED + _encode(self.commits)]
        words += _words(_SKIPPED, self.skipped) + _words(_DROPPED, self.dropped)
        words += [CLAUSES + one for one in sorted(self.clauses)]
        if self.reopened:
            words.append(REOPENED + _encode(self.reopened))
        return commit_statement_format.line_of((), "", " ".join(words))


def of_commit(lines: str) -> UndoRecord | None:
    """Return the combined record of a commit's undos. Return None if it has none, or was made before release 0.9."""
    if commit_statement_format.UNDO_RECORD not in lines:
        return None
    record = UndoRecord(set(), {}, {})
    for line in commit_statement_format.entries(lines):
        for *labels, text in paths_in(line.facts, REVERTED):
            revisions = _decode(text)
            if labels:
                kind, storage = labels
                by_storage = record.skipped if kind == _SKIPPED else record.dropped
                by_storage.setdefault(storage, set()).update(revisions)
                continue
            record.commits.update(revisions)
            for skipped in record.skipped.values():  # a second undo in the transaction has retried them
                skipped.difference_update(revisions)
        if line.facts.startswith(f"{NOTHING} {REVERTED}"):
            record.clauses.update([one for (one,) in paths_in(line.facts, CLAUSES)])
            record.reopened.update(*[_decode(text) for (text,) in paths_in(line.facts, REOPENED)])
    return record


def shared_record(lines: str) -> UndoRecord | None:
    """Do the same as ``of_commit`` with a cache, because each undo of a series reads the records of all the others.

    The caller must not change the result.
    """
    return _small_record(lines) or of_commit(lines)


@lru_cache(maxsize=256)
def _small_record(lines: str) -> UndoRecord | None:
    record = of_commit(lines)
    return record if record and len(record.commits) + len(record.reopened) <= _CACHED_COMMITS_MAX else None


def restore_line(storage: str, revision: int) -> str:
    """Return the line for a ``RESTORE … AS OF``, which gives pairs the state that they had at a revision."""
    return commit_statement_format.read_line(storage, f"{RESTORED_TO}{revision}")


def restored_revisions(lines: str, storage: str) -> list[int]:
    """Return the revisions to which a commit has restored pairs of a storage, in the order of its statements."""
    own = [line for line in commit_statement_format.entries(lines) if line.names == [storage]]
    return [int(revision) for line in own for (revision,) in paths_in(line.facts, RESTORED_TO)]


def _words(kind: str, by_storage: Mapping[str, Collection[int]]) -> list[str]:
    return [word(REVERTED, (kind, storage, _encode(some))) for storage, some in sorted(by_storage.items()) if some]


def _encode(revisions: Collection[int]) -> str:
    """Run-length encode a set: 3, 4, 5 and 9 become "3 3 3 1", the lengths of the gaps and runs. Then compress it."""
    bounds: list[int] = []
    for revision in sorted(revisions):
        if bounds and bounds[-1] == revision:
            bounds[-1] += 1
        else:
            bounds += [revision, revision + 1]
    lengths = " ".join([str(end - start) for start, end in pairwise([0, *bounds])])
    return b64encode(zlib.compress(lengths.encode())).decode()


def _decode(text: str) -> set[int]:
    bounds = list(accumulate(map(int, zlib.decompress(b64decode(text)).split())))
    return set(chain.from_iterable(map(range, bounds[::2], bounds[1::2])))
