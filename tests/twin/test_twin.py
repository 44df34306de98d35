"""Generated statements give the same rows, types and tables on KVQL's port and in a real PostgreSQL."""

from __future__ import annotations

from collections import Counter
from contextlib import closing

import pytest

from tests import needs
from tests.postgres import cluster
from tests.repetitions import enough
from tests.twin import intended, own_rules, planted, report, scenes, sides, vocabulary
from tests.twin.compare import FAILURES, Verdict
from tests.twin.crossing import laws, stage
from tests.twin.expressions import EXISTING
from tests.twin.model import Case
from tests.twin.roads import doors
from tests.twin.runner import REFUSED_SHARE_MAX, Runner
from tests.twin.tree import Trait, listed, sql

pytestmark = pytest.mark.long
SEED = 1
COUNT = enough(300, soak=3_000)
SCENES_OF_WRITES = range(enough(7, soak=40))


@pytest.fixture(scope="module")
def postgres():
    with sides.postgres(cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)) as both:
        yield both


@pytest.fixture(scope="module")
def words(postgres):
    return vocabulary.load(postgres[0].connection)


@pytest.fixture(scope="module")
def ours():
    with sides.kvql() as ports:
        yield ports.port


@pytest.fixture(scope="module")
def ports():
    """Run a server in this process, where a test can plant a fault."""
    with closing(doors.Port(None, "main")) as door, sides.ports(door._listener.port, "word", door.connection) as both:
        yield both


def assert_no_difference(results):
    if scripts := [report.script(one) for one in results.of(*FAILURES)]:
        pytest.fail("\n\n".join(scripts), pytrace=False)


def test_kvql_answers_as_postgresql_does(postgres, ours, words):
    theirs, mirror = postgres
    results = Runner(theirs, ours, mirror).run(words, SEED, COUNT)
    assert_no_difference(results)
    assert results.refused_share <= REFUSED_SHARE_MAX, "\n".join(report.messages(results, Verdict.REFUSES, 20))


def test_kvqls_own_rules_differ_only_as_listed(postgres, ports, words):
    theirs, mirror = postgres
    results = own_rules.runner(theirs, ports, mirror).run(words, SEED, enough(200, soak=1_500))
    assert_no_difference(results)
    assert results.verdicts[Verdict.SAME] > 0.8 * results.statements


def faults_of_writes(postgres, ports, words, numbers):
    """Yield the scripts of the differences in these scenes."""
    for number in numbers:
        scene = scenes.scene(words, SEED, number, ["constraints"], 25)
        runner = Runner(postgres[0], ports.port, postgres[1], shrinks_scripts=False, stops_early=True)
        runner.play([*scene.setup, *scene.cases], number)
        yield from map(report.script, runner.results.of(*FAILURES))


def crossing_scenes(words):
    """Choose the types whose meaning depends most on the rules and the zone."""
    types = stage.types_of(words)
    chosen = enough(("float4", "bpchar", "timestamp"), soak=types)
    return [turn * len(types) + types.index(type) for turn in range(3) for type in chosen]


@pytest.mark.guarantee("constraints")
def test_kvql_refuses_the_writes_that_postgresql_refuses(postgres, ports, words):
    scripts = [*faults_of_writes(postgres, ports, words, SCENES_OF_WRITES)]
    assert not scripts, "\n\n".join(scripts)


@pytest.mark.guarantee("consistent-results")
def test_the_laws_hold_across_the_ports(ports):
    words = vocabulary.load()
    counts = Counter()
    findings = [one for number in crossing_scenes(words) for one in laws.search(ports, words, SEED, number, counts)]
    assert not findings, "\n\n".join(map(str, findings))
    for law, trials in laws.LAWS.items():
        assert counts[f"{law.__name__}: held"] > trials * len(crossing_scenes(words)) / 2, counts


@pytest.mark.guarantee("consistent-results")
@pytest.mark.parametrize("fault", planted.FAULTS, ids=lambda fault: fault.name)
def test_a_planted_fault_is_found(postgres, ports, words, monkeypatch, fault):
    """The two tests above find nothing in the same scenes."""
    monkeypatch.setattr(fault.owner, fault.function, fault.replacement)
    numbers = sorted(crossing_scenes(words) if fault.law else SCENES_OF_WRITES, key=lambda one: one != fault.scene)
    if fault.law:
        own = vocabulary.load()
        findings = (one for number in numbers for one in laws.search(ports, own, SEED, number, Counter(), [fault.law]))
    else:
        findings = faults_of_writes(postgres, ports, words, numbers)
    first = next(findings, None)
    print(first)  # with -s, this shows the scene
    assert first is not None


_BARE = sql("n", label=f"{EXISTING}t")
_UPSERT = sql("INSERT INTO t VALUES (1, 5) ON CONFLICT (id) DO UPDATE SET n = ", _BARE, " + 1")
_PRODUCT = sql("(", sql("n", type="int4"), " * 2147483647)", type="int4", label="*(int4, int4)")
_FAILING = sql("1 / 0", type="int4")


@pytest.mark.parametrize(
    ("write", "done", "entry"),
    [
        (_UPSERT, "3", intended.EXISTING_ROW),
        (_UPSERT, "6", None),
        (sql("UPDATE t SET n = ", _PRODUCT, " % 10"), "4", intended.WIDE_IN_WRITE),
        (sql("UPDATE t SET n = ", _PRODUCT), "-2", None),
        (sql("UPDATE t SET n = coalesce(n, ", _FAILING, ")"), "2", intended.UNNEEDED),
        (sql("UPDATE t SET n = ", _FAILING), "NULL", None),
    ],
)
def test_a_forbidden_write_is_excused_only_for_its_one_meaning(postgres, monkeypatch, write, done, entry):
    theirs, other = postgres
    ask = other.ask
    instead = f"{str(write).partition(' SET ')[0]} SET n = {done}"
    monkeypatch.setattr(other, "ask", lambda text, *more: ask(instead if text == str(write) else text, *more))
    setup = Case(sql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 2)"), "setup", changes=True)
    runner = Runner(theirs, other, shrinks_scripts=False)
    runner.play([setup, Case(write, "writes", probes=("SELECT * FROM t",), changes=True)])
    assert [*runner.results.intended] == ([entry] if entry else [])
    assert bool(runner.results.of(Verdict.FORBIDDEN)) == (entry is None)


@pytest.mark.parametrize(("value", "is_excused"), [(1, True), (9, False)])
def test_an_error_in_a_check_is_excused_only_if_the_row_passes_anyway(postgres, monkeypatch, value, is_excused):
    theirs, other = postgres
    ask = other.ask
    monkeypatch.setattr(other, "ask", lambda text, *more: ask(text.replace("1 / 0 = 1", "true"), *more))
    check = sql("CHECK (n < 8 OR ", sql("1 / 0 = 1", type="bool"), ")", label="CHECK")
    setup = Case(sql("CREATE TABLE t (n int, ", check, ")"), "setup", changes=True)
    insert = Case(sql(f"INSERT INTO t VALUES ({value})"), "writes", probes=("SELECT * FROM t",), changes=True)
    runner = Runner(theirs, other, shrinks_scripts=False)
    runner.play([setup, insert])
    assert [*runner.results.intended] == ([intended.UNNEEDED] if is_excused else [])
    assert bool(runner.results.of(Verdict.FORBIDDEN)) != is_excused


def test_each_case_has_one_right_answer(postgres, words):
    results = Runner(*postgres).run(words, SEED, COUNT)
    assert_no_difference(results)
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


@pytest.mark.parametrize(("value", "is_excused"), [("3 - n", True), ("1", False)])
@pytest.mark.parametrize("script", ["{}", "SAVEPOINT s; {}; ROLLBACK TO s"])
def test_a_duplicate_is_excused_only_if_the_statement_removes_it(postgres, monkeypatch, script, value, is_excused):
    theirs, other = postgres
    ask = other.ask
    monkeypatch.setattr(other, "ask", lambda text, *more: ask(text.replace(" UNIQUE", ""), *more))
    setup = Case(sql("CREATE TABLE t (n int UNIQUE); INSERT INTO t VALUES (1), (2)"), "setup", changes=True)
    text = script.format(f"UPDATE t SET n = {value}")
    update = Case(sql(text), "writes", probes=("SELECT * FROM t",), changes=True, is_undone="; " in text)
    runner = Runner(theirs, other)
    runner.play([setup, update])
    assert runner.results.intended[intended.UNIQUE_AT_END] == is_excused
    assert bool(runner.results.of(Verdict.FORBIDDEN)) != is_excused


@pytest.mark.parametrize(("planted", "is_excused"), [("to_jsonb(x)", True), ("to_jsonb(x) - 'a'", False)])
def test_a_renamed_row_is_excused_only_for_its_names(postgres, ours, monkeypatch, planted, is_excused):
    ask = ours.ask
    monkeypatch.setattr(ours, "ask", lambda text, *more: ask(text.replace("to_jsonb(x)", planted), *more))
    setup = Case(sql("CREATE TABLE t (n int); INSERT INTO t VALUES (1)"), "setup", changes=True)
    row = sql("SELECT ARRAY[to_jsonb(", sql("x", label="row of a source"), ")] FROM ")
    runner = Runner(postgres[0], ours)
    runner.play([setup, Case(sql(row, sql("t AS x (a)", label="column aliases")), "queries")])
    assert runner.results.intended[intended.RENAMED_ROW] == is_excused
    assert bool(runner.results.of(Verdict.SILENT)) != is_excused


@pytest.mark.parametrize(("planted", "is_excused"), [("to_jsonb(t)", True), ("to_jsonb(t) - 'n'", False)])
def test_a_row_in_a_view_may_lack_only_later_columns(postgres, ours, monkeypatch, planted, is_excused):
    ask = ours.ask
    monkeypatch.setattr(ours, "ask", lambda text, *more: ask(text.replace("to_jsonb(t)", planted), *more))
    query = sql("SELECT to_jsonb(", sql("t", label="row of a source"), ") AS r FROM ", sql("", "t", type="table"))
    setup = [
        sql("CREATE TABLE t (n int); INSERT INTO t VALUES (1)"),
        sql("CREATE VIEW v AS ", query, label="CREATE VIEW"),
        sql("ALTER TABLE t ADD m int", label="ADD COLUMN"),
    ]
    runner = Runner(postgres[0], ours)
    runner.play([*[Case(one, "setup", changes=True) for one in setup], Case(sql("SELECT r FROM v"), "queries")])
    assert runner.results.intended[intended.ROW_IN_VIEW] == is_excused
    assert bool(runner.results.of(Verdict.SILENT)) != is_excused


@pytest.mark.parametrize(("value", "is_excused"), [(3, True), (1, False)])
def test_a_duplicate_is_also_judged_beside_on_conflict(postgres, monkeypatch, value, is_excused):
    theirs, other = postgres
    ask = other.ask
    monkeypatch.setattr(other, "ask", lambda text, *more: ask(text.replace(" UNIQUE", ""), *more))
    table = "CREATE TABLE t (id int PRIMARY KEY, n int UNIQUE); INSERT INTO t VALUES (1, 1)"
    insert = f"INSERT INTO t VALUES (2, 1), (1, 2) ON CONFLICT (id) DO UPDATE SET n = {value}"
    runner = Runner(theirs, other)
    runner.play([Case(sql(table), "setup", changes=True), Case(sql(insert), "writes", changes=True)])
    assert runner.results.intended[intended.UNIQUE_AT_END] == is_excused


@pytest.mark.parametrize(("planted", "is_excused"), [("t.next", True), ("t.next + 1", False)])
def test_a_duplicate_in_the_conflict_column_is_excused_only_for_its_order(
    postgres, ours, monkeypatch, planted, is_excused
):
    ask = ours.ask
    monkeypatch.setattr(ours, "ask", lambda text, *more: ask(text.replace("t.next", planted), *more))
    table = "CREATE TABLE t (n int UNIQUE, next int); INSERT INTO t VALUES (1, 2), (2, 3)"
    rows = sql("VALUES ", listed(["(1)", "(2)"]))
    insert = sql("INSERT INTO t (n) ", rows, sql(" ON CONFLICT (n) DO UPDATE SET n = t.next", label="DO UPDATE"))
    upsert = Case(insert, "writes", probes=("SELECT * FROM t",), changes=True)
    runner = Runner(postgres[0], ours, shrinks_scripts=False)
    runner.play([Case(sql(table), "setup", changes=True), upsert])
    assert runner.results.intended[intended.UNIQUE_AT_END] == is_excused
    assert bool(runner.results.of(Verdict.FORBIDDEN)) != is_excused


@pytest.mark.parametrize(("rows", "is_excused"), [(0, True), (1, False)])
def test_an_error_in_returning_is_excused_only_without_rows(postgres, monkeypatch, rows, is_excused):
    theirs, other = postgres
    ask = other.ask
    monkeypatch.setattr(other, "ask", lambda text, *more: ask(text.replace("'a', -1", "'a', 0"), *more))
    call = sql("get_byte('a', -1)", type="int4", label="get_byte(bytea, int4)")
    setup = Case(sql(f"CREATE TABLE t AS SELECT generate_series(1, {rows}) AS n"), "setup", changes=True)
    update = Case(sql("UPDATE t SET n = 2", sql(" RETURNING ", call, label="RETURNING")), "writes", changes=True)
    runner = Runner(theirs, other, shrinks_scripts=False)
    runner.play([setup, update])
    assert [*runner.results.intended] == ([intended.UNNEEDED] if is_excused else [])
    assert bool(runner.results.of(Verdict.FORBIDDEN)) != is_excused


@pytest.mark.parametrize(("value", "is_excused"), [("parent", True), ("8", False)])
def test_a_second_update_is_excused_only_for_an_unchanged_key(postgres, ours, monkeypatch, value, is_excused):
    ask = ours.ask
    monkeypatch.setattr(ours, "ask", lambda text, *more: ask(text.replace("= 8", "= parent"), *more))
    table = "CREATE TABLE t (id int PRIMARY KEY, parent int); INSERT INTO t VALUES (1, 7)"
    setup = Case(sql(table, "; ALTER TABLE t ADD FOREIGN KEY (parent) REFERENCES t NOT VALID"), "setup", changes=True)
    steps = sql(f"UPDATE t SET id = id; SAVEPOINT s; UPDATE t SET parent = {value}; ROLLBACK TO s")
    runner = Runner(postgres[0], ours)
    runner.play([setup, Case(steps, "writes", probes=("SELECT * FROM t",), changes=True, is_undone=True)])
    assert runner.results.intended[intended.UNCHANGED_KEY] == is_excused
    assert bool(runner.results.of(Verdict.FORBIDDEN)) != is_excused


def test_rows_that_only_a_merge_join_loses_have_no_single_answer(postgres, ours):
    theirs, mirror = postgres
    zone = Case(sql("SET TimeZone = 'America/New_York'"), "setup", changes=True)
    query = """
        WITH a (x) AS (VALUES ('2024-03-10 07:00Z'::timestamptz), ('2024-03-31')),
            b (x) AS (VALUES ('2024-03-10 03:00'::timestamp), ('2024-03-10 02:30'))
        SELECT * FROM a JOIN b ON a.x = b.x"""
    runner = Runner(theirs, ours, mirror)
    runner.play([zone, Case(sql(query), "queries")])
    assert runner.results.of(Verdict.UNDECIDED)
    assert not runner.results.of(Verdict.SILENT)


@pytest.mark.parametrize(("order", "is_excused"), [("ORDER BY x", True), ("ORDER BY x IS NULL DESC", False)])
def test_a_lost_sort_key_excuses_only_the_right_order(postgres, ours, monkeypatch, order, is_excused):
    ask = ours.ask
    monkeypatch.setattr(ours, "ask", lambda text, *more: ask(text.replace("ORDER BY x", order), *more))
    setup = Case(sql("CREATE TABLE t (x int); INSERT INTO t VALUES (0)"), "setup", changes=True)
    where = sql(" WHERE ", sql("x = 0"), label="WHERE")
    rest = sql(" GROUP BY ROLLUP (x) ORDER BY x", label="ROLLUP", traits=Trait.ORDERED)
    runner = Runner(postgres[0], ours)
    runner.play([setup])
    assert runner._has_lost_sort_key(Case(sql("SELECT x FROM t", where, rest), "queries")) == is_excused


@pytest.mark.parametrize(("planted", "is_excused"), [("sum(x)", True), ("sum(x) + 1", False)])
def test_a_sum_is_excused_only_if_it_is_exact(postgres, ours, monkeypatch, planted, is_excused):
    ask = ours.ask
    monkeypatch.setattr(ours, "ask", lambda text, *more: ask(text.replace("sum(x)", planted), *more))
    query = "SELECT sum(x), avg(x), sum(x::real) FROM (VALUES (1e20::float8), (0.1), (NULL), (-1e20), (0.2)) AS v (x)"
    runner = Runner(postgres[0], ours)
    runner.play([Case(sql(query, label="sum(float8)"), "queries")])
    assert runner.results.intended[intended.EXACT_SUM] == is_excused
    assert bool(runner.results.of(Verdict.SILENT)) != is_excused


@pytest.mark.parametrize(("planted", "is_excused"), [("var_pop(x)", True), ("var_samp(x)", False)])
def test_statistics_in_a_view_are_excused_only_if_they_are_exact(postgres, ours, monkeypatch, planted, is_excused):
    ask = ours.ask
    monkeypatch.setattr(ours, "ask", lambda text, *more: ask(text.replace("var_pop(x)", planted), *more))
    calls = [f"{name}(x) AS {name}" for name in ("var_pop", "variance", "stddev", "stddev_pop", "avg")]
    calls += [f"{name}(x::real) AS small_{name}" for name in ("stddev", "avg")]
    figures = ("avgx", "avgy", "sxx", "syy", "sxy", "slope", "intercept", "r2")
    calls += [f"{name}(x, y)" for name in ("corr", "covar_pop", "covar_samp", *[f"regr_{one}" for one in figures])]
    rows = "(VALUES (1, 0.1::float8, 1), (1, 1, 3), (1, 2.5, 4), (2, 'NaN', 1), (3, 0.1, 2), (3, 0.1, 5)) v (n, x, y)"
    view = sql(f"CREATE VIEW figures AS SELECT {', '.join(calls)} FROM {rows} GROUP BY n", label="var_pop(float8)")
    runner = Runner(postgres[0], ours, shrinks_scripts=False)
    runner.play([Case(view, "setup", changes=True), Case(sql("SELECT * FROM figures"), "queries")])
    assert runner.results.intended[intended.EXACT_SUM] == is_excused
    assert bool(runner.results.of(Verdict.SILENT)) != is_excused


@pytest.mark.parametrize("type", ["json", "jsonb"])
@pytest.mark.parametrize(("planted", "is_excused"), [("[0]", True), ("[1]", False)])
def test_a_second_subscript_is_excused_only_for_the_right_part(postgres, ours, monkeypatch, type, planted, is_excused):
    ask = ours.ask
    monkeypatch.setattr(ours, "ask", lambda text, *more: ask(text.replace("[0]", planted), *more))
    second = sql("[0]", label="second subscript")
    item = sql(f"""('{{"[7, 8]"}}'::{type}[])[1]""", second, type=type, label="subscript")
    runner = Runner(postgres[0], ours)
    runner.play([Case(sql("SELECT concat(", item, ", 1), ", item), "queries")])
    assert runner.results.intended[intended.INSIDE_ITEM] == is_excused
    assert bool(runner.results.of(Verdict.SILENT)) != is_excused


_AMBIGUOUS = sql("WITH t AS (SELECT n FROM t AS a, t AS b) ", label="WITH")
_INDEX = sql("CREATE INDEX ON t (", sql("(n + 1)"), ")", label="CREATE INDEX")
_INSERT = "INSERT INTO t VALUES (2147483647)"


def with_operator(left, operator, right):
    """Return a write of the result. Both operands end in a cast."""
    a, b = (sql(one, type=one.rpartition("::")[2]) for one in (left, right))
    result = sql(a, f" {operator} ", b, type=a.type, label=f"{operator}({a.type}, {b.type})")
    return sql("UPDATE t SET j = to_jsonb(", result, ")")


def with_name(name):
    return sql("UPDATE t SET j = jsonb_build_object(", sql(f"'{name}'::jsonb", type="jsonb"), ", 2)")


@pytest.mark.parametrize(
    ("writes", "done", "entry"),
    [
        ([sql(_AMBIGUOUS, "DELETE FROM t")], None, intended.UNREAD_WITH),
        ([sql(_AMBIGUOUS, "DELETE FROM t")], "DELETE FROM t WHERE false", None),
        ([sql(_AMBIGUOUS, "DELETE FROM t USING ", sql("t AS x", type="table"))], "DELETE FROM t", None),
        ([sql(_INSERT), _INDEX], None, intended.WIDE_IN_INDEX),
        ([_INDEX, sql(_INSERT)], None, intended.WIDE_IN_INDEX),
        ([_INDEX, sql(_INSERT)], "INSERT INTO t VALUES (0)", None),
        ([_INDEX, sql("INSERT INTO t VALUES (2147483648)")], _INSERT, None),
        ([with_name('"a"')], None, intended.JSON_AS_NAME),
        ([with_name('"a"')], """UPDATE t SET j = '{"b": 2}'""", None),
        ([with_operator("'5'::jsonb", "-", "1::int4")], None, intended.JSON_MINUS),
        ([with_operator("'null'::jsonb", "-", "1::int4")], None, intended.JSON_MINUS),
        ([with_operator("'5'::jsonb", "-", "1::int4")], "UPDATE t SET j = '5'", None),
        ([with_operator("1e-300::float8", "*", "1e-300::float8")], None, intended.UNDERFLOW),
        ([with_operator("1e-300::float8", "*", "1e-300::float8")], "UPDATE t SET j = '1e-300'", None),
        ([with_name("[1]")], """UPDATE t SET j = '{"[1]": 2}'""", None),
    ],
)
def test_an_accepted_write_is_excused_only_with_the_right_rows(postgres, ours, monkeypatch, writes, done, entry):
    ask = ours.ask
    if done:
        monkeypatch.setattr(ours, "ask", lambda text, *more: ask(done if text == str(writes[-1]) else text, *more))
    setup = Case(sql("CREATE TABLE t (n int, j jsonb); INSERT INTO t VALUES (1)"), "setup", changes=True)
    runner = Runner(postgres[0], ours, shrinks_scripts=False)
    runner.play([setup, *[Case(one, "writes", probes=("SELECT * FROM t",), changes=True) for one in writes]])
    assert [*runner.results.intended] == ([entry] if entry else [])
    assert bool(runner.results.of(Verdict.FORBIDDEN)) == (entry is None)


def test_an_intended_write_does_not_count_for_a_fault_with_the_same_message(postgres, ours, monkeypatch):
    fault = "UPDATE t SET n = n FROM t AS other"
    ask = ours.ask
    monkeypatch.setattr(ours, "ask", lambda text, *more: ask(text.replace(fault, "UPDATE t SET n = n"), *more))
    setup = Case(sql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 2)"), "setup", changes=True)
    runner = Runner(postgres[0], ours, shrinks_scripts=False)
    runner.play([setup, *[Case(one, "writes", changes=True) for one in (sql(fault), _UPSERT)]])
    assert runner.results.verdicts[Verdict.FORBIDDEN] == 1
    assert runner.results.intended[intended.EXISTING_ROW] == 1


@pytest.mark.parametrize(
    ("column", "done", "is_excused"), [("n", "n", True), ("n", "n + 1", False), ("big", "n", False)]
)
def test_an_overflow_in_a_view_is_excused_only_if_it_is_unread(postgres, ours, monkeypatch, column, done, is_excused):
    ask = ours.ask
    monkeypatch.setattr(ours, "ask", lambda text, *more: ask(text.replace(f"{column} FROM v", f"{done} FROM v"), *more))
    setup = [
        sql("CREATE TABLE t (n int); INSERT INTO t VALUES (2)"),
        sql("CREATE VIEW v AS SELECT DISTINCT n, ", _PRODUCT, " AS big FROM t", label="CREATE VIEW"),
    ]
    write = Case(sql(f"INSERT INTO t SELECT {column} FROM v"), "writes", probes=("SELECT * FROM t",), changes=True)
    runner = Runner(postgres[0], ours, shrinks_scripts=False)
    runner.play([*[Case(one, "setup", changes=True) for one in setup], write])
    assert bool(runner.results.intended) == is_excused
    assert bool(runner.results.of(Verdict.FORBIDDEN)) != is_excused


@pytest.mark.parametrize(("planted", "is_right"), [("SELECT a.x", True), ("SELECT b.x", False)])
def test_a_row_that_postgresql_loses_beside_any_must_be_right(postgres, ours, monkeypatch, planted, is_right):
    ask = ours.ask
    monkeypatch.setattr(ours, "ask", lambda text, *more: ask(text.replace("SELECT a.x", planted), *more))
    setup = Case(sql("CREATE TABLE t (x int, y bool); INSERT INTO t VALUES (1, false)"), "setup", changes=True)
    call = sql("(b.x > ANY ('{}'))", label="ANY(int4, int4[])")
    query = sql("SELECT a.x FROM t a LEFT JOIN t b ON a.x < b.x WHERE ", call, " = a.y")
    runner = Runner(postgres[0], ours, shrinks_scripts=False)
    runner.play([setup, Case(query, "queries")])
    assert bool(runner.results.of(Verdict.SILENT)) != is_right
    assert bool(runner.results.of(Verdict.UNDECIDED)) == is_right
