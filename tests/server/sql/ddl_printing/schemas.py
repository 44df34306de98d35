"""Schemas whose definitions depend on their dialect, and the ways in which they reach another store."""

from __future__ import annotations

import json
import random
from collections.abc import Iterator
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

from kvql.client import Client
from kvql.errors import Error
from kvql.files.definitions.steps import Step
from kvql.language.dialects import FROZEN, KVQL, POSTGRES, Dialect
from kvql.parser import parse
from kvql.values import Json

DIALECTS = (KVQL, POSTGRES)
WRITERS = (FROZEN, KVQL, POSTGRES)
TABLES = [
    'CREATE TABLE "Teams" (id int PRIMARY KEY, "Title" text, "order" int)',
    """CREATE TABLE race (id int PRIMARY KEY, name text, team int, place int, laps int[], tags text[], doc jsonb,
        day date, at timestamp)""",
    "CREATE TABLE settings (key text PRIMARY KEY, value text)",
    "CREATE VIEW base AS SELECT id, laps, place FROM race",
]
ROWS = [
    """INSERT INTO "Teams" VALUES (1, 'red', 2), (2, NULL, 1), (7, 'blue', NULL)""",
    """INSERT INTO race VALUES
        (1, 'ann', 1, NULL, '{10,20}', '{a,b}', '{"city": "Ulm", "size": 3, "open": true,
            "items": [{"sku": "x", "n": 2}, {"sku": "y", "n": 1}]}', '2020-01-02', '2020-01-02 03:04:05'),
        (2, 'ben', 2, 5, '{30,40,45}', '{c}', '{"city": null, "size": 1}', '2020-02-03', '2020-07-01 23:00'),
        (3, 'cy', NULL, 2, '{50,5}', '{d,e,f}', '{"size": 9}', NULL, NULL),
        (4, 'dan', 1, 1, NULL, NULL, NULL, '2019-12-31', '2019-12-31 00:00')""",
    "INSERT INTO settings VALUES ('a', 'x'), ('b', NULL), ('c', 'y')",
]
LATER = ['ALTER TABLE "Teams" ADD name text, ADD place int', "ALTER TABLE race ADD extra int DEFAULT 1"]
"""New columns, which the views must not see."""
VIEWS = [line for line in Path(__file__).with_name("views.sql").read_text().splitlines() if line[:2] != "--"]


def run(client: Client, text: str, dialect: Dialect = KVQL) -> list[tuple[Any, ...]]:
    [statement] = parse(text, postgres=dialect.postgres)
    return list(Step(statement, dialect).run(client).rows)


def number(chance: random.Random, depth: int = 2) -> str:
    """Return an expression for a number from the columns of ``race``."""
    if not depth:
        position = chance.choice(["1", "2", "3", "id", "id - 2", "id - 4"])
        return chance.choice(["id", "place", "3", f"laps[{position}]", f"length(tags[{position}] || name)"])
    a, b = number(chance, depth - 1), number(chance, chance.randrange(depth))
    forms = [f"{a} + {b}", f"{a} - ({b})", f"({a}) * 2", f"coalesce({a}, {b})", f"(ARRAY[{a}, {b}, 7])[1]"]
    return chance.choice([*forms, f"CASE WHEN {condition(chance, depth - 1)} THEN {a} ELSE {b} END", f"abs({a})"])


def condition(chance: random.Random, depth: int = 1) -> str:
    a, b = number(chance, depth), number(chance, 0)
    return chance.choice(
        [f"{a} > {b}", f"{a} <> {b}", f"{a} IS NULL", f"NOT {a} IN ({b}, 10)", f"{a} BETWEEN 2 AND 30"]
    )


def query(chance: random.Random) -> str:
    order = f"{number(chance, 1)} + id - id {chance.choice(['ASC', 'DESC'])}, id"
    source = chance.choice(["race", "(SELECT * FROM race) AS r", "(SELECT r.* FROM race r) AS s"])
    return (
        f"SELECT id, {number(chance)} AS n FROM {source} WHERE {condition(chance)} OR id < 3 ORDER BY {order} LIMIT 2"
    )


def create_views(client: Client, seed: int, count: int, step: int = 1) -> dict[str, str]:
    """Create the tables and their views. Return the dialect and the query of each view."""
    for text in TABLES + ROWS:
        run(client, text, POSTGRES)
    chance, views = random.Random(seed), {}
    for at, text in enumerate([*VIEWS[::step], *[query(chance) for _ in range(count)]]):
        for dialect in WRITERS:
            name = f"v{at}_{dialect.name}"
            try:
                if dialect is KVQL:  # a view accepts a mistake that its query would be refused for
                    run(client, text)
                run(client, f"CREATE VIEW {name} {'(first) ' * (at % 3 == 0)}AS {text}", dialect)
                run(client, f"SELECT * FROM {name}")
            except Error:
                run(client, f"DROP VIEW IF EXISTS {name}")
            else:
                views[name] = f"{dialect.name}: {text}"
    for text in LATER:
        run(client, text)
    return views


def create_table(client: Client, name: str, chance: random.Random) -> None:
    """Create a table whose parts were declared in both dialects."""
    columns = "id int PRIMARY KEY, name text, place int, laps int[], tags text[]"
    run(client, f"CREATE TABLE {name} ({columns})", chance.choice(WRITERS))
    for at in range(2):
        for text in (
            f'ALTER TABLE {name} ADD "Made {at}" bigint GENERATED ALWAYS AS ({number(chance)}) STORED',
            f"ALTER TABLE {name} ADD first{at} int DEFAULT (ARRAY[4, 5, 6])[{chance.randrange(1, 4)}]",
            f"ALTER TABLE {name} ADD CHECK ({condition(chance)} OR id % 2 = {at})",
        ):
            run(client, text, chance.choice(WRITERS))
    index = f"CREATE UNIQUE INDEX {name}_lap ON {name} ((laps[{chance.randrange(1, 3)}]), place DESC) WHERE id > 1"
    run(client, index, chance.choice(WRITERS))


def inserts(name: str, ids: range) -> Iterator[str]:
    chance = random.Random(ids.start)
    for one in ids:
        laps = ",".join([str(chance.choice([1, 10, 40])) for _ in range(3)])
        values = f"{one}, 'ann', {chance.choice(['1', '2', 'NULL'])}, '{{{laps}}}', '{{a,bb,ccc}}'"
        yield f"INSERT INTO {name} (id, name, place, laps, tags) VALUES ({values})"


def behaviour(client: Client, name: str, ids: range) -> list[Any]:
    """Return the outcome of some INSERTs, and then the rows and the order of the index."""
    codes = []
    for text in inserts(name, ids):
        try:
            codes.append(str(run(client, text)))
        except Error as e:
            codes.append(e.sqlstate)
    [(index,)] = run(client, f"SELECT indexdef FROM pg_indexes WHERE indexname = '{name}_lap'")
    return [codes, answer(client, name), "place DESC" in index]


def plain(value: Any) -> Any:
    """Return a value as JSON would give it back."""
    if isinstance(value, Json):
        return plain(json.loads(value.text))
    if isinstance(value, list | tuple):
        return [plain(one) for one in value]
    if isinstance(value, dict):
        return {name: plain(value[name]) for name in sorted(value)}
    if isinstance(value, date | datetime):
        return value.isoformat()[:19].removesuffix("T00:00:00")
    if isinstance(value, str):
        return value.removesuffix("T00:00:00")
    return round(float(value), 9) if type(value) in (int, float, Decimal) else value


def answer(client: Client, name: str) -> Any:
    try:
        result = client.run(f"SELECT * FROM {name}")
        return [one.name for one in result.columns or ()], sorted(plain(list(result.rows)), key=repr)
    except Error as e:
        return e.message
