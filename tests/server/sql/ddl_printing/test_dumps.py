"""A dump by pg_dump gives the same answers in KVQL and in PostgreSQL."""

from __future__ import annotations

import random
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from kvql_shell.main import main

from kvql.client import connect
from tests import needs
from tests.postgres import cluster
from tests.repetitions import enough
from tests.server.frontends.postgres import port
from tests.server.sql.ddl_printing import schemas
from tests.server.sql.ddl_printing.schemas import answer, behaviour, inserts, plain

pytestmark = pytest.mark.long
TABLES = [f"t{seed}" for seed in range(4)]
ONLY_KVQL = r"""QUALIFY|max\(doc|^postgres.*(doc\.\w|[ (][\[{]|36h|\^=|'Bern')|^kvql:.*'Bern'"""
"""Matches the views that PostgreSQL refuses."""


class Dump(NamedTuple):
    text: str
    views: dict[str, str]
    answers: dict[str, Any]
    programs: Path


@pytest.fixture(scope="module")
def dump() -> Iterator[Dump]:
    programs = cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)
    with port.started() as server, server.connect() as connection:
        client = connection._client
        views = schemas.create_views(client, seed=2, count=5)
        for seed, name in enumerate(TABLES):
            schemas.create_table(client, name, random.Random(seed))
        client.run("CREATE TABLE counting (id integer PRIMARY KEY, doc json CHECK (doc.n > 0))")
        client.run("INSERT INTO counting DEFAULT VALUES")
        variables = port.environment(port.options(server))
        text = subprocess.run([programs / "pg_dump", "-Ox"], env=variables, capture_output=True, text=True, check=True)
        answers = {name: answer(client, name) for name in views}
        yield Dump(
            text.stdout, views, answers | {one: behaviour(client, one, range(1, 20)) for one in TABLES}, programs
        )


def script_with(dump: Dump, views: dict[str, str]) -> str:
    """Return the dump without its other views."""
    return re.sub(r"(?s)CREATE VIEW public\.(v\w+) AS.*?;\n\n", lambda m: m[0] * (m[1] in views), dump.text)


@pytest.mark.timeout(400)
def test_kvql_loads_the_same_meaning(dump: Dump, tmp_path: Path) -> None:
    views = dict([*dump.views.items()][:: enough(3, soak=1)])  # test_meaning.py reads the texts of all views
    (tmp_path / "dump.sql").write_text(script_with(dump, views))
    assert main([str(tmp_path / "store"), "--create", "-f", str(tmp_path / "dump.sql")]) == 0
    with connect(tmp_path / "store") as target:
        assert [text for name, text in views.items() if answer(target, name) != dump.answers[name]] == []
        assert [name for name in TABLES if behaviour(target, name, range(1, 20)) != dump.answers[name]] == []


def test_postgresql_loads_the_same_meaning(dump: Dump) -> None:
    views = {name: text for name, text in dump.views.items() if not re.search(ONLY_KVQL, text)}
    script = script_with(dump, views)
    with cluster.started(dump.programs) as postgres:
        postgres.run(script)
        assert postgres.run("INSERT INTO counting DEFAULT VALUES RETURNING id") == "2\n"
        rows = postgres.answers([("", f"SELECT * FROM {name}") for name in views])
        found = {name: sorted(plain(one), key=repr) for name, one in zip(views, rows, strict=True)}
        assert [(text, found[name]) for name, text in views.items() if found[name] != dump.answers[name][1]] == []
        for name in TABLES:
            attempts = [f"DO $$ BEGIN {one}; EXCEPTION WHEN OTHERS THEN END $$;" for one in inserts(name, range(1, 20))]
            postgres.run("\n".join(attempts))
            [kept] = postgres.answers([("", f"SELECT * FROM {name}")])
            assert sorted(plain(kept), key=repr) == dump.answers[name][1][1]
