"""Import a file that a client uploads.

The file is stored in a temporary folder, and a process of its own reads it (``importer``). So a file that unpacks to
gigabytes, or crashes a library, ends only that process. It sends its statements here, and they are carried out with the
rights of the user.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import shutil
import sys
import tempfile
from collections.abc import AsyncIterator
from itertools import islice
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

import msgspec

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import decode_error, decode_notices, decode_rows, encode_header, encode_rows
from kvql.protocol.origin import Claims, new_call_id
from kvql.result import Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.executor import Pages
from kvql_server.frontends.http.answers import Results
from kvql_server.frontends.http.importer import DONE, HEAD, Task
from kvql_server.frontends.http.store_access import Caller, Row
from kvql_server.frontends.shared.answers import fill_done, fill_error
from kvql_server.frontends.shared.text_statements import TextStatement
from kvql_server.request.pages import pages_of
from kvql_server.system.settings import Settings

_AT_ONCE_MAX: Final = 4
"""The number of files that are read at the same time. Each user has one of them at most."""
_LOOK_S: Final = 0.2
_REJECTED: Final = (
    ResultColumn("line", Type.INTEGER),
    ResultColumn("reason", Type.TEXT),
    ResultColumn("text", Type.TEXT),
)


class Upload(msgspec.Struct, forbid_unknown_fields=True):
    """The options in the URL of ``/v1/import``."""

    namespace: str
    name: str = ""
    clauses: str = ""
    dry_run: bool = False
    application_name: str = ""
    comment: str = ""


class Imports:
    """The running imports of all users."""

    def __init__(self) -> None:
        self._readers = asyncio.Semaphore(_AT_ONCE_MAX)
        self._users: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def carry_out(
        self, upload: Upload, pieces: AsyncIterator[bytes], caller: Caller, answer: Results, settings: Settings
    ) -> None:
        """Add the report to the answer, and then the rejected rows, if there are any."""
        # the name only shows the format, and appears in messages
        name = re.sub(r"[^\w.-]", "_", re.split(r"[/\\]", upload.name)[-1])[-50:].lstrip(".-") or "upload"
        async with self._users.setdefault(caller.user, asyncio.Lock()):
            folder = Path(tempfile.mkdtemp(prefix="kvql-upload-"))
            try:
                await _store(pieces, folder / name)
                async with self._readers:
                    task = Task(name, upload.namespace, upload.clauses, upload.dry_run, settings.import_bytes_max)
                    claims = Claims(upload.application_name, upload.comment).cut()
                    report, message = await _read(task, folder, caller, settings, claims)
                await caller.begin()
                await answer.add(report, message=message)
                if (rejected := folder / f"{name}.rejected.jsonl").exists():
                    await answer.add(Result(_REJECTED, Pages(_rejected(rejected), lambda: None)))
            finally:
                await asyncio.shield(asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True))


async def _store(pieces: AsyncIterator[bytes], path: Path) -> None:
    try:
        with path.open("wb") as file:
            async for piece in pieces:
                await asyncio.to_thread(file.write, piece)
    except OSError as e:
        raise errors.error(errors.DISK_FULL, f"cannot store the upload: {e.strerror}") from None


async def _rejected(path: Path) -> AsyncIterator[list[Row]]:
    with path.open("rb") as file:
        while lines := await asyncio.to_thread(lambda: list(islice(file, 64))):
            yield [(one["line"], one["reason"], one["text"]) for one in map(msgspec.json.decode, lines)]


async def _read(task: Task, folder: Path, caller: Caller, settings: Settings, claims: Claims) -> tuple[Result, str]:
    """Run the process that reads the file, and carry out its statements. Returns its result and its message."""
    pipe = asyncio.subprocess.PIPE
    # -P: otherwise Python would import an upload that has the name of a module
    command = [sys.executable, "-P", "-m", "kvql_server.frontends.http.importer"]
    process = await asyncio.create_subprocess_exec(
        *command, cwd=folder, stdin=pipe, stdout=pipe, stderr=asyncio.subprocess.DEVNULL, start_new_session=True
    )
    assert process.stdin is not None and process.stdout is not None
    out, revision = msgspec.json.encode(task), 0
    call_id = new_call_id()
    try:
        while True:
            process.stdin.write(HEAD.pack(0, len(out)) + out)
            kind, size = HEAD.unpack(await _next(process.stdout, HEAD.size, caller))
            if size > 2 * settings.message_bytes_max:
                raise errors.error(errors.TOO_COMPLEX, f"a row of {task.name} is too large")
            message = await process.stdout.readexactly(size)
            if kind == DONE:
                return _report(pb.Response.FromString(message), revision)
            request = pb.Request.FromString(message)
            claims.put_into(request)
            request.call_id = call_id
            response = await _carry_out(request, caller)
            out, revision = response.SerializeToString(), max(revision, response.done.revision)
    except asyncio.IncompleteReadError:
        hint = "rows that were already imported have been kept; for a large file, use IMPORT in the shell"
        why = f"{task.name} could not be read within the resource limits for uploads"
        raise errors.error(errors.TOO_COMPLEX, why, hint=hint) from None
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        process.stdin.close()
        await process.wait()


async def _next(stream: asyncio.StreamReader, size: int, caller: Caller) -> bytes:
    """Wait for the process, unless the request is cancelled."""
    while not caller.work.cancelled:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_LOOK_S):
                return await stream.readexactly(size)
    raise caller.work.why or errors.cancelled()


async def _carry_out(request: pb.Request, caller: Caller) -> pb.Response:
    response = pb.Response()
    await (await caller.begin()).turn()
    try:
        result = await caller.run(TextStatement(None, request, None))
        if result.columns is not None:
            response.rows_header.CopyFrom(encode_header(result.columns))
            rows = [row async for page in pages_of(result) for row in page]
            response.rows.CopyFrom(encode_rows(rows, len(result.columns)))
        fill_done(response, result, result.row_count, 0)
    except Error as e:
        fill_error(response, e)
    return response


def _report(response: pb.Response, revision: int) -> tuple[Result, str]:
    if response.HasField("error"):
        error = decode_error(response.error)
        error.statement = error.span = None
        raise error
    columns = tuple([ResultColumn(name, Type.TEXT) for name in response.rows_header.names]) or None
    message, *notices = decode_notices(response.done.notices)
    return Result(columns, decode_rows(response.rows), response.done.row_count, notices, revision), message.message
