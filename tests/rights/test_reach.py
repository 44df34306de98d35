"""Prefixes of grants: which keys they cover, and the patterns that name them."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from kvql_server.model.permitted_key_ranges import Keys
from kvql_server.sql.expressions import compiled_like
from kvql_server.statements.admin.grants import pattern_of, prefix_of

from kvql.errors import Error

TEXTS = st.text("ab%_\\'\ud7ff\ue000\uffff\U0010ffff", max_size=4)


@pytest.mark.long
@given(prefixes=st.lists(TEXTS, min_size=1, max_size=4), key=TEXTS, start=TEXTS, end=st.none() | TEXTS)
def test_keys_with_one_of_some_prefixes(prefixes: list[str], key: str, start: str, end: str | None) -> None:
    keys, covered = Keys(prefixes), any(map(key.startswith, prefixes))
    assert (key in keys) == covered
    ranges = list(keys.within(start, end))
    is_inside = key >= start and (end is None or key < end)
    assert [low <= key and (high is None or key < high) for low, high in ranges].count(True) == (covered and is_inside)
    assert ranges == sorted(ranges, key=lambda one: one[0])


@pytest.mark.long
@given(prefix=TEXTS, key=TEXTS)
def test_a_grant_covers_the_keys_that_are_like_its_pattern(prefix: str, key: str) -> None:
    pattern = pattern_of(prefix)
    assert prefix_of(pattern) == prefix
    assert compiled_like(pattern, "\\", False).matches(key) == key.startswith(prefix)


@given(pattern=TEXTS, key=TEXTS)
def test_a_pattern_that_is_accepted_means_the_same_as_in_a_query(pattern: str, key: str) -> None:
    try:
        prefix = prefix_of(pattern)
    except Error as e:
        assert e.sqlstate == "22023"
        return
    assert compiled_like(pattern, "\\", False).matches(key) == key.startswith(prefix)


@pytest.mark.parametrize("pattern", ["ann", "a%b%", "ann_%", "%%", "", "a\\%"])
def test_other_patterns_are_refused(pattern: str) -> None:
    with pytest.raises(Error, match="must be a prefix followed by %"):
        prefix_of(pattern)
