"""A table with a column of each type, and statements for it whose results depend on PostgreSQL's rules."""

from __future__ import annotations

from pathlib import Path

SETUP = [
    "DROP TABLE IF EXISTS things",
    """CREATE TABLE things (
        id integer PRIMARY KEY, s smallint, i integer, big bigint, n numeric(8, 2), r real, f float8, b boolean,
        t text, v varchar(8), y bytea, u uuid, d date, tm time, ts timestamp, tz timestamptz,
        iv interval, ia integer[], ta text[], da date[], j jsonb)""",
    r"""INSERT INTO things VALUES
        (1, 2, 7, 5000000000, 2.5, 0.5, 2.5, true, 'Zoë (a cat)', 'ab', '\x00ff',
         'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11',
         '2026-01-31', '9:30', '2026-03-28 12:30', '2026-03-28 23:30:00.75Z', '1 mon 2 days 03:00', '{1,2,3}',
         '{007,"a b",NULL}', '{2026-01-31}', '{"a": "x", "b": [1, 2], "c": {"k": "v", "n": 3}}'),
        (2, -3, -20, 9, 10, 1.25, 0.1, false, '007', '', '', '00000000-0000-0000-0000-000000000001', '2024-02-29',
         '23:59:59.5', '2026-07-01 00:00', '2026-07-01 00:00+01', '-90 minutes', '{}', '{}', '{}', '"five"')""",
    "INSERT INTO things (id) VALUES (3)",
    "DROP TABLE IF EXISTS hosts",
    "CREATE TABLE hosts (n serial PRIMARY KEY, a inet)",
    """INSERT INTO hosts (a) VALUES ('10.0.0.10'), ('10.0.0.9'), ('9.255.0.1'), ('10.0.0.9/8'), ('10.0.0.0/8'), ('::1'),
        ('10.0.0.9/24'), (NULL), ('192.0.2.1'), ('2001:db8::/32'), ('10.0.0.9'), ('10.128.0.0/9'), ('0.0.0.0/0')""",
    "CREATE INDEX ON hosts (a)",
    "CREATE INDEX ON things (i) WHERE tz > '2026-03-29 00:00'",
    *[f"CREATE INDEX ON things ({column})" for column in ("u", "d", "tz", "iv")],
]
ZONES = ("UTC", "Europe/Berlin")


def statements() -> list[str]:
    lines = Path(__file__).with_name("typed_expressions.txt").read_text(encoding="utf-8").splitlines()
    parts = [part for line in lines if line[0] != "#" for part in line.split(" ; ")]
    return [
        part if part.startswith(("SELECT", "UPDATE", "INSERT", "WITH")) else f"SELECT {part} FROM things ORDER BY id"
        for part in parts
    ]
