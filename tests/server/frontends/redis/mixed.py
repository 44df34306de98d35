"""Run random Redis commands and KVQL statements on the same keys, and compare the results with a real redis-server.

The redis-server is the model. It receives the same Redis commands, and for each KVQL statement that has changed
something, the commands that do the same. After each step, three views of the pairs must be equal: the model, KVQL's
Redis protocol, and a SELECT.
"""

from __future__ import annotations

import random
import re
import tempfile
import time
from collections import deque
from pathlib import Path
from typing import Any, Final

from redis.connection import AbstractConnection, SSLConnection
from redis.exceptions import ResponseError

from kvql.errors import Error
from kvql.values import Json
from tests.server.frontends.redis.redis_server import redis_server
from tests.servers import ADMIN, PASSWORDS, Server, wait_until

STRINGS: Final = ("s1", "s2", "s3", "s4")
HASHES: Final = ("h1", "h2", "h3")
"""Keys of hashes. ``test_refusals`` uses the commands for strings on a hash."""
VALUES: Final = (
    b"", b"x", b"two words", "ä🍎".encode(), b"0", b"7", b"-3", b"007", b"+1", b"-0", b"1.5", b"1e3", b"true", b"null",
    b'{"a": 1}', b"[]", b"9223372036854775807", b"9223372036854775808", b"a\r\nb", b"\xff\x00",
)  # fmt: skip
CHOICES: Final[dict[str, tuple[bytes, ...]]] = {
    "s": tuple(key.encode() for key in STRINGS),
    "h": tuple(key.encode() for key in HASHES),
    "v": VALUES,
    "w": VALUES[:-1],  # the JSON of a statement cannot contain bytes
    "f": (b"a", b"b", b"long name"),
    "n": (b"1", b"-1", b"10", b"-7", b"x", b"9223372036854775807"),
    "o": (b"0", b"1", b"2", b"5", b"-1", b"-2"),
    "t": (b"5000", b"50000", b"500000"),
    "d": (b"", b"x", b"10", b"1.5", b"-0.25"),
}
"""The random arguments that a letter stands for in ``COMMANDS`` and ``STATEMENTS``."""

COMMANDS: Final = """
SET s v|SET s v|SET s v NX|SET s v XX|SET s v GET|SET s v XX GET KEEPTTL|SET s v EX t|SETNX s v|SETEX s t v|GET s
MGET s s s|GETSET s v|GETDEL s|GETEX s EX t|GETEX s PERSIST|MSET s v s v|MSETNX s v s v|SET s|SET s v EX 0|SET s v NX XX
APPEND s v|STRLEN s|GETRANGE s o o|SETRANGE s o v|INCR s|DECR s|INCRBY s n|DECRBY s n|SET s5 d|INCRBYFLOAT s5 d|GET
DEL s h|UNLINK s|EXISTS s s h|TYPE s|TYPE h|RENAME s s|RENAMENX s s|RENAME h h|DBSIZE|FLUSHDB
COPY s s|COPY s s REPLACE|COPY h h REPLACE|PERSIST s|PERSIST h
EXPIRE s t|EXPIRE h t|EXPIRE s t NX|EXPIRE s t XX|EXPIRE s t GT|EXPIRE h t LT|EXPIRE s 0
HSET h f w|HSET h f w f w|HSETNX h f w|HINCRBY h f n|HSET h price d|HINCRBYFLOAT h price d|HDEL h f|HDEL h f f|HDEL s f
HGET h f|HGET s f|HMGET h f f|HGETALL h|HLEN h|HEXISTS h f|HSTRLEN h f|HKEYS h|HVALS h
"""

STATEMENTS: Final = (
    ("UPSERT ? ?", "s v", "SET $1 $2"),
    ("PUT ? ?", "s v", "SET $1 $2"),
    ("UPDATE ? ?", "s v", "SET $1 $2 KEEPTTL"),
    ("UPSERT ? ?, ? ? TTL 5000s", "s v s v", "SET $1 $2 EX 5000|SET $3 $4 EX 5000"),
    ("UPSERT ? (coalesce(value, 0) + 1)", "s", "INCR $1|PERSIST $1"),
    ("INSERT INTO main VALUES (?, ?) ON CONFLICT DO UPDATE SET value = EXCLUDED.value", "s v", "SET $1 $2 KEEPTTL"),
    ("UPDATE main SET value = ? WHERE key = ?", "v s", "SET $2 $1 KEEPTTL"),
    ("RENAME KEY ? TO ?", "s s", "RENAME $1 $2"),
    ("DELETE ?", "s", "DEL $1"),
    ("DELETE FROM main WHERE key IN (?, ?)", "s h", "DEL $1 $2"),
    ("EXPIRE ? 50000s", "s", "EXPIRE $1 50000"),
    ("PERSIST ?", "h", "PERSIST $1"),
    ('UPSERT ? {"a": ?, "b": ?}', "h w w", "DEL $1|HSET $1 a $2 b $3"),
    ("UPDATE main SET a = ? WHERE key = ?", "w h", "HSET $2 a $1"),
    ("UPDATE main SET a = a + 1 WHERE key = ? AND a < 1000", "h", "HINCRBY $1 a 1"),
    ("DELETE FROM main", "", "FLUSHDB"),
    ("TRUNCATE NAMESPACE main", "", "FLUSHDB"),
    ("DROP NAMESPACE main", "", "FLUSHDB"),
    ("DROP NAMESPACE main; RESTORE NAMESPACE main", "", ""),
)
"""KVQL statements with their parameters, and the Redis commands that do the same; ``$1`` is the first parameter."""
_COMMANDS: Final = re.split(r"[|\n]", COMMANDS.strip())
Picture = dict[bytes, tuple[Any, int]]
"""The value of each key, and how long it will live (see ``_life``)."""


class Mixed:
    """Runs the steps. ``kvql`` is a connection to KVQL, ``redis`` to its Redis protocol, ``model`` to redis-server."""

    def __init__(self, kvql: Any, redis: AbstractConnection, model: AbstractConnection, seed: int) -> None:
        self._kvql, self._redis, self._model = kvql, redis, model
        self._rng = random.Random(seed)
        self._last = deque[str](maxlen=20)
        self.steps = 0
        for connection in (redis, model):
            ask(connection, b"FLUSHDB")

    def step(self) -> None:
        """Run one random step, and compare all views of the pairs."""
        kinds = {self._command: 50, self._statement: 25, self._multi: 12, self._transaction: 12, self._expire: 1}
        [kind] = self._rng.choices(list(kinds), list(kinds.values()))
        self.steps += 1
        self._last.append(f"step {self.steps}")
        try:
            kind()
            self._compare()
        except AssertionError as e:
            raise AssertionError("\n  ".join(["after", *self._last]) + f"\n{e}") from e

    def _compare(self) -> None:
        expected = picture(self._model)
        for name, seen in ("Redis clients", picture(self._redis)), ("a SELECT", self._selected()):
            assert seen == expected, f"{name}: {seen}\nredis-server: {expected}"

    def _selected(self) -> Picture:
        try:
            rows = self._kvql.execute("SELECT key, value, key.ttl FROM main").fetchall()
        except Error as e:
            assert e.sqlstate == "3F000"
            return {}
        return {
            key.encode(): (_plain(value), _life(-1 if ttl is None else round(ttl.total_seconds())))
            for key, value, ttl in rows
        }

    def _filled(self, template: str) -> list[bytes]:
        return [self._rng.choice(CHOICES[word]) if word in CHOICES else word.encode() for word in template.split()]

    def _ask_both(self, *command: bytes) -> Any:
        """Send a command to both servers, and return the reply, which must be the same."""
        expected, answer = ask(self._model, *command), ask(self._redis, *command)
        self._last.append(f"{command} → {expected}")
        assert answer == expected, f"KVQL: {answer}"
        return expected

    # ── the steps ─────────────────────────────────────────────────────────────────────────────────────────────

    def _command(self) -> None:
        self._ask_both(*self._filled(self._rng.choice(_COMMANDS)))

    def _statement(self) -> None:
        for command in self._run_statement() or []:
            ask(self._model, *command)

    def _run_statement(self) -> list[list[bytes]] | None:
        """Run a KVQL statement, and return the commands that do the same, or None if it has failed."""
        text, parameters, same = self._rng.choice(STATEMENTS)
        given, count = self._filled(parameters), 0
        self._last.append(f"{text} {given}")
        try:
            for statement in text.split("; "):
                count = self._kvql.execute(statement, [self._value(one) for one in given]).rowcount
        except Error as e:
            self._last.append(f"  {e.sqlstate} {e.message}")
            assert e.sqlstate not in ("40001", "XX000")
            return None
        commands = [command.split() for command in same.split("|") if command and count]
        return [[given[int(word[1]) - 1] if word[0] == "$" else word.encode() for word in one] for one in commands]

    def _value(self, data: bytes) -> Any:
        """Return a parameter for KVQL. The text of an integer is sometimes sent as an integer."""
        if data.removeprefix(b"-").isdigit() and self._rng.random() < 0.7:
            number = int(data)
            if b"%d" % number == data and number < 2**63:
                return number
        try:
            return data.decode()
        except UnicodeDecodeError:
            return data

    def _multi(self) -> None:
        """Run Redis commands in a transaction, perhaps after another client has changed a watched key.

        If a command fails, redis-server keeps the others, and KVQL nothing.
        """
        self._ask_both(b"WATCH", self._rng.choice(CHOICES["s"]))
        if self._rng.random() < 0.3:
            self._statement()
        before = _saved(self._model)
        self._ask_both(b"MULTI")
        for _ in range(self._rng.randrange(1, 5)):
            self._ask_both(*self._filled(self._rng.choice(_COMMANDS)))
        expected, answer = ask(self._model, b"EXEC"), ask(self._redis, b"EXEC")
        self._last.append(f"EXEC → {expected}")
        failed = [one for one in expected or () if isinstance(one, Failure)] if isinstance(expected, list) else []
        if failed:
            assert isinstance(answer, Failure) and answer.endswith(failed[0])
            _restore(self._model, before)
        else:
            assert answer == expected, f"KVQL: {answer}"

    def _transaction(self) -> None:
        """Run KVQL statements in a transaction. Redis clients must not see its changes before COMMIT."""
        self._kvql.execute("BEGIN")
        self._last.append("BEGIN")
        commands = list[list[bytes]]()
        for _ in range(self._rng.randrange(1, 4)):
            same = self._run_statement()
            if same is None:
                break
            commands += same
        assert picture(self._redis) == picture(self._model), "a Redis client sees an open transaction"
        ends = "ROLLBACK" if same is None or self._rng.random() < 0.2 else "COMMIT"
        self._last.append(ends)
        self._kvql.execute(ends)
        for command in commands if ends == "COMMIT" else ():
            ask(self._model, *command)

    def _expire(self) -> None:
        """Let a key expire."""
        key = self._rng.choice(CHOICES["s"] + CHOICES["h"])
        self._ask_both(b"PEXPIRE", key, b"5")
        wait_until(lambda: not ask(self._redis, b"EXISTS", key) and not ask(self._model, b"EXISTS", key))


class Failure(str):
    """The text of an error."""


def ask(connection: AbstractConnection, *command: bytes) -> Any:
    """Send a command, and return the reply. An error is returned as a ``Failure``."""
    connection.send_command(*command)
    return _reply(connection)


def _reply(connection: AbstractConnection) -> Any:
    try:
        answer = connection.read_response(disable_decoding=True)
    except ResponseError as e:
        return Failure(e)
    return (
        [Failure(one) if isinstance(one, ResponseError) else one for one in answer] if type(answer) is list else answer
    )


def picture(connection: AbstractConnection) -> Picture:
    """Return the pairs that a Redis client sees."""
    keys = ask(connection, b"KEYS", b"*")
    reads = [(b"HGETALL" if key.startswith(b"h") else b"GET", key) for key in keys]
    connection.send_packed_command(connection.pack_commands([*reads, *((b"TTL", key) for key in keys)]))
    replies = [_reply(connection) for _ in range(2 * len(keys))]
    values = [dict(zip(one[::2], one[1::2], strict=True)) if type(one) is list else one for one in replies]
    return {key: (value, _life(ttl)) for key, value, ttl in zip(keys, values, values[len(keys) :], strict=False)}


def _life(seconds: int) -> int:
    """Return which of the times in ``CHOICES`` a pair has left, as a multiple of the shortest. -1 is no expiry."""
    return -1 if seconds < 0 else round(seconds / 5_000)


def _plain(value: Any) -> Any:
    """Return what Redis clients must see for a value of KVQL."""
    if isinstance(value, Json | dict):
        fields = value if isinstance(value, dict) else value.load()
        return {name.encode(): _plain(field) for name, field in fields.items()}
    return value if isinstance(value, bytes) else str(value).encode()


def _saved(model: AbstractConnection) -> list[tuple[bytes, bytes, int]]:
    """Return the pairs of redis-server, to restore them."""
    return [(key, ask(model, b"DUMP", key), ask(model, b"PTTL", key)) for key in ask(model, b"KEYS", b"*")]


def _restore(model: AbstractConnection, pairs: list[tuple[bytes, bytes, int]]) -> None:
    ask(model, b"FLUSHDB")
    for key, dump, ttl in pairs:
        ask(model, b"RESTORE", key, b"%d" % max(0, ttl), dump)


def run(seed: int, *, steps: int = 0, seconds: float = 0.0) -> int:
    """Run so many steps, or for so many seconds. Returns the number of steps."""
    with tempfile.TemporaryDirectory(prefix="kvql-mixed-") as folder:
        server = Server(Path(folder), arguments=("--redis", "localhost:0")).start()
        try:
            with redis_server(server.ca.parent) as port, server.connect("main") as connection:
                redis, model = (connection_to(server, one) for one in (server.redis_port, port))
                mixed, ends = Mixed(connection, redis, model, seed), time.monotonic() + seconds
                while mixed.steps < steps or time.monotonic() < ends:
                    mixed.step()
        finally:
            server.stop()
    return mixed.steps


def connection_to(server: Server, port: int, user: str = ADMIN) -> SSLConnection:
    """Connect to a port of KVQL or redis-server, in version 2 of the protocol."""
    made = SSLConnection(
        host="localhost", port=port, username=user, password=PASSWORDS[user], ssl_ca_certs=str(server.ca), protocol=2
    )
    made.connect()
    return made
