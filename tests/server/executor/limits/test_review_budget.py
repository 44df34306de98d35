"""``max_unreviewed_rows`` limits how much a user may change until an administrator accepts the work."""

import shutil
from contextlib import ExitStack
from datetime import timedelta

import pytest

import kvql
from kvql.errors import Reason
from tests.server.executor.limits.accounts import USER, Ports, newest, state
from tests.server.tools.test_store_tools import run
from tests.servers import Server, wait_until

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("review budget")]

FOUR_ROWS = "UPDATE people SET credit = credit + 1 WHERE id <= 4"
UNREVIEWED = "REVISION WHERE user = 'user' AND unreviewed()"


@pytest.fixture(autouse=True)
def budget(admin):
    admin.execute("ALTER USER user SET (max_changed_rows = NULL, max_unreviewed_rows = 10)")
    yield
    admin.execute("ALTER USER user SET (max_unreviewed_rows = NULL)")


def used(connection):
    return connection.execute("SELECT unreviewed_commits, unreviewed_rows FROM pg_user_budgets").fetchone()


@pytest.mark.parametrize("port", Ports.NAMES)
def test_a_commit_over_the_budget_changes_nothing(admin, ports, port):
    assert ports.run(port, FOUR_ROWS) is None
    assert ports.run(port, f"BEGIN; {FOUR_ROWS}; {FOUR_ROWS}; COMMIT") is None
    before = state(admin)
    assert "max_unreviewed_rows = 10" in ports.run(port, FOUR_ROWS)
    assert state(admin) == before
    assert ports.run(port, "DELETE FROM notes WHERE id < 3") is None
    assert ports.run(port, "SELECT * FROM people") is None
    assert used(admin) == used(ports.grpc) == (3, 10)
    assert "permission denied" in ports.run(port, "PURGE FROM notes WHERE id = 1")
    assert "permission denied" in ports.run(port, "SELECT setval('tickets', 5)")


def test_an_undo_with_nothing_to_write_needs_no_review(admin, ports):
    ports.grpc.execute(FOUR_ROWS)
    ports.grpc.execute(FOUR_ROWS.replace("+", "-"))
    ports.grpc.execute(f"RESTORE {UNREVIEWED}")
    assert admin.execute("SHOW HISTORY WHERE unreviewed() AND NOT undone()").fetchall() == []
    assert used(admin) == (2, 8)


def test_only_accepting_frees_the_budget(admin, ports):
    ports.grpc.execute(FOUR_ROWS)
    good = newest(admin)
    reviewed = state(admin)
    ports.grpc.execute("DROP TABLE notes")
    figures = ports.postgres.execute("SELECT oldest_revision, newest_revision, oldest_age FROM pg_user_budgets")
    first, last, age = figures.fetchone()
    assert (first, last) == (good, newest(admin))
    assert age > timedelta(0)
    for _ in range(2):
        admin.execute("ALTER USER user ACCEPT CHANGES UNTIL REVISION ?", [good])
    admin.execute(f"RESTORE {UNREVIEWED}")
    assert state(admin) == reviewed
    assert used(admin) == (1, 3)
    admin.execute("ALTER USER user ACCEPT CHANGES")
    assert used(admin) == (0, 0)
    assert admin.execute("SHOW HISTORY WHERE unreviewed()").fetchall() == []


def test_a_new_budget_keeps_the_count_unless_the_old_one_was_removed(admin, ports):
    ports.grpc.execute(FOUR_ROWS)
    admin.execute("ALTER USER user SET (max_unreviewed_rows = 2)")
    assert used(admin) == (1, 4)
    admin.executescript("""BEGIN; ALTER USER user SET (max_unreviewed_rows = NULL);
        ALTER USER user SET (max_unreviewed_rows = 5); COMMIT""")
    assert used(admin) == (0, 0)
    assert admin.execute("SHOW HISTORY WHERE unreviewed()").fetchall() == []


def test_only_lasting_changes_need_a_review(admin, server):
    with server.connect("main", USER) as agent:
        agent.executescript(f"""BEGIN; {FOUR_ROWS}; ROLLBACK; SELECT nextval('tickets'); DELETE FROM notes WHERE id = 9;
            CREATE TEMP TABLE scratch (id serial); INSERT INTO scratch DEFAULT VALUES; DROP TABLE scratch""")
        notices = agent.execute("DRY RUN UPDATE people SET credit = 0").notices
        assert Reason.REVIEW_NEEDED in [notice.reason for notice in notices]
        assert used(admin) == (0, 0)
        before = state(admin)
        agent.executescript("ALTER TABLE notes RENAME TO memos; DROP VIEW rich; CREATE TABLE more AS SELECT 1 AS n")
        assert used(admin) == (3, 1)
        admin.execute(f"RESTORE {UNREVIEWED}")
        assert state(admin) == before


def test_the_ledger_causes_no_conflicts(admin, ports):
    ports.grpc.execute(FOUR_ROWS)
    admin.executescript("BEGIN; ALTER USER user ACCEPT CHANGES")
    ports.grpc.executescript("BEGIN; DELETE FROM notes WHERE id = 1")
    assert used(ports.grpc) == (1, 4)
    ports.redis.set("k1", 0)
    admin.execute("COMMIT")
    ports.grpc.execute("COMMIT")
    assert used(admin) == (2, 2)


@pytest.mark.parametrize("level", ["SERIALIZABLE", "READ COMMITTED"])
def test_an_open_transaction_sees_what_other_sessions_have_used(admin, ports, level):
    ports.grpc.executescript(f"BEGIN ISOLATION LEVEL {level}; DELETE FROM notes")
    ports.postgres.execute("UPDATE people SET credit = 0 WHERE id <= 8")
    with pytest.raises(kvql.Error) as caught:
        ports.grpc.execute("COMMIT")
    assert (caught.value.sqlstate, caught.value.reason) == ("53400", Reason.REVIEW_NEEDED)
    assert "review" in caught.value.hint


@pytest.mark.parametrize("count", [5_000, 150_000])
def test_a_large_commit_is_counted(admin, ports, count):
    admin.execute("ALTER USER user SET (max_unreviewed_rows = 1000000)")
    ports.grpc.execute(f"INSERT INTO notes SELECT -i, repeat('x', 200) FROM generate_series(1, {count}) i")
    assert used(admin) == (1, count)
    assert [row[0] for row in admin.execute("SHOW HISTORY WHERE unreviewed()")] == [newest(admin)]


def test_a_limited_administrator_cannot_accept(admin, ports):
    admin.execute("GRANT ADMIN ON NAMESPACE * TO user")
    assert "permission denied" in ports.run("grpc", "ALTER USER user ACCEPT CHANGES")


@pytest.mark.guarantee("write-budgets")
@pytest.mark.parametrize(
    "loss",
    ["ALTER NAMESPACE notes SET (history = '1s')", "DROP NAMESPACE notes PURGE", "PURGE FROM notes WHERE id <= 3"],
)
def test_the_diff_and_the_undo_warn_about_lost_history(admin, ports, loss):
    ports.grpc.execute("DELETE FROM notes")
    lost = newest(admin)
    ports.grpc.execute(FOUR_ROWS)
    admin.execute(loss)
    wait_until(lambda: not admin.execute(f"SHOW HISTORY WHERE revision = {lost} AND deleted > 0").fetchall())
    for text in f"SHOW DIFF {UNREVIEWED}", "SHOW DIFF REVISION WHERE user = 'user'", f"RESTORE {UNREVIEWED}":
        with pytest.warns(kvql.ResultWarning, match=rf"1 unreviewed commit by user \(revision {lost}\)"):
            admin.execute(text)
    assert used(admin) == (2, 7)
    admin.execute(f"ALTER USER user ACCEPT CHANGES UNTIL REVISION {lost}")
    notices = admin.execute(f"SHOW DIFF {UNREVIEWED}").notices
    assert Reason.UNREVIEWED_HISTORY_LOST not in [notice.reason for notice in notices]


@pytest.mark.parametrize(("moment", "expected"), [(0, (0, 0)), (1, (0, 0)), (3, (1, 4)), (4, (2, 5))])
def test_a_point_in_time_copy_counts_only_the_commits_that_it_contains(tmp_path, moment, expected):
    """The moments are: before the budget was set, and after each commit. The first two commits are accepted later."""
    source = Server(tmp_path / "source").start()
    copy = Server(tmp_path / "copy")
    with ExitStack() as stack:
        stack.callback(source.stop)
        admin = stack.enter_context(source.connect())
        agent = stack.enter_context(source.connect("notes", USER))
        agent.execute("PUT first 1")
        revisions = [agent.last_revision]
        admin.execute("ALTER USER user SET (max_unreviewed_rows = 10)")
        for statement in ("PUT a 1", "PUT b 1", "UPDATE notes SET value = 2; PUT c 1", "PUT d 1"):
            agent.executescript(f"BEGIN; {statement}; COMMIT")
            revisions.append(agent.last_revision)
        admin.execute("ALTER USER user ACCEPT CHANGES UNTIL REVISION ?", [revisions[2]])
    done = run("backup", source.data, tmp_path / "earlier", "--as-of", revisions[moment])
    assert "verified" in done.output, done
    shutil.copytree(tmp_path / "earlier", copy.data, dirs_exist_ok=True)

    with ExitStack() as stack:
        stack.callback(copy.start().stop)
        admin = stack.enter_context(copy.connect())
        agent = stack.enter_context(copy.connect("notes", USER))
        assert used(admin) == expected
        agent.execute("PUT later 1")
        assert used(admin) == (expected[0] + 1, expected[1] + 1)
        for _ in range(2):
            admin.execute("ALTER USER user ACCEPT CHANGES")
            assert used(admin) == (0, 0)
