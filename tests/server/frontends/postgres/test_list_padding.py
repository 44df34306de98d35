"""A query with a padded list answers exactly as a named statement does, which is never padded."""

from contextlib import closing
from itertools import count

import pytest
from kvql_server.frontends.postgres import prepared

from tests.twin.roads import doors

INT8, INT2 = 20, 21
_numbers = count()


def shown(result):
    columns = range(result.nfields)
    description = [(result.fname(at), result.ftype(at), result.fmod(at), result.ftablecol(at)) for at in columns]
    rows = [[result.get_value(row, at) for at in columns] for row in range(result.ntuples)]
    return description, rows, result.command_status, [result.error_field(ord(field)) for field in "CMP"]


def compare(con, text, values, oids, **options):
    """Run a text as the unnamed statement and as a named one, and return the common answer."""
    connection = con.pgconn
    unnamed = shown(connection.exec_params(text.encode(), values, oids, **options))
    name = b"s%d" % next(_numbers)
    result = connection.prepare(name, text.encode(), oids)
    if not result.error_message:
        result = connection.exec_prepared(name, values, **options)
    assert unnamed == shown(result)
    return unnamed


def marks(first, length, cast=""):
    return ", ".join([f"${number}{cast}" for number in range(first, first + length)])


@pytest.mark.parametrize(("oid", "cast"), [(INT2, ""), (INT8, "::INTEGER"), (0, "")])
@pytest.mark.parametrize(
    "query",
    [
        "SELECT id, $1::int FROM t WHERE id IN ({}) AND id <= ${} ORDER BY id",
        "SELECT id FROM t WHERE id >= $1 AND id NOT IN ({}) AND id <= ${} ORDER BY id",
        "SELECT id FROM t WHERE id >= $1 AND id IN ({}) AND id <= ${} AND 1 / (id - 3) < 5",
        "SELECT $1::int, 'IN ({})', ${}::int",
    ],
)
def test_lists_of_any_length(con, query, oid, cast):
    for length in (5, 6, 7, 8, 16, 17, 9, 70):
        values = [b"1", *[b"%d" % (10 + n) for n in range(length - 2)], b"1" if length % 2 else None, b"3", b"3"]
        compare(con, query.format(marks(2, length, cast), length + 2), values, [oid] * len(values))


def test_padding_stays_hidden(con):
    connection = con.pgconn
    for length in range(5, 12):
        text = f"SELECT id FROM t WHERE name IN ({marks(1, length)})"
        values = [b"a"] * length
        assert compare(con, text, values, None, param_formats=[1, 0, *[1] * (length - 2)])[1] == [[b"1"]]
        assert compare(con, text, [*values[1:], b"x" * 5000], None)[1] == [[b"1"]]
        connection.prepare(b"", text.encode())
        assert b"supplies 16 parameters" in connection.exec_prepared(b"", [b"a"] * 16).error_message
        connection.prepare(b"", text.encode())
        assert connection.describe_prepared(b"").nparams == length
    con.execute("ALTER TABLE t DROP COLUMN name")
    assert compare(con, text, values, None)[3][0] == b"42703"


@pytest.mark.long
def test_few_descriptions_are_needed(monkeypatch):
    described = []
    describe = prepared.describe
    monkeypatch.setattr(prepared, "describe", lambda *given: described.append(1) or describe(*given))
    with closing(doors.Port(None, "default")) as door:
        connection = door._port.pgconn
        connection.exec_(b"CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
        for length in range(5, 40):
            query = f"SELECT id FROM t WHERE id IN ({marks(1, length)})"
            assert connection.exec_params(query.encode(), [b"1"] * length, [INT2] * length).get_value(0, 0) == b"1"
    assert len(described) == 5  # three lengths as they are, and two padded ones
