"""``kvql-server reset-time`` returns a store that was years ahead to the present, without losing anything."""

from __future__ import annotations

import shutil
import time
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result
from kvql_server.engines.base import Put, Removed
from kvql_server.engines.disk.log import SyncMode
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.engines.hashtable import HashTableEngine
from kvql_server.main import main
from kvql_server.system import exits
from kvql_server.system.clock import ManualClock
from kvql_server.tools import reset_time
from kvql_server.tools.verify.check_store import examine

import kvql
from kvql.errors import Error
from kvql.values import from_micros
from tests.folders import Opener, as_server
from tests.hash_tables import abandon, commit, step
from tests.machine import DAY_S, SECOND, YEAR_S
from tests.openers import ALL, seeds
from tests.repetitions import enough
from tests.server.engines.crash_states import Judged
from tests.server.engines.fake_disk import Disk, PowerLoss
from tests.server.engines.workload import BEFORE_ALL, FOLDER, HISTORIES, Pair, Workload, pair_of, picture
from tests.server.timed import TimedStore


def run(*arguments: object) -> Result:
    return CliRunner().invoke(main, [str(each) for each in arguments])


@pytest.mark.guarantee("commit-order")
def test_the_store_is_back_in_the_present(tmp_path: Path) -> None:
    store = TimedStore("hashtable", tmp_path)
    store("CREATE NAMESPACE gone WITH (history = '6000d'); USE gone; PUT k 1; CREATE NAMESPACE brief")
    store("CREATE NAMESPACE shop WITH (history = '6000d'); USE shop; PUT a 1; PUT long 1 TTL 6000d")
    store.clock.advance(60)
    store("UPDATE a 2")
    right = store.clock.now()
    store.clock.advance(10 * YEAR_S)
    wrong = store.clock.now()
    store("UPDATE a 3; PUT b 1; PUT short 1 TTL 10m")
    store.clock.advance(60)
    store("UPDATE a 4; DROP NAMESPACE gone; DROP NAMESPACE brief")
    store.engine.close_now()
    now = right + DAY_S * SECOND
    reset_time.reset(OsFiles(), str(tmp_path / "store"), now)
    store.clock = type(store.clock)(now)
    store.open()
    assert store.clock.now() == now
    assert store("USE shop; SELECT key, value FROM shop") == [("a", 4), ("b", 1), ("long", 1), ("short", 1)]
    assert store("SELECT value FROM HISTORY OF shop WHERE key = 'a'") == [(1,), (2,), (3,), (4,)]
    (at,) = store("SELECT key.updated_at FROM shop WHERE key = 'b'")[0]
    assert at == from_micros(now - 60 * SECOND), "a minute before the newest commit, which is now"
    for micros, value in ((right, 2), (now - 61 * SECOND, 2), (now - 60 * SECOND, 3), (now, 4)):
        assert store("SELECT value FROM shop AS OF TIMESTAMP ? WHERE key = 'a'", [from_micros(micros)]) == [(value,)]
    with pytest.raises(Error, match="future"):
        store("SELECT value FROM shop AS OF TIMESTAMP ?", [from_micros(wrong)])
    store("RESTORE NAMESPACE gone")
    assert store("SELECT value FROM gone AS OF TIMESTAMP ?", [from_micros(right)]) == [(1,)]
    store.clock.advance(9 * 60 + 1)
    store.engine.tick()
    assert store("SELECT key FROM shop") == [("a",), ("b",), ("long",)], "it had nine minutes left"
    store.clock.advance(3600)
    with pytest.raises(Error, match="there is no dropped namespace brief"):
        store("RESTORE NAMESPACE brief")
    store.close()


def timeless(pair: Pair) -> Pair:
    lives = None if pair.expires_at is None else pair.expires_at - pair.updated_at
    return pair._replace(created_at=0, updated_at=0, expires_at=lives)


async def history(engine: HashTableEngine, namespace: str) -> list[tuple[str, int, Pair | None]]:
    """Return all states of all keys."""
    snapshot = engine.snapshot(time=BEFORE_ALL)
    pages = [page async for page in snapshot.history(namespace)]
    snapshot.close()
    return [
        (key, state.revision, None if isinstance(state, Removed) else timeless(pair_of(state)))
        for page in pages
        for key, state in page
    ]


def seen(disk: Disk, now: int) -> tuple[Any, ...]:
    """Return everything that can be read except times. Expiry is relative to the commit."""
    engine = as_server(FOLDER, files=disk, clock=ManualClock(now))

    pairs = {name: timeless(pair) for name, pair in picture(engine).items()}
    states = [step(history(engine, namespace)) for namespace in HISTORIES]
    for journal in engine._store.journals.values():
        times = [record.meta.time for record in journal.records(journal.floor, journal.newest)]
        assert times == sorted(times)
    revision = engine.status()["revision"]
    abandon(engine)
    return revision, pairs, states


@pytest.mark.guarantee("commit-order")
@seeds(enough(3, soak=4), quick=0, openers=ALL)
def test_nothing_is_lost_by_a_power_loss_at_any_call(open_folder: Opener, seed: int) -> None:
    work = Workload(open_folder, seed, None, 40, lambda photo: None)
    work.run()
    whole, now = work.disk.killed(), work.machine.true
    mode: SyncMode = "interval" if seed % 3 else "always"
    engine = open_folder(FOLDER, files=whole, clock=ManualClock(now + 30 * YEAR_S * SECOND), sync=mode)
    for n in range(4):
        engine._clock.advance(1)
        commit(engine, Put("a", f"k{n}", "much later", now + (31 * YEAR_S + n) * SECOND), Put("b", f"k{n}", n))
    if seed % 2:
        engine.checkpoint()
    engine._log.flush()
    abandon(engine)
    whole.killed()
    before = seen(whole.photo(), now)
    judged = Judged()
    for call in range(1, 1000):
        disk = whole.photo()
        disk.die_at(call)
        try:
            reset_time.reset(disk, FOLDER, now)
        except PowerLoss:
            disk = disk.crashed(work.rng)
            if judged.has(disk, now):  # most calls only read
                continue
            with judged.adding(disk, now):
                assert seen(disk.photo(), now) == before
                reset_time.reset(disk, FOLDER, now)
        else:
            break
    disk.heal()
    assert call > 10
    assert examine(disk, FOLDER).effect is None
    assert reset_time.read(disk, FOLDER, now).time == now
    assert seen(disk, now) == before


def test_the_command(tmp_path: Path) -> None:
    store = tmp_path / "store"
    clock = ManualClock(time.time_ns() // 1000 + 10 * YEAR_S * SECOND)
    engine = as_server(store, clock=clock)
    commit(engine, Put("a", "k", 1))
    engine.close_now()
    before = {path.name: path.read_bytes() for path in store.iterdir()}
    assert (
        f"ahead of the system clock; to correct it, stop the server and run kvql-server reset-time {store}\n"
        in run("status", store).output
    )
    asked = run("reset-time", store)
    assert asked.exit_code == exits.USAGE and "reset-time requires confirmation" in asked.output
    assert {path.name: path.read_bytes() for path in store.iterdir()} == before
    done = run("reset-time", store, "--yes")
    assert done.exit_code == 0 and "ahead of the system clock, which reads" in done.output
    old = tmp_path / "old"
    old.mkdir()
    for path in store.glob("*.before-repair"):
        (old / path.stem).write_bytes(path.read_bytes())
    assert "ahead" in run("status", old).output and run("verify", old).exit_code == 0
    assert "ahead" not in run("status", store).output and run("verify", store).exit_code == 0
    assert "nothing was changed" in run("reset-time", store, "--yes").output
    assert run("reset-time", tmp_path).exit_code == exits.FOLDER


def reset_after(folder: Path, right: str, wrong: str) -> TimedStore:
    """Run one script with the right clock, and one nine hours ahead. Reset the store to a minute after the first."""
    store = TimedStore("hashtable", folder)
    store(f"USE shop; {right}")
    now = store.clock.now() + 60 * SECOND
    store.clock.advance(9 * 3600)
    store(wrong)
    store.engine.checkpoint()
    store.engine.close_now()
    reset_time.reset(OsFiles(), str(folder / "store"), now)
    verified = run("verify", folder / "store")
    assert verified.exit_code == 0, verified.output
    store.clock = type(store.clock)(now)
    store.open()
    return store


@pytest.mark.parametrize(
    ("right", "wrong", "minutes"),
    [
        ("PUT k 1 TTL 10h", "UPDATE k 2; UPDATE k 3", 599),
        ("PUT k 1 TTL 10h", "RENAME KEY k TO other", 599),
        ("PUT k 1 TTL 10h", "EXPIRE k 2h; UPDATE k 2", 120),
        ("CREATE NAMESPACE shop WITH (history = '0s'); PUT k 1 TTL 10h", "UPDATE k 2", 60),
        ("PUSH k 1; EXPIRE k 10h", "PUSH k 2", 599),
        ("PUSH k 1", "EXPIRE k 2h", 120),
    ],
)
def test_an_expiry_moves_with_the_commit_that_set_it(right: str, wrong: str, minutes: int, tmp_path: Path) -> None:
    with closing(reset_after(tmp_path, right, wrong)) as store:
        ends = from_micros(store.clock.now() + minutes * 60 * SECOND)
        assert store("SELECT key.expires_at FROM shop") == [(ends,)]


@pytest.mark.long
def test_stranded_jobs_are_listed_with_a_statement_that_fixes_them(tmp_path: Path) -> None:
    store = TimedStore("hashtable", tmp_path)
    store.clock = type(store.clock)(time.time_ns() // 1000 - 60 * SECOND)
    store.engine.close_now()
    shutil.rmtree(tmp_path / "store")
    store.open()
    queue = '"mail -- Out"'
    insert = f"INSERT INTO {queue} (job, due) VALUES"
    store(f"CREATE QUEUE calm; INSERT INTO calm (job) VALUES (1); CREATE QUEUE {queue}")
    store(f"{insert} ('taken', now()), ('scheduled', now() + 405d), ('deleted', now())")
    store.clock.advance(400 * DAY_S)
    store(f"TAKE FROM {queue} FOR 1h; DELETE FROM {queue} WHERE id = 3")
    store(f"{insert} ('pushed', now()), ('delayed', now() + 10d)")
    store.engine.close_now()

    done = run("reset-time", tmp_path / "store", "--yes")
    *_, heading, statement = done.output.splitlines()
    assert heading == "queue mail -- Out has 3 jobs stranded in the future; to fix this, run:"
    assert "calm" not in done.output
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        assert [con.execute(statement).rowcount for _ in range(2)] == [3, 0]
        days = f"SELECT job, round(extract(epoch FROM due - now()) / 86400)::int FROM {queue} ORDER BY id"
        assert con.execute(days).fetchall() == [("taken", 0), ("scheduled", 405), ("pushed", 0), ("delayed", 10)]
        assert {con.execute(f"TAKE FROM {queue}").fetchone()[1] for _ in range(2)} == {"taken", "pushed"}
