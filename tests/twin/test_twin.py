"""Generated statements give the same rows, types and tables on KVQL's port and in a real PostgreSQL."""

from __future__ import annotations

import pytest

from tests import needs
from tests.postgres import cluster
from tests.twin import report, scenes, sides, vocabulary
from tests.twin.compare import Verdict
from tests.twin.runner import REFUSED_SHARE_MAX, Runner

pytestmark = pytest.mark.long
COUNT = 3_000


@pytest.fixture(scope="module")
def postgres():
    with sides.postgres(cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)) as both:
        yield both


@pytest.fixture(scope="module")
def words(postgres):
    return vocabulary.load(postgres[0].connection)


@pytest.fixture(scope="module")
def ours():
    with sides.kvql() as (side, _):
        yield side


def assert_no_difference(results, seed):
    scripts = [report.script(one) for one in results.of(Verdict.SILENT, Verdict.INTERNAL)]
    if scripts:
        pytest.fail("\n\n".join([f"to repeat: make twin SEED={seed} N={COUNT}", *scripts]), pytrace=False)


@pytest.mark.parametrize("seed", [1])
def test_kvql_answers_as_postgresql_does(postgres, ours, words, seed):
    theirs, mirror = postgres
    results = Runner(theirs, ours, mirror).run(words, seed, COUNT)
    assert_no_difference(results, seed)
    assert results.refused_share <= REFUSED_SHARE_MAX, "\n".join(report.messages(results, Verdict.REFUSES, 20))


def test_each_case_has_one_right_answer(postgres, words):
    results = Runner(*postgres).run(words, 1, COUNT)
    assert_no_difference(results, 1)
    assert results.answered > 0.75 * results.statements
    assert results.with_rows > 0.45 * results.statements


def test_a_planted_difference_is_found_and_shrunk(postgres, words, monkeypatch):
    theirs, other = postgres
    ask = other.ask
    monkeypatch.setattr(other, "ask", lambda text, *more: ask(text.replace(" LEFT JOIN ", " JOIN "), *more))
    runner = Runner(theirs, other)
    for number in range(10):
        scene = scenes.scene(words, 1, number, ["queries"], 30)
        runner.play([*scene.setup, *scene.cases])
        if runner.results.of(Verdict.SILENT):
            break
    script = report.script(runner.results.of(Verdict.SILENT)[0])
    assert " LEFT JOIN " in script
    assert len(script.splitlines()) < 12, script
