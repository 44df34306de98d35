"""Let only one transaction at a time write to an embedded store, so that the others wait instead of failing (ADR 47).

A transaction takes this lock, the *write turn*, with its first write. The turn is a lease in the memory page that all
processes share. It ends when the transaction or its process ends, or when the transaction is idle. If the lease ends
early, optimistic validation (the guards) still decides whether the transaction can commit.

A *firm* turn doesn't expire, and also holds the lock WRITE. The holder can renew its lease without the store's lock,
but every other operation needs it.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from time import monotonic, monotonic_ns
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql_server.engines.admin_interface import Sharing
from kvql_server.engines.store_lock import HAS_LOCK, PROCESS_BITS, new_program_id

if TYPE_CHECKING:
    from kvql_server.request.running_request import Work
    from kvql_server.request.session_state import Lane

HOLDER, HELD_UNTIL, NEXT, NEXT_UNTIL, LAST, POSTPONED, BUSY = range(16, 23)
"""The words of the page that ``docs/internals/format/folder.md`` describes. Times are those of ``monotonic_ns``."""
IDLE_NS = 1_000_000_000
WAIT_S = 20.0
"""The time after which a wait for a firm turn fails. A wait for another turn ends after half of it."""
_PATIENT_S: Final = 0.05
"""The time after which the longest waiter goes next. A change of the writer after each commit would cost throughput."""
_POLL_S: Final = 0.008
_SPARE_S: Final = 0.25
"""The time that a request keeps to go on without the turn."""
_NEXT_NS: Final = 50_000_000
"""The time for which a waiter stays the next one without a sign of life."""
_SALT: Final = int.from_bytes(os.urandom(8))
"""Two containers can have the same ids for a process and its thread."""


class _OwnPage:
    """Takes the place of the shared page in a store that no other process can use."""

    def __init__(self) -> None:
        self.words = [0] * (BUSY + 1)


class WriteTurn:
    def __init__(self, sharing: Sharing | None) -> None:
        self._sharing = sharing
        self._page: Sharing | _OwnPage = _OwnPage() if sharing is None else sharing
        self._process = _SALT ^ os.getpid()
        self._program = new_program_id() if sharing is None else sharing.program
        self.lane: Lane | None = None
        """The last lane of this program that took the turn."""
        self.is_firm = False
        self.suspended_by = 0
        """The thread that is building an index while other threads may only read, or 0. Their writes wait
        without a time limit, as they do for the store's lock."""

    @property
    def has_postponed(self) -> bool:
        """Whether the page has counters that are not committed: see ``counters``."""
        return self._page.words[POSTPONED] > 0

    @property
    def is_held_by_this_thread(self) -> bool:
        return bool(self._page.words[HOLDER]) and self._page.words[LAST] == self._process ^ threading.get_ident()

    def renew(self, lane: Lane) -> bool:
        """Return whether a lane has the turn. If so, it does not count as idle."""
        if lane is not self.lane or (words := self._page.words)[HOLDER] != self._program:
            return False
        words[HELD_UNTIL] = monotonic_ns() + IDLE_NS
        return True

    def set_busy(self, lane: Lane, is_busy: bool) -> None:
        """Say whether the holder is inside a statement, where imports or the disk can keep it from renewing."""
        if lane is self.lane and (words := self._page.words)[HOLDER] == self._program:
            words[HELD_UNTIL] = monotonic_ns() + IDLE_NS
            words[BUSY] = self._program if is_busy else 0

    def is_free(self, work: Work, *, blocks_thread: bool) -> bool:
        """Return whether a request without the turn may write now."""
        words = self._page.words
        holder = words[HOLDER]
        if self.is_firm or (self.suspended_by and self.suspended_by != threading.get_ident()):
            return False
        if not (holder or words[NEXT]):
            return True
        if self.is_overdue(work):
            return True
        if blocks_thread and self.is_held_by_this_thread:
            return True  # the holder cannot go on while its thread waits
        if holder and self._is_active(holder) and not self._has_ended(holder):
            return False
        return not self._has_earlier(work)

    def _is_active(self, holder: int) -> bool:
        if self._page.words[BUSY] == holder and (holder & HAS_LOCK or holder == self._program):
            return True
        # read the clock last, or a renewal in between would seem to lie too far ahead
        return 0 < self._page.words[HELD_UNTIL] - monotonic_ns() <= IDLE_NS

    def _has_ended(self, holder: int) -> bool:
        # the turn of a holder without a lock ends only with its lease
        return self._sharing is not None and bool(holder & HAS_LOCK) and self._sharing.has_ended(holder)

    def is_overdue(self, work: Work) -> bool:
        """Return whether a request has used half of its time, so that it waits only for a firm turn."""
        return monotonic() - work.begun_s > min(WAIT_S / 2, WAIT_S if work.left_s is None else work.left_s)

    def is_timed_out(self, work: Work) -> bool:
        """Return whether the wait of a request for a firm turn must end."""
        return self.is_firm and monotonic() - work.begun_s > WAIT_S

    def is_near_deadline(self, work: Work) -> bool:
        return work.left_s is not None and work.left_s < _SPARE_S and self.is_overdue(work)

    def timeout_error(self) -> errors.Error:
        return self.refusal(f"could not obtain the write lock within {WAIT_S:g} seconds")

    def _has_earlier(self, work: Work) -> bool:
        words = self._page.words
        now = monotonic_ns()
        return 0 < words[NEXT] < int(work.begun_s * 1e9) and now < words[NEXT_UNTIL] <= now + _NEXT_NS

    def wait(self, work: Work, pause: Callable[[float], None]) -> None:
        """Keep the place of a request in the queue, and pause once."""
        waited_s = monotonic() - work.begun_s
        is_next = waited_s > _PATIENT_S and not self._has_earlier(work)
        if is_next:
            self._page.words[NEXT_UNTIL] = monotonic_ns() + _NEXT_NS
            self._page.words[NEXT] = int(work.begun_s * 1e9)
        pause(_POLL_S / 8 if is_next else _POLL_S)

    def refusal(self, message: str) -> errors.Error:
        holder = self._page.words[HOLDER]
        who = f"process {holder & PROCESS_BITS}" if holder else "another process"
        if holder == self._program:
            who = "another connection in this process"
        return errors.error(
            errors.LOCK_NOT_AVAILABLE,
            f"{message}: it is held by {who}",
            hint="commit or roll back the transaction that holds the lock",
        )

    def take(self, lane: Lane | None, work: Work) -> bool:
        """Give the turn to a lane, or to nobody for a single commit. The caller needs WRITE, which makes this atomic.

        Return whether another thread or program has written last, and has ended its transaction."""
        words = self._page.words
        if lane is not None and self._sharing is not None and not self._sharing.show_presence():
            self._program &= ~HAS_LOCK
        writer = self._process ^ threading.get_ident()
        follows_other = words[LAST] != writer and not words[HOLDER]
        words[LAST] = writer
        if words[NEXT] and not self._has_earlier(work):
            words[NEXT] = 0
        self.lane = lane
        if lane is not None:
            words[HELD_UNTIL] = monotonic_ns() + IDLE_NS
        words[BUSY] = words[HOLDER] = 0 if lane is None else self._program
        return follows_other

    def pass_if_unused(self, pause: Callable[[float], None]) -> bool:
        """Do the same as ``take`` for a single commit, if nobody has the turn, awaits it, or has left counters.
        This waits for WRITE with ``pause``, and may keep it also if it returns False."""
        sharing = self._sharing
        words = self._page.words
        if sharing is not None:
            if self.lane is not None or words[HOLDER] or words[NEXT] or sharing.read_only:
                return False
            sharing.hold(pause)
        if self.lane is not None or words[HOLDER] or words[NEXT] or words[POSTPONED] or self.suspended_by:
            return False
        words[LAST] = self._process ^ threading.get_ident()
        return True

    def end_if_done(self) -> None:
        """Give up the turn if its transaction has ended."""
        if self.lane is not None and self.lane.transaction is None:
            self.lane = None
            self.is_firm = False
            if self._page.words[HOLDER] == self._program:
                self._page.words[HOLDER] = 0
