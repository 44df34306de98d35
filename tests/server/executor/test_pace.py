"""``ALTER USER u SET (statements_per_second = n)`` delays the statements of one user."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count

import pytest
from kvql_server.system.user_limits import Pace

from tests.server.support import PUT, Wire, command, get, put, request, write
from tests.servers import WAIT_S, wait_until


@pytest.fixture
def slow(admin: Wire, wires: dict[str, Wire]) -> Iterator[Wire]:
    """Return the connection of a user who may run two statements a second."""
    wires["user"].execute(put([("a", 1)], "mine"))
    wires["other"].execute(put([("a", 1)], "theirs"))
    admin.execute(command("ALTER USER user SET (statements_per_second = 2)"))
    yield wires["user"]
    admin.execute(command("ALTER USER user SET (statements_per_second = NULL)"))


@pytest.mark.long
def test_statements_wait(slow: Wire) -> None:
    for _ in range(6):
        assert slow.rows(get("a", namespace="mine")) == [("a", 1)]


@pytest.mark.long
def test_a_session_is_refused_and_goes_on(slow: Wire, admin: Wire) -> None:
    session = slow.session()
    session.ask(request("mine", id=1, write=write(PUT, [(f"s{number}", 1) for number in range(2_000)], each=True)))
    refusal = session.ask(get("a", namespace="mine", id=2)).error
    assert refusal.sqlstate == "53400" and "limit of 2 statements per second" in refusal.message
    admin.execute(command("ALTER USER user SET (statements_per_second = NULL)"))
    ids = count(3)
    wait_until(lambda: session.ask(get("a", namespace="mine", id=next(ids))).HasField("done"))
    session.close()


def test_for_how_long_they_wait() -> None:
    pace = Pace("ann", 2)
    delays = [pace.delay(1, WAIT_S) for _ in range(100)]
    assert delays[:2] == [0, 0]
    assert delays[-1] > 10


def test_each_statement_of_a_message_counts(slow: Wire, wires: dict[str, Wire]) -> None:
    """A message may run at once. The statements after it wait, and are refused if they would wait too long."""
    many = write(PUT, [(f"k{number}", 1) for number in range(2_000)], each=True)
    slow.execute(request("mine", write=many))
    for refused in (get("a", namespace="mine"), command("SELECT 1"), command("COUNT", "mine")):
        error = slow.refusal(refused)
        assert error.sqlstate == "53400" and "limit of 2 statements per second" in error.message
    for _ in range(10):
        assert wires["other"].rows(get("a", namespace="theirs")) == [("a", 1)]


def test_a_new_limit_applies_at_once(slow: Wire, admin: Wire) -> None:
    slow.execute(request("mine", write=write(PUT, [(f"l{number}", 1) for number in range(2_000)], each=True)))
    assert slow.refusal(get("a", namespace="mine")).sqlstate == "53400"
    admin.execute(command("ALTER USER user SET (statements_per_second = NULL)"))
    assert slow.rows(get("a", namespace="mine")) == [("a", 1)]
