"""Runs what is entered at a prompt: statements, and the commands of the shell itself.

Commands begin with a backslash, as in psql, so that they never hide a statement. ``help``, ``undo``, ``exit`` and
``quit`` also work without one, because no statement begins with them. Only these commands start programs for the user.
Files and pipes are read by the module ``script``, which knows no commands, so a statement in them can start nothing.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import kvql
from kvql import ast, parser
from kvql.errors import Error
from kvql.language import manual
from kvql.language.names import nearest
from kvql.support.redaction import redact
from kvql_shell import exits
from kvql_shell.arguments import format_named
from kvql_shell.commands import input_splitting, paths, programs
from kvql_shell.commands.repeat import repeat
from kvql_shell.commands.session_log import LoggedStatement, LoggingRunner, SessionLog
from kvql_shell.commands.statement_termination import Endings
from kvql_shell.commands.undo_list import UndoList
from kvql_shell.display.output import Output
from kvql_shell.display.progress import Progress
from kvql_shell.display.results import Results
from kvql_shell.exits import Misuse
from kvql_shell.render import PEOPLE, Format, terminal_text
from kvql_shell.scripts import script, sources
from kvql_shell.scripts.habits import Habits, is_command, split_command
from kvql_shell.session import Session

if TYPE_CHECKING:
    from pathlib import Path

    from kvql_shell.commands.edit import Version
    from kvql_shell.display.waiting import Waiting

_LEAVING: Final = frozenset({"exit", "quit", ".exit", ".quit", "\\q", "\\quit"})
_INSTEAD: Final = {
    "\\du": "SHOW USERS",
    "\\copy": "IMPORT FROM 'file.csv' INTO table_name, or COPY (SELECT …) TO 'file.csv'",
    "\\!": "SELECT … \\| PROGRAM",
}
"""Commands of psql that this shell does not have, and what to type instead."""


class Shell:
    """A session at a prompt. The editor reads the user's input and passes each entry to the method ``run``."""

    def __init__(
        self,
        session: Session,
        output: Output,
        parameters: dict[str, Any] | None = None,
        *,
        vi: bool = False,
        multi_line: bool = False,
        folders: Sequence[str] = (),
    ) -> None:
        self.session = session
        self.output = output
        self.parameters = parameters or {}
        self.folders = folders
        """The folders whose files a script may read, besides its own."""
        self.endings = Endings(session, self.parameters, multi_line=multi_line)
        self.left = False
        self.vi = vi
        """Whether the prompt has the editing keys of vi instead of those of Emacs."""
        self.ask: script.Ask | None = None
        """A function that asks the user a yes-or-no question. The editor sets it, because it controls the terminal."""
        self.edit: Callable[[str], None] | None = None
        """A function that opens a text in the user's own editor. None if the terminal cannot move the cursor."""
        self.pasted = ""
        """The texts that the user has pasted since the last entry."""
        self.undo: str | None = None
        """The statement that undoes the last change. The prompt suggests it."""
        self.habits = Habits()
        self.waiting: Waiting | None = None
        """Shows that a long statement is still running. After that, the user also sees its time."""
        self._log = SessionLog(session.client.namespace, self.parameters)
        self._undo_list = UndoList(session)
        self._timing = False
        output.results = Results()
        self._entry = ""
        self._drafts: dict[Version, Path] = {}
        self._failed = ("", 0)
        self._has_failed = False
        """Whether a part of the entry has failed, so that the rest must not run."""
        self._file: Output | None = None
        """Writes to the file that the command ``\\o`` has opened."""
        self._commands: dict[str, Callable[[str], None]] = {
            # psql has the first four, and SQLite the last one
            **dict.fromkeys(("\\d", "\\dt", "\\dv", "\\dn", "\\l", ".tables"), self._describe),
            **dict.fromkeys(("\\di", ".indexes"), self._indexes),
            **dict.fromkeys(("\\schema", ".schema"), self._schema),
            "\\c": self._use,
            "\\comment": self._comment,
            "\\diff": self._diff,
            "\\e": self._edit_value,
            "\\edit": self._edit_value,
            "\\i": self._include,
            "\\o": self._redirect,
            input_splitting.WATCH: self._repeat,
            "\\format": self._format,
            "\\last": self._last,
            "\\save": self._save,
            **dict.fromkeys(input_splitting.UNDO, self._undo_last),
            "\\x": self._expanded,
            "\\timing": self._toggle_timing,
            "\\multiline": self._toggle_multi_line,
            "\\vi": self._toggle_vi,
            "\\reconnect": lambda _: self._reconnect(),
            **dict.fromkeys(("help", "\\help", "\\h", "\\?", "?"), self._help),
        }

    # ── output ────────────────────────────────────────────────────────────────────────────────────────────────────

    def banner(self) -> None:
        target = self.session.access.target
        where = "store in" if target.parsed.kind in ("folder", "memory") else "connected to"
        opened = f"{where} {redact(target.text)}" if self.session.file is None else self.session.file.banner
        self.say(f"KVQL {kvql.__version__}, {opened}")
        self.say('type "help" for help, Ctrl-D to quit')

    def prompt(self) -> str:
        """Return the text of the prompt, such as ``prod ann@shop > ``: the store, the user and the namespace.

        In a transaction, a ``*`` stands before the ``>``. If the transaction has failed, it is a ``!``.
        """
        from kvql_shell.commands.store_label import store_label

        client = self.session.client
        target = self.session.access.target
        store = store_label(target, None if self.session.file is None else self.session.file.path)
        start = f"{terminal_text.safe(store)} " if store else ""
        if label := target.parsed.label:
            return f"{start}{client.namespace}{label} > "
        mark = {"open": "*", "failed": "!"}.get(client.transaction_state, "")
        namespace = f"@{client.namespace}" if client.namespace else ""
        return f"{start}{terminal_text.safe(client.user or 'kvql')}{namespace}{mark} > "

    def farewell(self) -> None:
        """Warn the user if a transaction is open, because it is rolled back when the shell ends."""
        if self.session.client.transaction_state != "none":
            self.say(script.ROLLED_BACK)

    def say(self, text: str) -> None:
        self.output.out.write(text + "\n")
        self.output.out.flush()

    # ── entries ───────────────────────────────────────────────────────────────────────────────────────────────────

    def is_ready(self, text: str) -> bool:
        """Return whether the Enter key runs ``text``: it ends with a command, or with a complete statement that need
        not wait for its ``;``."""
        statements = input_splitting.last_statements(text)
        if statements and not parser.is_complete(statements):
            return is_command(statements)
        return not statements or not self.endings.reason_to_wait(statements)

    def offer(self) -> str:
        """Return the statement that the last entry's hint has proposed, so that Enter runs it. It may be empty."""
        text = self.habits.offer
        return text if self.is_ready(text) else f"{text};"

    def run(self, text: str) -> None:
        """Run what the user has entered: statements and commands of the shell, up to the first error."""
        pasted, self.pasted = self.pasted, ""
        self._has_failed = False
        self.habits.begin_entry()
        for part in input_splitting.parts(text):
            if self._has_failed:
                self.output.info("the rest of the input was not run")
            if self._has_failed or self.left:
                break
            if not part.statements:
                self._command(part.command.rstrip("; "))
            elif part.command:
                self._with_command(part.statements, part.command, pasted)
            else:
                self._entry = part.statements
                if (mistake := self.execute(part.statements).mistake) is not None:
                    self._failed = (text, part.start + mistake)
        self.endings.forget()

    def _with_command(self, statements: str, command: str, pasted: str) -> None:
        """Run statements that have a command behind them."""
        word = input_splitting.first_word(command)
        if word == programs.PIPE:
            self._entry = f"{statements} {command}"
            self._pipe(statements, command.removeprefix(programs.PIPE).strip(), pasted=programs.PIPE in pasted)
        elif word == input_splitting.WATCH:
            self._entry = statements
            self._command(command.rstrip("; "))
        elif word in input_splitting.VERTICAL:
            self._entry = statements
            self.execute(statements, replace(self._file or self.output, form=Format.VERTICAL))
        elif word in self._commands:
            self._refuse(f"end the statement with ; before using {word}")
        else:
            self._refuse(
                f"unknown command {terminal_text.safe(word)}; after a statement, use \\| PROGRAM, \\watch or \\gx"
            )

    def _refuse(self, message: str) -> None:
        """Say why a part of the entry is not carried out. The rest of the entry will not run."""
        self.output.info(message)
        self._has_failed = True

    def execute(self, text: str, output: Output | None = None, *, is_logged: bool = True) -> script.Outcome:
        """Run statements up to the first error.

        Their results go to ``output``. By default this is the file that ``\\o`` has opened, or else the terminal.
        Pass ``is_logged=False`` for statements that ``\\save`` should leave out.
        """
        return self._run(script.Text(iter((text,))), output or self._file or self.output, is_logged=is_logged)

    def _run(
        self, text: script.Text, output: Output, progress: Progress | None = None, *, is_logged: bool = True
    ) -> script.Outcome:
        start, before = time.perf_counter(), self.session.client.namespace
        self.session.client.on_commit(progress.changed if progress else self.waiting.changed if self.waiting else None)
        kind = LoggingRunner if is_logged else script.Runner
        runner = kind(
            self.session.client,
            output,
            self.parameters,
            progress=progress or Progress(),
            ask=self.ask if text.name is None else None,
            waiting=self.waiting or nullcontext(),
            undo=self.undo,
            folders=self.folders,
        )
        runner.habits = self.habits
        if isinstance(runner, LoggingRunner):
            runner.log = self._log
            runner.undo_list = self._undo_list
        try:
            outcome = runner.run(text)
        except OSError as e:
            if output is not self._file or isinstance(e, BrokenPipeError):
                raise
            self._refuse(f"cannot write the results: {e.strerror}")
            self._close_file()
            return runner.outcome
        self.undo = runner.undo
        self._has_failed |= outcome.ended
        runner.progress.clear()
        if text.name is not None:
            self.output.info(script.summary(outcome) + script.place(self.session.client, before))
        elif outcome.ended and outcome.done:
            self.output.info(script.summary(outcome))
        elapsed = time.perf_counter() - start
        if self.session.file is not None:
            self.session.file.report_changes(self.output)
        if self._timing or (self.waiting and self.waiting.took_long()):
            self.say(f"time: {_duration(elapsed)}")
        if outcome.code == exits.CONNECTION:
            self._reconnect(shows_error=False)  # the error of the statement says the same
        return outcome

    def _agreed(self, what: str) -> bool:
        """Ask whether to go on. Without a terminal that can ask, go on."""
        return self.ask is None or self.ask(f"{what}. Continue? [y/N] ")

    def mistake_in(self, entry: str) -> int | None:
        """Return the position of the mistake in the last entry that has failed, if it is ``entry``."""
        failed, place = self._failed
        return min(place, len(entry)) if entry and entry == failed else None

    def _command(self, entry: str) -> None:
        word, _, rest = entry.partition(" ")
        name = word.lower()
        if name in _LEAVING:
            self.left = True
        elif name in self._commands:
            try:
                self._commands[name](rest.strip())
            except Misuse as e:
                self._refuse(str(e))
            except Error as e:
                self.output.error(e)
                self._has_failed = True
        else:
            meant = _INSTEAD.get(name) or nearest(name, [*self._commands, *_LEAVING])
            hint = f" did you mean {meant}?" if meant else ""
            self._refuse(f"unknown command {terminal_text.safe(word)};{hint} for a list, type: help commands")

    # ── programs and files ────────────────────────────────────────────────────────────────────────────────────────

    def _pipe(self, statements: str, program: str, *, pasted: bool) -> None:
        if not program:
            self._refuse("\\| requires a command, as in \\| sort")
            return
        if pasted and not self._agreed(f"the pasted text will run a shell command: {terminal_text.safe(program)}"):
            self._refuse("nothing was run")
            return
        with programs.started(program, self.output) as output:
            self.execute(statements, output)

    def _repeat(self, interval: str) -> None:
        repeat(self, (split_command(self._entry) or programs.split(self._entry))[0], interval)

    def _edit(self) -> None:
        if self.edit is None:
            raise Misuse("\\e requires a terminal that supports cursor movement")
        self.edit(self._entry)

    def _edit_value(self, key: str) -> None:
        if not key:
            self._edit()
            return
        from kvql_shell.commands.edit import Edit

        output = replace(self.output, form=Format.TABLE)  # other formats would hide the difference
        client = self.session.client
        self._log.observe(client.transaction_state)
        edit = Edit(client, output, self._drafts)
        with self._undo_list.recording(None, f"\\edit {key}", len(self._log.committed)):
            self.undo = edit.run(key) or self.undo
        if edit.change is not None:
            entry = replace(LoggedStatement.of(edit.change), namespace=client.namespace)
            self._log.add(entry, client.transaction_state)
        if self.session.file is not None:
            self.session.file.report_changes(self.output)

    def _undo_last(self, options: str) -> None:
        from kvql_shell.commands.undo import undo_last

        if undone := undo_last(self, self._undo_list.changes, options):
            self._log.mark_undone(undone.log_position)

    def _include(self, name: str) -> None:
        path = _path(name)
        if not path:
            raise Misuse("\\i requires a file name, as in \\i stock.kvql")
        if not os.path.exists(path) and name in (queries := paths.queries()):
            path = queries[name]
        output = replace(self._file or self.output, messages=False)
        progress = Progress(self.output.err, shown=self.output.err.isatty(), bytes_total=sources.size(path))
        with sources.opener(path) as text:
            self._run(text, output, progress)

    def _save(self, name: str) -> None:
        from kvql_shell.commands.save import save

        if not _path(name):
            raise Misuse("\\save requires a file name, as in \\save session.kvql")
        if path := self._file_to_write(name):
            save(self._log, self.session, replace(self.output, form=Format.TABLE), path)

    def _redirect(self, name: str) -> None:
        from kvql_shell.commands import result_file

        result_file.format_of(_path(name))  # refuse it before a file is closed or replaced
        if not name:
            self.say("results are shown in the terminal" + (" again" if self._file else ""))
        self._close_file()
        path = self._file_to_write(name)
        if not path:
            return
        self._file = result_file.opened(path, self.output, self.session.client, stays_open=True)
        self.say(f"writing results to {path} in {self._file.form} format; type \\o to stop")

    def _file_to_write(self, name: str) -> str:
        """Return the path of a file that the user has named. If the user does not want to replace its content, return
        an empty string."""
        path = _path(name)
        is_filled = os.path.isfile(path) and os.path.getsize(path) > 0
        if not is_filled or self._agreed(f"this replaces {path}"):
            return path
        self._refuse("nothing was written")
        return ""

    def _close_file(self) -> None:
        if self._file is not None:
            with suppress(OSError):  # the disk may be full
                self._file.out.close()
            self._file = None

    # ── settings and help ─────────────────────────────────────────────────────────────────────────────────────────

    def _format(self, name: str) -> None:
        if name:
            self.output.form = format_named(name)
        self.say(f"format: {self.output.form}")

    def _describe(self, argument: str) -> None:
        from kvql_shell.commands import contents, describe_table

        if not argument:
            contents.show(self.session.client, self.output)
            return
        name = describe_table.name_in(argument)
        if name is None or self._file or self.output.form not in PEOPLE:
            self.execute(f"DESCRIBE {argument}", is_logged=False)
            return
        statement = ast.Describe(name, as_declared=True)
        result = self.session.client.run(statement)
        description = describe_table.Description(name.text, list(result.rows))
        if description.has_columns:
            self._page(description.text(self.output.style, self._text_columns()))
        else:  # the sample of the pairs says most about documents
            result.rows = description.plain_rows
            self.output.result(statement, result)

    def _indexes(self, argument: str) -> None:
        from kvql_shell.commands.describe_table import indexes_query

        self.execute(indexes_query(_table(argument, "\\di")), is_logged=False)

    def _schema(self, argument: str) -> None:
        from kvql_shell.commands.schema import schema

        text, notices = schema(self.session.client, _table(argument, "\\schema"))
        if not text:
            self.say("there are no tables")
        elif self._file is None:
            self._page(terminal_text.safe_lines(text))
        else:
            self._write_file(self._file, text)
        for notice in notices:
            self.output.notice(notice)

    def _write_file(self, file: Output, text: str) -> None:
        try:
            file.out.write(text)
            file.out.flush()
        except OSError as e:
            self._close_file()
            raise Misuse(f"cannot write the results: {e.strerror}") from None

    def _use(self, namespace: str) -> None:
        if not namespace:
            raise Misuse("\\c requires a namespace name, as in \\c orders")
        self.execute(f"USE {namespace}")

    def _comment(self, text: str) -> None:
        if len(text) > 1 and text[0] == text[-1] == "'":
            text = text[1:-1].replace("''", "'")
        client = self.session.client
        client.claims = client.claims.changed(None, text)
        self.session.access.claims = client.claims  # for the next connection
        self.say(f"commit comment: {terminal_text.safe(client.claims.comment)}" if text else "commit comment cleared")

    def _diff(self, argument: str) -> None:
        from kvql_shell.commands.diff import show

        show(self.session.client, self.output, argument)

    def _last(self, argument: str) -> None:
        from kvql_shell.commands.last import last

        last(self.session.client, self.output, argument, self._file_to_write)

    def _expanded(self, _: str) -> None:
        vertical = self.output.form is Format.VERTICAL
        self._format(Format.TABLE if vertical else Format.VERTICAL)

    def _toggle_timing(self, _: str) -> None:
        self._timing = not self._timing
        self.say(f"timing: {'on' if self._timing else 'off'}")

    def _toggle_multi_line(self, _: str) -> None:
        self.endings.multi_line = not self.endings.multi_line
        self.say(f"multi-line: {'on (end SQL statements with ;)' if self.endings.multi_line else 'off'}")

    def _toggle_vi(self, _: str) -> None:
        self.vi = not self.vi
        self.say(f"editing mode: {'vi' if self.vi else 'emacs'}")

    def _help(self, topic: str) -> None:
        try:
            text = manual.answer(topic, self._text_columns())
        except LookupError as e:
            raise Misuse(terminal_text.safe(str(e))) from None
        self._page(text + "\n")

    def _text_columns(self) -> int:
        size = terminal_text.screen_size(self.output.out)
        return min(size.columns, manual.COLUMNS_MAX) if size else manual.COLUMNS_MAX

    def _page(self, text: str) -> None:
        """Show a text, in a pager if it does not fit on the screen."""
        from kvql_shell.display.pager import Pager, default_pager

        is_screen = terminal_text.screen_size(self.output.out) is not None
        with Pager(self.output.out, self.output.pager or default_pager() if is_screen else None) as pager:
            pager.write(text)

    def _reconnect(self, *, shows_error: bool = True) -> None:
        was_open = self.session.client.transaction_state != "none"
        try:
            self.session.reopen()
        except Error as e:
            if was_open:
                with suppress(Error):  # otherwise the next statement would fail until ROLLBACK
                    self.session.client.run(ast.Rollback())
            if shows_error:
                self.output.error(e)
            self.output.info("not connected; the next statement will try to reconnect")
            return
        self.output.info("reconnected" + ("; the open transaction was rolled back" if was_open else ""))


def _table(argument: str, command: str) -> ast.Name | None:
    """Return the name that follows a command, or None if it has no name."""
    from kvql_shell.commands.describe_table import name_in

    name = name_in(argument)
    if argument and name is None:
        raise Misuse(f"expected a single table name, as in {command} orders")
    return name


def _path(name: str) -> str:
    """Return the path of a file that the user has typed, perhaps in quotes."""
    if len(name) > 1 and name[0] == name[-1] and name[0] in "'\"":
        name = name[1:-1].replace(name[0] * 2, name[0])
    return os.path.expanduser(name if name != sources.STANDARD_INPUT else f"./{name}")


def _duration(seconds: float) -> str:
    """Return a length of time as people read it: ``12.3 ms``, ``2.35 s`` or ``3 min 5 s``."""
    if seconds < 1:
        return f"{seconds * 1000:.1f} ms"
    minutes, rest = divmod(seconds, 60)
    return f"{minutes:.0f} min {rest:.0f} s" if minutes else f"{rest:.2f} s"
