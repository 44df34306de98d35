"""Spread one compaction step over many statements in embedded mode, so that none of them waits for long.

The program may fall idle at any moment. So the step holds no lock, and keeps its new layers in memory. If anything
changes the layers meanwhile, it is dropped.
"""

from __future__ import annotations

from time import thread_time
from typing import TYPE_CHECKING

from kvql_server.engines.disk.held_files import HeldFiles

if TYPE_CHECKING:
    from kvql_server.engines.disk import manifest
    from kvql_server.engines.hashtable.lsm.merging import Job
    from kvql_server.engines.hashtable.lsm.stack import Stack
    from kvql_server.engines.hashtable.persistence.merger import Merger

PAUSE_S = 0.004
"""The CPU time after which a statement leaves the rest to the next one."""


class GradualStep:
    def __init__(self, merger: Merger, stack: Stack, job: Job, now: int) -> None:
        self.files = HeldFiles()
        self.layers: tuple[manifest.Layer, ...] | None = None
        """The layers for MANIFEST, as soon as ``files`` has them all."""
        self._pieces = merger.pieces(stack, job, now, merger.budget, self.files)

    def go_on(self) -> None:
        """Work for a moment. After an error, the step cannot go on."""
        ends_s = thread_time() + PAUSE_S
        try:
            next(self._pieces)
            while thread_time() < ends_s:
                next(self._pieces)
        except StopIteration as end:
            self.layers, _ = end.value
