"""Find the places where a document has different fields from its layout."""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterator, Set
from functools import reduce
from typing import Any, NamedTuple

import msgspec

from kvql.mapping.layouts import Choice, Items, Layout, Leaf, Name, Record, Values, alternatives, parts_of

Difference = tuple[Record, Name]
"""A field that only the class has, or only the document."""


class Step(NamedTuple):
    """One step of a path into a document."""

    name: Name
    attribute: Name | None = None
    """For a field, where the object keeps it."""
    wildcard: str = ""
    """``[*]`` for an item of a list, and ``.*`` for a value of a dict."""
    position: int = 0


class Mismatch(NamedTuple):
    """A part of a document whose fields differ from those of its class."""

    path: tuple[Step, ...]
    record: Record
    stored: dict[Name, Any]
    extra: list[Name]
    missing: list[Name]
    has_rivals: bool
    """Whether another class of a union can be at the same path."""

    @property
    def differences(self) -> set[Difference]:
        return {(self.record, name) for name in (*self.extra, *self.missing)}


def mismatches(stored: Any, layout: Layout, path: tuple[Step, ...] = ()) -> Iterator[Mismatch]:
    """Yield the mismatches in a parsed document."""
    if type(stored) not in (dict, list):
        return
    fitting = [one for one in alternatives(layout) if _can_hold(one, stored)]
    if len(fitting) > 1:
        # the library has probably chosen the member of the union that fits best
        found = min((list(_in_member(stored, one, path, has_rivals=True)) for one in fitting), key=_severity)
        yield from found
    elif fitting:
        has_rivals = sum(isinstance(one, Record | Values) for one in alternatives(layout)) > 1
        yield from _in_member(stored, fitting[0], path, has_rivals=has_rivals)


def by_name(stored: Any) -> dict[Name, Any]:
    """Return the members of an object, or the items of an array by their positions."""
    return stored if type(stored) is dict else dict(enumerate(stored))


def _can_hold(layout: Layout, stored: Any) -> bool:
    if isinstance(layout, Record):
        members = by_name(stored)
        has_tags = all(members.get(name, tag) == tag for name, tag in layout.tags.items())
        return layout.is_array == (type(stored) is list) and has_tags
    if isinstance(layout, Leaf):
        return layout.kind == "any"
    return isinstance(layout, Items if type(stored) is list else Values)


def _severity(found: list[Mismatch]) -> tuple[int, int]:
    required = sum(one.record.fields[name].is_required for one in found for name in one.missing)
    return required, sum(len(one.extra) + len(one.missing) for one in found)


def _in_member(stored: Any, layout: Layout, path: tuple[Step, ...], *, has_rivals: bool) -> Iterator[Mismatch]:
    if isinstance(layout, Record):
        members = by_name(stored)
        extra = [] if layout.is_open else [name for name in members if name not in layout.fields]
        missing = [name for name, field in layout.fields.items() if name not in members and not field.is_omitted]
        if extra or missing:
            yield Mismatch(path, layout, members, extra, missing, has_rivals)
        for name, field in layout.fields.items():
            if type(members.get(name)) in (dict, list):
                yield from mismatches(members[name], field.layout, (*path, Step(name, field.attribute)))
    elif isinstance(layout, Items | Values) and not isinstance(layout.item, Leaf):
        wildcard = "[*]" if isinstance(layout, Items) else ".*"
        for position, (name, item) in enumerate(by_name(stored).items()):
            yield from mismatches(item, layout.item, (*path, Step(name, None, wildcard, position)))


def has_classes(layout: Layout) -> bool:
    return any(isinstance(part, Record) for part in parts_of(layout))


def fast_check(layout: Layout, ignored: Set[Difference]) -> Callable[[str], object]:
    """Return a function that raises ``msgspec.MsgspecError`` unless a JSON text certainly has no mismatch.

    It is a decoder for a strict copy of the classes, which requires every field, forbids unknown ones and skips over
    the values. It lets the ``ignored`` differences pass."""
    try:
        return msgspec.json.Decoder(_StrictCopy(ignored).of(layout)).decode
    except (TypeError, ValueError, RecursionError):  # msgspec can't express some names and some recursive aliases
        return msgspec.json.Decoder(type(None)).decode


class _StrictCopy:
    def __init__(self, ignored: Set[Difference]) -> None:
        self._ignored = ignored
        self._structs: dict[tuple[Record, Name | None], Any] = {}

    def of(self, layout: Layout) -> Any:
        if not has_classes(layout):
            return msgspec.Raw
        if isinstance(layout, Record):
            return self._struct(layout, None)
        if isinstance(layout, Choice):
            return self._union(alternatives(layout))
        item = self.of(layout.item)  # type: ignore[union-attr]  # a leaf has no classes
        return list[item] if isinstance(layout, Items) else dict[str, item]  # type: ignore[valid-type]  # built at run time

    def _union(self, members: list[Layout]) -> Any:
        """Leave out the members that msgspec can't tell apart. Documents that use them then fail the check."""
        arrays = [one for one in members if isinstance(one, Items) or (isinstance(one, Record) and one.is_array)]
        objects = [one for one in members if not isinstance(one, Leaf) and one not in arrays]
        types: list[Any] = [str, int, float, bool, None]
        for group, plain in ((arrays, list), (objects, dict)):
            records = [one for one in group if isinstance(one, Record)]
            if len(group) == 1:
                types.append(self.of(group[0]) if has_classes(group[0]) else plain)
            elif len(records) == len(group) and (tag := _common_tag(records)) is not None:
                types += [self._struct(one, tag) for one in records]
        return reduce(operator.or_, types)

    def _struct(self, record: Record, tag: Name | None) -> Any:
        if (record, tag) in self._structs:
            return self._structs[record, tag]
        extra = [name for owner, name in self._ignored if owner is record and name not in record.fields]
        names = {f"f{at}": name for at, name in enumerate([*record.fields, *extra]) if name != tag}
        fields: list[Any] = []
        for attribute, name in names.items():
            is_optional = (record, name) in self._ignored or record.fields[name].is_omitted
            fields.append((attribute, type(None), None) if is_optional else (attribute, type(None)))
        struct = self._structs[record, tag] = msgspec.defstruct(
            "Strict",
            fields,
            kw_only=True,
            gc=False,
            rename=None if record.is_array else {attribute: str(name) for attribute, name in names.items()},
            array_like=record.is_array,
            forbid_unknown_fields=not record.is_open,
            tag=None if tag is None else record.tags[tag],
            tag_field=None if tag is None else str(tag),
        )
        # the types are set last, because a class can contain itself; msgspec reads them when it builds the decoder
        struct.__annotations__ = {
            attribute: self.of(record.fields[name].layout) if name in record.fields else msgspec.Raw
            for attribute, name in names.items()
        }
        return struct


def _common_tag(records: list[Record]) -> Name | None:
    """Return a field that has a different fixed value in each of the classes."""
    for name in records[0].tags if records else ():
        if all(name in one.tags for one in records) and len({one.tags[name] for one in records}) == len(records):
            return name
    return None
