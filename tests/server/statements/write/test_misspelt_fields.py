"""MERGE and INSERT … SELECT refuse to depend on a misspelt field, as UPDATE and DELETE do."""

import pytest

import kvql

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as made:
        made.execute('PUT f {"size": 3, "email": "a"}, g {"other": 1}')
        yield made


@pytest.mark.parametrize(
    ("rest", "is_refused"),
    [
        ("WHEN MATCHED AND m.emial IS NULL THEN DELETE", True),
        ("AND m.emial IS NULL WHEN MATCHED THEN DELETE", True),
        ("WHEN MATCHED AND m.emial = 'a' THEN DO NOTHING WHEN MATCHED THEN DELETE", True),
        ("WHEN MATCHED THEN UPDATE SET email = m.emial", True),
        ("AND m.emial = 'a' WHEN NOT MATCHED THEN INSERT VALUES ('new', 1)", True),
        ("WHEN MATCHED AND m.value.emial IS NULL THEN DELETE", True),
        ("WHEN MATCHED AND m.value['emial'] IS NULL THEN DELETE", False),
        ("WHEN MATCHED AND (m.emial = 'a' OR m.email = 'a') THEN DELETE", True),
        ("WHEN MATCHED AND m.other IS NULL THEN DELETE", False),
    ],
)
def test_merge(con, rest, is_refused):
    statement = f"MERGE INTO main m USING (SELECT 'f' AS k) s ON m.key = s.k {rest}"
    if not is_refused:
        assert con.execute(statement).rowcount == 1
        return
    before = con.execute("SELECT * FROM main").fetchall()
    with pytest.raises(kvql.ProgrammingError, match="column emial does not exist"):
        con.execute(statement)
    assert con.execute("SELECT * FROM main").fetchall() == before


@pytest.mark.parametrize(
    "query",
    [
        "SELECT * FROM main WHERE emial IS NULL",
        "SELECT key, emial FROM main",
        "SELECT * FROM main WHERE key IN (SELECT key FROM main WHERE emial IS NULL)",
    ],
)
def test_insert_refuses_a_name_that_resembles_a_field(con, query):
    for _ in range(12):  # a repeated statement is prepared
        with pytest.raises(kvql.ProgrammingError, match="column emial does not exist"):
            con.execute(f"INSERT INTO copies {query}")
    assert "copies" not in [name for name, *_ in con.execute("SHOW NAMESPACES")]


@pytest.mark.parametrize(
    "query",
    [
        "SELECT * FROM main WHERE deleted_at IS NULL",
        "SELECT * FROM main WHERE value['emial'] IS NULL",
        "SELECT * FROM without_address",
    ],
)
def test_insert_accepts_an_optional_field(con, query):
    con.execute("CREATE VIEW without_address AS SELECT * FROM main WHERE emial IS NULL")
    assert con.execute(f"INSERT INTO copies {query}").rowcount == 2


def test_a_materialized_view_can_still_be_refreshed(con):
    con.execute("UPDATE main SET emails = 1 WHERE key = 'g'")
    con.execute("CREATE MATERIALIZED VIEW lacking AS SELECT key AS k FROM main WHERE emails IS NULL")
    con.execute("DELETE g")
    con.execute("REFRESH MATERIALIZED VIEW lacking")
    assert con.execute("SELECT k FROM lacking").fetchall() == [("f",)]
