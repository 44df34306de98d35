"""Ctrl-C at every point of a script. The script stops, and reports correctly how many statements have run."""

from __future__ import annotations

import io
import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kvql_shell import exits
from kvql_shell.display import waiting
from kvql_shell.display.output import Output
from kvql_shell.interrupt import Interrupt
from kvql_shell.render import Format, Style
from kvql_shell.scripts.script import Outcome, Runner, Text, summary

from kvql.client import connect
from kvql.client.sync import Client
from tests.kvql.client.test_interrupt import Moment
from tests.repetitions import enough
from tests.servers import PASSWORD, Server, wait_until

MOMENTS = enough(20, soak=60)
TEXT = "UPSERT a 1; UPSERT b 2; COUNT LIKE '%a%'; UPSERT c 3;"


@pytest.fixture(params=["in process", "over TLS"])
def client(request: pytest.FixtureRequest, server_of: Any, tmp_path: Path) -> Iterator[Client]:
    if request.param == "in process":
        opened = connect(str(tmp_path / "store"))
    else:
        server: Server = server_of("hashtable")
        server.drop_namespaces()
        opened = connect(f"{server.url}/main", password=PASSWORD, ca=str(server.ca))
    with opened:
        opened.run("UPSERT zero 0")
        yield opened


class _Press(Moment):
    """Send SIGINT at a given point inside the context ``Interrupt``."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.signal = signal.SIGINT

    def counts(self) -> bool:
        handler = signal.getsignal(signal.SIGINT)
        return "Interrupt" in repr(handler) or "_Replacement" in repr(handler)


def run(client: Client, moment: Moment, *, pipelined: bool) -> tuple[Any, str]:
    out, err = io.StringIO(), io.StringIO()
    runner = Runner(client, Output(out, err, Format.TABLE, Style()))
    sys.settrace(moment)
    try:
        outcome = runner.run(Text(iter((TEXT,)), pipelined=pipelined))
    finally:
        sys.settrace(None)
    return outcome, out.getvalue() + err.getvalue()


@pytest.mark.long
@pytest.mark.parametrize("pipelined", [False, True], ids=["one by one", "pipelined"])
def test_at_every_moment(client: Client, pipelined: bool) -> None:
    lines = 0
    for _ in range(3):
        moment = _Press(0)
        run(client, moment, pipelined=pipelined)
        lines = max(lines, moment.seen)
    stopped = 0
    for number in range(1, lines + 1, max(1, lines // MOMENTS)):
        client.run("DELETE FROM main WHERE key <> 'zero'")
        moment = _Press(number)
        outcome, told = run(client, moment, pipelined=pipelined)
        if not moment.location:
            continue
        assert outcome.code == exits.INTERRUPTED, moment.location
        keys = [key for (key,) in client.run("SHOW KEYS").rows if key != "zero"]
        writes = outcome.done - (outcome.done > 2)
        assert keys == ["a", "b", "c"][:writes], f"{moment.location}: {outcome} {told}"
        stopped += outcome.done < 4
    assert stopped, "some of them came in time"


def test_the_third_one_leaves_whatever_runs(client: Client) -> None:
    before = signal.getsignal(signal.SIGINT)
    with pytest.raises(KeyboardInterrupt), Interrupt(client.cancel):
        with client.shield:
            for _ in range(3):
                os.kill(os.getpid(), signal.SIGINT)
        raise AssertionError("it comes out where the client is whole")
    assert signal.getsignal(signal.SIGINT) is before
    assert client.run("GET zero").rows == [("zero", 0)]


def test_an_interrupt_is_reported_once(client: Client) -> None:
    """With ``--continue``, a thousand statements may be in flight, and each has its own result."""

    def chunks() -> Iterator[str]:
        yield "UPSERT a 1; PUT zero 1; DELETE nothing; " * 10
        os.kill(os.getpid(), signal.SIGINT)
        yield "UPSERT b 1; DELETE nothing; UPSERT c 1; " * 10

    out, err = io.StringIO(), io.StringIO()
    runner = Runner(client, Output(out, err, Format.TSV, Style()), carry_on=True)
    outcome = runner.run(Text(chunks(), pipelined=True))
    assert outcome.code == exits.INTERRUPTED
    assert err.getvalue().count("57014") <= 1, err.getvalue()
    assert summary(Outcome(done=1, failed=3, ended=True)) == "1 statement executed, 3 failed"


@pytest.mark.long
def test_a_line_shows_that_a_statement_is_running(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting, "_AFTER_S", 0.0)
    out = io.StringIO()
    shown = waiting.Waiting(out)
    for times in (1, 2):
        with shown:
            wait_until(lambda times=times: out.getvalue().count("running for 0 s; Ctrl-C to cancel") >= times)
        assert out.getvalue().endswith("\r\x1b[K"), "the line is removed before the result is written"
