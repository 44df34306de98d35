"""Choose the translator for a text, and check its answer with the parser."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from kvql import ast, errors
from kvql.errors import SLIP, Error
from kvql.hints import etcdctl, jq, mongosh, redis, short_forms, sql, sql_trees
from kvql.hints.writing import Advice, Untranslatable, bounded
from kvql.parser import parse
from kvql.printer import words
from kvql.protocol import phrases
from kvql.result import Notice
from kvql.support.redaction import redact

_Translator = Callable[[str, str], Advice | None]
"""Takes a text, and the namespace in use as a statement spells it."""
_OF_SYNTAX: Final[tuple[_Translator, ...]] = (
    mongosh.translate,
    etcdctl.translate,
    jq.translate,
    redis.translate,
    sql.translate,
    short_forms.translate,
)
_SELECT_VALUE: Final = re.compile(r"\s*SELECT (?:DISTINCT )?VALUE ([a-z]\w+)\s+(?:FROM|WHERE)\b")
"""Matches PartiQL's keyword. Only its capitals distinguish it from the column ``value`` with an alias."""


def hint_for(error: Error, text: str, namespace: str) -> str | None:
    """Return a better hint than the error has, or None."""
    if _parses(text):
        translators: list[_Translator] = [
            etcdctl.translate,
            partial(short_forms.correct, error),
            partial(sql_trees.correct, error),
        ]
        # the parser reads `name` as a namespace
        if error.sqlstate == errors.INVALID and "`" in (error.facts.get("subject") or ""):
            translators.append(sql.translate)
        return _first_hint(translators, text, namespace)
    if hint := _first_hint(_OF_SYNTAX, text, namespace):
        return hint
    return phrases.with_namespace(error.hint, text, namespace)


def advised(text: str, namespace: str, notices: Sequence[Notice]) -> list[Notice]:
    """Return the notices of a statement that has run, but means something else in another system."""
    if option := etcdctl.ignored_option(text):
        hint = _first_hint([etcdctl.translate], text, namespace)
        return [*notices, Notice(f"{option} had no effect, because -- begins a comment", hint, SLIP)]
    if found := _SELECT_VALUE.match(text):
        message = f"VALUE selects the whole value, and {found[1]} is only its alias; add AS if that is what you meant"
        return [*notices, Notice(message, _first_hint([sql.translate], text, namespace), SLIP)]
    return [
        one._replace(hint=_first_hint([sql.translate], text, namespace) or one.hint)
        if one.subject and sql.MISREAD.search(one.subject)
        else one
        for one in notices
    ]


def _first_hint(translators: Sequence[_Translator], text: str, namespace: str) -> str | None:
    if redact(text) != text:  # hints are logged, so they repeat no password
        return None
    text = text.rstrip().removesuffix(";").rstrip()
    for translate in translators:
        try:
            advice = translate(text, words.namespace(ast.Name(namespace or "main")))
            if advice is not None and _parses(bounded(advice.statement)):
                return str(advice)
        except Untranslatable as e:
            if e.hint:
                return e.hint
        except (Error, ValueError, RecursionError):  # a part of the text is invalid in KVQL, too
            continue
    return None


def _parses(text: str) -> bool:
    try:
        return len(parse(text)) == 1
    except Error:
        return False
