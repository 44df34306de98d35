"""Carry out the commands for hashes. A hash is a JSON object, so KVQL can search it by its fields.

The rule for values also applies to fields: the text of an integer becomes a number, other text a JSON string. Fields
that only KVQL clients write, such as arrays, are read as JSON text. JSON has no bytes, so a value that is not UTF-8
is kept as ``{"$base64": "…"}``.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import chain
from typing import Any, Final, TypeVar

import msgspec

from kvql import errors
from kvql.values import Json, Type
from kvql.values.json_text import STORED_NULL
from kvql.values.sql_types import named
from kvql_server.catalog.records import Field
from kvql_server.engines.base import Entry
from kvql_server.frontends.redis.glob import LENGTH_MAX, TOGETHER, matcher
from kvql_server.frontends.redis.pairs import Pairs
from kvql_server.frontends.redis.replies import OK, Refusal
from kvql_server.frontends.redis.strings import INFINITY, SYNTAX, decimal_sum, sum_of
from kvql_server.frontends.redis.values import WRONG_TYPE, integer_of, is_hash, key_of, position_of, value_of
from kvql_server.model.facts import Kind, of_fields
from kvql_server.model.redis_texts import bytes_of_field
from kvql_server.statements.keys import AT_ONCE_MAX

T = TypeVar("T")
_LONG: Final = 16_384
"""The length of a JSON text, in characters, above which a thread decodes and encodes it."""
_NAMES_BYTES: Final = 1_000
_VAGUE: Final = {Kind.SET: Kind.SET_IF_CHANGED, Kind.ADDED: Kind.COMPUTED}
"""If the names of the written fields are longer, the facts only describe the whole hash, with these kinds."""
_BYTES: Final = "$base64"
_SIMPLE: Final = frozenset({str, int})
_encode: Final = msgspec.json.Encoder().encode
Fields = dict[str, Any]


# ── fields ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def _field_of(data: bytes) -> Any:
    value = value_of(data)
    return {_BYTES: b64encode(data).decode()} if type(value) is bytes else value


def _bytes_of(field: Any) -> bytes:
    if type(field) is dict and len(field) == 1 and type(field.get(_BYTES)) is str:
        with suppress(ValueError):
            return b64decode(field[_BYTES], validate=True)
    return bytes_of_field(field)


def _dump(fields: Fields) -> Json:
    """Return what ``Json.dump`` returns. For texts and integers, msgspec needs a fifth of the time."""
    if _SIMPLE.issuperset(map(type, fields.values())):
        return Json(msgspec.json.format(_encode(fields), indent=0).decode())
    return Json.dump(fields)


def _name_of(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise errors.error(errors.INVALID, "the name of a field in a hash must be UTF-8 text") from None


def _new_fields(arguments: tuple[bytes, ...], command: str) -> Fields:
    if len(arguments) % 2:
        raise Refusal(f"ERR wrong number of arguments for '{command}' command")
    given = {}
    for at in range(0, len(arguments), 2):
        given[_name_of(arguments[at])] = _field_of(arguments[at + 1])
    return given


# ── pairs ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def _json_of(entry: Entry | None) -> Json | None:
    if entry is None:
        return None
    value = entry.value
    if type(value) is not Json or not is_hash(value):
        raise Refusal(WRONG_TYPE)
    return value


async def _read(pairs: Pairs, key: bytes, function: Callable[[Mapping[str, Any]], T], count: int = 1) -> T:
    """Return the result of ``function`` for the fields of a hash. There are no fields if the key does not exist.
    ``count`` is the number of arguments that the function uses."""
    name = key_of(key)
    value = _json_of(pairs.count_lookup(name, await pairs.get(name)))

    def read() -> T:
        fields = {} if value is None else value.load()
        for column in pairs.fields:
            if named(column.type).stored is Type.JSON and fields.get(column.name) == STORED_NULL:
                fields[column.name] = None
        return function(fields)

    return await pairs.call.work.aside(read) if _is_long(value, count) else read()


async def _change(
    pairs: Pairs, key: bytes, function: Callable[[Fields], T], named: tuple[bytes, ...], kind: Kind = Kind.SET
) -> T:
    """Let ``function`` change the fields of a hash, and return its result. A hash without fields is deleted. ``named``
    are the fields that it writes, and ``kind`` says how."""
    name = key_of(key)
    entry = await pairs.get(name)
    value = _json_of(entry)
    if _is_long(value, 2 * len(named)):
        result, new = await pairs.call.work.aside(lambda: _changed(value, function))
    else:
        result, new = _changed(value, function)
    if new is not None:
        if value is None or new.text != value.text:
            is_short = len(named) <= AT_ONCE_MAX and sum(map(len, named)) <= _NAMES_BYTES
            facts = _facts(kind, named) if is_short else _VAGUE[kind].value
            await pairs.replace(name, entry, *_as_row(pairs.fields, value, new), facts=facts)
    elif value is not None and value.text != "{}":  # a KVQL client has stored it empty, so no field was deleted
        await pairs.delete((name,))
    return result


@lru_cache(maxsize=256)
def _facts(kind: Kind, named: tuple[bytes, ...]) -> str:
    return of_fields(kind, map(_name_of, named))


def _changed(value: Json | None, function: Callable[[Fields], T]) -> tuple[T, Json | None]:
    fields: Fields = {} if value is None else value.load()
    result = function(fields)
    return result, _dump(fields) if fields else None


def _as_row(columns: Sequence[Field], old: Json | None, new: Json) -> tuple[Json, frozenset[str]]:
    """Return a changed hash for a table, and the columns that it keeps. A changed column gets the client's text, which
    it reads as its own type."""
    if not columns:
        return new, frozenset()
    before, row = {} if old is None else old.load(), new.load()
    kept = set[str]()
    for column in columns:
        name, stored = column.name, named(column.type).stored
        if old is not None and before.get(name) == row.get(name):
            kept.add(name)
        elif stored is Type.BYTES and type(row.get(name)) is dict:
            row[name] = "\\x" + _bytes_of(row[name]).hex()
        elif stored not in (Type.JSON, Type.NULL) and type(row.get(name)) is int:
            row[name] = str(row[name])
    return _dump(row), frozenset(kept)


def _is_long(value: Json | None, count: int) -> bool:
    """Return whether a thread must compute a command with ``count`` arguments for this hash."""
    return count > AT_ONCE_MAX or (value is not None and len(value.text) > _LONG)


# ── reading ───────────────────────────────────────────────────────────────────────────────────────────────────────────


async def hget(pairs: Pairs, key: bytes, field: bytes) -> bytes | None:
    return (await hmget(pairs, key, field))[0]


async def hmget(pairs: Pairs, key: bytes, *wanted: bytes) -> list[bytes | None]:
    def shown(fields: Mapping[str, Any]) -> list[bytes | None]:
        names = [_name_of(name) for name in wanted]
        values = {name: _bytes_of(fields[name]) for name in fields.keys() & names}  # encode each only once
        return [values.get(name) for name in names]

    found = await _read(pairs, key, shown, len(wanted))
    pairs.count_reply(found)
    return found


async def hgetall(pairs: Pairs, key: bytes) -> dict[bytes, bytes]:
    found = await _read(pairs, key, _shown)
    pairs.count_reply(chain(found, found.values()))
    return found


def _shown(fields: Mapping[str, Any]) -> dict[bytes, bytes]:
    return {name.encode(): _bytes_of(value) for name, value in fields.items()}


async def hkeys(pairs: Pairs, key: bytes) -> list[bytes]:
    return list(await hgetall(pairs, key))


async def hvals(pairs: Pairs, key: bytes) -> list[bytes]:
    return list((await hgetall(pairs, key)).values())


async def hlen(pairs: Pairs, key: bytes) -> int:
    return await _read(pairs, key, len)


async def hexists(pairs: Pairs, key: bytes, field: bytes) -> int:
    return int(await hget(pairs, key, field) is not None)


async def hstrlen(pairs: Pairs, key: bytes, field: bytes) -> int:
    return len(await hget(pairs, key, field) or b"")


async def hscan(pairs: Pairs, key: bytes, cursor: bytes, *options: bytes) -> list[Any]:
    """Carry out HSCAN. It returns all fields at once, as Redis does for small hashes."""
    position_of(cursor)
    given = {name.upper(): value for name, value in zip(options[::2], options[1::2], strict=False)}
    bare = len(options) % 2 == 1 and options[-1].upper() == b"NOVALUES"
    if (len(options) % 2 and not bare) or given.keys() - {b"MATCH", b"COUNT"}:
        raise Refusal(SYNTAX)
    matches, found = matcher(key_of(given.get(b"MATCH", b"*"))), dict[bytes, bytes]()
    for number, (name, field) in enumerate((await hgetall(pairs, key)).items()):
        if not number % TOGETHER:
            await pairs.call.work.turn()
        if len(name) > LENGTH_MAX and b"MATCH" in given:
            raise Refusal(f"ERR MATCH works only if all fields have at most {LENGTH_MAX:,} bytes")
        if matches(name.decode()):
            found[name] = field
    return [b"0", list(found) if bare else [part for pair in found.items() for part in pair]]


# ── writing ───────────────────────────────────────────────────────────────────────────────────────────────────────────


async def hset(pairs: Pairs, key: bytes, *arguments: bytes, command: str = "hset") -> int:
    def add(fields: Fields) -> int:
        before = len(fields)
        fields.update(_new_fields(arguments, command))
        return len(fields) - before

    return await _change(pairs, key, add, arguments[::2])


async def hmset(pairs: Pairs, key: bytes, *arguments: bytes) -> Any:
    await hset(pairs, key, *arguments, command="hmset")
    return OK


async def hsetnx(pairs: Pairs, key: bytes, field: bytes, value: bytes) -> int:
    name, new = _name_of(field), _field_of(value)

    def add(fields: Fields) -> int:
        before = len(fields)
        fields.setdefault(name, new)
        return len(fields) - before

    return await _change(pairs, key, add, (field,))


async def hdel(pairs: Pairs, key: bytes, *wanted: bytes) -> int:
    def remove(fields: Fields) -> int:
        return len([fields.pop(name) for name in fields.keys() & {_name_of(name) for name in wanted}])

    return await _change(pairs, key, remove, wanted)


async def hincrby(pairs: Pairs, key: bytes, field: bytes, number: bytes) -> int:
    name, more = _name_of(field), integer_of(number)

    def add(fields: Fields) -> int:
        old = integer_of(_bytes_of(fields.get(name, 0)), "ERR hash value is not an integer")
        fields[name] = total = sum_of(old, more)
        return total

    return await _change(pairs, key, add, (field,), Kind.ADDED)


async def hincrbyfloat(pairs: Pairs, key: bytes, field: bytes, number: bytes) -> bytes:
    name = _name_of(field)
    if INFINITY.fullmatch(number):
        raise Refusal("ERR value is NaN or Infinity")

    def add(fields: Fields) -> bytes:
        total = decimal_sum(_bytes_of(fields.get(name, 0)), number, "ERR hash value is not a float")
        fields[name] = value_of(total)
        return total

    return await _change(pairs, key, add, (field,), Kind.ADDED)
