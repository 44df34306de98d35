"""Execute a batch (a *run*) of PUT, UPDATE or UPSERT statements outside BEGIN … COMMIT, part by part.

A client sends a run with a ``Request.repeat_key`` again if the answer is lost. Then the record of the log that contains
a part also stores how many statements are done. So the repeated request goes on there, also on another server.
"""

from __future__ import annotations

import copy
from collections.abc import Sequence
from contextlib import nullcontext

from kvql import errors
from kvql.errors import Error
from kvql.result import Result
from kvql_server.engines import base, peers
from kvql_server.engines.admin_interface import file_reading
from kvql_server.model import validation
from kvql_server.request.context import Call
from kvql_server.request.errors import NotAdmitted, engine_error
from kvql_server.request.idempotency import WHOLE, Key, Progress, final, progress
from kvql_server.statements.keys import ERRORS_MAX
from kvql_server.statements.write.put_autocommit import Batch, Constrained, checked, outdated, write_together
from kvql_server.statements.write.put_decoding import Run, compute, read
from kvql_server.transaction.interfaces import Permit


class Diverted(Exception):
    """The remaining statements need transactions, because they may have to wait, may not all fit, or meet a head."""

    def __init__(self, done: Progress) -> None:
        self.done = done


async def write_run(call: Call, key: Key | None) -> Result:
    """Carry out those statements of a request that have not been carried out yet. Each is a commit of its own."""
    run, tries = await read(call), call.settings.conflict_retries_max
    validation.check_comment(call.request.comment)
    done = Progress(Result(row_count=0), 0) if key is None else await progress(call, key)
    write_part = _write_part if key is None or call.engine.abilities.is_only_server else _write_shared
    while done.next != WHOLE:
        try:
            if key is not None or run.count > run.at_once:
                await call.work.turn()
            try:
                newest, error = await write_part(call, key, run, done)
            except Constrained:
                if done.next and key is None:
                    raise outdated() from None
                raise
        except (Error, base.StoreFull, base.Unreachable, base.Outdated) as e:
            if isinstance(e, base.Outdated) and (tries := tries - 1) >= 0:
                continue
            error = e if isinstance(e, Error) else outdated() if isinstance(e, base.Outdated) else engine_error(e)
            if key is not None or error.statement is not None:
                error.statement = done.next + (error.statement or 0)
            if done.next and not run.stop:
                # the statements before stay committed; all others get the error
                rest = run.count - done.next
                denied = rest if error.sqlstate == errors.PERMISSION_DENIED else 0
                _add(done.result, Result(failed=rest, errors=_copies(error, rest), denied=denied), done.next)
                return done.result
            newest = done
        if error is not None:
            raise error.about(committed=newest.result.committed)
        done = newest
    return done.result


async def _write_part(call: Call, key: Key | None, run: Run, done: Progress) -> tuple[Progress, Error | None]:
    """Write the next statements. Return how far the request has come, and the error at which it stops."""
    part = next(run.parts(run.at_once if key is not None or call.work.yields else run.count, done.next))
    await compute(call, part, call.clock.statement_time())
    # check the rights before the group begins, because others may run during the search for similar names, and their
    # commits must not get into the group
    batch = await checked(call, part)
    if batch.meets_head:
        raise Diverted(done)
    pending = RunCommits(key, run, batch, done)
    try:
        await call.pipeline.commit(call, pending)
    except NotAdmitted:
        raise Diverted(done) from None
    return pending.done, pending.error


class RunCommits:
    """A ``PendingCommit`` for one part of a run. Its statements are admitted together, and committed separately."""

    commits: Sequence[base.Transaction] = ()
    writes: Sequence[base.Write] = ()
    has_locks = False
    has_effects = False
    key: None = None
    """A run stores its progress itself, even if one of its statements fails."""

    def __init__(self, key: Key | None, run: Run, batch: Batch, done: Progress) -> None:
        self._key = key
        self._run = run
        self._batch = batch
        self.done = done
        self.error: Error | None = None
        """The error at which the run stops."""

    async def collect(self, call: Call) -> base.PutRun | None:
        return self._batch.puts

    async def send(self, call: Call, permit: Permit) -> int:
        files = file_reading(call.engine)
        with nullcontext() if files is None else files.blocking():
            if self._key is None:
                self.done, self.error = await _write(None, self._run, self._batch, self.done)
            else:
                self.done, self.error = await _write_once(self._key, self._run, self._batch, self.done)
        return self._batch.committed

    def close(self, outcome: base.CommitOutcome | None) -> None:
        """A run has nothing to clean up."""

    async def take_effect(self, call: Call) -> None:
        """A namespace that the run creates must take effect before its next commit, so ``Batch`` has done this."""


async def _write_once(key: Key, run: Run, batch: Batch, done: Progress) -> tuple[Progress, Error | None]:
    """Write some statements and their result as one record, unless an earlier try of the request has done so."""
    call = batch.call
    batch.key = key
    with call.engine.together:
        newest = await progress(call, key)
        if newest.next != done.next:  # the same request runs a second time, and has written this part already
            return newest, None
        newest.result.denied = done.result.denied  # the stored progress doesn't have this count
        # if the user has no memory for the result, raise the error before anything is written
        key.put(newest.result, call.clock.statement_time())
        return await _write(key, run, batch, newest)


async def _write_shared(call: Call, key: Key | None, run: Run, done: Progress) -> tuple[Progress, Error | None]:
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
    result.revision, result.committed, *result.revisions = final(
        (result.revision, result.committed, *result.revisions), shift
    )
    work.saw(result.revision)
    return newest, error


async def _write(key: Key | None, run: Run, batch: Batch, done: Progress) -> tuple[Progress, Error | None]:
    """Write some of the statements, and store the result of all until now under ``key``."""
    await write_together(batch)
    error, size = None, batch.run.count
    if batch.failures and (run.stop or run.count == 1):
        size = min(batch.failures)
        error = batch.failures[size]
        error.statement = done.next + size
        batch.failures = {}
    _add(done.result, batch.result(), done.next)
    end = done.next + size
    next_statement = WHOLE if end == run.count else end
    if end and key is not None:
        await _remember(batch.call, key, done.result, next_statement, () if batch.completed else batch.relied)
    return Progress(done.result, next_statement), error


async def _remember(call: Call, key: Key, result: Result, next_statement: int, relied: Sequence[base.Guard]) -> None:
    try:
        put = key.put(result, call.clock.statement_time(), next_statement)
        (revision,) = await call.engine.commit_many([base.Transaction((), (put,), call.principal.name)], relied)
    except (Error, base.StoreFull) as e:
        raise errors.error(
            errors.OUTCOME_UNKNOWN, f"the statements were executed, but their result could not be stored: {e}"
        ) from None
    assert isinstance(revision, int)
    result.revision = revision  # a repeated request returns this one, too
    key.committed()
    call.work.saw(revision)


def _add(total: Result, part: Result, start: int) -> None:
    """Add the result of some statements to the result of the whole message. ``start`` is the index of the first of
    these statements."""
    total.row_count += part.row_count
    total.completed += part.completed
    total.failed += part.failed
    total.denied += part.denied
    total.notices = total.notices or part.notices
    total.revision = max(total.revision, part.revision)
    total.committed = part.committed or total.committed
    total.revisions = (*total.revisions, *part.revisions)
    for error in part.errors[: ERRORS_MAX - len(total.errors)]:
        error.statement = start + (error.statement or 0)
        total.errors.append(error)


def _copies(error: Error, count: int) -> list[Error]:
    """Return the error once for each of ``count`` statements, but not more often than the server may return errors for
    one message."""
    made = [copy.copy(error) for _ in range(min(count, ERRORS_MAX))]
    for index, one in enumerate(made):
        one.statement = index
    return made
