"""Read the size and age of a store from its files, for the command ``kvql-server status``. A server may use the store
meanwhile."""

from __future__ import annotations

import os
import time
from contextlib import closing
from typing import Any, Final

from kvql_server.engines.definitions import DEFINITIONS
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.files import Reader, missing
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.hashtable import checkpoint_file
from kvql_server.engines.hashtable.lsm.stack import Stack
from kvql_server.engines.hashtable.persistence.room import ERASURE_WAITS
from kvql_server.system import backup_reports
from kvql_server.tools import disk_usage
from kvql_server.tools.verify.check_store import NoStore

AGAIN: Final = 20
AGAIN_S: Final = 0.02


def figures(reader: Reader, folder: str, now: float, *, with_usage: bool = False) -> dict[str, Any]:
    """Return what the files of a store show, in the order of ``kvql-server status``. ``now`` is the time in seconds
    since 1970. ``with_usage`` adds the disk space of each namespace.

    Raise :class:`NoStore`, :class:`base.Corrupted`, or OSError if a file cannot be read.
    """
    for again in range(AGAIN):
        found = read_manifest(reader, folder)
        try:
            shown = {**_store(folder, found), **_log(reader, folder, found), **_checkpoint(reader, folder, found, now)}
            shown["time"] = max(shown["time"], shown.get("checkpoint_time", 0))
            shown.get("history", {}).pop(DEFINITIONS, None)
            shown["erasure_waits"] = ERASURE_WAITS in reader.names(folder)
            if with_usage and found.checkpoint is None:  # a checkpoint doesn't record the sizes of its namespaces
                shown["namespaces"] = disk_usage.by_namespace(reader, folder, found)
            return {**shown, "ahead_s": max(0, round(shown["time"] / 1_000_000 - now))}
        except FileNotFoundError as e:
            # the server may have replaced this file by a newer one, so read MANIFEST, the list of files, again
            path = e.filename
        if again + 1 < AGAIN:
            time.sleep(AGAIN_S)
    raise missing(path)


def backups(folder: str, revision: int, now: float) -> list[dict[str, Any]]:
    """Describe the continuous backups of a store that is at this revision."""
    return [
        {
            "url": report.url,
            "revision": report.revision if report.point else None,
            "lag_revisions": max(0, revision - report.revision),
            "lag_s": report.lag_s(revision, now),
            "checked_s": max(0, round(now - report.current_at / 1_000_000)),
            "error": report.error or None,
            "lacks": report.lacks or None,
        }
        for report in backup_reports.read_all(folder)
    ]


def read_manifest(reader: Reader, folder: str) -> Manifest:
    """Read MANIFEST, the list of the store's files. Raise :class:`NoStore` if it is missing, or :class:`base.Corrupted`
    if it is damaged."""
    try:
        return manifest.read(reader, folder)
    except FileNotFoundError:
        raise NoStore(f"there is no store in {folder}") from None


def _store(folder: str, found: Manifest) -> dict[str, Any]:
    return {"folder": folder, "format": found.format, "store": found.store, "epoch": found.epoch}


def _log(reader: Reader, folder: str, found: Manifest) -> dict[str, Any]:
    revision = found.revision
    closed = not found.segments
    size = used = records = newest = 0
    for segment in found.segments:
        with closing(reader.open(os.path.join(folder, segment.file))) as file:
            size += file.size()
            end = record.SEGMENT_HEADER_BYTES
            for offset, read in record.read_records(file, end):
                end = offset
                records += 1
                newest = max(newest, read.time)
                closed = read.kind == record.CLOSED
                if read.kind in record.COMMITS or closed:
                    revision = max(revision, read.last)
            used += end
    return {
        "revision": revision,
        "closed": closed,
        "segments": len(found.segments),
        "records": records,
        "log_bytes": used,
        "log_bytes_allocated": size,
        "time": newest,
    }


def _layers(stack: Stack, now: float) -> dict[str, Any]:
    """Describe all layers together as one checkpoint."""
    newest = stack.layers[-1]
    return {
        "checkpoint": newest.name,
        "layers": len(stack.layers),
        "checkpoint_revision": stack.revision,
        "checkpoint_bytes": sum(layer.size for layer in stack.layers),
        "checkpoint_pairs": sum(stack.totals(name).pairs for name in stack.namespaces),
        "checkpoint_time": newest.directory.time,
        "checkpoint_age_s": max(0, round(now - newest.directory.time / 1_000_000)),
    }


def _checkpoint(reader: Reader, folder: str, found: Manifest, now: float) -> dict[str, Any]:
    if found.layers:
        kept = [history for history in found.history or () if history.volumes]
        return _layers(Stack.open(reader, folder, found), now) | {
            "history": {one.namespace: one.figures() for one in kept}
        }
    if found.checkpoint is None:
        return {"checkpoint": None}
    path = os.path.join(folder, found.checkpoint.file)
    with closing(reader.open(path)) as file:
        header, _ = checkpoint_file.read_header(file, path)
        return {
            "checkpoint": found.checkpoint.file,
            "checkpoint_revision": header.revision,
            "checkpoint_bytes": file.size(),
            "checkpoint_pairs": checkpoint_file.read_pairs(file),
            "checkpoint_time": header.time,
            "checkpoint_age_s": max(0, round(now - header.time / 1_000_000)),
            "history": checkpoint_file.read_history(file, header),
        }
