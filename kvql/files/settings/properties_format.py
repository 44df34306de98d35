"""Read and write the ``.properties`` files of Java."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

import javaproperties

from kvql import errors
from kvql.files.settings import Setting
from kvql.files.settings.remarks import Remarks, doubt
from kvql.files.settings.scalars import as_text
from kvql.language.names import short
from kvql.values import as_json

_CONTINUED_MAX: Final = 2000
"""The maximum number of lines of one value. The library's time grows with the square of it."""
_DOUBLE_IT: Final = "for a literal backslash, use two backslashes"
_WITHOUT_SIGN: Final = doubt(
    "lines with no = or : after the key are read as settings", "if they are comments, start them with #"
)
_DROPPED: Final = doubt("a backslash before a letter or digit is dropped, as in Java", _DOUBLE_IT)
_KEY_AND_SIGN: Final = re.compile(r"(?s)\s*+(?:\\.|[^\\ \t\f=:]|(?!))*+[\s\\]*+[=:]")


def read(text: str, remarks: Remarks) -> Iterator[Setting]:
    _check_continuations(text)
    line = 1
    try:
        for element in javaproperties.parse(text):
            remarks.check()
            if isinstance(element, javaproperties.KeyValue):
                # any text is valid in this format, so these two slips would go unnoticed
                if not _KEY_AND_SIGN.match(element.source):
                    remarks.add(_WITHOUT_SIGN, f"{short(element.key)} (line {line})")
                if re.search(r"\\[^\Wtnfru]", element.source.replace("\\\\", "")):
                    remarks.add(_DROPPED, f"{short(element.key)} (line {line})")
                yield Setting(line, element.key, as_json(element.value))
            line += element.source.count("\n")
    except javaproperties.InvalidUEscapeError:
        message = f"line {line}: invalid escape: \\u must be followed by four hexadecimal digits"
        raise errors.error(errors.SYNTAX, message, hint=_DOUBLE_IT) from None


def _check_continuations(text: str) -> None:
    first = 1
    for number, line in enumerate(text.split("\n"), 1):
        if number - first >= _CONTINUED_MAX:
            raise errors.error(
                errors.TOO_COMPLEX, f"line {first}: the value spans too many lines (the limit is {_CONTINUED_MAX:,})"
            )
        backslashes = len(line) - len(line.rstrip("\\"))
        if backslashes % 2 == 0:
            first = number + 1


def write(members: dict[str, Any], _remarks: Remarks) -> str:
    """Return ASCII with escapes, which means the same to readers of UTF-8 and of ISO 8859-1."""
    texts = {key: as_text("properties", key, value) for key, value in members.items()}
    return javaproperties.dumps(texts, timestamp=False)
