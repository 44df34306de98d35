"""At the prompt, writes in SQL form wait for their ``;``, and overwriting many pairs needs a yes and can be undone."""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.scripts.questions import lacks_end
from kvql_shell.session import Access, Session

from tests.shell.terminal import Terminal

UPDATE = "ON CONFLICT DO UPDATE SET value = EXCLUDED.value"


class Prompt:
    """A prompt without a terminal, whose namespace has the keys k1 to k20."""

    def __init__(self) -> None:
        self.out, self.asked, self.answer = io.StringIO(), list[str](), False
        self.shell = Shell(Session(Access(Target(":memory:"))), Output(self.out, self.out, Format.TABLE, Style()))
        self.shell.ask = lambda question: bool(self.asked.append(question)) or self.answer
        self.run("INSERT SELECT 'k' || n, n FROM generate_series(1, 20) n; LET unused = 1")

    def run(self, entry: str) -> str:
        start = self.out.tell()
        self.shell.run(entry)
        return self.out.getvalue()[start:]

    def pairs(self) -> list[Any]:
        return list(self.shell.session.client.run("SHOW DATA FROM main").rows)


@pytest.fixture
def prompt(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Prompt]:
    monkeypatch.chdir(tmp_path)
    Path("a.csv").write_text("key,value\n" + "".join(f"k{n},0\n" for n in range(6, 26)))
    Path("n.csv").write_text("n\n" + "".join(f"{n}\n" for n in range(6, 26)))
    Path("a.kvql").write_text("".join(f"UPSERT k{n} 0;\n" for n in range(6, 26)))
    made = Prompt()
    yield made
    made.shell.session.close()


@pytest.mark.parametrize(
    "text",
    [
        "INSERT INTO a SELECT key, value FROM b", "IMPORT FROM 'a.csv'", "CREATE TABLE t", "CREATE INDEX ON t (n)",
        "ALTER TABLE t ADD n integer", "GRANT READ ON NAMESPACE t TO ann", "DROP USER ann", "DROP INDEX i ON t",
        "EXPLAIN ANALYZE INSERT VALUES ('a', 1)", "WITH w AS (SELECT 'a', 1) INSERT SELECT * FROM w",
    ],
)  # fmt: skip
def test_a_write_in_sql_form_waits(text: str) -> None:
    assert lacks_end(text) and not lacks_end(f"{text};")


@pytest.mark.parametrize("text", ["UPSERT a 1", "RESTORE a AS OF REVISION 1", "COMMIT", "DRY RUN IMPORT FROM 'a.csv'"])
def test_other_statements_do_not_wait(text: str) -> None:
    assert not lacks_end(text)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["xterm-256color", "dumb"])
def test_the_second_line_belongs_to_the_write(terminal: Callable[..., Terminal], kind: str) -> None:
    t = terminal(":memory:", TERM=kind)
    t.wait_for("@main >")
    t.keys("PUT a 1, b 2\rINSERT INTO big SELECT key, value FROM main\rWHERE value > 1;\r")
    t.wait_for("1 pair inserted")


@pytest.mark.parametrize(
    "statement",
    [
        f"INSERT INTO main SELECT 'k' || n, 0 FROM generate_series(6, 25) n {UPDATE} RETURNING key",
        f"EXPLAIN ANALYZE INSERT SELECT 'k' || n, 0 FROM generate_series(6, 25) n {UPDATE}",
        "INSERT VALUES " + ", ".join(f"('k{n}', 0)" for n in range(6, 26)) + f" {UPDATE}",
        "UPSERT " + ", ".join(f"k{n} 0" for n in range(6, 26)),
        "DELETE " + ", ".join(f"k{n}" for n in range(6, 21)),
        "UPDATE main SET value = 0 WHERE value > 5",
        f"IMPORT FROM 'a.csv' {UPDATE}",
        f"IMPORT FROM 'n.csv' INTO main KEY ('k' || n) {UPDATE}",
        "IMPORT FROM 'a.kvql'",
    ],
)
def test_a_question_and_an_undo_whatever_the_keyword(prompt: Prompt, statement: str) -> None:
    before = prompt.pairs()
    assert prompt.run(f"{statement};") == "nothing was changed\n"
    assert "15 of the 20 pairs of main" in prompt.asked[0] and prompt.pairs() == before
    prompt.answer = True
    undo = prompt.run(f"{statement};").partition("to undo it: ")[2]
    assert prompt.pairs() != before
    prompt.run(undo)
    assert prompt.pairs() == before


@pytest.mark.parametrize(
    "statement",
    [
        f"INSERT SELECT 'new' || n, 0 FROM generate_series(1, 200) n {UPDATE}",
        f"INSERT SELECT key, 0 FROM main {UPDATE} WHERE false",
        "IMPORT FROM 'a.csv' ON CONFLICT DO NOTHING",
        f"IMPORT FROM 'a.csv' INTO other {UPDATE}",
        f"IMPORT FROM 'n.csv' KEY n {UPDATE}",
    ],
)
def test_new_pairs_need_no_question(prompt: Prompt, statement: str) -> None:
    before = prompt.pairs()
    shown = prompt.run(f"{statement};")
    assert not prompt.asked and "ERROR" not in shown
    prompt.run(shown.partition("to undo it: ")[2])
    assert prompt.pairs() == before


@pytest.mark.parametrize(("ending", "count"), [("", 12), (" + 1", 15)])
def test_the_question_of_an_import_leaves_out_equal_values(prompt: Prompt, ending: str, count: int) -> None:
    prompt.run(f"UPSERT k6 0, k7 0, k8 0, k9 '0'; IMPORT FROM 'a.csv' {UPDATE}{ending};")
    assert f"overwrites {count} of the 20 pairs" in prompt.asked[0]


def test_an_import_inside_a_transaction(prompt: Prompt) -> None:
    prompt.run(f"BEGIN; IMPORT FROM 'a.csv' {UPDATE};")
    assert prompt.asked == ["this overwrites 15 of the 20 pairs of main (ROLLBACK undoes it). Continue? [y/N] "]


@pytest.mark.parametrize(("ending", "module"), [("gz", gzip), ("bz2", bz2), ("xz", lzma)])
def test_results_in_compressed_files(prompt: Prompt, ending: str, module: Any) -> None:
    for entry in ("GET k1", f"\\last > r.csv.{ending}", f"\\o o.ndjson.{ending}", "GET k1", "GET k2"):
        prompt.run(entry)
    assert module.decompress(Path(f"r.csv.{ending}").read_bytes()) == b"key,value\r\nk1,1\r\n"
    lines = module.decompress(Path(f"o.ndjson.{ending}").read_bytes()).splitlines()
    assert [line.replace(b" ", b"") for line in lines] == [b'{"key":"k1","value":1}', b'{"key":"k2","value":2}']
    prompt.run("\\o")


@pytest.mark.parametrize("name", ["r.xlsx", "r.PARQUET", "r.csv.zip", "r.xlsx.gz"])
@pytest.mark.parametrize("command", ["\\last > {}", "\\last csv > '{}'", "\\o {}", "EXPORT TO '{}' FORMAT csv"])
def test_no_text_under_the_name_of_a_binary_format(prompt: Prompt, command: str, name: str) -> None:
    Path(name).write_text("old")
    prompt.answer = True
    prompt.run("GET k1")
    assert "cannot" in prompt.run(command.format(name))
    assert Path(name).read_text() == "old"


def test_a_clause_cannot_begin_a_statement(prompt: Prompt) -> None:
    assert "HINT: a statement cannot start with WHERE" in prompt.run("WHERE value > 1")


def test_an_import_that_removes_a_field_asks(prompt):
    prompt.run("IMPORT FROM 'a.csv' ON CONFLICT DO UPDATE REMOVE note")
    [question] = prompt.asked
    assert "15" in question
