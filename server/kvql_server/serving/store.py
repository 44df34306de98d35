"""Open the store that the settings name, and choose the exit code if that fails.

A server also exits if someone deletes its ``LOCK`` file, because another server might have opened the folder. On a file
system where locks have no effect, two servers can corrupt a folder, and a repair keeps the commits of only one.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

from kvql_server.catalog.records import Catalog
from kvql_server.engines import base, opening
from kvql_server.engines.opening import LockedEngine
from kvql_server.serving import known_stores
from kvql_server.sql.history import retention
from kvql_server.system import exits, private_file
from kvql_server.system.clock import SystemClock
from kvql_server.system.exits import StartError
from kvql_server.system.settings import Settings

_LOG: Final = logging.getLogger("kvql.server")
_BALLAST_S: Final = 10.0


def open_engine(
    settings: Settings,
    clock: SystemClock,
    on_leader: Callable[[Any, bool], None] = lambda leader, lives: None,
    own_url: Callable[[], str] = lambda: "",
    on_follow: Callable[[tuple[int, float]], None] = lambda followed: None,
    *,
    is_server: bool = False,
) -> LockedEngine:
    """Open the storage engine that the settings name. Raises StartError if the store cannot be used.

    If another server has opened a store in etcd, wait until it ends; ``on_leader`` is called with each such server,
    and with whether it lives. ``own_url`` returns the URL of this server, as soon as it is known.
    """
    if settings.engine == "memory":
        return opening.in_memory(clock)
    options: dict[str, Any] = {"sync": settings.sync, "checkpoint_interval_s": settings.checkpoint_interval_s}
    try:
        if not settings.in_etcd:
            if not opening.has_files(settings.data):
                _before_creation(settings, is_server)
            return _open_folder(settings, clock, options)
        keep = partial(retention.keep_in_copy, catalog=Catalog())
        return opening.in_etcd(
            settings.engine,
            clock,
            on_leader=on_leader,
            own_url=own_url,
            keep_history=keep,
            on_follow=on_follow,
            before_creation=partial(_before_creation, settings, is_server),
            **options,
        )
    except base.BadAddress as e:
        raise StartError(f"invalid engine setting: {e}", exits.USAGE) from e
    except base.Locked as e:
        raise StartError(str(e), exits.LOCKED) from e
    except base.EngineError as e:
        raise engine_failed(e) from e
    except OSError as e:
        file = f"{e.filename}: " if e.filename else ""
        what = f"open the store in etcd: {file}" if settings.in_etcd else f"use the folder {settings.data}: "
        raise StartError(f"cannot {what}{e.strerror or e}", exits.FOLDER) from e


async def open_mongodb(settings: Settings, clock: SystemClock, *, is_server: bool = False) -> LockedEngine:
    """Open the store in MongoDB that the settings name. Raises StartError if it cannot be used."""
    usual = Settings()
    for name in ("sync", "checkpoint_interval_s", "max_bytes"):
        if getattr(settings, name) != getattr(usual, name):
            raise StartError(f"setting {name} does not apply to a store in MongoDB; remove it", exits.USAGE)
    if settings.isolation != usual.isolation:
        _LOG.warning(
            "setting isolation: READ COMMITTED is not supported on MongoDB, "
            "so every transaction is serializable and applications must retry after a serialization failure (40001)"
        )
    try:
        before_creation = partial(_before_creation, settings, is_server)
        return await opening.in_mongodb(settings.engine, clock, before_creation=before_creation)
    except base.BadAddress as e:
        raise StartError(f"invalid engine setting: {e}", exits.USAGE) from e
    except base.EngineError as e:
        raise engine_failed(e) from e


def _before_creation(settings: Settings, is_server: bool) -> None:
    """Refuse or log the creation of a store. The disk with the real one may not be mounted."""
    place = str(Path(settings.data).absolute())
    if settings.in_etcd:
        place = "etcd"
    elif settings.in_mongodb:
        place = "MongoDB"
    if settings.create_store is False and not is_server:
        raise StartError(
            f"there is no store in {place}; check --data or --engine, mount the disk or restore a backup", exits.FOLDER
        )
    if settings.create_store is False:
        raise StartError(
            f"there is no store in {place}, and --no-create (create_store = false) prevents creating one; "
            "check the location, mount the disk or restore a backup, or remove the option if this is the first start",
            exits.FOLDER,
        )
    if not settings.create_store:
        _refuse_replacement(settings, place, is_server)
    if not is_server:
        # A command has no log, so Python prints this on stderr.
        _LOG.warning("creating a new store in %s; to use an existing one, pass --data or --engine", place)
    else:
        _LOG.info("creating a new store in %s", place)


def _refuse_replacement(settings: Settings, place: str, is_server: bool) -> None:
    """Raise StartError if a new store would take the place of one that this server has used."""
    in_cluster = settings.in_etcd or settings.in_mongodb
    last = known_stores.last_in_cluster(settings)
    # A forgotten --engine also finds a record for the folder, but there is no disk to mount.
    if known_stores.has_existed(settings) and (in_cluster or last is None):
        raise StartError(
            f"there is no store in {place}, although a server has had one there; "
            "mount the disk or restore a backup, or pass --create to start again with an empty store",
            exits.FOLDER,
        )
    # Adding the first user is the usual way to create a cluster's store, wherever the server has been before.
    if known_stores.has_started(settings) and (is_server or not in_cluster):
        where = "at this URL" if in_cluster else f"in {place}"
        earlier = Path(settings.data).absolute() if last is None else last.url
        raise StartError(
            f"there is no store {where}, and this server last used the one in {earlier}; "
            "check --engine, or pass --create to start with an empty store",
            exits.FOLDER,
        )


def refuse_forgotten_engine(settings: Settings) -> None:
    """Raise StartError if the folder has the outdated store that this server left behind when it moved to a cluster.

    Call this only if the engine wasn't chosen explicitly.
    """
    last = known_stores.last_in_cluster(settings)
    if settings.create_store or last is None or not last.left_behind:
        return
    if last.left_behind == opening.store_in(settings.data):
        raise StartError(
            f"this server last used the store in {last.url}, so the one in {settings.data} may be out of date; "
            "pass that store's URL to --engine, or pass --engine hashtable to go back to the folder",
            exits.FOLDER,
        )


def _open_folder(settings: Settings, clock: SystemClock, options: dict[str, Any]) -> LockedEngine:
    folder = Path(settings.data)
    if folder.exists() and private_file.is_foreign(folder.stat()):
        raise StartError(
            f"the folder {settings.data} belongs to another user; "
            "run the command as its owner, or choose another folder with --data",
            exits.FOLDER,
        )
    engine = opening.in_folder(settings.data, clock, **options)
    # change the permissions of the folder only now, because the engine has checked that it is a store
    if not private_file.close_folder(folder):
        _LOG.warning("other users can read the folder %s; its owner should run: chmod 700 %s", folder, folder)
    return engine


async def keep_ballast(settings: Settings) -> None:
    """Reserve some disk space for a folder, and do so again after it was needed."""
    while settings.engine == "hashtable":
        await asyncio.to_thread(opening.keep_ballast, settings.data)
        await asyncio.sleep(_BALLAST_S)


def engine_failed(error: base.EngineError) -> StartError:
    """Convert an error of the storage engine, during the start or the shutdown of the server, to a StartError with the
    right exit code."""
    match error:
        case base.StoreFull():
            code = exits.FULL
        case base.DiskFailed():
            code = exits.DISK
        case base.Unusable() | base.Unreachable():
            code = exits.FOLDER
        case base.OutcomeUnknown():
            code = exits.STOPPED
        case _:
            code = exits.DAMAGED
    return StartError(str(error), code)
