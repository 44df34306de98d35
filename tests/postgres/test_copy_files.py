"""COPY with a file and one of PostgreSQL's formats stores the rows that PostgreSQL stores, and fails where it fails."""

from __future__ import annotations

import random

import psycopg
import pytest

import kvql
from tests import needs
from tests.kvql.values.test_copy_text import ESCAPES
from tests.postgres import cluster
from tests.repetitions import enough

pytestmark = pytest.mark.long
PIECES = [
    "x",
    "y z",
    " ",
    "NA",
    "é",
    "1",
    "007",
    '"',
    '""',
    '"x"',
    '"NA"',
    "\\",
    "\\N",
    "\\t",
    "\\\\",
    "\\x41",
    "'",
    "#",
    "=1",
]
OPTIONS = [
    ("FORMAT csv", ","),
    ("FORMAT csv, NULL 'NA'", ","),
    ("FORMAT csv, HEADER", ";"),
    ("FORMAT csv, ESCAPE '\\'", ","),
    ("FORMAT csv, QUOTE ''''", ","),
    ("FORMAT text", "\t"),
    ("FORMAT text, NULL ''", "|"),
]
TYPED = {
    "bigint": ["7", " -7 ", "+007", "1.0", "1e3", '"1,200"', "1 200", "$5", "5%", "NA", '""', " ", "9" * 20],
    "numeric": ["1.50", ".5", "5.", "-0", "1e3", "1E-2", '"1,5"', "1.200", "(5)", "N/A", "0" * 30 + "1"],
    "float8": ["1.5", "NaN", "-Infinity", "inf", "1e-7", "null"],
    "boolean": ["t", "YES", " off ", "0", "2", "NULL", '""'],
    "date": ["2026-01-05", "12/31/2025", "5 Jan 2026", "2026-02-30", "NA", "2026-01-05 23:00:00"],
    "timestamptz": ["2026-01-05 09:00:00+02", "2026-01-05T09:00:00.5Z", "infinity", '""'],
    "bytea": ["\\x00ff", "abc", '""'],
    "jsonb": ['"{""a"": 1}"', "null", "1.50", '"""x"""', "x", '""'],
    "int[]": ['"{1,NULL}"', "{}", "1"],
    "varchar(2)": ["ab", "abc", " a"],
}
QUERIES = {"float8": "SELECT c::text FROM t", "jsonb": "SELECT c, jsonb_typeof(c) FROM t"}


@pytest.fixture(scope="module")
def theirs():
    with cluster.started(cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)) as real:
        host = real.run("SHOW unix_socket_directories").strip()
        with psycopg.connect(host=host, port=5432, user="postgres", dbname="postgres", autocommit=True) as connection:
            yield connection


def both(theirs, ours, folder, columns, content, options, query):
    """Return the rows after a COPY in each database, or None for an error."""
    (folder / "a.txt").write_bytes(content.encode())
    answers = []
    with theirs.transaction(force_rollback=True):
        theirs.execute(f"CREATE TABLE t ({columns})")
        try:
            with theirs.cursor().copy(f"COPY t FROM STDIN ({options})") as copy:
                copy.write(content)
            answers.append(theirs.execute(query).fetchall())
        except psycopg.DataError:
            answers.append(None)
    ours.execute(f"CREATE TABLE t ({columns})")
    try:
        ours.execute(f"COPY t FROM 'a.txt' ({options})")
        answers.append(ours.execute(query).fetchall())
    except kvql.Error:
        answers.append(None)
    ours.rollback()
    return answers


def test_odd_files(theirs, tmp_path):
    rng = random.Random(1)
    count = enough(150, soak=400)
    stored = 0
    with kvql.connect(":memory:", files=tmp_path) as ours:
        for _ in range(count):
            options, mark = rng.choice(OPTIONS)
            width = rng.randint(1, 3)
            end = rng.choice(["\n", "\n", "\r\n"])
            pieces = [*rng.sample(PIECES, 4), f'"{mark}{end}"'][: rng.randint(3, 5)]
            lines = [
                mark.join("".join(rng.choices(pieces, k=rng.randint(0, 2))) for _ in range(count))
                for count in rng.choices([width, width + 1, 0], [30, 1, 1], k=rng.randint(1, 4))
            ]
            content = end.join(["title", *lines] if "HEADER" in options else lines) + end
            columns = ", ".join(f"c{at} text" for at in range(width))
            options += f", DELIMITER '{mark}'"
            right, own = both(theirs, ours, tmp_path, columns, content, options, "SELECT * FROM t")
            assert own == right, (content, options)
            stored += right is not None
    assert stored > count // 2


def test_escapes(theirs, tmp_path):
    with kvql.connect(":memory:", files=tmp_path) as ours:
        for field, value in ESCAPES.items():
            answers = both(theirs, ours, tmp_path, "a text, b text", f"{field}\tz\n", "FORMAT text", "SELECT * FROM t")
            assert answers == [value and [(value, "z")]] * 2, field


def test_cells_of_each_type(theirs, tmp_path):
    wrong = []
    with kvql.connect(":memory:", files=tmp_path) as ours:
        for kind, cells in TYPED.items():
            for cell in cells:
                query = QUERIES.get(kind, "SELECT c FROM t")
                query = "SELECT isfinite(c) FROM t" if cell == "infinity" else query
                right, own = both(theirs, ours, tmp_path, f"n int, c {kind}", f"1,{cell}\n", "FORMAT csv", query)
                wrong += [(kind, cell, own, right)] if own != right else []
    assert not wrong
