"""The reference is whole and up to date: each statement, type, function and error of the source stands in it."""

from __future__ import annotations

import re
from pathlib import Path
from xml.etree import ElementTree

import pytest

from kvql import ast
from kvql._gen import help as manual
from kvql._gen.topics import TOPICS
from kvql.language.names import KEY, METADATA, VALUE
from kvql.values import Type
from kvql.values.sql_types import TYPE_NAMES
from tools import golden_coverage, make_reference
from tools.reference import examples, pages, statements, syntax
from tools.reference.nodes import boxes

ROOT = Path(__file__).parents[2]
FOLDER = ROOT / "docs" / "reference"
FAMILIES = statements.pages()
STATEMENTS = [s for family in FAMILIES for s in family.statements]


def rules(cases: list[statements.Statement]) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("statement", cases, ids=lambda s: s.rule)


def named(toml: str, kind: str) -> list[str]:
    return [entry["name"] for entry in statements.read_toml(toml)[kind]]


def test_every_statement_of_the_grammar_and_of_the_tree_is_told() -> None:
    assert sorted(s.rule for s in STATEMENTS) == sorted(manual.STATEMENTS)
    elsewhere = {ast.Skipped, *golden_coverage.members(ast.PostgresSession)}  # only in dumps and on the PostgreSQL port
    assert {node for s in STATEMENTS for node in s.nodes} == golden_coverage.members(ast.Statement) - elsewhere


@rules(STATEMENTS)
def test_a_statement_has_section_diagram_and_example(statement: statements.Statement) -> None:
    (page,) = (FOLDER / family.file for family in FAMILIES if statement in family.statements)
    assert f'<a id="{statement.rule}"></a>\n\n## {statement.title}\n' in page.read_text(encoding="utf-8")
    assert f"]({page.name}#{statement.rule})" in (FOLDER / "index.md").read_text(encoding="utf-8")
    assert (FOLDER / "diagrams" / f"{statement.rule}.svg").exists()
    assert page.read_text(encoding="utf-8").count(f"(diagrams/{statement.rule}.svg)") == 1
    assert (FOLDER / "examples" / f"{statement.rule}.kvql").exists()


def test_no_example_is_left_over() -> None:
    assert {p.stem for p in examples.EXAMPLES.glob("*")} == {s.rule for s in STATEMENTS}


@pytest.mark.long
def test_every_statement_that_is_carried_out_has_a_golden_script() -> None:
    carried_out = {node for s in STATEMENTS if examples.run(s).carried_out for node in s.nodes}
    lacking = (
        carried_out - {ast.UseRules} - golden_coverage.VARYING - golden_coverage.covered(ROOT / "tests" / "golden")
    )
    assert not lacking, f"no golden script holds {sorted(node.__name__ for node in lacking)}"


def test_every_box_of_a_diagram_is_told() -> None:
    parts = {part["name"]: part.get("rule") for part in statements.read_toml("parts.toml")["part"]}
    drawn = [*(s.rule for s in STATEMENTS), *(rule for rule in parts.values() if rule)]
    assert {box.part for rule in drawn for box in boxes(syntax.of_rule(rule))} - {""} <= parts.keys()


def test_every_function_is_told() -> None:
    from kvql_server.sql.expressions.library import functions

    names = {one.name for one in functions.every()}
    topics = [name for kind, own, *_ in TOPICS if kind in ("function", "aggregate") for name in own]
    assert sorted(topics) == sorted(filter(str.isidentifier, names))
    signs = {sign for entry in statements.read_toml("functions.toml")["operator"] for sign in entry["signs"].split()}
    assert names.difference(topics) <= signs


@pytest.mark.parametrize(("first", "other"), [("year", "month"), ("dayname", "monthname")])
def test_functions_that_share_an_entry_are_not_called_aliases(first: str, other: str) -> None:
    topics = {names[0]: topic for kind, names, *topic in TOPICS if kind == "function"}
    assert topics[other] == topics[first]
    lines = (FOLDER / "functions.md").read_text(encoding="utf-8").splitlines()
    [entry] = [line for line in lines if line.startswith(f"- **`{first}(")]
    assert f"{other}(time)" in entry
    assert "also call it" not in entry


def test_an_alias_is_listed_with_its_function() -> None:
    texts = {names[0]: text for kind, names, _, text, _ in TOPICS if kind == "function"}
    assert texts["ceiling"] == "Another name for ceil."
    assert "You can also call it as `ceiling`." in (FOLDER / "functions.md").read_text(encoding="utf-8")


def test_every_example_of_a_function_gives_a_value() -> None:
    shown = [line for kind, *_, lines in TOPICS if kind in ("function", "aggregate", "operator") for line in lines]
    assert shown and not [line for line in shown if re.search("→ (error|not carried out)", line)]


def test_every_type_is_told() -> None:
    told = statements.read_toml("types.toml")["type"]
    assert sorted(t["name"] for t in told) == sorted(Type.__members__)
    names = {name: t["name"] for t in told for name in t["aliases"]}
    single = {name: kind for name, kind in TYPE_NAMES.items() if name[0] != "_" and "[" not in name and name != "any"}
    assert names == {name: kind.name for name, kind in single.items() if name != kind.name.lower()}


def test_every_column_is_told() -> None:
    from kvql_server.sql.expressions.scope import COLUMNS

    assert named("types.toml", "column") == list(COLUMNS)
    assert [KEY, VALUE, *(f"{KEY}.{name}" for name in METADATA)] == list(COLUMNS)


@pytest.mark.long
def test_the_reference_is_up_to_date() -> None:
    assert make_reference.drifted(make_reference.made()) == [], "run: make reference"


@pytest.mark.parametrize("path", sorted(FOLDER.glob("diagrams/*")), ids=lambda p: p.stem)
def test_a_diagram_is_xml_and_needs_nothing_else(path: Path) -> None:
    text = path.read_text(encoding="utf-8")
    root = ElementTree.fromstring(text)
    assert root.tag == "{http://www.w3.org/2000/svg}svg"
    drawn = [e.text for e in root.iter("{http://www.w3.org/2000/svg}text")]
    assert drawn and float(root.attrib["width"]) < 1000
    assert set(re.findall(r"https?://[^\"]+", text)) == {"http://www.w3.org/2000/svg", "http://www.w3.org/1999/xlink"}


def test_a_statement_is_written_between_the_rules() -> None:
    rules = "\n## Rules\n\n- one\n\n```kvql\nGET a\n```\n"
    (put,) = (s for s in STATEMENTS if s.rule == "put")
    once = pages.statements(statements.Page("a.md", f'# A\n\n<a id="put"></a>\n{rules}', (put,)))["a.md"]
    assert "## PUT\n" in once and once.endswith(rules)
    assert pages.statements(statements.Page("a.md", once.replace("pairs put", "old"), (put,)))["a.md"] == once
