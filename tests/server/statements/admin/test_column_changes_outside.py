"""Rows with an earlier layout, as ports, tools and other programs read them."""

import json
import subprocess
from base64 import b64encode
from contextlib import closing
from datetime import date
from decimal import Decimal
from http.client import HTTPConnection

import pytest
import redis

import kvql
from tests import preloaded
from tests.server.frontends.postgres.port import connect, started
from tests.server.statements.admin.test_column_changes import MIGRATION, ROWS, TABLE, rows
from tests.servers import ADMIN, BIN, PASSWORD, WAIT_S

pytestmark = pytest.mark.long


def run(program, *arguments):
    preloaded.run([BIN / program, *arguments], check=True, stdin=subprocess.DEVNULL)


def posts_in(folder):
    with kvql.connect(folder, autocommit=True) as con:
        return rows(con, "SELECT * FROM posts")


@pytest.mark.guarantee("constraints")
def test_ports():
    with started("--redis", "localhost:0", "--http", "localhost:0") as server, connect(server) as con:
        con.execute(TABLE)
        con.execute(MIGRATION)
        for _ in range(8):
            assert con.execute("SELECT * FROM posts WHERE heading = %s", ["one"]).fetchall() == ROWS[:1]
        with closing(HTTPConnection("localhost", server.http_port)) as http:
            login = "Basic " + b64encode(f"{ADMIN}:{PASSWORD}".encode()).decode()
            http.request("POST", "/v1/query?namespace=posts", "GET a", {"Authorization": login})
            [result] = json.load(http.getresponse())["results"]
            assert result["rows"] == [["a", {"id": "a", "heading": "one", "likes": 7}]]
        con.execute("ALTER TABLE posts RENAME TO db1")
        with redis.Redis("localhost", server.redis_port, 1, username=ADMIN, password=PASSWORD) as client:
            assert client.hgetall("a") == {b"id": b"a", b"heading": b"one", b"likes": b"7"}
            assert client.pipeline(transaction=False).hincrby("a", "likes").hincrby("b", "likes").execute() == [8, 8]
        con.execute("CREATE TABLE bills (due text, total numeric); INSERT INTO bills VALUES ('soon', 1.75)")
        con.execute("ALTER TABLE bills ALTER due TYPE date USING '2026-01-02', ALTER total TYPE int")
        found = rows(con, "SELECT due, total, value ->> 'due' = 'soon' FROM HISTORY OF bills")
        assert found == [(None, Decimal("1.75"), True), (date(2026, 1, 2), 2, False)]


def test_another_program_migrates(tmp_path):
    (tmp_path / "migration.kvql").write_text(f"{MIGRATION}; INSERT INTO posts VALUES ('c', 'three', 1)")
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.executescript(TABLE)
        with con.watch("WATCH posts", timeout=WAIT_S) as events:
            run("kvql", "run", tmp_path / "migration.kvql", tmp_path / "store")
            assert [next(events).key for _ in range(5)] == list("ababc")
        for heading in ("one", "three"):
            with pytest.raises(kvql.Error, match="23505"):
                con.execute("INSERT INTO posts VALUES ('d', ?)", [heading])


def test_export_backup_and_copy(tmp_path):
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.executescript(f"{TABLE}; {MIGRATION}")
    run("kvql", tmp_path / "store", "-c", f"EXPORT posts TO '{tmp_path}/posts.csv'")
    assert (tmp_path / "posts.csv").read_text().split()[1].endswith("a,one,7")
    run("kvql-server", "backup", tmp_path / "store", tmp_path / "backup")
    run("kvql", "copy", "--all", tmp_path / "store", tmp_path / "copy")
    assert posts_in(tmp_path / "backup") == posts_in(tmp_path / "copy") == ROWS


def test_a_backup_of_an_earlier_time(tmp_path):
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.executescript(f"{TABLE}; {MIGRATION}")
        [(then,)] = rows(con, "SELECT now()")
        con.executescript("ALTER TABLE posts DROP heading; UPDATE posts SET likes = 8 WHERE id = 'a'")
    run("kvql-server", "backup", "--as-of", then.isoformat(), tmp_path / "store", tmp_path / "backup")
    assert posts_in(tmp_path / "backup") == ROWS


def test_a_copy_in_mongodb_has_converted_rows(tmp_path, mongodb):
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.executescript(f"{TABLE}; {MIGRATION}; ALTER TABLE posts RENAME likes TO secret")
    run("kvql-server", "copy", "--from", tmp_path / "store", "--to", mongodb.url("columns"))
    run("kvql-server", "copy", "--from", mongodb.url("columns"), "--to", tmp_path / "back")
    assert posts_in(tmp_path / "back") == ROWS


def test_a_following_copy_gets_the_changed_rows(tmp_path):
    command = [BIN / "kvql", "copy", "--all", "--follow", tmp_path / "store", tmp_path / "copy"]
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.executescript(TABLE)
        with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd=tmp_path) as copy:
            assert any("press Enter" in line for line in copy.stderr)
            con.execute("ALTER TABLE posts DROP secret, ADD secret text DEFAULT 'z'")
            copy.communicate("\n", WAIT_S)
    assert posts_in(tmp_path / "copy") == [("a", "one", "z"), ("b", "two", "z")]


def test_a_migration_at_read_committed():
    with started("--isolation", "postgres") as server, connect(server) as con, connect(server) as other:
        other.prepare_threshold = None
        con.execute(TABLE)
        other.execute("CREATE TABLE log (n int)")
        con.execute("BEGIN; SELECT * FROM posts")
        other.execute("INSERT INTO posts VALUES ('c', 'three', 'z')")
        con.execute(MIGRATION)
        other.execute("INSERT INTO log VALUES (1)")
        other.execute("BEGIN; INSERT INTO log VALUES (2)")
        con.execute("UPDATE posts SET likes = likes + (SELECT n FROM log) WHERE heading = 'three'")
        for _ in range(8):
            assert rows(other, "SELECT * FROM posts WHERE id = 'a'") == [("a", "one", "x")]
        con.execute("COMMIT")
        assert rows(other, "SELECT * FROM posts WHERE id = 'a'") == ROWS[:1]
        other.execute("UPDATE posts SET likes = likes + 1 WHERE id > 'a'; COMMIT")
        assert rows(con, "SELECT * FROM posts") == [("a", "one", 7), ("b", "two", 8), ("c", "three", 9)]
