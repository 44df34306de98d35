"""PostgreSQL drivers don't quote an array element for its non-ASCII whitespace, so that whitespace is data."""

import kvql


def test_only_ascii_whitespace_is_trimmed_from_an_element():
    with kvql.connect(":memory:") as con:
        row = con.execute("SELECT ?::text[]", ["{ a\u00a0\t,\u2003b,\u3000,\x1c}"]).fetchone()
    assert row == (["a\u00a0", "\u2003b", "\u3000", "\x1c"],)


def test_all_whitespace_is_trimmed_unless_the_elements_are_strings():
    literals = ["{1,\u00a0NULL}", "{10.0.0.1,\u00a010.0.0.2}", "{\u3000a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}"]
    with kvql.connect(":memory:") as con:
        row = con.execute("SELECT ?::int[], ?::inet[], ?::uuid[]", literals).fetchone()
    assert row == ([1, None], ["10.0.0.1", "10.0.0.2"], ["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"])
