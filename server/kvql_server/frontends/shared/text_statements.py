"""Carry out statements that clients send as text. Most clients parse statements themselves, and send typed requests:
messages with one field for each part of the statement.

The whole text is parsed and converted to typed requests before its first statement runs, so after a syntax error
nothing has changed. The statements are then carried out one by one. Errors contain their position in the text.

A standalone request depends on no earlier request, and no later one depends on it. Each call of Execute is one, and
clients can ask for it in a session (``pb.Request.standalone``).
"""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncGenerator, Collection
from contextlib import aclosing
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.ast import Statement
from kvql.errors import Error
from kvql.language.dialects import dialect_of
from kvql.protocol.codec import decode_values
from kvql.protocol.commands import COMMANDS
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Principal
from kvql_server.executor import Executor, Lane, Pages, Steps, Work
from kvql_server.executor.prepared import fast_requests
from kvql_server.executor.transactions import groups
from kvql_server.model import validation
from kvql_server.request import idempotency

if TYPE_CHECKING:
    from kvql.compiler.inserts import Series
    from kvql_server.frontends.shared.text_cache import TextCache

INLINE_MAX: Final = 1024
"""The maximum length, in characters, of a text that is parsed without a thread. This takes a millisecond. Longer texts
are parsed in a thread, so that other requests can run."""
_INLINE_BYTES_MAX: Final = 32_768
"""The same for a text with its parameters, in bytes. It takes a millisecond to decode so many small parameters."""
STATEMENTS_MAX: Final = 20_000
"""The maximum number of statements in one text. Each takes 2 KB of memory and 100 µs before the first one is carried
out."""


@dataclass(slots=True)
class _Script:
    """The statements of a text that have not been reached, the next one last. Some may have been carried out with an
    earlier one: ``outcomes`` has their results."""

    left: list[TextStatement]
    outcomes: deque[Result | Error] = field(default_factory=deque)
    series_left: int = 0
    """The number of further statements in the current series of INSERTs."""
    series_result: Result | None = None
    """The result of each of them, if the series was merged."""


@dataclass(frozen=True, slots=True)
class TextStatement:
    """One statement of a request that was sent as text: its syntax tree, and the request made from it. The tree is kept
    to find the position of errors in the text. A typed request has no tree and no text. A request from a
    ``TextCache`` has only the text."""

    statement: Statement | None
    request: pb.Request
    text: str | None
    script: _Script | None = None

    def refuse(self, message: str, hint: str) -> Error:
        """Return error 0A000 with the position of the statement."""
        span = None if self.statement is None else self.statement.span
        return errors.error(errors.NOT_SUPPORTED, message, hint=hint, span=span)


def requests(
    request: pb.Request, work: Work | None = None, *, alone: bool = False, cache: TextCache | None = None
) -> list[TextStatement]:
    """Parse a text with any number of statements, and return a request for each of them. Raises error 42601 for a
    syntax error. Stops if ``work`` is cancelled. With ``alone``, raises error 0A000 if a transaction does not begin and
    end in the text. Only the event loop may pass a ``cache``."""
    # import the parser only here, because most servers never need it
    from kvql.compiler import Parameters, compile_statement
    from kvql.parser import statements

    command = request.text
    if request.mode:
        raise errors.error(
            errors.NOT_SUPPORTED,
            "mode cannot be set on a text request",
            hint="put EXPLAIN or DRY RUN before the statement",
        )
    text = command.text
    out: list[TextStatement] = []
    try:
        places, names = _parameters(command)
        if cache is not None and (single := cache.request(text, names or places)) is not None:
            _copy_envelope(request, single)
            out.append(TextStatement(None, single, text))
            _give_keys(request, out, alone=alone or request.standalone)
            return out
        parameters = Parameters(places, names, python=False)
        used = False
        for statement in statements(text, None if work is None else work.check):
            if len(out) == STATEMENTS_MAX:
                raise errors.error(
                    errors.TOO_COMPLEX,
                    f"too many statements in one request (the limit is {STATEMENTS_MAX:,})",
                    hint="split the statements across several requests",
                    span=statement.span,
                )
            single = compile_statement(statement, parameters)
            _copy_envelope(request, single)
            if used:
                single.namespace = ""
            used = used or single.WhichOneof("command") == "use"
            out.append(TextStatement(statement, single, text))
        parameters.finish(statement.span if out else None)
        if not out:
            raise errors.error(errors.SYNTAX, "the request contains no statements")
        _give_keys(request, out, alone=alone or request.standalone)
        if alone or request.standalone:
            _check_alone(out, request)
    except Error as e:
        # Free the parsed statements now. Otherwise, the traceback of the error would keep them in memory. Free them one
        # by one, so that other threads can run in between.
        while out:
            out.pop()
        raise e.at(None, text)
    return out


def _copy_envelope(request: pb.Request, single: pb.Request) -> None:
    """Give one statement of a text the settings of the whole request."""
    single.namespace = request.namespace
    single.comment = single.comment or request.comment
    single.application = request.application
    single.session_comment = request.session_comment
    single.call_id = request.call_id
    single.needs_namespace = request.needs_namespace
    single.tell_expiry = request.tell_expiry
    single.has_parameters = bool(request.text.parameters.types)
    if request.HasField("resume"):
        single.resume = request.resume


def _give_keys(request: pb.Request, statements: list[TextStatement], *, alone: bool) -> None:
    """Give the repeat key of a text to its only statement. Give an idempotency key to each statement that writes; it is
    made from the idempotency key of the whole text. Raises error 0A000 if that is impossible."""
    key, first = request.idempotency_key, statements[0]
    if request.repeat_key:
        if len(statements) > 1:
            hint = "send each statement separately, or use an idempotency key"
            raise statements[1].refuse("repeat_key cannot be used with multiple statements", hint)
        first.request.repeat_key, first.request.repeat_sequence = request.repeat_key, request.repeat_sequence
    if not key:
        return
    validation.check_idempotency_key(key)
    for number, one in enumerate(statements):
        command = one.request.WhichOneof("command")
        assert command is not None
        if command == "transaction" and len(statements) > 1:
            hint = "send the key with COMMIT, in a separate request"
            if alone:  # no later request can end the transaction
                hint = "omit the idempotency key; to make retries safe, PUT a unique key in the transaction instead"
            raise one.refuse("an idempotency key cannot be used for a request that contains a transaction", hint)
        if COMMANDS[command].writes or command == "transaction":
            one.request.idempotency_key = idempotency.of_text(key, number, len(statements))


def _check_alone(statements: list[TextStatement], request: pb.Request) -> None:
    """Raise error 0A000 if a transaction does not begin and end in these statements. Otherwise, a client could take its
    writes for committed. If the client has asked for a standalone request, also refuse USE."""
    begin: TextStatement | None = None
    for one in statements:
        command = one.request.WhichOneof("command")
        if command == "use" and request.standalone:
            hint = f"specify the namespace in each statement, or connect to {one.request.use.namespace}"
            raise one.refuse("USE would have no effect on later requests", hint)
        if command != "transaction":
            continue
        action = one.request.transaction.action
        if action == pb.TransactionCommand.BEGIN:
            begin = begin or one
        elif begin is not None:
            if action in (pb.TransactionCommand.COMMIT, pb.TransactionCommand.ROLLBACK):
                begin = None
        # with a key, COMMIT asks whether a transaction was committed
        elif action != pb.TransactionCommand.COMMIT or not (request.idempotency_key or request.repeat_key):
            raise one.refuse("no transaction was started in this request", "send BEGIN in the same request")
    if begin is not None:
        hint = "send COMMIT or ROLLBACK in the same request"
        raise begin.refuse("the request leaves a transaction open", hint)


async def in_turns(
    request: pb.Request, work: Work, *, alone: bool = False, cache: TextCache | None = None
) -> AsyncGenerator[tuple[int, TextStatement, bool], None]:
    """Yield the statements of a request. Each comes with its number, which starts at 0, and with whether it is the last
    one. Other requests can run in between, also while a long text is parsed.

    With ``alone``, raises error 0A000 if a transaction does not begin and end in the request.
    """
    if request.WhichOneof("command") != "text":
        typed = TextStatement(None, request, None)
        if alone or request.standalone:
            _check_alone([typed], request)
        yield 0, typed, True
        return
    if len(request.text.text) <= INLINE_MAX and request.text.ByteSize() <= _INLINE_BYTES_MAX:
        left = requests(request, alone=alone, cache=cache)
    else:
        left = await work.aside(partial(requests, request, work, alone=alone))
    left.reverse()
    script = _Script(left) if len(left) > 1 else None
    try:
        for number in range(len(left)):
            if script is None or not script.outcomes:  # a statement that is committed can no longer be cancelled
                await work.turn()
            one = left.pop()
            yield (
                number,
                one if script is None else TextStatement(one.statement, one.request, one.text, script),
                not left,
            )
    finally:
        # after an error, free the remaining statements in portions: to free all of them together would take 0.1 s
        while left:
            del left[-100:]
            await work.pause()


async def only(request: pb.Request, work: Work, commands: Collection[str]) -> TextStatement | None:
    """Return the statement of a request. Return None if there are several, or if its command is not in ``commands``."""
    async with aclosing(in_turns(request, work)) as statements:
        _, one, last = await anext(statements)
    return one if last and one.request.WhichOneof("command") in commands else None


def _parameters(command: pb.TextCommand) -> tuple[list[Any], dict[str, Any]]:
    """Return the values for the parameters of a text: those without names, and those with names."""
    values = decode_values(command.parameters, intervals=True)
    names = list(command.parameter_names)
    if not names:
        return values, {}
    if len(names) != len(values):
        raise errors.error(errors.INVALID, "parameters must be all positional or all named")
    if len(set(names)) != len(names):
        raise errors.error(errors.INVALID, "a parameter name is specified more than once")
    return [], dict(zip(names, values, strict=True))


async def carry_out(
    executor: Executor, one: TextStatement, lane: Lane, principal: Principal, work: Work, steps: Steps | None = None
) -> Result:
    """Carry out one statement of a request. If it fails, the error contains the position in the text. This also applies
    to errors that happen later, while rows are read."""
    work.free()  # stop counting the memory of the previous statement in this text
    if (script := one.script) is not None and executor.peers is not None:
        if not script.outcomes:
            waiting = ((each.request, work) for each in chain([one], reversed(script.left)))
            script.outcomes.extend(await groups.carry_out(executor, waiting, lane, principal))
        if script.outcomes:
            if isinstance(outcome := script.outcomes.popleft(), Error):
                raise located(outcome, one)
            work.is_done = bool(script.outcomes) or outcome.columns is not None
            return outcome
    try:
        # the query of a cursor needs its transaction
        if lane.account is not None and steps is None and work.on_result is None:
            short = await fast_requests.carry_out(executor, one.request, lane, principal, work)
            if short is not None:
                return short
        result = await executor.execute(one.request, lane, principal, work, steps)
    except Error as e:
        raise located(e, one) from None
    rows = result.rows
    if isinstance(rows, Pages):
        placed = rows.on_error
        rows.on_error = lambda e: located(e if placed is None else placed(e), one)
    return result


def is_worth_merging(series: Series, lane: Lane) -> bool:
    """Return whether to try a series of INSERTs as one statement. A limit on the rate must count each of them."""
    from kvql.compiler.inserts import SERIES_MIN

    return series.size >= SERIES_MIN and (lane.account is None or lane.account.pace is None)


async def merged_result(
    executor: Executor, one: TextStatement, lane: Lane, principal: Principal, work: Work
) -> Result | None:
    """Return the result of an INSERT that runs together with its neighbours (``kvql.compiler.inserts``). After None,
    pass it to ``carry_out``. Such a result has no ``last_id``."""
    script = one.script
    if script is None or lane.transaction is None or not one.request.HasField("insert"):
        return None
    if script.series_left:
        script.series_left -= 1
        return script.series_result
    from kvql.compiler.inserts import Series

    series = Series(each.statement for each in chain([one], reversed(script.left)))
    script.series_left = max(0, series.size - 1)
    script.series_result = None
    if is_worth_merging(series, lane):

        async def execute(request: pb.Request) -> Result:
            return await carry_out(executor, TextStatement(None, request, None), lane, principal, work)

        script.series_result = await series.run(execute, one.request)
    return script.series_result


def located(error: Error, one: TextStatement) -> Error:
    """Add to an error of the executor its position in the text, unless clients would then print a secret value."""
    if error.span is None and (one.statement or one.text) and not error.facts.get("is_secret"):
        from kvql.compiler.error_positions import span_of
        from kvql.parser import parse

        statement = one.statement or parse(one.text or "")[0]
        span = span_of(statement, error.item, error.part, dialect=dialect_of(one.request))
        error.at(span or statement.span, one.text)
    return error
