"""Help editors and the shell: colour a text, complete words, and mark the word that a server's error is about."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final, NamedTuple

from kvql import ast, errors
from kvql.parser.checks import walk
from kvql.parser.hints import misread
from kvql.parser.loop import Check
from kvql.parser.scripts import _blank, _start, extent, parse
from kvql.parser.tables import KEYWORDS, NAMES, ROWS, RULES, SYMBOLS
from kvql.parser.trace import Seen, Trace, possible, skip, trace
from kvql.span import Span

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
    "TYPED_STRING": "text", "READ": "keyword", "LABEL": "name", "TARGET_ALIAS": "name", "POWER": "operator",
    "DOLLAR_STRING": "text", "QUALIFIED": "name", "BRACKETED": "name", "_SCHEMA": "name", "SIGNED_INT": "number",
    "TILDE": "operator", "_ARROW": "operator", "OPERATOR_SIGNS": "operator",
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
    found: list[Token] = []
    at = 0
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


def _gap(text: str, start: int, end: int, out: list[Token]) -> None:
    """Add the comments and semicolons between two words of a text to ``out``, the list of coloured pieces."""
    for m in _GAP.finditer(text, start, end):
        kind = "comment" if m.end() - m.start() > 1 else "punctuation"
        out.append(Token(kind if m[0] != "\ufeff" else "comment", m.start(), m.end()))


def _token(text: str, token: Seen, out: list[Token]) -> None:
    name = NAMES[token.term]
    if name in ("LBRACE", "LSQB") and token.end - token.start > 1:
        _json(text, token.start, token.end, out)
        return
    kind = _KINDS.get(name) or ("keyword" if token.term in KEYWORDS else "punctuation")
    if kind in ("key", "name", "keyword") or name in ("STRING", "E_STRING", "WPARAM"):
        kind = _by_rule(text, token, kind)
    out.append(Token(kind, token.start, token.end))


def _by_rule(text: str, token: Seen, kind: str) -> str:
    """Return whether a word is a key, a value, a name or a type. This depends on the grammar rule that accepts it."""
    for action in ROWS[token.shifted_to].values():
        if action >= 0:
            continue
        symbol, _, what, _ = RULES[~action]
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


def expected(text: str, cursor: int) -> Expected:
    """Return the keywords and kinds of names that the grammar accepts at the position ``cursor``, for completion."""
    before = text[:cursor]
    at = 1 if before.startswith("\ufeff") else 0
    at, _ = _last(before, at)
    start = _blank(before, at).end()
    seen = trace(before, start)
    if _in_comment(before, seen.tokens[-1].end if seen.tokens else at):
        return Expected((), (), cursor)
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
        if not split.closed:
            return at, split.open_at
        at = split.end + 1


def is_complete(text: str) -> bool:
    """Return whether the last statement of ``text`` is complete. If not, the shell waits for more lines after Enter."""
    at, open_at = _last(text, 0)
    start = _blank(text, at).end()
    if start >= len(text):
        return open_at < 0
    if open_at >= 0:
        return False
    seen = trace(text, start)
    return seen.complete or seen.at < len(text)


def open_quote(text: str) -> str:
    """Return the quotation mark that is not closed at the end of ``text``. It is empty if all are closed."""
    open_at = _last(text, 0)[1]
    return text[open_at] if open_at >= 0 and text[open_at] in "'\"" else ""


# ── a server's errors ─────────────────────────────────────────────────────────────────────────────────────────────

KEY, VALUE, NAMESPACE, PATTERN, TTL = 1, 2, 3, 4, 5
"""The numbers with which an error of the server says what is wrong in a statement: a key, a value, a namespace, a
pattern or a time to live. They are those of ``Part`` in ``kvql.proto``."""


def locate(text: str, item: int, part: int, statement: int = 0, message: str = "") -> Span | None:
    """Return the position of the key, value or name in ``text`` that a server's error is about. None if it is unknown.

    The server does not have the text, so it sends numbers. ``part`` says what is wrong, such as a key or a value.
    ``item`` says which key or value it is, counted from 1. ``statement`` is the index of the statement in ``text``.
    A namespace inside a subquery has no number, and is found by its name in the error's ``message``.
    """
    try:
        parsed = parse(text)
    except errors.Error:
        return None
    return locate_in(parsed[statement], item, part, message) if statement < len(parsed) else None


def locate_in(node: ast.Statement, item: int, part: int, message: str = "") -> Span | None:
    """Return the position of the key, value or name in a parsed statement that a server's error is about."""
    operand: object = None
    match part:
        case 1 | 2:
            operand = _operand(node, max(item, 1) - 1, part)
        case 3 if isinstance(node, ast.Explain | ast.DryRun | ast.CheckAccess):
            return locate_in(node.statement, item, part, message)
        case 3:
            named = _namespaces(node)
            if item > 0:
                operand = named[min(item, len(named)) - 1] if named else None
            else:
                operand = _named_in(message, node)
        case 4:
            operand = getattr(node, "pattern", None) or getattr(node, "key_like", None)
        case 5:
            operand = getattr(node, "ttl", None)
    span = getattr(operand, "span", None)
    return span if isinstance(span, Span) else None


def _namespaces(node: object) -> list[ast.Name | None]:
    """Return the namespaces that a statement names outside its subqueries, in the order of its text.

    A namespace that is left out is None.
    """
    match node:
        case ast.Select(source=source):
            return [None] if source is None else _namespaces(source)
        case ast.Insert(select=inner) | ast.Update(source=inner) | ast.Delete(source=inner):
            return [node.namespace, *([] if inner is None else _namespaces(inner))]
        case ast.Source():
            return [node.namespace, *[join.namespace for join in node.joins]]
        case ast.Joined():
            return [
                name for table in (node.first, *[step.source for step in node.steps]) for name in _namespaces(table)
            ]
        case ast.Derived() | ast.TableFunction() | ast.Values() | ast.Combined():
            return []
    return [getattr(node, "namespace", None)]


def _named_in(message: str, node: ast.Statement) -> ast.Name | None:
    """Return the namespace that an error without a number is about."""
    own = _namespaces(node)
    nested = [n.namespace for n, _ in walk(node) if isinstance(n, ast.Source | ast.Join) and n.namespace not in own]
    if not nested:
        return own[0] if own else None
    words = re.findall(r"namespace (\w+)", message)
    return next((name for name in (*own, *reversed(nested)) if name and name.text in words), None)


def _operand(node: ast.Statement, index: int, part: int) -> object:
    """Return the node of one key or value of a statement. ``index`` counts the keys or the values from 0."""
    if isinstance(node, ast.Explain | ast.DryRun):
        return _operand(node.statement, index, part)
    if isinstance(node, ast.Insert):
        return _inserted(node, index, part)
    pairs = getattr(node, "pairs", None) or (getattr(node, "pair", None),)
    if pairs[0] is not None:
        return getattr(pairs[index], "key" if part == KEY else "value") if index < len(pairs) else None
    keys = getattr(node, "keys", None) or (getattr(node, "key", None), getattr(node, "new_key", None))
    return keys[index] if part == KEY and index < len(keys) else None


def _inserted(node: ast.Insert, index: int, part: int) -> object:
    rows = node.rows
    if node.select is not None:
        # the columns of * are not known here, so that a later column cannot be found
        rows = (tuple([item.expression for item in node.select.items]),)
        if any(isinstance(expression, ast.Star) for expression in rows[0]):
            return None
        if part == KEY:
            index = 0
    if not rows:  # DEFAULT VALUES
        return None
    if part != KEY:  # in an error, the server counts the values of INSERT over all rows, not in each row
        row, place = divmod(index, len(rows[0]))
        return rows[row][place] if row < len(rows) else None
    names = [".".join(column.parts).lower() for column in node.columns] or ["key"]
    return rows[index][names.index("key")] if index < len(rows) and "key" in names else None
