"""The command ``\\diff``."""

from __future__ import annotations

import io
from collections.abc import Iterator
from pathlib import Path

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session


@pytest.fixture(params=["memory", "hashtable"])
def shell(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Shell]:
    out = io.StringIO()
    session = Session(Access(Target(":memory:" if request.param == "memory" else str(tmp_path / "store"))))
    yield Shell(session, Output(out, out, Format.TSV, Style(header=False)))
    session.close()


def typed(shell: Shell, entry: str) -> str:
    out = shell.output.out
    assert isinstance(out, io.StringIO)
    out.seek(0)
    out.truncate()
    shell.run(entry)
    return out.getvalue()


def test_changes_since_a_time(shell: Shell) -> None:
    typed(shell, 'USE shop; PUT a 1, b 2, c 3, d true, e {"n": 1}; PUT same 1')
    then = typed(shell, "SELECT now()").strip()
    typed(shell, 'UPDATE a 2; DELETE b; PUT f 5; UPDATE d 1; UPDATE e {"n": 2}; UPDATE same 2; UPDATE same 1')
    expected = 'UPDATE\ta\t1\t2\nDELETE\tb\t2\t\\N\nUPDATE\td\ttrue\t1\nUPDATE\te\t{"n": 1}\t{"n": 2}\nPUT\tf\t\\N\t5\n'
    assert typed(shell, f"\\diff {then}") == expected
    typed(shell, "USE other; BEGIN; PUT x 1")
    assert typed(shell, f"\\diff shop {then}") == expected
    assert typed(shell, "\\diff shop 0s") == ""
    typed(shell, "COMMIT")
    assert typed(shell, "GET x") == "x\t1\n"


def test_a_time_before_the_namespace_existed(shell: Shell) -> None:
    typed(shell, "USE shop; PUT a 1; USE other; PUT b 1, c 1; DELETE c; PUT d 2")
    shown = typed(shell, "\\diff 1h")
    assert shown.startswith("NOTICE: namespace other did not exist at ")
    assert "\nHINT: it was created " in shown and "so everything in it is new\n" in shown
    assert shown.endswith("\nPUT\tb\t\\N\t1\nPUT\td\t\\N\t2\n")


def test_members_and_nested_types_count(shell: Shell) -> None:
    typed(shell, "PUSH mail ann, bob; PUSH same a; PUT flags [1]")
    then = typed(shell, "SELECT now()").strip()
    typed(shell, "UPDATE MEMBERS OF main SET value = 'zoe' WHERE value = 'bob'; UPDATE flags [true]; EXPIRE same 1h")
    assert [line.split("\t")[1] for line in typed(shell, f"\\diff {then}").splitlines()] == ["flags", "mail"]
    shell.output.form = Format.TABLE
    assert "mail value[1] | bob" in typed(shell, f"\\diff {then}")


@pytest.mark.parametrize(
    ("entry", "hint"), [("DIFF a b", "SHOW DIFF"), ("EDIT a", "\\edit"), ("PATCH a {}", "json_patch")]
)
def test_guessed_words_lead_to_the_right_ones(shell: Shell, entry: str, hint: str) -> None:
    assert hint in typed(shell, entry)


def test_many_changes(shell: Shell) -> None:
    typed(shell, "USE shop")
    shell.session.client.run_rows("PUT ? ?", [(f"k{i:04}", i) for i in range(1200)])
    assert typed(shell, "\\diff 1m").count("PUT\t") == 1200


def test_mistakes(shell: Shell) -> None:
    typed(shell, "USE shop; PUT a 1")
    for argument in ("", "shop", "shop yesterdya", "1h shop"):
        assert typed(shell, f"\\diff {argument}").startswith(
            "\\diff requires a namespace and a time, as in \\diff orders "
        )
    for argument in ("shop yesterday", "yesterday", "'2 hours ago'", "shop 2 hours ago"):
        assert typed(shell, f"\\diff {argument}") == "PUT\ta\t\\N\t1\n"
    assert "3F000" in typed(shell, "\\diff shpo 1m")
    typed(shell, "ALTER NAMESPACE shop SET (history = '0s')")
    assert typed(shell, "\\diff 1m").startswith("ERROR")
