"""Guesses what the user meant by the name of a store that does not exist.

It may be a subcommand, a statement, a server, or a misspelt file or folder.
"""

from __future__ import annotations

import os
import shlex
from typing import Final

from kvql.errors import Error
from kvql.files.formats import is_named_like_data, of_settings
from kvql.language.names import nearest
from kvql.support.redaction import redact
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
    from kvql.language.manual import first_words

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


def is_data_name(text: str) -> bool:
    """Return whether ``text`` is probably meant as a data file, or as a pattern such as ``data/*`` for several."""
    name = os.path.basename(text.rstrip(os.sep))
    return "*" in name or "?" in name or is_named_like_data(name) or of_settings(text) is not None


def similar(path: str) -> str:
    """Return the end of a message that suggests a file or folder beside ``path``, or an empty text."""
    folder, name = os.path.split(path.rstrip(os.sep))
    try:
        names = os.listdir(os.path.expanduser(folder) or os.curdir)
    except OSError:
        return ""
    near = None if name in names else nearest(name, names)
    return f"; did you mean {os.path.join(folder, near)}?" if near else ""


def refusal(text: str) -> str:
    """Return the error message for a store that does not exist. It says what to type instead."""
    if is_statement(text):
        return f"{redact(text)} is a statement, not a target; to run it, use: kvql -c {shlex.quote(redact(text))}"
    if "?ns=" in text and "@" not in text:
        return f"there is no such file; to choose a namespace in a folder, use {shlex.quote(f'kvql+file:{text}')}"
    if ("@" not in text or os.sep in text) and of_settings(text):
        return (
            f"there is no file or store named {text}{similar(text)}\n"
            "to write a settings file, use EXPORT; to create a store with this name, add --create"
        )
    if ("@" not in text or os.sep in text) and is_data_name(text):
        return f"file {text} does not exist{similar(text)}\nto create a store with this name, add --create"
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
    if not meant and (advice := _command_advice(text)):
        asked = f"; if you meant a command, {advice}"
    return f"folder {text} does not exist{asked}\nto create a store with this name, use ./{text}"


def _command_advice(name: str) -> str | None:
    """Return what to use instead of another tool's command without arguments, as in ``kvql ls``."""
    from kvql_shell import foreign_commands
    from kvql_shell.command_line import CommandLine

    return foreign_commands.advice(name, CommandLine(os.environ.get("KVQL_URL")))


def not_a_store(file: str, script: str | None) -> str:
    """Return the error message for a file in the place of a store. ``script`` is the file that ``kvql run`` got."""
    if not is_named_like_data(file):
        return f"{file} is a file; to run its statements: kvql run {file} TARGET"
    if script is not None:
        return f"{file} is a data file; to run the statements on its rows: kvql {file} -f {script}"
    return f"{file} is a data file, not a store; use IMPORT to load it into a store, or EXPORT to write to it"
