"""The command ``\\edit``. The editor is sed."""

from __future__ import annotations

import io
import shlex
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from kvql_shell.commands import programs
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session

from tests.shell.commands.test_diff import typed

Edit = Callable[..., str]


@pytest.fixture
def shell() -> Iterator[Shell]:
    out = io.StringIO()
    session = Session(Access(Target(":memory:")))
    yield Shell(session, Output(out, out, Format.RAW, Style()))
    session.close()


@pytest.fixture
def edit(shell: Shell, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Edit:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))

    def run(script: str, key: str = "k") -> str:
        monkeypatch.setenv("VISUAL", f"sed -i.old {shlex.quote(script)}")
        return typed(shell, f"\\edit {key}")

    return run


@pytest.mark.parametrize(
    "value",
    [
        '{"a": [{"n": 11}], "b": 1.50, "c": 1e3, "d": 0.1234567890123456789012, "e": "ö"}',
        "'11'", "e' 11\\r\\n\\n'", "11", "11.50", "11::decimal", "11::float", "x'0011'", "TIMESTAMP '2026-01-11'",
    ],
)  # fmt: skip
def test_type_digits_and_expiry_stay(shell: Shell, edit: Edit, tmp_path: Path, value: str) -> None:
    typed(shell, f"PUT k ({value}), wanted ({value.replace('11', '22')}) TTL 1h")
    said = edit("s/11/22/")
    assert " → " in said and "to undo it: RESTORE REVISION" in said
    edited, wanted = shell.session.client.run("SELECT value, key.expires_at").rows
    assert repr(edited) == repr(wanted)
    assert not [*tmp_path.glob("*.json"), *tmp_path.glob("*.txt")]


def test_another_encoding(shell: Shell, edit: Edit) -> None:
    typed(shell, 'PUT k {"a": "x"}')
    assert "line 2 is not valid UTF-8" in edit("s/x/\udcf6/")


@pytest.mark.guarantee("exact-writes")
def test_invalid_json_can_be_corrected(shell: Shell, edit: Edit) -> None:
    typed(shell, 'PUT k {"a": {"b": 1}}')
    assert "invalid JSON at line 3, column 12" in edit("s/1/2 oops/")
    assert typed(shell, "GET k") == '{"a": {"b": 1}}\n'
    assert edit("s/oops//").startswith("a.b: 1 → 2\n")


@pytest.mark.guarantee("exact-writes")
@pytest.mark.parametrize("other", ["UPDATE k [3]", "DELETE k", "EXPIRE k 1h"])
def test_a_conflict_keeps_both_changes(
    shell: Shell, edit: Edit, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, other: str
) -> None:
    run_editor = programs.run_editor

    def slow_editor(path: str) -> int:
        with shell.session.client.sibling() as client:
            client.run(other)
        return run_editor(path)

    typed(shell, "PUT k [1]")
    monkeypatch.setattr(programs, "run_editor", slow_editor)
    said = edit("s/1/2/")
    (file,) = tmp_path.glob("*.json")
    assert "40001" in said and str(file) in said
    assert file.read_text() == "[\n  2\n]\n"
    assert "2" not in typed(shell, "SELECT value")


def test_in_a_transaction(shell: Shell, edit: Edit) -> None:
    typed(shell, "PUT k 1; BEGIN")
    edit("s/1/2/")
    edit("s/2/3/")
    assert typed(shell, "GET k; ROLLBACK; GET k") == "3\n1\n"


def test_a_row_of_a_table(shell: Shell, edit: Edit) -> None:
    columns = "id text PRIMARY KEY, value int CHECK (value < 9), j jsonb, g int GENERATED ALWAYS AS (value * 2) STORED"
    typed(shell, f"""CREATE TABLE t ({columns}); USE t; INSERT INTO t (id, value, j) VALUES ('k', 1, e'\\u0000"[x"')""")
    key = typed(shell, "SELECT key.key FROM t").strip()
    assert "23514" in edit("s/1/9/", key)
    assert "value: 1 → 4" in edit("s/9/4/", key)
    assert list(shell.session.client.run("SELECT value, j, g FROM t").rows) == [(4, "[x", 8)]


def test_nothing_is_written(shell: Shell, edit: Edit) -> None:
    typed(shell, "PUT k [1], n 1")
    assert edit("") == edit("s/ //") == "nothing was changed\n"
    assert "the editor exited with code 1" in edit("s/")
    assert "is not of type integer" in edit("s/1/1.5/", "n")
    assert "does not exist" in edit("", "other")
    assert "requires a single key" in edit("", "k; DELETE k")
    assert typed(shell, "SELECT key.version") == "1\n1\n"
