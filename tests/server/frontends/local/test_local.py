"""Stores in process: one engine for each folder, separate sessions, durable commits."""

from __future__ import annotations

import errno
import threading
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines.base import Snapshot
from kvql_server.engines.disk.os_files import OsFile
from kvql_server.frontends.local import open_folder
from kvql_server.frontends.local.session import LocalSession

import kvql
from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from tests.server.support import BEGIN, COMMIT, act, get, put, request


def test_a_folder_opened_twice_is_one_store(tmp_path: Path) -> None:
    first, second = open_folder(str(tmp_path / "s")), open_folder(str(tmp_path / "x" / ".." / "s"))
    first.session().execute(put([("a", 1)]))
    assert second.session().execute(get("a"))[0].rows == [("a", 1)]
    first.close()
    assert second.session().execute(get("a"))[0].rows == [("a", 1)]
    second.close()
    second.close()
    with open_folder(str(tmp_path / "s")) as again:
        assert again.session().execute(get("a"))[0].rows == [("a", 1)]


def test_stores_in_memory_are_separate() -> None:
    with open_folder(":memory:") as one, open_folder(":memory:") as two:
        one.session().execute(put([("a", 1)]))
        with pytest.raises(Error, match="3F000"):
            two.session().execute(get("a"))


def test_it_starts_in_an_empty_main() -> None:
    with open_folder(":memory:") as store:
        session = store.session()
        assert list(session.execute(pb.Request(list=pb.ListCommand()))[0].rows) == [(0,)]
        assert session.execute(pb.Request(namespaces=pb.NamespacesCommand()))[0].rows == []
        session.execute(put([("a", 1)], ""))
        assert session.execute(pb.Request(namespaces=pb.NamespacesCommand()))[0].rows == [("main", "admin", 1)]


def test_rows_stream_from_their_snapshot() -> None:
    with open_folder(":memory:") as store:
        session = store.session()
        session.execute(put([(f"k{i:05}", i) for i in range(10_000)]))
        rows = iter(session.execute(request(list=pb.ListCommand(what=pb.ListCommand.DATA)))[0].rows)
        first = next(rows)
        session.execute(put([("k00000a", 1)]))
        session.execute(pb.Request(drop_namespace=pb.DropNamespaceCommand(namespace="shop")))
        assert [first, *rows] == [(f"k{i:05}", i) for i in range(10_000)]


def test_closing_a_session_rolls_back() -> None:
    with open_folder(":memory:") as store:
        session = store.session()
        session.execute(act(BEGIN))
        session.execute(put([("a", 1)]))
        session.close()
        with pytest.raises(Error, match="3F000"):
            store.session().execute(get("a"))


def test_sessions_of_several_threads() -> None:
    """Read, add one and write, in transactions that are repeated on 40001. No update may be lost."""
    with open_folder(":memory:") as store:
        store.session().execute(put([("n", 0)]))

        def work(session: LocalSession) -> None:
            for _ in range(50):
                while True:
                    session.execute(act(BEGIN))
                    [(_, n)] = session.execute(get("n"))[0].rows
                    update = pb.WriteCommand(mode=pb.WRITE_MODE_UPDATE, keys=["n"])
                    update.values.types = b"\x03"
                    update.values.integers.append(n + 1)
                    session.execute(request(write=update))
                    try:
                        session.execute(act(COMMIT))
                        break
                    except Error as e:
                        assert e.sqlstate == "40001"

        threads = [threading.Thread(target=work, args=(store.session(),)) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert store.session().execute(get("n"))[0].rows == [("n", 200)]


def test_text_with_parameters_and_positions() -> None:
    with open_folder(":memory:") as store:
        session = store.session()
        text = pb.TextCommand(text="USE shop; PUT a ?; GET a", parameters=pb.Values(types=b"\x03", integers=[5]))
        results = session.execute(pb.Request(text=text))
        assert results[-1].rows == [("a", 5)]
        with pytest.raises(Error) as failure:
            session.execute(pb.Request(text=pb.TextCommand(text="GET missing")))
        assert failure.value.sqlstate == "02000"
        assert failure.value.span == (4, 11)
        with pytest.raises(Error) as failure:
            session.execute(pb.Request(text=pb.TextCommand(text="PUT b 1; SELCT")))
        assert failure.value.sqlstate == "42601"
        with pytest.raises(Error, match="02000"):
            session.execute(get("b"))


def test_count_reads_only_its_own_namespace() -> None:
    """COUNT must not read other namespaces."""
    with open_folder(":memory:") as store:
        session = store.session()
        session.execute(put([("a", 1)], "mine"))
        session.execute(put([("b", 1)], "others"))
        asked: list[str] = []
        engine = store._shared.engine
        original = engine.snapshot

        class Watching(Snapshot):
            def __init__(self) -> None:
                self._inner = original()
                self.revision, self.time = self._inner.revision, self._inner.time

            async def get(self, namespace: str, key: str) -> object:
                asked.append(f"{namespace} {key}")
                return await self._inner.get(namespace, key)

            def changed(self, namespace: str) -> None:
                """Report no revision, so that the catalog is read again."""

            async def count(self, namespace: str, pause: Any) -> int:
                asked.append(namespace)
                return await self._inner.count(namespace, pause)

            def close(self) -> None:
                self._inner.close()

        engine.snapshot = Watching
        assert list(session.execute(request("mine", list=pb.ListCommand()))[0].rows) == [(1,)]
        assert asked == ["$system namespace/mine", "mine"]


def test_a_disk_error_while_closing_is_raised(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store = open_folder(str(tmp_path / "s"))
    store.session().execute(put([("a", 1)]))

    def broken(file: OsFile) -> None:
        raise OSError(errno.EIO, "input/output error")

    monkeypatch.setattr(OsFile, "sync", broken)
    with pytest.raises(Error, match="40003"):
        store.close()


def test_the_last_administrator_stays_but_a_store_can_have_none(tmp_path: Path) -> None:
    with kvql.connect(str(tmp_path / "s"), autocommit=True) as connection:
        connection.execute("CREATE USER ann PASSWORD 'four words, not a name'")
        connection.execute("DROP USER ann")
        connection.execute("CREATE USER bob PASSWORD 'four words, not a name'")
        connection.execute("GRANT ADMIN ON NAMESPACE * TO bob")
        with pytest.raises(Error, match="2BP01"):
            connection.execute("DROP USER bob")


def test_a_file_is_not_a_store(tmp_path: Path) -> None:
    (tmp_path / "old.db").write_bytes(b"SQLite format 3\0")
    with pytest.raises(kvql.OperationalError, match="it is a file, not a folder"):
        kvql.connect(str(tmp_path / "old.db"))
