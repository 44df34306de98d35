"""Write a backup once, or again and again while the store is in use."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Final

from msgspec.structs import replace

from kvql_server.engines import base
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.system.backup_options import Options
from kvql_server.system.backup_reports import Report
from kvql_server.tools.continuous import retention
from kvql_server.tools.continuous.errors import Denied, Refused
from kvql_server.tools.continuous.marks import Marks
from kvql_server.tools.continuous.points import Point, Points
from kvql_server.tools.continuous.sending import Sender
from kvql_server.tools.status import read_manifest
from kvql_server.tools.targets import NoBackup

EVERY_S = 1.0
DAMAGED_S = 10.0
"""The pause after damage in the store. It may go away, if a merge or a PURGE removes the file."""
_UPKEEP_S: Final = 3600.0
"""While new points come, old ones are removed at least this often. It is seldom, because it lists all objects."""
_UPKEEPS_PER_PERIOD: Final = 24
_FAILURES: Final = (NoBackup, base.EngineError, OSError)
_LOG: Final = logging.getLogger("kvql.backup")


class Writer:
    """The one writer of a backup. It keeps the report in the store's folder up to date."""

    def __init__(self, folder: str, store: str, points: Points, own: Marks, keep_s: float | None) -> None:
        self.sender = Sender(OsReader(), folder, store, points, own, keep_s)
        self.upkeep_error = ""
        self._points = points
        self._own = own
        self._report = own.report or Report(points.url, time.time_ns() // 1000)

    def send(self) -> Point:
        """Bring the backup up to date, and return its newest point."""
        sender = self.sender
        with self._reported():
            sender.send()
        assert sender.newest is not None
        point = sender.newest.point
        self._write_report(
            backup=point.backup,
            point=point.number,
            revision=sender.revision,
            current_at=sender.current_at,
            error=self.upkeep_error,
            lacks="; ".join(point.lacks),
        )
        return point

    @contextmanager
    def _reported(self) -> Iterator[None]:
        try:
            yield
        except _FAILURES as e:
            if self._own.report is not None:  # a single attempt with a mistyped URL should not stay in the status
                self._write_report(error=str(e))
            raise

    def _write_report(self, **fields: object) -> None:
        self._report = replace(self._report, device=self.sender.device, **fields)
        self._own.write(self._report)

    def _prune(self) -> float | None:
        """Return when more can end. A failure is only reported, because the backup is not less valid."""
        now_s = time.time()
        try:
            due_s = retention.prune(self._points, self.sender.keep_s, now_s)
        except _FAILURES as e:
            self.upkeep_error = f"old points could not be removed: {e}"
            return now_s
        self.upkeep_error = ""
        return due_s

    def once(self) -> Point:
        with self._reported():
            self.sender.connect()
            self.sender.find_lost()
        point = self.send()
        self._prune()
        self._write_report(error=self.upkeep_error)
        return point

    # ── following ─────────────────────────────────────────────────────────────────────────────────────────────

    def follow(self, wait: Callable[[float], bool]) -> None:
        """Send every second. ``wait`` pauses for some seconds, and returns True to end after one more attempt."""
        ended = threading.Event()
        threading.Thread(target=self._keep_up, args=(ended,), name="kvql-retention", daemon=True).start()
        self._write_report()
        try:
            self._follow(wait)
            point = self.send()
            _LOG.info("stopped; %s has all commits up to revision %d", self._points.url, point.revision)
        finally:
            ended.set()

    def _follow(self, wait: Callable[[float], bool]) -> None:
        url = self._points.url
        failure: str | None = None
        lacks: tuple[str, ...] = ()
        while True:
            due_s = time.monotonic() + EVERY_S
            try:
                point = self.send()
            except _FAILURES as e:
                if self._is_final(e):
                    raise
                if failure != str(e):
                    _LOG.error("the backup to %s has failed, and will try again: %s", url, e)
                failure = str(e)
                if isinstance(e, base.Corrupted) or (isinstance(e, NoBackup) and e.damaged):
                    due_s += DAMAGED_S
            else:
                if failure != "":
                    _LOG.info("%s has all commits up to revision %d, and follows the store", url, point.revision)
                failure = ""
                for sentence in point.lacks:
                    if sentence not in lacks:
                        _LOG.warning("%s", sentence)
                lacks = point.lacks
            if wait(max(0, due_s - time.monotonic())):
                return

    def _is_final(self, error: Exception) -> bool:
        if isinstance(error, Denied):
            return not self.sender.current_at  # the settings are wrong; later, credentials may be being renewed
        return isinstance(error, Refused | base.NewerFormat)

    def _keep_up(self, ended: threading.Event) -> None:
        """Remove old points and look for lost pieces, beside the sender. An idle backup gets no request for this."""
        seen = 0
        failures = 0
        due_s: float | None = 0.0
        while not ended.wait(EVERY_S):
            newest = self.sender.newest
            if newest is None or not self.sender.current_at:
                continue
            keep_s = self.sender.keep_s
            if newest.point.number != seen:
                seen = newest.point.number
                latest_s = time.time() + min(keep_s, _UPKEEP_S)
                due_s = latest_s if due_s is None else min(due_s, latest_s)
            if due_s is None or time.time() < due_s:
                continue
            due_s = self._upkeep()
            failures = failures + 1 if self.upkeep_error else 0
            if due_s is not None:
                pause_s = min(keep_s / _UPKEEPS_PER_PERIOD, _UPKEEP_S, 2**failures if failures else _UPKEEP_S)
                due_s = max(due_s, time.time() + pause_s)

    def _upkeep(self) -> float | None:
        before = self.upkeep_error
        try:
            lost = self.sender.find_lost()
        except _FAILURES as e:
            self.upkeep_error = f"old points could not be removed: {e}"
            due_s: float | None = time.time()
        else:
            for name in lost:
                _LOG.warning("%s/%s is missing or cut short, and is sent again", self._points.url, name)
            due_s = self._prune()
        if self.upkeep_error not in ("", before):
            _LOG.error("%s", self.upkeep_error)
        return due_s


@contextmanager
def writer(folder: str, options: Options, points: Points | None = None) -> Iterator[Writer]:
    """Lock a folder for the backup to one URL. Raises ``NoStore`` or ``Locked``."""
    store = read_manifest(OsReader(), folder).store
    with closing(Marks(folder, options.address)) as own:
        yield Writer(folder, store, points or Points.at(options), own, options.keep_s)
