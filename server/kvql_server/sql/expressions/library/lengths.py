"""Limit the length of the texts that expressions compute."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from kvql import errors
from kvql.values import Json
from kvql.values.limits import LARGE_VALUE_BYTES_MAX

TEXT_BYTES_MAX: Final = 4 * 1024 * 1024
"""The maximum length, in bytes, of a text that is computed in an expression. See also ``limit_for``."""
JSON_BYTES_MAX: Final = 16 * TEXT_BYTES_MAX
"""The same for the items of a JSON array or object in brackets, unless its statement may have more memory."""


def check_length(length: int, bytes_max: int = TEXT_BYTES_MAX) -> None:
    """Raise error 53400 if a text of this length, in bytes, is not allowed. Call it before creating the text."""
    if length > bytes_max:
        raise errors.error(
            errors.LIMIT,
            f"string is too long for an expression ({length:,} bytes; the limit is {bytes_max:,})",
            hint="split the value across several keys",
        )


def limit_for(*operand_bytes: int) -> int:
    """Return the limit for a result that is built from operands of these sizes.

    An operand above the usual limit is a large stored value or parameter, and a statement must be able to change it."""
    return LARGE_VALUE_BYTES_MAX if max(operand_bytes) > TEXT_BYTES_MAX else TEXT_BYTES_MAX


def total_length(values: Iterable[Any]) -> int:
    """Return the length of all texts, bytes and JSON among some values."""
    total = 0
    for value in values:
        kind = type(value)
        if kind is str or kind is bytes:
            total += len(value)
        elif kind is Json:
            total += len(value.text)
    return total


def text_length(text: str) -> int:
    """Return the length of a text in UTF-8, in bytes."""
    return len(text) if text.isascii() else len(text.encode())
