"""The runner for sqllogictest files reads their records, and tells right answers from others."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from tools import logictest

RIGHT = f"""\
hash-threshold 8

# a comment
statement ok
CREATE TABLE fruit(id INTEGER PRIMARY KEY,
  name VARCHAR(9) UNIQUE, price FLOAT)

statement ok
CREATE UNIQUE INDEX byname ON fruit (name DESC, id ASC)

statement ok
INSERT INTO fruit VALUES (9, 'añón', -1.75), (10, '', NULL)

statement error
INSERT INTO fruit VALUES (10, '', 1)

query ITR rowsort label-1
SELECT id, name, price FROM fruit
----
10
(empty)
NULL
9
a@@n
-1.750

query II valuesort
SELECT id, price FROM fruit
----
4 values hashing to {hashlib.md5(b"-1,10,9,NULL,".replace(b",", bytes([10]))).hexdigest()}

skipif mysql # not for this dialect
query I nosort
SELECT id FROM fruit ORDER BY 1 DESC
----
10
9

onlyif postgresql
query II
SELECT 7 / 2, 'text'
----
3
0

skipif postgresql
skipif mysql
query I
SELECT 1
----
2

onlyif sqlite
halt

query I
SELECT id FROM fruit WHERE id > 10
----

"""
REFUSED = "query I\nSELECT nothing(id) FROM fruit\n----\n1\n\n"
WRONG = "query I nosort\nSELECT id FROM fruit ORDER BY id\n----\n10\n9\n\n"


@pytest.mark.parametrize(
    ("more", "options", "figures", "code"),
    [
        ("", (), "4 right 0 refused 0 wrong", 0),
        (REFUSED, (), "4 right 1 refused 0 wrong", 0),
        (WRONG, (), "4 right 0 refused 1 wrong", 1),
        ("halt\n\n" + WRONG, (), "4 right 0 refused 0 wrong", 0),
        (WRONG, ("--most", "2"), "1 right 0 refused 0 wrong", 0),
    ],
    ids=["right", "refused", "wrong", "halt", "sample"],
)
def test_outcomes_are_counted(
    more: str, options: tuple[str, ...], figures: str, code: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "fruit.test").write_text(RIGHT + more, encoding="utf-8")
    assert logictest.main([str(tmp_path), "--show", *options]) == code
    shown, _, total = " ".join(capsys.readouterr().out.split()).rpartition("total")
    assert f"with FROM {figures} 0 internal" in total
    assert "without FROM 1 right 0 refused" in total and "statements 4 right 0 refused" in total
    assert ("expected 10 9 found 9 10" in shown) == bool(code)


def test_a_missing_file_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(SystemExit, match="2"):
        logictest.main([str(tmp_path / "none.test")])
