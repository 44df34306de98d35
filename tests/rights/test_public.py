"""Public namespaces: who may publish them, and what the server lists for gateways."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from kvql_server.executor import Executor, step
from kvql_server.system.settings import Settings

from kvql.v1 import kvql_pb2 as pb
from tests.rights.people import add_user
from tests.server.timed import ENGINES, Session, TimedStore

PUBLISH = "CREATE NAMESPACE mine WITH (public = TRUE, max_age = '2s', types = 'name')"


def store(**settings: Any) -> TimedStore:
    made = TimedStore("memory", Path())
    made.executor = Executor(made.engine, made.clock, Settings(**settings))
    step(made.executor.start())
    return made


def user(of: TimedStore, name: str, *statements: str) -> Session:
    session = of.session(add_user(of.engine, name), "")
    for statement in statements:
        of(statement)
    return session


def listed(session: Session) -> list[Any]:
    """Return what a gateway with this login gets."""
    executor = session.store.executor
    state = pb.GatewayState(address="edge:8080")
    request = pb.Request(namespaces=pb.NamespacesCommand(public=True, gateway=state))
    return list(step(executor.execute(request, session.lane, session.principal, executor.work())).rows)


def test_owners_publish_if_the_setting_allows_it() -> None:
    for publish, refused in (("administrators", True), ("owners", False)):
        ann = user(store(publish=publish), "ann")
        if refused:
            assert ann.refusal(PUBLISH).sqlstate == "42501"
            assert ann("SHOW NAMESPACES") == []
            ann("CREATE NAMESPACE mine WITH (types = 'name')")
            assert ann.refusal("ALTER NAMESPACE mine SET (types = 'name, html')").sqlstate == "42501"
        else:
            ann(PUBLISH)
            ann("ALTER NAMESPACE mine SET (public = FALSE)")
            ann("ALTER NAMESPACE mine SET (public = TRUE)")


def test_a_gateway_sees_public_namespaces_only() -> None:
    made = store()
    made("CREATE NAMESPACE hidden; CREATE NAMESPACE shop WITH (public = TRUE)")
    made(PUBLISH)
    gateway = user(made, "edge", "GRANT gateway TO edge")
    first = listed(gateway)
    assert [(name, *more) for name, _, *more in first] == [("mine", 2000, "name"), ("shop", None, None)]
    assert listed(user(made, "bob")) == []
    made("DROP NAMESPACE shop; ALTER NAMESPACE mine SET (public = FALSE)")
    assert listed(gateway) == []
    made("CREATE NAMESPACE shop WITH (public = TRUE)")
    assert listed(gateway)[0][1] not in {id for _, id, *_ in first}


def test_only_gateways_report_their_state() -> None:
    """``kvql-server status`` shows the reports."""
    made = store()
    listed(user(made, "bob"))
    assert made.executor.sessions.gateways.unwritten() is None
    listed(user(made, "edge", "GRANT gateway TO edge"))
    assert b"edge:8080" in (made.executor.sessions.gateways.unwritten() or b"")


def test_public_namespaces_are_listed_after_a_restart(tmp_path: Path) -> None:
    made = TimedStore("hashtable", tmp_path)
    made(PUBLISH)
    before = listed(made.first)
    made.reopen()
    assert listed(made.first) == before != []
    made.close()


@pytest.mark.parametrize("engine", ENGINES)
def test_a_gateway_sees_no_history_from_before(engine: str, tmp_path: Path) -> None:
    """A namespace may have had secrets until it became public."""
    made = TimedStore(engine, tmp_path)
    made("CREATE NAMESPACE shop; USE shop; PUT a 'secret'")
    ann = user(made, "ann", "GRANT READ ON NAMESPACE shop WHERE KEY LIKE 'a%' TO ann")
    secret = made.revision
    made("UPDATE a 'old'; ALTER NAMESPACE shop SET (public = TRUE); UPDATE a 'new'")
    newest = made.revision
    assert ann(f"SELECT value FROM shop AS OF REVISION {secret}") == [("secret",)]
    gateway = user(made, "edge", "GRANT gateway TO edge")
    assert gateway(f"SELECT value FROM shop AS OF REVISION {newest - 1}") == [("old",)]
    assert gateway("SELECT value FROM HISTORY OF shop") == [("new",)]
    made("ALTER NAMESPACE shop SET (max_age = '1s')")
    assert gateway(f"SELECT value FROM shop AS OF REVISION {newest - 1}") == [("old",)]
    for statement in (f"SELECT * FROM shop AS OF REVISION {secret}", f"WATCH shop FROM REVISION {secret}"):
        assert gateway.refusal(statement).sqlstate == "72000"
    made("GRANT READ ON NAMESPACE shop TO edge")
    assert gateway.refusal(f"SELECT value FROM shop AS OF REVISION {secret}").sqlstate == "72000"
    made("REVOKE READ ON NAMESPACE shop FROM edge; ALTER NAMESPACE shop SET (public = FALSE)")
    made("UPDATE a 'secret again'; ALTER NAMESPACE shop SET (public = TRUE, max_age = '2s')")
    assert gateway.refusal(f"SELECT * FROM shop AS OF REVISION {newest}").sqlstate == "72000"
    made.close()
