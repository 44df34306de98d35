"""CHECK ACCESS agrees with what happens if a statement names keys. ``test_privileges`` has the other cases."""

from __future__ import annotations

from pathlib import Path

import pytest
from kvql_server.executor import step
from kvql_server.request import running_request

from kvql import Error, parse
from kvql.compiler import compile_statement
from tests.rights.people import add_user
from tests.server.timed import Session, TimedStore

REFUSED = ("42501", "3F000", "02000")


@pytest.mark.parametrize("right", ["READ", "WRITE"])
@pytest.mark.parametrize("text", [
    "GET {k}", "GET b1, {k}", "DELETE {k}", "UPDATE {k} 1", "UPSERT {k} 1", "PUT {k}9 1", "PUT b9 1, {k}9 1",
    "EXPIRE {k} 1h", "RENAME KEY b2 TO {k}9", "RENAME KEY {k} TO b9", "RESTORE {k} AS OF TIMESTAMP now()",
    "INSERT INTO shop VALUES ('b9', 1), ('{k}9', 1)", "INSERT INTO shop (value, key) VALUES (1, '{k}9')",
    "INSERT INTO people (key, name) VALUES ('{k}9', 'x')", "INSERT INTO people (name) VALUES ('{k}')",
    "INSERT INTO people VALUES ('{k}')",
])  # fmt: skip
def test_named_keys(text: str, right: str) -> None:
    for key in ("a1", "b1"):
        store = TimedStore("memory", Path())
        ann = store.session(add_user(store.engine, "ann"), "shop")
        store("CREATE NAMESPACE shop; USE shop; PUT a1 1, b1 1, b2 1; CREATE NAMESPACE people (name text)")
        for name in ("shop", "people"):
            store(f"GRANT {right} ON NAMESPACE {name} WHERE KEY LIKE 'b%' TO ann")
        statement = text.format(k=key)
        [(allowed, _, _, why)] = store(f"USE shop; CHECK ACCESS AS ann {statement}")
        if allowed:
            ann(statement)
        else:
            assert ann.refusal(statement).sqlstate in REFUSED, why


@pytest.fixture
def shop() -> tuple[TimedStore, Session]:
    store = TimedStore("memory", Path())
    ann = store.session(add_user(store.engine, "ann"), "free")
    for name in ("free", "secret", "part", "shown"):
        store(f"CREATE TABLE {name} (k text PRIMARY KEY, id serial); INSERT INTO {name} (k) VALUES ('a'), ('b')")
        store(f"CREATE VIEW of_{name} AS SELECT k FROM {name}; GRANT WRITE ON NAMESPACE of_{name} TO ann")
    store("""
        CREATE SEQUENCE other; CREATE VIEW hidden AS SELECT k FROM free; CREATE TABLE child (k text REFERENCES free);
        CREATE VIEW deep AS SELECT k FROM of_free WHERE k IN (SELECT k FROM of_secret);
        GRANT READ ON NAMESPACE deep TO ann; GRANT ADMIN ON NAMESPACE free TO ann; GRANT READ ON NAMESPACE shown TO ann;
        GRANT WRITE ON NAMESPACE part WHERE KEY LIKE 'a%' TO ann
    """)
    ann("CREATE SEQUENCE own")
    return store, ann


ALLOWED = (
    "SELECT * FROM of_free", "SELECT * FROM of_part", "SELECT nextval('own')", "SELECT nextval('public.free_id_seq')",
    "SELECT setval('own'::regclass, 5)", "SELECT * FROM own", "SELECT * FROM shown_id_seq", "SELECT * FROM pg_class",
    "SELECT * FROM information_schema.tables", "UPDATE free SET id = DEFAULT",
    "INSERT INTO free (k) VALUES ('nextval')", "DELETE FROM of_free WHERE k = 'nextval'",
)  # fmt: skip
FORBIDDEN = (
    "SELECT * FROM of_secret", "SELECT * FROM deep", "SELECT * FROM hidden", "DELETE FROM of_shown",
    "DELETE FROM free WHERE k IN (SELECT k FROM of_secret)", "INSERT INTO free (k) SELECT k FROM deep",
    "SELECT nextval('other')", "SELECT NEXTVAL('secret_id_seq')", "SELECT nextval('shown_id_seq')",
    "SELECT nextval('part_id_seq')", "SELECT nextval('missing')", "SELECT setval('other', nextval('own'))",
    "INSERT INTO free VALUES ('z', 1 + nextval('other'))", "UPDATE free SET id = nextval('other')",
    "WITH w AS (UPDATE free SET id = nextval('other') RETURNING id) SELECT * FROM w", "SELECT * FROM other",
    "UPDATE part SET id = DEFAULT", "UPDATE part SET ID = default", "TRUNCATE free CASCADE",
)  # fmt: skip


def test_views_and_sequences(shop: tuple[TimedStore, Session]) -> None:
    store, ann = shop
    for statement in ALLOWED:
        assert all(row[0] for row in ann(f"CHECK ACCESS {statement}")), statement
        ann(statement)
    for statement in FORBIDDEN:
        for rows in (ann(f"CHECK ACCESS {statement}"), store(f"USE free; CHECK ACCESS AS ann {statement}")):
            assert False in [row[0] for row in rows], statement
        assert ann.refusal(statement).sqlstate in (*REFUSED, "42P01", "0A000"), statement
    assert ann("CHECK ACCESS SELECT nextval('ot' || 'her')")[-1][:3] == (None, "WRITE", None)


def test_hidden_names_look_missing(shop: tuple[TimedStore, Session]) -> None:
    _, ann = shop
    for check in ("CHECK ACCESS", "CHECK ACCESS AS ann"):
        for text in ("SELECT * FROM {}", "SELECT nextval('{}')"):
            missing = str(ann(f"{check} {text.format('missing')}"))
            for name in ("hidden", "secret", "other", "secret_id_seq"):
                assert str(ann(f"{check} {text.format(name)}")) == missing.replace("missing", name)


def test_a_right_on_a_view_covers_all_keys(shop: tuple[TimedStore, Session]) -> None:
    _, ann = shop
    ann("CREATE VIEW mine AS SELECT k FROM free")
    assert ann.refusal("GRANT READ ON NAMESPACE mine WHERE KEY LIKE 'a%' TO ann").sqlstate == "0A000"
    ann("REVOKE READ ON NAMESPACE mine WHERE KEY LIKE 'a%' FROM ann")
    assert ann("SELECT * FROM of_part") == [("a",)]


def test_a_query_ends_without_its_right_on_a_view(
    shop: tuple[TimedStore, Session], monkeypatch: pytest.MonkeyPatch
) -> None:
    store, ann = shop
    monkeypatch.setattr(running_request, "CHECK_S", 0)
    request = compile_statement(parse("SELECT * FROM of_free, generate_series(1, 100000)")[0])
    result = step(store.executor.execute(request, ann.lane, ann.principal, store.executor.work()))
    store("REVOKE WRITE ON NAMESPACE of_free FROM ann")
    with pytest.raises(Error, match="your privileges on namespace of_free have changed"):
        list(result.rows)
