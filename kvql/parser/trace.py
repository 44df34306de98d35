"""Parse a statement without making a syntax tree, and record its tokens and the parser's states.

Error messages, colours, completion and shapes need this record. To execute statements, the faster ``lalr_parser`` is
used.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from kvql import errors
from kvql.parser.json_scan import scan_json
from kvql.parser.lalr_parser import RECIPES, STACK_MAX, Check, paced, recipe
from kvql.parser.matching import total
from kvql.parser.tables import (
    DEPENDS,
    END,
    END_STATES,
    GOTOS,
    JSON,
    JSON_OPEN,
    KEYWORDS,
    NAMES,
    NOTIONS,
    REMOVE,
    ROWS,
    SKIP,
    START_STATE,
    SYMBOLS,
    accepts_remove,
    kind_of_word,
    scanner,
)

_skip: Final = total(SKIP)


class Seen(NamedTuple):
    """A token of a statement that the parser accepted, with the parser's states before and after it."""

    term: int
    start: int
    end: int
    scanned_in: int
    """The state in which the parser read this token. It decides which kinds of tokens were possible."""
    shifted_to: int


class Trace(NamedTuple):
    """The tokens of a statement up to its end or its first syntax error, and the parser's state there."""

    tokens: list[Seen]
    stack: list[int]
    """The stack of the parser's states at the syntax error, or at the end of the statement."""
    before: list[int]
    """The stack of the parser's states before the last accepted token."""
    at: int
    """The start of the word or sign at which the syntax error is. It is the end of the statement if there is no
    error."""
    term: int | None
    """The kind of the token at which the syntax error is. It is None if the text there is not a token at all."""
    complete: bool


def skip(text: str, at: int) -> int:
    """Return the position of the next token at or after this position, after white space and comments."""
    return _skip(text, at).end()


def trace(
    text: str, at: int, check: Check | None = None, postgres: bool = False, stack: list[int] | None = None
) -> Trace:
    """Parse the statement at ``at``. Return its tokens and the parser's states, up to the first syntax error.

    ``check`` is called from time to time. It raises an error if the caller no longer wants the result. With
    ``stack``, continue in the middle of a statement, where the parser had these states.
    """
    tokens: list[Seen] = []
    unreadable: set[int] = set()
    stack = stack or [START_STATE + postgres]
    before = stack
    for _ in paced(check):
        state = stack[-1]
        scan = scanner(state)
        m = scan.match(text, at)
        if m is None:
            return Trace(tokens, stack, before, skip(text, at), None, False)
        group = m.lastindex or 0
        term: int | None = scan.terms[group]
        if term == -1:
            word = m[group]
            term = scan.words.get(word.upper(), scan.name)
            if term == DEPENDS or not word.isascii():
                term = kind_of_word(state, text, m.start(group), word)
                if term == REMOVE and not accepts_remove(stack):
                    term = scan.name
        after = None if term is None else feed(stack, term)
        start, at = m.span(group)
        if after is None or len(after) * 3 > STACK_MAX:
            return Trace(tokens, stack, before, start, term, False)
        if term == END:
            return Trace(tokens, stack, before, start, END, True)
        assert term is not None
        before = stack
        if after[-1] in JSON_OPEN and text[start] in "[{":
            end = _json_end(text, start, unreadable)
            if end is not None:
                at = end
                after.append(JSON_OPEN[after[-1]])
        tokens.append(Seen(term, start, at, state, after[-1]))
        stack = after
    raise AssertionError("the count of tokens has no end")


def _json_end(text: str, start: int, unreadable: set[int]) -> int | None:
    """Return the end of the JSON value at ``start``, or None if Python's JSON decoder cannot read it."""
    try:
        found = scan_json(text, start, unreadable)
    except errors.Error:
        return None
    return None if found is None else found[1]


def feed(stack: list[int], term: int) -> list[int] | None:
    """Return the parser's stack of states after one more token, or None if the grammar does not accept it there.

    ``term`` is the kind of the token. The end of a statement adds no state to the stack.
    """
    states = list(stack)
    while True:
        action = ROWS[states[-1]].get(term)
        if action is None:
            return None
        if action >= 0:
            states.append(action - JSON if action >= JSON else action)
            return states
        shifted, cells, _, _ = RECIPES[~action] or recipe(~action)
        if cells:
            del states[-(cells // 3) :]
        states.append(GOTOS[states[-1]][shifted >> 10])
        if term == END and states[-1] in END_STATES:
            return states


class Possible(NamedTuple):
    """The words and signs that the grammar accepts next, with the names that error messages use for them."""

    keywords: list[str]
    notions: list[str]
    """The kinds of names and values that the grammar accepts next, such as "key" or "expression". The most general kind
    comes first."""
    others: list[int]
    """The punctuation marks and operators that the grammar accepts next, each as the number of its kind of token."""
    end: bool


_SPELLINGS: Final = {
    "_SIMILAR": "SIMILAR TO",
    "_PRIMARY": "PRIMARY KEY",
    "_FOREIGN": "FOREIGN KEY",
    "_GROUPING": "GROUPING SETS",
    **dict.fromkeys(("_QUALIFY", "_TABLESAMPLE", "_LIKE_TABLE", "_SYMMETRIC", "_WITH_DATA", "_CONCURRENTLY"), ""),
    **dict.fromkeys(("_COMPRESSION", "_DROP_ABSENT", "_GRANT_IN", "_REVOKE_IN", "_GLOBAL", "_LOCAL", "_TEMP"), ""),
    **dict.fromkeys(("_NFC", "_NFD", "_NFKC", "_NFKD", "_NORMALIZED"), ""),
    **dict.fromkeys(("_CLUSTER", "_REPLICA", "_RESET", "_TABLESPACE"), ""),
    "_AT": "AT TIME ZONE",
    "_WITH_TIME": "WITH TIME ZONE",
    "_WITHOUT_TIME": "WITHOUT TIME ZONE",
    "_CHARACTER": "CHARACTER VARYING",
    **dict.fromkeys(("_EXTRACT", "_OVERLAY", "_POSITION", "_SUBSTRING", "_TRIM", "_AS_TARGET"), ""),
    **dict.fromkeys(("_ONLY_TABLE", "_ONLY_TARGET", "_OPERATOR", "_COLLATE", "_ISNULL", "_NOTNULL", "_OVERLAPS"), ""),
}
"""The keywords that are offered with the words after them, or not at all, such as the names of functions."""
_LABEL: Final = SYMBOLS.index("label")
_LABELS: Final = frozenset(
    {"KEY", "FORMAT", "ROWS", "RANGE", "GROUPS", "ROW", "DO", "USING", "CHECK", "UNIQUE", "CONSTRAINT"}
    | {"REFERENCES", "GENERATED", "MATCH", "DEFERRABLE", "INITIALLY"}
)
"""The keywords that are only names after an item of SELECT."""


def possible(stack: list[int]) -> Possible:
    """Return the words and signs that the grammar accepts next, for hints and completion.

    A sign that can only begin a key, a value or an expression is left out, because the kind "key" already includes it.
    """
    keywords: list[str] = []
    notions: dict[str, None] = {}
    others: list[int] = []
    end = False
    for term in ROWS[stack[-1]]:  # the table can list too many, because the LALR algorithm merges similar states
        if (after := feed(stack, term)) is None:
            continue
        if term == END:
            end = True
            continue
        goto = GOTOS[after[-2]]  # this state accepts the token, after the rules that end before it are complete
        found = [n for n, symbols, firsts in NOTIONS if term in firsts and any(s in goto for s in symbols)]
        if found:
            notions[found[0]] = None
        if term in KEYWORDS:
            is_label = _LABEL in goto and KEYWORDS[term] in _LABELS
            if not is_label and (spelling := _SPELLINGS.get(NAMES[term], KEYWORDS[term])):
                keywords.append(spelling)
        elif not found:
            others.append(term)
    order = {n: i for i, (n, _, _) in enumerate(NOTIONS)}
    return Possible(sorted(set(keywords)), sorted(notions, key=order.__getitem__), others, end)
