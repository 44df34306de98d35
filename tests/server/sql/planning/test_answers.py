"""The statements in ``answers/`` have PostgreSQL's results under its rules, with rows and with columns.

After ``--`` stands the result of a line: rows apart by ``;`` and values by ``|``, or the code of an error.
Other lines must succeed. A long test checks these results on a real PostgreSQL.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg
import pytest
from kvql_server.executor import step

import kvql
from kvql.compiler import compile_statement
from kvql.compiler.parameters import Parameters
from kvql.language.dialects import POSTGRES
from kvql.parser import parse
from tests import needs
from tests.postgres import cluster
from tests.server.timed import TimedStore
from tests.soak import columns

FILES = sorted(Path(__file__).with_name("answers").glob("*.sql"))
each_file = pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)


def shown(value: Any) -> str:
    return "" if value is None else "ft"[value] if type(value) is bool else str(value)


def check(path: Path, run: Callable[[str], list[Any]]) -> None:
    wrong = []
    for line in filter(None, path.read_text().splitlines()):
        text, has_result, expected = line.partition(" -- ")
        try:
            found = ";".join(["|".join(map(shown, row)) for row in run(text)]) or "no rows"
        except (kvql.Error, psycopg.Error) as e:
            if not has_result:
                raise
            found = str(e.sqlstate)
        if has_result and found != expected:
            wrong.append(f"{line}\n  found {found}")
    assert not wrong, "\n".join(wrong)


def on_store(store: TimedStore, text: str) -> list[Any]:
    rows: list[Any] = []
    for statement in parse(text, postgres=True):
        parameters = Parameters.of(None)
        parameters.dialect = POSTGRES
        request = compile_statement(statement, parameters)
        request.time_zone = "Europe/Berlin"
        result = step(store.executor.execute(request, store.first.lane, store.first.principal, store.executor.work()))
        rows = list(result.rows or ())
    return rows


@each_file
@pytest.mark.parametrize("on_columns", [False, pytest.param(True, marks=pytest.mark.long)])
def test_statements_have_these_results(path: Path, tmp_path: Path, on_columns: bool) -> None:
    with (
        closing(TimedStore("hashtable" if on_columns else "memory", tmp_path)) as store,
        columns.forced(columns.SMALL) if on_columns else columns.without(),
    ):
        check(path, lambda text: on_store(store, text))


@pytest.fixture(scope="module")
def postgres() -> Iterator[psycopg.Connection[Any]]:
    with cluster.started(cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)) as started:
        folder = started.run("SHOW unix_socket_directories").strip()
        with psycopg.connect(host=folder, port=5432, user="postgres", dbname="postgres", autocommit=True) as connection:
            yield connection


@each_file
@pytest.mark.long
def test_postgresql_has_them_too(path: Path, postgres: psycopg.Connection[Any]) -> None:
    def run(text: str) -> list[Any]:
        cursor = postgres.execute(text.encode())
        while cursor.nextset():
            pass
        return cursor.fetchall() if cursor.description else []

    run("DROP SCHEMA public CASCADE; CREATE SCHEMA public; SET TIME ZONE 'Europe/Berlin'")
    check(path, run)
