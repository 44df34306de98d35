"""Let a worker's short jobs share the thread that would extend their leases.

Most jobs end long before their first extension, and starting a thread for each is expensive. So a new thread stands by
for a moment, and then serves whichever job its worker has by that time. If there is none, it ends.

There is no lock, because a signal handler may settle a job at any point. Whoever removes a task from the set owns it.
"""

from __future__ import annotations

import threading
import weakref
from collections.abc import Callable
from typing import Final

from kvql.hosts import process

Task = Callable[[], None]
STANDBY_S: Final = 0.05
_worker: Final = threading.local()


class Standby:
    """A thread that runs at most one task, after a delay."""

    def __init__(self, owner: object, task: Task, delay_s: float) -> None:
        self._owner = weakref.ref(owner)
        self._generation = process.current()
        self._tasks = {task}
        self._is_waiting = True
        threading.Thread(target=self._run, args=(delay_s,), name="kvql-lease", daemon=True).start()

    def offer(self, owner: object, task: Task) -> bool:
        """Give the thread a task in place of a withdrawn one. Return whether it has accepted it."""
        if self._tasks or self._owner() is not owner or self._generation != process.current():
            return False
        self._tasks.add(task)
        # A thread that is still waiting will find the task. One that has just woken up may have taken it.
        return self._is_waiting or not self.withdraw(task)

    def withdraw(self, task: Task) -> bool:
        """Take a task back. Return False if the thread has already taken it."""
        try:
            self._tasks.remove(task)
        except KeyError:
            return False
        return True

    def _run(self, delay_s: float) -> None:
        _pause(delay_s)
        self._is_waiting = False
        try:
            task = self._tasks.pop()
        except KeyError:
            return
        task()


def run_within(limit_s: float, owner: object, task: Task) -> Standby:
    """Start ``task`` in another thread within ``limit_s`` seconds. Only tasks with the same owner share a thread."""
    if limit_s < STANDBY_S:
        return Standby(owner, task, 0)
    standby: Standby | None = getattr(_worker, "standby", None)
    if standby is None or not standby.offer(owner, task):
        standby = _worker.standby = Standby(owner, task, STANDBY_S)
    return standby


def _pause(seconds: float) -> None:
    threading.Event().wait(seconds)  # an application's tests may have replaced time.sleep
