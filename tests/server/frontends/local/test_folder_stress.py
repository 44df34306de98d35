"""A folder stays right and usable beside idle, dead and suspended programs, signals, other users and a full disk."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import itertools
import multiprocessing
import os
import pickle
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner
from kvql_server.engines import base
from kvql_server.engines.disk import log, os_files, program_lock
from kvql_server.engines.hashtable.lsm.file import Layer
from kvql_server.engines.hashtable.multiprocess import following, writers
from kvql_server.engines.hashtable.store import Store
from kvql_server.tools.commands import verify

import kvql
import kvql.aio
from tests.kvql.client.forking import in_child
from tests.server.frontends.local.test_programs import Program, contents, engine, refusal
from tests.server.frontends.local.test_programs import folder as folder
from tests.server.frontends.local.test_programs import program as program
from tests.servers import WAIT_S

pytestmark = pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")
HOUR_US = 3_600_000_000


def later(connection: kvql.Connection, hours: int) -> None:
    clock = engine(connection)._clock
    clock.advance_to(clock.now() + hours * HOUR_US)


def one(connection: kvql.Connection, statement: str) -> Any:
    return connection.execute(statement).fetchall()[0][0]


def has_secret(folder: Path) -> bool:
    return b"a secret" in b"".join(contents(folder).values())


# ── the limits of the history ─────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.guarantee("retention")
@pytest.mark.parametrize("is_new", [False, True])
def test_an_idle_program_keeps_history_by_the_new_size(program: Program, is_new: bool) -> None:
    writer, idle = program(), program()
    if not is_new:
        writer.execute("CREATE NAMESPACE docs WITH (history_bytes = 1100000)")
    idle.execute("PUT a 1")
    limit = "ALTER NAMESPACE docs SET" if not is_new else "CREATE NAMESPACE docs WITH"
    writer.execute(f"{limit} (history_bytes = 1000000000, history = '30d')")
    engine(writer).runner.on_growth = None  # a layer would let the idle program open the store again
    writer.execute("INSERT INTO docs SELECT 'k' || n, repeat('x', 20000) FROM generate_series(1, 100) AS n")
    before = one(writer, "SELECT max(key.revision) FROM docs")
    writer.execute("DELETE FROM docs")
    writer.execute("INSERT INTO docs VALUES ('later', 1)")
    later(idle, 8 * 24)
    idle.execute("VACUUM")
    assert one(program(), f"SELECT count(*) FROM docs AS OF REVISION {before}") == 100


@pytest.mark.parametrize("act", [lambda idle: idle.close(), lambda idle: engine(idle).tick() or idle.execute("VACUUM")])
def test_an_idle_program_keeps_history_by_the_new_time(program: Program, act: Callable[..., object]) -> None:
    writer, idle = program(), program()
    writer.execute("PUT a 1")
    before = one(writer, "SELECT key.revision")
    writer.execute("DELETE a")
    assert idle.get("a") is None
    writer.execute("ALTER NAMESPACE main SET (history = '30d')")
    later(idle, 8 * 24)
    act(idle)
    assert one(program(), f"SELECT value FROM main AS OF REVISION {before}") == 1


# ── dead and interrupted writers ──────────────────────────────────────────────────────────────────────────────────


def die_before_publishing(connection: kvql.Connection, statement: str) -> None:
    if not (child := os.fork()):
        try:
            connection.execute("COUNT")
            setattr(following.Following, "publish_end", lambda _: os._exit(0))  # noqa: B010 - a method
            connection.execute(statement)
        finally:
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0


@pytest.mark.guarantee("shared-folders")
@pytest.mark.parametrize("read_only", [False, True])
@pytest.mark.parametrize("is_new", [False, True])
def test_what_a_read_shows_after_a_death_is_final(program: Program, read_only: bool, is_new: bool) -> None:
    writer = program()
    writer.execute("PUT n 0")
    writer.execute("VACUUM")
    reader = program(read_only=read_only)
    for n in (1, 2):
        die_before_publishing(writer, "UPDATE n (value + 1)")
        reader = program(read_only=read_only) if is_new else reader
        assert reader.get("n") == reader.get("n") == n
        writer.execute("UPSERT unrelated 1")
        assert reader.get("n") == writer.get("n") == n


def test_a_read_during_the_repair_shows_the_commit_of_the_dead(
    program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer, reader, seen, repair = program(), program(), [], writers.Sharing._repair
    writer.execute("PUT n 0")
    die_before_publishing(writer, "UPDATE n 1")
    monkeypatch.setattr(writers.Sharing, "_repair", lambda self: (seen.append(reader.get("n")), repair(self)))
    writer.execute("PUT a 1")
    reader.execute("UPDATE n (value + 1)")
    assert (seen, writer.get("n")) == ([1], 2)


class TimeLimit(Exception):
    pass


def time_limit(*_: object) -> None:
    raise TimeLimit


@pytest.mark.guarantee("signal-handlers")
@pytest.mark.parametrize("number", [signal.SIGUSR1, signal.SIGQUIT, signal.SIGXCPU, max(signal.valid_signals())])
def test_no_signal_interrupts_a_commit(folder: Path, number: int, monkeypatch: pytest.MonkeyPatch) -> None:
    put = Store.put
    with kvql.open(folder, sync="interval") as store:
        store["n"] = 0
        before = signal.signal(number, time_limit)
        try:
            with monkeypatch.context() as patch, pytest.raises(TimeLimit):
                patch.setattr(Store, "put", lambda *given: signal.raise_signal(number) or put(*given))
                store["n"] = 1
            assert signal.getsignal(number) is time_limit
        finally:
            signal.signal(number, before)
        assert store.incr("n") == 2


@pytest.mark.guarantee("signal-handlers")
@pytest.mark.parametrize(("kind", "name", "kept"), [(Store, "put", 0), (log.Log, "_sync", 1)])
def test_a_program_goes_on_after_a_failed_commit(
    program: Program, kind: type, name: str, kept: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer, other = program(), program()
    writer.execute("PUT n 0")
    writer.execute("VACUUM")
    with monkeypatch.context() as patch, pytest.raises((TimeLimit, kvql.Error)):
        patch.setattr(kind, name, time_limit)
        writer.execute("UPDATE n 1")
    assert writer.get("n") == other.get("n") == kept
    writer.execute("UPDATE n (value + 10)")
    assert other.get("n") == kept + 10


@pytest.mark.parametrize("kind", ["store", "connection"])
def test_an_exception_at_any_call_loses_no_connection_and_leaves_no_transaction(kind: str) -> None:
    def interrupt(frame: Any, event: str, _: object) -> None:
        nonlocal left
        # Python itself cannot protect the first instruction of ``__exit__``
        is_open = kind == "store" or (event, frame.f_code.co_name) != ("call", "__exit__")
        if is_open and event in ("call", "c_return") and frame.f_code.co_filename.endswith(files):
            left -= 1
            if not left:
                signal.raise_signal(signal.SIGUSR1)

    def work(owner: Any) -> None:
        sys.setprofile(interrupt)
        try:
            with owner.transaction():
                pass
        finally:
            sys.setprofile(None)

    files = ("kvql/pool.py", "kvql/mapping/store.py", "_sync/transaction.py", "_sync/connection.py", "client/lane.py")
    before, left = signal.signal(signal.SIGUSR1, time_limit), 0
    try:
        with kvql.open(":memory:", timeout=0) as store:
            store["a"] = 1
            with store.connection() as connection:
                pass
            for count in itertools.count(1):
                left = count
                with suppress(TimeLimit):
                    work(store if kind == "store" else connection)
                assert connection.transaction_state == "none" and store["a"] == 1
                if left > 0:
                    break
            assert count > 20
    finally:
        signal.signal(signal.SIGUSR1, before)


# ── erasing ───────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
@pytest.mark.parametrize("sync", ["always", "interval"])
@pytest.mark.parametrize("autocommit", [False, True])
def test_purge_erases_while_many_pairs_have_expired(folder: Path, sync: str, autocommit: bool) -> None:
    with kvql.connect(folder, autocommit=autocommit, sync=sync) as connection:
        connection.execute("INSERT INTO cards VALUES ('ann', 'a secret')")
        connection.execute("INSERT INTO cache SELECT 'k' || n, n FROM generate_series(1, 7000) AS n TTL 1h")
        connection.commit()
        connection.execute("VACUUM") if autocommit else connection.execute("COUNT")
        later(connection, 2)
        connection.execute("DROP NAMESPACE cards PURGE")
        connection.commit()
        assert not has_secret(folder)


def test_vacuum_erases_a_namespace_that_cannot_be_restored(program: Program, folder: Path) -> None:
    connection = program()
    connection.execute("INSERT INTO cards VALUES ('ann', 'a secret')")
    connection.execute("DROP NAMESPACE cards")
    connection.execute("VACUUM")
    assert has_secret(folder)
    later(connection, 7 * 24 + 1)
    connection.execute("VACUUM")
    assert not has_secret(folder)


def test_purge_fails_if_the_log_has_no_space_for_the_removal(
    program: Program, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    connection, reserve = program(), log.Log.reserve
    connection.execute("INSERT INTO cards VALUES ('ann', 'a secret')")
    last = engine(connection)._store.revision + 1

    def until_full(self: log.Log, size: int, limit: None) -> None:
        if engine(connection)._store.revision >= last:
            raise base.StoreFull("no space")
        reserve(self, size, limit)

    with monkeypatch.context() as patch:
        patch.setattr(log.Log, "reserve", until_full)
        assert "still in the files" in refusal(connection.execute, "DROP NAMESPACE cards PURGE").message
        assert refusal(connection.execute, "VACUUM").sqlstate == "53100"
    connection.execute("VACUUM")
    assert not has_secret(folder)


# ── other users ───────────────────────────────────────────────────────────────────────────────────────────────────


def test_new_files_get_the_mode_of_the_store(folder: Path) -> None:
    with kvql.open(folder) as store:
        store["a"] = 1
    assert {path.stat().st_mode & 0o777 for path in folder.iterdir()} == {0o600}
    for path in folder.iterdir():
        path.chmod(0o644)
    with kvql.connect(folder, autocommit=True) as connection:
        connection.execute("VACUUM")
    assert {path.stat().st_mode & 0o777 for path in folder.iterdir()} == {0o644}


def test_a_new_file_replaces_a_link_and_not_its_target(tmp_path: Path) -> None:
    (tmp_path / "other").write_text("kept")
    (tmp_path / "new").symlink_to("other")
    os_files.OsFiles().create(str(tmp_path / "new")).close()
    assert (tmp_path / "other").read_text() == "kept" and not (tmp_path / "new").is_symlink()


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_does_not_lock_the_owner_out() -> None:
    def owner() -> None:
        os.environ["USER"] = "nobody"
        os.setegid(65534)
        os.seteuid(65534)
        with kvql.connect(place, autocommit=True) as connection:
            connection.execute("UPDATE n (value + 1)")

    with tempfile.TemporaryDirectory() as place:  # other users cannot enter the folders of pytest
        os.chown(place, 65534, 65534)
        for n, statement in enumerate(["PUT n 0", "COUNT", "VACUUM"]):
            with kvql.connect(place, autocommit=True) as root:
                root.execute(statement)
                assert root.get("n") == n
                root.execute("UPDATE n (value + 0)")
            assert {(path.stat().st_uid, path.stat().st_gid) for path in Path(place).iterdir()} == {(65534, 65534)}
            in_child(owner)


# ── waiting ───────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_dict_opens_while_another_program_writes(
    program: Program, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(writers, "WAIT_S", 0)
    writer = program()
    writer.execute("PUT a 1")
    engine(writer).sharing.hold()
    with kvql.open(folder) as store:
        assert store["a"] == 1


@pytest.mark.parametrize("read_only", [False, True])
def test_connecting_obeys_its_timeout(program: Program, folder: Path, read_only: bool) -> None:
    async def connect() -> None:
        with pytest.raises(kvql.Error, match="opening or closing"):
            await kvql.aio.connect(folder, read_only=read_only, timeout=0.01)
        asyncio.get_running_loop().call_soon(os.close, opening)
        async with kvql.aio.connect(folder, read_only=read_only, timeout=WAIT_S) as connection:
            assert await connection.get("a") == 1

    program().execute("PUT a 1")
    opening = os.open(folder, os.O_RDONLY)
    fcntl.flock(opening, fcntl.LOCK_EX)
    assert refusal(lambda: program(read_only=read_only, timeout=0.01)).sqlstate == "08001"
    asyncio.run(connect())


def test_tasks_run_while_a_write_waits(program: Program, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def in_transaction(connection: kvql.aio.Connection) -> None:
        async with connection.transaction() as transaction:
            await transaction.execute("PUT t 1")

    async def main() -> None:
        async with kvql.aio.connect(folder) as connection:
            for waiting in (connection.execute("PUT never 1"), in_transaction(connection)):
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(waiting, 0.02)
            with pytest.raises(kvql.Error, match="cancel"):
                await connection.execute("PUT never 1", timeout=0.02)
            with monkeypatch.context() as patch, pytest.raises(kvql.Error, match="it is held by"):
                patch.setattr(writers, "WAIT_S", 0.02)
                await connection.execute("PUT never 1")
            rows = [(n,) for n in range(50)]
            many = connection.executemany("UPDATE main SET value = ? WHERE key = 'n'", rows)
            writes = asyncio.gather(many, connection.execute("PUT a 1"), in_transaction(connection))
            await asyncio.sleep(0.02)
            assert await connection.get("n") == -1
            engine(other).sharing.release()
            await writes

    other = program()
    other.execute("PUT n -1")
    engine(other).sharing.hold()
    asyncio.run(main())
    assert other.execute("SHOW DATA").fetchall() == [("a", 1), ("n", 49), ("t", 1)]


@pytest.mark.parametrize("in_layer", [False, True])
def test_a_read_does_not_wait_for_a_pair_that_expired_before_the_write(
    program: Program, in_layer: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(writers, "EXTEND_S", WAIT_S)
    writer = program()
    for statement in ("PUT a 1", "PUT b 1 TTL 1h", "PUT c 1 TTL 9h", "VACUUM" if in_layer else "COUNT"):
        writer.execute(statement)
    reader = program()
    later(writer, 2)
    later(reader, 3)
    engine(writer).sharing.hold()
    monkeypatch.setattr(program_lock.time, "sleep", time_limit)
    assert reader.execute("SHOW KEYS").fetchall() == [("a",), ("c",)]


def test_the_history_has_a_pair_that_has_expired_but_is_not_removed(program: Program) -> None:
    program().execute("CREATE NAMESPACE main WITH (history = '5h')")
    program().execute("PUT a 1 TTL 1h")
    reader = program(read_only=True)
    later(reader, 2)
    assert reader.get("a") is None and one(reader, "SELECT count(*) FROM HISTORY OF main") == 1
    later(reader, 5)
    assert one(reader, "SELECT count(*) FROM HISTORY OF main") == 0


# ── other folders and processes ───────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("options", [{}, {"read_only": True}, {"sync": "interval"}])
def test_a_removed_folder_does_not_come_back(
    folder: Path, options: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(writers, "CHECK_S", 0)
    with kvql.open(folder) as store:
        store["old"] = 1
    with kvql.open(folder, **options) as old:
        assert old["old"] == 1
        shutil.rmtree(folder)
        with kvql.open(folder) as new:
            new["new"] = 1
        with kvql.open(folder, **options) as new:
            assert dict(new) == {"new": 1}
        if "sync" not in options:
            assert "removed or replaced" in refusal(old.get, "old").message
    with kvql.open(folder) as new:
        assert dict(new) == {"new": 1}


@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_child_that_ends_normally_writes_its_commits(folder: Path, is_dropped: bool) -> None:
    def child() -> None:
        log.INTERVAL_S = WAIT_S  # type: ignore[misc]  # only the end of the process may write
        store = kvql.open(folder, sync="interval")
        store["a"] = 1
        kept.extend([] if is_dropped else [store])

    kept: list[kvql.Store] = []
    process = multiprocessing.get_context("fork").Process(target=child)
    process.start()
    process.join(WAIT_S)
    with kvql.open(folder) as store:
        assert dict(store) == {"a": 1}


def test_a_store_can_be_pickled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with kvql.open("store", namespace="shop") as store:
        monkeypatch.chdir("store")
        with pickle.loads(pickle.dumps(store)) as copy:  # noqa: S301 - the bytes are our own
            copy["big"] = 2**63
        assert store["big"] == 2**63
    with kvql.open(":memory:") as store, pytest.raises(TypeError, match=":memory:"):
        pickle.dumps(store)


# ── a full disk ───────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.guarantee("full-disk")
@pytest.mark.long
@pytest.mark.parametrize("sync", ["always", "interval"])
def test_a_full_disk_can_be_freed(folder: Path, sync: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def used() -> int:
        return sum(path.stat().st_size for path in folder.iterdir())

    def disk(_: int) -> SimpleNamespace:
        assert used() <= size
        return SimpleNamespace(f_frsize=1, f_blocks=size, f_bavail=size - used(), f_bfree=size - used())

    size = 6 << 20
    monkeypatch.setattr(os, "fstatvfs", disk)
    with kvql.open(folder, sync=sync, namespace="orders") as orders:
        orders["a"] = 1
    for _ in range(2):
        with kvql.open(folder, sync=sync) as cache:
            for length in (100_000, 1000, 1):
                with pytest.raises(kvql.Error, match=r"full|space"):
                    for n in range(1000):
                        cache[f"k{length}-{n}"] = bytes(length)
        with kvql.connect(folder, autocommit=True, sync=sync) as connection:
            assert used() > size // 2 and connection.get("k100000-0") == bytes(100_000)
            connection.execute("DELETE FROM main")
            connection.execute("DROP NAMESPACE main PURGE")
            assert used() < size // 4 and one(connection, "SELECT value FROM orders") == 1


def test_a_program_reads_on_a_full_disk_and_writes_when_there_is_space(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with kvql.open(folder) as store:
        store["a"] = 1
    monkeypatch.setattr(os, "pwrite", full)
    with kvql.open(folder) as store:
        assert store["a"] == 1 and refusal(store.incr, "a").sqlstate == "53100" and store["a"] == 1
        monkeypatch.undo()
        assert store.incr("a") == 2
    with kvql.open(folder) as store:
        assert store["a"] == 2


# ── damage ────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.guarantee("corruption")
@pytest.mark.long
@pytest.mark.parametrize("cure", ["DROP NAMESPACE cache PURGE", "TRUNCATE NAMESPACE cache"])
@pytest.mark.parametrize("piece", ["block", "bucket", "expiry"])
@pytest.mark.parametrize(
    "last", ["COUNT", "UPDATE cache SET value = 'new' WHERE key = 'k150'", "DELETE FROM cache WHERE key < 'k160'"]
)
def test_damage_stays_in_its_namespace(folder: Path, piece: str, last: str, cure: str) -> None:
    def answers(connection: kvql.Connection) -> list[Any]:
        found = []
        for query in ("count(*) FROM cache", "* FROM cache", "value FROM cache WHERE key = 'k150'"):
            try:
                found.append(connection.execute("SELECT " + query).fetchall())
            except kvql.Error as e:
                found.append(e.sqlstate)
        return found

    with kvql.connect(folder, autocommit=True) as connection:
        connection.execute("INSERT INTO orders VALUES ('first', 1)")
        connection.execute("INSERT INTO cache SELECT 'k' || n, 'value' || n FROM generate_series(150, 399) AS n TTL 1h")
        connection.execute("VACUUM")
        connection.execute(last)
        right = answers(connection)
    (path,) = [path for path in folder.glob("*.kvt") if b"value150" in path.read_bytes()]
    (part,) = Layer.open(os_files.OsReader(), str(path)).sections["cache"].parts
    places = {"block": [part.offset], "expiry": [part.expiry[0].offset]}
    data = bytearray(path.read_bytes())
    for at in places.get(piece, range(part.buckets_at, part.list_at, part.bucket_bytes)):
        data[at + 12] ^= 1
    path.write_bytes(data)
    with kvql.connect(folder, read_only=True, autocommit=True) as reader:
        assert one(reader, "SELECT value FROM orders") == 1
        assert all(found in (expected, "XX001") for found, expected in zip(answers(reader), right, strict=True))
    for n in range(2):
        with kvql.connect(folder, autocommit=True, namespace="orders") as connection:
            later(connection, 2)
            connection.executemany("UPSERT ? 1", [(f"o{n}",) for n in range(300)])
            connection.execute("DELETE FROM orders WHERE key > 'o'")
            assert all(found in ([], [(0,)], "XX001") for found in answers(connection))
            assert {row[0]: row[2] for row in connection.execute("SHOW NAMESPACES")}["orders"] == 1
            if n:
                connection.execute(cure)
    with kvql.connect(folder, autocommit=True) as connection:
        connection.execute("INSERT INTO cache VALUES ('k150', 2)")
        connection.execute("VACUUM")
        assert answers(connection) == [[(1,)], [("k150", 2)], [(2,)]] and one(connection, "COUNT FROM orders") == 1
    assert CliRunner().invoke(verify, [str(folder)]).exit_code == 0
