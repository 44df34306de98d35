"""Within one boot, opening a store is as careful about a jump of the clock as a running store is."""

import os
import subprocess
import sys
import time
from contextlib import ExitStack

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


def test_the_clock_is_trusted_once_a_rebooted_machine_has_had_time_to_set_it(command, monkeypatch):
    monkeypatch.setattr(uptime, "boot", lambda: "another boot")
    assert command(121, WRONG_S) == WRONG_S


@pytest.mark.guarantee("commit-order")
@pytest.mark.parametrize("wrong_s", [8 * 3600, WRONG_S])
def test_a_wrong_clock_just_after_a_reboot_is_not_followed(command, monkeypatch, wrong_s):
    monkeypatch.setattr(uptime, "boot", lambda: "another boot")
    assert [command(1, wrong_s), command(20, wrong_s), command(20, 0)] == [-1, -1, 0]


@pytest.mark.parametrize("down_s", [3600, WRONG_S])
@pytest.mark.parametrize("has_backup", [False, True])
def test_downtime_only_delays_erasure(machine, tmp_path, monkeypatch, caplog, down_s, has_backup):
    def opened():
        clock = machine.clock()
        opening.in_folder(str(tmp_path), clock).close_now()
        assert clock.statement_time() == machine.true
        return clock

    opened()
    monkeypatch.setattr(uptime, "boot", lambda: "another boot")
    machine.begun += down_s * SECOND
    if has_backup:  # its process reads the clock first
        clock_file.start(machine.clock(), OsFiles(), str(tmp_path), 0, may_write=True)
    for _ in range(2):
        machine.wait(10)
        clock = opened()
        assert clock.now() < machine.true - (down_s - 60) * SECOND
    machine.wait(60)
    assert clock.now() == opened().now() == machine.true
    assert not caplog.records


def test_a_store_that_is_only_used_just_after_each_boot_still_erases(command, monkeypatch):
    ahead_days = []
    for days in (1, 2, 3):
        monkeypatch.setattr(uptime, "boot", lambda days=days: f"boot {days}")
        ahead_days.append(round(command(1, days * DAY_S) / DAY_S))
    assert ahead_days == [0, 1, 2]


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


@pytest.mark.guarantee("commit-order")
def test_a_program_that_starts_at_boot_under_a_wrong_clock_erases_nothing(tmp_path, monkeypatch):
    def wrong_run():
        booted = uptime.from_kernel()
        monkeypatch.setattr(uptime, "boot", lambda: "another boot")
        monkeypatch.setattr(uptime, "from_kernel", lambda real=uptime.from_kernel: real() - booted + SECOND)
        with time_machine.travel(time.time() + WRONG_S), kvql.connect(tmp_path, autocommit=True) as con:
            con.executescript("UPSERT c 3; VACUUM")

    if uptime.from_kernel() is None:
        pytest.skip("the uptime of this system can't be simulated")
    check_no_damage(tmp_path, wrong_run)


@pytest.fixture
def reboot(monkeypatch):
    """Return a function that simulates a reboot after a day of downtime."""
    if uptime.from_kernel() is None:
        pytest.skip("the uptime of this system can't be simulated")

    def run():
        booted = uptime.from_kernel()
        monkeypatch.setattr(uptime, "boot", lambda: "another boot")
        monkeypatch.setattr(uptime, "from_kernel", lambda real=uptime.from_kernel: real() - booted + SECOND)
        stack.enter_context(time_machine.travel(time.time() + DAY_S))

    with ExitStack() as stack:
        yield run


@pytest.mark.parametrize("purge", ["PURGE FROM", "PURGE HISTORY FROM"])
@pytest.mark.parametrize("condition", ["key = 'gone'", "key <> 'kept' AND key.created_at < now() - INTERVAL '1 hour'"])
@pytest.mark.parametrize("write", ["UPSERT gone 'PERSONAL' TTL 1h", "PUSH gone 'PERSONAL'; EXPIRE gone 1h"])
def test_purge_erases_a_pair_that_expired_before_a_reboot(tmp_path, reboot, purge, condition, write):
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript(f"{write}; UPSERT kept 1")
    reboot()
    with kvql.connect(tmp_path, autocommit=True) as con:
        assert con.execute("SELECT key").fetchall() == [("kept",)]
        assert con.execute(f"{purge} main WHERE {condition}").rowcount == 1
        assert con.execute("SELECT key").fetchall() == [("kept",)]
        con.execute("PUT gone 2")
        assert con.execute("SELECT value FROM HISTORY OF main WHERE key = 'gone'").fetchall() == [(2,)]
    assert not [file.name for file in tmp_path.iterdir() if b"PERSONAL" in file.read_bytes()]
