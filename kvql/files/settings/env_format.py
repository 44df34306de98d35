"""Read and write ``.env`` files, in the dialect of python-dotenv. Nothing is expanded."""

from __future__ import annotations

import io
import re
from collections.abc import Iterator
from typing import Any, Final

from dotenv.parser import parse_stream

from kvql import errors
from kvql.files.settings import Setting
from kvql.files.settings.remarks import Remarks, doubt
from kvql.files.settings.scalars import as_text, cannot_hold
from kvql.language.names import short
from kvql.result import Notice
from kvql.values import as_json

_EXPANDED: Final = Notice(
    "python-dotenv expands ${…} even in quotes, which would change these settings",
    "load the file with interpolate=False",
)
_NOT_FOR_SHELLS: Final = doubt(
    "a shell would expand or execute part of these settings", "do not load this file with the shell's source command"
)
_NOT_IN_KEYS: Final = re.compile(r"[=#\s']")
_NEEDS_ESCAPES: Final = re.compile(r"['\r]|\\(?:\\|\Z)")
"""Matches what shells and python-dotenv would read differently between single quotes."""
_ESCAPES: Final = str.maketrans({"\\": "\\\\", '"': '\\"', "\r": "\\r"})


def read(text: str, remarks: Remarks) -> Iterator[Setting]:
    for binding in parse_stream(io.StringIO(text)):
        remarks.check()
        written = binding.original.string  # it begins with the empty lines above
        line = binding.original.line + written.removesuffix(written.lstrip()).count("\n")
        if binding.key is not None and binding.value is not None:
            yield Setting(line, binding.key, as_json(binding.value))
        elif binding.error or binding.key is not None:
            message = f"line {line}: not a valid setting"  # any part of the line may be a secret
            raise errors.error(errors.SYNTAX, message, hint="use NAME=value, and make sure that all quotes are closed")


def write(members: dict[str, Any], remarks: Remarks) -> str:
    return "".join([_line(key, as_text("env", key, value), remarks) for key, value in members.items()])


def _line(key: str, text: str, remarks: Remarks) -> str:
    if mark := _NOT_IN_KEYS.search(key):
        raise cannot_hold("env", as_json(mark[0]), f"the key {key}", "rename the key, or export to another format")
    if "\0" in text:
        raise cannot_hold("env", "U+0000", key, "export to another format")
    if "${" in text:
        remarks.add(_EXPANDED, short(key))
    needs_escapes = _NEEDS_ESCAPES.search(text)
    if re.search(r"[^\w./:-]", key) or (needs_escapes and re.search("[$`\r]", text)):
        remarks.add(_NOT_FOR_SHELLS, short(key))
    return f'{key}="{text.translate(_ESCAPES)}"\n' if needs_escapes else f"{key}='{text}'\n"
