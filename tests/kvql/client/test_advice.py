"""A doubt about a result that may be right is shown, and raised only if a filter names its class."""

import warnings

import pytest

import kvql
from kvql import errors
from kvql.client import result_warnings
from kvql.result import Notice

pytestmark = pytest.mark.parametrize(
    ("code", "category"), [(errors.SLIP, kvql.SlipWarning), (errors.DOUBT, kvql.DoubtWarning)]
)


def shown(code, *filters):
    """Return the warnings of two equal notices. A later filter wins."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.resetwarnings()
        for arguments in filters:
            warnings.filterwarnings(*arguments)
        warnings.simplefilter("ignore", ResourceWarning)  # for the garbage of earlier tests
        for _ in range(2):
            result_warnings.warn([Notice("look", "here", code)], None)
    return [(one.category, str(one.message), one.filename) for one in caught]


def test_general_filters_show_it_once_at_the_caller(code, category):
    for general in (Warning, UserWarning, kvql.ResultWarning):
        assert shown(code, ("error", "", general)) == [(category, "look\nHINT: here", __file__)]
    assert shown(code, ("ignore",)) == []
    assert list(result_warnings.doubts([Notice("look", None, code)], None)) == []


def test_a_filter_for_its_class_decides_also_behind_a_general_one(code, category):
    for later in ([], [("error",)]):
        with pytest.raises(category):
            shown(code, ("error", "", category), *later)
        assert shown(code, ("ignore", "", category), *later) == []
        assert len(shown(code, ("always", "", category), *later)) == 2


def test_a_filter_for_another_text_or_place_does_not_raise(code, category):
    for other in [("other", category), ("", category, "other"), ("", category, "", 1)]:
        assert len(shown(code, ("error", *other), ("error",))) == 1
