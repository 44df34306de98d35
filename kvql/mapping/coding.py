"""Choose how a dict converts its values, and name the option that helps when it refuses a key or a value."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvql import errors
from kvql.mapping.options import no_effect
from kvql.mapping.values import Coder, check_coders, decoder_for, unchanged
from kvql.support.imports import load
from kvql.values import from_python
from kvql.values.texts import quote

if TYPE_CHECKING:
    from kvql.mapping.typed import Converter

PICKLE: Final = "pickle"
_PROTOCOL: Final = 5
"""Fixed, so that programs on all supported Pythons can share a store."""
_ANY_KEYS: Final = "open the store with any_keys=True"
_OBJECTS: Final = "open the store with type= set to the class of its values, or with pickle=True to store any object"


class Outdated(Exception):
    """A memoized result was stored by a version of its class that had other fields."""


class Holder(Enum):
    """What holds a value."""

    PAIR = auto()
    CACHE = auto()
    """A pair in a cache, which may be a memoized result."""
    LIST = auto()
    QUEUE = auto()
    RESULT = auto()
    """The value is the result of a memoized function."""
    HISTORY = auto()
    """The value can't be migrated, so its fields aren't compared with those of its class."""


class TableColumn(NamedTuple):
    """What a typed dict needs to know about a column of its table."""

    type_name: str
    is_generated: bool
    has_default: bool


class Place(NamedTuple):
    """Where the values of a type are stored. This decides how they are migrated when their class changes."""

    holder: Holder
    name: str
    """The name of the namespace or queue."""
    columns: tuple[tuple[str, TableColumn], ...] = ()
    """If the namespace is a table, its columns with their names."""

    def subject(self, key: str) -> str:
        """Name a value in a message. In a queue, ``key`` is the ID of the job."""
        if self.holder is Holder.QUEUE:
            return f"job {key} in queue {self.name}"
        return f"the value of {quote(key)}" if key else "a stored value"


class Coding(NamedTuple):
    encode: Coder
    decode: Coder
    encoding: str = ""
    """``pickle``, or ``type:`` and a name. Then ``decode`` also takes a ``Json``, and the key for its errors."""

    @property
    def converter(self) -> Converter | None:
        """The object that converts the values of ``type=``, or None for the other options."""
        owner: Any = self.decode
        return owner.__self__ if self.encoding not in ("", PICKLE) else None

    def at(self, place: Place) -> Coding:
        """Return the coding for the values in one place. Only ``type=`` depends on the place."""
        if self.converter is None:
            return self
        converter = self.converter.at(place)
        return Coding(converter.encode, converter.decode, self.encoding)


def coding_for(kind: Any, encoder: Coder | None, decoder: Coder | None, *, pickle: bool, floats: bool) -> Coding:
    """Check the options for values. ``kind`` is the argument ``type``."""
    check_coders(encoder, decoder)
    if not isinstance(pickle, bool):  # the text "false" from a configuration must not allow the store to run code
        raise TypeError(f"pickle must be True or False, not {pickle!r}")
    if kind is None and not pickle:
        return Coding(encoder or unchanged, decoder_for(decoder, floats=floats))
    if encoder or decoder or (pickle and kind is not None):
        raise TypeError("type=, pickle=True and encoder=/decoder= are mutually exclusive")
    if floats:
        raise no_effect("floats", "with type= or pickle=True")
    if pickle:
        return Coding(pickled, unpickled, PICKLE)
    converter = load("kvql.mapping.typed").Converter(kind)
    name = f"{kind.__module__}.{kind.__qualname__}" if isinstance(kind, type) else repr(kind)
    return Coding(converter.encode, converter.decode, "type:" + name.replace("__mp_main__", "__main__"))


def pickled(value: Any) -> bytes:
    import pickle

    return pickle.dumps(value, _PROTOCOL)


def unpickled(stored: Any, key: str = "") -> Any:
    import pickle

    try:
        return pickle.loads(stored)  # noqa: S301 - the program has passed pickle=True
    except Exception as e:
        subject = f"the value of {quote(key)}" if key else "a stored value"
        reason = f"{type(e).__name__}: {e}" if type(stored) is bytes else "it was stored without pickle"
        hint = "replace or delete the value, or open the store without pickle=True to read the raw data"
        raise errors.error(errors.BAD_CAST, f"cannot unpickle {subject}: {reason}", hint=hint) from e


def explain(error: errors.Error, parameters: Sequence[Any], *, is_encoded: bool) -> None:
    """Remove our statement from an error, and add the option that helps. The first parameter is the key, if any."""
    from kvql.v1 import kvql_pb2 as pb

    error.span = None
    error.source = None
    if error.sqlstate not in (errors.INVALID, errors.OVERFLOW):
        return
    if error.part == pb.PART_KEY or not all(map(_is_parameter, parameters[:1])):
        error.hint = error.hint or _ANY_KEYS  # the server's hint is for a namespace that refuses dots and spaces
    elif is_encoded:
        return
    elif not all(map(_is_parameter, parameters)):
        error.hint = _OBJECTS
    elif error.part == pb.PART_VALUE:
        error.hint = (
            f"{error.hint}; kvql.open accepts max_value_bytes, "
            "and with pickle=True, a new namespace accepts any object of up to 16 MiB"
        )


def _is_parameter(value: Any) -> bool:
    try:
        from_python(value)
    except errors.Error:
        return False
    return True
