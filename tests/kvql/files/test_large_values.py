"""A namespace with ``max_value_bytes`` imports the long rows that it exports."""

import functools

import pytest

import kvql
from kvql.files import options, text

pytestmark = pytest.mark.long


@pytest.fixture
def con(tmp_path, monkeypatch):
    """A connection for which rows usually have at most 1,000 characters."""
    monkeypatch.setattr(options, "Options", functools.partial(options.Options, row_length_max=1000))
    monkeypatch.setattr(text, "CHUNK_BYTES", 500)
    with kvql.connect(":memory:", files=tmp_path, autocommit=True) as made:
        yield made


@pytest.mark.parametrize("name", ["a.csv", "a.jsonl", "a.json"])
def test_the_limit_of_a_row_follows_the_namespace(con, name):
    pairs = [("a", '"\x1b\x1bx' * 1000), ("b", "y" * 4000)]
    con.executemany("PUT ? ?", pairs)
    con.execute(f"EXPORT TO '{name}'")
    con.execute("DELETE FROM main")
    with pytest.raises(kvql.Error, match="the limit is 1,000 characters"):
        con.execute(f"IMPORT FROM '{name}'")
    con.execute("ALTER NAMESPACE main SET (max_value_bytes = 4000)")
    con.execute(f"IMPORT FROM '{name}'")
    assert con.execute("SELECT key, value").fetchall() == pairs


def test_the_first_rows_do_not_count_together(con, tmp_path):
    (tmp_path / "a.csv").write_text(f"key,value\na,{'x' * 900}\nb,{'y' * 900}\n")
    assert con.execute("IMPORT FROM 'a.csv'").rowcount == 2
