"""The commands for a backup at a URL, and the server that runs its follower."""

import json
import os
import re
import shutil
import signal
import subprocess

import pexpect
import pytest
from kvql_server.system import backup_reports, exits

from tests import preloaded
from tests.server.tools.continuous_backup.rig import KEY, filled, flip, rows, run, succeeds
from tests.servers import BIN, WAIT_S, Server, wait_until

S3 = "s3://bucket/kvql?endpoint=http://127.0.0.1:9"
MISUSES = [
    ("backup data copy --follow", "--follow requires a backup URL"),
    ("backup data copy --key-file key", "--key-file requires a backup URL"),
    ("backup data file://far", "must have an absolute path"),
    ("backup data gs://bucket/far", "must begin with file:// or s3://"),
    ("backup data FAR --as-of 1", "destination must be a folder"),
    ("backup data FAR --keep soon", "--keep must be a duration"),
    ("backup data FAR --interval 5s", "--interval requires --follow"),
    ("backup data FAR --give-up 1", "--give-up requires --take-over"),
    ("backup data FAR --follow --interval 0s", "--interval must be a duration greater than 0"),
    ("verify FAR --max-age soon", "--max-age must be a duration"),
    ("verify data --max-age 1h", "--max-age requires a backup URL"),
    ("backup data FAR --key-file none", "cannot read the key file none"),
    ("backup data FAR --key-file short", "must contain 32 to 4096 bytes"),
    ("backup data FAR --key-file key --no-encryption", "cannot be used together"),
    ("backup etcd://127.0.0.1:9/a FAR", "only supported for on-disk stores"),
    (f"backup data {S3}", "pass --key-file FILE, or opt out with --no-encryption"),
    ("backup data s3://id:hush/hush@bucket/kvql", "must not contain credentials"),
    (f"backup data {S3}&secret=hush", "invalid option in the S3 URL"),
    ("backup data s3://bucket?endpoint=http://id:hush@127.0.0.1:9", "a URL without credentials"),
    ("restore gs://bucket/far back", "must begin with file:// or s3://"),
    ("restore FAR back --as-of soon", "neither a revision nor a time"),
    ("restore FAR back --partial", "--partial requires --as-of"),
    ("verify FAR --repair", "cannot be repaired"),
    ("verify data --key-file key", "--key-file requires a backup URL"),
    ("status FAR", "a backup URL cannot be used here"),
    ("copy --from data --to FAR", "a backup URL cannot be used here"),
]


def test_misuse_is_named_without_secrets_and_writes_nothing(con, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "made-up")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "hush")
    monkeypatch.setattr(signal, "signal", lambda number, handler: None)
    (tmp_path / "key").write_bytes(KEY)
    (tmp_path / "short").write_text("hush\n")
    for command, message in MISUSES:
        done = run(*command.replace("FAR", f"file://{tmp_path}/far").split())
        assert (done.exit_code, message in done.output, "hush" in done.output) == (2, True, False), done.output
    for command, code, message in (
        ("restore file://HERE/far back", 15, "there is no backup at"),
        ("verify file://HERE", 15, "there is no backup at"),
        ("backup none file://HERE/far", 15, "folder none does not exist"),
        ("backup data file://HERE", 1, "is not empty and does not contain a backup"),
        ("backup data file://HERE/data/far", 1, "is inside one"),
        ("backup data file://HERE/key/far", 15, "Not a directory"),
    ):
        done = run(*command.replace("HERE", str(tmp_path)).split())
        assert (done.exit_code, message in done.output) == (code, True), done.output
    assert sorted(os.listdir(tmp_path)) == ["data", "key", "short"] and "backup" not in run("status", "data").output


def test_a_key_file_may_gain_or_lose_its_line_feed(con, data, backup, tmp_path):
    (tmp_path / "key").write_bytes(KEY + b"\n")
    assert run("backup", data, backup.url, "--key-file", tmp_path / "key").exit_code == 0
    (tmp_path / "key").write_bytes(KEY)
    assert (
        "no problems found (checked up to revision" in run("verify", backup.url, "--key-file", tmp_path / "key").output
    )


def test_the_path_of_a_backup_is_not_taken_for_an_empty_folder(con, data, backup):
    backup.send(data)
    for command in ("verify", "status"):
        done = run(command, backup.folder)
        assert (done.exit_code, f"verify or restore it as {backup.url}" in done.output) == (15, True), done.output


def test_verify_warns_of_a_damaged_point_that_it_passes_over(con, data, backup):
    backup.send(data)
    con.execute("DELETE FROM t WHERE id = 1")
    backup.send(data)
    oldest = backup.objects("points")[0]
    oldest.write_bytes(oldest.read_bytes()[:-1])
    done = run("verify", backup.url)
    assert (done.exit_code, f"{oldest.name} is damaged" in done.stderr) == (0, True), done.output


@pytest.mark.long
def test_sighup_reopens_the_log_of_a_follower(con, data, backup, tmp_path):
    log = tmp_path / "follower.log"
    with log.open("w") as file:
        follower = subprocess.Popen([BIN / "kvql-server", "backup", data, backup.url, "--follow"], stderr=file)
    try:
        wait_until(lambda: "continuous backup is running" in log.read_text())
        log.rename(tmp_path / "follower.log.1")
        follower.send_signal(signal.SIGHUP)
        wait_until(lambda: follower.poll() is not None or log.exists())
        con.execute("DELETE FROM t WHERE id = 1")
        follower.terminate()
        assert follower.wait(WAIT_S) == 0
    finally:
        follower.kill()
    assert f"has all commits up to revision {con.last_revision}" in log.read_text()


@pytest.mark.long
def test_progress_is_shown_only_on_a_terminal(con, data, backup, tmp_path):
    backup.send(data)
    for arguments in (["verify", backup.url], ["restore", backup.url, str(tmp_path / "back")]):
        output = pexpect.spawn(str(BIN / "kvql-server"), arguments, timeout=WAIT_S).read().decode()
        assert re.search(r"\r\x1b\[Kcopied [\d,]+ of [\d,]+ bytes.*\r\x1b\[Kchecking ", output, re.DOTALL)
    assert run("verify", backup.url).stderr == ""


@pytest.mark.long
def test_a_follower_removes_old_points_and_sends_the_last_commits_when_it_is_stopped(con, data, backup, tmp_path):
    command = [BIN / "kvql-server", "backup", data, backup.url, "--follow", "--keep", "1s"]
    follower = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
    try:
        wait_until(lambda: backup.objects("points"))
        con.execute("DELETE FROM t WHERE id = 1")
        wait_until(lambda: [int(path.name) for path in backup.objects("points")] == [2])
        con.execute("DELETE FROM t WHERE id = 2")
        follower.terminate()
        assert "stopped; " in follower.communicate(timeout=WAIT_S)[1] and follower.returncode == 0
    finally:
        follower.kill()
    backup.restore(tmp_path / "back")
    assert len(rows(tmp_path / "back")) == 198


def figures(con):
    return {row[0]: row[-1] for row in con.execute("SHOW STATUS") if row[0].startswith("backup_")}


def followers(server):
    return [int(pid) for pid in re.findall(r"started backup process (\d+)", server.logs[-1].read_text())]


@pytest.mark.long
def test_a_backup_counts_as_failed_while_its_key_file_has_lost_the_key(backup, tmp_path):
    key = tmp_path / "key"
    key.write_bytes(KEY)
    server = Server(tmp_path, arguments=("--backup-to", backup.url, "--backup-key-file", str(key))).start()
    try:
        with server.connect("main") as con:
            wait_until(lambda: figures(con)["backup_revision"])
            for lose, cause in ((lambda: key.write_bytes(b"x" * 32), "a different key"), (key.unlink, "is missing")):
                lose()
                wait_until(lambda cause=cause: cause in server.logs[0].read_text())
                con.execute("UPSERT n ?", (cause,))
                wait_until(lambda: figures(con)["backup_revision"] >= con.last_revision)
                assert figures(con)["backup_failed"] == 1
                assert re.search(f"FAILED: the key file .* {cause}", run("status", server.data).output)
                key.write_bytes(KEY + b"\n")
                wait_until(lambda: figures(con)["backup_failed"] == 0)
    finally:
        server.stop()
    assert run("verify", backup.url, "--key-file", key).exit_code == 0


def test_a_restore_to_an_earlier_state_reports_who_has_access(con, data, backup, tmp_path):
    con.execute("CREATE USER ex PASSWORD 'four words, not a name'")
    con.execute("CREATE NAMESPACE hr WITH (public = TRUE)")
    earlier = con.last_revision
    backup.send(data)
    con.executescript("ALTER NAMESPACE hr SET (public = FALSE); DROP USER ex")
    backup.send(data)
    done = run("restore", backup.url, tmp_path / "earlier", "--as-of", earlier)
    assert done.exit_code == 0 and done.stderr.endswith("users: ex\npublic namespaces: hr\n"), done.output
    assert run("restore", backup.url, tmp_path / "latest").stderr == ""
    copied = run("backup", data, tmp_path / "copy", "--as-of", earlier)
    assert copied.exit_code == 0 and copied.stderr.endswith("users: none\npublic namespaces: hr\n"), copied.output


@pytest.mark.long
def test_a_server_starts_and_watches_its_follower(backup, tmp_path):
    server = Server(tmp_path, arguments=("--backup-to", backup.url, "--backup-interval", "300ms")).start()
    try:
        with server.connect("main") as con:
            con.execute("CREATE TABLE t (id int PRIMARY KEY)")
            current = {"backup_lag_seconds": 0, "backup_revision": con.last_revision, "backup_failed": 0}
            wait_until(lambda: figures(con) == current)
            os.kill(followers(server)[0], signal.SIGKILL)
            con.execute("INSERT INTO t VALUES (1)")
            wait_until(lambda: figures(con) == current | {"backup_revision": con.last_revision})
            assert len(followers(server)) == 2 and "terminated by signal 9" in server.logs[0].read_text()

            backup.folder.rename(tmp_path / "away")
            con.execute("INSERT INTO t VALUES (2)")
            wait_until(lambda: figures(con)["backup_failed"] and figures(con)["backup_lag_seconds"] > 0)
            (shown,) = json.loads(run("status", server.data, "--format", "json").output)["backups"]
            assert shown["lag_revisions"] == 1 and shown["lag_s"] > 0 and shown["error"]
            wait_until(lambda: "ERROR kvql.backup the backup to" in server.logs[0].read_text())
            (tmp_path / "away").rename(backup.folder)
            con.execute("INSERT INTO t VALUES (3)")
            last = con.last_revision
        server.kill()  # its follower sends the rest, and ends
        wait_until(lambda: backup_reports.read_all(server.data)[0].revision >= last)
        wait_until(lambda: run("backup", server.data, backup.url).exit_code == 0)
        with server.start().connect("main") as con:
            con.execute("INSERT INTO t VALUES (4)")
        assert server.stop() == 0
        with pytest.raises(ProcessLookupError):
            os.kill(followers(server)[0], 0)
    finally:
        server.stop()
    shutil.rmtree(server.data)
    backup.restore(server.data)
    assert rows(server.data) == [(1,), (2,), (3,), (4,)]


@pytest.mark.long
def test_a_server_starts_without_its_backup_disk_and_waits_for_it(tmp_path):
    disk = tmp_path / "disk"
    server = Server(tmp_path, arguments=("--backup-to", f"file://{disk}/kvql")).start()
    try:
        wait_until(lambda: any(report.point for report in backup_reports.read_all(server.data)))
        assert server.stop() == 0
        disk.rename(tmp_path / "unmounted")
        disk.mkdir()
        with server.start().connect("main") as con:
            con.execute("CREATE TABLE t (id int PRIMARY KEY)")
            wait_until(lambda: os.listdir(disk) or "is missing; mount its disk" in run("status", server.data).output)
            assert os.listdir(disk) == [] and figures(con)["backup_failed"]
            (tmp_path / "unmounted").rename(disk)
            current = {"backup_lag_seconds": 0, "backup_revision": con.last_revision, "backup_failed": 0}
            wait_until(lambda: figures(con) == current)
    finally:
        server.stop()


@pytest.mark.guarantee("backup-protection")
@pytest.mark.long
def test_a_new_store_does_not_replace_the_backup_of_a_lost_one(backup, tmp_path):
    filled(tmp_path / "lost").close()
    backup.send(tmp_path / "lost")
    before = backup.objects()
    server = Server(tmp_path, arguments=("--backup-to", backup.url))
    with pytest.raises(AssertionError, match="contains the backup of another store"):
        server.start()
    assert server.stop() == 2 and os.listdir(server.data) == ["users.json"]
    shutil.rmtree(server.data)
    backup.restore(server.data)
    with pytest.raises(AssertionError, match="--take-over"):
        server.start()
    assert server.stop() == 2
    assert backup.objects() == before


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--backup-to", ""], "--backup-to is empty"),
        (["--backup-to", "file:///backups", "--backup-key-file", ""], "--backup-key-file is empty"),
        (["--backup-to", "backups"], "must begin with file:// or s3://"),
        (["--backup-to", S3], "opt out with --backup-no-encryption"),
    ],
)
def test_wrong_settings_stop_the_start(tmp_path, options, message):
    keys = {"AWS_ACCESS_KEY_ID": "made-up", "AWS_SECRET_ACCESS_KEY": "made-up"}
    command = [BIN / "kvql-server", "start", "--listen", "localhost:0", *options]
    done = preloaded.run(command, cwd=tmp_path, env=os.environ | keys, capture_output=True, text=True, timeout=WAIT_S)
    assert (done.returncode, message in done.stderr, os.listdir(tmp_path)) == (2, True, [])


@pytest.mark.guarantee("backups")
def test_a_backup_without_damaged_history_is_kept_but_fails(data, backup, tmp_path):
    with filled(data) as con:
        con.execute("UPDATE t SET v = 'new'")
        con.execute("VACUUM")
    flip(max(data.glob("history-*"), key=lambda one: one.stat().st_size))
    for command in (
        ("backup", data, tmp_path / "one-off"),
        ("copy", "--from", data, "--to", tmp_path / "copy"),
        ("backup", data, backup.url),
        ("verify", backup.url),
    ):
        done = run(*command)
        assert done.exit_code == exits.DAMAGED and "lacks history" in done.output, command
    succeeds("restore", backup.url, tmp_path / "back")
    assert rows(tmp_path / "back") == rows(tmp_path / "one-off") == rows(tmp_path / "copy") == rows(data)
    succeeds("verify", data, "--repair", "--yes")
    succeeds("backup", data, backup.url)
    succeeds("verify", backup.url)
