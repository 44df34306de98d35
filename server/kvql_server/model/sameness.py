"""Decide whether a value has changed, for the statements that bring earlier values back."""

from __future__ import annotations

from decimal import Decimal
from typing import Any

from kvql.values import Json


def is_same_value(a: Any, b: Any) -> bool:
    """Return whether two values have the same type and spelling. 1, 1.0 and TRUE differ, and so do 0.10 and 0.1."""
    if type(a) is not type(b):
        return False
    if type(a) is Json:
        return bool(a.text == b.text)
    return str(a) == str(b) if isinstance(a, Decimal | float) else bool(a == b)
