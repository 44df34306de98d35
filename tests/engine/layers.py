"""Engines and limits with which small tests reach everything that large stores do with layers."""

from __future__ import annotations

from typing import Any

import pytest
from kvql_server.engines.hashtable.layers import merging, writer
from kvql_server.engines.hashtable.layers.engine import LayeredEngine
from kvql_server.engines.hashtable.layers.resident import BUDGET_VARIABLE


def tiny_layers(patch: pytest.MonkeyPatch, pairs: int = 8, budget: int = 0) -> None:
    """Let parts and steps of merges have about so many pairs. Without a budget, nothing stays in memory."""
    patch.setenv(BUDGET_VARIABLE, str(budget))
    patch.setattr(writer, "BLOCK_PAIRS", pairs // 2)
    patch.setattr(writer, "PART_PAIRS", pairs)
    patch.setattr(writer, "EXPIRY_PAIRS", 2)
    patch.setattr(merging, "PAGE_PAIRS", pairs // 2)
    patch.setattr(merging, "STEP_PAIRS", 3 * pairs)


class Stepping(LayeredEngine):
    """Its checkpoint is a layer and one step of a merge."""

    def checkpoint(self) -> None:
        self._expire_all(self._clock.now())
        self.rest()

    def rest(self) -> None:
        self.save()
        self.merge()
        self._resident.adopt(self._stack)
        self._resident.tidy()


class Restless(Stepping):
    """Writes a layer after each call that commits."""

    async def commit_many(self, *arguments: Any) -> Any:
        return self._rested(await super().commit_many(*arguments))

    async def commit_puts(self, *arguments: Any) -> Any:
        return self._rested(await super().commit_puts(*arguments))

    def _rested(self, result: Any) -> Any:
        if self._log._group is None and self._store.backlog is None:
            self.rest()
        return result
