"""Every statement of the golden scripts that runs also passes ``kvql check``, and keeps its meaning in ``kvql fmt``."""

from __future__ import annotations

import re
from contextlib import closing
from pathlib import Path

import pytest
from kvql_shell.checking.script import Checker
from kvql_shell.formatting.script import reformat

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


@pytest.mark.parametrize("name", ["tables/show_create", "declared/defaults"])
def test_fmt_keeps_the_results(name: str, tmp_path: Path) -> None:
    script = harness.read(harness.HERE / f"{name}.kvql")
    path = tmp_path / "formatted.kvql"
    path.write_text(reformat(iter([script.text]))[1], encoding="utf-8")
    before, after = (
        harness.through_api(one, lambda _: kvql.connect(":memory:", autocommit=True))
        for one in (script, harness.read(path))
    )
    assert path.read_text(encoding="utf-8") != script.text
    assert [(one.rows, one.message) for one in after] == [(one.rows, one.message) for one in before]
