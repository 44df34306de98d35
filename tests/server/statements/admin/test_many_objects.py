"""Work on many tables or columns grows with their number, and has the results of work on few."""

import random

import pytest
from kvql_server.catalog import records
from kvql_server.engines import definitions
from kvql_server.engines.hashtable import history
from kvql_server.statements.admin.tables import batched_column_changes, catalog_lookup, schema

import kvql
from tests.repetitions import enough


def each(text: str, count: int, separator: str = ";") -> str:
    return separator.join([text.format(n=n, before=max(n - 1, 0)) for n in range(count)])


def changes(count: int) -> list[str]:
    table = "CREATE TABLE s.t{n} (id serial PRIMARY KEY, p int REFERENCES s.t{before}, e s.e{n})"
    return [
        "CREATE SCHEMA s; BEGIN;" + each("CREATE TYPE s.e{n} AS ENUM ('a');" + table, count) + "; COMMIT",
        each("CREATE INDEX i{n} ON s.t{n} (p, id); COMMENT ON INDEX s.i{n} IS 'x'", count),
        "ALTER SCHEMA s RENAME TO z",
        "TRUNCATE z.t0 RESTART IDENTITY CASCADE",
        "DROP INDEX " + each("z.i{n}", count, ","),
        "DROP SCHEMA z CASCADE PURGE",
        "CREATE TABLE w (id int); ALTER TABLE w " + each("ADD c{n} int", count, ","),
        "ALTER TABLE w " + each("ALTER c{n} SET DEFAULT 1, ALTER c{n} SET NOT NULL", count, ","),
        "CREATE VIEW v AS SELECT id FROM w; ALTER TABLE w " + each("DROP c{n}", count, ","),
        f"CREATE TABLE x (id int, {each('c{n} int', count, ',')}); ALTER TABLE x "
        + each("ADD d{n} int, DROP c{n}", count, ","),
    ]


@pytest.mark.long
def test_five_times_as_many_objects_need_five_times_as_much_decoding(monkeypatch):
    read = []

    def counting(decode):
        return lambda text: read.append(len(text)) or decode(text)

    monkeypatch.setattr(records, "_DECODERS", {kind: counting(one) for kind, one in records._DECODERS.items()})
    monkeypatch.setattr(definitions, "_decode", counting(definitions._decode))

    def decoded_bytes(count):
        with kvql.connect(":memory:", autocommit=True) as connection:
            for script in changes(count):
                read.clear()
                connection.executescript(script)
                yield sum(read)

    for script, small, large in zip(changes(1), decoded_bytes(10), decoded_bytes(50), strict=True):
        assert 0 < large <= 8 * small, script


def test_a_parent_is_written_once_for_all_its_dropped_children(monkeypatch):
    written = []
    put = schema.Schema.put
    monkeypatch.setattr(schema.Schema, "put", lambda self, name, one: written.append(name) or put(self, name, one))
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.execute("CREATE TABLE p (id int PRIMARY KEY)")
        connection.executescript(each("CREATE TABLE t{n} (id int PRIMARY KEY REFERENCES p, up int REFERENCES t{n})", 6))
        written.clear()
        connection.execute("DROP TABLE " + each("t{n}", 5, ","))
        assert written.count("p") == 1
        [last] = connection.execute("SHOW HISTORY LIMIT 1")
        with pytest.raises(kvql.Error, match="on table t5 depends on it"):
            connection.execute("DROP TABLE p")
        connection.execute(f"RESTORE REVISION {last[0]}")
        with pytest.raises(kvql.Error, match="foreign key"):
            connection.execute("INSERT INTO t0 VALUES (1, NULL)")
        connection.execute("DROP TABLE p, " + each("t{n}", 6, ","))


def test_show_history_searches_for_few_names_singly(monkeypatch):
    searches = []
    states = history.states
    monkeypatch.setattr(history, "states", lambda *given: searches.append(given) or states(*given))
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(each("CREATE TABLE t{n} (a int)", 50))
        shown = [row[5] for row in connection.execute("SHOW HISTORY LIMIT 50").fetchall()]
    assert [text.split()[2] for text in reversed(shown)] == each("t{n}", 50).split(";")
    assert len(searches) < 40


@pytest.mark.long
def test_tables_that_are_purged_together_all_leave_the_files(tmp_path):
    def has_secret():
        return any(b"secret" in path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())

    with kvql.connect(tmp_path, autocommit=True) as connection:
        table = "CREATE TABLE t{n} (id serial, secret_column text); INSERT INTO t{n} VALUES (1, 'secret')"
        connection.executescript(each(table, 3) + "; CREATE TABLE kept (shown int); VACUUM")
        assert has_secret()
        connection.executescript("DROP TABLE t0, t1, t2 PURGE; VACUUM")
        changes = [row[3] for row in connection.execute("SHOW HISTORY")]
        assert changes == [{"(table)": {"definition": "erased"}}, {"kept": {"definition": "created"}}]
    assert not has_secret()


@pytest.mark.parametrize("scanned_max", [-1, 64])
def test_a_sequence_is_found_after_a_rollback_and_after_the_commit_of_another(monkeypatch, tmp_path, scanned_max):
    monkeypatch.setattr(catalog_lookup, "SCANNED_MAX", scanned_max)
    with kvql.connect(tmp_path, autocommit=True) as one, kvql.connect(tmp_path, autocommit=True) as other:
        one.executescript("CREATE TABLE a (id serial); CREATE TABLE b (id serial); DROP TABLE b")
        one.executescript("BEGIN; SAVEPOINT s; ALTER SEQUENCE a_id_seq OWNED BY NONE; ALTER TABLE a RENAME TO c")
        one.executescript("ROLLBACK TO s; ALTER TABLE a RENAME TO d; COMMIT")
        other.executescript("CREATE SEQUENCE more OWNED BY d.id; CREATE SEQUENCE free; VACUUM")
        one.execute("DROP TABLE d")
        assert one.execute("SELECT relname FROM pg_class WHERE relkind = 'S'").fetchall() == [("free",)]


_TABLE = """CREATE TABLE t (c0 int PRIMARY KEY, c1 serial, c2 int CHECK (c2 > 0), c3 int, c4 int, c5 int DEFAULT 5,
    c6 int, c7 int GENERATED ALWAYS AS (c6 + 1) STORED, c8 int, c9 int NOT NULL, c10 int, c11 int, c12 int);
    CREATE INDEX ON t ((c3 + 1)) INCLUDE (c4);
    INSERT INTO t (c0, c2, c6, c8, c9, c10, c11) VALUES (0, 2, 6, 8, 9, 1, 1)"""
_ACTIONS = (
    "DROP IF EXISTS c{} CASCADE", "ALTER c{} SET DEFAULT 3", "ALTER c{} DROP DEFAULT", "ALTER c{} SET NOT NULL",
    "ALTER c{} DROP NOT NULL",
)  # fmt: skip
_ADDED = ("ADD n{} int", "ADD n{} int DEFAULT 4 NOT NULL", "ADD n{} serial", "ADD IF NOT EXISTS c{} int UNIQUE")


def _after(statement: str) -> list[object]:
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(_TABLE)
        try:
            connection.execute(statement)
        except kvql.Error as e:
            return [e.sqlstate, e.message]
        looks = ("SHOW CREATE TABLE t", "SELECT * FROM t")
        seen = [connection.execute(text).fetchall() for text in looks]
        if (last := connection.execute("SHOW HISTORY LIMIT 1").fetchone())[5].startswith("ALTER"):
            connection.execute(f"RESTORE REVISION {last[0]}")
        return seen + [connection.execute(text).fetchall() for text in looks]


@pytest.mark.parametrize("seed", range(enough(10, soak=30)))
def test_a_series_of_actions_has_the_result_of_single_ones(monkeypatch, seed):
    rng = random.Random(seed)
    actions = [rng.choice(_ACTIONS).format(n) for n in rng.sample(range(13), 4)]
    actions += [rng.choice(_ADDED).format(n) for n in rng.sample(range(9, 18), 3)]
    statement = "ALTER TABLE t " + ", ".join(actions)
    expected = _after(statement)
    monkeypatch.setattr(batched_column_changes, "MANY", 1)
    assert _after(statement) == expected, statement


@pytest.mark.parametrize(
    "actions",
    [
        "ADD n1 int DEFAULT 4, DROP c10, ADD n2 serial, DROP c3, DROP c11, ADD c11 text",
        "ADD n1 int, DROP c10, ADD n2 int, DROP N1, DROP c11",
        "ADD n1 int UNIQUE, DROP c1, ADD n2 int, DROP c6",
        "ADD n1 int, DROP c7, " + each("DROP IF EXISTS c{n}", 13, ","),
    ],
)
def test_adds_and_drops_in_turn_have_the_result_of_single_ones(monkeypatch, actions):
    monkeypatch.setattr(batched_column_changes, "MANY", 100)
    expected = _after(f"ALTER TABLE t {actions}")
    monkeypatch.setattr(batched_column_changes, "MANY", 1)
    assert _after(f"ALTER TABLE t {actions}") == expected


@pytest.mark.long
@pytest.mark.parametrize("drops", ["c, DROP e, DROP f", "a, DROP c", "c, DROP d CASCADE, DROP a", "f, DROP b CASCADE"])
def test_views_follow_a_series_of_drops_as_they_follow_single_ones(monkeypatch, drops):
    def after():
        with kvql.connect(":memory:", autocommit=True) as connection:
            connection.executescript("""CREATE TABLE t (a int, old int, c int, d int, e int);
                INSERT INTO t VALUES (1, 2, 3, 4, 5); CREATE TABLE u (f int); INSERT INTO u VALUES (7);
                CREATE VIEW v AS SELECT a, old FROM t; CREATE VIEW w AS SELECT d, f FROM t, u;
                ALTER TABLE t RENAME old TO b; ALTER TABLE t ADD f int""")
            seen = []
            for text in (f"ALTER TABLE t DROP {drops}", "ALTER TABLE t ADD f int", "RESTORE REVISION {}"):
                for one in (text, "SELECT * FROM t", "SELECT * FROM v", "SELECT * FROM w", "SHOW CREATE VIEW w"):
                    [last] = connection.execute("SHOW HISTORY LIMIT 1")
                    try:
                        cursor = connection.execute(one.format(last[0]))
                        seen += cursor.fetchall() if one is not text else []
                    except kvql.Error as e:
                        seen.append(e.message)
            return seen

    expected = after()
    monkeypatch.setattr(batched_column_changes, "MANY", 1)
    assert after() == expected


def test_show_history_does_not_read_tables_whose_commits_are_older(monkeypatch):
    read = []
    commits = history.commits
    monkeypatch.setattr(history, "commits", lambda store, name, *rest: read.append(name) or commits(store, name, *rest))
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(each("CREATE TABLE t{n} (a int); INSERT INTO t{n} VALUES (1)", 9))
        shown = [row[3] for row in connection.execute("SHOW HISTORY LIMIT 1").fetchall()]
    assert shown == [{"t8": {"inserted": 1}}]
    assert {name for name in read if name.startswith("t")} <= {"t7", "t8"}
