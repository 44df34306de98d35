"""Write and read the record of an undo (``docs/internals/format/log.md``).

The record is one of the commit's statement lines, so it expires with the commit. It holds revisions and the names of
storages and counters, but no keys or values, because PURGE doesn't rewrite these lines.
``statements.show_history.undone`` combines the records of several undos.
"""

from __future__ import annotations

import re
import sys
import zlib
from base64 import b64decode, b64encode
from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from itertools import accumulate, chain, pairwise
from typing import Final, NamedTuple

from kvql_server.model import commit_statement_format
from kvql_server.model.commit_statement_format import (
    CLAUSES,
    CONCERNS,
    COUNTS,
    NOTHING,
    REOPENED,
    RESTORED_TO,
    REVERTED,
)
from kvql_server.sql.history.recorded_reads import paths_in, word

_SKIPPED: Final = "s"
_DROPPED: Final = "d"
_UNTOUCHED: Final = "u"
_COLUMN: Final = "c"
_FIELD: Final = "f"
_CACHED_COMMITS_MAX: Final = 25
_ONLY_UNDOS: Final = re.compile(r"[^\n]*(?:\n[^\n]*\t(?:[a-z]+ #[\d.]+|-|- \[|- %[^\t\n]*))+")
"""Matches lines whose facts are the range of an undo, nothing, the mark of a transaction, or a record."""


class Choice(NamedTuple):
    """How an undo resolves conflicts."""

    action: int
    """The number of its ON CONFLICT clause in the protocol."""
    counters: frozenset[tuple[str, int | str]] = frozenset()
    """Each storage with the number of a column, or with the name of a field."""


@dataclass
class UndoRecord:
    """The request of an undo, and what is left of the commits that it has merged."""

    choices: dict[int, Choice]
    """The commits that the user has asked to undo."""
    reopened: set[int] = field(default_factory=set)
    """The commits of earlier requests that the undo has merged again."""
    storages: set[str] = field(default_factory=set)
    """The storages that these commits have written, defined or copied from."""
    is_repeatable: bool = True
    """Whether a later undo can merge the commits again. Older releases didn't record enough for that."""
    skipped: dict[str, set[int]] = field(default_factory=dict)
    """For each storage, the commits with a change that stayed. The system namespace stands for definitions."""
    untouched: set[int] = field(default_factory=set)
    """The commits of which all changes stayed."""
    dropped: dict[str, set[int]] = field(default_factory=dict)
    """For each storage whose table the undo has dropped, the commits that had defined the table."""

    @property
    def commits(self) -> Set[int]:
        return self.choices.keys()

    @cached_property
    def mentioned(self) -> set[int]:
        return {*self.choices, *self.reopened}

    @cached_property
    def oldest(self) -> int:
        return min(self.mentioned, default=sys.maxsize)

    @property
    def line(self) -> str:
        """The line of one statement, whose commits all have the same choice."""
        choice = next(iter(self.choices.values()), Choice(0))
        words = [NOTHING, REVERTED + _encode(self.commits), f"{CLAUSES}{choice.action}"]
        words += _words(_SKIPPED, self.skipped) + _words(_DROPPED, self.dropped)
        words += _words(_UNTOUCHED, {"": self.untouched})
        if self.reopened:
            words.append(REOPENED + _encode(self.reopened))
        if self.is_repeatable:
            words += [CONCERNS, *[word(CONCERNS, (storage,)) for storage in sorted(self.storages)]]
        for storage, name in sorted(choice.counters, key=str):
            words.append(word(COUNTS, (storage, _COLUMN if isinstance(name, int) else _FIELD, str(name))))
        return commit_statement_format.line_of((), "", " ".join(words))


def has_only_undos(lines: str) -> bool:
    """Return whether a commit has undone others, and has neither read nor written anything else.

    Ask this before parsing a long history. Every undo has different lines, so the caches of the parsers don't help.
    """
    return commit_statement_format.UNDO_RECORD in lines and _ONLY_UNDOS.fullmatch(lines) is not None


def of_commit(lines: str) -> UndoRecord | None:
    """Return the combined record of a commit's undos. Return None if it has none, or was made before release 0.9."""
    if commit_statement_format.UNDO_RECORD not in lines:
        return None
    record = UndoRecord({})
    for line in commit_statement_format.entries(lines):
        if line.facts.startswith(f"{NOTHING} {REVERTED}"):
            _add_line(record, line.facts)
    return record


def _add_line(record: UndoRecord, facts: str) -> None:
    (commits,), *details = paths_in(facts, REVERTED)
    counters = [(storage, int(name) if kind == _COLUMN else name) for storage, kind, name in paths_in(facts, COUNTS)]
    actions = [int(text.removesuffix("c")) for (text,) in paths_in(facts, CLAUSES)]
    choices = dict.fromkeys(_decode(commits), Choice(max(actions, default=0), frozenset(counters)))
    reopened = set[int]().union(*[_decode(text) for (text,) in paths_in(facts, REOPENED)])
    concerns = paths_in(facts, CONCERNS)
    for left in (*record.skipped.values(), record.untouched):  # a second undo in the transaction has retried them
        left.difference_update(choices, reopened if concerns else ())
    record.choices |= choices
    record.reopened |= reopened
    record.storages.update(*concerns)
    record.is_repeatable &= bool(concerns)
    for kind, storage, text in details:
        if kind == _UNTOUCHED:
            record.untouched |= _decode(text)
        else:
            by_storage = record.skipped if kind == _SKIPPED else record.dropped
            by_storage.setdefault(storage, set()).update(_decode(text))


def shared_record(lines: str) -> UndoRecord | None:
    """Do the same as ``of_commit`` with a cache, because each undo of a series reads the records of all the others.

    The caller must not change the result.
    """
    return _small_record(lines) or of_commit(lines)


@lru_cache(maxsize=8192)
def _small_record(lines: str) -> UndoRecord | None:
    record = of_commit(lines)
    return record if record and len(record.mentioned) <= _CACHED_COMMITS_MAX else None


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
