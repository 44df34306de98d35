"""Read the commits of an engine without waiting for the next one.

``Engine.watch`` is an asynchronous generator of commits. An ``async for`` loop would wait until somebody commits
something. But a watch must notice immediately that there is no further commit, because it then reports to its client
that it is up to date. So this module runs the generator step by step. Each step returns either a commit, or a future
that is done when there may be a new commit.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from itertools import chain
from typing import Any, Final

from msgspec.structs import replace

from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.base import Commit, Compacted, WholeEntry
from kvql_server.engines.interests import Interest
from kvql_server.sql.expressions.access_path import Path

_NULL: Any = None
PURGED: Final = WholeEntry(_NULL, 0, 0, 0, 0, "", "", None)
"""The old state in the changes that PURGE makes and erases."""


class Commits:
    """Reads the commits of one namespace after a given revision. It needs a running event loop. Close it after use."""

    def __init__(self, engine: ManagedEngine, namespace: str, from_revision: int, path: Path) -> None:
        """Begin to read. Commits that change no key of ``path`` may be left out."""
        self._engine = engine
        self.keys = None if path.name == "full" else (path.keys, path.start, path.end)
        """Readers may share their commits only if they agree in this."""
        self._interest = None if self.keys is None else Interest(*self.keys)
        self._namespace = namespace
        self._begun_at = engine.shown_revision(namespace)
        self._unseen_rows = 0
        """The number of erased pairs whose creation this reader has missed. It may miss their removal, too."""
        self.missed_at = 0
        """The revision of a commit that has removed a pair which the reader knew, but whose key is erased."""
        self.has_met_erased = False
        """Set by each commit that has erased rows. Readers get different results for it, and cannot share them."""
        self._begin(from_revision)

    def _begin(self, revision: int) -> None:
        self.revision = revision
        """The revision up to which ``next`` has returned all commits of the namespace."""
        self._generator: AsyncIterator[Commit] = self._engine.watch(self._namespace, revision, self._interest)
        self._step: Any = None
        self.waits_for: asyncio.Future[Any] | None = None
        """A future that is done when there may be a new commit. If it is None, call ``next`` immediately."""

    def next(self) -> Commit | None:
        """Return the next commit, or None if there is none yet. Raise any error that the engine raises."""
        if self.missed_at:
            message = (
                f"revision {self.missed_at} deleted a pair from namespace {self._namespace}, "
                "and that pair has since been erased"
            )
            raise Compacted(message, self.missed_at)
        while True:
            if self.waits_for is not None and not self.waits_for.done():
                return None
            if self._step is None:
                self._step = self._generator.__anext__()
            try:
                self.waits_for = self._step.send(None)
            except StopIteration as done:
                self._step = self.waits_for = None
                commit: Commit = done.value
                self.revision = commit.revision
                return self._with_erased(commit) if commit.erased_rows or commit.told else commit
            except BaseException:
                self._step = self.waits_for = None
                raise
            # the engine has only paused to let other requests run, and has not said that there are no more commits: ask
            # it again

    def _with_erased(self, commit: Commit) -> Commit:
        """Add the changes of a PURGE, if this reader was running then. No later one may learn their keys."""
        told = commit.told if commit.revision > self._begun_at else ()
        self.has_met_erased = True
        self._unseen_rows += commit.erased_rows + len(told)
        if self._unseen_rows < 0:
            self.missed_at = commit.revision
        if not told:
            return commit
        return replace(commit, changes=chain(commit.changes, [replace(one, previous=PURGED) for one in told]))

    async def loaded(self) -> Commit | None:
        """Return the next commit, or None. If the engine must load it first, a task does this meanwhile."""
        while (commit := self.next()) is None and isinstance(self.waits_for, asyncio.Task):
            await asyncio.wait({self.waits_for})
        return commit

    def skip(self, revision: int) -> None:
        """Skip the commits up to ``revision``, because another watch has read them and shares its events."""
        self._stop()
        self._begin(revision)

    async def settle(self) -> Commit | None:
        """Return the next commit, or None if there is no further one. After None, the attribute ``revision`` is the
        newest revision of the engine."""
        revision = self.revision
        self._stop()
        shown = self._engine.shown_revision(self._namespace)
        self._begin(revision)
        commit = await self.loaded()
        if commit is None:
            self.revision = max(revision, shown)
        return commit

    def close(self) -> None:
        """Stop reading commits. A repeated call does nothing."""
        if self._interest is not None:
            self._interest.close()
        self._stop()

    def _stop(self) -> None:
        step, self._step, self.waits_for = self._step, None, None
        if step is not None:
            with contextlib.suppress(asyncio.CancelledError, StopAsyncIteration, StopIteration):
                step.throw(asyncio.CancelledError())
            return
        ending = self._generator.aclose()  # type: ignore[attr-defined]  # an async generator, as engines make it
        with contextlib.suppress(StopIteration):
            # the generator is waiting to be asked for the next commit, so a single step closes it
            ending.send(None)
