"""Rows are split into chunks that fit their limit, whatever the sizes of the rows are."""

import random

import pytest
from kvql_server.frontends.shared.answers import chunks

from kvql.protocol.codec import encode_rows
from kvql.values import Json

LIMIT = 20_000


@pytest.mark.parametrize("large_share", [0, 0.002, 0.3])
def test_only_a_single_row_exceeds_the_limit(large_share):
    rng = random.Random(1)
    rows = []
    for number in range(5000):
        text = "€" * (rng.randrange(10_000) if rng.random() < large_share else 3)
        rows.append((number, rng.choice([text, None]), rng.choice([Json.dump([text]), text.encode(), 1.5])))
    parts = list(chunks(rows, LIMIT))
    assert [row for part in parts for row in part] == rows
    assert all(len(part) == 1 or encode_rows(part, 3).ByteSize() <= 3 * LIMIT for part in parts)  # JSON counts once
    assert large_share or len(parts) < 20


def test_a_result_that_fits_is_one_chunk():
    rows = [(number, "text") for number in range(LIMIT // 32)]
    assert list(chunks(rows, LIMIT)) == [rows]
