"""Parse one statement into a syntax tree. This is the fast parser that reads all correct statements.

It is an LALR parser: a state machine with a stack, whose tables are generated from the grammar. For speed, one regular
expression finds each token, and the stack is one flat list in which each item takes three places: state, value, start.
Expressions have 14 levels of precedence, and most levels only pass a value on. ``_jumps`` remembers the state after
such a series of levels, so that they are skipped the next time.

This module does not describe syntax errors. It raises :class:`Refused`. Then ``trace`` parses the text again, to find
out which words the grammar would have accepted.

Lark computes the tables, but its own parser is slower, and accepts fewer of the names that are also keywords.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import cache
from itertools import chain, count
from operator import itemgetter
from typing import Any, Final

from kvql import errors
from kvql.parser import build
from kvql.parser.tables import (
    CHILDREN,
    DEPENDS,
    END,
    END_STATES,
    GOTOS,
    JSON,
    JSON_OPEN,
    KEPT,
    REMOVE,
    ROWS,
    RULES,
    SCANNERS,
    START_STATE,
    STATES,
    SYMBOLS,
    accepts_remove,
    kind_of_word,
    scanner,
)
from kvql.span import Span

STACK_MAX: Final = 3_000
"""The maximum length of the parser's stack. A statement with a hundred nested levels needs less."""


class Refused(Exception):
    """The text has a syntax error. The parser catches this exception, and ``syntax_errors`` makes the error for the
    user."""


BUILD, BUILD_ONE, PASS, NONE, TUPLE, LIST, MORE = range(7)
_MODES: Final = {"+pass": PASS, "+none": NONE, "+tuple": TUPLE, "+list": LIST, "+more": MORE}
"""How to compute the value of a grammar rule for which ``build`` has no function.

``+pass``: take the value of the rule's only part. ``+none``: an optional clause is missing, so take its default value.
``+tuple``: make a tuple of the items in a list such as ``a, b, c``. ``+list`` and ``+more``: start a Python list for
such items, and add more items to it.
"""

Recipe = tuple[int, int, int, Any]
"""The parser's work when a grammar rule is complete, as four values: the number of the rule's symbol (times 1,024), the
number of places to remove from the stack, the way to compute the rule's value, and data for this computation."""


def _recipe(rule: int, preferred: dict[str, build.Builder]) -> Recipe:
    symbol, size, what, kept = RULES[rule]
    if what == "+pass" and size == 3 and "enclosed" in preferred:
        what = "enclosed"
    mode = _MODES.get(what, BUILD)
    cells = tuple(3 * (k - size) + 1 for k in kept)
    extra: Any = cells
    if mode == BUILD:
        builder = preferred.get(what) or build.builder(what, CHILDREN[rule]) or build.deferred(what)
        if len(cells) == 1:
            mode, extra = BUILD_ONE, (builder, cells[0])
        else:
            extra = builder, itemgetter(*cells) if cells else lambda _: ()
    elif mode == PASS:
        extra = cells[0]
    elif mode == NONE:
        extra = build.ABSENT.get(SYMBOLS[symbol])
    return symbol << 10, 3 * size, mode, extra


RECIPES: Final[list[Recipe | None]] = [None] * len(RULES)
"""The recipes that ``recipe`` has made. A program needs few of them."""
_passes: Final = [what == "+pass" and size == 1 for _, size, what, _ in RULES]
_rows: Final[list[dict[int, int]]] = [{}] * STATES
"""The rows of the states that ``_jump`` has returned. A list is faster than ``ROWS``."""
_jumps: Final[list[dict[int, int]]] = [{} for _ in range(STATES)]
"""The results of ``_jump``, so that each is computed only once. There is one dictionary for each state of the parser.
Its keys combine the symbol of a complete grammar rule with the kind of the next token."""


def recipe(rule: int) -> Recipe:
    """Return the recipe for a grammar rule, and make it if this is its first use."""
    made = RECIPES[rule]
    if made is None:
        made = RECIPES[rule] = _recipe(rule, {})
    return made


@cache
def postgres_recipes() -> list[Recipe | None]:
    """Return the recipes for a text under PostgreSQL's rules."""
    from kvql.parser.build.postgres import BUILDERS

    return [_recipe(rule, BUILDERS) for rule in range(len(RULES))]


def _jump(below: int, symbol: int, term: int) -> int:
    """Return the parser's state after a complete grammar rule. Skip the rules that only pass a value on.

    ``below`` is the state before the rule, ``symbol`` the rule's symbol, and ``term`` the kind of the next token.
    """
    state = GOTOS[below][symbol >> 10]
    while True:
        action = ROWS[state].get(term, 0)
        if action >= 0 or not _passes[~action]:
            break
        state = GOTOS[below][RULES[~action][0]]
    _rows[state] = ROWS[state]
    _jumps[below][symbol | term] = state
    return state


Check = Callable[[], None]
"""A function that a long loop calls from time to time. It raises an error if the caller no longer wants the result."""
CHECK_EACH: Final = 4096


def paced(check: Check | None) -> Iterator[int]:
    """Count 0, 1, 2 … without an end, for a loop that may be long.

    Once in 4,096 numbers, call ``check``. It raises an error if the caller no longer wants the result.
    """
    if check is None:
        return count()

    def pieces() -> Iterator[Iterable[int]]:
        for start in count(0, CHECK_EACH):
            check()
            yield range(start, start + CHECK_EACH)

    return chain.from_iterable(pieces())


def run(
    text: str, at: int, relative: bool, places: int, check: Check | None = None, postgres: bool = False
) -> tuple[Any, int, int, int, int]:
    """Parse the statement at ``at``. Return (node, start, end, start of the next statement, number of tokens).

    Positions in the tree count from the start of ``text``, or from the start of the statement if ``relative`` is set.
    ``places`` is the number of ``?`` parameters in the statements before. The node of an empty statement is None.
    ``check`` is called from time to time. It raises an error if the caller no longer wants the result.
    """
    scanners, recipes, jumps, kept, rows, new = SCANNERS, RECIPES, _jumps, KEPT, _rows, tuple.__new__
    state = START_STATE
    if postgres:
        state, recipes = START_STATE + 1, postgres_recipes()
    stack: list[Any] = [state, None, at]
    base = last = 0
    first = -1
    unreadable: set[int] | None = None
    for tokens in paced(check):
        match, terms, words, name, row = scanners[state] or scanner(state)
        m = match(text, at)
        if m is None:
            raise Refused
        group: int = m.lastindex  # type: ignore[assignment]  # each pattern of a token is a group, so it is not None
        term: Any = terms[group]
        if term == -1:
            word = m[group]
            term = words.get(word.upper(), name)
            if term != name and (term == DEPENDS or not word.isascii()):
                term = kind_of_word(state, text, m.start(group), word)
                if term == REMOVE and not accepts_remove(stack[::3]):
                    term = name
            if term is None:
                raise Refused
        action = row[term]
        while action < 0:
            symbol, size, mode, extra = recipes[~action] or recipe(~action)
            if mode == BUILD_ONE:
                builder, child = extra
                start = stack[2 - size]
                value = builder(stack[child], span=new(Span, (start, last)))
                del stack[-size:]
            elif mode == BUILD:
                builder, children = extra
                start = stack[2 - size]
                value = builder(*children(stack), span=new(Span, (start, last)))
                del stack[-size:]
            elif mode == NONE:
                value, start = extra, last
            elif mode == PASS:
                value = stack[extra]
                start = stack[2 - size]
                del stack[-size:]
            else:
                start = stack[2 - size]
                if mode == TUPLE:
                    value = (stack[extra[0]], *stack[extra[1]]) if len(extra) > 1 else (stack[extra[0]],)
                elif mode == LIST:
                    value = [stack[i] for i in extra]
                else:
                    value = stack[1 - size]
                    value += [stack[i] for i in extra]
                del stack[-size:]
            below = stack[-3]
            known = jumps[below].get(symbol | term)
            state = _jump(below, symbol, term) if known is None else known
            if term == END and state in END_STATES:
                return value, first, base + last, m.end(), tokens
            stack += (state, value, start)
            action = rows[state].get(term)  # type: ignore[assignment]  # None is handled in the next line
            if action is None:
                raise Refused
        start, at = m.span(group)
        if first < 0:
            first = start
            if relative:
                base = start
        keep = kept[term]
        start -= base
        if action >= JSON:
            action -= JSON
            if unreadable is None:
                unreadable = set()
            read = build.read_json(text, at - 1, start, unreadable)
            if read is not None:
                # the whole JSON value has been read: the parser now goes on as if the text contained only ``{}`` or
                # ``[]``, and ``build`` returns the value instead
                stack += (action, None, start)
                action, (value, at) = JSON_OPEN[action], read
                start = at - 1 - base
            else:
                value = None
        elif keep == 1:
            value = m[group]
        elif keep:
            value = m[group]
            if value == "?":
                value = places
                places += 1
        else:
            value = None
        state = action
        last = at - base
        stack += (state, value, start)
        if len(stack) > STACK_MAX:
            raise too_deep(Span(start, last))
    raise AssertionError("the count of tokens has no end")


def too_deep(span: Span | None) -> errors.Error:
    """Return error 54001 for a statement with more than a hundred nested levels."""
    return errors.error(
        errors.TOO_COMPLEX,
        "the statement is nested too deeply",
        hint="parentheses, brackets, NOT and CASE can be nested up to 100 levels deep",
        span=span,
    )
