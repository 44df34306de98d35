"""A server validates the JSON objects that a client sends column by column."""

import pytest

from kvql.protocol.codec import JSON, TEXT
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from tests.server.support import Wire, command

TABLE = "CREATE NAMESPACE t (a jsonb, b text)"
WAYS = ["PUT", "INSERT"]


def sent(way: str, names: list[str], columns: list[bytes], count: int = 2) -> pb.Request:
    """Return a write whose client claims that it needs no check."""
    keys = [f"k{at}" for at in range(count)]
    request = command("PUT k 1" if way == "PUT" else "INSERT INTO t (key, value) VALUES ('k', 1)", has_built_json=True)
    request.namespace = "t"
    values = pb.Values(types=bytes([JSON]) * count, member_names=names, member_columns=columns)
    if way == "PUT":
        request.write.keys[:] = keys
        request.write.values.CopyFrom(values)
    else:
        values.types = bytes([TEXT, JSON]) * count
        values.texts[:] = keys
        request.insert.values.CopyFrom(values)
    return request


def stored(admin: Wire) -> list[str]:
    return [text for (text,) in admin.rows(command("SELECT value::text FROM t ORDER BY key"))]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("count", [1, 2, 300])
def test_members_are_stored_in_the_normal_form(admin: Wire, way: str, count: int) -> None:
    cells = ['{"x":1,"x":[ 2 ]}', ' "\\u00e9\\/" ', "1E5", "-0", '"\\u0000"', "null"]
    names = [f'"{at}\n' for at in range(len(cells))]
    admin.execute(sent(way, names, [f"{cell}\n".encode() * count for cell in cells], count))
    whole = "{" + ",".join([f'"\\"{at}\\n":{cell}' for at, cell in enumerate(cells)]) + "}"
    assert stored(admin) == [Json.parse(whole).text] * count


@pytest.mark.guarantee("consistent-results")
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("schema", ["CREATE NAMESPACE t", TABLE])
@pytest.mark.parametrize(
    ("names", "columns", "code"),
    [
        (["a"], [b"1\n"], "22023"),
        (["a"], [b"1\n2"], "22023"),
        (["a"], [b"", b"1\n2\n"], "22023"),
        (["a"], [], "22023"),
        (["a", "b"], [b"1\n2\n"], "22023"),
        (["a", "b"], [b"1\n2\n", b"3\n"], "22023"),
        (["a", "a"], [b"1\n2\n", b"3\n4\n"], "22023"),
        (["b"], [b'"x"\n"\xff"\n'], "22023"),
        (["b"], [b'"x"\n"\xed\xa0\x80"\n'], "22023"),
        (["b"], [b'"x"\n"\t"\n'], "22P02"),
        (["b"], [b'"x"\n\n'], "22P02"),
        (["a"], [b"[1\n2]\n"], "22P02"),
        (["a"], [b"[1]\n1, 2\n"], "22P02"),
        (["a"], [b"[1]\n~\n"], "22P02"),
        (["a"], [b"[1]\n[1e9999]\n"], "22003"),
        (["a"], [b"[1]\n" + b"[" * 2000 + b"]" * 2000 + b"\n"], "54001"),
    ],
)
def test_wrong_columns_are_refused(
    admin: Wire, way: str, schema: str, names: list[str], columns: list[bytes], code: str
) -> None:
    admin.execute(command(schema))
    assert admin.refusal(sent(way, names, columns)).sqlstate == code
    assert stored(admin) == []


@pytest.mark.parametrize("way", WAYS)
def test_a_member_cannot_bring_an_undeclared_one(admin: Wire, way: str) -> None:
    admin.execute(command(TABLE))
    assert admin.refusal(sent(way, ["b"], [b'"x"\n"y", "c": 1\n'])).sqlstate == "42703"


@pytest.mark.parametrize("way", WAYS)
def test_long_names_cannot_make_a_request_huge(admin: Wire, way: str) -> None:
    assert admin.refusal(sent(way, ["n" * 100_000], [b"1\n" * 1000], 1000)).sqlstate == "54001"
