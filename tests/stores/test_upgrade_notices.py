"""KVQL says so when it upgrades a folder of an older release, and the interactive shell asks first."""

import shutil
import warnings

import pytest
from kvql_server.engines.opening import pending_upgrade

import kvql
import kvql.aio
from tests.shell.conftest import environ, terminal
from tests.shell.conftest import kvql as shell
from tests.stores.make import HERE

__all__ = ["environ", "shell", "terminal"]  # fixtures

QUESTION = "Upgrade the store?"


@pytest.fixture
def folder(tmp_path):
    return str(shutil.copytree(HERE / "format-15" / "store", tmp_path / "old"))


@pytest.mark.parametrize("opening", [kvql.connect, kvql.open, kvql.Cache, kvql.ConnectionPool])
@pytest.mark.parametrize("sync", ["always", "checkpoint"])
def test_only_the_first_opening_warns(folder, opening, sync):
    with warnings.catch_warnings(record=True, action="always") as caught:
        for _ in range(2):
            opening(folder, sync=sync).close()
    assert [(one.category, one.filename) for one in caught] == [(kvql.DoubtWarning, __file__)]
    assert f"{folder} from format 15 to" in str(caught[0].message)


async def test_asyncio_warns(folder):
    with pytest.warns(kvql.DoubtWarning, match="from format 15"):
        await (await kvql.aio.connect(folder)).close()


def test_a_warning_that_is_raised_closes_the_folder(folder):
    with warnings.catch_warnings(action="error"), pytest.raises(kvql.DoubtWarning):
        kvql.connect(folder)
    kvql.connect(folder, sync="checkpoint").close()  # another sync mode is refused while the folder is open


def test_a_reader_neither_warns_nor_upgrades(folder):
    with warnings.catch_warnings(action="error", category=kvql.DoubtWarning):
        kvql.connect(folder, read_only=True).close()
    assert pending_upgrade(folder)[0] == 15


@pytest.mark.parametrize("arguments", [("--strict", "-c", "SELECT 1"), ()], ids=["command", "pipe"])
def test_a_script_gets_a_notice_and_no_question(folder, shell, arguments):
    done = shell(folder, *arguments, input="SELECT 1;")
    assert (done.returncode, done.stdout.split()[-1]) == (0, "1")
    assert done.stderr.startswith(f"NOTICE: converted the store in {folder} from format 15")
    assert done.stderr.count("\n") == 1 and pending_upgrade(folder) is None


@pytest.mark.long
@pytest.mark.parametrize("command", ["ping {old}", "migrate {scripts} {old} --status", "copy {old} {new} --all"])
def test_a_command_that_only_reads_keeps_the_format(folder, shell, tmp_path, command):
    scripts = tmp_path / "scripts"
    scripts.mkdir()
    (scripts / "001_first.kvql").write_text("PUT a 1;")
    done = shell(*command.format(old=folder, new=tmp_path / "new", scripts=scripts).split())
    assert done.returncode == 0, done.stderr
    assert pending_upgrade(folder)[0] == 15


@pytest.mark.long
@pytest.mark.parametrize(("answer", "upgrades"), [("y", True), ("", False), ("what?\rn", False)])
def test_the_prompt_asks_first(folder, terminal, answer, upgrades):
    screen = terminal(folder)
    screen.wait_for(QUESTION)
    assert pending_upgrade(folder) is not None
    screen.keys(f"{answer}\r")
    screen.wait_for("converted the store" if upgrades else "the store is open read-only")
    screen.wait_for("@main >")
    screen.keys("UPSERT a 1;\r")
    screen.wait_for("1 pair" if upgrades else "25006")
    screen.control_d()
    assert screen.leave() == 0
    assert (pending_upgrade(folder) is None) == upgrades


@pytest.mark.long
def test_leaving_at_the_question_changes_nothing(folder, terminal):
    screen = terminal(folder)
    screen.wait_for(QUESTION)
    screen.keys("\x04")
    assert screen.leave() == 0
    assert pending_upgrade(folder) is not None


@pytest.mark.long
@pytest.mark.parametrize("arguments", [("--read-only",), ("-c", "SELECT 'no question'")])
def test_a_terminal_alone_causes_no_question(folder, terminal, arguments):
    screen = terminal(folder, *arguments)
    assert QUESTION not in screen.wait_for("no question" if "-c" in arguments else "@main >")
