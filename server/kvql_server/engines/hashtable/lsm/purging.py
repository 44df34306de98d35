"""Find the layers that contain rows which PURGE has erased, and make them overdue. Ordinary erasure then rewrites them.

An erased state is not the newest one of its key. So only a layer that the map lists as outdated can contain it.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING
from zlib import crc32

from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.erasures import Erasures
from kvql_server.engines.hashtable.lsm.file import INDEX, Damaged, Layer, Part, namespace_of, span
from kvql_server.engines.hashtable.lsm.level_map_edits import Draft
from kvql_server.engines.hashtable.lsm.stack import AT_ONCE, LOG, note_outdated
from kvql_server.engines.index_entries import key_of, unescaped

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store

_KEYS_PER_LOOK_UP = 50
"""So many keys of a part can be read in the time of one look-up."""


def mark(draft: Draft, store: Store, erasures: Sequence[Erasures]) -> None:
    """Call this after the rows that the last save has replaced were counted."""
    layers = draft.layers
    for one in erasures:
        name = one.storage
        journal = store.journal_of(name)
        note_outdated(draft.outdated, LOG, name, AT_ONCE)
        for layer in layers:
            since = draft.outdated_at(layer, name)
            if since is None:
                continue
            # a statement cannot find the rows whose history has ended, for example early for lack of space
            has_ended = not journal.keep_us or (journal.floor_time is not None and since <= journal.floor_time)
            if has_ended or _may_contain(layer, name, one.by_key):
                draft.note(layer, name, AT_ONCE)
    for layer in layers:  # the replaced results of requests contain rows, too
        if draft.outdated_at(layer, SYSTEM_NAMESPACE) is not None:
            draft.note(layer, SYSTEM_NAMESPACE, AT_ONCE)


def _may_contain(layer: Layer, namespace: str, keys: Collection[str]) -> bool:
    """Return whether a file has one of the keys: with a value, as removed, or in an index. The map does not matter."""
    if not keys:
        return False
    if layer.is_old or (layer.directory.expired[1] == namespace and layer.directory.expired[2] in keys):
        return True  # an old layer also has history
    sections = [section for section in layer.directory.sections if namespace_of(section.namespace) == namespace]
    try:
        return any(
            _has_entries(layer, part, keys) if INDEX in section.namespace else _has_pairs(layer, part, keys)
            for section in sections
            for part in section.parts
        )
    except Damaged:
        return True


def _has_pairs(layer: Layer, part: Part, keys: Collection[str]) -> bool:
    if len(keys) * _KEYS_PER_LOOK_UP > part.keys:
        return any(key in keys for _, some, _ in layer.all_keys(part) for key in some)
    near = sorted(keys)
    near = near[slice(*span(near, part.first, part.last + "\0"))]
    return any(layer.find(part, key, crc32(key.encode())) is not None for key in near)


def _has_entries(layer: Layer, part: Part, keys: Collection[str]) -> bool:
    return any(key_of(unescaped(entry)) in keys for _, entries, _ in layer.all_keys(part) for entry in entries)
