"""Privileges on prefixes never mislead: a lookup outside them fails, and so does a REVOKE that would do nothing."""

from __future__ import annotations

from pathlib import Path

import pytest

import kvql
from tests.rights.people import add_user
from tests.server.timed import Session, TimedStore
from tests.servers import PASSWORDS, Server


@pytest.fixture
def ann() -> Session:
    store = TimedStore("memory", Path())
    session = store.session(add_user(store.engine, "ann"))
    store("PUT web1 1, shared1 2; GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 'web%' TO ann")
    return session


@pytest.mark.parametrize(
    "text",
    [
        "GET {}",
        "HAS web1, {}",
        "DELETE {}",
        "UPDATE {} 5",
        "EXPIRE {} 1h",
        "COPY KEY {} TO web2",
        "SELECT value FROM main WHERE key = '{}'",
        "SELECT count(*) FROM main WHERE key IN ('web1', '{}')",
        "SELECT * FROM HISTORY OF main WHERE key = '{}'",
        "SELECT * FROM MEMBERS OF main WHERE key = '{}'",
        "UPDATE main SET value = 5 WHERE key = '{}'",
        "DELETE FROM main WHERE key = '{}'",
    ],
)
def test_a_lookup_fails_whether_or_not_the_key_exists(ann: Session, text: str) -> None:
    for key in ("shared1", "shared2"):
        error = ann.refusal(text.format(key))
        assert (error.sqlstate, error.message) == ("42501", f"permission denied for key {key}")


def test_scans_and_joins_still_filter(ann: Session) -> None:
    assert ann("SELECT key FROM main") == [("web1",)]
    assert ann("SELECT key FROM main WHERE key LIKE 'sh%'") == []
    assert ann("SELECT m.key FROM (VALUES ('web1'), ('shared1')) v (k) JOIN main m ON m.key = v.k") == [("web1",)]


@pytest.mark.parametrize("wider", ["READ ON NAMESPACE main TO ann", "WRITE ON NAMESPACE * TO staff"])
def test_a_revoke_cannot_cut_a_prefix_out_of_a_wider_grant(ann: Session, wider: str) -> None:
    revoke = "REVOKE READ ON NAMESPACE main WHERE KEY LIKE 'shared%' FROM ann"
    ann.store(f"CREATE ROLE staff; GRANT staff TO ann; {revoke}; GRANT {wider}")
    error = ann.store.first.refusal(revoke)
    assert error.sqlstate == "55000" and f"GRANT {wider}" in str(error.hint)


@pytest.mark.long
def test_repeated_lookups_of_a_dict_are_checked_too(tmp_path: Path) -> None:
    server = Server(tmp_path).start()
    try:
        with server.connect("flags") as owner:
            owner.execute("PUT web1 1, shared1 2")
            owner.execute("GRANT READ ON NAMESPACE flags WHERE KEY LIKE 'web%' TO \"user\"")
        url = f"kvql://user@localhost:{server.port}/flags"
        for replica in (False, True):
            with kvql.open(url, password=PASSWORDS["user"], ca=str(server.ca), replica=replica) as flags:
                for _ in range(100):  # long enough for the server to compile the statements
                    assert (flags.get("web1"), flags.get("web2", False), "web1" in flags) == (1, False, True)
                for lookup in (flags.get, flags.__contains__):
                    with pytest.raises(kvql.Error, match="permission denied for key shared1"):
                        lookup("shared1")
    finally:
        server.stop()
