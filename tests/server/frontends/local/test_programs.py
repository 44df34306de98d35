"""Several programs use one folder, some of them only to read."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from itertools import cycle
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from kvql_server.engines import base
from kvql_server.engines.disk import program_lock
from kvql_server.engines.hashtable.multiprocess import following, writers
from kvql_server.frontends import local
from kvql_server.tools.commands import verify

import kvql
from tests.checkout import ROOT
from tests.folders import as_server, merge, save
from tests.hash_tables import commit, on_a_layer
from tests.isolation.append_clients import Client, History, IndexedClient, in_turns
from tests.isolation.appends import check
from tests.kvql.client.forking import in_child
from tests.repetitions import enough
from tests.server.engines.layers import tiny_layers
from tests.servers import WAIT_S, wait_until
from tests.shell.terminal import Terminal
from tests.soak import sharing

pytestmark = pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")
Program = Callable[..., kvql.Connection]


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return tmp_path / "store"


@pytest.fixture
def program(folder: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Program]:
    """Return a function that opens the folder as another program would: with an engine and locks of its own. Pairs
    leave its memory as soon as a layer has them."""
    tiny_layers(monkeypatch, pairs=64)
    with ExitStack() as stack:

        def connect(**options: Any) -> kvql.Connection:
            connection = stack.enter_context(kvql.connect(folder, **{"autocommit": True, **options}))
            local._open.clear()
            return connection

        yield connect


def engine(connection: kvql.Connection) -> Any:
    client: Any = connection._client
    return client._transport._store._shared.engine


def refusal(function: Callable[..., object], *arguments: object) -> kvql.Error:
    with pytest.raises(kvql.Error) as caught:
        function(*arguments)
    return caught.value


def contents(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir()}


@pytest.mark.guarantee("constraints")
def test_programs_see_the_pairs_and_the_catalog_of_each_other(program: Program) -> None:
    one, other = program(), program()
    assert other.get("a") is None
    one.execute("PUT a ?", [{"email": "x"}])
    one.execute("CREATE UNIQUE INDEX ON main (email)")
    one.execute("VACUUM")
    assert refusal(other.execute, "PUT b ?", [{"email": "x"}]).sqlstate == "23505"
    one.execute("ALTER NAMESPACE main SET (max_keys = 1)")
    assert refusal(other.execute, "PUT b ?", [{"email": "y"}]).sqlstate == "53400"


def test_transactions_of_two_programs_generate_different_keys(program: Program) -> None:
    one, other = program(autocommit=False), program(autocommit=False)
    one.execute("CREATE NAMESPACE t (n INTEGER)")
    one.commit()
    for each in (one, other, one):
        each.execute("INSERT INTO t (n) VALUES (1)")
    other.commit()
    one.commit()
    assert other.execute("COUNT FROM t").fetchone() == (3,)


def test_damage_in_the_published_log_is_reported(program: Program, folder: Path) -> None:
    one, other = program(), program()
    one.execute("PUT a 'a value'")
    (path,) = folder.glob("*.kvl")
    with path.open("r+b") as file:
        file.seek(path.read_bytes().index(b"a value"))
        file.write(b"A")
    for attempt in (lambda: other.get("a"), lambda: other.execute("PUT b 1"), program):
        assert refusal(attempt).sqlstate == "XX001"


def test_a_run_that_was_refused_leaves_nothing_in_the_index(program: Program) -> None:
    one, other = program(), program()
    one.execute("PUT a ?", [{"n": -1}])
    one.execute("CREATE UNIQUE INDEX ON main (n)")
    refusal(one.executemany, "PUT ? ?", [(f"k{n}", {"n": -1}) for n in range(100)])
    other.executemany("PUT ? ?", [(f"k{n}", {"n": n}) for n in range(100)])
    assert one.execute("SELECT key WHERE n = 7").fetchall() == [("k7",)]


@pytest.mark.guarantee("serializability")
@pytest.mark.long
@pytest.mark.parametrize("count", enough([200], soak=[200, 1500]))
@pytest.mark.parametrize("kind", [Client, IndexedClient])
def test_transactions_are_strictly_serializable(program: Program, kind: type[Client], count: int) -> None:
    """The first program writes checkpoints so often that the others must read the store again in their transactions."""
    connections = [program(namespace="t") for _ in range(5)]
    first, turns, history = connections[0], cycle(connections), History()

    ticked = engine(first)

    class Store:
        engine = ticked

        def connect(self) -> Any:
            return Checkpointing(next(turns))

    class Checkpointing:
        def __init__(self, connection: kvql.Connection) -> None:
            self._connection = connection

        def __getattr__(self, name: str) -> Any:
            if self._connection is first and len(history.transactions) % 40 == 0:
                for n in range(2):
                    spare.execute("UPSERT n ?", [n])
                    engine(spare).checkpoint()
            return getattr(self._connection, name)

    spare, before = program(), engine(connections[1])._store
    store: Any = Store()
    in_turns(store, history, count, 1, clients=5, kind=kind)
    assert not check(history.transactions)
    assert sum(t.outcome == "committed" for t in history.transactions) > count / 2 and history.conflicts
    assert engine(connections[1])._store is not before


@pytest.mark.guarantee("watches")
@pytest.mark.parametrize("read_only", [False, True])
@pytest.mark.parametrize("text", ["WATCH main", "WATCH main WHERE key = 'n'"])
def test_a_watch_gets_the_commits_of_others(program: Program, text: str, read_only: bool) -> None:
    writer = program()
    writer.execute("PUT n 0")
    with program(read_only=read_only).watch(text) as watch:
        for n in range(1, 8):
            writer.execute("UPDATE n ?", [n])
            if n in (3, 4, 5):  # the watcher misses whole files of the log
                engine(writer).checkpoint()
            if n in (1, 6, 7):
                expected = {1: [1], 6: [2, 3, 4, 5, 6], 7: [7]}[n]
                assert [getattr(watch.next(WAIT_S), "value", None) for _ in expected] == expected


@pytest.mark.guarantee("erasure")
def test_a_purge_fails_if_it_cannot_rewrite_the_files(
    program: Program, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(writers, "WAIT_S", 0.05)
    one, other = program(), program()
    one.execute("INSERT INTO cards VALUES ('ann', 'a secret')")
    with (
        engine(other).runner._access.changing(saves=False),
        pytest.raises(kvql.Error, match="still in the files") as caught,
    ):
        one.execute("DROP NAMESPACE cards PURGE")
    assert caught.value.sqlstate == "55P03" and str(os.getpid()) in str(caught.value)
    one.execute("VACUUM")
    assert not any(b"a secret" in path.read_bytes() for path in folder.iterdir())


def test_a_read_waits_for_a_write_that_extends_the_time_to_live(
    program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(writers, "EXTEND_S", WAIT_S)
    writer, reader = program(), program()
    writer.execute("PUT a 1 TTL 1h")
    assert reader.get("a") == 1
    extending, clock = engine(writer), engine(reader)._clock
    extending.sharing.hold()
    commit(extending, base.Put("main", "a", 1), sync=False)
    clock.advance_to(clock.now() + 2 * base.HISTORY_US)
    monkeypatch.setattr(program_lock.time, "sleep", lambda _: extending.sharing.release())
    assert reader.get("a") == 1


@pytest.mark.guarantee("shared-folders")
def test_a_stopped_writer_blocks_only_writers(program: Program, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvql_server.frontends.local.single_writer_lock.WAIT_S", 0.05)
    monkeypatch.setattr(writers, "WAIT_S", 0.05)
    one = program()
    one.execute("PUT a 'old'")
    one.execute("VACUUM")
    if not (child := os.fork()):
        setattr(following.Following, "publish_end", lambda _: os.kill(os.getpid(), signal.SIGSTOP))  # noqa: B010 - a method
        try:
            one.execute("UPDATE a 'new'")
        finally:
            os._exit(1)
    try:
        assert os.WIFSTOPPED(os.waitpid(child, os.WUNTRACED)[1])
        assert one.get("a") == program().get("a") == program(read_only=True).get("a") == "old"
        error = refusal(one.execute, "PUT b 1")
        assert (error.sqlstate, f"held by process {child}" in error.message) == ("55P03", True)
        one.execute("BEGIN")
        one.execute("PUT b 1")
        assert (refusal(one.commit).sqlstate, one.transaction_state) == ("55P03", "none")
        assert CliRunner().invoke(verify, [str(folder)]).exit_code == 0
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
    one.execute("PUT b 2")
    assert one.execute("SHOW DATA").fetchall() == [("a", "new"), ("b", 2)]


def test_other_threads_read_while_one_waits_to_write(program: Program) -> None:
    one, other = program(), program()
    one.execute("PUT a 1")
    reader = kvql.Connection(one._client.sibling(), autocommit=True)
    engine(other).sharing.hold()
    thread = threading.Thread(target=one.execute, args=["UPDATE a 2"])
    thread.start()
    wait_until(lambda: engine(other).lock.words[program_lock.WANTED])
    assert reader.get("a") == 1
    engine(other).sharing.release()
    thread.join()
    assert other.get("a") == 2
    reader.close()


def test_a_repeated_transaction_cannot_lose_again(program: Program, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(writers, "WAIT_S", 0)
    one, other, refused = program(), program(), []
    one.execute("PUT n 0")

    def attempt(_):
        one.execute("UPDATE n (value + 1)")
        try:
            other.execute("UPDATE n (value + 10)")
        except kvql.OperationalError as e:
            refused.append(e.sqlstate)

    one.transaction(retries=1).run(attempt)
    other.execute("UPDATE n (value + 100)")
    assert (refused, one.get("n")) == (["55P03"], 111)


def test_others_write_between_batches(program: Program) -> None:
    one, other = program(), program()
    one.execute("PUT a 1, b 1, c 1")
    one._client.on_commit(lambda *_: other.execute("UPDATE c (value + 10)") and None)
    one.execute("UPDATE main SET value = value + 1 WHERE key < 'c' BATCHES OF 1")
    assert one.get("b") == 2 and one.get("c") > 10


@pytest.mark.guarantee("erasure")
def test_the_checkpoint_of_another_program_does_not_bring_purged_values_back(program: Program, folder: Path) -> None:
    one, other = program(namespace="gone"), program()
    one.execute("PUT a 'secret'")
    one.execute("UPDATE a 'secret, too'")
    assert other.execute("SELECT count(*) FROM gone").fetchone() == (1,)
    one.execute("DROP NAMESPACE gone PURGE")
    other.execute("PUT b 1")
    engine(other).checkpoint()
    assert b"secret" not in b"".join(contents(folder).values())


def test_an_idle_program_follows_the_log_that_layers_have_replaced(program: Program, folder: Path) -> None:
    one, other = program(), program()
    one.execute("PUT a 0")
    save(engine(one))
    assert other.get("a") == 0
    store = engine(other)._store
    for _ in range(3):
        one.execute("UPDATE a (value + 1)")
        save(engine(one))
    assert not merge(engine(one)) and engine(one)._saver.stack.depth == 1
    assert other.get("a") == 3 and engine(other)._store is store
    assert program().get("a") == 3


@pytest.mark.guarantee("exclusive-access")
def test_servers_and_programs_refuse_each_other(program: Program, folder: Path) -> None:
    with program(), pytest.raises(base.Locked, match=f"in use by process {os.getpid()}"):
        as_server(folder)
    server = on_a_layer(as_server(folder))
    assert refusal(program).sqlstate == refusal(lambda: program(read_only=True)).sqlstate == "08001"
    server.close_now()


@pytest.mark.parametrize("name", ["LOCK", "WRITE", "MERGE"])
def test_a_program_does_not_join_with_other_lock_files(program: Program, folder: Path, name: str) -> None:
    program()
    (folder / name).unlink()
    assert "its lock files were replaced" in refusal(program).message


def test_a_program_whose_page_was_removed_writes_nothing_more(program: Program, folder: Path) -> None:
    one = program()
    one.execute("PUT a 1")
    (folder / "SHARED").unlink()
    other = program()
    assert refusal(one.execute, "PUT b 2").sqlstate == "40003"
    assert other.execute("SHOW KEYS").fetchall() == [("a",)]


def test_a_file_system_without_shared_pages_admits_one_program(
    program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise OSError(19, "No such device")

    monkeypatch.setattr("mmap.mmap", fail)
    program().execute("PUT a 1")
    assert "is in use by process" in refusal(program).message


@pytest.mark.long
def test_a_child_goes_on_with_the_connection_of_its_parent(program: Program, folder: Path) -> None:
    with kvql.connect(folder, autocommit=True, namespace="shop") as connection:
        connection.executemany("PUT ? ?", [(f"k{n}", n) for n in range(20_000)])
        rows = connection.execute("SHOW DATA")

        def child() -> None:
            assert refusal(rows.fetchall).sqlstate == "08003"
            connection.execute("PUT child 1")
            in_child(lambda: connection.execute("PUT grandchild 1") and None)
            connection.close()

        in_child(child)
        assert connection.get("child") == connection.get("grandchild") == 1
        assert len(rows.fetchall()) == 20_000


@pytest.mark.guarantee("shared-folders")
@pytest.mark.long
def test_programs_that_are_killed_and_suspended() -> None:
    assert "no write lost or repeated" in sharing.soak(4, 1)


@pytest.mark.long
def test_the_example_of_the_readme_in_four_processes(tmp_path: Path) -> None:
    examples = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    (example,) = [text for text in examples if "./stock" in text]
    shell = Terminal(["./stock"], {**os.environ, "HOME": str(tmp_path), "TERM": "xterm"}, tmp_path)
    shell.wait_for("main >")
    shell.keys("PUT plums 3;\r")
    shell.wait_for("1 pair put")
    command = [sys.executable, "-c", example]
    programs = [subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) for _ in range(4)]
    assert ["plums: 3" in each.communicate(timeout=WAIT_S)[0] for each in programs] == [True] * 4
    assert [each.returncode for each in programs] == [0] * 4
    shell.keys("SELECT 'apples: ' || value::text WHERE key = 'apples';\r")
    shell.wait_for("apples: 20")
    shell.keys("\\q\r")
    assert shell.leave() == 0


# ── read-only ─────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.guarantee("upgrades")
@pytest.mark.parametrize("old", sorted(path.name for path in (ROOT / "tests/stores").glob("format-*")))
def test_reading_changes_no_file(program: Program, folder: Path, old: str) -> None:
    shutil.copytree(next((ROOT / "tests/stores" / old).rglob("MANIFEST")).parent, folder)
    before = contents(folder)
    with program(read_only=True) as reader:
        names = [row[0] for row in reader.execute("SHOW NAMESPACES")]
        read = [reader.execute(f'SELECT key, value FROM "{name}" ORDER BY key').fetchall() for name in names]
        assert refusal(reader.execute, "PUT a 1").sqlstate == "25006"
    assert contents(folder) == before and any(read)
    writer = program()
    assert read == [writer.execute(f'SELECT key, value FROM "{name}" ORDER BY key').fetchall() for name in names]


def test_a_reader_follows_programs_that_come_and_go(program: Program, folder: Path) -> None:
    as_server(folder).close_now()
    reader = program(read_only=True)
    for n in range(4):
        with program() as writer:
            if n != 1:
                writer.execute("UPSERT n ?", [n])
                assert reader.get("n") == n
            writer.execute("COUNT")
        assert reader.get("n") == (0 if n == 1 else n)


@pytest.mark.long
def test_a_reader_refuses_writes_and_hides_expired_pairs(program: Program, folder: Path) -> None:
    assert "there is no" in refusal(lambda: program(read_only=True)).message and not folder.exists()
    assert refusal(lambda: kvql.connect(":memory:", read_only=True)).sqlstate == "0A000"
    with program() as writer:
        writer.execute("PUT a 1")
        writer.execute("PUT b 1 TTL 50ms")
    before, reader = contents(folder), program(read_only=True, autocommit=False)
    wait_until(lambda: reader.rollback() or reader.execute("COUNT").fetchone() == (1,))
    assert len(reader.execute("DRY RUN DELETE FROM main").fetchall()) == 1
    assert (refusal(reader.execute, "DELETE a").sqlstate, reader.transaction_state) == ("25006", "failed")
    reader.rollback()
    reader.close()
    assert contents(folder) == before


def test_a_folder_that_cannot_be_written_is_opened_read_only() -> None:
    def child() -> None:
        if not os.getuid():  # root may write everywhere
            os.environ["USER"] = "nobody"
            os.seteuid(65534)
        with kvql.connect(folder, autocommit=True) as reader:
            assert (reader.get("a"), refusal(reader.execute, "PUT b 1").sqlstate) == (1, "25006")

    with tempfile.TemporaryDirectory() as folder:  # other users cannot enter the folders of pytest
        with kvql.connect(folder, autocommit=True) as writer:
            writer.execute("PUT a 1")
            assert writer.get("a") == 1
        for path in (*Path(folder).iterdir(), Path(folder)):
            path.chmod(0o555)
        in_child(child)
