"""Power loss anywhere in a workload, and again anywhere in the recovery.

``make soak ONLY=states`` runs many more.
"""

from __future__ import annotations

import random

import pytest
from kvql_server.engines.disk.log import SyncMode

from tests.folders import Opener, as_program, as_server, with_checkpoints
from tests.openers import case
from tests.repetitions import enough
from tests.server.engines import crash_states
from tests.server.engines.fake_disk import Change, Disk, Inode
from tests.server.engines.powerloss import Counts, explore

WORKLOADS = [(as_program, 0, "always"), (as_server, 1, "interval"), (as_program, 2, "checkpoint")]
STEPS = 16
STATES_MIN = 1_700
"""The fewest disk states that each workload must give."""


@pytest.mark.guarantee("durability", "atomicity", "crash-recovery", "commit-order", "time-travel")
@pytest.mark.long
@pytest.mark.parametrize(("open_folder", "seed", "mode"), WORKLOADS)
def test_every_state_that_a_crash_can_leave(open_folder: Opener, seed: int, mode: SyncMode) -> None:
    check_reach(explore(open_folder, seed, mode, STEPS), has_layers=True)


@pytest.mark.guarantee("durability")
@pytest.mark.long
@pytest.mark.parametrize("open_folder", [*enough([], soak=[as_program]), case(with_checkpoints)])
def test_every_state_with_another_mode_at_each_opening(open_folder: Opener) -> None:
    check_reach(explore(open_folder, 3, None, STEPS), has_layers=open_folder is as_program)


@pytest.mark.guarantee("consistent-results")
@pytest.mark.long
def test_every_state_while_a_server_saves_beside_commits() -> None:
    check_reach(explore(as_server, 3, "always", 21, busy=True), has_layers=True)


def check_reach(counts: Counts, *, has_layers: bool) -> None:
    print(counts)
    assert counts.all_states >= STATES_MIN and counts.kills > 100 and len(counts.shapes) > 20
    if has_layers:
        assert counts.layered > counts.openings // 2 and counts.merging > 0


def test_possible_outcomes_of_a_write() -> None:
    """A write can be lost, cut after 1, 4, 8 or 9 bytes, in the middle or before the last byte, replaced by zeros, or
    miss a sector."""
    inode = Inode(b"A" * 500)
    inode.change(Change(500, b"B" * 600))
    found = crash_states.of_file(inode, random.Random(0))
    assert found[0] == b"A" * 500 and found[1] == b"A" * 500 + b"B" * 600
    assert b"A" * 500 + bytes(600) in found
    for cut in (1, 4, 8, 9, 300, 599):
        assert b"A" * 500 + b"B" * cut in found
        assert b"A" * 500 + b"B" * cut + bytes(600 - cut) in found
    assert b"A" * 500 + bytes(12) + b"B" * 588 in found, "its first sector is lost"
    assert b"A" * 500 + b"B" * 12 + bytes(512) + b"B" * 76 in found
    assert b"A" * 500 + b"B" * 524 + bytes(76) in found


def test_possible_outcomes_of_several_writes() -> None:
    """Any write can be lost while later ones arrive, if they are in other sectors."""
    size = crash_states.SECTOR
    inode = Inode()
    for n, letter in enumerate((b"A", b"B", b"C")):
        inode.change(Change(n * size, letter * size))
    found = crash_states.of_file(inode, random.Random(0))
    for kept in range(8):
        parts = [letter * size if kept >> n & 1 else bytes(size) for n, letter in enumerate((b"A", b"B", b"C"))]
        assert any(data.ljust(3 * size, b"\0") == b"".join(parts) for data in found), parts


def test_a_write_arrives_with_earlier_writes_to_its_sector() -> None:
    inode = Inode()
    inode.change(Change(0, b"A" * 10))
    inode.change(Change(10, b"B" * 10))
    found = {data.rstrip(b"\0") for data in crash_states.of_file(inode, random.Random(0))}
    assert b"A" * 10 + b"B" * 10 in found and b"" in found
    assert all(data.startswith(b"A" * 10) for data in found if b"B" in data)


def test_possible_outcomes_of_changed_names() -> None:
    """Each created, renamed or removed name arrives or is lost. A rename is never half done."""
    disk = Disk.holding({"/old": b"1", "/gone": b"2"})
    disk.create("/new.tmp").write_at(b"3", 0)
    disk.rename("/new.tmp", "/old")
    disk.remove("/gone")
    seen: set[int] = set()
    found = list(crash_states.states(disk, random.Random(0), seen))
    names = {tuple(sorted(state)) for state in found}
    assert names == {("/gone", "/old"), ("/gone", "/new.tmp", "/old"), ("/old",), ("/new.tmp", "/old")}
    assert {state["/old"] for state in found} == {b"1", b"3", b"", b"\0"}
    disk.sync_folder("/")
    assert crash_states.worst(disk).names("/") == ["old"]


def test_only_the_bytes_of_files_that_were_removed_unread_make_no_new_state() -> None:
    files = {"/read": b"1", "/kept": b"2", "/renamed": b"3", "/removed": b"4"}
    disk = Disk.holding(files)
    judged = crash_states.Judged()
    with judged.adding(disk, "expected"):
        disk.open("/read")
        disk.remove("/read")
        disk.rename("/renamed", "/new")
        disk.remove("/removed")
    assert [path for path in files if judged.has(Disk.holding(files | {path: b"torn"}), "expected")] == ["/removed"]
    assert not judged.has(Disk.holding(files), "more is expected")
    del files["/removed"]
    assert not judged.has(Disk.holding(files), "expected")
