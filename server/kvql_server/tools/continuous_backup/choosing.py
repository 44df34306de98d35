"""Find the restore point that has the state at a given revision or time."""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from typing import NamedTuple

from kvql.values import from_micros, timestamp_text
from kvql_server.system.clock import JUMP_US
from kvql_server.tools.continuous_backup.errors import Broken, Ended, NoPlace
from kvql_server.tools.continuous_backup.points import Point, Points, point_name
from kvql_server.tools.store_copy.destinations import NoBackup


class Moment(NamedTuple):
    """A revision, or a time in microseconds since 1970. Neither stands for the newest state."""

    revision: int | None = None
    time: int | None = None

    def is_after(self, revision: int, time: int) -> bool:
        if self.revision is not None:
            return self.revision > revision
        return self.time is None or self.time > time


class Choice(NamedTuple):
    point: Point
    moment: Moment
    """The state to which the point must be taken back, if any."""
    before: Point | None = None
    """The point directly before it."""


class Chooser:
    """The points that a backup had at one moment. It reads few of them, and passes over damaged ones if it can.

    Each point is read only once, even if that fails. Otherwise a search could pass over a point, and then return it
    without having compared it with the requested moment.
    """

    def __init__(self, points: Points, numbers: array[int] | None = None) -> None:
        self.points = points
        self._numbers = points.likely_numbers() if numbers is None else numbers
        if not self._numbers:
            raise NoPlace(f"there is no backup at {points.url}")
        self.last_number = self._numbers[-1]
        self._read: dict[int, Point | Broken] = {}
        self.damage: dict[int, str] = {}
        """The errors of the damaged points that it has met, by their numbers."""

    def __len__(self) -> int:
        return len(self._numbers)

    def _at(self, index: int) -> Point:
        if index not in self._read:
            self._read[index] = self._fetch(self._numbers[index])
        found = self._read[index]
        if isinstance(found, Broken):
            raise found
        return found

    def _fetch(self, number: int) -> Point | Broken:
        try:
            return self.points.point(number)
        except Broken as e:
            if not self.points.far.exists(point_name(number)):
                return Ended(str(e))
            self.damage[number] = str(e)
            return e

    def _last_until(self, index: int) -> Point | None:
        for at in range(index, -1, -1):
            with suppress(Broken):
                return self._at(at)
        return None

    def _first_from(self, index: int) -> Point:
        for at in range(index, len(self) - 1):
            with suppress(Broken):
                return self._at(at)
        return self._at(len(self) - 1)

    @cached_property
    def newest(self) -> Point:
        """The newest point that can be read."""
        return self._last_until(len(self) - 1) or self._at(len(self) - 1)

    @cached_property
    def oldest(self) -> Point:
        """The oldest point that can be read."""
        with suppress(Broken):
            return self._first_from(0)
        return self.newest

    def _index(self, number: int) -> int:
        return bisect_left(self._numbers, number)

    def _before_store(self, point: Point) -> Point | None:
        """Return the last point of the store that wrote before that of this point."""
        return self._last_until(min(self._index(point.first), self._index(point.number)) - 1)

    def until(self, number: int) -> Chooser | None:
        """Return the points up to a number, if any are left."""
        numbers = self._numbers[: self._index(number + 1)]
        return Chooser(self.points, numbers) if numbers else None

    def since_return(self, store: str, number: int) -> Chooser | None:
        """Return the points from the first one that a store has written after a number, if there is one."""
        first = None
        last: Point | None = self.newest
        while last is not None and last.number > number:
            if last.store == store:
                first = last.first
            last = self._before_store(last)
        return None if first is None else Chooser(self.points, self._numbers[self._index(first) :])

    def of_store(self, store: str) -> Chooser | None:
        """Return the points up to the last one of a store."""
        if self.newest.store == store:
            return self
        last: Point | None = self.newest
        while last is not None and last.store != store:
            last = self._before_store(last)
        return None if last is None else self.until(last.number)

    def choose(self, moment: Moment, now: int) -> Choice:
        if moment.revision is not None:
            return self._by_revision(moment.revision)
        if moment.time is not None and moment.time > now:
            raise NoBackup(f"--as-of is in the future: the current time is {timestamp_text(from_micros(now))}")
        if moment.time is not None and moment.time < self.newest.until:
            return self._by_time(moment.time, now)
        try:
            return Choice(self._at(len(self) - 1), Moment())
        except Broken as e:
            raise Broken(f"{e}; to use the last intact restore point, pass --as-of {self.newest.revision}") from None

    def _first(self, low: int, last: Point, is_enough: Callable[[Point], bool]) -> tuple[Point, Point | None]:
        """Return the first point from the index ``low`` on that is late enough, and the point directly before it."""
        indexes = range(low, self._index(last.number))
        at = low + bisect_left(indexes, True, key=lambda index: is_enough(self._first_from(index)))
        point = self._first_from(at)
        before = self._last_until(at - 1)
        return point, before if before is not None and before.number == point.number - 1 else None

    def _after_wrong_clock(self, point: Point, now: int) -> Point | None:
        """If a point was written under a clock that was briefly ahead, return the first point after the correction, or
        else the newest one."""
        for index in range(self._index(point.number) + 1, self._index(self.newest.number) + 1):
            later = self._first_from(index)
            if later.store != point.store or later.time > point.time + JUMP_US:
                return None
            if later.time < point.time - JUMP_US // 2:
                return later
        return self.newest if point.time > now + JUMP_US // 2 else None

    def _by_time(self, time: int, now: int) -> Choice:
        point, before = self._first(0, self.newest, lambda one: one.until > time)
        may_have_jumped = before is None or point.time > before.until + JUMP_US
        if may_have_jumped and (later := self._after_wrong_clock(point, now)) is not None:
            return Choice(later, Moment(time=time))  # the times of the points are wrong, so go by those of the commits
        if before is not None and time <= point.previous_until:
            return Choice(before, Moment())
        return Choice(point, Moment(time=time), before)

    def _by_revision(self, revision: int) -> Choice:
        """A restored store uses the revisions after its restore again. The newest store that made this one counts."""
        chosen = None
        last: Point | None = self.newest
        while last is not None:
            if revision <= last.revision:
                chosen = last
                if revision > last.restored_revision:
                    break
            last = self._before_store(last)
        if chosen is None:
            raise NoBackup(f"--as-of is in the future: the newest revision in the backup is {self.newest.revision}")
        point, before = self._first(self._index(chosen.first), chosen, lambda one: one.revision >= revision)
        return Choice(point, Moment(revision) if revision < point.revision else Moment(), before)
