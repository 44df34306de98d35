"""Define the format in which a commit records its statements (``docs/internals/format/log.md``).

Each statement is a line, which begins with a line feed. It has the namespaces that the statement names, then its text,
with a tab after each. The names decide who may read the text. The *facts* of the statement come last: signs for what it
can do to rows, and then words, which are a sign with a path. Code decides by these, and the text is only shown.
Further lines without a text have the facts for single tables. Before format 14, a line had no facts.

Before the first line, a commit of several storages lists them, with tabs between. Each storage has a history of its
own, so an undo needs this list to see that a part of the commit is no longer kept.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from kvql.support.records import NamedTuple

TEXT_MAX: Final = 1_000
"""The number of characters after which the text of a statement is cut."""
COMMIT_MAX: Final = 4_000
"""A commit whose statements have so many characters records no further text."""
_WITH_FACTS_MAX: Final = 16_000
"""The same for facts. The commit then counts as ``UNKNOWN``."""
CUT: Final = "…"
UNNAMED: Final = "*"
"""Stands for the table of an index or sequence, if the statement does not name it."""

# signs
NOTHING: Final = "-"
"""The line stands for no write."""
NO_ROWS: Final = "0"
"""A write that changes neither keys nor values."""
UNKNOWN: Final = "?"
INSERTS: Final = "i"
DELETES: Final = "d"
OVERWRITES: Final = "o"
UPDATES: Final = "u"
MOVES: Final = "m"
COPIES: Final = "c"
RESTORES: Final = "r"
FORCES: Final = "f"
WHOLE: Final = "w"
POPS: Final = "p"
DRAINS: Final = "e"
NEEDS_VALUE: Final = "n"
CHECKS_CASTS: Final = "k"
"""The assignments have casts, which the facts of the rows account for. Releases before 0.9 ignored casts."""
ANY_WRITE: Final = INSERTS + DELETES + OVERWRITES
# the first characters of words
ASSIGNS: Final = "="
SCALES: Final = "*"
UNDOES: Final = "#"
REVERTED: Final = "%"
"""A set of revisions in the record of an undo (``sql.history.undo_records``)."""
CLAUSES: Final = ";"
"""In the record of an undo: how it has resolved conflicts."""
REOPENED: Final = ">"
"""In the record of an undo: the commits of earlier undos that it has merged again."""
CONCERNS: Final = "+"
"""In the record of an undo: a storage of its commits. The word alone says that a later undo can merge them again."""
COUNTS: Final = ","
"""In the record of an undo: a storage, and the number of a column or the name of a field that COUNTERS has named."""
RESTORED_TO: Final = "$"
"""A RESTORE has given pairs of this storage the state that they had at this revision."""
READS_OWN: Final = "<"
SEARCHES: Final = "@"
FILTERS: Final = "~"
"""A whole word: the search on this line only decides, row by row, which rows the statement writes."""
SELECTS: Final = "!"
"""A whole word: the query on this line has used only some of the rows. In a transaction, the digest says which."""
AS_OF: Final = ":"
"""The query on this line has read the table as of this revision."""
RETURNS_OWN: Final = "^"
"""The client has got this path of the pairs that its transaction then wrote."""
HAS_DIGEST: Final = "&"
"""A whole word: the client has read other pairs of the table, which a digest describes (``model.read_digests``)."""
BY_KEY: Final = "/"
"""A whole word: the WHERE of the write on this line tests the key, so it may have searched only some rows."""
IN_TRANSACTION: Final = "["
"""A whole word: the commit was a transaction. It is left out if the client's reads show that already."""
CALL: Final = "("
"""The commit belongs to a bulk call (``show_history.bulk_call_grouping``). The word has the call's ID and an earlier
revision."""
# whole words, with paths of ``sql.history.recorded_reads``, for writes that have no plan
OWN_KEYS: Final = READS_OWN + "x"
"""The write depends on whether the keys existed that its commit has written."""
ANY_KEYS: Final = SEARCHES + "x"
OWN_MEMBERS: Final = READS_OWN + "m"
ANY_MEMBERS: Final = SEARCHES + "m"

TRANSACTION_LINE: Final = f"\n\t{NOTHING} {IN_TRANSACTION}"
UNDO_RECORD: Final = f"\n\t{NOTHING} {REVERTED}"
"""The start of the line with an undo's record. It is never cut, and doesn't count toward the limit on facts."""
_CALL_LINE: Final = f"\n\t{NOTHING} {CALL}"
_CUT_LINE: Final = f"\n{CUT}\t{NOTHING}"
_DIGEST_FACTS: Final = f"\t{NOTHING} {HAS_DIGEST}"


class Line(NamedTuple):
    names: list[str]
    text: str
    facts: str


@lru_cache(maxsize=256)
def _shared(line: str) -> str:
    """Return one object for equal lines, because each pair in memory refers to the statements of its commit."""
    return line


def line_of(names: Iterable[str], text: str, facts: str = "") -> str:
    """Return the line of a statement."""
    if len(text) > TEXT_MAX:
        text = text[: TEXT_MAX - 1] + CUT
    fields = [field.replace("\t", " ").replace("\n", " ") for field in (*names, text)]
    return _shared("\n" + "\t".join(fields) + "\t" + facts)


@lru_cache(maxsize=256)
def read_line(namespace: str, word: str) -> str:
    """Return the line for a read that only the run of a write shows, such as that of a member which it skips."""
    return line_of((namespace,), "", f"{NOTHING} {word}")


def call_line(call_id: int, since: int) -> str:
    """Return the line that ends the commits of a bulk call. They are all newer than the revision ``since``."""
    return f"{_CALL_LINE}{call_id:x}.{since}"


@lru_cache(maxsize=256)
def with_call(lines: str, call: str) -> str:
    """Append the result of ``call_line``. Unlike ``added``, this never leaves the line out of a long commit."""
    return lines and lines + call


def call_of(lines: str) -> tuple[str, int] | None:
    """Return the ID and the revision in the ``call_line`` of a commit, or None if it has no such line."""
    _, found, rest = lines.rpartition(_CALL_LINE)
    if not found:
        return None
    call_id, _, since = rest.partition("\n")[0].partition(".")
    return call_id, int(since)


@lru_cache(maxsize=256)
def added(lines: str, more: str) -> str:
    """Return the lines of a commit with some more. A repeated line is recorded once."""
    if not lines and len(more) < COMMIT_MAX:
        return more
    for names, text, facts in entries(more):
        new = [line_of(names, text, facts)]
        if _has(lines, new[0]):
            continue
        if not new[0].startswith(UNDO_RECORD) and _limited_length(lines) + len(facts) > _WITH_FACTS_MAX:
            new = [_CUT_LINE, line_of((), "", UNKNOWN)]
        elif text and len(lines) >= COMMIT_MAX and (_CUT_LINE in lines or len(_without_facts(lines)) >= COMMIT_MAX):
            new = [_CUT_LINE, line_of(names, "", facts)]
        lines += "".join([line for line in new if not _has(lines, line)])
    return lines


def _limited_length(lines: str) -> int:
    records = [rest.partition("\n")[0] for rest in lines.split(UNDO_RECORD)[1:]]
    return len(lines) - sum(map(len, records))


def _has(lines: str, line: str) -> bool:
    return lines.endswith(line) or line + "\n" in lines


def has_digest(lines: str) -> bool:
    return _has(lines, _DIGEST_FACTS)


def _without_facts(lines: str) -> str:
    """Return the lines with only their names and texts."""
    return lines.partition("\n")[0] + "".join([line_of(line.names, line.text) for line in parsed(lines)])


def storages_in(lines: str) -> list[str]:
    head = lines.partition("\n")[0]
    return head.split("\t") if head else []


@lru_cache(maxsize=256)
def with_storages(lines: str, storages: tuple[str, ...]) -> str:
    """Return the lines of a commit with more storages."""
    _, feed, rest = lines.partition("\n")
    return "\t".join(sorted({*storages_in(lines), *storages})) + feed + rest


def entries(lines: str) -> list[Line]:
    rows = [line.split("\t") for line in lines.split("\n")[1:]]
    return [Line(names, text, facts) for *names, text, facts in rows]


def parsed(lines: str) -> list[Line]:
    """Return the lines that have a text."""
    return [line for line in entries(lines) if line.text]
