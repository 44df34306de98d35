"""The definition in an export: what it may do to a store, its name in a copy, and the exports of older releases."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvql

ORDERS = """
CREATE TABLE orders (id bigint PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY (SEQUENCE NAME line_no), boss bigint);
CREATE SEQUENCE order_no START WITH 500 OWNED BY orders.id;
ALTER TABLE orders ALTER id SET DEFAULT nextval('order_no'), ADD FOREIGN KEY (boss) REFERENCES orders;
CREATE INDEX by_boss ON orders (boss);
COMMENT ON INDEX by_boss IS 'old'; COMMENT ON SEQUENCE order_no IS 'own'; COMMENT ON INDEX orders_pkey IS 'key';
INSERT INTO orders DEFAULT VALUES;
EXPORT orders TO 'a.kvql'
"""
OTHERS = "CREATE TABLE other (id serial); CREATE SEQUENCE lone; CREATE TYPE mood AS ENUM ('dull')"
TABLE = ["CREATE TABLE t", "ALTER TABLE t ADD COLUMN n int"]


def shown(con, table):
    return [text for (text,) in con.execute(f"SHOW CREATE TABLE {table}")]


def export(statements):
    return f"-- kvql namespace: {json.dumps({'parts': [['kvql', text] for text in statements]})}\n"


def others(con):
    queries = ["SELECT * FROM pg_sequences WHERE sequencename IN ('lone', 'other_id_seq') ORDER BY 2", "FROM pg_enum"]
    queries += ["SELECT description FROM pg_description", "SHOW CREATE TABLE other", "SHOW GRANTS"]
    return [con.execute(query).fetchall() for query in queries]


def test_a_copy_under_another_name_gets_its_own_sequences(load):
    con = load.con
    con.executescript(ORDERS + "; COMMENT ON INDEX by_boss IS 'new'")
    before = shown(con, "orders")
    assert not con.execute("IMPORT FROM 'a.kvql' INTO archive").notices
    for table in ("archive", "orders"):
        assert con.execute(f"INSERT INTO {table} DEFAULT VALUES RETURNING id, n").fetchall() == [(501, 2)]
    assert shown(con, "orders") == before
    copy = " ".join(shown(con, "archive"))
    assert "order" not in copy
    assert all(part in copy for part in ("by_boss IS 'old'", "archive_id_seq IS 'own'", "archive_pkey IS 'key'"))


def test_a_sequence_that_exists_is_not_adopted(load):
    con = load.con
    con.executescript(ORDERS + "; DROP TABLE orders; CREATE SEQUENCE order_no; CREATE SEQUENCE line_no")
    [notice] = con.execute("IMPORT FROM 'a.kvql' INTO orders").notices
    assert notice.severity == "NOTICE"
    assert "sequence order_no (called orders_id_seq), sequence line_no (called orders_n_seq)" in notice.message
    assert con.execute("INSERT INTO orders DEFAULT VALUES RETURNING id, n").fetchall() == [(501, 2)]
    con.execute("DROP TABLE orders")
    assert con.execute("SELECT nextval('order_no'), nextval('line_no')").fetchall() == [(1, 1)]


def test_an_export_names_the_options_that_it_leaves_out(load):
    load.con.execute("CREATE NAMESPACE site (n int) WITH (public = TRUE, max_keys = 3)")
    [notice] = load.con.execute("EXPORT site TO 'a.kvql'").notices
    assert notice.message.endswith(": option public")
    assert "public" not in (load.folder / "a.kvql").read_text()


@pytest.mark.guarantee("imports-and-exports")
@pytest.mark.parametrize(
    "statement",
    [
        "DROP TABLE other",
        "GRANT READ ON NAMESPACE t TO gateway",
        "ALTER NAMESPACE t OWNER TO gateway",
        "ALTER NAMESPACE other SET (max_keys = 1)",
        "ALTER NAMESPACE t SET (max_keys = 1, public = TRUE)",
        "ALTER TABLE other ADD COLUMN m int",
        "ALTER TABLE t ADD COLUMN m int; DROP TABLE other",
        "ALTER TABLE t ADD CONSTRAINT c CHECK (n > 0), OWNER TO gateway",
        "ALTER TABLE t ADD COLUMN m int GENERATED ALWAYS AS IDENTITY (SEQUENCE NAME lone)",
        "ALTER SEQUENCE lone RESTART WITH 9",
        "CREATE SEQUENCE s OWNED BY other.id",
        "CREATE SEQUENCE s OWNED BY t.absent",
        "CREATE INDEX i ON other (id)",
        "CREATE TABLE t AS SELECT * FROM other",
        "CREATE VIEW t AS SELECT * FROM other",
        "COMMENT ON TABLE other IS 'x'",
        "COMMENT ON INDEX other_pkey IS 'x'",
        "INSERT INTO other DEFAULT VALUES",
    ],
)
def test_a_file_cannot_run_other_statements(load, statement):
    load.con.executescript(OTHERS)
    assert load.fails(export([*TABLE, statement]), name="a.kvql").startswith("22023 line 1")
    assert [row[0] for row in load.con.execute("SHOW TABLES")] == ["other"]


@pytest.mark.guarantee("imports-and-exports")
@pytest.mark.parametrize(
    "statements",
    [
        ["ALTER NAMESPACE t SET (public = TRUE)"],
        ["CREATE TYPE mood AS ENUM ('dull', 'added')", "CREATE TYPE unused AS ENUM ('a')"],
        ["CREATE SEQUENCE lone RESTART WITH 9 OWNED BY t.n", "CREATE SEQUENCE other_id_seq OWNED BY t.n"],
        ["CREATE SEQUENCE lone RESTART WITH 9", "ALTER TABLE t ADD m int DEFAULT nextval('lone')"],
        ["CREATE SEQUENCE lone", "ALTER TABLE t ADD m int DEFAULT nextval('lone')", "COMMENT ON SEQUENCE lone IS 'x'"],
        ["CREATE TABLE other", "ALTER TABLE other ADD CONSTRAINT c CHECK (n > 0)"],
    ],
)
def test_a_file_changes_only_its_own_table(load, statements):
    load.con.executescript(OTHERS)
    before = others(load.con)
    (load.folder / "a.kvql").write_text(export([*TABLE, *statements]))
    load.con.execute("IMPORT FROM 'a.kvql' INTO t")
    assert others(load.con) == before
    assert "public" not in " ".join(shown(load.con, "t"))


def test_a_table_that_cannot_be_created_leaves_nothing(load):
    parts = [*TABLE, "CREATE SEQUENCE s", "ALTER TABLE t ADD m int DEFAULT nextval('s')"]
    (load.folder / "a.kvql").write_text(export([*parts, "ALTER TABLE t ADD CONSTRAINT c CHECK (absent > 0)"]))
    with pytest.raises(kvql.ProgrammingError, match="absent"):
        load.con.execute("IMPORT FROM 'a.kvql' INTO t")
    assert load.con.execute("SHOW TABLES").fetchall() == load.con.execute("FROM pg_sequences").fetchall() == []


def test_an_index_on_a_heading_of_two_lines_loads(load):
    load.con.executescript("CREATE NAMESPACE t; CREATE INDEX ON t (\"Order\nDate\"); EXPORT t TO 'a.kvql'")
    load.con.execute("IMPORT FROM 'a.kvql' INTO u")
    assert shown(load.con, "u")[1] == 'CREATE INDEX t_Order_Date_idx ON u ("Order\nDate");'


def test_invalid_index_names_in_a_released_export_are_replaced(load):
    indexes = {"t_a\nb_idx": '("a\nb")', "t_a_b_idx": "(a_b)", "t_a\tb_idx": '("a\tb")'}
    assert load(f"-- kvql namespace: {json.dumps({'indexes': indexes})}\nUPSERT a 1;", name="a.kvql").pairs == {"a": 1}
    assert [text.split()[2] for text in shown(load.con, "main")[1:]] == ["t_a_b_idx1", "t_a_b_idx", "t_a_b_idx2"]


def test_an_export_from_release_0_7_keeps_its_definition(load):
    members = {
        "options": {"keys": "text"},
        "fields": {"id": "bigint NOT NULL DEFAULT nextval('order_no')", "n": "int NOT NULL", "boss": "bigint"},
        "indexes": {"by_boss": "(boss)"},
        "table": {
            "table": "orders",
            "constraints": {
                "orders_pkey": "PRIMARY KEY (id)",
                "orders_boss_fkey": "FOREIGN KEY (boss) REFERENCES orders (id)",
            },
            "generated": {"id": "SERIAL", "n": "GENERATED ALWAYS AS IDENTITY"},
            "sequences": {"id": "order_no START WITH 500 RESTART WITH 501", "n": "line_no RESTART WITH 2"},
            "keyed": True,
        },
    }
    con = load.con
    con.executescript(ORDERS)
    wanted = [text for text in shown(con, "orders") if not text.startswith("COMMENT")]
    row = 'UPSERT 000000000500 {"id": 500, "n": 1};'
    (load.folder / "a.kvql").write_text(f"-- kvql namespace: {json.dumps(members)}\n{row}\n")
    con.executescript("DROP TABLE orders; IMPORT FROM 'a.kvql' INTO orders")
    assert shown(con, "orders") == wanted
    assert con.execute("INSERT INTO orders DEFAULT VALUES RETURNING id, n").fetchall() == [(501, 2)]


@pytest.mark.long
def test_eight_imports_at_once_create_one_table(load, tmp_path):
    load.con.executescript(ORDERS)

    def run(_):
        with kvql.connect(tmp_path / "store", files=load.folder, autocommit=True) as con:
            con.execute("IMPORT FROM 'a.kvql' INTO orders")

    with kvql.connect(tmp_path / "store", autocommit=True) as con, ThreadPoolExecutor(8) as pool:
        list(pool.map(run, range(8)))
        assert shown(con, "orders") == shown(load.con, "orders")
        assert con.execute("SELECT count(*) FROM pg_sequences").fetchall() == [(2,)]


def test_a_row_in_a_file_cannot_set_a_sequence(load):
    load.con.executescript(OTHERS)
    script = "INSERT (key, value) VALUES ('a', SETVAL('lone', 60));\nINSERT (key, value) VALUES ('b', 'setval');"
    assert load(script, "WITH (ignore_errors = true)", "a.kvql").pairs == {"b": "setval"}
    assert load.con.execute("SELECT nextval('lone')").fetchall() == [(1,)]


def test_a_new_dict_says_that_it_does_not_get_the_definition(load, tmp_path):
    load.con.executescript("PUT a 1; CREATE INDEX ON main (value); EXPORT main TO 'a.kvql'")
    kvql.open(tmp_path / "store").close()
    with kvql.connect(tmp_path / "store", files=load.folder, autocommit=True) as con:
        [notice] = con.execute("IMPORT FROM 'a.kvql'").notices
        assert "the columns and indexes in the file were not created" in notice.message
        assert con.execute("SELECT key, value FROM main").fetchall() == [("a", 1)]


def test_a_temporary_table_keeps_its_reference_to_itself(load):
    load.con.executescript("CREATE TEMP TABLE t (id int PRIMARY KEY, boss int REFERENCES t); EXPORT t TO 'a.kvql'")
    assert not load.con.execute("IMPORT FROM 'a.kvql' INTO u").notices
    assert "REFERENCES u (id)" in shown(load.con, "u")[0]
