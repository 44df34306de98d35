"""A transaction that has read a list of users, roles, rights or indexes cannot commit after the list has changed."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kvql_server.catalog.passwords import hash_password

import kvql
from tests.servers import Server

SETUP = ("CREATE ROLE sales", "CREATE ROLE audit", "USE shop", 'PUT a {"n": 1}', "USE old", "PUT a 1", "USE main")


def commits(reader: Any, other: Any, read: str, *changes: str) -> bool:
    """Read in a transaction, let another session change something, then write. Return whether COMMIT succeeds."""
    reader.execute("BEGIN")
    reader.execute(read)
    for change in changes:
        other.execute(change)
    reader.execute("UPSERT mine 1")
    try:
        reader.execute("COMMIT")
    except kvql.Error as e:
        assert e.sqlstate == "40001"
        return False
    return True


@pytest.fixture(scope="module")
def hashed() -> str:
    """A password that CREATE USER need not hash."""
    return hash_password("correct horse battery staple")


@pytest.fixture
def sessions(tmp_path: Path, hashed: str) -> Iterator[tuple[Any, Any]]:
    with kvql.connect(tmp_path, autocommit=True) as reader, kvql.connect(tmp_path, autocommit=True) as other:
        for statement in (*SETUP, "PUT mine 0", f"CREATE USER ann PASSWORD '{hashed}'", "DROP NAMESPACE old"):
            other.execute(statement)
        yield reader, other


@pytest.mark.guarantee("serializability")
@pytest.mark.parametrize(
    ("read", "change"),
    [
        ("SHOW USERS", "CREATE USER bob PASSWORD '{}'"),
        ("SHOW USERS", "DROP USER ann"),
        ("SHOW USERS", "GRANT sales TO ann"),
        ("SHOW ROLES", "CREATE ROLE support"),
        ("SHOW ROLES", "DROP ROLE audit"),
        ("SHOW ROLES", "GRANT sales TO ann"),
        ("SHOW GRANTS", "GRANT READ ON NAMESPACE shop TO ann"),
        ("SHOW GRANTS", "GRANT READ ON NAMESPACE * TO sales"),
        ("SHOW GRANTS FOR ann", "GRANT sales TO ann"),
        ("SHOW GRANTS FOR sales", "GRANT WRITE ON NAMESPACE shop TO sales"),
        ("CHECK ACCESS AS ann SELECT * FROM shop", "GRANT READ ON NAMESPACE shop TO ann"),
        ("CHECK ACCESS AS ann SELECT * FROM shop", "GRANT READ ON NAMESPACE * TO ann"),
        ("DESCRIBE shop", "CREATE INDEX ON shop (n)"),
        ("DESCRIBE shop", "ALTER NAMESPACE shop SET (max_keys = 5)"),
        ("DESCRIBE shop", "INSERT INTO shop VALUES ('b', 2)"),
        ("DESCRIBE shop", "UPDATE shop SET n = 2"),
        ("RESTORE NAMESPACE old AS new", "CREATE NAMESPACE old; DROP NAMESPACE old"),
    ],
)
def test_a_changed_list_is_a_conflict(sessions: tuple[Any, Any], hashed: str, read: str, change: str) -> None:
    assert not commits(*sessions, read, *change.format(hashed).split(";"))


@pytest.mark.parametrize(
    ("read", "change"),
    [
        ("SHOW USERS", "CREATE NAMESPACE new"),
        ("SHOW GRANTS", "INSERT INTO shop VALUES ('b', 2)"),
        ("DESCRIBE shop", "CREATE ROLE support"),
        ("SHOW NAMESPACES", "CREATE NAMESPACE new"),
    ],
)
def test_other_changes_are_no_conflict(sessions: tuple[Any, Any], read: str, change: str) -> None:
    assert commits(*sessions, read, change)


@pytest.mark.guarantee("serializability")
def test_other_users_conflict_only_with_what_they_see(server: Server) -> None:
    with server.connect() as admin, server.connect(user="user") as user:
        for statement in ("USE own", "PUT mine 0"):
            user.execute(statement)
        admin.execute("CREATE NAMESPACE shop")
        for number, read in enumerate(("SHOW USERS", "SHOW ROLES", "SHOW GRANTS")):
            assert commits(user, admin, read, f"CREATE ROLE r{number}", f"GRANT r{number} TO other")
            assert not commits(user, admin, read, f'GRANT r{number} TO "user"')
        assert not commits(user, admin, "SHOW GRANTS", 'GRANT READ ON NAMESPACE shop TO "user"')
