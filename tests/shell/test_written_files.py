"""The files and streams that the shell writes: formulas, links, escape sequences, and the question of EXPORT."""

from __future__ import annotations

import io
from collections.abc import Callable
from pathlib import Path

import pytest
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style, write_rows
from kvql_shell.subcommands import check_fmt_schema_ping

from tests.shell.conftest import Kvql
from tests.shell.terminal import Terminal

QUERIES = "SELECT '=1+1' AS a, -5 AS n; SELECT '@x' AS b"


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "out", "err"),
    [(["tsv"], "a\tn\n=1+1\t-5\nb\n@x\n", []), (["csv"], "a,n\r\n'=1+1,-5\r\nb\r\n'@x\r\n", ["NOTICE"])],
)
def test_formulas_on_standard_output(kvql: Kvql, arguments: list[str], out: str, err: list[str]) -> None:
    done = kvql(":memory:", "--format", *arguments, "-c", QUERIES)
    assert (done.returncode, done.stdout) == (0, out)
    assert [line.split(":")[0] for line in done.stderr.splitlines()] == err


@pytest.mark.long
def test_files_at_the_prompt(terminal: Callable[..., Terminal], tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("mine")
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("PUT a '=1'\r")
    t.wait_for("1 pair put")
    t.keys("EXPORT TO 'a.csv'\r")
    t.wait_for("this will overwrite a.csv. Continue? [y/N]")
    t.keys("\r")
    t.wait_for("nothing was written")
    assert (tmp_path / "a.csv").read_text() == "mine"
    t.keys("EXPORT TO 'a.csv'\r")
    t.wait_for("this will overwrite a.csv. Continue? [y/N]", times=2)
    t.keys("y\r")
    t.wait_for("1 pair written to a.csv")
    t.keys("SHOW DATA\r")
    t.wait_for("(1 row")
    t.keys("\\last > b.csv\r")
    t.wait_for("an apostrophe was added", times=2)
    t.keys("\\o c.csv\rSHOW DATA\r")
    t.wait_for("an apostrophe was added", times=3)
    assert {(tmp_path / f"{name}.csv").read_text() for name in "abc"} == {"key,value\na,'=1\n"}


@pytest.mark.parametrize(
    ("value", "cell"),
    [
        ("![a](b.png)", r"!\[a\]\(b.png)"),
        ("\\[a]", r"\\\[a\]"),
        ("<https://a.example>", "&lt;https<!-- -->://a.example>"),
        ("WWW.a.example", "WWW<!-- -->.a.example"),
        ("ann@a.example", "ann<!-- -->@a.example"),
        ("ann&#64;a.example & co (5)", "ann&amp;#64;a.example & co (5)"),
    ],
)
def test_markdown_makes_no_links(value: str, cell: str) -> None:
    out = io.StringIO()
    write_rows(Format.MARKDOWN, [value], [(value,)], out, Style())
    assert out.getvalue() == f"| {cell} |\n| --- |\n| {cell} |\n"


class Screen(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(("out", "shown"), [(Screen, "-- \\x1b[2J\\x9b\n"), (io.StringIO, "-- \x1b[2J\x9b\n")])
def test_fmt_sends_no_escape_sequence_to_a_terminal(tmp_path: Path, out: type[io.StringIO], shown: str) -> None:
    (tmp_path / "a.kvql").write_text("-- \x1b[2J\x9b\n", encoding="utf-8")
    stream = out()
    check_fmt_schema_ping.fmt(
        str(tmp_path / "a.kvql"), Output(stream, stream, Format.TSV, Style()), write=False, only_check=False
    )
    assert stream.getvalue() == shown
