"""Choose the time of each commit, and keep a wrong clock's commit times from advancing the store's time.

A commit's time is the latest of the statement time, its transaction's ``now()`` and the previous commit's time. After a
jump of the system clock, that is ahead of the store's time, which still doubts the jump (see ``system.clock``). If the
clock turns out to be wrong, commit times stand still until real time reaches them (except for one microsecond with
each commit, because an undo tells a row from its successor by their times of creation)::

                       before   wrong clock   corrected   hours later
    store's time       09:00    09:00         09:01       17:30
    statement time     09:00    17:00         09:01       17:30
    commit time        09:00    17:00         17:00       17:30

A store normally continues from the newest time in its files, which would now expire pairs and history eight hours
early. So before the first commit that is dated ahead, it commits a :class:`Lead`, which says how far its time had
really got. That record is an ordinary pair in the system namespace, so it reaches other processes, layers and backups
in the same way as the commits that it describes.

While commit times stand still, rows look too new and their history is kept for longer. Only the latest such period is
remembered. A SHOW HISTORY condition that selects part of it gives a notice, but comparisons with ``key.updated_at`` or
``key.created_at`` don't. ``reset-time`` ends the period, and then changes only commit times.
"""

from __future__ import annotations

from bisect import bisect_right
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from kvql.values import Json
from kvql_server.engines.base import SYSTEM_NAMESPACE, Corrupted, Put
from kvql_server.system.clock import JUMP_US, LOGGED_US

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store
    from kvql_server.system.clock import Clock

LEAD_KEY: Final = "clock/lead"
LEAD_KEY_BYTES: Final = LEAD_KEY.encode()
_MARK_US: Final = 10_000
_MARKS_MAX: Final = 4096


class Lead(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a store knows about commit times that are ahead of its own time. All times are in microseconds."""

    limit: int = 0
    """Times up to this one may be wrong. It is 0 once the store's time has caught up with the commits."""
    trusted: int = 0
    """The store's time when this record was written. The record is renewed every minute while ``limit`` is set."""
    jumped_at: int = 0
    """The store's time at a jump that has been neither confirmed nor disproved yet, or 0."""
    boot: tuple[str, int] = ("", 0)
    """``Clock.boot`` after that jump."""
    period: tuple[int, int] = (0, 0)
    """The start and end of the latest period in which commit times ran ahead of ``now()``."""

    def trusted_time(self, newest: int) -> int:
        """Return how far the store's time has certainly got, given the newest time in its files."""
        return min(newest, self.trusted) if newest <= self.limit else newest

    def checked(self, last: int, clock: Clock) -> Lead:
        """Return the record with a new ``period`` if the jump has turned out to be wrong. ``last`` is the time of the
        newest commit."""
        if not 0 < self.jumped_at < last <= self.limit:
            return self
        if last <= clock.statement_time() + LOGGED_US and not self._is_set_back(*clock.boot()):
            return self
        start, end = self.period
        return Lead(self.limit, self.trusted, period=(start if end > self.jumped_at else self.jumped_at, last))

    def period_ahead(self, last: int, clock: Clock) -> range:
        """Return ``period``, even if no commit has recorded it yet. ``last`` is the time of the newest commit."""
        return range(*self.checked(last, clock).period)

    def _is_set_back(self, boot_id: str, booted_at: int) -> bool:
        """Return whether the clock has been corrected since the jump. This still shows after the period has ended."""
        return bool(boot_id) and boot_id == self.boot[0] and booted_at < self.boot[1] - JUMP_US + LOGGED_US

    def before_commit(self, time: int, last: int, now: int, clock: Clock) -> Lead:
        """Return the record that must precede a commit whose statements ran at ``time``. ``last`` is the time of the
        previous commit, and ``now`` is the store's time."""
        lead = self.checked(last, clock)
        newest = max(time, last)
        if newest <= now:
            return Lead(period=lead.period)
        if newest >= lead.limit or now > lead.trusted + JUMP_US:
            lead = replace(lead, limit=newest + JUMP_US, trusted=now)
        if time > last and now > lead.jumped_at + JUMP_US:  # an earlier jump would have been confirmed by now
            lead = replace(lead, jumped_at=now, boot=clock.boot())
        return lead

    def put(self) -> Put:
        return Put(SYSTEM_NAMESPACE, LEAD_KEY, Json(msgspec.json.encode(self).decode()))


class Progress:
    """Remembers when the store reached its revisions, for as long as commit times can't tell.

    It is only kept in memory, and gets coarser as it grows. So it may know too little, but never too much.
    """

    def __init__(self) -> None:
        self._marks: list[tuple[int, int]] = []
        """Times of ``Clock.steady``, each with a revision that the store had reached by then."""

    def note(self, steady: int, revision: int) -> None:
        marks = self._marks
        if len(marks) > 1 and steady - marks[-2][0] < _MARK_US:
            marks.pop()
        elif len(marks) >= _MARKS_MAX:
            del marks[1::2]
        marks.append((steady, revision))

    def reached_by(self, steady: int) -> int:
        """Return a revision that the store had reached by this time, or 0."""
        marks = self._marks.copy()  # a query may run in another thread
        count = bisect_right(marks, steady, key=lambda mark: mark[0])
        return marks[count - 1][1] if count else 0


def read_lead(store: Store) -> Lead:
    """Return a store's record. A damaged one counts as missing, so that the store can still be opened and repaired."""
    with suppress(Corrupted):
        entry = store.current(SYSTEM_NAMESPACE, LEAD_KEY)
        if entry is not None and entry.value is not None:
            return msgspec.json.decode(entry.value.text, type=Lead)
    return Lead()
