"""Let the clients of a server wait until a collection has a member for them, as BLPOP and POP … WAIT do.

A wait is a series of attempts. Each is a transaction of its own; between them, the client holds no transaction and
takes no CPU time. The waiters of a key stand in a ``_KeyLine``, which watches it in the engine. While the key exists,
the line wakes its oldest waiter that has not seen this state, and the next one only after that attempt has ended.

The waiters of TAKE … WAIT stand in a ``_JobLine``, which watches a whole table. Only its oldest waiter makes attempts:
after a commit has written a row, and when the line's timer for the earliest ``due`` ends.

A waiter makes its attempts in its own task. So nothing is taken for a client whose task or work was cancelled.

A client repeats its wait after a broken connection, of which the server may know nothing. The new copy replaces the old
one. A copy on another server cannot be replaced; if it takes the item, the new copy finds that in the stored outcome.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final, Protocol, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql_server.engines import base
from kvql_server.engines.interests import Interest
from kvql_server.request.errors import engine_error
from kvql_server.system.user_limits import Held
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql.result import Result
    from kvql_server.request.context import Call
    from kvql_server.request.running_request import Work

T = TypeVar("T")
KEYS_MAX: Final = 1_024
"""The maximum number of keys for which one client waits."""
_LINE_BYTES: Final = 4_096
"""The estimated memory of a line."""
_LINGER_S: Final = 1.0
"""How long a line outlives its last waiter. A worker usually comes back at once."""
_COPIES_S: Final = 2.0
"""How long after a change of its key a waiter looks whether another copy of its request has taken an item."""
_CHECK_S: Final = 0.1
"""The interval at which a TAKE behind others looks whether it was cancelled."""


class Take(Protocol):
    """A TAKE that has found no job at ``revision``. Unless ``tables`` change, it finds none for ``due_in_s``."""

    queue: str
    tables: list[str]
    revision: int
    due_in_s: float

    async def attempt(self) -> Result | None: ...


class _Waiter:
    """One waiting client."""

    def __init__(self, work: Work, *, is_exclusive: bool, may_have_copy: bool) -> None:
        self.work = work
        self.may_have_copy = may_have_copy
        self.is_exclusive = is_exclusive
        """Whether younger waiters sleep until its attempt has ended."""
        self.is_awake = False
        self.is_overdue = False
        self.alarm = asyncio.Event()

    def wake(self) -> None:
        self.is_awake = True
        self.alarm.set()

    def time_out(self) -> None:
        self.is_overdue = True
        self.alarm.set()


class _Line(ABC):
    """Waiters in the order of their arrival, and a task that follows their namespace."""

    def __init__(self, call: Call, namespace: str, on_end: Callable[[], object]) -> None:
        self.waiters: dict[_Waiter, int] = {}
        """The oldest comes first. Each has the revision of the pair for which it was last woken."""
        self._engine = call.engine
        self._catalog = call.access.catalog
        self.namespace = namespace
        self._on_end = on_end
        self._storage: str | None = None
        self._ending: asyncio.TimerHandle | None = None
        self._waking_copies: asyncio.TimerHandle | None = None
        self._following = asyncio.create_task(self._follow())

    def enter(self, waiter: _Waiter) -> None:
        self.waiters[waiter] = 0
        if self._ending is not None:
            self._ending.cancel()
            self._ending = None

    def leave(self, waiter: _Waiter) -> None:
        del self.waiters[waiter]
        if self.waiters:
            self.pass_on()
        else:
            self._ending = asyncio.get_running_loop().call_later(_LINGER_S, self._end)

    @abstractmethod
    def pass_on(self) -> None:
        """Wake the next waiter if there may be something left."""

    @abstractmethod
    def _changed(self, revision: int) -> None:
        """Note that anything may have changed up to a revision."""

    @abstractmethod
    async def _watch(self, storage: str, revision: int) -> None:
        """Follow the commits after a revision."""

    def restart(self) -> None:
        """Begin anew, because the namespace or the rights of a user have changed."""
        self.waiters = dict.fromkeys(self.waiters, 0)
        self._following.cancel()
        self._following = asyncio.create_task(self._follow())

    def _end(self) -> None:
        self._following.cancel()
        self._on_end()

    async def _follow(self) -> None:
        """Look at the namespace now, and after each commit that concerns the waiters."""
        while True:
            try:
                with contextlib.closing(Transaction(self._engine, "", tracked=False, read_only=True)) as newest:
                    record = await self._catalog.namespace(newest, self.namespace)
                    revision = newest.revision
                self._storage = None if record is None else record.storage_of(self.namespace)
                self._changed(revision)
                if self._storage is None:
                    return  # its creation restarts the line
                self._wake_copies_later()
                await self._watch(self._storage, revision)
            except base.Compacted:
                await asyncio.sleep(0)  # missed commits do no harm, because only the newest state counts
            except (base.EngineError, Error) as e:
                self._fail(e)
                await asyncio.sleep(_LINGER_S)

    def _wake_copies_later(self) -> None:
        if self._waking_copies is None:
            self._waking_copies = asyncio.get_running_loop().call_later(_COPIES_S, self._wake_copies)

    def _wake_copies(self) -> None:
        self._waking_copies = None
        for waiter in self.waiters:
            if waiter.may_have_copy and waiter.is_awake:
                self._wake_copies_later()  # its present attempt may have begun before the change
            elif waiter.may_have_copy:
                waiter.wake()

    def _fail(self, error: base.EngineError | Error) -> None:
        _cancel(self.waiters, error if isinstance(error, Error) else engine_error(error))


class _KeyLine(_Line):
    """The waiters of one key."""

    def __init__(self, call: Call, namespace: str, key: str, on_end: Callable[[], object]) -> None:
        self._key = key
        self._exists = False
        """Whether the key existed at the last look. If not, only a commit can give a reason to wake somebody."""
        self._must_look = False
        self._looking: asyncio.Task[None] | None = None
        super().__init__(call, namespace, on_end)

    def pass_on(self) -> None:
        if self._exists:
            self._look_soon()

    def _changed(self, revision: int) -> None:
        if self._storage is not None:
            self._look_soon()

    async def _watch(self, storage: str, revision: int) -> None:
        with contextlib.closing(Interest((self._key,))) as interest:
            commits = self._engine.watch(storage, revision, interest)
            async with contextlib.aclosing(commits):  # type: ignore[type-var]  # it is a generator
                async for commit in commits:
                    self._wake_copies_later()
                    if _may_write(commit, self._key):
                        self._look_soon()

    def _look_soon(self) -> None:
        self._exists = True
        self._must_look = True
        if self._looking is None and self.waiters:
            self._looking = asyncio.create_task(self._look())

    async def _look(self) -> None:
        try:
            while self._must_look and self._storage is not None:
                self._must_look = False
                with contextlib.closing(self._engine.snapshot()) as snapshot:
                    entry = await snapshot.get(self._storage, self._key)
                self._exists = entry is not None
                if entry is not None:
                    self.wake(entry.revision)
        except base.EngineError as e:
            self._fail(e)
        finally:
            self._looking = None

    def wake(self, revision: int) -> None:
        """Wake the oldest waiter that has not seen this revision of the key."""
        for waiter, seen in self.waiters.items():
            if not waiter.is_awake and seen != revision:
                self.waiters[waiter] = revision
                waiter.wake()
            elif not waiter.is_awake:
                waiter.is_exclusive = False  # it lacks the right, or wants another type, so it must not delay others
            if waiter.is_awake and waiter.is_exclusive:
                return


class _JobLine(_Line):
    """The waiters of one user for one queue. Another user may see other jobs."""

    def __init__(self, call: Call, table: str, on_end: Callable[[], object]) -> None:
        self._changed_at = 0
        self._empty_at = 0
        """The newest revision at which an attempt has found no job; -1 after the timer has ended."""
        self._timer: asyncio.TimerHandle | None = None
        super().__init__(call, table, on_end)

    def found_none(self, take: Take) -> None:
        if take.revision < self._empty_at:
            return
        self._empty_at = take.revision
        self._stop_timer()
        self._timer = asyncio.get_running_loop().call_later(take.due_in_s, self._fall_due)

    def _fall_due(self) -> None:
        self._empty_at = -1
        self.pass_on()

    def pass_on(self) -> None:
        if self.waiters and self._changed_at > self._empty_at:
            next(iter(self.waiters)).wake()

    def _changed(self, revision: int) -> None:
        self._changed_at = max(self._changed_at, revision)
        self.pass_on()

    async def _watch(self, storage: str, revision: int) -> None:
        commits = self._engine.watch(storage, revision)
        async with contextlib.aclosing(commits):  # type: ignore[type-var]  # it is a generator
            async for commit in commits:
                if _may_write(commit, None):
                    self._wake_copies_later()
                    self._changed(commit.revision)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _end(self) -> None:
        self._stop_timer()
        super()._end()


def _may_write(commit: base.Commit, key: str | None) -> bool:
    """Return whether a commit may have stored this key. None stands for any key."""
    if not isinstance(commit.changes, list | tuple):
        return True  # a look at the key is cheaper than reading a large commit
    return any(key in (None, change.key) and change.entry is not None for change in commit.changes)


def _cancel(waiters: Iterable[_Waiter], error: Error) -> None:
    for waiter in waiters:
        waiter.work.cancel(errors.error(error.sqlstate, error.message, hint=error.hint))


class Waiters:
    """All waiting clients of a server."""

    def __init__(self) -> None:
        self._lines: dict[tuple[str, str], _KeyLine] = {}
        self._job_lines: dict[tuple[str, str, str], _JobLine] = {}
        """By the table, the name after TAKE FROM, and the user."""
        self._takes: dict[tuple[str, str], list[asyncio.Future[None]]] = {}
        """For each queue and user, a future for each attempt. Only that of the first one is done."""
        self._copies: dict[str, tuple[tuple[int, float], Work]] = {}
        """For each repeat key, the rank and the work of the request that waits with it."""

    @contextlib.contextmanager
    def only_copy(self, name: str, call: Call) -> Iterator[None]:
        """Surround a wait whose repeat key is ``name``, and end the one that it repeats."""
        # the network can deliver the first copy last, so the age of the session decides
        rank = call.request.repeat_sequence, getattr(call.lane.group, "since_s", time.time())
        if name in self._copies:
            other_rank, other = self._copies[name]
            replaced = errors.error(errors.CANCELLED, "this request was replaced by a retry with the same repeat_key")
            if other_rank > rank:
                raise replaced
            other.cancel(replaced)
        own = self._copies[name] = rank, call.work
        try:
            yield
        finally:
            if self._copies.get(name) is own:
                del self._copies[name]

    async def wait(
        self,
        call: Call,
        namespace: str,
        keys: Sequence[str],
        attempt: Callable[[], Awaitable[T | None]],
        timeout_s: float | None,
        *,
        takes: bool = True,
    ) -> T | None:
        """Call ``attempt`` whenever one of the keys may have something new, and return its first result that is not
        None. Return None after ``timeout_s``. The caller has made the first attempt, which has checked the rights.

        The wait ends with an error if ``call.work`` is cancelled, but ignores its deadline. Pass ``takes=False`` if the
        attempt only reads, so that it can be woken together with others.
        """
        if len(keys) > KEYS_MAX:
            raise errors.error(errors.LIMIT, f"too many keys to wait for (the limit is {KEYS_MAX:,})")
        lines = (self._line(call, namespace, key) for key in dict.fromkeys(keys))
        return await self._wait_in(call, lines, len(keys), attempt, timeout_s, takes=takes)

    async def wait_for_job(self, call: Call, take: Take, timeout_s: float | None) -> Result | None:
        """Do the same as ``wait`` for a TAKE."""
        own: list[_JobLine] = []

        def lines() -> Iterator[_JobLine]:
            for table in take.tables:
                own.append(self._job_line(call, table, take.queue))
                own[-1].found_none(take)
                yield own[-1]

        async def attempt() -> Result | None:
            if (result := await take.attempt()) is None:
                for line in own:
                    line.found_none(take)
            return result

        return await self._wait_in(call, lines(), len(take.tables), attempt, timeout_s, takes=True)

    @contextlib.asynccontextmanager
    async def one_at_a_time(self, call: Call, queue: str) -> AsyncIterator[None]:
        """Surround an attempt of TAKE. Simultaneous ones would choose the same job, and all but one would run again."""
        place = queue, call.principal.name
        turns = self._takes.setdefault(place, [])
        turn = asyncio.get_running_loop().create_future()
        turns.append(turn)
        try:
            while turns[0] is not turn:
                await asyncio.wait([turn], timeout=_CHECK_S)
                call.work.check()
            yield
        finally:
            turns.remove(turn)
            if not turns:
                del self._takes[place]
            elif not turns[0].done():
                turns[0].set_result(None)

    async def _wait_in(
        self,
        call: Call,
        new_lines: Iterator[_Line],
        count: int,
        attempt: Callable[[], Awaitable[T | None]],
        timeout_s: float | None,
        *,
        takes: bool,
    ) -> T | None:
        """``new_lines`` is read only if the user has the memory for ``count`` lines."""
        account = call.sessions.account(call.principal.name)
        has_peers = not call.engine.abilities.is_only_server
        may_have_copy = bool(call.request.idempotency_key or (has_peers and call.request.repeat_key))
        # the attempts of a user with a rate limit are delayed, which must not delay other users
        waiter = _Waiter(call.work, is_exclusive=takes and account.pace is None, may_have_copy=may_have_copy)
        held = Held(account)
        held.take(_LINE_BYTES * count)
        lines = list(new_lines)
        for line in lines:
            line.enter(waiter)
        timer = None if timeout_s is None else asyncio.get_running_loop().call_later(timeout_s, waiter.time_out)
        try:
            return await _attempts(waiter, lines, attempt)
        finally:
            call.work.on_cancel = None
            held.free()
            if timer is not None:
                timer.cancel()
            for line in lines:
                line.leave(waiter)

    def _line(self, call: Call, namespace: str, key: str) -> _KeyLine:
        place = namespace, key
        if place not in self._lines:
            self._lines[place] = _KeyLine(call, namespace, key, lambda: self._lines.pop(place))
        return self._lines[place]

    def _job_line(self, call: Call, table: str, queue: str) -> _JobLine:
        place = table, queue, call.principal.name
        if place not in self._job_lines:
            self._job_lines[place] = _JobLine(call, table, lambda: self._job_lines.pop(place))
        return self._job_lines[place]

    def _all_lines(self) -> list[_Line]:
        return [*self._lines.values(), *self._job_lines.values()]

    async def offer(self, namespace: str, writes: Iterable[base.Write], revision: int) -> None:
        """Let the waiters for the keys that a commit has written run now, so that a push and its pop share a sync.

        This only saves time: their lines learn of the commit when it is durable. The reply to a waiter waits for the
        disk, as every reply does.
        """
        if not self._lines:
            return
        has_waiters = False
        for write in writes:
            line = self._lines.get((namespace, write.key)) if type(write) is base.Put else None
            if line is not None and line.waiters:
                line.wake(revision)
                has_waiters = True
        if has_waiters:
            await asyncio.sleep(0)

    def look_again(self, namespace: str | None) -> None:
        """Note that a namespace was created, changed, dropped or restored. None stands for a change of rights."""
        for line in self._all_lines():
            if namespace in (None, line.namespace):
                line.restart()

    def end_all(self, error: Error) -> None:
        for line in self._all_lines():
            _cancel(line.waiters, error)


async def _attempts(waiter: _Waiter, lines: Sequence[_Line], attempt: Callable[[], Awaitable[T | None]]) -> T | None:
    loop = asyncio.get_running_loop()
    work = waiter.work

    def on_cancel() -> None:
        loop.call_soon_threadsafe(waiter.alarm.set)

    while not waiter.is_overdue:
        waiter.is_awake = False
        waiter.alarm.clear()
        for line in lines:
            line.pass_on()
        work.on_cancel = on_cancel  # an attempt may have replaced it
        if not work.cancelled:
            await waiter.alarm.wait()
        if work.cancelled:
            raise work.why or errors.cancelled()
        if waiter.is_awake and (result := await attempt()) is not None:
            return result
    return None
