"""Every completion that is offered can be parsed, and syntax colours cover a text without gaps or overlaps."""

from __future__ import annotations

import random

import pytest

from kvql.compiler.error_positions import span_of
from kvql.parser import expected, is_complete, parse, tokens
from kvql.parser.tables import END, KEYWORDS
from kvql.parser.trace import trace
from tests.kvql.parser import corpus, derived
from tests.repetitions import enough

EXAMPLES = {
    "key": "k1", "value": "1", "pattern": "'a%'", "namespace": "shop", "user": "ann", "session": "7",
    "duration": "60s", "number": "5", "file": "'a.csv'",
    "text": "'t'", "type": "INTEGER", "name": "n", "expression": "1", "column": "value", "function": "now()",
    "json value": "1", "json member": '"a": 1',
}  # fmt: skip


def understood(text: str, piece_at: int) -> bool:
    """Return whether the parser accepts the word at ``piece_at``. The text may be unfinished after it."""
    seen = trace(text, 0)
    return seen.complete or seen.term == END or seen.at >= len(text.rstrip()) > piece_at


@pytest.mark.parametrize("text", corpus.valid())
def test_every_offer_parses(text: str) -> None:
    """Try all completions at each position of each statement of the corpus."""
    if ";" in text or "--" in text or "/*" in text:
        return
    cuts = [0, *(t.end for t in tokens(text))]
    for cut in random.Random(text).sample(cuts, min(len(cuts), 6)):
        before = text[:cut] + " "
        offer = expected(before, len(before))
        head = before[: offer.replace_start]
        for word in (*offer.keywords, *(EXAMPLES[n] for n in offer.notions)):
            tried = f"{head}{word} n " if word == "REMOVE" else f"{head}{word} "  # a keyword only before a name
            assert understood(tried, len(head)), f"{tried!r} is offered and does not parse"


def test_examples_of_offers() -> None:
    assert "SELECT" in expected("", 0).keywords
    offer = expected("SHOW ", 5)
    assert {"KEYS", "DATA", "NAMESPACES"} <= set(offer.keywords)
    assert expected("GET ", 4).notions == ("key",)
    assert "FROM" in expected("SELECT key F", 12).keywords
    assert expected("SELECT key F", 12).replace_start == 11
    assert expected("-- a comment", 12) == ((), (), 12)
    assert expected("PUT k 'an open te", 17).keywords == ()


@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(1, soak=3)))
def test_colours_cover_everything(seed: int) -> None:
    for text in [*derived.statements(seed, 150), *derived.broken(seed, 250)]:
        at = 0
        for token in tokens(text):
            assert token.start >= at and token.end > token.start, (text, token)
            assert not text[at : token.start].strip("\ufeff \t\n\r\x0b\x0c\x1c\x1d\x1e\x1f\x85\xa0").strip(), (
                text,
                token,
            )
            at = token.end
        assert not text[at:].strip(), text


def test_colours() -> None:
    def colours(text: str) -> list[tuple[str, str]]:
        return [(t.kind, text[t.start : t.end]) for t in tokens(text)]

    assert colours("PUT select 'x'; -- why") == [
        ("keyword", "PUT"),
        ("key", "select"),
        ("text", "'x'"),
        ("punctuation", ";"),
        ("comment", "-- why"),
    ]
    assert ("function", "now") in colours("SELECT now()")
    assert ("type", "integer") in colours("SELECT value::integer FROM a")
    assert {("function", "unnest"), ("function", "extract"), ("operator", "->>"), ("name", "n")} <= set(
        colours("SELECT extract(year FROM a ->> 'b') n FROM t, unnest(tags)")
    )
    assert {("keyword", "LEFT"), ("function", "left"), ("name", "over")} <= set(
        colours("SELECT left(over, 1) FROM a LEFT JOIN b ON true")
    )
    assert ("error", "WERE") in colours("SELECT key FROM a WERE value > 5;")
    assert set(KEYWORDS.values()) >= {"GET", "SELECT"}


@pytest.mark.parametrize(
    ("text", "item", "name"),
    [
        ("SELECT * FROM a, (SELECT 1 FROM x) s, b RIGHT JOIN c USING (k)", 3, "c"),
        ("UPDATE a SET v = 1 FROM b", 2, "b"),
        ("EXPLAIN DELETE FROM a USING b", 1, "a"),
        ("INSERT INTO a SELECT * FROM b, c", 3, "c"),
        ("SELECT * FROM a", 0, "a"),
        ("SELECT (SELECT 1 FROM x)", 0, "x"),
        ("SELECT * FROM a WHERE k IN (SELECT 1 FROM x)", 0, "x"),
        ("SELECT 1 FROM a UNION SELECT 1 FROM b", 0, None),
    ],
)
def test_the_namespace_of_an_error(text: str, item: int, name: str | None) -> None:
    span = span_of(parse(text)[0], item, 3, subject="x")
    assert (span and text[span.start : span.end]) == name


@pytest.mark.parametrize(
    ("text", "complete"),
    [
        ("GET a", True), ("GET", False), ("SELECT key FROM", False), ("PUT k 'open", False), ("PUT k (1 +", False),
        ("PUT k {\"a\": [1,", False), ("GET a;", True), ("", True), ("SELCT", True), ("-- note", True),
        ("/* open", False),        ("BEGIN; GET", False), ("GET a /* open", False),
    ],
)  # fmt: skip
def test_enter(text: str, complete: bool) -> None:
    assert is_complete(text) is complete
