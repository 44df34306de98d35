"""Tables with every kind of JSON value, and generated statements for them."""

from __future__ import annotations

import random
from pathlib import Path

VALUES = [
    "null", "5", "5.0", "-2.5", "0", "10", "true", "false", '""', '"x"', '"5"', '"null"', '"true"', '"[1]"',
    r'"{\"a\": 1}"', '"{a,b}"', "[]", "[1]", "[null]", '[null, "[1]", 5]', '["a", "x"]', "[[1], {}]", "{}",
    '{"a": null}', '{"a": 5}', '{"a": "5"}', '{"a": "[1]", "b": null}', '{"a": [null, 1], "b": {"a": null}}',
    '{"b": true, "aa": "x"}',
]  # fmt: skip
_ROWS = [f"({at}, '{one}', '{VALUES[at * 7 % len(VALUES)]}')" for at, one in enumerate(VALUES)]
SETUP = [
    "DROP TABLE IF EXISTS docs, notes, mixed CASCADE",
    "CREATE TABLE docs (id integer PRIMARY KEY, j jsonb, k jsonb)",
    f"INSERT INTO docs VALUES {', '.join(_ROWS)}, (40, NULL, 'null'), (41, 'null', NULL), (42, NULL, NULL)",
    "CREATE INDEX ON docs (k)",
    "CREATE TABLE notes (id integer PRIMARY KEY, j jsonb NOT NULL UNIQUE DEFAULT 'null', p json, ja jsonb[], t text)",
    """INSERT INTO notes VALUES (1, '"[1]"', '"[1]"', ARRAY['null'::jsonb, NULL, '"[1]"', '[1]'], '[1]'),
        (2, '[1]', 'null', '{null,"null",5}', 'null'), (3, '5', NULL, NULL, NULL)""",
]
MANY_ROWS = [
    "CREATE TABLE mixed (id integer PRIMARY KEY, j jsonb, k jsonb, n jsonb, d jsonb, items jsonb)",
    """INSERT INTO mixed SELECT g, j, k, CASE WHEN g % 50 = 0 THEN 'null' ELSE to_jsonb(g % 9) END,
        jsonb_build_object('a', nullif(g % 7, 0), 'b', jsonb_build_object('a', nullif(g % 3, 0))),
        jsonb_build_array(g % 2, nullif(g % 4000, 0))
        FROM generate_series(1, 17000) g JOIN docs ON docs.id = g % 43""",
]

_FORMS = {
    "json": [
        "({json} -> {name})", "({json} -> {position})", "({json} #> {path})", "({json})[{name}]",
        "({json})[{position}]", "coalesce({json}, {either})", "nullif({json}, {either})", "greatest({json}, {either})",
        "CASE WHEN {truth} THEN {json} ELSE {either} END", "({json} || {either})", "to_jsonb({json})",
        "to_jsonb({text})", "jsonb_build_object('a', {json})", "jsonb_build_array({json}, {text})",
        "jsonb_strip_nulls({json})", "jsonb_extract_path({json}, {name})", "jsonb_path_query_first({json}, {search})",
        "jsonb_path_query_array({json}, {search})", "({json}::text::jsonb)", "({json}::json::jsonb)",
        "jsonb_set('{{\"a\": 1}}', {path}, {either})", "(ARRAY[{json}, {json}])[2]", "(SELECT {json})",
    ],
    "text": [
        "({json} ->> {name})", "({json} ->> {position})", "({json} #>> {path})", "jsonb_typeof({json})",
        "({json}::text)", "concat({json}, '|')", "format('%s', {json})",
    ],
    "truth": [
        "({json} {sign} {either})", "({json} IS NULL)", "({json} IS NOT NULL)", "(NOT {truth})",
        "({json} IS DISTINCT FROM {either})", "({json} IN ({either}, {either}))", "({json} NOT IN ({either}))",
        "({json} BETWEEN {either} AND {either})", "({json} @> {either})", "({json} <@ {either})", "({json} ? {name})",
        "({json} ?| '{{a,x}}')", "({json} @? {search})", "({json} = ANY (ARRAY[{json}, {json}]))",
        "({json} IN (SELECT k FROM docs WHERE id < 9))", "({json} > ALL (SELECT k FROM docs WHERE id < 3))",
    ],
}  # fmt: skip
_WORDS = {
    "name": ["'a'", "'a'", "'b'", "'x'"],
    "position": ["0", "1", "-1"],
    "path": ["'{a}'", "'{a,0}'", "'{0}'", "'{b,a}'", "'{}'"],
    "search": ["'$'", "'$.a'", "'$[*]'", "'$.* ? (@ == null)'"],
    "sign": ["=", "=", "<>", "<", "<=", ">", ">="],
    "row": [str(at) for at in range(len(VALUES))],
}
_TOTALS = [
    "SELECT count(*), sum(id) FROM mixed WHERE {truth}",
    "SELECT count({json}), count({text}) FROM mixed",
    "SELECT min(id), count(*) FROM mixed GROUP BY {json} ORDER BY 1",
    "SELECT id, {json} FROM mixed ORDER BY {column} DESC, id LIMIT 3",
    "SELECT count(*), count(e), count(e -> 0) FROM mixed, jsonb_array_elements(items) e WHERE id > {row}00",
]


class _Parts:
    """Gives ``format_map`` a new random part for each name in a form."""

    def __init__(self, chance: random.Random, depth: int, columns: str) -> None:
        self._chance = chance
        self._depth = depth
        self._columns = columns

    def __getitem__(self, kind: str) -> str:
        chance = self._chance
        if kind in _WORDS:
            return chance.choice(_WORDS[kind])
        if kind == "column":
            return chance.choice(["j", "k", "j -> 'a'", "k -> 0", f"coalesce(j -> 'b', {self['json']})"])
        if kind == "either":
            return f"'{chance.choice(VALUES)}'" if chance.random() < 0.5 else self["json"]
        if kind == "json" and (self._depth <= 0 or chance.random() < 0.3):
            return chance.choice([*self._columns, "'null'::jsonb", f"'{chance.choice(VALUES)}'::jsonb"])
        return chance.choice(_FORMS[kind]).format_map(_Parts(chance, self._depth - 1, self._columns))


def for_many_rows(seed: int, count: int) -> list[str]:
    chance = random.Random(seed)
    return [chance.choice(_TOTALS).format_map(_Parts(chance, chance.randint(1, 2), "jknndd")) for _ in range(count)]


def written() -> list[list[str]]:
    """Return series of statements. The result of the last one counts."""
    lines = Path(__file__).with_name("documents.sql").read_text(encoding="utf-8").splitlines()
    return [line.split("; ") for line in lines if line and not line.startswith("--")]
