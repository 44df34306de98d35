"""Decode single fields of many JSON values, for columns."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from itertools import accumulate
from types import MappingProxyType
from typing import Any, Final, Literal, TypeAlias

import msgspec

from kvql.values import Json
from kvql_server.engines.columns.arrays import ABSENT, Codes, Column, Digits, Numbers, Unfit

Path: TypeAlias = tuple[str | int, ...]
"""The path to a field: ``tags[0]`` is ``("tags", 0)``. The empty path is the whole value of the pair."""
LENGTH_MAX: Final = 524_288
"""The number of characters that are decoded without a pause. This takes about half a millisecond."""
Kind: TypeAlias = type[msgspec.Raw] | frozenset[str | None] | None
"""How a member of an object is decoded: as text, as one of some expected values, or as any value (None). To decode
expected values takes less time, because no new text is made."""
_RAW_ABSENT: Final = msgspec.Raw(b"~")
_ESCAPED: Final = re.compile(r'["\\\x00-\x1f]')


def decoded(
    entries: Sequence[Any],
    paths: Sequence[Path],
    columns: Mapping[Path, Column | None] = MappingProxyType({}),
    longest: int = LENGTH_MAX,
) -> list[Sequence[Any]]:
    """Return a list of the fields' values for each path. If the values of the pairs are long, these are only the fields
    of the first ones. ``columns`` has the columns that get the values. If all numbers are stored as integers, the list
    for such a column may have the texts of the numbers, as ``msgspec.Raw``. ``longest`` is the length of the longest
    JSON value. If it is small, the values are not measured, which saves up to a tenth of the time."""
    members: dict[str, Kind] = {}
    for path in paths:
        if path:
            name = str(path[0])
            members[name] = None if len(path) > 1 or name in members else _kind(columns.get(path))
    names = tuple(members)
    whole = [entry.value for entry in entries] if () in paths else []
    if not set(map(type, whole)) <= _PLAIN:
        raise Unfit
    if not names:
        return [whole[: _fitting(whole, _length)]]
    lists = _lists(len(names))(_objects(entries, names, tuple(members.values()), longest))
    out: list[Sequence[Any]] = []
    for path in paths:
        found = lists[names.index(str(path[0]))] if path else whole[: len(lists[0])]
        for step in path[1:]:
            found = [_inside(value, step) for value in found]
        out.append(found)
    return out


def is_decodable(path: Path) -> bool:
    """Return whether ``decoded`` can read this field. Msgspec refuses names of members that JSON must escape."""
    return not path or (type(path[0]) is str and _ESCAPED.search(path[0]) is None)


def _kind(column: Column | None) -> Kind:
    """Return how the values of a field are decoded for its column."""
    if type(column) is Numbers:
        return msgspec.Raw
    return column.expected if type(column) is Codes else None


def _objects(entries: Sequence[Any], names: tuple[str, ...], kinds: tuple[Kind, ...], longest: int) -> list[Any]:
    """Decode JSON objects. All other values have none of the members."""
    try:
        texts = [entry.value.text for entry in entries]
    except AttributeError:  # not all of them are JSON
        texts = [entry.value.text if type(entry.value) is Json else "{}" for entry in entries]
    if len(texts) * longest > LENGTH_MAX:
        del texts[_fitting(texts, len) :]
    decode = _decoder(names, kinds)
    try:
        return decode("\n".join(texts))
    except msgspec.ValidationError:
        pass  # there are unexpected values, or not all of them are objects
    plain = tuple([kind if kind is msgspec.Raw else None for kind in kinds])
    if plain != kinds:
        return _objects(entries, names, plain, longest)
    try:
        return decode("\n".join([text if text[0] == "{" else "{}" for text in texts]))
    except msgspec.ValidationError:  # an integer with thousands of digits
        raise Unfit from None


@lru_cache(maxsize=64)
def _lists(count: int) -> Callable[[list[Any]], list[list[Any]]]:
    """Return a function that returns a list of each member of some decoded objects. Python reads an attribute in half
    the time if its name is part of the code."""
    lists = ", ".join([f"[o.f{at} for o in objects]" for at in range(count)])
    function: Callable[[list[Any]], list[list[Any]]] = eval(f"lambda objects: [{lists}]")  # noqa: S307 - no text of a client is in it
    return function


def _fitting(values: list[Any], length: Callable[[Any], int]) -> int:
    """Return how many of the first values can be decoded without a pause."""
    if sum(map(length, values)) <= LENGTH_MAX:
        return len(values)
    return max(1, bisect_right(list(accumulate(map(length, values))), LENGTH_MAX))


def _length(value: Any) -> int:
    return len(value) if type(value) is str else 1


@lru_cache(maxsize=256)
def _decoder(names: tuple[str, ...], kinds: tuple[Kind, ...]) -> Callable[[str], list[Any]]:
    """Return a function that decodes only these members of JSON objects, which are in one text. To join the texts
    first is faster, because the processor then reads them from memory ahead of time."""
    members = []
    for at, (name, kind) in enumerate(zip(names, kinds, strict=True)):
        default = _RAW_ABSENT if kind is msgspec.Raw else ABSENT
        made_of = Literal[tuple(kind)] if isinstance(kind, frozenset) else kind or Any
        members.append((f"f{at}", made_of, msgspec.field(default=default, name=name)))
    made = msgspec.defstruct("Members", members, gc=False)
    return msgspec.json.Decoder(made, float_hook=Digits).decode_lines


def _inside(value: Any, step: str | int) -> Any:
    if isinstance(step, str):
        return value.get(step, ABSENT) if type(value) is dict else ABSENT
    return value[step] if type(value) is list and -len(value) <= step < len(value) else ABSENT


_PLAIN: Final = frozenset({str, int, bool, type(None)})
"""The types of whole values that columns can store."""
