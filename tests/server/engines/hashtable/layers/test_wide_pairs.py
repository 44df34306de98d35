"""Large pairs are not read or stored more often than needed."""

import random

import pytest
from kvql_server.engines.columns import packed
from kvql_server.engines.hashtable.layers import file

import kvql
from kvql.values import Json


@pytest.mark.long
def test_short_reads_leave_the_other_pairs_in_the_files(tmp_path, monkeypatch):
    with kvql.open(tmp_path) as store:
        store.update({f"k{n:03}": bytes(10_000) for n in range(300)})
    sizes = []
    read_at = file.read_at
    monkeypatch.setattr(file, "read_at", lambda source, size, at: sizes.append(size) or read_at(source, size, at))
    with kvql.connect(tmp_path, autocommit=True) as con:
        assert len(con.execute("SELECT value WHERE key >= 'k100' ORDER BY key LIMIT 2").fetchall()) == 2
        assert 20_000 < sum(sizes) < 200_000
        assert all(con.get(f"k{n:03}") for n in range(30))
        assert sum(sizes) < 700_000


def test_wide_columns_share_a_limit():
    draw = random.Random(1)
    wide = [{name: draw.randbytes(50).hex() for name in "abcdef"} for _ in range(50)]
    values = [Json.dump(fields | {"n": n, "same": "x" * 100}) for n, fields in enumerate(wide)]
    kept = {steps[0] for steps, column in packed.columns_of(values, []) if steps and column is not None}
    assert {"n", "same"} < kept and len(kept) == 4
