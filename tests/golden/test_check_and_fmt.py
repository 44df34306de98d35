"""Every statement of the golden scripts that runs also passes ``kvql check``, and keeps its meaning in ``kvql fmt``."""

from __future__ import annotations

import re
from contextlib import closing

import pytest
from kvql_shell.script_check.script import Checker
from kvql_shell.script_format.script import reformat

import kvql
from kvql.parser import parse_script
from kvql.scripts.reading import Text
from tests.golden import harness

pytestmark = pytest.mark.long
FOLDERS = sorted({path.parent.name for path in harness.scripts()})


def _scripts(folder: str) -> list[harness.Script]:
    return [harness.read(path) for path in harness.scripts() if path.parent.name == folder]


def _running(script: harness.Script) -> list[str]:
    """Return the statements that have no error in the transcript. A COMMIT that fails is a ROLLBACK."""
    texts = [text for _, text in harness.statements(script)]
    blocks = re.split(r"(?m)^> ", script.expected())[1:]
    running = []
    for text, block in zip(texts, blocks, strict=True):
        if "\nERROR " not in block:
            running.append(text)
        elif text.upper() == "COMMIT":
            running.append("ROLLBACK")
    return running


def _mistakes(checker: Checker, text: str) -> list[str]:
    return [str(one.error) for one in checker.mistakes(Text(iter([text])))]


@pytest.mark.parametrize("folder", FOLDERS)
def test_what_runs_passes_check(folder: str) -> None:
    with closing(Checker()) as checker:
        for script in _scripts(folder):
            if not script.sessions:
                assert _mistakes(checker, "\n;\n".join(_running(script))) == [], script.path.name


@pytest.mark.parametrize("folder", FOLDERS)
def test_what_runs_passes_check_without_its_tables(folder: str) -> None:
    with closing(Checker()) as checker:
        texts = dict.fromkeys(text for script in _scripts(folder) for text in _running(script))
        assert [mistake for text in texts for mistake in _mistakes(checker, text)] == []


@pytest.mark.parametrize("folder", FOLDERS)
def test_fmt_keeps_the_syntax_trees(folder: str) -> None:
    """A request is made of the syntax tree alone, so equal trees give equal results."""
    for script in _scripts(folder):
        text = "\n;\n".join(_running(script))
        formatted = reformat(iter([text]))[1]
        assert [one.statement for one in parse_script(formatted)] == [one.statement for one in parse_script(text)]
        assert reformat(iter([formatted]))[1] == formatted


def _formatted(text: str) -> str:
    """Return a statement as ``fmt`` writes it, or unchanged if it has a mistake."""
    try:
        kvql.parse(text)
    except kvql.Error:
        return text
    return reformat(iter([text]))[1]


@pytest.mark.parametrize("folder", FOLDERS)
def test_fmt_keeps_the_results(folder: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for script in [one for one in _scripts(folder) if not (one.server or one.sessions)]:
        written = [text for _, text in harness.statements(script)]
        with monkeypatch.context() as patch:
            patch.setattr(harness, "statements", lambda _, texts=written: [("a", _formatted(text)) for text in texts])
            blocks = harness.through_api(script, lambda _: kvql.connect(":memory:", autocommit=True))
        expected = re.split(r"(?m)^(?=> )", script.expected())[1:]
        for text, block, wanted in zip(written, blocks, expected, strict=True):
            block.statement = text
            if "\nERROR " not in wanted:  # an error quotes the statement as it is laid out
                assert harness.transcript([block]).rstrip() == wanted.rstrip(), script.path.name
