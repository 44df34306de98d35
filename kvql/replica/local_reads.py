"""Answer the reads of a ``Store`` from a copy, which a thread keeps up to date.

A read of one key takes no lock. It counts if ``_calm_s`` is in the future, and stays the same during the look-up. So
whatever a reader must learn of (an error, a warning, a restore) moves ``_calm_s`` *before* the pairs change.

An unpickled store loads its copy on the first read. A namespace that can't be replicated is read from the server, and
``on_change`` reports nothing for it.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import errno
import math
import threading
from collections.abc import Callable, Sequence
from time import monotonic, thread_time
from typing import Any, Final, TypeVar

from kvql import errors
from kvql.client.event_loop import Loop
from kvql.errors import Error, ReplicaWarning
from kvql.hosts import process
from kvql.hosts.process import SAME
from kvql.replica import threads
from kvql.replica.cache_file import CacheFile, Saved, UnusableCache
from kvql.replica.copies import Copy, Full, Memory, ServerClock
from kvql.replica.feed import Feed
from kvql.replica.listeners import LOG, Listeners
from kvql.replica.options import Options
from kvql.replica.pairs import Pair, different_keys, pair_of
from kvql.support.warning import emit
from kvql.transport import forks, reconnecting, repeats
from kvql.transport.replica_stream import PairEvent
from kvql.transport.wire import Access, WireTransport
from kvql.v1 import kvql_pb2 as pb
from kvql.values import from_python

T = TypeVar("T")
WARNS_S: Final = 3.0
"""The age at which a read warns. A server with its 2,000 watches reports to each only every two seconds."""
_REPORT_S: Final = 0.5
_ARRIVES_S: Final = 0.005
"""How long a write waits for its own event before it asks the server. A commit can have no event."""
_PAUSES_S: Final = {
    errors.NO_SUCH_NAMESPACE: (0.1, 2, 1.0),
    errors.PERMISSION_DENIED: (0.5, 2, 5.0),
    errors.NOT_SUPPORTED: (0.5, 2, 5.0),
    errors.LOGIN_FAILED: (2.0, 4, 600.0),  # each attempt counts as a guess, and delays logins with the right password
}
"""The answers of a server after which there is no copy. Each has the first pause, its factor, and the longest pause."""
_FULL_PAUSES_S: Final = (0.5, 2, 30.0)
_BUSY_S: Final = 1.0
_CACHE_AFTER_S: Final = 5.0
"""How long the first load waits for a silent server before it uses the cache file."""
_CHEAP_SAVE_S: Final = 0.02
"""If saving takes more CPU time than this, commits are saved together, so that it takes a tenth of the time at most."""


class Replica:
    """The copy of one namespace, and its state. Methods that read return None if the server must answer instead."""

    def __init__(self, access: Access, namespace: str, options: Options, prefix: str = "") -> None:
        """With ``prefix``, the server only sends the keys that start with it, and all others seem to be missing."""
        self._prefix = prefix
        self._access = access
        self._file = None if options.cache is None else CacheFile(options.cache, access, namespace, prefix)
        self._is_unsaved = False
        """Whether the copy has changed since it was saved in the cache file."""
        self._save_at_s = 0.0
        self._save_error: OSError | None = None
        self._namespace = namespace
        self.options: Final = options
        self.listeners: Listeners | None = None
        self._copy: Copy[Pair] = Copy(pair_of, Memory(options.max_bytes))
        self._clock = ServerClock()
        self._store = ""
        """The id of the store whose revisions the copy has."""
        self._prefixes: tuple[str, ...] = ()
        """If the user may only read some keys, their prefixes."""
        self._revision = 0
        self._restores = 0
        self._lacks_pairs = False
        """Whether a new server lacks pairs of the copy's revision, and it is still open whether it was restored."""
        self._fresh_s = -math.inf
        """When the server was last known to agree with the copy or with ``_failure``, on the monotonic clock."""
        self._calm_s = -math.inf
        """Until this time, reads need no further check."""
        self._failure: Error | None = None
        """The server's reason why there is no copy."""
        self._outage: Error | None = None
        """The reason why the server cannot be followed at the moment."""
        self._has_warned = False
        self._news: list[str] = []
        """Warnings for the next read."""
        self._is_behind = False
        """Whether no thread has followed the server for a while, so that the next read must wait for one attempt."""
        self._poll_at_s: float | None = None
        """In a process that may have no threads: the time from which a read asks the server again."""
        self._poll_pause_s = 0.0
        self._is_started = False
        self._is_stopped = False
        self._prepare()

    def _prepare(self) -> None:
        """Make the parts that a forked child cannot share with its parent."""
        self.lock = self._copy.lock = threading.RLock()
        self._changed = threading.Condition(self.lock)
        report_s = min(_REPORT_S, self.options.max_stale_s / 4)
        progress_ms = math.ceil(report_s * 1000)
        command = pb.WatchCommand(replica=True, end_on_grant=True, progress_ms=progress_ms, prefix=self._prefix)
        self._feed = Feed(self._namespace, self._copy, self._clock, command)
        self._task: asyncio.Task[Any] | None = None
        self._wake = asyncio.Event()
        self._asked = 0
        """The number of the last request to catch up with the server."""
        self._serving = 0
        """The last request before the present call began."""
        self._answered = 0
        self._tried = 0
        """The last request after which an attempt has not reached the server."""

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────────

    def find(self, key: str) -> tuple[Pair, ...] | None:
        """Return the pair with this key, or no pair."""
        if type(key) is not str or not key.isascii():
            key = str(from_python(key))  # as for a parameter
        if not SAME[0]:
            process.notice()
        calm_s = self._calm_s
        found = self._look_up(key)
        if monotonic() > calm_s or self._calm_s is not calm_s or (self._prefixes and not found):
            return self._checked(self._look_up_permitted, key)
        return found

    def find_many(self, keys: list[str]) -> dict[str, Pair] | None:
        """Return the pairs with these keys, all of one moment."""
        return self._checked(lambda: {key: pair for key in keys for pair in self._look_up_permitted(key)})

    def _look_up_permitted(self, key: str) -> tuple[Pair, ...]:
        """Look up a key, and refuse one outside the user's prefixes, as the server would."""
        if self._prefixes and not key.startswith(self._prefixes):
            message = f"permission denied for key {key}"
            raise errors.error(errors.PERMISSION_DENIED, message, hint="SHOW GRANTS lists your rights").about(
                subject=key
            )
        return self._look_up(key)

    def _look_up(self, key: str) -> tuple[Pair, ...]:
        pair = self._copy.pairs.get(key)
        if pair is None or (pair.expires_at < math.inf and pair.expires_at <= self._clock.now()):
            return ()
        return (pair,)

    def count(self) -> int | None:
        return self._checked(lambda: self._copy.count(self._clock.now()))

    def in_order(self) -> list[tuple[str, Pair]] | None:
        """Return all pairs of this moment, sorted by key."""
        moment = self._checked(lambda: (self._copy.pairs.copy(), self._clock.now()))
        if moment is None:
            return None
        pairs, now_us = moment
        # a table can have an empty text in its column ``key``, which iteration on the server does not reach either
        return [(key, pair) for key in sorted(pairs) if key and (pair := pairs[key]).expires_at > now_us]

    def state(self) -> tuple[int, float, int] | None:
        """Return the revision, the age in seconds, and the number of restores."""
        self.load()
        with self.lock:
            if self._asks_server:
                return None
            return self._revision, max(monotonic() - self._fresh_s, 0.0), self._restores

    @property
    def revision(self) -> int:
        return self._revision

    @property
    def is_offline(self) -> bool:
        return self._outage is not None

    @property
    def _asks_server(self) -> bool:
        """Whether the store was closed, or the namespace is of a kind that has no copy."""
        failure = self._failure
        # an unsent request was stopped by the protocol check, which says nothing about the namespace
        is_uncopied = failure is not None and failure.sqlstate == errors.NOT_SUPPORTED and not failure.unsent
        return self._is_stopped or is_uncopied

    def _checked(self, read: Callable[..., T], *arguments: str) -> T | None:
        """Call ``read`` under the lock, if the copy can be read. Raise and emit what the reader must learn of."""
        self.load()
        result = None
        with self.lock:
            if not self._asks_server:
                self._check_copy()
                result = read(*arguments)
            news, self._news = self._news, []
            if news:
                self._update_calm()
        for text in news:
            emit(ReplicaWarning(text))
        return result

    def _check_copy(self) -> None:
        if self._failure is not None:
            raise copy.copy(self._failure)
        age_s = monotonic() - self._fresh_s
        is_refused = age_s > self.options.max_stale_s
        if not is_refused and (self._has_warned or (self._outage is None and age_s <= WARNS_S)):
            return
        why = "the server has reported nothing newer" if self._outage is None else self._outage.message
        old = f"the replica of namespace {self._namespace} is at revision {self._revision} and is {age_s:.1f} s old"
        if is_refused:
            hint = f"max_stale is {self.options.max_stale_s:g} s; reads will resume when the server is available again"
            raise errors.error(errors.CONNECTION_LOST, f"{old}: {why}", hint=hint)
        self._has_warned = True
        self._news.append(f"{old}: {why}; reads may return stale data")

    def _update_calm(self) -> None:
        has_news = self._news or (self._outage is not None and not self._has_warned)
        if has_news or self._is_behind or self._is_stopped or self._failure is not None or not self._copy.complete:
            self._calm_s = -math.inf
        else:
            self._calm_s = self._fresh_s + min(self.options.max_stale_s, math.inf if self._has_warned else WARNS_S)

    # ── waiting for the server ────────────────────────────────────────────────────────────────────────────────────

    def open(self) -> None:
        """Load the copy, and raise the error if that fails."""
        self.load()
        with self.lock:
            if self._failure is not None and not self._asks_server:
                raise copy.copy(self._failure)
            # a wrong path must not go unnoticed until the next outage, but a full disk needn't stop the program
            if (error := self._save_error) is not None and error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise errors.error(errors.NO_SUCH_FILE, self._cannot_save(error))

    def load(self) -> None:
        """Start the thread and wait for an answer of the server, unless the copy is being followed."""
        process.notice()
        has_answer = self._fresh_s > -math.inf
        is_due = self._is_behind or (self._poll_at_s is not None and monotonic() > self._poll_at_s)
        if self._is_stopped or (has_answer and not is_due):
            return
        with self.lock:
            if not self._is_started:
                if self._file is not None:
                    self._file.check_path()
                self._is_started = True
                threads.start(self, self._run, f"kvql replica of {self._namespace}")
        is_first = not has_answer
        is_answered = (
            self._wait_for_server(insists=False, is_first=is_first) if process.may_have_threads() else self._poll()
        )
        self._is_behind = False
        if not is_answered and is_first:
            self._start_offline()

    def _poll(self) -> bool:
        """Catch up with the server in the caller's thread. Return false if the attempt fails."""
        with self.lock:
            loop = Loop()
            try:
                loop(self._follow_once())
                self._poll_pause_s = 0.0
            except (Error, Full) as e:
                self._poll_pause_s = self._failed(e, self._poll_pause_s)
            finally:
                loop.end()
            self._poll_at_s = monotonic() + max(self._poll_pause_s, min(self.options.max_stale_s, WARNS_S) / 2)
            return self._outage is None

    async def _follow_once(self) -> None:
        def apply(events: list[PairEvent], progress: pb.Progress) -> None:
            self._apply(events, progress)
            self._feed.hurry()

        self._serving = self._asked = self._asked + 1
        transport = await WireTransport.open(self._access, self._namespace)
        try:
            while self._answered < self._serving:
                await self._feed.follow(transport, apply)
        finally:
            await transport.close()

    def _fall_behind(self) -> None:
        self._is_behind = True
        self._calm_s = -math.inf

    def catch_up(self, before: int, committed: int, *, is_last: bool) -> None:
        """Wait until the copy has everything that a connection has just written or read.

        ``before`` is the copy's revision before that, and ``committed`` the revision of the connection's commit, or 0.
        ``is_last`` means that it has read nothing after this commit."""
        if not self._is_started or self._asks_server:
            return
        if not process.may_have_threads():
            self._fall_behind()
            return
        # a revision that is not above ``before`` belongs to a restored store, which the thread has not noticed yet
        if is_last and committed > before:
            with self.lock:
                if self._changed.wait_for(lambda: self._revision >= committed, _ARRIVES_S):
                    return
        if not self._wait_for_server(insists=committed > 0) and committed:
            # an error would lose the result of the write, and the program might repeat it
            self._warn_of_missing(committed)

    def _warn_of_missing(self, committed: int) -> None:
        with self.lock:
            self._news.append(
                f"revision {committed} was committed, but has not reached the replica of namespace {self._namespace}; "
                "the write will become visible when the server is available again"
            )
            self._update_calm()

    def _wait_for_server(self, *, insists: bool, is_first: bool = False) -> bool:
        """Wait until the copy has all commits up to now, or the server has refused it. Return false after one attempt
        that fails; or, if the caller ``insists``, after as long a time as a write waits."""
        began_s = monotonic()
        has_file = is_first and self._file is not None and self._file.exists()
        with self.lock:
            number = self._asked = self._asked + 1
            self._call_soon(self._hurry)
            while self._answered < number and not self._is_stopped:
                patience_s = (_CACHE_AFTER_S if has_file else repeats.RETURN_S) + self._feed.slow_load_s
                is_given_up = monotonic() - max(began_s, self._feed.heard_s) > patience_s
                if is_given_up or (self._tried >= number and not insists):
                    return False
                self._changed.wait(_REPORT_S)
        return True

    def _call_soon(self, function: Callable[[], object]) -> None:
        if (task := self._task) is not None:
            with contextlib.suppress(RuntimeError):  # the loop has just ended
                task.get_loop().call_soon_threadsafe(function)

    def _hurry(self) -> None:
        if self._serving < self._asked:
            self._feed.hurry()
            self._wake.set()

    # ── the cache file ────────────────────────────────────────────────────────────────────────────────────────────

    def _start_offline(self) -> None:
        """Start from the cache file, or raise the error that keeps the copy from loading."""
        with self.lock:
            if self._fresh_s > -math.inf:  # the server has just answered after all
                return
            outage = self._outage or errors.error(errors.CONNECTION_LOST, "the server is not responding")
            error = copy.copy(outage)
            if self._file is None or not self._copy.is_loading:
                raise error
            try:
                saved = self._file.load()
            except UnusableCache as problem:
                error.hint = f"the cache file {self.options.cache} {problem}, so the server is needed to start"
                raise error from None
            if saved.age_s > self.options.max_stale_s:
                error.hint = (
                    f"the cache file {self.options.cache} is {saved.age_s:.1f} s old, "
                    f"and max_stale is {self.options.max_stale_s:g} s"
                )
                raise error
            self._copy.start_from(saved.pairs)
            self._clock.report(int(saved.now_us), monotonic())
            self._store = saved.store
            self._revision = saved.revision
            self._fresh_s = monotonic() - saved.age_s
            self._outage = outage
            self._update_calm()

    def table_columns(self, read: Callable[[], Sequence[Any]]) -> Sequence[Any]:
        """Return the result of ``read``, and keep it in the cache file. During an outage, return the saved one."""
        if self._file is None:
            return read()
        if not self.is_offline:
            self._file.columns = list(read())
            with self.lock:
                self._is_unsaved = True
                self._save()
        return self._file.columns

    def _save(self) -> None:
        """Bring the cache file up to date. The lock is held."""
        if self._file is None or not self._copy.complete or self._fresh_s == -math.inf:
            return
        age_s = max(monotonic() - self._fresh_s, 0.0)
        if not self._is_unsaved and self._file.confirm(age_s):
            return
        began_s = thread_time()
        try:
            self._file.save(Saved(self._copy.pairs, self._store, self._revision, age_s, self._clock.now()))
        except OSError as e:
            if self._save_error is None:
                self._news.append(self._cannot_save(e))
                self._update_calm()
            self._save_error = e.with_traceback(None)
        else:
            self._save_error = None
            self._is_unsaved = False
        cost_s = thread_time() - began_s
        self._save_at_s = monotonic() + 10 * cost_s if cost_s > _CHEAP_SAVE_S else 0.0

    def _save_postponed(self) -> None:
        if self._is_unsaved and self._outage is None:
            self._save()

    def _cannot_save(self, error: OSError) -> str:
        return f"cannot save the replica of namespace {self._namespace} in {self.options.cache}: {error.strerror}"

    # ── the thread ────────────────────────────────────────────────────────────────────────────────────────────────

    def _run(self) -> None:
        self._poll_at_s = None
        loop = Loop()
        try:
            with contextlib.suppress(asyncio.CancelledError):
                loop(self._follow())
        finally:
            loop.end()
            with self.lock:
                self._save_postponed()
                self._is_stopped = True
                self._update_calm()
                self._copy.clear()
                self._changed.notify_all()

    async def _follow(self) -> None:
        self._task = asyncio.current_task()
        transport: WireTransport | None = None
        pause_s = 0.0
        try:
            while not self._is_stopped:
                self._wake.clear()
                self._serving = self._asked
                try:
                    if transport is None:
                        transport = await WireTransport.open(self._access, self._namespace)
                        continue  # the call also serves those who have asked meanwhile
                    await self._feed.follow(transport, self._apply)
                    continue
                except Exception as e:  # noqa: BLE001 - it is logged, or the reads report it
                    pause_s = self._failed(e, pause_s if self._failure is not None else 0.0)
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self._wake.wait(), pause_s)
        finally:
            if transport is not None:
                await transport.close()

    def _failed(self, error: Exception, last_pause_s: float) -> float:
        """Let the reads know of an error. Return the pause before the next attempt."""
        if isinstance(error, Full):
            pauses = _FULL_PAUSES_S
            self._refuse(self._too_large())
        elif isinstance(error, Error) and error.sqlstate in _PAUSES_S:
            pauses = _PAUSES_S[error.sqlstate]
            self._refuse(error)
        elif isinstance(error, Error) and errors.is_throttled(error):
            # if a user with many workers is dropped, only the first few of them get 28P01
            pauses = _PAUSES_S[errors.LOGIN_FAILED]
            earlier = self._failure
            self._refuse(earlier if earlier is not None and earlier.sqlstate == errors.LOGIN_FAILED else error)
        elif isinstance(error, Error):
            self._miss(error)
            return _BUSY_S if error.sqlstate == errors.LIMIT else self._feed.pause_s or reconnecting.pause_s()
        else:
            LOG.error("the replica of namespace %s failed and will be reloaded", self._namespace, exc_info=error)
            self._feed.position = None
            self._miss(errors.error(errors.INTERNAL, f"the replica has failed with {type(error).__name__}"))
            return _BUSY_S
        first_s, factor, longest_s = pauses
        return min(max(first_s, factor * last_pause_s), longest_s)

    def _too_large(self) -> Error:
        return errors.error(
            errors.LIMIT,
            f"namespace {self._namespace} is too large for a replica of {self.options.max_bytes:,} bytes",
            hint="pass a higher max_bytes to kvql.open, or leave out replica=True",
        )

    def _miss(self, error: Error) -> None:
        with self.lock:
            self._save_postponed()
            self._outage = error.with_traceback(None)
            self._tried = self._serving
            self._is_behind = False
            self._update_calm()
            self._changed.notify_all()

    def _refuse(self, error: Error) -> None:
        """Give up the copy, because the server has answered that there can be none."""
        with self.lock:
            did_ask_server = self._asks_server
            self._calm_s = -math.inf
            self._failure = error.with_traceback(None)
            if self._asks_server and not did_ask_server:
                self._news.append(f"{error.message}; reading from the server instead")
            if self.listeners is not None and self._copy.complete:
                self.listeners.put(self._revision, self._copy.pairs, reloaded=True)
            if self._file is not None and not errors.is_throttled(error):
                self._file.discard(only_same_password=error.sqlstate == errors.LOGIN_FAILED)
            self._copy.clear()
            self._feed.position = None
            self._note_answer(monotonic())
            self._changed.notify_all()

    def _apply(self, events: list[PairEvent], progress: pb.Progress) -> None:
        """Take in events, and the report that ends them. The lock is held."""
        if progress.initial:
            self._copy.apply(events)
            return
        self._is_unsaved |= bool(events)
        if self._copy.is_loading:
            self._finish_loading(events, progress)
        else:
            self._copy.apply(events)
            if events and self.listeners is not None:
                self.listeners.put(progress.revision, [event.key for event in events])
        if self._lacks_pairs and self._feed.is_current:
            self._report_restore(progress.revision, set())
        self._revision = progress.revision
        if self._feed.is_current:
            self._failure = None
            self._note_answer(monotonic() - max(self._clock.now() - self._copy.time_us, 0) / 1_000_000)
            if monotonic() >= self._save_at_s:
                self._save()
        self._update_calm()
        self._changed.notify_all()

    def _note_answer(self, fresh_s: float) -> None:
        self._fresh_s = max(self._fresh_s, fresh_s)
        self._answered = self._serving
        self._is_behind = False
        self._outage = None
        if monotonic() - fresh_s < WARNS_S:
            self._has_warned = False

    def _finish_loading(self, events: list[PairEvent], progress: pb.Progress) -> None:
        """Show the loaded pairs, and find out whether they belong to another history than the old ones."""
        old = self._copy.pairs
        must_agree = self._copy.complete and progress.revision == self._revision
        self._calm_s = -math.inf
        self._copy.apply(events)
        keys = different_keys(old, self._copy.pairs) if must_agree or self.listeners is not None else set()
        is_other = progress.store != self._store or progress.revision < self._revision or self._feed.has_gone_back
        differs = must_agree and bool(keys)
        # PURGE removes pairs from earlier revisions, too. Then the watch ends before it is current.
        self._lacks_pairs = differs and not is_other and keys.isdisjoint(self._copy.pairs)
        is_restored = bool(self._store) and (is_other or differs) and not self._lacks_pairs
        self._store = progress.store
        self._prefixes = self._feed.prefixes
        self._feed.has_gone_back = False
        if is_restored:
            self._report_restore(progress.revision, keys)
        elif self.listeners is not None and (differs or not must_agree):
            self.listeners.put(progress.revision, keys, reloaded=True)

    def _report_restore(self, revision: int, keys: set[str]) -> None:
        self._lacks_pairs = False
        self._restores += 1
        self._news = [
            f"the server's store was restored or replaced: the replica of namespace {self._namespace} "
            f"has switched from revision {self._revision} to revision {revision} of the new store"
        ]
        if self.listeners is not None:
            self.listeners.put(revision, keys, reloaded=True, restored=True)

    # ── forks, and the end ────────────────────────────────────────────────────────────────────────────────────────

    def after_fork(self) -> None:
        """Go on from the parent's position, with a connection of this process."""
        inherited = self._feed
        forks.keep((inherited, self._task, self._wake))
        is_torn = threads.was_held(self.lock)
        if is_torn:
            self._copy = Copy(pair_of, Memory(self.options.max_bytes))
            self._fresh_s = -math.inf
        if self._poll_at_s is not None or not process.was_announced:
            self._fall_behind()  # the copy may be days old
        self._prepare()
        self._feed.position = None if is_torn else inherited.position
        self._feed.has_gone_back = inherited.has_gone_back
        self._has_warned = False
        self._update_calm()
        if not self._is_stopped:
            threads.start(self, self._run, f"kvql replica of {self._namespace}", is_forked=True)

    def stop(self) -> None:
        was_stopped, self._is_stopped = self._is_stopped, True
        self._calm_s = -math.inf
        process.notice()
        if not was_stopped and (task := self._task) is not None:
            self._call_soon(task.cancel)
