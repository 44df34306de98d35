"""A Flask application under gunicorn counts in a folder while its workers are killed."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pytest

import kvql
from tests.repetitions import enough
from tests.servers import WAIT_S

APPLICATION = """
import os, flask, kvql
from kvql_server.engines.hashtable.maintenance import rules

rules.PROGRAM = rules.Limits(commits=16, bytes=1 << 20)  # so that workers write and merge layers
app, con = flask.Flask(__name__), kvql.connect("store", autocommit=True)

@app.post("/<name>")
def count(name):
    (number,) = con.execute(
        "INSERT INTO main VALUES ('count', 1), (?, 0) "
        "ON CONFLICT (key) DO UPDATE SET value = main.value + 1 RETURNING value",
        [name],
    ).fetchone()
    return f"{os.getpid()} {number}"
"""
REQUESTS = 600


@pytest.mark.guarantee("shared-folders")
@pytest.mark.long
@pytest.mark.parametrize("options", enough([["--preload"]], soak=[[], ["--preload"]]), ids=" ".join)
def test_the_count_is_exact(options: list[str], tmp_path: Path) -> None:
    (tmp_path / "counter.py").write_text(APPLICATION)
    listener = socket.create_server(("127.0.0.1", 0))
    port, killed = listener.getsockname()[1], set()

    def ask(number: int) -> int | None:
        connection = HTTPConnection("127.0.0.1", port, timeout=WAIT_S)
        try:
            connection.request("POST", f"/request{number}")
            answer = connection.getresponse().read()
        except (ConnectionError, HTTPException):
            return None  # its worker was killed
        finally:
            connection.close()
        worker, count = map(int, answer.split())
        if number % 75 == 40 and worker not in killed:
            killed.add(worker)
            os.kill(worker, signal.SIGKILL)
        return count

    command = [sys.executable, "-m", "gunicorn", "-w", "4", "-b", f"fd://{listener.fileno()}", *options, "counter:app"]
    environment = os.environ | {"HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}
    with listener, subprocess.Popen(command, cwd=tmp_path, env=environment, pass_fds=[listener.fileno()]) as master:
        try:
            with ThreadPoolExecutor(6) as pool:
                counts = list(pool.map(ask, range(REQUESTS)))
        finally:
            master.terminate()
    confirmed = {f"request{number}": count for number, count in enumerate(counts) if count is not None}
    with kvql.connect(tmp_path / "store") as con:
        pairs = dict(con.execute("SELECT key, value").fetchall())
    assert pairs.pop("count") == len(pairs) and confirmed.keys() <= pairs.keys()
    assert len(set(confirmed.values())) == len(confirmed) > REQUESTS - 50
    assert len(killed) >= 4 and list((tmp_path / "store").glob("layer-*"))
