"""Keep the state that compaction needs between its steps: the erasure in progress, and the damaged layers."""

from __future__ import annotations

from collections.abc import Collection, Generator, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.files import NewFiles
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.hashtable.lsm.choosing import TIGHT_SHARE, Choice, step_bytes
from kvql_server.engines.hashtable.lsm.erasure import Deadlines, due_scrubs
from kvql_server.engines.hashtable.lsm.file import Damaged, Layer
from kvql_server.engines.hashtable.lsm.levels import slices_of
from kvql_server.engines.hashtable.lsm.merging import Job, Merge
from kvql_server.engines.hashtable.lsm.output import Output
from kvql_server.engines.hashtable.lsm.stack import LOG, Stack
from kvql_server.engines.hashtable.persistence.room import NoRoom, Room

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store

Written = tuple[tuple[manifest.Layer, ...], int]
"""The layers for MANIFEST, and the bytes that a step has written."""
_LOOK_US: Final = 1_000_000


@dataclass
class _Erasure:
    began: int
    with_catalog: bool
    names: set[str] | None
    """The layers to rewrite. They are chosen once, or else erasure would never end in a busy store."""


class Merger:
    """Chooses and writes the steps of merges. The engine then names their layers in MANIFEST."""

    def __init__(self, folder: Folder, store: Store, room: Room, interval_us: int) -> None:
        self._folder = folder
        self._store = store
        self._room = room
        self._interval_us = interval_us
        self._erasure: _Erasure | None = None
        self._idle = -1, 0
        """The number of a stack that had no job, and the time until which this is trusted."""
        self.damaged: dict[str, tuple[int, str]] = {}
        """The offset and the reason for each path that cannot be merged."""

    @property
    def budget(self) -> int:
        """The bytes that merging may write for one statement."""
        return step_bytes()

    def counting_job(self, stack: Stack) -> Job | None:
        """Return a job that only brings the map up to date."""
        return Job() if stack.needs_map else None

    def _space(self, stack: Stack) -> int:
        return self._room.for_steps(step_bytes(stack.bytes))

    def _choice(self, stack: Stack) -> Choice:
        return Choice(stack, self._space(stack), self.damaged)

    def next_job(self, stack: Stack, now: int, *, is_quiet: bool = False) -> Job | None:
        if not stack.layers or (stack.number == self._idle[0] and now < self._idle[1]):
            return None
        choice = self._choice(stack)
        self._room.report_conversion(stack.old_bytes - self._space(stack))
        ripe = Deadlines(stack, self._store, now, with_catalog=False).ripe(self._interval_us)
        job = choice.next_job(ripe, is_quiet=is_quiet)
        if job is None:
            self._idle = stack.number, now + _LOOK_US
        return job

    def freeing_job(self, stack: Stack) -> Job | None:
        """Return a job that frees disk space."""
        return self.counting_job(stack) or self._choice(stack).dead(TIGHT_SHARE)

    @contextmanager
    def output(self, stack: Stack, revision: int, time: int, files: NewFiles | None = None) -> Iterator[Output]:
        """Yield new layers. They are removed if the work inside fails."""
        folder = self._folder
        output = Output(files or folder.files, folder.path, folder.manifest, stack, revision, time)
        output.scrubs = due_scrubs(self._store, time)
        try:
            yield output
        except BaseException:
            output.abandon()
            raise

    def step(self, stack: Stack, job: Job, now: int, limit: int) -> Written:
        """Write about ``limit`` bytes of a job at most."""
        if (copied := max([stack.usage[layer].live for layer in job.layers if layer.is_old], default=0)) > step_bytes():
            self._room.prove(copied)  # the steps cannot be taken back, and free nothing before the last one
        pieces = self.pieces(stack, job, now, limit, self._folder.files)
        try:
            while True:
                next(pieces)
        except StopIteration as end:
            written: Written = end.value
            return written

    def pieces(self, stack: Stack, job: Job, now: int, limit: int, files: NewFiles) -> Generator[None, None, Written]:
        """Make a step that can pause at each yield."""
        try:
            with self.output(stack, stack.revision, now, files) as output:
                output.limit = max(1, min(limit, step_bytes(stack.bytes), self._space(stack) // 2))
                layers = yield from Merge(stack, self._store, output, now).run(job)
                return layers, output.written
        except Damaged as e:
            self.damaged[e.path] = e.offset, e.reason
            raise

    # ── erasing ───────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def is_erasing(self) -> bool:
        return self._erasure is not None

    def begin_erasure(self, stack: Stack, now: int, *, with_catalog: bool, everything: bool) -> None:
        """Begin to rewrite the overdue layers, or ``everything``. Damaged ones are tried again."""
        self.damaged = {}
        self._erasure = _Erasure(now, with_catalog, {layer.name for layer in stack.layers} if everything else None)

    def erasure_job(self, stack: Stack) -> Job | None:
        """Return the next job of the erasure. If there is none, call :meth:`end_erasure`."""
        erasure = self._erasure
        assert erasure is not None
        if erasure.names is None:
            if stack.needs_map:
                return Job()
            overdue = Deadlines(stack, self._store, erasure.began, with_catalog=erasure.with_catalog).layers()
            erasure.names = {layer.name for layer in overdue}
        elif stack.erased_at >= erasure.began and not self._possible(stack) and stack.layers[-1].directory.map:
            return Job(erases_at=erasure.began) if stack.purged == {LOG} else None
        if stack.needs_map and self.lack(stack, self._left(stack)):
            return Job()  # their dead rows need no room
        return (self._possible(stack) or Job())._replace(erases_at=erasure.began)

    def _left(self, stack: Stack) -> list[Layer]:
        names = self._erasure and self._erasure.names
        return [layer for layer in stack.usage if layer.name in (names or ())]

    def _possible(self, stack: Stack) -> Job | None:
        job = self._choice(stack).rewrite(self._left(stack))
        return job._replace(absorbs=False) if job and stack.purged else job  # PURGE leaves the other layers alone

    def end_erasure(self, stack: Stack) -> Damaged | NoRoom | None:
        """Return why layers had to be left out, or None."""
        left = self._left(stack)
        self._erasure = None
        if (lack := self.lack(stack, left)) is not None:
            self._room.delay_erasure(lack)
            return lack
        self._room.end_delay()
        return next((Damaged(path, *damage) for path, damage in self.damaged.items() if left), None)

    def lack(self, stack: Stack, layers: Collection[Layer]) -> NoRoom | None:
        """Return an error if there is no room to rewrite these layers, one after the other."""
        needed = max((stack.usage[layer].live for layer in layers if layer in stack.usage), default=0)
        missing = needed - self._space(stack)
        return NoRoom(missing) if missing > 0 else None

    def missing_bytes(self, stack: Stack) -> int:
        """Return the space that is missing to rewrite any layer with dead rows, while writes go on."""
        sizes = [
            usage.live for layer, usage in stack.usage.items() if layer.name in stack.outdated and not layer.is_old
        ]
        return max(sizes, default=0) * 3 // 2 - self._space(stack)

    def purge_lack(self, stack: Stack) -> NoRoom | None:
        """Do the same for the layers that purged namespaces share with others, and report that erasure waits."""
        purged = set(self._store.abandoned)
        stays = {
            layer: usage.live
            for layer, usage in stack.usage.items()
            if purged & {*usage.namespaces, *stack.outdated.get(layer.name, ())}
        }
        for name in [name for namespace in purged for name in (namespace, *stack.indexes.get(namespace, ()))]:
            for one in slices_of(stack.parts(name)):
                stays[one.layer] -= one.bytes - one.dead
        if (missing := max(stays.values(), default=0) - self._space(stack)) <= 0:
            return None
        self._room.delay_erasure(lack := NoRoom(missing))
        return lack
