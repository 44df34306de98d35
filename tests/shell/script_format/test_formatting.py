"""``kvql fmt`` keeps the meaning and the comments of a script, and does not change its own output."""

from __future__ import annotations

import random
import re

import pytest
from kvql_shell.script_format.script import reformat

from kvql.errors import Error
from kvql.parser import parse, tokens


def _formatted(text: str) -> str:
    formatted = reformat(iter([text]))[1]
    assert reformat(iter([formatted]))[1] == formatted
    return formatted


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("put a 1;get a", "PUT a 1;\nGET a;\n"),
        ("put a 1; -- one\nget a", "PUT a 1;  -- one\nGET a;\n"),
        ("-- head\n\n\n\nput a 1\n;\n\n\n\n/* block\n   of two */ get a;\n-- tail", None),
        ("put a /* why */ 1; get   a;", "PUT a /* why */ 1;\nGET a;\n"),
        ("put a '; -- no comment'; ;; get a", "PUT a '; -- no comment';\nGET a;\n"),
        ("", ""),
        ("-- only a comment", "-- only a comment\n"),
    ],
)
def test_fmt(text: str, wanted: str | None) -> None:
    formatted = reformat(iter([text]))[1]
    wanted = wanted if wanted is not None else ("-- head\n\nPUT a 1;\n\n/* block\n   of two */\nGET a;\n-- tail\n")
    assert formatted == wanted
    assert reformat(iter([formatted]))[1] == formatted


def test_fmt_breaks_long_statements() -> None:
    text = """\
SELECT
  city,
  count(*) AS n,
  sum(total) AS turnover,
  CASE WHEN sum(total) > 1000 THEN 'much, and more' ELSE 'not so much' END AS size
FROM orders AS o
LEFT JOIN users AS u ON o.user = u.key
WHERE
  total BETWEEN 5 AND 70000
  AND (
    customer IN ('Finn', 'Ann')
    OR customer IS DISTINCT FROM u.name AND o.status = 'a text, with a comma'
  )
GROUP BY city
LIMIT 10;
INSERT INTO orders (key, value)
VALUES
  ('order:00001', '{"customer": "Ann", "city": "Ulm"}'::json),
  ('order:00002', '{"customer": "Bob"}'::json)
ON CONFLICT (key) DO UPDATE SET value = excluded.value;
PUT a 1, b 2;
"""
    assert reformat(iter([text]))[1] == text
    assert reformat(iter([" ".join(text.split())]))[1] == text


def test_fmt_breaks_nested_queries() -> None:
    wanted = """\
WITH
  spent AS (
    SELECT customer, sum(total) AS amount
    FROM orders
    WHERE status = 'paid' AND placed > now() - 30d
    GROUP BY customer
  ),
  best AS (SELECT max(amount) AS amount FROM spent)
SELECT DISTINCT ON (u.city) u.city, u.name, rank() OVER (PARTITION BY u.city ORDER BY s.amount)
FROM users AS u
RIGHT JOIN spent AS s USING (customer)
CROSS JOIN unnest(u.tags) WITH ORDINALITY AS t (tag, n)
WHERE
  NOT EXISTS (SELECT 1 FROM blocked AS b WHERE b.key = u.key)
  AND s.amount > (SELECT amount / 2 FROM best)
UNION ALL
SELECT 'none', 'nobody', 0
ORDER BY 1;
"""
    assert reformat(iter([" ".join(wanted.split())]))[1] == wanted


def test_fmt_refuses_syntax_errors() -> None:
    with pytest.raises(Error) as caught:
        reformat(iter(["PUT a 1;\nSELCT;\n"]))[1]
    assert caught.value.render(where="f").startswith("ERROR 42601 at f:2:1: ")


TABLE = """\
CREATE TABLE parcel (
  id bigserial PRIMARY KEY,  -- printed on the label
  -- where it waits
  depot_id int REFERENCES depot (id) ON DELETE SET NULL,
  weight numeric(8, 3) CHECK (weight > 0),
  sent timestamp with time zone NOT NULL DEFAULT now(),
  CONSTRAINT parcel_depot_and_weight FOREIGN KEY (depot_id, weight)
    REFERENCES limits (depot_id, weight) MATCH FULL
    ON UPDATE CASCADE
);
ALTER TABLE parcel
  ADD COLUMN receiver text NOT NULL DEFAULT 'nobody',
  ALTER COLUMN weight SET DEFAULT 1,
  ADD PRIMARY KEY (id);
"""


def test_tables() -> None:
    table = TABLE.replace("with time zone", "WITH TIME ZONE")
    assert _formatted(table) == table
    plain = re.sub(r"  -- print.*|  -- where.*\n", "", table)
    assert _formatted(" ".join(plain.split())) == plain
    assert _formatted("create table t(a int primary key,b text)") == "CREATE TABLE t (a int PRIMARY KEY, b text);\n"
    assert _formatted("create table t(\na int, b text)") == "CREATE TABLE t (\n  a int,\n  b text\n);\n"


def test_comments_inside_statements() -> None:
    text = "select a -- first\n , b /* second */ from t\n -- only some\n where a>1 -- not 1\n and b<-2"
    assert _formatted(text) == (
        "SELECT\n  a,  -- first\n  b /* second */\nFROM t\n-- only some\nWHERE\n  a > 1  -- not 1\n  AND b < -2;\n"
    )


def test_a_comment_can_follow_every_word() -> None:
    rng = random.Random(3)
    queries = [
        "WITH w AS (SELECT f(a, b), CASE WHEN a THEN 1 END FROM t) SELECT * FROM w LEFT JOIN u USING (a) ORDER BY 1",
        "INSERT INTO t (a, b) VALUES (1, now()), (2, ARRAY[1, 2]) ON CONFLICT (a) DO NOTHING",
        "CREATE TABLE t (a int NOT NULL, b text DEFAULT 'x', CHECK (a > 0))",
        "ALTER TABLE t ADD c int, DROP d",
        "PUT a 1, b 2 TTL 5s",
    ]
    tried = 0
    for query in queries * 40:
        pieces, at = [], 0
        for number, token in enumerate(tokens(query)):
            comment = rng.choice([" -- c{}\n", "\n-- c{}\n", " /* c{} */ ", "\n/* c{}\n*/ ", *[""] * 20])
            pieces += [query[at : token.end], comment.format(number)]
            at = token.end
        text = "".join(pieces)
        try:
            trees = parse(text)
        except Error:  # the grammar accepts no comment inside some pairs of keywords
            continue
        formatted = _formatted(text)
        tried += 1
        assert parse(formatted) == trees
        assert re.findall(r"c\d+", formatted) == re.findall(r"c\d+", text), formatted
    assert tried > 100


def test_the_rules_of_postgres() -> None:
    text = 'pragma rules=postgres; select "Name",Other, 1e3, j->0 from "T"; select /* a /* b */ c */ 1; get   a'
    assert _formatted(text) == (
        'PRAGMA rules = postgres;\nSELECT "Name", Other, 1e3, j -> 0 FROM "T";\nselect /* a /* b */ c */ 1;\nGET a;\n'
    )


def test_dumps() -> None:
    head = "--\n-- PostgreSQL database dump\n--\n\nSET statement_timeout = 0;\nSET client_encoding = 'UTF8';\n\n"
    rows = "\nCOPY public.t (a, b) FROM stdin;\n1\t-- no  comment; \n2\t\n\\.\n\n"
    dump = f"{head}CREATE TABLE public.t (\n    a integer,\n    b text\n);\n{rows}select  1;\n"
    assert _formatted(dump) == f"{head}CREATE TABLE public.t (\n  a integer,\n  b text\n);\n{rows}SELECT 1;\n"
    sqlite = "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCREATE TABLE t(`a`);\nINSERT INTO t VALUES(1);\nCOMMIT;\n"
    assert _formatted(sqlite) == sqlite


def test_only_tables_get_a_space_before_their_bracket() -> None:
    text = "create index on t(lower(a)); insert into t(a) values(pg_catalog.abs(1))"
    assert _formatted(text) == "CREATE INDEX ON t (lower(a));\nINSERT INTO t (a) VALUES (pg_catalog.abs(1));\n"


def test_json_keeps_its_text() -> None:
    assert _formatted('put a {"b":1,  "c":[true]}; put b true') == 'PUT a {"b":1,  "c":[true]};\nPUT b true;\n'
