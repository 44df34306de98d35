"""Errors and notices do not name a dependent view or table that the user may not read."""

import pytest

from tests.rights.people import add_user
from tests.server.timed import TimedStore


@pytest.fixture
def ann(tmp_path):
    store = TimedStore("memory", tmp_path)
    session = store.session(add_user(store.engine, "ann"))
    store("CREATE TABLE t (id int PRIMARY KEY, n int UNIQUE); GRANT ADMIN ON NAMESPACE t TO ann")
    yield session
    store.close()


@pytest.mark.parametrize("statement", ["DROP TABLE t", "ALTER TABLE t DROP COLUMN n"])
@pytest.mark.parametrize(
    "dependent",
    [
        "VIEW secret AS SELECT n FROM t",
        "MATERIALIZED VIEW secret AS SELECT n FROM t",
        "TABLE secret (n int REFERENCES t (n))",
    ],
)
def test_a_drop(ann, statement, dependent):
    ann.store(f"CREATE {dependent}")
    assert "secret depends on it" in ann.store.first.refusal(statement).message
    error = ann.refusal(statement)
    assert error.sqlstate == "2BP01"
    assert "secret" not in str(error)
    notices = str(ann.result(f"{statement} CASCADE").notices)
    assert "another user's" in notices
    assert "secret" not in notices


def test_a_change_of_type(ann):
    ann.store("CREATE VIEW secret AS SELECT n FROM t")
    assert "because another user's view depends" in ann.refusal("ALTER TABLE t ALTER n TYPE text").message
