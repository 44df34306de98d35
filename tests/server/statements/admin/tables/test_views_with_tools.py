"""Views of both kinds keep their meaning in dumps, copies and printed schemas, and on each port."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import psycopg
import pytest
from kvql_shell.main import main

import kvql
from kvql.client import Client, connect
from kvql.errors import Error
from tests import needs
from tests.postgres import cluster
from tests.server.frontends.postgres import port
from tests.servers import Server

pytestmark = pytest.mark.long
SCRIPT = """
CREATE SCHEMA shop;
CREATE TYPE shop.mood AS ENUM ('dull', 'bright');
CREATE TABLE pot (id int PRIMARY KEY, size int, label text, glaze shop.mood);
CREATE TABLE lid (id int, colour text);
INSERT INTO pot VALUES (1, 3, 'jug', 'dull'), (2, 9, 'cup', 'bright'), (3, 7, 'jug', 'bright');
INSERT INTO lid VALUES (1, 'red'), (4, 'blue');
CREATE VIEW joined AS SELECT * FROM pot FULL JOIN lid USING (id);
CREATE VIEW nested AS WITH c AS (SELECT 5 AS n)
    SELECT pot.label, size + 1 AS width FROM pot
    WHERE EXISTS (SELECT FROM lid vessel, c WHERE vessel.id = pot.id AND size < n) ORDER BY size;
CREATE VIEW large AS SELECT id, size FROM pot WHERE size > 5 AND glaze = 'bright'::shop.mood WITH CHECK OPTION;
ALTER VIEW large ALTER size SET DEFAULT 8;
CREATE MATERIALIZED VIEW shop.total AS SELECT label, sum(size) AS size FROM pot GROUP BY label;
CREATE UNIQUE INDEX by_label ON shop.total (label);
COMMENT ON MATERIALIZED VIEW shop.total IS 'by label';
CREATE VIEW best AS SELECT max(size) AS size FROM shop.total;
CREATE MATERIALIZED VIEW above AS SELECT size * 2 AS twice FROM best;
CREATE MATERIALIZED VIEW unfilled AS SELECT * FROM above WITH NO DATA;
ALTER TABLE pot RENAME size TO width;
ALTER TABLE pot RENAME id TO number;
ALTER TABLE pot RENAME TO vessel;
ALTER TABLE lid RENAME TO c;
ALTER MATERIALIZED VIEW shop.total RENAME size TO amount;
"""
ANSWERS = {
    "SELECT id, size, colour FROM joined ORDER BY id": [(1, 3, "red"), (2, 9, None), (3, 7, None), (4, None, "blue")],
    "SELECT label, width FROM nested": [("jug", 4)],
    "SELECT label, amount FROM shop.total ORDER BY 1": [("cup", 9), ("jug", 10)],
    "SELECT twice FROM above": [(20,)],
    "SELECT matviewname::text, ispopulated, hasindexes FROM pg_matviews ORDER BY 1": [
        ("above", True, False),
        ("total", True, True),
        ("unfilled", False, False),
    ],
    "SELECT obj_description('shop.total'::regclass, 'pg_class')": [("by label",)],
    "SELECT check_option::text FROM information_schema.views WHERE table_name = 'large'": [("CASCADED",)],
    "SELECT column_default::text FROM information_schema.columns WHERE table_name = 'large' AND column_name = 'size'": [
        ("8",)
    ],
}


def answers(client: Client) -> dict[str, list[Any]]:
    return {text: list(client.run(text).rows) for text in ANSWERS}


@pytest.fixture(scope="module")
def programs() -> Path:
    return cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with port.started("--isolation", "postgres") as started, port.connect(started) as connection:
        connection.execute(SCRIPT)
        yield started


def output(server: Server, *command: Any) -> str:
    variables = port.environment(port.options(server))
    return subprocess.run(command, env=variables, capture_output=True, text=True, check=True).stdout


def test_dumps_go_to_postgresql_and_back(server: Server, programs: Path, tmp_path: Path) -> None:
    with cluster.started(programs) as postgres:
        postgres.run(output(server, programs / "pg_dump", "-Ox"))
        folder = postgres.run("SHOW unix_socket_directories").strip()
        with psycopg.connect(host=folder, port=5432, user="postgres", dbname="postgres") as connection:
            assert {text: connection.execute(text).fetchall() for text in ANSWERS} == ANSWERS
        postgres.run("DROP FUNCTION answer")
        dump = [programs / "pg_dump", "-Ox", "-h", folder, "-p", "5432", "-U", "postgres", "-f", tmp_path / "dump.sql"]
        subprocess.run(dump, check=True)
    assert main([str(tmp_path / "store"), "--create", "-f", str(tmp_path / "dump.sql")]) == 0
    with connect(tmp_path / "store") as target:
        assert answers(target) == ANSWERS


def test_copy_and_schema_carry_them(server: Server, programs: Path, tmp_path: Path, capsys: Any) -> None:
    source, target, script = [str(tmp_path / name) for name in ("source", "target", "script.sql")]
    Path(script).write_text(output(server, programs / "pg_dump", "-Ox"))
    assert main([source, "--create", "-f", script]) == 0
    assert main(["copy", "--all", source, target]) == 0
    assert main(["copy", "--all", source, target, "--replace"]) == 0
    with connect(target) as client:
        assert answers(client) == ANSWERS
    capsys.readouterr()
    assert main(["schema", source]) == 0
    Path(script).write_text(printed := capsys.readouterr().out)
    assert main(["check", script]) == 0
    assert main(["fmt", "--check", script]) == 0
    assert main([str(tmp_path / "empty"), "--create", "-f", script]) == 0
    capsys.readouterr()
    assert main(["schema", str(tmp_path / "empty")]) == 0
    assert capsys.readouterr().out.count("CREATE MATERIALIZED VIEW") == printed.count("CREATE MATERIALIZED VIEW") == 3


def test_psql_describes_a_materialized_view(server: Server, programs: Path) -> None:
    text = output(server, programs / "psql", "-X", "-c", r"\dm *.*", "-c", r"\d+ shop.total")
    for part in (
        "| total    | materialized view",
        'Materialized view "shop.total"',
        '"by_label" UNIQUE',
        "FROM vessel",
    ):
        assert part in text


def test_repeated_and_prepared_writes_take_the_same_way(server: Server) -> None:
    with port.connect(server) as connection, connection.transaction(force_rollback=True):
        for size in range(10, 20):
            changed = connection.execute("UPDATE large SET size = %s WHERE id = %s RETURNING size", (size, 2))
            assert (changed.statusmessage, changed.fetchall()) == ("UPDATE 1", [(size,)])
            with pytest.raises(psycopg.errors.WithCheckOptionViolation), connection.transaction():
                connection.execute("UPDATE large SET size = %s WHERE id = %s", (size - 20, 2))
            with pytest.raises(psycopg.errors.WrongObjectType), connection.transaction():
                connection.execute("INSERT INTO above VALUES (%s)", (size,))
        copying = connection.cursor().copy("COPY above FROM STDIN")
        with pytest.raises(psycopg.errors.WrongObjectType), connection.transaction(), copying as copy:
            copy.write_row((1,))
        assert connection.execute("REFRESH MATERIALIZED VIEW shop.total").statusmessage == "REFRESH MATERIALIZED VIEW"
        found = connection.execute("SELECT kvql.shop.total.amount FROM kvql.shop.total WHERE label = 'cup'")
        assert found.fetchall() == [(19,)]


def test_the_word_kvql_is_the_database_only_before_a_source(server: Server) -> None:
    with port.connect(server) as connection, connection.transaction(force_rollback=True):
        connection.execute("""
            CREATE TABLE shop.option AS SELECT 1 AS id, '{"tls": {"port": {"n": 5}}}'::jsonb AS kvql;
            UPDATE shop.option SET id = kvql.shop.option.id + 1;
            CREATE VIEW ports AS SELECT kvql.shop.option.id, kvql.tls.port.n::int AS n FROM shop.option;
            ALTER TABLE shop.option RENAME TO setting;
            UPDATE ports SET id = id + 1 WHERE n = 5;
        """)
        assert connection.execute("SELECT * FROM ports").fetchall() == [(3, 5)]
        assert connection.execute("SELECT kvql.public.ports.id FROM ports").fetchall() == [(3,)]


def test_a_refresh_at_read_committed_lets_others_write(server: Server) -> None:
    with port.connect(server) as first, port.connect(server) as second:
        first.execute("CREATE TABLE busy (n int); CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM busy")
        with first.transaction():
            first.execute("REFRESH MATERIALIZED VIEW counted")
            second.execute("INSERT INTO busy VALUES (1)")
        assert second.execute("SELECT * FROM counted").fetchall() == [(0,)]
        first.execute("DROP TABLE busy CASCADE")


def test_a_temporary_view_follows_its_table(server: Server) -> None:
    with port.connect(server) as connection:
        connection.execute("CREATE TEMP TABLE draft (n int)")
        connection.execute("CREATE VIEW drafts AS SELECT n FROM draft WHERE n >= (SELECT min(n) FROM draft)")
        connection.execute("INSERT INTO drafts VALUES (2); ALTER TABLE draft RENAME TO sketch")
        assert connection.execute("UPDATE drafts SET n = 3 RETURNING n").fetchall() == [(3,)]


def test_a_watch_sees_only_the_differences(tmp_path: Path) -> None:
    with kvql.connect(tmp_path / "store", autocommit=True) as connection:
        connection.executescript("""
            CREATE TABLE t (id int, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
            CREATE MATERIALIZED VIEW m AS FROM t; CREATE UNIQUE INDEX ON m (id);
            UPDATE t SET n = 9 WHERE id = 2; DELETE FROM t WHERE id = 3""")
        events = connection.execute("WATCH m")
        connection.execute("REFRESH MATERIALIZED VIEW CONCURRENTLY m")
        assert [(row[0], row[2]) for row in islice(events, 2)] == [
            ("UPDATE", "000000000002"),
            ("DELETE", "000000000003"),
        ]


def test_repeated_writes_in_a_folder_are_refused(tmp_path: Path) -> None:
    with connect(tmp_path / "store") as client:
        client.run("CREATE MATERIALIZED VIEW m AS SELECT 1 AS n")
        client.run("USE m")
        for _ in range(8):
            assert list(client.run("SELECT n FROM m WHERE n = 1").rows) == [(1,)]
            for text in (
                "UPDATE m SET n = 2",
                'UPSERT a {"n": 2}',
                "DELETE '000000000001'",
                "INSERT INTO m VALUES (3)",
            ):
                with pytest.raises(Error, match="cannot change materialized view"):
                    client.run(text)
        client.run("REFRESH MATERIALIZED VIEW m WITH NO DATA")
        with pytest.raises(Error, match="has not been populated"):
            client.run("SELECT n FROM m WHERE n = 1")
