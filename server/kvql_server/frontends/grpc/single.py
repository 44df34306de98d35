"""Serve the gRPC methods Execute and Select, which have a single request."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final

import grpc

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import encode_header
from kvql.protocol.commands import COMMANDS
from kvql.result import Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.throttle import host_of
from kvql_server.catalog.tokens import Claims
from kvql_server.executor import Lane, Work
from kvql_server.frontends.grpc.hand_over import StartedQuery, claim
from kvql_server.frontends.shared import text_statements
from kvql_server.frontends.shared.answers import (
    ANSWER_BYTES,
    COPIES,
    LARGE_BYTES,
    SPARE_BYTES,
    chunks,
    fill_done,
    fill_rows,
    write_in_time,
)
from kvql_server.request.pages import pages_of
from kvql_server.request.sessions import FORCE_S, OpenSession
from kvql_server.statements.watching.watcher import Watching

if TYPE_CHECKING:
    from kvql_server.frontends.grpc.calls import Service

_QUERIES: Final = frozenset(name for name, command in COMMANDS.items() if command.query)


class OwnCall(OpenSession):
    """A request that has a gRPC call of its own. Its lane ends with it."""

    def __init__(
        self, service: Service, context: grpc.aio.ServicerContext[Any, Any], claims: Claims, request: pb.Request
    ) -> None:
        account = service.executor.sessions.account(claims.user)
        self.peer = context.peer()
        super().__init__(account, host_of(self.peer))
        self.claims = claims
        self.principal = claims.principal
        self._service = service
        self._context = context
        self._request = request
        self._lane = Lane(account=account, peer=self.peer)
        self._work = service.executor.work(request.deadline_ms, account)
        self._work.share(service.scheduler, account)
        self.why: Error | None = None
        """The error with which the server has ended the call, or None."""
        self.complete: int | None = None
        """The number of statements of a text that have succeeded, and that the call cannot roll back any more."""
        self._task = asyncio.current_task()

    @property
    def lanes(self) -> Sequence[Lane]:
        return (self._lane,)

    @property
    def works(self) -> Sequence[Work]:
        return (self._work,)

    def stop(self, asking: Work) -> None:
        if self._work is not asking:
            self.end(errors.cancelled())
            asyncio.get_running_loop().call_later(FORCE_S, self.end, errors.cancelled())

    def end(self, error: Error) -> None:
        """End the call with ``error``. If it has not ended when this is called again, stop it by force."""
        if self.why is None:
            self.why = error
            self._work.cancel(error)
        elif self._task is not None:
            # the call probably waits for a client that does not read its messages, so stop it by force
            self._task.cancel()

    def close(self) -> None:
        self._lane.rollback()
        self._work.cancel()  # stop the request, because a thread may still work on it after the client has disconnected
        self._work.free()


class SingleCall(OwnCall):
    """A running call of the gRPC method Execute or Select."""

    async def execute(self) -> pb.ExecuteReply:
        """Carry out the request, and return all results in one message."""
        await self._confirm_login()
        self._admit()
        request, work, lane = self._request, self._work, self._lane
        reply = pb.ExecuteReply()
        room = left = self._service.settings.message_bytes_max - SPARE_BYTES
        try:
            # close the generator at once, because it keeps the parsed message in memory
            async with aclosing(text_statements.in_turns(request, work, alone=True)) as statements:
                async for number, one, _ in statements:
                    if left <= SPARE_BYTES:
                        raise _too_large()
                    work.reply_bytes_max = left - SPARE_BYTES
                    result = await self._carry_out(one)
                    left -= await self._add(reply, result, number, left)
                    if lane.transaction is None:
                        self.complete = number + 1
        except Error as e:
            if request.HasField("text"):
                e.statement = self.complete
            await self._service.durable(work.revision)
            raise
        reply.responses[-1].last = True
        await self._service.durable(work.revision)
        _hold_until_sent(lane, room - left)
        return reply

    async def _confirm_login(self) -> None:
        """Raise error 28000 if another server has ended the login. See ``Service.begin_unconfirmed``."""
        if self._service.executor.peers is not None:
            await self._service.begin(self._context)

    def _admit(self) -> None:
        self.account.check()
        self.complete = 0

    async def _carry_out(self, one: text_statements.TextStatement) -> Result:
        return await text_statements.carry_out(self._service.executor, one, self._lane, self.principal, self._work)

    async def _add(self, reply: pb.ExecuteReply, result: Result, number: int, left: int) -> int:
        """Add the result of a statement to the reply, in which ``left`` bytes are free. Returns the number of bytes
        used."""
        if isinstance(result.rows, Watching):
            result.rows.close()
            raise errors.error(errors.NOT_SUPPORTED, "Execute does not support WATCH", hint="use Watch or Session")
        settings, work = self._service.settings, self._work
        response = reply.responses.add(statement=number)
        count, size = result.row_count, ANSWER_BYTES
        if result.columns is not None:
            response.rows_header.CopyFrom(encode_header(result.columns))
            size += response.rows_header.ByteSize()
            count = counted = 0
            async for page in pages_of(result):
                for chunk in chunks(page, settings.rows_chunk_bytes):
                    await work.turn()
                    count += len(chunk)
                    target = response if count == len(chunk) else reply.responses.add(statement=number)
                    size += fill_rows(target, chunk, len(result.columns), settings.message_bytes_max)
                    if size > left:
                        raise _too_large()
                    if size - counted > LARGE_BYTES and not _writes(work):
                        work.take(COPIES * (size - counted))
                        counted = size
            response = reply.responses[-1]
        fill_done(response, result, count, self._lane.transaction_state)
        return size + response.done.ByteSize()

    async def select(self) -> None:
        """Carry out one query and send its rows as a stream. While the client does not read, no further rows are
        computed."""
        query = self._adopt()
        is_adopted = query is not None
        query = query or await self._start()
        result, work = query.result, self._work
        assert result.columns is not None
        settings, context, identifier = self._service.settings, self._context, self._request.id
        # the first rows are computed while the disk syncs what they show
        begun = asyncio.create_task(self._begin(result.columns))
        try:
            held = COPIES * settings.rows_chunk_bytes
            if not is_adopted:  # otherwise the session has done this
                work.take(held)  # count the memory of the rows that wait until the client reads them
            count = 0
            async for page in query.pages():
                for chunk in chunks(page, settings.rows_chunk_bytes):
                    await work.turn()
                    response = pb.Response(id=identifier)
                    size = COPIES * fill_rows(response, chunk, len(result.columns), settings.message_bytes_max)
                    if size > held:
                        work.take(size - held)
                        held = size
                    await begun
                    await write_in_time(context, response, work)
                    count += len(chunk)
            last = pb.Response(id=identifier, last=True)
            fill_done(last, result, count, 0)
            await begun
            await context.write(last)
        except Error:
            await begun  # an error may show what a pair contains
            raise
        finally:
            if not (begun.cancel() or begun.cancelled()):
                begun.exception()  # otherwise asyncio would log that nobody has seen it
            query.close()

    def _adopt(self) -> StartedQuery | None:
        """Take over the query that a session has parked under the request's ticket, if it is still there."""
        query = claim(self._service.tickets, self._request.ticket, self.user)
        self._request.ticket = b""
        if query is not None:
            self._lane = query.lane
            self._work = query.work
            self.complete = 0
        return query

    async def _start(self) -> StartedQuery:
        await self._confirm_login()
        self._admit()
        work = self._work
        try:
            one = await text_statements.only(self._request, work, _QUERIES)
            if one is None:
                hint = "use Session or Execute"
                raise errors.error(errors.NOT_SUPPORTED, "Select requires a single read-only statement", hint=hint)
            await work.turn()
            return StartedQuery(await self._carry_out(one), self._lane, work)
        except Error:
            await self._service.durable(work.revision)
            raise

    async def _begin(self, columns: tuple[ResultColumn, ...]) -> None:
        """Wait until the commits that the query reads are on the disk, and then send the names of its columns."""
        await self._service.durable(self._work.revision)
        await self._context.write(pb.Response(id=self._request.id, rows_header=encode_header(columns)))


def _hold_until_sent(lane: Lane, size: int) -> None:
    """Count the memory of an answer until the task of the call ends. This is when gRPC has sent it, which may take as
    long as the client wants."""
    task, account = asyncio.current_task(), lane.account
    if size > LARGE_BYTES and account is not None and task is not None:
        # count the answer even above the user's memory limit: the statement may have committed, so its answer must be
        # sent
        account.used += COPIES * size
        task.add_done_callback(lambda _: account.give_back(COPIES * size))


def _writes(work: Work) -> bool:
    """Return whether the statement that has just been carried out may have changed data."""
    command = None if work.request is None else work.request.WhichOneof("command")
    return command is None or COMMANDS[command].writes


def _too_large() -> Error:
    return errors.error(
        errors.TOO_COMPLEX, "the result is too large for a single message", hint="use Select or Session"
    )
