"""The rows of a result that are computed while the client reads them."""

import pytest
from kvql_server.engines.base import Unreachable
from kvql_server.request.pages import Pages

import kvql


def test_a_failure_of_the_engine_is_reported_when_the_rows_are_closed():
    async def failing():
        yield [(1,)]
        raise Unreachable("the cluster is down")

    outcomes = []
    pages = Pages(failing(), lambda: None)
    pages.on_close = outcomes.append
    with pytest.raises(kvql.Error) as raised:
        list(pages)
    assert [outcome and outcome.sqlstate for outcome in outcomes] == [raised.value.sqlstate]
