"""Write a checkpoint (a file with all pairs) while the store is used. Only stores in etcd get checkpoints.

The file is written under a temporary name, synced, read back and renamed. Then MANIFEST names it, and only then are the
old checkpoint and the old log files removed. So if a step fails, the store is complete without the new file.
"""

from __future__ import annotations

import contextlib
import os
from typing import Final

import msgspec

from kvql_server.engines import base
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.hashtable import checkpoint_file, checkpoint_history
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.hashtable.table import ALWAYS
from kvql_server.engines.threads import pace

PAGE_PAIRS: Final = 512
"""The number of pairs that a checkpoint reads at a time. Other threads cannot use the tables meanwhile."""


class Job:
    """One checkpoint. Make and close it in the engine's thread; in between, any thread may write it."""

    def __init__(self, folder: Folder, store: Store, now: int) -> None:
        self._folder = folder
        self._store = store
        self._kept = checkpoint_history.keep(list(store.journals.values()), now, store.revision)
        self._namespaces = sorted(store.tables)
        self._snapshot, store.keep_unused = store.newest(max(now, store.commit_time)), True
        self.state = store.revision, store.trimmed

    def write(self, first_segment: int) -> None:
        """Write the checkpoint, and remove the log files before the one with this number."""
        folder, files = self._folder, self._folder.files
        revision = self._snapshot.revision
        path = os.path.join(folder.path, checkpoint_file.checkpoint_name(revision))
        beside = path + ".tmp"
        try:
            written = self._write_file(beside)
            length = checkpoint_file.verify(files, beside)
            if length != written:
                raise base.Corrupted(f"{beside} has {length} bytes instead of {written}; the disk may be failing")
            # it may replace an older checkpoint of the same revision
            files.rename(beside, path)
            files.sync_folder(folder.path)
        except BaseException:
            with contextlib.suppress(OSError):
                files.remove(beside)
            raise
        before = folder.manifest
        kept = tuple(segment for segment in before.segments if segment.number >= first_segment)
        named = manifest.Checkpoint(os.path.basename(path), revision)
        # If writing MANIFEST fails, keep the new checkpoint: the MANIFEST on the disk may already contain its name.
        folder.write(msgspec.structs.replace(before, checkpoint=named, segments=kept, layers=(), history=None))
        for name in sorted(before.files - folder.manifest.files):
            with contextlib.suppress(FileNotFoundError):
                files.remove(os.path.join(folder.path, name))
        files.sync_folder(folder.path)

    def _write_file(self, path: str) -> int:
        snapshot, found, files = self._snapshot, self._folder.manifest, self._folder.files
        store_id = bytes.fromhex(found.store)
        header = checkpoint_file.Header(found.epoch, store_id, snapshot.revision, snapshot.time, files.compresses)
        with contextlib.closing(files.create(path)) as file:
            writer = checkpoint_file.Writer(file, header)
            for namespace in self._namespaces:
                self._write_namespace(writer, namespace)
            self._write_history(writer)
            return writer.finish()

    def _write_namespace(self, writer: checkpoint_file.Writer, namespace: str) -> None:
        table = self._snapshot.table(namespace)
        start: str | None = ""
        gathered: checkpoint_file.Pairs = []
        while table is not None and start is not None:
            with self._store.mutex:
                # include expired pairs in the checkpoint, because the log contains their removal as a later commit
                page, start = table.page(start, None, "key", PAGE_PAIRS, self._snapshot.revision, ALWAYS)
            gathered += page
            if len(gathered) >= checkpoint_file.BLOCK_PAIRS or start is None:
                writer.add(namespace, gathered)
                gathered = []
            pace()

    def _write_history(self, writer: checkpoint_file.Writer) -> None:
        for kept in self._kept:
            for payload, steps in checkpoint_history.step_blocks(kept):
                writer.add_payload(checkpoint_file.HISTORY, payload, steps)
                pace()
        writer.add_payload(checkpoint_file.JOURNALS, checkpoint_history.journals_payload(self._kept), len(self._kept))

    def close(self) -> None:
        self._snapshot.close()
        self._store.keep_unused = False
