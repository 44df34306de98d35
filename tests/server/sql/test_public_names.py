"""A statement that names ``public.t`` reaches the permanent table or fails, even if a temporary table is called t."""

import pytest

import kvql

SETUP = """
CREATE TABLE t (id integer); INSERT INTO t VALUES (1); CREATE TEMPORARY TABLE t (id integer); INSERT INTO t VALUES (9)
"""


@pytest.fixture(params=["embedded", "server"])
def con(request, tmp_path):
    if request.param == "server":
        opened = request.getfixturevalue("server").connect(files=tmp_path)
    else:
        opened = kvql.connect(":memory:", autocommit=True, files=tmp_path)
    with opened:
        opened.executescript(f"DROP TABLE IF EXISTS t; {SETUP}")
        yield opened


def ids(con, table):
    return [id for (id,) in con.execute(f"SELECT id FROM {table} ORDER BY id")]


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("INSERT INTO public.t VALUES (2)", [1, 2]),
        ("UPDATE public.t SET id = 5", [5]),
        ("DELETE FROM public.t", []),
        ("TRUNCATE public.t", []),
        ("INSERT INTO public.t SELECT id FROM t", [1, 9]),
        ("INSERT INTO public.t SELECT id + 1 FROM public.t", [1, 2]),
        ("UPDATE public.t SET id = (SELECT max(id) FROM t)", [9]),
        ("MERGE INTO public.t p USING t ON p.id = t.id WHEN NOT MATCHED THEN INSERT VALUES (t.id)", [1, 9]),
        ("WITH gone AS (DELETE FROM public.t RETURNING id) SELECT * FROM gone", []),
        ("ALTER TABLE public.t ALTER COLUMN id TYPE bigint USING id * 2", [2]),
    ],
)
def test_a_write_reaches_the_permanent_table(con, statement, expected, in_transaction):
    for text in ["BEGIN", statement, "COMMIT"] if in_transaction else [statement]:
        assert not con.execute(text).notices
    assert (ids(con, "public.t"), ids(con, "t")) == (expected, [9])


def test_a_repeated_statement_keeps_its_table(con):
    for id in range(2, 40):
        con.execute("INSERT INTO public.t VALUES (?)", [id])
        assert con.execute("SELECT count(*) FROM public.t WHERE id = ?", [id]).fetchall() == [(1,)]
    con.executemany("INSERT INTO public.t VALUES (?)", [[id] for id in range(40, 100)])
    assert (ids(con, "public.t"), ids(con, "t")) == (list(range(1, 100)), [9])


@pytest.mark.parametrize(
    "script",
    [
        "USE public.t; INSERT INTO t VALUES (2)",
        "IMPORT FROM 'ids.csv' INTO public.t",
        "COPY public.t FROM 'ids.csv' (FORMAT csv, HEADER)",
    ],
)
def test_a_statement_that_needs_a_current_namespace_never_writes_to_the_temporary_table(con, tmp_path, script):
    (tmp_path / "ids.csv").write_text("id\n2\n")
    run = con.execute if "'ids.csv'" in script else con.executescript
    with pytest.raises(kvql.NotSupportedError, match="a temporary table has the same name"):
        run(script)
    assert (ids(con, "public.t"), ids(con, "t")) == ([1], [9])


def test_an_export_reads_the_permanent_table(con, tmp_path):
    con.execute("EXPORT public.t TO 'ids.csv'")
    assert [line.split(",")[-1] for line in (tmp_path / "ids.csv").read_text().split()] == ["id", "1"]


def test_an_export_has_the_definition_of_the_permanent_table(con):
    con.executescript("DROP TABLE IF EXISTS imported; ALTER TABLE t RENAME id TO other")
    con.execute("EXPORT public.t TO 't.kvql'")
    con.execute("IMPORT FROM 't.kvql' INTO imported")
    assert ids(con, "imported") == [1]
