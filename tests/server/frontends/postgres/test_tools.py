"""The catalog, plans and samples, as tools such as pgAdmin, DBeaver, Grafana and Metabase use them."""

from ipaddress import ip_address
from xml.etree import ElementTree

import pytest

from tests.server.frontends.postgres.port import connect
from tests.server.frontends.postgres.test_statements import fails, firsts
from tests.servers import ADMIN, PASSWORD


def plan(con, options, statement, *values):
    [[query]] = firsts(con, f"EXPLAIN (FORMAT JSON{options}) {statement}", *values)
    return query


def shape(node):
    return node["Node Type"], *map(shape, node.get("Plans", ()))


def test_a_plan_in_json_is_a_tree(con):
    con.execute("CREATE TABLE docs (n integer, tag text); CREATE INDEX by_tag ON docs (tag)")
    con.execute("INSERT INTO docs SELECT n % 3, 't' || n FROM generate_series(1, 60) n")
    query = plan(con, "", "SELECT * FROM t AS x WHERE name <> %s", "a")
    assert list(query) == ["Plan"]
    wanted = {"Node Type": "Seq Scan", "Relation Name": "t", "Alias": "x", "Filter": "name <> 'a'", "Total Cost": 3.0}
    assert query["Plan"].items() >= wanted.items()
    assert query["Plan"].keys().isdisjoint({"Actual Rows", "Output", "Schema"})
    scan = plan(con, ", VERBOSE, COSTS OFF", "SELECT n FROM docs WHERE tag = 't7'")["Plan"]
    assert (scan["Node Type"], scan["Index Name"], scan["Schema"]) == ("Index Scan", "by_tag", "public")
    assert "Total Cost" not in scan
    grouped = "SELECT a.n, count(*) FROM docs a LEFT JOIN docs b ON a.n = b.n GROUP BY 1 ORDER BY 2 LIMIT 1"
    joined = ("Hash Join", ("Seq Scan",), ("Seq Scan",))
    assert shape(plan(con, "", grouped)["Plan"]) == ("Limit", ("Sort", ("Aggregate", joined)))
    assert shape(plan(con, "", "SELECT 1")["Plan"]) == ("Result",)


def test_a_plan_with_analyze_counts_and_writes(con):
    scan = plan(con, ", ANALYZE, BUFFERS, WAL, SETTINGS", "SELECT * FROM t WHERE name = 'a'")["Plan"]
    assert (scan["Actual Rows"], scan["Rows Removed by Filter"], scan["Actual Loops"]) == (1, 2, 1)
    assert plan(con, "", "DELETE FROM t")["Plan"]["Operation"] == "Delete"
    assert firsts(con, "SELECT count(*) FROM t") == [3]
    query = plan(con, ", ANALYZE, TIMING OFF", "DELETE FROM t WHERE id = 1")
    assert list(query) == ["Plan", "Planning Time", "Triggers", "Execution Time"]
    assert shape(query["Plan"]) == ("ModifyTable", ("Index Scan",))
    assert "Actual Total Time" not in query["Plan"]
    assert firsts(con, "SELECT count(*) FROM t") == [2]
    con.execute("USE t")
    assert shape(plan(con, "", "GET a")["Plan"]) == ("Result",)


def test_the_other_formats_of_a_plan(con):
    [text] = firsts(con, "EXPLAIN (FORMAT XML) SELECT * FROM t WHERE name < '&'")
    assert ElementTree.fromstring(text).findtext("{*}Query/{*}Plan/{*}Filter") == "name < '&'"
    [text] = firsts(con, "EXPLAIN (FORMAT YAML) SELECT * FROM t")
    assert text.startswith('- Plan:\n    Node Type: "Seq Scan"\n')
    assert firsts(con, "EXPLAIN VERBOSE SELECT * FROM t") == firsts(con, "EXPLAIN SELECT * FROM t")
    for options, sqlstate in [("FORMAT PDF", "22023"), ("FAST", "42601"), ("COSTS maybe", "42601")]:
        with fails(sqlstate):
            con.execute(f"EXPLAIN ({options}) SELECT 1")


def test_a_sample_is_random_unless_it_has_a_seed(con):
    con.execute("CREATE TABLE docs AS SELECT n FROM generate_series(1, 400) n")
    query = "SELECT n FROM docs TABLESAMPLE BERNOULLI (%s)"
    assert len({tuple(firsts(con, query, 50, prepare=True)) for _ in range(8)}) == 8
    assert len({tuple(firsts(con, "SELECT n FROM docs TABLESAMPLE SYSTEM (50)")) for _ in range(8)}) == 8
    samples = [tuple(firsts(con, f"{query} REPEATABLE (%s)", 25, seed)) for seed in (1, 2, 1, 2, 1, 2, 1)]
    assert len(set(samples)) == 2
    assert all(70 < len(one) < 130 for one in samples)
    # both rows of the other table meet the same sample
    joined = "SELECT count(*) FROM docs TABLESAMPLE SYSTEM (50), t WHERE id < 3 GROUP BY n"
    assert set(firsts(con, joined)) == {2}


def test_user_is_a_column_before_it_is_the_user(con):
    assert firsts(con, "SELECT user") == [ADMIN]
    assert firsts(con, "UPDATE t SET name = user WHERE id = 1 RETURNING name") == [ADMIN]
    assert firsts(con, "INSERT INTO t VALUES (4, user) RETURNING name") == [ADMIN]
    assert firsts(con, "SELECT id FROM t WHERE name = user ORDER BY id") == [1, 4]
    for statement in ('SELECT "user" FROM t', "DELETE FROM t WHERE \"user\" <> 'x'", "SELECT t.user FROM t"):
        with fails("42703"):
            con.execute(statement)
    con.execute("""ALTER TABLE t ADD "user" text DEFAULT 'own'""")
    assert firsts(con, "SELECT DISTINCT user FROM t") == ["own"]


def test_rights_are_listed_for_those_who_may_see_them(port, con):
    con.execute(f"CREATE USER viewer PASSWORD '{PASSWORD}'; CREATE ROLE writers; CREATE TABLE docs (n integer)")
    try:
        query = """SELECT pg_get_userbyid((d).grantee), array_agg((d).privilege_type), array_agg((d).is_grantable)
            FROM (SELECT aclexplode(relacl) AS d FROM pg_class WHERE relname = 't') AS items
            WHERE pg_get_userbyid((d).grantee) IN ('viewer', 'writers') GROUP BY 1 ORDER BY 1"""
        assert con.execute(query).fetchall() == []
        con.execute("GRANT READ ON NAMESPACE t TO viewer; GRANT WRITE ON NAMESPACE t TO writers")
        own = ("viewer", ["SELECT"], [False])
        writes = ["INSERT", "SELECT", "UPDATE", "DELETE", "TRUNCATE"]
        assert con.execute(query).fetchall() == [own, ("writers", writes, [False] * 5)]
        assert [column.type_display for column in con.execute(query).description] == ["name", "text[]", "bool[]"]
        with connect(port, user="viewer") as viewer:
            assert viewer.execute(query).fetchall() == [own]
            assert firsts(viewer, "SELECT typname FROM pg_type WHERE typname IN ('t', 'docs')") == ["t"]
            with fails("42704"):
                viewer.execute("SELECT * FROM aclexplode('{writers=r/viewer}')")
    finally:
        con.execute("DROP TABLE t; DROP USER viewer; DROP ROLE writers")
    with fails("22P02"):
        con.execute("SELECT * FROM aclexplode('{nonsense}')")


def test_a_table_has_a_type_and_dependencies(con):
    query = (
        "SELECT typtype::text, typrelid::regclass::text, format_type(oid, NULL) FROM pg_type WHERE oid = 't'::regtype"
    )
    assert con.execute(query).fetchall() == [("c", "t", "t")]
    assert firsts(con, "SELECT reltype::regtype::text FROM pg_class WHERE relname = 't'") == ["t"]
    con.execute("CREATE TABLE docs (n integer DEFAULT 1 REFERENCES t); CREATE INDEX by_n ON docs (n)")
    titles = "pg_describe_object(classid, objid, objsubid), pg_describe_object(refclassid, refobjid, refobjsubid)"
    assert set(con.execute(f"SELECT {titles}, deptype::text FROM pg_depend")) >= {
        ("table docs", "schema public", "n"),
        ("type docs", "table docs", "i"),
        ("index by_n", "column n of table docs", "a"),
        ("index t_pkey", "constraint t_pkey on table t", "i"),
        ("default value for column n of table docs", "column n of table docs", "a"),
        ("constraint docs_n_fkey on table docs", "column id of table t", "n"),
        ("constraint docs_n_fkey on table docs", "index t_pkey", "n"),
    }
    con.execute("DROP TABLE docs")


def test_xmin_changes_with_a_definition(con):
    query = "SELECT xmin::text FROM pg_class WHERE relname = 't'"
    before = firsts(con, query)
    con.execute("ALTER TABLE t ADD more integer")
    assert firsts(con, query) != before
    assert "xmin" not in [column.name for column in con.execute("SELECT * FROM pg_class LIMIT 1").description]


def test_the_figures_of_indexes(con):
    con.execute("CREATE INDEX by_name ON t (name)")
    searches = "SELECT pg_stat_get_numscans('by_name'::regclass)"
    [before] = firsts(con, searches)
    con.execute("SELECT * FROM t WHERE name = 'a'")
    assert firsts(con, searches) > [before]
    sizes = "pg_table_size('t'), pg_relation_size('by_name'), pg_indexes_size('t'), pg_total_relation_size('t')"
    table, index, indexes, total = con.execute(f"SELECT {sizes}").fetchone()
    assert 0 < index <= indexes
    assert total == table + indexes


def test_functions_about_the_server(con, port):
    for text in "abcdefgh":  # a plan that is used again must not keep the rows
        con.execute(f"SET application_name = {text}")
        assert firsts(con, "SELECT setting FROM pg_show_all_settings() WHERE name = 'application_name'") == [text]
    assert "pgcrypto" in firsts(con, "SELECT name FROM pg_available_extensions()")
    query = """SELECT inet_server_addr(), inet_server_port(), (client_addr, client_port) = (inet_client_addr(),
        inet_client_port()), pg_postmaster_start_time() < backend_start, pg_stat_file(pg_current_logfile())
        FROM pg_stat_activity WHERE pid = pg_backend_pid()"""
    # ``con`` is almost as old as the server, so a small adjustment of the clock since then could reverse their order
    with connect(port) as new:
        assert new.execute(query).fetchall() == [(ip_address(new.info.hostaddr), new.info.port, True, True, None)]
    with fails("0A000"):
        con.execute("SELECT pg_stat_file('users.json')")
    [commits] = firsts(con, "SELECT xact_commit FROM pg_stat_database")
    con.execute("DELETE FROM t")
    assert firsts(con, "SELECT xact_commit FROM pg_stat_database") > [commits]


@pytest.mark.parametrize(
    ("text", "parts"),
    [("Shop.pots", ["shop", "pots"]), (' "A.""b" . É1$ ', ['A."b', "É1$"]), ("a.", None), ('""', None), ("a b", None)],
)
def test_parse_ident(con, text, parts):
    if parts is None:
        with fails("22023"):
            con.execute("SELECT parse_ident(%s)", [text])
    else:
        assert firsts(con, "SELECT parse_ident(%s)", text) == [parts]


def test_the_methods_of_indexes_have_handlers(con):
    query = "SELECT amname FROM pg_am WHERE amtype = 'i' AND EXISTS (SELECT FROM pg_proc WHERE oid = amhandler)"
    assert sorted(firsts(con, query)) == ["brin", "btree", "gin", "gist", "hash", "spgist"]
    query = "SELECT amhandler::oid::regprocedure::text FROM pg_am WHERE amname = 'btree'"
    assert firsts(con, query) == ["bthandler(internal)"]


def test_sizes_are_read_from_texts(con):
    sizes = {"1": 1, " 1.5kB ": 1536, "-2 mb": -(2**21), "1e3 bytes": 1000, ".5": 1, "1 PB": 2**50}
    assert {text: firsts(con, "SELECT pg_size_bytes(%s)", text)[0] for text in sizes} == sizes
    for text, sqlstate in {"": "22023", "kB": "22023", "1 ZB": "22023", "8192 PB": "22003", "1e9999": "22003"}.items():
        with fails(sqlstate):
            con.execute("SELECT pg_size_bytes(%s)", [text])


def test_which_writes_a_relation_accepts(con):
    con.execute("CREATE VIEW plain AS SELECT id, id + 1 AS more FROM t")
    con.execute("CREATE VIEW computed AS SELECT id + 1 AS more FROM t")
    con.execute("CREATE VIEW grouped AS SELECT count(*) FROM t")
    con.execute("CREATE MATERIALIZED VIEW kept AS SELECT id FROM t")
    query = "SELECT pg_relation_is_updatable(oid::regclass, false) FROM pg_class WHERE relname = %s"
    writes = {"t": 28, "plain": 28, "computed": 16, "grouped": 0, "kept": 0}
    assert {name: firsts(con, query, name)[0] for name in writes} == writes
    query = "SELECT pg_column_is_updatable('plain', n::smallint, false) FROM generate_series(0, 3) n ORDER BY n"
    assert firsts(con, query) == [False, True, False, False]
