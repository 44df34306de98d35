"""Give msgspec and pydantic one interface for ``type=``. pydantic is used only if the type contains its classes.

``dump`` returns plain data in which Decimals, times and bytes may still be objects. ``parse`` reads the text of a
document, and ``convert`` any other value.
"""

from __future__ import annotations

import inspect
import re
import sys
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import cached_property, lru_cache
from importlib import import_module
from pathlib import PurePath
from typing import Any, Final, get_args, get_origin

import msgspec
import msgspec.inspect as shapes

from kvql import errors
from kvql.mapping.layouts import FromMsgspec, FromPydantic, Items, Layout, Leaf, Record, alternatives, parts_of
from kvql.values import from_python
from kvql.values.json_text import unrounded

MISFITS: Final = (
    ValueError,
    TypeError,
    AttributeError,
    ArithmeticError,
    RecursionError,
    msgspec.MsgspecError,
    errors.Error,
)
"""The errors with which a conversion can fail."""
_KEPT: Final = (Decimal, time, datetime)
_BINARY: Final = (bytes, bytearray, memoryview)
_BINARY_SHAPES: Final = (shapes.BytesType, shapes.ByteArrayType, shapes.MemoryViewType)
_CLASS_SHAPES: Final = (shapes.DataclassType, shapes.StructType, shapes.TypedDictType, shapes.NamedTupleType)
_SQL_BYTES: Final = re.compile(r"x'([0-9a-f]*)'")


def dump_field(value: Any) -> Any:
    """Return the plain form of a field's value, whichever library its class uses."""
    return msgspec.to_builtins(value, builtin_types=_KEPT + _BINARY, enc_hook=_dump_other)


def library_for(kind: Any) -> Msgspec | Pydantic:
    is_type = isinstance(kind, type) or get_origin(kind) is not None or type(kind).__module__.startswith("typing")
    if not is_type:
        raise TypeError(f"type must be a class or an annotation such as list[Order], not {kind!r}")
    try:
        return Pydantic(kind) if _needs_pydantic(kind) else Msgspec(kind)
    except (TypeError, NameError) as e:
        raise TypeError(f"cannot use type={kind!r}: {e}; to store any object, use pickle=True instead") from None


def reason_of(e: Exception) -> str:
    """Return the first cause of a failed conversion, with its path in msgspec's notation."""
    if isinstance(e, errors.Error):
        return e.message
    if isinstance(e, getattr(sys.modules.get("pydantic_core"), "ValidationError", ())):
        failure: Any = e
        first = failure.errors()[0]
        path = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in first["loc"])
        return f"{first['msg']} - at `${path}`"
    return str(e)


def _number(text: str) -> float | Decimal:
    """Read a number whose type is not known yet. No float prints as 1.50, so that one keeps its zero."""
    has_zeros = text.endswith("0") and not text.endswith(".0") and "e" not in text.lower()
    return Decimal(text) if has_zeros else unrounded(text)


def sql_bytes(value: Any) -> bytes | None:
    """Return the bytes for which SQL writes this value into a document, if there are any."""
    found = _SQL_BYTES.fullmatch(value) if type(value) is str and len(value) % 2 else None
    return bytes.fromhex(found[1]) if found else None


_plain: Final = msgspec.json.Decoder(float_hook=_number).decode


# ── msgspec ───────────────────────────────────────────────────────────────────────────────────────────────────────


class Msgspec:
    def __init__(self, kind: Any) -> None:
        self._type = kind
        self._decode = msgspec.json.Decoder(kind, dec_hook=_load_other, float_hook=_number).decode
        self._shape = shapes.type_info(kind)
        if isinstance(self._shape, shapes.CustomType) and not issubclass(self._shape.cls, (PurePath, date)):
            raise TypeError("it is not a dataclass, a TypedDict, or an attrs, msgspec or pydantic class")
        parts = _shapes_in(self._shape)
        self._classes: list[Any] = [part.cls for part in parts if isinstance(part, _CLASS_SHAPES)]
        self._has_bytes = any(isinstance(part, _BINARY_SHAPES) for part in parts)
        self._clean_classes()

    @cached_property
    def layout(self) -> Layout:
        return FromMsgspec(_layout_of_other).layout(self._shape)

    def dump(self, value: Any) -> Any:
        return msgspec.to_builtins(value, builtin_types=_KEPT + _BINARY, enc_hook=_dump_other)

    def parse(self, text: str) -> Any:
        if self._has_bytes:  # the decoder would take any text for Base64
            return self.convert(_plain(text))
        try:
            return self._decode(text)
        except msgspec.ValidationError:
            return self.convert(_plain(text))

    def convert(self, value: Any) -> Any:
        try:
            fitted = _from_sql(value, self._shape)
            return msgspec.convert(fitted, self._type, builtin_types=_BINARY, str_keys=True, dec_hook=_load_other)
        finally:
            self._clean_classes()

    def _clean_classes(self) -> None:
        """Remove what msgspec leaves on the user's classes: with it, joblib could not send those of a script."""
        for cls in self._classes:
            with suppress(AttributeError):
                del cls.__msgspec_cache__


def _shapes_in(shape: shapes.Type) -> list[Any]:
    classes: list[Any] = []
    waiting: list[Any] = [shape]
    for part in waiting:  # the list grows
        if isinstance(part, tuple):
            waiting += part
        elif isinstance(part, shapes.Type | shapes.Field) and getattr(part, "cls", None) not in classes:
            waiting += msgspec.structs.astuple(part)
            if isinstance(part, _CLASS_SHAPES):
                classes.append(part.cls)
    return [part for part in waiting if isinstance(part, shapes.Type)]


def _layout_of_other(kind: Any) -> Layout:
    return _nested_model(kind).layout if _needs_pydantic(kind) else Leaf()


def _dump_other(value: Any) -> Any:
    if _needs_pydantic(type(value)):
        return _nested_model(value.__class__).dump(value)
    if isinstance(value, PurePath):
        return str(value)
    if isinstance(value, date):  # a subclass, as of freezegun or pandas
        return datetime.fromisoformat(value.isoformat()) if isinstance(value, datetime) else value.isoformat()
    try:
        return from_python(value)  # such as a number of numpy
    except errors.Error:
        raise TypeError(f"a document cannot contain an object of type {type(value).__name__}") from None


def _load_other(kind: Any, value: Any) -> Any:
    if _needs_pydantic(kind):
        try:
            return _nested_model(kind).convert(value)
        except ValueError as e:
            raise ValueError(reason_of(e)) from e
    if issubclass(kind, date):
        return kind.fromisoformat(str(value))
    return kind(value) if issubclass(kind, PurePath) else value  # msgspec checks the class of the result


def _from_sql(value: Any, shape: Any) -> Any:
    """Accept what an UPDATE writes: 3.0 for an int, the midnight of a date, x'00' for bytes, and UTC for no zone."""
    if isinstance(shape, _BINARY_SHAPES) and (data := sql_bytes(value)) is not None:
        return data
    match shape, value:
        case shapes.IntType(), float() | Decimal() if value == int(value):
            return int(value)
        case shapes.DateType(), str():
            return value.removesuffix("T00:00:00Z")
        case shapes.DateTimeType(tz=False), str():
            return value.removesuffix("Z")
        case shapes.Metadata(), _:
            return _from_sql(value, shape.type)
        case shapes.UnionType(), _:
            for member in shape.types:
                value = _from_sql(value, member)
        case shapes.CollectionType(), list():
            return [_from_sql(item, shape.item_type) for item in value]
        case shapes.TupleType(), list() if len(value) == len(shape.item_types):
            return list(map(_from_sql, value, shape.item_types))
        case shapes.DictType(), dict():
            return {_from_sql(name, shape.key_type): _from_sql(item, shape.value_type) for name, item in value.items()}
        case shapes.StructType(tag_field=str(tag)), dict() if value.get(tag, shape.tag) != shape.tag:
            pass  # another member of a union
        case shapes.StructType(array_like=True, tag_field=str()), [first, *items]:
            if first == shape.tag:
                return [first, *_by_position(items, shape.fields)]
        case shapes.StructType(array_like=True) | shapes.NamedTupleType(), list():
            return _by_position(value, shape.fields)
        case shapes.DataclassType() | shapes.StructType() | shapes.TypedDictType(), dict():
            fields = {field.encode_name: field.type for field in shape.fields}
            return {name: _from_sql(item, fields.get(name)) for name, item in value.items()}
    return value


def _by_position(items: list[Any], fields: tuple[shapes.Field, ...]) -> list[Any]:
    known = [_from_sql(item, field.type) for item, field in zip(items, fields, strict=False)]
    return known + items[len(fields) :]


# ── pydantic ──────────────────────────────────────────────────────────────────────────────────────────────────────


_SAME_IN_JSON: Final = frozenset(
    {"definitions", "definition-ref", "default", "nullable", "tagged-union", "function-after"}
    | {
        "model",
        "model-fields",
        "dataclass",
        "dataclass-args",
        "typed-dict",
        "list",
        "tuple",
        "set",
        "frozenset",
        "dict",
    }
    | {"none", "str", "int", "float", "bool", "datetime", "date", "time", "timedelta", "uuid", "enum", "literal"}
)
"""The kinds of pydantic schemas that give the same result from a JSON text as from the parsed document."""
_LONG_TEXT: Final = 2_000
_NUMBERS: Final = frozenset({float, int})


def _needs_pydantic(kind: Any) -> bool:
    if hasattr(kind, "__pydantic_validator__"):
        return True
    return any(map(_needs_pydantic, get_args(getattr(kind, "__value__", kind))))  # ``type X = …`` has ``__value__``


class Pydantic:
    def __init__(self, kind: Any) -> None:
        self._adapter = import_module("pydantic").TypeAdapter(kind)
        # before version 2.11, pydantic reads a field that has an alias only by this alias
        reads_names = "by_name" in inspect.signature(self._adapter.validate_python).parameters
        self._reading = {"by_name": True} if reads_names else {}
        self._writing = {"by_alias": not reads_names, "round_trip": True, "warnings": False}

    @cached_property
    def _description(self) -> tuple[Layout, set[str]]:
        builder = FromPydantic(by_alias=self._writing["by_alias"])
        return builder.layout(self._adapter.core_schema), builder.kinds

    @property
    def layout(self) -> Layout:
        return self._description[0]

    @cached_property
    def _parses_json(self) -> bool:
        """Whether pydantic can read the text itself. That is much faster, but it would round a Decimal to a float."""
        return self._description[1] <= _SAME_IN_JSON

    @cached_property
    def _has_vectors(self) -> bool:
        return any(map(_is_vector, parts_of(self.layout)))

    def dump(self, value: Any) -> Any:
        plain = self._adapter.dump_python(value, mode="json", **self._writing)
        return _with_objects(plain, self._objects(value))

    def _objects(self, value: Any) -> Any:
        try:
            return self._adapter.dump_python(value, **self._writing)
        except TypeError:  # a set of models cannot become a set of dicts
            return value

    def parse(self, text: str) -> Any:
        if self._parses_json:
            try:
                return self._adapter.validate_json(text, strict=False, **self._reading)
            except ValueError:
                pass  # the general path accepts a little more, and gives the usual errors
        is_long = len(text) > _LONG_TEXT
        document = _with_vectors(text, self.layout) if is_long and self._has_vectors else _plain(text)
        return self.convert(document) if "\"x'" in text else self._validate(document)

    def convert(self, value: Any) -> Any:
        read = self._validate(value)
        if b"\"x'" not in msgspec.json.encode(value):
            return read
        # only the first result shows which of these texts are in fields for bytes
        return self._validate(_with_bytes(value, self._objects(read)))

    def _validate(self, value: Any) -> Any:
        return self._adapter.validate_python(value, strict=False, **self._reading)


_nested_model: Final = lru_cache(maxsize=256)(Pydantic)


def _is_vector(layout: Layout) -> bool:
    return isinstance(layout, Items) and isinstance(layout.item, Leaf) and layout.item.kind == "float"


def _with_vectors(text: str | msgspec.Raw, layout: Layout) -> Any:
    """Do the same as ``_plain``, but without a Python call for each number in a list of floats."""
    members = [one for one in alternatives(layout) if not isinstance(one, Leaf) or one.kind == "any"]
    if len(text) > _LONG_TEXT and len(members) == 1:
        with suppress(msgspec.ValidationError):  # the document doesn't fit, which pydantic will report
            match members[0]:
                case Items() as vector if _is_vector(vector):
                    return msgspec.json.decode(text, type=list[float])
                case Items(item):
                    return [_with_vectors(one, item) for one in msgspec.json.decode(text, type=list[msgspec.Raw])]
                case Record(fields):
                    texts = msgspec.json.decode(text, type=dict[str, msgspec.Raw])
                    return {
                        name: _with_vectors(one, fields[name].layout) if name in fields else _plain(one)
                        for name, one in texts.items()
                    }
    return _plain(text)


def _with_bytes(plain: Any, objects: Any) -> Any:
    """Decode each x'00' that pydantic has read as the bytes of these five characters."""
    if isinstance(objects, _BINARY) and (data := sql_bytes(plain)) is not None:
        return data
    if type(plain) is list and hasattr(objects, "__len__") and len(plain) == len(objects):
        return list(map(_with_bytes, plain, objects))
    if type(plain) is dict:
        members = objects if isinstance(objects, dict) else getattr(objects, "__dict__", {})
        by_text = {str(name): item for name, item in members.items()}
        return {name: _with_bytes(item, by_text.get(name)) for name, item in plain.items()}
    return plain


def _with_objects(plain: Any, objects: Any) -> Any:
    """Put the Decimals and times back into pydantic's JSON, unless the model has its own form for them."""
    if isinstance(objects, _KEPT):
        return objects if plain == sys.modules["pydantic_core"].to_jsonable_python(objects) else plain
    if type(objects) is bytes and sql_bytes(plain) is not None:
        return objects  # as a text, it would be read as other bytes
    if type(objects) is timedelta and plain == sys.modules["pydantic_core"].to_jsonable_python(objects):
        return msgspec.to_builtins(objects)  # pydantic writes 365 days as a year, which SQL compares as 360 days
    if isinstance(objects, set | frozenset) and all(isinstance(item, _KEPT) for item in objects):
        return list(objects) if type(plain) is list else plain  # the two dumps may differ in their order
    if type(plain) is list and len(plain) > 8 and _NUMBERS.issuperset(map(type, plain)):
        return plain  # a vector would take much longer item by item
    if type(plain) is list and hasattr(objects, "__len__") and len(plain) == len(objects):
        return list(map(_with_objects, plain, objects))
    if type(plain) is dict and isinstance(objects, dict) and len(plain) == len(objects):
        return dict(zip(plain, map(_with_objects, plain.values(), objects.values()), strict=True))
    if type(plain) is dict:
        return {name: _with_objects(item, getattr(objects, name, None)) for name, item in plain.items()}
    return plain
