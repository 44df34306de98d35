"""The notice about an absent field suggests a field of that name in an inner object."""

from __future__ import annotations

import pytest

import kvql

pytestmark = pytest.mark.filterwarnings("error::kvql.ResultWarning")


@pytest.fixture
def sites():
    with kvql.connect(":memory:", autocommit=True) as connection:
        site = {"city": "Ulm", "geo": {"lon": 10}, "version": 1}
        connection.execute("PUT a ?", [{"site": site, "key": {"pin": 1}, "n": "zip"}])
        yield connection


@pytest.mark.parametrize(
    ("query", "hint"),
    [
        ("SELECT key FROM main WHERE city = 'Ulm'", "did you mean site.city?"),
        ("SELECT geo.lon FROM main", "did you mean site.geo.lon?"),
        ("SELECT site.lon FROM main", "did you mean site.geo.lon?"),
        ("SELECT pin FROM main", "did you mean value.key.pin?"),
        ("SELECT value.version FROM main", "did you mean key.version?"),
        ("SELECT city FROM main AS site", None),
        ("SELECT zip FROM main", None),
    ],
)
def test_a_query_gets_the_hint_without_a_warning(sites, query, hint):
    assert [notice.hint for notice in sites.execute(query).notices] == [hint]


def test_a_refused_write_gets_the_hint(sites):
    with pytest.raises(kvql.Error, match=r"did you mean site\.city\? if not"):
        sites.execute("DELETE FROM main WHERE city IS NULL")


def test_a_repeated_query_forgets_the_paths_of_earlier_rows(sites):
    sites.execute("PUT b {}")
    for key, hint in [("a", "did you mean site.city?"), ("b", None)] * 20:
        [notice] = sites.execute("SELECT city FROM main WHERE key = ?", [key]).notices
        assert notice.hint == hint
