"""UPDATE, DELETE and RESTORE with BATCHES: what remains if they are interrupted, and other clients at the same time."""

from __future__ import annotations

import random
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from kvql_server.frontends.local.session import TICK_STATEMENTS
from kvql_server.statements.write import batches

from kvql.client import Client, connect
from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.parser import parse
from kvql.transport import repeats
from tests.repetitions import enough
from tests.servers import PASSWORD, PASSWORDS, WAIT_S, Server

PAIRS = 300
ADD = "UPDATE main SET value = value + 1"


@pytest.fixture(params=["process", "server"])
def client(request: pytest.FixtureRequest) -> Iterator[Client]:
    """A store with the pairs k000 to k299, whose values are 0."""
    if request.param == "process":
        made = connect(":memory:")
    else:
        server: Server = request.getfixturevalue("server")
        server.drop_namespaces()
        made = open_client(server)
    with made:
        fill(made)
        yield made


@pytest.fixture
def local() -> Iterator[Client]:
    """The same pairs in process. There, a commit waits for the function that shows the progress."""
    with connect(":memory:") as made:
        fill(made)
        yield made


def open_client(server: Server, user: str = "admin") -> Client:
    url = f"kvql://{user}@localhost:{server.port}/main"
    return connect(url, password=PASSWORDS.get(user, PASSWORD), ca=str(server.ca))


def fill(client: Client) -> None:
    client.run("PUT " + ", ".join(f"k{n:03} 0" for n in range(PAIRS)))


def values(client: Client) -> list[int]:
    return [value for _, value in client.run("SHOW DATA FROM main").rows]


def refused(client: Client, statement: str) -> Error:
    with pytest.raises(Error) as caught:
        client.run(statement)
    return caught.value


def test_the_progress_grows(client: Client) -> None:
    seen: list[tuple[int, int, int]] = []
    client.on_commit(lambda *changed: seen.append(changed))
    result = client.run(f"{ADD} BATCHES OF 100")
    assert (result.row_count, result.completed) == (PAIRS, 3)
    assert seen == [(100, 1, 33), (200, 2, 66), (300, 3, 99)]
    client.on_commit(None)
    client.run(f"{ADD} BATCHES OF 100")
    assert len(seen) == 3
    assert values(client) == [2] * PAIRS


def test_after_a_cancel_the_commits_remain_and_the_hint_helps_to_go_on(local: Client) -> None:
    local.on_commit(lambda pairs, commits, percent: local.cancel() if commits == 2 else None)
    error = refused(local, f"{ADD} BATCHES OF 10")
    assert error.sqlstate == "57014" and error.message.endswith("before that, 20 pairs were updated in 2 commits")
    assert values(local) == [1] * 20 + [0] * (PAIRS - 20)
    assert error.hint == "to update only the rest, add this condition: key > 'k019'"
    local.on_commit(None)
    assert local.run(f"{ADD} WHERE key > 'k019' BATCHES OF 10").row_count == PAIRS - 20
    assert values(local) == [1] * PAIRS

    local.on_commit(lambda pairs, commits, percent: local.cancel() if commits == 2 else None)
    assert refused(local, "DELETE FROM main BATCHES OF 10").hint == "to delete the rest, run the statement again"
    local.on_commit(None)
    assert local.run("DELETE FROM main BATCHES OF 10").row_count == PAIRS - 20


def test_a_cancel_over_the_network(server: Server) -> None:
    """The user may run few statements a second. Each commit counts as one, so the cancel arrives before the last."""
    server.drop_namespaces()
    with open_client(server) as admin, open_client(server, "user") as user:
        fill(admin)
        admin.run("GRANT WRITE ON NAMESPACE main TO user")
        admin.run("ALTER USER user SET (statements_per_second = 5)")
        try:
            user.on_commit(lambda pairs, commits, percent: user.cancel() if commits == 2 else None)
            error = refused(user, f"{ADD} BATCHES OF 1")
        finally:
            admin.run("ALTER USER user SET (statements_per_second = NULL)")
        done = sum(values(admin))
        assert error.sqlstate == "57014"
        assert f"before that, {done} pairs were updated in {done} commits" in error.message
        assert values(admin) == [1] * done + [0] * (PAIRS - done)


def test_large_values_end_a_batch_early(client: Client) -> None:
    result = client.run("UPDATE main SET value = ? WHERE key < 'k200' BATCHES OF 1000", ["x" * 200_000])
    assert (result.row_count, result.completed) == (200, 2)
    assert client.run("SELECT count(*) FROM main WHERE value = 0").rows == [(PAIRS - 200,)]


@pytest.mark.guarantee("exact-writes")
def test_two_at_once_change_each_pair_twice(server: Server) -> None:
    server.drop_namespaces()
    with open_client(server) as one, open_client(server) as two:
        fill(one)
        results = []
        threads = [
            threading.Thread(target=lambda c=c: results.append(c.run(f"{ADD} BATCHES OF 7").row_count))
            for c in (one, two)
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(WAIT_S)
        assert results == [PAIRS, PAIRS]
        assert values(one) == [2] * PAIRS


@pytest.mark.guarantee("exact-writes")
@pytest.mark.long
def test_a_killed_server_goes_on_where_it_was(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The client sends the statement again, and no pair is changed twice."""
    monkeypatch.setattr(repeats, "RETURN_S", WAIT_S)
    server = Server(tmp_path, keeps_port=True).start()
    killed: list[int] = []

    def kill(pairs: int, commits: int, percent: int) -> None:
        if commits >= 5 and not killed:
            killed.append(commits)
            server.kill()
            server.start()

    try:
        with open_client(server) as client:
            fill(client)
            client.on_commit(kill)
            result = client.run(f"{ADD} BATCHES OF 10")
            assert killed and (result.row_count, result.completed) == (PAIRS, PAIRS // 10)
            assert values(client) == [1] * PAIRS
    finally:
        server.stop()


def test_all_commits_restore_the_same_moment(local: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """``now()`` is that of the first commit, also if the request is sent again."""
    request = compile_statement(parse("RESTORE FROM main AS OF TIMESTAMP now() BATCHES OF 10")[0])
    request.idempotency_key = b"restore"
    monkeypatch.setattr(batches, "READ_MAX", 1)
    local.run("INSERT INTO main SELECT 'z' || n, 0 FROM generate_series(1, 9000) AS n")
    session = local._transport._store.session()
    session.on_commit = lambda *_: session.cancel()
    with pytest.raises(Error, match="cancel"):
        session.execute(request)
    local.run("UPDATE z999 5")
    local.run("PUT zz 1")
    session.on_commit = None
    [result] = session.execute(request)
    assert (result.row_count, set(values(local))) == (2, {0})
    assert [notice.message for notice in result.notices] == ["1 key did not exist at that point and was deleted"]


def test_a_restore_does_not_push_out_the_history_that_it_needs(local: Client) -> None:
    local.run("ALTER NAMESPACE main SET (history_bytes = 1000000)")
    revision = local.run("PUT z 0").revision
    local.run("UPDATE main SET value = repeat('x', 10000)")
    assert local.run(f"RESTORE FROM main AS OF REVISION {revision} BATCHES OF 2").row_count == PAIRS + 1
    assert values(local) == [0] * (PAIRS + 1)
    for _ in range(TICK_STATEMENTS):  # the limit applies again
        local.run("UPDATE z 1")
    assert refused(local, f"SELECT * FROM main AS OF REVISION {revision}").sqlstate == "72000"


@pytest.mark.parametrize("seed", range(enough(2, soak=4)))
def test_batches_restore_all_pairs(client: Client, seed: int) -> None:
    """Pairs that were added, changed and deleted, in several pages."""
    rng = random.Random(seed)
    revision = client.run("INSERT INTO main SELECT 'n' || 2 * n, n FROM generate_series(1, 3000) AS n").revision
    before = list(client.run("SHOW DATA FROM main").rows)
    client.run(f"DELETE FROM main WHERE value % {rng.randint(1, 9)} = 0")
    client.run(f"UPDATE main SET value = -1 WHERE value % {rng.randint(1, 900)} = 1")
    client.run(f"INSERT INTO main SELECT 'n' || 2 * n + 1, n FROM generate_series(1, {rng.randint(1, 3000)}) AS n")
    client.run(f"RESTORE FROM main AS OF REVISION {revision} BATCHES OF {rng.randint(50, 1500)}")
    assert list(client.run("SHOW DATA FROM main").rows) == before


def test_an_interrupted_restore(local: Client) -> None:
    revision = local.run("PUT z 0").revision
    local.run(ADD)
    newest = local.run("PUT a 1, b 1").revision
    local.on_commit(lambda pairs, commits, percent: local.cancel() if commits == 2 else None)
    error = refused(local, f"RESTORE FROM main AS OF REVISION {revision} BATCHES OF 10")
    assert error.message.endswith("before that, 20 pairs were restored in 2 commits")
    assert error.hint == f"to restore the rest, run the statement again with AS OF REVISION {revision}"
    assert values(local) == [0] * 18 + [1] * (PAIRS - 17)
    local.on_commit(None)
    result = local.run(f"RESTORE FROM main AS OF REVISION {revision} BATCHES OF 100")
    assert (result.row_count, result.completed, values(local)) == (PAIRS - 17, 3, [0] * (PAIRS + 1))
    before = local.run(f"RESTORE FROM main AS OF REVISION {newest}").revision
    [notice] = local.run(f"RESTORE FROM main AS OF REVISION {revision} BATCHES OF 1").notices
    assert notice.message.startswith("2 keys did not exist") and notice.hint.endswith(f"REVISION {before}")


def test_other_threads_use_the_store_between_two_commits(local: Client) -> None:
    with local.sibling() as other:
        seen: list[int] = []

        def look(pairs: int, commits: int, percent: int) -> None:
            thread = threading.Thread(target=lambda: seen.append(sum(values(other))))
            thread.start()
            thread.join(WAIT_S)

        local.on_commit(look)
        local.run(f"{ADD} BATCHES OF 100")
        assert seen == [100, 200, 300]


@pytest.mark.parametrize("again", [False, True])
def test_a_namespace_that_is_dropped_meanwhile(local: Client, again: bool) -> None:
    """A new namespace with the same name is not changed."""
    with local.sibling() as other:

        def drop() -> None:
            other.run("DROP NAMESPACE main")
            if again:
                other.run("PUT z 0")

        def stop(pairs: int, commits: int, percent: int) -> None:
            if commits == 1:
                thread = threading.Thread(target=drop)
                thread.start()
                thread.join(WAIT_S)

        local.on_commit(stop)
        error = refused(local, f"{ADD} BATCHES OF 1")
        assert error.sqlstate == "3F000" and "before that, " in error.message
        assert not again or values(other) == [0]


def test_a_user_who_may_write_some_keys(server: Server) -> None:
    server.drop_namespaces()
    with open_client(server) as admin, open_client(server, "user") as user:
        fill(admin)
        admin.run("GRANT READ ON NAMESPACE main TO user")
        admin.run("GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 'k00%' TO user")
        assert user.run("DELETE FROM main WHERE key LIKE 'k00%' BATCHES OF 3").row_count == 10
        error = refused(user, f"{ADD} BATCHES OF 3")
        assert error.sqlstate == "42501"
        admin.run("REVOKE READ ON NAMESPACE main FROM user")
        assert user.run(f"{ADD} BATCHES OF 3").row_count == 0
        assert values(admin) == [0] * (PAIRS - 10)


@pytest.mark.long
def test_the_refusal_of_a_large_change_names_batches(tmp_path: Path) -> None:
    (tmp_path / "settings.toml").write_text("statement_bytes_max = 20000\n")
    server = Server(tmp_path, "memory", ("--config", "settings.toml")).start()
    try:
        with open_client(server) as client:
            for start in range(0, PAIRS, 50):
                client.run("PUT " + ", ".join(f"k{n:03} 0" for n in range(start, start + 50)))
            error = refused(client, ADD)
            assert error.sqlstate == "53400"
            assert error.hint == "to update the pairs in several smaller commits, use UPDATE main SET … BATCHES"
            assert "DELETE FROM main … BATCHES" in (refused(client, "DELETE FROM main").hint or "")
            assert client.run(f"{ADD} BATCHES OF 50").row_count == PAIRS
    finally:
        server.stop()


@pytest.mark.long
def test_the_time_limit_applies_to_each_commit(tmp_path: Path) -> None:
    """The user may run a few statements a second, so all commits together take longer than the limit."""
    (tmp_path / "settings.toml").write_text("statement_timeout_s = 1\n")
    server = Server(tmp_path, "memory", ("--config", "settings.toml")).start()
    try:
        with open_client(server) as admin:
            fill(admin)
            admin.run("ALTER USER admin SET (statements_per_second = 10)")
            assert admin.run(f"{ADD} BATCHES OF 10").row_count == PAIRS
    finally:
        server.stop()


def test_the_messages_for_a_table_count_rows(local: Client) -> None:
    local.run("CREATE TABLE t (id integer PRIMARY KEY, n integer)")
    empty = local.run("SELECT count(*) FROM t").revision
    local.run("INSERT INTO t VALUES (1, 1), (2, 1), (3, 0)")
    error = refused(local, "UPDATE t SET n = 6 / n BATCHES OF 1")
    assert error.message.endswith("before that, 2 rows were updated in 2 commits")
    local.run("DELETE FROM t WHERE id > 1")
    [notice] = local.run(f"RESTORE FROM t AS OF REVISION {empty}").notices
    assert notice.message == "1 row did not exist at that point and was deleted"
