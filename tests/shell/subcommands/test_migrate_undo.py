"""``kvql migrate --undo``, and the same from Python."""

from __future__ import annotations

import warnings

import pytest
from kvql_shell.main import main

import kvql
from kvql.migrations import records
from kvql.migrations.migrator import Migrator

SCRIPTS = {
    "001_users.kvql": "CREATE TABLE users (id int PRIMARY KEY, name text, phone text); "
    "INSERT INTO users VALUES (1, 'ann', '555'), (2, 'bob', '556')",
    "002_tidy.kvql": "UPDATE users SET name = upper(name); ALTER TABLE users DROP phone; CREATE TABLE notes (n int)",
}
FIRST = [(1, "ann", "555"), (2, "bob", "556")]


@pytest.fixture
def folder(tmp_path):
    (made := tmp_path / "scripts").mkdir()
    for name, text in SCRIPTS.items():
        (made / name).write_text(text)
    return made


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as connection, warnings.catch_warnings():
        warnings.simplefilter("ignore")
        yield connection


def users(con):
    return con.execute("SELECT * FROM users").fetchall()


def newest(con):
    return con.execute("SHOW HISTORY LIMIT 1").fetchall()


@pytest.mark.guarantee("undo")
def test_scripts_are_undone_one_by_one_with_their_data(folder, con):
    kvql.migrate(folder, con)
    con.execute("PUT other 1")
    before = newest(con)
    assert kvql.migrate(folder, con, undo=True, dry_run=True) == ["002_tidy.kvql"] and newest(con) == before
    assert kvql.migrate(folder, con, undo=True) == ["002_tidy.kvql"] and users(con) == FIRST
    assert kvql.migrate(folder, con) == ["002_tidy.kvql"]
    assert [kvql.migrate(folder, con, undo=True) for _ in SCRIPTS] == [["002_tidy.kvql"], ["001_users.kvql"]]
    assert [row[0] for row in con.execute("SHOW TABLES")] == ["main"]
    with pytest.raises(kvql.Error, match="nothing to undo"):
        kvql.migrate(folder, con, undo=True)
    assert kvql.migrate(folder, con) == list(SCRIPTS)


def test_the_script_that_ran_last_is_undone_even_without_its_file(folder, con):
    kvql.migrate(folder, con)
    (folder / "000_late.kvql").write_text("CREATE TEMP TABLE t AS SELECT 1 AS n; DELETE FROM users")
    kvql.migrate(folder, con)
    for path in folder.iterdir():
        path.unlink()
    assert kvql.migrate(folder, con, undo=True) == ["000_late.kvql"] and len(users(con)) == 2


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize(
    ("later", "sqlstate", "reason"),
    [
        ("UPDATE users SET name = 'Ann' WHERE id = 1", "55000", "conflict"),
        ("INSERT INTO notes VALUES (1)", "55000", "conflict"),
        ("ALTER NAMESPACE users SET (history = '0s')", "72000", "history"),
        ("ALTER NAMESPACE kvql_migrations SET (history = '0s')", "72000", "history has expired"),
        (
            "DELETE FROM kvql_migrations WHERE version = 2; RESTORE REVISION 3",
            "55000",
            "revision 4 was not written by kvql migrate",
        ),
    ],
)
def test_a_refused_undo_changes_nothing(folder, con, later, sqlstate, reason):
    kvql.migrate(folder, con)
    con.executescript(later)
    before = newest(con), users(con)
    with pytest.raises(kvql.Error, match=f"002_tidy.kvql (cannot be undone|was not undone): .*{reason}") as refused:
        kvql.migrate(folder, con, undo=True)
    assert (refused.value.sqlstate, newest(con), users(con)) == (sqlstate, *before)


def test_a_baseline_is_not_undone(folder, con):
    kvql.migrate(folder, con, baseline=1)
    with pytest.raises(kvql.Error, match="marked as applied by --baseline"):
        kvql.migrate(folder, con, undo=True)


def test_a_script_with_many_statements_is_undone(folder, con):
    columns = [f"c{n}_{'x' * 50}" for n in range(60)]
    (folder / "003_wide.kvql").write_text("".join(f"ALTER TABLE users ADD {name} int;" for name in columns))
    kvql.migrate(folder, con)
    assert newest(con)[0][5].endswith("; …")
    assert kvql.migrate(folder, con, undo=True) == ["003_wide.kvql"] and users(con) == [(1, "ANN"), (2, "BOB")]


@pytest.mark.parametrize("is_loaded", [False, True])
def test_a_long_first_script_is_told_from_a_dump_in_one_transaction(tmp_path, con, is_loaded):
    tables = "".join(f"CREATE TABLE t{n} ({'x' * 60} int, {'y' * 60} int);" for n in range(30))
    (tmp_path / "001_wide.kvql").write_text(tables)
    if not is_loaded:
        kvql.migrate(tmp_path, con)
        assert newest(con)[0][5].endswith("; …")
        assert kvql.migrate(tmp_path, con, undo=True) == ["001_wide.kvql"]
        return
    con.executescript(f"""BEGIN; CREATE TABLE kvql_migrations {records.DEFINITION}; {tables}
        INSERT INTO kvql_migrations VALUES (1, '001_wide.kvql', repeat('a', 64), '2020-01-01', NULL);
        INSERT INTO t0 VALUES (1, 2); COMMIT""")
    with pytest.raises(kvql.Error, match="revision 1 may have loaded a dump"):
        kvql.migrate(tmp_path, con, undo=True)
    assert con.execute("SELECT * FROM t0").fetchall() == [(1, 2)]


def test_records_of_an_older_release_are_undone(folder, con, monkeypatch):
    with monkeypatch.context() as older:
        older.setattr(records, "DEFINITION", records.DEFINITION.replace(", fingerprint text", ""))
        older.setattr(Migrator, "_hashes", lambda _, one: {"name": one.name, "checksum": one.checksum})
        kvql.migrate(folder, con)
    assert kvql.migrate(folder, con) == []  # it adds the fingerprints
    assert [kvql.migrate(folder, con, undo=True) for _ in SCRIPTS] == [["002_tidy.kvql"], ["001_users.kvql"]]
    assert kvql.migrate(folder, con) == list(SCRIPTS)


def test_the_command_prints_revisions_and_what_stays(folder, tmp_path, capsys):
    def run(*options):
        return main(["migrate", str(folder), str(tmp_path / "store"), *options]), *capsys.readouterr()

    assert run("--undo")[0] != 0 and not (tmp_path / "store").exists()
    (folder / "003_role.kvql").write_text("CREATE ROLE staff; DELETE FROM users")
    code, out, err = run()
    assert (code, out.splitlines()[-1]) == (
        0,
        "applied 003_role.kvql",
    ) and "003_role.kvql was committed as revision 3" in err
    (folder / "003_role.kvql").write_text("CREATE ROLE staff; DELETE FROM users WHERE true")
    assert run("--accept", "3")[0] == 0
    code, out, err = run("--undo")
    assert (code, out) == (0, "undone 003_role.kvql\n")
    assert "revision 5 reverted revision 3" in err and "roles or privileges, and those changes were not undone" in err
    assert "003_role.kvql\tpending" in run("--status")[1]
    assert run("--undo", "--status")[0] == 1
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.execute("INSERT INTO notes VALUES (1)")
    code, out, err = run("--undo")
    assert (code != 0, out) == (True, "") and err.endswith("nothing was changed\n")
