"""A backup gets only what it lacks, has one writer, and survives a far end that fails."""

import os
import shutil
import threading
import zlib

import pytest
from kvql_server.engines import base
from kvql_server.system import backup_reports
from kvql_server.tools.continuous_backup import marker_files, sending, storage_interface
from kvql_server.tools.continuous_backup.errors import Away, Broken, Refused
from kvql_server.tools.store_copy.destinations import NoBackup

from tests.server.tools.continuous_backup.rig import KEY, Backup, connect, filled, flip, rows, run


def test_only_what_the_backup_lacks_is_sent(con, data, backup, tmp_path, monkeypatch):
    monkeypatch.setattr(sending, "APPENDED_MAX", 3)
    backup.send(data)
    for n in range(6):
        con.execute("UPDATE t SET v = 'new' WHERE id = ?", [n + 1])
        with backup.writer(data) as writer:
            writer.once()
            assert 0 < writer.sender.sent_bytes < (300 if n != 3 else 1500)
    backup.restore(tmp_path / "back")
    assert rows(tmp_path / "back") == rows(data)


@pytest.mark.guarantee("backups")
def test_an_idle_store_sends_nothing(con, data, backup):
    with backup.writer(data) as writer:
        writer.send()
        backup.far.calls.clear()
        writer.send()
        assert backup.far.calls == []
    backup.send(data)
    assert [name for name in backup.far.calls if name in ("put", "create", "delete")] == ["put"]  # its sign of life


def test_a_killed_first_backup_goes_on_where_it_was(con, data, backup):
    def without_points(name, arguments, call):
        if name == "create" and arguments[0].startswith("points"):
            raise Away("no")
        return call()

    backup.far.around = without_points
    with pytest.raises(Away):
        backup.send(data)
    with Backup(backup.folder).writer(data) as writer:
        assert writer.once().number == 1 and writer.sender.sent_bytes == 0


@pytest.mark.parametrize("losses", [1, 3])
def test_a_point_whose_answer_is_lost_is_not_taken_for_another_writer(con, data, backup, tmp_path, losses):
    left = list(range(losses))

    def losing(name, arguments, call):
        answer = call()
        if name == "create" and left:
            raise Away(f"lost {left.pop()}")
        return answer

    with backup.writer(data) as writer:
        writer.send()
        backup.far.around = losing
        con.execute("DELETE FROM t WHERE id = 1")
        if losses == 3:
            with pytest.raises(Away):
                writer.send()
        else:
            writer.send()
        con.execute("DELETE FROM t WHERE id = 2")
        assert writer.send().number == 3
    backup.restore(tmp_path / "back")
    assert rows(tmp_path / "back") == rows(data)


@pytest.mark.guarantee("backups")
@pytest.mark.skipif(not os.path.isdir("/proc/self/fd"), reason="needs /proc")
def test_a_frozen_far_end_holds_no_file_and_is_reported(con, data, backup, tmp_path, monkeypatch):
    thawed = threading.Event()
    with backup.writer(data) as writer:
        writer.send()
        con.execute("UPDATE t SET v = 'new'")
        con.execute("VACUUM")
        opened, names = len(os.listdir("/proc/self/fd")), os.listdir(data)
        monkeypatch.setattr(storage_interface, "LIMIT_S", 0.01)
        backup.far.around = lambda name, arguments, call: thawed.wait() and call()
        for _ in range(12):
            with pytest.raises(Away, match="did not respond"):
                writer.send()
        assert len(os.listdir("/proc/self/fd")) <= opened and os.listdir(data) == names
        assert sum(one.name == "kvql-far-end" for one in threading.enumerate()) <= 8
        assert "1 revision and" in (status := run("status", data).output) and "FAILED: " in status
        monkeypatch.undo()
        thawed.set()
        writer.send()
    assert "0 s behind" in (status := run("status", data).output) and "FAILED" not in status
    backup.restore(tmp_path / "back")
    assert rows(tmp_path / "back") == rows(data)


def test_a_folder_that_is_gone_is_not_created_again(con, data, backup, tmp_path):
    with backup.writer(data) as writer:
        writer.send()
        backup.folder.rename(tmp_path / "away")
        con.execute("DELETE FROM t WHERE id = 1")
        for _ in range(3):
            with pytest.raises(Away):
                writer.send()
        assert not backup.folder.exists() and "is missing; mount its disk" in backup_reports.read_all(data)[0].error
        (tmp_path / "away").rename(backup.folder)
        assert writer.send().number == 2
        shutil.rmtree(backup.folder)
        backup.folder.mkdir()
        con.execute("DELETE FROM t WHERE id = 2")
        for _ in range(3):
            with pytest.raises(Away):
                writer.send()
        (backup.folder / "points").mkdir()
        assert writer.send().number == 1
    backup.restore(tmp_path / "back")
    assert rows(tmp_path / "back") == rows(data)


@pytest.mark.parametrize("place", ["disk/kvql", "disk"])
def test_a_later_run_does_not_create_a_missing_backup_again(con, data, tmp_path, place):
    url = f"file://{tmp_path / place}"
    assert run("backup", data, url).exit_code == 0
    (tmp_path / "disk").rename(tmp_path / "unmounted")
    (tmp_path / "disk").mkdir()
    done = run("backup", data, url)
    assert done.exit_code == 15 and f"create the folder {tmp_path / place}/points to start" in done.output
    assert os.listdir(tmp_path / "disk") == []
    (tmp_path / place / "points").mkdir(parents=True)
    assert run("backup", data, url).exit_code == 0


@pytest.mark.guarantee("backups")
@pytest.mark.parametrize("key", [None, KEY])
def test_each_damaged_object_is_noticed_and_a_missing_one_is_sent_again(con, data, tmp_path, key):
    backup = Backup(tmp_path / "far", key)
    con.execute("DELETE FROM t WHERE id = 1")
    backup.send(data)
    for path in backup.objects():
        content = path.read_bytes()
        for changed in (b"", content[:-1], *(other.read_bytes() for other in backup.objects()[:2] if other != path)):
            path.write_bytes(changed)
            with pytest.raises(Broken, match=f"{path.name} is damaged"):
                backup.restore(tmp_path / "back")
        path.write_bytes(content)
    assert sorted(os.listdir(tmp_path)) == ["data", "far"]
    max(backup.objects("pieces"), key=lambda path: path.stat().st_size).unlink()
    with pytest.raises(Broken, match="is missing"):
        backup.restore(tmp_path / "back")
    backup.send(data)
    backup.restore(tmp_path / "back")
    assert rows(tmp_path / "back") == rows(data)


def test_a_damaged_newest_point_stops_neither_the_backup_nor_an_earlier_restore(con, data, backup, tmp_path):
    first = backup.send(data)
    con.execute("DELETE FROM t WHERE id = 1")
    backup.send(data)
    flip(backup.objects("points")[-1])
    with pytest.raises(Broken, match=f"pass --as-of {first.revision}"):
        backup.restore(tmp_path / "back")
    backup.restore(tmp_path / "earlier", first.revision)
    assert backup.send(data).number == 3
    backup.restore(tmp_path / "back")
    assert (len(rows(tmp_path / "earlier")), len(rows(tmp_path / "back"))) == (200, 199)


@pytest.mark.guarantee("backup-protection")
def test_with_a_key_every_object_is_encrypted(con, data, tmp_path):
    backup = Backup(tmp_path / "far", KEY)
    con.execute("UPDATE t SET v = 'secret' WHERE id = 1")
    point = backup.send(data)
    for path in backup.objects():
        assert not [word for word in (b"secret", b"KVQLl", b"KVQr", point.store.encode()) if word in path.read_bytes()]
        with pytest.raises(zlib.error):  # compression alone would hide the words, too
            zlib.decompress(path.read_bytes()[24:])
    for key, message in ((None, "is encrypted; pass --key-file"), (KEY + b"2", "with another key")):
        with pytest.raises(Refused, match=message):
            Backup(backup.folder, key).restore(tmp_path / "back")
        with pytest.raises(Refused, match=message):
            Backup(backup.folder, key).send(data)
    Backup(tmp_path / "plain").send(data)
    with pytest.raises(Refused, match="is not encrypted"):
        Backup(tmp_path / "plain", KEY).restore(tmp_path / "back")
    backup.restore(tmp_path / "back")
    assert rows(tmp_path / "back") == rows(data)


def test_a_far_end_that_overwrites_is_refused(con, data, backup):
    backup.far.around = lambda name, arguments, call: name == "create" or call()
    with pytest.raises(Refused, match="ignores conditional writes"):
        backup.send(data)
    assert backup.objects() == []


@pytest.mark.guarantee("backups")
@pytest.mark.parametrize("damage", ["bit", "missing", "given up"])
def test_damaged_history_is_left_out_and_named(con, data, backup, tmp_path, damage):
    file = max(data.glob("history-*"), key=lambda one: one.stat().st_size)
    con.execute("DELETE FROM t WHERE id = 1")
    {"bit": flip, "missing": os.unlink, "given up": lambda path: os.truncate(path, 8)}[damage](file)
    with backup.writer(data) as writer:
        point = writer.send()
        assert writer.send() == point
    warnings = backup.restore(tmp_path / "back").warnings
    assert [file.name in one and "'t' up to revision 2" in one for one in warnings] == [True] * (damage != "given up")
    assert (file.name in run("status", data).output) == (damage != "given up")
    with connect(tmp_path / "back") as back:
        back.execute(f"RESTORE REVISION {con.last_revision}")
    assert len(rows(tmp_path / "back")) == 200


@pytest.mark.parametrize("pattern", ["layer-*", "log-*"])
def test_damaged_rows_make_no_point(con, data, backup, pattern, monkeypatch):
    monkeypatch.setattr("kvql_server.tools.store_copy.live_source.SETTLE_S", 0)
    for n in range(3):
        con.execute("DELETE FROM t WHERE id = ?", [n + 1])
    flip(max(data.glob(pattern), key=lambda one: one.stat().st_size), 100)
    with pytest.raises((NoBackup, base.Corrupted), match="is damaged at offset"):
        backup.send(data)
    assert backup.objects("points") == []


# ── one writer ────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.guarantee("backup-protection")
def test_a_second_writer_and_another_store_are_refused(con, data, backup, tmp_path):
    filled(tmp_path / "other", 1).close()
    with backup.writer(data) as writer:
        writer.send()
        before = backup.objects()
        with pytest.raises(base.Locked, match="another process is already backing up"):
            backup.send(data)
        (tmp_path / "link").symlink_to(backup.folder)
        backup.restore(tmp_path / "restored")
        shutil.copytree(data, tmp_path / "copied")
        for url, store in (("link", "data"), ("far", "restored"), ("far", "copied")):
            with pytest.raises(Refused, match=r"another process is already writing.*stop that process if"):
                Backup(tmp_path / url).send(tmp_path / store)
    for flags in ([], ["--take-over"]):
        done = run("backup", tmp_path / "other", backup.url, *flags)
        assert done.exit_code == 1 and "contains the backup of another store" in done.output
    assert backup.objects() == before


def test_of_two_writers_on_different_machines_only_one_goes_on(con, data, backup, tmp_path, monkeypatch):
    monkeypatch.setattr("kvql_server.tools.continuous_backup.marker_files.is_held", lambda path, identity: False)
    with backup.writer(data) as writer:
        writer.send()
        backup.restore(tmp_path / "back")
        assert run("backup", tmp_path / "back", backup.url, "--take-over").exit_code == 0
        con.execute("DELETE FROM t WHERE id = 1")
        with pytest.raises(Refused, match="another process has written"):
            writer.send()
    with pytest.raises(Refused, match="another store"):
        backup.send(data)
    assert len(backup.objects("points")) == 2


@pytest.mark.parametrize("kind", ["restored", "copied", "copied and ahead"])
def test_an_outdated_copy_needs_take_over(con, data, backup, tmp_path, kind):
    backup.send(data)
    copy = tmp_path / "copy"
    backup.restore(copy) if kind == "restored" else shutil.copytree(data, copy)
    con.execute("DELETE FROM t WHERE id = 1")
    newest = backup.send(data)
    with connect(copy) as other:
        for n in range(3 * (kind == "copied and ahead")):
            other.execute("DELETE FROM t WHERE id = ?", [n + 10])
    done = run("backup", copy, backup.url)
    assert done.exit_code == 1 and "--take-over" in done.output
    assert run("backup", copy, backup.url, "--take-over", "--give-up", newest.revision).exit_code == 0
    assert run("backup", data, backup.url).exit_code == 1
    backup.restore(tmp_path / "back")
    assert rows(tmp_path / "back") == rows(copy)


def test_a_snapshot_of_the_disk_stays_refused_when_it_is_ahead(con, data, backup, tmp_path):
    backup.send(data)
    con.close()
    shutil.copytree(data, tmp_path / "snapshot", ignore=shutil.ignore_patterns("backup-*.lock"))
    with connect(data) as later:
        later.execute("DELETE FROM t WHERE id = 1")
    newest = backup.send(data)
    for path in data.iterdir():
        if not path.match("backup-*.lock"):  # in a snapshot, the lock has its inode and its times
            path.unlink()
    shutil.copytree(tmp_path / "snapshot", data, dirs_exist_ok=True)
    with connect(data) as clone:
        for n in range(3):
            with pytest.raises(Refused, match="--take-over"):
                backup.send(data)
            clone.execute("DELETE FROM t WHERE id = ?", [n + 10])
        assert clone.last_revision > newest.revision
    assert run("backup", data, backup.url, "--take-over").exit_code == 1
    assert run("backup", data, backup.url, "--take-over", "--give-up", newest.revision).exit_code == 0
    assert backup.send(data).number == newest.number + 1


def test_a_renamed_folder_with_new_permissions_goes_on(con, data, backup, tmp_path):
    backup.send(data)
    con.close()
    moved = data.rename(tmp_path / "moved")
    for path in moved.iterdir():
        path.chmod(0o660)  # as Kubernetes does for a new container
    with connect(moved) as later:
        later.execute("DELETE FROM t WHERE id = 1")
    assert backup.send(moved).number == 2


def test_the_lock_of_an_earlier_release_is_recognised(con, data, backup):
    point = backup.send(data)
    status = os.stat(point.lock)
    assert marker_files.is_same_lock(point.lock_id, f"{status.st_ino}-{status.st_ctime_ns}")
    assert not marker_files.is_same_lock(point.lock_id, f"{status.st_ino}-{status.st_ctime_ns + 1}")


@pytest.mark.guarantee("backup-protection")
def test_a_restored_store_goes_on_without_harm_to_the_points(con, data, backup, tmp_path):
    base_revision = backup.send(data).revision
    for n in range(3):
        con.execute("DELETE FROM t WHERE id = ?", [n + 1])
    last = backup.send(data)
    before = {path: path.read_bytes() for path in backup.objects()}
    backup.restore(tmp_path / "second", base_revision + 1)
    with connect(tmp_path / "second") as second, backup.writer(tmp_path / "second") as writer:
        second.execute("DELETE FROM t WHERE id > 100")
        writer.sender.forces = True
        writer.once()
        assert writer.sender.sent_bytes < sum(map(len, before.values())) / 5
    assert all(path.read_bytes() == content for path, content in before.items())
    moments = {
        (None, None): 99,
        (base_revision, None): 200,
        (base_revision + 2, None): 99,
        (base_revision + 3, None): 197,
        (None, last.until + 1): 197,
    }
    for n, (moment, count) in enumerate(moments.items()):
        backup.restore(tmp_path / f"back{n}", *moment)
        assert len(rows(tmp_path / f"back{n}")) == count, moment
    assert run("backup", tmp_path / "back1", backup.url, "--take-over").exit_code == 0
