"""Compare both engines with a model, in more and longer runs than the tests have time for."""

from __future__ import annotations

from tests.server.engines.test_model import StoreAgainstModel
from tests.soak.machine import run


def soak(seconds: float, seed: int) -> str:
    return run(StoreAgainstModel, seconds, seed)
