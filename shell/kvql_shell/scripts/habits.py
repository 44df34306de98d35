"""Meet the habits of other tools at the prompt.

An exact translation that only reads is run, as for ``KEYS user:*``. Any other statement that a hint proposes becomes
the grey suggestion, which the user has to accept. Scripts never use this module, so they still get the error.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from kvql import ast, errors, hints, parser
from kvql.errors import Error, Reason
from kvql.node import Node, found
from kvql.parser.scripts import parse_one
from kvql.result import Notice
from kvql_shell.scripts import store_hints

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.parser import Parsed

_PREVIEW: Final = "DRY RUN "
_UNDO_REFUSALS: Final = (Reason.UNDO_CONFLICT, Reason.PARTIAL_CALL, Reason.LAST_COPY, Reason.REVERTED_TWICE)
_READS: Final = (
    ast.Query | ast.ShowHistory | ast.ShowStatus | ast.ShowSettings | ast.ShowSessions | ast.ShowUsers | ast.ShowRoles
)
_QUOTED: Final = r""""(?:[^"\\\n]|\\.)*"|'[^'\n]*'"""
_REDIRECTED: Final = re.compile(rf"""((?:{_QUOTED}|[^'"\n])+?) +(\\\||\\(?:watch|gx|G)\b|\|(?!\|)|>>?(?!=))(.*)""")
"""Matches a line up to its first pipe, redirection or backslash command."""


def is_command(text: str) -> bool:
    """Return whether a line is a whole command of another tool, although KVQL would read a part of it as a comment."""
    line = text.strip()
    if "\n" in line or not ("/*" in line or " --" in line) or not hints.can_translate(line):
        return False
    from kvql.hints.translation import of_command

    return not parser.open_quote(line) and of_command(line, "main") is not None


def split_command(text: str) -> tuple[str, str] | None:
    """Split ``KEYS * \\| sort`` into the translatable command and the rest. Return None for any other text."""
    line = _REDIRECTED.match(text) if "\\" in text else None
    if line is None or not line[2].startswith("\\") or not hints.can_translate(line[1]):
        return None
    if _statement(line[1]) is not None:
        return None
    from kvql.hints.translation import of_command

    return None if of_command(line[1], "main") is None else (line[1], text[line.start(2) :])


class Habits:
    """Translates the entries of one session, and remembers what the prompt should offer next."""

    def __init__(self) -> None:
        self.offer = ""
        """The text of the grey suggestion. It is empty if there is none."""
        self._previous_offer = ""
        self._has_translated = False

    def begin_entry(self) -> None:
        self._previous_offer = self.offer
        self.offer = ""

    def translation(self, client: Client, item: Parsed) -> Parsed | None:
        """Return the query to run instead of a command of another tool, or None unless it is exact and only reads."""
        if item.error is None:
            return None
        statement = self._exact_read(client, item.text)
        return parse_one(statement, item.span) if statement else None

    def refusal(self, item: Parsed) -> Error | None:
        """Return the error for ``PUT cert @cert`` if that file exists. The parser only knows typical file names."""
        if not isinstance(item.statement, ast.Put | ast.Upsert) or len(item.statement.pairs) != 1:
            return None
        span = item.statement.pairs[0].value.span
        word = "" if span is None else item.text[span.start : span.end]
        if not (word.startswith("@") and os.path.isfile(word[1:])):
            return None
        from kvql.parser.misreadings import file_reference

        message, hint = file_reference(word)
        return errors.error(errors.SYNTAX, message, hint=hint, span=span).about(has_final_hint=True)

    def _exact_read(self, client: Client, text: str) -> str | None:
        from kvql.hints.translation import of_command

        if not hints.can_translate(text) or client.transaction_state == "failed":
            return None
        advice = of_command(text, client.namespace, partial(store_hints.type_of, client, sees_own_writes=True))
        self._has_translated |= advice is not None
        if advice is None or isinstance(advice, str) or advice.remark:
            return None
        return advice.statement if _only_reads(_statement(advice.statement)) else None

    def note_error(self, client: Client, error: Error, source: str) -> None:
        """Offer the statement that an error's hint proposes. Improve both by looking at the store."""
        is_statement = error.sqlstate == errors.SYNTAX or error.reason in _UNDO_REFUSALS
        is_statement = is_statement or bool(error.facts.get("has_final_hint"))
        proposed = error.facts.get("suggestion") if is_statement or error.facts.get("is_translated") else None
        is_translated = bool(proposed and error.facts.get("is_translated"))
        if error.sqlstate == errors.SYNTAX and not is_translated and (piped := self._with_pipe(client, source)):
            error.hint = f"to send the result to a program or a file, write {piped}"
            proposed = piped
        else:
            with suppress(Error):  # the user still sees the original error
                if better := store_hints.fitted(client, error, _statement(source), _statement(proposed or "")):
                    error.hint, proposed = better
        self._offer(proposed)

    def _with_pipe(self, client: Client, source: str) -> str | None:
        """Return the prompt's spelling of a line such as ``GET logo | xxd`` or ``KEYS * > keys.txt``."""
        line = _REDIRECTED.fullmatch(source) if hints.can_translate(source) else None
        if line is None or line[2].startswith("\\") or not line[3].strip():
            return None
        is_short = isinstance(_statement(line[1]), ast.ShortQuery) and " --" not in line[1]
        query = line[1] if is_short else self._exact_read(client, line[1])
        program = line[3].strip() if line[2] == "|" else f"cat {line[2]} {line[3].strip()}"
        return query and f"{query} \\| {program}"

    def advice(self, client: Client, source: str) -> list[Notice]:
        """Return the notices for a statement that has run, but does something else in another tool."""
        if source == self._previous_offer.removesuffix(";") and source.startswith(_PREVIEW):
            self._offer(source.removeprefix(_PREVIEW))
        if (number := re.fullmatch(r"(?i)SELECT +([0-9]|1[0-5])", source)) is not None:
            from kvql.hints.redis import database

            name = database(number[1])
            # SQL users type this as a test, so only mention databases if there is a sign of Redis
            if name != client.namespace and (self._has_translated or store_hints.has_namespace(client, name)):
                notice = Notice("SELECT doesn't switch databases", f"to switch, write USE {name}", errors.SLIP)
                return [notice.about(suggestion=f"USE {name}")]
        return []

    def note_notices(self, notices: list[Notice]) -> None:
        for notice in notices:
            if notice.sqlstate == errors.SLIP:
                self._offer(notice.suggestion)

    def _offer(self, text: str | None) -> None:
        if text and text.strip().isprintable():
            self.offer = text.strip()


def _statement(text: str) -> ast.Statement | None:
    with suppress(Error, ValueError):
        (statement,) = parser.parse(text)
        return statement
    return None


def _only_reads(statement: ast.Statement | None) -> bool:
    return isinstance(statement, _READS) and not any(isinstance(node, ast.Write) for node in found(statement, Node))
