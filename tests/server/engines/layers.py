"""Engines and limits with which small tests reach everything that large stores do with layers."""

from __future__ import annotations

import time
from functools import partial
from typing import Any

import pytest
from kvql_server.engines import write_blocks
from kvql_server.engines.hashtable import HashTableEngine, assembly, bulk_history_blocks
from kvql_server.engines.hashtable.history_archive import draft, encoding, searching
from kvql_server.engines.hashtable.lsm import level_map_edits, merging, output, writer
from kvql_server.system.budget import BUDGET_VARIABLE

from tests.folders import add_layer


def tiny_layers(patch: pytest.MonkeyPatch, pairs: int = 8, budget: int = 0) -> None:
    """Let parts and steps of merges have about so many pairs. Without a budget, nothing stays in memory."""
    patch.setenv(BUDGET_VARIABLE, str(budget))
    patch.setattr(write_blocks, "BLOCK_PAIRS", pairs // 2)
    patch.setattr(writer, "PART_PAIRS", pairs)
    patch.setattr(writer, "EXPIRY_PAIRS", 2)
    patch.setattr(writer, "COLUMN_PAIRS", pairs)
    patch.setattr(bulk_history_blocks, "BLOCK_BYTES", 30 * pairs)
    patch.setattr(encoding, "PAGE_STEPS", pairs // 2)
    patch.setattr(draft, "VOLUME_BYTES", 200 * pairs)
    patch.setattr(searching, "SCAN_BYTES", 30 * pairs)
    patch.setattr(merging, "PAGE_PAIRS", pairs // 2)
    patch.setattr(merging, "STEP_KEYS", 6 * pairs)
    patch.setattr(output, "FILE_BYTES", 500 * pairs)
    patch.setattr(level_map_edits, "GAP_KEYS", 2)


def restless(engine: Any) -> Any:
    """Let an engine write a layer after each call that commits, and return it."""

    def save_after(result: Any) -> Any:
        if engine._log._group is None and engine._store.backlog is None:
            add_layer(engine)
        return result

    async def commit_and_save(commit: Any, *arguments: Any) -> Any:
        return save_after(await commit(*arguments))

    engine.commit_many = partial(commit_and_save, engine.commit_many)
    engine.commit_puts = partial(commit_and_save, engine.commit_puts)
    return engine


class Interleaved(HashTableEngine):
    """Its worker stops before each use of a layer or of MANIFEST, until ``advance`` lets it go on."""

    @classmethod
    def open(cls, folder: str, **options: Any) -> Any:
        self = assembly.for_server(folder, **options)
        self.__class__ = cls
        disk: Any = self._folder.files
        on_call = disk.on_call

        def stop(name: str, path: str) -> Any:
            if not path.endswith(".kvl"):
                self._store.threads.inside(lambda: None)
            return on_call(name, path)

        disk.on_call = stop
        return self

    def ask(self, *, erases: bool) -> None:
        """Let the next job write a layer, and perhaps begin to merge all."""
        worker = self.runner._worker
        self.runner._save_at = 0
        worker._requested = worker._begun + erases

    def advance(self, calls: int) -> None:
        threads = self._store.threads
        for _ in range(calls):
            self.runner._drive()
            while threads.is_busy and not threads._calls:
                time.sleep(0)
            next(self._saver.resident.release(), None)


class Busy(Interleaved):
    """Its checkpoint only begins a save, which goes on between the next commits."""

    def checkpoint(self) -> None:
        self._wal.expire_all(self._clock.now())
        self.flush()
        self.ask(erases=self._store.revision % 3 == 0)

    async def commit_many(self, *arguments: Any) -> Any:
        outcomes = await super().commit_many(*arguments)
        if self._log._group is None:
            self.advance(30)
        return outcomes
