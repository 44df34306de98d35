"""The corpus: one statement on each line, with the syntax tree that the parser must give for it on the next.

The expected trees are in ``corpus/readings.txt``. After a deliberate change, ``KVQL_REWRITE=1 pytest
tests/kvql/parser/test_corpus.py`` rewrites it; read the diff.
"""

from __future__ import annotations

from pathlib import Path

from kvql.errors import Error
from kvql.parser import parse
from tests.kvql.parser.reading import reading

PATH = Path(__file__).parent / "corpus" / "readings.txt"
ARROW = "    => "


def load() -> list[tuple[str, str]]:
    """The (text, reading) of each entry. For an invalid statement the reading is ``!42601 3..5 | hint``."""
    lines = PATH.read_text(encoding="utf-8").split("\n")
    return [(lines[i], lines[i + 1].removeprefix(ARROW)) for i in range(0, len(lines) - 1, 2)]


def read(text: str) -> str:
    try:
        return " ; ".join(map(reading, parse(text)))
    except Error as e:
        assert e.span is not None
        assert e.source == text
        return f"!{e.sqlstate} {e.span.start}..{e.span.end} {e.message} | {e.hint}"


def valid() -> list[str]:
    return [text for text, expected in load() if not expected.startswith("!")]


def invalid() -> list[str]:
    return [text for text, expected in load() if expected.startswith("!")]
