"""Set members in many JSON objects at once. Outside arrays, the other members are neither decoded nor encoded."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from itertools import chain, compress
from typing import TYPE_CHECKING, Any, Final

import msgspec

from kvql.errors import Error
from kvql.values import Json
from kvql_server.engines.base import Origin
from kvql_server.engines.errors import Unusual
from kvql_server.engines.json_field_columns import SPLIT_MEMBERS_MAX, label_of, split_at
from kvql_server.sql.expressions.fields import plain
from kvql_server.sql.expressions.library.json_concatenation_guard import Glued
from kvql_server.sql.planning.assignment_targets import Path, Target
from kvql_server.statements.constraints.defaults import DEFAULT

if TYPE_CHECKING:
    from kvql_server.sql.expressions.wildcards import Changes

_SIMPLE: Final = frozenset({int, str, bool, type(None), Decimal})
_REWRITTEN: Final = re.compile(rb"\\[u/]|\d[eE][-+]?\d+[],}]|-0[],}]|\.0{6}")
_ESCAPE: Final = re.compile(rb"\\[u/]")
_SHAPES: Final = bytes.maketrans(b"123456789E]}", b"000000000e,,")
_EXPONENT: Final = re.compile(rb"e0(?<=0e0)0*,")
"""Finds an exponent in a text that was translated with ``_SHAPES``, and has no signs."""
_MINUS_ZERO: Final = re.compile(rb"-0[],}]")
_VECTOR_BYTES: Final = 1 << 16
"""numpy searches a text in pieces of this length, which stay in the CPU's cache. A shorter text isn't worth it."""
_LONG: Final = re.compile(rb"[0-9.]{200}|[0-9]E")
_BETWEEN: Final[Any] = "\0"
_SHOWN_BETWEEN: Final = ', "\\u0000", '
"""Stands between the objects, which are formatted together."""
_decode: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode_lines
_decode_whole: Final = msgspec.json.Decoder(float_hook=Decimal).decode_lines
_encode: Final = msgspec.json.Encoder(decimal_format="number").encode
_encode_lines: Final = msgspec.json.Encoder(decimal_format="number").encode_lines


class Edited(Sequence[Json]):
    """Objects in which some members were set."""

    def __init__(
        self, texts: list[str], had: list[int], origin: Origin, members: dict[str, bytes] | None = None
    ) -> None:
        self.texts = texts
        self.had = had
        """For each path, the number of objects that had it before."""
        self.origin = origin
        self.members = members
        """The lines of the new members, as ``Writing.put_rows`` takes them."""

    def __len__(self) -> int:
        return len(self.texts)

    def __getitem__(self, at: Any) -> Any:
        return list(map(Json, self.texts[at])) if type(at) is slice else Json(self.texts[at])

    def __iter__(self) -> Iterator[Json]:
        return map(Json, self.texts)


def with_members(
    texts: Sequence[str],
    paths: Sequence[Path],
    columns: Sequence[Sequence[Any]],
    order: Sequence[str] = (),
    *,
    only_scalars: bool = False,
) -> Edited | None:
    """Return the objects with the values of each column at its path. Return None if anything is unusual, such as a
    value that is no object. Rows with new members get this ``order``. With ``only_scalars``, also return None unless
    each object has a scalar at each path. No text may be the head of a collection."""
    lines = "\n".join(texts).encode(errors="surrogatepass")
    if _is_rewritten(lines):
        return None
    try:
        edited = _spliced(lines, paths, columns)
        if edited is None and not only_scalars:
            edited = _rebuilt(lines, paths, columns, order)
    except (msgspec.MsgspecError, UnicodeError, Error, RecursionError):
        return None
    return edited if edited is not None and len(edited) == len(texts) else None


def _rebuilt(lines: bytes, paths: Sequence[Path], columns: Sequence[Sequence[Any]], order: Sequence[str]) -> Edited:
    objects = _decode(lines)
    counts = [_set(objects, path, _pieces(one, len(path))) for path, one in zip(paths, columns, strict=True)]
    origin: Origin = tuple(dict.fromkeys([str(path[0]) for path in paths]))
    if order and min(counts) < len(objects):
        objects = [{name: one[name] for name in order if name in one} for one in objects]
        origin = None
    return Edited(_formatted(objects).decode().split(_SHOWN_BETWEEN), counts, origin)


def with_items(values: Sequence[Any], targets: Sequence[Target], rows: Sequence[Sequence[Any]]) -> list[Json] | None:
    """Return the objects after changes with FOR or REMOVE, for which ``Editor.is_plain`` holds. Return None if anything
    is unusual, such as an item that is no object."""
    out = list(values)
    changes_all = any(target.in_item is None for target in targets)
    chosen = [at for at, row in enumerate(rows) if changes_all or any(row)]
    if not chosen:
        return out
    if {type(values[at]) for at in chosen} != {Json}:
        return None
    text = "\n".join([values[at].text for at in chosen]).encode(errors="surrogatepass")
    if _is_rewritten(text):
        return None
    columns = zip(*[rows[at] for at in chosen], strict=True)
    try:
        objects = _decode_whole(text)
        found = [_edits(objects, target, column) for target, column in zip(targets, columns, strict=True)]
        for target, edits in zip(targets, found, strict=True):
            _carry_out(target, *edits)
        texts = _formatted(objects).decode().split(_SHOWN_BETWEEN)
    except (msgspec.MsgspecError, UnicodeError, Error, RecursionError, LookupError, TypeError, Unusual):
        return None
    if len(texts) != len(chosen):
        return None
    for at, new in zip(chosen, map(Json, texts), strict=True):
        out[at] = new
    return out


def _edits(objects: list[Any], target: Target, column: Sequence[Any]) -> tuple[list[Any], list[Any], Sequence[Any]]:
    """Return the objects or arrays that a target changes, the name or index in each, and the new values."""
    if target.in_item is None:
        return _inside(objects, target.path[:-1]), [target.path[-1]] * len(objects), column
    arrays = _inside(list(compress(objects, column)), target.path[:-1])
    holders = [array for array, own in zip(arrays, filter(None, column), strict=True) for _ in own]
    changes: Changes = list(chain.from_iterable(column))
    positions = [change[0] for change in changes]
    items = [array[at] for array, at in zip(holders, positions, strict=True)]
    if items != [change[1] for change in changes]:  # FOR has read the array of another source
        raise Unusual
    news = [change[2] for change in changes]
    if not target.in_item:
        return holders, positions, news
    return _inside(items, target.in_item[:-1]), [target.in_item[-1]] * len(items), news


def _inside(objects: list[Any], path: Path) -> list[Any]:
    for name in path:
        objects = [one[name] for one in objects]
    return objects


def _carry_out(target: Target, holders: list[Any], places: list[Any], news: Sequence[Any]) -> None:
    if not target.removes:
        if not {Glued, type(DEFAULT)}.isdisjoint(map(type, news)):
            raise Unusual
        for holder, place, piece in zip(holders, places, _pieces(news, len(target.pattern)), strict=True):
            holder[place] = piece
    elif target.in_item == ():  # from the end, because a removal moves the items behind it
        for array, at in zip(reversed(holders), reversed(places), strict=True):
            del array[at]
    else:
        for holder, name in zip(holders, places, strict=True):
            if type(holder) is dict:
                holder.pop(name, None)


def _formatted(values: Sequence[Any]) -> bytes:
    """Return the texts of values as they are stored, with ``_SHOWN_BETWEEN`` between them."""
    between = [_BETWEEN] * (2 * len(values) - 1)
    between[::2] = values
    return msgspec.json.format(_encode(between), indent=0)[1:-1]


def _spliced(lines: bytes, paths: Sequence[Path], columns: Sequence[Sequence[Any]]) -> Edited | None:
    """Replace a few top-level scalars in the text of each object, and leave the rest of the text as it is."""
    if len(paths) > SPLIT_MEMBERS_MAX or any(len(path) != 1 for path in paths):
        return None
    members = {}
    for (name,), column in zip(paths, columns, strict=True):
        if not isinstance(name, str) or (items := split_at(lines, len(column), name)) is None:
            return None
        pieces = _lines_of(column)
        label = label_of(name)
        labelled = (label + pieces.replace(b"\n", b"\n" + label)).split(b"\n")
        items[1::2] = labelled[:-1]
        lines = b"".join(items)
        members[name] = pieces
    return Edited(lines.decode().split("\n"), [len(columns[0])] * len(paths), tuple(members), members)


def _lines_of(column: Sequence[Any]) -> bytes:
    """Return the texts of values as they are stored, each in a line."""
    pieces = _pieces(column, 1)
    if pieces is column:
        return _encode_lines(column)
    return b"\n".join([*pieces, b""])


def _is_rewritten(text: bytes) -> bool:
    """Return whether an escape or a number would get another form if the whole value were decoded."""
    # the search for each alternative of the pattern is many times as fast as that for the whole pattern
    may_be = bool(b"\\" in text and _ESCAPE.search(text)) or b".000000" in text
    if not may_be and _may_have_odd_numbers(text):
        may_be = bool(_EXPONENT.search(text.translate(_SHAPES, b"+-")) or _MINUS_ZERO.search(text))
    return bool(may_be and _REWRITTEN.search(text))


def _may_have_odd_numbers(text: bytes) -> bool:
    """Return False if it is quickly seen that a text has neither an exponent nor a negative zero."""
    if len(text) < _VECTOR_BYTES or "numpy" not in sys.modules:
        return True
    import numpy as np

    letters = np.frombuffer(text, np.uint8)
    for start in range(0, len(text), _VECTOR_BYTES):
        some = letters[start : start + _VECTOR_BYTES + 2]
        is_digit = some - np.uint8(ord("0")) < 10
        is_exponent = is_digit[:-1] & (some[1:] | 32 == ord("e"))
        is_minus_zero = (some[:-2] == ord("-")) & (some[1:-1] == ord("0")) & ~is_digit[2:]
        if is_exponent.any() or is_minus_zero.any():
            return True
    return False


def _pieces(column: Sequence[Any], depth: int) -> Sequence[Any]:
    """Return values that msgspec writes as ``Json.dump`` does."""
    kinds = set(map(type, column))
    if kinds == {int} and max(-min(column), max(column)) < 2**63:
        return column
    if kinds <= _SIMPLE and not _LONG.search(_encode([one for one in column if type(one) is not str])):
        return column
    # the values for a declared column are decoded JSON already
    nested: Iterable[Any] = (one if type(one) in (list, dict) else plain(one) for one in column)
    for _ in range(depth):  # so the limit for nesting applies
        nested = map(list, zip(nested))
    return [msgspec.Raw(Json.dump(one).text[depth:-depth]) for one in nested]


def _set(objects: list[Any], path: Path, column: Sequence[Any]) -> int:
    """Raises a ``MsgspecError`` unless there are objects on the whole path."""
    for step in path[:-1]:
        found = _decode(b"\n".join([_encode(one.get(step)) for one in objects]))
        for one, member in zip(objects, found, strict=True):
            one[step] = member
        objects = found
    name, before = path[-1], sum(map(len, objects))
    for one, value in zip(objects, column, strict=True):
        one[name] = value
    return len(objects) - (sum(map(len, objects)) - before)
