"""Open a storage engine. This is the only module above the engines that names them, besides the tools for files.

Each function imports only the engine that it opens, because imports cost start-up time.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, Literal, Protocol

from kvql import errors
from kvql_server.engines import base, formats
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.system.clock import Clock

if TYPE_CHECKING:
    from kvql_server.engines.foreign import ForeignStore
    from kvql_server.engines.mongodb.engine import MongoEngine
    from kvql_server.engines.store_lock import Lock

FOREIGN_STORES: Final = dict.fromkeys(
    ("redis", "rediss", "redis+unix"), ("kvql_server.engines.foreign.redis", "RedisStore")
)
"""The module and the class for each kind of address."""


class LockedEngine(ManagedEngine, Protocol):
    """An engine with the lock on its store. A server publishes its address through the lock."""

    lock: Lock


class Flushing(Protocol):
    """An engine in a folder."""

    def flush(self) -> None: ...


def in_memory(clock: Clock) -> LockedEngine:
    from kvql_server.engines.hashtable import memory

    return memory.in_memory(clock)


def in_folder(path: str, clock: Clock, *, is_brief: bool = False, **options: Any) -> LockedEngine:
    """Open the store in a folder, or create it. ``options`` and errors are those of ``assembly.for_server``.

    ``is_brief`` is for programs and shells, which have no event loop.
    """
    from kvql_server.engines.hashtable import assembly

    if is_brief:
        clock.follow_pauses()
        return assembly.for_lone_program(path, clock=clock, **options)
    return assembly.for_server(path, clock=clock, **options)


def changes_on_opening(path: str) -> bool:
    """Return whether opening a folder for writing would upgrade its format, or let a backup's history expire."""
    from kvql_server.engines.disk import manifest
    from kvql_server.engines.disk.os_files import OsReader

    try:
        found = manifest.read(OsReader(), path)
    except (OSError, base.EngineError):  # opening the store reports these
        return False
    return found.format < formats.FOLDER or found.copied_at > 0


def store_in(path: str) -> str:
    """Return the ID of the store in a folder, or "" if there is none or it can't be read."""
    from kvql_server.engines.disk import manifest
    from kvql_server.engines.disk.os_files import OsReader

    try:
        return manifest.read(OsReader(), path).store
    except (OSError, base.EngineError):
        return ""


def has_files(path: str) -> bool:
    """Return whether a folder has a store, or the remains of one."""
    from kvql_server.engines.hashtable import recovery

    try:
        return recovery.has_store(os.listdir(path))
    except FileNotFoundError:
        return False
    except OSError:
        return True  # the opening reports why the folder cannot be read


def keep_ballast(path: str) -> None:
    """Reserve the space with which the store in a folder can free a disk that other files have filled."""
    from kvql_server.engines.disk.os_files import StoreFiles

    StoreFiles().keep_ballast(path)


def inherit_time(path: str, trusted: int) -> None:
    """Prepare a folder for a copy of a store whose time is ``trusted`` (see ``disk.clock_file.inherit``)."""
    from kvql_server.engines.disk import clock_file

    clock_file.inherit(path, trusted)


def beside_others(
    path: str, clock: Clock, *, read_only: bool, wait_s: float, syncs_late: bool = False
) -> ManagedEngine:
    """Open the store in a folder that other programs may use, too. If its file system cannot do this, lock them out.

    An older store, a backup and a store on a full disk are opened read-only until the first write.
    """
    from kvql_server.engines.disk.program_lock import CannotShare
    from kvql_server.engines.hashtable import assembly

    clock.follow_pauses()
    sync: Literal["always", "interval"] = "interval" if syncs_late else "always"

    def until_first_write() -> ManagedEngine:
        engine = assembly.for_program(path, clock, read_only=True, wait_s=wait_s, sync=sync)
        assert engine.sharing is not None
        engine.sharing.reopens_for_writes = True
        return engine

    try:
        if not read_only and changes_on_opening(path):
            return until_first_write()
        return assembly.for_program(path, clock, read_only=read_only, wait_s=wait_s, sync=sync)
    except base.StoreFull as full:
        try:
            return until_first_write()
        except (base.EngineError, CannotShare):
            raise full from None
    except CannotShare:
        if read_only:
            raise base.Locked(f"the store in {path} is in use by another process; stop that process first") from None
        return in_folder(path, clock, is_brief=True, sync=sync)


def in_etcd(url: str, clock: Clock, **options: Any) -> LockedEngine:
    """Open the store at this address, or create it. ``options`` are those of ``etcd.open_store``."""
    from kvql_server.engines import etcd

    return etcd.open_store(etcd.read(url), clock=clock, **options)


async def in_mongodb(
    url: str, clock: Clock, *, creates: bool = True, before_creation: Callable[[], None] = lambda: None
) -> MongoEngine:
    """Open the store at this address, or create it. Use the engine only in the event loop that has opened it."""
    from kvql_server.engines.mongodb import connected
    from kvql_server.engines.mongodb.engine import MongoEngine

    return await MongoEngine.open(connected(url), clock, creates=creates, before_creation=before_creation)


def in_foreign_store(address: str, clock: Clock) -> tuple[ManagedEngine, ForeignStore]:
    """Connect to a database such as Redis. Raises 0A000 if a package for it is missing."""
    from kvql_server.engines.foreign.engine import ForeignEngine

    module, name = FOREIGN_STORES[address.partition("://")[0].lower()]
    try:
        store = getattr(import_module(module), name)(address)
    except ModuleNotFoundError as e:
        from kvql.support.packages import install_hint

        package = (e.name or "").partition(".")[0]
        raise errors.error(
            errors.NOT_SUPPORTED, f"redis:// URLs require the {package} package", hint=install_hint("redis", "hiredis")
        ) from None
    clock.follow_pauses()
    return ForeignEngine(store, clock), store


def import_columns_in_thread(*others: str) -> None:
    """Let a thread import numpy, and the modules ``others``, when the first query needs columns."""
    from kvql_server.engines.hashtable import frame_cache

    frame_cache.import_in_thread(*others)
