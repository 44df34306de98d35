"""Describe a text for an editor: its colours, its statements, its syntax errors, and what may stand at the cursor."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Annotated, Any, Final

import msgspec
from starlette.responses import Response

from kvql import ast
from kvql._gen.topics import TOPICS
from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.hints import improve
from kvql.language import manual
from kvql.parser import expected, parse_script, tokens
from kvql.protocol.commands import COMMANDS, Command
from kvql_server.executor import Work
from kvql_server.frontends.http.answers import described, reply

LENGTH_MAX: Final = 200_000
_ERRORS_MAX: Final = 20
"""The number of syntax errors after which no further statements are listed."""
_FUNCTIONS: Final = [
    {"name": names[0], "signature": heading, "text": text}
    for kind, names, heading, text, _ in TOPICS
    if kind in ("function", "aggregate")
]
_HELP: Final = re.compile(r"(?:help|\\h|\\\?)(?:\s+([^\n;]{1,100}))?;?", re.IGNORECASE)
_COMMAND_OF: Final = {name: command for command in COMMANDS.values() for name in command.statements}


class Text(msgspec.Struct, forbid_unknown_fields=True):
    """The body of ``/v1/assist``."""

    text: Annotated[str, msgspec.Meta(max_length=LENGTH_MAX)]
    cursor: Annotated[int, msgspec.Meta(ge=0)] | None = None
    namespace: Annotated[str, msgspec.Meta(max_length=1000)] | None = None


def answer(asked: Text, work: Work) -> Response:
    """Return the answer. Call this in a thread, because a long text takes a second."""
    return reply(_about(asked, work))


def _about(asked: Text, work: Work) -> dict[str, Any]:
    if asked.cursor is not None:
        found = expected(asked.text, min(asked.cursor, len(asked.text)))
        functions = _FUNCTIONS if "function" in found.notions else []
        return {
            "keywords": found.keywords,
            "kinds": found.notions,
            "functions": functions,
            "start": found.replace_start,
        }
    if len(asked.text) < 200 and (wanted := _HELP.fullmatch(asked.text.strip())):
        return {"tokens": [], "statements": [], "help": _help((wanted[1] or "").strip())}
    statements, mistakes = [], 0
    try:
        for parsed in parse_script(asked.text):
            if work.cancelled or mistakes == _ERRORS_MAX:
                break
            mistakes += parsed.error is not None
            if parsed.error is None:
                statements.append({"span": parsed.span, **_effect(parsed.statement), **_rows(parsed.statement)})
            else:
                if asked.namespace is not None and mistakes == 1:
                    improve(parsed.error, parsed.text, asked.namespace)
                parsed.error.span = (parsed.error.span and parsed.error.span.shift(parsed.span.start)) or parsed.span
                statements.append({"span": parsed.span, "error": described(parsed.error)})
    except Error as e:
        statements.append({"span": (0, len(asked.text)), "error": described(e)})
    work.check()
    return {"tokens": tokens(asked.text, work.check), "statements": statements}


def _help(topic: str) -> str:
    try:
        text = manual.answer(topic)
    except LookupError as e:
        return str(e)
    return text + "\n\nBackslash commands work only in the shell." * bool(re.search(r"(^|\s)\\[a-z]", text))


def _rows(statement: Any) -> dict[str, Any]:
    """Return whether a statement can be a subquery, and the namespace whose current keys its column ``key`` has."""
    if not isinstance(statement, ast.Select):
        return {}
    source = statement.source or ast.Source(ast.Name(""))
    if (
        not isinstance(source, ast.Source)
        or source != ast.Source(source.namespace, alias=source.alias)
        or statement.with_
    ):
        return {"query": True}
    has_key = any(
        item.alias is None and item.expression in (ast.Star(), ast.Column(("key",))) for item in statement.items
    )
    is_hidden = any(item.alias is not None and item.alias.text == "key" for item in statement.items)
    return {"query": True, "pairs_of": source.namespace.text} if has_key and not is_hidden else {"query": True}


def _command_of(statement: Any) -> Command | None:
    if isinstance(statement, ast.Select):  # it may have a write in WITH, or change a sequence
        with suppress(Error):
            return COMMANDS[compile_statement(statement).WhichOneof("command") or "select"]
    return _COMMAND_OF.get(type(statement).__name__)


def _effect(statement: Any) -> dict[str, Any]:
    """Return the kind of a statement, whether it changes anything, and whether DRY RUN accepts it."""
    is_analyzed = isinstance(statement, ast.Explain) and statement.analyze
    command = _command_of(statement.statement if is_analyzed else statement)
    writes = command is not None and command.writes
    has_dry_run = command is not None and writes and bool(command.explain)
    if isinstance(statement, ast.Select):
        queries = () if statement.with_ is None else statement.with_.queries
        has_dry_run = any(not isinstance(one.select, ast.Select) for one in queries)
    elif isinstance(statement, ast.Alter):  # a preview helps only if values can get lost
        has_dry_run = any(one.action in ("SET_TYPE", "DROP_COLUMN") for one in statement.actions)
    has_dry_run &= not isinstance(statement, ast.Explain)
    return {"kind": type(statement).__name__, "writes": writes, "dry_run": has_dry_run}
