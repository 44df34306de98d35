"""LET and SOURCE: variables of scripts, and files that run other files."""

from __future__ import annotations

import io
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from kvql_shell import exits
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session

Kvql = Callable[..., subprocess.CompletedProcess[str]]
DOORS = ("run", "-f", "stdin")


@pytest.fixture(params=DOORS)
def script(request: pytest.FixtureRequest, kvql: Kvql, tmp_path: Path) -> Callable[[str], tuple[int, str, str]]:
    """Return a function that runs a script: through ``kvql run``, ``-f`` and a pipe."""

    def run(text: str) -> tuple[int, str, str]:
        (tmp_path / "main.kvql").write_text(text)
        arguments = {"run": ["run", "main.kvql", ":memory:"], "-f": ["-f", "main.kvql"], "stdin": []}[request.param]
        done = kvql(*arguments, "--no-header", input=text if request.param == "stdin" else "")
        return done.returncode, done.stdout, done.stderr

    return run


@pytest.mark.long
def test_let(script: Callable[[str], tuple[int, str, str]]) -> None:
    code, out, err = script("""
        PUT a 1, b 7;
        LET most = (SELECT max(value) FROM main) * 2;
        PUT c :most;
        LET most = :most + 1; LET doc = {"n": 2.50}; LET soon = 5m; LET none = (SELECT value FROM main WHERE key = 'x');
        PUT d :most, doc :doc TTL :soon;
        SELECT key, value, key.ttl > 4m WHERE value IS DISTINCT FROM :none;
    """)
    rows = ["a\t1\t\\N", "b\t7\t\\N", "c\t14\t\\N", "d\t15\ttrue", 'doc\t{"n": 2.50}\ttrue']
    assert (code, out.splitlines()) == (exits.FINE, rows), err


@pytest.mark.long
def test_let_reads_the_state_of_its_transaction(script: Callable[[str], tuple[int, str, str]]) -> None:
    code, out, _ = script("PUT a 1; BEGIN; UPDATE a 5; LET x = (SELECT value FROM main); ROLLBACK; SELECT :x;")
    assert (code, out) == (exits.FINE, "5\n")


@pytest.mark.long
@pytest.mark.parametrize(
    ("statement", "message", "place"),
    [
        ("LET x = (SELECT value FROM main)", "21000", "more than one row returned by a subquery"),
        ("LET x = (SELECT key, value FROM main)", "42601", "subquery must return only one column"),
        ("LET x = 1 / 0", "22012", "                ^"),
        ("LET x = :missing", "42P02", "                ^^^^^^^^"),
        ("SOURCE 'missing.kvql'", "58P01", "               ^^^^^^^^^^^^^^"),
        ("SOURCE '.'", "58P01", "is a folder"),
    ],
)
def test_a_mistake_ends_the_script(kvql: Kvql, statement: str, message: str, place: str) -> None:
    for arguments in (["-f", "-"], ["run", "-", ":memory:"]):
        done = kvql(*arguments, input=f"PUT a 1, b 2;\n{statement};\nPUT c 3;")
        assert done.returncode == (exits.SYNTAX if message == "42601" else exits.FAILED)
        assert f"ERROR {message} at stdin:2:" in done.stderr
        assert place in done.stderr
        assert "1 statement executed before the script stopped" in done.stderr or arguments[0] == "-f"


def test_the_prompt_names_the_namespace_that_a_file_has_filled(tmp_path: Path) -> None:
    """An exported file contains no namespace, so that it can fill any."""
    file, out = tmp_path / "notes.kvql", io.StringIO()
    shell = Shell(Session(Access(Target(":memory:"))), Output(out, out, Format.TABLE, Style()))
    shell.ask = lambda _: True
    for entry in ("CREATE NAMESPACE prices", f"PUT a 1; EXPORT main TO '{file}'; USE prices", f"\\i {file}"):
        shell.run(entry)
    assert out.getvalue().endswith("\n1 statement executed in namespace prices\n")
    shell.run(f"SOURCE '{file}'")
    assert out.getvalue().endswith(f"\n{file} was run in namespace prices\n")
    file.write_text("USE main")
    shell.run(f"\\i {file}")
    assert out.getvalue().endswith("\n1 statement executed; the current namespace is now main\n")
    shell.session.close()


@pytest.mark.long
def test_source_is_relative_to_its_file(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "sub").mkdir()
    (tmp_path / "all.kvql").write_text("LET a = 1; SOURCE 'sub/one.kvql'; SELECT :a + :b;")
    (tmp_path / "sub" / "one.kvql").write_text("LET file = 'two.kvql'; SOURCE :file; SOURCE '../three.kvql';")
    (tmp_path / "sub" / "two.kvql").write_text("LET b = :a * 10;")
    (tmp_path / "three.kvql").write_text("SELECT 'three';")
    for arguments in (["-f", "all.kvql"], ["run", "all.kvql", ":memory:"], ["-c", "SOURCE 'all.kvql'"]):
        done = kvql(*arguments, "--no-header")
        assert (done.returncode, done.stdout) == (exits.FINE, "three\n11\n"), done.stderr


@pytest.mark.long
def test_an_error_in_another_file(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "other.kvql").write_text("UPSERT a 1;\nPUT a 2;\nUPSERT b 3;\n")
    done = kvql("run", "-", ":memory:", input="SOURCE 'other.kvql'; UPSERT c 4;")
    assert done.returncode == exits.FAILED
    assert done.stderr.startswith("ERROR 23505 at other.kvql:2:5: key already exists")
    assert done.stderr.endswith("1 statement executed before the script stopped\n")
    done = kvql("--continue", "--no-header", input="SOURCE 'other.kvql'; UPSERT c 4; SHOW DATA;")
    assert (done.returncode, done.stdout) == (exits.FAILED, "a\t1\nb\t3\nc\t4\n")


@pytest.mark.long
def test_files_that_read_each_other(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.kvql").write_text("UPSERT depth (coalesce(value, 0) + 1); SOURCE 'b.kvql';")
    (tmp_path / "b.kvql").write_text("SOURCE 'a.kvql';")
    done = kvql("--no-header", "-f", "a.kvql")
    assert done.returncode == exits.FAILED
    assert "scripts are nested too deeply (the limit is 16 levels)" in done.stderr
    done = kvql("--no-header", "--continue", "-c", "SOURCE 'a.kvql'; GET depth")
    assert done.stdout == "depth\t8\n"


def test_a_server_opens_no_file(kvql: Kvql) -> None:
    """A hand-made program cannot make the server read a file, because no message contains a path."""
    import kvql as api

    with api.connect(":memory:") as connection:
        for statement in (
            "SOURCE '/etc/passwd'",
            "LET a = 1",
            "IMPORT FROM '/etc/passwd'",
            "EXPORT TO '/tmp/x'",
            "FROM 'a.csv'",
        ):
            with pytest.raises(api.NotSupportedError):
                connection.execute(statement)
