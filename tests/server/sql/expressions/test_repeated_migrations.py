"""A migration that tests for the old field can run again after it has removed that field everywhere."""

from __future__ import annotations

import pytest

import kvql


@pytest.mark.parametrize(
    "migration",
    [
        "SET mobile = phone REMOVE phone WHERE phone IS NOT MISSING",
        "SET phones = value.phone REMOVE phone WHERE value ? 'phone'",
    ],
)
def test_a_second_run_gives_no_notice(migration: str) -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("""PUT ann {"name": "Ann", "phone": "555-0100"}""")
        for count in (1, 0):
            cursor = con.execute(f"UPDATE main {migration}")
            assert (cursor.rowcount, list(cursor.notices)) == (count, [])


def test_a_misspelled_field_still_gives_a_warning() -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("""PUT ann {"name": "Ann", "phone": "555-0100"}""")
        with pytest.warns(kvql.ResultWarning, match=r"did you mean phone\?$"):
            con.execute("UPDATE main SET mobile = phoen REMOVE phoen WHERE phoen IS NOT MISSING")
