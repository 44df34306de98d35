"""A reader's history starts when their uninterrupted access to a key began."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.rights.people import add_user, answer
from tests.server.timed import Session, TimedStore

SECRET = "91234"


@pytest.fixture
def store(tmp_path: Path) -> Iterator[TimedStore]:
    with closing(TimedStore("hashtable", tmp_path)) as made:
        made("CREATE ROLE staff; CREATE NAMESPACE notes WITH (keys = 'text'); USE notes")
        yield made


@pytest.fixture
def ann(store: TimedStore) -> Session:
    return store.session(add_user(store.engine, "ann"))


def commit(store: TimedStore, text: str) -> int:
    store(text)
    return store.revision


def remove_secret(store: TimedStore, key: str = "token") -> int:
    """Return the revision at which the secret existed. The next one removes it."""
    revision = commit(store, f"INSERT INTO notes VALUES ('{key}', {SECRET})")
    store(f"DELETE FROM notes WHERE key = '{key}'")
    return revision


def statements(revision: int) -> list[str]:
    return [
        f"SELECT * FROM notes AS OF REVISION {revision}",
        f"SHOW DIFF FROM notes AS OF REVISION {revision}",
        f"SHOW DIFF REVISION {revision + 1}",
        f"SHOW DIFF REVISION WHERE revision = {revision + 1}",
        f"DRY RUN RESTORE FROM notes AS OF REVISION {revision}",
        f"DRY RUN RESTORE REVISION {revision + 1}",
        f"DRY RUN RESTORE REVISION WHERE revision > {revision}",
    ]


def assert_hidden(ann: Session, revision: int) -> None:
    for text in (*statements(revision), f"WATCH notes FROM REVISION {revision}"):
        error = ann.refusal(text)
        assert error.sqlstate == "72000" and "your access" in error.message, text
    for text in ("SELECT * FROM HISTORY OF notes", "SHOW HISTORY VERBOSE", "SHOW DIFF REVISION WHERE user <> 'ann'"):
        assert SECRET not in str(answer(ann, text)), text


def assert_shown(ann: Session, revision: int) -> None:
    for text in statements(revision):
        ann(text)
    assert SECRET in str(ann("SELECT * FROM HISTORY OF notes"))


DIRECT = "GRANT WRITE ON NAMESPACE notes TO ann"
TO_ROLE = "GRANT WRITE ON NAMESPACE notes TO staff"
JOIN = "GRANT staff TO ann"
REVOKE = "REVOKE WRITE ON NAMESPACE notes FROM ann"


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("SELECT 1", DIRECT),
        ("SELECT 1", "GRANT WRITE ON NAMESPACE * TO ann"),
        (TO_ROLE, JOIN),
        (JOIN, TO_ROLE),
        ("GRANT WRITE ON NAMESPACE * TO staff", JOIN),
        (DIRECT, f"{REVOKE}; {DIRECT}"),
        (f"{TO_ROLE}; {JOIN}", f"REVOKE staff FROM ann; {JOIN}"),
        ("GRANT WRITE ON NAMESPACE notes WHERE KEY LIKE 'a%' TO ann", DIRECT),
    ],
)
def test_what_was_removed_before_the_access_stays_hidden(
    store: TimedStore, ann: Session, before: str, after: str
) -> None:
    store(before)
    revision = remove_secret(store)
    store(after)
    assert_hidden(ann, revision)
    assert_shown(store.session(), revision)
    assert_shown(ann, remove_secret(store))


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (DIRECT, DIRECT),
        ("GRANT READ ON NAMESPACE notes TO ann", f"{DIRECT}; REVOKE READ ON NAMESPACE notes FROM ann"),
        (DIRECT, f"{TO_ROLE}; {JOIN}; {REVOKE}"),
        (f"{TO_ROLE}; {JOIN}", f"{DIRECT}; DROP ROLE staff"),
        (f"GRANT WRITE ON NAMESPACE * TO staff; {JOIN}", f"{DIRECT}; REVOKE staff FROM ann"),
        (DIRECT, f"BEGIN; {REVOKE}; {DIRECT}; COMMIT"),
    ],
)
def test_uninterrupted_access_keeps_its_reach(store: TimedStore, ann: Session, before: str, after: str) -> None:
    store(before)
    revision = remove_secret(store)
    store(after)
    assert_shown(ann, revision)


def test_each_prefix_has_its_own_start(store: TimedStore, ann: Session) -> None:
    store("GRANT WRITE ON NAMESPACE notes WHERE KEY LIKE 'a/%' TO ann")
    remove_secret(store)
    revision = commit(store, "INSERT INTO notes VALUES ('a/1', 1)")
    store(f"UPDATE notes SET value = 2; {DIRECT}")
    assert ann(f"SELECT value FROM notes AS OF REVISION {revision} WHERE key LIKE 'a/%'") == [(1,)]
    assert ann.refusal(f"SELECT value FROM notes AS OF REVISION {revision}").sqlstate == "72000"
    assert ann("SELECT key, value FROM HISTORY OF notes") == [("a/1", 1), ("a/1", 2)]
    ann(f"RESTORE REVISION {revision + 1}")
    assert ann("SELECT value FROM notes") == [(1,)]


def test_a_column_that_is_dropped_together_with_the_grant_stays_hidden(store: TimedStore, ann: Session) -> None:
    store(f"CREATE TABLE pay (id int PRIMARY KEY, salary int); INSERT INTO pay VALUES (1, {SECRET})")
    granted = commit(store, "BEGIN; ALTER TABLE pay DROP salary; GRANT READ ON NAMESPACE pay TO ann; COMMIT")
    assert ann.refusal(f"SELECT * FROM pay AS OF REVISION {granted - 1}").sqlstate == "72000"
    assert ann.refusal(f"SHOW DIFF REVISION {granted}").sqlstate == "72000"
    for source in (f"pay AS OF REVISION {granted}", "pay AS OF TIMESTAMP now()", "HISTORY OF pay"):
        assert ann(f"SELECT value::text FROM {source}") == [('{"id": 1}',)], source


def test_a_time_after_the_grant_can_be_read(store: TimedStore, ann: Session) -> None:
    store.clock.ticking_us = 1000
    store("PUT a 1")
    [(before,)] = store("SELECT now()")
    store(DIRECT)
    [(after,)] = store("SELECT now()")
    store("UPDATE a 2")
    assert ann("SELECT value FROM notes AS OF TIMESTAMP ?", [after]) == [(1,)]
    assert ann.refusal("SELECT value FROM notes AS OF TIMESTAMP ?", [before]).sqlstate == "72000"
