"""Delete the old values of keys whose update has failed, so that a cache never serves a value that was replaced.

If the store is unreachable, the deletion fails too. The keys are then remembered, and deleted before the next
operation. Only the process whose update failed knows about them.

By then, another process may have stored a new value or acquired a lock under the same key. So a delayed deletion only
applies to a pair that is older than the failure. The client's clock may differ from the store's, so the time of the
failure is computed as the store's time minus the time that has passed since.

Times alone can't tell old from new if the store's clock has jumped ahead since the failure, or if commit times are
still ahead after a wrong clock. Such a pair is only deleted if this process had seen its revision before the failure,
or if the store knows that it had reached that revision by then.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import islice
from typing import Any, Final

from kvql import errors
from kvql.cache.statements import fetch
from kvql.cache.store import Cache
from kvql.dbapi import Connection
from kvql.mapping.pairs import catch_up
from kvql.support.records import NamedTuple

PENDING_MAX: Final = 100_000
_BATCH_KEYS: Final = 1000
"""One statement may change this many pairs in every engine."""
_CLOCK_SAMPLES: Final = 3
_JUMP_MIN: Final = timedelta(seconds=2)
"""A smaller difference between the client's clock and the store's is not taken for a jump."""
_PERMANENT: Final = ("0A", "22", "23", "42", "54", errors.READ_ONLY, errors.CORRUPTED)
"""The errors, or classes of errors, that trying again doesn't cure."""


def delete_keys(cache: Cache[Any, Any], keys: Sequence[str]) -> None:
    """Delete the keys with one commit for each thousand of them."""
    for batch in _batches(keys):
        cache._rows(f"DELETE FROM {cache._name} WHERE key = ANY(?)", [[cache._stored_key(key) for key in batch]])


def try_to_delete(cache: Cache[Any, Any], keys: Sequence[str]) -> None:
    """Delete the keys, except those that can never be deleted."""
    for batch in _batches(keys):
        _delete_where_possible(cache, batch, delete_keys)


def _batches(keys: Sequence[str]) -> Iterator[Sequence[str]]:
    for start in range(0, len(keys), _BATCH_KEYS):
        yield keys[start : start + _BATCH_KEYS]


class _Failure(NamedTuple):
    """What the client knew when a call failed."""

    uptime: timedelta
    client_time: datetime
    revision: int

    def is_after(self, updated_at: datetime, revision: int, boot_time: datetime, now: datetime) -> bool:
        """Return whether a pair was certainly written before the failure. The times are those of the store."""
        failed_at = boot_time + self.uptime
        # If the store's clock has jumped by this much since the failure, a write from between the failure and the jump
        # looks older than it is. The client's clock may simply be behind, so it never proves that a pair is old.
        jump = failed_at - self.client_time
        may_precede_jump = jump > _JUMP_MIN and self.client_time < updated_at <= now - jump
        if updated_at > now or may_precede_jump:
            return revision <= self.revision
        return updated_at <= failed_at


class StaleKeys:
    """The keys of one cache that may still have an outdated value. Threads can share this object."""

    def __init__(self) -> None:
        # Each key has its last failure. A lock isn't used, because a fork could leave it held.
        self._pending: dict[str, _Failure] = {}

    def __bool__(self) -> bool:
        return bool(self._pending)

    def add(self, keys: Iterable[str], revision: int = 0) -> None:
        """Remember the keys of a call that has just failed. ``revision`` is a result of :func:`seen_revision`."""
        room = max(PENDING_MAX - len(self._pending), 0)
        self._pending.update(dict.fromkeys(islice(keys, room), _Failure(_uptime(), datetime.now(UTC), revision)))

    def delete(self, cache: Cache[Any, Any]) -> None:
        """Delete the outdated values. If the store is unavailable, keep the remaining keys and raise its error."""
        pending = self._pending.copy()
        cache._call(catch_up, writes=False)
        boot_time = cache._call(_boot_time, writes=False)
        delete = partial(_delete_older, pending, boot_time)
        for batch in _batches(list(pending)):
            _delete_where_possible(cache, batch, delete)
            for key in batch:
                if self._pending.get(key) is pending[key]:  # otherwise another thread has added it again
                    self._pending.pop(key, None)


def seen_revision(cache: Cache[Any, Any]) -> int:
    """Return a revision that the store has already reached, or 0. This sends nothing to a server."""
    if cache._home.own_writes is not None:
        return cache._home.own_writes.seen
    backend = cache._kvql_backend
    with suppress(errors.Error):
        if backend.has_idle_connections:  # opening the store again could double the caller's wait
            return backend.run(_current_revision, writes=False)
    return 0


def _current_revision(connection: Connection) -> int:
    return connection._client.run("SELECT 1").revision


def _uptime() -> timedelta:
    """Read a clock that nobody can set. Unlike ``time.monotonic``, it keeps running while the machine is suspended."""
    for name in ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC"):  # for Linux and macOS
        if hasattr(time, name):
            return timedelta(seconds=time.clock_gettime(getattr(time, name)))
    return timedelta(seconds=time.monotonic())


def _boot_time(connection: Connection) -> datetime:
    """Return the store's time when ``_uptime`` was zero. A slow answer makes the result too early, never too late."""
    estimates: list[datetime] = []
    for _ in range(_CLOCK_SAMPLES):
        [(now,)] = fetch(connection, ("SELECT now()", ()))
        estimates.append(now - _uptime())
    return max(estimates)


def _delete_older(
    failures: Mapping[str, _Failure], boot_time: datetime, cache: Cache[Any, Any], keys: Sequence[str]
) -> None:
    """Delete each pair that was written before the failure of its key."""
    stored = {cache._stored_key(key): failures[key] for key in keys}
    source = f"FROM {cache._name} WHERE key = ANY(?)"
    rows = cache._rows(f"SELECT key, key.updated_at, key.revision, now() {source}", [list(stored)], writes=False)
    reached = _revisions_reached(cache, {key: boot_time + stored[key].uptime for key, *_ in rows})
    revisions = {
        key: revision
        for key, at, revision, now in rows
        if revision <= reached.get(key, 0) or stored[key].is_after(at, revision, boot_time, now)
    }
    if revisions:
        # a pair that is written between the two statements has a higher revision than any of these
        cache._rows(f"DELETE {source} AND key.revision <= ?", [list(revisions), max(revisions.values())])


def _revisions_reached(cache: Cache[Any, Any], times: Mapping[str, datetime]) -> dict[str, int]:
    """Return for each key a revision that the store had certainly reached by its time."""
    query = "SELECT revision_reached_by(t::timestamptz) FROM unnest(?) WITH ORDINALITY AS times (t, n) ORDER BY n"
    rows = cache._rows(query, [[one.isoformat() for one in times.values()]], writes=False)
    return {key: revision for key, (revision,) in zip(times, rows, strict=True)}


def _delete_where_possible(
    cache: Cache[Any, Any], keys: Sequence[str], delete: Callable[[Cache[Any, Any], Sequence[str]], None]
) -> None:
    """Skip keys that can never be deleted, because of damage or privileges. They would block every later operation."""
    try:
        delete(cache, keys)
    except errors.DatabaseError as e:
        if cache._home.is_damaged or not e.sqlstate.startswith(_PERMANENT):
            raise
        if len(keys) > 1:
            middle = len(keys) // 2
            _delete_where_possible(cache, keys[:middle], delete)
            _delete_where_possible(cache, keys[middle:], delete)
