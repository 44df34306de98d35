"""The keys of the prompt. prompt_toolkit reads them from a pipe, so no terminal is needed."""

from __future__ import annotations

import io
import signal
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.prompt import repl
from kvql_shell.prompt.names import ServerNames
from kvql_shell.prompt.repl import make_prompt, read
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session
from prompt_toolkit.history import InMemoryHistory
from prompt_toolkit.input import create_pipe_input
from prompt_toolkit.output import DummyOutput

from kvql import errors
from tests.servers import WAIT_S, wait_until
from tests.shell.prompt.test_completion import Known


@pytest.fixture
def shell() -> Iterator[Shell]:
    session = Session(Access(Target(":memory:")))
    yield Shell(session, Output(io.StringIO(), io.StringIO(), Format.TABLE, Style()))
    session.close()


@pytest.fixture
def typed(shell: Shell) -> Iterator[Callable[[str], str]]:
    """Return a function that types keys at the prompt and returns the entry: ``typed("GET a\\r")``."""
    with create_pipe_input() as keys:
        prompt = make_prompt(shell, Known(), InMemoryHistory(), input=keys, output=DummyOutput())

        def type_(text: str) -> str:
            keys.send_text(text)
            return prompt.prompt("> ")

        yield type_


def shown(shell: Shell) -> tuple[str, str]:
    out, err = shell.output.out, shell.output.err
    assert isinstance(out, io.StringIO)
    assert isinstance(err, io.StringIO)
    texts = out.getvalue(), err.getvalue()
    for stream in (out, err):
        stream.seek(0)
        stream.truncate()
    return texts


# ── keys ──────────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_enter_runs_a_complete_statement(typed: Callable[[str], str]) -> None:
    assert typed("GET a\r") == "GET a"
    assert typed("PUT a 1;\r") == "PUT a 1;"


def test_enter_begins_a_new_line_in_an_incomplete_statement(typed: Callable[[str], str]) -> None:
    assert typed("PUT a\r1\r") == "PUT a\n1"
    assert typed("PUT a 'x\ry';\r") == "PUT a 'x\ny';"


def test_a_query_waits_for_its_from(typed: Callable[[str], str]) -> None:
    assert typed("SELECT count(*)\r\tFROM orders\r") == "SELECT count(*)\n\tFROM orders"
    assert typed("SELECT count(*)\x1b\r") == "SELECT count(*)"


def test_alt_enter_submits_in_any_case(typed: Callable[[str], str]) -> None:
    assert typed("PUT a\x1b\r") == "PUT a"


def test_a_pasted_script_is_one_entry(typed: Callable[[str], str]) -> None:
    assert typed("\x1b[200~PUT a 1;\nPUT b 2;\nCOUNT;\x1b[201~\r") == "PUT a 1;\nPUT b 2;\nCOUNT;"


def test_a_paste_opens_no_menu(shell: Shell) -> None:
    """A paste must not open the completion menu, so that Enter runs it."""
    with create_pipe_input() as keys:
        prompt = make_prompt(shell, Known(), InMemoryHistory(), input=keys, output=DummyOutput())
        asked: list[str] = []
        # prompt_toolkit starts completion with this event
        prompt.default_buffer.on_text_insert += lambda buffer: asked.append(buffer.text)
        for pasted, entry in (
            ("USE main;\n", "USE main;"),
            ("PUT a 1;\r\nGET a;\r\n\r\n", "PUT a 1;\nGET a;"),
            ("GET a;\rUSE ", "GET a;\nUSE "),
            ("PUT a 'x\n", "PUT a 'x\n"),
        ):
            keys.send_text(f"\x1b[200~{pasted}\x1b[201~\x1b\r")
            assert (prompt.prompt("> "), asked) == (entry, [])
        keys.send_text("PUT\x1b\r")
        assert (prompt.prompt("> "), asked) == ("PUT", ["P", "PU", "PUT"]), "typed, it does"


def test_control_c_and_control_d(typed: Callable[[str], str]) -> None:
    with pytest.raises(KeyboardInterrupt):
        typed("GET a\x03")
    with pytest.raises(EOFError):
        typed("\x04")


def test_control_c_while_the_first_entry_loads_the_code(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    """It cancels this entry, and the shell goes on."""
    entries = iter(["PUT a 1", "PUT b 2", "exit"])
    signals = [signal.SIGINT]

    def load_all() -> None:
        if signals:
            signal.raise_signal(signals.pop())

    monkeypatch.setattr(repl, "load_all", load_all)
    monkeypatch.setattr(repl, "make_prompt", lambda *_: None)
    monkeypatch.setattr(repl, "_is_taken_back", lambda _: False)
    monkeypatch.setattr(repl, "_history", lambda _: None)
    monkeypatch.setattr(repl, "read", lambda *_: next(entries))
    try:
        assert repl.loop(shell) == 0
    except KeyboardInterrupt:
        pytest.fail("Ctrl-C has ended the shell")
    out, err = shown(shell)
    assert "cancelled: the input was not run" in err
    assert (out + err).count("1 pair put") == 1


@pytest.mark.parametrize("is_late", [False, True], ids=["with Enter", "while the entry is drawn"])
def test_control_c_right_after_enter_cancels_the_entry(shell, monkeypatch, is_late):
    rest = ["\x03PUT b 2;\rGET half\x03exit\r"]  # the second Ctrl-C only clears its line
    with create_pipe_input() as keys:
        prompt = make_prompt(shell, Known(), InMemoryHistory(), input=keys, output=DummyOutput())
        prompt.app.before_render += lambda app: app.is_done and rest and keys.send_text(rest.pop())
        monkeypatch.setattr(repl, "make_prompt", lambda *_: prompt)
        monkeypatch.setattr(repl, "_history", lambda _: None)
        keys.send_text("PUT a 1;\r" + ("" if is_late else rest.pop()))
        assert repl.loop(shell) == 0
    assert shown(shell)[1].count("cancelled: the input was not run") == 1
    assert [row[0] for row in shell.session.client.run("SHOW KEYS").rows] == ["b"]


@pytest.mark.parametrize(("late_keys", "agreed"), [("", True), ("\x03", False)])
def test_control_c_while_a_yes_is_drawn_takes_it_back(monkeypatch, late_keys, agreed):
    with create_pipe_input() as keys:
        prompt = repl.PromptSession(input=keys, output=DummyOutput())
        asking = repl.PromptSession(input=keys, output=DummyOutput())
        asking.app.before_render += lambda app: app.is_done and keys.send_text(late_keys)
        asking.app.pre_run_callables.append(lambda: keys.send_text("y\r"))
        monkeypatch.setattr(repl, "PromptSession", lambda **_: asking)
        assert repl.ask("Continue? ", prompt) == agreed


@pytest.mark.parametrize("entry", ["exit", "\\q", ".exit", "QUIT", "exit;", "help", "\\format csv"])
def test_commands_are_complete_on_their_line(typed: Callable[[str], str], entry: str) -> None:
    assert typed(entry + "\r") == entry


def test_up_is_always_history(typed: Callable[[str], str]) -> None:
    typed("COUNT\r")
    assert typed("GET ap\x1b[A\r") == "COUNT"


def test_up_puts_the_cursor_on_the_mistake(shell: Shell, typed: Callable[[str], str]) -> None:
    entry = "SELECT key,\nvalue form main"
    shell.run(typed(f"\x1b[200~{entry}\x1b[201~\r"))
    assert typed("\x1b[A!\x1b\r") == entry.replace("form", "!form")
    shell.run("SELECT 1")
    assert typed("\x1b[A!\x1b\r") == entry.replace("form", "!form") + "!", "another entry"


@pytest.mark.long
def test_an_editor(shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The edited text comes back to the prompt. It is not run before the user presses Enter."""
    editor = tmp_path / "editor"
    editor.write_text("#!/bin/sh\necho ' + 1;' >> \"$1\"\n")
    editor.chmod(0o755)
    monkeypatch.setenv("VISUAL", str(editor))
    with create_pipe_input() as keys:
        prompt = make_prompt(shell, Known(), InMemoryHistory(), input=keys, output=DummyOutput())

        def edited(typed: str, draft: str | None = None) -> str:
            seen = threading.Event()
            prompt.default_buffer.on_text_changed += lambda buffer: seen.set() if "+ 1" in buffer.text else None
            threading.Thread(target=lambda: seen.wait(WAIT_S) and keys.send_text("\r")).start()
            keys.send_text(typed)
            return read(prompt, shell, draft)

        assert edited("SELECT 1\x18\x05") == "SELECT 1 + 1;"
        assert edited("", draft="SELECT 2") == "SELECT 2 + 1;"
        shell.vi = True
        assert edited("SELECT 3\x1bv") == "SELECT 3 + 1;"


def test_the_keys_of_vi(shell: Shell) -> None:
    shell.run("\\vi")
    assert shown(shell) == ("editing mode: vi\n", "")
    with create_pipe_input() as keys:
        prompt = make_prompt(shell, Known(), InMemoryHistory(), input=keys, output=DummyOutput())
        keys.send_text("GET two\x1bbcwone\r")
        assert read(prompt, shell, None) == "GET one"
        keys.send_text("PUT a\x1b\r")
        assert read(prompt, shell, None) == "PUT a", "in navigation mode, Enter runs an incomplete entry"


# ── entries ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_session(shell: Shell) -> None:
    shell.run("PUT a 1; GET a")
    assert shown(shell) == ("1 pair put\n key | value\n-----+-------\n a   |     1\n(1 row)\n", "")
    shell.run("PUT a 2")
    out, err = shown(shell)
    assert out == ""
    assert err.startswith("ERROR 23505: key already exists")
    assert "\nLINE 1: PUT a 2\n            ^" in err


def test_an_error_ends_a_pasted_script(shell: Shell) -> None:
    shell.run("PUT a 1;\nSELCT;\nPUT b 1;")
    out, err = shown(shell)
    assert out == "1 pair put\n"
    assert "ERROR 42601" in err
    assert err.endswith("1 statement executed before the script stopped\n")
    shell.run("COUNT")
    assert "     1\n" in shown(shell)[0]


def test_an_error_in_a_pasted_script_leaves_its_transaction_to_the_user(shell: Shell) -> None:
    """Unlike a script, the prompt does not roll the transaction back."""
    shell.run("BEGIN; PUT a 1; SELCT;")
    assert shown(shell)[1].endswith("2 statements executed before the script stopped\n")
    assert shell.prompt().endswith("* > ")
    shell.run("COMMIT; GET a")
    assert "(1 row)" in shown(shell)[0]


@pytest.mark.parametrize("entry", ["help", "\\help", "\\h", "\\?", "?", "help;", "HELP"])
def test_every_word_for_help(shell: Shell, entry: str) -> None:
    shell.run(entry)
    out, err = shown(shell)
    assert "PUT" in out and "\\last" in out and not err


def test_the_prompt_shows_user_and_namespace(shell: Shell) -> None:
    assert shell.prompt().endswith("@main > ")
    shell.run("USE shop")
    assert shell.prompt().endswith("@shop > ")
    shell.run("BEGIN; PUT a 1")
    assert shell.prompt().endswith("@shop* > ")
    shell.run("PUT a 1")
    assert shell.prompt().endswith("@shop! > ")
    shell.run("ROLLBACK")
    assert shell.prompt().endswith("@shop > ")


def test_commands(shell: Shell) -> None:
    shell.run("\\x")
    shell.run("PUT a 1; GET a")
    assert "-[ row 1 ]" in shown(shell)[0]
    shell.run("\\x")
    shown(shell)
    for entry in ("GET a \\gx", "SELECT * LIMIT 1\\G", "select * from main\\G;"):
        shell.run(entry)
        assert shown(shell)[0].startswith("-[ row 1 ]"), entry
    shell.run("GET a \\bar")
    assert shown(shell)[1] == "unknown command \\bar; after a statement, use \\| PROGRAM, \\watch or \\gx\n"
    shell.run("\\format json")
    shell.run("GET a")
    assert '{"key": "a", "value": 1}' in shown(shell)[0]
    shell.run("\\format nonsense")
    assert "the formats are table" in shown(shell)[1]
    shell.run("\\nonsense")
    assert "for a list, type: help commands" in shown(shell)[1]
    for typed, meant in (
        ("\\hlep", "\\help"),
        ("\\reconect", "\\reconnect"),
        ("\\copy", "IMPORT FROM 'file.csv' INTO table_name, or COPY (SELECT …) TO 'file.csv'"),
        ("\\! date", "SELECT … \\| PROGRAM"),
    ):
        shell.run(typed)
        told = f"unknown command {typed.split()[0]}; did you mean {meant}? for a list, type: help commands\n"
        assert shown(shell) == ("", told)
    for typed in ("\\l", "\\dt"):
        shell.run(typed)
        assert '"namespace": "main"' in shown(shell)[0]
    shell.run("\\c shop")
    assert shell.prompt().endswith("@shop > ")
    shell.run("\\format tabel")
    assert "unknown format tabel; did you mean table?" in shown(shell)[1]
    shell.run("\\timing")
    shell.run("COUNT")
    assert "\ntime: " in shown(shell)[0]
    assert not shell.left
    shell.run("exit;")
    assert shell.left


def test_help(shell: Shell) -> None:
    shell.run("help commands")
    assert "\\format [NAME]" in shown(shell)[0]
    shell.run("HELP PUT")
    assert "PUT" in shown(shell)[0]
    shell.run("help nonsense")
    assert shown(shell)[1] == "there is no help for nonsense; type help to list the topics\n"
    shell.run("help csv")
    assert "there is no topic csv; related topics: SELECT, IMPORT, EXPORT" in shown(shell)[1]
    shell.run("help max_unreviewed_rows")
    assert "ACCEPT CHANGES" in shown(shell)[0]
    shell.run("help search")
    assert shown(shell)[0].startswith("SELECT [DISTINCT")
    shell.run("help diff")
    assert "\\diff [NAME] TIME" in shown(shell)[0]
    shell.run("help craete namespace")
    assert "there is no help for craete namespace; did you mean CREATE? type help to list" in shown(shell)[1]
    for topic, wanted in (
        ("upper", "upper(text)\n  Converts the string to upper case.\n    SELECT upper('Ulm') → ULM TEXT\n"),
        ("UPPER()", "upper(text)\n"),
        ("23505", "23505 (IntegrityError)\n  The key already exists"),
        ("jsonb", "JSON\n  A JSON value is an object or array"),
        ("ilike", "[NOT] LIKE, [NOT] ILIKE\n"),
        ("ttl", "key.ttl\n"),
        ("\\watch", "rerun a query"),
        ("count", "COUNT [FROM ns] [LIKE pattern]\n"),
        ("count", "\n\ncount(*)"),
    ):
        shell.run(f"help {topic}")
        assert wanted in shown(shell)[0], topic


def test_leaving_warns_of_an_open_transaction(shell: Shell) -> None:
    shell.run("BEGIN")
    shown(shell)
    shell.farewell()
    assert shown(shell)[0] == "the open transaction was rolled back\n"


def test_reconnect(shell: Shell) -> None:
    shell.run("USE shop; BEGIN")
    shell.run("\\reconnect")
    assert "reconnected; the open transaction was rolled back" in shown(shell)[1]
    assert shell.prompt().endswith("@shop > ")


# ── names from the server ─────────────────────────────────────────────────────────────────────────────────────────────


def test_names_come_from_a_connection_of_their_own(shell: Shell) -> None:
    client = shell.session.client
    shell.run("PUT apple 1, apricot 2, banana 3, a_b 4")
    names = ServerNames(client.sibling, lambda: client.namespace)
    try:
        assert eventually(lambda: names.keys("ap")) == ["apple", "apricot"]
        assert eventually(lambda: names.keys("a_")) == ["a_b"]
        assert eventually(names.namespaces) == ["main"]
        shell.run("PUT apex 1")
        names.forget()
        assert eventually(lambda: names.keys("ape")) == ["apex"]
        shell.run('PUT doc {"city": "Ulm"}')
        assert [field.name for field in eventually(lambda: names.fields(None))] == ["city"]
        names.forget()
        assert [(field.name, field.values) for field in names.fields("main")] == [("city", ("'Ulm'",))]
        assert names.fields("nothing") == []
        shell.run('PUT order {"lines": [{"item": {"name": "sock"}}, 5, {"size": 33}], "note": "new"}')
        assert eventually(lambda: names.fields("main", ("lines",))) == [("item", "json", ()), ("size", "integer", ())]
        assert eventually(lambda: names.fields("main", ("lines", "item"))) == [("name", "text", ())]
        assert names.fields("main", ("note",)) == names.fields("main", ("nothing",)) == []
    finally:
        names.close()


def test_names_return_with_the_server(shell: Shell) -> None:
    client, failures = shell.session.client, [errors.error(errors.CANNOT_CONNECT, "the server is restarting")]

    def open_later() -> Any:
        if failures:
            raise failures.pop()
        return client.sibling()

    shell.run("PUT apple 1")
    names = ServerNames(open_later, lambda: client.namespace)
    try:
        assert names.keys("ap") == []
        wait_until(lambda: not failures)
        names.forget()
        assert eventually(lambda: names.keys("ap")) == ["apple"]
    finally:
        names.close()


@pytest.mark.long
def test_a_slow_server_does_not_hold_the_prompt() -> None:
    class Slow:
        def run(self, statement: object, timeout: float) -> Any:
            raise AssertionError("nobody waits for it")

        def close(self) -> None:
            return

    answers, answered = threading.Event(), threading.Event()

    def open_slow() -> Slow:
        answers.wait(WAIT_S)
        answered.set()
        return Slow()

    names = ServerNames(open_slow, lambda: "main")
    assert names.keys("a") == []
    assert not answered.is_set()
    answers.set()
    names.close()


def eventually(ask: Callable[[], list[Any]]) -> list[Any]:
    found: list[Any] = []

    def is_there() -> bool:
        found[:] = ask()
        return bool(found)

    wait_until(is_there)
    return found
