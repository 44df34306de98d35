"""Run ``kvql-server`` for the fault run: ``python -m tests.server.engines.mongodb.server AHEAD_S SPEED FAULT
ARGUMENT…``.

Its window and cache are tiny, so that most reads reach MongoDB, and it deletes old states within minutes. FAULT names a
function of ``PLANTED``, or is ``none``.
"""

from __future__ import annotations

import sys

from tests.cluster import clocks


def reads_without_asking() -> None:
    """Answer from the window, without asking for newer records."""
    from kvql_server.engines.mongodb.engine import MongoEngine

    async def current(self, since_s=None):
        if since_s is None:
            await self.log.current()

    MongoEngine.current = current


def sequencer_accepts_all() -> None:
    from kvql_server.engines.mongodb.sequencer import Sequencer

    Sequencer._is_valid = lambda *_: True


def applier_drops_pairs() -> None:
    from kvql_server.engines.mongodb.driver import Driver

    write = Driver.write
    Driver.write = lambda self, pairs, history: write(self, [one for one in pairs if "put" not in one.place], history)


def watch_skips_a_group() -> None:
    from kvql_server.engines.mongodb.watching import Watches

    wait = Watches._next_change

    async def next_change(self, storage):
        return await wait(self, storage) + 1

    Watches._next_change = next_change


PLANTED = {
    plant.__name__: plant
    for plant in (reads_without_asking, sequencer_accepts_all, applier_drops_pairs, watch_skips_a_group)
}

if __name__ == "__main__":
    clocks.set_wrong(float(sys.argv[1]), float(sys.argv[2]))
    from kvql_server.engines.mongodb import engine, log, reading, recent_log_cache, upkeep
    from kvql_server.main import main

    recent_log_cache.KEPT_BYTES, recent_log_cache.CACHE_BYTES = 200_000, 20_000
    engine.MongoEngine.longest_us, upkeep.DELETE_US, reading.GRACE_US = 180_000_000, 90_000_000, 10_000_000
    log.SKEW_US = 10**15  # no guarantee but the time of expiry may depend on the clocks
    PLANTED.get(sys.argv[3], lambda: None)()
    sys.argv = ["kvql-server", *sys.argv[4:]]
    main()
