"""The setting ``create_namespaces`` says who may create namespaces."""

from __future__ import annotations

from pathlib import Path

import pytest
from kvql_server.executor import Executor
from kvql_server.system.settings import Settings

from tests.rights.people import add_user
from tests.server.timed import Session, TimedStore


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
