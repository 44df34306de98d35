"""Work out how a class has changed since a document was stored."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import date
from difflib import SequenceMatcher
from enum import Enum, auto
from typing import Any, Final, NamedTuple
from uuid import UUID

from kvql.mapping.drift.detection import Mismatch, Step, by_name
from kvql.mapping.layouts import NO_DEFAULT, Field, Name

_RENAMES_TRIED_MAX: Final = 100
_WORD_BOUNDARY: Final = re.compile(r"[\W_]+|(?<=[a-z])(?=[A-Z])")


class Fill(Enum):
    """How a migration can give a value to an added field."""

    NONE = auto()
    CONSTANT = auto()
    RANDOM_UUID = auto()
    PER_OBJECT = auto()
    """Python computes the value for each object, so a statement can only migrate the one that was read."""


class Change(NamedTuple):
    """A field was removed (``old``), added (``new``) or renamed (both)."""

    mismatch: Mismatch
    old: Name | None
    new: Name | None
    fill: Fill = Fill.NONE
    stored_default: Any = None
    """The value that the new field gets, as a document stores it."""
    default: Any = None
    """The same value, as the object has it."""


def confirmed(mismatch: Mismatch, saved: Any) -> Mismatch:
    """Keep only the differences that saving the object would really cause. ``saved`` is the document for the object.

    A class can write other fields than it declares, for example with a serializer of its own."""
    part = _part_of_document(saved, mismatch.path)
    if type(part) not in (dict, list):
        return mismatch._replace(extra=[], missing=[])
    members = by_name(part)
    return mismatch._replace(
        extra=[name for name in mismatch.extra if name not in members],
        missing=[name for name in mismatch.missing if name in members],
    )


def renames_in(mismatch: Mismatch, accepts: Callable[[Name, Name], bool]) -> dict[Name, Name]:
    """Guess which missing fields are extra fields under a new name, and return the old name for each new one.

    ``accepts(old, new)`` says whether the stored value fits the new field. The best evidence is an alias, then that the
    field has no default, then that one name extends the other, then the same position in the class, and then a
    similar name."""
    fields = mismatch.record.fields
    stored_names = list(mismatch.stored)
    declared_names = list(fields)

    def evidence(pair: tuple[Name, Name]) -> tuple[bool, bool, bool, float]:
        old, new = pair
        similarity = SequenceMatcher(None, str(old).lower(), str(new).lower()).ratio()
        has_moved = stored_names.index(old) != declared_names.index(new)
        extends = _words(old) <= _words(new) or _words(new) <= _words(old)  # such as phone and phone_number
        return old in fields[new].aliases, fields[new].is_required, extends, similarity + (0 if has_moved else 0.5)

    pairs = [(old, new) for old in mismatch.extra[:_RENAMES_TRIED_MAX] for new in mismatch.missing]
    renames: dict[Name, Name] = {}
    for old, new in sorted(pairs, key=evidence, reverse=True)[:_RENAMES_TRIED_MAX]:
        if new not in renames and old not in renames.values() and accepts(old, new):
            renames[new] = old
    return renames


def _words(name: Name) -> set[str]:
    return {word.lower() for word in _WORD_BOUNDARY.split(str(name)) if word}


def changes_in(mismatch: Mismatch, renames: Mapping[Name, Name], value: Any, saved: Any) -> list[Change]:
    """Return the changes that explain a mismatch. ``value`` is the object that was read, and ``saved`` its document."""
    changes = [Change(mismatch, old, None) for old in mismatch.extra if old not in renames.values()]
    members = by_name(_part_of_document(saved, mismatch.path))
    owner = _part_of_object(value, mismatch.path)
    for new in mismatch.missing:
        field = mismatch.record.fields[new]
        default = field.default if field.attribute is None else _member(owner, field.attribute)
        changes.append(Change(mismatch, renames.get(new), new, _fill(field, default), members[new], default))
    return changes


def _fill(field: Field, value: Any) -> Fill:
    """Find out whether every object would get the same value, by comparing it with a fresh default."""
    with suppress(Exception):  # the factory and ``==`` are the user's code, and a factory may need arguments
        fresh = field.default if field.factory is None else field.factory()
        if fresh is not NO_DEFAULT and (fresh == value) is True:
            return Fill.CONSTANT
        if isinstance(fresh, date) and field.factory is not None:  # the time of the migration is as good as any
            return Fill.CONSTANT
        if isinstance(fresh, UUID | str) and str(UUID(str(fresh))) == str(fresh) and UUID(str(fresh)).version == 4:
            return Fill.RANDOM_UUID
    return Fill.PER_OBJECT


def _part_of_document(document: Any, path: tuple[Step, ...]) -> Any:
    for step in path:
        if type(document) not in (dict, list):
            return None
        document = _item(document, step) if step.wildcard else by_name(document).get(step.name)
    return document


def _part_of_object(value: Any, path: tuple[Step, ...]) -> Any:
    for step in path:
        value = _item(_unwrapped(value), step) if step.wildcard else _member(value, step.attribute)
    return value


def _item(container: Any, step: Step) -> Any:
    """Go by position, because the keys of a dict have another form in Python. A set may have become shorter."""
    items = list(container.values() if isinstance(container, Mapping) else container or ())
    return items[min(step.position, len(items) - 1)] if items else None


def _member(owner: Any, attribute: Name | None) -> Any:
    owner = _unwrapped(owner)
    if isinstance(owner, Mapping):
        return owner.get(attribute)
    return owner[attribute] if isinstance(attribute, int) else getattr(owner, str(attribute), None)


def _unwrapped(value: Any) -> Any:
    return _unwrapped(value.root) if getattr(value, "__pydantic_root_model__", False) else value
