import pytest
from kvql_server.tools.continuous import far_end, marks, signs

from tests.server.tools.continuous.rig import Backup, filled


@pytest.fixture(autouse=True)
def _impatient(monkeypatch):
    monkeypatch.setattr(far_end, "PAUSES_S", (0, 0))
    monkeypatch.setattr(marks, "LOCK_WAIT_S", 0)
    monkeypatch.setattr(far_end, "PATIENT_PAUSE_S", 0)
    monkeypatch.setattr(signs, "SILENCE_S", 0)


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
