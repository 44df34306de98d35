"""A prompt whose server dies and comes back."""

from __future__ import annotations

import io
from collections.abc import Callable

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session

from kvql.transport import repeats
from tests.servers import PASSWORDS, Server
from tests.shell.terminal import Terminal


@pytest.mark.long
def test_a_server_that_dies(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """The prompt reports the lost connection once, and connects again by itself."""
    monkeypatch.setattr(repeats, "RETURN_S", 0.3)
    server.keeps_port = True
    access = Access(Target(f"{server.url}/shop"), password=PASSWORDS["admin"], ca=str(server.ca))
    out, err = io.StringIO(), io.StringIO()
    shell = Shell(Session(access), Output(out, err, Format.TABLE, Style()))
    shell.run("PUT a 1")
    server.kill()
    shell.run("GET a")
    error = err.getvalue()
    assert error.startswith("ERROR 08") and error.count("ERROR") == 1
    assert error.endswith("\nnot connected; the next statement will try to reconnect\n")
    server.start()
    shell.run("GET a")
    assert "(1 row)" in out.getvalue()
    shell.session.close()


@pytest.mark.long
def test_a_server_that_dies_in_a_transaction(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """The transaction is over, so no message asks for ROLLBACK, and the next statement runs."""
    monkeypatch.setattr(repeats, "RETURN_S", 0.3)
    server.keeps_port = True
    access = Access(Target(f"{server.url}/shop"), password=PASSWORDS["admin"], ca=str(server.ca))
    out, err = io.StringIO(), io.StringIO()
    shell = Shell(Session(access), Output(out, err, Format.TABLE, Style()))
    shell.ask = lambda question: True
    shell.run("PUT a 1")
    for returns, statement in ((True, "PUT c 1"), (True, "COMMIT"), (False, "PUT c 1")):
        shell.run("BEGIN; PUT b 1")
        server.kill()
        if returns:
            server.start()
        shell.run(statement)
        if not returns:
            assert "ERROR" in err.getvalue()
            server.start()
        assert "HINT: run the whole transaction again" in err.getvalue() and "ROLLBACK" not in err.getvalue()
        err.seek(err.truncate(0))
        shell.run("SHOW KEYS")
        assert err.getvalue() == "" and out.getvalue().endswith("\n a\n(1 row)\n"), out.getvalue()
    shell.session.close()


@pytest.mark.long
def test_ctrl_c_ends_the_wait_for_a_server(server: Server, terminal: Callable[..., Terminal]) -> None:
    """The shell shows that the statement is running. The next statement finds the server again."""
    server.keeps_port = True
    shell = terminal(f"{server.url}/shop", KVQL_PASSWORD=PASSWORDS["admin"], KVQL_CA=str(server.ca))
    shell.wait_for("admin@shop >")
    shell.keys("PUT apples 5\r")
    shell.wait_for("1 pair")
    server.kill()
    shell.keys("GET apples\r")
    shell.wait_for("Ctrl-C to cancel")
    shell.keys("\x03")
    shell.wait_for("canceling statement due to user request")
    server.start()
    shell.keys("GET apples\r")
    shell.wait_for("(1 row)")
