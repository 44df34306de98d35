"""DESCRIBE estimates from a sample what the pairs of a namespace contain."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines.disk.os_files import OsFile
from kvql_server.statements.admin.field_sampling import BYTES_MAX, FIELDS_MAX, PAIRS_MAX, described

import kvql


@pytest.fixture(params=["memory", "hashtable"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Any]:
    with kvql.connect(":memory:" if request.param == "memory" else str(tmp_path / "store"), autocommit=True) as made:
        made.execute("USE shop")
        yield made


def contents(store: Any) -> dict[str | None, str]:
    """Return the rows about the pairs: the number of pairs has the name None."""
    return {name: text for kind, name, text in store.execute("DESCRIBE shop") if kind in ("pairs", "values")}


@pytest.mark.parametrize(
    ("items", "text"),
    [
        ([1, 5, 3], "integer in 75 %: 1 to 5"),
        ([7, 7], "integer in 50 %: 7"),
        ([1, Decimal("2.50")], "integer or decimal in 50 %: 1 to 2.50"),
        ([float("nan")], "float in 25 %"),
        (["it's", "it's", "b", "c"], "text in 100 %: 'it''s' 50 %, 'b' 25 %, 'c' 25 %"),
        (list("aaabcdef"), "text in 200 %: 'a' 38 %, 6 different"),
        (list("aabbccddee"), "text in 250 %: 'a' 20 %, 'b' 20 %, 'c' 20 %, 'd' 20 %, 'e' 20 %"),
        (["x" * 41], "text in 25 %"),
        ([True, None, None, False], "boolean or null in 100 %: TRUE 25 %, FALSE 25 %"),
        ([{"a": 1}, [1]], "json in 50 %"),
        ([datetime(2026, 1, 2, tzinfo=UTC), datetime(2025, 1, 2, tzinfo=UTC)],
         "timestamp in 50 %: 2025-01-02T00:00:00Z to 2026-01-02T00:00:00Z"),
    ],
)  # fmt: skip
def test_a_field_in_words(items: list[Any], text: str) -> None:
    assert described(items, 4) == text


def test_fields_and_other_values(store: Any) -> None:
    store.execute("""PUT a {"n": 1, "key": "x"}, b {"n": 2, "city": "Ulm"}, c 5, d [1]""")
    assert contents(store) == {
        None: "4",
        "n": "integer in 50 %: 1 to 2",
        "value.key": "text in 25 %: 'x' 100 %",
        "city": "text in 25 %: 'Ulm' 100 %",
        "value": "integer or json in 50 %: 5",
    }


def test_an_empty_namespace(store: Any) -> None:
    store.execute("CREATE NAMESPACE shop")
    assert contents(store) == {}


def test_many_fields(store: Any) -> None:
    store.execute("PUT a ?", [{f"f{i}": i for i in range(FIELDS_MAX + 23)}])
    rows = store.execute("DESCRIBE shop").fetchall()
    assert rows[-2] == ("values", None, "23 more fields")
    assert len(rows) < FIELDS_MAX + 10


def test_a_sample_comes_from_all_parts_of_the_namespace(store: Any) -> None:
    store.executemany("PUT ? ?", [(f"k{i:05}", {"n": i, "odd": i % 2, "half": i // 5000}) for i in range(10_000)])
    shown = contents(store)
    assert shown[None] == f"10000, described by a sample of {PAIRS_MAX}"
    low, high = map(int, shown["n"].removeprefix("integer in 100 %: ").split(" to "))
    assert low < 100 and high > 9900
    assert shown["odd"] == shown["half"] == "integer in 100 %: 0 to 1"


def test_large_values_make_the_sample_smaller(store: Any) -> None:
    store.executemany("PUT ? ?", [(f"k{i}", {"n": i, "text": "x" * (BYTES_MAX // 4)}) for i in range(8)])
    assert contents(store)[None] == "8, described by a sample of 3"


def test_a_transaction_describes_its_own_writes(tmp_path: Path) -> None:
    with kvql.connect(str(tmp_path / "store")) as mine, kvql.connect(str(tmp_path / "store"), autocommit=True) as other:
        for connection in (other, mine):
            connection.execute("USE shop")
        other.execute("CREATE NAMESPACE shop")
        mine.execute("PUT a 1, b 2")
        assert contents(mine) == {None: "2", "value": "integer in 100 %: 1 to 2"}
        mine.commit()
        other.execute("PUT c 3")
        assert contents(mine)[None] == "3"


def oldest(store: Any) -> str:
    (text,) = [text for *row, text in store.execute("DESCRIBE shop") if row == ["history", "oldest"]]
    return str(text)


def test_how_far_back_the_history_reaches(store: Any) -> None:
    store.execute("CREATE NAMESPACE shop WITH (history_bytes = 1048576)")
    store.execute("PUT a 0")
    assert oldest(store) == "the creation of the namespace"
    for n in range(30):
        store.execute("UPDATE a ?", [f"{n} {'x' * 100_000}"])
    revision, time = oldest(store).removeprefix("revision ").split(", ")
    at_revision = store.execute(f"SELECT key.revision FROM shop AS OF REVISION {revision}").fetchall()
    assert at_revision == store.execute(f"SELECT key.revision FROM shop AS OF TIMESTAMP '{time}'").fetchall()
    assert at_revision == [(int(revision),)]
    with pytest.raises(kvql.Error, match="72000"):
        store.execute(f"SELECT * FROM shop AS OF REVISION {int(revision) - 1}")
    store.execute("ALTER NAMESPACE shop SET (history = '0s')")
    assert oldest(store) == "none is kept"
    store.execute("DROP NAMESPACE shop PURGE")
    store.execute("PUT a 0")
    assert oldest(store) == "the creation of the namespace"


@pytest.mark.long
def test_describe_reads_few_blocks_from_all_parts(tmp_path, monkeypatch):
    with kvql.connect(tmp_path, autocommit=True) as con:
        value = "json_build_object('early', n <= 10000, 'text', repeat('x', 200))"
        con.execute(f"INSERT INTO docs SELECT lpad(n::text, 6, '0'), {value} FROM generate_series(1, 40000) n")
    read, read_at = [], OsFile.read_at
    monkeypatch.setattr(OsFile, "read_at", lambda file, size, offset: read.append(size) or read_at(file, size, offset))
    with kvql.connect(tmp_path, autocommit=True) as con:
        shown = {row[1]: row[2] for row in con.execute("DESCRIBE docs") if row[0] == "values"}
    assert shown["early"] == "boolean in 100 %: FALSE 75 %, TRUE 25 %"
    assert 0 < sum(read) < 40_000 * 200 / 3


def test_describe_and_export_skip_blocks_whose_rows_are_deleted(tmp_path, monkeypatch):
    monkeypatch.setattr("kvql_server.statements.admin.field_sampling.SCANNED_MAX", 100)
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        value = "json_build_object('text', repeat('x', 2000))"
        con.execute(f"INSERT INTO docs SELECT lpad(n::text, 4, '0'), {value} FROM generate_series(1, 2000) n")
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.execute("DELETE FROM docs WHERE key <= '0400'")
    with kvql.connect(tmp_path / "store", autocommit=True, files=tmp_path) as con:
        [pairs] = [row[2] for row in con.execute("DESCRIBE docs") if row[0] == "pairs"]
        assert pairs.startswith("1600, described by a sample")
        assert con.execute("EXPORT docs TO 'docs.csv'").rowcount == 1600
