"""A store in the same process doesn't check the JSON that IMPORT has built, provided that this changes nothing."""

import csv

import pytest

import kvql
from kvql.files.types import columns
from kvql.protocol.object_columns import ObjectColumns
from kvql.values import Json

CELLS = [
    *["0", "-0", "7", "-12.50", "0.000000", "0.0000000", "-0.0", "0.000001", "0.0000001", "-0.5", "1e5", "1E-3", "007"],
    *["9" * 41, "9" * 1200, "true", "2024-01-02", "2024-01-02 03:04:05", "", "é\x7f\u2028", 'a"\\/\n\t\b\x01'],
    *['{"a":1e2}', "[1,2]"],
]


@pytest.fixture
def built(monkeypatch):
    """The objects that IMPORT declares to be in the stored form."""
    found = []
    values = columns.TablePage.values

    def recording(self, without):
        made = values(self, without)
        found.extend(made if type(made) is ObjectColumns and made.is_stored else [])
        return made

    monkeypatch.setattr(columns.TablePage, "values", recording)
    return found


def import_cells(folder, cells):
    with (folder / "a.csv").open("w", newline="", encoding="utf-8") as file:
        csv.writer(file).writerows([("id", "x"), *enumerate(cells)])
    with kvql.connect(":memory:", files=folder, autocommit=True) as con:
        con.execute(f"IMPORT FROM '{folder / 'a.csv'}' INTO t KEY id")


@pytest.mark.long
def test_built_objects_are_in_the_stored_form(tmp_path, built):
    for cell in CELLS:
        import_cells(tmp_path, [cell, cell, ""] * 6)
    assert len(built) > 180
    assert [one.text for one in built] == [Json.parse(one.text).text for one in built]


@pytest.mark.long
def test_usual_rows_are_not_parsed_again(tmp_path, monkeypatch):
    monkeypatch.setattr(Json, "parse_many", lambda texts: pytest.fail(f"parsed {texts[0]}"))
    import_cells(tmp_path, [f"{n}.50" for n in range(500)])
