"""Modules are imported when they are first needed. This must not harm a forked child, or a program that exits."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from typing import Any

import pytest

import kvql
from tests.servers import WAIT_S

FORK = """
import os, signal, sys, threading
import kvql

def work():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("PUT a 1")
        try:
            con.execute("SELECT lowr(key)")
        except kvql.Error:
            return con.execute("SELECT value + 1 WHERE key ~ 'a' OR value = 1 ORDER BY value").fetchall()

def stop_once(frame, event, argument):
    # hold the thread in this place until the fork begins
    if f"{frame.f_globals.get('__name__')}.{frame.f_code.co_name}" == sys.argv[1]:
        sys.setprofile(None)
        reached.set()
        (forking if sys.argv[1].endswith(">") else forked).wait()

reached, forking, forked = threading.Event(), threading.Event(), threading.Event()
sys.setswitchinterval(10)  # the thread goes on only if the fork waits for it
os.register_at_fork(before=forking.set, after_in_parent=forked.set)
thread = threading.Thread(target=lambda: (sys.setprofile(stop_once), work()))
thread.start()
reached.wait()
if (child := os.fork()) == 0:
    signal.alarm(20)
    print(work(), flush=True)
    os._exit(0)
thread.join()
sys.exit(os.waitpid(child, 0)[1])
"""


def run(code: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", code, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=False)


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")
@pytest.mark.parametrize(
    "place",
    [
        "kvql.dbapi.<module>",
        "kvql.parser.<module>",
        "kvql_server.executor.<module>",
        "difflib.<module>",
        "kvql_server.local.executor",
    ],
)
def test_a_child_that_is_forked_during_the_first_statement_of_a_thread(place: str) -> None:
    done = run(FORK, place)
    assert (done.returncode, done.stdout, done.stderr) == (0, "[(2,)]\n", "")


EXIT = """
import json, sys
import kvql

class Owner:
    def __init__(self):
        self.con = kvql.connect(**json.loads(sys.argv[1]))
        self.writes = sys.argv[2] == "writes"
        if self.writes:
            self.con.execute("PUT a 1")

    def __del__(self):
        if self.writes:
            self.con.execute("PUT b 2")
            self.con.commit()
        self.con.close()

owner = Owner()
"""


@pytest.mark.parametrize("work", ["writes", "nothing"])
def test_a_connection_can_be_closed_while_python_exits(target: dict[str, Any], work: str) -> None:
    done = run(EXIT, json.dumps(target), work)
    assert (done.returncode, done.stderr) == (0, "")
    with kvql.connect(**target) as con:
        assert con.execute("SHOW DATA").fetchall() == ([("a", 1), ("b", 2)] if work == "writes" else [])
