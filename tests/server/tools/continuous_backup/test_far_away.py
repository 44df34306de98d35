"""S3 is slow, fails for a while, and charges for requests and bytes."""

import base64
import hashlib
import itertools
import random
import shutil
import signal
import ssl
import threading
from contextlib import closing
from datetime import UTC, datetime

import pytest
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.system import backup_options, certs
from kvql_server.tools.continuous_backup import (
    diverged_timelines,
    far_end,
    following,
    in_folder,
    sending,
    storage_interface,
)
from kvql_server.tools.continuous_backup.points import Points, Replaced, point_name
from kvql_server.tools.status import read_manifest

from tests import clocks
from tests.server.tools.continuous_backup import seaweed
from tests.server.tools.continuous_backup.fake_s3 import FakeS3
from tests.server.tools.continuous_backup.rig import KEY, Backup, connect, filled, rows, run, succeeds
from tests.servers import WAIT_S
from tests.stores.make import HERE

pytestmark = pytest.mark.long
CHECKSUM = "x-amz-checksum-sha256"


@pytest.fixture
def s3(monkeypatch):
    monkeypatch.setattr(signal, "signal", lambda number, handler: None)
    for name, value in seaweed.KEYS.items():
        monkeypatch.setenv(name, value)
    with closing(FakeS3()) as server:
        yield server


@pytest.mark.guarantee("backups")
def test_a_restore_reads_in_parallel_and_outlasts_errors(s3, con, data, tmp_path, monkeypatch):
    monkeypatch.setattr(sending, "PIECE_BYTES", 1000)
    succeeds("backup", data, s3.url, "--no-encryption")
    points = Points.at(backup_options.for_reading(s3.url, None))
    files = points.whole(points.point(1)).files
    wanted = {f"/bucket/shop/{piece.name}" for pieces in files.values() for piece in pieces}
    asked = set()
    together = threading.Event()
    first_errors = [(503, "SlowDown")] * 20
    later_errors = [(500, "InternalError")] * 20

    def before(request):
        if first_errors:
            return first_errors.pop()
        if request.path in wanted:
            asked.add(request.path)
            if len(asked) >= 8:
                together.set()
            if not together.wait(WAIT_S):
                return 403, "ReadsOneAtATime"
        return later_errors.pop() if later_errors and request.path == max(wanted) else None

    s3.before = before
    assert "(SlowDown); retrying for up to 600 seconds" in succeeds("restore", s3.url, tmp_path / "back")
    assert rows(tmp_path / "back") == rows(data) and later_errors == []
    monkeypatch.setattr(far_end, "PATIENCE_S", 0.05)
    s3.before = lambda request: (503, "SlowDown")
    assert run("restore", s3.url, tmp_path / "never").exit_code == 15


def test_an_upload_may_take_long_while_the_far_end_answers(s3, monkeypatch):
    monkeypatch.setattr(storage_interface, "LIMIT_S", 1)
    probes = threading.Semaphore(0)

    def before(request):
        if request.command == "HEAD":
            probes.release()
        else:
            assert all(probes.acquire(timeout=WAIT_S) for _ in range(3))

    s3.before = before
    content = random.Random(1).randbytes(1 << 20)
    far = Points.at(backup_options.for_reading(s3.url, None)).far
    answers = far._answers
    monkeypatch.setattr(far, "_answers", lambda within_s: answers(WAIT_S))  # the machine may be busy
    far.put("pieces/large", content)
    assert s3.objects == {"shop/pieces/large": content}


def test_the_endpoint_of_the_url_wins(s3, con, data, monkeypatch):
    with closing(FakeS3()) as other:
        for name in ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"):
            monkeypatch.setenv(name, other.endpoint)
        succeeds("backup", data, s3.url, "--no-encryption")
        assert s3.objects and not other.objects


def test_providers_differ_in_checksums_and_conditional_writes(s3, con, data):
    def with_object_lock(request):
        right = base64.b64encode(hashlib.sha256(request.body).digest()).decode()
        return (400, "InvalidRequest") if request.command == "PUT" and request.headers[CHECKSUM] != right else None

    def without(header):
        return lambda request: (501, "NotImplemented") if request.headers[header] else None

    for s3.before in (with_object_lock, without(CHECKSUM)):
        succeeds("backup", data, s3.url, "--no-encryption")
        s3.objects.clear()
        next(data.glob("backup-*.json")).unlink()
    s3.before = without("If-None-Match")
    done = run("backup", data, s3.url, "--no-encryption")
    assert done.exit_code == 15 and "supports conditional writes (If-None-Match)" in done.output


def test_an_emptied_prefix_gets_a_new_backup_only_on_request(s3, con, data):
    backup = ("backup", data, s3.url, "--no-encryption")
    succeeds(*backup)
    s3.objects.clear()
    (report,) = data.glob("backup-*.json")
    done = run(*backup)
    assert done.exit_code == 15 and f"delete {report} to start" in done.output and not s3.objects
    report.unlink()
    succeeds(*backup)


def test_the_newest_point_is_found_without_listing_all(backup, monkeypatch):
    monkeypatch.setattr(in_folder, "PAGE_NAMES", 3)
    backup.points.far.prepare(None)
    numbers = [2, *range(50, 350)]
    for count, number in enumerate(numbers, 1):
        (backup.folder / point_name(number)).touch()
        if count < 15 or count > 297:
            backup.far.calls.clear()
            assert list(backup.points.likely_numbers()) == numbers[:count]
            assert len(backup.far.calls) <= 16


def test_a_table_is_sent_compressed(data, backup):
    filled(data, 2000).close()
    plain = sum(piece.size for piece in backup.points.whole(backup.send(data)).pieces)
    assert sum(path.stat().st_size for path in backup.objects()) < 0.4 * plain


@pytest.mark.guarantee("backups")
@pytest.mark.parametrize(("name", "key"), [("plain", None), ("encrypted", KEY)])
def test_a_backup_of_format_1_is_restored_and_continued(name, key, data, tmp_path, monkeypatch):
    """Release 0.5.0 wrote it: a table of 20 rows, and then a second point without the last five."""
    clocks.set_back(monkeypatch, "2027-01-02")
    backup = Backup(shutil.copytree(HERE / "backup-1" / name, tmp_path / "far"), key)
    table = [(n, f"v{n}") for n in range(1, 21)]
    backup.restore(data)
    assert rows(data) == table[:15]
    backup.restore(tmp_path / "earlier", 2)
    with connect(data) as con, backup.writer(data) as writer:
        con.execute("RESTORE REVISION 3")
        writer.sender.forces = True  # as with --take-over
        writer.send()
        assert writer.sender.find_lost() == []
        assert {piece.number for piece in writer.sender.newest.pieces} >= {1, 3}
    backup.restore(tmp_path / "back")
    assert rows(tmp_path / "back") == rows(tmp_path / "earlier") == table


def test_a_private_ca_is_trusted_through_aws_ca_bundle(s3, con, data, tmp_path, monkeypatch):
    monkeypatch.setattr(far_end, "PAUSES_S", (0,) * 9)
    monkeypatch.setattr(far_end, "PATIENCE_S", 0.05)
    monkeypatch.delenv("AWS_CA_BUNDLE", raising=False)
    for name in ("ours", "other"):
        certs.make(tmp_path / name, ["127.0.0.1"])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "ours/server.pem", tmp_path / "ours/server.key")
    bundle = tmp_path / "bundle.pem"
    with closing(FakeS3(tls)) as private:
        backup = ("backup", data, private.url, "--no-encryption")
        assert "set AWS_CA_BUNDLE" in run(*backup).output
        monkeypatch.setenv("AWS_CA_BUNDLE", str(bundle))
        assert f"cannot read the AWS_CA_BUNDLE file {bundle}" in run(*backup).output
        bundle.write_text("not a certificate")
        assert "in PEM format" in run(*backup).output
        bundle.write_text((tmp_path / "other/ca.pem").read_text())
        assert "InvalidCertificate" in run(*backup).output and not private.objects

        bundle.write_text(bundle.read_text() + (tmp_path / "ours/ca.pem").read_text())
        succeeds(*backup)
        succeeds("restore", private.url, tmp_path / "back")
    assert rows(tmp_path / "back") == rows(data)


@pytest.fixture
def moments(s3, con, data):
    """Make five restore points, each with one row fewer. Return a time and a revision for each."""
    found = []
    for n in range(1, 6):
        con.execute("DELETE FROM t WHERE id = ?", [n])
        succeeds("backup", data, s3.url, "--no-encryption")
        found.append((datetime.now(UTC).isoformat(), con.last_revision))
    return found


def failing(count, error, matches):
    """Return a hook that answers the first ``count`` requests that match with an error."""
    left = [error] * count
    return lambda request: left.pop() if left and matches(request) else None


@pytest.mark.guarantee("backups")
@pytest.mark.parametrize("code", ["", "NoSuchKey"])
def test_a_passing_404_never_changes_what_is_restored(code, s3, moments, tmp_path):
    for number, count, as_of in itertools.product(range(2, 6), (1, 2, 4), moments[3]):
        path = f"/bucket/shop/{point_name(number)}"
        s3.before = failing(count, (404, code), lambda request, path=path: request.path == path)
        done = run("restore", s3.url, tmp_path / "back", "--as-of", as_of)
        if done.exit_code == 0:
            assert len(rows(tmp_path / "back")) == 196, (number, count, as_of)
            shutil.rmtree(tmp_path / "back")
        else:  # S3 has insisted that the point is gone
            assert code and count > 1 and "is missing" in done.output, done.output


def test_verify_outlasts_404s_at_any_request(s3, moments):
    requests = []
    s3.before = requests.append
    expected = succeeds("verify", s3.url).splitlines()[-1]
    for start, (code, count) in itertools.product(range(1, len(requests)), [("", 8), ("NoSuchKey", 1)]):
        seen = itertools.count()
        s3.before = failing(count, (404, code), lambda request, seen=seen, start=start: next(seen) >= start)
        assert succeeds("verify", s3.url).splitlines()[-1] == expected


@pytest.mark.guarantee("backups")
@pytest.mark.parametrize("code", ["", "NoSuchKey"])
def test_a_missing_object_is_reported_without_retries(code, s3, moments):
    name = max(name for name in s3.objects if "/pieces/" in name)
    del s3.objects[name]
    asked = []
    s3.before = lambda request: asked.append(request) or (404, code) if request.path.endswith(name) else None
    done = run("verify", s3.url)
    assert done.exit_code == 11 and f"{name} is missing" in done.output and len(asked) == 1


@pytest.mark.parametrize(("code", "message"), [("NoSuchBucket", "the bucket does not exist"), ("", "404 Not Found")])
def test_a_wrong_bucket_or_endpoint_is_not_retried_for_minutes(code, message, s3):
    s3.before = lambda request: (404, code)
    done = run("verify", s3.url)
    assert done.exit_code == 15 and message in done.output and "retrying" not in done.output


def test_a_404_does_not_hide_the_original_store_that_came_back(s3, con, data, tmp_path, monkeypatch):
    succeeds("backup", data, s3.url, "--no-encryption")
    succeeds("restore", s3.url, tmp_path / "second")
    options = backup_options.for_reading(s3.url, None)
    shared = Points.at(options).point(1)
    entry = Replaced(shared.store, shared.number, shared.revision, shared.until)
    with monkeypatch.context() as patch:  # only releases up to 0.10 wrote side lines
        patch.setattr(diverged_timelines, "replaced_after", lambda last, now, forces: (entry,))
        succeeds("backup", tmp_path / "second", s3.url, "--no-encryption", "--take-over")
    con.execute("DELETE FROM t")
    next(data.glob("backup-*.json")).unlink()
    with following.writer(str(data), options, Points.at(options).side_line(entry)) as writer:
        writer.send()
    store = read_manifest(OsReader(), str(data)).store
    s3.before = failing(1, (404, "NoSuchBucket"), lambda request: "line-" in request.path)
    assert run("restore", s3.url, tmp_path / "back", "--store", store).exit_code == 15
    s3.before = failing(1, (404, ""), lambda request: "line-" in request.path)
    succeeds("restore", s3.url, tmp_path / "back", "--store", store)
    assert rows(tmp_path / "back") == []


@pytest.mark.parametrize("error", [(409, "ConditionalRequestConflict"), (404, "")])
def test_a_backup_retries_a_refused_write(error, s3, con, data, tmp_path):
    for folder in ("temporary", "points"):
        con.execute("UPDATE t SET v = ? WHERE id = 1", [folder])
        s3.before = failing(1, error, lambda request, at=folder: request.command == "PUT" and at in request.path)
        succeeds("backup", data, s3.url, "--no-encryption")
    succeeds("restore", s3.url, tmp_path / "back")
    assert rows(tmp_path / "back") == rows(data)


def test_a_provider_may_return_409_for_an_existing_object(s3, con, data):
    def before(request):
        exists = request.path.removeprefix("/bucket/") in s3.objects
        return (409, "FileAlreadyExists") if exists and request.headers["If-None-Match"] else None

    s3.before = before
    succeeds("backup", data, s3.url, "--no-encryption")
