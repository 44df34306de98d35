"""A backup in S3, which SeaweedFS provides on this machine."""

import signal
from contextlib import closing

import pytest
from kvql_server.system import backup_options
from kvql_server.tools.continuous_backup import far_end, heartbeat, in_s3, storage_interface
from kvql_server.tools.continuous_backup.points import point_name

from tests.repetitions import enough
from tests.server.tools.continuous_backup import seaweed
from tests.server.tools.continuous_backup.rig import KEY, rows, run
from tests.soak import backups
from tools.processes import free_ports

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        for name, value in seaweed.KEYS.items():
            patch.setenv(name, value)
        with seaweed.started(tmp_path_factory.mktemp("seaweed")) as number:
            yield number


@pytest.fixture(autouse=True)
def _keeps_signals(monkeypatch):
    monkeypatch.setattr(signal, "signal", lambda number, handler: None)


def url_at(port, prefix, bucket=seaweed.BUCKET):
    return f"s3://{bucket}/{prefix}?endpoint=http://127.0.0.1:{port}"


def succeeds(*arguments):
    done = run(*arguments)
    assert done.exit_code == 0 and "warning" not in done.output, done.output
    return done.output


def test_a_store_goes_to_s3_and_back_although_answers_are_lost(port, con, data, tmp_path, monkeypatch):
    monkeypatch.setattr(in_s3, "PAGE_NAMES", 2)
    monkeypatch.setattr(far_end, "PAUSES_S", (0,) * 9)
    (tmp_path / "key").write_bytes(KEY)
    with closing(seaweed.Proxy(port)) as proxy:
        seen = set()

        def lose_first(request):
            line = request.partition(b"\r\n")[0]
            return "pass" if line in seen else seen.add(line) or "lose"

        proxy.fate = lose_first
        url, key = url_at(proxy.port, "a shop/ü"), ("--key-file", tmp_path / "key")
        for n in range(1, 5):
            con.execute("DELETE FROM t WHERE id = ?", [n])
            succeeds("backup", data, url, *key)
        assert ", 0 bytes sent" in succeeds("backup", data, url, *key)
        assert "4 restore points" in succeeds("verify", url, *key)
        succeeds("restore", url, tmp_path / "earlier", "--as-of", con.last_revision - 2, *key)
        con.execute("VACUUM")
        succeeds("backup", data, url, "--keep", "0s", *key)
        assert "1 restore point available;" in succeeds("verify", url, *key)
        succeeds("restore", url, tmp_path / "back", *key)
    assert rows(tmp_path / "back") == rows(data) and len(rows(tmp_path / "earlier")) == 198


def test_errors_name_the_cause_without_secrets(port, con, data, tmp_path, monkeypatch):
    def failure(*arguments):
        done = run(*arguments)
        assert done.exit_code == 15 and done.output.count("\n") == 1, done.output
        assert "hush" not in done.output and "madeupkeyid" not in done.output
        return done.output

    assert "there is no backup at s3://backups/none" in failure("restore", url_at(port, "none"), tmp_path / "back")
    assert "the bucket does not exist" in failure("verify", url_at(port, "a", "missing"))
    assert "Connection refused" in failure("backup", data, url_at(*free_ports(1), "a"), "--no-encryption")
    with closing(seaweed.Proxy(port)) as proxy, monkeypatch.context() as patch:
        patch.setattr(storage_interface, "LIMIT_S", 0.2)
        proxy.fate = lambda request: "freeze"
        assert "did not respond" in failure("backup", data, url_at(proxy.port, "a"), "--no-encryption")
    for name, cause in zip(seaweed.KEYS, ("InvalidAccessKeyId", "SignatureDoesNotMatch"), strict=True):
        with monkeypatch.context() as patch:
            patch.setenv(name, "wrong-hush")
            assert f"is denied: 403 Forbidden ({cause})" in failure("verify", url_at(port, "a"))
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    assert "no S3 credentials found" in run("verify", url_at(port, "a")).output


@pytest.mark.guarantee("backups")
def test_kills_at_random_steps(port, tmp_path):
    backups.run(tmp_path, url_at(port, "kills"), seed=2, rounds=range(enough(1, soak=3)))


def test_the_listing_shows_whether_an_object_exists(port, monkeypatch):
    place = in_s3.InS3(backup_options.address_of(url_at(port, "a shop/listed")))
    monkeypatch.setattr(place, "is_visible", lambda name: False)
    names = [*map(point_name, range(8, 22)), heartbeat.NAME]
    for name in names[::2]:
        place.put(name, b"")
    assert [name for name in names if place.exists(name)] == names[::2]
    assert [name for name in names if place.get(name) is None] == names[1::2]
