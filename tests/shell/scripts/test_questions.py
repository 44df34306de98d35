"""The question before a statement changes a whole namespace. Scripts and pipes never ask."""

from __future__ import annotations

import io
import re
import subprocess
from collections.abc import Callable
from contextlib import AbstractContextManager

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.scripts.questions import lacks_end
from kvql_shell.scripts.script import Runner, Text
from kvql_shell.scripts.undo import of_commits, revision_before, undoing
from kvql_shell.session import Access, Session

from kvql.client import connect
from kvql.parser import parse
from tests.servers import PASSWORDS, Server
from tests.shell.terminal import Terminal

Open = Callable[..., Terminal]
Kvql = Callable[..., subprocess.CompletedProcess[str]]
TERMS = ("xterm-256color", "dumb")


def opened(terminal: Open, **environment: str) -> Terminal:
    """Open a prompt with three pairs in the namespace main."""
    t = terminal(":memory:", **environment)
    t.wait_for("@main >")
    t.keys("PUT a 1, b 2, c 3\r")
    t.wait_for("3 pairs put")
    return t


@pytest.fixture(params=TERMS)
def prompt(terminal: Open, request: pytest.FixtureRequest) -> Terminal:
    """Open such a prompt on both kinds of terminals."""
    return opened(terminal, TERM=request.param)


def typed(*entries: str, application: str = "") -> tuple[list[str], str]:
    """Type entries at a prompt with the same pairs, without a terminal, and answer each question with no.

    Return the questions, and all that the shell has printed.
    """
    out, asked = io.StringIO(), list[str]()
    shell = Shell(Session(Access(Target(":memory:"))), Output(out, out, Format.TABLE, Style()))
    shell.ask = lambda question: bool(asked.append(question))
    shell.run("PUT a 1, b 2, c 3")
    if application:
        shell.session.client.claims = shell.session.client.claims._replace(application=application)
    for entry in entries:
        shell.run(entry)
    shell.session.close()
    return asked, out.getvalue()


@pytest.mark.parametrize(
    ("statement", "asks"),
    [
        ("DELETE FROM main m WHERE m.value > 0", True),
        ("DELETE FROM main m WHERE m.value > 1", False),
        ("DELETE FROM main WHERE key IN (SELECT key FROM main)", True),
        ("DELETE FROM main USING generate_series(1, 2) g", True),
        ("DELETE FROM main m USING generate_series(1, 5) g WHERE m.value = 1", False),
        ("UPDATE main m SET value = 0 FROM main o WHERE o.key = 'a'", True),
        ("WITH w AS (SELECT 0 AS n) UPDATE main SET value = 0 WHERE value > (SELECT n FROM w)", True),
    ],
)
def test_writes_with_other_sources(statement: str, asks: bool) -> None:
    asked, printed = typed(statement + ";")
    assert "ERROR" not in printed
    assert ["all 3 pairs of main" in question for question in asked] == [True] * asks


def test_a_write_with_other_sources_can_be_undone() -> None:
    with connect(":memory:") as client:
        client.run("PUT a 1, b 2")
        (statement,) = parse("DELETE FROM main m USING (SELECT 'b' AS id) s WHERE m.key <> s.id")
        undo = undoing(client, statement, client.run(statement))
        assert undo is not None
        client.run(undo)
        assert list(client.run("SELECT key, value").rows) == [("a", 1), ("b", 2)]


@pytest.mark.parametrize("before", ["", "BEGIN"])
def test_let_with_subqueries(before: str) -> None:
    _, printed = typed(
        before,
        "LET n = (SELECT max(value)) + (SELECT count(*) FROM main)",
        "LET has = EXISTS (SELECT 1 FROM main m WHERE value > (SELECT min(value) FROM main WHERE key <> m.key))",
    )
    assert "n = 6" in printed
    assert "has = true" in printed


def count(t: Terminal, number: int) -> None:
    """Check the number of pairs."""
    t.keys(f"SELECT count(*) = {number} AS right\r")
    t.wait_for("(1 row)", times=t.text().count("(1 row)") + 1)
    assert t.text().rsplit("right\n", 1)[1].split("\n")[1].strip() == "true", t.text()


@pytest.mark.long
def test_a_question_with_the_number_of_pairs(prompt: Terminal) -> None:
    prompt.keys("DELETE FROM main;\r")
    prompt.wait_for("this deletes all 3 pairs of main. Continue? [y/N]")
    prompt.keys("n\r")
    prompt.wait_for("nothing was changed")
    count(prompt, 3)
    prompt.keys("DELETE FROM main;\r")
    prompt.wait_for("this deletes all 3 pairs of main. Continue? [y/N]", times=2)
    prompt.keys("y\r")
    prompt.wait_for("3 pairs deleted")
    prompt.keys("DELETE FROM main;\r")
    prompt.wait_for("0 pairs deleted")  # no question for an empty namespace


@pytest.mark.long
@pytest.mark.parametrize("answer", ["\r", "\x03", "\x04", "yesterday\r", "y\r\x03"])
def test_all_other_answers_mean_no(prompt: Terminal, answer: str) -> None:
    prompt.keys("TRUNCATE NAMESPACE main;\r")
    prompt.wait_for("this deletes all 3 pairs of main. Continue? [y/N]")
    prompt.keys(answer)
    prompt.wait_for("nothing was changed")
    count(prompt, 3)


@pytest.mark.parametrize(
    ("statement", "asked"),
    [
        ("UPDATE main SET value = 0;", "this changes all 3 pairs of main. Continue? [y/N]"),
        ("DELETE FROM main WHERE value > 0;", "this deletes all 3 pairs of main. Continue? [y/N]"),
        ("DELETE FROM main WHERE key IN (key, 'a');", "this deletes all 3 pairs of main. Continue? [y/N]"),
        ("RESTORE FROM main AS OF TIMESTAMP (now() - 1d);", "all 3 pairs of main to an earlier state with 0 pairs."),
        ("LET least = 1; DELETE FROM main WHERE value >= :least;", "this deletes all 3 pairs of main. Continue? [y/N]"),
        ("LET then = now() - 1d; RESTORE FROM main AS OF TIMESTAMP :then;", "an earlier state with 0 pairs. Continue?"),
        ("EXPLAIN ANALYZE DELETE FROM main;", "this deletes all 3 pairs of main. Continue? [y/N]"),
        ("DROP NAMESPACE main;", "this drops main and deletes all 3 pairs in it. Continue? [y/N]"),
        (
            "DROP NAMESPACE main PURGE;",
            "this drops main and deletes all 3 pairs in it; that cannot be undone. Continue? [y/N]",
        ),
        (
            "ALTER NAMESPACE main SET (history = '0s'); DROP NAMESPACE main;",
            "pairs in it; that cannot be undone. Continue? [y/N]",
        ),
        ("BEGIN; USE new; PUT a 1; DELETE FROM new WHERE value = 1;", "this deletes the only pair of new (ROLLBACK"),
        (
            "BEGIN; DROP NAMESPACE main;",
            "this drops main and deletes all 3 pairs in it (ROLLBACK undoes it). Continue?",
        ),
        ("BEGIN; DROP NAMESPACE main PURGE;", "all 3 pairs in it; after COMMIT that cannot be undone. Continue? [y/N]"),
        (
            "BEGIN; DELETE a; DELETE FROM main;",
            "this deletes all 2 pairs of main (ROLLBACK undoes it). Continue? [y/N]",
        ),
        ("BEGIN; DELETE FROM main WHERE key > '';", "this deletes all 3 pairs of main (ROLLBACK undoes it). Continue?"),
    ],
)
def test_every_statement_that_changes_a_whole_namespace(statement: str, asked: str) -> None:
    [question], shown = typed(statement)
    assert asked in question
    assert "nothing was changed" in shown


def test_the_running_time_is_shown_while_the_pairs_are_counted() -> None:
    log: list[str] = []

    class Waiting(AbstractContextManager[None]):
        def __enter__(self) -> None:
            log.append("runs")

        def __exit__(self, *_: object) -> None:
            log.append("ends")

    def ask(question: str) -> bool:
        log.append(question)
        return True

    out = io.StringIO()
    with connect(":memory:") as client:
        client.run("USE main")
        client.run("PUT a 1, b 2")
        runner = Runner(client, Output(out, out, Format.TABLE, Style()), ask=ask, waiting=Waiting())
        runner.run(Text(iter(("DELETE FROM main;",))))
    question = "this deletes all 2 pairs of main. Continue? [y/N] "
    assert log == ["runs", "ends", question, "runs", "ends"]


@pytest.mark.long
def test_purge_after_drop(terminal: Open) -> None:
    t = opened(terminal)
    t.keys("DROP NAMESPACE main;\r")
    t.wait_for("this drops main and deletes all 3 pairs in it. Continue? [y/N]")
    t.keys("y\r")
    t.wait_for("RESTORE NAMESPACE main")
    t.keys("DROP NAMESPACE main PURGE;\r")
    t.wait_for("this erases the data of all dropped namespaces named main; that cannot be undone. Continue? [y/N]")
    t.keys("\r")
    t.wait_for("nothing was changed")
    t.keys("RESTORE NAMESPACE main\r")
    t.wait_for("namespace main restored")


@pytest.mark.parametrize(
    "change",
    [
        "DELETE FROM main WHERE value > 1",
        "INSERT INTO main VALUES ('d', 4)",
        "BEGIN; PUT d 4; DELETE a; COMMIT",
        "UPDATE main SET value = 0 WHERE value = 1 RETURNING key",
    ],
)
def test_the_statement_that_undoes_a_change(change: str) -> None:
    _, shown = typed(change, "RESTORE REVISION 2", "SELECT value")
    assert re.findall("to undo it: (.*)", shown) == ["RESTORE REVISION 2;", "RESTORE REVISION 3;"]
    assert shown.endswith("\n     1\n     2\n     3\n(3 rows)\n")


@pytest.mark.parametrize(
    ("undo", "asks"),
    [
        ("RESTORE REVISION 1 TO 3", True),
        ("LET last = 3; BEGIN; RESTORE REVISION 1 TO :last ON CONFLICT KEEP LATER", True),
        ("RESTORE REVISION 2 TO 3", False),
        ("RESTORE REVISION 1 TO 3 WHERE application = 'v2'", False),
        ("DRY RUN RESTORE REVISION 1 TO 3", False),
    ],
)
def test_an_undo_of_several_applications_asks(undo: str, asks: bool) -> None:
    asked, printed = typed("UPDATE a 5", "UPDATE b 5", f"{undo};", application="v2")
    assert "ERROR" not in printed
    start = "this undoes 3 commits: 2 by admin with application 'v2', 1 by admin"
    assert [question.startswith(start) for question in asked] == [True] * asks


@pytest.mark.parametrize(
    ("undo", "start"),
    [
        ("RESTORE REVISION WHERE application = 'v2'", "this undoes 2 commits in revisions 2 to 3: 2 by admin with"),
        ("LET n = 3; BEGIN; RESTORE REVISION WHERE revision = :n", "this undoes 1 commit in revision 3: 1 by admin"),
        ("RESTORE REVISION 3; RESTORE REVISION WHERE revision IN (2, 3)", "this undoes 1 commit in revision 2"),
        ("RESTORE REVISION WHERE application = 'v3'", None),
        ("DRY RUN RESTORE REVISION WHERE application = 'v2'", None),
    ],
)
def test_an_undo_without_a_range_asks(undo: str, start: str | None) -> None:
    asked, printed = typed("UPDATE a 5", "UPDATE b 5", f"{undo};", application="v2")
    assert "ERROR" not in printed
    assert [question[: len(start)] for question in asked] == ([start] if start else [])


def test_no_undo_without_a_commit_in_the_history() -> None:
    _, shown = typed(
        "BEGIN; DELETE FROM main WHERE value > 1; ROLLBACK",
        "UPDATE main SET value = 1 WHERE value > 9",
        "ALTER NAMESPACE main SET (history = '0s'); UPDATE main SET value = 1 WHERE value = 2",
        "BEGIN; DELETE a; INSERT INTO other VALUES ('a', 1); COMMIT",
    )
    assert "0 pairs updated" in shown and "1 pair updated" in shown and "to undo it" not in shown


@pytest.mark.parametrize("change", ["DELETE FROM big", "UPDATE big SET value = 0", "TRUNCATE big, main"])
@pytest.mark.parametrize(
    ("option", "ending"),
    [
        ("history = '0s'", "; that cannot be undone, because big keeps no history"),
        ("history_bytes = 1100000", "; that cannot be undone, because the change is too large for the history of big"),
        ("history_bytes = 3000000", ""),
    ],
)
def test_the_question_says_if_there_is_no_undo(change: str, option: str, ending: str) -> None:
    fill = "INSERT INTO big SELECT 'k' || n, repeat('x', 100000) FROM generate_series(1, 20) n"
    [question], _ = typed(f"CREATE NAMESPACE big WITH ({option})", fill, change)
    assert re.fullmatch(rf"this [^;]*{ending}\. Continue\? \[y/N\] ", question)


def test_the_question_before_a_change_of_all_pairs_is_undone() -> None:
    asked, _ = typed("UPSERT a 5, b 5, c 5", "RESTORE FROM main WHERE key.revision = 2 AS OF REVISION 1;")
    assert asked == ["this restores all 3 pairs of main to an earlier state. Continue? [y/N] "]


@pytest.mark.parametrize(
    ("change", "later", "restored", "left"),
    [
        ("UPDATE shop SET value = 0;", "UPDATE b 7", {"a": 1, "b": 7, "c": 3}, 1),
        ("UPDATE shop SET value = 0 BATCHES OF 1;", "UPDATE b 7", {"a": 1, "b": 7, "c": 3}, 1),
        ("UPDATE b 0", "UPDATE b 7", {"a": 1, "b": 7, "c": 3}, 1),
        ("DELETE FROM shop WHERE value > 1;", "PUT b 7, c 7, d 7", {"a": 1, "b": 7, "c": 7, "d": 7}, 2),
        ("DELETE b, c", "PUT b 7", {"a": 1, "b": 7, "c": 3}, 1),
        ("RENAME KEY b TO new", "UPDATE new 7", {"a": 1, "b": 7, "c": 3}, 0),
        ("UPDATE b 0", "PUT d 7", {"a": 1, "b": 2, "c": 3, "d": 7}, 0),
    ],
)
def test_the_undo_leaves_later_changes_of_others(
    server_of: Callable[[str], Server], change: str, later: str, restored: dict[str, int], left: int
) -> None:
    server = server_of("memory")
    server.drop_namespaces()
    access = Access(Target(f"{server.url}/shop"), password=PASSWORDS["admin"], ca=str(server.ca))
    out = io.StringIO()
    shell = Shell(Session(access), Output(out, out, Format.TABLE, Style()))
    shell.ask = lambda question: True
    with server.connect("shop") as other:
        shell.run("PUT a 1, b 2, c 3")
        shell.run(change)
        other.execute(later)
        shell.run(undo := out.getvalue().rpartition("to undo it: ")[2])
        assert ("ERROR 55000" in out.getvalue()) == bool(left)
        if left:
            shell.run(undo.replace(";", " ON CONFLICT DO NOTHING"))
        assert dict(other.execute("SELECT key, value").fetchall()) == restored
    shell.session.close()
    told = "1 conflict skipped: " if left == 1 else f"{left} conflicts skipped: "
    assert (told in out.getvalue()) == bool(left), out.getvalue()
    assert "no pair has changed since then" not in out.getvalue()


@pytest.mark.parametrize("change", ["UPDATE main SET value = 0", "DELETE FROM main"])
def test_the_statement_that_undoes_a_change_in_many_commits(change: str) -> None:
    entries = "USE other; PUT x 1; USE main", f"{change} WHERE value < 3 BATCHES OF 1;"
    undo = "RESTORE REVISION 3 TO 4;"
    assert typed(*entries)[1].endswith(f"to undo it: {undo}\n")
    assert "\n     1\n     2\n     3\n(3 rows)\n" in typed(*entries, undo, "SELECT value")[1]


def test_no_undo_of_many_commits_if_others_have_written_meanwhile() -> None:
    """It would also take back the change of the other client."""
    (statement,) = parse("UPDATE main SET value = value + 1 BATCHES OF 1")
    with connect(":memory:") as client:
        client.run("USE main")
        client.run("PUT a 1, b 2, c 3")
        since = revision_before(client, statement)
        client.run("CREATE NAMESPACE other")
        assert undoing(client, statement, client.run(statement), since)
        since = revision_before(client, statement)
        client.run("UPDATE c 7")
        assert undoing(client, statement, client.run(statement), since) is None


def test_the_undo_of_many_commits_spares_other_namespaces() -> None:
    with connect(":memory:") as client:
        for statement in ("PUT a 1, b 2", "DELETE a", "INSERT INTO other VALUES ('x', 1)", "DELETE b"):
            client.run(statement)
        client.run(of_commits(client, "main", 1, 2) or "")
        assert list(client.run("SELECT count(*) FROM main, other").rows) == [(2,)]


@pytest.mark.parametrize(
    "change", ["UPDATE b 999", "UPSERT b 999", "UPSERT new 1, b 999", "EXPIRE b 1h", "PERSIST c", "RENAME KEY b TO new"]
)
def test_the_statement_that_undoes_a_change_of_keys(change: str) -> None:
    look = "SELECT key, value, key.ttl IS NOT NULL AS expires"
    _, shown = typed("EXPIRE c 1h", look, change)
    undo = shown.rpartition("to undo it: ")[2]
    assert undo == "RESTORE REVISION 3;\n"
    _, again = typed("EXPIRE c 1h", look, change, undo, look)
    pairs = [table.partition("(3 rows)")[0] for table in again.split("\n key ")[1:]]
    assert len(pairs) == 2 and pairs[0] == pairs[1], again


def test_a_prefix_asks_only_before_it_overwrites_many_pairs() -> None:
    asked, shown = typed("COPY PREFIX '' INTO other", "RENAME PREFIX '' INTO other ON CONFLICT DO UPDATE")
    assert "3 pairs copied" in shown
    assert "renamed" not in shown
    assert len(asked) == 1
    assert asked[0].startswith("this overwrites all 3 pairs of other")
    asked, shown = typed("RENAME PREFIX '' TO x ON CONFLICT DO UPDATE")
    assert not asked
    assert shown.endswith("3 pairs renamed\nto undo it: RESTORE REVISION 2;\n")


@pytest.mark.long
def test_the_prompt_suggests_the_statement_that_undoes_the_last_change(terminal: Open) -> None:
    t = opened(terminal)
    for number, change in enumerate(("RESTORE a AS OF REVISION 1", "DELETE b"), 1):  # the history has another RESTORE
        t.keys(f"{change};\r")
        t.wait_for("pair", times=number + 1)
    undo = "RESTORE REVISION 2;"
    t.wait_for(f"to undo it: {undo}")
    t.keys("USE other\r")  # the statement works in any namespace
    t.wait_for("@other >")
    t.keys("rest")
    t.wait_for(f"rest{undo[4:]}")
    t.keys("\x1b[C\r")
    t.wait_for("1 pair restored")


def test_new_pairs_need_no_undo() -> None:
    _, shown = typed("UPSERT new 1", "PUT newer 1")
    assert "to undo it" not in shown


def test_statements_without_a_question() -> None:
    asked, shown = typed(
        "DELETE FROM main WHERE value > 2; DRY RUN DELETE FROM main; DROP NAMESPACE IF EXISTS other; DELETE a"
    )
    assert not asked and "(1 row deleted)\n" in shown


@pytest.mark.long
def test_enter_without_a_semicolon_begins_a_new_line(prompt: Terminal) -> None:
    prompt.keys("DELETE FROM main\r")
    prompt.wait_for("... type ; to run this change")
    prompt.keys("WHERE key = 'a'\r")
    prompt.wait_for("...", times=2)
    prompt.keys(";\r")
    prompt.wait_for("1 pair deleted")


@pytest.mark.parametrize(
    ("text", "lacks"),
    [
        ("DELETE FROM main", True), ("DELETE FROM main -- all;", True), ("PUT a 1; DROP NAMESPACE main", True),
        ("UPDATE main SET value = ';'", True), ("RESTORE FROM main AS OF REVISION 1", True),
        ("DELETE FROM main;", False), ("DELETE FROM main; -- all", False), ("DELETE FROM main; COUNT", False),
        ("DELETE a", False), ("UPDATE a 1", False), ("DRY RUN DELETE FROM main", False), ("", False), ("SELCT", False),
    ],
)  # fmt: skip
def test_which_statements_wait_for_their_semicolon(text: str, lacks: bool) -> None:
    assert lacks_end(text) is lacks


@pytest.mark.long
def test_a_pasted_script_with_bracketed_paste(terminal: Open) -> None:
    """The shell asks about each statement of a pasted script, and a no ends it."""
    t = opened(terminal)
    t.keys("\x1b[200~DELETE FROM main;\rPUT d 4;\rDELETE FROM main;\rPUT e 5;\x1b[201~\r")
    t.wait_for("this deletes all 3 pairs of main. Continue? [y/N]")
    t.keys("y\r")
    t.wait_for("this deletes the only pair of main. Continue? [y/N]")
    t.keys("n\r")
    t.wait_for("nothing was changed, and the remaining statements were not run")
    t.wait_for("2 statements executed before the script stopped")
    t.keys("SHOW KEYS\r")
    t.wait_for("(1 row)")


@pytest.mark.long
def test_a_pasted_script_without_bracketed_paste(prompt: Terminal) -> None:
    """The pasted lines do not answer the question, and a no drops the rest of them."""
    prompt.keys("DELETE FROM main;\rPUT d 4;\rDELETE FROM main;\rPUT e 5;\r")
    prompt.wait_for("this deletes all 3 pairs of main. Continue? [y/N]")
    prompt.keys("y\r")
    prompt.wait_for("this deletes the only pair of main. Continue? [y/N]")
    prompt.keys("n\r")
    prompt.wait_for("nothing was changed")
    count(prompt, 1)


@pytest.mark.long
def test_a_pasted_yes_is_not_an_answer(prompt: Terminal) -> None:
    prompt.keys("DELETE FROM main;\ry\ryes\r")
    prompt.wait_for("this deletes all 3 pairs of main. Continue? [y/N]")
    prompt.keys("\r")
    prompt.wait_for("nothing was changed")
    count(prompt, 3)


@pytest.mark.long
def test_scripts_and_pipes_are_not_asked(kvql: Kvql) -> None:
    text = "PUT a 1; DELETE FROM main; PUT a 1; DROP NAMESPACE main"
    for done in (kvql(":memory:", "-c", text), kvql(":memory:", input=text), kvql("run", "-", ":memory:", input=text)):
        assert (done.returncode, "[y/N]" in done.stdout + done.stderr) == (0, False), done.stderr


def test_a_question_in_a_transaction_causes_no_conflict(server_of: Callable[[str], Server]) -> None:
    """Counting the pairs for the question must not make the user's transaction fail when others write."""
    server = server_of("memory")
    server.drop_namespaces()
    access = Access(Target(f"{server.url}/shop"), password=PASSWORDS["admin"], ca=str(server.ca))
    out, asked = io.StringIO(), list[str]()
    shell = Shell(Session(access), Output(out, out, Format.TABLE, Style()))
    shell.ask = lambda question: bool(asked.append(question)) or True
    with server.connect("shop") as other:
        shell.run("PUT a 1, b 2; BEGIN; DELETE FROM shop WHERE key = 'a';")
        other.execute("PUT c 3")
        shell.run("COMMIT")
        assert "transaction committed" in out.getvalue() and not asked
        shell.run("BEGIN; DELETE FROM shop WHERE value > 1; ROLLBACK")
        assert asked == ["this deletes all 2 pairs of shop (ROLLBACK undoes it). Continue? [y/N] "]
    shell.session.close()


@pytest.mark.parametrize("can_try", [True, False])
@pytest.mark.parametrize(("statement", "words"), [("DELETE FROM main WHERE code > 1 OR n > 1", "rows skipped")])
def test_a_surprise_is_shown_once_and_before_the_question(statement, words, can_try, monkeypatch):
    if not can_try:
        monkeypatch.setattr("kvql_shell.scripts.side_effects.dry_run", lambda *_: None)
    out = io.StringIO()
    shell = Shell(Session(Access(Target(":memory:"))), Output(out, out, Format.TABLE, Style()))
    shell.ask = lambda question: bool(out.write(question))
    shell.run('PUT a {"n": 7, "code": "07"}, b {"n": 8, "code": "08"}')
    shell.run(statement)
    shell.session.close()
    before, after = out.getvalue().split("Continue?")
    assert (before.count(words), after.count(words)) == (1, 0)
    assert "2 pairs" in after


def test_a_number_beside_a_numeric_string_fails_without_a_question() -> None:
    asked, printed = typed("""PUT d {"n": 7, "code": "7"}; DELETE FROM main WHERE n NOT IN (SELECT code FROM main);""")
    assert not asked
    assert "cannot compare a numeric string with a number" in printed


@pytest.mark.parametrize("rest", ["key = 'x'", "key = upper(key) WHERE value > 0", "value = 1, key.revision = 1"])
def test_an_invalid_update_fails_without_a_question(rest: str) -> None:
    asked, printed = typed(f"UPDATE main SET {rest};")
    assert not asked
    assert "cannot be set" in printed
    assert "LINE 1: UPDATE main SET" in printed
