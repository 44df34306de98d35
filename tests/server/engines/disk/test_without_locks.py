"""A second writer is noticed where file locks have no effect."""

from contextlib import closing, nullcontext

import pytest
from kvql_server.engines.disk import os_files
from kvql_server.frontends import local

import kvql
from tests.server.frontends.local.test_programs import engine


@pytest.fixture
def no_locks(monkeypatch):
    monkeypatch.setattr("fcntl.flock", lambda *_: None)
    monkeypatch.setattr(os_files, "TAKE_OVER_S", 0)
    monkeypatch.setattr(os_files, "LOCK_AGAIN_S", 0)


def program(folder, *, notices, **options):
    """Open a folder with an engine and locks of its own. Unless it ``notices``, its own test of the locks succeeds."""
    warns = pytest.warns(RuntimeWarning, match="locks have no effect") if notices else nullcontext()
    with pytest.MonkeyPatch.context() as patch, warns:
        if not notices:
            patch.setattr(os_files, "locks_work", lambda _: True)
        connection = kvql.connect(folder, autocommit=True, **options)
    local._open.clear()
    return closing(connection)


@pytest.mark.guarantee("shared-folders")
@pytest.mark.parametrize("first_notices", [True, False])
@pytest.mark.parametrize("second_notices", [True, False])
def test_the_last_program_to_open_writes(tmp_path, no_locks, first_notices, second_notices):
    with program(tmp_path, notices=first_notices) as first:
        first.execute("PUT a 1")
        with program(tmp_path, notices=second_notices) as second:
            second.execute("PUT b 2")
            for statement in ("PUT refused 0", "PUT again 0", "VACUUM"):
                with pytest.raises(kvql.OperationalError):
                    first.execute(statement)
            first.close()
            second.execute("PUT c 3")
    with program(tmp_path, notices=True, read_only=True) as reader:
        assert reader.execute("SELECT key, value").fetchall() == [("a", 1), ("b", 2), ("c", 3)]


@pytest.mark.guarantee("shared-folders")
@pytest.mark.parametrize("change", ["longer", "shorter"])
def test_nothing_is_appended_to_a_log_with_another_end(tmp_path, change):
    with closing(kvql.connect(tmp_path, autocommit=True)) as con:
        con.execute("PUT a 1")
        segment = engine(con)._wal.log.segment
        if change == "longer":
            segment.file.write_at(b"KVQr", segment.end)
        else:
            segment.file.truncate(segment.end - 5)
        (path,) = tmp_path.glob("*.kvl")
        before = path.read_bytes()
        with pytest.raises(kvql.OperationalError):
            con.execute("PUT b 2")
        assert path.read_bytes() == before
