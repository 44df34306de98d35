"""Only ``--take-over`` lets a restored or copied store write to the backup of its original."""

import json
import os
import shutil
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from kvql_server.tools.continuous_backup import diverged_timelines, following, heartbeat, marker_files
from kvql_server.tools.continuous_backup.points import Replaced

from tests.server.tools.continuous_backup.rig import Backup, connect, rows, run, succeeds
from tests.servers import wait_until

pytestmark = pytest.mark.long
HOUR_S = 3600


@pytest.fixture(autouse=True)
def _on_two_machines(_impatient, monkeypatch):
    monkeypatch.setattr(marker_files, "is_held", lambda path, identity: False)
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


@pytest.mark.guarantee("backup-protection")
def test_a_silent_store_keeps_its_backup(second, data, backup, tmp_path):
    age(backup)
    copied = shutil.copytree(data, tmp_path / "copied")
    cut(copied, 20)
    for folder in (second, copied):
        for flags in ([], ["--follow"]):
            done = run("backup", folder, backup.url, *flags)
            assert done.exit_code == 1 and "belongs to another" in done.output, done.output
        assert "--take-over" in following.refusal(str(folder), backup.options)
    assert following.refusal(str(data), backup.options) == ""
    assert restored_count(backup) == 200
    cut(data, 150)
    backup.send(data)
    assert restored_count(backup) == 150


def test_an_unchanged_copy_takes_over_for_good(con, data, backup, tmp_path):
    con.close()
    backup.send(data)
    copied = shutil.copytree(data, tmp_path / "copied")
    succeeds("backup", copied, backup.url, "--take-over")
    succeeds("backup", copied, backup.url)
    assert run("backup", data, backup.url).exit_code == 1


@pytest.mark.guarantee("backup-protection")
@pytest.mark.parametrize("own_commits", [0, 5])
@pytest.mark.parametrize("kind", ["restored", "restored to an earlier revision", "copied"])
def test_a_store_that_lacks_commits_must_give_them_up(con, data, backup, tmp_path, kind, own_commits):
    cut(data, 190)
    shared = backup.send(data).revision
    stale = tmp_path / "stale"
    if kind == "copied":
        shutil.copytree(data, stale)
    else:
        shared = backup.restore(stale, None if kind == "restored" else shared - 1).revision
    for n in range(own_commits):
        cut(stale, 100 - n)
    cut(data, 150)
    newest = backup.send(data).revision
    before = backup.objects()
    for flags in ([], ["--follow"], ["--give-up", newest - 1], ["--give-up", newest + 1]):
        done = run("backup", stale, backup.url, "--take-over", *flags)
        assert done.exit_code == 1, done.output
        for part in (f"at revision {shared})", f"revision {newest} of", "kvql-server restore", f"--give-up {newest}"):
            assert part in done.output
    assert backup.objects() == before
    succeeds("backup", stale, backup.url, "--take-over", "--give-up", newest)
    assert restored_count(backup) == len(rows(stale))


def test_a_point_in_time_recovery_needs_only_take_over(con, data, backup, tmp_path):
    earlier = backup.send(data).revision
    cut(data, 150)
    backup.send(data)
    succeeds("restore", backup.url, tmp_path / "earlier", "--as-of", earlier)
    succeeds("backup", tmp_path / "earlier", backup.url, "--take-over")
    assert restored_count(backup) == 200


def test_a_mistaken_takeover_is_reversed_as_the_manual_says(second, data, backup, tmp_path):
    cut(data, 150)
    succeeds("backup", second, backup.url, "--take-over", "--give-up", backup.send(data).revision)
    old_store = json.loads((second / "restored.json").read_text())["newest_store"]
    succeeds("restore", backup.url, tmp_path / "right", "--store", old_store)
    succeeds("backup", tmp_path / "right", backup.url, "--take-over", "--give-up", backup.send(second).revision)
    assert restored_count(backup) == 150


def test_an_unreachable_or_empty_destination_is_no_refusal(con, data, backup, tmp_path):
    (tmp_path / "file").touch()
    for destination in (backup, Backup(tmp_path / "file" / "far")):
        for folder in (data, tmp_path / "new"):
            assert following.refusal(str(folder), destination.options) == ""


def test_the_side_line_of_an_earlier_release_can_be_restored(second, data, backup, tmp_path, monkeypatch):
    shared = backup.send(data)
    entry = Replaced(shared.store, shared.number, shared.revision, shared.until)
    with monkeypatch.context() as patch:
        patch.setattr(diverged_timelines, "replaced_after", lambda last, now, forces: (entry,))
        succeeds("backup", second, backup.url, "--take-over")
    taken = backup.send(second)
    cut(data, 150)
    backup.points.side_line(entry).far.prepare(None)
    with following.writer(str(data), backup.options, backup.points.side_line(entry)) as writer:
        writer.send()
    for command in (("verify", backup.url), ("restore", backup.url, tmp_path / "none")):
        done = run(*command)
        assert done.exit_code == 1 and f"--store {shared.store}" in done.output and taken.store in done.output
    assert restored_count(backup, store=shared.store) == 150
    assert restored_count(backup, store=shared.store, revision=shared.revision) == 200
    assert restored_count(backup, store=taken.store) == 10
    assert "has no restore point for store" in run("verify", backup.url, "--store", "other").output

    succeeds("backup", second, backup.url, "--take-over")
    assert run("backup", data, backup.url).exit_code == 1
    assert restored_count(backup) == 10
    assert restored_count(backup, store=shared.store) == 150
    succeeds("backup", second, backup.url, "--keep", "0s")
    assert not list(backup.folder.glob("line-*/*/*")) and restored_count(backup) == 10


def test_a_store_can_take_its_backup_back(second, data, backup):
    before = time.time_ns() // 1000
    succeeds("backup", second, backup.url, "--take-over")
    taken = backup.send(second)
    cut(data, 100)
    assert run("backup", data, backup.url).exit_code == 1
    assert run("backup", data, backup.url, "--take-over").exit_code == 1
    succeeds("backup", data, backup.url, "--take-over", "--give-up", taken.revision)
    assert restored_count(backup) == 100
    assert restored_count(backup, time=before) == 200
    assert restored_count(backup, store=taken.store) == 10


def test_a_follower_takes_requests_without_a_stop(second, data, backup):
    succeeds("backup", second, backup.url, "--take-over")
    with followed(backup, second, HOUR_S) as sender:
        wait_until(lambda: sender.current_at)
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
