"""A privilege and the setting ``create_namespaces`` say who may create namespaces."""

from __future__ import annotations

from pathlib import Path

import pytest
from kvql_server.catalog import users
from kvql_server.catalog.auth import Principal
from kvql_server.executor import Executor, step
from kvql_server.system.settings import Settings

from tests.rights.people import add_user
from tests.server.timed import Session, TimedStore
from tests.servers import Server, hashed


@pytest.fixture
def ann() -> Session:
    """Return the session of a user who may read one namespace, in a store where only administrators create them."""
    store = TimedStore("memory", Path())
    store.executor = Executor(store.engine, store.clock, Settings(create_namespaces="administrators"))
    made = store.session(add_user(store.engine, "ann"), "")
    store("CREATE NAMESPACE theirs; CREATE NAMESPACE shared; GRANT READ ON NAMESPACE shared TO ann")
    return made


@pytest.mark.parametrize(
    "text", ["CREATE NAMESPACE {n}", "USE {n}; PUT a 1", "USE {n}; UPSERT a 1", "INSERT INTO {n} VALUES ('a', 1)"]
)
def test_others_create_none_and_do_not_learn_which_names_are_taken(ann: Session, text: str) -> None:
    errors = [ann.refusal(text.format(n=name)) for name in ("theirs", "absent")]
    assert [error.sqlstate for error in errors] == ["42501", "42501"]
    assert errors[0].message.replace("theirs", "absent") == errors[1].message and errors[0].hint == errors[1].hint


def test_administrators_create_them_also_by_a_role(ann: Session) -> None:
    ann.store("CREATE ROLE chiefs; GRANT ADMIN ON NAMESPACE * TO chiefs; GRANT chiefs TO ann")
    ann("CREATE NAMESPACE mine; USE other; PUT a 1")
    assert [(name, owner) for name, owner, _ in ann("SHOW NAMESPACES") if owner == "ann"] == [
        ("mine", "ann"), ("other", "ann"),
    ]  # fmt: skip


def test_users_who_may_write_need_not_create(ann: Session) -> None:
    ann.store("GRANT WRITE ON NAMESPACE shared TO ann")
    ann("USE shared; PUT a 1; INSERT INTO shared VALUES ('b', 2)")
    assert ann("CREATE NAMESPACE IF NOT EXISTS shared") == []


CREATIONS = ("USE mine; PUT a 1", "CREATE TABLE t (id int)", "CREATE SCHEMA s", "CREATE TYPE e AS ENUM ('a')")


@pytest.fixture
def bob() -> Session:
    """Return the session of a user whom CREATE USER has made, on a server with the default settings."""
    store = TimedStore("memory", Path())
    store("CREATE USER bob PASSWORD ?; CREATE ROLE builders; GRANT builders TO bob", [hashed("a long password")])
    user = dict(step(users.listing(store.engine)))["bob"]
    return store.session(Principal("bob", generation=user.generation), "")


@pytest.mark.parametrize("grantee", ["bob", "builders", "PUBLIC"])
def test_a_new_user_needs_a_grant(bob: Session, grantee: str) -> None:
    for text in CREATIONS:
        error = bob.refusal(text)
        assert error.sqlstate == "42501" and str(error.hint).endswith("GRANT CREATE ON SCHEMA public TO bob")
    assert bob.refusal("GRANT CREATE ON SCHEMA public TO bob").sqlstate == "42501"
    bob.store(f"GRANT CREATE ON SCHEMA public TO {grantee}")
    assert bob("SELECT has_schema_privilege('public', 'CREATE')") == [(True,)]
    assert ("public.", grantee, "CREATE", None) in bob("SHOW GRANTS")
    for text in CREATIONS:
        bob(text)
    bob.store(f"REVOKE CREATE ON SCHEMA public FROM {grantee}")
    assert bob.refusal("CREATE NAMESPACE more").sqlstate == "42501"


def test_the_helpers_of_a_cache_need_no_grant(bob: Session) -> None:
    bob.store("CREATE NAMESPACE pages WITH (evict = TRUE, max_keys = 9); GRANT READ ON NAMESPACE pages TO bob")
    helper = "CREATE TABLE pages_claims WITH (keys = 'text', history = '0s')"
    assert bob.refusal(helper).sqlstate == "42501"
    bob.store("GRANT WRITE ON NAMESPACE pages TO bob")
    assert bob.refusal("CREATE TABLE pages_claims (id int)").sqlstate == "42501"
    bob(helper)
    assert {owner for name, owner, _ in bob("SHOW NAMESPACES") if name == "pages_claims"} == {"admin"}


@pytest.mark.long
def test_a_temporary_table_needs_no_grant(tmp_path: Path) -> None:
    server = Server(tmp_path).start()
    try:
        with server.connect() as admin:
            admin.execute("CREATE USER bob PASSWORD ?", [hashed("a long password")])
        with server.connect(user="bob", password="a long password") as bob:
            bob.execute("CREATE TEMP TABLE work AS SELECT 1 AS id")
            assert bob.execute("SELECT id FROM work").fetchall() == [(1,)]
    finally:
        server.stop()
