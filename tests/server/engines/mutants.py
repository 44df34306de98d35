"""Plant faults in the store, one at a time, and check that the crash and damage tests find them (``make mutants``).

A mutant replaces a fragment of a function's source. The changed source is compiled, and its code replaces that of the
existing function, so that all callers use it. Afterwards the old code is restored. ``test_mutants`` checks that there
is a mutant for every call that makes something durable.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import inspect
import logging
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from types import CodeType, FunctionType
from typing import Any, Final, NamedTuple

import pytest

from tests.folders import as_program, as_server, with_checkpoints
from tests.openers import BOTH
from tests.server.engines.damage import harm
from tests.server.engines.disk.test_held_files import test_written_files_survive_a_power_loss
from tests.server.engines.disk.test_log_ends import test_data_that_a_failed_sync_left_in_the_cache_is_written_again
from tests.server.engines.disk.test_staged_files import test_a_copied_file_survives_a_power_loss
from tests.server.engines.hashtable.lsm import test_layers, test_proportion, test_served, test_stored_indexes
from tests.server.engines.hashtable.test_crash import (
    test_a_checkpoint_is_read_back,
    test_a_layer_is_read_back,
    test_a_power_loss_while_the_store_is_closed,
    test_a_torn_write_after_skipped_revisions,
    test_the_copy_of_a_damaged_end_is_durable,
    test_the_first_sector_of_a_write_may_be_lost,
)
from tests.server.engines.hashtable.test_damage import test_damage_in_a_write_of_many_commits
from tests.server.engines.hashtable.test_large_commits import (
    disagree,
    test_a_change_before_the_commit_breaks_its_guards,
    test_a_later_change_breaks_guards_while_a_large_commit_is_applied,
)
from tests.server.engines.hashtable.test_power_loss import STEPS, WORKLOADS
from tests.server.engines.hashtable.test_shared import (
    AFTERWARDS,
    test_a_writer_is_killed_at_each_change_of_the_disk,
    test_the_folder_is_synced_before_abandoned_layers_are_removed,
    test_the_last_program_syncs_the_folder_before_it_removes_files,
)
from tests.server.engines.hashtable.test_shared_late import test_the_interval_and_a_durable_reader_each_sync
from tests.server.engines.powerloss import explore
from tests.server.engines.workload import MODES
from tests.server.statements.purging import test_files as purging
from tests.server.system.test_clock import test_a_system_clock_that_is_years_ahead_for_a_moment_is_not_followed

PACKAGE: Final = "kvql_server.engines"


class Mutant(NamedTuple):
    what: str
    module: str
    """Relative to ``PACKAGE``."""
    function: str
    old: str
    new: str
    judge: str = "always"
    """The suite that runs first. The others follow if it finds nothing. Only "etcd" and "etcd damage" write
    checkpoints, and they never follow."""
    equivalent: str = ""
    """The reason why no test can find the fault, or "" if tests must find it."""


MUTANTS: Final = (
    # ── the log ───────────────────────────────────────────────────────────────────────────────────────────────────
    Mutant("the log is not synced", "disk.log", "Log._sync", "segment.file.sync()", "pass"),
    Mutant(
        "the old segment is not synced before the new one is written", "disk.log", "Log._write",
        "                self._sync()", "                pass",
        "checkpoint",
    ),
    Mutant(
        "synced is said before the sync", "disk.log", "Log.flush",
        "                self._write(batches)",
        "                self._on_synced(batches[-1].revision if batches else 0)\n"
        "                self._write(batches)\n                sync = False\n"
        "                self.synced_revision = batches[-1].revision if batches else self.synced_revision",
    ),
    Mutant(
        "watches get changes before the sync", "hashtable.wal", "WriteAheadLog._after_append",
        "not self._syncs_always", "True",
    ),
    Mutant(
        "a new segment's header is not synced", "disk.folder", "Folder.new_segment",
        "file.sync()", "pass",
    ),
    Mutant(
        "the folder is not synced after a new segment", "disk.folder", "Folder.new_segment",
        "self.files.sync_folder(self.path)", "pass",
    ),
    Mutant(
        "MANIFEST does not learn of a new segment", "disk.folder", "Folder.new_segment",
        "(*found.segments, listed)", "found.segments",
    ),
    Mutant(
        "the closing vouches for what goes with it", "hashtable.wal", "WriteAheadLog.close",
        "log.drain()", "log.stop(); log.synced_revision = revision",
        "tests",
    ),
    # ── erasing rows ──────────────────────────────────────────────────────────────────────────────────────────────
    Mutant(
        "the volumes keep purged rows", "hashtable.history_archive.editing", "Edit._erase_rows",
        "self._rewrite(name, listed, erasures)", "pass", "purging",
    ),
    Mutant(
        "the indexes in layers keep purged rows", "hashtable.lsm.purging", "_has_entries",
        "key_of(unescaped(entry)) in keys", "False", "purging",
    ),
    Mutant(
        "no layer is overdue after a PURGE", "hashtable.lsm.purging", "mark",
        "draft.note(layer, name, AT_ONCE)", "pass", "purging",
    ),
    Mutant(
        "a start does not finish the erasure of rows", "hashtable.persistence.erasing", "is_overdue",
        "if saver.is_erasing or saver.keeper.archive.erasures:", "if saver.is_erasing:", "purging",
    ),
    Mutant(
        "the volumes show purged rows until they are rewritten", "hashtable.history_archive.hiding", "without",
        "has_erased(volume, erasures)", "False", "purging",
    ),
    # ── large commits ─────────────────────────────────────────────────────────────────────────────────────────────
    Mutant(
        "a key that a large commit has not written yet is read as it was", "hashtable.snapshots", "Snapshot.get",
        "if table.unapplied:", "if False:", "tests",
    ),
    Mutant(
        "a namespace is scanned in the middle of a large commit", "hashtable.snapshots", "Snapshot.scan",
        "await self._settled(namespace)", "pass", "tests",
    ),
    Mutant(
        "guards of a large commit are not looked at again", "hashtable.large_commits", "LargeCommit._conflict",
        "store.revision == self._since", "True", "tests",
    ),
    Mutant(
        "what a large commit changes counts as the newest change", "hashtable.commit_applier", "Backlog._carry_out",
        "part.table.changed = max(changed, part.table.changed)", "pass", "tests",
    ),
    # ── MANIFEST ──────────────────────────────────────────────────────────────────────────────────────────────────
    Mutant("MANIFEST is not synced before its rename", "disk.manifest", "write_start", "file.sync()", "pass"),
    Mutant(
        "the folder is not synced after MANIFEST's rename", "disk.manifest", "write", "files.sync_folder(folder)",
        "pass"
    ),
    Mutant(
        "MANIFEST is written in place", "disk.manifest", "write",
        'write_whole(files, path + ".tmp", encode(msgspec.structs.replace(manifest, format=newest)))\n'
        '    files.rename(path + ".tmp", path)',
        "write_whole(files, path, encode(msgspec.structs.replace(manifest, format=newest)))",
    ),
    # ── the checkpoint ────────────────────────────────────────────────────────────────────────────────────────────
    Mutant("the checkpoint is not synced", "hashtable.checkpoint_file", "Writer.finish", "self._file.sync()", "pass",
           "etcd"),
    Mutant(
        "the folder is not synced after the checkpoint's rename", "hashtable.persistence.checkpoint_job", "Job.write",
        "files.rename(beside, path)\n            files.sync_folder(folder.path)",
        "files.rename(beside, path)",
        "etcd",
    ),
    Mutant(
        "the log is not flushed before a checkpoint", "hashtable.wal", "WriteAheadLog.rotate", "log.flush()",
        "pass",
        "checkpoint",
    ),
    Mutant(
        "old files go before MANIFEST is written", "hashtable.persistence.checkpoint_job", "Job.write",
        "        folder.write(",
        "        for each in before.segments:\n            if each not in kept:\n"
        "                files.remove(os.path.join(folder.path, each.file))\n        files.sync_folder(folder.path)\n"
        "        folder.write(",
        "etcd",
    ),
    Mutant(
        "MANIFEST is written before the checkpoint", "hashtable.persistence.checkpoint_job", "Job.write",
        "            written = self._write_file(beside)\n",
        "            folder.write(msgspec.structs.replace(folder.manifest, checkpoint="
        "manifest.Checkpoint(os.path.basename(path), revision), segments=tuple("
        "s for s in folder.manifest.segments if s.number >= first_segment)))\n"
        "            written = self._write_file(beside)\n",
        "etcd",
    ),
    Mutant(
        "the folder is not synced after old files went", "hashtable.persistence.checkpoint_job", "Job.write",
        "                files.remove(os.path.join(folder.path, name))\n        files.sync_folder(folder.path)",
        "                files.remove(os.path.join(folder.path, name))", "etcd",
        equivalent="what MANIFEST does not name is removed at the next opening, whether or not it came back",
    ),
    Mutant(
        "a checkpoint is not read back", "hashtable.persistence.checkpoint_job", "Job.write",
        "length = checkpoint_file.verify(files, beside)", "length = written",
        "etcd",
    ),
    # ── recovery ──────────────────────────────────────────────────────────────────────────────────────────────────
    Mutant(
        "recovery does not sync what it read", "hashtable.recovery", "_sync_all", "            file.sync()",
        "            pass"
    ),
    Mutant(
        "what a failed sync left in memory is not written again", "hashtable.recovery", "_sync_all",
        "_write_again(file, scan)", "pass", "tests",
    ),
    Mutant(
        "more of the log is taken for durable than is called so", "hashtable.recovery", "_Synced.take",
        "durable = read.durable", "durable = read.durable + 1", "tests",
    ),
    Mutant(
        "recovery does not sync the folder", "hashtable.recovery", "_sync_all", "files.sync_folder(folder)", "pass",
    ),
    Mutant("the damaged end is not cut off", "hashtable.recovery", "_cut_tails", "file.truncate(scan.end)", "pass"),
    Mutant(
        "the cut is not synced", "hashtable.recovery", "_cut_tails", "            file.sync()", "            pass",
        equivalent="_sync_all syncs the same file before anything else is written",
    ),
    Mutant(
        "the folder is not synced after the copy of a damaged end", "hashtable.recovery", "_cut_tails",
        "files.sync_folder(folder)", "pass",
        "tests",
    ),
    Mutant(
        "zeros behind the end stay", "hashtable.recovery", "_sync_all", "file.truncate(scan.end)", "pass",
        equivalent="zeros read as the end, and no record is written behind them: an opening begins a new segment",
    ),
    Mutant(
        "the payload's checksum is not looked at", "disk.record", "read_record",
        "crc32(payload, header_crc) != crc", "0",
    ),
    Mutant(
        "the header's checksum is not looked at", "disk.record", "read_record",
        "crc32(data[offset : start - 4]) != header_crc", "0",
    ),
    Mutant(
        "the chain of records is not looked at", "hashtable.recovery", "_replay",
        "read.epoch != segment.epoch or (read.previous != state.crc and not first)", "0",
        "damage",
    ),
    Mutant(
        "the first record's revision is not looked at", "hashtable.recovery", "_replay", "read.revision > expected",
        "0", "damage"
    ),
    Mutant(
        "every damaged end is taken for a crash's", "hashtable.recovery", "_replay",
        "        if at is not None:", "        if 0:",
        "damage",
    ),
    Mutant("a damaged end is never a crash's", "hashtable.recovery", "_is_lost", "gap.startswith(_LOST, at)", "False",
           "tests"),
    Mutant(
        "a few zeros count as a lost sector", "hashtable.recovery", "_is_lost", "gap.startswith(_LOST, at)",
        "bytes(32) in gap",
        "damage",
    ),
    Mutant(
        "values may look like lost sectors", "disk.record", "_escape_some",
        "together.find(RECORD_MAGIC) < 0 and together.find(_ZEROS) < 0", "True",
        "tests",
    ),
    Mutant(
        "a checkpoint that is newer than MANIFEST is removed", "hashtable.recovery", "why_unknown",
        "int(reached) > revision",
        "0", "damage",
    ),
    Mutant(
        "a lost first sector is not a crash's", "hashtable.recovery", "_is_lost",
        "begun <= len(gap) and not any(gap[:begun])", "0",
        "tests",
    ),
    Mutant(
        "an earlier segment may be damaged", "hashtable.recovery", "_judge_tails",
        "scan.damaged and whole is not None", "0", "damage",
    ),
    Mutant(
        "a block's checksum is not looked at", "hashtable.checkpoint_file", "read_blocks", "crc != expected", "0",
        "etcd damage",
    ),
    Mutant(
        "the checkpoint's header is not looked at", "hashtable.checkpoint_file", "read_header",
        "crc != crc32(data[:-4])", "0", "etcd damage",
    ),
    Mutant(
        "the checkpoint's footer is not looked at", "hashtable.checkpoint_file", "read_blocks",
        "len(foot) != _FOOTER.size or _FOOTER.unpack(foot)[1:] != (blocks, pairs, crc32(foot[:-4], crc))", "0",
        "etcd damage",
    ),
    Mutant(
        "MANIFEST's checksum is not looked at", "disk.manifest", "decode", 'tail != f"{crc32(body):08x}".encode()', "0",
        "damage",
    ),
    # ── revisions ─────────────────────────────────────────────────────────────────────────────────────────────────
    Mutant(
        "no revisions are reserved", "hashtable.wal", "WriteAheadLog._reserve",
        "self._reserve_revisions(revisions)", "pass", "checkpoint",
    ),
    Mutant(
        "a reservation is not synced", "hashtable.wal", "WriteAheadLog._reserve_revisions", "self.log.flush()",
        "pass",
        "checkpoint",
    ),
    Mutant(
        "a reservation is not repeated at a checkpoint", "hashtable.wal", "WriteAheadLog._reserve_again",
        "self.append(record.RESERVE, payload, self.clock.now())", "pass",
        "checkpoint",
    ),
    Mutant(
        "recovery forgets the reservation", "hashtable.recovery", "finish",
        "max(state.revision, state.reserved)", "state.revision",
        "checkpoint",
    ),
    Mutant(
        "an opening does not go on behind the reservation", "hashtable.recovery", "_replay",
        "max(state.revision, state.reserved)", "state.revision",
        "tests",
    ),
    Mutant(
        "a checkpoint leaves out history", "hashtable.persistence.checkpoint_job", "Job._write_history",
        "writer.add_payload(checkpoint_file.HISTORY, payload, steps)", "pass",
        "etcd",
    ),
    Mutant(
        "recovery takes a step for a put where there was a state before", "hashtable.checkpoint_history", "read_steps",
        "if flags & _HAD else None", "if flags & _HAD and not flags & _GONE else None",
        "etcd",
    ),
    Mutant(
        "a decimal comes back from the log as text", "disk.record", "_logged", "type(value) is Decimal", "0"
    ),
    # ── time ──────────────────────────────────────────────────────────────────────────────────────────────────────
    Mutant(
        "the store's time stands still while the system's clock is behind", ".system.clock", "SystemClock._compare",
        "now = self._then + passed", "now = self._then",
    ),
    Mutant(
        "one wrong moment of the system's clock puts the store years ahead", ".system.clock", "SystemClock._compare",
        "elif self._doubted is None:", "else:", "tests",
    ),
    Mutant(
        "the clock is not moved to the time of the log", "hashtable.recovery", "carry_out",
        "max(state.time, read.time)", "state.time",
    ),
    Mutant(
        "the clock is not moved to the time of the checkpoint", "hashtable.recovery", "_read_saved",
        "state.revision, state.time = header.revision, header.time", "state.revision = header.revision",
        "etcd",
    ),
    Mutant(
        "with each checkpoint history begins anew", "hashtable.checkpoint_history", "keep",
        "            out.append(Kept(journal.namespace, journal.floor, journal.floor_time, records, runs))",
        "            out.append(Kept(journal.namespace, revision, now, []))",
        "etcd",
    ),
    Mutant(
        "nobody looks for the first puts that no file tells of", "hashtable.checkpoint_history", "Past.load",
        "row.floor < revision", "0",
        "etcd",
    ),
    Mutant(
        "a checkpoint forgets what expired and what was deleted", "hashtable.checkpoint_history", "_flags_of",
        "(_EXPIRED if step.expired else 0)", "0",
        "etcd",
    ),
    Mutant(
        "a checkpoint leaves out users, namespaces and outcomes", "hashtable.persistence.checkpoint_job",
        "Job.__init__",
        "sorted(store.tables)", "sorted(name for name in store.tables if name != '$system')",
        "etcd",
    ),
    Mutant(
        "a pair of a checkpoint never expires", "hashtable.checkpoint_file", "_load_block",
        "store.wheel.add(columns.namespace, columns.keys[at], expires_at)", "pass",
        "etcd",
    ),
    Mutant(
        "a checkpoint leaves out what is due", "hashtable.persistence.checkpoints", "CheckpointSaver.save",
        "wal.expire_all(wal.clock.now())", "None", "etcd",
        equivalent="a pair that is due is in the checkpoint too, so its expiry can come after it",
    ),
    # ── several programs ──────────────────────────────────────────────────────────────────────────────────────────
    Mutant(
        "a reader shows what a killed writer has not synced", "hashtable.multiprocess.following", "load",
        "file.sync()", "pass", "shared",
    ),
    Mutant(
        "the next writer does not sync what a killed one has left", "hashtable.multiprocess.writers", "Sharing._repair",
        "segment.file.sync()", "pass", "shared",
    ),
    Mutant(
        "the next writer goes on in a segment that a power loss can drop", "hashtable.multiprocess.writers",
        "Sharing._repair",
        "folder.files.sync_folder(folder.path)", "pass", "shared",
    ),
    Mutant(
        "spare log files go before MANIFEST is durable", "hashtable.multiprocess.writers", "Sharing._leave",
        "folder.files.sync_folder(folder.path)", "pass", "shared",
    ),
    Mutant(
        "a reader beside a killed writer shows what is not synced", "hashtable.multiprocess.writers",
        "Sharing._read_unpublished",
        "segment.file.sync()", "pass", "shared",
    ),
    Mutant(
        "room is made before MANIFEST is durable", "hashtable.persistence.room", "remove_unneeded",
        "files.sync_folder(folder)", "pass", "shared",
    ),
    Mutant(
        "a reader shows a bulk commit that a power loss can drop", "hashtable.multiprocess.following", "load",
        "files.sync_folder(lock.folder)", "pass", "bulk",
    ),
    Mutant(
        "a reader beside a killed writer shows such a bulk commit", "hashtable.multiprocess.writers",
        "Sharing._read_unpublished",
        "folder.files.sync_folder(folder.path)", "pass", "bulk",
    ),
    Mutant(
        "other programs follow the log past a bulk commit", "hashtable.multiprocess.bulk", "ProgramHost.switch",
        "next_number=found.next_number + 1", "next_number=found.next_number", "bulk",
    ),
    # ── layers ────────────────────────────────────────────────────────────────────────────────────────────────────
    Mutant("a layer is not synced", "hashtable.lsm.writer", "Writer.sync", "self.file.sync()", "pass", "layers"),
    Mutant("a staged layer is not synced", "disk.staged_files", "StagedFiles.copy_to", "copy.sync()", "pass",
           "index builds"),
    Mutant("abandoned layers are removed before MANIFEST is durable", "hashtable.multiprocess.manifest_lock",
           "SharedAccess._remove_abandoned_layers", "saver.folder.files.sync_folder(saver.folder.path)", "pass",
           "index builds"),
    Mutant("a layer is not finished on the disk", "hashtable.lsm.writer", "Writer.finish", "self.sync()",
           "self.flush()", "layers"),
    Mutant("the name of a layer is not synced", "hashtable.lsm.output", "Output.finish",
           "self._files.sync_folder(self._folder)", "pass", "layers"),
    Mutant("the removal of merged layers is not synced", "hashtable.persistence.layers", "LayerSaver.remove_unlisted",
           "folder.files.sync_folder(folder.path)", "pass", "layers"),
    Mutant("merged layers go before MANIFEST is written", "hashtable.persistence.layers", "LayerSaver.publish",
           "folder.write(new)", "folder.manifest = new; self.remove_unlisted(keeps_log=False); folder.write(new)",
           "layers"),
    Mutant("a layer forgets TRUNCATE", "hashtable.persistence.changes", "_TableChanges.__init__",
           "or table.born > after",
           "", "layers"),
    Mutant("a save has commits that came while it was written", "hashtable.persistence.changes", "_TableChanges._pages",
           "table.changed > revision", "0", "served"),
    Mutant("a layer lacks the new keys of a load", "hashtable.persistence.changes", "_TableChanges.write",
           "for run in self._runs:", "for run in ():", "layers"),
    Mutant("a pair of a layer never expires", "hashtable.lsm.writer", "_OpenPart.add", "if may_expire:", "if 0:",
           "layers"),
    Mutant("the checksum of a piece is not checked", "hashtable.lsm.file", "Pieces.piece",
           "checksum(payload, self.header.salt, offset) != expected", "0", "layers"),
    Mutant("a layer keeps the old entries of an index", "hashtable.lsm.stored_index", "add_changes",
           "before ^ after", "after - before", "indexes"),
    Mutant("a stored entry counts though its pair has changed", "hashtable.lsm.stored_index",
           "StoredEntries._stored", "if key_of(entry) not in unsaved", "", "indexes"),
    Mutant("an index is used though a layer lacks its changes", "hashtable.lsm.stack", "Stack._add_batch",
           "if index in last.sections:", "if True:", "indexes"),
    # ── saving a layer ────────────────────────────────────────────────────────────────────────────────────────────
    Mutant("a layer is not read back", "hashtable.lsm.writer", "Writer.sync",
           "crc != self._crc or self.file.read_at(len(tail), tail_at) != tail", "0", "tests"),
    Mutant("a layer that has failed keeps its file", "hashtable.lsm.output", "Output.abandon",
           "self._files.remove(path)", "pass", "tests"),
    Mutant("a save leaves out history", "hashtable.history_archive.editing", "Edit._steps_of", "yield record", "pass"),
    Mutant("with each save history begins anew", "hashtable.history_archive.keeper", "Keeper.unsaved",
           "if journal.keep_us:", "if 0:"),
    Mutant("a layer leaves out users, namespaces and outcomes", "hashtable.persistence.changes", "Changes.__init__",
           "if table.is_needed", "if table.is_needed and table._table.name != '$system'"),
    Mutant("a layer leaves out removals", "hashtable.persistence.changes", "_TableChanges.write",
           "if section.is_whole else", "if True else", "layers"),
    Mutant("a save drops the log file that is in use", "hashtable.persistence.layers", "LayerSaver._save_changes",
           "segment.number >= current", "segment.number > current"),
    Mutant("a server saves commits that the log does not have on the disk", "hashtable.persistence.layers",
           "LayerSaver._rotate_and_take", "self.wal.rotate(self._take_changes)", "self._take_changes()", "interval"),
    # ── merging layers ────────────────────────────────────────────────────────────────────────────────────────────
    Mutant("a merge of volumes leaves out history", "hashtable.history_archive.editing", "Edit.save",
           "chain(steps, ", "chain(", "layers"),
    Mutant("a merge drops removals that lower levels need", "hashtable.lsm.merging", "Merge._needed",
           "held |= found", "pass", "aging"),
    Mutant("a merge copies values that a higher level has replaced", "hashtable.lsm.merging", "Merge._needed",
           "levels[: chosen.start]", "()", "aging"),
    Mutant("a merge skips keys when it goes on", "hashtable.lsm.merging", "Merge._copy",
           "following = keys[taken]", "pass", "aging"),
    Mutant("a cut leaves a row too few", "hashtable.lsm.level_map_edits", "Draft._rests",
           "(high, min(", "(high + 1, min(", "aging"),
    Mutant("a gap includes the next pair", "hashtable.lsm.level_map_edits", "_gap", "return key,", "return key + '0',",
           "aging"),
    Mutant("a replaced value gets no deadline", "hashtable.lsm.level_map_edits", "Draft._count_in",
           "self.note(one.layer, name, time)", "pass", "aging"),
    Mutant("a removed key gets no deadline", "hashtable.lsm.level_map_edits", "Draft._count", "if gone:", "if 0:",
           "aging"),
    Mutant("rows that were cut out get no deadline", "hashtable.lsm.level_map_edits", "Draft.cut",
           "self.note(one.layer, name, time)", "pass", "aging"),
    Mutant("a scan reads rows that were cut out", "hashtable.lsm.levels", "Level._block",
           "one.keys == one.part.keys", "True", "aging"),
    # ── reading layers ────────────────────────────────────────────────────────────────────────────────────────────
    Mutant("a look-up asks the oldest layer first", "hashtable.lsm.stack", "look_up",
           "in layers:", "in reversed(layers):", "layers"),
    Mutant("a scan prefers the oldest layer", "hashtable.lsm.stack", "merged",
           "for run in runs:", "for run in reversed(runs):", "layers"),
    Mutant("a look-up goes on below a removal", "hashtable.lsm.file", "_entry_in",
           "return GONE if", "return None if", "layers"),
    Mutant("layers before a TRUNCATE are read", "hashtable.lsm.stack", "Stack._add_section",
           "if section.is_whole and name in self.sections:", "if 0:", "layers"),
    Mutant("the header of a layer is not checked", "hashtable.lsm.file", "Pieces.__init__",
           "data != self.header.encode()", "0", "damage"),
    Mutant("the layer of another store is accepted", "hashtable.lsm.stack", "Stack.open",
           "why is not None", "0", "layers"),
    Mutant("the clock is not moved to the time of the layers", "hashtable.recovery", "_read_saved",
           "stack.time", "0"),
    Mutant("an opening forgets when the pairs of layers expire", "hashtable.resident", "Resident.attach",
           "store.wheel.follow(StoredExpiry(stack))", "pass"),
    Mutant("a file of history is not synced", "hashtable.history_archive.draft", "Draft._write_file", "file.sync()",
           "pass"),
    Mutant("the name of a file of history is not synced", "hashtable.history_archive.draft", "Draft.finish",
           "self._files.sync_folder(self._folder)", "pass"),
    # ── work that a program puts off ──────────────────────────────────────────────────────────────────────────────
    Mutant("a gradual merge is not synced", "disk.held_files", "_write", "file.sync()", "pass", "late"),
    Mutant("the names of a gradual merge are not synced", "disk.held_files", "HeldFiles.write_to",
           "files.sync_folder(folder)", "pass", "late"),
    Mutant("a durable program shows late commits unsynced", "hashtable.multiprocess.following", "_sync", "file.sync()",
           "pass", "late"),
    Mutant("late commits are never synced", "hashtable.multiprocess.late_syncs", "LateSyncs.sync", "file.sync()",
           "pass",
           "late"),
)  # fmt: skip


def function_of(mutant: Mutant) -> FunctionType:
    found: Any = importlib.import_module(f".{mutant.module}", PACKAGE)
    for name in mutant.function.split("."):
        found = inspect.unwrap(getattr(found, name))
    if inspect.ismethod(found):
        found = found.__func__
    assert isinstance(found, FunctionType)
    return found


def mutated(mutant: Mutant) -> CodeType:
    """Compile the function with the fault. Line numbers stay the same if the fault has as many lines."""
    function = function_of(mutant)
    module = sys.modules[function.__module__]
    text, own = inspect.getsource(module), inspect.getsource(function)
    assert own.count(mutant.old) == 1, f"{mutant.what}: {mutant.old!r} is not there once in {mutant.function}"
    assert text.count(own) == 1
    whole = compile(
        text.replace(own, own.replace(mutant.old, mutant.new)), inspect.getfile(module), "exec", dont_inherit=True
    )
    return next(code for code in _codes(whole) if code.co_qualname == function.__qualname__)


def _codes(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _codes(constant)


@contextlib.contextmanager
def planted(mutant: Mutant) -> Iterator[None]:
    function = function_of(mutant)
    old = function.__code__
    function.__code__ = mutated(mutant)
    try:
        yield
    finally:
        function.__code__ = old


def judges(seeds: int) -> dict[str, list[Callable[[], object]]]:
    """Return the suites by their names in ``Mutant.judge``."""
    found: dict[str, list[Callable[[], object]]] = {}
    for open_folder, first, mode in WORKLOADS:
        found[mode] = [partial(explore, open_folder, first + seed, mode, STEPS) for seed in range(seeds)]
    found["damage"] = [partial(harm, BOTH[seed % 2], seed, 600) for seed in range(seeds)]
    found["etcd"] = [
        partial(test_a_checkpoint_is_read_back, with_checkpoints),
        partial(explore, with_checkpoints, 3, None, STEPS),
    ]
    found["etcd damage"] = [partial(harm, with_checkpoints, 2, 600)]
    found["tests"] = [
        *[partial(disagree, BOTH[seed % 2], seed) for seed in range(seeds)],
        lambda: asyncio.run(test_a_change_before_the_commit_breaks_its_guards()),
        lambda: asyncio.run(test_a_later_change_breaks_guards_while_a_large_commit_is_applied()),
        partial(test_a_layer_is_read_back, as_server, "save"),
        partial(test_a_power_loss_while_the_store_is_closed, as_server, "checkpoint"),
        partial(test_a_torn_write_after_skipped_revisions, as_server, "always"),
        partial(test_the_copy_of_a_damaged_end_is_durable, as_program),
        partial(test_the_first_sector_of_a_write_may_be_lost, as_program),
        test_a_system_clock_that_is_years_ahead_for_a_moment_is_not_followed,
        partial(test_damage_in_a_write_of_many_commits, as_server, 5000),
        partial(test_data_that_a_failed_sync_left_in_the_cache_is_written_again, as_server, "always", 3),
    ]
    found["layers"] = [
        partial(test_layers.test_a_merge_of_new_layers_keeps_a_truncation, as_server),
        test_layers.test_a_manifest_that_lacks_a_layer_is_refused,
        partial(test_layers.test_a_layer_of_another_store_is_refused, as_server),
    ]
    found["layers"] += [
        partial(test_layers.with_tiny_layers, test)
        for test in (test_layers.lose_power_during_merges, test_layers.compare_with_memory, test_layers.damage_bytes)
    ]
    found["aging"] = [
        partial(test_layers.with_tiny_layers, partial(test_proportion.age_and_compare, BOTH[seed % 2], seed))
        for seed in range(4)
    ]
    moved = test_proportion.test_a_value_that_a_merge_has_moved_leaves_its_old_layer_too
    found["aging"].insert(0, partial(test_layers.with_tiny_layers, moved))
    found["served"] = [
        test_served.test_a_layer_lacks_the_commits_that_came_while_it_was_written,
        partial(explore, as_server, 1, "always", 21, busy=True),
    ]
    found["purging"] = [
        partial(test_layers.with_tiny_layers, partial(purging.crash_at_each_call, 20)),
        purging.test_no_read_shows_the_rows_while_the_files_cannot_be_written,
        partial(test_layers.with_tiny_layers, partial(purging.tell, 1)),
    ]
    found["indexes"] = [partial(test_layers.with_tiny_layers, test_stored_indexes.compare_with_memory)]
    found["shared"] = [
        partial(test_a_writer_is_killed_at_each_change_of_the_disk, on, False) for on in AFTERWARDS[::-1]
    ]
    found["shared"].insert(0, test_the_last_program_syncs_the_folder_before_it_removes_files)
    found["index builds"] = [
        test_a_copied_file_survives_a_power_loss,
        test_the_folder_is_synced_before_abandoned_layers_are_removed,
    ]
    found["late"] = [test_written_files_survive_a_power_loss, test_the_interval_and_a_durable_reader_each_sync]
    found["bulk"] = [partial(test_a_writer_is_killed_at_each_change_of_the_disk, on, True) for on in AFTERWARDS[2::-1]]
    return found


def caught(mutant: Mutant, seeds: int) -> str | None:
    """Return the first error that the suites raise with this fault, or None. Raise ``TimeoutError`` if the time limit
    of the test ends them first."""
    suites = judges(seeds)
    first = suites.pop(mutant.judge)
    suites = {name: suite for name, suite in suites.items() if not name.startswith("etcd")}
    with planted(mutant), pytest.MonkeyPatch.context() as patch:
        patch.setattr(logging.root.manager, "disable", logging.CRITICAL)
        for judge in [*first, *(judge for suite in suites.values() for judge in suite)]:
            try:
                judge()
            except (Exception, pytest.fail.Exception) as e:
                if isinstance(e, pytest.fail.Exception) and str(e).startswith("Timeout"):
                    raise TimeoutError(str(e)) from e
                return f"{type(e).__name__}: {e}".splitlines()[0]
    return None


def main() -> int:
    seeds = int(sys.argv[1]) if len(sys.argv) > 1 else 2
    print(f"{len(MUTANTS)} planted faults; {seeds} seeds of each of {len(MODES)} modes and of damage, to find each")
    logging.disable()
    for suite in judges(seeds).values():
        for judge in suite:
            judge()  # one that fails without a fault would seem to catch them all
    missed = 0
    for mutant in MUTANTS:
        began = time.monotonic()
        seen = caught(mutant, seeds)
        took = time.monotonic() - began
        verdict = "caught" if seen else "equivalent" if mutant.equivalent else "MISSED"
        if seen and mutant.equivalent:
            verdict = "caught, though said to be equivalent"
        missed += verdict not in ("caught", "equivalent")
        print(f"{verdict:10} {took:5.1f} s  {mutant.what}\n{'':20}{(seen or mutant.equivalent)[:150]}", flush=True)
    kept = sum(not mutant.equivalent for mutant in MUTANTS)
    print(f"{kept - missed} of {kept} caught, {len(MUTANTS) - kept} equivalent ones not counted")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
