"""Define the functions for Unicode's normal forms."""

from __future__ import annotations

import unicodedata
from typing import Any, Final

from kvql import errors
from kvql.language.names import NORMAL_FORMS
from kvql.values.texts import shorten
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.lengths import check_length
from kvql_server.sql.expressions.library.signatures import TEXT, Signature

_MARKS_MAX: Final = 256
"""The limit for successive marks, such as accents. The time to sort them grows with the square of their number."""
_GROWTH: Final = 18
"""The length of the longest decomposition, which is that of U+FDFA."""


def normalized(text: str, form: str = "NFC") -> str:
    name: Any = form.upper()
    if name not in NORMAL_FORMS:
        raise errors.error(errors.INVALID, f"invalid normalization form: {shorten(form)}")
    if text.isascii():
        return text
    if len(text) > _MARKS_MAX:
        _check_cost(text, name)
    return unicodedata.normalize(name, text)


def _check_cost(text: str, form: Any) -> None:
    parts = {one: unicodedata.normalize(form.replace("C", "D"), one) for one in set(text)}
    check_length(sum(map(len, map(parts.__getitem__, text))))
    kinds = {ord(one): "m" if unicodedata.combining(own[0]) else " " for one, own in parts.items()}
    if "m" * (_MARKS_MAX + 1) in text.translate(kinds):
        raise errors.error(
            errors.LIMIT, f"cannot normalize a string with more than {_MARKS_MAX} consecutive combining marks"
        )


define(
    "normalize",
    [Signature([TEXT, TEXT], "text", normalized, optional=1)],
    Help(
        "texts",
        "normalize(text [, form])",
        "Converts the string to a Unicode normal form: NFC (the default), NFD, NFKC or NFKD.",
        ["normalize('ﬁ²', NFKC)"],
    ),
    growth=_GROWTH,
)
define(
    "is_normalized",
    [Signature([TEXT, TEXT], "boolean", lambda text, *form: normalized(text, *form) == text, optional=1)],
    Help(
        "texts",
        "is_normalized(text [, 'form'])",
        "Returns true if `normalize` would leave the string unchanged. You can also write this as `text IS [NOT] "
        "[form] NORMALIZED`.",
        ["'ﬁ' IS NFKC NORMALIZED"],
    ),
)
