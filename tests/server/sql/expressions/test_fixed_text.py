"""The text that is searched before a regular expression is in every match."""

from __future__ import annotations

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from kvql_server.sql.expressions.library.match import compiled_regex, fixed_text

from kvql.errors import Error


@pytest.mark.long
@settings(max_examples=500, deadline=None)
@given(st.text("aab7@.*+^$\n", min_size=1, max_size=8), st.lists(st.text("ab7@\n", max_size=8), min_size=5))
def test_each_match_contains_the_fixed_text(pattern: str, texts: list[str]) -> None:
    try:
        found = compiled_regex(f"(?:{pattern})", False)  # the brackets switch the search for a fixed text off
    except Error:
        assume(False)
    fixed = fixed_text(pattern)
    assert all(fixed in text.encode() for text in texts if found(text))
    assert [compiled_regex(pattern, False)(text) for text in texts] == [found(text) for text in texts]


def test_only_simple_expressions_have_a_fixed_text() -> None:
    assert fixed_text("^user9.*7@$") == b"user9"
    assert fixed_text("ab*cde+f") == b"cd"
    for pattern in ("a.*?7@x", "abc|d", "abc?", "a{0}", r"\d", "[abc]", "(abc)"):
        assert fixed_text(pattern) == b"", pattern
