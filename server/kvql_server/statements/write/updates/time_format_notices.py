"""Add a notice when SET replaces a fixed-width time string, as ``type=`` stores it, with the text of a TIMESTAMP.

The text of a TIMESTAMP always has a time zone, and omits a fraction of zero. Programs rely on that format, and a
namespace doesn't record that its documents are typed. So the result is kept, and the user is warned.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import datetime
from typing import Any, Final

from kvql import errors
from kvql.result import Notice
from kvql.values import Json

MAY_HOLD_TIME: Final = frozenset({datetime, tuple, list})
"""The types of assigned values that need the check. Subscripts and FOR wrap theirs."""
_FORMAT: Final = 'YYYY-MM-DD"T"HH24:MI:SS.US'
_GAINS_ZONE: Final = Notice(
    "a timestamp without a time zone was replaced with a UTC timestamp",
    f"to keep the original format, use to_char(…, '{_FORMAT}')",
    errors.DOUBT,
)
_LOSES_WIDTH: Final = Notice(
    "a fixed-width timestamp was replaced with a shorter one, which may sort differently as a string",
    f"to keep the original format, use to_char(…, '{_FORMAT}\"Z\"')",
    errors.DOUBT,
)
_CHANGES: Final = (
    # the old forms begin with their point, which is quick to find
    (re.compile(r'\.(?<=T\d\d:\d\d:\d\d\.)\d{6}"'), re.compile(r'T\d\d:\d\d:\d\d(?:\.\d{6})?Z"'), _GAINS_ZONE),
    (re.compile(r'\.000000Z"'), re.compile(r'T\d\d:\d\d:\d\dZ"'), _LOSES_WIDTH),
)


def changed_forms(old_values: Iterable[Any], new_values: Iterable[Any]) -> list[Notice]:
    """Return a doubt for each form of which the documents have lost times, while they have gained those of SQL."""
    old = _text_of(old_values)
    new = _text_of(new_values)
    return [
        doubt
        for old_form, new_form, doubt in _CHANGES
        if old_form.search(old) and _has_more(old_form, old, new) and _has_more(new_form, new, old)
    ]


def _text_of(values: Iterable[Any]) -> str:
    return "".join([value.text for value in values if type(value) is Json])


def _has_more(form: re.Pattern[str], text: str, other: str) -> bool:
    return len(form.findall(text)) > len(form.findall(other))
