"""No word of queries is reserved: as a key, field, alias or namespace, it gives the same tree as any other word."""

from __future__ import annotations

import re

import pytest

from kvql.parser import parse

WORDS = """
add any array at both character column cross current date day default except exists extract fetch following full groups
hour intersect lateral leading left materialized minute month natural next ordinality over overlay partition placing
position preceding range recursive right row rows second some substring time trailing trim unbounded union unknown using
values varying week window with within without year zone
check collate concurrently constraint cube do foreign generated grouping match merge only operator overlaps primary
qualify references rollup sequence similar unique view
""".split()  # noqa: SIM905 - a list of words is read more easily than a list of quotes

PLACES = (
    "PUT § §, k §",
    "GET §, §",
    "UPDATE § §",
    "UPDATE k § COMMENT 'c'",
    "DELETE §",
    "USE §",
    "SELECT §",
    "SELECT §, §.a, a.§, §[0], §::text, -§, (§), (§ + 1), (§ - 1), (§ * 2), (§ IS NULL), (§ NOT IN (1)), (§.a) FROM t",
    "SELECT DISTINCT § FROM t",
    "SELECT § /* c */ AS §, §.* FROM t",
    "SELECT sum(§), count(DISTINCT §), trim(§), trim(§, §), trim(§ || 'a'), f(§ - 1) FILTER (WHERE §)",
    "SELECT * WHERE a = § AND § < § OR a LIKE § AND a IN (§, §) AND § IN (§) AND § BETWEEN § AND §",
    'SELECT CASE § WHEN § THEN § ELSE § END, CAST(§ AS text), {"a": (§)}',
    "SELECT § FROM § WHERE § GROUP BY § HAVING § ORDER BY § DESC, § LIMIT 1",
    "SELECT * FROM § WHERE (a)",
    "SELECT * FROM § x JOIN § ON (§) LEFT JOIN § AS § ON § AS OF REVISION 1",
    "SELECT * FROM HISTORY OF §",
    "PUSH § §",
    "POP § WAIT 1s",
    "TAKE FROM § FOR 1s",
    "INSERT INTO § (§, §.a) VALUES (§, §) RETURNING §",
    "INSERT INTO § SELECT § FROM § ON CONFLICT (§) DO UPDATE SET § = § WHERE §",
    "UPDATE § SET § = §, §[0] = § WHERE § BATCHES RETURNING §",
    "DELETE FROM § WHERE § RETURNING § COMMENT 'c'",
    "CREATE NAMESPACE § (§ text, § timestamp NOT NULL) WITH (§ = 1)",
    "CREATE INDEX § ON § (§) WHERE §",
    "WATCH t WHERE § WITH INITIAL",
    "LET § = §",
)
BEFORE_A_CLAUSE = (
    "SELECT a §",
    "SELECT a § -- the end",
    "SELECT (SELECT a §)",
    "SELECT a § WHERE ~b = 1",
    "SELECT a § GROUP BY a",
    "SELECT a § HAVING true",
    "SELECT a § WINDOW w AS ()",
    "SELECT a § QUALIFY row_number() OVER () = 1",
    "SELECT a § ORDER BY a",
    "SELECT a § LIMIT 1",
    "SELECT a § OFFSET 1",
    "SELECT a § FETCH FIRST 1 ROW ONLY",
    "SELECT a § FOR UPDATE",
    "SELECT a § UNION SELECT b § EXCEPT SELECT c § INTERSECT SELECT d",
    "INSERT INTO t SELECT a § ON CONFLICT DO NOTHING",
    "INSERT INTO t SELECT a § TTL 1h",
    "INSERT INTO t SELECT a § RETURNING b § COMMENT 'c'",
    "INSERT INTO t SELECT a § COMMENT N'c'",
    "INSERT INTO t SELECT a § COMMENT U&'c'",
    "CREATE TABLE t AS SELECT a § WITH NO DATA",
    "CREATE VIEW v AS SELECT a § WITH CHECK OPTION",
)
AFTER_A_NAMESPACE = {
    "cross",
    "except",
    "fetch",
    "full",
    "intersect",
    "left",
    "natural",
    "right",
    "union",
    "using",
    "window",
}
"""These words need AS to be the alias of a namespace."""


def reads_as_a_name(place: str, word: str) -> bool:
    return repr(parse(place.replace("§", word))) == repr(parse(place.replace("§", "xyz"))).replace("xyz", word)


@pytest.mark.parametrize("word", WORDS)
def test_words_of_queries_are_names(word: str) -> None:
    for place in PLACES:
        if word == "only":  # before a name, it is a keyword
            place = re.sub(r"(FROM|JOIN|UPDATE|USING) § (?=[a-z]\b)", r"\1 § AS ", place)
        # the server decides for each pair whether array[0] is an array or an item of a field
        assert reads_as_a_name(place.replace(", §[0], ", ", ") if word == "array" else place, word), place
    if word not in AFTER_A_NAMESPACE:
        assert reads_as_a_name("SELECT * FROM t § JOIN u § ON true", word)


@pytest.mark.parametrize("word", WORDS[WORDS.index("check") :])
def test_words_of_tables_are_names(word: str) -> None:
    for place in ("SELECT a §, b::int § FROM t", "ALTER TABLE § ADD § varchar(5)", "UPDATE § AS a SET b = 1"):
        assert reads_as_a_name(place, word), place
    assert reads_as_a_name("UPDATE § a SET b = 1 WHERE c", word) == (word != "only")


@pytest.mark.parametrize(
    ("place", "word"),
    [
        ("SELECT §, § + 1, sum(§), sum(§ - x) FROM t WHERE a = §", "all"),
        ("SELECT § FROM t", "all"),
        ("SELECT § * 2", "all"),
        ("SELECT § AS a", "all"),
        ("SELECT § NOT LIKE 'a'", "all"),
        ("SELECT § -- c\n WHERE a", "all"),
        ("SELECT DISTINCT § FROM t", "on"),
        ("SELECT a IN (§), a IN (§, b), a IN (§.b), a IN (§ || 'a')", "select"),
        ("INSERT INTO t (§, a) VALUES (1, 2)", "select"),
        ("SELECT * FROM t §", "batches"),
        ("SELECT a AS § FROM t", "of"),
        ("UPDATE k §", "as"),
        ("UPDATE t SET § = 1", "set"),
    ],
)
def test_words_with_a_condition_are_names_without_it(place: str, word: str) -> None:
    assert reads_as_a_name(place, word)


@pytest.mark.parametrize("word", WORDS[WORDS.index("check") :])
def test_an_alias_without_as_can_come_before_any_clause(word: str) -> None:
    for place in BEFORE_A_CLAUSE:
        # any name can follow these two keywords, so as aliases they need AS before QUALIFY and WITH
        if word in ("collate", "qualify") and ("§ QUALIFY" in place or "§ WITH" in place):
            place = place.replace("§", "AS §")
        assert reads_as_a_name(place, word), place
