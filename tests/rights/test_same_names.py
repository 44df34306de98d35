"""A user, role or namespace has nothing of an earlier one of the same name."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from kvql_server.catalog import users
from kvql_server.catalog.auth import Principal
from kvql_server.catalog.records import Catalog
from kvql_server.executor import step
from kvql_server.transaction import Transaction

from tests.rights.people import add_user
from tests.server.timed import Session, TimedStore


def filled() -> Iterator[TimedStore]:
    """Yield a store with a namespace that a role may read. Close it afterwards."""
    made = TimedStore("memory", Path())
    add_user(made.engine, "root", "ADMIN")
    made("CREATE NAMESPACE shop; USE shop; PUT a 1; CREATE ROLE staff; GRANT READ ON NAMESPACE shop TO staff")
    yield made
    made.close()


store = pytest.fixture(filled, name="store")


def login(store: TimedStore, name: str) -> Session:
    """Return a session of a user, as after a login."""
    transaction = Transaction(store.engine, "", tracked=False)
    user = step(Catalog().user(transaction, name))
    transaction.close()
    assert user is not None
    return store.session(Principal(name, generation=user.generation, id=user.id), "shop")


def test_a_later_user_has_nothing_of_the_earlier_one(store: TimedStore) -> None:
    store("CREATE USER ann PASSWORD 'word'; GRANT CREATE ON SCHEMA public TO ann")
    login(store, "ann")("CREATE NAMESPACE notes; USE notes; PUT x 1; DROP NAMESPACE notes")
    store("GRANT READ ON NAMESPACE shop TO ann; GRANT staff TO ann; DROP USER ann; CREATE USER ann PASSWORD 'word'")
    for _ in range(2):
        assert login(store, "ann").refusal("GET a").sqlstate == "3F000"
        assert login(store, "ann").refusal("RESTORE NAMESPACE notes").sqlstate == "3F000"
        store("ALTER USER ann PASSWORD 'other'")


def test_a_new_password_leaves_rights_as_they_are(store: TimedStore) -> None:
    store("CREATE USER ann PASSWORD 'word'; GRANT staff TO ann; GRANT WRITE ON NAMESPACE * WHERE KEY LIKE 'b%' TO ann")
    store("ALTER USER ann PASSWORD 'other'")
    login(store, "ann")("GET a; PUT b 1")


def test_a_user_cannot_have_the_name_of_a_role(store: TimedStore) -> None:
    assert store.session().refusal("CREATE USER staff PASSWORD 'word'").sqlstate == "42710"
    step(users.apply(store.engine, [users.Listed("staff", "$argon2id$", ())]))
    assert "staff" not in [name for name, *_ in store("SHOW USERS")]


@pytest.mark.parametrize("other", ["root", "nobody"])
def test_the_grants_of_another_user_do_not_include_ones_own(store: TimedStore, other: str) -> None:
    store("CREATE USER ann PASSWORD 'word'; GRANT READ ON NAMESPACE * TO ann")
    assert login(store, "ann")("SHOW GRANTS FOR ann") == [("*", "ann", "READ", None)]
    assert login(store, "ann")(f"SHOW GRANTS FOR {other}") == []
