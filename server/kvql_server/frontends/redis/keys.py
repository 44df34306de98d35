"""Carry out the commands that name or list keys."""

from __future__ import annotations

from typing import Any

from kvql_server.collections import kinds
from kvql_server.frontends.redis.client import namespace_of
from kvql_server.frontends.redis.pairs import Pairs
from kvql_server.frontends.redis.replies import OK, SYNTAX, Refusal, Status
from kvql_server.frontends.redis.values import integer_of, key_of, type_of
from kvql_server.model.commit_statement_format import ANY_KEYS, OWN_KEYS


async def delete(pairs: Pairs, *keys: bytes) -> int:
    count = await pairs.delete(await pairs.names(keys))
    if count < len(keys):  # if it has deleted nothing, its transaction may still build the keys anew
        pairs.note_read(ANY_KEYS if count else OWN_KEYS)
    return count


async def exists(pairs: Pairs, *keys: bytes) -> int:
    """Return how many of the keys exist. A key that is named twice counts twice."""
    return sum(await pairs.read(await pairs.names(keys), lambda _, entry: entry is not None))


async def touch(pairs: Pairs, *keys: bytes) -> int:
    """Do the same as ``exists``, and count the pairs as read, so that a cache keeps them."""
    names = await pairs.names(keys)
    return sum(await pairs.read(names, lambda name, entry: pairs.count_lookup(name, entry) is not None))


async def type_(pairs: Pairs, key: bytes) -> Any:
    entry = await pairs.get(key_of(key))
    return Status(b"none" if entry is None else type_of(entry.value))


async def rename(pairs: Pairs, key: bytes, new: bytes) -> Any:
    await _move(pairs, key, new, over=True)
    return OK


async def renamenx(pairs: Pairs, key: bytes, new: bytes) -> int:
    return await _move(pairs, key, new, over=False)


async def _move(pairs: Pairs, key: bytes, new: bytes, *, over: bool) -> int:
    name, to = key_of(key), key_of(new)
    entry, there = await pairs.read((name, to), lambda _, found: found)
    if entry is None:
        raise Refusal("ERR no such key")
    if there is not None and not over:
        return 0
    if name != to:
        await pairs.rename(name, entry, to)
    return 1


async def copy(pairs: Pairs, key: bytes, new: bytes, *options: bytes) -> int:
    """Carry out COPY with the options DB and REPLACE."""
    namespace, over, left = pairs.namespace, False, list(options)[::-1]
    while left:
        option = left.pop().upper()
        if option == b"DB" and left:
            namespace = _numbered(left.pop())
        elif option == b"REPLACE":
            over = True
        else:
            raise Refusal(SYNTAX)
    return await _copy(pairs, key_of(key), namespace, key_of(new), over=over)


async def move(pairs: Pairs, key: bytes, database: bytes) -> int:
    name = key_of(key)
    return await _copy(pairs, name, _numbered(database), name, over=False) and await pairs.delete((name,))


def _numbered(database: bytes) -> str:
    if integer_of(database) < 0:
        raise Refusal("ERR DB index is out of range")
    return namespace_of(database)


async def _copy(pairs: Pairs, key: str, namespace: str, new: str, *, over: bool) -> int:
    if (namespace, new) == (pairs.namespace, key):
        raise Refusal("ERR source and destination objects are the same")
    entry = await pairs.get(key)
    kept = pairs.columns
    collection = None if entry is None else await pairs.collection_of(key, entry)
    is_secret = await pairs.is_secret()
    with pairs.using(namespace):
        pairs.authorize_write()
        if is_secret and not await pairs.is_secret():
            raise Refusal("ERR the source database is secret, but the destination is not")
        if entry is None or (not over and await pairs.get(new) is not None):
            return 0
        pairs.note_read(OWN_KEYS)
        if collection is None:
            await pairs.put({new: entry.value}, entry.expires_at, kept)
        else:
            await kinds.copy(collection, namespace, new)
    return 1


async def dbsize(pairs: Pairs) -> int:
    return await pairs.count()


async def flushdb(pairs: Pairs, *options: bytes) -> Any:
    return await _flush(pairs, [pairs.namespace], options)


async def flushall(pairs: Pairs, *options: bytes) -> Any:
    """Carry out FLUSHDB for each numbered database. Namespaces with other names belong to KVQL's own clients."""
    return await _flush(pairs, await pairs.databases(), options)


async def _flush(pairs: Pairs, namespaces: list[str], options: tuple[bytes, ...]) -> Any:
    if [option.upper() for option in options] not in ([], [b"ASYNC"], [b"SYNC"]):
        raise Refusal(SYNTAX)
    for namespace in namespaces:
        with pairs.using(namespace):
            pairs.authorize_write()
            await pairs.clear()
    return OK
