"""``help``: what it shows fits on the screen, and works when a user types it."""

from __future__ import annotations

import io
from pathlib import Path

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session

import kvql
from kvql._gen.help import STATEMENTS
from kvql._gen.topics import TOPICS
from kvql.language import manual

NOT_TYPED = {"watch": "it does not end", "cancel": "there is no session 7", "rotate_key": "a store has no such key"}
EXAMPLES = {rule: example for rule, (_, _, example) in STATEMENTS.items()}
ERRORS = {names[0]: "; ".join(examples) for kind, names, _, _, examples in TOPICS if kind == "error" and examples}


def errors_of(entries: list[str]) -> str:
    """Type the entries at the prompt of a new store, and return the errors."""
    out, err = io.StringIO(), io.StringIO()
    session = Session(Access(Target(":memory:")))
    shell = Shell(session, Output(out, err, Format.TABLE, Style()))
    for entry in entries:
        shell.run(entry)
    session.close()
    return "".join(line for line in err.getvalue().splitlines(keepends=True) if line.startswith("ERROR"))


@pytest.mark.parametrize("rule", EXAMPLES)
def test_the_example_of_a_statement_works(rule: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    lines = EXAMPLES[rule].split("\n")
    assert kvql.parse("\n".join(lines))
    first = STATEMENTS[rule][0].split()[0]
    assert any(line.startswith(first) for line in lines)
    if rule not in NOT_TYPED:
        assert errors_of(lines) == ""


@pytest.mark.parametrize("code", ERRORS)
def test_the_example_of_an_error_avoids_it(code: str) -> None:
    assert errors_of([ERRORS[code]]) == ""


def test_the_first_help_fits_on_a_small_screen() -> None:
    lines = manual.overview().split("\n")
    assert len(lines) < 20 and max(map(len, lines)) <= 60
    for _, typed in manual.TASKS:
        if typed.endswith(";"):
            assert kvql.parse(typed)
        for word in typed.split(", ") if typed.startswith("help ") else ():
            name = word.strip(",").removeprefix("help ")
            assert manual.listing(name) or manual.topic(name), name


def test_for_explains_the_loop_of_update() -> None:
    assert "FOR i IN items" in " ".join(manual.answer("for").split())


def test_case_and_cast_have_help() -> None:
    assert "CASE WHEN" in manual.answer("case")
    assert "CAST(e AS type)" in manual.answer("CAST")
    assert "returns NULL" in manual.answer("try_cast")


def test_lists() -> None:
    for name in manual.LISTS:
        text = manual.listing(name, 60)
        assert text is not None and max(map(len, text.split("\n"))) <= 60
    assert "\n  upper(text)" in (manual.listing("functions") or "")
    assert "\n  23505  The key already exists" in (manual.listing("errors") or "")


def test_the_help_names_every_format() -> None:
    assert ", ".join(Format) in manual.answer("\\format")
