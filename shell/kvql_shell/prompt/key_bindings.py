"""The keys of the prompt, in addition to those of prompt_toolkit.

These bindings take precedence over those of prompt_toolkit. So each one must name the states of the editor in which it
applies, or it would take a key away from the history search, from a selection or from a command of vi.
"""

from __future__ import annotations

import asyncio

from prompt_toolkit.application import get_app
from prompt_toolkit.filters import (
    Condition,
    completion_is_selected,
    emacs_insert_mode,
    emacs_mode,
    has_selection,
    is_searching,
    shift_selection_mode,
    vi_insert_mode,
    vi_navigation_mode,
    vi_replace_mode,
)
from prompt_toolkit.key_binding import KeyBindings, KeyPressEvent
from prompt_toolkit.key_binding.bindings.completion import generate_completions
from prompt_toolkit.key_binding.vi_state import InputMode
from prompt_toolkit.keys import Keys
from prompt_toolkit.search import accept_search

from kvql import parser
from kvql_shell.commands import input_splitting
from kvql_shell.commands.dispatch import Shell
from kvql_shell.prompt.late_completion import POLL_S
from kvql_shell.scripts.questions import lacks_end

_IN_ENTRY = ~is_searching
"""The keys go to the entry, and not to the line of the history search."""
_INSERTING = _IN_ENTRY & (emacs_insert_mode | vi_insert_mode)
"""A letter would be inserted into the entry, and replace nothing."""
_EDITING = _INSERTING | (_IN_ENTRY & (vi_replace_mode | has_selection))
"""The entry is being edited, and vi is not waiting for a command or for the rest of one."""
_VI_COMMANDS = _IN_ENTRY & vi_navigation_mode


def bindings(shell: Shell) -> KeyBindings:
    keys = KeyBindings()
    _add_enter(keys, shell)
    _add_line_break(keys)
    _add_tab(keys)
    _add_history(keys, shell)
    _add_editor(keys)
    return keys


def _add_enter(keys: KeyBindings, shell: Shell) -> None:
    @keys.add("enter", filter=_EDITING & ~completion_is_selected)
    def _(event: KeyPressEvent) -> None:
        """Run the entry if it is complete. Otherwise begin a new line in the editor."""
        buffer = event.current_buffer
        if shell.is_ready(buffer.text):
            buffer.validate_and_handle()
        else:
            buffer.newline(copy_margin=False)

    @keys.add("enter", filter=_EDITING & completion_is_selected)
    def _(event: KeyPressEvent) -> None:
        """Close the menu. The selected completion is in the line already.

        Run the entry only if Tab has inserted the only completion. With several ones, Enter may mean the menu alone.
        """
        buffer = event.current_buffer
        menu, buffer.complete_state = buffer.complete_state, None
        if _follows_tab(event) and menu is not None and len(menu.completions) == 1 and shell.is_ready(buffer.text):
            buffer.validate_and_handle()

    @keys.add("'", filter=_INSERTING)
    def _(event: KeyPressEvent) -> None:
        """Insert a quote, but not behind the quote with which a completion ends."""
        buffer = event.current_buffer
        if not (_follows_tab(event) and buffer.document.char_before_cursor == "'"):
            buffer.insert_text("'")

    @keys.add(Keys.BracketedPaste, filter=_IN_ENTRY)
    def _(event: KeyPressEvent) -> None:
        """Insert a pasted text without opening the completion menu, so that Enter runs the text."""
        text = event.data.replace("\r\n", "\n").replace("\r", "\n")
        shell.pasted += text
        buffer = event.current_buffer
        if shift_selection_mode():
            buffer.cut_selection()
        if parser.is_complete(input_splitting.last_statements(buffer.document.text_before_cursor + text)):
            text = text.rstrip("\n") or text
        buffer.insert_text(text, fire_event=False)

    @keys.add("escape", "enter", filter=_IN_ENTRY & emacs_mode)
    @keys.add("enter", filter=_VI_COMMANDS)
    def _(event: KeyPressEvent) -> None:
        """Run the entry even if it is incomplete. This shows the syntax error."""
        buffer = event.current_buffer
        if lacks_end(input_splitting.last_statements(buffer.text)):
            _break_line(event, at_end_of_line=vi_navigation_mode())
        else:
            buffer.validate_and_handle()


def _follows_tab(event: KeyPressEvent) -> bool:
    return [press.key for press in event.previous_key_sequence] == [Keys.Tab]


def _add_line_break(keys: KeyBindings) -> None:
    @keys.add("c-o")
    def _(event: KeyPressEvent) -> None:
        """Insert a line break, even if the entry is complete."""
        # after a search and in vi's command mode, the cursor is on a character, often in the middle of a word
        at_end_of_line = is_searching() or vi_navigation_mode()
        if is_searching():
            accept_search()
        _break_line(event, at_end_of_line=at_end_of_line)


def _break_line(event: KeyPressEvent, *, at_end_of_line: bool) -> None:
    """Begin a new line, and let the user type in it."""
    buffer = event.current_buffer
    if at_end_of_line:
        buffer.cursor_position += buffer.document.get_end_of_line_position()
    buffer.newline(copy_margin=False)
    event.app.vi_state.input_mode = InputMode.INSERT
    event.app.vi_state.operator_func = None


def _add_tab(keys: KeyBindings) -> None:
    @Condition
    def menu_is_loading() -> bool:
        menu = get_app().current_buffer.complete_state
        return menu is not None and not menu.completions

    @keys.add("tab", filter=_INSERTING & menu_is_loading)
    async def _(event: KeyPressEvent) -> None:
        """Complete the word as soon as the menu is there. prompt_toolkit would ignore the key."""
        document = event.current_buffer.document
        while menu_is_loading():  # noqa: ASYNC110 - no event marks each way in which the loading ends
            await asyncio.sleep(POLL_S)
        if event.current_buffer.document == document:
            generate_completions(event)

    @Condition
    def begins_later_line() -> bool:
        document = get_app().current_buffer.document
        return document.cursor_position_row > 0 and not document.current_line_before_cursor.strip()

    @keys.add("tab", filter=_INSERTING & begins_later_line)
    def _(event: KeyPressEvent) -> None:
        """Indent the line. Some terminals send a pasted text as keys, and its tabs must not complete words."""
        event.current_buffer.insert_text("\t", fire_event=False)


def _add_history(keys: KeyBindings, shell: Shell) -> None:
    @keys.add("up", filter=(_INSERTING | _VI_COMMANDS) & ~completion_is_selected)
    def _(event: KeyPressEvent) -> None:
        """Go up a line or back in the history, also while a menu is open in which nothing is selected.

        In a statement that has failed, put the cursor on the mistake.
        """
        buffer = event.current_buffer
        buffer.cancel_completion()
        entry = buffer.working_index
        buffer.auto_up(event.arg)
        if buffer.working_index != entry and (mistake := shell.mistake_in(buffer.text)) is not None:
            buffer.cursor_position = mistake

    def leave_search(event: KeyPressEvent) -> None:
        """Accept the match of the search and move the cursor in it, as Bash does."""
        accept_search()
        event.key_processor.feed(event.key_sequence[0], first=True)

    for key in ("left", "right", "home", "end", "c-a", "c-e"):
        keys.add(key, filter=is_searching & emacs_mode)(leave_search)


def _add_editor(keys: KeyBindings) -> None:
    @keys.add("c-x", "c-e", filter=emacs_mode)
    @keys.add("v", filter=_VI_COMMANDS)
    def _(event: KeyPressEvent) -> None:
        """Open the entry in the user's editor. The edited text returns to the prompt, and Enter runs it."""
        if is_searching():
            accept_search()
        event.current_buffer.open_in_editor()
