"""Read all files of a store and look for damage, without changing them."""

from __future__ import annotations

import os
from contextlib import closing
from dataclasses import dataclass, field
from itertools import pairwise

from kvql.language.names import counted
from kvql_server.engines import base
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.files import Reader
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.hashtable.checkpoint_file import checkpoint_name
from kvql_server.engines.hashtable.recovery import OURS, why_unknown
from kvql_server.tools.verify.check_checkpoint import CheckpointCheck
from kvql_server.tools.verify.check_history import HistoryCheck
from kvql_server.tools.verify.check_layers import LayersCheck
from kvql_server.tools.verify.check_log import LogCheck
from kvql_server.tools.verify.findings import Effect, FileLine, Finding, refusal


class NoStore(Exception):
    """The error that a folder does not contain a store."""


@dataclass
class Examination:
    """The result of checking all files of a store. It lists every damaged place."""

    folder: str
    names: list[str]
    manifest: Manifest | None = None
    manifest_size: int = 0
    checkpoint: CheckpointCheck | None = None
    layers: LayersCheck | None = None
    history: HistoryCheck | None = None
    log: LogCheck | None = None
    findings: list[Finding] = field(default_factory=list)
    leftovers: list[str] = field(default_factory=list)
    """The names of files that the store does not need, because an interrupted change left them. The server removes them
    when it starts."""

    @property
    def effect(self) -> Effect | None:
        """Return the worst effect of the damage when the server starts next, or None if there is no damage."""
        found = {finding.effect for finding in self.findings}
        return next(
            (effect for effect in (Effect.REFUSED, Effect.READ, Effect.UNSEEN, Effect.CUT) if effect in found), None
        )

    @property
    def only_the_log(self) -> bool:
        """Return whether the log is the only damaged file, and the server would notice all damage when it starts."""
        segments = set() if self.log is None else {segment.listed.file for segment in self.log.segments}
        return all(f.file in segments and f.effect is not Effect.UNSEEN for f in self.findings)

    @property
    def revision(self) -> int:
        """Return the revision of the last commit before the first damage."""
        return 0 if self.log is None else self.log.sequence.revision

    def leave_out_unfinished(self) -> None:
        """Ignore the commit and the files that a server was writing while the store was read."""
        self.findings = [finding for finding in self.findings if finding.effect is not Effect.CUT]
        self.leftovers = []

    def lines(self) -> list[FileLine]:
        """Return the lines that ``kvql-server verify`` prints about the files, in the order in which the server reads
        them."""
        lines: list[FileLine] = []
        if self.manifest is not None:
            found = self.manifest
            segments = counted(len(found.segments), "segment")
            what = f"format {found.format}, store {found.store}, epoch {found.epoch}, {segments}"
            lines.append(FileLine(manifest.NAME, self.manifest_size, what))
        if self.checkpoint is not None:
            lines.append(self.checkpoint.line())
        if self.layers is not None:
            lines += self.layers.lines
        if self.history is not None:
            lines += self.history.lines
        if self.log is not None:
            lines += [segment.line() for segment in self.log.segments]
        return lines


def examine(files: Reader, folder: str, instead: Manifest | None = None) -> Examination:
    """Read and check all files of the store in ``folder``. MANIFEST lists these files. If ``instead`` is given, use it
    as the list, and do not read MANIFEST.

    Raise :class:`NoStore` if there is no store, or OSError if the folder cannot be read.
    """
    names = files.names(folder)
    done = Examination(folder, names)
    if manifest.NAME not in names and not any(OURS.fullmatch(name) and not name.endswith(".tmp") for name in names):
        raise NoStore(f"there is no store in {folder}")
    if instead is not None:
        done.manifest = instead
    else:
        _read_manifest(files, done)
    found = done.manifest
    if found is None:
        return done
    done.findings += _why_odd(found)
    if found.checkpoint is not None:
        done.checkpoint = _checkpoint(files, done, found, found.checkpoint)
    done.layers = LayersCheck(files, folder, found)
    done.findings += done.layers.findings
    done.history = HistoryCheck(files, folder, found)
    done.findings += done.history.findings
    done.log = LogCheck(files, folder, found)
    done.findings += done.log.findings
    _unlisted(files, done, found)
    return done


def _read_manifest(files: Reader, done: Examination) -> None:
    path = os.path.join(done.folder, manifest.NAME)
    try:
        with closing(files.open(path)) as file:
            done.manifest_size = file.size()
            done.manifest = manifest.decode(file.read_at(done.manifest_size, 0), path)
    except FileNotFoundError:
        reason = "the file is missing, although the folder contains other store files"
        done.findings.append(Finding(manifest.NAME, None, reason, Effect.REFUSED))
    except (base.Corrupted, OSError) as e:
        done.findings.append(refusal(path, e))


def _why_odd(found: Manifest) -> list[Finding]:
    """Check the content of MANIFEST, the list of the store's files. Return a finding for each part that is wrong
    although the file can be decoded."""
    reasons: list[str] = []
    for segment in found.segments:
        if segment.file != record.segment_name(segment.number):
            reasons.append(f"segment {segment.number} has the wrong file name ({segment.file!r})")
        if segment.number >= found.next_number or segment.epoch > found.epoch:
            reasons.append(f"segment {segment.number} of epoch {segment.epoch} is newer than MANIFEST")
    for one, other in pairwise(found.segments):
        if other.number <= one.number or other.epoch < one.epoch:
            reasons.append(f"segments are out of order: segment {other.number} comes after segment {one.number}")
    named = found.checkpoint
    if named is not None and named.file != checkpoint_name(named.revision):
        reasons.append(f"the checkpoint for revision {named.revision} has the wrong file name ({named.file!r})")
    return [Finding(manifest.NAME, None, reason, Effect.UNSEEN) for reason in reasons]


def _checkpoint(files: Reader, done: Examination, found: Manifest, named: manifest.Checkpoint) -> CheckpointCheck:
    check = CheckpointCheck(files, done.folder, named.file)
    if check.finding is not None:
        done.findings.append(check.finding)
    header = check.header
    if header is not None and (header.store.hex(), header.revision) != (found.store, named.revision):
        other = f"revision {header.revision} of store {header.store.hex()}"
        reason = f"the checkpoint does not match its entry in MANIFEST: found {other}"
        done.findings.append(Finding(named.file, 0, reason, Effect.REFUSED))
    return check


def _unlisted(files: Reader, done: Examination, found: Manifest) -> None:
    known = found.files
    revision = done.revision
    if done.log is not None and found.segments:
        revision = done.log.sequence.known(found.segments[-1].epoch)
    for name in done.names:
        if OURS.fullmatch(name) is None or name in known:
            continue
        try:
            reason = why_unknown(files, os.path.join(done.folder, name), found, revision)
        except base.NewerFormat as e:
            reason = str(e)
        except OSError as e:
            reason = f"the file cannot be read ({e.strerror})"
        if reason is None:
            done.leftovers.append(name)
        else:
            done.findings.append(Finding(name, None, reason, Effect.REFUSED))
