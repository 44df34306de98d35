"""Pass the result of a statement to a program, as in ``SELECT key \\| sort``, or open the user's editor.

Only the prompt may import this module. Statements in a script, in a pipe or in a file that is read may come from
somebody else, so they must never start a program.

The program receives tab-separated rows without a header. GET sends the raw value instead, and ``jq`` receives JSON. If
the user pastes text that would run a program, the shell asks first.
"""

from __future__ import annotations

import io
import os
import re
import shlex
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Final

from kvql import parser
from kvql_shell.display.output import Output
from kvql_shell.render import PEOPLE, Format

PIPE: Final = "\\|"
_FORMATS: Final = {"jq": Format.JSONL}
"""The programs that need another format than tab-separated rows."""
_READS_PAIR: Final = re.compile(r"""(?<![\w\]])\.(?:key|value)\b|\[\s*"(?:key|value)"|[{,]\s*(?:key|value)\s*[,}]""")
"""A jq filter such as ``.value`` or ``{key, value}``, which needs the rows of a GET rather than only the values."""
_PAGERS: Final = frozenset({"less", "more", "most", "pg", "pager", "pspg", "bat", "batcat", "ov", "moar"})
_BEHIND_NAME: Final = re.compile(r"(SELECT\s.*\w)(\\(?:G|gx)\s*;?\s*)", re.IGNORECASE | re.DOTALL)
"""A query with a command directly behind a name, as in ``SELECT * FROM orders\\G``. No name contains a backslash."""


def split(entry: str) -> tuple[str, str]:
    """Split an entry into its statements and the command of the shell behind them, such as ``\\| sort``.

    A backslash begins a command only where the statement could end. In a text, a key, a value or a comment it does not:
    a key called ``\\|sort``, which somebody else may have written, is only a key.
    """
    if behind_name := _BEHIND_NAME.fullmatch(entry):
        return behind_name[1], behind_name[2]
    mistake = next((token for token in parser.tokens(entry) if token.kind == "error"), None)
    if mistake is None or entry[mistake.start] != "\\" or not parser.is_complete(entry[: mistake.start]):
        return entry, ""
    return entry[: mistake.start].rstrip(), entry[mistake.start :]


@contextmanager
def started(command: str, output: Output) -> Iterator[Output]:
    """Start a program with the system's shell, and yield an ``Output`` that writes to it. Then wait for its end.

    The program gets data without a header, unless it is a pager or the user has chosen a format for programs.
    """
    program = _name(command)
    # PAGER=cat is a common way to turn paging off
    is_pager = program in _PAGERS | ({_name(output.pager or ""), _name(os.environ.get("PAGER", ""))} - {"cat"})
    output = replace(output, style=replace(output.style, color=False))
    if output.form in PEOPLE and not is_pager:
        form = _FORMATS.get(program, Format.TSV)
        reads_pair = form is Format.JSONL and _READS_PAIR.search(command) is not None
        output = replace(output, form=form, style=replace(output.style, header=False), is_pipe=not reads_pair)
    output.out.flush()
    process = subprocess.Popen(command, shell=True, stdin=subprocess.PIPE)
    assert process.stdin is not None
    stream = io.TextIOWrapper(process.stdin, encoding="utf-8", errors="backslashreplace", newline="")
    try:
        # a program such as ``head`` may end before it has read everything; this is no error
        with suppress(BrokenPipeError):
            yield replace(output, out=stream, pager=None, results=None, kept_by=output.results)
        with suppress(BrokenPipeError):
            stream.close()
    finally:
        _wait(process)
        if process.returncode in (-signal.SIGINT, 128 + signal.SIGINT):
            output.out.write("\n")  # the terminal has printed ^C


def _name(command: str) -> str:
    return os.path.basename("".join(command.split()[:1]))


def run_editor(path: str) -> int:
    """Open a file in the user's editor, and return its exit code. The editor's variable may include options."""
    is_windows = os.name == "nt"
    editor = os.environ.get("VISUAL") or os.environ.get("EDITOR") or ("notepad" if is_windows else "vi")
    # without the trap, Ctrl-C would end the system's shell while the editor goes on
    command = f'{editor} "{path}"' if is_windows else f"trap : INT; {editor} {shlex.quote(path)}"
    process = subprocess.Popen(command, shell=True)
    _wait(process)
    return process.returncode


def _wait(process: subprocess.Popen[bytes]) -> None:
    """Wait until the program ends. It decides itself what Ctrl-C does: ``less`` goes on, ``sort`` ends."""
    while process.returncode is None:
        with suppress(KeyboardInterrupt):
            process.wait()
