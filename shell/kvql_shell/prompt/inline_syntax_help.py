"""Show how a statement can continue while the user types: its syntax, and any missing closing quote or ``;``."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from prompt_toolkit.buffer import Buffer
from prompt_toolkit.formatted_text import fragment_list_width, to_formatted_text
from prompt_toolkit.layout.controls import BufferControl
from prompt_toolkit.layout.processors import Processor, Transformation, TransformationInput
from prompt_toolkit.shortcuts import PromptSession
from prompt_toolkit.utils import get_cwidth

from kvql import parser
from kvql.language.manual import forms
from kvql_shell.commands import input_splitting
from kvql_shell.commands.statement_termination import Endings

TAB_WIDTH: Final = 4
_PREFIXES: Final = (["EXPLAIN"], ["ANALYZE"], ["DRY", "RUN"])
_MENU_LINES: Final = 7
_OTHER_LINES: Final = 2
"""The lines on the screen besides the entry and the menu."""
_KEYWORDS_MAX: Final = 3
"""The maximum number of keywords with which a statement begins, as in CREATE UNIQUE INDEX."""


class MissingEnd(Processor):
    """Shows behind the last line what the entry waits for: the end of a text in quotes, or a ``;``."""

    def __init__(self, endings: Endings) -> None:
        self._endings = endings

    def apply_transformation(self, given: TransformationInput) -> Transformation:
        text, fragments = given.document.text, given.fragments
        if given.lineno == given.document.line_count - 1 and text.endswith("\n"):
            fragments = [*fragments, ("class:auto-suggestion", self._missing(text))]
        return Transformation(fragments)

    def _missing(self, text: str) -> str:
        """Return what an entry waits for after Enter, or an empty string."""
        statements = input_splitting.last_statements(text)
        if mark := parser.open_quote(statements):
            return f"waiting for the closing {mark}"
        return self._endings.reason_to_wait(statements)


def show_syntax(prompt: PromptSession[str]) -> None:
    """Show the syntax of the statement in the last line of the screen while the user types."""

    def update(buffer: Buffer) -> None:
        text = syntax(buffer.document.text_before_cursor, prompt.output.get_size().columns)
        prompt.bottom_toolbar = [("class:syntax", text)] if text else None

    prompt.default_buffer.on_text_changed += update


def place_menu(prompt: PromptSession[str]) -> None:
    """Open the completion menu below the whole entry, so that it covers none of its lines."""
    buffer, control = prompt.default_buffer, prompt.layout.current_control
    assert isinstance(control, BufferControl)

    def margin() -> int:
        return fragment_list_width(to_formatted_text(prompt.message))

    def reserve(_: Buffer) -> None:
        """Reserve lines for the entry and the menu.

        Below an empty line there is no menu, so that more of the last result stays on the screen.
        """
        size, first = prompt.output.get_size(), margin()
        lines = buffer.text.split("\n", size.rows)
        rows = sum(
            [(first + get_cwidth(line.expandtabs(TAB_WIDTH))) // size.columns + 1 for line in lines[: size.rows]]
        )
        prompt.reserve_space_for_menu = min(rows + _MENU_LINES, size.rows - _OTHER_LINES) if buffer.text else 0

    def position() -> int | None:
        """Return the place in the last line of the entry that is below the word that is being completed.

        The grey suggestion from the history belongs to this line.
        """
        state = buffer.complete_state
        if state is None:
            return None
        columns, first = prompt.output.get_size().columns, margin()
        word = state.original_document
        column = (first + get_cwidth(word.current_line_before_cursor)) % columns
        start = buffer.text.rfind("\n") + 1
        grey = buffer.suggestion.text if buffer.suggestion and buffer.document.is_cursor_at_the_end else ""
        length = len(buffer.text) - start + len(grey)
        return start + max(0, min(length, (first + length) // columns * columns + column - first))

    buffer.on_text_changed += reserve
    control.menu_position = position


def syntax(text: str, columns: int) -> str:
    """Return the syntax of the statement at the end of ``text``. It is empty until the first word is complete.

    If it is wider than ``columns``, return the part from the clause that the user is typing.
    """
    statement = text[text.rfind(";") + 1 :].upper()
    words = statement.split()
    if not statement[-1:].isspace():
        words = words[:-1]
    for prefix in _PREFIXES:
        if words[: len(prefix)] == prefix and len(words) > len(prefix):
            words = words[len(prefix) :]
    shown = _forms(tuple(words[:_KEYWORDS_MAX]))
    if len(shown) > columns:
        starts: dict[str, list[int]] = {}
        for clause in re.finditer(r"\[?\b([A-Z]+)\b", shown):
            starts.setdefault(clause[1], []).append(clause.start())
        last = next((word for word in reversed(words) if len(starts.get(word, ())) == 1), None)  # BY is in two clauses
        if last is not None and (start := starts[last][0]):
            shown = f"… {shown[start:]}"
    return shown if len(shown) <= columns else shown[: columns - 1] + "…"


@lru_cache(maxsize=256)
def _forms(words: tuple[str, ...]) -> str:
    """Return the forms of the statements that begin with most of these words."""
    shared: dict[str, int] = {}
    for form, keywords in forms().items():
        same = min(len(words), len(keywords))
        if words[:same] == keywords[:same]:
            shared[form] = same
    most = max(shared.values(), default=0)
    return "   ".join(form for form, same in shared.items() if same == most) if most else ""
