"""Repair a store if there is only one safe way: cut off a damaged log, write a missing MANIFEST (the list of files)
again, mend a layer or rebuild its hash tables, drop damaged history, or remove the files of an interrupted change.
Damaged blocks of pairs are only discarded on request (see ``discard_damaged``).

:func:`plan` changes nothing, so that users can read the plan and confirm it. :func:`carry_out` makes the changes. Each
file that is changed or removed is first copied to a file whose name ends in ``.before-repair``. If a repair is
interrupted, it can be started again.
"""

from __future__ import annotations

import contextlib
import os
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

import msgspec

from kvql.language.names import counted
from kvql_server.engines import base
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.files import Files, Reader
from kvql_server.engines.disk.manifest import Manifest, Segment
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.lsm.file import Layer
from kvql_server.engines.hashtable.lsm.levels import slices_of
from kvql_server.engines.hashtable.lsm.stack import Stack
from kvql_server.request.idempotency import OUTCOME
from kvql_server.tools.store_copy.file_copy import copy_file
from kvql_server.tools.store_repair import discard_report, mend_layers, salvage_history
from kvql_server.tools.store_repair.discard_damaged import Discard, log_empty_commit, write_files
from kvql_server.tools.store_repair.placeholder_layers import NoStandIn, WithStandIns, make_stand_ins
from kvql_server.tools.store_repair.rebuild_manifest import rebuilt
from kvql_server.tools.store_repair.salvage import PartId, Salvage, part_id
from kvql_server.tools.verify import check_history, check_layers
from kvql_server.tools.verify.check_log import LogCheck, SegmentCheck
from kvql_server.tools.verify.check_store import Examination, examine
from kvql_server.tools.verify.findings import Effect, Finding, revisions

UNKNOWN_REVISIONS: Final = 1_000_000
"""The number of revisions that the store leaves unused for each lost log file. Nobody knows how many commits the file
had, and a revision must never be used twice."""


class Unrepairable(Exception):
    """The error that a store cannot be repaired. Its message tells the user why."""


@dataclass
class Plan:
    """The changes that are necessary to repair a store."""

    folder: str
    manifest: Manifest
    rewrite: bool = False
    """Whether the repair replaces MANIFEST, the list of the store's files."""
    headers: list[Segment] = field(default_factory=list)
    """The log files whose beginning (the header) is damaged and must be written again."""
    cuts: list[tuple[str, int]] = field(default_factory=list)
    """The names of the files to shorten, each with its new length in bytes."""
    aside: list[str] = field(default_factory=list)
    """The names of the files to remove from the store."""
    layers: list[str] = field(default_factory=list)
    """The names of the layers to write again from their blocks."""
    mended: dict[str, mend_layers.Mended] = field(default_factory=dict)
    """The layers whose header or directory is corrected in place, before all other changes."""
    discard: Discard | None = None
    """The damaged blocks to discard after all other changes."""
    reservation: bytes = b""
    """The content of an additional log file, which tells the server which revisions are lost and must not be used
    again. It is empty if no such file is needed."""
    said: list[str] = field(default_factory=list)
    """The description of the repair for the user, with one sentence for each change."""

    @property
    def copied(self) -> list[str]:
        """Return the names of the files that the repair changes, but does not remove."""
        names = [*(segment.file for segment in self.headers), *(name for name, _ in self.cuts), *self.mended]
        if self.discard is not None:
            names += self.discard.layers
        return sorted({*names, *([manifest.NAME] if self.rewrite else [])})

    @property
    def is_empty(self) -> bool:
        return not (self.rewrite or self.copied or self.aside)


def plan(files: Reader, done: Examination, *, discards: bool = False) -> Plan:
    """Return the changes that repair a store. ``done`` is the result of checking its files.

    Raise :class:`Unrepairable` if the store cannot be repaired. Damaged blocks of pairs cause this too, unless the
    repair ``discards`` them or the log still has their commits.
    """
    if any(finding.is_newer for finding in done.findings):
        raise Unrepairable(
            f"{done.folder} was written by a newer release, or its headers are damaged; use the newer release"
        )
    if done.manifest is None or done.layers is None:
        return _plan(files, done, discards=discards)
    mended = mend_layers.mend(files, done.folder, done.manifest, done.layers.unopened)
    if mended:
        files = WithStandIns(files, {name: one.layer for name, one in mended.items()})
        done = examine(files, done.folder)
    made = _plan(files, done, discards=discards)
    made.mended = mended
    made.said[:0] = [f"{name}: its header or directory will be corrected, without losing any data" for name in mended]
    return made


def _plan(files: Reader, done: Examination, *, discards: bool) -> Plan:
    """Plan the repair of all damage that ``mend_layers`` can't correct."""
    stand_ins = _stand_ins(files, done, discards=discards)
    if stand_ins:
        files = WithStandIns(files, stand_ins)
        done = examine(files, done.folder)
    mendable = [] if done.layers is None else done.layers.rebuildable
    layers = sorted({finding.file for finding in mendable})
    lost = [] if done.history is None else done.history.findings
    parts = {} if done.layers is None else done.layers.damaged_parts
    damaged = {name for name, _ in parts}
    handled = (*mendable, *lost, *parts.values())
    chosen = done = replace(done, findings=[one for one in done.findings if one not in handled])
    said = [
        f"{name}: will be rebuilt from its data blocks, without losing any data"
        for name in layers
        if name not in damaged and not stand_ins
    ]
    if damaged or done.effect not in (None, Effect.CUT):
        fits = done.manifest is not None and done.only_the_log
        accepts = partial(_replays_layers, files, done, damaged) if damaged and fits else None
        found = rebuilt(files, done.folder, None if done.manifest is None else done.manifest.store, accepts)
        if found is not None and (not fits or damaged or found.revision > done.revision):
            chosen = found
            if accepts is None:
                said.append(_describe_manifest(chosen))
            else:
                chosen = _with_older_history(files, done, found)
                said.append("the damaged layers will be removed, because the log still contains all their commits")
            if manifest.SPARE not in done.names:
                said.append('history will be kept for one hour, unless the "history" setting specifies another period')
            if any(name.endswith(".kvh") for name in chosen.leftovers):
                said.append("some history files cannot be recovered, so older history may be lost")
        elif not fits:
            raise Unrepairable(_why_unrepairable(done))
    assert chosen.manifest is not None and chosen.log is not None
    if chosen.log.unreadable is not None:
        raise Unrepairable(
            f"{os.path.join(done.folder, chosen.log.unreadable)} cannot be read; "
            "check the file's permissions, copy the folder to another disk, or restore it from a backup"
        )
    made = Plan(done.folder, chosen.manifest, rewrite=chosen is not done, said=said)
    if chosen.effect is not None:
        _cut(made, chosen)
    if (damaged or stand_ins) and chosen is done:
        salvages = _salvage(files, made, parts, discards=discards, recounts=bool(stand_ins))
        with_history = salvage_history.salvageable(files, done.folder, chosen.manifest, salvages)
        made.discard = Discard(sorted({*layers, *damaged}), salvages, with_history, stand_ins)
        made.said += discard_report.describe(files, done.folder, chosen.manifest, made.discard)
        made.rewrite = True
    elif layers and chosen is done:
        made.layers, made.rewrite = layers, True
        made.aside += layers
    if lost:
        _shorten_history(made, done, [finding.file for finding in lost])
    _tidy(made, done, chosen)
    return made


def _shorten_history(made: Plan, done: Examination, damaged: list[str]) -> None:
    """Add to the plan that each history begins after its volumes in the damaged files."""
    before = made.manifest
    made.manifest, made.rewrite = check_history.without_files(before, damaged), True
    made.aside += sorted((before.history_files - made.manifest.history_files).intersection(done.names))
    for old, new in zip(before.history or (), made.manifest.history or (), strict=True):
        if new.floor > old.floor:
            made.said.append(
                f"the history of {new.namespace!r} will begin at revision {new.floor}; no current pairs will be lost"
            )


def _why_unrepairable(done: Examination) -> str:
    worst = next((f for f in done.findings if f.effect is not Effect.CUT), None)
    what = (
        "the files do not form a complete store"
        if worst is None or done.manifest is None
        else f"damage in {worst.file}"
    )
    return f"{done.folder} cannot be repaired safely ({what}); restore it from a backup"


def _describe_manifest(chosen: Examination) -> str:
    assert chosen.manifest is not None
    point, layers = chosen.manifest.checkpoint, chosen.manifest.layers
    sources = counted(len(chosen.manifest.segments), "log segment")
    if layers:
        sources = f"{counted(len(layers), 'layer')} and {sources}"
    elif point is not None:
        sources = f"{point.file} and {sources}"
    return (
        f"MANIFEST will be rebuilt from {sources}, up to revision {chosen.revision}; "
        "KVQL cannot tell whether files with newer commits were also lost"
    )


# ── damaged blocks ────────────────────────────────────────────────────────────────────────────────────────────────


def _replays_layers(files: Reader, done: Examination, damaged: set[str], candidate: Manifest) -> bool:
    """Return whether a list of files has all commits without the damaged layers, thanks to spare log files.

    Unlisted layers don't qualify: those of an interrupted discard are valid, but lack pairs.
    """
    assert done.manifest is not None
    if not {layer.file for layer in candidate.saved} <= done.manifest.files - damaged:
        return False
    return LogCheck(files, done.folder, candidate).sequence.revision >= done.revision


def _stand_ins(files: Reader, done: Examination, *, discards: bool) -> dict[str, Layer]:
    """Return stand-ins for the layers that can't be opened, unless the store can do without those."""
    found = done.manifest
    if found is None or found.history is None or done.layers is None or not (names := done.layers.unopened):
        return {}
    if rebuilt(files, done.folder, found.store, partial(_replays_layers, files, done, names)) is not None:
        return {}
    unsafe = f"{done.folder} cannot be repaired safely (damage in {', '.join(sorted(names))})"
    try:
        stand_ins = make_stand_ins(files, done.folder, found, names)
    except NoStandIn as e:
        raise Unrepairable(f"{unsafe} because {e}; restore it from a backup") from None
    except (base.Corrupted, OSError):  # another layer is missing, or doesn't fit
        raise Unrepairable(f"{unsafe}; restore it from a backup") from None
    if not discards:
        raise Unrepairable(
            f"{unsafe}; restore it from a backup, or add --discard-damaged to keep the data that can be recovered"
        )
    return stand_ins


def _with_older_history(files: Reader, done: Examination, replayed: Examination) -> Examination:
    """Give a store that falls back to older layers its history up to those layers. The log provides the rest."""
    assert done.manifest is not None and replayed.manifest is not None
    if not replayed.manifest.layers or replayed.manifest.history is None:
        return replayed
    stack = Stack.open(files, done.folder, replayed.manifest)
    histories = {history.namespace: history for history in replayed.manifest.history}
    damaged = [] if done.history is None else [finding.file for finding in done.history.findings]
    for history in check_history.without_files(done.manifest, damaged).history or ():
        older = history.between(history.floor, stack.revision)
        # a volume can't be split, so a history is lost if a save has merged older and newer steps
        if history.floor < stack.revision and all(volume.last <= stack.revision for volume in older):
            histories[history.namespace] = msgspec.structs.replace(history, volumes=older).tidied()
        else:
            histories[history.namespace] = manifest.History(history.namespace, stack.revision, stack.time)
    kept = tuple(history for _, history in sorted(histories.items()))
    return examine(files, done.folder, msgspec.structs.replace(replayed.manifest, history=kept))


def _salvage(
    files: Reader, made: Plan, parts: dict[PartId, Finding], *, discards: bool, recounts: bool
) -> dict[str, Salvage]:
    """Return what survives of each storage with damaged parts, or raise :class:`Unrepairable`. If it ``recounts``,
    include all storages, because their totals may be lost."""
    names = ", ".join(sorted({name for name, _ in parts}))
    unsafe = Unrepairable(f"{made.folder} cannot be repaired safely (damage in {names}); restore it from a backup")
    if made.manifest.history is None:  # up to format 10, layers have no map and also hold the history
        raise unsafe
    stack = Stack.open(files, made.folder, made.manifest)
    storages = [name for name in stack.namespaces if any(part_id(one) in parts for one in slices_of(stack.parts(name)))]
    catalog = Salvage(stack, SYSTEM_NAMESPACE, parts)
    has_only_results = all(gap.start.startswith(OUTCOME) and gap.end.startswith(OUTCOME) for gap in catalog.gaps)
    if catalog.lost and not has_only_results:
        raise Unrepairable(
            f"{made.folder} cannot be repaired because a damaged block may contain users, privileges or definitions; "
            "restore it from a backup"
        )
    if not discards:
        raise Unrepairable(
            f"{made.folder} cannot be repaired safely (damage in {names}); "
            "restore it from a backup, or add --discard-damaged to discard the pairs in the damaged blocks"
        )
    salvages = {name: Salvage(stack, name, parts) for name in (stack.namespaces if recounts else storages)}
    if not all(part.ranges for salvage in salvages.values() for part in salvage.parts.values()):
        raise unsafe  # the checksums match but the contents are invalid, so the hash table proves nothing
    return salvages


def _discard(files: Files, made: Plan, discard: Discard) -> list[str]:
    """Discard the damaged blocks, and return the names of the additional copies."""
    folder = log_empty_commit(WithStandIns(files, discard.stand_ins), made.folder)
    try:
        repaired = write_files(folder, discard)
        copies = copy_all(files, made.folder, sorted(made.manifest.files - repaired.files - set(made.copied)))
    except Exception:
        _remove_unlisted(files, made.folder, folder.manifest)  # the disk may be full
        raise
    folder.write(repaired)
    _remove_unlisted(files, made.folder, repaired)
    return copies


def _remove_unlisted(files: Files, folder: str, found: Manifest) -> None:
    for name in recovery.unlisted(files, folder, found):
        files.remove(os.path.join(folder, name))
    files.sync_folder(folder)


# ── the log ───────────────────────────────────────────────────────────────────────────────────────────────────────


def _cut(made: Plan, chosen: Examination) -> None:
    """Add to the plan that the log is cut off at its first damage."""
    log = chosen.log
    assert log is not None
    last = log.kept if log.lost is not None else len(log.segments) - 1
    kept: list[Segment] = []
    unknown = 0  # the maximum number of commits that the lost parts of the log can have had
    for number, check in enumerate(log.segments):
        name = check.listed.file
        if number >= log.kept:  # the log files before the first damage are complete, so no commits are lost there
            unknown += _revisions_in(check)
        if number > last or not check.readable or (check.header_damaged and check.end == record.SEGMENT_HEADER_BYTES):
            if name in chosen.names:
                made.aside.append(name)
            made.said.append(_describe_dropped(check, missed=number > log.kept))
            made.rewrite = True
            continue
        kept.append(check.listed)
        if check.header_damaged:
            made.headers.append(check.listed)
            made.said.append(f"{name}: the header will be rebuilt from MANIFEST")
        if check.damaged:
            made.cuts.append((name, check.end))
            made.said.append(
                f"{name}: will be truncated at offset {check.end}, discarding {check.used - check.end:,} bytes"
            )
    made.manifest = msgspec.structs.replace(made.manifest, segments=tuple(kept))
    refused = any(finding.effect is Effect.REFUSED for finding in log.findings)
    if log.lost is not None:
        made.said.append(_describe_lost(log, refused=refused))
    if refused and (log.lost is not None or unknown):
        _reserve(made, chosen, max(log.sequence.next_revision + unknown, log.behind.next_revision) - 1)


def _revisions_in(check: SegmentCheck) -> int:
    """Return the maximum number of commits that the damaged part of this log file can have had."""
    if not check.readable or (check.header_damaged and not check.valid.records):
        return UNKNOWN_REVISIONS
    return -(-max(check.used - check.end, 0) // record.RECORD_EXTRA_BYTES)


def _describe_dropped(check: SegmentCheck, *, missed: bool) -> str:
    name, valid = check.listed.file, check.valid
    if not missed:
        return f"{name}: will be removed from MANIFEST, because it contains nothing that the store needs"
    if not valid.records:
        return f"{name}: will be removed from MANIFEST; an unknown amount of data has been lost"
    held = f"{counted(valid.records, 'intact record')}, {revisions(valid.first, valid.last)}"
    return f"{name}: will be discarded ({held})"


def _describe_lost(log: LogCheck, *, refused: bool) -> str:
    assert log.lost is not None
    why = "" if refused else "; these writes were never acknowledged"
    first = log.sequence.revision + 1
    until = log.lost.last
    if until is None or until < first:
        return f"{counted(log.lost.records, 'intact record')} without any commits will be discarded{why}"
    return (
        f"{revisions(first, until)} will be discarded, but {counted(log.lost.records, 'intact record')} "
        f"({revisions(log.lost.first, log.lost.last)}) will remain in the .before-repair files{why}"
    )


def _reserve(made: Plan, chosen: Examination, until: int) -> None:
    """Add to the plan that the server must not use the revisions up to ``until`` again. Clients may have seen them with
    commits that are now lost."""
    found, log = made.manifest, chosen.log
    assert log is not None
    epoch, number = found.epoch + 1, found.next_number
    while record.segment_name(number) in chosen.names:
        number += 1
    last = log.sequence.revision
    payload = record.encode_reserve(until)
    data, _ = record.frame(record.RESERVE, epoch, log.crc, last, last, log.sequence.time, payload)
    header = record.SegmentHeader(epoch, bytes.fromhex(found.store), number)
    made.reservation = record.encode_segment_header(header) + data
    listed = Segment(record.segment_name(number), number, epoch)
    made.manifest = msgspec.structs.replace(
        found, epoch=epoch, next_number=number + 1, segments=(*found.segments, listed)
    )
    made.rewrite = True
    made.said.append(f"the next commit will be revision {until + 1}, so that discarded revision numbers are not reused")


def _tidy(made: Plan, done: Examination, chosen: Examination) -> None:
    named = made.manifest.files
    unlisted = {*done.leftovers, *chosen.leftovers, *(f.file for f in done.findings if f.file in done.names)}
    known = {*named, *made.aside, manifest.NAME}
    for name in sorted(unlisted - known):
        made.aside.append(name)
        made.said.append(f"{name}: will be removed, because the store does not need it")


# ── carrying it out ───────────────────────────────────────────────────────────────────────────────────────────────


def carry_out(files: Files, made: Plan) -> list[str]:
    """Repair the store as planned. Return the names of the copies of the old files. When this function returns, all
    changes are on the disk."""
    folder = made.folder
    copies = copy_all(files, folder, [*made.copied, *made.aside])
    # write the new log file first: if the repair is interrupted after that, the next one still finds the damage
    if made.reservation:
        manifest.write_whole(files, os.path.join(folder, made.manifest.segments[-1].file), made.reservation)
        files.sync_folder(folder)
    for name, mended in made.mended.items():
        mend_layers.write(files, os.path.join(folder, name), mended)
    if made.layers:
        layers = check_layers.rebuild(files, folder, made.manifest, made.layers, {})
        unneeded = {one.file for one in made.manifest.layers if one not in layers}
        more = sorted(unneeded - set(made.aside))
        copies += copy_all(files, folder, more)
        made.aside += more
        made.manifest = msgspec.structs.replace(made.manifest, layers=layers)
    if made.rewrite:
        manifest.write(files, folder, made.manifest)
    store = bytes.fromhex(made.manifest.store)
    for segment in made.headers:
        path = os.path.join(folder, segment.file)
        header = record.SegmentHeader(segment.epoch, store, segment.number)
        manifest.write_start(files.open(path), record.encode_segment_header(header))
    for name, end in made.cuts:
        with contextlib.closing(files.open(os.path.join(folder, name))) as file:
            file.truncate(end)
            file.sync()
    for name in made.aside:
        # skip MANIFEST.tmp if it was renamed to MANIFEST above
        with contextlib.suppress(FileNotFoundError):
            files.remove(os.path.join(folder, name))
    files.sync_folder(folder)
    if made.discard is not None:
        copies += _discard(files, made, made.discard)
    return copies


def copy_all(files: Files, folder: str, names: list[str]) -> list[str]:
    """Copy files before they are changed, to new files whose names end in ``.before-repair``. Return the names of the
    copies, which are then safely on the disk."""
    taken = set(files.names(folder))
    copies: list[str] = []
    for name in dict.fromkeys(names):
        if name in taken:
            copy = _free(name, taken)
            taken.add(copy)
            _copy_whole(files, os.path.join(folder, name), os.path.join(folder, copy))
            copies.append(copy)
    files.sync_folder(folder)
    return copies


def _copy_whole(files: Files, path: str, copy: str) -> None:
    """Copy a file. If that fails, remove the partial copy, which the user would mistake for the original."""
    try:
        with contextlib.closing(files.open(path)) as file:
            copy_file(file, files, copy, file.size())
    except (OSError, KeyboardInterrupt):
        with contextlib.suppress(OSError):
            files.remove(copy)
        raise


def _free(name: str, taken: set[str]) -> str:
    copy, number = f"{name}.before-repair", 1
    while copy in taken:
        number += 1
        copy = f"{name}.before-repair-{number}"
    return copy
