"""Translate the commands of Redis and RedisJSON. ``COMMANDS`` also gives the table in the manual.

The key of a command such as LRANGE can be a collection, or a JSON value: an array, or an object of scores. The hint has
a statement for each, unless its caller knows the key. Commands that change a part of a JSON value become INSERT … ON
CONFLICT, because UPSERT would remove the time to live.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import partial
from typing import Final

from kvql import ast
from kvql.hints.etcdctl import dump
from kvql.hints.reading import (
    QUOTED,
    Binary,
    command_words,
    duration,
    integer,
    json_path,
    literal,
    quote_root_pattern,
    typed,
)
from kvql.hints.writing import (
    IS_DOCUMENT,
    Advice,
    Untranslatable,
    at_path,
    bounded,
    constant,
    for_pattern,
    has_key,
    json_text,
    key_word,
    matches_glob,
    preview_of_delete,
    short_value,
    transfer,
    where,
)
from kvql.printer.words import members_of
from kvql.printer.words import namespace as namespace_word
from kvql.values import quote

TypeOf = Callable[[str], str | None]
"""Returns the ``key.type`` of a key, or None if the key doesn't exist."""
_Words = Sequence[str]
_Template = str | Callable[[_Words], str]
"""A text for ``str.format``, or a function that chooses one for the arguments.

``{0}`` is the first argument, ``{all}`` are all, ``{rest}`` those after the first, and ``{more}`` those after the
second. The name of a spelling follows the colon.
"""


def _number(word: str) -> str:
    if not isinstance(typed(word), int | Decimal):
        raise Untranslatable
    return word


def _json(word: str) -> object:
    """Read a JSON argument. Plain words have lost their only quotes, as in ``JSON.SET k $.name "Ann"``."""
    return word if word[:1].isalpha() and word not in ("true", "false", "null") else literal(word)


def _one_path(word: str) -> str:
    path = json_path(word)
    if ... in path:
        raise Untranslatable("[*] in this command", "use FOR item IN array … END")
    return at_path(path)


def _json_read(word: str) -> str:
    if part := re.fullmatch(r"(.*)\[(-?[0-9]+)?:(-?[0-9]+)?\]", word):
        bounds = ", ".join(filter(None, [part[2] or "0", part[3]]))
        return f"slice({_one_path(part[1])}, {bounds})"
    if not re.search(r"\?|\.\.|\.\*|[0-9],", word):
        return at_path(json_path(word))
    word = re.sub(r"'([\w -]*)'", r'"\1"', word)
    if re.search(r"'|=~|\[[-0-9]*:", word):
        raise Untranslatable(f"the path {word}")
    path = re.sub(r"\[\?(\(.*?\))\]", r"[*] ? \1", word)
    if ".." in path:  # the lax mode would find the members of an array's items twice
        path = "strict " + re.sub(r"\.\.(\w+)", r".** ? (exists(@.\1)).\1", path)
    return f"jsonb_path_query_array(value, {quote(path)})"


_SPELLINGS: Final[dict[str, Callable[[str], str]]] = {
    "key": key_word,
    "text": quote,
    "name": json_text,
    "glob": matches_glob,
    "number": _number,
    "int": lambda word: str(integer(word)),
    "negated": lambda word: str(-integer(word)),
    "end": lambda word: "" if word == "-1" else f", {integer(word) + 1}",
    "s": duration,
    "ms": lambda word: duration(f"{word}ms"),
    "value": lambda word: word if isinstance(word, Binary) else constant(typed(word)),
    "item": lambda word: json_text(typed(word)),
    "field": lambda word: at_path([word]),
    "path": _one_path,
    "paths": lambda word: at_path(json_path(word)),
    "read": _json_read,
    "json": lambda word: short_value(_json(word)),
    "json_item": lambda word: json_text(_json(word)),
}


class _Arguments:
    def __init__(self, *words: str) -> None:
        self._words = words

    def __format__(self, spelling: str) -> str:
        if spelling != "value" and any(isinstance(word, Binary) for word in self._words):
            raise Untranslatable("binary data in this position", "write bytes as x'00ff'")
        return ", ".join(map(_SPELLINGS[spelling], self._words))


_COLLECTIONS: Final = {"LIST": "a list", "SET": "a set", "ZSET": "a sorted set", "HASH": "a hash", "STREAM": "a stream"}
_LENGTH: Final = "CASE key.type WHEN 'BYTES' THEN key.size ELSE octet_length(value::text) END AS length"
_ONE: Final = " WHERE key = {0:text}"
_SCORES: Final = "FROM {ns} AS z, jsonb_each(z.value) AS e WHERE z.key = {0:text}"
_EXPIRY: Final = {"EX": "s", "PX": "ms"}


def _read(items: str) -> str:
    return f"SELECT {items}{_ONE}"


def _change(clause: str) -> str:
    return f"UPDATE {{ns}} {clause}{_ONE}"


def _create_or_set(new: str, assignments: str) -> str:
    return f"INSERT VALUES ({{0:text}}, {new}) ON CONFLICT DO UPDATE SET {assignments}"


def _count(amount: str) -> str:
    return _create_or_set(amount, f"value = value + {amount} RETURNING value")


def _pairs(words: _Words, start: int, template: str) -> str:
    """Repeat a template for each two arguments, which it calls A and B."""
    if (len(words) - start) % 2:
        raise Untranslatable
    return ", ".join(template.replace("A", str(at)).replace("B", str(at + 1)) for at in range(start, len(words), 2))


def _members(member: str, assignment: str, words: _Words) -> str:
    return _create_or_set("{{" + _pairs(words, 1, member) + "}}", _pairs(words, 1, assignment))


def _options(words: _Words, start: int, flags: str, valued: str) -> dict[str, int]:
    """Return the options from ``start`` on, each with the position of its last word."""
    found = {}
    at = start
    while at < len(words):
        name = words[at].upper()
        if name in valued.split() and at + 1 < len(words):
            at += 1
        elif name not in flags.split():
            raise Untranslatable
        found[name] = at
        at += 1
    return found


def _set(words: _Words) -> str:
    options = _options(words, 2, "NX XX GET KEEPTTL", "EX PX")
    times = [f"{{{options[name]}:{unit}}}" for name, unit in _EXPIRY.items() if name in options]
    if len(times) + ("KEEPTTL" in options) > 1 or ("NX" in options and options.keys() & {"XX", "GET"}):
        raise Untranslatable
    ttl = f" TTL {times[0]}" if times else ""
    insert = "INSERT VALUES ({0:text}, {1:value})" + ttl
    if "NX" in options:
        return insert + " ON CONFLICT DO NOTHING"
    if options.keys() <= _EXPIRY.keys():
        return "UPSERT {0:key} {1:value}" + ttl
    change = "SET value = {1:value}"
    if "KEEPTTL" not in options:
        change += f", key.ttl = {times[0] if times else 'NULL'}"
    returning = " RETURNING old.value" if "GET" in options else ""
    return (_change(change) if "XX" in options else f"{insert} ON CONFLICT DO UPDATE {change}") + returning


def _getex(words: _Words) -> str:
    (name, at), *others = _options(words, 1, "PERSIST", "EX PX").items()
    if others:
        raise Untranslatable
    ttl = f"{{{at}:{_EXPIRY[name]}}}" if name in _EXPIRY else "NULL"
    return _change(f"SET key.ttl = {ttl}") + " RETURNING value"


def _scan(words: _Words) -> str:
    integer(words[0])
    options = _options(words, 1, "", "MATCH COUNT TYPE")  # COUNT is the size of a page, and not a limit
    conditions = [f"{{{options['MATCH']}:glob}}"] if "MATCH" in options else []
    if "TYPE" in options:
        conditions.append(_has_type(words[options["TYPE"]].upper()))
    return f"SELECT key{where(conditions)}" if conditions else "SHOW KEYS"


def _has_type(name: str) -> str:
    """Return the condition for one of the types of Redis. A small hash is stored as a JSON object."""
    if name == "STRING":
        return f"key.type NOT IN ('JSON', {', '.join(map(quote, _COLLECTIONS))})"
    if name not in _COLLECTIONS:
        raise Untranslatable
    return f"(key.type = 'HASH' OR key.type = 'JSON' AND {IS_DOCUMENT})" if name == "HASH" else f"key.type = '{name}'"


def _expire(words: _Words) -> str:
    if len(words) == 2:
        return "DELETE FROM {ns}" + _ONE if words[1] == "0" else "EXPIRE {0:key} {1:s}"
    tests = {
        "NX": "key.ttl IS NULL",
        "XX": "key.ttl IS NOT NULL",
        "GT": "key.ttl < {1:s}",
        "LT": "(key.ttl IS NULL OR key.ttl > {1:s})",
    }
    return " AND ".join(
        [_change("SET key.ttl = {1:s}"), *[tests[name] for name in _options(words, 2, "NX XX GT LT", "")]]
    )


def _flush(words: _Words) -> str:
    _options(words, 0, "ASYNC SYNC", "")
    return "DELETE FROM {ns}"


def _scores(column: str, words: _Words) -> str:
    """Return the conditions for the range of scores in the second and third argument."""
    _options(words, 3, "WITHSCORES", "")
    low = "" if words[1].lower() == "-inf" else f" AND {column} >= {{1:number}}"
    high = "" if words[2].lower() in ("inf", "+inf") else f" AND {column} <= {{2:number}}"
    return f" AND {column} BETWEEN {{1:number}} AND {{2:number}}" if low and high else low + high


def _getrange(words: _Words) -> str:
    first, last = map(integer, words[1:])
    text = "value::text" if last == -1 else f"left(value::text, {last + 1})"
    start = first + 1 if first >= 0 else f"length(value::text) - {-first - 1}"
    return _read(f"substr({text}, {start})")


def _ranked(direction: str, words: _Words) -> str:
    first, last = map(integer, words[1:3])
    if "REV" in _options(words, 3, "WITHSCORES REV", ""):
        direction = " DESC"
    if first < 0 or last < -1:
        raise Untranslatable
    limit = "" if last == -1 else f" LIMIT {max(last - first + 1, 0)}"
    offset = f" OFFSET {first}" if first else ""
    return f"SELECT e.key, e.value {_SCORES} ORDER BY e.value{direction}, e.key{direction}{limit}{offset}"


def _json_set(words: _Words) -> str:
    options = _options(words, 3, "NX XX", "")
    if not json_path(words[1]) and "XX" not in options:
        action = "NOTHING" if options else "UPDATE SET value = excluded.value"
        return "INSERT VALUES ({0:text}, {2:json}) ON CONFLICT DO " + action
    tests = {"NX": " AND {1:path} IS MISSING", "XX": " AND {1:path} IS NOT MISSING"}
    return _change("SET {1:paths} = {2:json}") + "".join(tests[name] for name in options)


def _json_delete(words: _Words) -> str:
    return _change("REMOVE {1:paths}") if json_path(words[1]) else "DELETE FROM {ns}" + _ONE


def _json_mget(words: _Words) -> str:
    return _verbatim(f"SELECT key, {_json_read(words[-1])} WHERE {has_key(*words[:-1])}")


def _verbatim(statement: str) -> str:
    """Return the template for a finished statement."""
    return statement.replace("{", "{{").replace("}", "}}")


def _copy(words: _Words) -> str:
    options = _options(words, 2, "REPLACE", "DB")
    into = database(words[options["DB"]]) if "DB" in options else ""
    return _verbatim(transfer("COPY", *words[:2], into=into, overwrites="REPLACE" in options).statement)


def _lrem(words: _Words) -> str:
    count = integer(words[1])
    if count not in (0, 1):
        raise Untranslatable
    if count == 0:
        return _change("SET value = array_remove(value, {2:value})")
    return _change("SET value = value - index_of(value, {2:value})") + " AND {2:value} IN value"


COMMANDS: Final[dict[tuple[str, str], _Template]] = {
    # strings
    ("GET HGETALL SMEMBERS", "k"): "GET {0:key}",
    ("MGET", "k …"): "SELECT key, value WHERE key IN ({all:text})",
    ("STRLEN", "k"): _read(_LENGTH),
    ("GETRANGE SUBSTR", "k 0 4"): _getrange,
    ("SET", "k v …"): _set,
    ("SETEX", "k 60 v"): "UPSERT {0:key} {2:value} TTL {1:s}",
    ("PSETEX", "k 500 v"): "UPSERT {0:key} {2:value} TTL {1:ms}",
    ("SETNX", "k v"): lambda words: _set([*words, "NX"]),
    ("GETSET", "k v"): lambda words: _set([*words, "GET"]),
    ("GETDEL", "k"): "DELETE {0:key}",
    ("GETEX", "k PERSIST …"): _getex,
    ("MSET", "k v …"): lambda words: "UPSERT " + _pairs(words, 0, "{A:key} {B:value}"),
    ("MSETNX", "new v …"): lambda words: "INSERT VALUES " + _pairs(words, 0, "({A:text}, {B:value})"),
    ("APPEND", "k v"): _create_or_set("{1:text}", "value = value || {1:text}"),
    ("INCR", "n"): _count("1"),
    ("DECR", "n"): _count("-1"),
    ("INCRBY INCRBYFLOAT", "n 5"): _count("{1:number}"),
    ("DECRBY", "n 5"): _count("{1:negated}"),
    # keys
    ("DEL UNLINK", "k …"): "DELETE FROM {ns} WHERE key IN ({all:text})",
    ("EXISTS TOUCH", "k …"): "HAS {all:key}",
    ("TYPE", "k"): _read("key.type"),
    ("RENAME RENAMENX", "k new"): lambda words: _verbatim(transfer("RENAME", *words).statement),
    ("COPY", "k new …"): _copy,
    ("MOVE", "k 1"): lambda words: _verbatim(transfer("RENAME", words[0], None, into=database(words[1])).statement),
    ("KEYS", "k*"): lambda words: "SHOW KEYS" if words[0] == "*" else "SELECT key WHERE {0:glob}",
    ("MEMORY_USAGE", "k"): _read("key.size"),
    ("SCAN", "0 …"): _scan,
    ("RANDOMKEY", ""): "SELECT key FROM {ns} ORDER BY random() LIMIT 1",
    ("DBSIZE", ""): "COUNT",
    ("FLUSHDB", "…"): _flush,
    # expiry
    ("EXPIRE", "k 60 …"): _expire,
    ("PEXPIRE", "k 500"): "EXPIRE {0:key} {1:ms}",
    ("EXPIREAT", "k 4000000000"): _change("SET key.expires_at = to_timestamp({1:int})"),
    ("PEXPIREAT", "k 4000000000000"): _change("SET key.expires_at = to_timestamp({1:int} / 1000.0)"),
    ("PERSIST", "k"): "PERSIST {0:key}",
    ("TTL PTTL", "k"): _read("key.ttl"),
    ("EXPIRETIME PEXPIRETIME", "k"): _read("key.expires_at"),
    # hashes and sorted sets
    ("HGET HMGET ZSCORE", "h f …"): _read("{rest:field}"),
    ("HKEYS", "h"): _read("json_keys(value)"),
    ("HVALS", "h"): "SELECT e.value " + _SCORES,
    ("HLEN LLEN SCARD ZCARD", "h"): _read("json_length(value)"),
    ("HEXISTS", "h f"): _read("{1:field} IS NOT MISSING"),
    ("HSTRLEN", "h f"): _read("octet_length({1:field}::text)"),
    ("HSET HMSET", "h f v …"): partial(_members, "{A:name}: {B:item}", "{A:field} = {B:value}"),
    ("HSETNX", "h f v"): _create_or_set("{{{1:name}: {2:item}}}", "{1:field} = {2:value} WHERE {1:field} IS MISSING"),
    ("HDEL ZREM", "h f …"): _change("REMOVE {rest:field}"),
    ("HINCRBY HINCRBYFLOAT", "h f 5"): _create_or_set(
        "{{{1:name}: {2:number}}}", "{1:field} = coalesce({1:field}, 0) + {2:number}"
    ),
    ("ZADD", "h 5 f …"): partial(_members, "{B:name}: {A:number}", "{B:field} = {A:number}"),
    ("ZINCRBY", "h 5 f"): _create_or_set("{{{2:name}: {1:number}}}", "{2:field} = coalesce({2:field}, 0) + {1:number}"),
    ("ZRANGE", "h 0 9 …"): partial(_ranked, ""),
    ("ZREVRANGE", "h 0 9 …"): partial(_ranked, " DESC"),
    ("ZRANGEBYSCORE", "h 1 5 …"): lambda words: (
        f"SELECT e.key{', e.value' if words[3:] else ''} {_SCORES}{_scores('e.value', words)} ORDER BY e.value, e.key"
    ),
    # lists and sets
    ("RPUSH", "l v …"): _create_or_set("[{rest:item}]", "value = array_cat(value, excluded.value)"),
    ("LPUSH", "l v …"): _create_or_set("[{reversed:item}]", "value = array_cat(excluded.value, value)"),
    ("LPOP", "l"): _change("REMOVE value[0]") + " RETURNING old.value[0]",
    ("RPOP", "l"): _change("REMOVE value[-1]") + " RETURNING old.value[-1]",
    ("LRANGE", "l 0 9"): _read("slice(value, {1:int}{2:end})"),
    ("LTRIM", "l 0 9"): _change("SET value = slice(value, {1:int}{2:end})") + " AND jsonb_typeof(value) = 'array'",
    ("LINDEX", "l 0"): _read("value[{1:int}]"),
    ("LPOS", "l v"): _read("index_of(value, {1:value})"),
    ("LSET", "l 0 v"): _change("SET value[{1:int}] = {2:value}"),
    ("LREM", "l 0 v"): _lrem,
    ("SADD", "l v …"): lambda words: _create_or_set(
        "[{distinct:item}]", f"value = array_cat({_without(words)}, excluded.value)"
    ),
    ("SREM", "l v …"): lambda words: _change(f"SET value = {_without(words)}"),
    ("SUNION", "l …"): "SELECT DISTINCT elem FROM {ns}, unnest(value) AS elem WHERE key IN ({all:text})",
    ("SINTER", "l …"): lambda words: (
        "SELECT elem FROM {ns}, unnest(value) AS elem WHERE key IN ({all:text}) GROUP BY elem"
        f" HAVING count(DISTINCT key) = {len(set(words))}"
    ),
    ("SISMEMBER", "l v"): _read("{1:value} IN value"),
    # RedisJSON
    ("JSON.GET", "j $.n …"): _read("{rest:read}"),
    ("JSON.MGET", "j $.n …"): _json_mget,
    ("JSON.SET", "j $.n 5 …"): _json_set,
    ("JSON.MERGE", 'j $ {"n":5}'): _change("SET {1:path} = json_patch(coalesce({1:path}, {{}}), {2:json})"),
    ("JSON.DEL JSON.FORGET", "j $.n"): _json_delete,
    ("JSON.TYPE", "j $.n"): _read("jsonb_typeof({1:path})"),
    ("JSON.NUMINCRBY", "j $.n 5"): _change("SET {1:path} = {1:path} + {2:number}") + " AND {1:path} IS NOT NULL",
    ("JSON.NUMMULTBY", "j $.n 5"): _change("SET {1:path} = {1:path} * {2:number}") + " AND {1:path} IS NOT NULL",
    ("JSON.TOGGLE", "j $.b"): _change("SET {1:path} = NOT {1:path}") + " AND {1:path} IS NOT NULL",
    ("JSON.STRLEN", "j $.s"): _read("length({1:path})"),
    ("JSON.STRAPPEND", """j $.s '"v"'"""): _change("SET {1:path} = {1:path} || {2:json}") + " AND {1:path} IS NOT NULL",
    ("JSON.OBJKEYS", "j $"): _read("json_keys({1:path})"),
    ("JSON.ARRLEN JSON.OBJLEN", "j $.a"): _read("json_length({1:path})"),
    ("JSON.ARRINDEX", "j $.a 5"): _read("index_of({1:path}, {2:json})"),
    ("JSON.ARRAPPEND", "j $.a 5 …"): _change("SET {1:path} = array_cat({1:path}, [{more:json_item}])"),
    ("JSON.ARRINSERT", "j $.a 0 5"): _change("SET {1:path} = jsonb_insert({1:path}, [{2:int}], to_jsonb({3:json}))")
    + " AND {1:path} IS NOT NULL",
    ("JSON.ARRTRIM", "j $.a 0 9"): _change("SET {1:path} = slice({1:path}, {2:int}{3:end})")
    + " AND jsonb_typeof({1:path}) = 'array'",
    ("JSON.ARRPOP", "j $.a"): _change("REMOVE {1:path}[-1]") + " RETURNING old.{1:path}[-1]",
    ("JSON.ARRPOP", "j $.a 0"): _change("REMOVE {1:path}[{2:int}]") + " RETURNING old.{1:path}[{2:int}]",
    # the connection
    ("MULTI", ""): "BEGIN",
    ("EXEC", ""): "COMMIT",
    ("DISCARD", ""): "ROLLBACK",
    ("MONITOR", ""): "WATCH {ns}",
    ("PING", ""): "SELECT 'PONG'",
    ("ECHO", "v"): "SELECT {0:text}",
    ("TIME", ""): "SELECT now()",
    ("INFO", "…"): lambda words: "SHOW NAMESPACES" if "".join(words).lower() in ("", "keyspace") else "SHOW STATUS",
}
"""The template for commands and an example of their arguments. The example gives their number; ``…`` allows more."""

_MEMBERS: Final = " FROM {members} WHERE key = {0:text}"
_ITEM_AT: Final = " AND member = (SELECT member" + _MEMBERS + " ORDER BY member%s)"


def _window(order: str, words: _Words) -> str:
    """Return the clauses for the indexes in the second and third argument."""
    first, last = map(integer, words[1:3])
    if first < 0 or last < -1:
        raise Untranslatable
    limit = "" if last == -1 else f" LIMIT {max(last - first + 1, 0)}"
    return order + limit + (f" OFFSET {first}" if first else "")


def _items(words: _Words) -> str:
    """Return the same as ``_window`` for a list, whose indexes can also count from its end."""
    first, last = map(integer, words[1:3])
    if first >= 0 and last >= -1:
        return _window("", words)
    if last >= 0:
        raise Untranslatable
    tail = "(SELECT member" + _MEMBERS + " ORDER BY member DESC LIMIT %d)"
    before_end = f" AND member NOT IN {tail % (-last - 1)}" if last < -1 else ""
    if first < 0:
        return f" AND member IN {tail % -first}{before_end}"
    return before_end + (f" OFFSET {first}" if first else "")


def _rank(direction: str) -> str:
    rank = f"row_number() OVER (ORDER BY score{direction}, member::text{direction}) - 1"
    return f"SELECT rank FROM (SELECT member, {rank} AS rank{_MEMBERS}) AS z WHERE member::text = {{1:text}}"


def _by_rank(is_reversed: bool, words: _Words) -> str:
    is_reversed |= "REV" in _options(words, 3, "WITHSCORES REV", "")
    return (
        "SELECT member, score"
        + _MEMBERS
        + _window(" ORDER BY score DESC, member::text DESC" if is_reversed else "", words)
    )


def _index(word: str) -> str:
    index = integer(word)
    return f" LIMIT 1 OFFSET {index}" if index >= 0 else f" DESC LIMIT 1 OFFSET {-index - 1}"


def _waiting_pop(words: _Words) -> str:
    return "POP {0:key} WAIT " + ("365d" if words[1] == "0" else "{1:s}")


def _remove_equal(words: _Words) -> str:
    count = integer(words[1])
    equal = _MEMBERS + " AND value::text = {2:text}"
    if count == 0:
        return "DELETE" + equal
    order = "member" if count > 0 else "member DESC"
    return f"DELETE{_MEMBERS} AND member IN (SELECT member{equal} ORDER BY {order} LIMIT {abs(count)})"


def _xadd(words: _Words) -> str:
    if not re.fullmatch(r"\*|[0-9]+-[0-9]+", words[1]):
        raise Untranslatable
    member = "NULL" if words[1] == "*" else "{1:text}"
    entry = "{{" + _pairs(words, 2, "{A:name}: {B:name}") + "}}"
    return f"INSERT MEMBERS (key, key.type, member, value) VALUES ({{0:text}}, 'STREAM', {member}, {entry})"


def _xrange(words: _Words) -> str:
    if list(words[1:]) != ["-", "+"]:
        raise Untranslatable
    return "SELECT member, value" + _MEMBERS


OF_COLLECTIONS: Final[dict[tuple[str, str], _Template]] = {
    ("RPUSH LPUSH", "l v …"): "PUSH {0:key} {rest:value}",
    ("LPOP", "l"): "POP {0:key}",
    ("SPOP", "s"): "DELETE" + _MEMBERS + " AND member IN (SELECT member" + _MEMBERS + " LIMIT 1) RETURNING member",
    ("BLPOP BRPOP", "l 1"): _waiting_pop,
    ("RPOP", "l"): "DELETE" + _MEMBERS + _ITEM_AT % " DESC LIMIT 1" + " RETURNING value",
    ("LLEN SCARD ZCARD XLEN", "l"): "SELECT count(*)" + _MEMBERS,
    ("LRANGE", "l 0 9"): lambda words: "SELECT value" + _MEMBERS + _items(words),
    ("LINDEX", "l 0"): lambda words: "SELECT value" + _MEMBERS + " ORDER BY member" + _index(words[1]),
    ("LSET", "l 0 v"): lambda words: "UPDATE {members} SET value = {2:value}" + _ONE + _ITEM_AT % _index(words[1]),
    ("LTRIM", "l 0 9"): lambda words: f"DELETE{_MEMBERS} AND member NOT IN (SELECT member{_MEMBERS}{_items(words)})",
    ("LREM", "l 0 v"): _remove_equal,
    ("SADD", "s v …"): lambda words: (
        "INSERT MEMBERS (key, key.type, member) VALUES "
        + ", ".join([f"({{0:text}}, 'SET', {{{at}:text}})" for at in range(1, len(words))])
    ),
    ("SMEMBERS", "s"): "SELECT member" + _MEMBERS,
    ("SRANDMEMBER", "s"): "SELECT member" + _MEMBERS + " ORDER BY random() LIMIT 1",
    ("SISMEMBER", "s v"): "SELECT count(*) > 0" + _MEMBERS + " AND member::text = {1:text}",
    ("SREM ZREM XDEL", "s v …"): "DELETE" + _MEMBERS + " AND member::text IN ({rest:text})",
    ("SUNION", "s …"): "SELECT DISTINCT member FROM {members} WHERE key IN ({all:text})",
    ("SINTER", "s …"): lambda words: (
        "SELECT member FROM {members} WHERE key IN ({all:text}) GROUP BY member HAVING count(*) = "
        + str(len(set(words)))
    ),
    ("ZADD", "z 5 v …"): lambda words: (
        "INSERT MEMBERS (key, score, member) VALUES " + _pairs(words, 1, "({0:text}, {A:number}, {B:text})")
    ),
    ("ZINCRBY", "z 5 v"): "INSERT MEMBERS (key, member, score) "
    + "SELECT {0:text}, {2:text}, coalesce(max(score), 0) + {1:number}"
    + _MEMBERS
    + " AND member::text = {2:text}",
    ("ZSCORE", "z v"): "SELECT score" + _MEMBERS + " AND member::text = {1:text}",
    ("ZRANGE", "z 0 9 …"): partial(_by_rank, False),
    ("ZREVRANGE", "z 0 9 …"): partial(_by_rank, True),
    ("ZRANGEBYSCORE", "z 1 5 …"): lambda words: (
        f"SELECT member{', score' if words[3:] else ''}{_MEMBERS}{_scores('score', words)}"
    ),
    ("ZCOUNT", "z 1 5"): lambda words: "SELECT count(*)" + _MEMBERS + _scores("score", words),
    ("ZREMRANGEBYSCORE", "z 1 5"): lambda words: "DELETE" + _MEMBERS + _scores("score", words),
    ("ZRANK", "z v"): _rank(""),
    ("ZREVRANK", "z v"): _rank(" DESC"),
    ("XADD", "x * f v …"): _xadd,
    ("XRANGE", "x - +"): _xrange,
}
"""The same as ``COMMANDS``, for a key that is a collection."""
_FIELDS: Final = _MEMBERS + " AND member::text IN ({rest:text})"
_OF_LARGE_HASHES: Final[dict[tuple[str, str], _Template]] = {
    ("HGET", "h f"): "SELECT value" + _FIELDS,
    ("HMGET", "h f …"): "SELECT member, value" + _FIELDS,
    ("HGETALL", "h"): "SELECT member, value" + _MEMBERS,
    ("HKEYS", "h"): "SELECT member" + _MEMBERS,
    ("HVALS", "h"): "SELECT value" + _MEMBERS,
    ("HLEN", "h"): "SELECT count(*)" + _MEMBERS,
    ("HEXISTS", "h f"): "SELECT count(*) > 0" + _FIELDS,
    ("HDEL", "h f …"): "DELETE" + _FIELDS,
    ("HSET HMSET", "h f v …"): lambda words: (
        "INSERT MEMBERS (key, member, value) VALUES " + _pairs(words, 1, "({0:text}, {A:text}, {B:text})")
    ),
}
"""The same for a hash that has become a collection. These are rare, so a hint only shows them if it knows the key."""
_OF_PATTERNS: Final[dict[tuple[str, str], _Template]] = {
    ("GET MGET HGETALL", "k*"): "SELECT * FROM {ns} WHERE {0:glob}",
    ("EXISTS", "k*"): "SELECT count(*) FROM {ns} WHERE {0:glob}",
    ("TTL PTTL", "k*"): "SELECT key, key.ttl WHERE {0:glob}",
    ("TYPE", "k*"): "SELECT key, key.type WHERE {0:glob}",
    ("STRLEN", "k*"): f"SELECT key, {_LENGTH} WHERE {{0:glob}}",
    ("MEMORY_USAGE", "k*"): "SELECT key, key.size WHERE {0:glob}",
    ("EXPIRE", "k* 60"): "UPDATE {ns} SET key.ttl = {1:s} WHERE {0:glob}",
    ("PERSIST", "k*"): "UPDATE {ns} SET key.ttl = NULL WHERE {0:glob}",
}
"""The statements for a key with a ``*``. Redis doesn't expand it either, but a pattern is almost always meant."""
_NEEDS_TYPE: Final = {
    "LIST": r"B?[LR]POP|[LR]PUSH|L(?:LEN|RANGE|INDEX|SET|TRIM|REM|POS)",
    "SET": r"S(?:ADD|REM|CARD|MEMBERS|ISMEMBER|RANDMEMBER|POP|UNION|INTER)",
    "ZSET": r"Z\w+",
    "HASH": r"H\w+",
    "STREAM": r"X\w+",
    "TEXT": r"STRLEN|GETRANGE|SUBSTR|APPEND|(?:IN|DE)CR\w*|MEMORY_USAGE",
}
"""The commands whose statement depends on the type of their key, by the type that they are for."""
AT_OTHER_END: Final = {
    "LPUSH": "PUSH appends to the end of the list",
    "BRPOP": "POP removes from the start of the list",
}
"""The commands whose statement serves the same purpose, but has another effect."""
_SHARED_WORDS: Final = frozenset({"SET", "COPY", "RENAME", "EXPIRE", "PERSIST", "DISCARD", "EXEC", "KEYS", "SCAN"})
"""The commands that are probably not meant as those of Redis if their arguments do not fit."""
_SQL: Final = re.compile(
    r"(?i)\s*(?:SET\s+PASSWORD\s"
    # these words are keys if an option of Redis follows, or if SQL would need more words
    r"|SET\s+(?!(?:SESSION|LOCAL|TIME)\s+(?!ZONE\b)[^\s=]+$|.*\s(?:[EP]X(?:AT)?\s+\d+|NX|XX|KEEPTTL)$)"
    r"(?:ROLE|SESSION|LOCAL|TRANSACTION|CONSTRAINTS|SCHEMA|NAMES|TIME)\s"
    r"|RENAME\s+TABLE\s|(?:RENAME|COPY)\s+(?:KEY|PREFIX)\s|.*\s(?:FROM|WHERE|LIKE|TO|=|--\S*)(?:\s[^'\"]*)?$|\S+\s+(?:\S+\s+)?(?:FROM|WHERE|LIKE)\s)"
)
_OTHERS: Final = re.compile(r"(?:JSON|FT)\.\w+|B[LR]POP|X(?:ADD|READ|RANGE)|P?SUBSCRIBE|PUBLISH|EVAL")


_OTHER_SPELLINGS: Final = {
    r"--scan +--pattern[ =]": "KEYS ",
    r"--scan$": "KEYS *",
    r"--(?:big|mem)keys$": "BIGKEYS",
    r"MEMORY +USAGE ": "MEMORY_USAGE ",
    r"OBJECT +ENCODING ": "TYPE ",
    r"HSCAN (\S+) 0(?: COUNT \d+)?$": r"HGETALL \1",
    r"SSCAN (\S+) 0(?: COUNT \d+)?$": r"SMEMBERS \1",
    r"ZSCAN (\S+) 0(?: COUNT \d+)?$": r"ZRANGE \1 0 -1",
}
"""The beginnings of commands that are translated in the same way as another one."""
_LARGEST: Final = (
    "SELECT key, key.type AS type, key.size AS size FROM {ns} "
    f"WHERE key.type NOT IN ({', '.join(map(quote, _COLLECTIONS))}) "
    "UNION ALL SELECT key, key.type, sum(key.size) FROM {members} GROUP BY 1, 2 ORDER BY size DESC LIMIT 10"
)
_DELETE_KEYS: Final = re.compile(r"(?i)(.+?) *\| *xargs +(?:-r +|-[nL] *\d+ +)*(?:redis-cli +)?(?:DEL|UNLINK)")


def database(name: str) -> str:
    """Return the namespace for the number or name of a Redis database, as the Redis port maps them."""
    if name.isdigit():
        name = f"db{int(name)}" if int(name) else "main"
    return namespace_word(ast.Name(name))


def _without(words: _Words) -> str:
    array = "value"
    for at in range(1, len(words)):
        array = f"array_remove({array}, {{{at}:value}})"
    return array


def translate(text: str, namespace: str, type_of: TypeOf | None = None) -> Advice | None:
    if deleted := _DELETE_KEYS.fullmatch(text.strip()):
        name, *words = words_in(deleted[1]) or [""]
        is_listing = name == "KEYS" and len(words) == 1
        return Advice(_filled("DELETE FROM {ns} WHERE {0:glob}", words, namespace)) if is_listing else None
    name, *words = words_in(text) or [""]
    if advice := _for_patterns(name, words, namespace):
        return advice
    needed = next((kind for kind, names in _NEEDS_TYPE.items() if re.fullmatch(names, name)), None)
    if type_of is not None and needed and words and _is_known(name):
        return _for_type(text, namespace, needed, type_of(words[0]))
    found = for_collection(text, namespace)
    try:
        plain = for_value(text, namespace)
    except Untranslatable:
        if found is None:
            raise
        is_for_json_too = any(name in names.split() for names, _ in COMMANDS)
        return found._replace(remark="for a collection,") if is_for_json_too else found
    if found is None or plain is None:
        return found or plain
    remark = f" ({found.remark.removesuffix(';')})" if found.remark else ""
    return Advice(plain.statement, f"for a collection, use {bounded(found.statement)}{remark}; for a JSON value,")


def _is_known(name: str) -> bool:
    return any(name in names.split() for names, _ in (*COMMANDS, *OF_COLLECTIONS))


def _for_patterns(name: str, words: _Words, namespace: str) -> Advice | None:
    if name in ("DEL", "UNLINK") and any("*" in word for word in words):
        tests = [matches_glob(word) if "*" in word else has_key(word) for word in words]
        return preview_of_delete(namespace, " OR ".join(tests))
    statement = _lookup(_OF_PATTERNS, name, words, namespace) if words and "*" in words[0] else None
    return for_pattern(statement) if statement else None


def _for_type(text: str, namespace: str, needed: str, actual: str | None) -> Advice | None:
    """Translate a command for the type ``needed``, if its key has the type ``actual``.

    A statement for another type would return no rows, or read a collection's summary, where Redis reports an error.
    """
    name, *words = words_in(text)
    if actual not in _COLLECTIONS and (needed == "TEXT" or actual == "JSON" or (needed, actual) == ("HASH", None)):
        if actual == "BYTES" and name in ("GETRANGE", "SUBSTR"):
            raise Untranslatable(f"{name} of bytes")
        return for_value(text, namespace)
    if name == "MEMORY_USAGE":
        return Advice(_filled("SELECT sum(key.size) AS size" + _MEMBERS, words, namespace))
    if actual not in (None, needed):
        wrong = Untranslatable()
        wrong.hint = f"{name} needs {_COLLECTIONS.get(needed, 'a string')}, but the type of this key is {actual}"
        raise wrong
    if name == "LPUSH" and len(words) > 1:
        return _lpush(words, namespace, is_new=actual is None)
    if name == "BRPOP" and len(words) == 2 and (statement := _lookup(OF_COLLECTIONS, "RPOP", words[:1], namespace)):
        return Advice(
            statement, "only POP can wait, but it takes the first item; to take the last one without waiting,"
        )
    if statement := _lookup(_OF_LARGE_HASHES, name, words, namespace):
        return Advice(statement)
    if advice := for_collection(text, namespace):
        return advice
    raise Untranslatable(f"this form of {name}", f"the members of collections are rows of MEMBERS OF {namespace}")


def _lpush(words: _Words, namespace: str, *, is_new: bool) -> Advice:
    if is_new:
        return Advice(_filled("PUSH {0:key} {reversed:value}", words, namespace))
    new = "".join([f" UNION ALL SELECT 0, {-at}, {{{at}:value}}" for at in range(1, len(words))])
    template = (
        "INSERT OR REPLACE MEMBERS (key, value, key.expires_at) "
        f"SELECT {{0:text}}, item, (SELECT key.expires_at FROM {{ns}}{_ONE}) "
        f"FROM (SELECT 1 AS part, member AS place, value AS item{_MEMBERS}{new}) AS items ORDER BY part, place"
    )
    remark = "PUSH appends to the end of a list; to rewrite the list with the new items at its start,"
    return Advice(_filled(template, words, namespace), remark)


def words_in(text: str) -> list[str]:
    """Return the name of a command and its arguments, or nothing if the text is rather SQL."""
    text = re.sub(r"^redis-cli(?: +(?:--raw|--no-raw|-n 0))* +", "", text.strip())
    for other, usual in _OTHER_SPELLINGS.items():
        text = re.sub(f"(?i)^{other}", usual, text)
    if re.match(r"(?i)(?:KEYS|SCAN) ", text):
        text = quote_root_pattern(text)
    if not text or _SQL.match(re.sub(QUOTED, "''", text)):
        return []
    name, *words = command_words(text, allows_bytes=True)
    if name.upper() in ("RENAME", "RENAMENX", "COPY", "MOVE", "DEL", "UNLINK"):
        return [name.upper(), *command_words(text)[1:]]  # these only take keys, which can't be binary
    return [name.upper(), *words]


def for_collection(text: str, namespace: str) -> Advice | None:
    name, *words = words_in(text) or [""]
    statement = _lookup(OF_COLLECTIONS, name, words, namespace)
    if not statement:
        return None
    remark = f"{AT_OTHER_END[name]};" if name in AT_OTHER_END else ""
    return Advice(statement, remark)


def _lookup(table: dict[tuple[str, str], _Template], name: str, words: _Words, namespace: str) -> str | None:
    """Return the statement that a table has for a command, or None."""
    for (names, example), template in table.items():
        if name in names.split() and _fits(words, example):
            with suppress(Untranslatable):
                return _filled(template, words, namespace)
    return None


def _fits(words: _Words, example: str) -> bool:
    least = len(example.removesuffix("…").split())
    return len(words) == least or (len(words) > least and example.endswith("…"))


def for_value(text: str, namespace: str) -> Advice | None:
    name, *words = words_in(text) or [""]
    if name == "GET" and (len(words) != 1 or (re.search(r"[.\[]", words[0]) and not re.search(r'^redis-cli|"', text))):
        return None  # it is KVQL's too, and ``short_forms`` corrects it
    if name == "FLUSHALL" and not words:
        return Advice(f"DELETE FROM {namespace}", "namespaces must be emptied one at a time; to empty the current one,")
    if name in ("SAVE", "BGSAVE") and not words:
        return dump("dump")
    if name == "BIGKEYS" and not words:
        return Advice(_filled(_LARGEST, words, namespace))
    if name.startswith("JSON.") and len(words) == 1:
        words.append("$")
    forms = {example: template for (names, example), template in COMMANDS.items() if name in names.split()}
    for example, template in forms.items():
        if _fits(words, example):
            try:
                return Advice(_filled(template, words, namespace))
            except Untranslatable as e:
                if e.hint:
                    raise
    if forms and name not in _SHARED_WORDS:
        raise Untranslatable(f"this form of {name}", f"the usual form is {name} {next(iter(forms))}".rstrip())
    if _OTHERS.fullmatch(name):
        raise Untranslatable(name, "use WATCH to receive changes to pairs" if "SUBSCRIBE" in name else "")
    return None


def _filled(template: _Template, words: _Words, namespace: str) -> str:
    text = template if isinstance(template, str) else template(words)
    return text.format(
        *map(_Arguments, words),
        ns=namespace,
        members=members_of(ast.Name(namespace.strip('"'))),
        all=_Arguments(*words),
        rest=_Arguments(*words[1:]),
        more=_Arguments(*words[2:]),
        reversed=_Arguments(*reversed(words[1:])),
        distinct=_Arguments(*dict.fromkeys(words[1:])),
    )
