"""The keys of the prompt, in addition to those of prompt_toolkit."""

from __future__ import annotations

from prompt_toolkit.application import get_app
from prompt_toolkit.filters import Condition, completion_is_selected, emacs_mode, has_selection, vi_navigation_mode
from prompt_toolkit.key_binding import KeyBindings, KeyPressEvent
from prompt_toolkit.keys import Keys

from kvql import parser
from kvql_shell.commands import entries
from kvql_shell.commands.dispatch import Shell
from kvql_shell.scripts.questions import lacks_end


def bindings(shell: Shell) -> KeyBindings:
    keys = KeyBindings()
    _add_enter(keys, shell)
    _add_indentation(keys)
    _add_history(keys, shell)
    _add_editor(keys)
    return keys


def _add_enter(keys: KeyBindings, shell: Shell) -> None:
    @keys.add("enter", filter=~completion_is_selected & ~vi_navigation_mode)
    def _(event: KeyPressEvent) -> None:
        """Run the entry if it is complete. Otherwise begin a new line in the editor."""
        buffer = event.current_buffer
        if shell.is_ready(buffer.text):
            buffer.validate_and_handle()
        else:
            buffer.newline(copy_margin=False)

    @keys.add("enter", filter=completion_is_selected)
    def _(event: KeyPressEvent) -> None:
        """Close the menu. The selected completion is in the line already.

        Run the entry only if Tab has inserted the only completion. With several ones, Enter may mean the menu alone.
        """
        buffer = event.current_buffer
        menu, buffer.complete_state = buffer.complete_state, None
        if _follows_tab(event) and menu is not None and len(menu.completions) == 1 and shell.is_ready(buffer.text):
            buffer.validate_and_handle()

    @keys.add("'", filter=~vi_navigation_mode)
    def _(event: KeyPressEvent) -> None:
        """Insert a quote, but not behind the quote with which a completion ends."""
        buffer = event.current_buffer
        if not (_follows_tab(event) and buffer.document.char_before_cursor == "'"):
            buffer.insert_text("'")

    @keys.add(Keys.BracketedPaste)
    def _(event: KeyPressEvent) -> None:
        """Insert a pasted text without opening the completion menu, so that Enter runs the text."""
        text = event.data.replace("\r\n", "\n").replace("\r", "\n")
        shell.pasted += text
        buffer = event.current_buffer
        if parser.is_complete(entries.last_statements(buffer.document.text_before_cursor + text)):
            text = text.rstrip("\n") or text
        buffer.insert_text(text, fire_event=False)

    @keys.add("escape", "enter", filter=emacs_mode)
    @keys.add("enter", filter=vi_navigation_mode)
    def _(event: KeyPressEvent) -> None:
        """Run the entry even if it is incomplete. This shows the syntax error."""
        buffer = event.current_buffer
        if lacks_end(entries.last_statements(buffer.text)):
            buffer.newline(copy_margin=False)
        else:
            buffer.validate_and_handle()


def _follows_tab(event: KeyPressEvent) -> bool:
    return [press.key for press in event.previous_key_sequence] == [Keys.Tab]


def _add_indentation(keys: KeyBindings) -> None:
    @Condition
    def begins_later_line() -> bool:
        document = get_app().current_buffer.document
        return document.cursor_position_row > 0 and not document.current_line_before_cursor.strip()

    @keys.add("tab", filter=begins_later_line & ~vi_navigation_mode)
    def _(event: KeyPressEvent) -> None:
        """Indent the line. Some terminals send a pasted text as keys, and its tabs must not complete words."""
        event.current_buffer.insert_text("\t", fire_event=False)


def _add_history(keys: KeyBindings, shell: Shell) -> None:
    @keys.add("up", filter=~completion_is_selected)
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


def _add_editor(keys: KeyBindings) -> None:
    @keys.add("c-x", "c-e", filter=emacs_mode & ~has_selection)
    @keys.add("v", filter=vi_navigation_mode)
    def _(event: KeyPressEvent) -> None:
        """Open the entry in the user's editor. Afterwards it stands at the prompt again, and Enter runs it."""
        event.current_buffer.open_in_editor()
