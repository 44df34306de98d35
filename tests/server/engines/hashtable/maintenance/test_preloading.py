"""An idle server loads small tables and indexes, without getting in the way of requests."""

from types import SimpleNamespace

import pytest
from kvql_server.engines.base import Put
from kvql_server.engines.hashtable import assembly, resident
from kvql_server.engines.hashtable.maintenance import preloading
from kvql_server.engines.index_entries import Definition
from kvql_server.system.clock import ManualClock

from tests.folders import as_server
from tests.hash_tables import commit

SIZES = {"small": 300, "medium": 900, "large": 9000}
BY_VALUE = Definition("by_value", False, lambda key, value: value, "value", str, form="value")


class Server:
    """A restarted server whose budget has room to preload the two smaller tables."""

    def __init__(self, folder, monkeypatch):
        self.cpu_s = 0.0
        monkeypatch.setattr(preloading, "time", SimpleNamespace(thread_time=lambda: self.cpu_s))
        monkeypatch.setattr(resident, "PAGE_WEIGHT", 16)
        self.clock = ManualClock()
        engine = as_server(folder, clock=self.clock)
        engine.indexes.declare("small", [BY_VALUE])
        for name, size in SIZES.items():
            commit(engine, *[Put(name, f"k{number}", f"value {number}") for number in range(size)])
        engine.indexes.load(engine.indexes.of("small")["by_value"])
        engine.checkpoint()
        engine.close_now()
        self.engine = assembly.for_server(folder, clock=self.clock)
        self.engine.indexes.declare("small", [BY_VALUE])
        self.tables = self.engine._store.tables
        self.resident = self.engine._store.resident
        self.resident.budget = 5 * self.tables["large"].bytes

    def run(self, seconds, busy=0.0):
        for _ in range(seconds * 5):
            self.clock.advance(0.2)
            self.cpu_s += 0.2 * busy
            self.engine.tick()
            self.engine._store.threads.finish()

    def loaded(self):
        return {name for name in SIZES if self.tables[name].in_layers is None}


@pytest.fixture
def server(tmp_path, monkeypatch):
    made = Server(tmp_path, monkeypatch)
    yield made
    made.engine.close_now()


def test_only_an_idle_server_loads_and_only_a_tenth_of_its_budget(server):
    index = server.tables["small"].indexes["by_value"]
    server.run(5, busy=0.5)
    assert not server.loaded() and not index.complete
    server.run(5, busy=0.01)
    assert server.loaded() == {"small", "medium"} and index.complete and not index.is_stored
    assert server.engine._store.current("medium", "k7").value == "value 7"


def test_a_load_ends_when_a_request_needs_the_worker(server, monkeypatch):
    pages = []
    read_page = resident.TableLoad.read_page
    monkeypatch.setattr(resident.TableLoad, "read_page", lambda *given: pages.append(1) or read_page(*given))
    monkeypatch.setattr(server.engine.runner._preloader, "_is_worker_needed", lambda: bool(pages))
    server.run(5)
    assert len(pages) == 1 and not server.loaded()


def test_preloaded_tables_make_room_first_and_stay_unloaded(server):
    server.run(5)
    large = server.tables["large"]
    budget = server.resident.budget
    server.resident.budget = large.bytes * 4 // 3 + 100
    server.resident.load(large)
    server.tables["medium"].bytes += large.bytes // 2
    server.run(1)
    server.tables["medium"].bytes -= large.bytes // 2
    assert server.loaded() - {"small"} == {"large"}
    server.resident.budget = 100 * budget
    server.run(5)
    assert "medium" not in server.loaded()


def test_preloaded_tables_do_not_keep_out_a_table_that_requests_need(server):
    server.run(5)
    assert server.loaded() and server.resident._fits(server.resident.budget * 3 // 4)
