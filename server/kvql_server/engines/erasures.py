"""Describe the states of pairs that PURGE FROM erases, and take them out of the steps of a history.

The commit of such a statement deletes a *mark* for each key: a key of the system namespace that never exists, and whose
text is an :class:`Erasure`. So the marks are durable with the commit, but only the log has them. The save that ends
this log removes the states from the history, and makes the layers with the keys overdue (``lsm.erasure``).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kvql.values import Json
from kvql_server.engines.base import ERASURE_MARK, Change
from kvql_server.engines.journal_records import LATER, Erased, Step
from kvql_server.model import read_digests
from kvql_server.model.write_metadata import with_earlier_key

OWN_COMMIT: Final = 0
"""Among the ``transitions`` and ``removals`` of a mark, this stands for the commit that has the mark."""
_NULL: Final = msgspec.Raw(b"null")
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class Erasure(msgspec.Struct, array_like=True):
    """The part of one key's history that is erased. With an empty key, it only asks to erase all ended history."""

    storage: str
    key: str
    states: list[tuple[int, int]] = []
    """The first and the last revision of some successive states. These go, with the steps before and after them."""
    transitions: list[int] = []
    """The revisions of further steps that go, because they lead from an erased state to one that stays."""
    blanks: dict[int, list[str]] = {}
    """For the revision of a state that stays, the members that become null."""
    unlinked: list[int] = []
    """The revisions of steps that stay, but lose the earlier key in their facts."""
    tokens: frozenset[str] = frozenset()
    """For a storage with read digests: the tokens whose parts are replaced (``read_digests.erased``)."""
    until: int = 0
    """The last revision to which ``tokens`` apply. The mark has 0, because it doesn't know its own commit."""
    removals: list[int] = []
    """The revisions that ended the erased rows. MongoDB stores a removal as a state of its own, with a comment."""

    @property
    def mark(self) -> str:
        return ERASURE_MARK + msgspec.json.encode(self).decode()

    def covers(self, revision: int) -> bool:
        return any(first <= revision <= last for first, last in self.states)

    def losses(self, step: Step) -> tuple[bool, bool]:
        """Return whether a step of this key loses its old state, and its new one."""
        loses_old = step.previous is not None and self.covers(step.previous.revision)
        loses_new = step.entry is not None and (self.covers(step.revision) or step.revision in self.transitions)
        return loses_old, loses_new

    def facts_of(self, step: Step) -> str:
        if self.tokens and step.revision <= self.until:
            return read_digests.erased(step.facts, self.tokens)
        return with_earlier_key(step.facts, "") if step.revision in self.unlinked else step.facts

    def blanked(self, entry: Any) -> Any:
        if entry is None or entry is LATER or entry.revision not in self.blanks:
            return entry
        members = _members(entry.value.text)
        members |= {name: _NULL for name in self.blanks[entry.revision] if name in members}
        text = ", ".join([f"{Json.dump([name]).text[1:-1]}: {bytes(cell).decode()}" for name, cell in members.items()])
        return replace(entry, value=Json(f"{{{text}}}"))


_decode: Final = msgspec.json.Decoder(Erasure).decode


class Erasures(NamedTuple):
    """All that the commit ``revision`` erases in one storage."""

    revision: int
    storage: str
    by_key: dict[str, Erasure]

    def changes(self, step: Step) -> bool:
        """Return whether a step of a file, which lacks its new state, must be replaced."""
        erasure = self.by_key.get(step.key)
        if erasure is None:
            return False
        is_blanked = erasure.blanked(step.previous) != step.previous
        return any(erasure.losses(step)) or is_blanked or erasure.facts_of(step) != step.facts

    def applied(self, step: Step) -> list[Step]:
        """Return the steps that take the place of one. To apply this again changes nothing."""
        erasure = self.by_key.get(step.key)
        if erasure is None:
            return [step]
        loses_old, loses_new = erasure.losses(step)
        previous = None if loses_old else erasure.blanked(step.previous)
        entry = None if loses_new else erasure.blanked(step.entry)
        kept = replace(step, entry=entry, previous=previous, facts="" if loses_new else erasure.facts_of(step))
        steps = [] if previous is None and entry is None else [kept]
        if loses_old or loses_new:
            is_own = step.revision == self.revision
            # the comment of an earlier commit was a part of the row's metadata
            meta = step.meta if is_own else replace(step.meta, comment="")
            told = Change(step.key, step.entry, None) if is_own else None
            # a watcher that misses the end of an erased beginning has an outdated row, as after a missed deletion
            rows = -1 if loses_old and step.revision in erasure.transitions else loses_new - loses_old
            steps.append(Erased(step.revision, meta, "", None, None, rows=rows, told=told))
        return steps

    def removed_earlier(self, told: Collection[str]) -> int:
        """Count the erased rows that had been deleted before. ``told`` has the keys that the PURGE itself changes.

        Its commit gets an erased step for each of these rows, so that the history shows the commit and its count."""
        return sum([bool(one.states) and not one.transitions and key not in told for key, one in self.by_key.items()])


def of_commit(marks: Iterable[str], revision: int) -> list[Erasures]:
    found: dict[str, Erasures] = {}
    for mark in marks:
        erasure = _decode(mark.removeprefix(ERASURE_MARK))
        by_key = found.setdefault(erasure.storage, Erasures(revision, erasure.storage, {})).by_key
        if erasure.key:
            erasure.transitions = [revision if step == OWN_COMMIT else step for step in erasure.transitions]
            erasure.removals = [revision if step == OWN_COMMIT else step for step in erasure.removals]
            erasure.until = revision
            by_key[erasure.key] = erasure
    return list(found.values())


def cleaned(steps: Iterable[Step], erasures: Sequence[Erasures]) -> Iterator[Step]:
    """Apply erasures to steps whose revisions ascend. In each commit, the erased steps come last."""
    erased: list[Step] = []
    for step in steps:
        if erased and erased[0].revision != step.revision:
            yield from erased
            erased = []
        parts = [step]
        for one in erasures:
            parts = [new for part in parts for new in one.applied(part)]
        for part in parts:
            if type(part) is Erased:
                erased.append(part)
            else:
                yield part
    yield from erased
