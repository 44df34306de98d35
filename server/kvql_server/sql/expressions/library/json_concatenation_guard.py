"""Keep a write from replacing a JSON object or array with a concatenated string that was meant as JSON.

``value || 'x'`` is a string, which is fine in a query's result, but in SET it would destroy the document. So there, a
``||`` whose result can become the new value is computed by ``glue``, which marks such a text. A new value is also
marked if it is a constant text that spells JSON, or if a function may have put a joined text into it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from kvql import errors
from kvql.support.records import NamedTuple
from kvql.values import Json
from kvql_server.sql.expressions.fields import MISSING, reach, shown
from kvql_server.sql.expressions.library import arrays
from kvql_server.sql.expressions.library.operators import concat
from kvql_server.sql.expressions.library.ordering import json_python


class Glued(NamedTuple):
    """A new value that must not replace an object or array: a text that was joined from JSON and a text, or a constant
    that spells JSON. If it is JSON itself, it may contain a joined text."""

    value: Any
    is_constant: bool = False


def glue(a: Any, b: Any, join: Callable[[Any, Any], Any] = concat) -> Any:
    """Compute ``a || b``, and mark the result if it is a text that contains JSON."""
    result = join(a.value if type(a) is Glued else a, b.value if type(b) is Glued else b)
    is_glued = type(result) is str and not {Json, Glued}.isdisjoint((type(a), type(b)))
    return Glued(result) if is_glued else result


def extend(a: Any, b: Any, join: Callable[[Any, Any], Any]) -> Any:
    """Compute ``a || b``, where one operand is written as an array or object. Raise 22P02 if the other is a string."""
    result = join(a, b)
    if type(result) is str and Json in (type(a), type(b)):
        raise errors.error(
            errors.BAD_CAST,
            "|| cannot add an array or object to a stored string",
            hint="to skip the strings, add a condition with jsonb_typeof(…) <> 'string'; "
            "if they contain JSON, cast them, as in value::jsonb; to join the operands as text, cast them with ::text",
        )
    return result


def spells_json(*constants: Any) -> bool:
    """Return whether one of the constants is a text that spells an object or array."""
    return any(
        type(text) is str and text.lstrip()[:1] in ("{", "[") and (arrays.json_in(text) or arrays.array_in(text))
        for text in constants
    )


def spelt(value: Any, *constants: Any) -> Any:
    """Mark a new value if it is one of the constants, and spells JSON."""
    return Glued(value, is_constant=True) if type(value) is str and value in constants and spells_json(value) else value


def built(value: Any) -> Any:
    """Mark a new value that a function has built from the result of ``||``."""
    return Glued(value) if type(value) is Json else value


def unglued(new: Glued, old: Any, path: Sequence[str | int]) -> Any:
    """Return a marked value. Raise 22P02 if it would replace an object or array by a text. It is stored at ``path`` in
    the value ``old``."""
    before = json_python(old) if type(old) is Json else None
    for step in path:
        before = reach(before, step)
    if type(before) not in (dict, list):
        return new.value
    name = shown(path) or "value"
    if new.is_constant:
        if type(before) is dict and arrays.json_in(new.value) is None:
            return new.value
        cast = "jsonb" if type(before) is dict or new.value.lstrip()[0] == "[" else "text[]"
        hint = f"to store JSON, use '…'::{cast}; to store a string, use '…'::text"
        raise errors.error(
            errors.BAD_CAST, f"{name} is JSON, and the constant would replace it with a string", hint=hint
        )
    if type(new.value) is Json:
        if (inside := _lost(before, json_python(new.value))) is None:
            return new.value
        name = shown((*path, *inside))
    raise errors.error(
        errors.BAD_CAST,
        f"{name} is JSON, and || would replace it with a string",
        hint=f'to add to the value, use an object or array, as in || {{"a": 1}} or || ["a"]; '
        f"to store a string, use {name}::text",
    )


def _lost(old: Any, new: Any) -> tuple[str | int, ...] | None:
    """Return the path of an object or array in ``old`` whose text is a part of a longer text in ``new``, or None."""
    if type(old) not in (dict, list) or new is MISSING:
        return None
    if type(new) is str:
        text = Json.dump(old).text
        return () if text in new and text != new else None
    for step in old if type(old) is dict else range(len(old)):
        if (inside := _lost(old[step], reach(new, step))) is not None:
            return step, *inside
    return None
