"""Choose the translator for a text, and check its answer with the parser."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from kvql import ast, errors
from kvql.errors import Error
from kvql.hints import consul, etcdctl, jq, mongosh, redis, short_forms, sql, sql_trees
from kvql.hints.writing import Advice, Untranslatable, bounded
from kvql.parser import parse
from kvql.parser.spelling import Proposal
from kvql.printer import words
from kvql.protocol import phrases
from kvql.result import Notice
from kvql.support.redaction import redact

_Translator = Callable[[str, str], Advice | None]
"""Takes a text, and the namespace in use as a statement spells it."""
Hint = Advice | str
"""A statement to suggest, or a sentence that says why there is none."""


def hint_for(error: Error, text: str, namespace: str) -> Hint | None:
    """Return a better hint than the error has, or None."""
    if _parses(text):
        translators: list[_Translator] = [
            etcdctl.translate,
            consul.translate,
            partial(short_forms.correct, error),
            partial(sql_trees.correct, error),
        ]
        # the parser reads `name` as a namespace
        if error.sqlstate == errors.INVALID and "`" in (error.facts.get("subject") or ""):
            translators.append(sql.translate)
        return _first_hint(translators, text, namespace)
    return (
        of_command(text, namespace)
        or _first_hint([sql.translate, short_forms.translate], text, namespace)
        or _with_namespace(error, text, namespace)
    )


def _with_namespace(error: Error, text: str, namespace: str) -> str | None:
    hint = phrases.with_namespace(error.hint, text, namespace)
    statement = phrases.with_namespace(error.facts.get("suggestion"), text, namespace)
    return Proposal.of(hint, statement) if hint and statement else hint


def of_command(text: str, namespace: str, type_of: redis.TypeOf | None = None) -> Hint | None:
    """Translate a command of another tool. Unlike a corrected statement, advice without a remark is exact.

    ``type_of`` looks up a key, so that a command such as LRANGE gets the one statement that fits it.
    """
    translators: list[_Translator] = [
        mongosh.translate,
        etcdctl.translate,
        consul.translate,
        jq.translate,
        partial(redis.translate, type_of=type_of),
        short_forms.translate_command,
    ]
    return _first_hint(translators, text, namespace)


def advised(text: str, namespace: str, notices: Sequence[Notice]) -> list[Notice]:
    """Return the notices of a statement that has run, but means something else in another system."""
    return [
        one._replace(hint=str(_first_hint([sql.translate], text, namespace) or "") or one.hint)
        if one.subject and sql.MISREAD.search(one.subject)
        else one
        for one in notices
    ]


def _first_hint(translators: Sequence[_Translator], text: str, namespace: str) -> Hint | None:
    if redact(text) != text:  # hints are logged, so they repeat no password
        return None
    text = text.rstrip().removesuffix(";").rstrip()
    for translate in translators:
        try:
            advice = translate(text, words.namespace(ast.Name(namespace or "main")))
            if advice is not None and _parses(bounded(advice.statement)):
                return advice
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
