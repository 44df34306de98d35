"""``kvql --username NAME`` without a target logs in to the server on this machine."""

import pytest
from kvql_shell import default_server
from kvql_shell.main import main

from tests.servers import ADMIN, PASSWORDS

pytestmark = pytest.mark.long


@pytest.fixture
def login(server, monkeypatch):
    monkeypatch.setattr(default_server, "URL", default_server.URL.replace("7443", str(server.port)))
    monkeypatch.chdir(server.folder)
    monkeypatch.setenv("HOME", str(server.folder))

    def run(user, text, *options):
        password = PASSWORDS.get(user, PASSWORDS["user"])
        return main([f"--username={user}", f"--password={password}", *options, "-c", text])

    return run


def test_each_user_can_write_straight_away(login, server):
    assert login("user", "PUT a 1") == 0
    assert login(ADMIN, f"PUT a 1; CREATE USER \"zoë.x\" PASSWORD '{PASSWORDS['user']}'") == 0
    assert login(ADMIN, "GRANT WRITE ON NAMESPACE main TO other") == 0
    assert login(ADMIN, 'GRANT CREATE ON SCHEMA public TO "zoë.x"') == 0
    assert login("other", "PUT b 1") == 0
    assert login("zoë.x", "PUT a 1") == 0
    assert login("user", "PUT b 1") == 0
    assert login("user", "FROM main") != 0
    with server.connect() as connection:
        namespaces = connection.execute("SHOW NAMESPACES").fetchall()
    assert namespaces == [("main", ADMIN, 2), ("user", "user", 2), ("zoex", "zoë.x", 1)]


def test_a_configured_target_or_certificate_wins(login, server, monkeypatch, capsys):
    assert login("user", "SELECT 1", "--ca", "missing.pem") != 0
    assert "missing.pem" in capsys.readouterr().err
    monkeypatch.setenv("KVQL_URL", server.url)
    assert login("user", "SELECT 1") != 0
    assert "certificate" in capsys.readouterr().err
