"""Split the input at the prompt into statements and shell commands. A pasted text can have several of each."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from functools import lru_cache
from itertools import pairwise
from typing import Final, NamedTuple

from kvql import parser
from kvql_shell.commands import programs
from kvql_shell.scripts.habits import split_command
from kvql_shell.scripts.questions import is_ended

WATCH: Final = "\\watch"
VERTICAL: Final = frozenset({"\\gx", "\\G"})
"""The commands of psql and MySQL that show a single result with a block for each row."""
UNDO: Final = ("undo", "\\undo")
_BLANK: Final = re.compile(r"\s*")
_COMMAND: Final = re.compile(
    r"\\|(?:help|exit|quit|\?|\.(?:exit|quit|tables|schema|indexes))(?=;*(?:\s|\Z))|undo(?![^\s;])", re.IGNORECASE
)
"""The beginning of a command. No statement begins like this."""
_UNDO: Final = re.compile(r"\\?undo(?![^\s;])(?:'[^'\n]*'|[^;\n])*;*", re.IGNORECASE)
"""Unlike the other commands, ``undo`` also ends at a ``;``."""


class Part(NamedTuple):
    """Statements, a command, or statements with the command behind them. ``start`` is the position in the entry."""

    start: int
    statements: str
    command: str


def first_word(command: str) -> str:
    return programs.PIPE if command.startswith(programs.PIPE) else "".join(command.split(None, 1)[:1]).rstrip(";")


def parts(entry: str) -> Iterator[Part]:
    """Yield the parts of an entry in their order. A command ends with its line."""
    at = _after_blanks(entry, 0)
    while at < len(entry):
        statements, rest = ("", entry[at:]) if _COMMAND.match(entry, at) else _split(entry[at:])
        command = _first_command(rest)
        if statements and command and _stands_alone(statements, command):
            yield Part(at, statements, "")
            at, statements = len(entry) - len(rest), ""
        yield Part(at, statements.rstrip(), command.rstrip())
        at = _after_blanks(entry, len(entry) - len(rest) + len(command))


@lru_cache(maxsize=1)
def last_statements(entry: str) -> str:
    """Return the statements at the end of an entry. They are empty if it ends with a command."""
    last = [Part(0, "", ""), *parts(entry)][-1]
    return entry[last.start :] if last.statements and not last.command else ""


def _split(text: str) -> tuple[str, str]:
    """Do the same as ``programs.split``, but also for other tools' commands, and stop at an ``undo`` after a ``;``."""
    statements, rest = split_command(text) or programs.split(text)
    if "undo" in statements.lower():
        code = [token for token in parser.tokens(statements) if token.kind != "comment"]
        for before, token in pairwise(code):
            if before.kind == "punctuation" and text[before.start] == ";" and _UNDO.match(text, token.start):
                return text[: token.start].rstrip(), text[token.start :]
    return statements, rest


def _after_blanks(text: str, at: int) -> int:
    found = _BLANK.match(text, at)
    assert found is not None
    return found.end()


def _stands_alone(statements: str, command: str) -> bool:
    """Return whether a command is independent of the statements before it. These must have ended with ``;``, so that
    a command in the middle of a DELETE cannot separate it from its WHERE."""
    return first_word(command) not in (programs.PIPE, WATCH, *VERTICAL) and is_ended(statements)


def _first_command(text: str) -> str:
    if undo := _UNDO.match(text):
        return undo[0]
    command, *lines = text.split("\n")
    for line in lines if command.startswith(programs.PIPE) else ():
        if _is_whole_program(command):
            break
        command += "\n" + line
    return command


def _is_whole_program(command: str) -> bool:
    """Return whether the system's shell would not wait for another line."""
    try:
        shlex.split(command)
    except ValueError:  # an open quote, or a backslash at the end
        return False
    return not command.rstrip().endswith(("|", "&&"))
