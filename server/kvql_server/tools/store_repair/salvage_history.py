"""Keep the history of the pairs that survive when damaged blocks are discarded.

A step of the history stores only the old value, and takes the new one from the next step or from the current pair.
So the steps of a lost pair are incomplete. They are erased in the same way as by PURGE: SHOW HISTORY counts them as
erased, an undo doesn't bring the pair back, and a watcher that would miss its disappearance gets an error.

A namespace loses its whole history instead if it has collections, if the log is damaged too, or if a damaged key has
changed since the last checkpoint.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvql_server.engines import base
from kvql_server.engines.disk.files import Reader
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.erasures import Erasure, Erasures
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.lsm.stack import look_up
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.journal_records import Step
from kvql_server.tools import stored_catalog
from kvql_server.tools.store_repair.salvage import Salvage


def salvageable(files: Reader, folder: str, found: Manifest, salvages: Mapping[str, Salvage]) -> set[str]:
    """Return the storages that lose pairs, but can keep the rest of their history."""
    store = Store(budget=0)
    try:
        recovery.load(files, folder, found, store)
        namespaces = stored_catalog.namespaces(store)
    except base.Corrupted:
        return set()
    kept = set()
    for storage, salvage in salvages.items():
        # the past heads of collections would still count the lost members
        if not salvage.lost or storage not in namespaces or namespaces[storage].record.has_collections:
            continue
        # If the log overwrites a lost value, that commit would look like an insertion, and its undo would delete the
        # pair. After a TRUNCATE, the table is no longer in layers, so this can't be ruled out.
        in_layers = store.table(storage).in_layers
        if in_layers is not None and not in_layers.lost and not salvage.is_uncounted:
            kept.add(storage)
    return kept


def lost_steps(store: Store, storage: str, salvage: Salvage) -> Erasures:
    """Return the erasure of each lost pair, back to its last insertion. ``store`` must have the salvaged layers."""
    assert store.archive is not None and store.resident is not None
    history = store.archive.of(storage)
    inserted_at: dict[str, int] = {}
    for listed in history.volumes:
        for step in store.archive.volume(history, listed).between():
            if type(step) is not Step or not salvage.may_have_lost(step.key):
                continue
            if step.entry is None:
                inserted_at.pop(step.key, None)
            elif step.previous is None:
                inserted_at[step.key] = step.revision
            else:
                inserted_at.setdefault(step.key, 0)  # the pair is older than the history
    stack = store.resident.stack
    by_key = {
        key: Erasure(storage, key, states=[(revision, stack.revision)])
        for key, revision in inserted_at.items()
        if look_up(stack.parts(storage), key) is None
    }
    return Erasures(store.revision, storage, by_key)
