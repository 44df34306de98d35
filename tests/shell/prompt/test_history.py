"""The history file is private and contains no passwords."""

from __future__ import annotations

import os
import stat
from pathlib import Path

import pytest
from kvql_shell.prompt.history import History

from kvql.errors import Error
from kvql.parser import parse
from kvql.support.redaction import redact


@pytest.mark.parametrize(
    "text",
    [
        "CREATE USER ann PASSWORD 'hunter2'",
        "create user ann password'hunter2';",
        "ALTER USER ann PASSWORD e'hunter2\\n'",
        "ALTER USER ann PASSWORD 'it''s hunter2'",
        "ALTER USER ann PASSWORD 'hunter2",
        "ALTER USER ann PASSWORD /* new */ 'hunter2'",
        "ALTER USER ann PASSWORD -- new\n 'hunter2'",
        "ALTER USER ann PASWORD 'hunter2'",
        "CREATE USER \"ann b\" 'hunter2'",
        "ALTER USER ann PASSWORD hunter2",
        "ALTER USER ann WITH PASSWORD hunter2",
        "CREATE ROLE ann WITH LOGIN PASSWORD hunter2",
        "kvql kvql://ann:hunter2@host/ns",
    ],
)
def test_a_secret_is_redacted(text: str) -> None:
    assert "hunter2" not in redact(text)
    assert "***" in redact(text)


@pytest.mark.parametrize(
    "text",
    [
        "PUT password hunter2",
        "ALTER USER ann SET (memory = '256MB')",
        "PUT k 'the PASSWORD is long'",
        "GET kvql://host/ns",
    ],
)
def test_other_text_stays(text: str) -> None:
    assert redact(text) == text


def test_the_file_is_private_and_survives(tmp_path: Path) -> None:
    path = tmp_path / "state" / "history"
    history = History(path)
    history.append_string("CREATE USER ann PASSWORD 'hunter2'")
    history.append_string("GET a\n, b")
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert "hunter2" not in path.read_text()
    assert "hunter2" not in "".join(history.get_strings())
    assert list(History(path).load_history_strings()) == ["GET a\n, b", "CREATE USER ann PASSWORD '***'"]


def test_a_file_that_others_could_read_is_closed_to_them(tmp_path: Path) -> None:
    path = tmp_path / "history"
    path.write_text("")
    path.chmod(0o644)
    History(path)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test_the_mode_of_a_device_stays(tmp_path: Path) -> None:
    device = tmp_path / "device"  # like /dev/null, which is often used as a history file
    os.mkfifo(device, 0o644)
    reader = os.open(device, os.O_RDONLY | os.O_NONBLOCK)  # without a reader, nobody can open it for writing
    try:
        History(device)
        assert stat.S_IMODE(device.stat().st_mode) == 0o644
    finally:
        os.close(reader)


def test_an_error_shows_no_password() -> None:
    statement = "GET a; ALTER USER ann PASSWORD 'hunter2' x"
    with pytest.raises(Error) as failure:
        parse(statement)
    assert str(failure.value).splitlines()[1:3] == [
        "LINE 1: GET a; ALTER USER ann PASSWORD ********* x",
        "                                                 ^",
    ]
