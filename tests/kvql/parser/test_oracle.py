"""Compare the parser with Lark, which computed its tables but has its own lexer and parser."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache

import pytest
from lark import Lark, Token, UnexpectedToken
from lark.exceptions import UnexpectedInput
from lark.parsers.lalr_interactive_parser import InteractiveParser

from kvql.errors import Error
from kvql.parser import parse
from kvql.parser.tables import NAMES
from kvql.parser.trace import trace
from tests.golden import harness
from tests.kvql.parser import corpus, derived
from tests.repetitions import enough
from tools import collisions
from tools.make_grammar import GRAMMAR, ROOT

pytestmark = pytest.mark.xdist_group("oracle")  # each worker would build Lark's tables again
COUNT = 1_500


@cache
def lark() -> Lark:
    with collisions.ignored():  # `make grammar` has searched for them
        return Lark.open(str(GRAMMAR), parser="lalr")


def tokens(interactive: InteractiveParser) -> Iterator[Token]:
    """Yield the tokens that Lark takes. The conditions of SELECT and REMOVE count only where the word can also be a
    name (see ``kvql.parser.tables``). A pattern cannot express that, so Lark gets these tokens from here."""
    try:
        yield from interactive.iter_parse()
    except UnexpectedToken as e:
        terminal = f"_{e.token.upper()}"
        if terminal not in {"_SELECT", "_REMOVE"} & e.expected or {"NAME", "WORD", "BAREWORD"} & e.expected:
            raise
        yield (keyword := e.token.update(type=terminal))
        interactive.feed_token(keyword)
        yield from tokens(interactive)


def terminals(text: str, read=tokens) -> list[tuple[str, int, int]] | None:
    """Return Lark's tokens, or None if Lark refuses the text."""
    try:
        interactive = lark().parse_interactive(text)
        seen = [(t.type, t.start_pos, t.end_pos) for t in read(interactive)]
        interactive.feed_eof()
    except UnexpectedInput:
        return None
    return seen


def ours(text: str) -> list[tuple[str, int, int]] | None:
    """Return the tokens of our parser, statement by statement."""
    found: list[tuple[str, int, int]] = []
    at = 0
    while True:
        seen = trace(text, at)
        if not seen.complete and (seen.tokens or seen.at < len(text)) and text[seen.at : seen.at + 1] != ";":
            return None
        if not seen.complete and seen.tokens:
            return None
        found += [(NAMES[t.term], t.start, t.end) for t in seen.tokens]
        at = seen.at
        if at >= len(text):
            return found
        found.append(("SEMICOLON", at, at + 1))
        at += 1


def same(text: str, read=tokens) -> None:
    theirs, mine = terminals(text, read), ours(text)
    assert (theirs is None) == (mine is None), f"{text!r}: lark {theirs}, ours {mine}"
    if theirs is not None and "{" not in text and "[" not in text:  # our parser reads a JSON literal as one token
        assert mine == theirs, text


@pytest.mark.long
@pytest.mark.parametrize("text", ["SELECT is missing", "SELECT (select is missing)", "SELECT = 1"])
def test_an_operator_after_select(text: str) -> None:
    same(text)


@pytest.mark.long
def test_lark_alone_agrees_on_the_golden_statements():
    """Lark reads the file as it is, and gets no help from ``tokens``."""
    assert [one.data for one in lark().parse("PUT apples 5; GET apples").children] == ["put", "get"]
    scripts = map(harness.read, ROOT.glob("tests/golden/*/*.kvql"))
    texts = {text for script in scripts for _, text in harness.statements(script)}
    assert len(texts) > 4_000
    for text in sorted(texts):
        same(text, InteractiveParser.iter_parse)


@pytest.mark.parametrize("text", corpus.valid())
def test_corpus(text: str) -> None:
    same(text)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(2, soak=4)))
def test_derived(seed: int) -> None:
    for text in derived.statements(seed, COUNT // 4):
        same(text)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(2, soak=4)))
def test_broken(seed: int) -> None:
    for text in derived.broken(seed, COUNT // 4):
        same(text)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_the_fast_parser_accepts_the_same_texts(seed: int) -> None:
    """Both must find syntax errors in the same texts. Other errors come from later checks."""
    for text in derived.broken(100 + seed, COUNT // 4):
        error: Error | None = None
        try:
            parse(text)
        except Error as e:
            error = e
        theirs = terminals(text.removeprefix("\ufeff"))  # our parser drops a leading byte-order mark
        assert error is not None or theirs is not None, text
        # the grammar reads ``SELECT a, FROM t`` as a field with an alias, and a builder refuses it
        if error is not None and "to use it as a name" not in (error.hint or ""):
            assert not error.message.startswith("syntax error") or theirs is None, text
