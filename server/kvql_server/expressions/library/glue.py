"""Keep a write from replacing a JSON object or array by a text that ``||`` has made of JSON.

``value || 'x'`` is a text, and is welcome in a result. In SET it would destroy the document. So there, a ``||`` whose
result can become the new value is computed by ``glue``, which marks such a text.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.values import Json
from kvql_server.expressions.library.operators import concat


class Glued(NamedTuple):
    """A text that was joined from JSON and a text."""

    text: str


def glue(a: Any, b: Any) -> Any:
    """Compute ``a || b``, and mark the result if it is a text that contains JSON."""
    result = concat(a.text if type(a) is Glued else a, b.text if type(b) is Glued else b)
    is_glued = type(result) is str and not {Json, Glued}.isdisjoint((type(a), type(b)))
    return Glued(result) if is_glued else result


def refusal(name: str) -> Error:
    """Return the error for a marked text that would replace the object or array ``name``."""
    return errors.error(
        errors.BAD_CAST,
        f"{name} is JSON, and || would replace it by a text",
        hint=f'to add to it, join an object or array: || {{"a": 1}} or || ["a"]; to store a text, write {name}::text',
    )
