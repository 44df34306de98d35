"""How texts and dumps are read by the rules of other systems."""

from __future__ import annotations

import random

import pytest

from kvql import ast
from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.parser import parse, read_statements, shapes
from kvql.parser.scripts import Reading
from tests.fuzz.statements import mutate

SESSIONS = {
    "SET LOCAL a.B TO 1, 'X'": ast.SetSetting("a.b", ("1", "X"), True),
    "SET TIME ZONE DEFAULT": ast.SetSetting("timezone"),
    "SHOW TRANSACTION ISOLATION LEVEL": ast.ShowSetting("transaction_isolation"),
    "SET TIME ZONE INTERVAL '+05:30' HOUR TO MINUTE": ast.SetSetting("timezone", ("<+05:30>-05:30",)),
    "RESET ALL": ast.ResetSetting("all"),
    "SET SESSION CHARACTERISTICS AS TRANSACTION READ WRITE": ast.SetTransaction(False, "", True),
    "DISCARD ALL": ast.Discard("ALL"),
    "PREPARE p (int) AS GET $1": ast.Prepare("p", (ast.TypeName("int"),), ast.Get((ast.Param(0),))),
    "EXECUTE p (1)": ast.Execute("p", (ast.Literal(1),)),
    'DEALLOCATE "all"': ast.Deallocate("all"),
    "DECLARE C NO SCROLL CURSOR WITH HOLD FOR WATCH": ast.Declare("c", ast.Watch(), hold=True),
    'MOVE BACKWARD ALL IN "C"': ast.Fetch("C", "BACKWARD", None, True),
    "CLOSE ALL": ast.Close(None),
    "COPY t (a) FROM STDIN CSV NULL AS ''": ast.CopyStream("t", ("a",), None, True, (("format", "csv"), ("null", ""))),
    "COPY t TO STDOUT (HEADER, FORCE_QUOTE (a))": ast.CopyStream(
        "t", options=(("header", "true"), ("force_quote", ("a",)))
    ),
    "LISTEN a": ast.Listen("a"),
    "UNLISTEN *": ast.Unlisten(None),
    "NOTIFY a, 'b'": ast.Notify("a", "b"),
    "ANALYZE t": ast.Analyze(("t",)),
}
DUMPS = (
    "-- a;\n\\restrict k\nSET search_path = public; /* a /* b; */ c; */ SELECT E'\\';', $a$;$a$, 1 /* ; */ - 1;\n"
    "COPY t (a, b) FROM stdin;\n'\t\\N\n\\.\nPRAGMA rules = kvql; PUT A $$;",
    "PRAGMA foreign_keys=OFF;\nCREATE TABLE [ab] (`c;` INT UNSIGNED PRIMARY KEY);\nDELETE FROM sqlite_sequence;\n"
    "INSERT INTO t VALUES(unistr('\\u000a'),0.10000000000000000555);\n"
    "INSERT INTO sqlite_sequence VALUES('ab',5); -- end",
)


@pytest.mark.parametrize("text", SESSIONS)
def test_statements_of_sessions(text: str) -> None:
    assert parse(text, postgres=True) == (SESSIONS[text],)
    with pytest.raises(Error, match="syntax error"):
        parse(text)
    with pytest.raises(Error, match="only on the PostgreSQL port"):
        compile_statement(SESSIONS[text])


@pytest.mark.parametrize(
    ("text", "same"),
    [
        ('SELECT A, "B", public.T.C FROM Public."U", only T', "SELECT a, B, t.c FROM U, t"),
        ("SELECT 1.5e-1, TIMESTAMP '2026-01-01'", "SELECT 0.15, '2026-01-01'::timestamp"),
        (r"SELECT /* a /* b */ c */ E'\303\xa9\q', '/* /*'", "SELECT 'éq', '/* /*'"),
        ("SELECT a OPERATOR(pg_catalog.=) ANY (b), a ^@ b", "SELECT a = ANY (b), a ^= b"),
        ("SELECT a BETWEEN SYMMETRIC 2 AND 1", "SELECT a BETWEEN 2 AND 1 OR a BETWEEN 1 AND 2"),
        ("SELECT EXISTS (SELECT FROM t WHERE a)", "SELECT EXISTS (SELECT * FROM t WHERE a)"),
        ("EXPLAIN (ANALYZE, COSTS OFF) TABLE t", "EXPLAIN ANALYZE SELECT * FROM t"),
        ("LOCK public.T, ONLY u NOWAIT", "LOCK TABLE t, u IN ACCESS EXCLUSIVE MODE NOWAIT"),
        ("PUT Key $1", "PUT Key ?1"),
    ],
)
def test_names_and_constants(text: str, same: str) -> None:
    assert parse(text, postgres=True) == parse(same)


@pytest.mark.parametrize("exponent", ["9" * 5, "9" * 30, "-" + "9" * 30])
def test_a_huge_exponent_is_out_of_range(exponent) -> None:
    with pytest.raises(Error, match=r"too many digits \(the limit is 1,000\)") as caught:
        parse(f"SELECT 1e{exponent}", postgres=True)
    assert caught.value.sqlstate == "22003"


def test_a_shape_keeps_its_rules() -> None:
    shapes.learn("SELECT A", 0)
    shapes.learn("SELECT A", 0, postgres=True)
    assert parse("SELECT A", postgres=True) == parse("SELECT a") != parse("SELECT A")


@pytest.mark.parametrize("dump", DUMPS)
def test_a_dump_can_arrive_in_any_pieces(dump: str) -> None:
    whole = list(read_statements([dump], Reading()))
    assert [item.error for item in whole] == [None] * 5
    for cut in range(len(dump)):
        assert list(read_statements([dump[:cut], dump[cut:]], Reading())) == whole, cut


def test_a_cut_dump_is_an_error() -> None:
    *_, last = read_statements([DUMPS[0].partition("\\.")[0]], Reading())
    assert "missing the end-of-data marker" in str(last.error)


@pytest.mark.long
def test_faults_give_errors_with_a_place() -> None:
    rng = random.Random(1)
    for text in [*DUMPS * 10, *[f"PRAGMA rules = postgres;{one}" for one in SESSIONS]] * 10:
        for item in read_statements([text[:24], mutate(text[24:], rng)], Reading()):
            assert item.statement or (item.error and item.error.span)


@pytest.mark.parametrize("word", ["ONLY", "only"])
@pytest.mark.parametrize(
    "form",
    ["SELECT * FROM {}", "SELECT * FROM a JOIN {} ON b", "UPDATE {} SET a = 1 WHERE b", "DELETE FROM {} WHERE b"],
)
def test_only_before_a_name_is_a_keyword(form: str, word: str) -> None:
    for name in ("o", '"o.p"'):
        text = form.format(f"{word} {name}")
        assert parse(text) == parse(form.format(name))
        assert parse(form.format(f"{word} AS {name}")) == parse(form.format(f'"{word}" AS {name}'))
        assert parse(text, postgres=True) == parse(form.format(name))
    for table in ("t o", "t AS o", "public.t", 'public."t"', "pg_catalog.pg_class"):
        assert parse(form.format(f"{word} {table}")) == parse(form.format(table))


@pytest.mark.parametrize("text", ["UPDATE ONLY t SET a = 1", "DELETE FROM ONLY t"])
def test_only_needs_no_where(text: str) -> None:
    assert parse(text) == parse(text, postgres=True) == parse(text.replace("ONLY ", ""))
