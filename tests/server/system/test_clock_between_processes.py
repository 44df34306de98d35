"""Within one boot, opening a store is as careful about a jump of the clock as a running store is."""

import os
import subprocess
import sys
import time

import pytest
import time_machine
from kvql_server.engines import opening
from kvql_server.engines.disk import clock_file
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.system import uptime

import kvql
from tests.machine import DAY_S, SECOND, Machine

pytestmark = pytest.mark.skipif(not uptime.boot(), reason="this system cannot detect a reboot")
WRONG_S = 400 * DAY_S


@pytest.fixture
def machine():
    return Machine()


@pytest.fixture(params=["program", "server"])
def command(request, machine, tmp_path):
    """Return a function that opens the store after a pause, with a clock that is wrong by some seconds. It returns
    by how many seconds the store's time is then ahead of the true time."""

    def run(after_s, wrong_s):
        machine.wait(after_s)
        machine.wrong_s = wrong_s
        clock = machine.clock()
        if request.param == "program":
            engine = opening.beside_others(str(tmp_path), clock, read_only=False, wait_s=1)
        else:
            engine = opening.in_folder(str(tmp_path), clock)
        ahead_s = round((clock.now() - machine.true) / SECOND)
        engine.close_now()
        return ahead_s

    run(1, 0)
    return run


@pytest.mark.guarantee("commit-order")
def test_one_wrong_run_is_not_followed(command):
    assert command(DAY_S, WRONG_S) == 0
    assert command(30, WRONG_S) == 0
    assert command(1, 0) == 0
    assert command(3600, WRONG_S) == 0, "the run with the right clock has ended the first wait"


@pytest.mark.guarantee("commit-order")
def test_a_corrected_clock_is_adopted_by_short_commands(command):
    assert [command(25, WRONG_S) for _ in range(5)] == [0, 0, 0, WRONG_S, WRONG_S]


def test_a_clock_that_jumps_before_each_command_is_followed_one_step_behind(command):
    assert [command(600, days * DAY_S) // DAY_S for days in (1, 2, 3, 3)] == [0, 1, 2, 3]


def test_the_smaller_of_two_jumps_is_adopted(command):
    assert [command(600, wrong_s) for wrong_s in (WRONG_S, 3600)] == [0, 3600]


def test_time_passes_while_the_store_is_closed(command):
    assert command(WRONG_S, 0) == 0
    assert command(1, 50) == 50, "a small step is followed at once"


def test_a_clock_that_is_far_behind_does_not_stop_the_time(command):
    assert command(100_000, -WRONG_S) == -1000, "1 % slower, like a running store"
    assert command(1, 0) == 0


def test_a_clock_that_is_far_behind_is_also_noticed_after_a_command_that_only_read(machine, tmp_path):
    def ahead_s(after_s, wrong_s):
        machine.wait(after_s)
        machine.wrong_s = wrong_s
        clock = machine.clock()
        clock_file.start(clock, OsFiles(), str(tmp_path), machine.begun, may_write=True)
        return round((clock.now() - machine.true) / SECOND)

    assert [ahead_s(0, 0), ahead_s(DAY_S, 0), ahead_s(100, -WRONG_S), ahead_s(1, 0)] == [0, 0, -1, 0]


def test_after_a_reboot_the_clock_is_trusted(command, monkeypatch):
    monkeypatch.setattr(uptime, "boot", lambda: "another boot")
    assert command(1, WRONG_S) == WRONG_S


@pytest.mark.parametrize("content", [b"", b"x" * 100, bytes(100)], ids=["empty", "text", "zeros"])
def test_a_damaged_file_is_replaced(command, tmp_path, content):
    (tmp_path / clock_file.NAME).write_bytes(content)
    assert [command(1, 3600), command(1, WRONG_S)] == [3600, 3600]


def test_a_running_store_saves_the_jump_that_it_has_followed(machine, tmp_path):
    clock = machine.clock()
    engine = opening.beside_others(str(tmp_path), clock, read_only=False, wait_s=1)
    machine.wrong_s = WRONG_S
    for _ in range(3):
        machine.wait(40)
        clock.now()
    second = machine.clock()
    opening.beside_others(str(tmp_path), second, read_only=False, wait_s=1).close_now()
    assert second.now() == clock.now() == machine.true + WRONG_S * SECOND
    engine.close_now()


def check_no_damage(folder, wrong_run):
    with kvql.connect(folder, autocommit=True) as con:
        con.executescript("UPSERT a 1, b 2; UPSERT token 'x' TTL 30d; DELETE a")
        mistake = con.last_revision
    wrong_run()
    with kvql.connect(folder, autocommit=True) as con:
        con.execute(f"RESTORE REVISION {mistake}")
        assert con.execute("SELECT key ORDER BY key").fetchall() == [("a",), ("b",), ("c",), ("token",)]


def test_time_machine(tmp_path):
    def wrong_run():
        with time_machine.travel(time.time() + WRONG_S), kvql.open(tmp_path) as store:
            store["c"] = 3

    check_no_damage(tmp_path, wrong_run)


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="faketime also shifts the uptime elsewhere")
def test_faketime(tmp_path):
    program = "import kvql, sys\nwith kvql.open(sys.argv[1]) as store: store['c'] = 3"
    command = ["faketime", "-f", "+400d", sys.executable, "-c", program, tmp_path]
    environment = {**os.environ, "NO_FAKE_STAT": "1"}
    check_no_damage(tmp_path, lambda: subprocess.run(command, env=environment, check=True, timeout=120))
