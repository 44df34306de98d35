"""The completion menu: keys that are pressed while it is being filled, and its place on the screen."""

from __future__ import annotations

import asyncio
import io
import threading
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator
from typing import Any

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.prompt.completion import KvqlCompleter
from kvql_shell.prompt.repl import make_prompt, read
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session
from prompt_toolkit.buffer import Buffer
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.history import InMemoryHistory
from prompt_toolkit.input import create_pipe_input
from prompt_toolkit.key_binding import KeyPress
from prompt_toolkit.keys import Keys
from prompt_toolkit.output import DummyOutput

from tests.servers import wait_until
from tests.shell.prompt.test_completion import Known
from tests.shell.terminal import Terminal


def pasted(text: str) -> str:
    return f"\x1b[200~{text}\x1b[201~"


@pytest.fixture
def shell() -> Iterator[Shell]:
    session = Session(Access(Target(":memory:")))
    yield Shell(session, Output(io.StringIO(), io.StringIO(), Format.TABLE, Style()))
    session.close()


class Unfinished(Completer):
    """Yields all completions, and sets ``asked`` when the menu has them. But it ends only after ``ended`` is set."""

    def __init__(self) -> None:
        self._completer = KvqlCompleter(Known())
        self.asked, self.ended = asyncio.Event(), asyncio.Event()

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterable[Completion]:
        return self._completer.get_completions(document, complete_event)

    async def get_completions_async(
        self, document: Document, complete_event: CompleteEvent
    ) -> AsyncGenerator[Completion, None]:
        for completion in self.get_completions(document, complete_event):
            yield completion
        self.asked.set()
        await self.ended.wait()


@pytest.mark.parametrize("later", [Keys.Tab, Keys.BackTab, Keys.Up, Keys.Escape, Keys.Enter, "x"])
@pytest.mark.parametrize("first", [Keys.Tab, Keys.Down])
@pytest.mark.parametrize("word", ["apple", "ap"])
def test_keys_while_the_menu_is_being_filled(shell: Shell, word: str, first: str, later: str) -> None:
    """A key can select a completion before prompt_toolkit knows that no more follow."""
    failures: list[Any] = []

    async def type_() -> str:
        asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context))
        with create_pipe_input() as source:
            prompt = make_prompt(shell, Known(), InMemoryHistory(), input=source, output=DummyOutput())
            prompt.completer = completer = Unfinished()
            changed = asyncio.Event()

            def press(*keys: str) -> None:
                prompt.app.key_processor.feed_multiple([KeyPress(key) for key in keys])
                prompt.app.key_processor.process_keys()

            source.send_text(f"GET {word}")
            reading = asyncio.ensure_future(prompt.prompt_async("> ", set_exception_handler=False))
            await completer.asked.wait()
            press(first)
            prompt.default_buffer.on_completions_changed += lambda _: changed.set()
            completer.ended.set()
            await changed.wait()
            press(later, first, later)
            press(Keys.Escape, Keys.Enter)
            return await reading

    assert asyncio.run(type_()).startswith("GET ap")
    assert not failures


@pytest.mark.long
def test_tab_that_arrives_with_the_word(terminal: Callable[..., Terminal]) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("PUT apple 1, apricot 2\r")
    t.wait_for("2 pairs put")
    t.keys("GET apr\t")
    t.wait_for("> GET apricot\n")


def test_an_error_of_the_editor_is_one_line(shell: Shell) -> None:
    """prompt_toolkit would print a traceback, and wait for Enter."""
    err = shell.output.err
    assert isinstance(err, io.StringIO)
    with create_pipe_input() as keys:
        prompt = make_prompt(shell, Known(), InMemoryHistory(), input=keys, output=DummyOutput())

        def fail(buffer: Buffer) -> None:
            if buffer.text == "GET a":
                raise IndexError("list index out of range")

        def go_on() -> None:
            wait_until(lambda: "\n" in err.getvalue())
            keys.send_text("b\r")

        prompt.default_buffer.on_text_changed += fail
        thread = threading.Thread(target=go_on)
        thread.start()
        keys.send_text("GET a")
        assert read(prompt, shell, None) == "GET ab"
        thread.join()
    assert err.getvalue() == "internal error in the prompt: IndexError('list index out of range')\n"


@pytest.mark.long
def test_the_menu_covers_no_line_of_the_entry(terminal: Callable[..., Terminal]) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("PUT apple 1, apricot 2\r")
    t.wait_for("2 pairs put")
    t.keys("help commands\r")  # the next prompt is at the end of the screen
    t.wait_for("@main >", times=2)
    lines = [f"-- line {i}" for i in range(9)]
    t.keys(pasted("\n".join([*lines, "GET"])) + " ap")
    t.wait_for("apricot  key")
    assert all(f"... {line}\n" in t.text() for line in lines[1:]), t.text()
    t.keys("\x03")
    t.keys(pasted("GET xyz, \n  banana, cherry, damson, elderberry,\n  fig;") + "\x1b[A\x1b[A\x1b[Fap")
    t.wait_for("GET xyz, ap\n        ...   banana, cherry, damson, elderberry,\n        ...   fig;\n")
    t.wait_for("apricot  key")
    assert "elderberry,\n        ...   fig;\n" in t.text(), t.text()
    t.keys("\x03")
    t.keys(pasted(f"PUT fig '{'x ' * 50}the end'") + "\r")
    t.wait_for("1 pair put")
    t.keys("PU")
    t.wait_for("keyword")
    t.wait_for("the end'\n", times=2)  # the grey suggestion from the history
