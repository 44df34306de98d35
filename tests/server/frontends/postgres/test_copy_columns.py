"""A column of COPY that is converted at once gets the members that an INSERT gives its values."""

import random
from contextlib import suppress

import pytest
from kvql_server.catalog.records import Field
from kvql_server.frontends.postgres.values import decoder
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.assigning import assigned
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.postgres.assignments import for_any_constant
from kvql_server.statements.constraints.declared import member_text

from kvql.errors import Error
from kvql.language.dialects import POSTGRES
from kvql.values.limits import NESTING_MAX
from kvql.values.sql_types import named
from kvql.values.texts import decode_utf8
from tests.twin.values import POOLS

COLUMNS = [
    *[(name, ()) for name in ("int2", "int4", "int8", "numeric", "float8", "text", "bpchar", "uuid")],
    *[(name, ()) for name in ("date", "timestamp", "timestamptz")],
    ("numeric", (3, 1)), ("numeric", (2,)), ("numeric", (9, 6)), ("varchar", (2,)), ("bpchar", (2,)),
    *[(name, ()) for name in ("float4", "time", "bytea", "json", "jsonb", "inet", "cidr")],
    *[(f"{name}[]", ()) for name in ("int4", "int8", "numeric", "text", "varchar", "uuid")],
    ("timestamp", (6,)), ("timestamp", (3,)), ("timestamptz", (0,)), ("time", (3,)), ("time", (0,)),
    ("numeric", (10, 2)), ("numeric", (18, 8)), ("numeric", (2, 2)),
]  # fmt: skip
BINARY = "int2 int4 int8 numeric float4 float8 text varchar bpchar uuid date timestamp timestamptz bytea json jsonb"
CHANGED = 200
EDGES = [
    "-0", "-0.0", "-0.1", "0.000000", "0.0000001", "99.9", "100.0", "1\n2", "\0", "\x7f", "\t", "2023-02-29",
    "0000-01-01", "0001-01-01 00:00:00+01", "9999-12-31 23:59:59-01", "9999-12-31 23:59:59.999999", "1e99",
    "12.5", "12.505", "-0.004", "+7", " 007 ", ".5", "5.", "1.5E3", "1e-9", "0e-9", "0e5", "99999999.995",
    "1.17549435e-35", "2024-01-02T03:04:05.000Z", "2024-01-02T03:04:05.120+00:00", "{1,02,-3}",
    "0.33333334", "16777217", "éé", "2024-01-02 03:04", "2024-01-02 03:04:05.000", "2024-01-02 03:04:05.1235+00",
    "2024-03-31 02:30:00", "2024-01-02T03:04:05.5+0530", "2024-01-02 03:04:60", "1999-12-31 23:59:59.5", "03:04:00.000",
    "03:04:05.1200", "23:59:59.9999", "\\xCAFE", "{A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11}", "10.0.0.255", "10.0.0.256",
    "a0eebc999c0b4ef8bb6d6bb9bd380a11", "192.168.1.1", '{"a":1.50,"b":[1e5,"é\\n",null,-0,-0.0]}', '{"a":1,"a":2}',
    '{"a": 1.50, "b": [0.0000001, 1E+5, "é\\n", null, -0.0]}', '["\\u0000"]', '{"b": {}, "a": ""}', "[]", "{}",
    "{1.50,1e3,0.0000001,-0}", "{a,NULL}", "{a_b,nullable}", "{a0eebc999c0b4ef8bb6d6bb9bd380a11}",
    *["[" * depth + "]" * depth for depth in (NESTING_MAX - 1, NESTING_MAX)],
]  # fmt: skip


def changed(rng: random.Random, text: str) -> bytes:
    data = text.encode()
    at = rng.randint(0, len(data))
    return data[:at] + rng.choice([b"", b"", b"0", b"9", b"-", b".", b" ", b"\xc3"]) + data[at + rng.randint(0, 1) :]


def spellings(rng, name):
    pool = POOLS.get(name)
    texts = [*pool.usual, *pool.special, *EDGES] if pool else EDGES
    return [*map(str.encode, texts), *[changed(rng, rng.choice(texts)) for _ in range(CHANGED)]]


def inserted(field, rules, is_binary, cell):
    """Return the member that an INSERT stores for a parameter."""
    value = decoder(named(field.type), is_binary, rules)(cell)
    return member_text(assigned(field, for_any_constant(field.type, rules, value, 0), rules))


@pytest.mark.parametrize("zone", ["", "Europe/Berlin"])
@pytest.mark.parametrize(("name", "arguments"), COLUMNS)
def test_members_are_those_of_an_insert(name, arguments, zone):
    rules, field = Rules(POSTGRES, zone), Field("a", name, arguments)
    record = types.of(named(name, arguments), rules)
    cells = spellings(random.Random(1), name)
    alone = {cell: members[0].decode() for cell in cells if (members := record.member_texts([cell])) is not None}
    taken = list(alone)
    assert len(taken) > 1
    assert alone == {cell: inserted(field, rules, False, cell) for cell in taken}
    assert [one.decode() for one in record.member_texts(taken)] == list(alone.values())
    assert all(record.member_texts([taken[0], cell, taken[1]]) is None for cell in set(cells) - set(taken))


@pytest.mark.parametrize("zone", ["", "Europe/Berlin"])
@pytest.mark.parametrize(("name", "arguments"), [one for one in COLUMNS if one[0] in BINARY.split()])
def test_binary_cells_get_the_members_of_an_insert(name, arguments, zone):
    rng, rules, field = random.Random(1), Rules(POSTGRES, zone), Field("a", name, arguments)
    record, plain = types.of(named(name, arguments), rules), types.of(named(name), rules)
    cells = [rng.randbytes(rng.choice([1, 2, 4, 8, 16])) for _ in range(CHANGED)]
    for text in spellings(rng, name):
        with suppress(Error):
            cells.append(plain.pack(plain.exact(plain.expression_cast(decode_utf8(text)))))
    forms = {cell: form for cell in cells if (form := record.text_forms([cell]))}
    members = {cell: found[0].decode() for cell, form in forms.items() if (found := record.member_texts(form))}
    assert len(members) > 1
    assert members == {cell: inserted(field, rules, True, cell) for cell in members}


@pytest.mark.parametrize(
    ("name", "arguments", "cell"),
    [
        ("numeric", (10, 2), "12.5"),
        ("numeric", (10, 2), "1.2345e2"),
        ("int4", (), "2000000000"),
        ("float4", (), "0.33333334"),
        ("varchar", (2,), "éé"),
        ("timestamptz", (3,), "2024-01-02 03:04:05.1235"),
        ("time", (), "03:04:05.120"),
        ("uuid", (), "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"),
        ("jsonb", (), '{"a":[1,2.50]}'),
        ("text[]", (), "{a,b}"),
    ],
)
def test_common_spellings_are_converted_a_column_at_a_time(name, arguments, cell):
    record = types.of(named(name, arguments), Rules(POSTGRES, "Europe/Berlin"))
    assert record.member_texts([cell.encode()]) is not None
