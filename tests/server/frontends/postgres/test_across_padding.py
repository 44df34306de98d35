"""A ``char(n)`` that was stored with its padding, under the rules of 0.10, is found and unique on both ports."""

import psycopg
import pytest

import kvql
from kvql.language.dialects import FROZEN, KVQL

pytestmark = pytest.mark.long

ERRORS = (kvql.Error, psycopg.Error)
PADDED = "(VALUES ('AB  ')) AS v (c)"


@pytest.fixture
def ports(ports):
    """Let the Python connection use the frozen rules, which keep the padding."""
    ports["kvql"]._client.dialect = FROZEN
    yield ports
    ports["kvql"]._client.dialect = KVQL


def ids(con, rest):
    return [row[0] for row in con.execute(f"SELECT t.id FROM t {rest}").fetchall()]


@pytest.mark.parametrize(("constraint", "others"), [("", 0), ("", 6000), ("UNIQUE", 600), ("PRIMARY KEY", 600)])
def test_it_is_found(ports, constraint, others):
    python, port = ports.values()
    python.execute(f"CREATE TABLE t (id int, code char(4) {constraint}, codes char(4)[])")
    python.execute("INSERT INTO t VALUES (1, 'AB  ', ?)", [["AB  "]])
    python.execute("INSERT INTO t SELECT -n, n::text FROM generate_series(1, ?) AS n", [others])
    for rest in (
        "WHERE code = 'AB'",
        "WHERE code = 'AB  '",
        "WHERE code IN ('AB', 'x')",
        "WHERE code BETWEEN 'AB' AND 'AB'",
        "WHERE code || '.' = 'AB.'",
        "WHERE codes @> '{AB}' AND codes[1] = 'AB'",
        f"JOIN {PADDED} ON code = c::char(4)",
    ):
        assert [ids(port, rest) for _ in range(3)] == [[1]] * 3, rest
    for rest in (
        "WHERE code = 'AB  '",
        "WHERE code > 'AB'",
        "WHERE code >= 'AB '",
        "WHERE code LIKE 'AB %'",
        "WHERE code ^= 'AB '",
        "WHERE code = (SELECT 'AB  ')",
        "WHERE code >= (SELECT 'AB  ')",
        f"WHERE code IN (SELECT c FROM {PADDED})",
        f"JOIN {PADDED} ON code = c",
        f"JOIN {PADDED} ON code >= c",
        "ORDER BY code DESC LIMIT 1",
    ):
        assert [ids(python, rest) for _ in range(3)] == [[1]] * 3, rest
    for con in (python, port):
        assert con.execute("SELECT code, codes FROM t WHERE id = 1").fetchall() == [("AB  ", ["AB  "])]
        first = f"SELECT (SELECT id FROM t WHERE code = c::char(4) LIMIT 1) FROM {PADDED}"
        assert con.execute(first).fetchall() == [(1,)]


@pytest.mark.parametrize("constraint", ["UNIQUE", "PRIMARY KEY"])
def test_it_is_unique_and_a_parent(ports, constraint):
    python, port = ports.values()
    python.execute(f"CREATE TABLE t (id int, code char(4) {constraint})")
    python.execute("INSERT INTO t VALUES (1, 'AB  ')")
    for con in (python, port):
        for code in ("AB", "AB ", "AB  "):
            with pytest.raises(ERRORS, match="duplicate key"):
                con.execute(f"INSERT INTO t VALUES (2, '{code}')")
            con.execute(f"INSERT INTO t VALUES (2, '{code}') ON CONFLICT (code) DO UPDATE SET id = t.id + 1")
    with pytest.raises(ERRORS, match="duplicate key"), port.cursor().copy("COPY t FROM STDIN") as copy:
        copy.write("2\tAB\n")
    assert python.execute("SELECT * FROM t").fetchall() == [(7, "AB  ")]
    port.execute("CREATE TABLE docs (code char(4) REFERENCES t (code) ON DELETE CASCADE, s text REFERENCES t (code))")
    port.execute("INSERT INTO docs VALUES ('AB')")
    with pytest.raises(ERRORS, match="foreign key"):  # the parent would not find this child
        python.execute("INSERT INTO docs (s) VALUES ('AB ')")
    python.execute("INSERT INTO docs VALUES ('AB ', 'AB  ')")
    python.execute("DELETE FROM t")
    assert python.execute("SELECT * FROM docs").fetchall() == []


def test_a_parent_that_loses_its_padding_keeps_its_children(ports):
    ports["kvql"].executescript("""PRAGMA rules = kvql_0_10;
        CREATE TABLE t (code char(4) PRIMARY KEY); CREATE TABLE docs (code char(4) REFERENCES t ON UPDATE SET NULL);
        INSERT INTO t VALUES ('a   '); INSERT INTO docs SELECT code FROM t""")
    ports["postgres"].execute("UPDATE t SET code = code")
    assert ports["kvql"].execute("SELECT * FROM docs").fetchall() == [("a   ",)]


def test_a_parent_of_text_takes_only_its_own_children(ports):
    ports["kvql"].executescript("""PRAGMA rules = kvql_0_10;
        CREATE TABLE t (s text PRIMARY KEY); CREATE TABLE docs (code char(4) REFERENCES t ON DELETE CASCADE);
        INSERT INTO t VALUES ('a'), ('a '); INSERT INTO docs SELECT s FROM t; DELETE FROM t WHERE s = 'a'""")
    assert ports["kvql"].execute("SELECT * FROM docs").fetchall() == [("a ",)]


def test_order_groups_views_and_expressions(ports):
    python, port = ports.values()
    python.executescript("""PRAGMA rules = kvql_0_10;
        CREATE TABLE t (id int PRIMARY KEY, code char(4)); CREATE INDEX ON t (code); CREATE INDEX ON t (lower(code));
        INSERT INTO t VALUES (1, 'AB  '), (2, 'AB'), (3, 'AB '); CREATE VIEW of_python AS SELECT * FROM t""")
    port.execute("CREATE VIEW of_port AS SELECT * FROM t")
    assert ids(python, "ORDER BY code LIMIT 1") == [2]
    assert python.execute("SELECT min(code), max(code) FROM t").fetchall() == [("AB", "AB  ")]
    assert port.execute("SELECT count(*) FROM t GROUP BY code").fetchall() == [(3,)]
    assert ids(port, "WHERE lower(code) = 'ab'") == [1, 2, 3]
    for con, view in ((port, "of_python"), (python, "of_port")):
        assert con.execute(f"SELECT count(*) FROM {view} WHERE code = 'AB'").fetchall() == [(3,)]
        assert con.execute(f"UPDATE {view} SET id = id WHERE code = 'AB'").rowcount == 3
