"""Discard the damaged blocks of a store, for ``kvql-server verify --repair --discard-damaged``. A layer that can't be
opened is read through a stand-in, in which the damage looks like damaged blocks too (``placeholder_layers``).

1. Log an empty commit, so that the repaired state has a revision of its own. Watchers and replicas then notice the
   change, and a continuous backup still has the complete state under the revision before it.
2. Rewrite the damaged layers with the pairs that survive (``salvage``).
3. Replay the log onto them, correct the collections, and save the result. The lost pairs are erased from the history
   (``salvage_history``). Where that isn't possible, their namespace's history ends here.
4. Build the missing indexes.

Steps 2 to 4 only add files. Until the caller writes the new MANIFEST, the store is as it was, and they are leftovers.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from itertools import chain
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvql_server.engines import formats
from kvql_server.engines.base import READS, SYSTEM_NAMESPACE, Transaction, members_storage
from kvql_server.engines.disk import clock_file, manifest, record
from kvql_server.engines.disk.files import Files, write_all
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.entries import Meta
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.commit_times import read_lead
from kvql_server.engines.hashtable.history_archive.keeper import Keeper
from kvql_server.engines.hashtable.lsm import purging
from kvql_server.engines.hashtable.lsm.file import Layer
from kvql_server.engines.hashtable.lsm.index_build import IndexBuild
from kvql_server.engines.hashtable.lsm.level_map_edits import Draft
from kvql_server.engines.hashtable.lsm.output import Output
from kvql_server.engines.hashtable.lsm.stack import Stack
from kvql_server.engines.hashtable.lsm.stored_index import section_name
from kvql_server.engines.hashtable.lsm.writer import UNLIMITED
from kvql_server.engines.hashtable.persistence import new_indexes
from kvql_server.engines.hashtable.persistence.changes import Changes
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.journal_records import Erased
from kvql_server.engines.store_lock import Lock
from kvql_server.model.commit_statement_format import TRANSACTION_LINE
from kvql_server.sql.history.retention import index_definitions
from kvql_server.system.clock import SystemClock
from kvql_server.system.logs import logger
from kvql_server.system.temporary import Quota, TemporaryFile
from kvql_server.tools import stored_catalog
from kvql_server.tools.store_repair import salvage_history
from kvql_server.tools.store_repair.repair_collections import CollectionRepair
from kvql_server.tools.store_repair.salvage import Salvage
from kvql_server.tools.verify import check_layers

_LOGGER_NAME: Final = "kvql_server.tools.discard"
"""The module's former name, which logging configurations may refer to."""

_COMMENT: Final = "discarded damaged blocks"


class Discard(NamedTuple):
    """The names of the layers to rewrite, and what survives of each storage with damaged blocks."""

    layers: list[str]
    salvages: Mapping[str, Salvage]
    with_history: set[str]
    """The storages that lose pairs, but keep the history of their other pairs."""
    stand_ins: Mapping[str, Layer]
    """The stand-ins for the layers whose header or directory is damaged, by their names."""

    def may_be_lost(self, storage: str, key: str) -> bool:
        return storage in self.salvages and self.salvages[storage].may_have_lost(key)

    @property
    def incomplete(self) -> set[str]:
        """The storages whose past states can no longer be computed. Heads and members count as one."""
        found = set()
        for storage, salvage in self.salvages.items():
            if salvage.lost and storage.endswith(READS):
                found.add(storage)
            elif salvage.lost and storage != SYSTEM_NAMESPACE and storage not in self.with_history:
                main = stored_catalog.main_storage(storage)
                found |= {main, members_storage(main)}
        return found


def log_empty_commit(files: Files, path: str) -> Folder:
    """Take the next revision. Without this commit, recovery would mistake our leftovers for newer data."""
    store = Store(budget=0)
    state = recovery.recover(files, path, store)
    clock = SystemClock()
    clock_file.start(clock, files, path, read_lead(store).trusted_time(state.time), may_write=True)
    time = max(clock.now(), state.time)
    folder = Folder(files, path, manifest.opened_again(state.manifest, state.revision), Lock())
    segment = folder.new_segment(reserves=False)
    if state.manifest.format < folder.manifest.format:
        logger(_LOGGER_NAME).warning(formats.UPGRADED, path, state.manifest.format, folder.manifest.format)
    payload = record.encode_transactions([Transaction((), ())])[0]
    epoch = folder.manifest.epoch
    data, _ = record.frame(record.COMMIT, epoch, state.crc, state.revision + 1, state.revision, time, payload)
    with closing(segment.file) as file:
        write_all(file, data, segment.end)
        file.sync()
    return folder


def write_files(folder: Folder, discard: Discard) -> Manifest:
    """Write and sync the files of the repaired store. Return its MANIFEST, without writing it."""
    layers = check_layers.rebuild(folder.files, folder.path, folder.manifest, discard.layers, discard.salvages)
    salvaged = Folder(folder.files, folder.path, replace(folder.manifest, layers=layers), Lock())
    store = Store(budget=0)
    state = recovery.load(folder.files, folder.path, salvaged.manifest, store)
    store.start(state.revision)
    incomplete = discard.incomplete
    for storage, namespace in stored_catalog.namespaces(store).items():
        if storage in incomplete and namespace.record.has_collections:
            now = store.lead.trusted_time(state.time)  # a commit time that is ahead must not expire a collection
            writes = list(CollectionRepair(store, storage, discard.may_be_lost, now).writes())
            store.apply(writes, Meta(state.time, "", ""), state.revision)
        store.indexes.declare(storage, index_definitions(namespace.record))
    saved = _save(salvaged, store, state.time, discard)
    return replace(saved, layers=_write_map(folder, saved, store))


def _save(folder: Folder, store: Store, now: int, discard: Discard) -> Manifest:
    """Save the log as layers and history, and remove the history that is no longer complete."""
    assert store.resident is not None
    stack = store.resident.stack
    keeper = Keeper(folder, store, lambda: UNLIMITED, 0)
    unsaved = keeper.unsaved(stack.revision, now)
    for storage in discard.incomplete & store.tables.keys():
        unsaved.floors[storage] = store.revision, now
        unsaved.records[storage] = []
    for storage in discard.with_history:
        salvage = discard.salvages[storage]
        unsaved = unsaved._replace(erasures=[*unsaved.erasures, salvage_history.lost_steps(store, storage, salvage)])
        # as a transaction without reads, so that an undo doesn't report it as affected by the mistake
        meta = Meta(now, "", _COMMENT, TRANSACTION_LINE)
        removal = Erased(store.revision, meta, "", None, None, rows=-1)
        unsaved.records.setdefault(storage, []).extend([removal] * salvage.lost)
    output = Output(folder.files, folder.path, folder.manifest, stack, store.revision, now)
    with closing(Changes(store, stack, now, 0)) as changes:
        layers = output.finish(changes.write(output), folder.manifest.layers)
    return replace(folder.manifest, layers=layers, segments=(), history=keeper.save(unsaved))


def _write_map(folder: Folder, saved: Manifest, store: Store) -> tuple[manifest.Layer, ...]:
    """Add the missing indexes, and schedule the erasure for any PURGE that was still in the log."""
    stack = Stack.open(folder.files, folder.path, saved)
    output = Output(folder.files, folder.path, saved, stack, stack.revision, stack.time)
    with closing(TemporaryFile(Quota(UNLIMITED))) as temporary:
        for storage in stack.namespaces:
            for index in store.indexes.of(storage).values():
                if index.definition.form and section_name(index) not in stack.sections:
                    _build_index(IndexBuild(storage, index.definition, folder, temporary), stack, output)
        draft = Draft(stack)
        for _ in draft.count_replaced():
            pass
        if store.archive is not None and store.archive.erasures:
            purging.mark(draft, store, store.archive.erasures)
        return draft.write(output)


def _build_index(build: IndexBuild, stack: Stack, output: Output) -> None:
    """Write the layers of an index, and add them to the stack and the output."""
    scan = build.begin_pass(stack)
    for _ in chain(scan.read(), scan.write(), new_indexes.copy_layers(build)):
        pass
    output.layers += [manifest.Layer(layer.name, layer.directory.revision) for layer in build.layers]
    stack.put(build.name, build.staged.sections[build.name])
