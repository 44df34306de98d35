"""Each commit records its statements, without keys, values or comments."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest
from kvql_server.model import commit_statement_format
from kvql_server.sql.expressions.decompiler.styles import Shown
from kvql_server.sql.expressions.text import text as shown
from kvql_server.sql.history.statement_text import writes

import kvql
from kvql import ast
from kvql.compiler import compile_statement
from kvql.node import found
from kvql.parser import read_statements
from kvql.protocol.commands import COMMANDS
from kvql.v1 import kvql_pb2 as pb
from tests.golden import harness

SETUP = """CREATE TABLE t (id int PRIMARY KEY, s text, j jsonb); CREATE TABLE u (id int);
INSERT INTO t VALUES (77, 'secret', '{}'); INSERT INTO u VALUES (77); PUT secret 77"""


@pytest.fixture
def con() -> Iterator[Any]:
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(SETUP)
        yield connection


def texts(connection: Any, count: int = 1) -> list[str]:
    return [row[5] for row in connection.execute("SHOW HISTORY LIMIT ?", [count])]


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE 'secret' 77",
        "DELETE 'secret'",
        "UPDATE t SET s = s || 'secret' WHERE id IN (77, 77) AND s LIKE 'secret'",
        "UPDATE t AS a SET s = 'secret' FROM u WHERE a.id = u.id",
        "UPDATE t SET j['secret'] = 77",
        "DELETE FROM t WHERE EXISTS (SELECT 'secret' FROM u JOIN t AS b USING (id) LIMIT 77)",
        "INSERT INTO t (id, s) VALUES (77, upper('secret')) ON CONFLICT (id) DO UPDATE SET s = excluded.s",
        "WITH gone AS (DELETE FROM t WHERE id = 77 RETURNING id) INSERT INTO u SELECT id FROM gone",
        "MERGE INTO t USING u ON t.id = u.id WHEN MATCHED AND t.id = 77 THEN UPDATE SET s = 'secret'",
        'UPDATE t AS "a-b" SET s = (("a-b".id > 77) = (id > 77))::text WHERE "a-b".s IS NOT NULL',
        "UPDATE t SET s = (j ->> 'secret') || s WHERE - id < 77",
        "INSERT INTO u SELECT id FROM t UNION ALL SELECT id FROM u",
        "INSERT INTO u SELECT id FROM t AS OF TIMESTAMP now()",
        "TRUNCATE t, u RESTART IDENTITY CASCADE",
        "CREATE TABLE v (s varchar(9) NOT NULL DEFAULT 'secret', CHECK (s <> 'secret'))",
        "CREATE VIEW v AS SELECT 'secret' AS s FROM t WHERE id = 77 ORDER BY id DESC",
        "CREATE UNIQUE INDEX i ON t (s DESC) WHERE id > 77",
        "ALTER TABLE t DROP COLUMN j, ALTER COLUMN s TYPE int USING 77",
        "COMMENT ON COLUMN t.s IS 'secret'",
        "DROP TABLE t, u CASCADE",
        "RESTORE REVISION 3 TO 4 ON CONFLICT DO NOTHING",
    ],
)
def test_a_statement_is_recorded_without_its_values(con: Any, statement: str) -> None:
    con.execute(statement + " -- secret")
    assert texts(con) == [statement.replace("'secret'", "?").replace("77", "?")]


def test_the_names_of_json_members_are_values(con: Any) -> None:
    con.execute("""UPDATE t SET j = {"secret": (id), "other": ["secret", ?]}""", ["secret"])
    assert texts(con) == ["UPDATE t SET j = {?: (id), ?: ([(?), (?)])}"]


@pytest.mark.parametrize(
    "text",
    [
        "INSERT INTO u SELECT id FROM t ORDER BY id FETCH FIRST ? ROWS WITH TIES",
        "INSERT INTO t (s) VALUES (?) ON CONFLICT (lower(s), (id + ?)) DO NOTHING",
    ],
)
def test_a_text_has_no_needless_brackets(text) -> None:
    request = compile_statement(kvql.parse_statement(text.replace("?", "77")))
    assert commit_statement_format.parsed(writes.line(request, ""))[0].text == text


def test_an_unknown_operator_is_omitted() -> None:
    request = compile_statement(kvql.parse_statement("DELETE FROM t WHERE s = 'secret'"))
    request.delete_rows.where.steps[-1].op = 999
    assert commit_statement_format.parsed(writes.line(request, ""))[0].text == "DELETE FROM t WHERE …"


def test_explain_keeps_quotes_and_shows_deep_expressions(con: Any) -> None:
    plan = str(con.execute('EXPLAIN UPDATE main SET "a b" = "a-b" WHERE "Unit Price" IS NULL').fetchall())
    assert '"a b" = "a-b"' in plan and '"Unit Price" IS NULL' in plan
    deep = pb.Expression(steps=[pb.Step(op=pb.OP_COLUMN, arity=1), *[pb.Step(op=pb.OP_NOT)] * 3_000], names=["a"])
    assert shown(deep, most=100_000).count("NOT") == 3_000


def bare(message: Any) -> Any:
    """Remove the names of results, which follow the spelling, and the version of the language."""
    for field, value in message.ListFields():
        skips_none = field.name == "offset" and value == 0  # no release shows it
        if skips_none or field.name == "language" or (field.name == "name" and not getattr(message, "aliased", True)):
            message.ClearField(field.name)
        elif field.message_type is not None:
            for part in value if field.is_repeated else [value]:
                bare(part)
    return message


@pytest.mark.guarantee("hints")
@pytest.mark.long
def test_the_shown_statements_of_the_golden_scripts_parse_back() -> None:
    requests = []
    for path in harness.HERE.rglob("*.kvql"):
        for parsed in read_statements(iter((path.read_text("utf-8"),))):
            tree = parsed.statement
            if isinstance(tree, ast.RowWrite):
                tree = tree.replace(returning=(), comment=None)
            if isinstance(tree, ast.RowWrite | ast.Select) and not getattr(tree, "rows", None):
                with suppress(kvql.Error):
                    requests.append(bare(compile_statement(tree)))
    wrong = []
    for request in requests:
        text = writes.whole(Shown("", with_values=True), request)
        with suppress(kvql.Error):
            if " …" in text or bare(compile_statement(kvql.parse_statement(text))) == request:
                continue
        wrong.append(text)
    assert len(requests) > 1_500
    assert not wrong, "\n".join(wrong)


@pytest.mark.guarantee("confidentiality")
@pytest.mark.long
def test_no_value_of_the_golden_scripts_gets_into_a_text() -> None:
    def marked(node: Any) -> Any:
        return ast.Literal("s3cret") if isinstance(node, ast.Literal) and isinstance(node.value, str) else node

    lines = []
    for path in harness.HERE.rglob("*.kvql"):
        for parsed in read_statements(iter((path.read_text("utf-8"),))):
            if parsed.statement is not None and found(parsed.statement, ast.Literal):
                with suppress(kvql.Error):
                    request = compile_statement(parsed.statement.transform(marked))
                    if COMMANDS[request.WhichOneof("command") or ""].writes:
                        lines.append(writes.line(request, "main"))
    assert len(set(lines)) > 500
    assert [line for line in lines if "s3cret" in line] == []


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("statement", ["UPSERT ? ?", "UPDATE t SET s = ? WHERE id = ?"])
def test_a_prepared_statement_is_recorded(con: Any, statement: str, in_transaction: bool) -> None:
    con.autocommit = not in_transaction
    for number in range(12):
        con.execute(statement, [f"k{number}", 77])
        con.commit()
        assert con.last_revision == 6 + number
    assert texts(con, 12) == [statement] * 12


def test_a_transaction_has_each_statement_once_unless_it_was_rolled_back(con: Any) -> None:
    con.executescript(
        """BEGIN; PUT a 1; DRY RUN DELETE FROM u; EXPLAIN TRUNCATE u; SAVEPOINT s; DELETE FROM t; ROLLBACK TO s;
        PUT b 2; SELECT * FROM t; UPDATE u SET id = 1; COMMIT"""
    )
    assert texts(con) == ["PUT ? ?; UPDATE u SET id = ?"]


def test_long_texts_are_cut(con: Any) -> None:
    with con.transaction():
        for number in range(20):
            con.execute(f"UPDATE t AS t{number} SET s = " + " || ".join(["coalesce(upper(''), '')::text"] * 40))
    *first, last = texts(con)[0].split("; ")
    assert [(len(text), text[-1]) for text in first] == [(commit_statement_format.TEXT_MAX, "…")] * 4
    assert last == "…"


def test_a_malformed_request_is_printed() -> None:
    sources = [pb.Source(kind=kind, query=at) for kind in (pb.Source.INNER, pb.Source.QUERY) for at in (0, 9)]
    where = pb.Expression(steps=[pb.Step(op=pb.OP_ADD)])
    delete = pb.DeleteRowsCommand(namespace="a\tb\nc", sources=sources, where=where)
    request = pb.Request(delete_rows=delete, queries=[pb.SelectCommand(sources=sources)])
    (line,) = commit_statement_format.parsed(writes.line(request, ""))
    assert line.names == ["a b c"] and line.text.endswith("WHERE …")
