"""The generator is repeatable, follows the records, and its shrinker and comparison do their jobs."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.signatures import TEXT, Signature

from kvql.values import Type
from tests.twin import compare, intended, own_rules, scenes, shrink, tree, vocabulary
from tests.twin.compare import Verdict
from tests.twin.coverage import Coverage
from tests.twin.expressions import Expressions
from tests.twin.model import Case, Dice, Scope
from tests.twin.sides import Answer, Outcome
from tests.twin.tree import Constant, Spelling, Trait, listed, optional, sql
from tools import golden_rules

ROOT = Path(__file__).parents[2]
DIFFERENCES = ROOT / "docs/reference/differences.md"


def texts(seed, focus=(), count=30):
    scene = scenes.scene(vocabulary.load(), seed, 0, focus, count)
    return [text for case in (*scene.setup, *scene.cases) for text in case.texts()]


def test_a_seed_gives_the_same_statements():
    assert texts(1) == texts(1) != texts(2)


@pytest.mark.long
def test_the_statements_do_not_depend_on_the_hashes_of_a_process():
    code = "from tests.twin.test_generator import texts; print([texts(seed, count=100) for seed in range(4)])"
    environment = os.environ | {"PYTHONHASHSEED": "1"}
    done = subprocess.run([sys.executable, "-c", code], cwd=ROOT, env=environment, capture_output=True, check=True)
    assert done.stdout.decode().strip() == str([texts(seed, count=100) for seed in range(4)])


def test_a_json_path_match_has_a_typed_operand():
    words = vocabulary.load()
    [overload] = [one for one in words.overloads["@@"] if one.parameters[0] == "jsonb"]
    expressions = Expressions(Dice(Random(1), words, types=["jsonb"], uncast=1.0), None)
    for _ in range(200):
        call = expressions.call(overload, Scope(), 0)
        assert {one.spelling for one in tree.constants(call)} != {Spelling.QUOTED}


def test_a_new_function_is_tried_without_being_listed(monkeypatch):
    few = {name: functions.find(name) for name in ("unnest", "generate_series", "rank", "lower")}
    few |= {name: functions.find(name) for name in ("count", "sum", "min", "max", "avg", "array_agg", "starts_with")}
    functions.every()
    monkeypatch.setattr(functions, "_BY_NAME", few)
    before = texts(1, ["expressions"])
    functions.define("shout", [Signature([TEXT], Type.TEXT, str.upper)])
    changed = [text for text, old in zip(texts(1, ["expressions"]), before, strict=True) if text != old]
    assert changed
    assert all("shout(" in text for text in changed)


def test_the_report_names_what_was_not_tried():
    coverage = Coverage()
    coverage.add(sql(type="text", label="lower(text)"), "SELECT lower(a) FROM t NATURAL JOIN u")
    words = vocabulary.load()
    assert {"lower", "upper"} & set(coverage.unused_names(words)) == {"upper"}
    assert {"text", "text[]"} & set(coverage.unused_types(words)) == {"text[]"}
    assert {"join -> join_natural", "join -> join_cross", "begin"} & set(coverage.unused_rules()) == {
        "join -> join_cross"
    }


def test_the_shrinker_keeps_only_what_a_difference_needs():
    number = Constant(type="int4", values=("1", "7", "2"), spelling=Spelling.BARE)
    wrong = sql("wrong(", number, ")", type="int4")
    items = listed(["a", sql("abs(", sql(wrong, " + b", type="int4"), ")", type="int4"), "c"])
    case = Case(sql("SELECT ", items, " FROM t", optional(" WHERE d")), "queries", executions=3, is_bound=True)
    small = shrink.statement(case, lambda one: any("wrong(7)" in text for text in one.texts()))
    assert small.texts() == ["SELECT wrong(7) FROM t"]
    assert not small.is_bound


def test_the_shrinker_removes_statements_and_rows():
    rows = listed([f"({number})" for number in range(5)], traits=Trait.ANY_ORDER)
    history = [Case(sql(f"other {number}"), "writes") for number in range(20)]
    history[7] = Case(sql("INSERT ", rows), "setup")
    short = shrink.script(history, lambda cases: any("(3)" in str(one.sql) for one in cases))
    assert [str(one.sql) for one in short] == ["INSERT (3)"]


def test_constants_can_be_bound():
    twice = Constant(type="date", values=("2024-02-29",))
    statement = sql(twice, " ", Constant(type="int4", values=("1",), spelling=Spelling.BARE), " ", twice)
    assert tree.render_bound(statement) == ("$1::date $2 $1::date", [("2024-02-29", ""), ("1", "int4")])


def answer(type, *cells):
    return Answer(tuple((cell,) for cell in cells), (type,), ("x",), f"SELECT {len(cells)}")


def difference(expected, found, traits=Trait.NONE, inner_type=""):
    case = Case(sql(sql(type=inner_type), traits=traits), "queries")
    return case, compare.difference(case, Outcome([expected], [], []), Outcome([found], [], []))


@pytest.mark.parametrize(
    ("expected", "found", "traits", "verdict"),
    [
        (answer("int4", "1", "2"), answer("int4", "2", "1"), Trait.NONE, None),
        (answer("int4", "1", "2"), answer("int4", "2", "1"), Trait.ORDERED, Verdict.SILENT),
        (answer("int4", "1", "1", "2"), answer("int4", "1", "2", "2"), Trait.NONE, Verdict.SILENT),
        (answer("int4", "1"), answer("int8", "1"), Trait.NONE, Verdict.SILENT),
        (answer("text", None), answer("text", ""), Trait.NONE, Verdict.SILENT),
        (answer("numeric", "1.0"), answer("numeric", "1.00"), Trait.NONE, Verdict.SILENT),
        (answer("numeric", "1.0"), answer("numeric", "1.00"), Trait.CHOOSES, None),
        (answer("text", "1.0"), answer("text", "1.00"), Trait.CHOOSES, Verdict.SILENT),
        (answer("interval", "1 day"), answer("interval", "24:00:00"), Trait.CHOOSES, None),
        (answer("interval", "1 day"), answer("interval", "-24:00:00"), Trait.CHOOSES, Verdict.SILENT),
        (answer("float8", "0.3"), answer("float8", "0.30000000000000004"), Trait.NONE, Verdict.SILENT),
        (answer("float8", "0.3"), answer("float8", "0.30000000000000004"), Trait.ROUNDS, None),
        (answer("float8", "0.3"), answer("float8", "0.3001"), Trait.ROUNDS, Verdict.SILENT),
        (answer("int4"), Answer(error="0A000"), Trait.NONE, Verdict.REFUSES),
        (Answer(error="22012"), answer("int4"), Trait.NONE, Verdict.ACCEPTS),
        (Answer(error="22012"), Answer(error="XX000"), Trait.NONE, Verdict.INTERNAL),
    ],
)
def test_verdicts(expected, found, traits, verdict):
    _, made = difference(expected, found, traits)
    assert (made and made.verdict) == verdict


@pytest.mark.parametrize("code", ["21000", "22001", "23514", "42702", "42883"])
def test_an_accepted_write_fails_the_run_if_the_error_protects_the_table(code):
    outcomes = [Outcome([one], [], []) for one in (Answer(error=code), Answer(tag="UPDATE 1"))]
    made = compare.difference(Case(sql("UPDATE"), "writes", changes=True), *outcomes)
    assert (made.verdict in compare.FAILURES) == (code != "42883")


def test_the_own_rules_account_for_exactly_the_listed_differences():
    lines = [line for line in DIFFERENCES.read_text(encoding="utf-8").splitlines() if line.startswith("| ")]
    lines = [line for line in lines if not line.startswith("| Subject ")]
    rows = {line[2:].partition(" | ")[0]: line for line in lines}
    subjects = {*[one.subject for one in own_rules.AVOIDED], *own_rules.ADAPTED, *own_rules.NEVER_GENERATED}
    for entry in (*own_rules.ENTRIES, *intended.OMISSIONS):
        subjects |= {subject for subject, line in rows.items() if entry.rule == "differences" and entry.words in line}
    assert subjects == rows.keys()


def test_a_wrong_table_after_a_right_answer_is_a_silent_difference():
    case = Case(sql("UPDATE"), "writes", probes=("SELECT * FROM t",))
    expected = Outcome([Answer(tag="UPDATE 1")], [answer("int4", "1")], [])
    made = compare.difference(case, expected, expected._replace(probes=[answer("int4", "2")]))
    assert (made.verdict, made.where) == (Verdict.SILENT, "SELECT * FROM t")
    assert compare.difference(replace(case, probes=()), expected, expected) is None


def test_an_intended_difference_hides_no_other_value():
    expected = answer("json", '{"a" : "b c"}')
    assert intended.entry_for(*difference(expected, answer("json", '{"a": "b c"}'), inner_type="json"))
    for found in ('{"a": "bc"}', '{"a": "b d"}', None):
        assert not intended.entry_for(*difference(expected, answer("json", found), inner_type="json"))


@pytest.mark.parametrize(
    ("label", "expected", "excused", "wrong"),
    [
        ("pg_typeof(any)", answer("regtype", "date"), answer("text", "date"), answer("text", "text")),
        ("", answer("float8[]", "{-0,-0.5}"), answer("float8[]", "{0,-0.5}"), answer("float8[]", "{0,0.5}")),
        ("json_to_record", answer("jsonb[]", "{{1,2}}"), answer("jsonb[]", '{"[1, 2]"}'), answer("jsonb[]", '{"[1]"}')),
        ("to_date(text)", answer("date", "0001-02-01 BC"), answer("date", "0001-02-01"), answer("date", "0001-01-01")),
    ],
)
def test_the_other_intended_differences_are_narrow(label, expected, excused, wrong):
    case = Case(sql(type=expected.types[0], label=label), "expressions")
    for found in (excused, wrong):
        made = compare.difference(case, Outcome([expected], [], []), Outcome([found], [], []))
        assert bool(intended.entry_for(case, made)) == (found is excused)


@pytest.mark.parametrize(
    ("label", "constant", "theirs", "ours", "is_excused"),
    [
        ("width_bucket(float8, float8, float8, int4)", "1.7e308", "-2147483648", "3", True),
        ("width_bucket(float8, float8, float8, int4)", "1.7e308", "4", "3", False),
        ("width_bucket(numeric, numeric, numeric, int4)", "9007199254740993", "4", "3", True),
        ("width_bucket(numeric, numeric, numeric, int4)", "9007199254740993", "2", "3", False),
        ("width_bucket(numeric, numeric, numeric, int4)", "100", "4", "3", False),
        ("to_char(int4, text)", "2147483647", "-10", "###", False),
    ],
)
def test_only_an_overflow_of_postgresql_is_excused(label, constant, theirs, ours, is_excused):
    case = Case(sql(Constant(type="numeric", values=(constant,)), label=label), "expressions")
    outcomes = [Outcome([answer("text", cell)], [], []) for cell in (theirs, ours)]
    assert bool(intended.entry_for(case, compare.difference(case, *outcomes))) == is_excused


@pytest.mark.parametrize(("type", "is_excused"), [("int4", True), ("int8", False)])
def test_only_an_int4_wraps_round_in_to_char(type, is_excused):
    call = sql(sql("n", type=type), Constant(type="text", values=("99V9",)), type="text", label="to_char(int8, text)")
    case = Case(call, "expressions")
    outcomes = [Outcome([answer("text", cell)], [], []) for cell in (" -10", " ###")]
    assert bool(intended.entry_for(case, compare.difference(case, *outcomes))) == is_excused


def test_a_zero_may_lose_its_sign_only_through_an_array():
    answers = answer("float8", "-0"), answer("float8", "0")
    assert intended.entry_for(*difference(*answers, inner_type="float8[]"))
    assert not intended.entry_for(*difference(*answers, inner_type="float8"))
    assert not intended.entry_for(*difference(answer("text", "1e-07"), answer("text", "1e07"), inner_type="float8[]"))
    row = answer("record", "(-0,-1)")
    assert intended.entry_for(*difference(row, answer("record", "(0,-1)"), inner_type="float8"))
    assert not intended.entry_for(*difference(row, answer("record", "(0,1)"), inner_type="float8"))
    assert not intended.entry_for(*difference(row, answer("record", "(0,-1)"), inner_type="text"))
    joined = answer("text", "-0;-0.5")
    assert intended.entry_for(*difference(joined, answer("text", "0;-0.5"), inner_type="float8[]"))
    assert not intended.entry_for(*difference(joined, answer("text", "0;0.5"), inner_type="float8[]"))


@pytest.mark.parametrize("entry", [*own_rules.ENTRIES, *intended.OMISSIONS], ids=lambda entry: entry.words)
def test_each_intended_difference_has_its_rule_in_the_manual(entry):
    if entry.rule == "differences":
        assert entry.words in DIFFERENCES.read_text(encoding="utf-8")
        return
    [rule] = [rule for rule in golden_rules.read(golden_rules.reference()) if rule.id == entry.rule]
    assert entry.words in " ".join(rule.text.split())
