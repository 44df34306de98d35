"""Find the one token that the user has left out, added or mistyped, and suggest the correction.

    UPDATE t SET a = 1 b = 2        add the missing comma: … a = 1, b = 2

This is local error repair. It lists the edits of one token near the syntax error, and tries each on the next tokens.
Those that pass are ranked, and the best one with which the whole statement parses is suggested.

A repair is a guess, and users follow it without much thought. So it never lets a write change more than the user's text
says: see ``_may_widen``.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

from kvql import ast
from kvql.errors import Error
from kvql.node import Node, found
from kvql.parser import checks, lalr_parser
from kvql.parser.scripts import extent
from kvql.parser.spelling import close, distance
from kvql.parser.tables import KEYWORDS, NAMES, START_STATE
from kvql.parser.trace import Seen, feed, possible, skip, trace
from kvql.support.redaction import mask

if TYPE_CHECKING:
    from kvql.parser.hints import Mistake

_SIGNS_BACK: Final = 30
"""How many tokens before the error a bracket may be wrong. The parser often notices that late."""
_WORDS_BACK: Final = 2
"""The same for all other tokens."""
_AHEAD: Final = 200
"""The number of characters after the error on which each edit is tried first."""
_NEAR_MAX: Final = 2_000
"""The number of characters before the error that are parsed again for each edit."""
_LENGTH_MAX: Final = 100_000
"""A statement with more characters gets no repair."""
_PARSED_MAX: Final = 20_000
"""The number of characters of whole statements that may be parsed, in addition to the likeliest repair."""
_TRIES_MAX: Final = 20
_SHOWN_TOKENS: Final = 3
_SHOWN_MAX: Final = 40

_OPENING: Final = "([{"
_CLOSING: Final = ")]}"
_OPERATOR_SIGNS: Final = "|+-*/%=<>#"
_REPLACEMENTS: Final = {
    ",": ("AND", ":"),
    ".": (",",),
    ":": ("=", ","),
    "=": (":",),
    **dict.fromkeys(_CLOSING, _CLOSING),
}
_JOINING: Final = (
    "FROM", "TO", "INTO", "SET", "VALUES", "BY", "AS", "WHERE", "ON", "THEN", "WHEN", "END", "AND", "IN", "IS", "JOIN",
    "SELECT", "TABLE", "KEY", "OF", "EXISTS",
)  # fmt: skip
"""The keywords that may be inserted, the likeliest first. None of them is an option, such as OR, NOT or CASCADE."""
_CLAUSES: Final = frozenset({"WHERE", "FROM", "AND", "OR", "SET", "SELECT", "THEN", "WHEN", "BY", "AS", "ON"})
_STRUCTURAL: Final = _CLAUSES | {
    "LIMIT", "ORDER", "GROUP", "JOIN", "LIKE", "IN", "IS", "INTO", "VALUES", "TTL", "NOT", "DISTINCT", "ASC", "DESC",
    "INTERVAL", "WITH", "HAVING", "OFFSET", "UNION", "INTERSECT", "EXCEPT", "RETURNING", "USING", "CASE", "ELSE",
    "BETWEEN", "ILIKE", "QUALIFY",
}  # fmt: skip
"""No word is reserved, but a repair that turns one of these into a name is almost certainly wrong."""
_ALIASES: Final = frozenset({"ALIAS", "LABEL", "TARGET_ALIAS"})
_LENIENT: Final = _ALIASES | {"TYPED_STRING"}
"""An alias without AS, and a type before a string. Almost any word passes as one, so they make a repair less likely."""
_OPTIONS: Final = frozenset({"OR", "NOT", "ALL", "ANY", "CASCADE", "PURGE", "REPLACE", "DROP", "DELETE", "ADMIN"})
"""The keywords that are never offered for an earlier word, because they make a write do more."""
_PIECE: Final = re.compile(r"""'[^']*+'|"[^"]*+"|--[^\n]*+|/\*[\s\S]*?(?:\*/|\Z)|\w++|\S""")
_MAY_HAVE_SECRET: Final = re.compile(r"passw|://[^\s/@:]*+:[^\s/@]*+@", re.IGNORECASE)
"""Matches a column such as ``password``, and a URL with a password."""
_READING: Final = ast.Query | ast.Describe | ast.Watch | ast.Assert | ast.Let | ast.Explain | ast.Export
_LISTS_TARGETS: Final = (
    ast.DeleteKeys | ast.Restore | ast.Truncate | ast.Drop | ast.DropNamespace | ast.Expire | ast.Grant | ast.GrantRole
)
"""The statements in which a comma can add something to destroy or to allow."""


class Edit(NamedTuple):
    """Replaces the text from ``start`` to ``end`` by ``new``. The edit with the lowest ``cost`` is the likeliest."""

    start: int
    end: int
    new: str
    cost: float

    def applied(self, text: str, first: int, last: int) -> str:
        """Return the part of the text from ``first`` to ``last``, with this edit."""
        before, after = text[first : self.start], text[self.end : last]
        if self.new.isalpha() or self.new == "=":
            space_before = "" if before[-1:].isspace() else " "
            space_after = "" if after[:1].isspace() else " "
            return f"{before}{space_before}{self.new}{space_after}{after}"
        # without a space, the neighbours of a removed sign could become one word, or begin a comment
        are_joined = not self.new and before[-1:] not in " ([{" and after[:1] not in " ,;)]}"
        space = " " if are_joined else ""
        return f"{before}{space}{self.new}{after}"


class Place(NamedTuple):
    """A token at or shortly before the error."""

    start: int
    end: int
    behind: int
    """The end of the token before it, where a missing one is inserted."""
    before: str
    """The token before it, in upper case."""
    is_keyword: bool
    """Whether the parser has accepted it as a keyword."""


class Repair(NamedTuple):
    statement: str
    """The corrected statement, which parses."""
    hint: str
    inserted: str = ""
    """The new token, or an empty string if one was removed."""
    is_spelling: bool = False
    """Whether the repair replaces the refused word by the keyword that it resembles."""


def find(mistake: Mistake, spelling: str | None = None) -> Repair | None:
    """Return the likeliest repair of one token, or None. ``spelling`` is a keyword that the refused word resembles."""
    if not mistake.seen.tokens and spelling is None:
        return None
    text = mistake.text
    first = mistake.seen.tokens[0].start if mistake.seen.tokens else mistake.start
    last = extent(text, first).end
    if last - first > _LENGTH_MAX or last < mistake.end:
        return None
    statement = text[first:last]
    if mask(statement) != statement:  # hints are logged, so they show no password
        return None
    tries = min(_TRIES_MAX, 1 + _PARSED_MAX // max(len(statement), 1))
    pieces = [piece.upper() for piece in _PIECE.findall(statement)]
    best: tuple[float, Repair] | None = None
    for cost, edit in _ranked(mistake, pieces, last, spelling)[:tries]:
        if best is not None and best[0] <= cost:
            break
        repaired = edit.applied(text, first, last)
        tree = _parsed(repaired, mistake.first_state)
        if tree is None:
            continue
        tokens = trace(repaired, 0, stack=[mistake.first_state]).tokens
        if _is_misread(repaired, tokens, edit.start - first, edit.new):
            continue
        if edit.new == spelling and edit.start == mistake.start < edit.end:
            return Repair(repaired, f"did you mean {spelling}?", edit.new, is_spelling=True)
        old = text[edit.start : edit.end]
        if _may_widen(old, edit.new, pieces, tree):
            continue
        hint = f"{_advice(old, edit.new)}: {_excerpt(repaired, tokens, edit.start - first)}"
        if edit.new == "," and isinstance(tree, ast.Update) and tree.where is None:
            hint += "; or add WHERE, if a condition begins there"
        cost += 3 * len(found(tree, ast.Row))  # a misplaced bracket turns any list into a row
        if best is None or cost < best[0]:
            best = cost, Repair(repaired, hint, edit.new)
    return None if best is None else best[1]


def _ranked(mistake: Mistake, pieces: list[str], last: int, spelling: str | None) -> list[tuple[float, Edit]]:
    """Return the edits with which the parser gets well past the error, with their costs, the likeliest first."""
    text, tokens = mistake.text, mistake.seen.tokens
    # begin two tokens before the first edit, because the kind of a token can depend on those that follow it
    resumed = max(0, len(tokens) - _SIGNS_BACK - 2)
    while resumed < len(tokens) and mistake.start - tokens[resumed].start > _NEAR_MAX:
        resumed += 1
    stacks = [[mistake.first_state]]
    for index, token in enumerate(tokens):
        stack = feed(stacks[-1], token.term) or stacks[-1]
        if stack[-1] != token.shifted_to:  # a whole JSON value
            stack = [*stack, token.shifted_to]
        stacks = [*stacks, stack] if index >= resumed else [stack]
    first = tokens[resumed].start if resumed < len(tokens) else mistake.start
    stop = min(last, mistake.end + _AHEAD)
    ranked = []
    for edit in _edits(mistake, tokens[resumed:], stacks, pieces, spelling):
        part = edit.applied(text, first, stop)
        seen = trace(part, 0, stack=stacks[0])
        # the last token of a part may be cut off
        is_cut = stop < last and (seen.at > len(part) - _AHEAD // 2 or part[seen.at : seen.at + 1] in "'\"")
        if seen.complete or is_cut:
            ranked.append((edit.cost + 4 * sum(NAMES[token.term] in _LENIENT for token in seen.tokens), edit))
    return sorted(ranked, key=lambda pair: pair[0])


def _edits(
    mistake: Mistake, tokens: list[Seen], stacks: list[list[int]], pieces: list[str], spelling: str | None
) -> Iterator[Edit]:
    """Yield the edits at the error and at these tokens before it. ``stacks`` has the parser's state before each."""
    text = mistake.text
    if spelling is not None:
        yield Edit(mistake.start, mistake.end, spelling, -100)
    # only a bracket that restores the balance can help
    surplus = {a: pieces.count(a) - pieces.count(b) for a, b in zip(_OPENING, _CLOSING, strict=True)}
    surplus |= {b: -surplus[a] for a, b in zip(_OPENING, _CLOSING, strict=True)}
    is_balanced = not any(surplus.values())
    places = [*((token.start, token.end) for token in tokens), (mistake.start, mistake.end)]
    for back, index in enumerate(reversed(range(len(places)))):
        start, end = places[index]
        word = text[start:end].upper()
        before = text[slice(*places[index - 1])].upper() if index else ""
        behind = places[index - 1][1] if index else start  # a closing sign belongs directly behind the token before
        if surplus.get(word, 0) > 0:
            cost = back / 4 + (2 if word in _OPENING else 0.5)
            yield Edit(start, end, "", 0.1 + back / 100 if before == word == "(" else cost)
        if not index:
            continue
        for bracket in (one for one, count in surplus.items() if count < 0):
            place = behind if bracket in _CLOSING else start
            yield Edit(place, place, bracket, back / 4 + (bracket in _OPENING))
        if back > _WORDS_BACK:
            continue
        is_in_number = text[start - 1].isdigit() and text[end : end + 1].isdigit()  # as in 1,000
        for new in _REPLACEMENTS.get(word, ()):
            if new != word and not (is_in_number and new == "AND") and is_balanced != (new in _CLOSING):
                yield Edit(start, end, new, back + 2)
        if not is_balanced:
            continue
        if not mistake.piece:  # a statement that ends too early mostly lacks more than one token
            if word == ",":
                yield Edit(start, end, "", 0)
            elif not back:
                yield Edit(behind, behind, "END", 0)
            continue
        accepted = [keyword.split()[0] for keyword in possible(stacks[index]).keywords]
        is_keyword = back > 0 and tokens[index].term in KEYWORDS
        for edit in _word_edits(text, Place(start, end, behind, before, is_keyword), accepted):
            yield edit._replace(cost=edit.cost + back * (0.25 if edit.start < edit.end else 1))


def _word_edits(text: str, place: Place, accepted: list[str]) -> Iterator[Edit]:
    """Yield the edits of one token that leave the brackets alone. The grammar accepts these keywords in its place."""
    start, end, behind, before, is_keyword = place
    word = text[start:end].upper()
    if word.isalpha() and word not in _STRUCTURAL and not is_keyword:
        keyword = word[::-1] if len(word) == 2 and word[::-1] in accepted else close(word, accepted)
        typos = 0 if keyword is None or keyword in _OPTIONS else distance(word, keyword)
        if keyword is not None and (typos == 1 or (typos == 2 and len(word) > 5)):
            yield Edit(start, end, keyword, 2 * (typos - 1))
    is_inside_word = text[start - 1].isalnum() and text[end : end + 1].isalnum()  # as in PUT list 1,2,3
    if (word in (",", ".", ":") and not is_inside_word) or (word == before and word.isalpha()):
        yield Edit(start, end, "", 2 * (word in (".", ":")))
    elif word in ("AND", "OR", "AS", "BY", "ON"):
        yield Edit(start, end, "", 5)
    if behind == start and word[0] in ":([" and before not in _CLOSING:  # a cast, a call or a subscript
        return
    is_operator = word[0] not in _OPENING + "'\"?" and not any(map(str.isalnum, word))
    if not is_keyword and not is_operator:
        yield Edit(behind, behind, ",", 1)
    yield Edit(behind, behind, "=", 2.5)
    if before.startswith('"'):  # the name of a JSON member
        yield Edit(behind, behind, ":", 3)
    if "PUT" in accepted or not (word[0].isalnum() or word[0] in "_'\"(-:?"):
        return
    following = _PIECE.match(text, skip(text, end))
    is_single = following is None or following[0].upper() in {*_CLAUSES, "LIMIT", "ORDER", "GROUP", ";", ")", ","}
    if word == "NOT" and following is not None and "IS" in accepted:
        if following[0].upper() in ("NULL", "TRUE", "FALSE"):
            yield Edit(behind, behind, "IS", 0)
            return
        if following[0][0] in "'0123456789":  # in id NOT 1, a comparison is missing, and not an AND
            return
    for rank, keyword in enumerate(_JOINING):
        # a single word is hardly a condition, as in name = Ann Lee
        if keyword in accepted and not (is_single and keyword in ("AND", "WHERE", "IN")):
            is_usual = (before, keyword) == ("*", "FROM") or (keyword, word) == ("VALUES", "(")
            is_usual = is_usual or (keyword == "AS" and is_single and word in KEYWORDS.values())
            yield Edit(behind, behind, keyword, (0 if is_usual else 1.5) + rank / 20)


def _parsed(statement: str, first_state: int) -> ast.Statement | None:
    try:
        tree, _, _, following, _ = lalr_parser.run(statement, 0, False, 0, None, first_state != START_STATE)
        checks.nesting(tree, statement, 0, len(statement), None)
        checks.subqueries(tree)
    except (lalr_parser.Refused, Error):
        return None
    return tree if following >= len(statement) else None


def _is_misread(statement: str, tokens: list[Seen], at: int, new: str) -> bool:
    """Return whether a repaired statement only parses because a sign or a keyword is read as a name or as data.

    The edit is at position ``at``. Examples are ``PUT k =`` and ``UPDATE t SET a = 1, WHERE = 5``.
    """
    middle = sum(token.end <= at for token in tokens)
    if new and middle < len(tokens) and NAMES[tokens[middle].term] in ("BAREWORD", "WORD", "PARAM", "WPARAM"):
        return True
    for index, token in enumerate(tokens):
        word = statement[token.start : token.end].upper()
        is_near = -2 <= index - middle <= 2
        if token.term in KEYWORDS:
            continue
        if is_near and NAMES[token.term] == "BAREWORD" and not word.strip(_OPERATOR_SIGNS):  # as in PUT k ||, a b
            return True
        if word == "WHERE" or (is_near and word in _STRUCTURAL) or (index == middle and new.isalpha()):
            return True
        if is_near and NAMES[token.term] in _ALIASES and word in KEYWORDS.values():  # as in FROM t FORMAT csv
            return True
        if is_near and NAMES[token.term] == "TYPED_STRING" and word in ("COMMENT", "KEY"):
            return True
    return False


def _may_widen(old: str, new: str, pieces: list[str], tree: ast.Statement) -> bool:
    """Return whether a repair could make a write change more than the user wanted.

    ``pieces`` are the words and signs of the user's statement, and ``tree`` is the repaired statement.
    """
    nodes = found(tree, Node)
    if isinstance(tree, _READING) and not any(isinstance(node, ast.Write) for node in nodes):
        return False
    is_repeated = (old.upper(), old.upper()) in pairwise(pieces)
    if old.isalpha() and not new and not is_repeated:  # the word may belong to a condition
        return True
    if new == "," and any(isinstance(node, _LISTS_TARGETS) for node in nodes):
        return True
    for write in (node for node in nodes if isinstance(node, ast.Update | ast.Delete | ast.Restore | ast.PurgeRows)):
        # a bracket can move the WHERE into a subquery, and a keyword can turn a key into a whole table
        is_doubtful = isinstance(write, ast.Delete) or "WHERE" in pieces or (new.isalpha() and not old)
        if write.where is None and (is_doubtful or _hides_condition(write, new, pieces)):
            return True
    if "WHERE" in pieces and new == ")":
        for conflict in found(tree, ast.OnConflict):
            subqueries = found(conflict, ast.Select)
            if conflict.where is None and any(query.where is not None for query in subqueries):
                return True
    # ``a OR b) AND c`` selects more rows without its bracket than with a second one
    is_bracket = not set(old + new).isdisjoint("()")
    has_condition = not {"WHERE", "ON"}.isdisjoint(pieces)
    return is_bracket and has_condition and any(isinstance(node, ast.Or | ast.Not) for node in nodes)


def _hides_condition(write: Node, new: str, pieces: list[str]) -> bool:
    """Return whether the repair has probably turned the condition of an UPDATE into an assignment.

    Examples are ``SET a = 1, WHER = id = 1`` and ``SET a = 1, id = 1 AND b = 2``. ``new`` is the inserted token.
    """
    if not isinstance(write, ast.Update) or not write.assignments:
        return False
    if any(piece.isalpha() and close(piece, ["WHERE"]) for piece in pieces if piece != "WHEN"):
        return True
    last = write.assignments[-1]
    return new in (",", "=") and isinstance(last, ast.Assignment) and isinstance(last.value, ast.And | ast.Or)


def _advice(old: str, new: str) -> str:
    if not old.strip():
        return f"add the missing {_named(new)}"
    if old.isalpha() and new:
        return f"replace {old} with {new}"
    return f"replace the {_named(old)} with {_named(new, 'a ')}" if new else f"remove the extra {_named(old)}"


def _named(token: str, article: str = "") -> str:
    if token == ",":
        return f"{article}comma"
    if token in _OPENING + _CLOSING:
        return f'{article}bracket "{token}"'
    return token.upper() if token.isalpha() else f'"{token}"'


def _excerpt(statement: str, tokens: list[Seen], at: int) -> str:
    """Return the tokens around a position on one line, without comments, and without strings that may be passwords."""
    hides_strings = _MAY_HAVE_SECRET.search(statement) is not None
    middle = sum(token.end <= at for token in tokens)
    first, last = max(0, middle - _SHOWN_TOKENS), middle + _SHOWN_TOKENS + 1
    shown = "… " if first else ""
    end = tokens[first].start
    for token in tokens[first:last]:
        word = statement[token.start : token.end]
        if hides_strings and word[-1:] in "'\"$}]" and len(word) > 1:
            word = "…"
        is_short = len(word) <= _SHOWN_MAX and word.isprintable()
        shown += " " * (token.start > end) + (word if is_short else "…")
        end = token.end
    return shown + " …" * (last < len(tokens))
