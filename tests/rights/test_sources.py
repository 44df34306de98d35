"""Every source of a statement obeys rights and key prefixes, however deep it stands."""

from __future__ import annotations

import pytest

from tests.rights.people import add_user
from tests.server.nested_sources import EXTRA, STATEMENTS, filled, outcome


@pytest.mark.parametrize("statement", STATEMENTS)
def test_a_source_needs_a_right(statement: str) -> None:
    store = filled()
    ann = store.session(add_user(store.engine, "ann"), "near")
    store("GRANT WRITE ON NAMESPACE near TO ann")
    has_modes = not statement.startswith(("ASSERT", "DRY RUN"))
    for mode in ("", "EXPLAIN ", "EXPLAIN ANALYZE ") if has_modes else ("",):
        assert ann.refusal(mode + statement).message == "namespace far does not exist"
    if has_modes:
        assert [row[1:3] for row in ann(f"CHECK ACCESS {statement}") if not row[0]] == [("READ", "far")]
    store("GRANT READ ON NAMESPACE far TO ann")
    assert not has_modes or all(row[0] for row in ann(f"CHECK ACCESS {statement}"))
    assert ann(statement) == filled()(statement)


@pytest.mark.parametrize("statement", STATEMENTS)
def test_a_source_has_only_the_keys_of_the_grant(statement: str) -> None:
    store = filled()
    ann = store.session(add_user(store.engine, "ann"), "near")
    store(f"{EXTRA}; GRANT WRITE ON NAMESPACE near TO ann; GRANT READ ON NAMESPACE far WHERE KEY LIKE 'b%' TO ann")
    is_lookup = "FROM far WHERE key = 'a'" in statement
    assert outcome(ann, statement) == ("42501" if is_lookup else filled()(statement))


@pytest.mark.parametrize("statement", STATEMENTS)
def test_the_hidden_pair_would_change_the_answer(statement: str) -> None:
    store = filled()
    store(EXTRA)
    assert outcome(store.first, statement) != filled()(statement)
