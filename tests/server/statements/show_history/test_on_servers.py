"""SHOW HISTORY on a server: rights, all ports, and all engines."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest
import redis

import kvql
import kvql.aio
from tests.server.frontends.http.client import HTTP, Http, basic
from tests.server.frontends.postgres.port import connect, started
from tests.servers import ADMIN, PASSWORD, Server, wait_until


@pytest.fixture(scope="module")
def ports() -> Iterator[Server]:
    with started("--redis", "localhost:0", *HTTP) as server:
        yield server


@pytest.fixture
def admin(ports: Server) -> Iterator[Any]:
    ports.drop_namespaces()
    with ports.connect("main") as connection:
        yield connection


@pytest.fixture
def user(ports: Server) -> Iterator[Any]:
    with ports.connect("main", user="user") as connection:
        yield connection


def listed(connection: Any, clauses: str = "") -> list[tuple[Any, str | None]]:
    return [(row[3], row[5]) for row in connection.execute(f"SHOW HISTORY {clauses}")]


@pytest.mark.guarantee("confidentiality")
def test_nothing_is_shown_about_hidden_tables(admin: Any, user: Any) -> None:
    admin.executescript(
        """CREATE TABLE open (id int PRIMARY KEY); GRANT READ ON NAMESPACE open TO user;
        CREATE TABLE hidden (id serial REFERENCES open); CREATE INDEX hidden_id ON hidden (id);
        CREATE VIEW hidden_view AS SELECT * FROM open; DROP VIEW hidden_view; CREATE SEQUENCE hidden_numbers;
        BEGIN; INSERT INTO open VALUES (1); INSERT INTO hidden VALUES (1); DROP INDEX hidden_id; COMMIT;
        INSERT INTO open SELECT id + 1 FROM hidden"""
    )
    shown = [({"open": {"inserted": 1}}, None), ({"open": {"inserted": 1}}, "INSERT INTO open VALUES (?)")]
    assert listed(user) == shown
    assert listed(user, "WHERE statements LIKE '%hidden%' OR inserted > 1") == []
    with pytest.raises(kvql.Error, match="3F000"):
        listed(user, "OF hidden")
    admin.execute("DROP TABLE hidden")
    user.execute("CREATE TABLE hidden (id int)")  # the name gives no right on the earlier table
    assert listed(user)[1:] == shown
    admin.execute("REVOKE READ ON NAMESPACE open FROM user")
    assert len(listed(user)) == 1


@pytest.mark.guarantee("confidentiality")
def test_hidden_keys_are_not_counted(admin: Any, user: Any) -> None:
    admin.executescript(
        """PUT a1 1, b1 1, b2 1; GRANT READ ON NAMESPACE main WHERE key LIKE 'a%' TO user;
        UPDATE b1 2 COMMENT 'hidden'; UPDATE main SET value = 3; TRUNCATE main"""
    )
    counts = [{"deleted": 1}, {"updated": 1}]
    assert listed(user) == [({"main": one}, None) for one in counts]


def test_commits_of_postgres_clients(ports: Server, admin: Any) -> None:
    with connect(ports) as con:
        con.execute("CREATE TABLE t (id int, n int)")
        with con.cursor().copy("COPY t FROM STDIN") as copy:
            copy.write("1\t1\n2\t2\n")
        (key,) = admin.execute("SELECT min(key) FROM t").fetchone()
        for number in range(12):
            con.execute("UPDATE t SET n = %s WHERE key = %s", [number, key], prepare=True)
        rows = con.execute("SHOW HISTORY OF t WHERE revision > %s AND user = %s LIMIT %s", ["0", ADMIN, 13]).fetchall()
    assert rows == admin.execute("SHOW HISTORY LIMIT 13").fetchall()
    assert [row[5] for row in rows] == ["UPDATE t SET n = ? WHERE key = ?"] * 12 + [
        "INSERT INTO t (id, n) VALUES (?, ?), …"
    ]


def test_commits_of_redis_and_http_clients(ports: Server, admin: Any) -> None:
    login: dict[str, Any] = {"username": ADMIN, "password": PASSWORD, "ssl": True, "ssl_ca_certs": str(ports.ca)}
    with redis.Redis("localhost", ports.redis_port, **login) as client:
        client.set("a", 1)
        client.pipeline(transaction=False).incrby("a").append("b", "x").execute()
        client.pipeline().hset("h", "f", "1").get("a").delete("b").execute()
        client.flushdb()
    http = Http(ports.http_port, basic())
    http.run("PUT c 1", namespace="main")
    rows = http.query("SHOW HISTORY OF main").rows
    assert [row[5] for row in rows] == ["PUT ? ?", "FLUSHDB", "HSET; DEL", "APPEND", "INCRBY", "UPSERT ? ?"]
    assert "flushdb" in audit_line(ports, rows[1][0])


def audit_line(server: Server, revision: int) -> str:
    def lines() -> list[str]:
        return [line for line in server.logs[-1].read_text().splitlines() if line.endswith(f" revision={revision}")]

    wait_until(lambda: bool(lines()))
    (line,) = lines()
    return line


def test_audit_lines_have_the_revision(ports: Server, admin: Any) -> None:
    admin.executescript("PUT a 1; UPDATE main SET value = 2")
    assert "audit update_rows" in audit_line(ports, admin.last_revision)
    admin.executescript("BEGIN; TRUNCATE main; COMMIT")
    assert "audit commit" in audit_line(ports, admin.last_revision)


async def test_the_last_revision_of_writes_that_share_a_request(ports: Server, admin: Any) -> None:
    async with kvql.aio.connect(f"{ports.url}/main", password=PASSWORD, ca=str(ports.ca)) as con:
        await con.execute("PUT ? ?", ["a", 1])
        assert admin.execute("SELECT key.revision").fetchall() == [(con.last_revision,)]


@pytest.mark.parametrize(
    "engine", ["hashtable", *[pytest.param(name, marks=pytest.mark.long) for name in ("etcd", "mongodb")]]
)
def test_the_last_revision_is_the_newest_commit(server_of: Callable[[str], Server], engine: str) -> None:
    server_of(engine).drop_namespaces()
    with server_of(engine).connect("shop") as con:

        def check(text: str) -> None:
            revision, *_, recorded = con.execute("SHOW HISTORY LIMIT 1").fetchone()
            assert (revision, recorded) == (con.last_revision, text)

        con.execute("CREATE NAMESPACE shop")
        check("CREATE NAMESPACE shop")
        for text in ("PUT ? ?", "UPSERT ? ?", "UPDATE ? ?", "DELETE FROM shop WHERE key = ? AND value = ?"):
            con.executemany(text, [(f"k{number}", 1) for number in range(10)])
            check(text)
        con.execute("INSERT INTO shop SELECT 'k' || n, n FROM generate_series(1, 600) n")
        check("INSERT INTO shop SELECT ? || n, n FROM generate_series(?, ?) AS n")
        con.execute("DELETE FROM shop WHERE key < 'k3' BATCHES OF 111")
        con.executescript("BEGIN; COUNT; COMMIT; BEGIN; PUT a 1; ROLLBACK")
        check("DELETE FROM shop WHERE key < ? BATCHES OF ?")
        con.executescript("BEGIN; TRUNCATE shop; PUT a 1; COMMIT")
        check("TRUNCATE shop; PUT ? ?")


@pytest.mark.guarantee("confidentiality")
def test_a_hidden_key_finds_no_commit(admin: Any, user: Any) -> None:
    admin.executescript(
        """PUT 'mine:1' 1, secret 1; GRANT READ ON NAMESPACE main WHERE key LIKE 'mine:%' TO user;
        UPDATE secret 2; UPDATE 'mine:1' 2; INSERT INTO hidden VALUES ('mine:1', 1), ('secret', 1)"""
    )
    for where in ("key = 'secret'", "key LIKE 's%'", "upper(key) = 'SECRET'", "1 / (length(key) - 6) > 0"):
        assert listed(user, f"WHERE key NOT LIKE '%:%' AND {where}") == listed(user, "WHERE key = 'secret'") == []
    assert listed(user, "WHERE 1 / (strpos(key, 'secret') - 1) <> 0") == listed(user, "WHERE key = 'mine:1'")
    assert [changes for changes, _ in listed(user, "WHERE key = 'mine:1'")] == [{"main": {"updated": 1}}]


def test_a_prepared_statement_finds_the_commits_of_a_row(ports: Server, admin: Any) -> None:
    admin.executescript(
        "CREATE TABLE c (id int PRIMARY KEY); INSERT INTO c VALUES (1), (2); DELETE FROM c WHERE id = 2"
    )
    with connect(ports) as pg:
        for where, value in (("id = %s", 2), ("id = %s", "2"), ("key = %s", "000000000002")):
            assert len(pg.execute(f"SHOW HISTORY OF c WHERE {where}", [value], prepare=True).fetchall()) == 2
        found = pg.execute("SELECT key.event, id FROM HISTORY OF c WHERE id >= %s", [2]).fetchall()
        assert found == [("PUT", 2), ("DELETE", 2)]
