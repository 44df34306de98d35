"""A commit that only creates pairs is applied a column at a time, with the same outcome as pair by pair."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines.hashtable import store

from kvql.client import connect
from kvql.compiler.bulk import BYTES_MAX, Message, RowRuns
from kvql.parser import parse

QUERIES = (
    "SELECT key, value, key.revision, key.version FROM a ORDER BY key",
    "SELECT key FROM a WHERE n = 1 ORDER BY key",
    "SELECT n, count(*) FROM a GROUP BY n ORDER BY n",
)


def answers(folder: Path, seed: int) -> list[Any]:
    rng, found, revisions = random.Random(seed), [], []
    client = connect(str(folder))
    client.run("CREATE NAMESPACE a")
    client.run("USE a")
    for step in range(24):
        if step == 12:
            client.run("CREATE INDEX ON a (n)")
        keys = [f"k{rng.randrange(600)}" for _ in range(rng.choice((2, 20)))]
        pairs = ", ".join(f'{key} {{"n": {rng.randrange(3)}, "t": "{rng.choice("aé")}"}}' for key in keys)
        revisions.append(client.run(f"UPSERT {pairs}" + rng.choice(("", "", "", " TTL 1h"))).revision)
        client.run(f"DELETE FROM a WHERE key = '{rng.choice(keys)}'")
        found += [list(client.run(query).rows) for query in QUERIES]
    client.close()
    client = connect(str(folder))
    found += [list(client.run(f"SELECT * FROM a AS OF REVISION {one} ORDER BY key").rows) for one in revisions]
    client.close()
    return found


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_columns_and_single_pairs_give_the_same(seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store, "MANY_WRITES", 2)
    by_columns = answers(tmp_path / "columns", seed)
    monkeypatch.setattr(store, "MANY_WRITES", 10**9)
    assert by_columns == answers(tmp_path / "pairs", seed)


def test_executemany_splits_large_documents_into_messages_that_fit() -> None:

    messages = list(RowRuns(parse("PUT ? ?")[0], [(f"k{n}", {"text": "x" * 20_000}) for n in range(300)]))
    sizes = [message.request.ByteSize() for message in messages if isinstance(message, Message)]
    assert len(sizes) == len(messages)
    assert max(sizes) <= 2 * BYTES_MAX
