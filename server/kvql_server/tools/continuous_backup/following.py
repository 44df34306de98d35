"""Write a backup once, or repeatedly while the store is in use."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Final

from msgspec.structs import replace

from kvql.language.names import counted
from kvql_server.engines import base, opening
from kvql_server.engines.disk import clock_file
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.system.backup_options import Options
from kvql_server.system.backup_reports import Report
from kvql_server.tools.continuous_backup import admission, diverged_timelines, heartbeat, marker_files, retention
from kvql_server.tools.continuous_backup.choosing import Chooser
from kvql_server.tools.continuous_backup.errors import Denied, Refused
from kvql_server.tools.continuous_backup.marker_files import Marks
from kvql_server.tools.continuous_backup.points import Point, Points
from kvql_server.tools.continuous_backup.sending import Sender
from kvql_server.tools.status import read_manifest
from kvql_server.tools.store_copy.destinations import NoBackup

EVERY_S = 1.0
"""The default interval, and the pause after a failure."""
DAMAGED_S = 10.0
"""The pause after damage in the store. It may go away, if a merge or a PURGE removes the file."""
CHECK_S = 30.0
"""The pause between two checks that the pieces of the newest point still exist."""
_CHECK_PAUSE_FACTOR: Final = 100
"""After a slow check, the pause is this many times as long as the check took, up to ``_UPKEEP_S``. This limits the
cost of checking a backup that has very many objects."""
_UPKEEP_S: Final = 3600.0
"""While new points come, old ones are removed at least this often. It is seldom, because it lists all objects."""
_UPKEEPS_PER_PERIOD: Final = 24
_FAILURES: Final = (NoBackup, base.EngineError, OSError)
_LOG: Final = logging.getLogger("kvql.backup")


class Writer:
    """The one writer of a backup. It keeps the report in the store's folder up to date."""

    def __init__(self, folder: str, store: str, points: Points, own: Marks, options: Options) -> None:
        self.sender = Sender(OsReader(), folder, store, points, own, options.keep_s)
        self.upkeep_error = ""
        self._options = options
        self._key_error = ""
        self._check_error = ""
        self._points = points
        self._own = own
        self._clock = clock_file.join(folder)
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
            error=self._key_error or self._check_error or self.upkeep_error,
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

    def _now_s(self) -> float:
        return retention.cautious_time_s(self._clock)

    def _prune(self) -> float | None:
        """Return when more can end. A failure is only reported, because the backup is not less valid."""
        now_s = self._now_s()
        sender = self.sender
        try:
            ends = [retention.prune(sender.points, sender.keep_s, now_s)]
            if (newest := sender.newest) is not None:
                ends.append(diverged_timelines.remove_closed(self._points, newest.point, sender.keep_s, now_s))
        except _FAILURES as e:
            self.upkeep_error = f"old restore points could not be removed: {e}"
            return now_s
        self.upkeep_error = ""
        return min(filter(None, ends), default=None)

    def once(self) -> Point:
        with self._reported():
            self.sender.connect()
            self.sender.find_lost()
        point = self.send()
        self._prune()
        self._write_report(error=self.upkeep_error)
        return point

    # ── following ─────────────────────────────────────────────────────────────────────────────────────────────

    def follow(self, wait: Callable[[float], bool], interval_s: float | None = None) -> None:
        """Send at intervals. ``wait`` pauses for some seconds, and returns True to end after one more attempt."""
        ended = threading.Event()
        self.sender.follows = True
        threading.Thread(target=self._show_life, args=(ended,), name="kvql-signs", daemon=True).start()
        threading.Thread(target=self._check_pieces, args=(ended,), name="kvql-pieces", daemon=True).start()
        threading.Thread(target=self._keep_up, args=(ended,), name="kvql-retention", daemon=True).start()
        self._write_report()
        try:
            self._follow(wait, interval_s or EVERY_S)
            point = self.send()
            _LOG.info("backup stopped; %s has all commits up to revision %d", self._points.url, point.revision)
        finally:
            ended.set()

    def _follow(self, wait: Callable[[float], bool], interval_s: float) -> None:
        url = self._points.url
        failure: str | None = None
        warned: tuple[str, ...] = ()
        while True:
            began_s = time.monotonic()
            due_s = began_s + EVERY_S
            try:
                point = self._send_as_requested()
            except _FAILURES as e:
                if self._is_final(e):
                    raise
                if failure != str(e):
                    _LOG.error("the backup to %s failed and will be retried: %s", url, e)
                failure = str(e)
                if isinstance(e, base.Corrupted) or (isinstance(e, NoBackup) and e.damaged):
                    due_s += DAMAGED_S
            else:
                if failure != "":
                    _LOG.info("continuous backup is running; %s has all commits up to revision %d", url, point.revision)
                failure = ""
                due_s = began_s + interval_s
                for sentence in point.lacks:
                    if sentence not in warned:
                        _LOG.warning("%s", sentence)
                warned = point.lacks
            if self._pause(wait, due_s):
                return

    def _send_as_requested(self) -> Point:
        requests = self._own.requests()
        if marker_files.TAKE_OVER in requests:
            self.sender.forces = True
            self.sender.is_outdated = True
        try:
            return self.send()
        finally:
            if marker_files.TAKE_OVER in requests and self.sender.forces:  # its command reports the failure
                self.sender.forces = False
                self.sender.is_outdated = True
            self._own.remove_requests(requests)

    def _pause(self, wait: Callable[[float], bool], due_s: float) -> bool:
        """Wait until the next attempt is due or needed. Return whether it is time to end."""
        while not wait(min(EVERY_S, max(0, due_s - time.monotonic()))):
            self._check_key_file()
            is_needed = self.sender.is_outdated or self.sender.needs_repair or self._own.requests()
            if is_needed or time.monotonic() >= due_s:
                return False
        return True

    def _check_key_file(self) -> None:
        """Report when the key file loses or regains the key. The backup carries on with the key that is in memory."""
        error = self._options.key_error()
        if error == self._key_error:
            return
        if error:
            _LOG.error("the backup to %s is at risk: %s", self._points.url, error)
        else:
            _LOG.info("the key file %s contains the backup's key again", self._options.key_file)
        if self._report.error in ("", self._key_error, self.upkeep_error):  # don't hide a failure to send
            self._write_report(error=error or self.upkeep_error)
        self._key_error = error

    def _show_life(self, ended: threading.Event) -> None:
        """Write signs beside the sender, which may need hours for one point."""
        has_failed = False
        while not ended.wait(EVERY_S if has_failed else heartbeat.EVERY_S):
            try:
                self.sender.show_life()
                has_failed = False
            except _FAILURES as e:
                if not has_failed:
                    _LOG.warning("could not write the backup heartbeat: %s", e)
                has_failed = True

    def _is_final(self, error: Exception) -> bool:
        if isinstance(error, Denied):
            return not self.sender.current_at  # the settings are wrong; later, credentials may be being renewed
        return isinstance(error, Refused | base.NewerFormat)

    def _check_pieces(self, ended: threading.Event) -> None:
        """Have the sender replace pieces that somebody has deleted, for example with a lifecycle rule. Every new point
        would depend on them, and even an idle store's backup would be useless without them."""
        pause_s = EVERY_S
        while not ended.wait(pause_s):
            if not self.sender.current_at:
                continue
            began_s = time.monotonic()
            try:
                lost = self.sender.find_lost()
            except _FAILURES as e:
                if not self._check_error:
                    _LOG.error("could not check the backup at %s: %s", self._points.url, e)
                self._check_error = f"could not check that the backup is complete: {e}"
                pause_s = CHECK_S
                continue
            self._check_error = ""
            if lost:
                _LOG.warning(
                    "%s missing or truncated, starting with %s/%s; the current data will be uploaded again, "
                    "but earlier restore points may be unusable",
                    counted(len(lost), "object"),
                    self._points.url,
                    lost[0],
                )
            pause_s = max(CHECK_S, min(_CHECK_PAUSE_FACTOR * (time.monotonic() - began_s), _UPKEEP_S))

    def _keep_up(self, ended: threading.Event) -> None:
        """Remove old points, beside the sender. An idle backup gets no request for this."""
        seen = 0
        failures = 0
        due_s: float | None = 0.0
        while not ended.wait(EVERY_S):
            now_s = self._now_s()  # read it every time, so that it notices when a jump begins and ends
            newest = self.sender.newest
            if newest is None or not self.sender.current_at:
                continue
            keep_s = self.sender.keep_s
            if newest.point.number != seen:
                seen = newest.point.number
                latest_s = now_s + min(keep_s, _UPKEEP_S)
                due_s = latest_s if due_s is None else min(due_s, latest_s)
            if due_s is None or now_s < due_s:
                continue
            due_s = self._upkeep()
            failures = failures + 1 if self.upkeep_error else 0
            if due_s is not None:
                pause_s = min(keep_s / _UPKEEPS_PER_PERIOD, _UPKEEP_S, 2**failures if failures else _UPKEEP_S)
                due_s = max(due_s, self._now_s() + pause_s)

    def _upkeep(self) -> float | None:
        before = self.upkeep_error
        due_s = self._prune()
        if self.upkeep_error not in ("", before):
            _LOG.error("%s", self.upkeep_error)
        return due_s


@contextmanager
def writer(folder: str, options: Options, points: Points | None = None) -> Iterator[Writer]:
    """Lock a folder for the backup to one URL. Raises ``NoStore`` or ``Locked``."""
    store = read_manifest(OsReader(), folder).store
    with closing(Marks(folder, options.address)) as own:
        yield Writer(folder, store, points or Points.at(options), own, options)


def refusal(folder: str, options: Options) -> str:
    """Return why the store in a folder, or a new store there, may not write to a backup. The result is empty if it may,
    or if this can't be determined now, for example because the backup is unreachable."""
    try:
        if not opening.has_files(folder):
            points = Points.at(options)
            raise admission.of_another_store(points.url, Chooser(points).newest)
        with writer(folder, options) as opened:
            opened.sender.check_admission()
    except Refused as e:
        return str(e)
    except _FAILURES as e:
        _LOG.debug("could not check the backup: %s", e)
    return ""
