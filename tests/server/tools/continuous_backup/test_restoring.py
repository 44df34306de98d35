"""A restore writes a whole store with its history, at any revision or time, or writes nothing."""

import os
import shutil
import time

import pytest
from kvql_server.engines.base import Put, PutRun, Transaction
from kvql_server.engines.disk import record
from kvql_server.engines.hashtable.persistence.layers import LayerSaver
from kvql_server.tools.continuous_backup import rewinding
from kvql_server.tools.store_copy.destinations import NoBackup

from tests.server.tools.continuous_backup.rig import connect, rows, run
from tests.stores.make import HERE


def now():
    return time.time_ns() // 1000


@pytest.mark.guarantee("backups")
@pytest.mark.parametrize("saves", [False, True])
@pytest.mark.parametrize("follows", [False, True])
def test_each_revision_and_time_comes_back_with_its_history(con, data, backup, tmp_path, follows, saves):
    states = []
    with backup.writer(data) as writer:
        writer.send()
        for statement in ("DELETE FROM t WHERE id < 5", "UPDATE t SET v = 'new'", "DELETE FROM t WHERE id > 50"):
            before = rows(data)
            con.execute(statement)
            states.append((con.last_revision, now(), before, rows(data)))
            if saves:
                con.execute("VACUUM")
            if follows:
                writer.send()
        writer.send()
    for revision, moment, before, after in states:
        for name, as_of in (("revision", revision), ("time", moment)):
            folder = tmp_path / f"{name}{revision}"
            assert backup.restore(folder, **{name: as_of}).revision == revision
            assert rows(folder) == after
            with connect(folder) as back:
                back.execute(f"RESTORE REVISION {revision}")
            assert rows(folder) == before
            assert run("verify", folder).exit_code == 0


def test_a_time_before_a_purge_has_the_purged_rows(con, data, backup, tmp_path):
    with backup.writer(data) as writer:
        writer.send()
        moment = now()
        writer.send()
        con.execute("DROP NAMESPACE t PURGE")
        writer.send()
    assert backup.restore(tmp_path / "back", time=moment).warnings == []
    assert len(rows(tmp_path / "back")) == 200


def test_erased_rows_are_only_in_earlier_points(con, data, backup, tmp_path):
    with backup.writer(data) as writer:
        first = writer.once().revision
        con.execute("UPDATE t SET v = v || '.' WHERE id > 198")
        update = con.last_revision
        con.execute("DELETE FROM t WHERE id = 1")
        con.execute("PURGE FROM t WHERE id = 200")
        writer.send()
    for revision, count in ((first, 200), (update, 199), (None, 198)):
        folder = tmp_path / str(revision)
        backup.restore(folder, revision)
        assert len(rows(folder)) == count
        assert run("verify", folder).exit_code == 0
        assert any(b"secret200" in path.read_bytes() for path in folder.iterdir()) == (revision == first)


def test_a_backup_in_the_middle_of_an_erasure_finishes_it(con, data, backup, tmp_path, monkeypatch):
    def has_bytes(folder):
        return any(b"secret200" in path.read_bytes() for path in folder.iterdir())

    def after_backups(step):
        def around(*arguments, **options):
            folders.append(tmp_path / f"restored{len(folders)}")
            backup.send(data)
            backup.restore(folders[-1])
            folders.append(tmp_path / f"copied{len(folders)}")
            assert run("backup", data, folders[-1]).exit_code == 0
            return step(*arguments, **options)

        return around

    con.execute("UPDATE t SET v = v || '.' WHERE id > 198")
    con.execute("VACUUM")
    folders = []
    with monkeypatch.context() as patch:
        patch.setattr(LayerSaver, "publish", after_backups(LayerSaver.publish))
        con.execute("PURGE FROM t WHERE id = 200")
    assert len(folders) >= 4 and all(map(has_bytes, folders[:2]))
    for folder in folders:
        assert rows(folder, "SELECT v FROM HISTORY OF t WHERE id > 198 ORDER BY v") == [("secret199",), ("secret199.",)]
        with connect(folder) as back:
            back.execute("PUT a 1")
        assert not has_bytes(folder) and run("verify", folder).exit_code == 0


def test_a_computed_state_ignores_the_log_and_says_what_it_may_lack(con, data, backup, tmp_path):
    revision = con.last_revision
    con.execute("DELETE FROM t WHERE id = 1")
    con.execute("VACUUM")
    con.execute("DROP NAMESPACE t")
    backup.send(data)
    (warning,) = backup.restore(tmp_path / "back", revision).warnings
    assert f"rebuilt from the history at revision {revision + 1}:" in warning and len(rows(tmp_path / "back")) == 200


def test_a_state_that_the_backup_lacks_is_refused(con, data, backup, tmp_path):
    con.execute("ALTER NAMESPACE t SET (history = '0s')")
    first = backup.send(data).revision
    for n in range(2):
        con.execute("DELETE FROM t WHERE id = ?", [n + 1])
    con.execute("VACUUM")
    last = backup.send(data).revision
    for moment, message in (
        ((last + 1, None), "in the future"),
        ((None, now() + 10**9), "in the future"),
        ((None, 1), rf"cannot restore to 1970-.*: the earliest restore point is 20.*\(revision {first}\)"),
        ((first + 1, None), rf"does not go back.*nearest restore point is .*revision {first}\) or .*revision {last}\)"),
    ):
        with pytest.raises(NoBackup, match=message):
            backup.restore(tmp_path / "back", *moment)
    assert sorted(os.listdir(tmp_path)) == ["data", "far"]
    assert "left empty" in backup.restore(tmp_path / "back", first + 1, is_partial=True).warnings[-1]


def test_a_record_with_several_commits_is_cut_between_them():
    [(puts, size)] = record.encode_puts(PutRun("n", ["a", "b", "c"], [1, 2, 3]))
    [commit] = record.encode_transactions([Transaction((), [Put("n", "z", 0)])])
    members = [record.frame(record.COMMIT, 1, 0, 5, 4, 0, commit), record.frame(record.PUTS, 1, 0, 6, 4, 0, puts, size)]
    group = record.frame(record.GROUP, 1, 77, 5, 4, 0, record.encode_group(frame for frame, _ in members), 4)[0]
    cut = rewinding._beginning(record.read_record(group, 0), 7)
    first = record.read_record(cut, 0)
    second = record.read_record(cut, first.end)
    assert (first.previous, first.payload, second.previous, second.end) == (77, commit, first.crc, len(cut))
    assert (second.last, record.decode_puts(second).keys) == (7, ["a", "b"])


@pytest.mark.parametrize("name", sorted(path.name for path in HERE.glob("format-*")))
def test_a_store_of_an_old_format_comes_back_and_its_conversion_follows(name, data, backup, tmp_path):
    def content(target):
        done = run("verify", target, "--hash")
        assert done.exit_code in (0, 17), done.output
        return done.output.splitlines()[-1]

    shutil.copytree(HERE / name / "store", data)
    point = backup.send(data)
    assert backup.send(data) == point
    assert content(backup.url) == content(data)
    with connect(data) as con:
        con.execute("CREATE NAMESPACE added")
        con.execute("VACUUM")
    backup.send(data)
    assert content(backup.url) == content(data)


def test_the_folder_must_be_new_or_empty(con, data, backup, tmp_path):
    backup.send(data)
    (tmp_path / "file").touch()
    for taken in (data, tmp_path / "file", data / "inside"):
        with pytest.raises(NoBackup, match=r"is not an empty folder|inside the store"):
            backup.restore(taken)
    disk = tmp_path / "disk"
    (disk / "lost+found").mkdir(parents=True)
    inode = disk.stat().st_ino
    backup.restore(disk)
    assert rows(disk) == rows(data) and (disk.stat().st_ino, disk.stat().st_mode & 0o077) == (inode, 0)
    assert not list(tmp_path.rglob("*.restoring"))
