"""Make the events of WATCH MEMBERS OF. The watcher follows the pairs of the members as it follows any pairs.

Each event includes the ``member`` and ``score``. A change of score appears as a DELETE followed by a PUT.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from kvql_server.collections import layout
from kvql_server.collections.rows import MemberEntry, entry_of, key_in, pair_range
from kvql_server.engines.base import Change, Page
from kvql_server.sql.expressions.access_path import EMPTY, Path
from kvql_server.sql.history.commits import PURGED

_RANKED: Final = layout.SEPARATOR + layout.RANKED


def pairs_of(path: Path) -> Path:
    """Return the pairs to follow for some keys of collections."""
    if path.keys is None:
        start, end = pair_range(path.start, path.end)
    elif path.keys:
        start, end = pair_range(min(path.keys), max(path.keys) + "\0")
    else:
        return EMPTY
    return EMPTY if end is not None and end <= start else Path(None, start, end)


def of_page(page: Page, path: Path) -> Page:
    """Return the members in a page of pairs, if ``path`` has their collections."""
    found = [(key_in(key), entry_of(key, entry)) for key, entry in page]
    return Page.of((key, entry) for key, entry in found if entry is not None and path.holds(key))


def of_changes(changes: Sequence[tuple[Any, Any]], path: Path) -> list[tuple[Any, Any]]:
    """Do the same for the changes of commits."""
    out = []
    for commit, change in changes:
        key, _, place = change.key.partition(layout.SEPARATOR)
        if key and place[0] != layout.SCORE and path.holds(key):
            old = _state(change.key, change.previous)
            out.append((commit, Change(key, _state(change.key, change.entry), old, change.expired)))
    return out


def _state(pair_key: str, stored: Any) -> MemberEntry | None:
    if stored is PURGED:  # its value is erased, and only the place is known
        place = pair_key.partition(layout.SEPARATOR)[2]
        return MemberEntry(None, 0, 0, 0, 0, "", "", None, layout.KINDS[place[0]], None, None, place)
    return None if stored is None else entry_of(pair_key, stored)


def order_of(change: Change) -> str:
    """Return the text by which the changes of a commit are sorted. This is the key, except that the additions to a
    sorted set follow its removals: a new score is both, and a mirror must not end with the removal."""
    if change.entry is None or _RANKED not in change.key:
        return change.key
    return change.key.replace(_RANKED, _RANKED + layout.AFTER)


def cursor_of(key: str, entry: MemberEntry) -> str:
    """Return the text that stands for an event in a position. Unlike the key of its pair, it can be printed."""
    return f"{key}/{entry.place}"


def pair_key_in(cursor: str) -> str:
    """Do the opposite of ``cursor_of``. A position that the server has made already has the key of the pair."""
    if not cursor or layout.SEPARATOR in cursor:
        return cursor
    key, _, place = cursor.rpartition("/")
    return key + layout.SEPARATOR + place
