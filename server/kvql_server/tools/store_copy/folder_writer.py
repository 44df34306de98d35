"""Create a new store in a folder from the given pairs. The store has no history from before them."""

from __future__ import annotations

import os
import secrets
from collections.abc import AsyncIterator, Sequence

from msgspec.structs import replace

from kvql_server.engines import base
from kvql_server.engines.definitions import journal_name
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.engines.entries import ChangedEntry, Entry, Meta
from kvql_server.engines.hashtable.lsm.file import NO_PAIRS, Directory, Section
from kvql_server.engines.hashtable.lsm.output import Output
from kvql_server.engines.hashtable.lsm.stack import BEFORE_ALL, Stack


async def write(
    folder: str,
    revision: int,
    time: int,
    storages: Sequence[str],
    pages: AsyncIterator[tuple[str, base.Page]],
    history_us: int = base.HISTORY_US,
) -> None:
    """Create the folder. ``pages`` has the pairs of one storage after the other, in the order of their keys."""
    files, new = OsFiles(), manifest.Manifest(store=secrets.token_hex(8), history_us=history_us)
    os.mkdir(folder, 0o700)
    output = Output(files, folder, new, Stack(), revision, time)
    sections = {name: Section(name, NO_PAIRS, True) for name in storages}
    section = sections[base.SYSTEM_NAMESPACE]
    try:
        async for storage, page in pages:
            if storage != section.namespace:
                output.end_part(section)
                section = sections[storage]
            output.add_pairs(section, page.keys, list(map(_entry, page.entries)))
            values, ends = [one.value for one in page.entries], [one.expires_at for one in page.entries]
            section.totals = section.totals.plus(page.keys, values, ends)
        output.end_part(section)
        layers = output.finish(Directory(0, revision, time, BEFORE_ALL, list(sections.values())), ())
    except BaseException:
        output.abandon()
        raise
    history = tuple(manifest.History(journal_name(name), revision, time) for name in storages)
    manifest.write(files, folder, replace(new, layers=layers, history=history))


def _entry(one: base.Entry) -> Entry:
    meta = Meta(one.updated_at, one.updated_by, one.comment)
    if one.version == 1 and one.expires_at is None and one.created_at == one.updated_at:
        return Entry(one.value, one.revision, meta)
    return ChangedEntry(one.value, one.revision, meta, one.version, one.created_at, one.expires_at, None)
