"""Completion of the names of files, and of the commands of the shell."""

from __future__ import annotations

import io
from pathlib import Path

import pytest
from kvql_shell.commands import paths
from kvql_shell.commands.dispatch import Shell, _path
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.prompt.completion import KvqlCompleter
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session
from prompt_toolkit.completion import CompleteEvent
from prompt_toolkit.document import Document

from tests.shell.prompt.test_completion import Known


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name in ("data/summer 2026.csv", "data/größe.csv", "it's.kvql", "data/sub/x.csv", ".hidden", "evil\x1b[31m"):
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "data"))
    return tmp_path


def completed(text: str, after: str = "") -> list[str]:
    """Return the text up to the cursor after each offered completion."""
    document = Document(text + after, len(text))
    found = KvqlCompleter(Known()).get_completions(document, CompleteEvent(completion_requested=True))
    return [text[: len(text) + c.start_position] + c.text for c in found]


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("IMPORT FROM ", ["IMPORT FROM 'data/", "IMPORT FROM 'it''s.kvql'"]),
        ("IMPORT FROM da", ["IMPORT FROM 'data/"]),
        ("import from 'data/s", ["import from 'data/sub/", "import from 'data/summer 2026.csv'"]),
        ("EXPORT orders WHERE a = 1 TO 'data/gr", ["EXPORT orders WHERE a = 1 TO 'data/größe.csv'"]),
        ("SOURCE '~/gr", ["SOURCE '~/größe.csv'"]),
        ("SOURCE '~", ["SOURCE '~/"]),
        ("SOURCE 'it''", ["SOURCE 'it''s.kvql'"]),
        ("SOURCE '.h", ["SOURCE '.hidden'"]),
        ("SOURCE 'nothing/", []),
        ("\\i data/su", ["\\i data/sub/", "\\i data/summer 2026.csv"]),
        ("\\i 'it", ["\\i 'it''s.kvql'"]),
        ("\\o data/summer 2", ["\\o data/summer 2026.csv"]),
        ("\\last csv > da", ["\\last csv > data/"]),
        ("\\last c", ["\\last csv"]),
        ("\\form", ["\\format"]),
        ("\\format js", ["\\format json", "\\format jsonl"]),
        ("\\d sh", ["\\d shop"]),
        ("help sav", ["help savepoint"]),
        ("PUT a 'd", []),
    ],
)
def test_completions(text: str, wanted: list[str]) -> None:
    assert completed(text) == wanted


def test_a_quote_behind_the_cursor_is_not_repeated() -> None:
    assert completed("SOURCE 'it", "'") == ["SOURCE 'it''s.kvql"]


def test_the_prompt_reads_the_path_that_was_completed(folder: Path) -> None:
    for entry in ("it's.kvql", "'it''s.kvql'"):
        assert (folder / _path(entry)).exists()


def test_queries_of_the_user(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (folder / "queries").mkdir()
    (folder / "queries" / "late.kvql").write_text("PUT a :n;")
    monkeypatch.setenv("KVQL_CONFIG", str(folder / "config.toml"))
    assert completed("\\i la") == ["\\i late"]
    out = io.StringIO()
    shell = Shell(Session(Access(Target(":memory:"))), Output(out, out, Format.TSV, Style(header=False)))
    for entry in ("LET n = 5", "\\i late", "GET a"):
        shell.run(entry)
    shell.session.close()
    assert out.getvalue() == "1 statement executed in namespace main\na\t5\n"


def test_a_large_folder_offers_the_first_names(folder: Path) -> None:
    for n in range(paths.OFFERED_MAX + 50):
        (folder / "data" / f"n{n:04}").touch()
    assert list(paths.matching("data/n")) == [f"data/n{n:04}" for n in range(paths.OFFERED_MAX)]
