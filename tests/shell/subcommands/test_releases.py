"""``kvql copy`` for a release: its preview, its single commit, and files as its source."""

import json
import os
from pathlib import Path
from threading import Event, Thread

import pytest
from kvql_shell.main import main
from kvql_shell.subcommands import copy_transactions, copying

import kvql
from tests.repetitions import enough
from tests.servers import PASSWORD, wait_until
from tests.shell.subcommands.test_copy_command import ask

RELEASES = enough(8, soak=100)
MANY = "INSERT INTO main (key, value) SELECT 'k' || n, {} FROM generate_series(1, 60) n"
CHECKED = "CREATE NAMESPACE main (port integer CHECK (port > 0), price decimal(5, 2) DEFAULT 3)"


@pytest.fixture
def copy(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    return lambda *words: (main(["copy", *words]), *capsys.readouterr())


def commits(store="./prod"):
    return len(ask(store, "SHOW HISTORY"))


def test_the_preview_has_the_rows_of_the_one_commit(copy, capsys):
    ask("./prod", MANY.format(1), 'PUT gone 1, web {"a": [1, 3]}', "PUSH jobs a, b", "PUSH plain 1")
    ask("./new", MANY.format("n % 2"), 'PUT fresh 1, plain 1, web {"a": [1, 2, 3]}', "PUSH jobs a, c")
    before = commits()
    words = ("./new", "./prod", "--replace", "--format", "jsonl")
    code, preview, _ = copy(*words, "--dry-run", "--exit-code")
    assert (code, len(preview.splitlines()), commits()) == (6, 35, before)
    assert (copy(*words)[0], commits()) == (0, before + 1)
    main(["./prod", "--format", "jsonl", "-c", f"SHOW DIFF REVISION {ask('./prod', 'SHOW HISTORY')[0][0]}"])
    assert capsys.readouterr().out == preview
    assert copy(*words, "--dry-run", "--exit-code")[:2] == (0, "")


@pytest.mark.parametrize(
    ("change", "word"),
    [
        ("EXPIRE a 1h", "key.expires_at"),
        ("CREATE INDEX ports ON main (port)", "index ports"),
        ("CREATE VIEW v AS SELECT key FROM main", "views"),
        ("CREATE TABLE t (id serial PRIMARY KEY)", "table t would be created"),
    ],
)
def test_expiry_and_definitions_are_differences(copy, change, word):
    ask("./prod", "PUT a 1")
    ask("./new", "PUT a 1", change)
    words = ("./new", "./prod", "--replace", "--all")
    code, rows, said = copy(*words, "--dry-run", "--exit-code")
    assert (code, word in rows + said, commits()) == (6, True, 1)
    assert (copy(*words, "--strict")[0], commits()) == (0, 2)
    assert copy(*words, "--dry-run", "--exit-code")[0] == 0


def test_a_parent_is_deleted_after_its_children(copy):
    tables = ("CREATE TABLE a (id int PRIMARY KEY)", "CREATE TABLE b (id int PRIMARY KEY, a int REFERENCES a)")
    for store, number in (("./prod", 1), ("./new", 2)):
        ask(store, *tables, f"INSERT INTO a VALUES ({number})", f"INSERT INTO b VALUES ({number}, {number})")
    code, _, said = copy("./new", "./prod", "--replace", "--all")
    assert (code, commits(), said.count("RESTORE REVISION")) == (0, 5, 1)


def test_a_missing_file_is_named(copy):
    assert "there is no file or store named app.env" in copy("app.env", "./prod")[2]


def test_a_settings_file_as_the_target_is_not_taken_for_a_server(copy):
    Path("a.json").write_text('{"port": 80}')
    code, _, said = copy("a.json", "out.yaml")
    assert code == 1
    assert said.strip().endswith("""to write out.yaml, use kvql a.json -c "EXPORT TO 'out.yaml'\"""")


def test_a_dry_run_creates_nothing(copy):
    Path("a.json").write_text('{"app.rows": [{"key": "a"}, {"key": "b"}]}')
    code, rows, _ = copy("a.json", "./prod", "--dry-run")
    assert (code, "INSERT\tmain\tapp.rows" in rows, os.listdir()) == (0, True, ["a.json"])


@pytest.mark.guarantee("atomicity")
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.json", '{"a": 2, "b": '),
        ("a.json", '{"a": 2, "a": 3}'),
        ("a.json", '{"a": 2} {"b": 2'),
        ("a.json", '{"a": 2, "": 3}'),
        ("a.json", "{}"),
        ("a.jsonl", '{"key": "a", "value": 2}\n{"key": "b", "val'),
        ("a.csv", "key,value\na,2\nb,2,3\n"),
        ("a.csv", "name,port\na,2\n"),
        ("a.env", "a=2\nb 'x\n"),
    ],
)
def test_a_bad_file_changes_nothing(copy, name, text):
    ask("./prod", "PUT a 1, b 1")
    Path(name).write_text(text)
    assert copy(name, "./prod", "--replace")[0] in (1, 3, 4)
    assert commits() == 1


def test_a_rejected_pair_stops_no_other_unless_the_copy_is_strict(copy):
    ask("./prod", CHECKED, 'PUT a {"port": 1}, b {"port": 1}, gone {"port": 1}')
    Path("a.json").write_text('{"a": {"price": 1.5, "port": 2}, "b": {"port": -1}}')
    for option in ("--dry-run", "--strict"):
        code, _, said = copy("a.json", "./prod", "--replace", option)
        assert (code, "rejected, such as b" in said, commits()) == (3, True, 2)
    assert (copy("a.json", "./prod", "--replace")[0], commits()) == (3, 3)
    assert ask("./prod", "SELECT key, port FROM main") == [("a", 2), ("b", 1), ("gone", 1)]


def test_the_primary_key_of_the_target_names_the_rows_of_a_file(copy):
    ask("./prod", "CREATE TABLE main (id serial PRIMARY KEY, n text UNIQUE)", "INSERT INTO main (n) VALUES ('007')")
    Path("a.csv").write_text("n\nx\n")
    assert "has no keys" in copy("a.csv", "./prod", "--replace")[2]
    Path("a.csv").write_text("id,n\n2,007\n")
    assert copy("a.csv", "./prod", "--replace", "--strict")[0] == 0
    assert ask("./prod", "SELECT id, n FROM main") == [(2, "007")]


@pytest.mark.parametrize("options", [[], ["--limit", "transaction_writes_max=30"]])
def test_a_refused_value_leaves_the_collection_that_it_would_replace(copy, options):
    ask("./prod", "CREATE NAMESPACE main WITH (max_value_bytes = 200)", "PUSH jobs a")
    ask("./new", MANY.format(1), "PUT jobs (repeat('x', 300))")
    code, _, said = copy("./new", "./prod", "--replace", *options)
    assert (code, "in several commits" in said) == (3, bool(options))
    assert (ask("./prod", "COUNT"), ask("./prod", "SELECT value FROM MEMBERS OF main")) == ([(61,)], [("a",)])


def test_a_strict_copy_that_is_too_large_does_not_even_create_its_namespace(copy):
    ask("./new", MANY.format(1))
    assert copy("./new", "./prod", "--strict", "--limit", "transaction_writes_max=30")[0] == 3
    assert commits() == 0


@pytest.mark.parametrize("conflicts", [1, copy_transactions.ATTEMPTS])
def test_another_writer_makes_the_copy_compare_again(copy, monkeypatch, conflicts):
    ask("./prod", "PUT a 1, b 1")
    ask("./new", "PUT a 2, b 1")
    waiting = list(range(conflicts))
    write = copying.Copy._write

    def disturbed(self, writes):
        if waiting:
            ask("./prod", f"UPDATE b {waiting.pop() + 5}")
        return write(self, writes)

    monkeypatch.setattr(copying.Copy, "_write", disturbed)
    code, _, said = copy("./new", "./prod", "--replace")
    assert (code, "in several commits" in said) == (0, conflicts > 1)
    assert ask("./prod", "SHOW DATA") == [("a", 2), ("b", 1)]


@pytest.mark.guarantee("atomicity")
@pytest.mark.long
def test_a_replica_never_shows_half_of_a_release(copy, server, monkeypatch):
    monkeypatch.setenv("KVQL_PASSWORD", PASSWORD)
    monkeypatch.setenv("KVQL_CA", str(server.ca))
    address = f"{server.url}/settings"
    seen = {}
    done = Event()

    def settings(number):  # two pages of writes, and a deletion
        return dict.fromkeys([f"only{number}", *[f"k{at}" for at in range(20)]], number)

    def release(number):
        Path("a.json").write_text(json.dumps(settings(number)))
        assert copy("a.json", address, "--replace")[0] == 0

    def read():
        while not done.wait(0.002):
            state = dict(replica.items())
            seen[repr(state)] = state

    release(0)
    with kvql.open(address, replica=True, password=PASSWORD, ca=str(server.ca)) as replica:
        reader = Thread(target=read)
        reader.start()
        try:
            for number in range(1, RELEASES + 1):
                release(number)
                wait_until(lambda number=number: settings(number) in list(seen.values()))
        finally:
            done.set()
            reader.join()
    assert [state for state in seen.values() if state != settings(state["k0"])] == []


def test_a_preview_for_people_tells_values_apart_that_look_alike(copy):
    ask("./prod", "PUT a 80, b 'x ', c true, d 'old'")
    Path("app.env").write_text("a=80\nb=x\nc=true\nd=new\n")
    words = ("app.env", "./prod", "--replace", "--dry-run")
    lines = copy(*words, "--format", "table")[1].splitlines()[2:6]
    values = [[cell.strip() for cell in line.split("|")[4:]] for line in lines]
    assert values == [["80", '"80"'], ['"x "', '"x"'], ["true", '"true"'], ["old", "new"]]
    assert '"' not in copy(*words, "--format", "tsv")[1]


def test_the_history_of_a_strict_release_names_no_creation(copy):
    ask("./prod", "PUT a 1")
    Path("app.json").write_text('{"a": 2}')
    assert copy("app.json", "./prod", "--replace", "--strict")[0] == 0
    assert ask("./prod", "SHOW HISTORY")[0][5].startswith("INSERT")


def test_a_duplicate_in_a_file_gets_a_hint_that_copy_can_follow(copy):
    Path("app.json").write_text('{"a": 1, "a": 2}')
    code, _, err = copy("app.json", "./prod")
    assert code == 3
    assert "HINT: remove one of the duplicates from the file" in err
