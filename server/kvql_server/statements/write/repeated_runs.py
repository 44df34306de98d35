"""Carry out many writes that a client sends again if the answer is lost (``Request.repeat_key``).

The record of the log that contains a part of them also stores how many are done. So a repeated request goes on there,
also on another server.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import nullcontext

from kvql import errors
from kvql.errors import Error
from kvql.result import Result
from kvql_server.engines import base, peers
from kvql_server.model import rules
from kvql_server.request.context import Call
from kvql_server.request.errors import engine_error
from kvql_server.request.idempotency import WHOLE, Key, Progress, final, progress
from kvql_server.statements.write.own_commits import Batch, add, checked, copies, outdated, write_together
from kvql_server.statements.write.runs import Run, compute, read


async def write_run(call: Call, key: Key) -> Result:
    """Carry out PUT, UPDATE or UPSERT statements outside BEGIN … COMMIT, which have not been carried out yet."""
    run = await read(call)
    rules.check_comment(call.request.comment)
    done, tries = await progress(call, key), call.settings.conflict_retries_max
    while done.next != WHOLE:
        try:
            await call.work.turn()
            newest, error = await (_write_part if call.engine.abilities.is_only_server else _write_shared)(
                call, key, run, done
            )
        except (Error, base.StoreFull, base.Unreachable, base.Outdated) as e:
            if isinstance(e, base.Outdated) and (tries := tries - 1) >= 0:
                continue
            error = e if isinstance(e, Error) else outdated() if isinstance(e, base.Outdated) else engine_error(e)
            error.statement = done.next + (error.statement or 0)
            if done.next and not run.stop:
                # the statements before stay committed; all others get the error
                rest = run.count - done.next
                add(done.result, Result(failed=rest, errors=copies(error, rest)), done.next)
                return done.result
        if error is not None:
            raise error
        done = newest
    return done.result


async def _write_part(call: Call, key: Key, run: Run, done: Progress) -> tuple[Progress, Error | None]:
    """Write the next statements. Return how far the request has come, and the error at which it stops."""
    part = next(run.parts(run.at_once, done.next))
    await compute(call, part, call.clock.now())
    # check the rights before the group begins, because others may run during the search for similar names, and their
    # commits must not get into the group
    batch = await checked(call, part)
    batch.key = key
    with call.engine.together if call.engine.abilities.is_only_server else nullcontext():
        newest = await progress(call, key)
        if newest.next != done.next:  # the same request runs a second time, and has written this part already
            return newest, None
        next_statement, error = await _write(key, run, batch, newest)
    return Progress(newest.result, next_statement), error


async def _write_shared(call: Call, key: Key, run: Run, done: Progress) -> tuple[Progress, Error | None]:
    """Call ``_write_part`` for a store that several servers share. The revisions are known only after its group."""
    engine, work, seen = peers.of(call.engine), call.work, call.work.revision
    assert engine is not None

    async def attempt() -> tuple[Progress, Error | None]:
        work.revision = seen
        return await _write_part(call, key, run, done)

    try:
        (newest, error), shift = await engine.as_group(attempt)
    finally:
        work.revision = seen
    result = newest.result
    result.revision, *result.revisions = final((result.revision, *result.revisions), shift)
    work.saw(result.revision)
    return newest, error


async def _write(key: Key, run: Run, batch: Batch, done: Progress) -> tuple[int, Error | None]:
    """Write some of the statements, and store the result of all until now. Return the index of the next statement, and
    the error at which they stop."""
    call = batch.call
    # if the user has no memory for the result, raise the error before anything is written
    key.put(done.result, call.clock.now())
    await write_together(batch)
    error, size = None, batch.run.count
    if batch.failures and (run.stop or run.count == 1):
        size = min(batch.failures)
        error = batch.failures[size]
        error.statement = done.next + size
        batch.failures = {}
    result = batch.result()
    add(done.result, result, done.next)
    done.result.revisions = (*done.result.revisions, *result.revisions)
    end = done.next + size
    next_statement = WHOLE if end == run.count else end
    if end:
        await _remember(call, key, done.result, next_statement, () if batch.completed else batch.relied)
    return next_statement, error


async def _remember(call: Call, key: Key, result: Result, next_statement: int, relied: Sequence[base.Guard]) -> None:
    try:
        put = key.put(result, call.clock.now(), next_statement)
        (revision,) = await call.engine.commit_many([base.Transaction((), (put,), call.principal.name)], relied)
    except (Error, base.StoreFull) as e:
        raise errors.error(
            errors.OUTCOME_UNKNOWN, f"the statements were carried out, but their result could not be stored: {e}"
        ) from None
    assert isinstance(revision, int)
    result.revision = revision  # a repeated request returns this one, too
    key.committed()
    call.work.saw(revision)
