"""Layers have columns. A query reads them instead of loading the table, and ``verify`` compares them with the pairs."""

import os

import pytest
from kvql_server.engines.column_cache import packed
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.hashtable.lsm import columns, writer
from kvql_server.engines.hashtable.lsm.file import Layer
from kvql_server.engines.hashtable.snapshots import Snapshot
from kvql_server.frontends import local
from kvql_server.tools.verify.check_store import examine

import kvql
from tests.soak.columns import column_offsets

COUNT = 12_000
SUMS = "SELECT g, count(*), sum(n), max(at.city), count(rare), count(nowhere) FROM t GROUP BY g ORDER BY g"
EXPECTED = [(g, COUNT // 2, sum(range(g, COUNT, 2)), "c6", g, 0) for g in (0, 1)]


def fill(folder):
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("USE t")
        rows = [{"n": n, "g": n % 2, "at": {"city": f"c{n % 7}"}, "secret": f"hush{n}"} for n in range(COUNT)]
        rows[7777]["rare"] = [1]
        con.executemany("PUT ? ?", [(f"k{n:05}", row) for n, row in enumerate(rows)])
    return folder


def table_of(folder):
    return local._open[os.path.realpath(folder)].engine._store.tables["t"]


@pytest.fixture
def blocks(monkeypatch):
    """Return a list with an item for each block of pairs that is decoded."""
    read, decoded = [], Layer.decoded

    def counted(self, offset, decode):
        if any(part.offset <= offset < part.buckets_at for part in self.sections["t"].parts):
            read.append(offset)
        return decoded(self, offset, decode)

    monkeypatch.setattr(
        Layer,
        "decoded",
        lambda self, *given: (counted if hasattr(self, "sections") and "t" in self.sections else decoded)(self, *given),
    )
    return read


@pytest.mark.long
def test_a_first_query_reads_columns_and_keeps_none(tmp_path, blocks):
    with kvql.connect(fill(tmp_path), autocommit=True) as con:
        assert con.execute(SUMS.replace("nowhere", "NULL").replace("count(rare)", "g")).fetchall() == EXPECTED
        table = table_of(tmp_path)
        assert table.in_layers is not None and not table.frame.columns.columns
        assert len(blocks) < 10
        assert con.execute(SUMS).fetchall() == EXPECTED
        assert ("value", "n") in table.frame.columns.columns


@pytest.mark.long
def test_columns_are_not_kept_beyond_the_budget(tmp_path):
    with kvql.connect(fill(tmp_path), autocommit=True, limits={"memory_bytes": 100_000}) as con:
        for _ in range(3):
            assert con.execute(SUMS).fetchall() == EXPECTED
        assert not table_of(tmp_path).frame.columns.columns


@pytest.mark.long
@pytest.mark.parametrize("text", ["SELECT n FROM t WHERE g = 1 LIMIT 1", "SELECT EXISTS (SELECT 1 FROM t)::integer"])
def test_a_query_that_stops_early_reads_few_pairs(tmp_path, blocks, text):
    with kvql.connect(fill(tmp_path), autocommit=True) as con:
        assert con.execute(text).fetchall() == [(1,)]
        assert table_of(tmp_path).in_layers is not None and len(blocks) < 10


@pytest.mark.long
def test_layers_without_columns_give_the_same_answers(tmp_path, monkeypatch):
    monkeypatch.setattr(writer, "COLUMN_PAIRS", 10**9)
    with kvql.connect(fill(tmp_path), autocommit=True) as con:
        assert con.execute(SUMS).fetchall() == EXPECTED
        assert table_of(tmp_path).in_layers is not None


@pytest.mark.guarantee("corruption")
@pytest.mark.long
def test_a_damaged_column_costs_no_answer_and_is_reported(tmp_path, caplog):
    [path] = filter(column_offsets, fill(tmp_path).glob("*.kvt"))
    with path.open("r+b") as file:
        file.seek((offset := column_offsets(path)[3]) + 20)
        file.write(b"damage")
    assert [(one.offset, one.reason) for one in examine(OsReader(), str(tmp_path)).findings] == [
        (offset, "a checksum does not match")
    ]
    with kvql.connect(tmp_path, autocommit=True) as con:
        assert con.execute(SUMS).fetchall() == EXPECTED
    assert f"damaged at offset {offset}" in caplog.text


def _other_number(values, complete, known):
    return packed.columns_of([type(values[0])(values[0].text.replace('"n": ', '"n": 1')), *values[1:]], complete)


def _other_text(values, complete, known):
    return packed.columns_of([type(values[0])(values[0].text.replace(': "c', ': "d')), *values[1:]], complete)


def _without_one(values, complete, known):
    return (column for column in packed.columns_of(values, complete, known) if column[0] != ("g",))


@pytest.mark.guarantee("corruption")
@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        (_other_number, "the column value.n does not match the row data"),
        (_other_text, "the column value.at.city does not match the row data"),
        (_without_one, "a stored field is missing from the list of columns"),
    ],
)
def test_verify_compares_columns_with_pairs(tmp_path, monkeypatch, fault, reason):
    monkeypatch.setattr(columns, "columns_of", fault)
    assert {one.reason for one in examine(OsReader(), str(fill(tmp_path))).findings} == {reason}


@pytest.mark.long
@pytest.mark.parametrize(
    "script", ["DROP NAMESPACE t PURGE", "ALTER NAMESPACE t SET (history = '0s'); UPDATE t SET secret = 'none'; VACUUM"]
)
def test_erasing_a_value_erases_it_in_the_columns(tmp_path, script):
    def copies():
        return sum(path.read_bytes().count(b"hush4711") for path in tmp_path.iterdir())

    fill(tmp_path)
    assert copies() == 2
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript(script)
    assert copies() == 0


@pytest.mark.long
def test_a_table_is_loaded_while_a_query_waits_for_its_first_keys(tmp_path, monkeypatch):
    loaded = []

    async def load_meanwhile(snapshot, frame, name):
        loaded.append(frame.table.in_layers is not None)
        snapshot._store.resident.load(frame.table)

    with kvql.connect(fill(tmp_path), namespace="t", autocommit=True) as con:
        con.execute("DELETE k00001")
        monkeypatch.setattr(Snapshot, "fetch", load_meanwhile)
        assert con.execute("SELECT sum(n) FROM t").fetchall() == [(sum(range(COUNT)) - 1,)]
    assert loaded[0]
