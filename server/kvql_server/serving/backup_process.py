"""Run ``kvql-server backup --follow`` beside a server, and report how far the backups of its store are.

The backup has a process of its own, so that no client waits for it. That process ends when its standard input is
closed, so it does not outlive a server that is killed. Its messages pass through the server's log.
"""

from __future__ import annotations

import logging
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Final

import msgspec

from kvql_server.engines import base
from kvql_server.system import backup_options, backup_reports, exits
from kvql_server.system.config import SettingsError
from kvql_server.system.exits import StartError
from kvql_server.system.figures import Gauge
from kvql_server.system.settings import Settings

PAUSE_MIN_S = 0.5
PAUSE_MAX_S: Final = 60.0
"""The pause before a restart doubles while the process keeps failing by itself."""
END_S: Final = 10.0
"""The time in which a follower must send the last commits after it was told to end."""
CHECK_S: Final = 30.0
"""How long the start waits for a destination that doesn't respond."""
_LOG: Final = logging.getLogger("kvql.backup")


class _Line(msgspec.Struct):
    level: str
    message: str


class BackupProcess:
    """The follower of a server. Without the setting ``backup_to``, it only reports on other backups."""

    def __init__(self, settings: Settings) -> None:
        """Raises SettingsError."""
        self._settings = settings
        self._url = _checked_url(settings)
        self._began_s = time.time()
        self._process: subprocess.Popen[bytes] | None = None
        self._is_down = False
        self._ended = threading.Event()
        self._lock = threading.Lock()
        self._watcher = threading.Thread(target=self._watch, name="kvql-backup", daemon=True)

    def check_destination(self) -> None:
        """Raise StartError if the destination belongs to another store. Call this before opening or creating the store.

        An unreachable destination is no error, because the follower keeps trying.
        """
        if not self._url:
            return
        command = self._command(follows=False)
        with suppress(subprocess.TimeoutExpired, OSError):
            done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=CHECK_S, check=False)
            if refusal := done.stdout.decode(errors="replace"):
                raise StartError(f"the server would have no backup: {refusal}", exits.USAGE)

    def start(self) -> None:
        if self._url:
            self._watcher.start()

    def stop(self) -> None:
        """Let the process send the last commits, and wait for this. Call it after the store was closed."""
        with self._lock:
            self._ended.set()
            process = self._process
        if process is None or process.stdin is None:
            return
        process.stdin.close()
        self._watcher.join(END_S + 2)
        if process.poll() is None:
            process.kill()
        if self._watcher.is_alive() or process.returncode:
            _LOG.warning("the backup at %s may be missing the latest commits; run kvql-server backup", self._url)

    def _command(self, *, follows: bool) -> list[str]:
        settings = self._settings
        command = [sys.executable, "-P", "-m", "kvql_server.main", "backup", "--for-server"]
        if settings.backup_key_file:
            command.append(f"--key-file={settings.backup_key_file}")
        if settings.backup_no_encryption:
            command.append("--no-encryption")
        if settings.backup_keep:
            command.append(f"--keep={settings.backup_keep}")
        if follows:
            command.append("--follow")
        if follows and settings.backup_interval:
            command.append(f"--interval={settings.backup_interval}")
        return [*command, "--", settings.data, settings.backup_to]

    def _watch(self) -> None:
        pause_s = PAUSE_MIN_S
        while True:
            began_s = time.monotonic()
            try:
                code = self._run()
                cause = f"was terminated by signal {-code}" if code < 0 else f"exited with code {code}"
            except OSError as e:
                code, cause = 1, f"could not be started: {e.strerror}"
            if self._ended.is_set():
                return
            self._is_down = True
            if code <= 0 or time.monotonic() - began_s > PAUSE_MAX_S:
                pause_s = PAUSE_MIN_S
            _LOG.error("the backup process %s; restarting it in %g s", cause, pause_s)
            self._ended.wait(pause_s)
            pause_s = min(2 * pause_s, PAUSE_MAX_S)

    def _run(self) -> int:
        with self._lock:
            if self._ended.is_set():
                return 0
            # in a session of its own, so that Ctrl-C does not end it before the server's last commit
            process = self._process = subprocess.Popen(
                self._command(follows=True),
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                start_new_session=True,
            )
        self._is_down = False
        _LOG.info("started backup process %d, writing to %s", process.pid, self._url)
        with process:
            for line in process.stderr or ():
                _relay(line)
        return process.returncode

    def gauges(self, engine: base.Engine) -> Iterator[Gauge]:
        """Yield the figures of the server's own backup, or else of the most recent one."""
        settings = self._settings
        reports = backup_reports.read_all(settings.data) if settings.engine == "hashtable" else []
        if self._url:
            unknown = backup_reports.Report(self._url, int(self._began_s * 1_000_000))
            reports = [report for report in (*reports, unknown) if report.url == self._url]
        for report in reports[:1]:
            with closing(engine.snapshot()) as snapshot:
                revision = snapshot.revision
            yield "backup_lag_seconds", report.lag_s(revision, time.time())
            yield "backup_revision", report.revision
            yield "backup_failed", int(bool(report.error) or self._is_down)


def _checked_url(settings: Settings) -> str:
    """Return the URL of the backup without its options, or an empty text."""
    if not settings.backup_to:
        if (
            settings.backup_key_file
            or settings.backup_no_encryption
            or settings.backup_keep
            or settings.backup_interval
        ):
            raise SettingsError("the backup settings require --backup-to URL")
        return ""
    if settings.engine != "hashtable":
        raise SettingsError("--backup-to is only supported for on-disk stores")
    options = backup_options.for_writing(
        settings.backup_to,
        settings.backup_key_file or None,
        settings.backup_no_encryption,
        settings.backup_keep or None,
        prefix="--backup-",
    )
    backup_options.seconds_of(settings.backup_interval or None, "--backup-interval")
    return options.address.name


def _relay(line: bytes) -> None:
    try:
        entry = msgspec.json.decode(line, type=_Line)
    except (msgspec.MsgspecError, ValueError):  # the message with which the process ends
        entry = _Line("ERROR", line.decode(errors="replace").strip().removeprefix("kvql-server: "))
    _LOG.log(logging.getLevelNamesMapping().get(entry.level, logging.ERROR), "%s", entry.message)
