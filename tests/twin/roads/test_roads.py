"""Generated statements give one answer on every road."""

from __future__ import annotations

from collections import Counter
from datetime import timedelta

import pytest
from kvql_server.statements.prepared import codegen

from tests.repetitions import enough
from tests.twin.roads import comparing, generating, searching
from tests.twin.roads.cases import PAUSE, Case, Sent
from tests.twin.roads.roads import ROADS

REPEATED = {f"{name}, port" for name in ("columns", "indexes", "kept plans", "no indexes", "spilled writes")}
"""These also run in process, and other roads take columns, indexes, kept plans and a folder through the port."""


def assert_alike(seed, roads, taken):
    for finding in searching.search(seed, roads, taken):
        pytest.fail(str(searching.shrunk(finding)))


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("is_postgres", [False, True])
def test_every_road_is_taken_and_answers_alike(is_postgres):
    roads, taken = [one for one in ROADS if one.is_postgres is is_postgres], Counter()
    roads = enough([one for one in roads if one.name not in REPEATED], soak=roads)
    count = len(generating.GENERATORS[is_postgres])
    # the roads share out the generators, and a road gets more of them only until it was taken
    for seed in range(count):
        assert_alike(seed, enough(roads[seed::count], soak=roads), taken)
    # the cases with constraints are the most likely to read an index
    with_indexes = [one for one in roads if one.adds_indexes]
    of_constraints = 0 if is_postgres else generating.GENERATORS[False].index(generating.of_constraints)
    for seed, some in [(of_constraints, with_indexes), *[(seed, roads) for seed in range(count)]]:
        missed = [one for one in some if comparing.never_taken([one], taken) and one not in roads[seed::count]]
        assert_alike(seed, missed, taken)
    assert comparing.never_taken(roads, taken) == []
    assert taken["statements with errors"] < taken["statements"] // 2


@pytest.mark.parametrize("name", ["executemany", "executemany, asyncio"])
def test_the_rows_after_a_refused_parameter_are_sent_again(name):
    [road] = [one for one in ROADS if one.name == name]
    writes = [Sent("PUT ? 1", (key,)) for key in ("a", timedelta(seconds=60), "b")]
    assert comparing.compare(Case((), (Sent("BEGIN"), *writes, Sent("COMMIT"))), road) is None


def test_a_prepared_join_has_the_notices_of_both_sides():
    [road] = [one for one in ROADS if one.name == "prepared"]
    join = Sent("SELECT x.key, ? FROM main AS x JOIN main AS y ON x.b = y.n", (1,))
    seen = comparing.carry_out(Case((Sent('PUT k {"c": 1}'),), (join,) * generating.TIMES), road, Counter())
    for outcome in seen.outcomes:
        assert [message for message, _ in outcome["notices"]] == ["no row has a field b", "no row has a field n"]


def test_a_large_float_becomes_the_same_decimal_here_and_on_a_server():
    [road] = [one for one in ROADS if one.name == "prepared, server"]
    query = Sent("SELECT '3.4e38'::float4::numeric, 3e20::numeric * 1.50, -3e20::numeric")
    assert comparing.compare(Case((), (query,)), road) is None


@pytest.mark.long
def test_a_statement_is_prepared_again_on_both_sides_of_a_restart():
    [road] = [one for one in ROADS if one.name == "restarted, port"]
    query = Sent("SELECT n FROM t WHERE n = $1", (1,))
    statements = (query, Sent("ALTER TABLE t ALTER n TYPE numeric"), PAUSE, query)
    assert comparing.compare(Case((Sent("CREATE TABLE t (n int)"),), statements, is_postgres=True), road) is None


@pytest.mark.long
def test_a_function_that_keeps_its_first_key_is_found_and_shrunk(monkeypatch):
    def stale(self, message, name, at=0):
        self._unused.clear()
        return self.bind(message.keys[at])

    monkeypatch.setattr(codegen.Code, "hole", stale)
    [road] = [one for one in ROADS if one.name == "prepared"]
    statements = [Sent("SELECT 1"), *[Sent("GET ?", (key,)) for key in "aaaaaab"], Sent("SELECT 2")]
    case = Case((Sent("PUT a 1, b 2"), Sent("PUT c 3")), tuple(statements))
    finding = searching.shrunk(searching.Finding("", case, comparing.compare(case, road)))
    assert (finding.difference.expected, finding.difference.found) == ("('b', 2)", "('a', 1)")
    assert len(finding.case.setup) == 1
    assert len(finding.case.statements) < 7
