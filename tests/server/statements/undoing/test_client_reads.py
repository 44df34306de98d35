"""A commit records what its transaction returned to the client, and ``affected_by`` finds those that read a mistake."""

from __future__ import annotations

import subprocess
from contextlib import closing

import pytest
from kvql_server.engines.base import reads_storage
from kvql_server.engines.entries import Entry, Meta
from kvql_server.engines.hashtable.history_archive import encoding
from kvql_server.executor import step
from kvql_server.model import read_digests
from kvql_server.statements.undoing.side_effects import taint_tracking
from kvql_server.tools.content_hash import content_hash
from kvql_server.transaction import read_digest, write_set

import kvql
from kvql import errors
from tests.folders import as_program
from tests.server import timed
from tests.server.statements.undoing.twins import Store
from tests.servers import BIN

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
SETUP = """
CREATE TABLE products (id text PRIMARY KEY, price int, stock int, code int);
CREATE INDEX ON products (code);
CREATE TABLE parts (id int PRIMARY KEY, product text UNIQUE, size int);
CREATE VIEW prices AS SELECT id, price AS cost FROM products;
CREATE NAMESPACE log;
INSERT INTO products VALUES ('a:pen', 5, 9, 1), ('a:ink', 7, 9, 2), ('b:cup', 3, 9, 3);
INSERT INTO products SELECT 'z' || n, 1, 1, n + 10 FROM generate_series(1, 40) AS s (n);
INSERT INTO parts VALUES (1, 'a:pen', 1), (2, 'a:ink', 2);
PUT k {"n": 1, "o": {"a": 1, "b": 2}}, other {"n": 1}, zero 0; PUSH q 1, 2, 3, 4, 5, 6; PUSH r 1
"""
PRICE = "UPDATE products SET price = 1 WHERE id = 'a:pen'"
REMOVAL = "DELETE FROM products WHERE id = 'a:pen'"
SURPLUS = "INSERT INTO products VALUES ('a:new', 1, 1, 5)"
FIELD = "UPDATE main SET o.a = 9 WHERE key = 'k'"
OF = "SELECT price FROM products WHERE"
OF_PEN = f"{OF} id = 'a:pen'"
SELL = "UPDATE products SET stock = stock - 1 WHERE id ="
UPSERT = "INSERT INTO products (id) VALUES ('a:pen') ON CONFLICT (id) DO UPDATE SET stock = 1 RETURNING"
JOINED = "SELECT price FROM parts JOIN products ON products.id = product WHERE parts.id ="
CERTAIN, POSSIBLE, UNAFFECTED = "certain", "possible", "unaffected"

READS = [
    (PRICE, OF_PEN, CERTAIN),
    (PRICE, f"{OF_PEN} FOR UPDATE", CERTAIN),
    (PRICE, "SELECT * FROM products WHERE id IN ('a:pen', 'b:cup')", CERTAIN),
    (PRICE, "SELECT id FROM products WHERE id = 'a:pen' AND price > 2", CERTAIN),
    (PRICE, "SELECT cost FROM prices WHERE id = 'a:pen'", CERTAIN),
    (PRICE, f"SELECT ({OF_PEN}) + 1", CERTAIN),
    (PRICE, f"{OF} code = 1", CERTAIN),
    (PRICE, f"{OF} id >= 'a:' AND id < 'a;'", CERTAIN),
    (PRICE, "SELECT sum(price) FROM products", CERTAIN),
    (PRICE, f"{JOINED} 1", CERTAIN),
    (PRICE, f"{OF_PEN}; {SELL} 'a:pen'", CERTAIN),
    (PRICE, f"{SELL} 'a:pen'; {OF_PEN}", CERTAIN),
    (PRICE, f"{SELL} 'a:pen' RETURNING price", CERTAIN),
    (PRICE, f"{UPSERT} price", CERTAIN),
    (PRICE, f"SAVEPOINT s; {OF_PEN}; ROLLBACK TO s", CERTAIN),
    (PRICE, f"{OF} stock > 5", POSSIBLE),
    (PRICE, f"{OF} id = 'a:ink'", UNAFFECTED),
    (PRICE, f"{OF} id = 'none'", UNAFFECTED),
    (PRICE, f"{OF} code = 2", UNAFFECTED),
    (PRICE, f"{OF} id >= 'b:' AND id < 'b;' AND stock > 0", UNAFFECTED),
    (PRICE, f"{OF} id = 'a:ink'; SELECT stock FROM products WHERE id = 'a:pen'", UNAFFECTED),
    (PRICE, "SELECT sum(stock), count(*) FROM products WHERE code % 2 = 1", UNAFFECTED),
    (PRICE, "SELECT count(*) FROM products", UNAFFECTED),
    (PRICE, f"{JOINED} 2", UNAFFECTED),
    (PRICE, f"{SELL} 'a:pen'", UNAFFECTED),
    (PRICE, f"{SELL} 'a:pen' RETURNING stock", UNAFFECTED),
    (PRICE, f"{SELL} 'a:ink' RETURNING price", UNAFFECTED),
    (PRICE, f"{UPSERT} stock", UNAFFECTED),
    (PRICE, "UPDATE products SET price = 5 WHERE id = 'a:pen' RETURNING price", UNAFFECTED),
    (REMOVAL, OF_PEN, CERTAIN),
    (REMOVAL, f"{SELL} 'a:pen' RETURNING stock", CERTAIN),
    (REMOVAL, f"{OF} id >= 'a:' AND id < 'a;'", POSSIBLE),
    (REMOVAL, f"{OF} code = 1", POSSIBLE),
    (REMOVAL, "SELECT count(*) FROM products", POSSIBLE),
    (REMOVAL, f"{OF} id = 'none'", UNAFFECTED),
    (REMOVAL, f"{OF} id IN ('a:ink', 'b:cup')", UNAFFECTED),
    (REMOVAL, f"{OF} id IN ('a:ink', 'a:pen')", POSSIBLE),
    ("DELETE FROM parts WHERE id = 1", "SELECT size FROM parts WHERE product = 'a:ink'", UNAFFECTED),
    ("DELETE FROM parts WHERE id = 1", "SELECT size FROM parts WHERE product = 'a:pen'", POSSIBLE),
    (REMOVAL, f"{OF} key LIKE 'b%'", UNAFFECTED),
    (REMOVAL, f"{OF} key LIKE 'a%'", POSSIBLE),
    ("UPDATE products SET code = 0 WHERE id = 'a:pen'", f"{OF} code = 1", POSSIBLE),
    (SURPLUS, f"{OF} code = 1", UNAFFECTED),
    (SURPLUS, f"{OF} code < 5 ORDER BY code LIMIT 1", UNAFFECTED),
    (SURPLUS, f"{OF} code = 5", CERTAIN),
    (SURPLUS, "SELECT count(*) FROM products WHERE code = 5", CERTAIN),
    (SURPLUS, f"{OF} code > 0 ORDER BY code LIMIT 1 OFFSET 9", CERTAIN),
    (SURPLUS, f"{OF} id >= 'a:' AND id < 'a;'", CERTAIN),
    (SURPLUS, "SELECT count(*) FROM products", POSSIBLE),
    ("TRUNCATE products", OF_PEN, CERTAIN),
    (FIELD, "GET k", CERTAIN),
    (FIELD, "GET other, k", CERTAIN),
    (FIELD, "SELECT o FROM main WHERE key = 'k'", CERTAIN),
    (FIELD, "SHOW DATA", CERTAIN),
    (FIELD, "SELECT o.b, n FROM main WHERE key = 'k'", UNAFFECTED),
    (FIELD, "GET other; HAS k; SHOW KEYS; COUNT", UNAFFECTED),
    (FIELD, "UPSERT k 1; GET k", UNAFFECTED),
    ("DELETE k", "HAS k", CERTAIN),
    ("DELETE k", "SHOW KEYS", POSSIBLE),
    ("DELETE k", "HAS none", UNAFFECTED),
    ("PUSH q 7", "POP q", UNAFFECTED),
    ("POP q", "POP q", CERTAIN),
    ("DELETE q", "POP q", CERTAIN),
    ("PUSH q 7", "POP q; SELECT value FROM MEMBERS OF main WHERE key = 'q'", CERTAIN),
    ("PUSH q 7", "SELECT value FROM MEMBERS OF main WHERE key = 'q'", CERTAIN),
    ("PUSH q 7", "SELECT count(*) FROM MEMBERS OF main WHERE key = 'q'", CERTAIN),
    ("PUSH q 7", "SELECT value FROM MEMBERS OF main", CERTAIN),
    ("PUSH q 7", "SELECT value FROM MEMBERS OF main WHERE key = 'r'", UNAFFECTED),
]


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(SETUP)
        yield connection


def commit(con, statement):
    con.execute(statement)
    return con.last_revision


def read_and_write(con, reads, write=None):
    con.execute("BEGIN")
    for text in reads.split("; "):
        cursor = con.execute(text)
        if cursor.description:
            cursor.fetchall()
    con.execute(write or "INSERT INTO log VALUES (?, 1)", [] if write else [f"after{con.last_revision}"])
    return commit(con, "COMMIT")


def affected(con, mistake):
    """Return how certain each affected commit is."""
    cursor = con.execute(f"SHOW HISTORY WHERE affected_by({mistake})")
    found = {row[0]: CERTAIN for row in cursor.fetchall()}
    for notice in [one for one in cursor.notices if "less certain" in one.message]:
        found |= {row[0]: POSSIBLE for row in con.execute(notice.hint).fetchall()}
    return found


def check_read(con, mistake, reads, expected, repeats=5):
    """The first executions are planned, and the later ones use a kept plan or a prepared function."""
    wrong = commit(con, mistake)
    revisions = [read_and_write(con, reads) for _ in range(repeats)]
    assert affected(con, wrong) == ({} if expected == UNAFFECTED else dict.fromkeys(revisions, expected))


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize(("mistake", "reads", "expected"), READS, ids=lambda text: text[-40:])
def test_exactly_the_readers_are_affected(con, mistake, reads, expected):
    check_read(con, mistake, reads, expected)


@pytest.mark.parametrize(
    ("mistake", "read"),
    [(PRICE, f"{REMOVAL} RETURNING price"), (FIELD, "DELETE k"), (PRICE, f"{PRICE} RETURNING old.price")],
)
def test_a_write_returns_the_wrong_value_that_it_removes(con, mistake, read):
    check_read(con, mistake, read, CERTAIN, repeats=1)


def test_a_function_that_was_prepared_outside_a_transaction_records_its_reads(con):
    for _ in range(6):
        con.execute(OF_PEN).fetchall()
        con.execute(f"{OF} stock > 5").fetchall()
    wrong = commit(con, PRICE)
    lookup = read_and_write(con, OF_PEN)
    scan = read_and_write(con, f"{OF} stock > 5")
    assert affected(con, wrong) == {lookup: CERTAIN, scan: POSSIBLE}


@pytest.mark.long
def test_a_scan_on_columns_reads_its_fields_in_the_whole_table(con):
    con.execute("INSERT INTO products SELECT 'y' || n, 1, 1, n FROM generate_series(1, 20000) AS s (n)")
    assert "columns" in str(con.execute("EXPLAIN SELECT sum(price) FROM products").fetchall())
    wrong = commit(con, PRICE)
    readers = [read_and_write(con, "SELECT sum(price) FROM products") for _ in range(4)]
    read_and_write(con, "SELECT sum(stock) FROM products")
    assert affected(con, wrong) == dict.fromkeys(readers, POSSIBLE)


def test_too_many_reads_count_as_the_whole_table_and_are_less_certain(con, monkeypatch):
    monkeypatch.setattr(read_digest, "PLACES_MAX", 3)
    wrong = commit(con, PRICE)
    few = read_and_write(con, "; ".join([f"{OF} id = 'z{n}'" for n in range(3)]))
    many = read_and_write(con, "; ".join([f"{OF} id = 'z{n}'" for n in range(4)]))
    certain = read_and_write(con, OF_PEN)
    assert few not in affected(con, wrong)
    first, second = con.execute(f"RESTORE REVISION {wrong}").notices
    assert first.message.endswith(f"the undone commits, and made 1 change to log: revision {certain}")
    assert "less certain" in second.message and second.message.endswith(f"revision {many}")
    assert (first.sqlstate, second.sqlstate) == (errors.DOUBT, errors.DOUBT)


def test_the_chain_of_readers_is_followed(con):
    wrong = commit(con, PRICE)
    first = read_and_write(con, OF_PEN, "UPDATE parts SET size = 10 WHERE id = 1")
    read_and_write(con, "SELECT product FROM parts WHERE id = 1; SELECT size FROM parts WHERE id = 2")
    second = read_and_write(con, "SELECT size FROM parts WHERE id = 1", "PUT total 10")
    third = read_and_write(con, "SELECT 1", "INSERT INTO log SELECT 'copy', value FROM main WHERE key = 'total'")
    con.execute(f"RESTORE REVISION {wrong}")
    fourth = read_and_write(con, "GET total")
    assert affected(con, wrong) == dict.fromkeys([first, second, third, fourth], CERTAIN)


def test_only_the_worker_that_takes_a_wrong_job_is_affected(con):
    push = "INSERT INTO mail (job) VALUES (1)"
    con.executescript(f"CREATE QUEUE mail; {push}")
    wrong = commit(con, PRICE)
    expected = [read_and_write(con, OF_PEN, push)]
    for number in range(1, 9):
        con.execute(push)
        [(job, _, tries)] = con.execute("TAKE FROM mail").fetchall()
        taken = con.last_revision
        done = read_and_write(con, f"DELETE FROM mail WHERE id = {job} AND tries = {tries}")
        if number == 2:
            expected += [taken, done]
    assert affected(con, wrong) == dict.fromkeys(expected, CERTAIN)


@pytest.mark.parametrize("is_direct", [False, True])
@pytest.mark.parametrize("read", ["POP r", "POP r; GET other"])
def test_only_the_transaction_that_pops_a_wrong_item_is_affected(con, is_direct, read):
    wrong = commit(con, "PUSH r 0" if is_direct else PRICE)
    expected = [] if is_direct else [read_and_write(con, OF_PEN, "PUSH r 0")]
    pops = []
    for _ in range(8):
        con.execute("PUSH r 1")
        pops.append(read_and_write(con, read))
    assert affected(con, wrong) == dict.fromkeys([*expected, pops[1]], CERTAIN)


def test_a_where_clause_is_not_affected_by_an_inserted_row_that_it_does_not_match(con):
    wrong = commit(con, PRICE)
    order = read_and_write(con, OF_PEN, "INSERT INTO parts VALUES (3, 'b:cup', 30)")
    con.execute("UPDATE parts SET size = size + 1 WHERE size < 10")
    matching = commit(con, "UPDATE parts SET size = 40 WHERE size > 10")
    con.execute("DELETE FROM parts WHERE size = 2")
    read_and_write(con, "SELECT size FROM parts WHERE id = 2")
    summing = commit(con, "UPDATE parts SET size = (SELECT sum(size) FROM parts) WHERE size < 10")
    assert affected(con, wrong) == dict.fromkeys([order, matching, summing], CERTAIN)


@pytest.mark.parametrize("mistake", [PRICE, REMOVAL])
def test_a_where_clause_may_miss_a_row_that_was_changed_or_deleted(con, mistake):
    wrong = commit(con, mistake)
    missing = commit(con, "UPDATE products SET stock = 0 WHERE price > 4")
    assert affected(con, wrong) == {missing: CERTAIN}


def test_a_table_that_was_recreated_after_a_drop_affects_its_readers(con):
    wrong = commit(con, "DROP TABLE parts")
    con.execute("CREATE TABLE parts (id int PRIMARY KEY, size int)")
    con.execute("CREATE TABLE tools (id int PRIMARY KEY, size int)")
    reader = read_and_write(con, "SELECT size FROM parts WHERE id = 1")
    read_and_write(con, "SELECT size FROM tools WHERE id = 1")
    assert affected(con, wrong) == {reader: POSSIBLE}


def test_a_less_certain_reader_makes_its_own_readers_less_certain(con):
    wrong = commit(con, PRICE)
    first = read_and_write(con, f"{OF} stock > 5", "PUT total 10")
    second = read_and_write(con, "GET total")
    assert affected(con, wrong) == {first: POSSIBLE, second: POSSIBLE}


@pytest.mark.parametrize("keys_max", [0, 100])
def test_reads_after_the_undo_are_right_until_the_undo_is_undone(con, monkeypatch, keys_max):
    monkeypatch.setattr(taint_tracking, "KEYS_MAX", keys_max)
    buy = OF_PEN if keys_max == 0 else f"SELECT * FROM products WHERE id = 'a:pen'; {SELL} 'a:pen'"
    wrong = commit(con, PRICE)
    before = read_and_write(con, buy)
    undo = commit(con, f"RESTORE REVISION {wrong}")
    read_and_write(con, buy)
    assert list(affected(con, wrong)) == [before]
    con.execute(f"RESTORE REVISION {undo}")
    again = read_and_write(con, buy)
    assert sorted(affected(con, wrong)) == [before, again]


def test_a_value_is_right_after_it_was_overwritten_but_not_after_an_addition(con):
    wrong = commit(con, PRICE)
    con.execute("UPDATE products SET price = price + 1 WHERE id = 'a:pen'")
    reader = read_and_write(con, OF_PEN)
    con.execute("UPDATE products SET price = 5 WHERE id = 'a:pen'")
    read_and_write(con, f"{OF_PEN}; {OF} stock > 5")
    assert affected(con, wrong) == {reader: CERTAIN}


@pytest.mark.parametrize(
    ("mistake", "correction"),
    [(PRICE, PRICE.replace("= 1", "= 6")), (REMOVAL, "INSERT INTO products VALUES ('a:pen')")],
)
def test_undoing_a_correction_brings_the_wrong_value_back(con, mistake, correction):
    wrong = commit(con, mistake)
    corrected = commit(con, correction)
    read_and_write(con, OF_PEN)
    con.execute(f"RESTORE REVISION {corrected}")
    reader = read_and_write(con, OF_PEN)
    assert affected(con, wrong) == {reader: CERTAIN}


@pytest.mark.parametrize("repair", ["REVISION WHERE revision = {0}", "FROM products AS OF REVISION {1}"])
@pytest.mark.parametrize("mistake", [PRICE, REMOVAL, "INSERT INTO products VALUES ('new', 1)"])
def test_other_forms_of_restore_repair_too(con, mistake, repair):
    query = f"{OF_PEN}; {OF} id = 'new'"
    wrong = commit(con, mistake)
    reader = read_and_write(con, query)
    con.execute(f"RESTORE {repair.format(wrong, wrong - 1)}")
    read_and_write(con, query)
    assert affected(con, wrong) == {reader: CERTAIN}


def test_undoing_the_readers_first_leaves_the_mistake_wrong(con):
    wrong = commit(con, PRICE)
    first = read_and_write(con, f"{OF_PEN}; {SELL} 'a:pen'")
    con.execute(f"RESTORE REVISION 1 TO {first} WHERE affected_by({wrong})")
    assert con.execute("SELECT price, stock FROM products WHERE id = 'a:pen'").fetchall() == [(1, 9)]
    second = read_and_write(con, OF_PEN)
    assert sorted(affected(con, wrong)) == [first, second]


@pytest.mark.long
@pytest.mark.parametrize("is_undone", [False, True])
def test_the_hint_lists_all_readers_and_each_statement_accepts_it(tmp_path, is_undone):
    with kvql.open(tmp_path, namespace="shop") as shop, kvql.connect(tmp_path, autocommit=True) as con:
        shop.update(pen={"price": 5, "stock": 999}, ink={"price": 7, "stock": 999})
        wrong = commit(con, "UPDATE shop SET price = 1 WHERE key = 'pen'")
        for number in range(240):
            with shop.transaction():
                name = "ink" if number % 2 else "pen"
                product = shop[name]
                shop[name] = product | {"stock": product["stock"] - 1}
                shop[f"order{number}"] = {"total": product["price"]}
        undo = f"{'' if is_undone else 'DRY RUN'} RESTORE REVISION {wrong} ON CONFLICT MERGE"
        [notice] = [one for one in con.execute(undo).notices if "later commits" in one.message]
        assert "120 later commits" in notice.message and "240 changes to shop" in notice.message
        assert notice.hint == f"SHOW HISTORY WHERE affected_by({wrong})"
        assert len(con.execute(notice.hint).fetchall()) == 120
        shown = con.execute(f"SHOW DIFF REVISION WHERE affected_by({wrong})").fetchall()
        assert {row[2] for row in shown} == {"pen", *[f"order{number}" for number in range(0, 240, 2)]}
        con.execute(f"RESTORE REVISION 1 TO {wrong + 240} WHERE affected_by(?) ON CONFLICT MERGE", [wrong])
        assert con.execute("SELECT DISTINCT total FROM shop WHERE key LIKE 'order%'").fetchall() == [(7,)]


def test_the_same_commits_are_affected_after_each_repair(con):
    wrong = commit(con, PRICE)
    readers = {read_and_write(con, OF_PEN): CERTAIN for _ in range(3)}
    for repair in (f"RESTORE REVISION {wrong}", f"RESTORE REVISION WHERE affected_by({wrong})"):
        con.execute(repair)
        assert affected(con, wrong) == readers
    read_and_write(con, "SELECT * FROM log; SELECT price FROM products")
    assert affected(con, wrong) == readers


def test_the_hint_covers_exactly_the_undone_commits(con):
    first = commit(con, PRICE)
    between = commit(con, FIELD)
    last = commit(con, "UPDATE parts SET size = 0 WHERE id = 1")
    readers = [read_and_write(con, text) for text in (OF_PEN, "GET k", "SELECT size FROM parts WHERE id = 1")]
    for where, expected in (("", readers), (f"WHERE revision <> {between}", readers[::2])):
        notices = con.execute(f"DRY RUN RESTORE REVISION {first} TO {last} {where}").notices
        [hint] = [one.hint for one in notices if "later commits" in one.message]
        assert sorted(row[0] for row in con.execute(hint)) == expected
    both = f"SHOW HISTORY WHERE affected_by({first}) OR affected_by({between}, {last})"
    assert sorted(row[0] for row in con.execute(both)) == readers
    others = con.execute(f"SHOW HISTORY WHERE NOT affected_by({first}) AND revision > {last}")
    assert sorted(row[0] for row in others) == readers[1:]


@pytest.mark.parametrize(
    ("statement", "code"),
    [
        ("SELECT affected_by(1)", errors.NOT_SUPPORTED),
        ("DELETE FROM parts WHERE affected_by(1)", errors.NOT_SUPPORTED),
        ("SHOW HISTORY WHERE affected_by(revision)", errors.INVALID),
        ("SHOW HISTORY WHERE affected_by(NULL)", errors.INVALID),
        ("SHOW HISTORY WHERE affected_by(0)", errors.INVALID),
        ("SHOW HISTORY WHERE affected_by(3, 2)", errors.INVALID),
        ("SHOW HISTORY WHERE affected_by(99999)", errors.INVALID),
        ("SHOW HISTORY WHERE affected_by()", errors.UNKNOWN_FUNCTION),
    ],
)
def test_a_wrong_call_is_refused(con, statement, code):
    with pytest.raises(kvql.Error) as raised:
        con.execute(statement).fetchall()
    assert raised.value.sqlstate == code


# ── erasure ───────────────────────────────────────────────────────────────────────────────────────────────────────

EMAIL = "ann@example.com"
TOKEN = read_digests.key_token(EMAIL)
USERS = f"""
CREATE NAMESPACE users WITH (keys = 'text'); CREATE NAMESPACE log;
INSERT INTO users VALUES ('{EMAIL}', 1), ('bob', 1), ('cy', 1)
"""


def stored_digests(store, name="users"):
    """Return the digests in the engine's history of a namespace."""

    async def read(snapshot):
        pages = snapshot.facts(reads_storage(name), 0, snapshot.revision)
        return [one.text async for page in pages for one in page]

    with closing(store.engine.snapshot()) as snapshot:
        return step(read(snapshot))


def on_disk(folder):
    return b"".join([path.read_bytes() for path in folder.rglob("*") if path.is_file()])


def look_up(store, key, comment="none"):
    write = f"INSERT INTO log VALUES ('k{store.revision}', 1) COMMENT '{comment}'"
    store(f"BEGIN; SELECT value FROM users WHERE key = '{key}'; {write}; COMMIT")
    return store.revision


@pytest.fixture
def users(tmp_path, monkeypatch):
    """A store whose files are not compressed, so that a test can search them."""
    monkeypatch.setattr(encoding, "_compressed", bytes)
    monkeypatch.setattr(timed, "as_server", as_program)
    with closing(Store(tmp_path, USERS)) as store:
        yield store


@pytest.mark.parametrize("is_saved", [False, True])
def test_purge_replaces_the_parts_with_the_key_by_the_whole_table(users, is_saved):
    users(f"UPDATE users SET value = 2 WHERE key IN ('{EMAIL}', 'bob')")
    wrong = users.revision
    readers = [look_up(users, key) for key in (EMAIL, "bob", "cy")]
    if is_saved:
        users("VACUUM")
    users(f"PURGE FROM users WHERE key = '{EMAIL}'")
    assert stored_digests(users) == ["< *", f"<v {read_digests.key_token('bob')}", f"<v {read_digests.key_token('cy')}"]
    result = users.first.result(f"RESTORE REVISION {wrong}")
    certain, possible = [one.message for one in result.notices if "later commit" in one.message]
    assert certain.endswith(f"revision {readers[1]}") and possible.endswith(f"revision {readers[0]}")


@pytest.mark.guarantee("erasure")
@pytest.mark.parametrize("is_saved", [False, True])
def test_purge_takes_the_hash_off_the_disk_at_once(tmp_path, monkeypatch, is_saved):
    monkeypatch.setattr(encoding, "_compressed", bytes)
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript(USERS)
        for key in (EMAIL, "bob", EMAIL):
            read_and_write(con, f"SELECT value FROM users WHERE key = '{key}'")
        if is_saved:
            con.execute("VACUUM")
        assert TOKEN.encode() in on_disk(tmp_path)
        con.execute("PURGE FROM users WHERE key LIKE 'ann%'")
        assert TOKEN.encode() not in on_disk(tmp_path)
        assert read_digests.key_token("bob").encode() in on_disk(tmp_path)


def test_the_reader_of_the_only_wrong_row_is_still_found_after_its_purge(users):
    users(f"UPDATE users SET value = 2 WHERE key = '{EMAIL}'")
    wrong = users.revision
    reader = look_up(users, EMAIL)
    look_up(users, "bob")
    users(f"PURGE FROM users WHERE key = '{EMAIL}'")
    assert [row[0] for row in users(f"SHOW HISTORY WHERE affected_by({wrong})")] == [reader]


def test_purge_reaches_prefixes_and_keys_that_never_had_a_row(users):
    look_up(users, "dan@example.com")
    users("BEGIN; SELECT count(*) FROM users WHERE key LIKE 'ann@%'; PUT x 1; COMMIT")
    assert read_digests.prefix_token("ann@") in stored_digests(users)[1]
    users(f"PURGE FROM users WHERE key IN ('dan@example.com', '{EMAIL}')")
    assert stored_digests(users) == ["< *", "< *"]


@pytest.mark.guarantee("erasure")
@pytest.mark.parametrize(
    "ending",
    ["", "ALTER NAMESPACE users SET (history = '0s')", "DROP NAMESPACE users PURGE"],
    ids=["time", "0", "drop"],
)
def test_a_digest_leaves_the_disk_with_the_history_that_was_read(users, tmp_path, ending):
    users("ALTER NAMESPACE users SET (history = '1h')")
    users(f"UPDATE users SET value = 2 WHERE key = '{EMAIL}'")
    wrong = users.revision
    reader = look_up(users, EMAIL)
    users("VACUUM")
    assert TOKEN.encode() in on_disk(tmp_path)
    if ending:
        users(ending)
    users.clock.advance(60 if ending else 3601)
    users("VACUUM")
    assert TOKEN.encode() not in on_disk(tmp_path)
    assert reader in [row[0] for row in users("SHOW HISTORY OF log")]
    assert not users(f"SHOW HISTORY WHERE affected_by({wrong})")


@pytest.mark.long
@pytest.mark.parametrize("in_folder", [False, True])
def test_digests_end_when_the_history_is_cut_for_its_size(tmp_path, monkeypatch, in_folder):
    monkeypatch.setattr(timed, "as_server", as_program)
    with closing(Store(tmp_path if in_folder else None, USERS)) as store:
        store("ALTER NAMESPACE users SET (history_bytes = 1048576)")
        look_up(store, EMAIL)
        assert stored_digests(store)
        for number in range(24):
            store(f"UPDATE users SET value = repeat('x', 400000) || {number} WHERE key = 'bob'; VACUUM")
        assert not stored_digests(store)


def test_digests_count_as_the_history_of_the_namespace_that_was_read(users):
    before = users.engine.status()["history"]
    look_up(users, "bob")
    after = users.engine.status()["history"]
    assert after.keys() == before.keys() and after["users"]["bytes"] > before["users"]["bytes"]


def test_digests_are_no_part_of_the_hash_of_a_store():
    pairs = [("k", Entry(None, 1, Meta(0, "", "")))]
    assert content_hash([("t", pairs), (reads_storage("t"), pairs)]) == content_hash([("t", pairs)]) != content_hash([])


def test_nothing_is_recorded_of_a_namespace_without_history(users, tmp_path):
    users("ALTER NAMESPACE users SET (history = '0s')")
    users.engine.sync(look_up(users, EMAIL))
    assert TOKEN.encode() not in on_disk(tmp_path)


def test_a_digest_does_not_keep_the_comment_of_its_commit(users, tmp_path):
    users("ALTER NAMESPACE log SET (history = '1h')")
    look_up(users, "bob", comment="a private remark")
    users("DELETE FROM log")
    users.clock.advance(3601)
    users("VACUUM")
    assert stored_digests(users) and b"a private remark" not in on_disk(tmp_path)


@pytest.mark.long
def test_a_backup_keeps_the_digests_and_the_files_are_sound(tmp_path):
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.executescript(SETUP)
        wrong = commit(con, PRICE)
        saved = read_and_write(con, OF_PEN)
        con.execute("VACUUM")
        read_and_write(con, f"{OF} id = 'a:ink'")
        logged = read_and_write(con, OF_PEN)
    for arguments in (["verify", "store"], ["backup", "store", "copy"]):
        subprocess.run([BIN / "kvql-server", *arguments], cwd=tmp_path, check=True, capture_output=True)
    with kvql.connect(tmp_path / "copy", autocommit=True) as con:
        assert affected(con, wrong) == {saved: CERTAIN, logged: CERTAIN}


@pytest.mark.long
def test_digests_survive_a_reopening_and_a_large_commit(tmp_path, monkeypatch):
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript(SETUP)
        wrong = commit(con, PRICE)
        small = read_and_write(con, OF_PEN)
        fill = "INSERT INTO log SELECT '{}' || n, repeat('x', 1000) FROM generate_series(1, {}) AS s (n)"
        large = read_and_write(con, OF_PEN, fill.format("a", 1000))
        read_and_write(con, f"{OF} id = 'a:ink'", fill.format("b", 1000))
        monkeypatch.setattr(write_set, "SPILL_BYTES", 100_000)
        bulk = read_and_write(con, OF_PEN, fill.format("c", 5000))
    with kvql.connect(tmp_path, autocommit=True) as con:
        assert affected(con, wrong) == {small: CERTAIN, large: CERTAIN, bulk: POSSIBLE}
