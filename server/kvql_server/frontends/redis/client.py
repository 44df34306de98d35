"""Carry out the commands that concern the connection: logins, the database in use, and what clients ask at the
start."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Final

from kvql.values import VALUE_BYTES_MAX
from kvql_server.frontends.redis.glob import matcher
from kvql_server.frontends.redis.replies import OK, SYNTAX, Refusal, Status
from kvql_server.frontends.redis.unsupported import UnknownSubcommand
from kvql_server.frontends.redis.values import integer_of
from kvql_server.frontends.shared.backend import wrong_login
from kvql_server.model import validation
from kvql_server.system.settings import Settings

if TYPE_CHECKING:
    from kvql_server.frontends.redis.connection import Connection
    from kvql_server.frontends.redis.pairs import Command

DEFAULT_USER: Final = "default"
"""The user of clients that send only a password, as in Redis."""
VERSION: Final = "7.2.0"
"""The version of Redis whose commands the server follows. Some clients refuse to work with an old one."""
_SETTINGS: Final = {
    "appendonly": "yes", "cluster-enabled": "no", "databases": "10000", "maxmemory-policy": "noeviction",
    "notify-keyspace-events": "AKE", "save": "", "timeout": "0", "proto-max-bulk-len": str(VALUE_BYTES_MAX),
}  # fmt: skip
"""The answers to CONFIG GET that do not depend on the settings of the server."""

_NAME_MAX: Final = 256
"""The maximum length of the name that a client gives itself, in bytes."""
_PATTERNS_MAX, _PATTERN_LENGTH_MAX = 8, 32
"""The maximum number and length of the patterns of CONFIG GET. Each takes up to half a millisecond."""


# ── logins ────────────────────────────────────────────────────────────────────────────────────────────────────────────


async def auth(connection: Connection, *arguments: bytes) -> Any:
    if len(arguments) > 2:
        raise Refusal(SYNTAX)
    user = arguments[0] if len(arguments) == 2 else DEFAULT_USER.encode()
    await _log_in(connection, user, arguments[-1])
    return OK


async def _log_in(connection: Connection, user: bytes, password: bytes) -> None:
    try:
        await connection.log_in(user.decode(), password.decode())
    except UnicodeDecodeError:
        raise wrong_login() from None


async def hello(connection: Connection, *arguments: bytes) -> Any:
    """Carry out HELLO, which chooses the version of the protocol and can contain a login."""
    version = connection.version
    left = list(arguments)[::-1]
    if left:
        version = integer_of(left.pop(), "ERR Protocol version is not an integer or out of range")
        if version not in (2, 3):
            raise Refusal("NOPROTO unsupported protocol version")
    name = connection.name
    while left:
        option = left.pop().upper()
        if option == b"AUTH" and len(left) >= 2:
            await _log_in(connection, left.pop(), left.pop())
        elif option == b"SETNAME" and left:
            name = checked_name(left.pop())
        else:
            raise Refusal(f"ERR Syntax error in HELLO option '{option.decode(errors='replace')}'")
    if connection.session is None:
        raise Refusal(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user>"
            " <pass> option can be used to authenticate the client and select the RESP protocol version at the same"
            " time"
        )
    connection.version, connection.name = version, name
    return {
        "server": "kvql", "version": VERSION, "proto": version, "id": connection.number, "mode": "standalone",
        "role": "master", "modules": [],
    }  # fmt: skip


def checked_name(name: bytes) -> bytes:
    if len(name) > _NAME_MAX:
        raise Refusal(f"ERR a client name has at most {_NAME_MAX} bytes")
    return name


async def reset(connection: Connection) -> Any:
    connection.reset()
    return Status(b"RESET")


async def quit_(connection: Connection, *_: bytes) -> Any:
    connection.ends = True
    return OK


# ── the session ───────────────────────────────────────────────────────────────────────────────────────────────────────


async def select(connection: Connection, index: bytes) -> Any:
    assert connection.session is not None
    connection.session.namespace = namespace_of(index)
    return OK


def namespace_of(index: bytes) -> str:
    """Return the namespace that SELECT chooses. A number is a database of Redis; other words are names of
    namespaces."""
    name = index.decode(errors="replace")
    if index.isdigit():
        if len(index) > 4:
            raise Refusal("ERR DB index is out of range")
        return f"db{int(index)}" if int(index) else "main"
    validation.check_known(name)
    return name


def database_of(namespace: str) -> str:
    """Return the number of a namespace in Redis, or its name if SELECT needs the name."""
    if namespace == "main":
        return "0"
    number = namespace.removeprefix("db")
    return number if namespace != number and number.isdecimal() and str(int(number)) == number else namespace


async def ping(connection: Connection, *message: bytes) -> Any:
    if len(message) > 1:
        raise Refusal("ERR wrong number of arguments for 'ping' command")
    if connection.version == 2 and len(connection.channels):
        return [b"pong", *(message or (b"",))]
    return message[0] if message else Status(b"PONG")


async def echo(_: Connection, message: bytes) -> bytes:
    return message


async def time_(_: Connection) -> list[bytes]:
    seconds, micros = divmod(time.time_ns() // 1000, 1_000_000)
    return [b"%d" % seconds, b"%d" % micros]


async def config(connection: Connection, subcommand: bytes, *arguments: bytes) -> Any:
    """Carry out CONFIG GET for the settings that clients ask for. CONFIG SET accepts only the value that a setting
    has."""
    match subcommand.upper():
        case b"GET" if arguments:
            if len(arguments) > _PATTERNS_MAX or max(map(len, arguments)) > _PATTERN_LENGTH_MAX:
                raise Refusal("ERR too many or too long patterns for CONFIG GET")
            wanted = [matcher(pattern.decode(errors="replace").lower()) for pattern in arguments]
            known = _SETTINGS | _limits(connection.server.settings)
            return {name: value for name, value in known.items() if any(matches(name) for matches in wanted)}
        case b"SET" if len(arguments) == 2 and arguments[0].lower() == b"notify-keyspace-events" and arguments[1]:
            return OK
    raise UnknownSubcommand("ERR the settings of kvql-server are in its configuration file")


def _limits(settings: Settings) -> dict[str, str]:
    return {
        "maxmemory": str(settings.max_bytes),
        "maxclients": str(settings.sessions_max),
        "lua-time-limit": str(round(settings.script_timeout_s * 1000)),
    }


async def command(connection: Connection, *arguments: bytes) -> Any:
    """Carry out COMMAND, which describes the commands, and COMMAND COUNT. There are no descriptions for COMMAND DOCS,
    so redis-cli shows its own."""
    commands = connection.server.commands
    if len(arguments) > len(commands):
        raise Refusal("ERR too many arguments for COMMAND")
    match [argument.upper() for argument in arguments]:
        case []:
            names = list(commands)
        case [b"COUNT"]:
            return len(commands)
        case [b"INFO", *names]:
            names = names or list(commands)
        case [b"DOCS", *_]:
            return {}
        case _:
            raise UnknownSubcommand("ERR unknown subcommand of COMMAND")
    return [_described(name, commands.get(name)) for name in names]


def _described(name: bytes, known: Command | None) -> list[Any] | None:
    """Return the name, arity and flags of a command, and the positions of its keys."""
    if known is None:
        return None
    flags = [Status({"read": b"readonly", "write": b"write", "client": b"loading"}[known.kind])]
    keys = (1, 1, 1) if known.kind != "client" and (known.by_key or name in (b"COPY", b"MOVE")) else (0, 0, 0)
    return [name.lower(), known.arity, flags, *keys]
