"""Fail a quick test if it causes a warning of KVQL without expecting it.

The warnings are recorded instead of raised, so the code under test behaves as it does for users.
"""

import warnings

import pytest

from kvql.errors import CacheWarning, ResultWarning, TransactionWarning

CHECKED = (CacheWarning, ResultWarning, TransactionWarning)
"""Other warnings depend on the Python version, on background threads or on the garbage collector. Failing on those
would make tests flaky, so pytest only lists them."""


def _repeats_a_notice(warning):
    """Return whether a warning repeats a notice of severity WARNING. Many tests cause these, and check the notice."""
    return isinstance(warning, ResultWarning) and warning.severity == "WARNING"


@pytest.fixture(autouse=True)
def _fail_on_unexpected_warnings(request):
    with warnings.catch_warnings(record=True) as recorded:
        yield
    caught = [one for one in recorded if not _repeats_a_notice(one.message)]
    for one in caught:
        warnings.showwarning(one.message, one.category, one.filename, one.lineno)
    unexpected = [one.message for one in caught if one.category in CHECKED]
    if unexpected and not request.node.get_closest_marker("long"):
        pytest.fail(f"unexpected {unexpected[0]!r}; if it is intended, use pytest.warns", pytrace=False)
