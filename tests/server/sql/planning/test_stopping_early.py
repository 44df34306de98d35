"""Pages, EXISTS and the spellings of ORMs read about the rows that they need, and answer as they do without indexes."""

from __future__ import annotations

import pytest
from kvql_server.engines import indexes
from kvql_server.engines.sorted_texts import SortedTexts
from kvql_server.request import time_slices
from kvql_server.sql.operators import subqueries
from kvql_server.sql.planning import access
from kvql_server.sql.scans import index_choice

import kvql
from tests.server.statements.prepared.test_plans import ask

SETUP = """
    CREATE TABLE users (id integer PRIMARY KEY, name varchar(20) NOT NULL UNIQUE, seen integer, staff boolean);
    CREATE TABLE posts (id bigint PRIMARY KEY, author integer NOT NULL, at integer NOT NULL, reply bigint);
    INSERT INTO users SELECT n, 'user' || n, nullif(n % 97, 0), n = 9 FROM generate_series(1, 400) AS n;
    INSERT INTO posts SELECT n, CASE WHEN n % 2 = 0 THEN 1 ELSE n % 397 END, n * 7 % 1201, nullif(n - 1, 0)
        FROM generate_series(1, 1200) AS n;
    CREATE INDEX ON users (seen); CREATE INDEX ON users (staff);
    CREATE INDEX ON posts (author, at); CREATE INDEX ON posts (at); CREATE INDEX ON posts (reply);
    CREATE VIEW signed AS SELECT p.id, p.at, u.name FROM posts p JOIN users u ON u.id = p.author
"""
FEED = "(SELECT id, seen AS at FROM users UNION ALL SELECT id, at FROM posts) AS feed"
FIRST_USERS = "FROM users u WHERE u.id <= 3 ORDER BY u.id"
NUMBERED = "SELECT id, author, row_number() OVER (ORDER BY author DESC, at DESC) AS n FROM posts"
QUERIES = (
    "SELECT p.id FROM posts p JOIN users u ON u.id = p.author ORDER BY u.name DESC, p.id LIMIT 5",
    "SELECT u.id, count(p.id) FROM users u LEFT JOIN posts p ON p.author = u.id GROUP BY u.id ORDER BY 1 DESC LIMIT 5",
    "SELECT DISTINCT u.id, u.name FROM users u JOIN posts p ON p.author = u.id ORDER BY u.name DESC LIMIT 5",
    "SELECT DISTINCT ON (author) id FROM posts ORDER BY author DESC, at LIMIT 5",
    "SELECT id FROM users ORDER BY seen NULLS LAST, id LIMIT 5",
    "SELECT id FROM users ORDER BY seen DESC NULLS FIRST, id LIMIT 5",
    "SELECT id FROM (SELECT id FROM posts ORDER BY at) AS sorted LIMIT 5",
    "SELECT id FROM posts WHERE 1 = 1 ORDER BY at DESC, id LIMIT 5",
    "SELECT u.id AS author, p.id FROM (SELECT id FROM users WHERE id > 395) u"
    " LEFT JOIN (posts p JOIN posts q ON q.id = p.reply) ON p.author = u.id ORDER BY 1, 2",
    f"SELECT id FROM {FEED} ORDER BY at DESC, id LIMIT 5",
    f"SELECT id FROM {FEED} WHERE at = 7 ORDER BY id",
    f"SELECT feed.id FROM users u JOIN {FEED} ON feed.at = u.id WHERE u.name = 'user7' ORDER BY 1",
    "SELECT id FROM signed WHERE name = 'user7' ORDER BY id",
    "SELECT id FROM signed WHERE id IN (SELECT id FROM posts WHERE at = 7)",
    f"SELECT EXISTS (SELECT 1 FROM posts WHERE author = u.id LIMIT 1) {FIRST_USERS}",
    f"SELECT u.id IN (SELECT author FROM posts) {FIRST_USERS}",
    f"SELECT (SELECT id FROM posts WHERE author = u.id ORDER BY at DESC LIMIT 1) {FIRST_USERS}",
    f"SELECT (SELECT max(at) FROM posts WHERE author = u.id) {FIRST_USERS}",
    f"SELECT (SELECT id FROM posts WHERE at > u.seen ORDER BY at LIMIT 1) {FIRST_USERS}",
    "SELECT id FROM posts WHERE at <= (SELECT at FROM posts WHERE id = 77) ORDER BY at DESC LIMIT 5 OFFSET 1",
    "SELECT id FROM posts WHERE at <= (SELECT at FROM posts WHERE id = -1) ORDER BY at DESC LIMIT 5",
    "SELECT id FROM posts WHERE (at, id) > (SELECT p.at, p.id FROM posts p WHERE p.id = 77) ORDER BY at, id LIMIT 5",
    "SELECT id FROM posts WHERE (author, at) IN (SELECT id, seen FROM users WHERE id = 7)",
    "SELECT id FROM users WHERE name::text LIKE 'user39%' ESCAPE '/' ORDER BY id LIMIT 5",
    "SELECT id FROM users WHERE staff",
    "SELECT id FROM posts WHERE (author, at) < (1, 300) ORDER BY author DESC, at DESC LIMIT 5",
    "SELECT id FROM posts WHERE author > 1 OR (author = 1 AND at >= 900) ORDER BY author, at LIMIT 5",
    f"SELECT count(*) FROM posts WHERE id IN ({', '.join(map(str, range(1190, 2400)))})",
    f"SELECT id FROM posts WHERE (reply, at) IN ({', '.join([f'({n}, {n * 7 + 7})' for n in range(1, 40)])})",
    "WITH RECURSIVE r AS (SELECT id AS root, id FROM posts WHERE id = 7 UNION ALL SELECT root, p.id FROM r JOIN posts p"
    " ON p.reply = r.id AND p.id < root + 3) SELECT p.at FROM posts p JOIN r ON r.id = p.id ORDER BY 1",
    "SELECT max(t), min(id) FROM (SELECT id, at AS t, at + 1 AS later FROM posts) AS s",
    "SELECT max(at) FROM (SELECT * FROM (SELECT * FROM posts WHERE author = 1) AS a) AS b",
    f"{NUMBERED} LIMIT 5 OFFSET 3",
    f"{NUMBERED} ORDER BY n LIMIT 5",
    "SELECT id, row_number() OVER (ORDER BY seen DESC) FROM users WHERE id % 2 = 0 ORDER BY seen DESC LIMIT 5",
    f"SELECT * FROM ({NUMBERED}) AS s WHERE n BETWEEN 11 AND 20 AND id > 400",
    f"WITH s AS ({NUMBERED}) SELECT id, n FROM s WHERE n > 2 AND n < 2 + 7",
    "SELECT id, rank() OVER (ORDER BY seen DESC) FROM users ORDER BY seen DESC, id LIMIT 6",
    "SELECT id, lag(at) OVER (ORDER BY id), sum(at) OVER (ORDER BY id) FROM posts ORDER BY id LIMIT 5",
    "SELECT * FROM (SELECT id, rank() OVER (ORDER BY seen DESC) AS r FROM users) AS s WHERE r <= 5",
    "SELECT id FROM posts WHERE author >= 1 ORDER BY author, at DESC LIMIT 5",
    "SELECT id FROM posts WHERE author <= 1 ORDER BY author DESC, at LIMIT 5 OFFSET 2",
    "SELECT id FROM posts WHERE author IN (SELECT id FROM users WHERE id = 1) ORDER BY at DESC LIMIT 5",
    "SELECT id FROM posts WHERE author IN (SELECT id FROM users WHERE id = 7) ORDER BY at DESC LIMIT 5",
    "SELECT w.n, p.id FROM (VALUES (3, 9), (7, 12), (NULL, 4), (50, 40)) AS w (n, m)"
    " LEFT JOIN posts p ON p.at >= w.n AND p.at < w.m",
    f"SELECT (SELECT count(*) FROM posts WHERE at BETWEEN u.id AND u.seen) {FIRST_USERS}",
)


@pytest.fixture(scope="module")
def con():
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(SETUP)
        yield connection


def read(con, text):
    return sum(rows or 0 for stage, _, rows, _ in con.execute(f"EXPLAIN ANALYZE {text}") if stage.strip() == "read")


def without_seeking(con, text, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(access, "may_seek", lambda _: False)
        patch.setattr(access, "choose_index", lambda *_: False)
        patch.setattr(access, "index_in_order", lambda *_: None)
        return con.execute(f"SELECT * FROM ({text}) AS whole").fetchall()


@pytest.mark.parametrize("text", QUERIES, ids=range(len(QUERIES)))
def test_few_rows_are_read(con, text, monkeypatch):
    assert read(con, text) < 150
    assert con.execute(text).fetchall() == without_seeking(con, text, monkeypatch)


@pytest.mark.parametrize(
    "text",
    [
        f"{NUMBERED} ORDER BY n DESC LIMIT 5",
        f"{NUMBERED} ORDER BY author LIMIT 5",
        f"SELECT * FROM ({NUMBERED}) AS s WHERE author = 1 LIMIT 5",
        f"SELECT count(*) FROM ({NUMBERED}) AS s WHERE n NOT BETWEEN 1 AND 5",
        f"SELECT count(*) FROM ({NUMBERED}) AS s WHERE author <= 5",
        f"WITH s AS ({NUMBERED}) SELECT id, (SELECT max(n) FROM s) FROM s WHERE n = 3",
        "SELECT row_number() OVER (ORDER BY at), lead(id, 900) OVER (ORDER BY at) FROM posts LIMIT 3",
        "SELECT row_number() OVER (ORDER BY at), count(*) OVER () FROM posts LIMIT 3",
        "SELECT count(*) OVER () FROM (SELECT * FROM posts ORDER BY at) AS s LIMIT 3",
        "SELECT lag(id, -900) OVER (ORDER BY at) FROM posts LIMIT 3",
        "SELECT sum(id) OVER (ORDER BY at ROWS BETWEEN 1 PRECEDING AND 90 FOLLOWING) FROM posts LIMIT 3",
        "SELECT count(*) FROM (SELECT dense_rank() OVER (ORDER BY seen DESC) AS r FROM users) AS s WHERE r <= 30",
        "SELECT count(p.id) FROM users u LEFT JOIN posts p ON p.at BETWEEN u.seen AND u.id WHERE u.id > 397",
        "SELECT max(at) FROM (SELECT -at AS at FROM posts) AS s",
        "SELECT max(at) FROM (SELECT at FROM posts LIMIT 5) AS s",
        "SELECT max(at) FROM (SELECT id, at FROM posts) AS s WHERE id % 100 = 0",
        "SELECT max(at) FILTER (WHERE id < 9) FROM (SELECT id, at FROM posts) AS s",
    ],
)
def test_later_rows_are_read_if_they_matter(con, text, monkeypatch):
    assert con.execute(text).fetchall() == without_seeking(con, text, monkeypatch)


@pytest.mark.parametrize("sign", ["<", "<=", ">", ">="])
@pytest.mark.parametrize("cursor", [5, 97, -1], ids=["found", "with NULL", "missing"])
def test_a_cursor_compares_like_any_subquery(con, sign, cursor):
    text = f"SELECT (seen, id) {sign} (SELECT seen, id FROM users WHERE id = {cursor} {{}}) FROM users ORDER BY id"
    assert con.execute(text.format("")).fetchall() == con.execute(text.format("LIMIT 1")).fetchall()


def test_the_columns_of_a_subquery_come_from_one_row():
    with kvql.connect(":memory:", autocommit=True) as own:
        rows = "(VALUES (1, 9), (2, 1)) AS t (a, b)"
        own.execute(f"CREATE VIEW pick AS SELECT 1 AS k, a, b FROM {rows} ORDER BY random() LIMIT 1")
        found = {own.execute("SELECT (1, 5) < (SELECT a, b FROM pick WHERE k = 1)").fetchone() for _ in range(40)}
    assert found == {(True,)}


def test_a_cursor_must_be_one_row(con):
    with pytest.raises(kvql.Error, match="more than one row"):
        con.execute("SELECT id FROM posts WHERE (at, author) > (SELECT at, author FROM posts WHERE author = 1)")


def test_the_end_of_a_range_fails_only_for_rows_that_need_it():
    with kvql.connect(":memory:", autocommit=True) as own:
        own.executescript("""
            CREATE TABLE days (day timestamp); INSERT INTO days VALUES ('2020-01-05'), ('9999-12-31');
            CREATE TABLE visits (at timestamp); CREATE INDEX ON visits (at);
            INSERT INTO visits SELECT timestamp '2020-01-01' + n * interval '6 hours' FROM generate_series(1, 400) AS n
        """)
        within = "at >= day AND at < day + interval '1 day'"
        guarded = f"SELECT count(*), count(at) FROM days LEFT JOIN visits ON day < '9000-01-01' AND {within}"
        assert own.execute(guarded).fetchall() == [(5, 4)]
        assert read(own, f"{guarded} WHERE day < '9000-01-01'") < 50


def test_a_page_with_a_rare_filter_stays_with_its_index(con):
    text = (
        "SELECT p.id FROM posts p JOIN users u ON u.id = p.author WHERE p.at % 50 = 1 ORDER BY p.at, p.id DESC LIMIT 22"
    )
    assert con.execute(f"EXPLAIN ANALYZE {text}").fetchone()[1] == "index posts (at), in order"
    assert con.execute(text).fetchall() == [(n,) for n in sorted(range(1, 1201), key=at) if at(n) % 50 == 1][:22]


def test_a_page_that_lacks_a_few_rows_reads_a_few_more(con):
    assert read(con, "SELECT id FROM posts WHERE id % 10 > 0 ORDER BY at LIMIT 20") < 50


def at(post):
    return post * 7 % 1201


def test_a_join_counts_a_repeated_value_as_one_look_up(con):
    assert read(con, "SELECT name FROM signed ORDER BY id LIMIT 26") == 26 + 13


def test_exists_for_very_many_rows_does_not_search_for_each(con, monkeypatch):
    text = "SELECT count(*) FROM users u WHERE id < 31 AND NOT EXISTS (SELECT FROM posts WHERE author = u.id)"

    def seeks():
        return any("for each outer row" in row[1] for row in con.execute(f"EXPLAIN ANALYZE {text}"))

    assert seeks()
    monkeypatch.setattr(index_choice, "worth_finding", lambda *_: 29)
    assert not seeks()


@pytest.mark.parametrize(
    ("keys", "compared"),
    [
        ("u.id, u.name, p.author, u.seen", "u.id, p.author"),
        ("u.seen, u.id, u.name, u.seen, u.seen + 1", "u.seen, u.id, u.seen, u.seen + 1"),
        ("u.name, u.seen", "u.name, u.seen"),
    ],
)
def test_groups_do_not_compare_the_columns_after_a_primary_key(con, keys, compared):
    text = f"EXPLAIN SELECT count(*) FROM users u JOIN posts p ON p.author = u.id GROUP BY {keys}"
    assert [row[1] for row in con.execute(text) if row[0] == "group"] == [f"by {compared}: count"]


def test_a_kept_plan_follows_the_last_row_number(con):
    text = f"SELECT count(*) FROM ({NUMBERED}) AS s WHERE n <= $1"
    for count in (3, 4, 5, 6, 6, 6, 6, 90, 0, 7):
        assert con.execute(text, [count]).fetchall() == [(count,)]


def test_a_long_list_is_estimated_by_a_sample():
    common = [f"{n:04}-{copy}" for n in range(2000) for copy in range(3)]
    entries = SortedTexts(sorted([*common, *[f"0000-x{n}" for n in range(1000)]]))
    assert indexes._estimated(entries, [(f"{n:04}-", f"{n:04}.") for n in range(2000)]) == 7000


@pytest.mark.parametrize("condition", ["upper(u.name::text) = upper('User7')", "lower(u.name) = 'user7'"])
def test_a_join_begins_with_a_name_in_any_case(con, condition):
    text = (
        "SELECT p.id FROM posts p JOIN users u ON u.id = p.author JOIN posts q ON q.id = p.reply"
        f" JOIN users v ON v.id = q.author WHERE {condition} ORDER BY 1"
    )
    assert read(con, text) < 400 + 20
    assert con.execute(text).fetchall() == [(7,), (801,)]


def test_a_page_has_the_writes_of_its_transaction(con):
    newest = f"SELECT (SELECT id FROM posts WHERE author = u.id ORDER BY at DESC LIMIT 1) {FIRST_USERS} LIMIT 1"
    con.execute("BEGIN")
    con.execute("UPDATE posts SET at = -1 WHERE author = 1 AND at > 1195")
    con.execute("UPDATE users SET name = 'zoe' WHERE id = 5")
    [(last,)] = con.execute("SELECT id FROM posts WHERE author + 0 = 1 ORDER BY at + 0 DESC LIMIT 1")
    found = con.execute(newest).fetchall(), con.execute(QUERIES[0]).fetchall()[0]
    con.execute("ROLLBACK")
    assert found == ([(last,)], (5,))


@pytest.mark.long
@pytest.mark.parametrize("text", [QUERIES[0], QUERIES[16]], ids=["page", "subquery"])
def test_a_row_that_enters_the_result_is_a_conflict(tmp_path, text):
    with kvql.connect(tmp_path, autocommit=True) as first, kvql.connect(tmp_path, autocommit=True) as second:
        first.executescript(f"{SETUP}; CREATE TABLE notes (id integer)")
        first.execute("BEGIN")
        first.execute(text).fetchall()
        second.execute("INSERT INTO posts VALUES (5000, 1, 5000, NULL), (5001, 99, 5000, NULL)")
        with pytest.raises(kvql.Error) as caught:
            first.execute("INSERT INTO notes VALUES (1)")
            first.execute("COMMIT")
    assert caught.value.sqlstate == "40001"


@pytest.mark.parametrize(("word", "count"), [("IN", 10), ("NOT IN", 1189)])
def test_a_long_list_under_the_rules_of_postgres(con, word, count):
    text = f"SELECT count(*) FROM posts WHERE reply {word} ({', '.join(map(str, range(1190, 2400)))})"
    assert ask(con, text) == [(count,)]


def test_a_long_list_is_checked_for_many_rows_at_once(con, monkeypatch):
    pieces, computed = [], time_slices.computed
    monkeypatch.setattr(time_slices, "computed", lambda *given: pieces.append(1) or computed(*given))
    text = f"SELECT id FROM posts WHERE at IN ({', '.join(map(str, range(900)))}) AND reply BETWEEN 1 AND 200"
    assert len(con.execute(text).fetchall()) == sum(n * 7 % 1201 < 900 for n in range(2, 202))
    assert 0 < len(pieces) < 15


def test_an_array_of_integers_is_cast_within_the_limits_of_its_type(con):
    assert ask(con, "SELECT ARRAY[3, -70000, 1]::bigint[]::integer[]::text") == [("{3,-70000,1}",)]
    assert ask(con, "SELECT ARRAY[ARRAY[1, NULL], ARRAY[3, 4]]::smallint[]::text") == [("{{1,NULL},{3,4}}",)]
    for wide in (-70000, 70000):
        with pytest.raises(kvql.Error, match="smallint out of range"):
            ask(con, f"SELECT ARRAY[3, {wide}, 1]::smallint[]")


def test_exists_stops_at_a_partner_without_an_index(con):
    text = "SELECT count(*) FROM posts a WHERE EXISTS (SELECT 1 FROM posts b WHERE b.id % 2 = a.id % 2 AND b.at > a.at)"
    [pairs] = [rows for stage, _, rows, _ in con.execute(f"EXPLAIN ANALYZE {text}") if stage.strip() == "join"]
    assert pairs < 1200 * 600 // 5
    assert con.execute(text).fetchall() == [(1198,)]


@pytest.mark.long
@pytest.mark.parametrize(("column", "most"), [("b.reply", 2_000_000), ("b.reply + 0", 4_000_000)])
def test_a_correlated_not_in_keeps_few_lists(con, monkeypatch, column, most):
    kept, take = [], subqueries.Subquery.take

    def noting(self, size):
        take(self, size)
        kept.append(self._kept_bytes)

    monkeypatch.setattr(subqueries.Subquery, "take", noting)
    monkeypatch.setattr(subqueries, "_KEPT_BYTES_MAX", 1_000_000)
    monkeypatch.setattr(subqueries, "_PIECE_BYTES", 500_000)
    later = f"SELECT {column} FROM posts b WHERE b.id > a.id + 1"
    text = f"SELECT count(*) FROM users a WHERE id <= 60 AND seen NOT IN ({later})"
    assert con.execute(text).fetchall() == [(60,)]
    assert max(kept) < most
