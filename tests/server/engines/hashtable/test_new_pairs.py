"""New pairs and the changes of indexes are applied a column at a time, with the same outcome as pair by pair."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines.hashtable import store

from kvql.client import connect
from kvql.compiler.bulk import BYTES_MAX, Message, RowRuns
from kvql.errors import Error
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


TABLE = (
    "CREATE TABLE t (id serial PRIMARY KEY, code integer UNIQUE, n integer, tags integer[])",
    "CREATE INDEX ON t (n)",
    "CREATE INDEX ON t (code) WHERE n > 1",
    "CREATE INDEX ON t USING gin (tags)",
)
CHANGES = (
    "INSERT INTO t (code, n, tags) SELECT {step} * 100 + i, i % 4, ARRAY[i % 3] FROM generate_series(1, 40) AS s (i)",
    "INSERT INTO t (code) SELECT 101 + i FROM generate_series(1, 20) AS s (i)",
    "UPDATE t SET n = (n + 1) % 4 WHERE id % 3 = {step} % 3",
    "UPDATE t SET code = -code, tags = ARRAY[n, 7] WHERE id % 2 = {step} % 2",
    "UPDATE t SET code = code / 2",
    "DELETE FROM t WHERE id % 4 = {step} % 4",
)
LOOKUPS = ("n = 1", "n > 1 AND code < 0", "code BETWEEN 100 AND 320", "id BETWEEN 20 AND 60", "tags @> ARRAY[7]")


def table_answers(folder: Path) -> list[Any]:
    found: list[Any] = []
    for step in range(4):
        with connect(str(folder)) as client:  # after the first step, the indexes are in files
            for statement in CHANGES if step else (*TABLE, *CHANGES):
                try:
                    found.append(client.run(statement.format(step=step)).row_count)
                except Error as e:
                    found.append(str(e))
                for condition in LOOKUPS:
                    found.append(list(client.run(f"SELECT *, key.version FROM t WHERE {condition} ORDER BY id").rows))
            client.run("VACUUM")
    return found


def test_indexes_are_the_same_after_many_changes_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    by_columns = table_answers(tmp_path / "columns")
    assert any("duplicate key" in str(answer) for answer in by_columns)
    monkeypatch.setattr(store, "MANY_WRITES", 10**9)
    monkeypatch.setattr("kvql_server.engines.indexes._MANY", 10**9)
    assert by_columns == table_answers(tmp_path / "pairs")


def test_executemany_splits_large_documents_into_messages_that_fit() -> None:

    messages = list(RowRuns(parse("PUT ? ?")[0], [(f"k{n}", {"text": "x" * 20_000}) for n in range(300)]))
    sizes = [message.request.ByteSize() for message in messages if isinstance(message, Message)]
    assert len(sizes) == len(messages)
    assert max(sizes) <= 2 * BYTES_MAX
