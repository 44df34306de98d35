"""Commit consecutive writes of one lane as one group, if several servers share the store (``PeerEngine.as_group``).

Each write is carried out as if it were alone, and gets its own commit and revision. But all wait for the store once,
and nothing is answered before that. A write that fails, or that needs what a group cannot show, ends the group before
it. It is then carried out alone, which gives it the right outcome.

A group, even of a single write, is first tried *unconfirmed*: on the state that the server has, without asking whether
other servers have committed since. The sequencer refuses it if anything that it has read has changed, including
privileges and definitions, or if any explicit lock has. So a group that lands has seen the current state. If it doesn't
land, or writes nothing, its results are discarded. The server then confirms its state, and runs the writes again.

A write that contains RETURNING or a query also needs a confirmation. So do changes to definitions, Redis commands on
collections, and writes that add to a namespace with a quota and no eviction.
"""

from __future__ import annotations

import copy
import time
from collections.abc import Callable, Iterable, Sequence
from itertools import chain, islice, takewhile
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.protocol.commands import may_be_grouped
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Principal
from kvql_server.engines import base
from kvql_server.engines.peers import Alone, PeerEngine
from kvql_server.executor.handlers import Steps
from kvql_server.request.context import Call
from kvql_server.request.distributed_locks.records import PREFIX as LOCKS
from kvql_server.request.errors import engine_error
from kvql_server.request.idempotency import final
from kvql_server.request.running_request import Work
from kvql_server.request.session_state import Lane

if TYPE_CHECKING:
    from kvql_server.executor.interface import StatementRunner

WRITES_MAX: Final = 256
BYTES_MAX: Final = 2 << 20
"""A group takes no further write if it has so many bytes, or after ``LONG_S`` seconds."""
LONG_S: Final = 0.25
_REQUEST_BYTES: Final = 65_536
_UNKNOWN: Final = frozenset({"revision", "created_at", "updated_at"})
"""The metadata that a pair gets only when its group is committed."""


async def carry_out(
    executor: StatementRunner, waiting: Iterable[tuple[pb.Request, Work] | None], lane: Lane, principal: Principal
) -> list[Result | Error]:
    """Carry out the first of some requests, and return their outcomes. If there are none, nothing has happened. A None
    in ``waiting`` ends it."""
    if not _is_possible(executor, lane):
        return []
    following = filter(None, takewhile(bool, waiting))
    first = [*islice(following, 2)]
    if len(first) < 2 or not all(_fits(request) for request, _ in first):
        return []
    asked = chain(first, islice(following, WRITES_MAX - 2))
    calls = [executor.call(request, lane, principal, work) for request, work in asked]
    return await _carry_out(executor, calls, ())


async def carry_out_steps(executor: StatementRunner, call: Call, steps: Sequence[Steps]) -> list[Result | Error]:
    """Do the same for commands that are not KVQL statements. One that raises ``Alone`` ends the group."""
    return await _carry_out(executor, [call] * len(steps), steps) if _is_possible(executor, call.lane) else []


async def try_unconfirmed(executor: StatementRunner, call: Call, steps: Steps | None) -> Result | None:
    """Commit a single write outside a transaction without a confirmation. If this returns None, nothing happened."""
    assert executor.peers is not None
    if call.request.locks_rows or not _fits(call.request):
        return None
    results = await _Group(executor, executor.peers, [call], () if steps is None else [steps]).unconfirmed()
    if not results:
        return None
    call.work.saw(results[0].revision)
    call.work.is_done = results[0].columns is not None
    return results[0]


def _is_possible(executor: StatementRunner, lane: Lane) -> bool:
    is_paced = lane.account is not None and lane.account.pace is not None
    return executor.peers is not None and lane.transaction is None and not is_paced


async def _carry_out(executor: StatementRunner, calls: list[Call], steps: Sequence[Steps]) -> list[Result | Error]:
    assert executor.peers is not None
    begun_s = time.monotonic()
    outcomes = await _Group(executor, executor.peers, calls, steps).outcomes()
    for call, outcome in zip(calls, outcomes, strict=False):
        kind = call.request.WhichOneof("command") or steps[0].kind
        if isinstance(outcome, Result):
            call.work.saw(outcome.revision)
            call.work.is_done = True
        call.work.fingerprint = None  # the statements of a script share their work
        executor.pipeline.finish(call, kind, begun_s, outcome)
    return outcomes


def _fits(request: pb.Request) -> bool:
    return may_be_grouped(request) and request.ByteSize() <= _REQUEST_BYTES and not _needs_commit(request)


def _needs_commit(message: Any) -> bool:
    """Return whether a part of a request may read ``_UNKNOWN``, or returns rows of any size."""
    if isinstance(message, pb.Expression):
        names = {name.lower() for name in message.names}
        return "key" in names and not names.isdisjoint(_UNKNOWN)
    return isinstance(message, pb.Projection | pb.SelectCommand) or any(
        _needs_commit(part)
        for field, value in message.ListFields()
        if field.message_type is not None
        for part in (value if field.is_repeated else [value])
    )


def _mark_session(lane: Lane) -> Callable[[], None]:
    """Return a function that undoes what writes do to their session from now on, such as changing ``lastval``."""
    taken = dict(lane.taken)
    undo_effects = None if lane.mark_effects is None else lane.mark_effects()

    def undo() -> None:
        lane.taken = dict(taken)
        if undo_effects is not None:
            undo_effects()

    return undo


class _Spoilt(Exception):
    """Raised if a write that has failed has left commits in the group."""


class _Group:
    def __init__(
        self, executor: StatementRunner, engine: PeerEngine, calls: list[Call], steps: Sequence[Steps]
    ) -> None:
        self._executor, self._engine, self._calls = executor, engine, calls
        self._steps = steps
        self._results: list[Result] = []
        self._arrived_s = max([call.work.arrived_s for call in calls])
        self._restore_session = _mark_session(calls[0].lane)
        """A write that runs again must not see what its discarded attempt has left in the session."""

    async def unconfirmed(self) -> list[Result]:
        """Try to commit the first writes without a confirmation, and return their results."""
        if self._engine.confirmed_s > self._arrived_s:  # there is nothing to save
            return []
        unlocked = self._executor.locks.unlocked

        async def attempt() -> None:
            unlocked.discard(self)
            await self._attempt()
            unlocked.add(self)  # a transaction that locks one of the rows now waits for the commit

        try:
            shift = await self._engine.as_unconfirmed_group(attempt, LOCKS)
        except (_Spoilt, Error):
            shift = None
        finally:
            unlocked.discard(self)
        if shift is not None:
            return self._committed(shift)
        self._restore_session()
        for call in self._calls:
            call.work.misspelling = None
        return []

    async def outcomes(self) -> list[Result | Error]:
        try:
            if results := await self.unconfirmed():
                return [*results]
            if len(self._calls) == 1:
                return []
            await self._engine.current(self._arrived_s)
            while self._calls:
                try:
                    _, shift = await self._engine.as_group(self._attempt, is_strict=True)
                except _Spoilt:
                    self._calls = self._calls[: len(self._results)]
                except Error:  # the group is too large, or other commits kept coming first
                    self._calls = self._calls[: len(self._results) // 2]
                else:
                    return [*self._committed(shift)]
        except base.OutcomeUnknown as e:
            error = engine_error(e)
            if len(self._results) > 1:
                error.hint = f"{error.hint}; this applies to {len(self._results):,} consecutive statements"
            return [copy.copy(error) for _ in self._results]
        except (base.Unreachable, base.Closed) as e:
            return [engine_error(e)]
        except base.EngineError:
            pass
        self._restore_session()
        return []

    async def _attempt(self) -> None:
        self._results, ends_s = [], time.monotonic() + LONG_S
        self._restore_session()
        for number, call in enumerate(self._calls):
            steps = self._steps[number] if self._steps else None
            work, (commits, size) = call.work, self._engine.grouped
            if size > BYTES_MAX or time.monotonic() > ends_s or not (steps or _fits(call.request)):
                return
            work.request, work.is_done, seen = call.request, False, work.revision
            work.misspelling = None
            undo_write = _mark_session(call.lane)
            try:
                await work.turn()
                # an attempt must not inherit the plans or the resolved names of one that saw another state
                fresh = self._executor.call(call.request, call.lane, call.principal, work)
                self._results.append(await self._executor.dispatch(fresh, call.request.WhichOneof("command"), steps))
            except (Error, Alone) as e:
                if isinstance(e, Error) and e.sqlstate == errors.UNAVAILABLE:  # do not wait for as long again
                    raise base.Unreachable(e.message) from e
                if self._engine.grouped[0] != commits:
                    raise _Spoilt from e
                undo_write()  # it runs again on its own
                return
            finally:
                work.revision, work.is_done = seen, False

    def _committed(self, shift: int) -> list[Result]:
        newest = 0
        for result in self._results:
            revision, result.committed, *revisions = final(
                (result.revision, result.committed, *result.revisions), shift
            )
            result.revision = newest = max(newest, revision)  # a write that changes nothing has seen those before it
            result.revisions = tuple(revisions)
        return self._results
