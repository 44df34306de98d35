"""Run golden scripts: a ``.kvql`` file, and the transcript that it must produce.

A script contains only KVQL, so ``kvql run`` accepts it unchanged. Its transcript (the ``.out`` file beside it) contains
each statement after ``> ``, followed by what a user sees. Every script runs through the Python API, through the shell's
standard input and through ``kvql run``, on stores in a folder and in memory. All must give the same transcript. ``make
golden`` rewrites the transcripts; read the diff as you read code.

Comments at the top of a script set options:

    --! set name=value      a parameter
    --! server              needs a server (for rights, or to start without a namespace): runs over TLS only
    --! sessions            each line starts with ``a: ``, ``b: `` or ``c: ``, the session that runs it; runs through
                            the API only, in process and over TLS
    --! users               each line starts with ``admin: ``, ``ann: `` or another user who runs it; runs through the
                            API only, over TLS. ``admin`` must create the users, with the password of ``PASSWORD``
    --! revisions           the parameters :r1 to :r40 are the revisions of the script's commits, in order
    --! rule 4.12 5.3       the rules of docs/reference that it shows; tools/golden_rules.py finds rules without one
"""

from __future__ import annotations

import io
import re
import subprocess
import sys
import warnings
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from kvql import ast
from kvql.errors import Error, ResultWarning
from kvql.result import Result, ResultColumn
from kvql.values import Json

HERE = Path(__file__).parent
REVISIONS = 40
WAIT_S = 120
PASSWORD = "four words, not a name"
KVQL = Path(sys.executable).parent / "kvql"


@dataclass(frozen=True)
class Script:
    """A golden script with the options from its comments."""

    path: Path
    text: str
    parameters: dict[str, str] = field(default_factory=dict)
    server: bool = False
    sessions: bool = False
    users: bool = False
    rules: tuple[str, ...] = ()
    revisions: bool = False

    def values(self, before: int = 0) -> dict[str, str]:
        """Return the parameters for a store whose newest revision is ``before``."""
        counted = {f"r{n}": str(before + n) for n in range(1, REVISIONS + 1)} if self.revisions else {}
        return self.parameters | counted

    def named(self, printed: str, before: int = 0) -> str:
        """Replace the revisions in the output by the names of their parameters. Drop hints that differ by door."""
        printed = _HOW_TO_SET.sub("", printed)
        printed = printed.replace("restored for 7 days", "restored for 1 hour")  # only a new folder keeps a week
        printed = _OWN_APPLICATION.sub("", printed)
        if not self.revisions:
            return printed
        numbers = (
            r"(?:(?<=revision )|(?<=revisions )|(?<=with AS OF REVISION )|(?<=HINT: RESTORE REVISION )|(?<=BETWEEN )"
            r"|(?<=HINT: SHOW HISTORY WHERE revision IN \())"
        )
        numbers += r"\d+(?:(?:, | to | TO | AND )\d+)*(?=[ :]|\)?$)"

        def named(found: re.Match[str]) -> str:
            return re.sub(r"\d+", lambda n: _named(int(n[0]) - before, n[0]), found[0])

        return re.sub(numbers, named, printed, flags=re.MULTILINE)

    @property
    def transcript(self) -> Path:
        return self.path.with_suffix(".out")

    def expected(self) -> str:
        if not self.transcript.exists():
            raise AssertionError(f"{self.path.name} has no transcript; run: make golden, and read it")
        return self.transcript.read_text(encoding="utf-8")


_OWN_APPLICATION = re.compile(r" with application 'kvql(?: run)?'")
_HOW_TO_SET = re.compile(r"^HINT: (?:pass a dict: |add --set ).*\n", re.MULTILINE)


def _named(number: int, written: str) -> str:
    return f":r{number}" if 0 < number <= REVISIONS else written


def read(path: Path) -> Script:
    text = path.read_bytes().decode("utf-8")
    parameters: dict[str, str] = {}
    flags: set[str] = set()
    rules: list[str] = []
    for line in text.splitlines():
        if line.startswith("--! set "):
            name, _, value = line.removeprefix("--! set ").partition("=")
            parameters[name.strip()] = value.strip()
        elif line.startswith("--! rule "):
            rules += line.removeprefix("--! rule ").split()
        elif line.startswith("--! "):
            flags.add(line.removeprefix("--! ").strip())
    unknown = flags - {"server", "sessions", "users", "revisions"}
    assert not unknown, f"{path}: unknown directive {unknown}"
    assert not flags >= {"sessions", "revisions"}, f"{path}: to log in is a commit too"
    return Script(
        path,
        text,
        parameters,
        server=not flags.isdisjoint({"server", "users"}),
        sessions=not flags.isdisjoint({"sessions", "users"}),
        users="users" in flags,
        rules=tuple(rules),
        revisions="revisions" in flags,
    )


def scripts() -> list[Path]:
    return sorted(HERE.glob("*/*.kvql"))


# ── the Python API ────────────────────────────────────────────────────────────────────────────────────────────────


@dataclass
class Block:
    """A statement and its output. ``kvql run`` does not print ``message``."""

    statement: str
    rows: str = ""
    message: str = ""
    errors: str = ""

    def shown(self, *, messages: bool = True) -> str:
        return self.rows + (self.message if messages else "") + self.errors


_LINE_OF = re.compile(r"([a-z]+): (.+)")


def statements(script: Script) -> Iterator[tuple[str, str]]:
    """Yield each statement with the session that runs it. The text is unchanged, even if it has syntax errors."""
    from kvql.parser import read_statements

    if script.sessions:
        for line in script.text.splitlines():
            if found := _LINE_OF.match(line):
                yield found[1], found[2].rstrip(";")
        return
    for parsed in read_statements(iter((script.text,))):
        yield "a", parsed.text


def through_api(script: Script, connect: Callable[[str], Any]) -> list[Block]:
    """Run each statement with ``Connection.execute``. ``connect`` must open another session on the same store. It gets
    the name before the colon, in scripts of sessions and users."""
    from kvql_shell.scripts.script import parameters_of

    open_sessions: dict[str, Any] = {}
    blocks = []
    before = 0
    if script.revisions:
        open_sessions["a"] = connect("a")
        before = _newest_revision(open_sessions["a"])
    parameters = parameters_of(f"{k}={v}" for k, v in script.values(before).items()) or None
    try:
        for session, text in statements(script):
            if session not in open_sessions:
                open_sessions[session] = connect(session)
            # Each of these warnings is also a notice, which the transcript has to expect. They are ignored out here
            # so that the release check, which wraps _execute, can still record them.
            with warnings.catch_warnings(action="ignore", category=ResultWarning):
                block = _execute(open_sessions[session], text, parameters)
            block.errors = script.named(block.errors, before)
            if script.sessions:
                block.statement = f"{session}: {block.statement}"
            blocks.append(block)
    finally:
        for connection in open_sessions.values():
            connection.close()
    return blocks


def _newest_revision(connection: Any) -> int:
    """Return the newest revision. This takes three commits, which are included in the result."""
    connection.execute("INSERT INTO probe VALUES ('a', 1)")
    (revision,) = connection.execute("SELECT key.revision FROM probe").fetchone()
    connection.execute("DROP NAMESPACE probe PURGE")
    return int(revision) + 2


def _execute(connection: Any, text: str, parameters: dict[str, Any] | None) -> Block:
    from kvql_shell.display.output import Output
    from kvql_shell.render import Format, Style
    from kvql_shell.render.messages import changes

    out, notices = io.StringIO(), io.StringIO()
    output = Output(out, notices, Format.TABLE, Style())
    block = Block(text)
    try:
        statement, _ = connection._client.read(text)  # unlike kvql.parse, it gives the hints of a connection
        if isinstance(statement, ast.Watch):
            output.events(Result(columns=WATCH, rows=_events(connection, text, parameters)), lambda: False)
            block.rows, block.errors = out.getvalue(), notices.getvalue()
            return block
        cursor = connection.execute(text, parameters)
        columns = cursor.columns
        rows = () if columns is None else map(_as_stored, cursor)
        result = Result(columns=columns, rows=rows, row_count=cursor.rowcount, notices=cursor.notices)
        if cursor._result is not None:  # the shell shows the number of commits, which a cursor does not
            result.completed = cursor._result.completed
            result.of_tables = cursor._result.of_tables
        result.changes = cursor.changes
        output.result(statement, result)
        if columns is None:
            block.message = out.getvalue()
        else:
            block.message = f"{counts}\n" if (counts := changes(statement, result)) else ""
            block.rows = out.getvalue().removesuffix(block.message)
    except Error as e:
        block.rows = out.getvalue()
        output.error(e.at(None, text))
    block.errors = notices.getvalue()
    return block


WATCH = tuple(map(ResultColumn, ("event", "revision", "key", "old_value", "value", "by")))


def _events(connection: Any, text: str, parameters: dict[str, Any] | None) -> list[tuple[Any, ...]]:
    """Return the events of a watch up to the present. It would not end by itself."""
    if connection.transaction_state != "none":
        connection.execute(text, parameters)  # fails: WATCH is not allowed in a transaction
    events: list[tuple[Any, ...]] = []
    with connection.watch(text, parameters, timeout=WAIT_S, progress=0.1) as watch:
        (now,) = connection.execute("SELECT now()").fetchone()
        for event in watch:
            if event.event == "PROGRESS" and event.value >= now:
                return events
            if event.event not in ("PROGRESS", "COMMIT"):
                events.append(_as_stored(event))
    raise AssertionError(f"the watch has not reached the present: {text}")


def _as_stored(row: tuple[Any, ...]) -> tuple[Any, ...]:
    """Turn dicts and lists, which the API returns for JSON, back into the stored text."""
    return tuple(Json.dump(v) if isinstance(v, dict | list) else v for v in row)


def transcript(blocks: list[Block]) -> str:
    """Format blocks as in the ``.out`` file. Continued lines of a statement are indented."""
    return "\n".join("> " + block.statement.replace("\n", "\n  ") + "\n" + block.shown() for block in blocks)


# ── the command line ──────────────────────────────────────────────────────────────────────────────────────────────


def shell_arguments(script: Script, target: str, extra: tuple[str, ...] = ()) -> list[str]:
    return [target, "--format", "table", "--continue", *_set(script), *extra]


def run_arguments(script: Script, target: str, extra: tuple[str, ...] = ()) -> list[str]:
    return ["run", str(script.path), target, "--format", "table", "--continue", *_set(script), *extra]


def _set(script: Script) -> list[str]:
    return [part for name, value in script.values().items() for part in ("--set", f"{name}={value}")]


def in_process(arguments: list[str], stdin: str) -> str:
    """Call the main function of ``kvql``. Return standard output and standard error as one text, in order."""
    from kvql_shell.main import main

    seen = io.TextIOWrapper(io.BytesIO(), encoding="utf-8", newline="", write_through=True)
    kept = sys.stdin, sys.stdout, sys.stderr
    sys.stdin, sys.stdout, sys.stderr = io.TextIOWrapper(io.BytesIO(stdin.encode()), encoding="utf-8"), seen, seen
    try:
        main(arguments)
    finally:
        sys.stdin, sys.stdout, sys.stderr = kept
    seen.flush()
    return seen.buffer.getvalue().decode("utf-8")


def as_process(arguments: list[str], stdin: str, environment: dict[str, str] | None = None) -> str:
    """Run ``kvql`` as a process. Return standard output and standard error as one text, in order."""
    done = subprocess.run(
        [str(KVQL), *arguments],
        input=stdin.encode(),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env=environment,
        timeout=WAIT_S,
        check=False,
    )
    return done.stdout.decode("utf-8")


_PLACE = re.compile(r"^(ERROR \w{5}) at .*?:\d+:\d+: ", re.MULTILINE)
_LINE = re.compile(r"^(LINE )(\d+)(: .*)\n( *)(\^+)", re.MULTILINE)
_SUMMARY = re.compile(r"^\d+ statements? executed(?! before).*\n\Z", re.MULTILINE)


def as_statement(printed: str) -> str:
    """Convert the output of ``kvql run``: positions in the file become positions in the statement."""
    return _SUMMARY.sub("", _LINE.sub(_without_line, _PLACE.sub(r"\1: ", printed)))


def without_lines(printed: str) -> str:
    """Replace line numbers by ``n``, and move the carets accordingly."""
    return _LINE.sub(_without_line, printed)


def _without_line(found: re.Match[str]) -> str:
    indent = max(0, len(found[4]) - len(found[1]) - len(found[2]))
    return f"{found[1]}n{found[3]}\n{' ' * (indent + 6)}{found[5]}"
