"""The prompt on a terminal, with colours, completion and history.

The package ``commands`` runs what the user enters.
"""

from __future__ import annotations

import asyncio
import logging
import time
from contextvars import copy_context
from typing import Any, Final

from prompt_toolkit import PromptSession
from prompt_toolkit.application import Application, get_app, run_in_terminal
from prompt_toolkit.auto_suggest import AutoSuggestFromHistory, Suggestion
from prompt_toolkit.buffer import Buffer
from prompt_toolkit.cursor_shapes import ModalCursorShapeConfig
from prompt_toolkit.document import Document
from prompt_toolkit.enums import EditingMode
from prompt_toolkit.filters import Condition, is_done
from prompt_toolkit.formatted_text import StyleAndTextTuples
from prompt_toolkit.history import History as BaseHistory
from prompt_toolkit.history import InMemoryHistory
from prompt_toolkit.input.typeahead import get_typeahead, store_typeahead
from prompt_toolkit.key_binding import KeyPress
from prompt_toolkit.keys import Keys
from prompt_toolkit.layout.processors import ConditionalProcessor, TabsProcessor
from prompt_toolkit.output.color_depth import ColorDepth

from kvql.support.imports import load_all
from kvql_shell import exits
from kvql_shell.commands.dispatch import Shell
from kvql_shell.display.output import Output, colored
from kvql_shell.display.waiting import Waiting
from kvql_shell.interrupt import Interrupt
from kvql_shell.prompt import inline_syntax_help, key_bindings
from kvql_shell.prompt.completion import KvqlCompleter, Names
from kvql_shell.prompt.highlight import STYLE, Highlighter
from kvql_shell.prompt.history import History, history_path
from kvql_shell.prompt.late_completion import LateCompleter
from kvql_shell.prompt.names import ServerNames
from kvql_shell.scripts.questions import ANSWERS, QUIET_S

_log: Final = logging.getLogger(__name__)
_HOW_TO_ACCEPT: Final = "press the right arrow key to accept the suggestion"


def loop(shell: Shell) -> int:
    """Read what the user enters and run it, until the user leaves the shell."""
    session = shell.session
    names = ServerNames(lambda: session.client.sibling(), lambda: session.client.namespace)
    names.file = None if session.file is None else session.file.store
    history = _history(shell.output)
    if isinstance(history, History):
        history.censor = names.censored
    prompt = make_prompt(shell, names, history)
    drafts: list[str] = []
    shell.ask = lambda question: ask(question, prompt)
    shell.edit = drafts.append
    shell.waiting = Waiting(shell.output.err, lambda: session.client._progress())
    shell.banner()
    try:
        while not shell.left:
            try:
                text = read(prompt, shell, drafts.pop() if drafts else None)
            except KeyboardInterrupt:  # at the prompt, Ctrl-C only clears the line
                continue
            except EOFError:
                break
            # The first call takes a moment. Ctrl-C must neither end the shell nor leave a module half imported.
            with Interrupt(lambda: None) as interrupt:
                load_all()  # completion waits only briefly for its statements, so they must not import
            if interrupt.count or (text.strip() and _is_taken_back(prompt)):
                shell.output.info("cancelled: the input was not run")
                continue
            shell.run(text)
            names.forget()
    finally:
        names.close()
    shell.farewell()
    return exits.FINE


def read(prompt: PromptSession[str], shell: Shell, draft: str | None) -> str:
    """Return the next entry. If ``draft`` is a text, open it in the user's editor first."""

    offer = shell.offer()

    def begin() -> None:
        here = copy_context()
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, details: here.run(_report, prompt, shell.output, details))
        if draft is not None:
            prompt.default_buffer.open_in_editor()
        elif offer:
            prompt.default_buffer.suggestion = Suggestion(offer)

    prompt.editing_mode = EditingMode.VI if shell.vi else EditingMode.EMACS
    prompt.cursor = ModalCursorShapeConfig() if shell.vi else None
    prompt.bottom_toolbar = [("class:syntax", _HOW_TO_ACCEPT)] if offer else None
    prompt.reserve_space_for_menu = 0
    return prompt.prompt(lambda: _fragments(shell), default=draft or "", pre_run=begin, set_exception_handler=False)


def _read_last_keys(app: Application[str]) -> None:
    """Read the keys that were pressed while the editor drew a finished entry, so that they become typeahead."""
    if app.is_done:
        app.key_processor.feed_multiple(app.input.read_keys())
        app.key_processor.process_keys()  # now it only handles the terminal's reports of the cursor position


def _is_taken_back(prompt: PromptSession[str]) -> bool:
    """Return whether Ctrl-C came right after Enter. Until the editor has closed, it is a key and not a signal."""
    keys = get_typeahead(prompt.input)
    is_taken_back = bool(keys) and keys[0].key == Keys.ControlC
    store_typeahead(prompt.input, keys[1:] if is_taken_back else keys)
    return is_taken_back


def _report(prompt: PromptSession[str], output: Output, details: dict[str, Any]) -> None:
    """Report an unexpected error of the editor, and let the user go on with the entry.

    prompt_toolkit would print a traceback and wait for Enter. Close the menu, because its state may be the cause.
    """
    error = details.get("exception")
    _log.debug("%s", details["message"], exc_info=error)
    prompt.default_buffer.complete_state = None
    if prompt.app.is_running:  # otherwise the entry has been read already, and there is nothing to go on with
        run_in_terminal(lambda: output.info(f"internal error in the prompt: {error or details['message']!r}"))


def make_prompt(shell: Shell, names: Names, history: BaseHistory, **streams: Any) -> PromptSession[str]:
    """Create the editor of the prompt. Tests pass prompt_toolkit's ``input`` and ``output`` as ``streams``."""
    take_missed = names.take_missed if isinstance(names, ServerNames) else list
    prompt: PromptSession[str] = PromptSession(
        lexer=Highlighter(),
        style=STYLE,
        completer=LateCompleter(KvqlCompleter(names), take_missed),
        # if Tab follows at once, it must find no unfinished menu: it would only select the first completion
        complete_while_typing=Condition(lambda: not get_app().key_processor.input_queue),
        auto_suggest=Suggestions(shell),
        history=history,
        multiline=True,
        # a line that the terminal wraps gets no mark, so that it can be copied
        prompt_continuation=lambda width, number, wrapped: "" if wrapped else " " * max(width - 4, 0) + "... ",
        input_processors=[
            ConditionalProcessor(inline_syntax_help.MissingEnd(shell.endings), ~is_done),
            TabsProcessor(inline_syntax_help.TAB_WIDTH, " ", " "),
        ],
        key_bindings=key_bindings.bindings(shell),
        tempfile_suffix=".kvql",
        enable_suspend=True,
        enable_history_search=False,
        color_depth=None if colored(shell.output.out) else ColorDepth.DEPTH_1_BIT,
        **streams,
    )
    inline_syntax_help.show_syntax(prompt)
    inline_syntax_help.place_menu(prompt)
    prompt.app.after_render += _read_last_keys
    return prompt


class Suggestions(AutoSuggestFromHistory):
    """Suggests the statement from the last hint, the one that undoes the last change, or an entry of the history."""

    def __init__(self, shell: Shell) -> None:
        self._shell = shell

    def get_suggestion(self, buffer: Buffer, document: Document) -> Suggestion | None:
        typed = document.text
        # keys are case-sensitive, so only the first word of the offer may differ in case
        verb, space, rest = typed.partition(" ")
        if typed and self._shell.habits.offer.startswith((typed, verb.upper() + space + rest)):
            return Suggestion(self._shell.offer()[len(typed) :])
        undo = self._shell.undo
        if undo is not None and typed.strip() and undo.lower().startswith(typed.lower()):
            return Suggestion(undo[len(typed) :])
        return super().get_suggestion(buffer, document)


def ask(question: str, prompt: PromptSession[str]) -> bool:
    """Ask a yes-or-no question on the terminal of ``prompt``. Ctrl-C and Ctrl-D mean no.

    Text that was typed or pasted before the question is not an answer. The next prompt gets it after a yes, and it is
    dropped after a no.
    """
    asking: PromptSession[str] = PromptSession(input=prompt.input, output=prompt.output, enable_suspend=True)
    asking.app.after_render += _read_last_keys
    try:
        ahead = _typed_ahead(prompt)
        answer = asking.prompt(question)
        agreed = answer.strip().lower() in ANSWERS and not _is_taken_back(prompt)
    except (KeyboardInterrupt, EOFError):
        agreed = False
    if not agreed:
        _typed_ahead(prompt)
        return False
    store_typeahead(prompt.input, ahead + get_typeahead(prompt.input))
    return True


def _typed_ahead(prompt: PromptSession[str]) -> list[KeyPress]:
    """Wait until the user presses no more keys, and return the keys that have arrived."""
    source = prompt.input
    keys = get_typeahead(source)
    with source.raw_mode():
        while True:
            time.sleep(QUIET_S)
            more = source.read_keys()
            if not more:
                return keys
            keys += more


def _history(output: Output) -> BaseHistory:
    path = history_path()
    if path is None:
        output.warning("command history will not be saved: no home folder was found; set KVQL_HISTORY to a file")
        return InMemoryHistory()
    try:
        return History(path)
    except OSError as e:
        output.warning(f"command history will not be saved: {path}: {e.strerror}")
        return InMemoryHistory()


def _fragments(shell: Shell) -> StyleAndTextTuples:
    """Return the text of the prompt. The mark of an open transaction is coloured."""
    text = shell.prompt()
    for mark in ("* > ", "! > "):
        if text.endswith(mark):
            return [("", text[: -len(mark)]), ("class:prompt.state", mark[0]), ("", mark[1:])]
    return [("", text)]
