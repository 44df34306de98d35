"""Generate cases for the indexes of documents and arrays: ``USING gin``, and those on a member as ``jsonb``."""

from __future__ import annotations

import json
from random import Random

from kvql_server.sql.expressions import gin_index_keys

from kvql.values import literal
from tests.twin.roads.cases import PAUSE, Case, Sent

_UUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a1"
_NAMES = ("a", "a", "a", "b", "1", "", "ü\x01")
_LISTS = (["a", "b"], ["1", "true"], [1, True], [["c"], [2.0]], [], None, "{a,1}", ' ["b"]', [{"a": 1}, "c", None])
"""Each is read as an array, so that ``&&`` does not fail."""
_LONG = {"a": [1] * gin_index_keys.LEAVES_MAX, "tags": ["c"]}
_SCALARS = (1, 1, 2, 1.0, 2.5, 0, "1", "a", "a", "b", "{a,b}", ' ["a"]', "null", "x" * 210, True, False, None)
_ITEMS = {
    "text": ("a", "b", "c", "1", "01", "true", "a "),
    "int": ("1", "2", "3", "01", "0"),
    "numeric": ("1", "1.0", "2.50", "2.5"),
    "uuid": (_UUID + "1", _UUID + "2", _UUID.upper() + "1"),
    "date": ("2024-01-01", "2024-1-2"),
}
_COLUMNS = {"labels": "text", "numbers": "int", "prices": "numeric", "owners": "uuid", "days": "date"}
_TABLE = (
    f"CREATE TABLE t (id int PRIMARY KEY, meta jsonb, {', '.join(f'{one} {type}[]' for one, type in _COLUMNS.items())})"
)
_INDEXES = (
    ("t USING gin (meta)", "t USING gin (meta jsonb_path_ops) WHERE id > 3", "t USING gin ((meta -> 'a'))"),
    ("t USING gin (labels, numbers)", "t USING gin (id, numbers, labels)"),
    ("t USING gin (prices, owners, days)",),
    ("t ((meta -> 'a'))", "t (id, (meta -> 'a'))", "t (meta)"),
    ("d USING gin (value)", "d USING gin (a, tags)"),
)
_DOCUMENTS = {
    "t": ("meta", "meta", "meta -> 'a'", "meta -> 'a'", "meta['a']", "meta -> 'a' -> 'b'", "meta['1']"),
    "d": ("value", "a", "tags", "a.b", "value -> 'a'"),
}


def _content(random: Random, depth: int = 2):
    chance = random.random()
    if not depth or chance < 0.3:
        return random.choice(_SCALARS)
    if chance < 0.55:
        return [_content(random, depth - 1) for _ in range(random.choice((0, 1, 1, 3)))]
    return {random.choice(_NAMES): _content(random, depth - 1) for _ in range(random.choice((0, 1, 1, 3)))}


def _document(random: Random):
    if random.random() < 0.2:
        return random.choice(([_content(random), _content(random)], 1, None))
    return {"tags": random.choice(_LISTS)} | {name: _content(random) for name in random.sample(_NAMES, 3)}


def _part_of(random: Random, content):
    """Return a value that ``content`` contains, or one of its members."""
    if type(content) is dict and content:
        names = random.sample([*content], random.randint(1, min(2, len(content))))
        if random.random() < 0.3:
            return _part_of(random, content.get("a", content[names[0]]))
        return {name: content[name] if random.random() < 0.7 else type(content[name] or "")() for name in names}
    return random.sample(content, 1) if type(content) is list and content else content


def _array(random: Random, type: str, counts=(0, 1, 1, 1, 2, 3)) -> str:
    items = [f'"{one}"' if " " in one else one for one in random.choices(_ITEMS[type], k=random.choice(counts))]
    text = "{" + ",".join(items + ["NULL"] * (random.random() < 0.1)) + "}"
    return "{" + text + "}" if items and random.random() < 0.1 else text


class _Maker:
    def __init__(self, random: Random, is_postgres: bool) -> None:
        self._random = random
        self._is_postgres = is_postgres
        self._known = [_document(random) for _ in range(12)] + ["a"] * is_postgres + [_LONG] * (random.random() < 0.3)

    def _json(self) -> str:
        return literal(json.dumps(self._random.choice(self._known))) + "::jsonb"

    def write(self, number: int) -> list[Sent]:
        random = self._random
        arrays = [literal(_array(random, one)) if random.random() < 0.9 else "NULL" for one in _COLUMNS.values()]
        changes = ", ".join([f"{name} = excluded.{name}" for name in random.sample(["meta", *_COLUMNS], 3)])
        row = f"{number}, {self._json()}, {', '.join(arrays)}"
        replaced = "DO UPDATE SET value = excluded.value"
        return [
            Sent(f"INSERT INTO t VALUES ({row}) ON CONFLICT (id) DO UPDATE SET {changes}"),
            Sent(f"INSERT INTO d VALUES ('k{number}', {self._json()}) ON CONFLICT (key) {replaced}"),
        ]

    def _condition(self, table: str):
        """Return a condition with § for its constant, and a function that draws the constant."""
        random = self._random
        if table == "t" and random.random() < 0.4:
            column, type = random.choice([*_COLUMNS.items(), ("labels", "text"), ("numbers", "int")])
            constant = random.choice(("§", "§", f"§::{type}[]", "§::varchar[]", "§::bigint[]", f"ARRAY[§::{type}]"))
            text = random.choice((f"{column} @> {constant}", f"{constant} <@ {column}", f"{column} && {constant}"))
            text = text.replace("@>", "=") if random.random() < 0.2 else text
            return text, lambda: random.choice(_ITEMS[type]) if "ARRAY" in text else _array(random, type)
        subject = f"({random.choice(_DOCUMENTS[table])})"
        listed = "tags" if table == "d" else "(meta -> 'tags')"
        exists = f"{subject} ? §" if self._is_postgres else f"jsonb_exists({subject}, §)"
        text, kind = random.choice((
            (f"{subject} @> §", "json"), (f"{subject} @> §::jsonb", "json"), (f"§::jsonb <@ {subject}", "json"),
            (f"{subject} = §::jsonb", "json"), (f"{subject} IN (§, '2')", "json"), (exists, "name"),
            (f"{subject} ?| §", "names"), (f"{subject} ?& §::text[]", "names"), (f"{listed} && §", "names"),
            (f"{listed} @> §", "names"), (f"{listed} @> §::int[]", "numbers"), (f"{subject} = §", "name"),
        ))  # fmt: skip
        return text, {
            "json": lambda: json.dumps(_part_of(random, random.choice(self._known))),
            "name": lambda: random.choice(_NAMES),
            "names": lambda: _array(random, "text"),
            "numbers": lambda: _array(random, "int"),
        }[kind]

    def queries(self, count: int, has_parameters: bool) -> list[Sent]:
        random, table = self._random, self._random.choice("ttd")
        condition, draw = self._condition(table)
        if table == "t":
            condition += random.choice(("", "", " AND id > 3", " OR id = 2", " OR labels @> '{c}'"))
        text = f"SELECT key FROM {table} WHERE {condition} ORDER BY key"
        if has_parameters:
            return [Sent(text.replace("§", "$1" if self._is_postgres else "?"), (draw(),)) for _ in range(count)]
        return [Sent(text.replace("§", literal(draw()))) for _ in range(count)]


def of_members(random: Random, forms: tuple[bool, ...], *, is_postgres: bool = False) -> Case:
    made = _Maker(random, is_postgres)
    setup = [Sent(_TABLE), Sent("CREATE NAMESPACE d")]
    setup += [sent for number in range(14) for sent in made.write(number)]
    statements = [PAUSE]
    for round in range(4):
        writes = [sent for _ in range(random.choice((1, 10))) for sent in made.write(random.randrange(16))]
        writes.append(Sent(f"DELETE FROM t WHERE id = {random.randrange(16)}"))
        # an error would end the transaction
        own = [Sent(f"SELECT key FROM {one} ORDER BY key") for one in ("t WHERE labels && '{a,1}'", "d WHERE a @> '1'")]
        statements += [Sent("BEGIN"), *writes, *own, Sent("COMMIT")] if round % 2 else writes[-5:]
        statements += [PAUSE] * (round == 2)
        for count in (7, 2, 2, 2):
            statements += made.queries(count, random.choice(forms))
    indexes = [f"CREATE INDEX ON {random.choice(some)}" for some in _INDEXES]
    return Case(tuple(setup), tuple(statements), tuple(indexes), is_postgres, namespace="d")
