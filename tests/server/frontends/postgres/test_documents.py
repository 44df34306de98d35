"""The fields of documents have the types of their values, on every engine and after changes by other clients."""

from contextlib import ExitStack
from decimal import Decimal

import psycopg
import pytest

from tests.cluster.members import EtcdCluster
from tests.server.frontends.postgres.port import POSTGRES, connect
from tests.servers import Server, TwoServers


@pytest.fixture(params=["folder", "etcd", "mongodb"])
def clients(request, tmp_path):
    with ExitStack() as stack:
        kind, arguments = Server, POSTGRES
        if request.param == "etcd":
            stack.callback((etcd := EtcdCluster(tmp_path)).stop)
            arguments += ("--engine", etcd.url("store"))
        elif request.param == "mongodb":
            kind, arguments = TwoServers, (*POSTGRES, "--engine", request.getfixturevalue("mongodb").url("documents"))
        stack.callback((server := kind(tmp_path, arguments=arguments).start()).stop)
        yield [stack.enter_context(connect(server, prepare_threshold=most)) for most in (5, None)]


@pytest.mark.long
def test_no_value_is_lost_when_its_type_changes(clients):
    reader, writer = clients

    def read(expression, *, prepare=False):
        cursor = reader.execute(f"SELECT {expression} FROM docs WHERE key < 'k'", prepare=prepare, binary=True)
        return cursor.description[0].type_display, [value for (value,) in cursor]

    writer.execute("CREATE NAMESPACE docs")
    writer.execute("INSERT INTO docs SELECT 'k' || n, jsonb_build_object('n', n) FROM generate_series(10, 99) AS n")
    writer.execute("""INSERT INTO docs VALUES ('a', {"n": 5})""")
    assert read("n", prepare=True) == ("int8", [5])
    assert read("n / 2") == ("numeric", [Decimal("2.5")])
    assert read("n = '5'") == ("bool", [True])
    writer.execute("""INSERT INTO docs VALUES ('b', {"n": 0.5})""")
    with pytest.raises(psycopg.NotSupportedError) as raised:
        read("n", prepare=True)
    assert raised.value.diag.source_function == "RevalidateCachedQuery"
    assert read("n / 2") == ("numeric", [Decimal("2.5"), Decimal("0.25")])
    assert writer.execute("UPDATE docs SET n = n / 2 WHERE key = 'a' RETURNING n").fetchone() == (Decimal("2.5"),)
    assert writer.execute("UPDATE docs SET n = true WHERE key = 'b' RETURNING n").fetchone() == (True,)
    assert read("n AS mixed") == ("jsonb", [2.5, True])
    writer.execute("TRUNCATE docs")
    writer.execute("""INSERT INTO docs VALUES ('a', {"n": "five"})""")
    assert read("n AS again") == ("text", ["five"])
    listed = "SELECT column_name, data_type FROM information_schema.columns WHERE table_name = 'docs' ORDER BY 1"
    assert reader.execute(listed).fetchall() == [("key", "text"), ("n", "text"), ("value", "jsonb")]


@pytest.mark.long
@pytest.mark.parametrize("clients", ["folder"], indirect=True)
@pytest.mark.parametrize("is_binary", [False, True])
def test_a_star_gives_fields_the_types_that_their_names_give(clients, is_binary):
    client, _ = clients
    client.execute("CREATE NAMESPACE docs")
    client.execute("""INSERT INTO docs VALUES ('a', {"n": 1, "s": "12", "m": "5"}), ('b', {"n": 2.5, "m": 5})""")

    def read(query):
        cursor = client.execute(query, binary=is_binary)
        return [column.type_display for column in cursor.description], cursor.fetchall()

    expected = (["numeric", "text", "jsonb"], [(1, "12", "5"), (Decimal("2.5"), None, 5)])
    assert read("SELECT n, s, m FROM docs") == expected
    assert read("SELECT value.* FROM docs") == expected
    client.execute("CREATE TABLE copied AS SELECT value.* FROM docs")
    client.execute("CREATE TABLE named AS SELECT n, s, m FROM docs")
    assert read("SELECT * FROM copied") == read("SELECT * FROM named")
