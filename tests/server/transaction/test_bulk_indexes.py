"""An index that a bulk commit creates has all rows, and a unique one has no duplicates."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvql
from tests.server.transaction.test_spilled import outcome
from tests.servers import Server
from tests.spilling import SERVER_PREFIX, spill_early

FILL = "INSERT INTO {} SELECT 'k' || i, json_build_object('mail', i % 199) FROM generate_series(1, 200) i"


@pytest.fixture
def con(tmp_path, monkeypatch):
    spill_early(monkeypatch, 2000)
    with kvql.connect(tmp_path, autocommit=True) as made:
        made.executescript(f"CREATE NAMESPACE other; CREATE NAMESPACE docs; {FILL.format('docs')}")
        yield made


def test_a_unique_index_is_checked_though_the_layers_have_its_entries(con):
    con.executescript("CREATE INDEX plain ON docs (mail); UPDATE docs SET n = 1")
    migration = "BEGIN; UPDATE docs SET n = 2; CREATE UNIQUE INDEX once ON docs (mail); COMMIT"
    with pytest.raises(kvql.Error, match="23505"):
        con.executescript(migration)
    con.executescript(f"DELETE FROM docs WHERE key = 'k1'; {migration}")
    assert con.execute("SELECT key FROM docs WHERE mail = 1").fetchall() == [("k200",)]


def test_a_unique_index_is_checked_after_another_bulk_commit(con, tmp_path):
    con.executescript("BEGIN; UPDATE docs SET n = 2; CREATE UNIQUE INDEX once ON docs (mail)")
    with kvql.connect(tmp_path, autocommit=True) as other:
        other.execute(FILL.format("other"))
    with pytest.raises(kvql.Error, match="23505"):
        con.execute("COMMIT")


@pytest.mark.long
def test_the_index_of_a_renamed_column_has_a_row_that_is_committed_meanwhile(tmp_path):
    server = Server(tmp_path, prefix=SERVER_PREFIX).start()
    try:
        with server.connect() as con, server.connect() as other, ThreadPoolExecutor(1) as pool:
            con.executescript("""
                CREATE TABLE posts (id int PRIMARY KEY);
                CREATE TABLE users (id int PRIMARY KEY, code int UNIQUE);
                INSERT INTO users SELECT i, i FROM generate_series(1, 300) i;
                BEGIN;
                ALTER TABLE users RENAME code TO pin;
                INSERT INTO posts SELECT i FROM generate_series(1, 3000) i;
            """)
            other.executescript("BEGIN; INSERT INTO users VALUES (0, 0)")
            layers = set(server.data.glob("*.kvt"))
            migration = pool.submit(outcome, con, "COMMIT")
            while not migration.done() and set(server.data.glob("*.kvt")) == layers:
                time.sleep(0.001)
            is_inserted = outcome(other, "COMMIT") != "40001"
            column = "code" if migration.result() == "40001" else "pin"
            assert outcome(con, f"SELECT id FROM users WHERE {column} = 0") == [(0,)] * is_inserted
    finally:
        server.kill()
