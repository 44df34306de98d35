"""``kvql copy`` applies the change that was reviewed: it lists the keys that it replaces, and has ``--if-revision``."""

import json
import os
import re
from pathlib import Path
from types import SimpleNamespace

import pytest
from kvql_shell.main import main
from kvql_shell.subcommands import copy_command, copy_file, copy_guard
from kvql_shell.subcommands.key_sample import KEYS_MAX

from kvql import ast, errors
from kvql.client import connect
from kvql.result import WarningNotice
from tests.servers import PASSWORD, PASSWORDS
from tests.shell.subcommands.test_copy_command import ask

RELEASE = ("new.json", "./prod", "--replace")


@pytest.fixture
def copy(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("new.json").write_text('{"currency": "CHF", "switch": false, "pool": {"size": 5}}')
    return lambda *words: (main(["copy", *words]), *capsys.readouterr())


@pytest.fixture
def prod(copy):
    ask("./prod", """PUT currency 'EUR', switch false, pool {"size": 5}""")


def review(copy, *words):
    code, _, said = copy(*words, "--dry-run")
    assert code == 0
    return re.search(r"--if-revision (\d+)", said)[1]


def history(store="./prod"):
    return ask(store, "SHOW HISTORY")


@pytest.mark.parametrize("more", [(), ("--strict",)])
def test_a_copy_lists_the_keys_that_it_overwrites_and_deletes(copy, prod, more):
    ask("./prod", "ALTER NAMESPACE main SET (keys = 'text')", "PUT 'a, b' 1, blocked 7", "DELETE pool")
    code, printed, said = copy(*RELEASE, *more)
    assert (code, printed) == (0, "")
    assert "\noverwritten: currency\ndeleted: 'a, b', blocked\n" in said


def test_a_check_on_documents_is_copied_and_enforced(copy, prod):
    ask("./prod", "ALTER NAMESPACE main ADD CONSTRAINT small CHECK (size < 10)")
    assert copy("./prod", "./test")[0] == 0
    Path("new.json").write_text('{"currency": "CHF", "pool": {"size": 50}}')
    code, _, said = copy("new.json", "./test", "--replace")
    assert (code, ask("./test", "SELECT size FROM main WHERE key = 'pool'")) == (3, [(5,)])
    assert "check constraint" in said + "".join(path.read_text() for path in Path().glob("*.rejected.jsonl"))


def test_the_list_of_keys_has_a_limit(copy, prod):
    ask("./prod", f"INSERT INTO main (key, value) SELECT 'k' || n, n FROM generate_series(1, {KEYS_MAX + 3}) n")
    [line] = [line for line in copy(*RELEASE)[2].splitlines() if line.startswith("deleted: ")]
    assert (line.count(", "), line.endswith(" and 3 more")) == (KEYS_MAX - 1, True)


def test_a_reviewed_copy_is_one_commit_and_ignores_other_namespaces(copy, prod):
    revision = review(copy, *RELEASE)
    ask("./prod", "CREATE NAMESPACE cache WITH (history = '0s')", "INSERT INTO cache (key, value) VALUES ('a', 1)")
    before = len(history())
    assert copy(*RELEASE, "--if-revision", revision)[0] == 0
    assert (len(history()), ask("./prod", "GET currency")) == (before + 1, [("currency", "CHF")])


@pytest.mark.guarantee("previews")
@pytest.mark.parametrize(
    ("hotfix", "words"),
    [
        (["UPDATE switch true"], "changed keys in main: switch"),
        (["PUT blocked 7", "DELETE currency"], "changed keys in main: blocked, currency"),
        (["UPDATE main SET size = 9, more = 1 WHERE key = 'pool'"], "changed keys in main: pool\n"),
        (["EXPIRE switch 1h"], "changed keys in main: switch"),
        (["PUSH jobs 1"], "changed keys in main: jobs"),
        (["TRUNCATE main"], "changed keys in main: currency, pool, switch"),
        (["ALTER NAMESPACE main SET (max_keys = 9)"], "main was altered"),
        (["DROP NAMESPACE main"], "main was dropped"),
        (["DROP NAMESPACE main PURGE"], "main may have been erased"),
        (["DROP NAMESPACE main", "PUT a 1"], "main was "),
        (["ALTER TABLE main RENAME TO other"], "other was renamed"),
    ],
)
def test_a_change_after_the_review_stops_the_copy(copy, prod, hotfix, words):
    revision = review(copy, *RELEASE)
    ask("./prod", *hotfix)
    before = history()
    code, _, said = copy(*RELEASE, "--if-revision", revision)
    assert (code, history()) == (3, before)
    assert words in said
    assert copy(*RELEASE, "--if-revision", revision, "--dry-run")[0] == 3


@pytest.mark.parametrize(
    ("hotfix", "words"),
    [
        ("DROP VIEW v", "v was dropped"),
        ("ALTER VIEW v RENAME TO w", "w was renamed"),
        ("DROP MATERIALIZED VIEW m", "m was dropped"),
        ("DROP MATERIALIZED VIEW m PURGE", "m may have been erased"),
        ("ALTER MATERIALIZED VIEW m RENAME TO w", "w was renamed"),
        ("CREATE OR REPLACE VIEW v AS SELECT 2 AS n", "v was altered"),
        ("CREATE VIEW new AS SELECT 2 AS n", "new was created"),
        ("INSERT INTO other VALUES ('b', 1)", "changed keys in other: b"),
    ],
)
def test_a_copy_of_everything_guards_each_view_and_namespace(copy, hotfix, words):
    common = ("PUT a 1", "INSERT INTO other VALUES ('a', 1)", "CREATE VIEW v AS SELECT 1 AS n")
    common += ("CREATE MATERIALIZED VIEW m AS SELECT key FROM other",)
    ask("./staging", *common, "CREATE VIEW new AS SELECT 1 AS n")
    [(revision, *_)] = ask("./prod", *common, "SHOW HISTORY LIMIT 1")
    before = ask("./prod", hotfix, "SHOW HISTORY")
    code, _, said = copy("./staging", "./prod", "--all", "--replace", "--if-revision", str(revision))
    assert (code, history()) == (3, before)
    assert words in said


@pytest.fixture
def target():
    with connect(":memory:") as client:
        client.run("PUT a 1")
        yield client


@pytest.mark.parametrize(
    ("names", "change"),
    [(["main"], "ALTER TABLE t RENAME TO u"), (["main"], "DROP TABLE t PURGE"), (["main", "new"], "DROP TABLE t")],
)
def test_a_change_to_an_unrelated_table_is_ignored(target, names, change):
    target.run("CREATE VIEW v AS SELECT 1")
    revision = target.run("CREATE TABLE t (n int)").revision
    target.run(change)
    copy_guard.check_unchanged(target, revision, names, ["v"])
    target.run("ALTER NAMESPACE main SET (max_keys = 9)")
    target.run("PUT b 1")
    with pytest.raises(errors.Error, match=r"\d: main was altered; changed keys in main: b\n"):
        copy_guard.check_unchanged(target, revision, names, ["v"])


@pytest.mark.parametrize("kind", ["VIEW", "MATERIALIZED VIEW", "TABLE"])
@pytest.mark.parametrize("materialized", [[], ["new"]])
def test_an_unrelated_rename_does_not_stop_a_copy_that_adds_a_view(target, kind, materialized):
    revision = target.run(f"CREATE {kind} other AS SELECT 1 AS n").revision
    target.run(f"ALTER {kind} other RENAME TO mine")
    copy_guard.check_unchanged(target, revision, ["main"], ["new"], materialized)


@pytest.mark.parametrize(
    "statements",
    [
        "ALTER VIEW v RENAME TO x; ALTER VIEW x RENAME TO w",
        "BEGIN; ALTER VIEW other RENAME TO mine; ALTER VIEW v RENAME TO x; ALTER VIEW x RENAME TO w; COMMIT",
        "RESTORE REVISION {revision}",
    ],
)
def test_an_indirect_rename_stops_the_copy(target, statements):
    target.run("CREATE VIEW other AS SELECT 1")
    target.run("CREATE VIEW w AS SELECT 1")
    revision = target.run("ALTER VIEW w RENAME TO v").revision
    for statement in statements.format(revision=revision).split(";"):
        target.run(statement)
    with pytest.raises(errors.Error, match="w was renamed"):
        copy_guard.check_unchanged(target, revision, ["main"], ["v"])


@pytest.mark.parametrize("change", ["RENAME TO mine", "SET SCHEMA archive"])
def test_an_unrelated_rename_does_not_hide_the_rename_of_a_table_without_history(target, change):
    target.run("CREATE SCHEMA archive")
    target.run("CREATE TABLE other (n int)")
    target.run("CREATE TABLE t (n int)")
    revision = target.run("ALTER TABLE t SET (history = 0s)").revision
    for statement in ("BEGIN", f"ALTER TABLE other {change}", "ALTER TABLE t RENAME TO u", "COMMIT"):
        target.run(statement)
    with pytest.raises(errors.Error, match=r"\d: u was renamed\n"):
        copy_guard.check_unchanged(target, revision, ["t"], [])


def test_refreshing_a_materialized_view_does_not_stop_the_copy(target):
    revision = target.run("CREATE MATERIALIZED VIEW m AS SELECT key FROM main").revision
    target.run("PUT b 1")
    target.run("REFRESH MATERIALIZED VIEW m")
    copy_guard.check_unchanged(target, revision, [], ["m"])
    target.run("DROP MATERIALIZED VIEW m")
    target.run("CREATE MATERIALIZED VIEW m AS SELECT value FROM main")
    with pytest.raises(errors.Error, match="m was "):
        copy_guard.check_unchanged(target, revision, [], ["m"])


def test_a_strict_copy_that_the_target_would_round_changes_nothing(copy):
    before = ask("./prod", "CREATE NAMESPACE main (price numeric(5, 1))", "SHOW HISTORY")
    ask("./staging", 'PUT tea {"price": 1.25}')
    code, _, said = copy("./staging", "./prod", "--strict")
    assert (code, history()) == (3, before)
    assert "would still differ" in said


def test_a_strict_copy_of_a_doubtful_file_changes_nothing(copy, prod, monkeypatch):
    load = copy_file.load

    def load_and_warn(path, source, target, output):
        load(path, source, target, output)
        output.notice(WarningNotice("some numbers were rounded"))

    monkeypatch.setattr(copy_file, "load", load_and_warn)
    before = history()
    code, _, said = copy(*RELEASE, "--strict")
    assert (code, history()) == (3, before)
    assert "treats warnings about the file as errors" in said


def test_a_source_without_namespaces_is_refused(copy):
    ask("./empty", "PUT a 1", "DROP NAMESPACE main")
    assert (copy("./empty", "./prod", "--all")[0], os.path.exists("prod")) == (1, False)


def test_the_next_revision_cannot_have_been_reviewed(target):
    with pytest.raises(errors.Error, match="has no revision"):
        copy_guard.check_unchanged(target, target.run("PUT b 1").revision + 1, ["main"], [])


def test_a_failed_comparison_keeps_its_error(target, monkeypatch):
    run = target.run

    def fail_to_compare(statement, *parameters):
        if isinstance(statement, ast.ShowDiff):
            raise errors.error(errors.CANCELLED, "the statement took too long")
        return run(statement, *parameters)

    monkeypatch.setattr(target, "run", fail_to_compare)
    with pytest.raises(errors.Error) as failed:
        copy_guard.check_unchanged(target, run("PUT b 1").revision, ["main"], [])
    assert failed.value.sqlstate == errors.CANCELLED


@pytest.mark.parametrize(
    ("source", "existing"),
    [
        ("CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL)", "CREATE TABLE t (id int PRIMARY KEY, n int)"),
        ("CREATE VIEW t AS SELECT 1 AS n", "CREATE VIEW t AS SELECT 2 AS n"),
    ],
)
def test_a_strict_copy_into_another_definition_changes_nothing(copy, source, existing):
    ask("./staging", "PUT a 1", source)
    before = ask("./prod", existing, "SHOW HISTORY")
    assert copy("./staging", "./prod", "--all", "--strict")[0] == 3
    assert history() == before


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--exit-code", "requires --dry-run"),
        ("--follow --dry-run", "makes many commits"),
        ("--follow --strict", "makes many commits"),
        ("--dry-run --format raw", "cannot show differences"),
        ("--dry-run --format kvql", "cannot show differences"),
        ("--all", "cannot be used when the source is a file"),
        ("--follow", "cannot be used when the source is a file"),
    ],
)
def test_contradictory_options_create_no_store(copy, options, words):
    code, _, said = copy(*RELEASE, *options.split())
    assert (code, os.listdir()) == (1, ["new.json"])
    assert words in said


@pytest.mark.parametrize("options", [["--all"], ["--strict"], ["--if-revision", "0"]])
def test_a_redis_cannot_be_the_target_of_a_guarded_copy(copy, prod, monkeypatch, options):
    monkeypatch.setattr(copy_command, "_open_target", lambda *_: SimpleNamespace(foreign="a Redis server"))
    code, _, said = copy("./prod", "./redis", *options)
    assert (code, f"{options[0]} is not supported when the target is Redis" in said) == (1, True)


def test_a_history_that_is_too_short_stops_the_copy(copy, prod):
    ask("./prod", "ALTER NAMESPACE main SET (history = '0s')")
    revision = review(copy, *RELEASE)
    ask("./prod", "UPDATE switch true", "PUT blocked 7")
    code, _, said = copy(*RELEASE, "--if-revision", revision)
    assert (code, ask("./prod", "GET switch")) == (3, [("switch", True)])
    assert "cannot tell whether main has changed" in said


def test_the_first_release_can_be_guarded(copy):
    assert copy(*RELEASE, "--if-revision", "7")[0] == 3
    assert os.listdir() == ["new.json"]
    assert copy(*RELEASE, "--if-revision", review(copy, *RELEASE))[0] == 0
    assert "has no revision 99" in copy(*RELEASE, "--if-revision", "99")[2]


@pytest.mark.parametrize("more", [("--if-revision", "-1"), ("--if-revision", ""), ("--if-revision", "1", "--follow")])
def test_bad_options_are_refused(copy, prod, more):
    code, _, said = copy(*RELEASE, *more)
    assert (code, "--if-revision" in said) == (1, True)


@pytest.mark.guarantee("previews")
@pytest.mark.long
@pytest.mark.parametrize(("hotfix", "key"), [("UPDATE switch true", "switch"), ("PUT zone 1", "zone")])
def test_a_change_just_before_the_commit_is_not_lost(copy, server, monkeypatch, hotfix, key):
    monkeypatch.setenv("KVQL_PASSWORD", PASSWORD)
    monkeypatch.setenv("KVQL_CA", str(server.ca))
    words = ("new.json", f"{server.url}/guarded_{key}", "--replace")
    assert copy(*words)[0] == 0
    Path("new.json").write_text(json.dumps({"currency": "USD", "switch": False, "pool": {"size": 5}}))
    revision = review(copy, *words)
    verified_copy = copy_command.Command._verified_copy
    with connect(words[1], password=PASSWORD, ca=str(server.ca)) as other:

        def copy_and_interfere(self, target):
            outcome = verified_copy(self, target)
            other.run(hotfix)
            return outcome

        monkeypatch.setattr(copy_command.Command, "_verified_copy", copy_and_interfere)
        code, _, said = copy(*words, "--if-revision", revision)
        assert (code, list(other.run("GET currency").rows)) == (3, [("currency", "CHF")])
    assert f"changed keys in guarded_{key}: {key}" in said


STAGING = """PUT 'web/a' 1, 'web/doc' {"n": 1}, 'web/same' 1, 'api/a' 1"""
PROMOTION = ("./staging", "./prod", "--replace", "--prefix", "web/")


@pytest.fixture
def stages(copy):
    ask("./staging", STAGING, "PUSH 'web/list' 1, 2")
    ask("./prod", "PUT 'web/a' 0, 'web/old' 0, 'web/same' 1, 'web_x' 0, 'api/a' 0")


@pytest.mark.guarantee("previews")
@pytest.mark.parametrize(
    "change",
    [
        ["UPSERT 'web/a' '1'"],
        ["UPSERT 'web/same' 2"],
        ["DELETE 'web/same'"],
        ["PUT 'web/old' 0"],
        ["EXPIRE 'web/doc' 1h"],
        ["POP 'web/list'", "PUSH 'web/list' 1"],
    ],
)
def test_a_change_to_the_source_stops_the_copy(copy, stages, change):
    guard = review(copy, *PROMOTION)
    before = history()
    ask("./staging", *change)
    code, _, said = copy(*PROMOTION, "--if-revision", guard)
    assert (code, history(), "no longer matches its dry run" in said) == (3, before, True)


def test_the_guard_covers_the_definitions_and_the_options_of_the_command(copy, stages):
    guard = review(copy, *PROMOTION)
    assert copy(*PROMOTION[:3], "--if-revision", guard)[0] == 3
    guard = review(copy, *PROMOTION[:3])
    ask("./staging", "CREATE INDEX ON main (n)")
    assert copy(*PROMOTION[:3], "--if-revision", guard)[0] == 3


@pytest.mark.parametrize("history_option", ["1h", "0s"])
def test_a_prefix_leaves_the_rest_alone(copy, stages, history_option):
    ask("./prod", f"ALTER NAMESPACE main SET (history = '{history_option}')")
    guard = review(copy, *PROMOTION)
    ask("./staging", "UPSERT 'api/a' 2", "ALTER NAMESPACE main SET (max_keys = 9)", "CREATE INDEX ON main (n)")
    ask("./prod", "UPSERT 'api/a' 5")
    before = ask("./prod", "SHOW DATA")
    definition = ask("./prod", "SHOW CREATE TABLE main")
    code, _, said = copy(*PROMOTION, "--if-revision", guard)
    assert (code, ask("./prod", "SHOW CREATE TABLE main")) == (0, definition)
    assert ask("./prod", "SHOW DATA") == [("api/a", 5), *ask("./staging", "SHOW DATA LIKE 'web/%'"), ("web_x", 0)]
    if history_option != "0s":
        assert ask("./prod", re.search(r"RESTORE REVISION \d+;", said)[0], "SHOW DATA") == before


@pytest.mark.parametrize(
    ("options", "code", "words"),
    [
        ("--prefix web/", 1, "already has keys that start with 'web/'"),
        ("--prefix wbe/ --replace", 1, "has no keys that start with 'wbe/'"),
        ("--prefix web/ --all", 1, "cannot be combined"),
        ("--prefix web/d", 0, "1 written, 0 deleted"),
        ("--prefix web_ --replace --allow-empty", 0, "deleted: web_x\n"),
    ],
)
def test_what_a_prefix_requires(copy, stages, options, code, words):
    outcome = copy("./staging", "./prod", *options.split())
    assert (outcome[0], words in outcome[2]) == (code, True)


def test_a_target_with_data_keeps_its_options(copy, prod):
    ask("./staging", "PUT a 1", "ALTER NAMESPACE main SET (default_ttl = '1d', keys = 'text', max_value_bytes = '2MB')")
    before = ask("./prod", "SHOW CREATE TABLE main")
    assert copy("./staging", "./prod", "--replace")[0] == 0
    assert ask("./prod", "SHOW CREATE TABLE main") == before
    assert copy("./staging", "./prod", "--replace", "--dry-run", "--exit-code")[0] == 0


def test_files_are_merged_recursively(copy, prod):
    Path("base.json").write_text(
        '{"db": {"pool": {"min": 1, "max": 1.50}, "hosts": [1, 2], "tls": true}, "a": {"b": 1}}'
    )
    Path("prod.toml").write_text("a = 2\n[db]\nhosts = [3]\npool.min = 5\n")
    Path("empty.toml").write_text("# nothing yet\n")
    words = ("base.json", "--replace", "prod.toml", "empty.toml", "./prod")
    guard = review(copy, *words)
    Path("empty.toml").write_text("a = 3\n")
    assert copy(*words, "--if-revision", guard)[0] == 3
    Path("empty.toml").write_text("# only the comment has changed\n")
    before = len(history())
    assert (copy(*words, "--if-revision", guard)[0], len(history())) == (0, before + 1)
    merged = '{"pool": {"min": 5, "max": 1.50}, "hosts": [3], "tls": true}'
    assert ask("./prod", "SELECT key, value::text") == [("a", "2"), ("db", merged)]
    assert "./prod is not a file" in copy("base.json", "./prod", "./other")[2]


@pytest.mark.long
def test_keys_that_are_hidden_in_the_source_are_not_deleted(copy, stages, server, monkeypatch):
    monkeypatch.setenv("KVQL_PASSWORD", PASSWORDS["user"])
    monkeypatch.setenv("KVQL_CA", str(server.ca))
    with server.connect("staging") as admin:
        admin.executescript(f"{STAGING}; GRANT READ ON NAMESPACE staging WHERE KEY LIKE 'web/%' TO user")
    words = (f"kvql://user@localhost:{server.port}/staging", "./prod", "--replace")
    before = history()
    code, _, said = copy(*words)
    assert (code, history(), "--prefix web/" in said) == (3, before, True)
    assert copy(*words, "--prefix", "web/")[0] == 0
    assert ask("./prod", "GET 'api/a', 'web/a'") == [("api/a", 0), ("web/a", 1)]
