"""Old points end, but never the newest, nor one that is being restored."""

import os
import time

import pytest
from kvql_server.tools.continuous_backup import in_folder, retention
from kvql_server.tools.continuous_backup.errors import Away, Denied

from tests.server.tools.continuous_backup.rig import Backup, rows, run

LATER = time.time() + 10**8


def numbers(backup):
    return [int(path.name) for path in backup.objects("points")]


def has(backup, text):
    opened = backup.points.sealer.open
    return any(text in opened(f"pieces/{path.name}", path.read_bytes()) for path in backup.objects("pieces"))


@pytest.mark.guarantee("backup-protection")
def test_a_point_ends_a_period_after_it_was_replaced(con, data, backup, tmp_path, monkeypatch):
    monkeypatch.setattr(in_folder, "PAGE_NAMES", 2)
    for n in range(4):
        con.execute("DELETE FROM t WHERE id = ?", [n + 1])
        backup.send(data)
    for n, path in enumerate(backup.objects("points")):
        os.utime(path, (1000 * n, 1000 * n))
    assert (retention.prune(backup.points, 100, 1099), numbers(backup)) == (1100, [1, 2, 3, 4])
    assert (retention.prune(backup.points, 100, 2100), numbers(backup)) == (3100, [3, 4])
    backup.restore(tmp_path / "third", con.last_revision - 1)
    assert (retention.prune(backup.points, 100, LATER), numbers(backup)) == (None, [4])
    backup.restore(tmp_path / "fourth")
    assert (len(rows(tmp_path / "third")), len(rows(tmp_path / "fourth"))) == (197, 196)


def test_purged_values_leave_with_their_last_point(con, data, backup):
    backup.send(data)
    con.execute("DROP NAMESPACE t PURGE")
    assert run("backup", data, backup.url, "--keep", "30d").exit_code == 0
    assert has(backup, b"secret")
    con.execute("PUT a 1")
    assert backup.send(data).keep_s == 30 * 86_400
    assert run("backup", data, backup.url, "--keep", "0s").exit_code == 0
    assert not has(backup, b"secret") and run("verify", backup.url).exit_code == 0


def test_an_idle_backup_remembers_a_new_period(con, data, backup):
    backup.send(data)
    con.execute("DELETE FROM t")
    backup.send(data)
    assert run("backup", data, backup.url, "--keep", "30d").exit_code == 0
    for path in backup.objects("points"):
        os.utime(path, (time.time() - 10 * 86_400,) * 2)
    assert backup.send(data).keep_s == 30 * 86_400 and numbers(backup)[0] == 1


def test_erasing_at_once_ignores_the_clock_of_the_far_end_and_is_not_remembered(con, data, backup):
    assert run("backup", data, backup.url, "--keep", "30d").exit_code == 0
    con.execute("DROP NAMESPACE t PURGE")
    backup.send(data)
    os.utime(backup.objects("points")[-1], (time.time() + 60,) * 2)
    assert run("backup", data, backup.url, "--keep", "0s").exit_code == 0
    assert not has(backup, b"secret")
    con.execute("PUT a 1")
    assert run("backup", data, backup.url, "--keep", "0s").exit_code == 0
    con.execute("PUT b 1")
    assert backup.send(data).keep_s == 30 * 86_400 and numbers(backup) == [3, 4]


@pytest.mark.guarantee("backup-protection")
@pytest.mark.long
def test_retention_between_any_two_calls_of_a_restore_does_it_no_harm(con, data, backup, tmp_path):
    reader = Backup(backup.folder)
    with backup.writer(data) as writer:
        writer.send()
        reader.restore(tmp_path / "counted")
        for step in range(1, len(reader.far.calls)):

            def around(name, arguments, call, step=step):
                if len(reader.far.calls) == step:
                    con.execute("UPDATE t SET v = ?", [str(step)])
                    con.execute("VACUUM")
                    writer.send()
                    retention.prune(backup.points, 0, time.time() + 1)
                return call()

            before = rows(data)
            reader.far.calls.clear()
            reader.far.around = around
            reader.restore(tmp_path / f"back{step}")
            assert rows(tmp_path / f"back{step}") in (before, rows(data))
    retention.prune(backup.points, 0, time.time() + 1)
    assert len(numbers(backup)) == 1 and backup.objects("temporary") == []


@pytest.mark.parametrize("may_write", [True, False])
def test_a_point_that_is_being_restored_stays_or_the_restore_begins_again(con, data, backup, tmp_path, may_write):
    first = backup.send(data)
    reader = Backup(backup.folder)

    def around(name, arguments, call):
        if name == "put" and not may_write:
            raise Denied("read-only")
        if name == "get" and arguments[0].startswith("pieces") and con.last_revision == first.revision:
            con.execute("UPDATE t SET v = 'new'")
            con.execute("VACUUM")
            backup.send(data)
            retention.prune(backup.points, 0, time.time() + 1)
            assert numbers(backup) == ([1, 2] if may_write else [2])
        return call()

    reader.far.around = around
    assert reader.restore(tmp_path / "back").point.number == (1 if may_write else 2)


def test_a_lease_that_comes_while_its_point_is_removed_keeps_the_pieces(con, data, backup):
    first = backup.points.whole(backup.send(data))
    con.execute("DROP NAMESPACE t PURGE")
    backup.send(data)

    def around(name, arguments, call):
        if name == "delete":
            (backup.folder / "temporary" / "lease-1-ab").touch()
        return call()

    backup.far.around = around
    retention.prune(backup.points, 0, time.time() + 1)
    assert numbers(backup) == [2] and all(backup.points.contents(list(first.pieces)))
    retention.prune(Backup(backup.folder).points, 0, time.time() + retention.LEASE_S + 1)
    assert not has(backup, b"secret") and backup.objects("temporary") == []


def test_a_failed_removal_is_reported(con, data, backup):
    def around(name, arguments, call):
        if name == "delete":
            raise Away("no right to delete")
        return call()

    backup.send(data)
    os.utime(backup.objects("points")[0], (0, 0))
    con.execute("DELETE FROM t")
    backup.send(data)
    os.utime(backup.objects("points")[1], (0, 0))
    backup.far.around = around
    backup.send(data)
    assert "FAILED: old restore points could not be removed: no right to delete" in run("status", data).output
