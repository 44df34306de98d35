"""Write pairs to a Redis: all of them or none, and only if each is still as it was read.

One script does both. First it compares what the statement has read of each pair: the type, the value and the time to
live. Then it runs the commands that write. They never replace a value by one of another type, and keep the time to live
unless the statement sets it. Redis does not roll a script back, so the script checks the rights for all its commands
before it runs the first.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from hashlib import sha1
from typing import Any, Final

from kvql import errors
from kvql.values import Json, quote
from kvql_server.engines.base import Absent, Delete, Put, Unchanged
from kvql_server.engines.foreign import EXPIRES_AT
from kvql_server.engines.foreign.redis.edits import edited
from kvql_server.engines.foreign.redis.escapes import Escapes
from kvql_server.engines.foreign.redis.link import BYTES_MAX, Link
from kvql_server.engines.foreign.redis.originals import parts_of
from kvql_server.engines.foreign.redis.texts import bytes_of_text, value_of

SCRIPT: Final = """
local at = 0
local function take() at = at + 1; return ARGV[at] end
local reads = {string={'GET'}, hash={'HGETALL'}, list={'LRANGE', 0, -1}, set={'SMEMBERS'},
               zset={'ZRANGE', 0, -1, 'WITHSCORES'}, stream={'XRANGE', '-', '+'}}
local function add(parts, reply)
  if type(reply) == 'table' then
    for _, one in ipairs(reply) do add(parts, one) end
  else
    parts[#parts + 1] = #reply .. ':' .. reply
  end
end
local function hash(key, kind)
  local read, parts = reads[kind], {}
  local reply = redis.call(read[1], key, unpack(read, 2))
  if kind == 'hash' or kind == 'set' then
    local step = kind == 'hash' and 2 or 1
    for place = 1, #reply, step do
      parts[#parts + 1] = redis.sha1hex(#reply[place] .. ':' .. table.concat(reply, '', place, place + step - 1))
    end
    table.sort(parts)
  elseif kind == 'string' then
    parts[1] = reply
  else
    add(parts, reply)
  end
  return redis.sha1hex(table.concat(parts))
end
for number, key in ipairs(KEYS) do
  local kind, value, ttl = take(), take(), take()
  local now = redis.call('TYPE', key).ok
  if kind == '' and now == 'none' or kind ~= '' and kind ~= now then return number end
  if value ~= '' and hash(key, kind) ~= value then return number end
  if ttl ~= '' then
    local left = redis.call('PTTL', key)
    if (left < 0) ~= (ttl == '-1') or left >= 0 and math.abs(left - ttl) > 1000 then return number end
  end
end
local commands, fields_expire = {}, true
while at < #ARGV do
  local command = {}
  for place = 1, tonumber(take()) do command[place] = take() end
  commands[#commands + 1] = command
  if command[1] == 'HSET' and fields_expire then
    local key, names = command[2], {}
    for place = 3, #command, 2 do names[#names + 1] = command[place] end
    local times = redis.pcall('HPEXPIRETIME', key, 'FIELDS', #names, unpack(names))
    if times.err then
      if not times.err:lower():find('unknown') then return {0, times.err .. ' (HPEXPIRETIME)'} end
      fields_expire = false
    end
    for place, time in ipairs(times) do
      if time > 0 then
        commands[#commands + 1] = {'HPEXPIREAT', key, string.format('%.0f', time), 'FIELDS', '1', names[place]}
      end
    end
  end
end
for _, command in ipairs(redis.acl_check_cmd and commands or {}) do
  local known, allowed = pcall(redis.acl_check_cmd, unpack(command))
  if not known then return {0, 'unknown command ' .. command[1]} end
  if not allowed then return {0, 'NOPERM this user may not run ' .. command[1] .. ' on all keys of the statement'} end
end
for number, command in ipairs(commands) do
  local reply = redis.pcall(unpack(command))
  if type(reply) == 'table' and reply.err then return {number - 1, reply.err} end
end
return 0
"""
"""Returns the number of the first key whose pair has changed, or 0. If a command is refused, it returns the number of
commands that have run, and the error. It has three arguments for each key: the type (empty: any), the hash of the value
and the time to live in milliseconds (empty: not compared). Then come the commands, each after the number of its words.

HSET removes the time to live of a field (Redis 7.4, Valkey 9), so the script sets it again."""
_ITEMS_AT_ONCE: Final = 1_000
_COMPARED_MAX: Final = 8 << 20
"""The maximum size of the values that the script compares. Redis answers nobody else meanwhile."""


def commit(
    link: Link, guards: Sequence[Unchanged | Absent], writes: Sequence[Put | Delete], escapes: Escapes
) -> int | None:
    """Carry out the writes if all guards hold. Return the index of the first one that does not, or None."""
    now = time.time_ns() // 1_000
    keys = [_key(guard.key) for guard in guards]
    before: dict[str, Any] = {guard.key: guard.revision if isinstance(guard, Unchanged) else None for guard in guards}
    if (
        sum([len(item) for entry in before.values() if entry is not None for item in _items(entry.state)])
        > _COMPARED_MAX
    ):
        raise errors.error(
            errors.LIMIT,
            f"the values to be changed are too large (the limit is {_COMPARED_MAX:,} bytes in total)",
            hint="change fewer pairs at once by adding BATCHES OF 10",
        )
    states = [word for guard in guards for word in _state(before[guard.key], now)]
    commands: list[Any] = []
    replaced = 0
    for write in writes:
        entry, key = before[write.key], _key(write.key)
        for command in _commands(key if entry else escapes.checked(write.key, key), entry, write, now, escapes):
            commands += [len(command), *command]
            replaced += sum([len(word) for word in command if type(word) is bytes]) if entry else 0
    if len(writes) > 1:
        _check_room(link, replaced, len(writes))
    [reply] = link.checked(link.ask([("EVAL", SCRIPT, len(keys), *keys, *states, *commands)], writes=True))
    if type(reply) is not list:
        return reply - 1 if reply else None
    done, error = reply[0], link.error(reply[1].decode(errors="replace"))
    if done:  # Redis 6 cannot check the rights beforehand
        raise errors.error(
            errors.OUTCOME_UNKNOWN,
            f"{error.message}; the statement was partly applied ({done:,} Redis commands had already run)",
            hint="check the current values before you retry the statement",
        )
    raise error


def _check_room(link: Link, size: int, count: int) -> None:
    """Raise 53400 if Redis would evict pairs to hold the old and the new values of ``count`` pairs at the same time."""
    room = link.room() if size > BYTES_MAX else None
    if room is not None and 3 * size > room:
        raise errors.error(
            errors.LIMIT,
            f"Redis does not have enough free memory to receive {size:,} bytes at once without evicting pairs",
            hint=f"change fewer pairs at once by adding BATCHES OF {max(1, count * BYTES_MAX // size)}",
        )


def _key(text: str) -> bytes:
    key = bytes_of_text(text)
    if key is None:
        raise errors.error(
            errors.INVALID, f"invalid key {text}", hint=r"use \x5c for a literal backslash that is followed by x"
        )
    return key


def _state(entry: Any, now: int) -> tuple[Any, Any, Any]:
    """Return what the script compares for a pair: its type, the hash of its value, and its time to live."""
    if entry is None:
        return "none", "", ""
    kind, value, ttl = "", "", ""
    if entry.state is not None:
        kind, value = kind_of(entry), _hash(*parts_of(entry.state)).decode()
    if EXPIRES_AT in type(entry).__struct_fields__:
        ttl = "-1" if entry.expires_at is None else str(max(0, entry.expires_at - now) // 1_000)
    return kind, value, ttl


def _hash(kind: bytes, reply: Any) -> bytes:
    """Return the hash that the script computes for a value. Redis returns fields and members in any order."""
    if kind == b"string":
        return _sha1(reply)
    if kind in (b"hash", b"set"):
        items = zip(reply[::2], reply[1::2], strict=True) if kind == b"hash" else [(item, b"") for item in reply]
        return _sha1(b"".join(sorted([_sha1(b"%d:%b%b" % (len(name), name, value)) for name, value in items])))
    return _sha1(b"".join([b"%d:%b" % (len(item), item) for item in _items(reply)]))


def _sha1(data: bytes) -> bytes:
    return sha1(data, usedforsecurity=False).hexdigest().encode()


def kind_of(entry: Any) -> str:
    return parts_of(entry.state)[0].decode()


def _items(reply: Any) -> Iterator[bytes]:
    if type(reply) is bytes:
        yield reply
    else:
        for item in reply or ():
            yield from _items(item)


# ── commands ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _commands(key: bytes, entry: Any, write: Put | Delete, now: int, escapes: Escapes) -> Iterator[tuple[Any, ...]]:
    """Yield the commands for one write. ``entry`` is the pair that the statement has read, or None for a new one."""
    if isinstance(write, Delete):
        yield "UNLINK", key
        return
    ttl = None if write.expires_at is None else str(max(1, (write.expires_at - now) // 1_000))
    keeps = entry is not None and write.expires_at == entry.expires_at
    if entry is None or (write.value is not entry.value and kind_of(entry) == "string"):
        # one command for both, because the user may have the right to only one of two
        value = write.value if entry is None else edited(entry.value, write.value)
        data = escapes.stored(write.key, value, b"" if entry is None else entry.state)
        yield ("SET", key, data, *(("KEEPTTL",) if keeps else () if ttl is None else ("PX", ttl)))
        return
    if write.value is not entry.value:
        kind = kind_of(entry)
        if kind == "hash":
            yield from _fields(key, write.key, entry, write.value, escapes)
        else:
            raise errors.error(
                errors.NOT_SUPPORTED,
                f"the value of key {write.key} is a Redis {kind} and cannot be updated",
                hint="you can only delete the key or change its TTL",
            )
    if not keeps:
        yield ("PERSIST", key) if ttl is None else ("PEXPIRE", key, ttl)


def _fields(key: bytes, name: str, entry: Any, new: Any, escapes: Escapes) -> Iterator[tuple[Any, ...]]:
    """Yield the commands that change the fields of a hash. Fields that stay equal are not written."""
    if type(new) is not Json or not new.text.startswith("{") or not (fields := new.load()):
        raise errors.error(
            errors.TYPE_MISMATCH,
            f"the value of key {name} is a Redis hash, so the new value must be a non-empty object",
            hint=f"to change a field: UPDATE … SET field = … WHERE key = {quote(name)}",
        )
    before = entry.value.load()
    items = entry.state[1]
    texts = dict(zip(items[::2], items[1::2], strict=True))
    changed: list[bytes] = []
    for field, value in fields.items():
        if field not in before or Json.dump([before[field]]).text != Json.dump([value]).text:
            data = _key(field)
            if isinstance(value, dict | list):
                value = edited(value_of(texts.get(data, b"")), Json.dump(value))
            changed += [
                data if data in texts else escapes.checked(name, data),
                escapes.stored(name, value, texts.get(data, b"")),
            ]
    removed = [_key(field) for field in before if field not in fields]
    for at in range(0, len(changed), _ITEMS_AT_ONCE):
        yield "HSET", key, *changed[at : at + _ITEMS_AT_ONCE]
    for at in range(0, len(removed), _ITEMS_AT_ONCE):
        yield "HDEL", key, *removed[at : at + _ITEMS_AT_ONCE]
