"""A CSV file that fits in memory is parsed once, with the same outcome as a file that is read again."""

from __future__ import annotations

import gc
import random
from collections.abc import Iterator
from typing import Any

import pytest

import kvql
from kvql.files import reread_cache
from kvql.files.readers import byte_block
from kvql.files.readers.dialects import Dialect, rows_of
from tests.kvql.files.importer import SKIP, Importer

CELLS = ["", "a", "Köln", "東京😀", '""', '"a,b"', '"say ""hi"""', '"two\nlines"', '5" disk', "12", "1.50", "x" * 70]


@pytest.fixture
def parsed(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """Treat small files as large ones. Return the texts that numpy has split."""
    monkeypatch.setattr("kvql.files.readers.delimited._LARGE", 0)
    monkeypatch.setattr("kvql.files.readers.delimited._BLOCK", 400)
    monkeypatch.setattr("kvql.files.types.tables.PIECE_LENGTH", 1500)
    texts: list[str] = []
    split = byte_block.split

    def recording(text: str, *others: Any) -> Any:
        texts.append(text)
        return split(text, *others)

    monkeypatch.setattr(byte_block, "split", recording)
    gc.collect()
    gc.disable()  # memory must be released without a collection
    yield texts
    gc.enable()


def _body(rng: random.Random, end: str) -> str:
    lines = []
    for number in range(300):
        cells = [f"k{number}", rng.choice(CELLS).replace("\n", end), str(rng.randrange(100))]
        lines.append(rng.choices([",".join(cells), "", "too,few", "key,t,n"], [50, 1, 1, 1])[0])
    return end.join(["first,a,1", *lines, "last,a,1"]) + rng.choice([end, ""])


def _outcome(load: Importer, content: str) -> tuple[Any, ...]:
    load.clear()
    imported = load(content, SKIP)
    commits = load.con.execute("SELECT key, key.revision FROM main").fetchall()
    return imported, commits, (load.folder / "a.csv.rejected.jsonl").read_text(), load.asked("a.csv", SKIP)


@pytest.mark.guarantee("consistent-results")
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_the_outcome_is_the_same(load: Importer, parsed: list[str], monkeypatch: pytest.MonkeyPatch, end: str) -> None:
    rng = random.Random(end)
    for _ in range(3):
        body = _body(rng, end).replace('5" disk', "disk")  # a stray quote can move the end of a block
        parsed.clear()
        from_memory = _outcome(load, f"key,t,n{end}{body}")
        terminated = body.removesuffix(end) + end
        assert "".join(parsed) == 2 * terminated  # once for the import, and once for the query
        assert len({revision for _, revision in from_memory[1]}) > 10
        with monkeypatch.context() as patch:
            patch.setattr(reread_cache, "_PARSED_MAX", 0)
            assert _outcome(load, f"key,t,n{end}{body}") == from_memory


def test_a_late_escape_applies_to_earlier_rows(load: Importer, parsed: list[str], monkeypatch: Any) -> None:
    monkeypatch.setattr("kvql.files.readers.delimited._START", 100)
    content = "key,t\n" + "".join(f'k{n},"a\\\\b"\n' for n in range(500)) + 'z,"say \\"hi\\", twice"\n'
    expected = ["a\\b"] * 500 + ['say "hi", twice']
    assert load(content).column("t") == expected
    assert [row["t"] for row in load.asked()] == expected


def test_memory_is_limited_and_released(load: Importer, parsed: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    content = "a,b\n" + "1,2\n" * 2000
    monkeypatch.setattr(reread_cache, "_PARSED_MAX", sum(reread_cache._reserved.values()) + 5 * len(content))
    before = dict(reread_cache._reserved)
    assert len(load(content).pairs) == 2000
    assert reread_cache._reserved == before
    with load.opened() as file:
        assert sum(before.values()) < sum(reread_cache._reserved.values()) <= reread_cache._PARSED_MAX
        assert sum(sum(piece.values("b")) for piece in file.pieces) == 4000
    assert reread_cache._reserved == before
    assert load.con.execute("SELECT sum(b) FROM 'a.csv'").fetchall() == [(4000,)]
    assert reread_cache._reserved == before


@pytest.mark.guarantee("consistent-results")
def test_the_last_row_decides_before_the_first_is_returned(load: Importer, parsed: list[str]) -> None:
    path = load.folder / "a.csv"
    path.write_text("id,n\n" + "1,2\n" * 2000 + "1,two\n")
    assert load.con.execute("SELECT n FROM 'a.csv' LIMIT 1").fetchall() == [("2",)]
    path.write_bytes(b"id,n\n" + b"1,2\n" * 100_000 + b"1,\xff\n")
    with pytest.raises(kvql.Error, match="byte 0xff on line 100002"):
        load.con.execute("INSERT INTO main SELECT id::text, n FROM 'a.csv' LIMIT 1")
    assert load.pairs() == {}


@pytest.mark.parametrize("distinct", [5, 200, 3000])
def test_numpy_finds_the_cells_of_the_csv_module(monkeypatch: pytest.MonkeyPatch, distinct: int) -> None:
    monkeypatch.setattr(byte_block, "_HASH_BITS", 4)  # so that different cells collide
    rng = random.Random(distinct)
    rows = [f"{rng.choice(CELLS[:-1])},prefix of {rng.randrange(distinct)},{rng.choice(CELLS)}\n" for _ in range(3000)]
    text = "".join(rows)
    block = byte_block.split(text, Dialect(","), range(3, 4), lambda *_: pytest.fail("every row fits"))
    assert block is not None
    expected = [row.cells for row in rows_of(text, Dialect(","), 1)[0]]
    assert list(map(list, zip(*map(block.column, range(3)), strict=True))) == expected
    shapes = block.shapes(1)
    assert sum(shapes.values()) == 3000
    assert shapes["prefix of 0"] == sum(cells[1] == "prefix of 0" for cells in expected)
