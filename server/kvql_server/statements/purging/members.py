"""Erase the members of the collections among the purged pairs.

Each write of a member also writes its head. So a state of a member belongs to the life of the head with its revision.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from operator import attrgetter

from kvql_server.collections import layout
from kvql_server.collections.rows import pair_range
from kvql_server.engines.admin_interface import Erasing
from kvql_server.engines.base import members_storage
from kvql_server.engines.erasures import OWN_COMMIT, Erasure
from kvql_server.engines.sizes import pair_bytes
from kvql_server.model.validation import is_head
from kvql_server.sql.expressions.access_path import Path
from kvql_server.statements.purging.row_lifetimes import NOW, Life, Past
from kvql_server.transaction import Transaction


class MemberErasure:
    """Finds the states of members that go with some lives, and deletes the present ones.

    With ``keeps_present``, the collections that still exist only lose the earlier states of their members.
    """

    def __init__(
        self, transaction: Transaction, engine: Erasing, past: Past, lives: Iterable[Life], *, keeps_present: bool
    ) -> None:
        self._keeps_present = keeps_present
        self._transaction = transaction
        self._engine = engine
        self._past = past
        self._storage = members_storage(past.storage)
        self._lives: dict[str, list[Life]] = {}
        for life in sorted(lives, key=attrgetter("first")):
            # the history of the members can be longer than that of their head
            if not life.first or any(is_head(state.entry.value) for state in life.states):
                self._lives.setdefault(life.key, []).append(life)
        self._found: dict[str, Erasure] = {}

    async def erasures(self) -> list[Erasure]:
        if self._lives:
            await self._search("", layout.FIRST_KEY)
            await self._search(layout.key_range(min(self._lives))[0], layout.key_range(max(self._lives))[1])
        return list(self._found.values()) or [Erasure(self._storage, "")]

    async def _search(self, start: str, end: str) -> None:
        past = self._past
        async for page in self._engine.former(self._storage, past.snapshot.revision, start, end):
            await past.work.turn()
            for key, step in page:
                if not self._add(key, step.previous.revision):
                    continue
                if step.entry is None:
                    self._found[key].removals.append(step.revision)
                if self._is_kept(key, step.previous.revision):
                    self._found[key].transitions.append(step.revision)
        async for page in past.snapshot.scan(self._storage, start, end):
            await past.work.turn()
            for key, entry in page:
                # also the members of a head that has just expired
                if not self._is_kept(key, entry.revision) and self._add(key, entry.revision):
                    self._transaction.delete(self._storage, key, effect=None)
                    self._found[key].removals.append(OWN_COMMIT)

    def _is_kept(self, key: str, revision: int) -> bool:
        """Return whether a state belongs to a collection that stays."""
        lives = self._lives.get(layout.collection_of(key))
        return self._keeps_present and lives is not None and lives[-1].end == NOW and lives[-1].first <= revision

    def _add(self, key: str, revision: int) -> bool:
        """Erase a state if it belongs to one of the lives, and return whether it does."""
        lives = self._lives.get(layout.collection_of(key), [])
        at = bisect_right(lives, revision, key=attrgetter("first"))
        if not at or revision >= lives[at - 1].end:
            return False
        life = lives[at - 1]
        if key not in self._found:
            self._past.work.take(pair_bytes(key, None))
            self._found[key] = Erasure(self._storage, key)
        span = life.first, max(revision, life.last.revision)  # an eviction writes a schedule after the last head
        if self._is_kept(key, revision):
            span = revision, revision
        if span not in self._found[key].states[-1:]:
            self._found[key].states.append(span)
        return True


async def has_members(engine: Erasing, past: Past, path: Path) -> bool:
    """Return whether the present or the history has a member of a collection with one of these keys."""
    storage = members_storage(past.storage)
    if path.keys is not None:
        await past.load(path.keys)
        return any(is_head(state.entry.value) for key in path.keys for life in past.lives(key) for state in life.states)
    start, end = pair_range(path.start, path.end)
    for pages in (past.snapshot.scan(storage, start, end), engine.former(storage, past.snapshot.revision, start, end)):
        async for page in pages:
            await past.work.turn()
            if len(page):
                return True
    return False
