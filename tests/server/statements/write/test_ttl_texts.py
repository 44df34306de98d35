"""A driver without a type for durations passes a time to live as text."""

from datetime import timedelta

import pytest

import kvql

WRITES = {
    "UPSERT a 1 TTL ?": "22023",
    "EXPIRE a ?": "22023",
    "UPDATE main SET key.ttl = ? WHERE key = 'a'": "42804",
    "INSERT OR REPLACE INTO main (key, value, key.ttl) VALUES ('a', 1, ?)": "42804",
}


def test_each_way_to_set_a_ttl_takes_a_text():
    with kvql.connect(":memory:", autocommit=True) as con:
        for statement, sqlstate in WRITES.items():
            # the repetitions with a timedelta prepare the statement
            for hours, ttl in [(1, "1h"), *[(2, timedelta(hours=2))] * 4, (3, "3 hours"), (4, "240m")]:
                con.execute(statement, [ttl])
                [(left,)] = con.execute("SELECT key.ttl")
                assert round(left / timedelta(hours=1)) == hours, statement
            with pytest.raises(kvql.Error) as refused:
                con.execute(statement, ["soon"])
            assert refused.value.sqlstate == sqlstate
