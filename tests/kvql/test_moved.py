"""Modules that have moved keep their released names."""

import pickle
from importlib import import_module

import pytest

import kvql
from kvql.hosts import signals
from kvql.support.moved import NEW_NAMES


@pytest.mark.parametrize(("old", "new"), NEW_NAMES.items())
def test_both_names_mean_one_module(old, new):
    assert import_module(old) is import_module(new)
    assert import_module(old).__spec__.name == new


def test_pickles_find_the_classes_by_their_released_modules():
    def found(module, name):
        return pickle.loads(f"c{module}\n{name}\n.".encode())  # noqa: S301 - it is written here

    assert found("kvql.mapping", "Store") is kvql.Store
    assert found("kvql.aio_store", "Store") is kvql.aio.Store
    assert found("kvql.client.dict_values", "HistoryEntry") is kvql.HistoryEntry
    assert found("kvql.client.shield", "Shield") is signals.Shield


def test_a_moved_module_is_still_an_attribute_of_the_package(monkeypatch):
    monkeypatch.delitem(vars(kvql), "codec", raising=False)
    assert kvql.codec is import_module("kvql.protocol.codec")


def test_other_names_are_still_missing():
    with pytest.raises(ModuleNotFoundError):
        import_module("kvql.nothing")
