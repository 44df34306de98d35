"""An earlier release has stored one value in two texts. Both are found, and their rows stay usable."""

import pytest
from kvql_server.sql.expressions.library.types import network, texts
from kvql_server.transaction import bulk_writes, write_set

import kvql
from kvql.language.dialects import FROZEN
from tests.server.statements.constraints.test_corrected_meanings import forget_definitions
from tests.server.tools.test_store_tools import run

pytestmark = pytest.mark.long

ADDRESSES = ("::ffff:a01:203", "::ffff:10.1.2.3", "::ffff:0:1", "::ffff:0.0.0.1")
SPELLINGS = {"inet": ADDRESSES, "cidr": ADDRESSES, "char(4)": ("AB  ", "AB", "C ", "C")}
"""Two texts for a value that is stored twice, and two for one of which only the first is stored."""


@pytest.fixture(params=[(sql, kind) for sql in SPELLINGS for kind in ("PRIMARY KEY", "UNIQUE")], ids=" ".join)
def earlier(request, tmp_path):
    sql, constraint = request.param
    with pytest.MonkeyPatch.context() as patch:
        for record in (network.Inet, network.Cidr, texts.Padded):
            patch.setattr(record, "normal", None)
            patch.setattr(record, "parse", lambda _, text: text)
        forget_definitions()
        with kvql.connect(tmp_path / "store", autocommit=True) as con:
            con.execute(f"CREATE TABLE t (id int, v {sql} CONSTRAINT once {constraint}, n int)")
            con.executemany("INSERT INTO t VALUES (?, ?, 0)", list(enumerate(SPELLINGS[sql][:3])))
            con.execute("VACUUM")
    forget_definitions()
    return tmp_path / "store", SPELLINGS[sql]


@pytest.mark.guarantee("constraints")
def test_the_rows_are_found_written_restored_and_named(earlier):
    folder, spellings = earlier
    [named] = [line for line in run("verify", folder).output.splitlines() if line.startswith("CONSTRAINT")]
    assert "row duplicates key" in named
    with kvql.connect(folder, autocommit=True) as con:
        for text in spellings:
            con.executescript(f"PRAGMA rules = postgres; UPDATE t SET n = n + 1 WHERE v = '{text}'")
            with pytest.raises(kvql.Error, match="duplicate key"):
                con.execute("INSERT INTO t VALUES (9, ?, 0)", [text])
        assert con.execute("SELECT n FROM t").fetchall() == [(2,)] * 3
        before = con.execute("SELECT * FROM t").fetchall()
        [(revision,)] = con.execute("SELECT max(key.revision) FROM t")
        for accident, undo in (
            ("UPDATE t SET n = 7", f"RESTORE REVISION {revision + 1}"),
            ("UPDATE t SET n = 7", f"RESTORE FROM t AS OF REVISION {revision}"),
            ("DELETE FROM t WHERE id = 2", f"RESTORE FROM t AS OF REVISION {revision}"),
            ("DROP TABLE t", "RESTORE NAMESPACE t"),
        ):
            con.execute(accident)
            con.execute(undo)
            assert con.execute("SELECT * FROM t").fetchall() == before, accident
        for accident in (
            "DELETE FROM t WHERE id = 0",
            "DELETE FROM t",
            "TRUNCATE t",
            "UPDATE t SET v = '::1' WHERE id = 1",
        ):
            for undo in ("RESTORE REVISION {last}", "BEGIN; RESTORE FROM t AS OF REVISION {first}; COMMIT"):
                con.execute(accident)
                con.executescript(undo.format(last=last_revision(con), first=revision))
                assert con.execute("SELECT * FROM t").fetchall() == before, (accident, undo)
        with pytest.raises(kvql.Error, match="duplicate key"):
            con.execute("INSERT INTO t VALUES (9, ?, 0)", [spellings[0]])
    with kvql.connect(folder) as con:
        assert con.execute("SELECT count(*) FROM t").fetchall() == [(3,)]


def last_revision(con):
    return con.execute("SHOW HISTORY LIMIT 1").fetchone()[0]


@pytest.mark.guarantee("constraints")
@pytest.mark.parametrize(
    "steps",
    [
        ("CREATE UNIQUE INDEX ON t (v)", "INSERT INTO t VALUES (2, 'a ')"),
        ("INSERT INTO t VALUES (2, 'a ')", "CREATE UNIQUE INDEX ON t (v)"),
    ],
    ids=["a later row", "a later index"],
)
def test_restore_makes_no_new_duplicate(steps):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript("CREATE TABLE t (id int PRIMARY KEY, v char(4)); INSERT INTO t VALUES (1, 'a')")
        con.execute(steps[0])
        con.execute("DELETE FROM t WHERE id = 1")
        deleted = last_revision(con)
        con.execute(steps[1])
        for undo in (f"RESTORE REVISION {deleted}", f"RESTORE FROM t WHERE id = 1 AS OF REVISION {deleted - 1}"):
            with pytest.raises(kvql.Error, match="unique"):
                con.execute(undo)


def test_a_bulk_commit_restores_equal_rows(tmp_path, monkeypatch):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(texts.Padded, "normal", None)
        forget_definitions()
        with kvql.connect(tmp_path, autocommit=True) as con:
            con.executescript("""
                PRAGMA rules = kvql_0_10;
                CREATE TABLE t (id int PRIMARY KEY, v char(4) UNIQUE);
                INSERT INTO t VALUES (0, '1 '), (-1, '2 ');
                INSERT INTO t SELECT g, g::text FROM generate_series(1, 60) g""")
    forget_definitions()
    monkeypatch.setattr(write_set, "SPILL_BYTES", 1)
    monkeypatch.setattr(bulk_writes, "SMALL_WRITES", 0)
    with kvql.connect(tmp_path, autocommit=True) as con:
        for undo in ("RESTORE REVISION {1}", "RESTORE FROM t AS OF REVISION {0}"):
            con.execute("DELETE FROM t WHERE id <> 0")
            deleted = last_revision(con)
            con.execute(undo.format(deleted - 1, deleted))
            assert con.execute("SELECT count(*) FROM t").fetchall() == [(62,)]


@pytest.mark.parametrize("constraint", ["PRIMARY KEY", "UNIQUE"])
def test_a_corrected_parent_takes_only_its_own_children(tmp_path, constraint):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(texts.Padded, "normal", None)
        forget_definitions()
        with kvql.connect(tmp_path, autocommit=True) as con:
            con.executescript(f"""
                PRAGMA rules = kvql_0_10;
                CREATE TABLE t (id int, v char(4) {constraint});
                CREATE TABLE child (id int, v char(4) REFERENCES t (v) ON UPDATE CASCADE);
                INSERT INTO t VALUES (1, 'a'), (2, 'a '); INSERT INTO child SELECT * FROM t""")
    forget_definitions()
    with kvql.connect(tmp_path, autocommit=True) as con:
        con._client.dialect = FROZEN  # only these rules show the padding
        for both, expected in (("'x' || id", ["x1", "x2"]), ("CASE id WHEN 1 THEN 'x' ELSE v END", ["x", "a "])):
            con.execute(f"UPDATE t SET v = {both}")
            assert [v for (v,) in con.execute("SELECT v FROM child ORDER BY id")] == expected
            con.execute(f"RESTORE REVISION {last_revision(con)}")
            assert con.execute("SELECT * FROM child ORDER BY id").fetchall() == [(1, "a"), (2, "a ")]
        con.execute("UPDATE t SET v = 'b' WHERE id = 2")
        assert con.execute("SELECT * FROM child ORDER BY id").fetchall() == [(1, "a"), (2, "b")]
        con.execute("INSERT INTO child VALUES (3, 'a  ')")
        con.execute("UPDATE t SET v = 'c' WHERE id = 1")
        assert con.execute("SELECT * FROM child ORDER BY id").fetchall() == [(1, "c"), (2, "b"), (3, "c")]


@pytest.mark.parametrize("earlier", [("char(4)", "PRIMARY KEY"), ("inet", "UNIQUE")], indirect=True, ids=" ".join)
def test_a_backup_and_a_copy_have_all_rows(earlier, tmp_path):
    folder, _ = earlier
    assert run("backup", folder, tmp_path / "backup").exit_code == 0
    assert run("copy", "--from", folder, "--to", tmp_path / "copy").exit_code == 0
    for name in ("backup", "copy"):
        with kvql.connect(tmp_path / name) as con:
            assert con.execute("SELECT id FROM t ORDER BY id").fetchall() == [(0,), (1,), (2,)]


def test_an_export_can_be_imported(earlier, tmp_path):
    folder, _ = earlier
    with kvql.connect(folder, autocommit=True, files=tmp_path) as con:
        con.execute("DELETE FROM t WHERE id = 1")
        before = con.execute("SELECT * FROM t ORDER BY id").fetchall()
        for name in ("t.kvql", "t.jsonl", "t.csv"):
            con.execute(f"EXPORT t TO '{name}'")
        for name in ("t.kvql", "t.jsonl", "t.csv"):
            con.execute("DELETE FROM t")
            con.execute(f"IMPORT FROM '{name}' INTO t")
            assert con.execute("SELECT * FROM t ORDER BY id").fetchall() == before, name


@pytest.mark.parametrize("text", ADDRESSES[:2])
def test_an_address_has_one_spelling_in_every_python(text):
    with kvql.connect(":memory:") as con:
        rows = con.execute("SELECT $1::inet, host($1::inet), ($1 || '/120')::inet, '::ffff:1:2:3'::inet", [text])
        assert rows.fetchall() == [(ADDRESSES[1], ADDRESSES[1], ADDRESSES[1] + "/120", "::ffff:1:2:3")]
