"""Refuse statements that are grammatical, but evidently don't say what their author meant.

``DELETE FROM main --dry-run`` is an example: ``--`` begins a comment, so the statement would delete every pair. These
mistakes are only visible in the text, because a syntax tree has no comments, quotes or optional keywords. Checking them
in the parser covers every way of running a statement.

Each error offers a spelling for both possible meanings. ``checks.misreadings`` loads this module only for the rare
statements that may need it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import pairwise
from typing import Any, Final

from kvql import ast, errors
from kvql.errors import Error
from kvql.language.names import OTHER_JOINS, short
from kvql.node import Node, found
from kvql.parser.checks import WITH_PATTERN
from kvql.parser.tables import NAMES
from kvql.parser.trace import Seen, skip, trace
from kvql.span import Span
from kvql.support.redaction import mask
from kvql.values import quote
from kvql.values.texts import is_calculation, is_file_reference, is_glob, sum_in

_COMMENT: Final = re.compile(r"--[^\n]*|/\*[\s\S]*?\*/")
_DRY_RUN: Final = re.compile(r"(?i)--dry[-_]?run(?![\w-])")
_TTL: Final = re.compile(r"--ttl[= ] *([0-9]+)(ms|[smhd])?\s*")
_FLAGS: Final = (
    "prefix|from-key|keys-only|print-value-only|count-only|prev-kv|recursive|recurse|hex|ignore-lease|ignore-value"
)
_VALUED: Final = "rev|limit|order|sort-by|write-out|ttl|lease|min-mod-rev|max-mod-rev"
_OPERAND: Final = r"(?:[= ] *[^\s;-][^\s;]*)?"
_OPTIONS: Final = re.compile(rf"(--(?:{_FLAGS}|{_VALUED})){_OPERAND}(?: +-[\w-]+{_OPERAND})*\s*(?:[;|>\\].*)?")
"""Matches a comment that consists of options of etcdctl or Consul, unlike ``--limit the result to one row``."""
_TAKE_OPTIONS: Final = ast.Get | ast.Put | ast.Upsert | ast.DeleteKeys | ast.Watch
_HARMLESS: Final = ast.DryRun | ast.Explain | ast.CheckAccess | ast.Describe | ast.Watch | ast.ShowHistory
_SELECT_VALUE: Final = re.compile(r"(SELECT\s+(?:DISTINCT\s+)?)VALUE\s+(?!v\b)([a-z]\w*)(?=\s+(?:FROM|WHERE)\b|$)")
"""Matches PartiQL's keyword. Only its capitals distinguish it from the column ``value`` with an alias."""
_SHOWN_MAX: Final = 1000
"""The length of the longest statement that a hint repeats."""
_AS_COMMENT: Final = "if you meant a comment, put a space after --"


class Written:
    """A statement together with its text, which is ``text[start:end]``.

    The positions in the syntax tree count from ``base``, and so do those of the errors.
    """

    def __init__(self, statement: Any, text: str, start: int, end: int, base: int) -> None:
        self.statement = statement
        self.text = text
        self.start = start
        self.end = end
        self.base = base

    @cached_property
    def tokens(self) -> Sequence[Seen]:
        return trace(self.text, self.start).tokens

    def spelling(self, start: int, end: int, new: str) -> str | None:
        """Return the statement with a part replaced, or None if it is unsuitable for a hint."""
        statement = self.text[self.start : start] + new + self.text[end : self.end]
        is_suitable = len(statement) <= _SHOWN_MAX and statement.isprintable() and mask(statement) == statement
        return statement if is_suitable else None

    def error(self, message: str, hint: str, start: int, end: int, suggestion: str | None = None) -> Error:
        """Return error 42601 for a part of the text. Its hint is final, so no translator replaces it."""
        span = Span(start - self.base, end - self.base)
        error = errors.error(errors.SYNTAX, message, hint=hint, span=span)
        return error.about(has_final_hint=True, suggestion=suggestion)


# ── options that are read as comments ─────────────────────────────────────────────────────────────────────────────


def check_comments(written: Written, after: str) -> None:
    """Raise an error if a comment is an option of a command-line tool. ``after`` is the comment after the ``;``."""
    for start, comment in _comments(written):
        _check_comment(written, comment, start, start + len(comment.split()[0]))
    if after:
        _check_comment(written, after, written.start, written.end)


def _comments(written: Written) -> Iterator[tuple[int, str]]:
    """Yield the position and the text of each comment between the statement's first token and its ``;``."""
    for token in written.tokens:
        for comment in _COMMENT.finditer(written.text, token.end, skip(written.text, token.end)):
            yield comment.start(), comment[0]


def _check_comment(written: Written, comment: str, start: int, end: int) -> None:
    statement = written.statement
    options = _OPTIONS.fullmatch(comment) if isinstance(statement, _TAKE_OPTIONS) else None
    ttl = _TTL.fullmatch(comment) if isinstance(statement, ast.Write) else None
    if (dry_run := _DRY_RUN.match(comment)) and not _changes_nothing(statement):
        option = dry_run[0]
        remedy, suggestion = _dry_run_remedy(written)
        is_final = not (isinstance(statement, _TAKE_OPTIONS) and " --" in comment)
    elif ttl:
        option = "--ttl"
        remedy, suggestion = _ttl_remedy(written, ttl[1] + (ttl[2] or "s"))
        is_final = True
    elif options:
        option = options[1]
        remedy, suggestion = "KVQL statements have clauses instead of options", None
        is_final = False
    else:
        return
    message = f"-- begins a comment, so {option} would have no effect"
    error = written.error(message, f"{_AS_COMMENT}; {remedy}", start, end, suggestion)
    raise error.about(has_final_hint=is_final)


def _changes_nothing(statement: Any) -> bool:
    if isinstance(statement, ast.Query):
        return not any(isinstance(node, ast.Write) for node in found(statement, Node))
    return isinstance(statement, _HARMLESS)


def _dry_run_remedy(written: Written) -> tuple[str, str | None]:
    preview = written.spelling(written.start, written.start, "DRY RUN ")
    if preview is None:
        return "to preview a write, put DRY RUN before it", None
    if not trace(preview, 0).complete:
        return "DRY RUN does not support this statement", None
    return f"to preview the change, write {preview}", preview


def _ttl_remedy(written: Written, duration: str) -> tuple[str, str | None]:
    statement = written.statement
    if isinstance(statement, ast.Put | ast.Upsert | ast.Insert):
        expiring = written.spelling(written.end, written.end, f" TTL {duration}")
        if expiring is not None and trace(expiring, 0).complete:
            verb, space, rest = expiring.partition(" ")
            expiring = verb.upper() + space + rest if verb.isalpha() else expiring
            return f"to set a time to live, write {expiring}", expiring
        return f"to set a time to live, use the clause TTL {duration}", None
    return f"to set a time to live, use EXPIRE or SET key.ttl = {duration}", None


# ── unquoted words ────────────────────────────────────────────────────────────────────────────────────────────────


def check_values(written: Written) -> None:
    """Raise an error if the unquoted value of a pair looks like a calculation or like a reference to a file."""
    statement = _innermost(written.statement)
    for pair in [statement.pair] if isinstance(statement, ast.UpdateKey) else statement.pairs:
        if (place := _unquoted(written, pair.value)) is None:
            continue
        word = written.text[place.start : place.end]
        if is_file_reference(word):
            raise written.error(*file_reference(word), *place)
        if is_calculation(word) and not isinstance(statement, ast.Put):
            raise _calculation(written, word, place)


def file_reference(word: str) -> tuple[str, str]:
    """Return the message and the hint for a value such as ``@cert.pem``."""
    message = f"{short(word)} would be stored as a string, because @ does not read a file"
    command = "to store the file, run this outside the shell: kvql TARGET upsert KEY < FILE"
    return message, f"to store the string, write it as {quote(short(word))}; {command}"


def _calculation(written: Written, word: str, place: Span) -> Error:
    parts = sum_in(word)
    assert parts is not None
    is_update = isinstance(_innermost(written.statement), ast.UpdateKey)
    expression = f"({'value' if is_update else 'coalesce(value, 0)'} {parts[1]} {parts[2]})"
    # The server also refuses to UPDATE a number to 'value+1', unless the string has a cast.
    string = f"({quote(word)}::text)" if is_update else quote(word)
    calculation = written.spelling(*place, expression)
    hint = f"to store the string, use {string}; to calculate, write {calculation or expression}"
    return written.error(f"{short(word)} would be stored as a string, and not calculated", hint, *place, calculation)


def check_pattern(written: Written) -> None:
    """Raise an error if an unquoted pattern uses ``*`` as its wildcard, as in ``SHOW KEYS LIKE user:*``."""
    statement = _innermost(written.statement)
    place = _unquoted(written, statement.pattern) if isinstance(statement, WITH_PATTERN) else None
    if place is None or not is_glob(word := written.text[place.start : place.end]):
        return
    wild = word.replace("*", "%")
    escaped = quote(word.replace("*", "\\*"))
    meant = written.spelling(*place, wild)
    hint = f"to match a literal *, use LIKE {escaped}; to match any characters, write {meant or f'LIKE {wild}'}"
    raise written.error("* is not a wildcard in LIKE", hint, *place, meant)


def _innermost(statement: Any) -> Any:
    while isinstance(statement, ast.Explain | ast.DryRun | ast.CheckAccess):
        statement = statement.statement
    return statement


def _unquoted(written: Written, node: Node | None) -> Span | None:
    """Return the position of a string in the text, or None unless the string is written without quotes."""
    if not isinstance(node, ast.Literal) or node.span is None:
        return None
    place = Span(node.span.start + written.base, node.span.end + written.base)
    return place if written.text[place.start : place.end] == node.value else None


# ── keywords that are read as aliases ─────────────────────────────────────────────────────────────────────────────


def check_aliases(written: Written) -> None:
    """Raise an error if an alias without AS is a keyword of another database, or a clause that isn't allowed there."""
    _check_select_value(written)
    words = [written.text[token.start : token.end].upper() for token in written.tokens]
    qualifiers = {word for word, following in pairwise(words) if following == "."}
    for token, word, following in zip(written.tokens, words, [*words[1:], ""], strict=True):
        if NAMES[token.term] != "ALIAS" or word in qualifiers:
            continue
        as_alias = f"if you meant an alias, use AS {word.lower()}"
        if word in OTHER_JOINS and following in ("JOIN", "LEFT"):
            raise written.error(f"{word} JOIN is not supported", f"{OTHER_JOINS[word]}; {as_alias}", *token[1:3])
        if word == "BATCHES" and following in ("", "COMMENT") and _ends_with_sources(written.statement):
            hint = f"to make the change in one commit, remove BATCHES; {as_alias}"
            raise written.error("BATCHES is not supported with FROM or USING", hint, *token[1:3])


def _ends_with_sources(statement: Any) -> bool:
    write = _innermost(statement)
    return isinstance(write, ast.Update | ast.Delete) and write.source is not None and write.where is None


def _check_select_value(written: Written) -> None:
    head = _SELECT_VALUE.match(written.text, written.start, written.end)
    if head is None or not any(
        item.alias and item.alias.text == head[2] for item in found(written.statement, ast.Item)
    ):
        return
    start = head.end(1)
    name = short(head[2])
    field = written.spelling(start, head.start(2), "")
    hint = f"for the whole value, use VALUE AS {name}; for the field, write {field or f'SELECT {name}'}"
    message = f"VALUE would select the whole value, and {name} would only be its alias"
    raise written.error(message, hint, start, head.end(2), field)
