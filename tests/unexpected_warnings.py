"""Fail a quick test if it causes a warning of KVQL without expecting it.

The warnings are recorded instead of raised, so the code under test behaves as it does for users.
"""

import warnings

import pytest

from kvql.errors import CacheWarning, DoubtWarning, TransactionWarning

CHECKED = (CacheWarning, DoubtWarning, TransactionWarning)
"""Other warnings depend on the Python version, on background threads or on the garbage collector. Failing on those
would make tests flaky, so pytest only lists them."""


@pytest.fixture(autouse=True)
def _fail_on_unexpected_warnings(request):
    if request.node.get_closest_marker("long"):
        yield
        return
    with warnings.catch_warnings(record=True) as caught:
        yield
    for one in caught:
        warnings.showwarning(one.message, one.category, one.filename, one.lineno)
    if unexpected := [one.message for one in caught if one.category in CHECKED]:
        pytest.fail(f"unexpected {unexpected[0]!r}; if it is intended, use pytest.warns", pytrace=False)
