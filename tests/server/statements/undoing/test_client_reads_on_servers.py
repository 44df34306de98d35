"""Read digests on each engine, port and isolation level, and for users with limited privileges."""

from __future__ import annotations

import pytest

from tests.server.frontends.postgres.port import connect, started
from tests.server.statements.undoing import test_client_reads as reads
from tests.server.statements.undoing.test_client_reads import CERTAIN, OF, OF_PEN, POSSIBLE, PRICE, affected, commit

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::kvql.ResultWarning")]
READ_COMMITTED = "read committed"


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize(
    ("engine", "isolation"),
    [
        ("hashtable", "serializable"),
        ("hashtable", READ_COMMITTED),
        ("etcd", "serializable"),
        ("mongodb", "serializable"),
    ],
)
def test_each_engine_and_level_records_reads(server_of, engine, isolation):
    server = server_of(engine)
    server.drop_namespaces()
    with server.connect("main", isolation=isolation) as con:
        con.executescript(reads.SETUP)
        wrong = commit(con, PRICE)
        expected = {}
        for mistake, text, certainty in reads.READS:
            if mistake != PRICE or "UPDATE products" in text or "INSERT" in text:
                continue
            for _ in range(4):
                revision = reads.read_and_write(con, text)
                expected |= {} if certainty == reads.UNAFFECTED else {revision: certainty}
        revision = reads.read_and_write(con, f"{reads.SELL} 'a:pen' RETURNING price")
        expected[revision] = CERTAIN
        con.execute(f"RESTORE REVISION {wrong}")
        reads.read_and_write(con, OF_PEN)
        found = affected(con, wrong)
        assert found.keys() == expected.keys()
        # MongoDB filters a range itself, so the keys that it has passed over aren't known
        assert found == expected or engine == "mongodb"
        assert found[revision] == found[min(found)] == CERTAIN


def test_a_purge_during_read_committed_leaves_no_key(server_of):
    server = server_of("hashtable")
    server.drop_namespaces()
    with server.connect("main", isolation=READ_COMMITTED) as con, server.connect("main") as other:
        con.executescript(reads.SETUP)
        wrong = commit(con, PRICE)
        con.execute("BEGIN")
        con.execute(f"{OF} id = 'a:ink'").fetchall()
        other.execute("PURGE FROM products WHERE id = 'a:ink'")
        con.execute("PUT total 7")
        reader = commit(con, "COMMIT")
        assert affected(con, wrong) == {reader: POSSIBLE}


@pytest.mark.guarantee("confidentiality")
def test_a_report_uses_only_the_reads_that_its_user_may_see(server_of):
    server = server_of("hashtable")
    server.drop_namespaces()
    with server.connect("main") as con, server.connect("main", user="user") as user:
        con.executescript(reads.SETUP)
        con.executescript('GRANT READ ON NAMESPACE log TO "user"; GRANT READ ON NAMESPACE parts TO "user"')
        con.executescript(f"BEGIN; {PRICE}; UPDATE parts SET size = 0; COMMIT")
        wrong = con.last_revision
        of_hidden = reads.read_and_write(con, OF_PEN)
        of_visible = reads.read_and_write(con, "SELECT size FROM parts WHERE id = 1")
        to_hidden = reads.read_and_write(con, "SELECT size FROM parts WHERE id = 1", f"{reads.SELL} 'b:cup'")
        assert sorted(affected(con, wrong)) == [of_hidden, of_visible, to_hidden]
        assert affected(user, wrong) == {of_visible: CERTAIN}
        con.execute("""GRANT READ ON NAMESPACE products WHERE key LIKE 'b%' TO "user" """)
        assert affected(user, wrong) == {of_visible: CERTAIN}


def test_the_postgres_port_records_reads():
    with started() as server, server.connect("main") as con, connect(server) as client:
        con.executescript(reads.SETUP)
        wrong = commit(con, PRICE)
        for number in range(16):
            with client.transaction():
                product = "a:ink" if number % 2 else "a:pen"
                [(price,)] = client.execute(f"{OF} id = %s", [product]).fetchall()
                client.execute("INSERT INTO parts (id, size) VALUES (%s, %s)", [number + 10, price])
        assert len(client.execute("SHOW HISTORY WHERE affected_by(%s)", [wrong]).fetchall()) == 8
        shown = con.execute(f"SHOW DIFF REVISION WHERE affected_by({wrong})").fetchall()
        assert [int(row[2]) for row in shown] == list(range(10, 26, 2))
