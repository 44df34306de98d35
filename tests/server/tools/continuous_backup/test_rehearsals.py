"""A restored store does not take the backup from a live one, and a store that returns loses nothing."""

import os
import shutil
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from kvql_server.tools.continuous_backup import following, heartbeat, marker_files
from kvql_server.tools.continuous_backup.errors import Away, Refused, Waiting

from tests.server.tools.continuous_backup.rig import connect, rows, run, succeeds
from tests.servers import wait_until

pytestmark = pytest.mark.long
HOUR_S = 3600


@pytest.fixture(autouse=True)
def _on_two_machines(_impatient, monkeypatch):
    monkeypatch.setattr(marker_files, "is_held", lambda path, identity: False)
    monkeypatch.setattr(heartbeat, "SILENCE_S", HOUR_S)
    monkeypatch.setattr(heartbeat, "EVERY_S", 0.05)
    monkeypatch.setattr(following, "EVERY_S", 0.02)
    monkeypatch.setattr(signal, "signal", lambda number, handler: None)


@pytest.fixture
def second(con, data, backup, tmp_path):
    """A restored store, of whose 200 rows 10 are left."""
    backup.send(data)
    backup.restore(tmp_path / "second")
    cut(tmp_path / "second", 10)
    return tmp_path / "second"


def cut(folder, count):
    with connect(folder) as con:
        con.execute("DELETE FROM t WHERE id > ?", [count])


def age(backup, seconds=HOUR_S + 1):
    for path in backup.folder.glob("*/*"):
        os.utime(path, (time.time() - seconds,) * 2)


def restored_count(backup, **options):
    folder = backup.folder.with_name("counted")
    shutil.rmtree(folder, ignore_errors=True)
    backup.restore(folder, **options)
    return len(rows(folder))


@contextmanager
def followed(backup, folder, interval_s=None):
    ended = threading.Event()
    with backup.writer(folder) as writer, ThreadPoolExecutor() as pool:
        outcome = pool.submit(writer.follow, ended.wait, interval_s)
        try:
            yield writer.sender
        finally:
            ended.set()
        outcome.result()


def test_an_idle_writer_keeps_its_backup(second, data, backup, tmp_path):
    age(backup)
    with followed(backup, data) as sender:
        wait_until(lambda: sender.current_at)
        for folder in (second, shutil.copytree(data, tmp_path / "copied")):
            done = run("backup", folder, backup.url)
            assert done.exit_code == 1 and "is still being backed up" in done.output, done.output
        cut(data, 150)
    assert restored_count(backup) == 150


def test_a_single_backup_waits_for_the_rest_of_the_silence(second, backup, monkeypatch):
    with backup.writer(second) as writer:
        with pytest.raises(Waiting):
            writer.send()
        assert restored_count(backup) == 200
        writer.once(lambda sentence: monkeypatch.setattr(heartbeat, "SILENCE_S", 0.1))
    assert restored_count(backup) == 10


def test_silence_during_an_outage_does_not_count(second, backup):
    def away(name, arguments, call):
        raise Away("for both stores")

    age(backup)
    working = backup.far.around
    with backup.writer(second) as writer:
        for backup.far.around, error in ((away, Away), (working, Waiting)):
            with pytest.raises(error):
                writer.send()


@pytest.mark.parametrize("first_wins", [True, False])
def test_a_store_that_returns_has_a_line_of_its_own(second, data, backup, tmp_path, first_wins):
    with backup.writer(data) as writer:
        shared = writer.send()
        age(backup)
        taken = backup.send(second)
        succeeds("verify", backup.url)
        writer.sender.show_life()
        writer.send()
    for command in (("verify", backup.url), ("restore", backup.url, tmp_path / "none")):
        done = run(*command)
        assert done.exit_code == 1 and f"--store {shared.store}" in done.output and taken.store in done.output
    cut(data, 150)
    cut(second, 5)
    assert "now contains both" in succeeds("backup", data, backup.url)
    backup.send(second)
    moment = time.time_ns() // 1000
    succeeds("restore", backup.url, tmp_path / "chosen", "--store", shared.store)
    assert len(rows(tmp_path / "chosen")) == 150
    assert restored_count(backup, store=shared.store, revision=shared.revision) == 200
    assert restored_count(backup, store=taken.store) == 5
    assert "has no restore point for store" in run("verify", backup.url, "--store", "other").output

    winner, loser = (data, second) if first_wins else (second, data)
    with backup.writer(loser) as writer:
        lost = writer.send()
        succeeds("backup", winner, backup.url, "--take-over")
        writer.sender.show_life()
        with pytest.raises(Refused):
            writer.send()
    assert run("backup", loser, backup.url).exit_code == 1
    assert restored_count(backup) == restored_count(backup, time=moment) == len(rows(winner))
    assert restored_count(backup, store=lost.store) == len(rows(loser))
    assert list(backup.folder.glob("line-*/*/*"))
    succeeds("backup", winner, backup.url, "--keep", "0s")
    assert not list(backup.folder.glob("line-*/*/*")) and restored_count(backup) == len(rows(winner))


def test_a_store_that_takes_its_backup_back_has_its_own_past(second, data, backup):
    before = time.time_ns() // 1000
    age(backup)
    taken = backup.send(second)
    cut(data, 150)
    moment = time.time_ns() // 1000
    cut(data, 100)
    succeeds("backup", data, backup.url, "--take-over")
    for store in (None, backup.send(data).store):
        assert restored_count(backup, store=store, time=moment) == 150
    assert restored_count(backup, time=before) == 200
    assert restored_count(backup, store=taken.store, time=moment) == 10


def test_a_follower_takes_over_and_erases_without_a_stop(second, data, backup):
    with followed(backup, second, HOUR_S):
        wait_until(lambda: "waiting until the previous backup process" in run("status", second).output)
        assert "sent by the running backup" in succeeds("backup", second, backup.url, "--take-over")
        assert run("backup", data, backup.url).exit_code == 1
        cut(second, 5)
        assert restored_count(backup) == 10  # the interval has not passed
        succeeds("backup", second, backup.url, "--keep", "0s")
        assert restored_count(backup) == 5 and len(backup.objects("points")) == 1


def test_verify_fails_if_the_writer_is_silent_or_keeps_failing(con, data, backup, monkeypatch):
    earlier = time.time_ns() - 5 * HOUR_S * 10**9
    with monkeypatch.context() as patch:
        patch.setattr(time, "time_ns", lambda: earlier)
        point = backup.send(data)
    assert "last heartbeat: 5 h ago" in succeeds("verify", backup.url)
    done = run("verify", backup.url, "--max-age", "1h")
    assert done.exit_code == 1 and "not sent a heartbeat for 5 h" in done.output
    assert backup.send(data) == point
    succeeds("verify", backup.url, "--max-age", "1h")
    heartbeat.write(backup.points, heartbeat.Sign(point.store, "", time.time_ns() // 1000, failing_since=point.time))
    done = run("verify", backup.url, "--max-age", "1h")
    assert done.exit_code == 1 and "failing for 5 h" in done.output
