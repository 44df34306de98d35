"""The data of the comparison: tables in PostgreSQL, and namespaces with the same rows in KVQL.

A NULL in a table is a ``null`` or an absent field in a document. Arrays and objects contain no ``null``, because only
PostgreSQL tells it from NULL. Their numbers are whole, and arrays have items of one type.
"""

from __future__ import annotations

import json
from random import Random
from typing import Any

# The types of the generator. TAGS is an array of texts, ITEMS an array of objects, and PREFS an object. STAMP is a time
# in a document, where it is a text.
INT, NUM, TEXT, BOOL, TIME = "int", "numeric", "text", "boolean", "timestamptz"
TAGS, ITEMS, PREFS, STAMP = "tags", "items", "prefs", "stamp"

TABLES = {
    "users": {"id": INT, "name": TEXT, "city": TEXT, "age": INT, "active": BOOL, "tags": TAGS, "prefs": PREFS},
    "orders": {"id": INT, "customer": TEXT, "status": TEXT, "total": NUM, "placed": STAMP, "items": ITEMS},
    "events": {"id": INT, "customer": TEXT, "kind": TEXT, "amount": INT, "happened": STAMP},
    "products": {"id": INT, "sku": TEXT, "price": NUM, "stock": INT, "added": TIME, "tags": TAGS},
    "staff": {"id": INT, "boss": INT, "name": TEXT, "city": TEXT, "active": BOOL},
    "nobody": {"id": INT, "name": TEXT},
}
DECLARED = ("products", "staff", "nobody")
_KEYS = {
    "users": ("ann", "bob", "cem", "dee", "eve", "fay"),
    "orders": tuple(f"o{n}" for n in range(1, 8)),
    "events": tuple(f"e{n}" for n in range(1, 9)),
    "products": ("pen", "ink", "pad", "cup"),
    "staff": ("ann", "cem", "gus", "hal", "ida"),
    "nobody": (),
}
TIMES = (
    "2020-01-31T23:30:00Z", "2020-02-01T08:00:00Z", "2020-02-01T17:15:30Z", "2020-02-29T00:00:00Z",
    "2020-03-29T01:30:00Z", "2021-01-03T12:00:00Z",
)  # fmt: skip
WORDS = {
    "name": ("ann", "Ann", "Bob Lee", "cem", ""),
    "city": ("Ulm", "Bern", "Oslo"),
    "customer": ("ann", "ann", "bob", "cem", "zed"),
    "status": ("new", "paid"),
    "kind": ("view", "buy", "new"),
    "sku": ("pen", "ink", "pad"),
    "tags": ("vip", "new", "pen"),
    "theme": ("dark", "new"),
}


def rows(seed: int) -> dict[str, dict[str, dict[str, Any]]]:
    """Return the documents of each namespace by key. The first of each has all fields."""
    r = Random(seed)
    return {
        table: {
            key: {
                name: None if number and r.random() < 0.12 else _value(r, name, kind)
                for name, kind in columns.items()
                if not number or r.random() > 0.08
            }
            for number, key in enumerate(_KEYS[table])
        }
        for table, columns in TABLES.items()
    }


def _value(r: Random, name: str, kind: str) -> Any:
    if kind == TAGS:
        return r.choices(WORDS["tags"], k=r.randrange(4))
    if kind == ITEMS:
        return [_some(r, sku=r.choice(WORDS["sku"]), qty=r.randint(1, 3)) for _ in range(r.randrange(4))]
    if kind == PREFS:
        return _some(r, theme=r.choice(WORDS["theme"]), size=r.randint(1, 3), mail={"weekly": r.random() < 0.5})
    if kind == TEXT:
        return r.choice(WORDS[name])
    numbers = (1, 2, 3, 4, 5) if name in ("id", "boss") else (-2, 0, 1, 2, 3, 3, 7)
    return r.choice({INT: numbers, NUM: (0.5, 1.5, 2.0, 2.25, 10.75), BOOL: (True, False)}.get(kind, TIMES))


def _some(r: Random, **members: Any) -> dict[str, Any]:
    return {name: value for name, value in members.items() if r.random() < 0.85}


def _columns(table: str) -> str:
    types = {TAGS: "jsonb", ITEMS: "jsonb", PREFS: "jsonb", STAMP: "text", INT: "integer"}
    return ", ".join(f"{name} {types.get(kind, kind)}" for name, kind in TABLES[table].items())


def for_postgres(seed: int, *, backwards: bool = False) -> str:
    out = []
    for table, documents in rows(seed).items():
        listed = json.dumps(
            [{"key": key, **document} for key, document in documents.items()][:: -1 if backwards else 1]
        )
        out += [
            f"DROP TABLE IF EXISTS {table}",
            f"CREATE TABLE {table} (key text PRIMARY KEY, {_columns(table)})",
            f"INSERT INTO {table} SELECT * FROM jsonb_populate_recordset(NULL::{table}, '{listed}')",
            f"ANALYZE {table}",
        ]
    return ";\n".join(out)


def for_kvql(seed: int) -> list[str]:
    """Return the statements that fill a store. Odd seeds also create indexes."""
    out = [f"CREATE TABLE {table} ({_columns(table)})" for table in DECLARED]
    for table, documents in rows(seed).items():
        out += [f"INSERT INTO {table} (key, value) VALUES ('{k}', {json.dumps(v)})" for k, v in documents.items()]
    if seed % 2:
        out += [f"CREATE INDEX ON {on}" for on in ("orders (customer)", "users (id)", "staff (city, id)")]
    return out
