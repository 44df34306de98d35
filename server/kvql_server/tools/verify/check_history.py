"""Check every volume of a store's history files.

A damaged volume only shortens the history, because the current pairs don't depend on it.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import closing

from msgspec.structs import replace

from kvql.language.names import counted
from kvql_server.engines import base
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.files import Reader
from kvql_server.engines.disk.manifest import History, Manifest
from kvql_server.engines.hashtable.history_archive import MAGIC
from kvql_server.engines.hashtable.history_archive.volume import GivenUp, Volume
from kvql_server.engines.hashtable.lsm.file import Damaged
from kvql_server.tools.verify.check_values import why_no_entries
from kvql_server.tools.verify.findings import Effect, FileLine, Finding, refusal


class HistoryCheck:
    """The result of checking the files of history that ``found`` names. Only one volume is in memory at a time."""

    def __init__(self, files: Reader, folder: str, found: Manifest) -> None:
        self.findings: list[Finding] = []
        self.lines: list[FileLine] = []
        self._files = files
        self._folder = folder
        by_file: dict[str, list[tuple[History, manifest.Volume]]] = {}
        for history in found.history or ():
            for listed in history.volumes:
                by_file.setdefault(listed.file, []).append((history, listed))
        for name, volumes in by_file.items():
            path = os.path.join(folder, name)
            try:
                self.lines.append(self._file(path, volumes))
            except GivenUp:
                self.lines.append(FileLine(name, len(MAGIC), "history that was discarded to free disk space"))
            except (base.Corrupted, OSError) as e:
                cause = refusal(path, e)
                lost = ", ".join(f"{one.namespace!r} up to revision {listed.last}" for one, listed in volumes)
                reason = f"{cause.reason}; the history of {lost} is incomplete"
                self.findings.append(Finding(name, cause.offset, reason, Effect.READ))

    def _file(self, path: str, volumes: list[tuple[History, manifest.Volume]]) -> FileLine:
        with closing(self._files.open(path)) as file:
            size = file.size()
            if file.read_at(len(MAGIC), 0) != MAGIC:
                raise Damaged(path, 0, "the file is not a history file")
        for history, listed in volumes:
            steps = Volume.open(self._files, self._folder, history, listed).between()
            if not steps or (len(steps), steps[0].revision, steps[-1].revision) != (
                listed.steps,
                listed.first,
                listed.last,
            ):
                raise Damaged(path, listed.offset, "the history records do not match those listed in MANIFEST")
            if (why := why_no_entries([step.previous for step in steps if step.previous is not None])) is not None:
                raise Damaged(path, listed.offset, why)
        count = sum(listed.steps for _, listed in volumes)
        return FileLine(os.path.basename(path), size, counted(count, "history record"))


def without_files(found: Manifest, names: Iterable[str]) -> Manifest:
    """Return a MANIFEST whose histories begin after their volumes in these files."""
    for name in names:
        found = replace(found, history=tuple(history.without(name).tidied() for history in found.history or ()))
    return found
