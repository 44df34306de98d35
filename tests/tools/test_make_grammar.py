"""If the children of a grammar rule change, ``make grammar`` fails instead of a user's statement."""

import pytest
from interegular import Comparator, parse_pattern
from lark import Lark
from lark.exceptions import LexError

from kvql import ast
from kvql.parser.build import builder
from tools import collisions
from tools.make_grammar import Tables, check_builders, child_names, compiled


@pytest.fixture(scope="module")
def tables() -> Tables:
    return Tables(compiled())


@pytest.mark.long
def test_builders_take_the_children_of_their_rules(tables: Tables) -> None:
    assert check_builders(tables) == []


@pytest.mark.parametrize(
    ("children", "message"),
    [
        ({1: "time", 2: "key", 3: "comment"}, "and the grammar has (time, key, comment)"),
        ({1: "ttl", 2: "comment"}, "and the grammar has (ttl, comment)"),
        ({1: "key"}, "does not take (key): missing a required argument: 'ttl'"),
        ({1: "key", 2: "ttl", 3: "comment", 4: "new"}, "does not take (key, ttl, comment, new): too many positional"),
    ],
)
def test_a_changed_rule(
    tables: Tables, monkeypatch: pytest.MonkeyPatch, children: dict[int, str], message: str
) -> None:
    expire = next(i for i, rule in enumerate(tables.rules) if rule[2] == "expire")
    changed = [children if i == expire else known for i, known in enumerate(tables.children)]
    monkeypatch.setattr(tables, "children", changed)
    (wrong,) = check_builders(tables)
    assert message in wrong


def test_a_class_takes_its_children_in_any_order() -> None:
    key, ttl, build = ast.Param(0), ast.Param(1), builder("expire", "ttl key")
    assert build is not None and build(ttl, key, span=None) == ast.Expire(key, ttl)


def test_names_of_children() -> None:
    names = child_names('a: _A left=x "=" right=x\n    | first=x rest=(OP x)+  -> chain\n')
    assert names == {("a", "x"): ["left", "right"], ("chain", "x"): ["first"], ("chain", ""): ["rest"]}


def test_terminals_that_match_the_same_text_are_found() -> None:
    with collisions.searched(), pytest.raises(LexError, match="Collision"):
        Lark("start: (A | B)+\nA: /[a-c]+x?/\nB: /[c-e]+/", parser="lalr", strict=True)


def test_the_faster_search_makes_the_same_automaton() -> None:
    pattern = parse_pattern("(?!if|else)[a-z]+(?:_[0-9]*|x{2})(?![a-z])")
    usual = Comparator({"a": pattern}).get_fsm("a")
    with collisions.searched():
        faster = Comparator({"a": pattern}).get_fsm("a")
    assert len(usual.states) > 5
    assert (faster.states, faster.finals, faster.map) == (usual.states, usual.finals, usual.map)
