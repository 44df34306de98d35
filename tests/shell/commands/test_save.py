"""``\\save`` writes a script that gives the same result as the session."""

import io
from pathlib import Path

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.main import main
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session

from tests.servers import PASSWORD
from tests.shell.commands.test_diff import typed


def prompt(session, **variables):
    out = io.StringIO()
    shell = Shell(session, Output(out, out, Format.TSV, Style(header=False)), variables)
    shell.ask = lambda question: False
    return shell


@pytest.fixture
def shell(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    session = Session(Access(Target(":memory:")))
    yield prompt(session, given=5)
    session.close()


def saved(shell, entries, path="s.kvql"):
    """Type the entries, which are separated by ``|``. Return the script, and what ``\\save`` has printed."""
    for entry in entries.split("|"):
        typed(shell, entry.strip())
    printed = typed(shell, f"\\save {path}")
    return Path(path).read_text(), printed


@pytest.mark.parametrize(
    "entries",
    [
        "PUT a 1 -- note | PUT b 2; PUT a 3; PUT never 4 | SELEC never | PUT c 'x;\ny' | PUT d :given",
        "BEGIN | PUT never 1 | ROLLBACK | BEGIN | PUT a 1 | COMMIT | COMMIT",
        "BEGIN | PUT never 1 | SELECT 1 / 0 | COMMIT | ROLLBACK | PUT a 1",
        "BEGIN; PUT a 1; SAVEPOINT s; PUT never 1; SAVEPOINT s; RELEASE s; SELECT 1 / 0 | ROLLBACK TO s; COMMIT",
        "BEGIN; PUT never 7; LET n = (SELECT sum(value)); USE other; ROLLBACK | PUT a :n",
        "CREATE TABLE t (n int UNIQUE DEFERRABLE INITIALLY DEFERRED) | BEGIN; PUT never 1; "
        "INSERT INTO t VALUES (1), (1) | COMMIT | PUT a 1",
        "PUT a 1, b 2 | DELETE FROM main WHERE key <> 'never' | EXPORT main TO 'never.csv'",
        "\\c other | \\i load.kvql | PUT b 2",
        "\\i open.kvql | PUT never 2 | ROLLBACK",
        "PRAGMA rules = postgres; CREATE TABLE Upper (n int) | PUT a 1",
        "PUT a old | \\edit a",
        "PUT a 1 | LET n = (SELECT value FROM main AS OF REVISION 1) | PUT b :n",
    ],
)
def test_the_script_gives_the_same_result(shell, entries, capsys, monkeypatch):
    monkeypatch.setenv("VISUAL", "sed -i s/old/new/")
    Path("load.kvql").write_text("PUT loaded 1;")
    Path("open.kvql").write_text("PUT loaded 1; BEGIN; PUT lost 1;")
    Path("never.csv").write_text("kept")
    script, _ = saved(shell, entries)
    assert "never" not in script
    check = "SHOW NAMESPACES; SHOW DATA"
    assert main([":memory:", "--no-header", "--format", "tsv", "-f", "s.kvql", "-c", check]) == 0
    assert capsys.readouterr().out == typed(shell, check) != ""


@pytest.mark.parametrize(
    "entry",
    [
        "RESTORE\nREVISION 1 TO 2",
        "RESTORE a AS OF REVISION 1",
        "RESTORE REVISION WHERE unreviewed()",
        "SHOW HISTORY WHERE session = 'x'",
        "DELETE FROM main WHERE key.revision = 9",
    ],
)
def test_statements_that_name_revisions_or_sessions_are_commented_out(shell, entry):
    script, printed = saved(shell, f"PUT a 1 | UPDATE a 2 | {entry} | SELECT key WHERE session = 1")
    active = [line for line in script.splitlines() if not line.startswith("--")]
    assert active == ["PUT a 1;", "UPDATE a 2;", "SELECT key WHERE session = 1;"]
    assert f"WARNING: {' '.join(entry.split())} was commented out" in printed


@pytest.mark.parametrize(
    "entries",
    [
        "DELETE FROM main WHERE value = 1 | restore revision 2",
        "UPDATE a 5; RESTORE REVISION 2 | UPDATE b 6",
        "UPDATE a 5 | SELECT * | GET a | SHOW HISTORY | RESTORE REVISION 2",
        "UPDATE a 5 | UPDATE b 6 | RESTORE REVISION 3 | RESTORE REVISION 2",
        "UPDATE a 5 | RESTORE REVISION 2 | RESTORE REVISION 3",
        "UPDATE a 5 | RESTORE REVISION 2 | RESTORE REVISION 3 | RESTORE REVISION 4",
        "UPDATE a 5 | BEGIN | RESTORE REVISION 2 | ROLLBACK",
        "CREATE TABLE t (n int) | ALTER TABLE t ADD m int | SELECT m FROM t | RESTORE REVISION 3",
    ],
)
def test_the_script_does_not_repeat_an_undone_mistake(shell, entries, capsys):
    _, printed = saved(shell, f"PUT a 1, b 2 | {entries}")
    assert main([":memory:", "--no-header", "--format", "tsv", "-f", "s.kvql", "-c", "SHOW DATA"]) == 0
    assert capsys.readouterr().out == typed(shell, "SHOW DATA")
    assert "may repeat" not in printed


@pytest.mark.parametrize(
    "entries",
    [
        "UPDATE a 5 | PUT c 3 | RESTORE REVISION 2",
        "UPDATE a 5 | LET n = (SELECT sum(value)) | RESTORE REVISION 2",
        "UPDATE a 5 | RESTORE a AS OF REVISION 1",
        "BEGIN | UPDATE a 5 | COMMIT | RESTORE REVISION 2",
    ],
)
def test_a_mistake_that_stays_in_the_script_is_reported(shell, entries):
    script, printed = saved(shell, f"PUT a 1, b 2 | {entries}")
    assert {f"{entry};" for entry in entries.split(" | ")[:-1]} <= set(script.splitlines())
    assert "the script may repeat changes that you undid" in printed


def test_accepting_changes_is_commented_out(shell):
    accept = "ALTER USER agent ACCEPT CHANGES UNTIL REVISION 1"
    _, printed = saved(
        shell, f"CREATE USER agent PASSWORD 'x' | ALTER USER agent SET (max_unreviewed_rows = 5) | {accept}"
    )
    assert f"WARNING: {accept} was commented out" in printed


def test_work_that_cannot_be_repeated_is_reported(shell):
    Path("bad.kvql").write_text("PUT a 1; PUT a 2;")
    entries = (
        "CREATE TABLE t (id serial) | BEGIN; INSERT INTO t DEFAULT VALUES; ROLLBACK | \\i bad.kvql | BEGIN; PUT b 1"
    )
    script, printed = saved(shell, entries)
    assert script.endswith("-- SOURCE 'bad.kvql';\n")
    for warning in ("some of its changes", "open transaction was left out", "sequence numbers"):
        assert warning in printed


def test_paths_are_relative_to_the_script(shell):
    Path("work").mkdir()
    for name in ("work/a.csv", "b.csv"):
        Path(name).write_text("n,m\n1,2\n")
    script, printed = saved(shell, "FROM 'work/a.csv' | FROM 'b.csv'", "work/s.kvql")
    assert script == "SELECT * FROM 'a.csv';\nSELECT * FROM '../b.csv';\n"
    assert "not b.csv; to read from another folder, add --files" in printed


def test_a_file_is_only_replaced_with_consent(shell):
    Path("s.kvql").write_text("PUT old 1;")
    assert saved(shell, "PUT a 1")[0] == "PUT old 1;"
    shell.ask = lambda question: True
    assert saved(shell, "DELETE a")[0] == "PUT a 1;\nDELETE a;\n"
    script, printed = saved(shell, "\\i s.kvql")
    assert script == "PUT a 1;\nDELETE a;\n"
    assert "another file name" in printed
    assert "requires a file name" in typed(shell, "\\save")
    assert "No such file" in typed(shell, "\\save missing/s.kvql")


@pytest.mark.long
def test_passwords_are_left_out(server, tmp_path):
    session = Session(Access(Target(f"{server.url}/shop"), password=PASSWORD, ca=str(server.ca)))
    entries = (
        "CREATE USER ann PASSWORD 'first secret words' | LET p = :given | ALTER USER ann PASSWORD :p | "
        "PUT note 'password ''rules'''"
    )
    try:
        script, printed = saved(prompt(session, given="second secret words"), entries, tmp_path / "s.kvql")
    finally:
        session.close()
    assert "secret" not in script + printed
    assert "ALTER USER ann PASSWORD '***' was commented out" in printed
    active = [line for line in script.splitlines() if not line.startswith("--")]
    assert active == ["USE shop;", "PUT note 'password ''rules''';"]
