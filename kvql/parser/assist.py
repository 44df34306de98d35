"""Help editors and the shell: colour a text, complete words, and find out whether a statement is complete."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final, NamedTuple

from kvql.parser.hints import misread
from kvql.parser.lalr_parser import Check
from kvql.parser.scripts import _blank, _start, extent, preamble_end, unended_start
from kvql.parser.spelling import close
from kvql.parser.tables import KEYWORDS, NAMES, ROWS, RULES, SYMBOLS
from kvql.parser.trace import Seen, Trace, possible, skip, trace

# ── colours ───────────────────────────────────────────────────────────────────────────────────────────────────────


class Token(NamedTuple):
    """A word or sign of a text, which an editor shows in one colour. It is the piece ``text[start:end]``."""

    kind: str
    """The kind of the word or sign, which decides its colour: keyword, name, function, type, key, text, number,
    constant, parameter, operator, punctuation, comment or error."""
    start: int
    end: int


_KINDS: Final = {
    "STRING": "text", "E_STRING": "text", "X_STRING": "text", "JSON_STRING": "text", "DURATION": "number",
    "INT": "number",
    "DECIMAL": "number", "FLOAT": "number", "JSON_NUMBER": "number", "PARAM": "parameter", "WPARAM": "parameter",
    "CAST_OP": "operator", "CMP": "operator", "ADD_OP": "operator", "MUL_OP": "operator", "CONCAT": "operator",
    "MATCH_OP": "operator", "EQUAL": "operator", "STAR": "operator", "TRUE": "constant", "FALSE": "constant",
    "NULL": "constant", "NAME": "name", "ALIAS": "name", "QNAME": "name", "WORD": "name", "BAREWORD": "key",
    **dict.fromkeys(("_EXTRACT", "_OVERLAY", "_POSITION", "_SUBSTRING", "_TRIM"), "function"),
    "LIST_OPTION": "name",
    "TYPED_STRING": "text", "READ": "keyword", "LABEL": "name", "TARGET_ALIAS": "name", "POWER": "operator",
    "QUALIFIED_TYPE": "name",
    "DOLLAR_STRING": "text", "QUALIFIED": "name", "BRACKETED": "name", "_SCHEMA": "name", "SIGNED_INT": "number",
    "TILDE": "operator", "_ARROW": "operator", "OPERATOR_SIGNS": "operator", "LOOSE_SIGNS": "punctuation",
    "COMPRESSOR": "keyword",
}  # fmt: skip
_WORDS: Final = {"pattern": "text", "target": "name"}
"""The kinds of the words without quotes that are not keys, by their rules."""
_NUMBER: Final = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?")
_GAP: Final = re.compile(r"--[^\n]*|/\*[\s\S]*?(?:\*/|\Z)|[^\s]")
_ROUGH: Final = re.compile(
    r"""(?P<comment>--[^\n]*|/\*[\s\S]*?(?:\*/|\Z))|(?P<text>'[^']*(?:'|\Z)|"[^"]*(?:"|\Z))|(?P<punctuation>[;,()\[\]{}])"""
    r"""|(?P<word>[^\s;,'"()\[\]{}]+)"""
)


def tokens(text: str, check: Check | None = None) -> list[Token]:
    """Split a text into words and signs, so that an editor can colour them.

    A text with syntax errors is allowed: the kinds of the words after an error are a guess. A server passes
    ``check``, which is called before each statement and may raise an error. Then no text is kept in the cache.
    """
    at = preamble_end(text)
    found = [Token("comment", 0, at)] if at else []
    while at < len(text):
        if check is not None:
            check()
        end = min(extent(text, at).end + 1, len(text))
        made = (_statement_tokens if check is None else _statement_tokens.__wrapped__)(text[at:end])
        found += [Token(kind, start + at, stop + at) for kind, start, stop in made] if at else made
        at = end
    return found


@lru_cache(maxsize=2048)
def _statement_tokens(text: str) -> tuple[Token, ...]:
    """Split one statement into words and signs. The result is cached, because an editor asks after each key stroke."""
    out: list[Token] = []
    at = _start(text)
    _gap(text, 0, at, out)
    if at < len(text):
        seen = misread(text, trace(text, at))
        for token in seen.tokens:
            _gap(text, at, token.start, out)
            _token(text, token, out)
            at = token.end
        if not seen.complete:
            _gap(text, at, seen.at, out)
            at = _after_mistake(text, seen, out)
        _rough(text, at, out)
    return tuple(out)


def words_of(statement: str, *, postgres: bool = False) -> list[Token]:
    """Split a correct statement into words, signs and comments. A JSON value is one word of the kind ``json``."""
    out: list[Token] = []
    at = 0
    for token in trace(statement, 0, None, postgres).tokens:
        _gap(statement, at, token.start, out)
        if _is_json(token):
            out.append(Token("json", token.start, token.end))
        elif token.term in KEYWORDS and _KINDS.get(NAMES[token.term]) == "constant":
            out.append(Token("keyword", token.start, token.end))
        else:
            _token(statement, token, out)
        at = token.end
    return out


def _is_json(token: Seen) -> bool:
    return NAMES[token.term] in ("LBRACE", "LSQB") and token.end - token.start > 1


def _gap(text: str, start: int, end: int, out: list[Token]) -> None:
    """Add the comments and semicolons between two words of a text to ``out``, the list of coloured pieces."""
    for m in _GAP.finditer(text, start, end):
        kind = "comment" if m.end() - m.start() > 1 else "punctuation"
        out.append(Token(kind if m[0] != "\ufeff" else "comment", m.start(), m.end()))


def _token(text: str, token: Seen, out: list[Token]) -> None:
    name = NAMES[token.term]
    if _is_json(token):
        _json(text, token.start, token.end, out)
        return
    kind = _KINDS.get(name) or ("keyword" if token.term in KEYWORDS else "punctuation")
    if kind in ("key", "name", "keyword") or name in ("STRING", "E_STRING", "WPARAM"):
        kind = _by_rule(text, token, kind)
    out.append(Token(kind, token.start, token.end))


def _by_rule(text: str, token: Seen, kind: str) -> str:
    """Return whether a word is a key, a value, a name or a type. This depends on the grammar rule that accepts it."""
    rules = [RULES[~action] for action in dict.fromkeys(ROWS[token.shifted_to].values()) if action < 0]
    # the word after UPDATE can be a key or a namespace; its colour must not depend on the order of the tables
    rules.sort(key=lambda rule: SYMBOLS[rule[0]] == "target")
    for symbol, _, what, _ in rules:
        if what == "bare_value":
            word = text[token.start : token.end]
            return "constant" if word in ("true", "false") else "number" if _NUMBER.fullmatch(word) else "text"
        if kind == "key":
            return _WORDS.get(SYMBOLS[symbol], "key")
        if SYMBOLS[symbol] in ("key", "pair_key", "ttl_key") and kind == "text":
            return "key"
        if SYMBOLS[symbol] == "type_word" and kind in ("name", "keyword"):
            return "type"
        if what in ("column", "name", "table_name"):
            can_call = what == "column" or SYMBOLS[symbol] == "from_name"
            return "function" if can_call and text[token.end : token.end + 1] == "(" else "name"
    return kind


_JSON: Final = re.compile(
    r'(?P<text>"[^"\\]*(?:\\.[^"\\]*)*")|(?P<number>-?[0-9][0-9.eE+-]*)|(?P<constant>true|false|null)|(?P<punctuation>[\[\]{},:])'
)


def _json(text: str, start: int, end: int, out: list[Token]) -> None:
    for m in _JSON.finditer(text, start, end):
        out.append(Token(m.lastgroup or "text", m.start(), m.end()))


def _after_mistake(text: str, seen: Trace, out: list[Token]) -> int:
    """Mark the word at which the syntax error is, by adding it to ``out`` as an error. Return the end of the word.

    If the text ends there, mark nothing, because the user may still be typing.
    """
    if seen.at >= len(text) or text[seen.at] == ";":
        return seen.at
    m = _ROUGH.match(text, seen.at)
    end = m.end() if m else seen.at + 1
    out.append(Token("error", seen.at, end))
    return end


def _rough(text: str, at: int, out: list[Token]) -> None:
    for m in _ROUGH.finditer(text, at):
        out.append(Token((m.lastgroup or "name").replace("word", "name"), m.start(), m.end()))


# ── completion ────────────────────────────────────────────────────────────────────────────────────────────────────


class Expected(NamedTuple):
    """The keywords and kinds of names that the grammar accepts at the cursor, for completion in an editor."""

    keywords: tuple[str, ...]
    """The keywords that the user can write at the cursor, in upper case."""
    notions: tuple[str, ...]
    """The kinds of names and values that the user can write at the cursor: "key", "value", "pattern", "namespace",
    "file", "user", "duration", "number", "text", "type", "name", "column", "function", "expression"."""
    replace_start: int
    """The start of the word that the user is typing. The chosen completion replaces the text from here to the cursor.
    If the cursor is between two words, this is the cursor's own position."""


_GROWS: Final = frozenset({"NAME", "ALIAS", "LABEL", "WORD", "BAREWORD"})
_MEMBERS_OF: Final = re.compile(r"MEMBERS\s+OF\s+\Z", re.IGNORECASE)


def expected(text: str, cursor: int) -> Expected:
    """Return the keywords and kinds of names that the grammar accepts at the position ``cursor``, for completion."""
    before = text[:cursor]
    at = preamble_end(before)
    at, _ = _last(before, at)
    start = _blank(before, at).end()
    seen = trace(before, start)
    if _in_comment(before, seen.tokens[-1].end if seen.tokens else at):
        return Expected((), (), cursor)
    if before[-1:].isspace() and before.rstrip()[-6:].upper() == "REMOVE":
        # this word is a keyword only before a name, which the user has not typed yet
        ahead = trace(before + "x", start)
        if [NAMES[token.term] for token in ahead.tokens[-2:-1]] == ["_REMOVE"]:
            return _expected(ahead.before, cursor)
    if _MEMBERS_OF.search(before, max(0, cursor - 40)):  # the same holds for these words
        ahead = trace(before + "x", start)
        if [NAMES[token.term] for token in ahead.tokens[-3:-2]] == ["_MEMBERS"]:
            return _expected(ahead.before, cursor)
    stack, place = seen.stack, cursor
    last = seen.tokens[-1] if seen.tokens else None
    if seen.complete or seen.at >= cursor:
        if last is not None and last.end == cursor and (NAMES[last.term] in _GROWS or last.term in KEYWORDS):
            stack, place = seen.before, last.start
    elif any(c.isspace() or c in ",;()[]{}" for c in before[seen.at :]) and before[seen.at] not in "'\"":
        return Expected((), (), cursor)
    else:
        # the text ends inside a word: the user has typed the beginning of a keyword, or a quote that is still open
        place = seen.at
        if last is not None and last.end == place and before[place] not in "'\"":
            return Expected((), (), cursor)
    found = _expected(stack, place)
    in_quotes = place < cursor and before[place] in "'\""
    return found._replace(keywords=()) if in_quotes else found


def _expected(stack: list[int], place: int) -> Expected:
    can = possible(stack)
    notions = list(can.notions)
    if "expression" in notions:
        notions[notions.index("expression") :] = ["expression", "column", "function"]
    return Expected(tuple(can.keywords), tuple(notions), place)


def _in_comment(text: str, at: int) -> bool:
    """Return whether the text ends inside a ``--`` comment. ``at`` is the end of its last token."""
    return "--" in text[text.rfind("\n") + 1 :] and "--" in text[at:] and skip(text, at) == len(text)


def _last(text: str, at: int) -> tuple[int, int]:
    """Find the last statement of a text. Return its start, and the start of its unclosed quote or comment (or -1)."""
    while True:
        split = extent(text, at)
        if not split.closed or split.open_at >= 0:  # a `;` behind an open quote is a part of its text
            return at, split.open_at
        at = split.end + 1


def is_complete(text: str) -> bool:
    """Return whether the last statement of ``text`` is complete. If not, the shell waits for more lines after Enter."""
    start = _blank(text, unended_start(text)).end()
    if start >= len(text):
        return True
    seen = trace(text, start)
    if seen.complete:
        return True
    # a mistake is reported at once, but the lines of an open text or comment must never run as statements
    open_at = extent(text, start).open_at
    return seen.at < len(text) and (open_at < 0 or _is_wildcard(text, seen, open_at))


def _is_wildcard(text: str, seen: Trace, open_at: int) -> bool:
    """Return whether an unclosed ``/*`` ends a pattern such as ``config/*``, rather than beginning a comment."""
    if not text.startswith("/*", open_at) or open_at <= seen.at:
        return False
    before = text[seen.at : open_at]
    if not seen.tokens and not close(before.split()[0].upper(), possible(seen.stack).keywords):
        before = before.partition(" ")[2]  # the first word is a command of another tool, such as KEYS
    return re.fullmatch(r"[^\s;,'\"()]+", before) is not None


def open_quote(text: str) -> str:
    """Return the quotation mark that is not closed at the end of ``text``. It is empty if all are closed."""
    open_at = _last(text, 0)[1]
    return text[open_at] if open_at >= 0 and text[open_at] in "'\"" else ""


def is_in_comment(text: str) -> bool:
    """Return whether ``text`` ends inside a ``/*`` comment."""
    open_at = _last(text, 0)[1]
    return open_at >= 0 and text.startswith("/*", open_at)
