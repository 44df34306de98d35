"""A test that counts warnings does not depend on the garbage of the tests before it."""

import gc
import warnings

import pytest
from kvql_server.engines import python_gc_tuning


class Unclosed:
    def __init__(self):
        self.cycle = self

    def __del__(self):
        warnings.warn("unclosed", ResourceWarning, stacklevel=1)


def test_garbage_warns_only_if_the_test_collects_it():
    with warnings.catch_warnings(record=True, action="always") as caught:
        Unclosed()
        _enough_for_a_collection = [[] for _ in range(2 * gc.get_threshold()[0])]
    assert caught == []
    with pytest.warns(ResourceWarning, match="unclosed"):
        gc.collect()


def warnings_of_garbage():
    with warnings.catch_warnings(record=True, action="always") as caught:
        Unclosed()
        _enough_for_a_collection = [[] for _ in range(2 * gc.get_threshold()[0])]
    with warnings.catch_warnings(action="ignore"):
        gc.collect(1)
    return caught


def test_a_helper_may_record_the_warnings():
    assert warnings_of_garbage() == []


def test_a_nested_function_may_record_the_warnings():
    def record():
        return warnings_of_garbage()

    assert record() == []


@pytest.fixture
def earlier_garbage():
    Unclosed()


def test_the_store_may_collect_young_objects(earlier_garbage):
    with warnings.catch_warnings(record=True, action="always") as caught:
        python_gc_tuning.settle()
    assert caught == []
