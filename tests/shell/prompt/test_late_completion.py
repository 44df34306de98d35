"""The completion menu opens when names arrive late from a distant server."""

from __future__ import annotations

import asyncio
import io
import threading
from contextlib import closing

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.prompt import names as names_module
from kvql_shell.prompt.names import ServerNames
from kvql_shell.prompt.repl import make_prompt
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session
from prompt_toolkit.history import InMemoryHistory
from prompt_toolkit.input import create_pipe_input
from prompt_toolkit.output import DummyOutput

from tests.servers import WAIT_S


class Distant:
    """A connection that answers only after ``answers`` is set."""

    def __init__(self, client):
        self.client = client
        self.answers = threading.Event()
        self.asked = []

    def run(self, statement, timeout):
        self.asked.append(statement)
        self.answers.wait(WAIT_S)
        return self.client.run(statement)

    def close(self):
        self.client.close()


async def until(holds):
    async with asyncio.timeout(WAIT_S):
        while not holds():
            await asyncio.sleep(0.01)


@pytest.mark.long
@pytest.mark.parametrize(
    ("later", "text", "menu"),
    [("", "GET a", ["apple", "apricot"]), ("pr", "GET apr", ["apricot"]), ("pr\t", "GET apricot", [])],
    ids=["waiting", "typing", "Tab"],
)
def test_names_that_arrive_late(monkeypatch, later, text, menu):
    monkeypatch.setattr(names_module, "_FIRST_WAIT_S", names_module.WAIT_S)

    async def type_(shell, distant, names):
        with create_pipe_input() as keys:
            prompt = make_prompt(shell, names, InMemoryHistory(), input=keys, output=DummyOutput())
            buffer = prompt.default_buffer
            reading = asyncio.ensure_future(prompt.prompt_async("> "))
            keys.send_text("GET a")
            await until(lambda: distant.asked and buffer.complete_state is None)  # the completer has given up
            for key in later:
                typed = (buffer.text + key).strip()
                keys.send_text(key)
                await until(lambda typed=typed: buffer.text == typed and buffer.complete_state is None)
            distant.answers.set()

            def offered():
                return [one.text for one in buffer.complete_state.completions] if buffer.complete_state else []

            await until(lambda: buffer.text == text and (not menu or offered() == menu))
            keys.send_text("\x1b\r")
            return await reading

    with closing(Session(Access(Target(":memory:")))) as session:
        shell = Shell(session, Output(io.StringIO(), io.StringIO(), Format.TABLE, Style()))
        shell.run("PUT apple 1, apricot 2")
        distant = Distant(session.client.sibling())
        with closing(ServerNames(lambda: distant, lambda: "main")) as names:
            assert asyncio.run(type_(shell, distant, names)) == text
