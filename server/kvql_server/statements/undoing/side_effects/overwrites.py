"""Find out whether a wrong value had been overwritten by the time that a client read it.

After ``UPDATE products SET price = 1``, somebody may correct one price by hand. Those who read that price later are not
affected. A write counts as such a correction if it has changed a path without using its old value, as far as its facts
show, and hasn't read anything wrong itself.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from typing import Any, Final, NamedTuple

from kvql_server.engines.base import Removed
from kvql_server.model import write_metadata
from kvql_server.model.validation import is_head
from kvql_server.model.write_metadata import Facts, Kind, Path
from kvql_server.request.running_request import Work
from kvql_server.sql.history import recorded_reads
from kvql_server.statements.undoing.side_effects.table_history import TableHistory
from kvql_server.statements.undoing.values import cells
from kvql_server.statements.undoing.values.write_summaries import differences

_WRITE_BYTES: Final = 200


class _Write(NamedTuple):
    revision: int
    changed: frozenset[Path]
    replaced: frozenset[Path]
    """The changed paths whose new value doesn't depend on the old one."""


class _Pair(NamedTuple):
    writes: deque[_Write]
    """The writes that haven't been visited yet."""
    right: set[Path]
    """The paths that the visited ones have corrected."""


class Overwrites:
    """The corrections in one table. Ask for ascending revisions."""

    def __init__(self, history: TableHistory, work: Work) -> None:
        self._history = history
        self._work = work
        self.wrong_revisions: set[int] = set()
        """The visited commits whose changes are wrong, or may have brought a wrong value back."""
        self.commit_revisions: list[int] = []
        """All commits that have written the table since the mistake, the newest one first."""
        self._first_other: int | None = None
        self._pairs: dict[str, _Pair] = {}

    def is_loaded(self, key: str) -> bool:
        return key in self._pairs

    async def still_wrong(self, key: str, paths: list[Path], since: int, revision: int) -> list[Path]:
        """Return those of a pair's wrong paths that no commit between two revisions has corrected."""
        if not self._has_other_commit(revision):
            return paths
        if key not in self._pairs:
            self._pairs[key] = _Pair(await self._writes(key, since), set())
        writes, right = self._pairs[key]
        while writes and writes[0].revision < revision:
            write = writes.popleft()
            if write.revision in self.wrong_revisions:
                right -= {path for path in right if recorded_reads.overlap([path], write.changed)}
            else:
                right |= write.replaced
        return [path for path in paths if not _is_covered(path, right)]

    def _has_other_commit(self, before: int) -> bool:
        """Return whether a commit that isn't wrong has written the table. Otherwise no pair needs to be looked up."""
        waiting = self.commit_revisions
        while self._first_other is None and waiting and waiting[-1] < before:
            if (revision := waiting.pop()) not in self.wrong_revisions:
                self._first_other = revision
        return self._first_other is not None

    async def _writes(self, key: str, since: int) -> deque[_Write]:
        writes = deque[_Write]()
        old = None
        async for states, texts in self._history.rows(key, since):
            async for piece in self._work.pieces(states):
                for state in piece:
                    if state.revision > since:
                        self._work.take(_WRITE_BYTES)
                        writes.append(_write(old, state, write_metadata.parsed(texts.get(state.revision, ""))))
                    old = None if type(state) is Removed else state
        return writes


def _write(old: Any, new: Any, described: Facts) -> _Write:
    whole: frozenset[Path] = frozenset({()})
    if is_head(new.value) or (old is not None and is_head(old.value)):  # the head doesn't show which members changed
        return _Write(new.revision, whole, frozenset())
    if type(new) is Removed:  # the mistake may have caused an expiry
        return _Write(new.revision, whole, frozenset() if new.expired else whole)
    if old is None:
        is_new = described.assigns(()) and not described.earlier_key
        return _Write(new.revision, whole, whole if is_new else frozenset())
    changed = [
        path for path, _, _ in differences((recorded_reads.VALUE,), cells.as_part(old.value), cells.as_part(new.value))
    ]
    replaced = [path for path in changed if described.kind_at(path[1:]) is Kind.SET]
    return _Write(new.revision, frozenset(changed), frozenset(replaced))


def _is_covered(path: Path, right: Collection[Path]) -> bool:
    return any(path[: len(other)] == other for other in right)
