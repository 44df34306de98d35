"""Pickles refer to classes and functions by the modules that they were in when the pickle was made."""

import pickle

import pytest

import kvql
from kvql.language import full_names
from kvql.mapping import values


@pytest.mark.parametrize(
    ("module", "name", "expected"),
    [
        ("kvql.aio_store", "Store", kvql.aio.Store),
        ("kvql.client.dict_values", "HistoryEntry", kvql.HistoryEntry),
        ("kvql.client.dict_values", "unchanged", values.unchanged),
        ("kvql.client.dict_values", "with_floats", values.with_floats),
        ("kvql.client.dict_values", "_decoded", values._decoded),
        ("kvql.dbapi_types", "TypeObject", type(kvql.STRING)),
        ("kvql.full_names", "BesideWith", full_names.BesideWith),
        ("kvql.full_names", "InPublic", full_names.InPublic),
        ("kvql.mapping", "Store", kvql.Store),
        ("kvql.mapping", "_unchanged", values.unchanged),
    ],
)
def test_a_name_from_an_earlier_release_is_found(module, name, expected):
    assert pickle.loads(f"c{module}\n{name}\n.".encode()) is expected  # noqa: S301 - this test made the data


def test_a_syntax_tree_from_release_0_2():
    saved = b"ckvql.node\n_rebuild\n(ckvql.ast.expressions\nLiteral\n(I7\nt(dVspan\nNstR."
    assert pickle.loads(saved) == kvql.parse_expression("7")  # noqa: S301 - the data is a literal above
