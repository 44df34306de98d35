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
from kvql_server.engines.hashtable.memory import in_memory
from kvql_server.system.clock import ManualClock

from tests.cluster.members import EtcdCluster
from tests.folders import Opener, add_layer, as_program, as_server, with_checkpoints
from tests.openers import both_ways
from tests.server.engines.conformance import Conformance
from tests.server.engines.fake_disk import Disk
from tests.server.engines.fake_etcd import FakeEtcd, Faults
from tests.server.engines.history_conformance import HistoryConformance
from tests.server.engines.index_conformance import IndexConformance
from tests.server.engines.layers import restless, tiny_layers
from tests.server.engines.oracle import Oracle


class Suite(IndexConformance, HistoryConformance):
    """All tests. These engines share their tables, so only one of them gets the largest commits."""

    many = 5000


@pytest.mark.long
class TestOracle(Suite):
    async def make(self, clock: ManualClock, tmp_path: Any) -> Oracle:
        return Oracle(clock)


@pytest.mark.long
class TestMemory(Suite):
    async def make(self, clock: ManualClock, tmp_path: Any) -> Any:
        return in_memory(clock)


async def reopened(open_folder: Opener, clock: ManualClock) -> Any:
    """Return a store that was opened from a layer and a log."""
    disk = Disk()
    engine = open_folder("/store", clock=clock, files=disk)
    await engine.commit_many([Transaction((), [Put("warm", "k", 1)])])
    add_layer(engine)
    await engine.commit_many([Transaction((), [Delete("warm", "k")])])
    await engine.close()
    return open_folder("/store", clock=clock, files=disk)


class TestProgram(Suite):
    async def make(self, clock: ManualClock, tmp_path: Any) -> Any:
        return as_program(tmp_path, clock=clock)


class TestServer(Suite):
    many = Conformance.many

    async def make(self, clock: ManualClock, tmp_path: Any) -> Any:
        return await reopened(as_server, clock)


@pytest.mark.long
class TestServerSyncedAtIntervals(Conformance):
    many = Suite.many

    async def make(self, clock: ManualClock, tmp_path: Any) -> Any:
        return as_server(tmp_path, clock=clock, sync="interval")


@pytest.mark.long
@both_ways
class TestLayers(Suite):
    """Each commit goes into a layer at once, and leaves the memory."""

    # a history in layers needs no memory, and unique indexes are built later, too (``test_layers.py``)
    test_history_is_deleted_when_space_is_needed = test_an_index_is_incomplete_until_it_is_needed = None

    @pytest.fixture(autouse=True)
    def _tiny(self, monkeypatch: pytest.MonkeyPatch, open_folder: Opener) -> None:
        self.open_folder = open_folder
        tiny_layers(monkeypatch, pairs=64)

    async def make(self, clock: ManualClock, tmp_path: Any) -> Any:
        return restless(self.open_folder("/store", clock=clock, files=Disk()))


@pytest.mark.long
class TestHashTablesInEtcd(Suite):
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
            engine = with_checkpoints("etcd://test/store", clock=clock, files=files)
            if not engine.snapshot().revision:
                await engine.commit_many([Transaction((), [Put("warm", "k", 1)])])
                engine.checkpoint()
                await engine.commit_many([Transaction((), [Delete("warm", "k")])])
                await engine.close()
        return engine


@pytest.mark.long
class TestHashTablesInARealEtcd(TestHashTablesInEtcd):
    """Repeats the tests with a real etcd."""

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
