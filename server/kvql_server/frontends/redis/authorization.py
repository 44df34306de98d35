"""Describe a Redis command as the nearest KVQL request, so that the same rules apply to it (``executor.rules``).

    DEL a b         delete, with both keys
    SET k v EX 60   write, with its key and its TTL
    HGET h f        get, with the key h
    FLUSHDB         truncate

The request has no values, and it is never executed. Scripts, INFO and the commands for channels have an empty request.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from kvql.support.stepping import step
from kvql.v1 import kvql_pb2 as pb
from kvql_server.frontends.redis.values import value_of
from kvql_server.request.running_request import Work

if TYPE_CHECKING:
    from kvql_server.catalog.auth import Principal
    from kvql_server.executor import Executor
    from kvql_server.request.session_state import Lane
    from kvql_server.system.policy import PolicyStamp

_EQUIVALENTS: Final = {
    "delete": "DEL UNLINK GETDEL",
    "expire": "EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST GETEX",
    "has": "EXISTS",
    "list": "KEYS SCAN DBSIZE",
    "pop": "LPOP RPOP BLPOP BRPOP LMPOP BLMPOP",
    "push": "LPUSH RPUSH LPUSHX RPUSHX",
    "rename": "RENAME RENAMENX",
    "truncate": "FLUSHDB FLUSHALL",
    "": "EVAL EVALSHA EVAL_RO EVALSHA_RO SCRIPT INFO MEMORY PUBLISH PUBSUB",
}
"""All other commands count as ``write`` or ``get``."""
_EQUIVALENT_OF: Final = {name: command for command, names in _EQUIVALENTS.items() for name in names.split()}
_KEY_POSITIONS: Final = {
    "MGET DEL UNLINK EXISTS TOUCH SUNION SINTER SDIFF SUNIONSTORE SINTERSTORE SDIFFSTORE": slice(None),
    "MSET MSETNX": slice(None, None, 2),
    "RENAME RENAMENX COPY LMOVE BLMOVE RPOPLPUSH BRPOPLPUSH SMOVE ZRANGESTORE": slice(2),
    "BLPOP BRPOP BZPOPMIN BZPOPMAX": slice(-1),
    "LMPOP ZMPOP ZUNION ZINTER ZDIFF ZINTERCARD SINTERCARD XINFO": slice(1, 2),
    "BLMPOP BZMPOP": slice(2, 3),
    "XREAD": slice(0),
}
"""Where the keys are among the arguments, unless only the first is one. Of a counted list, only the first key shows."""
_KEYS_OF: Final = {name: keys for names, keys in _KEY_POSITIONS.items() for name in names.split()}
_TTL_UNITS: Final = {
    "SETEX": b"EX", "PSETEX": b"PX", "EXPIRE": b"EX", "PEXPIRE": b"PX", "EXPIREAT": b"EXAT", "PEXPIREAT": b"PXAT",
}  # fmt: skip
_FIRST_OPTION: Final = {"SET": 2, "GETEX": 1}
_UNIT_MS: Final = {b"EX": 1000, b"PX": 1, b"EXAT": 1000, b"PXAT": 1}
_VERDICTS_MAX: Final = 256


class Verdicts:
    """Authorizes the commands of one session, and caches the verdicts that don't depend on their arguments."""

    def __init__(self, executor: Executor, lane: Lane, principal: Principal) -> None:
        self._executor = executor
        self._pipeline = executor.pipeline
        self._lane = lane
        self._principal = principal
        self._stamps: dict[tuple[str, str, int, bool], PolicyStamp] = {}

    def authorize(self, namespace: str, name: str, kind: str, arguments: Sequence[bytes]) -> bool:
        """Raise an error unless a command may run. ``kind`` is ``read`` or ``write``.

        Return True if the verdict holds for any other arguments of the same number, until the policy version changes.
        """
        pipeline = self._pipeline
        has_options = name in _FIRST_OPTION and len(arguments) > 2
        expiry = _expiry_of(name, arguments) if has_options or name in _TTL_UNITS else None
        variant = namespace, name, len(arguments), expiry is not None
        stamp = self._stamps.get(variant)
        if stamp is None or not stamp.holds(pipeline.policy):
            if len(self._stamps) >= _VERDICTS_MAX:
                self._stamps.clear()
            request = _request_for(namespace, name, kind, [b"?"] * len(arguments), int(expiry is not None))
            call = self._executor.call(request, self._lane, self._principal, Work(math.inf))
            stamp = self._stamps[variant] = pipeline.authorize_reuse(call, name)
        if not stamp.is_reusable:
            ttl_ms = 0 if expiry is None else _ttl_ms(*expiry, self._executor.clock.statement_time())
            request = _request_for(namespace, name, kind, arguments, ttl_ms)
            call = self._executor.call(request, self._lane, self._principal, Work(math.inf))
            step(pipeline.authorize(call, name))  # it never waits for a Redis command
        return stamp.is_reusable and not has_options


def _request_for(namespace: str, name: str, kind: str, arguments: Sequence[bytes], ttl_ms: int) -> pb.Request:
    request = pb.Request(namespace=namespace)
    keys = [key.decode(errors="replace") for key in arguments[_KEYS_OF.get(name, slice(1))]]
    match command := _EQUIVALENT_OF.get(name, "write" if kind == "write" else "get"):
        case "write":
            request.write.MergeFrom(pb.WriteCommand(mode=pb.WRITE_MODE_UPSERT, keys=keys, ttl_ms=ttl_ms))
        case "get" | "has" | "delete":
            getattr(request, command).SetInParent()
            getattr(request, command).keys.extend(keys)
        case "expire":
            request.expire.MergeFrom(pb.ExpireCommand(key=keys[0], ttl_ms=ttl_ms))
        case "push" | "pop":
            getattr(request, command).key = keys[0]
        case "rename":
            request.rename.MergeFrom(pb.RenameCommand(key=keys[0], new_key=keys[1]))
        case "list" | "truncate":
            getattr(request, command).namespace = namespace
    return request


def _expiry_of(name: str, arguments: Sequence[bytes]) -> tuple[bytes, bytes] | None:
    """Return the unit and the number of the expiry that a command sets, such as ``EX`` and ``60``."""
    if name in _TTL_UNITS:
        return _TTL_UNITS[name], arguments[1]
    for at in range(_FIRST_OPTION.get(name, len(arguments)), len(arguments) - 1):
        if (unit := arguments[at].upper()) in _UNIT_MS:
            return unit, arguments[at + 1]
    return None


def _ttl_ms(unit: bytes, text: bytes, now: int) -> int:
    """Return a positive TTL. The command itself reports an invalid number."""
    number = value_of(text)
    if type(number) is not int:
        return 1
    start_ms = now // 1000 if unit.endswith(b"AT") else 0
    return min(max(number * _UNIT_MS[unit] - start_ms, 1), 2**63 - 1)
