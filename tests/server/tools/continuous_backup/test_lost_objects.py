"""A running backup replaces the objects that somebody has deleted, or reports a failure."""

import threading
from contextlib import contextmanager

import pytest
from kvql_server.system import backup_reports
from kvql_server.tools.continuous_backup import following, in_folder, retention
from kvql_server.tools.continuous_backup.errors import Away

from tests.server.tools.continuous_backup.rig import rows
from tests.servers import wait_until

pytestmark = pytest.mark.guarantee("backups")


@contextmanager
def running(backup, data, monkeypatch, interval_s=None):
    monkeypatch.setattr(following, "EVERY_S", 0.01)
    monkeypatch.setattr(following, "CHECK_S", 0.01)
    monkeypatch.setattr(following, "_CHECK_PAUSE_FACTOR", 0)
    stop = threading.Event()
    with backup.writer(data) as writer:
        thread = threading.Thread(target=writer.follow, args=(stop.wait, interval_s))
        thread.start()
        try:
            # wait for a few checks, so that the test doesn't rely on the one at the start
            wait_until(lambda: writer.sender.current_at)
            pages = backup.far.calls.count("page")
            wait_until(lambda: backup.far.calls.count("page") > pages + 10)
            yield writer.sender
        finally:
            stop.set()
            thread.join()


def error(data):
    [report] = backup_reports.read_all(str(data))
    return report.error


@pytest.mark.parametrize("which", ["all", "largest", "truncated"])
def test_an_idle_backup_repairs_itself_before_its_next_interval(con, data, backup, tmp_path, monkeypatch, which):
    with running(backup, data, monkeypatch, interval_s=3600) as sender:
        pieces = sorted(backup.objects("pieces"), key=lambda one: one.stat().st_size)
        if which == "truncated":
            pieces[-1].write_bytes(b"")
        else:
            for piece in pieces if which == "all" else pieces[-1:]:
                piece.unlink()
        wait_until(lambda: sender.newest.point.number > 1 and not backup.points.lost(sender.newest.pieces))
        backup.restore(tmp_path / "back")
    assert rows(tmp_path / "back") == rows(data)


@pytest.mark.parametrize("failing", ["put", "page"])
def test_a_failed_repair_or_check_is_reported(con, data, backup, tmp_path, monkeypatch, failing):
    def around(name, arguments, call):
        if name == failing:
            raise Away("a planted fault")
        return call()

    with running(backup, data, monkeypatch) as sender:
        working = backup.far.around
        backup.far.around = around
        max(backup.objects("pieces"), key=lambda one: one.stat().st_size).unlink()
        wait_until(lambda: "a planted fault" in error(data))
        backup.far.around = working
        wait_until(lambda: sender.newest.point.number > 1 and not error(data))
        backup.restore(tmp_path / "back")
    assert rows(tmp_path / "back") == rows(data)


def test_the_check_skips_the_objects_of_older_points(con, data, backup, monkeypatch):
    with backup.writer(data) as writer:
        for number in range(12):
            con.execute("UPDATE t SET v = ?", [str(number)])
            con.execute("VACUUM")
            writer.send()
    monkeypatch.setattr(in_folder, "PAGE_NAMES", 2)
    pieces = sorted(writer.sender.newest.pieces, key=lambda piece: piece.name)
    backup.far.calls.clear()
    assert backup.points.lost(pieces) == []
    assert len(backup.far.calls) <= len(pieces) < len(backup.objects("pieces")) / 2
    for piece in (pieces[0], pieces[-1]):
        (backup.folder / piece.name).unlink()
    assert backup.points.lost(pieces) == [pieces[0], pieces[-1]]


def test_objects_that_expire_during_a_check_are_not_reported(con, data, backup, monkeypatch):
    with backup.writer(data) as writer:
        writer.send()
        list_lost = writer.sender.points.lost

        def after_retention(pieces):
            con.execute("UPDATE t SET v = 'new'")
            con.execute("VACUUM")
            writer.send()
            retention.prune(writer.sender.points, 0, 0)
            expired = list_lost(pieces)
            assert expired
            return expired

        monkeypatch.setattr(writer.sender.points, "lost", after_retention)
        assert writer.sender.find_lost() == []
        assert not writer.sender.needs_repair
