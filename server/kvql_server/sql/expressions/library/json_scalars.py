"""Compute with JSON's scalars, which PostgreSQL treats as JSON like its objects and arrays.

In an expression, a JSON number, string or truth value is the plain value, and only the type of the expression says that
it is JSON. JSON's null is ``JSON_NULL``. Under KVQL's rules that is NULL instead: see ``without_null``.
"""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.support.patterns import lazy_pattern
from kvql.values import Json, as_json
from kvql.values.json_text import JSON_NULL, STORED_NULL, is_json_null
from kvql.values.sql_types import SqlType
from kvql_server.sql.expressions.fields import MISSING, kvql
from kvql_server.sql.expressions.library import arrays
from kvql_server.sql.expressions.library.ordering import json_python

if TYPE_CHECKING:
    from kvql_server.sql.expressions.library.environment import Rules
    from kvql_server.sql.expressions.library.operand_types import OperandType

_KINDS: Final = {"n": "null", '"': "string", "t": "boolean", "f": "boolean", "[": "array", "{": "object"}


def kind_of(value: Any) -> str:
    """Return what ``jsonb_typeof`` returns."""
    return "string" if type(value) is str else _KINDS.get(arrays.piece_of(value)[0], "number")


def is_nested(value: Any) -> bool:
    """Return whether a value is an object or an array."""
    return type(value) is Json and value.text[0] in "{["


def member(found: Any) -> Any:
    """Return a part of a decoded JSON value, which is MISSING if it is absent, as a value of the type ``jsonb``."""
    return JSON_NULL if found is None else None if found is MISSING else found


def without_null(value: Any) -> Any:
    return None if is_json_null(value) else value


def at_position(value: Any, position: Any) -> Any:
    """Compute ``->`` for a scalar. PostgreSQL stores it as an array of one item, which is the scalar."""
    return value if type(position) is int and position in (0, -1) and not is_nested(value) else None


def for_cast(target: SqlType, value: Any) -> Any:
    """Return a value for a cast to a number or a truth value. Raise error 22023 if it is of another kind."""
    kind = kind_of(value)
    if kind != ("boolean" if target.category == "B" else "number"):
        raise errors.error(errors.INVALID, f"cannot cast jsonb {kind} to type {target.title}")
    return value


def required(kind: str, action: str, value: Any) -> Any:
    """Return NULL, or a value of this kind. Raise error 22023 for any other."""
    if value is None or kind_of(value) == kind:
        return value
    raise errors.error(errors.INVALID, f"cannot {action} {f'an {kind_of(value)}' if is_nested(value) else 'a scalar'}")


# ── the normal form of jsonb ──────────────────────────────────────────────────────────────────────────────────────

_UNUSUAL: Final = lazy_pattern(r"\{|[0-9][eE]|-0(?!\.0*[1-9])")
_UNUSUAL_NUMBER: Final = lazy_pattern(r"-?[0-9.]+[eE][-+]?[0-9]{1,3}|-0[.0]*")


def normal_piece(piece: str) -> str:
    """Return JSON as ``jsonb`` has it: shorter names first, and numbers without exponents."""
    if piece[0] not in "{[":
        is_unusual = piece[0] != '"' and _UNUSUAL_NUMBER.fullmatch(piece)
        return f"{Decimal(piece) or Decimal(piece).copy_abs():f}" if is_unusual else piece
    if not _UNUSUAL.search(piece):
        return piece
    if piece[0] == "[":
        return f"[{', '.join(map(normal_piece, arrays.item_pieces(Json(piece))))}]"
    members = sorted(arrays.member_pieces(Json(piece)).items(), key=lambda one: (len(one[0].encode()), one[0]))
    return f"{{{', '.join([f'{as_json(name)}: {normal_piece(member)}' for name, member in members])}}}"


def normal(value: Any) -> Any:
    return Json(normal_piece(value.text)) if type(value) is Json else value


def normal_text(value: Any) -> str | None:
    """Return a part of ``jsonb`` as ``->>`` gives it."""
    if type(value) is str:
        return value
    return arrays.text_of(value.copy_abs() if type(value) is Decimal and not value else normal(value))


def text_function(document: OperandType, rules: Rules) -> Callable[[Any], str | None]:
    """Return the function with which ``->>`` and ``#>>`` write a part of a document."""
    is_jsonb = rules.keeps_json_null(document) and document.sql is not None and document.sql.name == "jsonb"
    return normal_text if is_jsonb else arrays.text_of


# ── in rows and arrays ────────────────────────────────────────────────────────────────────────────────────────────


def contains_json(sql: SqlType) -> bool:
    """Return whether a type is JSON, or an array or a row with JSON in it."""
    parts = sql.fields if sql.element is None else [sql.element]
    return sql.name in ("json", "jsonb") or any(map(contains_json, parts))


def to_item(value: Any) -> Any:
    """Return what a JSON column, a field of ``ROW(…)`` or an item of ``jsonb[]`` stores for a value."""
    if type(value) is str and value == STORED_NULL:
        raise errors.error("22P05", "unsupported Unicode escape sequence: this JSON string cannot start with \\u0000")
    return STORED_NULL if is_json_null(value) else value


def from_item(item: Any) -> Any:
    return JSON_NULL if type(item) is str and item == STORED_NULL else item


# ── order ─────────────────────────────────────────────────────────────────────────────────────────────────────────

_EMPTY, _NULL, _STRING, _NUMBER, _BOOLEAN, _ARRAY, _OBJECT = range(7)
"""PostgreSQL's order (manual, "jsonb Indexing"). An empty array comes first only if it is the whole value."""
_RANKS: Final = {type(None): _NULL, str: _STRING, int: _NUMBER, Decimal: _NUMBER, float: _NUMBER, bool: _BOOLEAN}


def sortable(value: Any) -> Json | None:
    """Return an array whose order in KVQL is that of the value in PostgreSQL."""
    if value is None:
        return None
    if type(value) in _RANKS:
        return Json(f"[{_RANKS[type(value)]}, {arrays.piece_of(value)}]")
    content = json_python(Json(arrays.piece_of(value)))
    return Json.dump([_EMPTY, 0] if content == [] else _flat(content))


def rank(value: Any) -> int | None:
    """Return the first of two keys that have the order of ``sortable``. With them, scalars stay as they are."""
    if type(value) is not Json:
        return None if value is None else _RANKS.get(type(value), _STRING)
    return _EMPTY if value.text == "[]" else {"n": _NULL, "[": _ARRAY, "{": _OBJECT}[value.text[0]]


def within_rank(value: Any) -> Any:
    """Return the second key."""
    return sortable(value) if type(value) is Json else value


def _flat(content: Any) -> list[Any]:
    """Return a rank and a scalar, or a rank and a count before the parts of an array or object."""
    if type(content) is list:
        return [_ARRAY, len(content), *[part for item in content for part in _flat(item)]]
    if type(content) is dict:
        names = sorted(content, key=lambda name: (len(name.encode()), name))
        return [_OBJECT, len(content), *[part for name in names for part in (name, *_flat(content[name]))]]
    return [_RANKS[type(content)], content]


def restored(form: Json | None) -> Any:
    """Undo ``sortable``."""
    if form is None:
        return None
    parts = iter(json_python(form))

    def read() -> Any:
        kind = next(parts)
        payload = next(parts)
        if kind == _OBJECT:
            return {next(parts): read() for _ in range(payload)}
        return [read() for _ in range(payload)] if kind in (_EMPTY, _ARRAY) else payload

    return member(kvql(read()))
