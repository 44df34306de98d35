"""The speed survey runs its operations on both sides, and draws the right conclusions from its figures."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from bench.survey import dbapi, report, runner
from bench.survey.report import Cost, Result


def result(name: str, small: float, large: float, *, peer: float = 1.0, linear: bool = False) -> Result:
    return Result(f"dict: {name}", "sqlite3", linear, [Cost(10, small, peer), Cost(100, large, peer)])


def test_the_filter_chooses_operations_and_their_figures_can_be_saved(tmp_path: Path) -> None:
    results = runner.run(dbapi.DBAPI, "select by key|script of updates", sizes=(20, 40))
    assert [(one.name, one.error) for one in results] == [
        ("DB-API: select by key", ""),
        ("DB-API: script of updates", ""),
    ]
    assert [cost.size for cost in results[0].costs] == [20, 40]
    report.save(results, tmp_path / "figures.json")
    assert report.load(tmp_path / "figures.json") == results


def test_different_answers_or_different_writes_are_failures() -> None:
    operations = [
        runner.Operation("answer", lambda db, step: 1, peer=lambda db, step: 2, calls=1),
        runner.Operation("write", lambda db, step: [], peer=lambda db, step: db.run("DELETE FROM orders"), calls=1),
    ]
    results = runner.run(replace(dbapi.DBAPI, operations=operations), sizes=(20,))
    assert report.ranked(results) == []
    assert sum("different results at size 20" in line for line in report.summary(results)) == 2


def test_operations_are_ranked_by_lost_time_rather_than_by_ratio() -> None:
    short = result("short", 0.1, 0.1, peer=0.001)
    long = result("long", 4, 4)
    assert report.ranked([short, long]) == [long, short]
    assert report.mean_ratio([short, long]) == pytest.approx(20)


@pytest.mark.parametrize(
    ("small", "large", "linear", "is_flagged"),
    [
        (1, 1.5, False, False),
        (1, 10, False, True),
        (1, 10, True, False),
        (1, 100, True, True),
        (1e-5, 1e-3, False, False),
    ],
)
def test_growth_is_judged_against_the_job(small: float, large: float, linear: bool, is_flagged: bool) -> None:
    lines = report.summary([result("scan", small, large, linear=linear)])
    assert any("the job" in line for line in lines) == is_flagged


def test_a_comparison_lists_slowdowns_and_only_averages_shared_operations() -> None:
    before = [result("steady", 1, 1), result("slower", 1, 1)]
    after = [result("steady", 1.1, 1 / 1.1), result("slower", 1, 16), result("new", 99, 99)]
    assert [line.strip() for line in report.comparison(before, after) if line.startswith(" ")] == [
        "dict: slower, at 100: 16.00× (the peer 1.00×)",
        "dict: new",
        "1.00 before, 2.00 after (+100%)",
    ]
