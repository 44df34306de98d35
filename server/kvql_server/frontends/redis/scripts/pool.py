"""Keep the scripts and the Lua processes of each user. Users share neither.

A script waits for its process between its commands, so two scripts on the same key would conflict again and again.
That is why the scripts of one user run one after the other, each up to its commit. Only if one takes longer than
``_SLOW_S``, the next begins in another process.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from typing import Final

from kvql import errors
from kvql.support.packages import install_hint
from kvql_server.catalog.auth import Principal
from kvql_server.frontends.redis.scripts.process import Process, lupa_folder
from kvql_server.request.running_request import Work
from kvql_server.system.settings import MEBIBYTE, Settings
from kvql_server.system.user_limits import Account, Held

USER_PROCESSES_MAX: Final = 4
PROCESSES_MAX: Final = 32
SOURCES_BYTES: Final = 8 * MEBIBYTE
"""The size of the scripts that are kept for a user. Above it, those are forgotten that have not run for the longest
time; clients then get NOSCRIPT, and send them again."""
SCRIPT_BYTES: Final = 500
"""The estimated memory that a script takes besides its source."""
_COMPILED_BYTES: Final = 2 * MEBIBYTE
"""The size of the compiled scripts above which a process is replaced, because they count for its memory limit."""
_SLOW_S: Final = 0.02
_IDLE_S: Final = 60.0
"""A process that is not used for one to two times this number of seconds is ended."""
_LOOK_S: Final = 0.01
"""The interval, in seconds, at which a script looks for a process while all are busy."""


class UserScripts:
    """The scripts and processes of one user."""

    def __init__(self, account: Account) -> None:
        self.sources: OrderedDict[bytes, bytes] = OrderedDict()
        """The scripts by their SHA-1 digests, in the order of their last use."""
        self.held = Held(account)
        self.queue = asyncio.Lock()
        self.idle: list[Process] = []
        self.busy: set[Process] = set()

    def add(self, sha: bytes, source: bytes) -> None:
        """Keep a script. Raises error 53400 if the user has no memory left."""
        if sha not in self.sources:
            self.held.take(len(source) + SCRIPT_BYTES)
            self.sources[sha] = source
            while self.held.bytes > SOURCES_BYTES and len(self.sources) > 1:
                self.held.give_back(len(self.sources.popitem(last=False)[1]) + SCRIPT_BYTES)
        self.sources.move_to_end(sha)

    def flush(self) -> None:
        self.sources.clear()
        self.held.free()


class Pool:
    """The scripts and processes of all users."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.packages = lupa_folder()
        """The folder that contains ``lupa``; None if the server cannot run scripts."""
        self._users: dict[tuple[str, int], UserScripts] = {}
        self._processes: dict[Process, UserScripts] = {}
        self._used: set[Process] = set()
        """The processes that were used since the last call of ``_end_idle``."""
        self._timer = asyncio.get_running_loop().call_later(_IDLE_S, self._end_idle)

    def of(self, principal: Principal, account: Account) -> UserScripts:
        key = principal.name, principal.id
        return self._users.get(key) or self._users.setdefault(key, UserScripts(account))

    async def take(self, user: UserScripts, work: Work) -> Process:
        """Return a process of the user, as soon as one is free. The caller must give it back."""
        if self.packages is None:
            raise errors.error(
                errors.NOT_SUPPORTED,
                "this server cannot run scripts",
                hint=f"{install_hint('lupa')}, and restart the server",
            )
        while True:
            work.check()
            while user.idle:
                process = user.idle.pop()
                if process.is_alive:
                    user.busy.add(process)
                    return process
                self._end(process)
            if len(user.busy) < USER_PROCESSES_MAX and self._make_room(user):
                break
            await asyncio.sleep(_LOOK_S)
        process = Process(self.settings.script_bytes_max)
        self._processes[process] = user
        user.busy.add(process)
        try:
            await process.start(self.packages)
        except BaseException:
            self._end(process)
            raise
        return process

    def give_back(self, user: UserScripts, process: Process) -> None:
        if process.is_alive and process.compiled_bytes < _COMPILED_BYTES:
            user.busy.remove(process)
            user.idle.append(process)
            self._used.add(process)
        else:
            self._end(process)

    def _make_room(self, user: UserScripts) -> bool:
        """Return whether the user may start a process. If the server has too many, end an idle one of another user. The
        last half of the processes is only for users who have none."""
        if len(self._processes) < (PROCESSES_MAX // 2 if user.busy else PROCESSES_MAX):
            return True
        idle = next((process for process, owner in self._processes.items() if process not in owner.busy), None)
        if idle is not None:
            self._end(idle)
        return idle is not None

    def _end(self, process: Process) -> None:
        process.kill(errors.error(errors.SHUTTING_DOWN, "the server is shutting down"))
        self._used.discard(process)
        if (user := self._processes.pop(process, None)) is not None:
            user.busy.discard(process)
            if process in user.idle:
                user.idle.remove(process)

    def _end_idle(self) -> None:
        for process, user in list(self._processes.items()):
            if process not in self._used and process not in user.busy:
                self._end(process)
        self._used.clear()
        self._timer = asyncio.get_running_loop().call_later(_IDLE_S, self._end_idle)

    def close(self) -> None:
        """End all processes."""
        self._timer.cancel()
        for process in list(self._processes):
            self._end(process)


class Lease:
    """The process that a session uses until its running command has committed."""

    def __init__(self, pool: Pool, scripts: UserScripts) -> None:
        self.scripts = scripts
        self._pool = pool
        self._process: Process | None = None
        self._timer: asyncio.TimerHandle | None = None
        """Lets the user's next script begin. None if that has happened."""

    async def process(self, work: Work) -> Process:
        """Return the process. The first call waits for the earlier scripts of the user."""
        if self._process is not None and not self._process.is_alive:  # an earlier attempt has ended inside its script
            self.end()
        if self._process is None:
            await self.scripts.queue.acquire()
            try:
                self._process = await self._pool.take(self.scripts, work)
            except BaseException:
                self.scripts.queue.release()
                raise
            self._timer = asyncio.get_running_loop().call_later(_SLOW_S, self._let_next_begin)
        return self._process

    def _let_next_begin(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self.scripts.queue.release()

    def end(self) -> None:
        """Give the process back, if there is one."""
        if self._process is not None:
            self._pool.give_back(self.scripts, self._process)
            self._process = None
            self._let_next_begin()
