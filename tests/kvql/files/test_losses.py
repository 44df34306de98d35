"""EXPORT gives the same notices whether it reads back the whole CSV file or only its first rows."""

from __future__ import annotations

import random
from collections import Counter
from decimal import Decimal
from typing import Any

import pytest

from kvql.client import Client
from kvql.files import losses
from kvql.values import Json
from tests.kvql.files.test_export import CHANGES, KEYS, MEMBERS, client, fill, told  # noqa: F401 - a fixture

ROWS = 60
USUAL: dict[str, list[Any]] = {
    "words": ["red", "a, b", "Köln", None],
    "codes": ["007", "12", "x1"],
    "digits": ["123 456", "789 012"],
    "commas": ["1,5", "2,25", "n"],
    "dates": ["2026/01/05", "2026/11/15"],
    "times": ["2026-01-05 10:30", "2026-01-06 09:00"],
    "whole": [1, -20, None],
    "prices": [Decimal("1.50"), 7],
    "weights": [Decimal("1.200"), Decimal("12.345")],
    "flags": [True, False, None],
    "nested": [[1], {"a": "b"}],
    "nothing": [None],
}
AWKWARD = [
    *MEMBERS, "2026/1/5", " 2026-01-5", "2026-01-05 9:30", "2026.01.05 9:30", "5/1/2026", 'a\\"b', "a\\", "x\n# y",
    '="007"', "'a'", "a\tb", '"a\tb\nc\td', "1,5", "-5", "\0", ['a"b'], 10**120, Decimal("0." + "1" * 40),
]  # fmt: skip


@pytest.fixture(autouse=True)
def shortcuts(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Make the first page end after a few rows. Return for each export whether it has read no further."""
    monkeypatch.setattr("kvql.files.readers.delimited._BLOCK", 200)
    monkeypatch.setattr("kvql.files.readers.delimited._START", 200)
    outcomes: list[bool] = []
    proves = losses._start_proves_no_loss

    def recording(*arguments: Any) -> bool:
        outcomes.append(proves(*arguments))
        return outcomes[-1]

    monkeypatch.setattr(losses, "_start_proves_no_loss", recording)
    return outcomes


def _both_ways(client: Client, name: str) -> list[str]:  # noqa: F811 - a fixture
    notices = told(client, f"EXPORT source TO '{name}'")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(losses, "_start_proves_no_loss", lambda *_: False)
        assert told(client, f"EXPORT source TO '{name}'") == notices, client.run("SHOW DATA").rows
    return [notice for notice in notices if CHANGES in notice]


@pytest.mark.guarantee("consistent-results")
@pytest.mark.parametrize("form", ["csv", pytest.param("tsv", marks=pytest.mark.long)])
def test_random_awkward_values(client: Client, shortcuts: list[bool], form: str) -> None:  # noqa: F811 - a fixture
    rng = random.Random(form)
    seen = Counter[tuple[bool, bool]]()
    for _ in range(150):
        names = rng.sample(sorted(USUAL), rng.randint(1, 3))
        rows = [{name: rng.choice(USUAL[name]) for name in names} for _ in range(ROWS)]
        for _ in range(rng.randrange(3)):
            name = rng.choice(names)
            alike = [one for one in AWKWARD if isinstance(one, str) == isinstance(USUAL[name][0], str)]
            rows[rng.choice([0, ROWS // 2, -1])][name] = rng.choice(alike)
        prefix = rng.choice(["k", "1", "1 1"])
        keys = [f"{prefix}{n:02}" for n in range(ROWS)]
        keys[-1] = rng.choice([keys[-1], "z z", *KEYS])
        is_bare = len(names) == 1 and rng.random() < 0.5
        fill(client, {key: row[names[0]] if is_bare else row for key, row in zip(keys, rows, strict=True)})
        has_losses = bool(_both_ways(client, f"a.{form}"))
        seen[shortcuts[-1], has_losses] += 1
        client.run("TRUNCATE NAMESPACE source")
    assert min(seen[True, False], seen[False, False], seen[False, True]) >= 5, seen


@pytest.mark.parametrize(
    ("first", "later"),
    [
        ({"a": "123 456 789"}, {"a": "1.5"}),
        ({"a": 1}, {"a": "x"}),
        ({"a": 1}, Json('{"a": 1%s.5}' % ("0" * 200))),
        ({"a": Decimal("1.200"), "b": "x"}, {"a": Decimal("1.200"), "b": "1.000,5"}),
    ],
)
def test_later_cells_that_matter(client: Client, shortcuts: list[bool], first: Any, later: Any) -> None:  # noqa: F811 - a fixture
    fill(client, [first] * ROWS + [later] * 3 * ROWS)
    _both_ways(client, "a.csv")
    assert shortcuts == [False]


def test_a_usual_file_is_not_read_to_its_end(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811 - a fixture
    row = {"city": "Köln, Süd", "total": Decimal("1.50"), "day": "2026-01-05", "paid": True, "tags": [1], "gift": None}
    fill(client, [row] * ROWS)
    monkeypatch.setattr(losses, "rows_of", lambda *_: pytest.fail("the whole file is read"))
    assert told(client, "EXPORT source TO 'a.csv'") == []
