"""Several threads use one store in process."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kvql_server.frontends.local import LocalStore, open_folder

from kvql.compiler import compile_statement
from kvql.parser import parse
from tests.servers import WAIT_S, wait_until


@pytest.fixture
def store(tmp_path: Path) -> Iterator[LocalStore]:
    with open_folder(str(tmp_path / "store")) as opened:
        yield opened


def run(store: LocalStore, text: str) -> Any:
    (result,) = store.session().execute(compile_statement(parse(text)[0]))
    return result.rows


@pytest.mark.long
def test_the_snapshot_of_a_result_is_closed_while_no_other_thread_uses_the_store(store: LocalStore) -> None:
    run(store, "INSERT INTO main VALUES " + ", ".join(f"('k{n}', {n})" for n in range(10_000)))
    results, lock = [run(store, "SHOW DATA")], store._shared.lock
    next(results[0])
    with lock:
        thread = threading.Thread(target=results.clear)
        thread.start()
        wait_until(lambda: lock.waiting)
        assert store._shared.engine.status()["open_snapshots"] == 1
    thread.join(WAIT_S)
    assert store._shared.engine.status()["open_snapshots"] == 0


def test_the_progress_of_a_statement_is_durable(store: LocalStore) -> None:
    run(store, "PUT a 1, b 1, c 2")
    session, engine, seen = store.session(), store._shared.engine, []
    session.on_commit = lambda *_: seen.append(engine.status())
    session.execute(compile_statement(parse("DELETE FROM main BATCHES OF 1")[0]))
    assert [status["revision"] - status["synced_revision"] for status in seen] == [0, 0, 0]
