"""A real server on a folder with layers: it starts without reading them, and works with more pairs than it may keep."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.hashtable.lsm.file import Layer

import kvql
from tests.servers import Server

PAIRS = 12_000
pytestmark = pytest.mark.long


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    """A server that is not started yet. It keeps no pair in memory that a layer has."""
    made = Server(tmp_path, prefix=("env", "KVQL_MEMORY_BYTES=0"), arguments=("--checkpoint-interval", "0.2"))
    made.prepare()
    with kvql.connect(made.data, autocommit=True) as con:
        con.execute("CREATE NAMESPACE shop")
        con.execute("USE shop")
        con.executemany("PUT ? ?", [(f"k{n:05}", {"id": n, "qty": 1}) for n in range(PAIRS)])
        con.execute("CREATE UNIQUE INDEX ON shop (id)")
    yield made
    assert made.stop() == 0
    assert "Traceback" not in made.logs[-1].read_text()


def test_clients_change_the_same_pairs_in_layers(server: Server) -> None:
    server.start()

    def work(client: int) -> int:
        created = 0
        with server.connect("shop") as con:
            for n in range(40):
                con.execute("UPDATE shop SET qty = qty + 1 WHERE id = 7")
                con.execute("UPDATE shop SET qty = qty + 1 WHERE key = ?", [f"k{100 * n:05}"])
                try:
                    con.execute("PUT ? ?", [f"new{client}-{n}", {"id": PAIRS + n, "qty": 0}])
                    created += 1
                except kvql.IntegrityError:
                    pass
        return created

    with server.connect("shop") as con, ThreadPoolExecutor(4) as pool:
        ((before,),) = con.execute("SELECT max(key.revision) FROM shop").fetchall()
        assert sum(pool.map(work, range(4))) == 40
        con.execute("DELETE FROM shop WHERE id >= 11000 AND qty = 1")
        con.execute("VACUUM")
    server.kill()
    with server.start().connect("shop") as con:
        assert con.execute("SELECT count(*), sum(qty) FROM shop").fetchall() == [(11_040, 11_000 + 320)]
        past = con.execute("SELECT count(*), sum(qty) FROM shop AS OF REVISION ?", [before])
        assert past.fetchall() == [(PAIRS, PAIRS)]
    assert not list(server.data.glob("checkpoint-*"))


@pytest.mark.guarantee("corruption")
def test_damage_fails_only_the_statements_that_read_it(server: Server) -> None:
    layers = [Layer.open(OsReader(), str(path)) for path in sorted(server.data.glob("layer-*"))]
    layer = next(layer for layer in layers if "shop" in layer.sections and layer.sections["shop"].parts)
    data = bytearray(Path(layer.path).read_bytes())
    data[layer.sections["shop"].parts[0].offset + 20] ^= 1
    Path(layer.path).write_bytes(data)
    with server.start().connect("shop") as con:
        for statement in ("GET k00001", "UPSERT k00001 5", "SELECT * FROM shop", "VACUUM"):
            with pytest.raises(kvql.Error, match=r"layer-.*damaged at offset") as raised:
                con.execute(statement).fetchall()
            assert "no data was lost" not in raised.value.message
        con.execute("UPDATE shop SET qty = 2 WHERE key = 'k09000'")
        assert con.get("k09000") == {"id": 9000, "qty": 2}
        assert ("checkpoint_failed", None, None, 1) in con.execute("SHOW STATUS").fetchall()
        con.execute("DROP NAMESPACE shop PURGE")
        con.execute("VACUUM")
        assert ("checkpoint_failed", None, None, 0) in con.execute("SHOW STATUS").fetchall()
