"""Freeing a key's chain of older states must not use recursion.

Such a chain grows when a key is written often while snapshots are open. Thousands of states would overflow a thread's
stack.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

# keep one snapshot open, open another before each of many writes, then release everything
_CHAIN = """
import sys, threading
from kvql_server.system.clock import ManualClock
from kvql_server.engines.base import Clear, Delete, Put, Transaction
from tests.folders import as_server
from tests.hash_tables import step
WRITES = 10_000
folder, end = sys.argv[1:]
engine = as_server(folder, clock=ManualClock(), sync="checkpoint")
engine.keep_history("a", 0, 0)
def commit(write):
    step(engine.commit_many([Transaction((), [write])]))
def main():
    others = 1_000 if end == "replaced" else 0  # more than is trimmed with a commit, and in the row before the chain
    for number in range(others):
        commit(Put("a", f"other{number}", 0))
    commit(Put("a", "k", 0))
    early = engine.snapshot()
    for number in range(others):
        commit(Put("a", f"other{number}", 1))
    if end == "crumbled":
        commit(Clear("a"))
    for number in range(WRITES):
        reader = engine.snapshot()
        commit(Put("a", "k", number))
        reader.close()
    if end == "deleted":
        reader = engine.snapshot()
        commit(Delete("a", "k"))
        reader.close()
    elif end == "crumbled":
        commit(Clear("a"))
        engine.checkpoint()
        engine.tick()
    early.close()
    commit(Put("a", "k", 1))
    engine.tick()
    engine.checkpoint()
    engine.close_now()
    print("done")
threading.stack_size(128 * 1024)
thread = threading.Thread(target=main)
thread.start()
thread.join()
"""


@pytest.mark.guarantee("progress")
@pytest.mark.long
@pytest.mark.parametrize("end", ["trimmed", "deleted", "crumbled", "replaced"])
def test_a_long_chain_of_states_is_freed_without_recursion(end: str, tmp_path: Path) -> None:
    done = subprocess.run([sys.executable, "-c", _CHAIN, str(tmp_path), end], capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (0, "done\n"), done.stderr
