"""Run the tests of the engine contract on a store in MongoDB, through two engines: one commits, the other reads."""

from __future__ import annotations

import secrets
from functools import partial

import pytest
from kvql_server.engines import mongodb as package
from kvql_server.engines.mongodb import recent_log_cache

from tests.repetitions import IN_SOAK
from tests.server.engines.history_conformance import HistoryConformance
from tests.server.engines.index_conformance import IndexConformance
from tests.server.engines.mongodb.engines import InTurns
from tests.server.engines.mongodb.fake import Connection, FakeMongo, Faults

DIFFERENT = {
    "history is limited by time only, and deleted for all namespaces together; see test_upkeep": (
        "history_is_bounded_by_bytes", "history_is_deleted_when_space_is_needed", "a_forgotten_namespace", "no_history",
        "reading_before_the_kept_history_fails", "history_is_deleted_when_its_time_ends", "bytes_are_counted",
    ),
    "indexes are stored, and only CREATE INDEX fills them; see test_servers": (
        "it_finds_the_pairs_of_a_range", "it_finds_the_first_and_the_last_pairs", "its_memory_is_counted",
        "an_index_is_incomplete_until_it_is_needed", "an_index_that_is_newer_than_the_snapshot_cannot_tell",
        "creating_a_unique_index", "random_writes_against_a_search",
    ),
    "no statement runs alone": ("pairs_that_expire_between_a_snapshot_and_its_commit",),
    "the last record of a time counts, whichever namespace it changes": ("revisions_are_found_by_time",),
}  # fmt: skip
"""The tests that do not apply, by the reason."""
LARGE = (
    "keys_that_stayed_absent_are_unchanged", "truncating_many", "two_truncations_in_one_commit", "scans",
    "a_slow_watcher_never_gets_half_a_commit", "watching_from_a_compacted_revision_fails", "many_expire_at_once",
    "a_scan_continues_while_others_write", "a_scan_without_keys_has_the_same_entries",
)  # fmt: skip


class Cases(IndexConformance, HistoryConformance):
    @pytest.fixture(autouse=True)
    def _small_window(self, monkeypatch):
        monkeypatch.setattr(recent_log_cache, "KEPT_BYTES", 0)

    locals().update({f"test_{name}": None for names in DIFFERENT.values() for name in names})


class TestFake(Cases):
    """Calls and answers get lost."""

    async def make(self, clock, tmp_path):
        return InTurns(partial(Connection, FakeMongo(), Faults(0.02, 0.02, 0.02)), clock)

    locals().update({f"test_{name}": None for name in LARGE})


@pytest.mark.long
class TestMongoDB(Cases):
    @pytest.fixture(autouse=True)
    def _database(self, mongodb):
        self.url = mongodb.url(f"test{secrets.token_hex(4)}")

    async def make(self, clock, tmp_path):
        return InTurns(partial(package.connected, self.url), clock)

    if not IN_SOAK:  # these need 10 s each, or more on a busy machine
        test_two_truncations_in_one_commit = test_a_slow_watcher_never_gets_half_a_commit = None
        test_keys_that_stayed_absent_are_unchanged = None
        test_watching_from_a_compacted_revision_fails = None  # test_upkeep has a short form
        many = 5000

        @pytest.mark.parametrize("count", [0, 1, 10, 5000])
        async def test_scans(self, engine, count):
            await super().test_scans(engine, count)

        # the fake runs all seeds
        @pytest.mark.parametrize("seed", [0])
        async def test_every_revision_can_be_read(self, engine, clock, seed):
            await super().test_every_revision_can_be_read(engine, clock, seed)

        async def test_applying_watched_changes_gives_every_state(self, engine, clock):
            await super().test_applying_watched_changes_gives_every_state(engine, clock, 0)
