"""Read the values of ``--set-json`` and ``--set-file``."""

from __future__ import annotations

import json
import os
import sys
from contextlib import nullcontext, suppress
from typing import Any, Final

from kvql.errors import Error
from kvql.files.text import settings as text_of
from kvql.values import NESTING_MAX, Json
from kvql_shell.arguments import Arguments
from kvql_shell.exits import Misuse
from kvql_shell.scripts.sources import STANDARD_INPUT

FILE_BYTES_MAX: Final = 64 << 20
"""More than any value can have. A file such as ``/dev/zero`` never ends."""


def add_to(parameters: dict[str, Any], options: Arguments) -> None:
    """Add the parameters of both options. Raise ``Misuse`` if one is invalid, or its name is taken."""
    files = _Files(options)
    for option, settings in (("--set-json", options.set_json), ("--set-file", options.set_file)):
        for setting in settings:
            name, equals, word = setting.partition("=")
            if not equals or not name.isidentifier():
                raise Misuse(f"{option} {setting[:60]!r} is not in the form name=value")
            if name in parameters:
                raise Misuse(f"{option} {name}: this parameter is set more than once")
            try:
                if option == "--set-file":
                    parameters[name] = _text_or_bytes(files.read(word))
                else:
                    parameters[name] = json_value(text_of(files.read(word[1:])) if word[:1] == "@" else word)
            except OSError as e:
                raise Misuse(f"{option} {setting}: {e.strerror}") from None
            except ValueError as e:
                raise Misuse(f"{option} {name}: {e}") from None


def utf8_text(content: bytes) -> str:
    """Decode a file. Raise ``ValueError`` with the first line that has another encoding."""
    try:
        return content.decode()
    except UnicodeDecodeError as e:
        line = content.count(b"\n", 0, e.start) + 1
        raise ValueError(f"line {line} is not valid UTF-8; save the file as UTF-8") from None


def json_value(text: str) -> Any:
    """Return the value of any JSON text, with all its digits. Raise ``ValueError`` with the place of a mistake."""
    text = text.removeprefix("\ufeff")
    try:
        if isinstance(json.loads(text, parse_int=str), dict | list):
            return Json.parse(text)
        return Json.parse(f"[{text}]").load()[0]
    except json.JSONDecodeError as e:
        reason = (
            "more than one value"
            if e.msg == "Extra data"
            else e.msg.lower().removesuffix(" at").removesuffix(" starting")
        )
        raise ValueError(f"invalid JSON at line {e.lineno}, column {e.colno}: {reason}") from None
    except RecursionError:
        raise ValueError(f"JSON is nested more than {NESTING_MAX} levels deep") from None
    except Error as e:
        raise ValueError(e.message) from None


def _text_or_bytes(content: bytes) -> str | bytes:
    if b"\0" not in content:
        with suppress(UnicodeDecodeError):
            return content.decode()
    return content


class _Files:
    """Reads files, and standard input if nothing else needs it. A second reader would silently get nothing."""

    def __init__(self, options: Arguments) -> None:
        others = [options.target or "", *options.files, *(text for option, text in options.texts if option == "-f")]
        self._is_input_taken = not (options.files or options.texts) or any(map(_is_input, others))

    def read(self, name: str) -> bytes:
        is_input = _is_input(name)
        if is_input and self._is_input_taken:
            raise ValueError("standard input can be read only once; use a file, or pass the statements with -c")
        self._is_input_taken |= is_input
        with nullcontext(sys.stdin.buffer) if is_input else open(os.path.expanduser(name), "rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
        if len(content) > FILE_BYTES_MAX:
            raise ValueError(f"{name} is too large for a value; to load its rows, use IMPORT")
        return content


def _is_input(name: str) -> bool:
    return name in (STANDARD_INPUT, "/dev/stdin", "/dev/fd/0")
