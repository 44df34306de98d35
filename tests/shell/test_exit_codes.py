"""Exit codes, standard output and standard error of ``kvql``, in real processes."""

from __future__ import annotations

import json
import signal
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from kvql_shell.arguments import parse
from kvql_shell.exits import Misuse

from tests.servers import WAIT_S

Kvql = Callable[..., subprocess.CompletedProcess[str]]
Environ = Callable[..., dict[str, str]]
MODULES_MAX = 510
"""Python 3.11 imports about 500 modules. gRPC or prompt_toolkit would add more than a hundred each."""


@pytest.mark.long
def test_fine(kvql: Kvql) -> None:
    done = kvql(":memory:", "-c", "PUT a 1; GET a")
    assert (done.returncode, done.stdout, done.stderr) == (0, "key\tvalue\na\t1\n", "")


@pytest.mark.long
def test_commands_and_files_in_the_order_of_the_command_line(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.kvql").write_text("PUT a 1;\nGET a;\n")
    done = kvql(":memory:", "-c", "COUNT", "-f", "a.kvql", "-c", "COUNT", "--no-header")
    assert (done.returncode, done.stdout) == (0, "0\na\t1\n1\n")


@pytest.mark.parametrize(
    "arguments", [("--nonsense",), ("--format", "xml"), ("a", "b"), ("run",), (":memory:", "run", "x")]
)
def test_usage(kvql: Kvql, arguments: tuple[str, ...]) -> None:
    done = kvql(*arguments)
    assert done.returncode == 1
    assert "usage: kvql" in done.stderr


def test_a_subcommand_must_come_first(kvql: Kvql) -> None:
    done = kvql("--continue", "run")
    assert done.returncode == 1
    assert "must come first" in done.stderr


def test_after_an_option_a_store_may_have_the_name_of_a_subcommand(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "copy").mkdir()
    with pytest.raises(Misuse, match="must come first"):
        parse(["--read-only", "copy"])
    (tmp_path / "copy" / "MANIFEST").touch()
    assert parse(["--read-only", "copy"]).target == "copy"


@pytest.mark.long
@pytest.mark.parametrize("name", ["missing.kvql", "."])
def test_a_file_that_is_not_there_or_a_folder(kvql: Kvql, name: str) -> None:
    for arguments in (("run", name, ":memory:"), (":memory:", "-c", "PUT a 1", "-f", name), ("check", name)):
        done = kvql(*arguments)
        assert done.returncode == 1
        assert name in done.stderr
        assert done.stdout == ""


@pytest.mark.long
def test_a_target_where_the_file_should_stand(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.kvql").write_text("PUT a 1;")
    (tmp_path / "store").mkdir()
    for target in ("kvql://ann@localhost/shop", "kvql+unix:///k.sock", "kvql+file:store", ":memory:", "store"):
        done = kvql("run", target, "a.kvql")
        assert (done.returncode, done.stdout) == (1, "")
        wanted = f"kvql: {target} is a target, but the script must come first: kvql run a.kvql {target}\n"
        assert done.stderr == wanted
    alone = kvql("run", "kvql://ann@localhost/shop")
    assert "the script must come first: kvql run FILE kvql://ann@localhost/shop\n" in alone.stderr
    for scheme in ("kvql", "kvql+unix"):
        secret = kvql("run", f"{scheme}://ann:hush@localhost/shop", "a.kvql")
        assert secret.returncode == 1 and "hush" not in secret.stderr, "never a password in a message"


@pytest.mark.long
def test_a_file_where_a_folder_should_stand(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.kvql").write_text("PUT a 1;")
    for arguments in (("a.kvql",), ("a.kvql", "-c", "COUNT"), ("run", "a.kvql", "a.kvql"), ("ping", "a.kvql")):
        done = kvql(*arguments)
        assert (done.returncode, done.stdout) == (1, "")
        assert done.stderr == "kvql: a.kvql is a file; to run its statements: kvql run a.kvql TARGET\n"


@pytest.mark.long
def test_help_lists_the_exit_codes(kvql: Kvql) -> None:
    for arguments in (("--help",), ("run", "--help"), ("ping", "--help")):
        done = kvql(*arguments)
        assert done.returncode == 0
        assert "130 interrupted" in " ".join(done.stdout.split())
        assert "\x1b" not in done.stdout


def test_completion_in_bash(kvql: Kvql) -> None:
    script = f'{kvql("--completion").stdout}complete -p kvql; compgen -W "$(complete -p kvql | cut -d\\\' -f2)" -- --pl'
    done = subprocess.run(["bash", "-c", script], capture_output=True, text=True, check=True)
    assert done.stdout.endswith("\n--plain-text\n")
    assert " jsonl " in done.stdout and "--password " not in done.stdout


def test_version(kvql: Kvql) -> None:
    assert kvql("--version").stdout.startswith("kvql 0.")


@pytest.mark.long
def test_no_server(kvql: Kvql) -> None:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    done = kvql(f"kvql://ann@localhost:{port}/shop", "-c", "COUNT", env={"KVQL_PASSWORD": "x"})
    assert done.returncode == 2
    assert done.stderr.startswith("ERROR 08001: ")


def test_no_password_and_no_terminal(kvql: Kvql) -> None:
    done = kvql("kvql://ann@localhost:1/shop", "-c", "COUNT")
    assert done.returncode == 2
    assert "no password given" in done.stderr
    assert "KVQL_PASSWORD" in done.stderr


@pytest.mark.long
def test_a_password_in_argv_is_warned_of(kvql: Kvql) -> None:
    flags = ("--username", "ann", "--password", "x")
    for arguments in (("kvql://ann:x@localhost:1/s",), ("kvql://localhost:1/s", *flags)):
        done = kvql(*arguments, "-c", "COUNT")
        assert done.returncode == 2
        assert "WARNING: a password on the command line is visible" in done.stderr


@pytest.mark.long
def test_a_notice_names_the_default_target(kvql: Kvql) -> None:
    done = kvql("-c", "COUNT")
    assert done.returncode == 0
    assert done.stderr.startswith("NOTICE: no target given: using an in-memory store")


@pytest.mark.long
def test_a_statement_failed(kvql: Kvql) -> None:
    done = kvql(":memory:", "-c", "PUT a 1; PUT a 2; PUT b 1", "-c", "COUNT")
    assert done.returncode == 3
    assert done.stderr.startswith("ERROR 23505: key already exists")
    assert done.stdout == ""


@pytest.mark.long
def test_syntax(kvql: Kvql) -> None:
    done = kvql(":memory:", "-c", "PUT a 1; SELCT key; GET a")
    assert done.returncode == 4
    assert done.stderr.splitlines()[0].startswith("ERROR 42601: syntax error at or near")
    assert "^^^^^" in done.stderr
    assert done.stdout == ""


def test_conflict(kvql: Kvql) -> None:
    """Test only the mapping, because a real conflict needs two sessions."""
    from kvql_shell import exits

    from kvql import errors

    assert exits.code(errors.error(errors.CONFLICT, "x")) == 5


@pytest.mark.long
def test_continue_goes_on_and_still_fails(kvql: Kvql) -> None:
    done = kvql(":memory:", "--continue", "-c", "PUT a 1; PUT a 2; PUT b 1; COUNT", "-c", "GET a")
    assert done.returncode == 3
    assert done.stdout == "count\n2\nkey\tvalue\na\t1\n"
    done = kvql(":memory:", "--continue", "-c", "SELCT; COUNT; GET a")
    assert done.returncode == 4
    assert done.stdout == "count\n0\n"


@pytest.mark.long
def test_standard_input_is_run_statement_by_statement(kvql: Kvql) -> None:
    done = kvql(":memory:", input="PUT a 1;\nGET a;\n\n  PUT a 2;\nGET a;\n")
    assert done.returncode == 3
    assert done.stdout == "key\tvalue\na\t1\n"
    assert done.stderr.startswith("ERROR 23505 at stdin:4:")


@pytest.mark.long
def test_standard_input_answers_before_it_ends(environ: Environ) -> None:
    """A program may read each result before it sends the next statement."""
    process = subprocess.Popen(
        [sys.executable, "-m", "kvql_shell.main", ":memory:"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=environ(),
        text=True,
        bufsize=1,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    process.stdin.write("COUNT;\n")
    assert [process.stdout.readline(), process.stdout.readline()] == ["count\n", "0\n"]
    process.stdin.write("PUT a 1; COUNT;\n")
    assert [process.stdout.readline(), process.stdout.readline()] == ["count\n", "1\n"]
    process.stdin.close()
    assert process.wait(WAIT_S) == 0


@pytest.mark.long
def test_no_escape_sequences_and_no_prompt_toolkit_in_a_pipe(kvql: Kvql) -> None:
    done = kvql(":memory:", "-c", "PUT a e'\\u001b[31m'; GET a; GET b", env={"PYTHONPROFILEIMPORTTIME": "1"})
    assert "\x1b[0m" not in done.stdout + done.stderr
    assert "prompt_toolkit" not in done.stderr
    assert "kvql_shell.scripts.script" in done.stderr


@pytest.mark.long
def test_the_option_c_imports_little(environ: Environ) -> None:
    code = (
        "import sys; from kvql_shell.main import main; main([':memory:', '-c', 'COUNT']);"
        "print([m for m in ('prompt_toolkit', 'pygments', 'platformdirs', 'rich', 'wcwidth') if m in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, env=environ(), timeout=60)
    assert done.stdout == "count\n0\n[]\n"


@pytest.mark.long
def test_the_reader_went_away(tmp_path: Path, environ: Environ) -> None:
    script = tmp_path / "many.kvql"
    script.write_text("".join(f"PUT k{i} {'x' * 200};\n" for i in range(3000)) + "SHOW DATA;\n")
    command = f"{sys.executable} -m kvql_shell.main :memory: -f {script} | head -n 2; exit ${{PIPESTATUS[0]}}"
    done = subprocess.run(["bash", "-c", command], capture_output=True, text=True, env=environ(), timeout=60)
    assert done.returncode == 141
    assert done.stdout.startswith("key\tvalue\n")
    assert done.stderr == ""


@pytest.mark.long
@pytest.mark.parametrize(
    ("redirection", "code", "message"),
    [
        (">/dev/full", 1, "kvql: standard output: No space left on device\n"),
        (">&-", 0, ""), ("2>&-", 0, ""), ("<&-", 0, ""),
    ],
)  # fmt: skip
def test_streams_that_cannot_be_used(redirection: str, code: int, message: str, environ: Environ) -> None:
    command = f"{sys.executable} -m kvql_shell.main :memory: -c 'SELECT 1' {redirection}"
    done = subprocess.run(["bash", "-c", command], capture_output=True, text=True, env=environ(), timeout=60)
    assert (done.returncode, done.stderr) == (code, message)


@pytest.mark.long
def test_interrupted(tmp_path: Path, environ: Environ) -> None:
    """SIGINT stops a long result, with the message and the exit code of an interrupt."""
    script = tmp_path / "many.kvql"
    script.write_text("".join(f"PUT k{i} {'x' * 500};\n" for i in range(3000)) + "SHOW DATA;\n" * 1000)
    process = subprocess.Popen(
        [sys.executable, "-m", "kvql_shell.main", ":memory:", "-f", str(script)],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=environ(),
    )
    assert process.stdout is not None
    process.stdout.read(100_000)
    process.send_signal(signal.SIGINT)
    rest, stderr = process.communicate(timeout=WAIT_S)
    assert process.returncode == 130
    assert b"57014" in stderr
    assert len(rest) < 300 << 20, "of a gigabyte and a half"


@pytest.mark.long
def test_json_of_several_statements(kvql: Kvql) -> None:
    done = kvql(":memory:", "--format", "jsonl", "-c", 'PUT a {"x": [1]}; GET a; HAS a, b')
    assert [json.loads(line) for line in done.stdout.splitlines()] == [
        {"key": "a", "value": {"x": [1]}},
        {"key": "a", "exists": True},
        {"key": "b", "exists": False},
    ]


@pytest.mark.long
def test_the_output_of_format_kvql_restores_the_pairs(kvql: Kvql) -> None:
    script = "PUT a 1, n (NULL), f (1e3), b (x'1fff'), t ('5'), d 1.50, s 'it''s; two', j {\"a\": [1, null]};"
    first = kvql(":memory:", "--format", "kvql", "-c", script, "-c", "SHOW DATA")
    assert first.returncode == 0, first.stderr
    second = kvql(":memory:", "--format", "kvql", "-c", first.stdout + first.stdout, "-c", "SHOW DATA")
    assert second.returncode == 0, second.stderr
    assert second.stdout == first.stdout


@pytest.mark.long
def test_messages_in_a_table(kvql: Kvql) -> None:
    done = kvql(
        ":memory:",
        "--format",
        "table",
        "-c",
        "PUT a 1; PUT b 2, c 3; UPDATE a 5; UPSERT a 6; EXPIRE a 60s; PERSIST a; DELETE b, c;"
        "BEGIN; COMMIT; BEGIN; ROLLBACK; CREATE NAMESPACE shop; USE shop; DROP NAMESPACE shop;"
        "RESTORE NAMESPACE shop; DROP NAMESPACE shop PURGE",
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout == (
        "1 pair put\n2 pairs put\n1 pair updated\n1 pair upserted\ntime to live set\ntime to live removed\n"
        " key | value\n-----+-------\n b   |     2\n c   |     3\n(2 rows deleted)\n"
        "transaction begun\ntransaction committed\ntransaction begun\ntransaction rolled back\n"
        "namespace shop created\nusing namespace shop\nnamespace shop restored\nnamespace shop dropped\n"
    )
    assert "NOTICE: namespace shop dropped; it can be restored for 1 hour\n" in done.stderr


@pytest.mark.long
def test_a_start_imports_little(environ: Environ) -> None:
    """Count modules instead of measuring time, because the count is the same on every machine."""
    code = (
        "import sys; before = len(sys.modules); from kvql_shell.main import main; main([':memory:', '-c', 'COUNT']);"
        "print(len(sys.modules) - before)"
    )
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, check=True, text=True, env=environ(), timeout=WAIT_S
    )
    assert int(done.stdout.split()[-1]) < MODULES_MAX


@pytest.mark.long
@pytest.mark.parametrize("form", ["json", "jsonl"])
@pytest.mark.parametrize("way", ["-c", "run"])
def test_two_columns_of_one_name_are_refused_before_the_statement_is_sent(
    kvql: Kvql, tmp_path: Path, form: str, way: str
) -> None:
    twice = "UPDATE shop SET value = value + 1 RETURNING key, OLD.value, NEW.value;"
    store = [str(tmp_path / "data"), "--format", form]
    assert kvql(*store, "-c", "USE shop; PUT a 1").returncode == 0
    if way == "run":
        (tmp_path / "twice.kvql").write_text(f"PUT shopping 1; {twice}")
        refused = kvql("run", str(tmp_path / "twice.kvql"), *store)
    else:
        refused = kvql(*store, "-c", twice)
    assert refused.returncode == 3 and refused.stdout == ""
    assert "42701" in refused.stderr and "HINT: give the column an alias, such as AS new_value" in refused.stderr
    shown = kvql(*store, "-c", "SELECT value, key.version FROM shop")
    assert json.loads(shown.stdout) in ([{"value": 1, "key.version": 1}], {"value": 1, "key.version": 1})


@pytest.mark.long
@pytest.mark.parametrize(
    ("statement", "names"),
    [
        ("SELECT *, age, key FROM t", ["name", "age", "age_2", "key"]),
        ("SELECT name, * FROM t", ["name", "name_2", "age"]),
        ("SELECT *, * FROM t", ["name", "age", "name_2", "age_2"]),
        ("SELECT age AS name_2, name, * FROM t", ["name_2", "name", "name_3", "age"]),
    ],
)
def test_a_star_that_repeats_a_name_gets_a_number(kvql: Kvql, statement: str, names: list[str]) -> None:
    made = "CREATE TABLE t (name TEXT, age INTEGER); INSERT INTO t VALUES ('Ann', 41)"
    done = kvql(":memory:", "--format", "jsonl", "-c", made, "-c", statement)
    assert list(json.loads(done.stdout)) == names, done.stderr


def test_control_c_while_the_program_starts() -> None:
    code = """\
import sys
from kvql_shell.start import main

class Interrupted:
    def find_spec(self, name, path, target=None):
        if name == "kvql_shell.arguments":
            raise KeyboardInterrupt

sys.meta_path.insert(0, Interrupted())
sys.exit(main())
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (130, "")


@pytest.mark.long
def test_an_export_to_a_closed_pipe(kvql: Kvql, tmp_path: Path) -> None:
    """It ends as other output does, although EXPORT writes the file itself."""
    (tmp_path / "a.kvql").write_text("".join(f"PUT k{i} {i};\n" for i in range(20_000)))
    assert kvql("run", "a.kvql", "./s").returncode == 0
    command = f"{sys.executable} -m kvql_shell.main ./s -c \"EXPORT TO '/dev/stdout' FORMAT csv\""
    done = subprocess.run(
        ["bash", "-c", f"{command} | head -n 1 >/dev/null; exit ${{PIPESTATUS[0]}}"],
        cwd=tmp_path, capture_output=True, text=True,
    )  # fmt: skip
    assert (done.returncode, done.stderr) == (141, "")


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("./shop a.kvql", "a.kvql; for a script, use kvql TARGET -f FILE"),
        ("format a.kvql", "kvql fmt FILE"),
        ("run a.kvql ./shop --set a=1 b=2", "b=…; put --set before each parameter"),
        ("./shop other", "unrecognized arguments: other\nusage: "),
    ],
)
def test_a_surplus_word_gets_advice(words: str, advice: str) -> None:
    with pytest.raises(Misuse, match=advice):
        parse(words.split())


@pytest.mark.parametrize(
    ("export", "redirection", "kept"),
    [
        ("EXPORT TO '/dev/stdout' FORMAT csv", ">> log", "earlier\n"),
        ("EXPORT TO '/dev/stderr' FORMAT csv", "> log 2>&1", ""),
        ("COPY main TO '/dev/fd/3' (FORMAT csv, HEADER)", ">> log 3>&1", "earlier\n"),
    ],
)
def test_an_export_to_redirected_output(tmp_path: Path, export: str, redirection: str, kept: str) -> None:
    (tmp_path / "log").write_text("earlier\n")
    script = f'PUT a {{"n": 7}}; SELECT 1; {export}; SELECT 2'
    command = [sys.executable, "-m", "kvql_shell.main", ":memory:", "--no-header", "-c", script]
    subprocess.run(["bash", "-c", f'"$@" {redirection}', "bash", *command], cwd=tmp_path, check=True)
    assert (tmp_path / "log").read_text() == f"{kept}1\nkey,n\na,7\n2\n"


@pytest.mark.parametrize(
    ("mistake", "kept"), [("bad bad", "a\nb\n"), ("SELECT key WHERE absent = 1", "a\nb\n"), ("PUT a 2", "")]
)
def test_with_continue_only_an_error_of_the_store_fails_a_transaction(kvql: Kvql, mistake: str, kept: str) -> None:
    script = f"PUT z 1; BEGIN; PUT a 1; {mistake}; PUT b 1; COMMIT; ROLLBACK; SHOW KEYS"
    done = kvql(":memory:", "--continue", "--strict", "--no-header", "-c", script)
    assert done.stdout == f"{kept}z\n"


def test_continue_loads_the_transaction_of_a_dump(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.sql").write_text(
        "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCREATE TABLE t(n int);\nINSERT INTO t VALUES(7);\n"
        "CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END;\nCOMMIT;\n"
    )
    done = kvql(":memory:", "--continue", "-f", "a.sql", "-c", "SELECT n FROM t")
    assert (done.returncode, done.stdout) == (3, "n\n7\n")
