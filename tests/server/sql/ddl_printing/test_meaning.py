"""Definitions keep their meaning through SHOW CREATE TABLE, ``kvql copy`` and EXPORT, from each dialect to each."""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kvql_shell.main import main

from kvql.client import Client, connect
from kvql.errors import Error
from kvql.language.dialects import FROZEN, KVQL, POSTGRES, Dialect, by_pragma
from tests.repetitions import enough
from tests.server.sql.ddl_printing import schemas
from tests.server.sql.ddl_printing.schemas import DIALECTS, answer, behaviour, run

COMMENT = "changed meaning"
each_dialect = pytest.mark.parametrize("reader", DIALECTS, ids=lambda one: one.name)


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Path, dict[str, str], dict[str, Any]]]:
    folder = tmp_path_factory.mktemp("definitions") / "source"
    with connect(folder) as client:
        views = schemas.create_views(client, seed=1, count=enough(5, soak=15))
        answers = {name: answer(client, name) for name in views}
    assert {text.partition(": ")[2] for text in views.values()} >= set(schemas.VIEWS)
    yield folder, views, answers


def declare(source: Client, target: Client, name: str, reader: Dialect) -> str:
    """Run the statements of SHOW CREATE TABLE, and return their text."""
    statements = [text for (text,) in run(source, f'SHOW CREATE TABLE "{name}"', reader)]
    dialect = reader
    for text in statements:
        if text.startswith("PRAGMA rules = "):
            dialect = by_pragma(text.removeprefix("PRAGMA rules = ").rstrip(";"))
            continue
        try:
            run(target, text, dialect)
        except Error as e:
            return f"{text} {e.message}"
    return " ".join(statements)


@pytest.mark.long
@each_dialect
def test_a_shown_view_gives_the_same_answer(source: Any, reader: Dialect) -> None:
    folder, views, answers = source
    with connect(folder) as client, connect(":memory:") as target:
        for text in schemas.TABLES + schemas.ROWS + schemas.LATER:
            run(target, text, POSTGRES)
        texts = {name: declare(client, target, name, reader) for name in views}
        found = {name: answer(target, name) for name in views}
    doubted = [views[name] for name, text in texts.items() if COMMENT in text]
    # KVQL's own port refuses a constant subscript below 1, which can only give NULL
    refused = [name for name in views if "SQL arrays count from 1" in texts[name]]
    assert all(views[name].startswith("postgres: ") and reader is KVQL for name in refused)
    wrong = [name for name in views if found[name] != answers[name] and COMMENT not in texts[name]]
    wrong = [name for name in wrong if name not in refused]
    assert [(views[name], texts[name], found[name], answers[name]) for name in wrong] == []
    assert [text for text in doubted if "AT TIME ZONE" not in text and "<<" not in text] == []


@pytest.mark.long
def test_a_copied_view_gives_the_same_answer(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A copy runs the texts of SHOW CREATE TABLE, and the test above checks these for all views."""
    folder = tmp_path / "source"
    with connect(folder) as client:
        views = schemas.create_views(client, seed=1, count=enough(0, soak=15), step=enough(6, soak=1))
        answers = {name: answer(client, name) for name in views}
    assert main(["copy", "--all", str(folder), str(tmp_path / "copy"), "--create"]) == 0, capsys.readouterr().err
    with connect(tmp_path / "copy") as target:
        assert [views[name] for name in views if answer(target, name) != answers[name]] == []


@pytest.mark.long
@pytest.mark.parametrize("way", ["kvql", "postgres", "copy", "export"])
@pytest.mark.parametrize("seed", range(enough(1, soak=3)))
def test_a_table_accepts_and_computes_the_same(tmp_path: Path, seed: int, way: str) -> None:
    with connect(tmp_path / "a", files=tmp_path) as client:
        schemas.create_table(client, "t", random.Random(seed))
        before = behaviour(client, "t", range(1, 9))
        client.run("EXPORT t TO 't.kvql'")
    if way == "copy":
        assert main(["copy", "--all", str(tmp_path / "a"), str(tmp_path / "b"), "--create"]) == 0
    with connect(tmp_path / "a") as client, connect(tmp_path / "b", files=tmp_path) as target:
        if way == "export":
            target.run("IMPORT FROM 't.kvql' INTO t")
        elif way != "copy":
            assert COMMENT not in declare(client, target, "t", KVQL if way == "kvql" else POSTGRES)
            assert behaviour(target, "t", range(1, 9)) == before
        assert behaviour(target, "t", range(9, 30)) == behaviour(client, "t", range(9, 30))


def test_the_texts_follow_the_rules_of_the_reader() -> None:
    with connect(":memory:") as client:
        run(client, "CREATE TABLE Race (id int, laps int[])")
        run(client, "CREATE VIEW own AS SELECT *, laps[1] AS lap FROM Race ORDER BY id")
        run(client, 'CREATE VIEW other AS SELECT laps[1] FROM "Race" ORDER BY id DESC', POSTGRES)
        assert run(client, "SHOW CREATE VIEW own", POSTGRES) == [
            ('CREATE VIEW own (id, laps, lap) AS SELECT id, laps, laps[1] AS lap FROM "Race" ORDER BY id;',)
        ]
        assert run(client, "SHOW CREATE VIEW other") == [
            ("CREATE VIEW other (laps) AS SELECT laps[1] FROM Race ORDER BY id DESC;",)
        ]


def test_a_time_as_text_needs_no_translation() -> None:
    with connect(":memory:") as client:
        run(client, "CREATE TABLE t (at timestamp, CHECK (at::text LIKE '% 00:00:00'))", POSTGRES)
        result = client.run("SHOW CREATE TABLE t")
        assert COMMENT not in next(iter(result.rows))[0]
        assert not result.notices


def test_a_primary_key_does_not_begin_to_count() -> None:
    with connect(":memory:") as client, connect(":memory:") as target:
        run(client, "CREATE TABLE t (id integer PRIMARY KEY, n int)", POSTGRES)
        declare(client, target, "t", KVQL)
        with pytest.raises(Error) as failure:
            target.run("INSERT INTO t (n) VALUES (1)")
        assert failure.value.sqlstate == "23502"


def test_the_catalog_shows_a_counting_key_to_a_dump() -> None:
    query = "SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef JOIN pg_attribute ON attrelid = adrelid AND atthasdef"
    with connect(":memory:") as client:
        run(client, "CREATE TABLE t (id integer PRIMARY KEY)")
        assert (run(client, query), run(client, query, POSTGRES)) == ([], [("nextval('t_id_seq'::regclass)",)])


@pytest.mark.long
def test_a_view_keeps_its_answer_after_renames() -> None:
    """Each table gets the name of the next one, and each column that of its neighbour."""
    with connect(":memory:") as client:
        views = schemas.create_views(client, seed=1, count=0, step=5)
        answers = {name: answer(client, name) for name in views}
        tables = [name for name, kind, _ in run(client, "SHOW TABLES") if kind == "table"]
        for table in tables:
            columns = [name for kind, name, _ in run(client, f'DESCRIBE "{table}"') if kind == "field"]
            for old, new in zip([*columns, "spare"], ["spare", *columns], strict=True):
                run(client, f'ALTER TABLE "{table}" RENAME "{old}" TO "{new}"')
        for old, new in zip([*tables, "spare"], ["spare", *tables], strict=True):
            run(client, f'ALTER TABLE "{old}" RENAME TO "{new}"')
        present = {name: answer(client, name) for name in views}
        # as in PostgreSQL, a whole row has the new names
        assert [text for name, text in views.items() if present[name] != answers[name] and "to_json(" not in text] == []
        for reader in DIALECTS:
            wrong = []
            for name in views:
                lines = [text for (text,) in run(client, f"SHOW CREATE VIEW {name}", reader)]
                [text] = [line for line in lines if not line.startswith("PRAGMA")]
                rules = FROZEN if "kvql_0_10" in lines[0] and lines[0] != text else reader
                run(client, text.replace(f"VIEW {name} ", "VIEW shown ", 1), rules)
                if COMMENT not in text and answer(client, "shown") != present[name]:
                    wrong.append((views[name], text))
                run(client, "DROP VIEW shown")
            assert wrong == []


def test_an_expression_without_a_translation_is_reported() -> None:
    with connect(":memory:") as client:
        run(client, "CREATE TABLE t (at timestamp, CHECK (at::text LIKE '%T00:00:00Z'))", FROZEN)
        client.dialect = POSTGRES
        result = client.run("SHOW CREATE TABLE t")
        assert f"/* {COMMENT}" in next(iter(result.rows))[0]
        assert [one.message[:45] for one in result.notices] == ["the printed definition may behave differently"]
