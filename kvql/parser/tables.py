"""Prepare the tables of the LALR parser, which are generated from the grammar, for use by the fast parser
(``lalr_parser``).

Each state of the parser has a scanner, which finds the next token. It is a regular expression that skips white space
and comments, and then tries only the tokens that the grammar accepts in this state. Most keywords are not part of the
expression: it matches any word, and a dictionary says whether the word is a keyword. Each scanner is compiled when it
is first used.

A few keywords have a condition, such as a bracket after ``EXISTS``. It is tested only if the word has another use.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache
from typing import Any, Final

from kvql._gen import tables as _gen
from kvql.support.records import NamedTuple

TERMINALS: Final[tuple[tuple[str, str], ...]] = _gen.TERMINALS
NAMES: Final = [name for name, _ in TERMINALS]
KEYWORDS: Final[dict[int, str]] = _gen.KEYWORDS
NOTIONS: Final = _gen.NOTIONS
SYMBOLS: Final = _gen.SYMBOLS
RULES: Final = _gen.RULES
CHILDREN: Final = _gen.CHILDREN
"""For each rule, the names of the parts that its builder gets."""
END: Final = len(TERMINALS)
END_STATES: Final = _gen.END_STATES
START_STATE: Final = 0
"""The first state. Under PostgreSQL's rules it is the next one."""
JSON_OPEN: Final[dict[int, int]] = _gen.JSON_OPEN
JSON: Final = 1 << 20
"""This number is added to the next state in ``ROWS`` if a JSON value can begin there. Then the parser tries to read the
whole JSON value at once."""

_IDS: Final = {name: i for i, name in enumerate(NAMES)}
STRING: Final = _IDS["STRING"]
DOLLAR_STRING: Final = _IDS["DOLLAR_STRING"]
REMOVE: Final = _IDS["_REMOVE"]
_NAMES: Final[dict[int, str]] = {_IDS["NAME"]: "", **_gen.EXCEPTED}
"""The kinds of tokens that are names, each with the words that it does not accept. A state accepts at most one kind."""
CONDITIONAL: Final = frozenset(_gen.CONDITIONAL)
DEPENDS: Final = -1
"""Stands in a scanner's dictionary for a word whose kind depends on the text after it. ``kind_of_word`` finds it."""
_WIDE: Final = frozenset({_IDS["BAREWORD"], _IDS["WORD"]})
_PARAMS: Final = frozenset({_IDS["PARAM"], _IDS["WPARAM"]})

KEPT: Final = [2 if i in _PARAMS else kept for i, kept in enumerate(_gen.KEPT)] + [0]
"""For each kind of token: 1 if the syntax tree needs its text, 2 if it is a parameter, otherwise 0."""

_COMMENTS: Final = "|".join(p for p in _gen.IGNORED if p != r"\s+")
SKIP: Final = rf"\s*+(?:(?:{_COMMENTS})\s*+|(?!))*+"
"""Matches white space and comments. The expression is possessive (it never gives characters back), so that no token is
found inside a comment."""
BETWEEN: Final = rf"{SKIP}(?:;{SKIP}|(?!))*+"
"""Matches the text before a statement: white space, comments, and the semicolons of the statements before."""

Row = dict[int, int]


class _Table(dict[int, Row]):
    """Makes the row of a state when it is first needed. Most programs meet few states."""

    def __init__(self, make: Callable[[int], Row]) -> None:
        self._make = make

    def __missing__(self, state: int) -> Row:
        return self.setdefault(state, self._make(state))


def _pairs(flat: str) -> Row:
    numbers = map(int, flat.split())
    return dict(zip(numbers, numbers, strict=True))


@cache
def _row(number: int) -> Row:
    row = _pairs(_gen.ROWS[number])
    for term in _BRACKETS:
        if row.get(term, -1) in JSON_OPEN:
            row[term] += JSON
    return row


_BRACKETS: Final = (_IDS["LBRACE"], _IDS["LSQB"])
STATES: Final = len(_gen.STATES)
ROWS: Final = _Table(lambda state: _row(_gen.STATES[state]))
"""The parser's next step, by its state and the kind of the next token. A number from 0 on is the next state. A negative
number means that a grammar rule is complete; ``~number`` is the index of this rule."""

GOTOS: Final = _Table(lambda state: _pairs(_gen.GOTOS[state]))
"""The parser's next state after a grammar rule is complete, by the state before the rule and the number of the rule's
symbol."""


class Scanner(NamedTuple):
    """Finds the next token of a text with a regular expression. Each state of the parser has its own scanner."""

    match: Callable[..., re.Match[str] | None]
    terms: list[int]
    """The kind of token that each group of the regular expression matches. It is -1 for the group that matches any
    word, because a dictionary then says whether the word is a keyword."""
    words: dict[str, int | None]
    """The keywords that the grammar accepts in this state, in upper case, each with the number of its kind of token.
    A word that is refused as a name has None."""
    name: int | None
    """The kind of token for a word that is not a keyword. It is None if the grammar accepts no name in this state."""
    row: Row


SCANNERS: Final[list[Scanner | None]] = [None] * STATES
_made: Final[dict[frozenset[int], tuple[Any, ...]]] = {}


def scanner(state: int) -> Scanner:
    """Return the scanner for a state of the parser. States that accept the same tokens share one regular expression."""
    made = SCANNERS[state]
    if made is None:
        row = ROWS[state]
        key = frozenset(row)
        parts = _made.get(key)
        if parts is None:
            parts = _made[key] = _compile(sorted(key))
        made = SCANNERS[state] = Scanner(parts[0], parts[1], parts[2], parts[3], row)
    return made


def scans_words(terms: Any) -> bool:
    """Return whether keywords are found with a dictionary, in a state that accepts these kinds of tokens.

    If the state also accepts keys or values without quotes, the regular expression must find the keywords itself.
    """
    return _WIDE.isdisjoint(terms)


def kind_of_word(state: int, text: str, start: int, word: str) -> int | None:
    """Return the kind of the word at ``start``, or None if the state does not accept it. Test keywords' conditions."""
    name = scanner(state).name
    if not word.isascii():
        return name
    keywords = _spelled(state, word.upper())
    for term in keywords:
        if term not in CONDITIONAL or _condition(term)(text, start):
            return term
    if name is None:
        return keywords[-1]  # accept the keyword, so that the syntax error is at the wrong text after it
    return None if word.upper() in _NAMES[name].split("|") else name


def accepts_remove(stack: list[int]) -> bool:
    """Return whether the clause REMOVE can begin after these states. The last state alone does not show this, because
    an expression has the same states in SET as in SELECT, where the word is a label."""
    states = list(stack)
    while (action := ROWS[states[-1]].get(REMOVE)) is not None and action < 0:
        symbol, size, _, _ = RULES[~action]
        del states[len(states) - size :]
        states.append(GOTOS[states[-1]][symbol])
    return action is not None


@cache
def _spelled(state: int, word: str) -> list[int]:
    return [term for term in sorted(ROWS[state]) if KEYWORDS.get(term) == word]


@cache
def _condition(term: int) -> Callable[[str, int], re.Match[str] | None]:
    return re.compile(TERMINALS[term][1]).match


def _compile(terms: list[int]) -> tuple[Any, ...]:
    groups: list[int] = []
    patterns: list[str] = []
    looks_up = scans_words(terms)
    name = next((term for term in terms if term in _NAMES), None) if looks_up else None
    words: dict[str, int | None] = {} if name is None else dict.fromkeys(_NAMES[name].split("|"))
    for term in terms:
        if term in (END, name):
            continue
        if looks_up and term in KEYWORDS and term not in _gen.ENDS_AS_WORD:
            word = KEYWORDS[term]
            # the rules of the grammar imply the conditions of all keywords but REMOVE
            depends = words.get(word) is not None or (term in CONDITIONAL and (name is not None or word == "REMOVE"))
            words[word] = DEPENDS if depends else term
            continue
        groups.append(term)
        patterns.append(TERMINALS[term][1])
        if term == DOLLAR_STRING:
            groups.append(term)  # for the group inside its pattern
    if words:
        # put the group for any word after texts such as e'…' and x'…', because these also begin with a letter
        place = max((i + 1 for i, t in enumerate(groups) if t in _EARLY), default=0)
        groups.insert(place, -1)
        patterns.insert(place, r"[^\W\d]\w*")
    if END in terms:
        groups.append(END)
        patterns.append(r";|\Z")
    expression = SKIP + "(?:" + "|".join(f"({p})" for p in patterns) + ")"
    return re.compile(expression).match, [-2, *groups], words, name


_EARLY: Final = frozenset(
    [i for i in KEYWORDS if i in _gen.ENDS_AS_WORD]
    + [_IDS["E_STRING"], _IDS["STRING"], _IDS["X_STRING"], _IDS["TARGET_ALIAS"], _IDS["_SCHEMA"]]
    + [_IDS["QUALIFIED_TYPE"]]
)
