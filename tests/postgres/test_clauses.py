"""Under PostgreSQL's rules, ``clauses.sql`` gives its rows or error codes, and ``described.sql`` its types."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg
import pytest

from kvql import parser
from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.support.stepping import step
from kvql.values.sql_types import BY_OID
from tests import needs
from tests.postgres import cluster, compare
from tests.server.frontends.postgres import port
from tests.server.timed import TimedStore
from tests.soak import columns

pytestmark = pytest.mark.long


def answer(store: TimedStore, text: str) -> list[Any] | str:
    try:
        request = compile_statement(parser.parse(text, postgres=True)[0])
        request.postgres = True
        session, executor = store.first, store.executor
        return list(step(executor.execute(request, session.lane, session.principal, executor.work())).rows)
    except Error as e:
        return f"{e.sqlstate} {e.message}"


@pytest.fixture(scope="module")
def postgres() -> Iterator[cluster.Cluster]:
    with cluster.started(cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)) as started:
        yield started


def lines_of(name: str) -> list[list[str]]:
    return [part.splitlines() for part in Path(__file__).with_name(name).read_text().split("\n\n")]


def types_of(connection: Any, text: str) -> str:
    if (
        code := connection.pgconn.prepare(b"", text.encode()).error_field(psycopg.pq.DiagnosticField.SQLSTATE)
    ) is not None:
        return str(code.decode())
    found = connection.pgconn.describe_prepared(b"")
    each = map(found.param_type, range(found.nparams)), map(found.ftype, range(found.nfields))
    return " -> ".join([" ".join([BY_OID[oid].name for oid in oids]) for oids in each])


def test_parameters_and_columns_have_the_same_types(postgres: cluster.Cluster) -> None:
    [setup], statements = lines_of("described.sql")
    folder, found = postgres.run("SHOW unix_socket_directories").strip(), []
    with (
        port.started() as server,
        port.connect(server) as ours,
        psycopg.connect(host=folder, port=5432, user="postgres", dbname="postgres", autocommit=True) as theirs,
    ):
        for connection in (ours, theirs):
            connection.execute(setup)
            found.append([types_of(connection, text) for text in statements])
    wrong = ["\n  ".join(one) for one in zip(statements, *found, strict=True) if one[1] != one[2]]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("on_columns", [False, True])
def test_the_clauses_of_queries_mean_the_same(postgres: cluster.Cluster, tmp_path: Path, on_columns: bool) -> None:
    setup, queries = lines_of("clauses.sql")
    postgres.run(";".join(["DROP TABLE IF EXISTS sales, lines CASCADE", *setup]))
    expected = postgres.answers([("", query) for query in queries])
    with (
        closing(TimedStore("hashtable", tmp_path)) as store,
        columns.forced(columns.SMALL) if on_columns else columns.without(),
    ):
        wrong = [f"{line}: {found}" for line in setup if isinstance(found := answer(store, line), str)]
        for query, right in zip(queries, expected, strict=True):
            store("BEGIN")
            found = answer(store, query)
            store("ROLLBACK")
            if isinstance(right, str) or isinstance(found, str):
                is_same = right[:5] == found[:5]
            else:
                is_same = compare.are_equal(right, found, is_ordered=True)
            wrong += [] if is_same else [f"{query}: {found}, not {right}"]
    assert not wrong, "\n".join(wrong)
