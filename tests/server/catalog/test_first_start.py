"""The first start on loopback creates an administrator and certificates, and prints a command that connects."""

from __future__ import annotations

import os
import shutil
import stat
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pexpect
import pytest
from kvql_server.catalog import first_start
from kvql_server.system import certs, exits, private_file
from kvql_server.system.settings import Settings

import kvql
from tests import preloaded
from tests.server.engines.oracle import Oracle
from tests.servers import BIN, WAIT_S

START = (str(BIN / "kvql-server"), "start")
SYSTEM_PATH = "/usr/bin:/bin"


@pytest.fixture(autouse=True)
def _without_activated_environment(monkeypatch):
    """The server prints a bare ``kvql`` if that is on its PATH, so it needs the same PATH as the printed command."""
    monkeypatch.setenv("PATH", SYSTEM_PATH)


@contextmanager
def started(folder: Path, *arguments: str) -> Iterator[str]:
    """Start a server in ``folder`` with default settings except the port. Return the command that it prints."""
    with (
        (folder / "log").open("a") as log,
        preloaded.popen(
            [*START, "--listen", "localhost:0", *arguments], cwd=folder, stdout=subprocess.PIPE, stderr=log, text=True
        ) as process,
    ):
        assert process.stdout is not None
        try:
            assert process.stdout.readline() == "to connect:\n", (folder / "log").read_text()
            yield process.stdout.readline()
        finally:
            process.terminate()
        assert process.wait(WAIT_S) == 0


def run(command: str, elsewhere: Path, statements: str) -> str:
    """Run the printed command unchanged in another folder, and return its output."""
    return subprocess.run(
        f"{command.strip()} -c '{statements}'",
        shell=True,
        cwd=elsewhere,
        check=True,
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        env={"HOME": str(elsewhere), "PATH": SYSTEM_PATH},
    ).stdout


def refused(folder: Path, *arguments: str) -> tuple[int, str]:
    done = preloaded.run(
        [*START, "--listen", "localhost:0", *arguments], cwd=folder, capture_output=True, text=True, timeout=WAIT_S
    )
    assert "Traceback" not in done.stderr
    return done.returncode, done.stderr


@pytest.fixture
def elsewhere(tmp_path: Path) -> Path:
    (tmp_path / "elsewhere").mkdir()
    return tmp_path / "elsewhere"


@pytest.mark.long
def test_the_printed_command_connects(tmp_path: Path, elsewhere: Path) -> None:
    with started(tmp_path) as command:
        assert run(command, elsewhere, "PUT a 1; GET a") == "key\tvalue\na\t1\n"
    password = tmp_path / "data" / "admin-password"
    assert stat.S_IMODE(password.stat().st_mode) == 0o600
    assert password.read_text().strip() not in command + (tmp_path / "log").read_text()
    with started(tmp_path) as command:
        assert run(command, elsewhere, "GET a") == "key\tvalue\na\t1\n", "the second start makes nothing anew"
        with pytest.raises(kvql.OperationalError) as refused:
            kvql.connect(tmp_path / "data")
        assert refused.value.hint == f"to connect, run: {command.strip()}"


@pytest.mark.long
def test_on_a_terminal(tmp_path: Path, elsewhere: Path) -> None:
    """The command stands alone, and only logins that fail are shown after it."""
    terminal = pexpect.spawn(
        START[0], [*START[1:], "--listen", "localhost:0"], cwd=str(tmp_path), timeout=WAIT_S, encoding="utf-8"
    )
    try:
        terminal.expect(r"\r\n\r\nto connect:\r\n  (.*?)\r\n\r\n")
        command = terminal.match[1]
        assert run(command, elsewhere, "PUT a 1; GET a") == "key\tvalue\na\t1\n"
        wrong = elsewhere / "wrong"
        wrong.write_text("a-wrong-word-1\n")
        wrong.chmod(0o600)
        with pytest.raises(subprocess.CalledProcessError):
            run(f"{command.partition(' --password-file ')[0]} --password-file {wrong}", elsewhere, "GET a")
        terminal.expect_exact('login actor="admin"')
        assert " login " not in terminal.before
        terminal.expect_exact('result="denied"')
        assert "ok" not in terminal.before
    finally:
        terminal.close(force=True)


@pytest.mark.long
def test_a_store_in_memory_has_the_same_administrator_each_time(tmp_path: Path, elsewhere: Path) -> None:
    with started(tmp_path, "--engine", "memory:") as command:
        assert run(command, elsewhere, "PUT a 1") == ""
    word = (tmp_path / "data" / "admin-password").read_text()
    with started(tmp_path, "--engine", "memory:") as command:
        assert run(command, elsewhere, "SHOW NAMESPACES") == "namespace\towner\tcount\n"
    assert (tmp_path / "data" / "admin-password").read_text() == word


@pytest.mark.long
def test_the_command_asks_for_a_changed_password(tmp_path: Path) -> None:
    with started(tmp_path) as command:
        assert "--password-file" in command
    changed = [str(BIN / "kvql-server"), "users", "passwd", "admin"]
    preloaded.run(changed, cwd=tmp_path, input="another-word-9\n", text=True, check=True, capture_output=True)
    with started(tmp_path) as command:
        assert "kvql://admin@localhost:" in command and "--password-file" not in command


@pytest.mark.long
def test_two_first_starts_at_once(tmp_path: Path, elsewhere: Path) -> None:
    """Two stores that share the folder for certificates create one set, and clients can reach both servers."""
    with started(tmp_path, "--data", "one") as first, started(tmp_path, "--data", "two") as second:
        assert run(first, elsewhere, "PUT a 1") == run(second, elsewhere, "PUT a 1")
    settings = [Settings(data=str(tmp_path / name), certs=str(tmp_path / "race")) for name in ("a", "b")]
    children = [
        subprocess.Popen(
            [
                sys.executable,
                "-c",
                f"from pathlib import Path; from kvql_server.system import certs\n"
                f"certs.make(Path({each.certs!r}), ['localhost'])",
            ]
        )
        for each in settings
    ]
    assert [child.wait(WAIT_S) for child in children] == [0, 0]
    certs.load(tmp_path / "race")


@pytest.mark.parametrize("last", ["admin-password", "ca.pem", "server.pem", "server.key"])
async def test_an_interrupted_first_start_is_completed(
    last: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Kill the process after each of the files. The next start must create the missing ones."""
    settings = Settings(data=str(tmp_path / "data"), certs=str(tmp_path / "certs"))
    (tmp_path / "data").mkdir()
    write = private_file.write

    def killed(path: Path, content: bytes, mode: int = 0o600) -> None:
        write(path, content, mode)
        if path.name == last:
            raise KeyboardInterrupt

    with monkeypatch.context() as interrupted:
        interrupted.setattr(private_file, "write", killed)
        with pytest.raises(KeyboardInterrupt):
            await first_start.complete(Oracle(), settings, tls=True)
    word = (tmp_path / "data" / "admin-password").read_text()
    engine: Any = Oracle()
    made, _ = await first_start.complete(engine, settings, tls=True)
    assert made == ["admin"] and (tmp_path / "data" / "admin-password").read_text() == word
    certs.load(tmp_path / "certs")
    assert await first_start.complete(engine, settings, tls=True) == ([], 0)


@pytest.mark.long
def test_nothing_is_created_outside_loopback(tmp_path: Path) -> None:
    code, said = refused(tmp_path, "--listen", "0.0.0.0:0")
    assert code == exits.CERTIFICATES and list(tmp_path.iterdir()) == []
    commands = [line.strip().replace("NAME", "localhost") for line in said.splitlines() if line.startswith("  ")]
    assert len(commands) == 2
    for command in commands:  # the commands must work as printed
        subprocess.run(
            command,
            shell=True,
            cwd="/",
            input="a-good-word-1\n",
            text=True,
            check=True,
            capture_output=True,
            timeout=WAIT_S,
            env={"PATH": f"{BIN}:/usr/bin:/bin"},
        )
    with subprocess.Popen(
        [*START, "--listen", "0.0.0.0:0", "--print-port"],
        cwd=tmp_path,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None and process.stdout.readline().strip().isdigit()
        process.terminate()
        assert "to connect" not in process.communicate()[0]


@pytest.mark.long
def test_certificates_without_a_user(tmp_path: Path) -> None:
    """Outside loopback no user is created. The log contains the command that creates an administrator."""
    certs.make(tmp_path / "certs", ["localhost"])
    with subprocess.Popen(
        [*START, "--listen", "0.0.0.0:0", "--print-port"],
        cwd=tmp_path,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None and process.stdout.readline()
        process.terminate()
        said = process.communicate()[1]
    assert (
        f"no users exist yet; stop the server and run: {first_start.add_user(Settings(str(tmp_path / 'data')))}" in said
    )


@pytest.mark.long
def test_users_without_certificates(tmp_path: Path) -> None:
    """If only the certificates are missing, no new ones are created, because clients trust the old ones."""
    add = [str(BIN / "kvql-server"), "users", "add", "ann"]
    preloaded.run(add, cwd=tmp_path, input="ann-word-8\n", text=True, check=True, capture_output=True)
    code, said = refused(tmp_path)
    assert code == exits.CERTIFICATES and "server.key is missing; create certificates with: kvql-server certs" in said
    assert not (tmp_path / "certs").exists()


@pytest.mark.parametrize("lost", [["server.key"], ["server.key", "server.pem"], ["server.key", "ca.key"]])
async def test_a_lost_private_key_does_not_replace_the_ca(lost: list[str], tmp_path: Path) -> None:
    folder = tmp_path / "certs"
    settings = Settings(data=str(tmp_path / "data"), certs=str(folder))
    engine: Any = Oracle()
    await first_start.complete(engine, settings, tls=True)
    for name in lost:
        (folder / name).unlink()
    before = {path.name: path.read_bytes() for path in folder.iterdir()}
    await first_start.complete(engine, settings, tls=True)
    assert {path.name: path.read_bytes() for path in folder.iterdir()} == before
    assert first_start.commands_needed(settings)[0].startswith("kvql-server certs --renew --host NAME")


@pytest.mark.long
def test_a_fresh_checkout_without_private_keys_gets_new_certificates(tmp_path: Path) -> None:
    def remove_keys() -> bytes:
        for key in (tmp_path / "certs").glob("*.key"):
            key.unlink()
        return (tmp_path / "certs/ca.pem").read_bytes()

    certs.make(tmp_path / "certs", ["localhost"])
    committed = remove_keys()
    with started(tmp_path) as command:
        assert "42" in run(command, tmp_path, "SELECT 6 * 7")
    assert "clients need the new ca.pem" in (tmp_path / "log").read_text()
    trusted = remove_keys()
    assert trusted != committed
    assert refused(tmp_path)[0] == exits.CERTIFICATES  # now there is a store, whose clients trust this CA
    assert (tmp_path / "certs/ca.pem").read_bytes() == trusted


async def test_a_new_store_keeps_a_ca_that_can_still_sign(tmp_path: Path) -> None:
    certs.make(tmp_path / "certs", ["localhost"])
    (tmp_path / "certs/server.key").unlink()
    before = (tmp_path / "certs/ca.pem").read_bytes()
    settings = Settings(data=str(tmp_path / "data"), certs=str(tmp_path / "certs"))
    await first_start.complete(Oracle(), settings, tls=True, is_new_store=True)
    assert (tmp_path / "certs/ca.pem").read_bytes() == before


async def test_new_certificates_for_an_existing_store_are_logged(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    settings = Settings(data=str(tmp_path / "data"), certs=str(tmp_path / "certs"))
    engine: Any = Oracle()
    await first_start.complete(engine, settings, tls=True)
    assert "ca.pem" not in caplog.text
    shutil.rmtree(tmp_path / "certs")
    await first_start.complete(engine, settings, tls=True)
    assert "clients need the new ca.pem" in caplog.text


def test_another_users_certificate_is_not_replaced(tmp_path: Path) -> None:
    certs.make(tmp_path, ["localhost"])
    (tmp_path / "server.key").unlink()
    (tmp_path / "server.pem").write_text("from a public authority")
    assert not certs.make(tmp_path, ["localhost"])
    assert (tmp_path / "server.pem").read_text() == "from a public authority"


@pytest.mark.long
@pytest.mark.parametrize("what", ["link", "readable"])
def test_a_password_file_of_another_user_is_refused(what: str, tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    planted = tmp_path / "planted"
    planted.write_text("known-to-mallory\n")
    if what == "link":
        planted.chmod(0o600)
        (tmp_path / "data" / "admin-password").symlink_to(planted)
    else:
        planted.rename(tmp_path / "data" / "admin-password")
    code, said = refused(tmp_path)
    assert code in (exits.USERS, exits.FOLDER) and "admin-password" in said


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a folder of another user")
@pytest.mark.parametrize("name", ["data", "certs"])
def test_a_folder_of_another_user_is_refused(name: str, tmp_path: Path) -> None:
    """A folder that another user prepared must not be used, though the server looks there first."""
    folder = tmp_path / name
    folder.mkdir()
    os.chown(folder, 1234, 1234)
    code, said = refused(tmp_path)
    assert code in (exits.FOLDER, exits.CERTIFICATES) and "belongs to another user" in said
    assert list(folder.iterdir()) == []


@pytest.mark.long
@pytest.mark.skipif(shutil.which("setpriv") is None, reason="needs setpriv: root writes to every folder")
def test_a_folder_that_cannot_be_written(tmp_path: Path) -> None:
    (tmp_path / "certs").mkdir(mode=0o500)
    (tmp_path / "data").mkdir(mode=0o700)
    command = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
    done = subprocess.run(
        [*command, *START, "--listen", "localhost:0"], cwd=tmp_path, capture_output=True, text=True, timeout=WAIT_S
    )
    assert done.returncode == exits.FOLDER and "cannot write" in done.stderr and "Traceback" not in done.stderr
