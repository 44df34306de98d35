"""The ``conftest.py`` of the compliance suite. It replaces pytest's collection, so it needs a process of its own."""

import re

import pytest
from differences import EXPECTED_FAILURES
from sqlalchemy.dialects import registry

registry.register("kvql.kvql", "kvql.sqlalchemy_dialect", "KvqlDialect")  # the suite adds the driver to the URL
pytest.register_assert_rewrite("sqlalchemy.testing.assertions")

from sqlalchemy.testing.plugin.pytestplugin import *  # noqa: E402, F403 - as SQLAlchemy's README.dialects.rst says


@pytest.hookimpl(tryfirst=True, specname="pytest_runtest_setup")
def pytest_expect_documented_differences(item):
    """Require the tests of each documented difference to fail, so that an outdated exclusion is noticed."""
    for reason, pattern in EXPECTED_FAILURES.items():
        if re.search(pattern, item.nodeid.replace("_kvql+kvql", "")):
            item.add_marker(pytest.mark.xfail(reason=reason, strict=True))
