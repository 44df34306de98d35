"""A sequence keeps its name when its table is renamed, exported and imported."""

import pytest

import kvql


@pytest.fixture
def con(tmp_path):
    """A store with an export of ``b``, whose sequence is still called ``a_id_seq``."""
    with kvql.connect(":memory:", files=tmp_path, autocommit=True) as made:
        made.executescript("""
            CREATE TABLE a (id serial PRIMARY KEY, n int); INSERT INTO a (n) VALUES (1);
            ALTER TABLE a RENAME TO b; EXPORT b TO 'b.kvql'; DROP TABLE b
        """)
        yield made


def append_setval(tmp_path, sequence):
    with (tmp_path / "b.kvql").open("a") as file:
        file.write(f"INSERT (id, n) VALUES (setval({sequence}, 50), 2);\n")


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT nextval('b_id_seq')",
        "SELECT setval('b_id_seq', 5)",
        "ALTER SEQUENCE b_id_seq RESTART WITH 10",
        "CREATE TABLE c (id int DEFAULT nextval('b_id_seq'))",
    ],
)
def test_only_the_real_name_changes_a_sequence(con, statement):
    con.execute("IMPORT FROM 'b.kvql' INTO b")
    with pytest.raises(kvql.ProgrammingError, match="does not exist"):
        con.execute(statement)
    con.execute(statement.replace("b_id_seq", "a_id_seq"))


def test_a_view_that_names_the_sequence_after_its_table_keeps_its_meaning(con):
    con.executescript("IMPORT FROM 'b.kvql' INTO b; INSERT INTO b (n) VALUES (2)")
    con.execute("CREATE VIEW v AS SELECT last_value, currval('b_id_seq') AS taken FROM b_id_seq")
    assert con.execute("SELECT * FROM v").fetchall() == [(2, 2)]


@pytest.mark.parametrize("sequence", ["'a_id_seq'", "pg_get_serial_sequence('b', 'id')"])
def test_a_row_can_set_the_sequence_of_its_own_table(con, tmp_path, sequence):
    append_setval(tmp_path, sequence)
    con.execute("IMPORT FROM 'b.kvql' INTO b")
    assert con.execute("SELECT id FROM b ORDER BY id").fetchall() == [(1,), (50,)]
    assert con.execute("INSERT INTO b (n) VALUES (3) RETURNING id").fetchall() == [(51,)]


@pytest.mark.parametrize("name", ["a_id_seq", "b_id_seq"])
def test_a_file_cannot_claim_another_sequence(con, tmp_path, name):
    con.execute(f"CREATE SEQUENCE {name}")
    append_setval(tmp_path, f"'{name}'")
    with pytest.warns(kvql.ResultWarning):
        con.execute("IMPORT FROM 'b.kvql' INTO b WITH (ignore_errors = true)")
    assert con.execute("SELECT id FROM b").fetchall() == [(1,)]
    assert con.execute("SELECT nextval(?)", [name]).fetchall() == [(1,)]
