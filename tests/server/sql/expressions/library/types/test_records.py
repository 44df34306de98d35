"""Each record reads what it writes, for single values and for arrays."""

from datetime import UTC, datetime

import pytest
from kvql_server.sql.expressions.library import casts, types
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.types.base import ROWS

from kvql._gen.types import TYPES
from kvql.errors import Error
from kvql.language.dialects import POSTGRES
from kvql.values import Json
from kvql.values.sql_types import SQL_TYPES, named

BERLIN = Rules(POSTGRES, "Europe/Berlin")
TEXTS = {
    "bool": "t",
    "int2": "-32768",
    "int4": "2147483647",
    "int8": "-9223372036854775808",
    "oid": "4294967295",
    "numeric": "-0.00120",
    "float4": "1.5e+06",
    "float8": "1e-05",
    "text": 'a "b", {c}',
    "varchar": "NULL",
    "bytea": "\\x00ff",
    "date": "1999-12-31",
    "time": "24:00:00",
    "timestamp": "2026-03-29 02:30:00.5",
    "timestamptz": "2026-07-01 00:00:00+02",
    "interval": "1 year 2 mons 3 days 04:05:06",
    "uuid": "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",
    "inet": "2001:db8::1/64",
    "cidr": "10.1.0.0/16",
    "macaddr": "08:00:2b:01:02:03",
    "jsonb": '{"b": [1], "aa": null}',
}


@pytest.mark.parametrize(("name", "text"), TEXTS.items())
def test_text_and_binary_forms_return(name, text):
    quoted = text.replace("\\", "\\\\").replace('"', '\\"')
    single, array = types.of(named(name), BERLIN), types.of(named(name).array, BERLIN)
    value, values = single.cast(text), array.cast(f'{{"{quoted}",NULL}}')
    assert single.text(value) == text
    assert single.unpack(single.pack(value)) == value
    assert array.cast(array.text(values)).text == values.text
    assert array.unpack(array.pack(values)).text == values.text
    assert single.send_texts([value, value]) in (None, [text.encode()] * 2)
    assert single.pack_all([value]) in (None, [single.pack(value)])


def test_an_array_is_cast_in_the_zone_of_the_session():
    moments = casts.between(named("timestamp[]"), named("timestamptz[]"), BERLIN)(Json('[["2024-06-01T12:00:00Z"]]'))
    assert types.of(named("timestamptz[]"), BERLIN).text(moments) == '{{"2024-06-01 12:00:00+02"}}'
    day = casts.between(named("timestamptz"), named("date"), BERLIN)(datetime(2024, 12, 31, 23, tzinfo=UTC))
    assert day == datetime(2025, 1, 1, tzinfo=UTC)


def test_a_name_in_place_of_an_oid_has_no_binary_form():
    with pytest.raises(Error, match="regclass cannot be sent in binary format"):
        types.of(named("regclass")).pack("orders")


def test_the_client_lists_all_records():
    assert sorted(TYPES) == sorted(ROWS.values()), "run: make reference"
    assert (SQL_TYPES["char"].name, SQL_TYPES['"char"'].name) == ("bpchar", "char")
