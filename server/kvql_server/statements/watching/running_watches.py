"""Limit the number of running watches (WATCH statements), and let watches of the same namespace share their events."""

from __future__ import annotations

import os
import time
from collections import Counter
from typing import TYPE_CHECKING, Final, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql_server.catalog.records import Namespace
from kvql_server.sql.history import retention
from kvql_server.system.settings import Settings

if TYPE_CHECKING:
    from kvql_server.request.context import Call
    from kvql_server.statements.watching import events
    from kvql_server.statements.watching.waiters import Waiters
    from kvql_server.statements.watching.watcher import Watcher

_SHARED_MAX: Final = 1_024
"""The maximum number of changes that a watch shares with others. Longer lists are not kept."""
_CONDITIONS_MAX: Final = 16
"""Watches with the same condition share their events. This is the maximum number of conditions for which events are
kept."""
_SHARED_S: Final = 0.05
"""How long the changes that one watch has read are kept for other watches, in seconds."""

_SENT_S: Final = 0.000_4
_LOOKED_S: Final = 0.000_1
"""How long a watch pauses before it looks for new commits, in seconds. The pause is multiplied by the number of watches
of the namespace, so that all watches together use at most a quarter of the server's time. ``_SENT_S`` applies if the
watch has just sent events, and ``_LOOKED_S`` if there were none."""
_REPLICA_SENT_S: Final = 0.000_8
"""The same for replicas. Each worker of a service has one, so their cost must stay below that of the writes."""
_REST_MIN_S: Final = 0.002
"""The shortest pause of a watch before it looks for new commits, in seconds. If the computed pause is shorter, the
watch does not pause. So if there are only a few watches, they send every event immediately."""
_REST_MAX_S: Final = 0.25
_REPORT_MIN_S: Final = 0.1
_REPORT_S: Final = 0.001
"""The shortest interval between two progress reports of a watch without events, in seconds. The second number is
multiplied by the number of watches, so that their reports together use at most a quarter of the server's time."""
_KEPT_MIN_US: Final = 10_000_000
_KEPT_MIN_BYTES: Final = 16 << 20
"""How much history a namespace must keep, so that its watches may pause: the time in microseconds, and the size in
bytes. With less history, a commit might be deleted during the pause, before a watch has read it."""


def may_rest(record: Namespace, defaults: retention.Limits = retention.IN_MEMORY) -> bool:
    """Return whether the namespace keeps enough history. Only then may its watches pause between two messages."""
    keep_us, bytes_max = retention.of(record, defaults)
    return keep_us >= _KEPT_MIN_US and bytes_max >= _KEPT_MIN_BYTES


class Batch:
    """Changes of pairs that one watch has read, and the events for them. Other watches that have reached the same
    revision use the same changes. They use the same events only if they have the same condition and rights."""

    __slots__ = ("_rows", "changes", "shared")

    def __init__(self, changes: list[events.CommitChange]) -> None:
        self.changes = changes
        self.shared = False
        """Whether other watches can use the changes in this batch."""
        self._rows: dict[tuple[int, bytes, int], events.Rows] = {}

    def rows(self, since: int, asked: bytes, at: int) -> events.Rows | None:
        """Return the events for the changes from index ``at`` on. Return None if no other watch with the same condition
        has created them yet."""
        return self._rows.get((since, asked, at))

    def keep(self, since: int, asked: bytes, at: int, rows: list[events.Row]) -> list[events.Row]:
        """Keep these events for other watches with the same condition, and return them."""
        from kvql_server.statements.watching import events

        if len(self._rows) >= _CONDITIONS_MAX:
            return rows
        kept = self._rows[since, asked, at] = events.Rows(rows)
        return kept


class Watches:
    """All running WATCH statements of a server."""

    def __init__(self, settings: Settings) -> None:
        self.id: Final = os.urandom(8).hex()
        """Differs after each start of a server. A copied folder has the id of its original, but other commits."""
        self._settings = settings
        self._running: set[Watcher] = set()
        self._of_user: Counter[str] = Counter()
        self._of_group: Counter[int] = Counter()
        self._of_namespace: Counter[str] = Counter()
        self._batches: dict[tuple[str, int, object], Batch] = {}
        self._waiters: Waiters | None = None

    @property
    def waiters(self) -> Waiters:
        """The clients that wait for a member of a collection. Only a server has them: they need an event loop."""
        if self._waiters is None:
            from kvql_server.statements.watching.waiters import Waiters

            self._waiters = Waiters()
        return self._waiters

    def batch(self, position: tuple[str, int, object]) -> Batch | None:
        """Return the changes that follow a position (a namespace, a revision and the watched keys) if another watch has
        just read them, otherwise None."""
        return self._batches.get(position)

    def keep(self, position: tuple[str, int, object], batch: Batch) -> None:
        import asyncio

        if len(self._running) > 1 and 0 < len(batch.changes) <= _SHARED_MAX:
            self._batches[position] = batch
            batch.shared = True
            asyncio.get_running_loop().call_later(_SHARED_S, self._batches.pop, position, None)

    def rest_until(self, namespace: str, *, sent: bool, is_replica: bool = False) -> float:
        """Return the time until which a watch should pause after it has read all commits, on the clock of
        ``time.monotonic``. All watches of a namespace get the same time. So they read the same commits and can share
        their events."""
        sent_s = _REPLICA_SENT_S if is_replica else _SENT_S
        rest_s = min((sent_s if sent else _LOOKED_S) * self._of_namespace[namespace], _REST_MAX_S)
        return 0.0 if rest_s < _REST_MIN_S else (time.monotonic() // rest_s + 1) * rest_s

    def progress_s(self, asked_ms: int) -> float:
        """Return the interval between two progress reports of a watch without events, in seconds. ``asked_ms`` is the
        one that the client wants, or 0."""
        most_s = self._settings.watch_progress_s
        return min(max(asked_ms / 1000, _REPORT_MIN_S, _REPORT_S * len(self._running)), most_s) if asked_ms else most_s

    def check(self, user: str, group: object) -> None:
        """Raise 53400 if the server, the user or the session has as many watches as allowed."""
        settings = self._settings
        if len(self._running) >= settings.watches_max:
            raise errors.busy(f"too many watches on this server (the limit is {settings.watches_max:,})")
        if self._of_user[user] >= settings.watches_per_user_max:
            raise errors.busy(f"too many watches for this user (the limit is {settings.watches_per_user_max:,})")
        if self._of_group[id(group)] >= settings.watches_per_session_max:
            raise errors.error(
                errors.LIMIT, f"too many watches in this session (the limit is {settings.watches_per_session_max:,})"
            )

    def enter(self, watcher: Watcher) -> None:
        self._running.add(watcher)
        self._of_user[watcher.user] += 1
        self._of_group[id(watcher.group)] += 1
        self._of_namespace[watcher.namespace] += 1

    def leave(self, watcher: Watcher) -> None:
        self._running.discard(watcher)
        _one_less(self._of_user, watcher.user)
        _one_less(self._of_group, id(watcher.group))
        _one_less(self._of_namespace, watcher.namespace)

    def count(self, namespace: str) -> int:
        """Return the number of watches of a namespace, including those of replicas."""
        return self._of_namespace[namespace]

    def look_again(self, namespace: str) -> None:
        """Make the watches of a namespace check again whether their users may read it. Call this after the namespace
        was created, changed, dropped or restored."""
        if self._waiters is not None:
            self._waiters.look_again(namespace)
        if self._of_namespace[namespace]:
            for watcher in self._running:
                if watcher.namespace == namespace:
                    watcher.look_again()

    def look_again_for(self, user: str | None) -> None:
        """Make the watches of a user, or of all users, check again what the user may read. Call this after a user or a
        role was changed."""
        if self._waiters is not None:
            self._waiters.look_again(None)
        for watcher in self._running:
            if user is None or watcher.user == user:
                watcher.look_again()

    def end_all(self, error: Error) -> None:
        if self._waiters is not None:
            self._waiters.end_all(error)
        for watcher in list(self._running):
            watcher.end(errors.error(error.sqlstate, error.message, hint=error.hint))

    def __len__(self) -> int:
        return len(self._running)


def watches_of(call: Call) -> Watches:
    """Return the watches of a call's store. The call itself knows them only as a ``WatchListener``."""
    assert isinstance(call.watches, Watches)
    return call.watches


_T = TypeVar("_T")


def _one_less(counter: Counter[_T], one: _T) -> None:
    counter[one] -= 1
    if not counter[one]:
        del counter[one]
