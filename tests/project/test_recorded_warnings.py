"""A test that counts warnings does not depend on the garbage of the tests before it."""

import gc
import warnings

import pytest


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
