"""A write changes only what it names: not the expiry, not a field without a source, and not the format of a time."""

import pytest
from kvql_server.statements.prepared import policy

import kvql

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as connection:
        yield connection


def expiry(con, key):
    return con.execute("SELECT key.expires_at FROM main WHERE key = ?", [key]).fetchone()[0]


@pytest.mark.parametrize("in_transaction", [False, True])
def test_an_increment_keeps_its_expiry(con, in_transaction):
    con.execute("PUT n 0 TTL 1h")
    before = expiry(con, "n")
    if in_transaction:
        con.execute("BEGIN")
    for count in range(1, policy.AFTER + 4):  # the later ones are prepared
        con.execute("UPSERT ? (coalesce(value, 0) + 1)", ["n"])
        assert (con.get("n"), expiry(con, "n")) == (count, before)
    con.execute("UPSERT n (value + 1) TTL 2h")
    assert expiry(con, "n") > before
    con.execute("UPSERT n (key || current_date)")
    assert expiry(con, "n") is None


def test_only_a_new_counter_gets_the_default_ttl(con):
    keys = [f"k{n}" for n in range(40)]
    con.execute("PUT " + ", ".join(f"{key} 1" for key in keys))
    con.execute("ALTER NAMESPACE main SET (default_ttl = '1h')")
    con.execute("UPSERT " + ", ".join(f"{key} (coalesce(value, 0) + 1)" for key in [*keys, "new"]))
    assert con.execute("SELECT key WHERE key.ttl IS NOT NULL").fetchall() == [("new",)]


def test_the_frozen_rules_keep_their_results(con):
    con.execute('PUT n 1, d {"a": 1}, e {"b": 1} TTL 1h')
    con.executescript("PRAGMA rules = kvql_0_10; UPSERT n (value + 1); UPDATE main SET b = b WHERE key IN ('d', 'e')")
    assert (expiry(con, "n"), con.get("d")) == (None, {"a": 1, "b": None})


@pytest.mark.parametrize("count", [1, 100])
@pytest.mark.parametrize(
    ("clause", "before", "after"),
    [
        ("SET mail = lower(mail), n = 1", {"x": 1}, {"x": 1, "n": 1}),
        ("SET x = mail", {"x": 1}, {"x": 1}),
        ("SET x = mail", {"x": 1, "mail": None}, {"x": None, "mail": None}),
        ("SET x = coalesce(mail, NULL)", {"x": 1}, {"x": None}),
        ("SET email = mail REMOVE mail", {"x": 1}, {"x": 1}),
        ("SET i.q = i.q * 2 FOR i IN items END", {"items": [{"q": 1}, {}]}, {"items": [{"q": 2}, {}]}),
        ("SET at = at + 1h", {"at": "2026-01-01T10:00:00.000000"}, {"at": "2026-01-01T11:00:00.000000"}),
        ("SET at = at + 1h", {"at": "2026-01-01T10:00:00.000000Z"}, {"at": "2026-01-01T11:00:00.000000Z"}),
        (
            "SET was = at, at = at + 1h",
            {"at": "2026-01-01T10:00:00.000000"},
            {"at": "2026-01-01T11:00:00.000000", "was": "2026-01-01T10:00:00.000000"},
        ),
        ("SET at = at + 1h", {"at": "2026-01-01T10:00:00Z"}, {"at": "2026-01-01T11:00:00Z"}),
    ],
)
def test_set_leaves_the_rest_alone(con, count, clause, before, after):
    con.execute("PUT a ?", [{"mail": "A", "x": 0}])
    con.executemany("PUT ? ?", [(f"k{n}", before) for n in range(count)])
    con.execute(f"UPDATE main {clause}")
    assert con.execute("SELECT value WHERE key LIKE 'k%'").fetchall() == [(after,)] * count
