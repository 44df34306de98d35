"""Carry out EVAL, EVALSHA, their read-only forms and SCRIPT, and the commands that a script calls.

A script is part of one transaction. The executor runs it again after a conflict, so it must have no effect but through
``Pairs``. If it fails, nothing of it is written; Redis would keep the writes before the error.
"""

from __future__ import annotations

import asyncio
from hashlib import sha1
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql_server.frontends.redis import client, unsupported
from kvql_server.frontends.redis.pairs import Command, Pairs
from kvql_server.frontends.redis.replies import OK, Encoded, Refusal, encode_in_pieces
from kvql_server.frontends.redis.scripts.pool import SCRIPT_BYTES, UserScripts
from kvql_server.frontends.redis.scripts.process import Process
from kvql_server.frontends.redis.values import integer_of
from kvql_server.sql.history import read_digest_recording
from kvql_server.transaction.read_digest import ReadDigest

_FLAGS: Final = frozenset({b"", b"no-writes", b"allow-oom", b"allow-stale", b"no-cluster", b"allow-cross-slot-keys"})
_WITHOUT_PAIRS: Final = frozenset({client.ping, client.echo, client.time_, client.select})
"""The commands that concern the connection, and that a script may call."""
_HASH_BYTES: Final = 256 * 1024
"""The size of a text above which a thread computes its digest."""
_KILLED: Final = "ERR Script killed by user with SCRIPT KILL..."


# ── commands ──────────────────────────────────────────────────────────────────────────────────────────────────────────


async def eval_(pairs: Pairs, source: bytes, *arguments: bytes) -> Encoded:
    return await _evaluate(pairs, await _digest(pairs, source), source, arguments, writes=True)


async def eval_ro(pairs: Pairs, source: bytes, *arguments: bytes) -> Encoded:
    return await _evaluate(pairs, await _digest(pairs, source), source, arguments, writes=False)


async def evalsha(pairs: Pairs, sha: bytes, *arguments: bytes) -> Encoded:
    return await _evaluate(pairs, sha.lower(), _known(pairs, sha), arguments, writes=True)


async def evalsha_ro(pairs: Pairs, sha: bytes, *arguments: bytes) -> Encoded:
    return await _evaluate(pairs, sha.lower(), _known(pairs, sha), arguments, writes=False)


async def script(pairs: Pairs, subcommand: bytes, *arguments: bytes) -> Any:
    """Carry out SCRIPT LOAD, EXISTS, FLUSH and KILL. They concern only the scripts of the user."""
    scripts = _scripts(pairs)
    match subcommand.upper():
        case b"LOAD" if len(arguments) == 1:
            sha = await _digest(pairs, arguments[0])
            await _run(pairs, sha, arguments[0], None, writes=False)
            return sha
        case b"EXISTS" if arguments:
            return [int(sha.lower() in scripts.sources) for sha in arguments]
        case b"FLUSH" if len(arguments) < 2:
            if arguments and arguments[0].upper() not in (b"SYNC", b"ASYNC"):
                raise Refusal("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
            scripts.flush()
            return OK
        case b"KILL" if not arguments:
            if not scripts.busy:
                raise Refusal("NOTBUSY No scripts in execution right now.")
            for process in scripts.busy:
                process.kill(Refusal(_KILLED))
            return OK
    raise unsupported.subcommand(subcommand, "SCRIPT LOAD, EXISTS, FLUSH and KILL")


RUN_SCRIPTS: Final = frozenset({eval_, eval_ro, evalsha, evalsha_ro})
"""The commands that always need a process."""


def _scripts(pairs: Pairs) -> UserScripts:
    return pairs.session.lua.scripts


def _known(pairs: Pairs, sha: bytes) -> bytes:
    source = _scripts(pairs).sources.get(sha.lower())
    if source is None:
        raise Refusal("NOSCRIPT No matching script. Please use EVAL.")
    return source


async def _digest(pairs: Pairs, text: bytes) -> bytes:
    def compute() -> bytes:
        return sha1(text, usedforsecurity=False).hexdigest().encode()

    return await pairs.call.work.aside(compute) if len(text) > _HASH_BYTES else compute()


# ── running a script ──────────────────────────────────────────────────────────────────────────────────────────────────


async def _evaluate(pairs: Pairs, sha: bytes, source: bytes, arguments: tuple[bytes, ...], *, writes: bool) -> Encoded:
    count = integer_of(arguments[0])
    if count < 0:
        raise Refusal("ERR Number of keys can't be negative")
    if count >= len(arguments):
        raise Refusal("ERR Number of keys can't be greater than number of args")
    given = [list(arguments[1 : count + 1]), list(arguments[count + 1 :])]
    transaction = pairs.transaction
    is_alone = writes and transaction.digest is None and not transaction.is_block
    if is_alone:  # the script takes the place of a client, which can write after it has read
        transaction.digest = ReadDigest(transaction.writes)
    showed_writes = pairs.shows_writes
    pairs.shows_writes = True
    try:
        reply = await _run(pairs, sha, source, given, writes=writes)
    finally:
        pairs.shows_writes = showed_writes
    if is_alone:
        read_digest_recording.attach(transaction, pairs.call)
    pairs.call.work.take(len(reply))
    return Encoded(reply)


def _without_shebang(source: bytes) -> tuple[bytes, bool]:
    """Return a script without its line ``#!lua flags=…``, and whether the flags allow it to write."""
    if not source.startswith(b"#!"):
        return source, True
    line, newline, rest = source.partition(b"\n")
    if not newline or len(line) > 1_000:
        raise Refusal("ERR Invalid script shebang")
    (engine, *options), flags = line.split(), set[bytes]()
    if engine != b"#!lua":
        raise Refusal(f"ERR Unexpected engine in script shebang: {engine.decode(errors='replace')}")
    for option in options:
        if not option.startswith(b"flags="):
            raise Refusal(f"ERR Unknown lua shebang option: {option.decode(errors='replace')}")
        flags.update(option.removeprefix(b"flags=").split(b","))
    if unknown := flags - _FLAGS:
        raise Refusal(f"ERR Unexpected flag in script shebang: {min(unknown).decode(errors='replace')}")
    return newline + rest, b"no-writes" not in flags


async def _run(pairs: Pairs, sha: bytes, source: bytes, given: list[list[bytes]] | None, *, writes: bool) -> bytes:
    """Run a script with ``given`` as KEYS and ARGV, and return its encoded reply. Without them, only compile it."""
    work, limit_s = pairs.call.work, pairs.call.settings.script_timeout_s
    code, may_write = _without_shebang(source)
    process = await pairs.session.lua.process(work)
    timer = asyncio.get_running_loop().call_later(limit_s, _stop_overdue, process, limit_s)
    work.on_cancel = lambda: process.kill(work.why or errors.cancelled())
    try:
        if sha not in process.compiled:
            await _converse(pairs, process, [sha, code, 0], writes=False)
            process.compiled.add(sha)
            process.compiled_bytes += len(code) + SCRIPT_BYTES
        _scripts(pairs).add(sha, source)
        if given is None:
            return b""
        with pairs.using(pairs.namespace):  # a SELECT in the script ends with it
            message = [sha, None, pairs.connection.version, *given]
            return await _converse(pairs, process, message, writes=writes and may_write)
    finally:
        timer.cancel()
        work.on_cancel = None


def _stop_overdue(process: Process, limit_s: float) -> None:
    message = f"the script was stopped after {limit_s:g} s, and has written nothing"
    process.kill(errors.error(errors.CANCELLED, message, hint="script_timeout_s is the setting"))


async def _converse(pairs: Pairs, process: Process, message: Any, *, writes: bool) -> bytes:
    """Send a message to the process, and answer its questions. Returns its result, or raises its error."""
    work, resp3 = pairs.call.work, False
    try:
        while True:
            out: list[bytes] = []
            await encode_in_pieces(message, out, resp3, work.turn)
            process.send(b"".join(out))
            kind, *words = await process.receive()
            if kind in (b"done", b"failed"):
                break
            resp3 = kind == b"call3"
            message = await _digest(pairs, words[0]) if kind == b"sha1" else await _called(pairs, words, writes=writes)
            work.check()
    except BaseException:
        process.kill()  # it is in the middle of a script
        raise
    if kind == b"failed":
        raise Refusal(words[0].decode(errors="replace"))
    return words[0]


# ── the commands of a script ──────────────────────────────────────────────────────────────────────────────────────────


def _command_of(pairs: Pairs, words: list[bytes], *, writes: bool) -> Command:
    """Return the command that a script calls. Raises Refusal if it may not call it."""
    name = words[0].upper()
    command = pairs.connection.server.commands.get(name)
    if command is None:
        if name in unsupported.STATEMENTS:
            raise unsupported.refusal(name)
        raise unsupported.Unsupported("ERR Unknown Redis command called from script")
    if not command.accepts(len(words)):
        raise Refusal("ERR Wrong number of args calling Redis command from script")
    function = command.function
    if (command.kind == "client" and function not in _WITHOUT_PAIRS) or function in RUN_SCRIPTS or function is script:
        raise Refusal("ERR This Redis command is not allowed from script")
    if command.kind == "write" and not writes:
        raise Refusal("ERR Write commands are not allowed from read-only scripts.")
    if sum(map(len, words)) > pairs.call.settings.message_bytes_max:
        raise unsupported.too_large(pairs.call.settings.message_bytes_max)
    return command


async def _called(pairs: Pairs, words: list[bytes], *, writes: bool) -> Any:
    """Carry out a command for a script, and return its reply or error. The script can go on after an error."""
    try:
        command = _command_of(pairs, words, writes=writes)
        if command.function is client.select:  # it does not concern the connection
            pairs.use(client.namespace_of(words[1]))
            return OK
        if command.kind == "client":
            return await command.function(pairs.connection, *words[1:])
        return await pairs.attempt(command, words[1:])
    except (Error, Refusal) as e:
        if isinstance(e, Error):
            pairs.session.finish_failed(pairs.call, e)
        pairs.connection.server.refusals.note(words, e, pairs.session.user)
        return e
