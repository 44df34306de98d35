"""Copy a store as it was at an earlier revision or time, for ``kvql-server backup --as-of``.

Pairs and definitions come from the history. Other records of the catalog, such as users and counters, have none: those
that existed then are copied as they are now. A namespace that was removed permanently does not come back.

A user's unreviewed commits can be accepted in the copy, but not undone, because the copy has no earlier history.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, closing, suppress
from typing import Any

from msgspec.structs import replace

from kvql.errors import Error
from kvql.language.full_names import is_temporary
from kvql.language.names import counted
from kvql.values import Json, from_micros, parse_past, timestamp_text, to_micros
from kvql_server.catalog import review_ledger
from kvql_server.catalog.records import (
    DROPPED,
    ERASED_VERSIONS,
    NAMESPACE,
    SEQUENCE,
    STORAGE,
    USER,
    Catalog,
    Dropped,
    Namespace,
    User,
    decode,
    encode,
)
from kvql_server.engines import base, definitions, opening
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.base import SYSTEM_NAMESPACE, Compacted, Page
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.entries import Entry, Meta
from kvql_server.engines.hashtable.table import ALWAYS
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.sql.history import retention
from kvql_server.sql.history.as_of import describe_period
from kvql_server.sql.history.erased_versions import is_erased_at
from kvql_server.system.clock import SystemClock
from kvql_server.system.settings import MONGODB
from kvql_server.system.user_limits import MAX_UNREVIEWED_ROWS
from kvql_server.tools import places
from kvql_server.tools.store_copy import folder_writer
from kvql_server.tools.store_copy.backup import Backup, copy_store
from kvql_server.tools.store_copy.destinations import NoBackup


class TooEarly(NoBackup):
    """The requested revision or time is before the start of the store's history."""


def moment_text(revision: int | None, time: int | None) -> str:
    """Describe a moment by its revision, its time or both. The time is exact, so it can be passed to ``--as-of``."""
    if time is None:
        return f"revision {revision}"
    text = timestamp_text(from_micros(time))
    return text if revision is None else f"{text} (revision {revision})"


def point_of(text: str) -> tuple[int | None, int | None]:
    """Return the revision or the time that a text names. Raises ValueError if it is neither."""
    number = text.strip().lower().removeprefix("revision").strip()
    if number.isascii() and number.isdigit():
        return int(number), None
    try:
        return None, to_micros(parse_past(text, from_micros(SystemClock().now())))
    except Error:
        examples = "42, 2026-01-02T03:04:05Z or '5 minutes ago'"
        raise ValueError(f"{text!r} is neither a revision nor a time; use a value such as {examples}") from None


def wrong_clock(time: int, period: range) -> NoBackup:
    """Return the error for a time in a store's ``period_ahead``, which doesn't identify a state."""
    return NoBackup(
        f"cannot restore by the time {moment_text(None, time)}: {describe_period(period)}; find the commit with "
        "SHOW HISTORY in the store or in a full copy, and pass its revision instead, as in --as-of 42"
    )


async def copy(
    source: str, to: str, point: tuple[int | None, int | None], show: Callable[[str], None], *, is_partial: bool
) -> tuple[Backup, list[str]]:
    """Write the copy to a new folder. If it ``is_partial``, also return the namespaces that it leaves empty, because
    their history is too short. Otherwise these raise :class:`NoBackup`."""
    (target := places.target_at(to)).check()
    async with AsyncExitStack() as stack:
        # beside the copy, because the folder for temporary files may be small
        beside, name = os.path.split(target.folder)
        work = stack.enter_context(tempfile.TemporaryDirectory(prefix=f"{name}-", dir=beside))
        engine = await _opened(source, os.path.join(work, "now"), show)
        stack.push_async_callback(engine.close)
        folder = os.path.join(work, "then")
        _, empty = await _write(engine, folder, point, show, is_partial=is_partial)
        return copy_store(OsReader(), folder, target, show), empty


async def write(
    source: str, folder: str, point: tuple[int | None, int | None], show: Callable[[str], None], *, is_partial: bool
) -> tuple[int, list[str]]:
    """Write the earlier state of a folder that no server uses, without checking it. Return its revision, and the
    namespaces that it leaves empty."""
    engine = opening.beside_others(source, SystemClock(), read_only=True, wait_s=0)
    try:
        return await _write(engine, folder, point, show, is_partial=is_partial)
    finally:
        await engine.close()


async def _erased_values(newest: base.Snapshot, revision: int) -> int:
    pages = newest.scan(SYSTEM_NAMESPACE, ERASED_VERSIONS, prefix_end(ERASED_VERSIONS))
    return sum([is_erased_at(entry, revision) async for page in pages for entry in page.entries])


async def _write(
    engine: ManagedEngine,
    folder: str,
    point: tuple[int | None, int | None],
    show: Callable[[str], None],
    *,
    is_partial: bool,
) -> tuple[int, list[str]]:
    with closing(engine.snapshot()) as newest:
        earlier = _Earlier(engine, newest)
        await earlier.find(*point)
        if earlier.lacking and not is_partial:
            raise NoBackup(
                f"the history of {', '.join(earlier.lacking.values())} does not go back that far; "
                "choose a later time, or pass --partial to leave these namespaces empty"
            )
        if count := await _erased_values(newest, earlier.revision):
            cause = f"PURGE HISTORY has erased the value that {counted(count, 'key')} had at that point"
            if not is_partial:
                raise NoBackup(f"{cause}; choose a later time, or pass --partial to leave these keys out")
            show(cause)
        show(f"reading revision {earlier.revision}")
        period = engine.history_defaults[0]
        await folder_writer.write(folder, earlier.revision, earlier.time, earlier.storages, earlier.pages(), period)
        return earlier.revision, list(earlier.lacking.values())


async def _opened(source: str, folder: str, show: Callable[[str], None]) -> ManagedEngine:
    """Open a store for reading. A server locks its files, so these are first copied to ``folder``."""
    if source.startswith(MONGODB):
        return await opening.in_mongodb(source, SystemClock(), creates=False)
    with places.opened(source) as place:
        copy_store(place.reader, place.folder, places.target_at(folder), show)
    return opening.beside_others(folder, SystemClock(), read_only=True, wait_s=0)


class _Earlier:
    """A store at an earlier revision. Call :meth:`find` first."""

    def __init__(self, engine: ManagedEngine, newest: base.Snapshot) -> None:
        self.revision = 0
        self.time = 0
        self.storages = [SYSTEM_NAMESPACE]
        self.lacking: dict[str, str] = {}
        """The storages whose history is too short, each with the name of its namespace."""
        self._engine = engine
        self._newest = newest
        self._catalog = Catalog()
        self._system: dict[str, Any] = {}

    async def find(self, revision: int | None, time: int | None) -> None:
        engine, newest = self._engine, self._newest
        await retention.begin(engine, self._catalog)
        for storage, record in self._catalog.records.items():
            if not all(retention.of(record, engine.history_defaults)):
                for one in record.storages(storage):
                    engine.keep_history(one, 1, 1)  # it can then be read back to its last change
        if (revision or 0) > newest.revision or (time or 0) > newest.time:
            now = timestamp_text(from_micros(newest.time))
            raise NoBackup(
                f"--as-of is in the future: the latest revision is {newest.revision}, and the store's time is {now}"
            )
        if time is not None and time in engine.period_ahead:
            raise wrong_clock(time, engine.period_ahead)
        try:
            self.revision = (revision or 0) if time is None else await self._revision_at(time)
            self.time = await self._time_of(self.revision) if time is None else time
            if not self.revision:
                raise await self._too_early(revision, time)
            await self._read_system()
        except Compacted:
            raise await self._too_early(revision, time) from None
        self._rewind_ledgers()
        await self._choose_namespaces()

    async def _too_early(self, revision: int | None, time: int | None) -> TooEarly:
        first, first_time = await self._engine.find_oldest(SYSTEM_NAMESPACE)
        if not first:
            # No history has expired, so it starts with the first definition. Commits are listed newest first.
            async for page in self._newest.commits(SYSTEM_NAMESPACE, 0, self._newest.revision):
                if page:
                    first = page[-1].revision
                    first_time = page[-1].meta.time
        cause = f"its history begins at {moment_text(first, first_time)}" if first else "it had no namespaces yet"
        return TooEarly(f"cannot read the store as of {moment_text(revision, time)}: {cause}")

    async def _revision_at(self, time: int) -> int:
        revision = await self._engine.find_revision(SYSTEM_NAMESPACE, time)
        for storage in self._catalog.records:
            with suppress(Compacted):  # ``_choose_namespaces`` reports it
                revision = max(revision, await self._engine.find_revision(storage, time))
        return revision

    async def _time_of(self, revision: int) -> int:
        """Return the time of the last known commit up to a revision."""
        time = 0
        for storage in (SYSTEM_NAMESPACE, *self._catalog.records):
            floor, floor_time = await self._engine.find_oldest(storage)
            if floor <= revision:
                time = max(time, floor_time or 0)
            async for page in self._newest.commits(storage, 0, revision):
                if page:
                    time = max(time, page[0].meta.time)
                    break
        return time

    async def _read_system(self) -> None:
        revision, system = self.revision, self._system
        async for page in self._newest.scan(SYSTEM_NAMESPACE):
            for key, entry in page:
                existed = entry.created_at <= self.time and not key.startswith(definitions.PREFIXES)
                if entry.revision <= revision or existed:
                    system[key] = entry
        async for changes in self._newest.changes(SYSTEM_NAMESPACE, revision, self._newest.revision):
            for change in changes:
                if change.previous is not None and change.key.startswith(definitions.PREFIXES):
                    system[change.key] = change.previous
        # a counter that was removed since, as by RESTART IDENTITY, continues after its last value
        async for page in self._newest.history(SYSTEM_NAMESPACE, SEQUENCE, prefix_end(SEQUENCE), revision):
            system.update({key: entry for key, entry in page if entry.version and entry.created_at <= self.time})

    def _rewind_ledgers(self) -> None:
        """Give each user with a budget a ledger that matches the copy, even if the budget was set later."""
        for key, entry in list(self._system.items()):
            if key.startswith(USER) and MAX_UNREVIEWED_ROWS in decode(entry.value, User).limits:
                review_ledger.rewind(self._system, key.removeprefix(USER), self.revision, Meta(self.time, "", ""))

    async def _choose_namespaces(self) -> None:
        """Find the storages, and remove the records of those that were removed permanently."""
        system = self._system
        for key, entry in list(system.items()):
            if not key.startswith((NAMESPACE, DROPPED)):
                continue
            name = key.split("/")[1]
            record = (
                decode(entry.value, Namespace) if key.startswith(NAMESPACE) else decode(entry.value, Dropped).namespace
            )
            storage = record.storage_of(name)
            if record.view is None and self._is_purged(storage):
                del system[key]
                continue
            if is_temporary(name):  # it stays empty, and is removed as after a crash
                continue
            self.storages += record.storages(storage)
            if key != NAMESPACE + storage:
                system.setdefault(STORAGE + storage, Entry(Json.dump({}), entry.revision, Meta(self.time, "", "")))
            oldest = max([(await self._engine.find_oldest(one))[0] for one in record.storages(storage)])
            if record.view is None and self.revision < oldest:
                self.lacking[storage] = name
        for key in [key for key in system if key.startswith(NAMESPACE)]:
            system[key] = self._without_purged(system[key])

    def _is_purged(self, storage: str) -> bool:
        key = self._catalog.dropped_storages.get(storage)
        return storage not in self._catalog.records or (0, key) in self._catalog.ends

    def _without_purged(self, entry: Any) -> Any:
        """Remove the references to tables that the copy does not have from the record of a namespace."""

        def exists(name: str) -> bool:
            return NAMESPACE + name in self._system

        record = decode(entry.value, Namespace)
        kept = replace(
            record,
            children=tuple(filter(exists, record.children)),
            readers=tuple(filter(exists, record.readers)),
            constraints=tuple(one for one in record.constraints if not one.parent or exists(one.parent)),
        )
        return entry if kept == record else replace(entry, value=encode(kept))

    async def pages(self) -> AsyncIterator[tuple[str, Page]]:
        system = sorted(self._system.items())
        yield (
            SYSTEM_NAMESPACE,
            Page.of((key, replace(one, revision=min(one.revision, self.revision))) for key, one in system),
        )
        with closing(self._engine.snapshot(self.revision, ALWAYS)) as snapshot:
            for storage in self.storages[1:]:
                if storage.removesuffix(base.MEMBERS) not in self.lacking:
                    async for page in snapshot.scan(storage):
                        yield storage, page
