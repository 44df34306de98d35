"""Redis clients and KVQL clients see the same data, whatever they do."""

from __future__ import annotations

import shutil

import pytest

from tests.server.frontends.redis.mixed import run

SEED = 1729


@pytest.mark.long
@pytest.mark.skipif(
    shutil.which("redis-server") is None, reason="redis-server is missing; on Debian: apt-get install redis-server"
)
def test_random_commands_and_statements() -> None:
    print(f"seed {SEED}")
    run(SEED, steps=300)
