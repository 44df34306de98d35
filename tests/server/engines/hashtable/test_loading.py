"""Only large requests load a large table or index of an embedded store, and a gradual load loses no change."""

import random
import subprocess
import sys

import pytest
from kvql_server.engines.hashtable import resident
from kvql_server.engines.hashtable.frame_cache import Frames
from kvql_server.engines.hashtable.lsm import stored_index
from kvql_server.engines.hashtable.lsm.file import Pieces
from kvql_server.frontends import local

import kvql

COUNT = 2000
pytestmark = pytest.mark.long


def key(number):
    return f"k{number:05d}"


@pytest.fixture
def store(tmp_path, monkeypatch):
    """A dict whose pairs are in layers, and count as a large table."""
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executemany("PUT ? ?", [(key(n), {"n": n, "group": n // 300}) for n in range(COUNT)])
        con.execute("CREATE INDEX ON main (n)")
        con.execute("VACUUM")
    for name, value in {"TINY_WEIGHT": 100, "SMALL_WEIGHT": 1000, "PAGE_WEIGHT": 50, "CACHE_BYTES": 20_000}.items():
        monkeypatch.setattr(resident, name, value)
    with kvql.open(tmp_path) as opened:
        assert opened[key(0)]
        yield opened


@pytest.fixture
def tables(store, tmp_path):
    return local._open[str(tmp_path.resolve())].engine._store


@pytest.fixture
def table(tables):
    return max(tables.tables.values(), key=lambda table: table.live)


def query(store, text):
    with store.connection() as con:
        return con.execute(text).fetchall()


@pytest.mark.guarantee("bounded-memory")
def test_small_reads_of_a_large_table_fill_only_a_bounded_cache(store, tables, table):
    for number in range(COUNT):
        assert store[key(number)]["n"] == number
        if number % 4 == 0:
            assert len(list(store.items(prefix=key(number)[:-1]))) == 10
            assert len(query(store, f"SELECT key FROM main WHERE n = {number}")) == 1
            assert len(query(store, "SELECT key FROM main LIMIT 3")) == 3
    assert len(table.in_layers.cache) + len(table.in_layers.older) < COUNT // 10
    assert not any(load.pairs for load in tables.resident._loads.values())
    assert [index.is_stored for index in table.indexes.values()] == [True]


def test_following_an_update_by_another_process_reads_each_block_once(store, table, tmp_path, monkeypatch):
    table.in_layers.cache_max = 1 << 20
    program = "import kvql, os, sys; kvql.connect(sys.argv[1], autocommit=True).execute(sys.argv[2]); os._exit(0)"
    subprocess.run([sys.executable, "-c", program, tmp_path, "UPDATE main SET n = -n WHERE n < 1000"], check=True)
    reads = []
    piece = Pieces.piece

    def count_read(*arguments):
        reads.append(arguments)
        return piece(*arguments)

    monkeypatch.setattr(Pieces, "piece", count_read)
    assert store[key(999)]["n"] == -999
    assert 0 < len(reads) < 200


def test_repeated_searches_in_a_large_index_use_a_bounded_cache_and_see_writes(store, table, monkeypatch):
    def find(number):
        return [name for name, _ in store.find("n = ?", [number])]

    monkeypatch.setattr(stored_index, "CACHE_BYTES", 5000)
    for number in range(100):
        assert find(number) == [key(number)]
    [index] = table.indexes.values()
    assert len(index.entries._cache) < 20
    monkeypatch.setattr(stored_index, "CACHE_BYTES", 50_000)
    find(99)
    with monkeypatch.context() as patch:
        patch.setattr(stored_index, "merged", lambda *_, **__: pytest.fail("the search read the layers again"))
        assert find(99) == [key(99)]
    store[key(99)] = {"n": -1}
    store["new"] = {"n": 99}
    assert find(99) == ["new"]


def test_small_reads_load_a_small_table_and_its_index_gradually(store, tables, table, monkeypatch):
    monkeypatch.setattr(resident, "SMALL_WEIGHT", COUNT)
    progress = set()
    for number in range(300):
        assert store[key(number)]["n"] == number
        assert query(store, f"SELECT key FROM main WHERE n = {number}") == [(key(number),)]
        progress.update(load.pairs for load in tables.resident._loads.values())
    tables.resident.tidy()
    assert len(progress) > 5
    assert table.in_layers is None
    assert [index.is_stored for index in table.indexes.values()] == [False]


@pytest.mark.parametrize("way", ["pages", "rows", "columns"])
def test_repeated_scans_load_a_large_table(store, table, monkeypatch, way):
    monkeypatch.setattr(Frames, "pairs_min", 100 if way == "columns" else 10**9)
    for _ in range(4):
        rows = list(store.items()) if way == "pages" else query(store, "SELECT key, value FROM main")
        assert sorted(row[0] for row in rows) == [*map(key, range(COUNT))]
    assert table.in_layers is None


def test_large_searches_load_a_large_index(store, table, monkeypatch):
    monkeypatch.setattr(resident, "_INDEX_FACTOR", 1)
    monkeypatch.setattr(Frames, "pairs_min", 10**9)
    for number in range(12):
        del store[key(number)]
        assert len(query(store, "SELECT key FROM main WHERE n >= 0 ORDER BY n LIMIT 1100")) == 1100
    [index] = table.indexes.values()
    assert not index.is_stored
    assert len(index.entries.page("", None, COUNT)) == COUNT - 12


@pytest.mark.guarantee("bounded-memory")
@pytest.mark.parametrize("seed", range(3))
def test_a_load_keeps_the_writes_and_saves_between_its_pages(store, tables, table, seed):
    rng = random.Random(seed)
    expected = {key(n): {"n": n, "group": n // 300} for n in range(COUNT)}
    table.in_layers.read = COUNT
    tables.want(table)
    while tables.resident.load_page(table):
        with store.transaction():
            for name in rng.sample(sorted(expected), 10):
                del store[name], expected[name]
            for _ in range(10):
                name = key(rng.randrange(COUNT)) + rng.choice(["", "x"])
                store[name] = expected[name] = {"n": rng.randrange(COUNT)}
        if rng.random() < 0.4:
            with store.connection() as con:
                con.execute("VACUUM")
    assert table.in_layers is None
    assert len(store) == len(expected)
    assert list(store.items()) == sorted(expected.items())
