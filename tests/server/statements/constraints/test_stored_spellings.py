"""An earlier release has stored one value in two texts. Both are found, and their rows stay usable."""

import pytest
from kvql_server.sql.expressions.library.types import network, texts

import kvql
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


def test_the_rows_are_found_written_restored_and_named(earlier):
    folder, spellings = earlier
    [named] = [line for line in run("verify", folder).output.splitlines() if line.startswith("CONSTRAINT")]
    assert "it equals key" in named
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
        # a deleted duplicate comes back only without the constraint
        con.execute("DELETE FROM t")
        with pytest.raises(kvql.Error, match="duplicate key"):
            con.execute(f"RESTORE FROM t AS OF REVISION {revision}")
        con.execute("ALTER TABLE t DROP CONSTRAINT once")
        con.execute(f"RESTORE FROM t AS OF REVISION {revision}")
        assert con.execute("SELECT * FROM t").fetchall() == before


@pytest.mark.parametrize("constraint", ["PRIMARY KEY", "UNIQUE"])
def test_a_corrected_parent_takes_only_its_own_children(tmp_path, constraint):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(texts.Padded, "normal", None)
        forget_definitions()
        with kvql.connect(tmp_path, autocommit=True) as con:
            con.executescript(f"""
                CREATE TABLE t (id int, v char(4) {constraint});
                CREATE TABLE child (id int, v char(4) REFERENCES t (v) ON UPDATE CASCADE);
                INSERT INTO t VALUES (1, 'a'), (2, 'a '); INSERT INTO child SELECT * FROM t""")
    forget_definitions()
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.execute("UPDATE t SET v = 'b' WHERE id = 2")
        assert con.execute("SELECT * FROM child ORDER BY id").fetchall() == [(1, "a"), (2, "b")]
        con.execute("INSERT INTO child VALUES (3, 'a  ')")
        con.execute("UPDATE t SET v = 'c' WHERE id = 1")
        assert con.execute("SELECT * FROM child ORDER BY id").fetchall() == [(1, "c"), (2, "b"), (3, "c")]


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
