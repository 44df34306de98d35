"""Connect to a Redis, and send it commands."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import parse_qsl, unquote, urlsplit

from redis.backoff import NoBackoff
from redis.connection import Connection, SSLConnection, UnixDomainSocketConnection
from redis.exceptions import AuthenticationError, BusyLoadingError, RedisError, ResponseError
from redis.retry import Retry

from kvql import errors
from kvql.errors import Error
from kvql.values import parse_interval
from kvql_server.engines.foreign.redis.refusals import refusal

PORT: Final = 6379
SCAN_MAX: Final = 10_000_000
_CONNECT_S: Final = 10.0
_ANSWER_S: Final = 60.0
BYTES_MAX: Final = 256 << 10
"""About how many bytes of values are read, or written without a look at the free memory, in one round trip."""
_NUMBER: Final = ord(":")
_PATHS: Final = ("ssl_ca_certs", "ssl_ca_path", "ssl_certfile", "ssl_keyfile")
"""Each reconnection reads these files, perhaps after ``os.chdir``."""
_SWITCHES: Final = ("ssl_check_hostname", "ssl_validate_ocsp", "ssl_validate_ocsp_stapled")
_BOOLEANS: Final = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}


@dataclass(frozen=True)
class Address:
    """The parts of a URL such as ``redis://ann@localhost:6379/0?write=yes``."""

    arguments: dict[str, Any]
    kind: type[Any]
    shown: str
    database: int = 0
    writable: bool = False
    scan_max: int = SCAN_MAX
    """The number of keys after which a scan fails."""
    pace_s: float = 0.0
    """The pause between two pages of a scan."""
    plain: bool | None = None
    """Whether values have the types that KVQL's server gives to those of Redis clients. By default, they only do in
    a ``native`` copy."""
    native: bool = True
    """Whether a copy makes collections of lists, sets, sorted sets and streams, instead of JSON."""

    @classmethod
    def parse(cls, url: str) -> Address:
        """Parse a URL. Fail with 08001 if it is invalid. The default password is REDISCLI_AUTH, as for redis-cli."""
        try:
            parts = urlsplit(url)
            options = dict(parse_qsl(parts.query, keep_blank_values=True, strict_parsing=bool(parts.query)))
            database = int(options.pop("db", parts.path.strip("/") if parts.scheme != "redis+unix" else "") or 0)
            writable = {"yes": True, "no": False}[options.pop("write", "no")]
            scan_max = int(options.pop("scan_max", SCAN_MAX))
            pace_s = parse_interval(options.pop("pace", "0s")).total_seconds()
            native = {"native": True, "json": False}[options.pop("collections", "native")]
            plain = {"text": True, "typed": False, None: None}[options.pop("values", None)]
            arguments: dict[str, Any] = {name: value for name, value in options.items() if name.startswith("ssl_")}
            arguments |= {name: _BOOLEANS[options[name].lower()] for name in _SWITCHES if name in options}
            arguments |= {name: os.path.abspath(options[name]) for name in _PATHS if options.get(name)}
            port = parts.port or PORT
        except (ValueError, KeyError, Error):
            raise _invalid("use a URL such as redis://user@host:6379/0?write=yes") from None
        if unknown := options.keys() - arguments.keys():
            raise _invalid(
                f'unknown option "{min(unknown)}"; the options are write, scan_max, pace, values and collections'
            )
        if parts.scheme == "rediss":  # before version 6, redis-py does not check the name by default
            arguments.setdefault("ssl_check_hostname", arguments.get("ssl_cert_reqs") != "none")
        elif arguments:
            raise _invalid(f'option "{min(arguments)}" requires a URL that begins with rediss://')
        password = parts.password and unquote(parts.password)
        arguments |= {
            "username": parts.username and unquote(parts.username),
            "password": password or os.environ.get("REDISCLI_AUTH"),
        }
        if parts.scheme == "redis+unix":
            kind: type[Any] = UnixDomainSocketConnection
            shown = unquote(parts.path)
            arguments["path"] = shown
        else:
            kind = SSLConnection if parts.scheme == "rediss" else Connection
            host = parts.hostname or "localhost"
            arguments |= {"host": host, "port": port}
            shown = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        return cls(arguments, kind, f"redis {shown}", database, writable, scan_max, pace_s, plain, native)


def _invalid(hint: str) -> Error:
    return errors.error(errors.CANNOT_CONNECT, "invalid Redis URL", hint=hint)


class Link:
    """A connection to one database of a Redis."""

    def __init__(self, address: Address, database: int) -> None:
        self._name = address.shown
        self._has_password = bool(address.arguments["password"])
        self.touches = True
        """Whether reading a value makes its key look recently used."""
        self.has_field_expiry = True
        """False once Redis has shown that fields of hashes cannot have times to live."""
        self._is_watching = False
        try:
            self._link = address.kind(
                **address.arguments,
                db=database,
                protocol=2,
                socket_connect_timeout=_CONNECT_S,
                socket_timeout=_ANSWER_S,
                retry=Retry(NoBackoff(), 0),
                redis_connect_func=self._begin,
            )
            self._link.connect()
        except (RedisError, OSError, TypeError, ValueError) as e:  # the last two: an invalid option for TLS
            raise self._cannot_connect(e) from None

    def _begin(self, link: Any) -> None:
        """Log in and choose the database, each time a connection was made."""
        self._is_watching = False
        link.on_connect()
        # Without this, a scan makes rarely used keys look recently used, and Redis evicts others. Versions before 7.2
        # refuse it.
        link.send_command("CLIENT", "NO-TOUCH", "ON")
        self.touches = isinstance(self._reply(), ResponseError)

    def ask(self, commands: Sequence[tuple[Any, ...]], *, writes: bool = False) -> list[Any]:
        """Send commands together, and return their replies. A reply that is an error is returned, not raised.

        If the connection was lost, commands that only read are sent again.
        """
        if not commands:
            return []
        return self._exchange(self._link.pack_commands(commands), lambda: [self._reply() for _ in commands], writes)

    def _exchange(self, request: list[bytes], receive: Callable[[], list[Any]], writes: bool = False) -> list[Any]:
        for _ in range(2):
            is_sent = False
            try:
                self._link.connect()  # does nothing unless the connection was lost
                is_sent = True
                self._link.send_packed_command(request)
                return receive()
            except BaseException as e:
                self._link.disconnect()  # otherwise, the next commands would get the replies that were not read
                if isinstance(e, AuthenticationError | BusyLoadingError | ResponseError):
                    raise self._cannot_connect(e) from None
                if not isinstance(e, RedisError | OSError):
                    raise
                if writes and is_sent:
                    raise errors.error(
                        errors.OUTCOME_UNKNOWN,
                        f"the connection to {self._name} was lost, so the pairs may or may not have been written",
                        hint="check the current values before you retry the statement",
                    ) from None
        raise errors.error(errors.CONNECTION_LOST, f"the connection to {self._name} was lost")

    def _reply(self) -> Any:
        try:
            return self._link.read_response()
        except ResponseError as e:
            return e

    def lengths(self, keys: Sequence[bytes]) -> list[int | None]:
        """Return the length of each string, 0 for a missing key, and None if STRLEN is refused, as for other types.

        Every scan of values asks this for every key. Through redis-py, it would double the time of the scan.
        """

        def receive() -> list[Any]:
            data, lines = [], 0
            while lines < len(keys):  # each reply is one line
                data.append(self._link._sock.recv(1 << 16))
                if not data[-1]:
                    raise ConnectionResetError
                lines += data[-1].count(b"\n")
            return [int(line[1:]) if line[0] == _NUMBER else None for line in b"".join(data).splitlines()]

        request = b"".join([b"*2\r\n$6\r\nSTRLEN\r\n$%d\r\n%b\r\n" % (len(key), key) for key in keys])
        return self._exchange([request], receive) if keys else []

    def one(self, *command: Any) -> Any:
        """Send one command that only reads, and return its reply. Raise the error if it is one."""
        return self.checked(self.ask([command]))[0]

    def typed(self, commands: Sequence[tuple[Any, ...]]) -> list[Any]:
        """Return the replies to commands that read. A reply is None if its key has another type by now."""
        replies = self.ask(commands)
        return self.checked(
            [None if isinstance(one, ResponseError) and str(one).startswith("WRONGTYPE") else one for one in replies]
        )

    def checked(self, replies: list[Any]) -> list[Any]:
        """Return the replies. Raise the first error among them."""
        for reply in replies:
            if isinstance(reply, ResponseError):
                raise self.error(reply)
        return replies

    def error(self, reply: Exception | str) -> Error:
        """Return the error that the user gets for an error of Redis."""
        return refusal(self._name, reply)

    def watch(self, key: bytes) -> bool:
        """Begin to watch a key for changes, and return whether Redis allows this. Then call ``unchanged``."""
        self._is_watching = self.ask([("WATCH", key)]) == [b"OK"]
        return self._is_watching

    def unchanged(self) -> bool | None:
        """Stop watching, and return whether the key is unchanged. Return None if Redis cannot tell."""
        replies = self.ask([("MULTI",), ("EXEC",)])
        if any(isinstance(reply, ResponseError) for reply in replies):
            self._link.disconnect()  # this ends the watch and the transaction
            return None
        return replies[1] is not None if self._is_watching else None

    def memory(self) -> dict[str, str]:
        """Return the fields of INFO memory. There are none if the user may not ask for them."""
        [reply] = self.ask([("INFO", "memory")])
        return dict(re.findall(r"(\w+):(\S+)", reply.decode())) if type(reply) is bytes else {}

    def room(self) -> float | None:
        """Return how many more bytes Redis can use before it evicts pairs, or None if this is unknown."""
        memory = self.memory()
        if not memory.keys() >= {"maxmemory", "used_memory"}:
            return None
        if memory["maxmemory"] == "0" or memory.get("maxmemory_policy") == "noeviction":
            return math.inf
        return int(memory["maxmemory"]) - int(memory["used_memory"]) + int(memory.get("mem_not_counted_for_evict", 0))

    def _cannot_connect(self, e: Exception) -> Error:
        if isinstance(e, AuthenticationError):
            return errors.error(
                errors.LOGIN_FAILED,
                f"{self._name} {'refused the login' if self._has_password else 'requires a password'}",
                hint="set the REDISCLI_AUTH environment variable, or use redis://USER:PASSWORD@HOST",
            )
        if (
            isinstance(e, BusyLoadingError | ResponseError)
            and (refused := self.error(e)).sqlstate == errors.UNAVAILABLE
        ):
            return refused
        return errors.error(errors.CANNOT_CONNECT, f"cannot connect to {self._name}: {e}")

    def close(self) -> None:
        self._link.disconnect()
