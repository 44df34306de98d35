"""The check of the last release notices a break, and lets wording and listed corrections pass."""

import pytest

from tests.golden.harness import Block
from tests.release import checking
from tests.release.differences import Difference, accepted, between_transcripts, complaints

RELEASED = """\
> PUT a 1
1 pair put

> GET a
 key | value
-----+-------
 a   |     1
(1 row)

> GET b
ERROR 02000: key 'b' does not exist
HINT: look again
"""
ROWS = " key | value\n-----+-------\n a   |     1\n(1 row)\n"
UPGRADING = "# Upgrade\n\n## Breaks\n\n| a break |\n\n## Corrected results\n\n### SQL\n\n| sums are right |\n"


def differing(put="1 pair put\n", rows=ROWS, error="ERROR 02000: key 'b' does not exist\n"):
    blocks = [Block("PUT a 1", message=put), Block("GET a", rows), Block("GET b", errors=error)]
    return [one.program for one in between_transcripts("x.kvql", RELEASED, blocks)]


def test_wording_is_no_difference():
    assert differing(put="wrote 1 row\n", rows=ROWS + "NOTICE: new\n", error="ERROR 02000: no such key\n") == []


def test_counts_rows_columns_and_codes_are_differences():
    assert differing(put="2 pairs put\n") == ["PUT a 1"]
    assert differing(rows=ROWS.replace("    1", "  1.0")) == ["GET a"]
    assert differing(rows=ROWS.replace("value", "other")) == ["GET a"]
    assert differing(error="ERROR 42000: key 'b' does not exist\n") == ["GET b"]
    assert differing(error="") == ["GET b"]


@pytest.mark.parametrize(
    ("changes", "count"),
    [
        ({"corrected": "sums are right"}, 0),
        ({"corrected": "a break"}, 1),
        ({"wording": "only a test can have this reason"}, 1),
        ({"corrected": "sums are right", "shows": "+ 4"}, 2),
    ],
)
def test_an_entry_needs_its_row_in_the_newest_corrections(changes, count):
    entry = {"file": "x.kvql", "program": "SELECT 1 + 2", "shows": "+ 3", **changes}
    found = complaints([Difference("x.kvql", "SELECT 1 + 2", "- 2\n+ 3")], [entry], UPGRADING, is_whole=True)
    assert len(found) == count


def test_each_accepted_difference_has_its_reason():
    upgrading = checking.newest_page().read_text(encoding="utf-8")
    assert complaints([], accepted(), upgrading, is_whole=False) == []


def test_only_unchanged_tests_with_unchanged_helpers_are_left_out():
    files = ["a/test_same.py", "a/test_edited.py", "b/test_same.py", "b/samples/x.csv"]
    assert checking.affected(files, ["a/test_edited.py", "a/new.py"]) == ["a/test_edited.py"]
    assert checking.affected(files, ["b/samples/x.csv"]) == ["b/test_same.py"]


PLANTED = """
import kvql

get = kvql.Connection.get
kvql.Connection.get = lambda self, key, default=None, **more: get(self, key, **more)
kvql.Cursor.rowcount = property(lambda self: 77)
"""


@pytest.mark.long
def test_a_planted_break_fails_the_check(tmp_path, monkeypatch, capsys):
    (tmp_path / "planted.py").write_text(PLANTED)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    chosen = ["-k", "test_tour or (test_get.py and default and not TLS)"]
    assert checking.main(chosen) == 0
    assert checking.main(["-p", "planted", *chosen]) == 1
    printed = capsys.readouterr().out
    assert "README.md: DELETE FROM main" in printed
    assert "tests/kvql/test_get.py: " in printed
