"""Describe the documents of a ``type=`` in the same way for msgspec and pydantic.

A *layout* says where a document contains instances of classes, and which fields they have. For example,
``list[Order] | None`` is ``Choice([Items(Record(Order)), Leaf()])``. Recursive classes give cyclic layouts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, TypeAlias, get_origin

import msgspec
import msgspec.inspect as shapes

NO_DEFAULT: Final[Any] = msgspec.NODEFAULT
Name: TypeAlias = str | int
"""The name of a field in a document, or its position if the class is stored as an array."""


@dataclass(eq=False)
class Leaf:
    """A value without fields. ``kind`` is ``any``, ``float``, ``bytes``, ``timedelta``, ``datetime`` or empty.

    A datetime that must not have a time zone has the kind ``naive``."""

    kind: str = ""


@dataclass(eq=False)
class Items:
    """A list, a set or a tuple of any length."""

    item: Layout


@dataclass(eq=False)
class Values:
    """A dict, whose names are data rather than fields."""

    item: Layout


@dataclass(eq=False)
class Choice:
    """A union."""

    members: list[Layout]


class Field(NamedTuple):
    attribute: Name | None
    """Where the object keeps the value. None for the tag of a msgspec class."""
    layout: Layout
    is_omitted: bool = False
    """Whether the class may leave the field out on purpose."""
    default: Any = NO_DEFAULT
    factory: Callable[..., Any] | None = None
    aliases: tuple[str, ...] = ()

    @property
    def is_required(self) -> bool:
        return self.default is NO_DEFAULT and self.factory is None and not self.is_omitted


@dataclass(eq=False)
class Record:
    """A class, or a tuple of fixed length."""

    fields: dict[Name, Field] = field(default_factory=dict)
    tags: dict[Name, Any] = field(default_factory=dict)
    """The fields with a fixed value, which distinguish the members of a union."""
    is_array: bool = False
    is_open: bool = False
    """Whether the class keeps fields that it doesn't declare."""


Layout: TypeAlias = Leaf | Items | Values | Choice | Record


def parts_of(layout: Layout) -> Iterator[Layout]:
    """Yield the layout and everything inside it, once each."""
    found = [layout]
    seen = {layout}
    for part in found:  # the list grows
        yield part
        match part:
            case Items(item) | Values(item):
                inner = [item]
            case Choice(members):
                inner = members
            case Record(fields):
                inner = [one.layout for one in fields.values()]
            case _:
                inner = []
        found += [one for one in inner if one not in seen]
        seen.update(inner)


def leaf_kinds(layout: Layout) -> set[str]:
    """Return the kinds of all the leaves in a layout. A union of naive and other datetimes counts as ``datetime``."""
    kinds = {part.kind for part in parts_of(layout) if isinstance(part, Leaf)}
    return kinds - {"naive"} if "datetime" in kinds else kinds


def alternatives(layout: Layout) -> list[Layout]:
    """Return the members of a union, including those of nested unions. Any other layout is its only member."""
    if isinstance(layout, Choice):
        return [one for member in layout.members for one in alternatives(member)]
    return [layout]


def _tuple(items: list[Layout]) -> Record:
    return Record({at: Field(at, item) for at, item in enumerate(items)}, is_array=True)


# ── msgspec ───────────────────────────────────────────────────────────────────────────────────────────────────────

_LEAVES: Final[dict[type, str]] = {
    shapes.AnyType: "any",
    shapes.RawType: "any",
    shapes.FloatType: "float",
    shapes.BytesType: "bytes",
    shapes.ByteArrayType: "bytes",
    shapes.TimeDeltaType: "timedelta",
}


class FromMsgspec:
    """Builds a layout from ``msgspec.inspect``. ``custom`` gives the layout of a class that msgspec doesn't know."""

    def __init__(self, custom: Callable[[type], Layout]) -> None:
        self._custom = custom
        self._records: dict[int, Record] = {}

    def layout(self, shape: Any) -> Layout:
        match shape:
            case shapes.Metadata():
                return self.layout(shape.type)
            case shapes.UnionType():
                return Choice(list(map(self.layout, shape.types)))
            case shapes.CollectionType():
                return Items(self.layout(shape.item_type))
            case shapes.TupleType():
                return _tuple(list(map(self.layout, shape.item_types)))
            case shapes.DictType():
                return Values(self.layout(shape.value_type))
            case shapes.DataclassType() | shapes.StructType() | shapes.TypedDictType() | shapes.NamedTupleType():
                return self._records.get(id(shape)) or self._record(shape)
            case shapes.CustomType():
                return self._custom(shape.cls)
            case shapes.DateTimeType():
                return Leaf("naive" if shape.tz is False else "datetime")
        return Leaf(_LEAVES.get(type(shape), ""))

    def _record(self, shape: Any) -> Record:
        is_struct = isinstance(shape, shapes.StructType)
        record = Record(is_array=isinstance(shape, shapes.NamedTupleType) or (is_struct and shape.array_like))
        self._records[id(shape)] = record
        if is_struct and shape.tag_field is not None:
            name = 0 if record.is_array else shape.tag_field
            record.tags[name] = shape.tag
            record.fields[name] = Field(None, Leaf(), default=shape.tag)
        cls = get_origin(shape.cls) or shape.cls  # ``Page[Order]`` lacks the attributes of ``Page``
        omits_defaults = is_struct and cls.__struct_config__.omit_defaults
        for one in shape.fields:
            factory = None if one.default_factory is NO_DEFAULT else one.default_factory
            has_default = one.default is not NO_DEFAULT
            # msgspec reports NotRequired and a default of UNSET as optional fields without a default
            is_optional = not one.required and not has_default and factory is None
            is_omitted = is_optional or (omits_defaults and (has_default or factory in (list, set, dict)))
            name = len(record.fields) if record.is_array else one.encode_name
            record.fields[name] = Field(one.name, self.layout(one.type), is_omitted, one.default, factory)
        return record


# ── pydantic ──────────────────────────────────────────────────────────────────────────────────────────────────────

_ANY: Final = {"type": "any"}
_WRAPPERS: Final = frozenset({"default", "function-before", "function-after", "function-wrap", "custom-error"})
_SCALARS: Final = frozenset({"none", "str", "int", "bool", "decimal", "date", "time", "uuid", "enum", "literal"})


class FromPydantic:
    """Builds a layout from a pydantic core schema. ``kinds`` collects the types of the schemas that it contains."""

    def __init__(self, *, by_alias: bool) -> None:
        self.kinds: set[str] = set()
        self._by_alias = by_alias
        self._definitions: dict[str, Mapping[str, Any]] = {}
        self._references: dict[str, Choice] = {}

    def layout(self, schema: Mapping[str, Any], *, is_open: bool = False) -> Layout:
        kind = schema["type"]
        self.kinds.add(kind)
        match kind:
            case "definitions":
                self._definitions.update({one["ref"]: one for one in schema["definitions"]})
                return self.layout(schema["schema"])
            case "definition-ref":
                return self._reference(schema["schema_ref"])
            case "model" | "dataclass":
                return self.layout(schema["schema"], is_open=_allows_extra(schema))
            case "model-fields" | "typed-dict":
                return self._record(schema["fields"], is_open=is_open or _allows_extra(schema))
            case "dataclass-args":
                return self._record({one["name"]: one for one in schema["fields"]}, is_open=is_open)
            case "call" if schema["arguments_schema"]["type"] == "arguments":  # a NamedTuple
                arguments = schema["arguments_schema"]["arguments_schema"]
                return Record({at: self._field(at, one) for at, one in enumerate(arguments)}, is_array=True)
            case "nullable":
                return Choice([self.layout(schema["schema"]), Leaf()])
            case "union":
                return Choice([self.layout(one[0] if type(one) is tuple else one) for one in schema["choices"]])
            case "tagged-union":
                return Choice([self.layout(one) for one in schema["choices"].values()])
            case "list" | "set" | "frozenset" | "deque":
                return Items(self.layout(schema.get("items_schema", _ANY)))
            case "tuple":
                items = [self.layout(one) for one in schema["items_schema"]]
                return Items(Choice(items)) if "variadic_item_index" in schema else _tuple(items)
            case "dict":
                self.layout(schema.get("keys_schema", _ANY))  # only for ``kinds``
                return Values(self.layout(schema.get("values_schema", _ANY)))
            case "lax-or-strict":
                return self.layout(schema["lax_schema"])
            case "json-or-python":
                return self.layout(schema["json_schema"])
            case "datetime":
                return Leaf("naive" if schema.get("tz_constraint") == "naive" else "datetime")
            case "float" | "bytes" | "timedelta":
                return Leaf(kind)
        if kind == "function-after" and schema["function"]["type"] != "no-info":
            self.kinds.add("with-info")  # such a validator can tell whether pydantic has parsed the text itself
        if kind in _WRAPPERS:
            return self.layout(schema["schema"], is_open=is_open)
        return Leaf("" if kind in _SCALARS else "any")

    def _reference(self, name: str) -> Choice:
        """Return a union with one member, which can be registered before that member refers back to it."""
        if name not in self._references:
            reference = self._references[name] = Choice([])
            reference.members.append(self.layout(self._definitions.get(name, _ANY)))
        return self._references[name]

    def _record(self, fields: Mapping[str, Any], *, is_open: bool) -> Record:
        record = Record(is_open=is_open)
        if is_open:
            self.kinds.add("any")
        for attribute, one in fields.items():
            name = one.get("serialization_alias", attribute) if self._by_alias else attribute
            record.fields[name] = self._field(attribute, one)
            inner = one["schema"]["schema"] if one["schema"]["type"] == "default" else one["schema"]
            if inner["type"] == "literal" and len(inner["expected"]) == 1:
                tag = getattr(inner["expected"][0], "value", inner["expected"][0])  # it may be a member of an enum
                if type(tag) in (str, int):
                    record.tags[name] = tag
        return record

    def _field(self, attribute: Name, description: Mapping[str, Any]) -> Field:
        schema = description["schema"]
        is_excluded = description.get("serialization_exclude") or description.get("serialization_exclude_if")
        is_optional = description.get("required") is False and schema["type"] != "default"
        alias = description.get("validation_alias", [])
        paths = [[alias]] if isinstance(alias, str) else alias
        return Field(
            attribute,
            self.layout(schema),
            is_omitted=bool(is_excluded or is_optional),
            default=schema.get("default", NO_DEFAULT),
            factory=schema.get("default_factory"),
            aliases=tuple(path[0] for path in paths if isinstance(path, list) and len(path) == 1),
        )


def _allows_extra(schema: Mapping[str, Any]) -> bool:
    return "allow" in (schema.get("extra_behavior"), schema.get("config", {}).get("extra_fields_behavior"))
