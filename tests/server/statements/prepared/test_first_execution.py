"""A statement with parameters is planned once, on its first execution, however it reaches the store."""

from contextlib import closing

import pytest
from kvql_server.frontends.shared import text_statements
from kvql_server.sql.operators.columnar import evaluation
from kvql_server.sql.planning.queries import Planner
from kvql_server.statements.prepared import plan_cache, policy

import kvql
from kvql.protocol.codec import encode_values
from kvql.v1 import kvql_pb2 as pb
from tests.server.statements.prepared.test_prepared import NEVER
from tests.twin.roads import doors
from tests.twin.roads.cases import Sent

SETUP = (
    "CREATE TABLE sales (id integer PRIMARY KEY, buyer integer, total integer)",
    "CREATE INDEX ON sales (buyer)",
    "INSERT INTO sales SELECT n, n % 10, n FROM generate_series(0, 29) AS n",
)
STATEMENTS = (
    "SELECT total FROM sales WHERE id = $1",
    "SELECT sum(total) FROM sales WHERE buyer = $1 AND total >= 0",
    "SELECT a.total FROM sales a JOIN sales b ON b.id = a.buyer WHERE a.id = $1 ORDER BY 1 LIMIT 5",
    "UPDATE sales SET total = total + 1 WHERE id = $1",
    "DELETE FROM sales WHERE id = $1",
)


def record(monkeypatch, owner, name):
    """Return a list that gets the object of each call of a method."""
    calls, method = [], getattr(owner, name)

    def recording(self, *arguments, **named):
        calls.append(self)
        return method(self, *arguments, **named)

    monkeypatch.setattr(owner, name, recording)
    return calls


@pytest.fixture
def planners(monkeypatch):
    monkeypatch.setattr(policy, "SLOW_S", 60)
    return record(monkeypatch, Planner, "__init__")


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(";".join(SETUP))
        yield connection


@pytest.mark.guarantee("consistent-results")
@pytest.mark.long
@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("kind", [doors.Local, doors.Remote, doors.Port])
def test_a_statement_is_planned_once(kind, in_transaction, planners):
    with closing(kind(None, "main")) as door:
        for text in (*SETUP, *["BEGIN"] * in_transaction):
            assert door.execute(Sent(text))["error"] is None
        for text in STATEMENTS:
            planners.clear()
            for number in range(10):
                assert door.execute(Sent(text, (number,)))["error"] is None
            # a PostgreSQL client also asks for a description of the statement
            assert len([one for one in planners if not one.context.describes]) == 1, text


def test_a_text_with_parameters_has_the_hint():
    """HTTP clients send their statements as texts."""
    given = pb.TextCommand(text=STATEMENTS[0], parameters=encode_values([1]))
    [with_parameters] = text_statements.requests(pb.Request(text=given))
    [without] = text_statements.requests(pb.Request(text=pb.TextCommand(text="SELECT total FROM sales WHERE id = 1")))
    assert (with_parameters.request.has_parameters, without.request.has_parameters) == (True, False)


def test_a_script_of_single_statements_is_not_prepared(con, planners, monkeypatch):
    attempts = record(monkeypatch, plan_cache.Statement, "prepare")
    for number in range(12):
        con.execute(f"SELECT total AS literal{number} FROM sales WHERE id = 1")
    assert not attempts
    for number in range(12):
        con.execute(f"SELECT total AS parameter{number} FROM sales WHERE id = ?", [1])
    assert (len(attempts), len(planners)) == (policy.DEBT_MAX, 24)

    # a statement that is repeated makes the next one worth preparing at once
    for text, plans in zip(STATEMENTS[:2], (2, 1), strict=True):
        planners.clear()
        for number in range(6):
            con.execute(text, [number])
        assert len(planners) == plans


def test_a_hot_statement_keeps_its_literals(con, planners):
    text = "SELECT total + 100 FROM sales WHERE total > -1 AND id = ? LIMIT 3"
    for number in range(2 * policy.CREDIT_MAX):
        assert con.execute(text, [number % 30]).fetchall() == [(number % 30 + 100,)]
    assert len(planners) == 2
    assert con.execute(text.replace("100", "200"), [1]).fetchall() == [(201,)]


def test_a_repeated_statement_keeps_its_comment(con):
    for number in range(6):
        con.execute("UPDATE sales SET total = total + 1 WHERE id = ? COMMENT 'raise'", [number])
    comments = con.execute("SELECT key.comment FROM sales WHERE id < 6").fetchall()
    assert comments == [("raise",)] * 6


@pytest.mark.long
@pytest.mark.parametrize("grows_later", [False, True])
def test_a_large_scan_is_vectorised(con, planners, monkeypatch, grows_later):
    text = "SELECT count(*) FROM sales WHERE total % 10 = ?"
    for number in range(100 * grows_later):
        assert con.execute(text, [number % 10]).fetchall() == [(3,)]
    con.execute("INSERT INTO sales SELECT n, 0, n FROM generate_series(30, 19999) AS n")
    vectorised = record(monkeypatch, evaluation.Terms, "_run")
    functions = record(monkeypatch, plan_cache.Statement, "wasted")
    planners.clear()
    for number in range(40):
        vectorised.clear()
        if number == 30:
            functions.clear()
        assert con.execute(text, [number % 10]).fetchall() == [(2_000,)]
        assert vectorised
    assert not functions, "a function that reads too much must be abandoned"
    assert grows_later or len(planners) == 1


@pytest.mark.guarantee("consistent-results")
@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("SELECT id, 1 / (total - ?) FROM sales WHERE id = 3", 3),
        ("SELECT id, totl FROM sales WHERE id = ?", 3),
        ("SELECT total FROM sale WHERE id = ?", 3),
        ("SELECT total FROM sales WHERE id = ?::integer", "x"),
        ("SELECT buyer, total FROM sales WHERE id > ? GROUP BY buyer", 3),
        ("SELECT absent FROM documents WHERE key = ?", "a"),
        ("SELECT n FROM documents WHERE n > ?", "one"),
        ("INSERT INTO sales VALUES (?, 1, 1)", 3),
        ("UPDATE sales SET id = id + 1 WHERE id = ?", 3),
    ],
)
def test_the_first_execution_has_the_usual_errors_and_notices(monkeypatch, text, value):
    def outcome():
        with kvql.connect(":memory:", autocommit=True) as con:
            con.executescript(";".join([*SETUP, """INSERT INTO documents (key, n) VALUES ('a', 1)"""]))
            try:
                cursor = con.execute(text, [value])
                return cursor.fetchall(), [(one.message, one.hint) for one in cursor.notices]
            except kvql.Error as e:
                return e.sqlstate, e.message, e.hint, e.span

    attempts = record(monkeypatch, plan_cache.Statement, "prepare")
    prepared = outcome()
    assert len(attempts) == 1
    monkeypatch.setattr(policy, "AFTER", NEVER)
    assert prepared == outcome()
    assert prepared[1], "the statement has neither an error nor a notice"
