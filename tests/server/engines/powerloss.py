"""Simulate every crash of a workload, and every crash of the recovery after it.

The workload is photographed before each system call that changes the disk. At each photo, either the process dies, or
the power fails and leaves any state that a disk can be in. Opening the store must then give the pairs of exactly one
revision, and nothing that was confirmed may be missing. No revision is given out twice, and time does not run
backwards.

The recovery is photographed and crashed in the same way. Afterwards the store is used again: pairs expire, one more
commit is made, and all of that must survive the next crash.

Each opening also checks one kind of history in turn: an earlier state, the history of each key, or the changes that a
returning watcher receives.
"""

from __future__ import annotations

import logging
import math
import random
import time
from dataclasses import dataclass, field
from typing import Final

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Put, Transaction
from kvql_server.engines.disk import log
from kvql_server.engines.disk.log import SyncMode
from kvql_server.engines.hashtable import HashTableEngine
from kvql_server.engines.hashtable.lsm import merging
from kvql_server.engines.hashtable.lsm.file import HEADER_BYTES
from kvql_server.system.clock import ManualClock

from tests.folders import Opener, add_layer
from tests.hash_tables import abandon, step
from tests.server.engines import crash_states
from tests.server.engines.fake_disk import MUTATING, Disk
from tests.server.engines.history_model import expected, reported, wrong_watch
from tests.server.engines.layers import Busy, tiny_layers
from tests.server.engines.workload import (
    FOLDER,
    HISTORIES,
    MODES,
    Photo,
    States,
    Workload,
    expired,
    picture,
    picture_of,
    settle,
    which,
)

LIFE: Final = ("a", "life goes on")


class Violation(AssertionError):
    """A store lost, invented or repeated something after a crash."""


@dataclass
class Counts:
    photos: int = 0
    states: int = 0
    """Distinct states after a power loss during the workload."""
    in_recovery: int = 0
    """States after a power loss during the recovery from one of those."""
    kills: int = 0
    """Deaths of the process alone, each followed by a power loss."""
    openings: int = 0
    pasts: int = 0
    """Checks of the history."""
    layered: int = 0
    """Openings of a store with layers."""
    merging: int = 0
    """Openings of a store with an unfinished merge."""
    shapes: set[tuple[str, ...]] = field(default_factory=set)
    """The sequences of system calls that recoveries made."""

    @property
    def all_states(self) -> int:
        return self.states + self.in_recovery + self.kills

    def __str__(self) -> str:
        return (
            f"{self.all_states:,} disk states ({self.states:,} after a power loss in the workload, "
            f"{self.in_recovery:,} in recoveries, {self.kills:,} kills), {self.photos:,} moments, "
            f"{len(self.shapes)} shapes of recovery, {self.openings:,} openings ({self.layered:,} with layers, "
            f"{self.merging:,} during a merge), "
            f"{self.pasts:,} checks of the history"
        )


class Explorer:
    """Crashes a workload at each photo and judges the recoveries.

    With ``whole``, each recovery is crashed at each of its calls. Otherwise this is done once for each sequence of
    calls, and other recoveries are crashed at one random call; and of equivalent states, only the first is opened.
    With ``draws``, each opening uses another sync mode.
    """

    def __init__(self, open_folder: Opener, seed: int, *, whole: bool, draws: bool = False) -> None:
        self._open_folder = open_folder
        self.rng = random.Random(seed)
        self.counts = Counts()
        self.whole = whole
        self._draws = draws
        self._seen: set[int] = set()
        self._seen_in_recovery: set[int] = set()
        self._judged = crash_states.Judged()
        self._recovered = crash_states.Judged()
        """The states whose recovery was crashed too, and whose store was used afterwards."""
        self._owed: tuple[int, int] | None = None

    def see(self, photo: Photo) -> None:
        """Judge every state that a crash at this moment can leave."""
        self.counts.photos += 1
        if (photo.floor, id(photo.states)) != self._owed:
            # the same bytes must be judged again when more commits are confirmed
            self._owed = photo.floor, id(photo.states)
            self._seen.clear()
            self._seen_in_recovery.clear()
            self._judged = crash_states.Judged()
            self._recovered = crash_states.Judged()
        self.counts.kills += 1
        self._kill(photo)
        for contents in crash_states.states(photo.disk, self.rng, self._seen):
            self.counts.states += 1
            self._recover(photo, Disk.holding(contents))

    def _kill(self, photo: Photo) -> None:
        """Let the process die, then the power fail. Recovery must have synced everything that it read."""
        disk = photo.disk.photo()
        engine, photos, owed = self._open(photo, disk)
        self._crash_recovery(photo, photos)
        self._judge(owed, crash_states.worst(disk))
        self._judge(owed, crash_states.drawn(disk, self.rng))
        if self.rng.random() < 0.25:
            later = self._live(owed, engine)
            self._judge(later, crash_states.worst(disk))

    def _recover(self, photo: Photo, disk: Disk) -> None:
        if not self.whole and self._recovered.has(disk, photo.demands):
            return
        with self._recovered.adding(disk, photo.demands), self._judged.adding(disk, photo.demands):
            engine, photos, owed = self._open(photo, disk)
        self._crash_recovery(photo, photos)
        if self.rng.random() < 0.25:
            self._judge(owed, crash_states.worst(disk))
        later = self._live(owed, engine)
        self._judge(later, crash_states.worst(disk))

    def _crash_recovery(self, photo: Photo, photos: list[tuple[str, Disk]]) -> None:
        shape = tuple(name for name, _ in photos)
        chosen = photos
        if not self.whole and shape in self.counts.shapes:
            chosen = [self.rng.choice(photos)]
        self.counts.shapes.add(shape)
        for _, moment in chosen:
            found = list(crash_states.states(moment, self.rng, self._seen_in_recovery))
            if not self.whole and len(chosen) == 1 and found:
                found = [self.rng.choice(found)]
            for contents in found:
                self.counts.in_recovery += 1
                self._judge(photo, Disk.holding(contents))

    def _open(self, photo: Photo, disk: Disk) -> tuple[HashTableEngine, list[tuple[str, Disk]], Photo]:
        """Open the store and take a photo before each call that changes the disk.

        The returned :class:`Photo` has a higher floor: a later crash must not lose what was read here.
        """
        photos: list[tuple[str, Disk]] = []

        def on_call(name: str, path: str) -> None:
            if name in MUTATING:
                photos.append((name, disk.photo()))

        disk.on_call = on_call
        engine = self._opened(photo, disk)
        disk.heal()
        return engine, photos, photo._replace(floor=which(photo.states, picture(engine), engine.status()["revision"]))

    def _judge(self, photo: Photo, disk: Disk) -> None:
        if self.whole or not self._judged.has(disk, photo.demands):
            with self._judged.adding(disk, photo.demands):
                abandon(self._opened(photo, disk))

    def _opened(self, photo: Photo, disk: Disk) -> HashTableEngine:
        self.counts.openings += 1
        earlier_us = 0 if self.counts.openings % 4 else 3_600_000_000  # the system's clock may have been set back
        mode = MODES[self.counts.openings % 3] if self._draws else photo.mode
        try:
            engine = self._open_folder(FOLDER, files=disk, clock=ManualClock(photo.now - earlier_us), sync=mode)
        except base.EngineError as e:
            raise Violation(f"recovery refuses what a crash can leave: {e}") from e
        self.counts.layered += bool(engine._folder.manifest.layers)
        if engine._folder.manifest.layers:
            self.counts.merging += any(usage.cut > HEADER_BYTES for usage in engine._saver.stack.usage.values())
        revision, pairs = engine.status()["revision"], picture(engine)
        if revision < photo.given_out:
            raise Violation(f"revision {photo.given_out} was given out, and the store begins again at {revision}")
        if any(pair.updated_at > engine._clock.now() for pair in pairs.values()):
            raise Violation("the store's time is earlier than that of its pairs")
        known = which(photo.states, pairs, revision)
        if known < 0:
            raise Violation(f"the pairs at revision {revision} are those of no revision that was made")
        if known < photo.floor:
            raise Violation(f"revision {photo.floor} was confirmed or read, the pairs are those of {known}")
        if not photo.skips and known != revision:
            raise Violation(f"the store calls itself {revision}, the pairs are those of {known}")
        # modes that may lose commits may skip revisions too: the store may be at any revision that has these pairs
        self._judge_past(photo, engine, [r for r in sorted(photo.states) if r <= known and photo.states[r] == pairs])
        return engine

    def _judge_past(self, photo: Photo, engine: HashTableEngine, known: list[int]) -> None:
        """Check one kind of history; the next opening checks another. ``known`` are the revisions that have the store's
        pairs."""
        if 0 not in photo.states:  # the states before the first known one are missing
            return
        number = self.counts.openings
        namespace = HISTORIES[number // 3 % len(HISTORIES)]
        begins = max(step(engine.find_oldest(name))[0] for name in HISTORIES)
        if begins:
            raise Violation(f"history begins at revision {begins} instead of 0")
        earlier = [revision for revision in photo.states if revision < known[0]][-8:] or [0]
        revision = earlier[number // 6 % len(earlier)]
        if number % 3 == 0 and revision < known[0]:
            found = step(picture_of(engine, revision, HISTORIES))
            if found != {name: pair for name, pair in photo.states[revision].items() if name[0] in HISTORIES}:
                raise Violation(f"revision {revision} reads wrongly AS OF; the newest is {known}")
        elif number % 3 == 1 or not known[0]:
            whole = step(reported(engine, namespace))
            if all(whole != expected(photo.states, namespace, until) for until in known):
                raise Violation(f"HISTORY OF {namespace} is wrong at revision {known}: {whole}")
        else:
            wrong = wrong_watch(engine, photo.states, namespace, revision, known[0])
            if wrong:
                raise Violation(f"WATCH {namespace} after revision {revision}: {wrong}; the newest is {known}")
        self.counts.pasts += 1

    def _live(self, photo: Photo, engine: HashTableEngine) -> Photo:
        """Let time pass and make one more commit, sometimes a layer. Return what the next crash must not lose."""
        now = photo.now + self.rng.choice((0, 1, 6)) * 1_000_000
        engine._clock.advance_to(now)
        there = picture(engine)
        before = expired(there, now)
        if step(picture_of(engine, None)) != before:
            raise Violation("expired pairs are visible after the recovery, or others are missing")
        revision, *_ = step(engine.commit_many([Transaction((), [Put(*LIFE, 1)], "ann")]))
        if not isinstance(revision, int) or revision <= photo.given_out:
            raise Violation(f"revision {revision} is used again; {photo.given_out} was given out")
        settle(engine)
        after = picture(engine)
        if self.rng.random() < 0.1:
            add_layer(engine)
        abandon(engine)
        if {name: pair for name, pair in after.items() if name != LIFE} != before or LIFE not in after:
            raise Violation(f"a commit after the recovery changed more than its own pair: {before} {after}")
        states: States = {}
        known = {r: state for r, state in photo.states.items() if r <= photo.floor}
        if list(known.values()).count(there) == 1:  # so the revision of these pairs is certain
            states = known
        if before != there:
            states[revision - 1] = before
        return photo._replace(states={**states, revision: after}, floor=revision, given_out=revision, now=now)


def explore(
    open_folder: Opener,
    seed: int,
    mode: SyncMode | None,
    steps: int,
    *,
    whole: bool = False,
    busy: bool = False,
    ends: float = math.inf,
) -> Counts:
    """Run a workload and judge all its crashes. Raise :class:`Violation`, with the seed, for the first failure.

    With the mode ``None``, each opening uses another mode. If it is ``busy``, the worker of a server writes
    the layers while the workload goes on. After the time ``ends`` of ``time.monotonic``, ``whole`` no longer applies.
    """
    explorer = Explorer(open_folder, seed, whole=whole, draws=mode is None)
    photos: list[Photo] = []
    with pytest.MonkeyPatch.context() as patch:
        # stop the log's own thread from waking, so that each run is the same; do not log the warnings about torn ends
        patch.setattr(log, "INTERVAL_S", 3600.0)
        patch.setattr(logging.root.manager, "disable", logging.CRITICAL)
        tiny_layers(patch, pairs=4)
        patch.setattr(merging, "STEP_KEYS", 4)  # these stores are so small that longer steps would never cut a layer
        try:
            Workload(Busy.open if busy else open_folder, seed, mode, steps, photos.append).run()
            for photo in photos:
                explorer.whole = whole and time.monotonic() < ends
                explorer.see(photo)
        except Violation as e:
            where = f"{open_folder.__name__}, seed {seed}, sync {mode}, moment {explorer.counts.photos}"
            raise Violation(f"{where}: {e}") from e
    return explorer.counts
