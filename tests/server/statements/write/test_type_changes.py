"""A write that would lose a value's type or its expiry by accident is refused, and its hint's spellings run."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import pytest
from kvql_server.statements.prepared import policy

import kvql

ANN = {"age": 31, "ok": True}
PAIRS = {"ann": ANN, "box": {"value": 5}, "flag": True, "n": 5, "text": '{"a": 1}'}

# the statement, and the changes that each statement in its hint makes
REFUSED: list[tuple[str, list[dict[str, Any]]]] = [
    ("UPDATE ann age=32", [{"ann": "age=32"}, {"ann": ANN | {"age": 32}}]),
    ("UPDATE ann 'city=Ulm,ok=false'", [{"ann": "city=Ulm,ok=false"}, {"ann": ANN | {"city": "Ulm", "ok": False}}]),
    ("""UPDATE ann '{"age": 32}'""", [{"ann": '{"age": 32}'}, {"ann": {"age": 32}}]),
    ("UPDATE flag FALSE", [{"flag": "FALSE"}, {"flag": False}]),
    ("UPDATE flag off", [{"flag": "off"}, {"flag": False}]),
    ("UPDATE n 'value + 1'", [{"n": "value + 1"}, {"n": 6}]),
    ("UPDATE ann (age + 1)", [{"ann": 32}, {"ann": ANN | {"age": 32}}]),
    ("UPSERT ann (value.age + 1)", [{"ann": 32}, {"ann": ANN | {"age": 32}}]),
    ('UPDATE text (value::jsonb || {"b": 2})', [{"text": {"a": 1, "b": 2}}, {"text": '{"a": 1, "b": 2}'}]),
    ("UPDATE main SET value = 0 WHERE key = 'ann'", [{"ann": 0}]),
    ("UPDATE main SET value = NULL WHERE key = 'ann'", [{"ann": None}]),
    ("UPDATE main SET value = 0 WHERE key = 'box'", [{"box": 0}, {"box": {"value": 0}}]),
    ("UPDATE main SET value = age + 1 WHERE key = 'ann'", [{"ann": 32}, {"ann": ANN | {"age": 32}}]),
    ("UPDATE main SET value = age + 1 WHERE key LIKE 'a%'", [{"ann": ANN | {"age": 32}}]),
    ("UPDATE main SET value = nullif(value, value) WHERE key LIKE 'a%'", [{}]),
    ("MERGE INTO main m USING (SELECT 1) s ON m.key = 'ann' WHEN MATCHED THEN UPDATE SET value = 0", [{"ann": 0}]),
    ("UPDATE main SET value = 'false' WHERE key = 'flag'", [{"flag": "false"}, {"flag": False}]),
    ("UPDATE main SET ok = 'no' WHERE key = 'ann'", [{"ann": ANN | {"ok": "no"}}, {"ann": ANN | {"ok": False}}]),
    (
        "UPDATE main SET value = jsonb_set(value::jsonb, '{a}', '2') WHERE key = 'text'",
        [{"text": {"a": 2}}, {"text": '{"a": 2}'}],
    ),
    ("UPDATE main SET value = jsonb_set(value::jsonb, '{a}', '2') WHERE key LIKE 't%'", [{"text": {"a": 2}}]),
]
ACCEPTED = [
    "UPDATE ann 5",
    "UPDATE ann gone",
    "UPDATE ann (NULL)",
    "UPDATE ann YWJj=",
    "UPDATE flag maybe",
    "UPDATE n a=b",
    "UPDATE n '+1'",
    "UPDATE text [1]",
    "UPSERT ann age=32, flag FALSE, n 'value+1'",
    "UPSERT new (nullif(value, 0))",
    "UPDATE main SET value = value::text",
    "UPDATE main SET value = [1] WHERE key = 'n'",
    "UPDATE main SET age = 'no', ok = CASE WHEN ok THEN 'yes' ELSE 'no' END WHERE key = 'ann'",
    "INSERT VALUES ('ann', 1), ('flag', 1) ON CONFLICT DO UPDATE SET value = 'false'",
]


@pytest.fixture
def con() -> Iterator[kvql.Connection]:
    with kvql.connect(":memory:", autocommit=True) as made:
        made.executemany("PUT ? ?", PAIRS.items())
        yield made


def contents(con: kvql.Connection) -> dict[str, Any]:
    return dict(con.execute("SELECT key, value FROM main").fetchall())


def refusal(con: kvql.Connection, statement: str, parameters: Any = None) -> kvql.Error:
    with pytest.raises(kvql.Error) as caught:
        con.execute(statement, parameters)
    return caught.value


def spellings(error: kvql.Error) -> list[str]:
    return re.findall(r", write (.*?)(?=; to |$)", error.hint or "")


@pytest.mark.parametrize(("statement", "changes"), REFUSED)
def test_an_accidental_type_change_is_refused(con: kvql.Connection, statement: str, changes: list[Any]) -> None:
    errors = [refusal(con, statement) for _ in range(policy.AFTER + 2)]
    assert {(one.sqlstate, one.hint) for one in errors} == {("42804", errors[0].hint)}
    assert contents(con) == PAIRS
    assert spellings(refusal(con, f"DRY RUN {statement}")) == [f"DRY RUN {one}" for one in spellings(errors[0])]
    con.execute("BEGIN")
    assert refusal(con, statement).hint == errors[0].hint
    con.execute("ROLLBACK")
    for spelling, changed in zip(spellings(errors[0]), changes, strict=True):
        con.execute("BEGIN")
        con.execute(spelling)
        assert contents(con) == PAIRS | changed, spelling
        con.execute("ROLLBACK")


@pytest.mark.parametrize("statement", ACCEPTED)
def test_a_deliberate_change_runs_without_a_notice(con: kvql.Connection, statement: str) -> None:
    assert not con.execute(statement).notices


@pytest.mark.parametrize(
    ("write", "harmless", "refused"),
    [
        ("UPDATE ? ?", ["s", "age=32"], ["ann", "age=32"]),
        ("UPDATE ? ?", ["s", "no"], ["flag", "no"]),
        ("UPDATE ? (length(value::text) + ?)", ["n", 1], ["ann", 1]),
        ("UPDATE main SET value = ?2 WHERE key = ?1", ["n", 7], ["ann", 7]),
        ("UPDATE main SET ok = ?2 WHERE key = ?1", ["box", "no"], ["ann", "no"]),
    ],
)
def test_a_prepared_write_is_refused_too(con: kvql.Connection, write: str, harmless: Any, refused: Any) -> None:
    con.execute("PUT s x")
    for _ in range(policy.AFTER + 10):
        con.execute(write, harmless)
    error = refusal(con, write, refused)
    assert (error.sqlstate, refused[0] in (error.hint or "")) == ("42804", True)
    with pytest.raises(kvql.Error, match="would be replaced"):
        con.executemany(write, [harmless, refused, harmless])
    assert con.get(refused[0]) == PAIRS[refused[0]]


def test_one_boolean_among_many_documents(con: kvql.Connection) -> None:
    con.executemany("PUT ? ?", [(f"k{n:04}", {"ok": True if n == 5500 else "yes"}) for n in range(6000)])
    for _ in range(3):
        assert "k5500" in refusal(con, "UPDATE main SET ok = 'no' WHERE key LIKE 'k%'").message
    assert con.get("k0001") == {"ok": "yes"}


def test_an_increment_of_nothing_is_refused(con: kvql.Connection) -> None:
    for _ in range(policy.AFTER + 2):
        con.execute("UPSERT ? (value + 1)", ["n"])
    assert "coalesce(value, 0)" in (refusal(con, "UPSERT ? (value + 1)", ["new"]).hint or "")
    assert "new" not in contents(con)


def test_an_empty_object_is_no_default_for_arrays(con: kvql.Connection) -> None:
    con.execute('PUT p1 {"tags": ["a"]}, p2 {"n": 1}')
    update = "UPDATE main SET tags = coalesce(tags, {}) WHERE key LIKE 'p%'"
    assert refusal(con, update.format("'{}'")).sqlstate == "42804"
    for default, stored in [("[]", []), ("{}", {})]:
        con.execute('UPSERT p2 {"n": 1}')
        con.execute(update.format(default))
        assert con.get("p2") == {"n": 1, "tags": stored}


@pytest.mark.parametrize("change", ["SET a[1] = 0", "SET j.x = 0", "REMOVE j.x"])
def test_a_change_inside_a_generated_column_is_refused(con: kvql.Connection, change: str) -> None:
    con.execute(
        "CREATE TABLE t (id int PRIMARY KEY, a int[] GENERATED ALWAYS AS (ARRAY[id, id]) STORED, "
        "j jsonb GENERATED ALWAYS AS (jsonb_build_object('x', id)) STORED)"
    )
    con.execute("INSERT INTO t (id) VALUES (1)")
    assert refusal(con, f"UPDATE t {change}").sqlstate == "428C9"


# ── copies of expiring pairs ──────────────────────────────────────────────────────────────────────────────────────


@pytest.fixture
def expiring(con: kvql.Connection) -> kvql.Connection:
    con.executescript(
        """
        PUT s {"id": 1} TTL 1h;
        CREATE NAMESPACE b;
        CREATE TABLE t (id int PRIMARY KEY, n int);
        CREATE TABLE u (id int PRIMARY KEY, n int);
        INSERT INTO t VALUES (1, 2) TTL 1h;
        """
    )
    return con


@pytest.mark.parametrize(
    ("statement", "count"),
    [
        ("INSERT INTO b SELECT * FROM main", 2),
        ("INSERT INTO b (key, value) SELECT 'old:' || key, value FROM main m WHERE key > 'n'", 2),
        ("INSERT INTO u SELECT * FROM t", 2),
        ("INSERT INTO b SELECT * FROM (SELECT * FROM main) x", 0),
        ("INSERT INTO u SELECT * FROM (SELECT * FROM t) x", 0),
        ("CREATE TABLE v AS SELECT * FROM t", 0),
        ("WITH gone AS (DELETE FROM main RETURNING *) INSERT INTO b SELECT * FROM gone", 0),
    ],
)
def test_a_copy_must_say_whether_to_keep_the_expiry(expiring: kvql.Connection, statement: str, count: int) -> None:
    error = refusal(expiring, statement)
    assert "expiry time" in error.message
    assert len(spellings(error)) == count
    target = "u" if "INTO u" in statement else "b"
    assert expiring.execute(f"SELECT count(*) FROM {target}").fetchall() == [(0,)]
    for kept, spelling in enumerate(spellings(error)):
        expiring.execute(spelling)
        assert expiring.execute(f"SELECT count(key.ttl) FROM {target}").fetchall() == [(kept,)]
        expiring.execute(f"DELETE FROM {target}")


@pytest.mark.parametrize(
    "statement",
    [
        "INSERT INTO b SELECT * FROM main WHERE key.ttl IS NULL",
        "INSERT INTO b SELECT * FROM main TTL 5m",
        "INSERT INTO b SELECT key, id FROM main WHERE key = 's'",
        "INSERT INTO b SELECT key, id FROM (SELECT * FROM main WHERE key = 's') x",
        "INSERT INTO b SELECT key, length(value::text) FROM main",
        "INSERT INTO b SELECT 'n', count(*) FROM (SELECT * FROM main) x",
        "INSERT INTO u (id) SELECT id FROM t",
        "CREATE TABLE v AS SELECT * FROM t WITH NO DATA",
        "CREATE MATERIALIZED VIEW v AS SELECT * FROM t",
    ],
)
def test_other_queries_of_expiring_pairs_run(expiring: kvql.Connection, statement: str) -> None:
    assert not expiring.execute(statement).notices


def test_a_prepared_copy_is_refused_too(expiring: kvql.Connection) -> None:
    copy = "INSERT INTO b SELECT ?, value FROM main WHERE key = ?"
    for number in range(policy.AFTER + 10):
        expiring.execute(copy, [f"k{number}", "n"])
    assert "key = 's'" in (refusal(expiring, copy, ["new", "s"]).hint or "")
