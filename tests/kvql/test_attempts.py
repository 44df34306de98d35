"""``con.transaction(retries=n).run(function)`` repeats a transaction after a conflict."""

from __future__ import annotations

import random
from typing import Any

import pytest

import kvql


def test_conflicts_are_repeated(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as one, kvql.connect(**target, autocommit=True) as two:
        one.execute("PUT visits 0")
        rounds = 0

        def attempt(_):
            nonlocal rounds
            rounds += 1
            [(_, visits)] = one.execute("GET visits").fetchall()
            if rounds == 1:
                two.execute("UPDATE visits 10")
            one.execute("UPDATE visits ?", [visits + 1])

        one.transaction(retries=3).run(attempt)
        assert rounds == 2 and one.execute("GET visits").fetchone() == ("visits", 11)
        with pytest.raises(kvql.OperationalError) as caught, one.transaction():
            one.execute("GET visits")
            two.execute("UPDATE visits 20")
            one.execute("UPDATE visits 0")
        assert caught.value.sqlstate == "40001" and ".run(" in (caught.value.hint or "")
        assert one.execute("GET visits").fetchone() == ("visits", 20)


def test_a_result_is_returned_only_after_its_commit(target: dict[str, Any]) -> None:
    with kvql.connect(**target, autocommit=True) as one, kvql.connect(**target, autocommit=True) as two:
        one.execute("PUT visits 0")

        def visit(con: kvql.Connection) -> Any:
            visits = con.get("visits")
            if not visits:
                two.execute("UPDATE visits 10")
            con.execute("UPDATE visits ?", [visits + 1])
            return visits + 1

        assert one.transaction(retries=3).run(visit) == two.get("visits") == 11
        with pytest.raises(TypeError, match="not iterable"):
            iter(one.transaction(retries=3))


def test_a_function_that_would_run_after_the_commit_is_refused() -> None:
    async def later(con: kvql.Connection) -> None:
        con.execute("PUT a 1")

    with kvql.connect(":memory:") as con, pytest.raises(TypeError, match="coroutine"):
        con.transaction().run(later)


@pytest.mark.long
def test_the_pause_between_attempts_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the pause always doubled, the thirtieth would last a month."""
    longest: list[float] = []
    monkeypatch.setattr(random, "uniform", lambda shortest, most: longest.append(most) or 0.0)
    conflict = kvql.OperationalError("somebody was faster", sqlstate="40001")
    with kvql.connect(":memory:", autocommit=True) as auto, pytest.raises(kvql.OperationalError) as caught:

        def attempt(_):
            raise conflict

        auto.transaction(retries=1100).run(attempt)
    assert caught.value is conflict and len(longest) == 1100
    assert max(longest) < 1 and longest[:3] == sorted(set(longest[:3]))
