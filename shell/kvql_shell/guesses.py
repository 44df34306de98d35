"""Guesses what the user meant by the name of a store that does not exist.

It may be a subcommand, a statement, a server, or a misspelt file or folder.
"""

from __future__ import annotations

import os
import shlex
from typing import Final

from kvql.errors import Error
from kvql.files.formats import KVQL, by_ending
from kvql.names import nearest
from kvql.redaction import redact
from kvql.transport.target import SERVER_HINT
from kvql_shell.arguments import SUBCOMMANDS

_COMMANDS: Final = {
    "help": "kvql --help",
    "version": "kvql --version",
    **{name: f"kvql {name}" for name in SUBCOMMANDS},
    **{name: f"kvql-server {name}" for name in ("start", "certs", "users", "verify", "backup", "status")},
}


def is_statement(text: str) -> bool:
    """Return whether ``text`` is a statement instead of the name of a store.

    This happens if the user forgets the option ``-c``, as in ``kvql 'GET a'``.
    """
    from kvql_shell.manual import first_words

    words = text.split()
    if not words or words[0].rstrip(";").upper() not in first_words():
        return False
    if len(words) > 1:
        return True
    from kvql.parser import parse

    try:
        return bool(parse(text))
    except Error:
        return False


def refusal(text: str) -> str:
    """Return the error message for a store that does not exist. It says what to type instead."""
    if is_statement(text):
        return f"{redact(text)} is a statement, not a target; write: kvql -c {shlex.quote(redact(text))}"
    if "@" not in text and by_ending(text) not in (None, KVQL):
        near = nearest(text, [entry.name for entry in os.scandir() if entry.is_file()])
        asked = f"; did you mean {near}?" if near else ""
        return f"there is no file {text}{asked}\nto make a new store in a folder of this name, write ./{text}"
    if "@" in text:  # do not print the text, because it may contain a password
        return f"there is no such folder; {SERVER_HINT}"
    if text == "localhost" or ("." in text and not text.endswith(".kvql")):
        meant: str | None = f"kvql://{text}"
    else:
        folders = {entry.name: f"the folder {entry.name}" for entry in os.scandir() if entry.is_dir()}
        known = _COMMANDS | folders
        name = nearest(text, list(known))
        meant = known[name] if name is not None else None
    asked = f"; did you mean {meant}?" if meant else ""
    return f"there is no folder {text}{asked}\nto make a new store in a folder of this name, write ./{text}"
