"""The client's side of COPY, RENAME, SHOW PREFIXES and computed keys: syntax trees, filters and warnings."""

from __future__ import annotations

import warnings
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

import kvql
from kvql import ast


@pytest.fixture
def connection() -> Iterator[Any]:
    with closing(kvql.connect(":memory:", autocommit=True)) as made:
        yield made


@pytest.mark.parametrize(
    "text",
    [
        "RENAME KEY a INTO staging ON CONFLICT DO NOTHING COMMENT 'why'",
        'COPY KEY to TO from INTO "on"',
        "COPY KEY ('user:' || :id) TO (lower(:name))",
        "COPY KEY (lower(:name)) INTO staging",
        "RENAME PREFIX '' TO a: ON CONFLICT DO UPDATE",
        "COPY PREFIX from: TO ?1",
        "SELECT * FROM (SHOW PREFIXES) AS p",
        "SHOW PREFIXES FROM shop LIKE a/% LIMIT 2",
        "PUT ('a' || :x) 1, (5) 2",
        "RESTORE ('a' || :x) AS OF REVISION 1",
    ],
)
def test_printing(text: str) -> None:
    tree = kvql.parse_statement(text)
    assert kvql.parse_statement(kvql.unparse(tree)) == tree


@pytest.mark.parametrize("table", ["key", "KEY", "prefix"])
@pytest.mark.parametrize(
    "rest",
    [
        "TO 'f.csv'",
        "TO'f.csv'",
        "to :path",
        "/* c */ TO 'a to b' (HEADER)",
        "FROM 'f.csv'",
        "(a) FROM 'f'",
        '("a b", c) FROM ?',
    ],
)
def test_a_table_can_still_be_called_key_or_prefix(table: str, rest: str) -> None:
    tree = kvql.parse_statement(f"COPY {table} {rest}")
    assert isinstance(tree, ast.Export | ast.Import)
    assert tree.namespace.text == table


@pytest.mark.parametrize(
    ("text", "reads", "writes"),
    [
        ("RENAME KEY a TO b", "", "main"),
        ("COPY PREFIX a TO b", "main", "main"),
        ("COPY KEY a INTO other", "main", "other"),
        ("RENAME PREFIX a INTO other", "main", "main other"),
        ("SELECT * FROM (SHOW PREFIXES FROM other)", "other", ""),
    ],
)
def test_usage(text: str, reads: str, writes: str) -> None:
    assert kvql.usage(kvql.parse(text))[:2] == (set(reads.split()), set(writes.split()))


@pytest.mark.parametrize(
    "text", ["COPY PREFIX a INTO other", "RENAME KEY a INTO other", "SELECT * FROM (SHOW PREFIXES)"]
)
@pytest.mark.parametrize("filtered", ["main", "other", "neither"])
def test_filter_tables_checks_both_namespaces(text: str, filtered: str) -> None:
    def condition(table: ast.Source) -> ast.Expression | None:
        return kvql.parse_expression("tenant = 7") if table.namespace.text == filtered else None

    tree = kvql.parse_statement(text)
    if filtered == "main" or filtered in text:
        with pytest.raises(kvql.NotSupportedError):
            kvql.filter_tables(tree, condition)
    else:
        assert kvql.filter_tables(tree, condition) == tree


def test_a_transfer_needs_a_destination() -> None:
    with pytest.raises(TypeError, match="requires new_key, into or both"):
        kvql.unparse(ast.CopyKey(ast.Literal("a"), None))


@pytest.mark.parametrize("start", ["'user:'", "lower('USER:')"])  # the client computes one, and the server the other
def test_repeated_statements_compute_each_key(connection: Any, start: str) -> None:
    for number in range(6):
        connection.execute(f"UPSERT ({start} || ?) ?", [number, number])
        connection.execute(f"UPDATE ({start} || :id) (value + 1)", {"id": number})
        assert connection.execute(f"GET ({start} || ?)", [number]).fetchall() == [(f"user:{number}", number + 1)]
    connection.executemany(f"PUT ({start} || ?) ?", [("a1", "red"), ("a2", "blue")])
    assert connection.execute("SHOW DATA LIKE user:a%").fetchall() == [("user:a1", "red"), ("user:a2", "blue")]
    assert connection.execute(f"POP ({start} || ?) WAIT 20ms", ["mail"]).fetchall() == []


@pytest.mark.parametrize("value", ["é", "", "007", '{"a":1}', -5, 2**70, 1.5, True, b"x"])
def test_a_key_is_what_select_computes(connection: Any, value: Any) -> None:
    def outcome(text: str) -> Any:
        try:
            return connection.execute(text, [value]).fetchone()[0]
        except kvql.Error as e:
            return e.sqlstate

    connection.execute("CREATE NAMESPACE main WITH (keys = 'text')")
    computed = outcome("SELECT 'k' || ? || 1")
    assert outcome("HAS ('k' || ? || 1)") == (computed if type(computed) is str else "22023")


def test_a_parameter_cannot_pose_as_a_computed_key(connection: Any) -> None:
    with pytest.raises(kvql.Error, match="NUL"):
        connection.execute("PUT ? 1, (lower('A')) 2", ["\0"])


def doubts_of(run: Any, *arguments: Any) -> int:
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        run(*arguments)
    return sum(one.category is kvql.ResultWarning for one in caught)


@pytest.mark.parametrize("filler", ["PUT k{} 1;", "PUT k{} 1 TTL 1h;"])
def test_a_script_stops_in_the_middle_of_its_writes(connection: Any, filler: str) -> None:
    writes = [filler.format(number) for number in range(40)]
    writes[10] = filler.format("::id")
    writes[20] = filler.format("::other")
    with pytest.raises(kvql.ProgrammingError, match="parameter :id is not substituted"):
        connection.executescript("LET id = 7;" + "".join(writes))
    assert connection.execute("COUNT").fetchall() == [(10,)]


def test_every_execution_that_ignores_a_parameter_fails(connection: Any) -> None:
    assert [doubts_of(connection.execute, "UPSERT user::id :v", {"v": 5}) for _ in range(5)] == [0] * 5
    given = {"v": 5, "id": 7}
    for run, parameters in [(connection.execute, given)] * 5 + [(connection.executemany, [given])]:
        with pytest.raises(kvql.ProgrammingError, match="parameter :id is not substituted"):
            run("UPSERT user::id :v", parameters)
    assert connection.execute("SHOW KEYS").fetchall() == [("user::id",)]


@pytest.mark.parametrize("words", ["show prefixes", "Show Prefixes", "SHOW PREFIXES", "show /* all */ prefixes"])
def test_show_prefixes_after_from_ignores_case(words: str) -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("PUT a:1 1, a:2 2")
        assert con.execute(f"select prefix, keys from ({words})").fetchall() == [("a:", 2)]
        assert con.execute(f"select prefixes.keys from ({words}) as prefixes").fetchall() == [(2,)]


def test_show_history_after_from_needs_no_clause() -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("PUT a 1")
        assert con.execute("SELECT revision FROM (SHOW HISTORY)").fetchall() == [(1,)]
