"""``migrate``, ``fmt``, ``check``, ``schema`` and ``kvql.migrate`` work together on one folder."""

from __future__ import annotations

import hashlib
import os
from contextlib import suppress
from pathlib import Path

import pytest
from kvql_shell import arguments, exits
from kvql_shell.main import main
from kvql_shell.script_format.script import reformat

import kvql
from kvql.migrations import checksums
from tests.golden import harness

MIGRATE = ["migrate", "db", "./store"]
FIRST = """\ufeff-- the start  \r
create table pay (id int primary key -- its number\r
 , amount numeric(10,2));;  insert into pay values (1,2) ; put Name 'a  b'"""
SECOND = "ALTER TABLE pay ADD COLUMN note text;"


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    os.mkdir("db")
    write("1_pay.kvql", FIRST)


def write(name, text):
    Path("db", name).write_bytes(text.encode())


def ask(text):
    with kvql.connect("store") as con:
        cursor = con.executescript(text)
        return cursor.fetchall() if cursor.description else None


def apply_as_an_older_release():
    checksum = hashlib.sha256(FIRST[1:].replace("\r", "").encode()).hexdigest()
    ask(f"""{FIRST};
        CREATE TABLE kvql_migrations
          (version bigint PRIMARY KEY, name text NOT NULL, checksum text NOT NULL, applied_at timestamptz NOT NULL);
        INSERT INTO kvql_migrations VALUES (1, '1_pay.kvql', '{checksum}', now())""")


@pytest.mark.parametrize("before", ["this release", "older release", "both"])
def test_fmt_keeps_the_records_valid(before):
    if before != "this release":
        apply_as_an_older_release()
    if before != "older release":
        assert main(MIGRATE) == 0
    assert main(["fmt", "-w", "db"]) == 0
    assert "CREATE TABLE" in Path("db/1_pay.kvql").read_text()
    if before != "older release":
        os.remove("db/.kvql-checksums")
    write("2.kvql", SECOND)
    assert main([*MIGRATE, "--status"]) == main(MIGRATE) == 0
    assert ask("SELECT note FROM pay") == [(None,)]
    assert ask("SELECT count(fingerprint) FROM kvql_migrations") == [(2,)]


@pytest.mark.parametrize(("old", "new"), [("a  b", "a b"), ("Name", "name"), ("(1,2)", "(1,3)"), ("its", "the")])
def test_other_changes_are_refused_until_they_are_accepted(old, new):
    apply_as_an_older_release()
    assert main(["fmt", "-w", "db"]) == 0
    write("1_pay.kvql", FIRST.replace(old, new))
    assert main(["fmt", "-w", "db"]) == 0
    assert main(MIGRATE) == 3
    assert main([*MIGRATE, "--accept", "1"]) == main(MIGRATE) == 0


def test_the_fingerprint_of_a_text_never_changes():
    assert checksums.fingerprint(FIRST) == "2ec9b482f696da9dd94fc0f9f9c87d67e97d4973a25d723313f4d25f61940f88"


@pytest.mark.long
def test_fmt_changes_the_fingerprint_of_no_golden_script():
    pairs = []
    for path in harness.scripts()[::3]:
        with suppress(kvql.Error):  # a script with a syntax error is not formatted
            pairs.append(reformat(iter([path.read_text(encoding="utf-8")])))
    assert sum(text != formatted for text, formatted in pairs) > 20
    for text, formatted in pairs:
        assert checksums.fingerprint(text) == checksums.fingerprint(formatted), text


@pytest.mark.parametrize(
    "mark",
    ["-- migrate:down", "-- migrate:down transaction:false", "-- +goose Down", "-- +migrate Down", "--//@UNDO",
     "-- Down", "-- Down Migration", "-- !Downs", "---- create above / drop below ----"],
)  # fmt: skip
def test_a_down_section_is_refused(mark, capsys):
    write("2.kvql", f"-- migrate:up\nCREATE TABLE t (id int);\n{mark}\nDROP TABLE t;")
    assert main([*MIGRATE, "--dry-run"]) == 3
    assert "db/2.kvql:3:1: a migration cannot have a down section" in capsys.readouterr().err
    assert main(["check", "db"]) == 4
    write("2.kvql", f"PUT a '\n{mark}\n';\n-- down to business\nPUT b 1\n{mark}\n;-- DROP TABLE t;")
    assert main(["check", "db"]) == 0


def test_an_applied_down_section_stays_accepted():
    write("2.kvql", "CREATE TABLE t (id int);\n-- migrate:down\nDROP TABLE t;")
    ask("PUT a 1")
    assert main([*MIGRATE, "--baseline", "2"]) == main(MIGRATE) == main(["check", "db", "--store", "./store"]) == 0


def test_sql_files(capsys):
    write("2_note.up.sql", SECOND)
    write("2_note.down.sql", "DROP TABLE pay")
    assert main(MIGRATE) == 1
    assert not os.path.exists("store")
    assert "add --sql" in capsys.readouterr().err
    assert main([*MIGRATE, "--strict", "--sql"]) == 0
    assert ask("SELECT note FROM pay") == [(None,)]


@pytest.mark.parametrize("name", ["V2__note.kvql", "2.1_note.kvql", "note.sql"])
def test_a_misnamed_script_is_refused_unless_it_is_included(name, capsys):
    write(name, SECOND)
    write("3.kvql", f"-- see '{name}'\nPUT a 1")
    assert main([*MIGRATE, "--sql"]) == 1
    assert f"{name} would be skipped" in capsys.readouterr().err and not os.path.exists("store")
    write("3.kvql", f"SOURCE '{name}'")
    assert main(MIGRATE) == 0


@pytest.mark.parametrize("door", ["command", "function"])
def test_temporary_objects_end_with_their_script(door):
    temporary = "CREATE TEMP TABLE work (id serial); CREATE TEMP VIEW v AS SELECT * FROM work; CREATE TEMP SEQUENCE s;"
    write("2.kvql", temporary)
    write("3.kvql", temporary)
    write("4.kvql", "CREATE TABLE work (id int); INSERT INTO work VALUES (7);")
    if door == "command":
        assert main([*MIGRATE, "--dry-run"]) == main(MIGRATE) == main(["check", "db"]) == 0
    else:
        assert kvql.migrate("db", "store", dry_run=True) == kvql.migrate("db", "store")
    assert ask("SELECT id FROM work") == [(7,)]


def test_check_follows_the_scripts_in_order(capsys):
    write("2.kvql", SECOND)
    write("10.kvql", "UPDATE pay SET note = 'x' WHERE amount > 1;")
    with_store = ["check", "db", "--store", "./store"]
    ask("PUT a 1")
    assert main(["check", "db"]) == main(with_store) == 0
    assert kvql.migrate("db", "store")[-1] == "10.kvql"
    assert main(with_store) == 0
    write("11.kvql", "ALTER TABLE pay RENAME note TO remark;")
    write("12.kvql", "SELECT remark FROM pay;\nSELECT note FROM pay;")
    for words in (with_store, ["check", "db"], ["check", "db/12.kvql"], ["check", "db/12.kvql", "--store", "./store"]):
        capsys.readouterr()
        assert main(words) == 4
        errors = [line for line in capsys.readouterr().err.splitlines() if line.startswith("ERROR")]
        assert [line.split(": ")[0] for line in errors] == ["ERROR 42703 at db/12.kvql:2:8"]
    assert main(["check", "db", "--alone"]) == 0
    write("12.kvql", "COMMIT;")
    assert main(with_store) == 4


def test_numbered_scripts_that_create_the_same_table_are_checked_alone(capsys):
    write("2.kvql", "CREATE TABLE pay (n int); SELECT n FROM pay;")
    write("3.kvql", "CREATE TABLE pay (m int); SELECT m FROM pay;")
    assert main(["check", "db"]) == main(["check", "db/2.kvql"]) == main(["check", "db/3.kvql"]) == 0
    assert capsys.readouterr().err.count("checked independently") == 2
    write("2.kvql", "CREATE TABLE pay (n int); SELECT amount FROM pay;")
    assert main(["check", "db"]) == 4
    assert "ERROR 42703 at db/2.kvql:1:34" in capsys.readouterr().err
    assert main(MIGRATE) != 0
    write("2.kvql", "CREATE TABLE pay (n int);")
    assert main(["check", "db/2.kvql", "--store", "./store"]) == 4


@pytest.mark.parametrize("name", ["a_b", '"a b"', "größe"])
def test_show_create_runs_for_a_namespace_with_the_name_of_a_table(name):
    shown = ask(f"CREATE TABLE {name} WITH (keys = 'text'); SHOW CREATE TABLE {name}")
    script = "".join([text for (text,) in shown])
    assert ask(f"DROP TABLE {name}; {script} SHOW CREATE TABLE {name}") == shown


def test_the_schema_is_the_baseline_of_an_existing_store(capsys):
    ask("""CREATE SCHEMA s; CREATE TYPE mood AS ENUM ('ok'); CREATE SEQUENCE s.lone AS int START 5 INCREMENT 2 CYCLE;
        CREATE SEQUENCE used; CREATE TABLE user_sessions; CREATE NAMESPACE plain;
        CREATE TABLE z (id serial PRIMARY KEY, m mood, n int DEFAULT nextval('used'));
        CREATE TABLE s.a (id int GENERATED ALWAYS AS IDENTITY, z int REFERENCES z); CREATE INDEX ON z (n);
        CREATE VIEW b AS SELECT id FROM z; INSERT INTO z (m) VALUES ('ok')""")
    assert main(["schema", "./store"]) == 0
    script = capsys.readouterr().out
    write("1_pay.kvql", script)
    write("2.kvql", "ALTER TABLE z ADD note text;")
    assert main([*MIGRATE, "--baseline", "3"]) == 3
    assert main(["migrate", "db", "./new", "--baseline", "1"]) != 0
    assert main([*MIGRATE, "--baseline", "1"]) == main(MIGRATE) == main(["migrate", "db", "./new"]) == 0
    assert ask("SELECT id, note FROM z") == [(1, None)]
    capsys.readouterr()
    assert main(["schema", "./store"]) == 0
    old = capsys.readouterr().out
    assert main(["schema", "./new"]) == 0
    assert capsys.readouterr().out == old
    assert "kvql_migrations" not in old
    with kvql.connect("new") as con:
        assert [con.execute("SELECT nextval('s.lone')").fetchone() for _ in range(2)] == [(5,), (7,)]


@pytest.mark.parametrize("name", ["migrate", "schema", "ui", "lsp"])
def test_a_folder_never_hides_a_subcommand(capsys, name):
    assert main([f"./{name}", "--create", "-c", "PUT a 5"]) == main([f"./{name}", "--no-header", "-c", "GET a"]) == 0
    assert capsys.readouterr().out.endswith("a\t5\n")
    assert main([name, "-c", "GET a"]) == exits.USAGE
    with suppress(arguments.Misuse):  # the subcommand may need an argument
        assert arguments.parse([name]).command == name


def test_python(server):
    write("2.kvql", "LET n DEFAULT 1; SOURCE 'part.kvql';")
    write("part.kvql", "INSERT INTO pay VALUES (:n, 0);")
    write("3.kvql", "INSERT INTO pay VALUES (3, 0);\nSELECT 1 / 0;")
    with server.connect() as con:
        con.execute("USE main")
        with pytest.raises(kvql.DataError, match="parameter nn is not used"):
            kvql.migrate("db", con, {"nn": 2})
        with pytest.raises(kvql.DataError) as raised:
            kvql.migrate("db", con, {"n": 2})
        assert (raised.value.file, raised.value.line) == ("db/3.kvql", 2)
        assert kvql.migrate("db", con, baseline=3) == ["3.kvql"]
        write("4.sql", SECOND)
        with pytest.raises(kvql.DataError, match="sql=True"):
            kvql.migrate("db", con)
        assert kvql.migrate(Path("db"), con, sql=True) == ["4.sql"]
        assert con.execute("SELECT id, note FROM pay ORDER BY id").fetchall() == [(1, None), (2, None)]
        with con.transaction(), pytest.raises(kvql.Error, match="inside a transaction"):
            kvql.migrate("db", con, sql=True)
