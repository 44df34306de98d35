"""``--preview`` prints what a script would change, and leaves nothing behind."""

import os
from pathlib import Path

import pytest
from kvql_shell.exits import Misuse
from kvql_shell.main import main
from kvql_shell.scripts import preview

import kvql
from kvql import errors
from kvql.client import Client, connect
from tests.servers import PASSWORD
from tests.shell.subcommands.test_copy_command import ask

SHOP = (
    "CREATE TABLE users (id integer PRIMARY KEY, name text)",
    "CREATE TABLE orders (id integer PRIMARY KEY, buyer integer REFERENCES users ON DELETE CASCADE DEFERRABLE)",
    "CREATE SEQUENCE tickets",
    "INSERT INTO users VALUES (1, 'ann'), (2, 'bob')",
    "INSERT INTO orders VALUES (10, 1)",
    "PUT a 1",
)
DEFER = "BEGIN; SET CONSTRAINTS ALL DEFERRED; INSERT INTO orders VALUES (11, 3); "


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    ask("./shop", *SHOP)
    return lambda *words: (main(list(words)), *capsys.readouterr())


def history():
    return ask("./shop", "SHOW HISTORY")


def changes(printed):
    """Return the first three columns of each row of the diff."""
    rows = printed.partition("change\tnamespace\t")[2].splitlines()[1:]
    return [tuple(row.split("\t")[:3]) for row in rows]


@pytest.mark.parametrize("words", [("./shop", "-f", "a.kvql"), ("run", "a.kvql", "./shop")])
@pytest.mark.parametrize(
    "script",
    [
        "DELETE FROM users WHERE id = 1; EXPIRE a 1h; CREATE INDEX ON users (name);",
        "BEGIN; PUT b 1; COMMIT; BEGIN; PUT c 1; ROLLBACK; COMMIT; ROLLBACK; PUT d 1;",
        "UPDATE users SET name = 'x' BATCHES OF 1;",
        DEFER + "INSERT INTO users VALUES (3, 'cy'); COMMIT;",
        "SOURCE 'b.kvql'; PUT c 1;",
    ],
)
def test_a_preview_shows_what_the_real_run_changes(run, words, script):
    Path("a.kvql").write_text(script)
    Path("b.kvql").write_text("BEGIN; PUT b 1; COMMIT;")
    before = history()
    code, printed, said = run(*words, "--preview")
    assert (code, history()) == (0, before), said
    assert run(*words)[0] == 0
    real = run("./shop", "-c", f"SHOW DIFF VERBOSE REVISION {before[0][0] + 1} TO {history()[0][0]}")[1]
    assert changes(printed) == changes(real) != []


def test_a_preview_shows_the_members_of_a_new_collection(run):
    code, printed, _ = run("./shop", "--preview", "--format", "table", "-c", "PUSH jobs 'refund everyone'")
    assert code == 0 and "refund everyone" in printed


@pytest.mark.guarantee("previews")
@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("PURGE FROM users WHERE id = 2", "remove this statement to preview the rest"),
        ("VACUUM", "remove this statement to preview the rest"),
        ("CANCEL 1", "CANCEL cannot run in a preview"),
        ("SELECT pg_terminate_backend(1)", "pg_terminate_backend cannot run in a preview"),
        ("SELECT pg_cancel_backend(1)", "pg_cancel_backend cannot run in a preview"),
        ("SELECT pg_stat_statements_reset()", "pg_stat_statements_reset cannot run in a preview"),
        ("BEGIN; PUT c 1", "the script ended inside a transaction"),
        ("BEGIN; BEGIN", "already a transaction in progress"),
        (DEFER + "COMMIT; INSERT INTO users VALUES (3, 'cy')", "foreign key"),
        ("PUT a 2", "already exists"),
    ],
)
def test_a_preview_stops_at_what_it_cannot_do(run, script, words):
    before = history()
    code, printed, said = run("./shop", "--preview", "-c", f"PUT b 1; {script}")
    assert (code, changes(printed), history()) == (3, [], before)
    assert words in said
    assert ask("./shop", "SELECT nextval('tickets')") == [(1,)]


def test_an_initially_deferred_constraint_fails_as_in_the_real_run(run):
    ask("./shop", "CREATE TABLE notes (author integer REFERENCES users DEFERRABLE INITIALLY DEFERRED)")
    for options in (["--preview"], []):
        code, printed, said = run("./shop", *options, "-c", "INSERT INTO notes VALUES (3)")
        assert (code, changes(printed), "foreign key" in said) == (3, [], True)


def test_a_commit_leaves_later_constraints_deferred(run):
    ask("./shop", "CREATE TABLE notes (author integer REFERENCES users DEFERRABLE INITIALLY DEFERRED)")
    script = "BEGIN; COMMIT; BEGIN; INSERT INTO notes VALUES (3); INSERT INTO users VALUES (3, 'cy'); COMMIT"
    assert run("./shop", "--preview", "-c", script)[0] == 0


@pytest.mark.parametrize(
    ("script", "commits"),
    [
        ("PUT b 1; GET b; DRY RUN PUT c 1", 1),
        ("BEGIN; PUT b 1; PUT c 1; GET b; COMMIT; BEGIN; GET b; COMMIT", 1),
        ("PUT b 1; BEGIN; PUT c 1; ROLLBACK", 1),
        ("PUT b 1; IMPORT FROM 'users.csv' INTO users", 2),
    ],
)
def test_the_commits_of_the_real_run_are_counted_for_the_row_limit(run, monkeypatch, script, commits):
    Path("users.csv").write_text("id,name\n5,eve\n")
    counts = []
    monkeypatch.setattr(preview, "print_changes", lambda *_, commits: counts.append(commits))
    assert (run("./shop", "--preview", "-c", script)[0], counts) == (0, [commits])


def test_a_preview_needs_a_transaction_that_can_be_rolled_back(monkeypatch):
    with connect(":memory:") as client:
        with pytest.raises(kvql.Error) as refused:
            preview.start(client)
        assert refused.value.sqlstate == errors.NO_TRANSACTION
        monkeypatch.setattr(Client, "foreign", "a Redis server")
        with pytest.raises(Misuse, match="Redis"):
            preview.begin(client)


def test_a_new_sequence_can_be_set(run):
    code, printed, _ = run("./shop", "--preview", "-c", "CREATE SEQUENCE s; SELECT setval('s', 5); PUT b 1")
    assert (code, ("INSERT", "main", "b") in changes(printed)) == (0, True)


def test_a_change_of_privileges_gets_a_notice(run):
    code, _, said = run("./shop", "--preview", "--strict", "-c", "CREATE ROLE readers")
    assert (code, "changes users or privileges" in said) == (0, True)


def test_a_preview_erases_no_table(run):
    assert run("./shop", "--preview", "-c", "DROP NAMESPACE main PURGE")[0] == 0
    assert ask("./shop", "GET a") == [("a", 1)]


@pytest.mark.guarantee("previews")
def test_a_preview_writes_no_file_and_creates_no_store(run):
    Path("users.csv").write_text("id,name\n5,eve\n6,too,many\n")
    script = "EXPORT users TO 'a.csv'; COPY users TO 'b.csv'; IMPORT FROM 'users.csv' INTO users"
    script += " WITH (ignore_errors = true)"
    code, printed, said = run("./shop", "--preview", "-c", script)
    assert (code, [row[:2] for row in changes(printed)]) == (0, [("INSERT", "users")]), said
    assert said.count("EXPORT is skipped in a preview") == 2
    assert run("./new", "--create", "--preview", "-c", "PUT a 1")[0] == 0
    assert sorted(os.listdir()) == ["shop", "users.csv"]


@pytest.mark.parametrize("more", [("--continue",), ("--format", "raw"), ("--format", "kvql")])
def test_options_that_do_not_fit_are_refused(run, more):
    assert run("./shop", "--preview", "-c", "PUT b 1", *more)[0] == 1


def test_migrations_and_their_undo_can_be_previewed(run):
    Path("db").mkdir()
    Path("db/001_clean.kvql").write_text("DELETE FROM users WHERE id = 1; EXPORT users TO 'a.csv';")
    before = history()
    code, printed, said = run("migrate", "db", "./shop", "--preview")
    assert (code, history(), os.listdir("db")) == (0, before, ["001_clean.kvql"])
    assert [row[:2] for row in changes(printed)] == [("DELETE", "orders"), ("DELETE", "users")]
    assert "would apply 001_clean.kvql" in said

    assert run("migrate", "db", "./shop")[0] == 0
    before = history()
    code, printed, _ = run("migrate", "db", "./shop", "--undo", "--preview")
    assert (code, history()) == (0, before)
    assert [row[:2] for row in changes(printed)] == [("INSERT", "orders"), ("INSERT", "users")]


def test_a_preview_leaves_sequences_as_they_were(run):
    Path("db").mkdir()
    Path("db/001_set.kvql").write_text("SELECT setval('tickets', 50); SELECT nextval('tickets');")
    assert run("migrate", "db", "./shop", "--preview")[0] == 0
    assert ask("./shop", "SELECT nextval('tickets')") == [(1,)]


@pytest.mark.guarantee("previews")
@pytest.mark.long
def test_the_server_never_commits_a_preview(server):
    with connect(f"{server.url}/previewed", password=PASSWORD, ca=str(server.ca)) as client:
        client.run("UPSERT a 1")
        preview.begin(client)
        client.run("UPSERT a 2")
        with pytest.raises(kvql.Error, match="a preview cannot be committed"):
            client.run("COMMIT")
        with pytest.raises(kvql.Error, match="aborted"):
            client.run("UPSERT a 3")
        client.run("ROLLBACK")
        assert list(client.run("GET a").rows) == [("a", 1)]
