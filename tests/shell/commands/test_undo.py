"""``undo`` at the prompt reverts this session's changes, newest first, and nobody else's."""

import io
from contextlib import closing
from pathlib import Path

import pytest
from kvql_shell.commands import undo_list
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session

import kvql
from tests.servers import ADMIN, PASSWORD
from tests.shell.commands.test_diff import typed

SETUP = """PUT a 1, b 2; PUSH jobs 1, 2; CREATE TABLE t (id serial PRIMARY KEY, n int UNIQUE);
    INSERT INTO t (n) VALUES (1), (2), (3); CREATE NAMESPACE brief WITH (history = '0s');"""
FILES = {
    "rows.csv": "id,n\n" + "".join(f"{number},{number}\n" for number in range(10, 20)),
    "load.kvql": "PUT x 1; UPDATE a 7; CREATE TABLE made (n int); BEGIN; DELETE FROM t; COMMIT;",
    "failing.kvql": "PUT x 1; PUT y 2; SELECT 1 / 0;",
    "mixed.kvql": "PUT x 1; CREATE ROLE staff;",
}


def prompt(access):
    out = io.StringIO()
    shell = Shell(Session(access), Output(out, out, Format.TABLE, Style()))
    shell.ask = lambda question: out.write(question + "\n") > 0
    return shell


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("VISUAL", "sed -i s/1/9/")
    for name, text in FILES.items():
        Path(name).write_text(text)


@pytest.fixture(params=["folder", "server"])
def sessions(request, tmp_path, server_of):
    """Return a shell that has changed nothing yet, and another connection to its store."""
    if request.param == "folder":
        other = kvql.connect(tmp_path / "store", autocommit=True)
        access = Access(Target(str(tmp_path / "store")))
    else:
        server = server_of("memory")
        server.drop_namespaces()
        other = server.connect("main")
        access = Access(Target(f"{server.url}/main"), ADMIN, PASSWORD, str(server.ca))
    with other:
        other.executescript(f"DROP ROLE IF EXISTS staff; {SETUP}")
        shell = prompt(access)
        with closing(shell.session):
            yield shell, other


def state(con):
    names = [name for name, *_ in con.execute("SHOW NAMESPACES").fetchall()]
    pairs = {
        name: con.execute(f"SELECT key, value, key.expires_at FROM {name} ORDER BY key").fetchall() for name in names
    }
    members = con.execute("SELECT key, value FROM MEMBERS OF main").fetchall()
    return pairs, members, con.execute("SHOW CREATE TABLE t").fetchall() if "t" in names else None


@pytest.mark.parametrize("entry", ["IMPORT FROM 'many.csv' INTO t;", "UPDATE t SET n = n + 100 BATCHES OF 1;"])
def test_only_the_undo_of_part_of_a_call_gets_a_warning(sessions, entry):
    shell, other = sessions
    Path("many.csv").write_text("id,n\n" + "".join(f"{number},{number}\n" for number in range(10, 7000)))
    before = state(other)
    typed(shell, entry)
    assert "same_call" in typed(shell, f"DRY RUN RESTORE REVISION {shell.session.client.last_revision};")
    assert "same_call" not in typed(shell, "undo")
    assert state(other) == before


def test_each_undo_goes_one_change_further_back(sessions):
    shell, other = sessions
    states = []
    for entry in [
        "PUT c 3",
        "UPDATE a 10",
        "\\edit a",
        "EXPIRE b 1h",
        "POP jobs",
        "INSERT INTO t (n) VALUES (4);",
        "UPDATE t SET n = n + 100 BATCHES OF 2;",
        "BEGIN; DELETE FROM t WHERE id = 1; PUT d 4; COMMIT;",
        "IMPORT FROM 'rows.csv' INTO t;",
        "PRAGMA rules = postgres; COPY t (id, n) FROM stdin;\n50\t50\n\\.",
        "ALTER TABLE t ADD COLUMN note text DEFAULT 'x';",
        "SOURCE 'load.kvql';",
        "DELETE x",
        "\\i failing.kvql",
        "DROP TABLE t;",
    ]:
        states.append(state(other))
        printed = typed(shell, entry)
        assert state(other) != states[-1], printed
    for spelling, expected in zip(["undo", "\\undo", "UNDO;"] * 5, reversed(states), strict=True):
        printed = typed(shell, spelling)
        assert state(other) == expected, printed
    assert "there is nothing to undo" in typed(shell, "undo")
    assert state(other) == states[0]


def test_statements_that_changed_nothing_are_passed_over(sessions):
    shell, other = sessions
    before = state(other)
    typed(shell, "UPDATE a 5")
    for entry in [
        "UPSERT b 2",
        "DELETE FROM t WHERE false;",
        "PUT a 6",
        "INSERT INTO t (n) VALUES (1) ON CONFLICT DO NOTHING;",
        "SELECT nextval('t_id_seq')",
        "DRY RUN PURGE FROM t WHERE id = 1;",
        "BEGIN; PUT z 1; ROLLBACK;",
    ]:
        typed(shell, entry)
    assert "last change: UPDATE a 5" in typed(shell, "undo")
    assert state(other) == before


@pytest.mark.parametrize("commits_max", [20_000, 3])
def test_commits_of_other_sessions_stay(sessions, monkeypatch, commits_max):
    shell, other = sessions
    monkeypatch.setattr(undo_list, "_COMMITS_MAX", commits_max)
    Path("parts.kvql").write_text("".join(f"INSERT INTO t VALUES ({n}, {n}); LET x = 1;" for n in range(10, 15)))
    numbers = iter(range(100, 200))

    def insert(*_):
        other.execute("INSERT INTO t VALUES (?, NULL)", [next(numbers)])

    # another session of the same user commits after each statement of the file
    monkeypatch.setattr("kvql_shell.scripts.script.Runner.assigned", insert)
    typed(shell, "\\i parts.kvql")
    insert()
    typed(shell, "undo")
    assert [one for (one,) in other.execute("SELECT id FROM t ORDER BY id")] == [1, 2, 3, *range(100, 106)]


def test_a_statement_that_failed_halfway_is_undone(sessions):
    shell, other = sessions
    typed(shell, "PUT c 3")
    before = state(other)
    assert "duplicate key" in typed(shell, "UPDATE t SET n = 100 BATCHES OF 1;")
    assert state(other) != before
    typed(shell, "undo")
    assert state(other) == before


def test_a_declined_undo_shows_its_preview_and_stops_the_input(sessions):
    shell, other = sessions
    typed(shell, "PUT secret 42")
    before = state(other)
    asks, shell.ask = shell.ask, lambda question: False
    printed = typed(shell, "undo; PUT never 1")
    assert "DELETE | secret" in printed
    assert "nothing was changed" in printed
    assert state(other) == before
    shell.ask = asks
    assert "1 pair restored" in typed(shell, "undo")


def test_pasted_statements_are_separate_changes(sessions):
    shell, other = sessions
    typed(shell, "PUT c 3;\nPUT d '; undo';\n-- oops\nundo\nPUT e 5; PUT f 6; undo;\\undo;PUT undo 7")
    assert [key for (key,) in other.execute("SELECT key WHERE key > 'b' ORDER BY key")] == ["c", "jobs", "undo"]


def test_a_conflict_is_reported_and_can_be_merged(sessions):
    shell, other = sessions
    typed(shell, "PUT c 3; UPDATE t SET n = n + 10;")
    other.execute("UPDATE t SET n = 77 WHERE id = 1")
    for _ in range(2):
        printed = typed(shell, "undo")
        assert "ERROR 55000" in printed
        assert "undo ON CONFLICT MERGE" in printed
    for options in ["3", "TO 99", "WHERE true", "nonsense"]:
        assert "takes only the options" in typed(shell, f"undo {options}")
    typed(shell, "undo on conflict merge")
    assert other.execute("SELECT n FROM t ORDER BY id").fetchall() == [(77,), (2,), (3,)]
    assert "last change: PUT c 3" in typed(shell, "undo")


def test_a_new_table_with_rows_of_others_is_not_dropped(sessions):
    shell, other = sessions
    typed(shell, "CREATE TABLE shared (n int);")
    other.execute("INSERT INTO shared VALUES (1)")
    assert "ERROR 55000" in typed(shell, "undo")
    assert other.execute("SELECT n FROM shared").fetchall() == [(1,)]


@pytest.mark.parametrize(
    "entry",
    [
        "PURGE FROM t WHERE id = 1;",
        "DROP TABLE t PURGE;",
        "CREATE ROLE staff;",
        "BEGIN; CREATE ROLE staff; COMMIT;",
        "SELECT setval('t_id_seq', 9)",
        "INSERT INTO brief VALUES ('k', 1);",
    ],
)
def test_a_lasting_change_is_not_skipped(sessions, entry):
    shell, other = sessions
    typed(shell, "PUT c 3")
    typed(shell, entry)
    before = state(other)
    for _ in range(2):
        printed = typed(shell, "undo")
        assert "cannot be undone" in printed
        assert state(other) == before
    other.execute(printed.rpartition("run ")[2])
    assert not other.execute("SELECT 1 WHERE key = 'c'").fetchall()


def test_a_change_that_has_left_the_history_is_not_skipped(sessions):
    shell, other = sessions
    typed(shell, "PUT c 3; DELETE FROM t WHERE id = 1;")
    other.execute("ALTER NAMESPACE t SET (history = '0s')")
    assert "it is no longer in the history" in typed(shell, "undo")
    assert other.execute("SELECT value WHERE key = 'c'").fetchall() == [(3,)]


@pytest.mark.parametrize("entry", ["\\i mixed.kvql", "BEGIN; PUT x 1; CREATE ROLE staff; COMMIT;"])
def test_a_partial_undo_warns_before_it_asks(sessions, entry):
    shell, _ = sessions
    typed(shell, entry)
    printed = typed(shell, "undo")
    assert 0 <= printed.find("some of its effects may remain") < printed.find("[y/N]")


def test_a_change_that_somebody_has_undone_is_not_undone_twice(sessions):
    shell, other = sessions
    typed(shell, "PUT c 3; UPDATE a 5")
    other.execute(f"RESTORE REVISION {shell.session.client.last_revision}")
    before = state(other)
    assert "would change nothing" in typed(shell, "undo")
    assert state(other) == before


def test_an_open_transaction_is_explained_and_left_alone(sessions):
    shell, other = sessions
    typed(shell, "PUT c 3; BEGIN; PUT d 4")
    assert "ROLLBACK" in typed(shell, "undo")
    typed(shell, "COMMIT")
    assert other.execute("SELECT count(*) WHERE key IN ('c', 'd')").fetchone() == (2,)


def test_the_list_belongs_to_its_store(sessions):
    shell, _ = sessions
    typed(shell, "PUT c 3")
    typed(shell, "\\reconnect")
    assert "1 pair restored" in typed(shell, "undo")
    in_memory = prompt(Access(Target(":memory:")))
    with closing(in_memory.session):
        typed(in_memory, "PUT a 1; PUT b 2")
        assert "1 pair restored" in typed(in_memory, "undo")
        typed(in_memory, "\\reconnect")
        assert "there is nothing to undo" in typed(in_memory, "undo")


def test_save_leaves_out_what_was_undone():
    shell = prompt(Access(Target(":memory:")))
    with closing(shell.session):
        typed(shell, "PUT a 1; BEGIN; PUT b 2; LET n = (SELECT count(*)); COMMIT; undo; UPDATE a :n;")
        typed(shell, f"RESTORE REVISION {shell.session.client.last_revision}; undo; \\save s.kvql")
    statements = [line for line in Path("s.kvql").read_text().splitlines() if not line.startswith("--")]
    assert statements == ["PUT a 1;", "LET n = 2;", "UPDATE a :n;"]


@pytest.mark.parametrize("command", ["undo", "\\undo"])
def test_a_script_gets_an_explanation(kvql, command):
    done = kvql(":memory:", "-c", f"PUT a 1; {command}")
    assert done.returncode == 4
    assert "at the interactive prompt" in done.stderr


@pytest.mark.long
def test_in_a_terminal(terminal):
    shell = terminal(":memory:")
    shell.keys("PUT a 1\r")
    shell.wait_for("1 pair put")
    shell.keys("und")
    shell.wait_for("command")
    shell.keys("\t\r")
    shell.wait_for("[y/N]")
    shell.keys("y\r")
    shell.wait_for("1 pair restored")
