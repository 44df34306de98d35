"""Read and write fields of JSON values, such as ``value.address.city`` or ``tags[0]``.

While an expression is computed, an absent field has the value MISSING. In the result of the expression, it is NULL.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime, timedelta
from decimal import Decimal
from functools import reduce
from itertools import islice
from typing import Any, Final

import msgspec

from kvql import errors
from kvql.errors import Error
from kvql.language.names import VALUE, quoted, short
from kvql.values import INTEGER_MAX, INTEGER_MIN, Json, check_decimal, display, quote
from kvql.values.intervals import stored_text
from kvql.values.times import is_infinite
from kvql_server.sql.expressions.library.lengths import JSON_BYTES_MAX, check_length, total_length
from kvql_server.sql.expressions.library.ordering import json_python, narrow_decoder

NAMES_KEPT_MAX: Final = 200
LOOKS_MAX: Final = 1000
"""The number of JSON values without a field in which similar names are collected."""
_ITEMS_LOOKED_AT: Final = 100
_OBJECTS_LOOKED_AT: Final = 30
_DOTS_MAX: Final = 10
_SHORT: Final = 100
_STEP: Final = r"\[(\*?|-?[0-9]{1,9})\]|([^.\[\]]+)"
_INDEX: Final = r"-?[0-9]{1,9}"
_DECODED_WHOLE: Final = 100
"""The number of JSON values that a statement decodes as a whole, before it decodes only the fields that it needs."""


class _Missing:
    """The type of MISSING, which stands for an absent field. This is not the same as a field that exists and contains
    null."""

    def __repr__(self) -> str:
        return "MISSING"


MISSING: Final = _Missing()
UNCHANGED: Final = object()
"""The new value of an assignment that leaves its target alone."""
EACH: Final = INTEGER_MAX + 1
"""The step ``[*]`` in a path. It is an index that no statement can write, so code that only follows names treats it
like any other index."""
EACH_MEMBER: Final = EACH + 1
"""The same for ``.*``, which goes through the values of an object."""
WILD_STEPS: Final = (EACH, EACH_MEMBER)


def wild_depths(steps: Sequence[object]) -> list[int]:
    """Return the positions of ``[*]`` and ``.*`` in a path."""
    return [depth for depth, step in enumerate(steps) if step in WILD_STEPS]


def spread(at: Any, step: str | int) -> list[Any] | None:
    """Return the values through which ``[*]`` or ``.*`` goes, or None if the decoded value is of another kind."""
    if step == EACH_MEMBER:
        return list(at.values()) if type(at) is dict else None
    return at if type(at) is list else None


def present(value: Any) -> Any:
    """Return the value of a JSON field. If the field is absent, return None (NULL) instead of MISSING."""
    return None if value is MISSING else value


def kvql(value: Any) -> Any:
    """Convert a decoded JSON value, such as a Python dict or number, to a value of the query language."""
    kind = type(value)
    if kind is int:
        return value if INTEGER_MIN <= value <= INTEGER_MAX else check_decimal(Decimal(value))
    if kind is Decimal:
        text = str(value)
        if len(text) < _SHORT and "E" not in text:
            return value
        # check the size of the number before its digits are written out: those of 1e900000000 would need all memory
        check_decimal(value)
        return Decimal(format(value, "f")) if "E" in text else value
    if kind is dict or kind is list:
        return Json.dump(value)
    return value


def plain(value: Any) -> Any:
    """Convert a value of the query language to a Python object that can be stored as JSON. Times and bytes become text.
    Raise error 22023 for intervals, NaN and infinity."""
    kind = type(value)
    if kind is Json:
        return json_python(value)
    if isinstance(value, timedelta):
        raise errors.error(
            errors.INVALID, "an interval cannot be stored", hint="store a timestamp instead, such as now() + 5m"
        )
    if kind is float and (value != value or value in (float("inf"), float("-inf"))):
        raise errors.error(errors.INVALID, f"JSON cannot represent {value}", hint="store NULL or a string instead")
    if kind is datetime and is_infinite(value):
        raise errors.error(
            errors.INVALID, f"JSON cannot represent {display(value)}", hint="store NULL or a string instead"
        )
    if value is None or kind in (bool, int, float, Decimal, str):
        return value
    return display(value)


def json_in(value: Any) -> Any:
    """Return the object or array in a text, as which Redis clients store their jobs. Other values stay as they are."""
    if type(value) is not str or not value.startswith(("{", "[")):
        return value
    try:
        return Json.parse(value)
    except Error:
        return value


class Decoder:
    """Decodes the fields of JSON values that a statement names. It remembers the last result, because a query often
    reads several fields of the same JSON value.

    The first values are decoded as a whole. Later, only the named fields are decoded, which takes a third of the time.
    This needs a preparation that takes as long as decoding a hundred values, so it is not worth it for a few values.
    """

    __slots__ = ("_count", "_names", "_read", "decoded", "last")

    def __init__(self) -> None:
        self.last: Json | None = None
        self.decoded: Any = None
        self._names: set[str] | None = set()
        """The fields that the statement names, or None if it also reads items of arrays."""
        self._count = 0
        self._read: Callable[[str], Any] | None = None

    def add(self, steps: tuple[str | int, ...]) -> None:
        """Decode a field from now on. ``steps`` is the path to it."""
        if self._names is not None and steps and isinstance(steps[0], str):
            self._names.add(steps[0])
        else:
            self._names = None
        self._count, self._read = 0, None

    def __call__(self, value: Json) -> Any:
        if value is not self.last:
            try:
                self.decoded = json_python(value) if self._read is None else self._read(value.text)
            except (msgspec.ValidationError, RecursionError):  # decode arrays and extremely long numbers as a whole
                self.decoded = json_python(value)
            self.last = value
            self._count += 1
            if self._count == _DECODED_WHOLE and self._names:
                self._read = narrow_decoder(self._names)
        return self.decoded

    def member_reader(self, path: FieldPath) -> Callable[[Any], Any]:
        """Return a function that reads a member of an object as ``present(path(value))`` does, with fewer calls."""
        [name] = path.steps

        def member(value: Any) -> Any:
            if value is not self.last:
                if type(value) is not Json:
                    return present(path(value))
                if (read := self._read) is None:
                    self(value)
                else:
                    try:
                        self.decoded = read(value.text)
                    except (msgspec.ValidationError, RecursionError):
                        return present(path(value))
                    self.last = value
            if type(row := self.decoded) is dict:
                kind = type(found := row.get(name, MISSING))
                if (
                    kind is str
                    or (kind is int and INTEGER_MIN <= found <= INTEGER_MAX)
                    or found is None
                    or kind is bool
                ):
                    path.found = True
                    return found
            return present(path(value))

        return member


IN_TEXT: Final = -1
"""The key in ``FieldPath.names`` which records that a TEXT value seems to be JSON with the field."""


class FieldPath:
    """Reads one field, such as ``address.city``, from the JSON values of many rows. It remembers whether any row has
    this field. If no row has it, a notice suggests a similar name."""

    __slots__ = (
        "alternatives",
        "asked",
        "decode",
        "deeper",
        "found",
        "in_items",
        "is_excluded",
        "is_optional",
        "is_tested_for_absence",
        "is_tested_for_presence",
        "looks",
        "may_be_text",
        "name",
        "names",
        "steps",
    )

    def __init__(self, steps: tuple[str | int, ...], decode: Decoder, *, looks: bool) -> None:
        """Create an object that reads one field. ``steps`` is the path to the field: ``tags[0]`` is ``("tags", 0)``.
        ``looks`` says whether to collect similar names if the field is absent."""
        self.steps = steps
        self.decode = decode
        decode.add(steps)
        self.looks = LOOKS_MAX if looks else 0
        self.name = ""
        """The name of the variable that holds this object in the generated Python code."""
        self.asked = False
        self.found = False
        self.is_optional = False
        """Whether the statement expects that the field may be missing, as with IS NULL or coalesce."""
        self.is_tested_for_absence = False
        """Whether the statement tests the field with IS MISSING."""
        self.is_tested_for_presence = False
        """Whether the statement tests the field with IS NOT NULL or IS NOT MISSING."""
        self.is_excluded = False
        """Whether the field is named after EXCLUDE."""
        self.alternatives: tuple[str | int, ...] = ()
        """The names beside it in ``coalesce``. The user knows of both spellings in ``coalesce(color, colour)``."""
        self.may_be_text = False
        """Whether the user may have meant a text, not a field, and forgotten the quotes. A notice then suggests
        quotes."""
        self.names: dict[int, dict[str, None]] = {}
        """The names of other fields that were found where this field is absent. A notice suggests the most similar one.
        The dict key is the depth in the path to the field, counted from 0."""
        self.in_items: tuple[str | int, ...] = ()
        """The same path with more ``[*]``, if a value without the field had that path."""
        self.deeper: tuple[str | int, ...] = ()
        """The shortest path at which an inner object has the field, such as ``site.city`` for ``city``."""

    def __call__(self, value: Any) -> Any:
        """Return the value that the field has in this JSON value, or MISSING if the field is absent."""
        self.asked = True
        if type(value) is not Json:
            if self.looks:
                self.looks -= 1
                if type(value) is str and value.startswith("{") and self.steps and f'"{self.steps[0]}"' in value:
                    self.names[IN_TEXT] = {}
            return MISSING
        decode = self.decode
        at = decode.decoded if value is decode.last else decode(value)
        for step in self.steps:
            at = at.get(step, MISSING) if type(at) is dict else reach(at, step)
            if at is MISSING:
                if not self.found:
                    self.look_around(value)
                return MISSING
        self.found = True
        return at if type(at) is str or (type(at) is int and INTEGER_MIN <= at <= INTEGER_MAX) else kvql(at)

    def look_around(self, value: Json) -> None:
        """Collect the names of the fields that a JSON value has in the place where this field is absent. A notice
        suggests the most similar one."""
        if not self.looks:
            return
        self.looks -= 1
        at = json_python(value)
        self.note_arrays(at)
        for depth, step in enumerate(self.steps):
            self.note_names(at, depth)
            if type(at) is dict and step not in at and f'"{step}"' in value.text:
                self._note_deeper(at, depth)
            at = reach(at, step)

    def _note_deeper(self, at: dict[str, Any], depth: int) -> None:
        """Search the objects inside ``at``, the outer ones first, for the steps from ``depth`` on."""
        rest = self.steps[depth:]
        objects = [(self.steps[:depth], at)]
        for path, one in islice(objects, _OBJECTS_LOOKED_AT):  # the list grows meanwhile
            reached: Any = reduce(reach, rest, one)
            if reached is not MISSING:
                found = (*path, *rest)
                # the choice must not depend on the order of the rows
                self.deeper = min(self.deeper or found, found, key=lambda steps: (len(steps), shown(steps)))
                return
            members = islice(one.items(), NAMES_KEPT_MAX)
            objects.extend(((*path, name), inner) for name, inner in members if type(inner) is dict)

    def note_arrays(self, document: Any) -> None:
        if len(self.steps) > 1 and not self.in_items:
            self.in_items = through_arrays(document, self.steps)

    def note_names(self, at: Any, depth: int) -> None:
        if type(at) is dict and self.steps[depth] not in at:
            names = self.names.setdefault(depth, {})
            names.update(dict.fromkeys(islice(at, max(0, NAMES_KEPT_MAX - len(names)))))

    def is_name_in(self, value: Json) -> bool:
        """Return whether a JSON value contains the field. Array indexes are ignored: ``tags[5].name`` is found if any
        item of ``tags`` has a ``name``."""
        return _has(self.decode(value), self.steps)


def through_arrays(at: Any, steps: Sequence[str | int]) -> tuple[str | int, ...]:
    """Return the path with the ``[*]`` that it lacks to reach something in decoded JSON, or an empty path."""
    found = [at]
    meant: list[str | int] = []
    for step in steps:
        if step == EACH or (isinstance(step, str) and list in map(type, found)):
            items = (item for one in found if type(one) is list for item in one)
            found = list(islice(items, _ITEMS_LOOKED_AT))
            meant.append(EACH)
        if step == EACH_MEMBER:
            found = list(islice((inner for one in found for inner in spread(one, step) or ()), _ITEMS_LOOKED_AT))
            meant.append(step)
        elif step != EACH:
            found = [inner for one in found if (inner := reach(one, step)) is not MISSING]
            meant.append(step)
    return tuple(meant) if found and len(meant) > len(steps) else ()


def with_dotted_name(at: Any, steps: tuple[str | int, ...]) -> tuple[str | int, ...]:
    """Return the path in which some steps are one name of decoded JSON, as in ``l."a.b"``, or an empty path."""
    for depth, step in enumerate(steps[:-1]):
        if type(at) is dict:
            name = step
            for end, following in enumerate(steps[depth + 1 : depth + 1 + _DOTS_MAX], depth + 2):
                name = f"{name}.{following}"
                if name in at:
                    return (*steps[:depth], name, *steps[end:])
        at = reach(spread(at, step), 0) if step in WILD_STEPS else reach(at, step)
    return ()


def _has(at: Any, steps: Sequence[str | int]) -> bool:
    for position, step in enumerate(steps):
        if isinstance(step, int):
            rest = steps[position + 1 :]
            return not any(isinstance(s, str) for s in rest) or any(_has(item, rest) for item in spread(at, step) or ())
        if type(at) is not dict or step not in at:
            return False
        at = at[step]
    return True


def shown(steps: Sequence[str | int]) -> str:
    """Return the path of a field as written in KVQL: ``address.city``, ``tags[0]``, ``"Paid?"`` or ``value[0]``."""
    start = "value" if steps and isinstance(steps[0], int) else ""
    return (start + "".join(map(_shown_step, steps))).removeprefix(".")


def _shown_step(step: str | int) -> str:
    if step == EACH_MEMBER:
        return ".*"
    if isinstance(step, int):
        return "[*]" if step == EACH else f"[{step}]"
    return f".{step}" if step.isidentifier() else f".{quoted(step)}"


def resembles_path(name: Any) -> bool:
    return isinstance(name, str) and ("." in name or "[" in name)


def steps_in(text: str) -> tuple[str | int, ...]:
    """Read a path as jq, JSONPath or MongoDB spell it."""
    words = [name or index or "*" for index, name in re.findall(_STEP, text.removeprefix("$"))]
    steps = [int(word) if re.fullmatch(_INDEX, word) else word for word in words]
    return tuple([EACH if step == "*" else step for step in steps])


def reach(at: Any, step: str | int) -> Any:
    """Return a field of a decoded JSON object by its name, or an item of an array by its index, which may be negative.
    Return MISSING if it does not exist."""
    if isinstance(step, str):
        return at.get(step, MISSING) if type(at) is dict else MISSING
    return at[step] if type(at) is list and -len(at) <= step < len(at) else MISSING


def index(value: Any, step: Any) -> Any:
    """Return a field or an array item of a JSON value if its name or index is computed for each row, as in
    ``value[key]``. Return MISSING if it does not exist. Raise error 42804 if ``step`` is neither TEXT nor INTEGER."""
    if value is None or value is MISSING or step is None or step is MISSING:
        return MISSING
    if type(step) is not str and type(step) is not int:
        raise errors.error(
            errors.TYPE_MISMATCH,
            "a JSON subscript must be a field name (TEXT) or an index (INTEGER)",
            hint="use value['name'] or value[0]",
        )
    if type(value) is not Json:
        return MISSING
    return kvql(found) if (found := reach(json_python(value), step)) is not MISSING else MISSING


def field_or(value: Any, name: str, default: Any) -> Any:
    """Return a field that hardly any value has, or ``default`` if it is absent."""
    found = index(value, name) if type(value) is Json and name in value.text else MISSING
    return default if found is MISSING else found


def array_or_item(field: Any, item: Any) -> Any:
    """Compute ``ARRAY[item]``. ``field`` is the pair's field of that name, or MISSING."""
    return json_array([item]) if field is MISSING else index(field, item)


def with_member(value: Any, path: Sequence[str | int], new: Any, start: int = 0) -> Any:
    """Set a field or an item of an array in a decoded JSON value, and return the same object.

    Create the objects and arrays on the path if they do not exist. An index may be one higher than the last one: this
    appends an item. Raise error 22023 for a higher one, and if something on the path has another type.
    ``value`` is what the first ``start`` steps of the path lead to.
    """
    at, last = value, len(path) - 1
    for depth, step in enumerate(path[start:], start):
        if type(step) is int:
            _make_room(at, path, depth)
        elif type(at) is not dict:
            error = _not_set(path, depth, "is not an object")
            if type(at) is list and at and type(at[0]) is dict:
                error.hint = f"to change all items, set {short(shown((*path[:depth], EACH, *path[depth:])))}"
            raise error
        if depth == last:
            at[step] = new
            break
        following = at.get(step) if type(step) is str else at[step]
        if following is None:
            following = at[step] = {} if type(path[depth + 1]) is str else []
        at = following
    return value


def _make_room(at: Any, path: Sequence[str | int], depth: int) -> None:
    """Check that ``at`` is an array with the index ``path[depth]``. If this is the next index, append an item."""
    step = path[depth]
    assert isinstance(step, int)
    if type(at) is not list:
        raise _not_set(path, depth, "is not an array")
    if step == len(at):
        at.append(None)
    elif not -len(at) <= step < len(at):
        error = _not_set(path, depth, "has 1 item" if len(at) == 1 else f"has {len(at):,} items")
        error.hint = f"to append an item, set {short(shown((*path[:depth], len(at))))}"
        raise error


def _not_set(path: Sequence[str | int], depth: int, why: str) -> Error:
    where = short(shown(path[:depth])) or "the value"
    return errors.error(errors.INVALID, f"cannot set {short(shown(path))}: {where} {why}")


def json_object(pairs: Iterable[Any], bytes_max: int = JSON_BYTES_MAX) -> Json:
    """Return a JSON object from a flat sequence of names and values: name, value, name, value …"""
    flat = list(pairs)
    check_length(total_length(flat), bytes_max)
    return Json.dump({name: plain(value) for name, value in zip(flat[::2], flat[1::2], strict=True)})


def json_row(pairs: Iterable[Any], bytes_max: int = JSON_BYTES_MAX) -> Json:
    """Do the same as ``json_object`` for the columns of a row. A value that JSON lacks becomes its stored text."""
    return json_object(map(_as_stored, pairs), bytes_max)


def _as_stored(value: Any) -> Any:
    if isinstance(value, timedelta):
        return stored_text(value)
    return display(value) if type(value) is datetime or (type(value) is float and not math.isfinite(value)) else value


def json_array(items: Iterable[Any], bytes_max: int = JSON_BYTES_MAX) -> Json:
    values = list(items)
    check_length(total_length(values), bytes_max)
    return Json.dump([plain(value) for value in values])


def in_brackets(steps: tuple[str | int, ...], document: str = VALUE) -> str:
    """Return the spelling of a field that is never taken for a mistake, such as ``value['cty']``."""
    wild: dict[str | int, str] = {EACH: "[*]", EACH_MEMBER: ".*"}
    return document + "".join([wild.get(step) or f"[{_subscript(step)}]" for step in steps])


def _subscript(step: str | int) -> str:
    if isinstance(step, int):
        return str(step)
    return f"{quote(step)}::text" if resembles_path(step) else quote(step)
