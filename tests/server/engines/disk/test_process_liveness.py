"""A program's lock shows whether it is alive, whatever its process id is."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from kvql_server.engines.disk.process_liveness import Presence
from kvql_server.frontends.local import single_writer_lock

import kvql
from tests.server.statements.admin.schemas.test_temporary import SETUP, is_gone

HOLDER = f"""import os, sys
os.getpid = lambda: int(sys.argv[2]) or os.getppid()
import kvql
from kvql_server.engines.disk.process_liveness import Presence
from kvql_server.frontends.local import single_writer_lock as write_turn
write_turn.IDLE_NS = 10**12
if sys.argv[3:]:
    Presence.show = lambda _: False
con = kvql.connect(sys.argv[1], autocommit=True)
con.executescript({SETUP!r})
con.execute("BEGIN")
con.execute("PUT a 1")
input("\\n")
"""


def holder(folder, *arguments):
    command = [sys.executable, "-c", HOLDER, str(folder), *arguments]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


@pytest.mark.guarantee("shared-folders")
@pytest.mark.long
@pytest.mark.parametrize("process", ["0", "2000000000"], ids=["our process id", "an unused one"])
def test_a_program_in_another_container(tmp_path, monkeypatch, process):
    with holder(tmp_path, process) as child:
        assert child.stdout.readline()
        with kvql.connect(tmp_path, autocommit=True) as con:
            with monkeypatch.context() as patch:
                patch.setattr(single_writer_lock, "IDLE_NS", 10**12)
                with pytest.raises(kvql.Error, match="it is held by"):
                    con.execute("SELECT key FROM main FOR UPDATE NOWAIT")
            assert not is_gone(con)
        child.kill()
    with kvql.connect(tmp_path, autocommit=True) as con:
        assert is_gone(con)
    assert not list(tmp_path.glob("program-*"))


@pytest.mark.long
def test_a_program_without_a_lock_file_is_alive_until_the_folder_is_free(tmp_path):
    with holder(tmp_path, "0", "no lock") as child:
        assert child.stdout.readline()
        with kvql.connect(tmp_path, autocommit=True) as con:
            assert not is_gone(con)
        child.kill()
    with kvql.connect(tmp_path, autocommit=True) as con:
        assert is_gone(con)


def test_programs_that_start_at_once_remove_only_the_files_of_dead_ones(tmp_path):
    dead, *programs = [Presence(str(tmp_path)) for _ in range(9)]
    dead.show()
    dead.after_fork()
    with ThreadPoolExecutor(8) as threads:
        assert all(threads.map(Presence.show, programs))
    assert len(list(tmp_path.iterdir())) == 8
    for program in programs:
        assert not dead.has_ended(program.id)
        program.release()
        assert dead.has_ended(program.id)
