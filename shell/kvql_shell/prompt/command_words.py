"""Complete the commands of the shell, such as ``\\d``, and the names behind them."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from typing import Final

from prompt_toolkit.completion import Completion

from kvql.language.manual import COMMANDS, LISTS, names
from kvql_shell.commands import paths
from kvql_shell.render import Format, terminal_text

BEGINS: Final = re.compile(r"\s*(?:\\|(?:help|\?)\s)", re.IGNORECASE)
"""The beginning of an entry that is a command of the shell."""
_HELP: Final = frozenset({"help", "?", "\\help", "\\h", "\\?"})


def completions(typed: str, namespaces: Iterable[str]) -> Iterator[Completion]:
    """Yield what can follow ``typed``, the beginning of a command."""
    command, blank, rest = typed.lstrip().partition(" ")
    if not blank:
        words = ((name.split()[0].rstrip(","), what) for name, what in COMMANDS if name.startswith("\\"))
        yield from _words(words, command)
        return
    name, rest = command.lower(), rest.lstrip()
    _, to_file, file = rest.partition(">")
    if name in ("\\i", "\\o", "\\save") or (name == "\\last" and to_file):
        if name == "\\i":
            yield from _words(((query, "query") for query in paths.queries()), rest)
        path = file.lstrip() if name == "\\last" else rest
        yield from files(path, -len(path))
    elif name in ("\\format", "\\last"):
        yield from _words(((form, "format") for form in Format), rest)
    elif name in ("\\d", "\\di", "\\diff", "\\schema"):
        yield from _words(((namespace, "namespace") for namespace in namespaces), rest)
    elif name in _HELP:
        yield from _words(((topic.lower(), "topic") for topic in (*LISTS, *names())), rest)


def files(typed: str, start: int, *, closed: bool = False) -> Iterator[Completion]:
    """Yield the files whose paths begin with ``typed``. If this begins with a quote, end the path with one.

    The path replaces the text from ``start``, which is relative to the cursor. ``closed`` says that the second quote
    stands behind the cursor already.
    """
    quoted = typed.startswith("'")
    for path in paths.matching(typed[1:].replace("''", "'") if quoted else typed):
        is_folder = path.endswith("/")
        end = "" if closed or is_folder else "'"
        shown = terminal_text.safe(os.path.basename(path.rstrip("/"))) + ("/" if is_folder else "")
        text = "'" + path.replace("'", "''") + end if quoted else path
        yield Completion(text, start, display=shown, display_meta="folder" if is_folder else "file")


def _words(words: Iterable[tuple[str, str]], typed: str) -> Iterator[Completion]:
    for word, what in words:
        if word.lower().startswith(typed.lower()):
            yield Completion(word, -len(typed), display=terminal_text.safe(word), display_meta=what)
