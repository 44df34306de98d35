"""The form in which a commit keeps its statements (``docs/internals/format/log.md``).

Each statement is a line, which begins with a line feed. It has the namespaces that the statement names, then its text,
with a tab after each. The names decide who may read the text.

Before the first line, a commit of several storages lists them, with tabs between. Each storage has a history of its
own, so an undo needs this list to see that a part of the commit is no longer kept.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from typing import Final, NamedTuple

TEXT_MAX: Final = 1_000
"""The number of characters after which the text of a statement is cut."""
COMMIT_MAX: Final = 4_000
"""A commit whose lines have so many characters records no further statement."""
CUT: Final = "…"
UNNAMED: Final = "*"
"""Stands for the table of an index or sequence, if the statement does not name it."""


class Line(NamedTuple):
    names: list[str]
    text: str


@lru_cache(maxsize=256)
def _shared(line: str) -> str:
    """Return one object for equal lines, because each pair in memory refers to the statements of its commit."""
    return line


def line_of(names: Iterable[str], text: str) -> str:
    """Return the line of a statement."""
    if len(text) > TEXT_MAX:
        text = text[: TEXT_MAX - 1] + CUT
    fields = [field.replace("\t", " ").replace("\n", " ") for field in (*names, text)]
    return _shared("\n" + "\t".join(fields) + "\t")


@lru_cache(maxsize=256)
def added(lines: str, line: str) -> str:
    """Return the lines of a commit with one more. A repeated statement is recorded once."""
    if len(lines) >= COMMIT_MAX and line not in lines:
        line = line_of((), CUT)
    return lines if line in lines else lines + line


def storages_in(lines: str) -> list[str]:
    head = lines.partition("\n")[0]
    return head.split("\t") if head else []


@lru_cache(maxsize=256)
def with_storages(lines: str, storages: tuple[str, ...]) -> str:
    """Return the lines of a commit with more storages."""
    _, feed, rest = lines.partition("\n")
    return "\t".join(sorted({*storages_in(lines), *storages})) + feed + rest


def parsed(lines: str) -> list[Line]:
    rows = [line.removesuffix("\t").split("\t") for line in lines.split("\n")[1:]]
    return [Line(fields[:-1], fields[-1]) for fields in rows]
