"""ROW=documents: measure a filter by ``[*]`` against jq, and an edit with FOR against a plain assignment."""

from __future__ import annotations

import json
import shutil
import tempfile
from functools import partial
from pathlib import Path
from random import Random

import kvql
from bench.files import used
from bench.measure import Figure, compare, cpu_us
from tests.golden.harness import KVQL

METHOD = (
    "CPU time, median of three rounds; orders with one to five items. The filter is a new process, on a store in a "
    "folder without an index; jq reads JSON Lines. Each edit runs in process, on a new copy of the folder."
)
_FILTER = "SELECT key FROM orders WHERE 's7' IN items[*].sku"
_JQ = 'select(any(.items[]; .sku == "s7")).id'
_PLAIN = "UPDATE orders SET n = 1"
_EDITS = {
    "FOR changes every item": "UPDATE orders SET i.qty = i.qty + 1 FOR i IN items END",
    "FOR changes a fifth of the items": "UPDATE orders SET i.qty = i.qty + 1 FOR i IN items WHEN i.qty > 8 END",
}


def save(folder: Path, count: int) -> None:
    """Write the same orders into a file and into a store."""
    random = Random(1)
    with (folder / "orders.jsonl").open("w", encoding="utf-8") as file:
        for number in range(count):
            items = [
                {
                    "sku": f"s{random.randrange(500)}",
                    "qty": random.randint(1, 10),
                    "price": random.randrange(9999) / 100,
                }
                for _ in range(random.randint(1, 5))
            ]
            customer = {"name": f"customer {random.randrange(50_000)}", "address": {"zip": random.randrange(99_999)}}
            tags = random.sample(["new", "gift", "paid", "late"], 2)
            print(
                json.dumps({"id": f"o{number:07}", "n": 0, "customer": customer, "tags": tags, "items": items}),
                file=file,
            )
    with kvql.connect(str(folder / "store"), autocommit=True, files=folder) as connection:
        connection.execute("IMPORT FROM 'orders.jsonl' INTO orders KEY id")


def _filter(folder: Path) -> dict[str, float]:
    ours, _, keys = used(folder, str(KVQL), "./store", "--no-header", "-c", _FILTER)
    theirs, _, ids = used(folder, "jq", "--raw-output", _JQ, "orders.jsonl")
    assert keys == ids != []
    return {"kvql": ours, "jq": theirs}


def _edit(folder: Path, statement: str) -> float:
    copy = shutil.copytree(folder / "store", folder / "copy")
    with kvql.connect(str(copy), autocommit=True) as connection:
        seconds = cpu_us(partial(connection.execute, statement)) / 1e6
    shutil.rmtree(copy)
    return seconds


def measure(count: int = 100_000) -> list[Figure]:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        save(folder, count)
        rounds = {"filter by `[*]`, whole command": [_filter(folder) for _ in range(3)]}
        for _ in range(3):
            plain = _edit(folder, _PLAIN)
            for title, statement in _EDITS.items():
                rounds.setdefault(title, []).append({"kvql": _edit(folder, statement), "`SET n = 1`": plain})
    return [compare(f"{count:,} documents: {title}", "s", one, more_is_better=False) for title, one in rounds.items()]
