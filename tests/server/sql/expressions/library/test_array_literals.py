"""PostgreSQL drivers don't quote an array element for its non-ASCII whitespace, so that whitespace is data."""

import kvql


def test_only_ascii_whitespace_is_trimmed_from_an_element():
    with kvql.connect(":memory:") as con:
        row = con.execute("SELECT ?::text[]", ["{ a\u00a0\t,\u2003b,\u3000,\x1c}"]).fetchone()
    assert row == (["a\u00a0", "\u2003b", "\u3000", "\x1c"],)
