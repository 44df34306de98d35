import pytest
from kvql_server.tools.continuous_backup import far_end, marker_files

from tests.server.tools.continuous_backup.rig import Backup, filled


@pytest.fixture(autouse=True)
def _impatient(monkeypatch):
    monkeypatch.setattr(far_end, "PAUSES_S", (0, 0))
    monkeypatch.setattr(marker_files, "LOCK_WAIT_S", 0)
    monkeypatch.setattr(far_end, "PATIENT_PAUSE_S", 0)


@pytest.fixture
def backup(tmp_path):
    return Backup(tmp_path / "far")


@pytest.fixture
def data(tmp_path):
    return tmp_path / "data"


@pytest.fixture
def con(data):
    with filled(data) as connection:
        yield connection
