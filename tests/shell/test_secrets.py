"""The values of a secret namespace appear only where they are asked for."""

from __future__ import annotations

import io
import json
import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from kvql_shell import secrets
from kvql_shell.config import Target
from kvql_shell.main import main
from kvql_shell.prompt.history import History
from kvql_shell.prompt.names import ServerNames
from kvql_shell.render import Format, Style
from kvql_shell.render.differences import Change
from kvql_shell.render.watch_events import Live, without_values
from kvql_shell.session import Access

import kvql
from kvql.client import connect
from tests.servers import PASSWORDS, Server, wait_until
from tests.shell.commands.test_diff import typed as type_entry
from tests.shell.commands.test_undo import prompt

MARK = "zq7"
SETUP = f"""
    CREATE NAMESPACE main WITH (secret = TRUE);
    CREATE NAMESPACE plain;
    PUT db {MARK}-old, stripe {{"token": "{MARK}-a", "pin": 7007, "day": "01/02/2026"}}, port '7007';
    CREATE UNIQUE INDEX ON main (token);
    ALTER NAMESPACE main ADD CONSTRAINT long CHECK (length(token) > 4);
    UPDATE db {MARK}-new;
    CREATE NAMESPACE lists WITH (secret = TRUE);
    USE lists;
    PUSH tokens {MARK}-1;
    PUSH tokens {MARK}-2;
"""
COPY = "INSERT INTO plain SELECT key, value FROM main"
Run = Callable[..., tuple[int, str]]


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Run:
    """Return a function that runs ``kvql`` beside the store ``./vault``, and returns its exit code and output."""
    monkeypatch.chdir(tmp_path)
    with kvql.connect("./vault", autocommit=True) as connection:
        connection.executescript(SETUP)
    return lambda *words: (main(list(words)), "".join(capsys.readouterr()))


@pytest.mark.parametrize(
    "statement",
    [
        "GET db",
        "SHOW DATA",
        "SELECT value FROM HISTORY OF main",
        "SELECT new_value FROM (SHOW DIFF REVISION WHERE TRUE)",
        "UPDATE main SET value = value || '!' WHERE key = 'db' RETURNING value",
    ],
)
def test_an_explicit_read_returns_the_value(run: Run, statement: str) -> None:
    code, said = run("./vault", "-c", statement)
    assert code == 0 and f"{MARK}-new" in said and "(hidden)" not in said


@pytest.mark.parametrize(
    "statement",
    [
        "SHOW DIFF REVISION WHERE TRUE",
        "SHOW DIFF FROM main TO plain",
        "SHOW DIFF FROM plain TO main",
        f"BEGIN; UPSERT db {MARK}-next; SHOW DIFF TRANSACTION; ROLLBACK",
        f"BEGIN; USE lists; PUSH tokens {MARK}-3; SHOW DIFF TRANSACTION; ROLLBACK",
        f"BEGIN; {COPY}; SHOW DIFF TRANSACTION; ROLLBACK",
        f"BEGIN; {COPY}; ALTER NAMESPACE plain RENAME TO other; SHOW DIFF TRANSACTION; ROLLBACK",
        f"CREATE NAMESPACE b; BEGIN; {COPY}; INSERT INTO b SELECT key, value FROM plain; SHOW DIFF TRANSACTION; COMMIT",
        "DESCRIBE main",
        f"DRY RUN UPSERT db {MARK}-next",
        "DRY RUN DELETE FROM main",
        "DRY RUN INSERT INTO plain SELECT key, value FROM main",
        "DRY RUN RESTORE REVISION WHERE key = 'db' AND updated > 0",
        f"DRY RUN PURGE HISTORY FROM main WHERE value = '{MARK}-old'",
        "CREATE TABLE t AS SELECT token FROM main; DESCRIBE t",
        "CREATE MATERIALIZED VIEW v AS SELECT token FROM main; DESCRIBE v",
        "COPY KEY db INTO fresh; DESCRIBE fresh",
        "EXPORT main TO 'a.kvql'; IMPORT FROM 'a.kvql' INTO fresh; DESCRIBE fresh",
        "EXPORT main TO 'a.kvql'; DRY RUN IMPORT FROM 'a.kvql' INTO main",
    ],
)
def test_a_display_hides_the_value(run: Run, statement: str) -> None:
    code, said = run("./vault", "-c", statement)
    assert code == 0 and "(hidden)" in said, said
    assert MARK not in said and "7007" not in said


def test_a_diff_shows_ordinary_values_if_no_statement_could_copy_a_secret(run: Run) -> None:
    script = f"BEGIN; UPSERT db {MARK}-next; INSERT INTO plain VALUES ('a', 'visible'); SHOW DIFF TRANSACTION; ROLLBACK"
    code, said = run("./vault", "-c", script)
    assert code == 0 and "visible" in said and MARK not in said


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT value::integer FROM main WHERE key = 'db'",
        "SELECT upper(token)::date FROM main",
        "SELECT key FROM main WHERE day > '2026-01-15'",
        "UPDATE main SET value = value::integer WHERE key = 'db'",
        "UPDATE db (value + 1)",
        f"PUT db {MARK}-again",
        f"PUT fresh 1, db {MARK}-again",
        f"UPDATE missing {MARK}-x",
        f'PUT other {{"token": "{MARK}-a"}}',
        f'BEGIN; PUT other {{"token": "{MARK}-a"}}',
        f'PUT other {{"token": "{MARK}"}}',
        f"UPDATE stripe token={MARK}-x",
        f"UPSERT db ('{MARK}'::integer)",
        f"UPSERT db {MARK} {MARK}",
        f"UPSERT db '{MARK}",
        f"SET db {MARK}",
        "ALTER NAMESPACE main ADD CHECK (pin < 5)",
        "COPY KEY db INTO plain",
    ],
)
def test_an_error_does_not_quote_the_value(run: Run, statement: str) -> None:
    code, said = run("./vault", "-c", statement)
    assert code != 0 and "ERROR" in said, said
    assert MARK not in said.lower() and "7007" not in said and "01/02" not in said


def test_a_repeated_statement_hides_it_too(run: Run) -> None:
    with kvql.connect("./vault", autocommit=True) as connection:
        for _ in range(20):
            connection.execute("SELECT value::integer FROM main WHERE key = ?", ["port"]).fetchall()
        with pytest.raises(kvql.DataError) as failure:
            connection.execute("SELECT value::integer FROM main WHERE key = ?", ["db"]).fetchall()
    assert MARK not in str(failure.value)


def test_other_namespaces_keep_their_messages(run: Run) -> None:
    _, said = run("./vault", "-c", "BEGIN; GET port; USE plain; UPSERT a ('visible'::integer)")
    assert "LINE 1" in said and "(hidden)" not in said


def test_an_import_knows_what_it_would_overwrite(run: Run) -> None:
    Path("next.kvql").write_text(f"UPSERT db {MARK}-next;")
    _, said = run("./vault", "-c", "DRY RUN IMPORT FROM 'next.kvql' INTO main")
    assert "would be overwritten: db" in said and MARK not in said


def test_a_copy_stays_secret(run: Run) -> None:
    assert run("copy", "./vault", "./new")[0] == 0
    assert f"{MARK}-new" in run("./new", "get", "db")[1]
    Path("next.json").write_text(json.dumps({"db": f"{MARK}-next"}))
    for words in (("next.json", "./new", "--replace"), ("./vault", "./newer")):
        code, said = run("copy", *words, "--dry-run")
        assert code == 0 and "(hidden)" in said and MARK not in said


def test_a_copy_into_a_plain_namespace_is_refused(run: Run) -> None:
    run("./open", "-c", "PUT a 1")
    code, said = run("copy", "./vault", "./open", "--replace")
    assert code != 0 and "is secret" in said
    assert MARK not in run("./open", "-c", "SHOW DATA")[1]


def test_a_secret_namespace_cannot_be_public(run: Run) -> None:
    assert "both secret and public" in run("./vault", "-c", "ALTER NAMESPACE main SET (public = TRUE)")[1]


def test_a_table_of_events_hides_the_values() -> None:
    columns = ["event", "revision", "key", "old_value", "value", "by"]
    for screen in (None, 100):
        out = io.StringIO()
        live = Live(Format.TABLE, columns, out, Style(), screen)
        live.write([without_values(columns, [("UPDATE", 5, "db", f"{MARK}-old", f"{MARK}-new", "ann")])])
        assert out.getvalue().count("(hidden)") == 2
    assert str(Change("(hidden)", "(hidden)")) == "(hidden) → (hidden)"


def test_a_running_watch_hides_the_values_once_its_namespace_is_secret(run: Run) -> None:
    shell = prompt(Access(Target("./vault")))
    out = shell.output.out
    with closing(shell.session), kvql.connect("./vault", autocommit=True) as other:

        def write() -> None:
            wait_until(lambda: " LIVE " in out.getvalue())
            other.executescript("USE plain; PUT earlier visible")
            wait_until(lambda: " earlier " in out.getvalue())
            other.executescript(f"ALTER NAMESPACE plain SET (secret = TRUE); PUT later {MARK}")
            wait_until(lambda: " later " in out.getvalue())
            os.kill(os.getpid(), signal.SIGINT)

        writer = threading.Thread(target=write)
        writer.start()
        shell.run("WATCH plain WITH INITIAL")
        writer.join()
    said = out.getvalue()
    assert "visible" in said and "(hidden)" in said and MARK not in said


@pytest.mark.parametrize(
    ("typed", "saved"),
    [
        ("UPSERT db hunter2 TTL 1h;", "-- UPSERT db (hidden) TTL 1h;"),
        ('PUT a {"b": ["c"]},\nd 5', "-- PUT a (hidden),\n-- d (hidden)"),
        ("UPDATE main SET pin = 7 WHERE key = 'a'", "-- UPDATE main SET pin = (hidden) WHERE key = 'a'"),
        ("PURGE HISTORY FROM main WHERE value = 'x'", "-- PURGE HISTORY FROM main WHERE value = (hidden)"),
        ("LET token = 'x'", "-- LET token = (hidden)"),
        ("UPSERT db 'hunter2", "-- UPSERT (hidden)"),
        ("GET db; SELECT value FROM main LIMIT 5", "GET db; SELECT value FROM main LIMIT 5"),
    ],
)
def test_the_history_keeps_no_values(typed: str, saved: str) -> None:
    assert secrets.without_values(typed) == saved


def test_the_history_file_hides_only_the_values_of_secret_namespaces(run: Run) -> None:
    with connect("./vault") as client:
        names = ServerNames(client.sibling, lambda: "plain")
        history = History(Path("history"))
        history.censor = names.censored
        history.append_string("UPSERT colour red")
        history.append_string(f"INSERT INTO main VALUES ('a', '{MARK}')")
        history.append_string(f"BEGIN; CREATE NAMESPACE keys2 WITH (secret = true); USE keys2; PUT a {MARK}")
        history.append_string(f"INSERT INTO keys2 VALUES ('b', '{MARK}')")
        names.close()
    saved = Path("history").read_text()
    assert "+UPSERT colour red" in saved and MARK not in saved


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.env", f"{MARK} no equals"),
        ("a.toml", f"{MARK} no equals"),
        ("a.yaml", f"a: !{MARK}"),
        ("a.yaml", f"a: *{MARK}"),
    ],
)
def test_an_invalid_line_of_a_file_is_not_quoted(run: Run, name: str, text: str) -> None:
    Path(name).write_text(text)
    _, said = run("copy", name, "./vault", "--replace", "--dry-run")
    assert "line 1" in said and MARK not in said


@pytest.mark.parametrize(
    ("name", "text", "leak"),
    [
        ("a.yaml", "a: 0x7007", "7007"),
        ("a.yaml", "a: 7007e3", "7007"),
        ("a.yaml", "a: 7007_1", "7007"),
        ("a.yaml", "a: 7007-01-02", "7007"),
        ("a.yaml", "a: .NaN", ".NaN"),
        ("a.yaml", f"a: !{MARK}!x", MARK),
        ("a.yaml", f"a: @{MARK}", "@"),
        ("a.yaml", f"a: |~{MARK}", "~"),
        ("a.yaml", 'a: "\\§"', "§"),
        ("a.yaml", "a: !x%e9y", "e9"),
        ("a.yaml", "- {key: a, pin: 7007e3}", "7007"),
        ("a.toml", "a = 7007_1", "7007"),
        ("a.toml", "a = 7007-01-02", "7007"),
        ("a.json", '{"a": 7007e3}', "7007"),
        ("a.properties", f"a = \\u{MARK}", MARK),
    ],
)
def test_a_value_in_a_settings_file_is_not_quoted(run: Run, name: str, text: str, leak: str) -> None:
    Path(name).write_text(text)
    options = "WITH (layout = 'members')" if name == "a.json" else ""
    _, copied = run("copy", name, "./vault", "--replace")
    assert "line 1" in copied or "read as strings: a" in copied
    _, imported = run("./vault", "-c", f"IMPORT FROM '{name}' INTO main {options}")
    assert leak not in copied + imported


@pytest.mark.parametrize("files", [["bad.json"], ["good.json", "bad.json"]])
def test_a_copy_does_not_quote_invalid_json(run: Run, files: list[str]) -> None:
    Path("good.json").write_text('{"a": 1}')
    Path("bad.json").write_text(f'{{"a": {MARK}}}')
    _, said = run("copy", *files, "./vault")
    assert "invalid JSON on line 1" in said and MARK not in said


def test_a_value_that_does_not_fit_a_secret_table_is_not_quoted(run: Run) -> None:
    run("./vault", "-c", "CREATE TABLE pins (id text PRIMARY KEY, pin integer) WITH (secret = TRUE)")
    Path("a.yaml").write_text(f"- {{id: a, pin: {MARK}}}")
    for words in (("copy", "a.yaml", "kvql+file:vault?ns=pins"), ("./vault", "-c", "IMPORT FROM 'a.yaml' INTO pins")):
        code, said = run(*words)
        assert code != 0 and "22P02" in said and MARK not in said


@pytest.mark.parametrize(
    "words",
    [
        ("setex", "db", "60", MARK),
        ("mset", "db", MARK),
        ("kv", "put", "db", MARK),
        ("upsert", "db", MARK, "-n", "other"),
        ("upsert", "db", MARK, "--if-value", MARK),
        ("upsert", "--if-value", MARK, "db", MARK),
        ("upsert", f"TOKEN={MARK}"),
        ("hset", "db", "field", MARK),
        (f"UPSERT db {MARK}",),
        ("get", "db", f"--token={MARK}"),
        ("exec", f"TOKEN={MARK}", "--", "env"),
    ],
)
def test_an_unknown_argument_is_not_repeated(run: Run, words: tuple[str, ...]) -> None:
    code, said = run("./vault", *words)
    assert code == 1 and MARK not in said


def test_the_prompt_does_not_repeat_typed_values(run: Run) -> None:
    shell = prompt(Access(Target("./vault")))
    with closing(shell.session):
        said = type_entry(shell, f"SET x/a {MARK}")
        assert "ERROR" in said and "did you mean UPSERT?" in said
        for entry in (f"UPSERT a {MARK}", f"UPSERT b {MARK}", "undo", "USE plain", "PUT c visible", "\\save s.kvql"):
            said += type_entry(shell, entry)
    script = Path("s.kvql").read_text()
    assert "last change: UPSERT …" in said and MARK not in said + script
    assert "-- UPSERT a (hidden);" in script and "\nPUT c visible;" in script


@pytest.mark.long
def test_the_prompt_keeps_secrets_while_the_server_is_down(run: Run, server: Server) -> None:
    with server.connect("tokens") as connection:
        connection.executescript("CREATE NAMESPACE tokens WITH (secret = TRUE); CREATE NAMESPACE plain")
    shell = prompt(Access(Target(f"{server.url}/tokens"), "admin", PASSWORDS["admin"], str(server.ca)))
    with closing(shell.session):
        for entry in (f"PUT a {MARK}", "USE plain", "PUT b visible", f"USE tokens; PUT c {MARK}; GET missing"):
            type_entry(shell, entry)
        server.kill()
        said = type_entry(shell, "\\save s.kvql") + type_entry(shell, f"PUT d {MARK} {MARK}")
    script = Path("s.kvql").read_text()
    assert MARK not in said + script
    assert "-- PUT a (hidden);" in script and "\nPUT b visible;" in script and "-- PUT c (hidden);" in script


def test_a_script_hides_the_variables_that_held_a_secret(run: Run) -> None:
    shell = prompt(Access(Target("./vault")))
    with closing(shell.session):
        type_entry(shell, f"USE plain; LET part = '{MARK}'; LET token = :part || '!'; LET name = 'visible'")
        type_entry(shell, "USE main; PUT :name :token")
        type_entry(shell, "\\save s.kvql")
    script = Path("s.kvql").read_text()
    assert MARK not in script and "-- LET token = (hidden);" in script and "\nLET name = 'visible';" in script


def test_a_script_keeps_the_secrets_of_a_dropped_namespace(run: Run) -> None:
    shell = prompt(Access(Target("./vault")))
    with closing(shell.session):
        for entry in (f"PUT a {MARK}", "USE plain", "DROP NAMESPACE main", "\\save s.kvql"):
            type_entry(shell, entry)
    assert "-- PUT a (hidden);" in Path("s.kvql").read_text()


@pytest.mark.long
def test_the_history_file_keeps_secrets_while_the_server_is_down(run: Run, server: Server) -> None:
    with (
        server.connect("tokens") as connection,
        closing(
            Access(Target(f"{server.url}/tokens"), "admin", PASSWORDS["admin"], str(server.ca)).connect()
        ) as client,
    ):
        names = ServerNames(client.sibling, lambda: "tokens")
        assert names.censored("PUT a visible") == "PUT a visible"
        connection.executescript("CREATE NAMESPACE tokens WITH (secret = TRUE)")
        server.kill()
        names.forget()
        assert names.censored(f"PUT b {MARK}") == "-- PUT b (hidden)"
        names.close()


def test_an_import_into_a_plain_namespace_is_refused(run: Run) -> None:
    assert run("./vault", "-c", "EXPORT TO 'vault.kvql'")[0] == 0
    statement = "IMPORT FROM 'vault.kvql' INTO plain"
    code, said = run("./vault", "-c", statement)
    assert code == 3 and "plain is not secret" in said
    assert run("./vault", "-c", f"{said.partition(', run ')[2]}; {statement}")[0] == 0


@pytest.mark.long
def test_an_upsert_is_not_audited_as_a_read(run: Run, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    with server.connect("tokens", "admin") as connection:
        connection.executescript("CREATE NAMESPACE tokens WITH (secret = TRUE); PUT written 1, seen 2")
    monkeypatch.setenv("KVQL_PASSWORD", PASSWORDS["admin"])
    login = (f"{server.url}/tokens", "--ca", str(server.ca))
    assert run(*login, "upsert", "written", "3")[0] == 0
    assert run(*login, "upsert", "written", "three")[0] == 3
    assert run(*login, "get", "seen", "--format", "tsv")[0] == 0
    reads = "".join([line for line in server.logs[-1].read_text().splitlines() if "read_secret" in line])
    assert "'seen'" in reads and "'written'" not in reads


@pytest.mark.parametrize("options", [[], ["--preview"], ["--format", "table"], ["--format", "json"]])
def test_a_delete_does_not_show_the_value(run: Run, options: list[str]) -> None:
    code, said = run("./vault", *options, "-c", "DELETE db, stripe")
    assert code == 0 and MARK not in said
    assert ("2 pairs deleted" in said) == ("table" in options)
    assert run("./vault", "has", "db")[0] == (0 if "--preview" in options else 7)


def test_the_dict_still_pops_a_secret(run: Run) -> None:
    with kvql.open("./vault") as store:
        assert store.pop("db") == f"{MARK}-new"
        assert store.delete("port") and not store.delete("port")


def test_a_mistake_in_a_grant_gets_its_hint(run: Run) -> None:
    _, said = run("./vault", "-c", "GRANT READ ON NAMESPACE main PREFIX 'mail/' TO app")
    assert "use GRANT READ ON NAMESPACE main WHERE KEY LIKE 'mail/%' TO app" in said


def test_a_grant_without_a_semicolon_does_not_show_the_next_statement(run: Run) -> None:
    _, said = run("./vault", "-c", f"GRANT READ ON NAMESPACE main TO app\nPUT token '{MARK}'")
    assert "syntax error" in said
    assert MARK not in said


@pytest.fixture
def usual_umask() -> Iterator[None]:
    before = os.umask(0o022)
    yield
    os.umask(before)


def mode_of(name: str) -> int:
    return Path(name).stat().st_mode & 0o777


@pytest.mark.skipif(os.name != "posix", reason="checks file modes")
@pytest.mark.usefixtures("usual_umask")
def test_only_the_owner_can_read_a_file_with_secrets(run: Run) -> None:
    Path("old.env").write_text("A=1")
    Path("rows.jsonl").write_text(f'{{"key": "db", "value": "{MARK}"}}\n{{"key": "fresh", "value": 1}}\n')
    statements = """
        CREATE VIEW v AS SELECT token FROM main; INSERT INTO plain VALUES ('a', 1);
        EXPORT TO 'old.env'; EXPORT TO 'a.kvql.gz'; EXPORT v TO 'view.csv'; EXPORT (SELECT * FROM v) TO 'query.json';
        EXPORT plain TO 'plain.env'; IMPORT FROM 'rows.jsonl' WITH (ignore_errors)
    """
    code, said = run("./vault", "-c", statements)
    assert code == 0, said
    shell = prompt(Access(Target("./vault")))
    with closing(shell.session):
        for entry in ("\\o out.csv", "GET db", "\\o"):
            type_entry(shell, entry)
    for name in ("old.env", "a.kvql.gz", "view.csv", "query.json", "rows.jsonl.rejected.jsonl", "out.csv"):
        assert mode_of(name) == 0o600, name
    assert mode_of("plain.env") == 0o644


@pytest.mark.long
@pytest.mark.skipif(os.name != "posix", reason="checks file modes")
@pytest.mark.usefixtures("usual_umask")
def test_a_server_says_that_a_query_is_secret(run: Run, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    with server.connect("tokens") as connection:
        connection.executescript("CREATE NAMESPACE tokens WITH (secret = TRUE); PUT a 1, b 2")
        deleted = connection.execute("DELETE a")
        assert (deleted.rowcount, deleted.description) == (1, None)
    monkeypatch.setenv("KVQL_PASSWORD", PASSWORDS["admin"])
    run(server.url, "--ca", str(server.ca), "-c", "EXPORT (SELECT value FROM tokens) TO 'a.csv'")
    assert mode_of("a.csv") == 0o600
