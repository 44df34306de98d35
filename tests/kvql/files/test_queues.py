"""Importing the dump of a queue never replaces the jobs in another queue."""

import subprocess
import sys
from pathlib import Path

import pytest

import kvql


@pytest.fixture
def con(tmp_path):
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as connection:
        connection.executescript("CREATE QUEUE old; CREATE QUEUE mail; INSERT INTO old (job) VALUES ('a'), ('b')")
        connection.execute("EXPORT old TO 'dump.kvql'")
        yield connection


def jobs(con):
    return con.execute("SELECT id, job FROM mail ORDER BY id").fetchall()


@pytest.mark.parametrize("prefix", ["", "DRY RUN "])
def test_a_job_with_the_same_id_is_not_replaced(con, prefix):
    con.execute("INSERT INTO mail (id, job) VALUES (2, 'waiting')")
    with pytest.raises(kvql.IntegrityError, match="same IDs as jobs in queue mail"):
        con.execute(f"{prefix}IMPORT FROM 'dump.kvql' INTO mail")
    assert jobs(con) == [(2, "waiting")]


@pytest.mark.parametrize("existing", [[], [(7, "waiting")]])
def test_jobs_with_other_ids_are_added(con, existing):
    con.executemany("INSERT INTO mail (id, job) VALUES (?, ?)", existing)
    con.execute("IMPORT FROM 'dump.kvql' INTO mail")
    assert jobs(con) == [(1, "a"), (2, "b"), *existing]


@pytest.mark.long
def test_a_pipe_needs_an_empty_queue(con, tmp_path):
    setup = "CREATE QUEUE mail; INSERT INTO mail (job) VALUES ('waiting')"
    script = f"{setup}; IMPORT FROM '/dev/stdin' INTO mail FORMAT kvql"
    command = [Path(sys.executable).with_name("kvql"), ":memory:", "-c", script]
    dump = (tmp_path / "dump.kvql").read_text()
    done = subprocess.run(command, input=dump, capture_output=True, text=True, check=False)
    assert "a dump from a pipe could replace jobs in queue mail" in done.stderr
