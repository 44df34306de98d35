"""INSERT avoids repeating work, for equal expressions and for a duplicate key, with the same outcomes."""

from copy import copy

import pytest
from kvql_server.executor import Executor
from kvql_server.sql.history.statement_text import writes
from kvql_server.statements.write.inserts import insert_rows

import kvql
from tests.servers import WAIT_S


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as con:
        yield con


def record_calls(monkeypatch, owner, name):
    calls = []
    function = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *given: calls.append(given) or function(*given))
    return calls


def test_equal_expressions_are_translated_once_for_each_column(con, monkeypatch):
    con.execute("CREATE TABLE t (at timestamptz, n integer, amount numeric(5, 2))")
    calls = record_calls(monkeypatch, insert_rows, "translated")
    con.execute("INSERT INTO t VALUES " + ", ".join(["(now(), abs(-2), abs(-2))"] * 40 + ["(now(), abs(-3), 0)"]))
    assert len(calls) == 4
    assert con.execute("SELECT count(DISTINCT at), sum(n), max(amount)::text FROM t").fetchall() == [(1, 83, "2.00")]


@pytest.mark.parametrize("expression", ["random()", "nextval('s') + 0", "gen_random_uuid()"])
def test_volatile_expressions_are_computed_for_each_row(con, expression):
    con.executescript("CREATE TABLE t (value text); CREATE SEQUENCE s")
    con.execute("INSERT INTO t VALUES " + ", ".join([f"(CAST({expression} AS text))"] * 40))
    assert con.execute("SELECT count(DISTINCT value) FROM t").fetchall() == [(40,)]


def failure(con, statement, parameters, timeout=None):
    with pytest.raises(kvql.IntegrityError) as caught:
        con.execute(statement, parameters, timeout=timeout)
    return str(caught.value), vars(copy(caught.value))


@pytest.mark.parametrize(
    ("definition", "statement", "parameters"),
    [
        ("CREATE TABLE t (id integer PRIMARY KEY, n integer)", "INSERT INTO t VALUES (?, ?)", [1, 2]),
        (
            "CREATE TABLE t (a text, b date, PRIMARY KEY (b, a))",
            "INSERT INTO t VALUES (?, ?) RETURNING a",
            ["é", "2030-01-01"],
        ),
        ("CREATE TABLE t (id serial PRIMARY KEY, n integer)", "INSERT INTO t (n, id) VALUES (0, ?)", [1]),
        ("CREATE NAMESPACE t", "INSERT INTO t VALUES (?, ?)", ["a", 1]),
    ],
)
def test_a_prepared_insert_reports_a_duplicate_key_itself(con, monkeypatch, definition, statement, parameters):
    con.execute(definition)
    con.execute(statement, parameters)
    general = [failure(con, statement, parameters, WAIT_S) for _ in range(4)]  # a timeout needs a request
    assert [failure(con, statement, parameters) for _ in range(4)] == general
    requests = record_calls(monkeypatch, Executor, "execute")
    assert failure(con, statement, parameters) == general[0]
    assert not requests
    con.execute("DELETE FROM t")
    assert con.execute(statement, parameters).rowcount == 1


def test_a_duplicate_key_still_fails_its_transaction(con):
    con.execute("CREATE TABLE t (id integer PRIMARY KEY)")
    for number in range(5):
        con.execute("INSERT INTO t VALUES (?)", [number])
    con.execute("BEGIN")
    failure(con, "INSERT INTO t VALUES (?)", [1])
    assert con.transaction_state == "failed"
    con.rollback()


def test_a_repeated_write_is_printed_once_for_the_history(con, monkeypatch):
    con.execute("CREATE TABLE t (id integer PRIMARY KEY)")
    con.execute("INSERT INTO t VALUES (-1)")
    statement = "INSERT INTO t VALUES " + ", ".join(["(?)"] * 20)  # too many rows for a prepared function
    con.execute(statement, list(range(20)))
    calls = record_calls(monkeypatch, writes, "line")
    con.execute(statement, list(range(20, 40)))
    assert not calls
    texts = con.execute("SELECT statements FROM (SHOW HISTORY VERBOSE OF t) ORDER BY revision DESC LIMIT 3").fetchall()
    assert texts[0] == texts[1] != texts[2]
