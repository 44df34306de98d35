"""Compare Redis commands and KVQL statements with a redis-server, in longer runs than the tests have time for."""

from __future__ import annotations

from tests.server.frontends.redis import mixed


def soak(seconds: float, seed: int) -> str:
    return f"{mixed.run(seed, seconds=seconds):,} steps, 0 differences"
