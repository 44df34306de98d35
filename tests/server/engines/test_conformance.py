"""Run the conformance tests with each engine."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, ClassVar

import pytest
from kvql_server.engines.base import Delete, Put, Transaction
from kvql_server.engines.etcd import address
from kvql_server.engines.etcd.cluster import Cluster
from kvql_server.engines.etcd.files import EtcdFiles
from kvql_server.engines.etcd.members import EtcdMember, Member
from kvql_server.engines.hashtable import HashTableEngine
from kvql_server.engines.hashtable.memory import MemoryEngine
from kvql_server.system.clock import ManualClock

from tests.cluster.members import EtcdCluster
from tests.server.engines.conformance import Conformance
from tests.server.engines.fake_disk import Disk
from tests.server.engines.fake_etcd import FakeEtcd, Faults
from tests.server.engines.history_conformance import HistoryConformance
from tests.server.engines.index_conformance import IndexConformance
from tests.server.engines.layers import Restless, tiny_layers
from tests.server.engines.oracle import Oracle


class TestOracle(IndexConformance, HistoryConformance):
    async def make(self, clock: ManualClock, tmp_path: Any) -> Oracle:
        return Oracle(clock)


class TestMemory(IndexConformance, HistoryConformance):
    async def make(self, clock: ManualClock, tmp_path: Any) -> MemoryEngine:
        return MemoryEngine(clock)


class TestHashTables(IndexConformance, HistoryConformance):
    async def make(self, clock: ManualClock, tmp_path: Any) -> HashTableEngine:
        return HashTableEngine.open(tmp_path, clock=clock)


class TestHashTablesSyncedAtIntervals(Conformance):
    async def make(self, clock: ManualClock, tmp_path: Any) -> HashTableEngine:
        return HashTableEngine.open(tmp_path, clock=clock, sync="interval")


class TestHashTablesFromACheckpoint(IndexConformance, HistoryConformance):
    """Repeats the tests on a store that was closed, reopened and checkpointed before."""

    async def make(self, clock: ManualClock, tmp_path: Any) -> HashTableEngine:
        engine = HashTableEngine.open(tmp_path, clock=clock)
        await engine.commit_many([Transaction((), [Put("warm", "k", 1)])])
        engine.checkpoint()
        await engine.commit_many([Transaction((), [Delete("warm", "k")])])
        await engine.close()
        return HashTableEngine.open(tmp_path, clock=clock)


@pytest.mark.long
class TestLayers(IndexConformance, HistoryConformance):
    """Each commit goes into a layer at once, and leaves the memory."""

    # a history in layers needs no memory, and unique indexes are built later, too (``test_layers.py``)
    test_history_is_deleted_when_space_is_needed = test_an_index_is_incomplete_until_it_is_needed = None

    @pytest.fixture(autouse=True)
    def _tiny(self, monkeypatch: pytest.MonkeyPatch) -> None:
        tiny_layers(monkeypatch, pairs=64)

    async def make(self, clock: ManualClock, tmp_path: Any) -> HashTableEngine:
        return Restless.open("/store", clock=clock, files=Disk())


class TestHashTablesInEtcd(IndexConformance, HistoryConformance):
    """The files are in an etcd that loses and repeats messages. The store is opened from a checkpoint."""

    async def make(self, clock: ManualClock, tmp_path: Any) -> HashTableEngine:
        etcd = FakeEtcd(faults=Faults(requests=0.01, answers=0.01, again=0.02))
        return await self.reopened(clock, lambda: [etcd.member() for _ in range(3)], b"store/")

    async def reopened(
        self, clock: ManualClock, connect: Callable[[], Sequence[Member]], prefix: bytes
    ) -> HashTableEngine:
        """Create a store, close it, and open it again. ``connect`` returns the members of etcd."""
        for _ in range(2):
            files = EtcdFiles(Cluster(connect()), prefix, lease_s=60, quota_bytes=2 << 30)
            engine = HashTableEngine.open("etcd://test/store", clock=clock, files=files)
            if not engine.snapshot().revision:
                await engine.commit_many([Transaction((), [Put("warm", "k", 1)])])
                engine.checkpoint()
                await engine.commit_many([Transaction((), [Delete("warm", "k")])])
                await engine.close()
        return engine


@pytest.mark.long
class TestHashTablesInARealEtcd(TestHashTablesInEtcd):
    """Repeats a part of the tests with a real etcd."""

    etcd: ClassVar[EtcdCluster]

    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def _start_etcd(cls, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
        cls.etcd = EtcdCluster(tmp_path_factory.mktemp("etcd"))
        yield
        cls.etcd.stop()

    async def make(self, clock: ManualClock, tmp_path: Any) -> HashTableEngine:
        found = address.read(self.etcd.url(tmp_path.name))
        return await self.reopened(clock, lambda: [EtcdMember(each, found) for each in found.members], found.prefix)
