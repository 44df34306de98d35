"""Storing the defaults of a class never makes a write or a read fail, and never overrides a table's own values."""

import logging
from dataclasses import field, make_dataclass
from typing import Any

import pydantic
import pytest

import kvql
from tests.kvql.mapping.test_changed_classes import LIBRARIES, doubts_of, make, run_advice

GENERATED = "twice int GENERATED ALWAYS AS (2 * n) STORED"


@pytest.fixture
def plain():
    with kvql.open(":memory:") as store:
        yield store


def table(plain, columns, cls):
    """Return a typed dict on a new table whose only row has no value for ``columns``."""
    with plain.connection() as con:
        con.execute(f"CREATE TABLE things (n int, {columns})")
    plain.open("things")["a"] = {"n": 1}
    return plain.open("things", type=cls)


@pytest.mark.parametrize(("kind", "default"), [(int, None), (object, logging.getLogger("shop")), (Any, (1, 2))])
@pytest.mark.parametrize("compare", [True, False])
def test_only_defaults_that_can_be_read_back_are_stored(plain, kind, default, compare):
    odd = ("odd", kind, field(default=default, init=False, compare=compare))
    cls = make_dataclass("Line", [odd, ("state", str, field(default="new", init=False))])
    store = plain.open("main", type=list[cls])
    store["a"] = [cls(), cls()]
    assert not doubts_of(lambda: store["a"])
    assert store["a"] == [cls(), cls()]
    assert plain["a"] == 2 * [{"state": "new"}]


def test_neither_saving_nor_migrating_stores_a_default_of_the_wrong_type(plain):
    cls = make("dataclass", n=int, count=(int, None), state=(str, "new"))
    plain.update(a={"n": 1}, b={"n": 1})
    store = plain.open("main", type=cls)
    [message] = doubts_of(lambda: store.set("a", store["a"]))
    run_advice(plain, message)
    assert list(plain.values()) == 2 * [{"n": 1, "state": "new"}]


@pytest.mark.parametrize("default", [None, 0])
def test_a_table_fills_a_field_that_the_constructor_does_not_set(plain, default):
    cls = make_dataclass("Order", [("n", int), ("id", int | None, field(default=default, init=False))])
    store = table(plain, "id int DEFAULT 2", cls)
    store["b"] = cls(1)
    assert store["b"].id == 2


def test_a_column_without_a_default_gets_that_of_the_class(plain):
    cls = make_dataclass("Order", [("n", int), ("state", str, field(default="new", init=False))])
    table(plain, "state text", cls)["b"] = cls(1)
    assert plain.open("things")["b"] == {"n": 1, "state": "new"}


@pytest.mark.parametrize("init", [True, False])
def test_an_inherited_default_needs_no_column(plain, init):
    cls = make_dataclass("Order", [("n", int), ("state", str, "new"), ("dirty", bool, field(default=False, init=init))])
    store = table(plain, "state text", cls)
    assert doubts_of(lambda: store.set("b", store["a"]))
    assert plain.open("things")["b"] == {"n": 1, "state": "new"}


@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize("count", [(int, None), (int | None, None), int | None])
def test_an_omitted_column_is_none(plain, library, count):
    store = table(plain, "count int", make(library, n=int, count=count))
    assert not doubts_of(lambda: store["a"])
    assert store["a"].count is None


def test_only_required_fields_get_an_explicit_null(plain):
    cls = make("dataclass", n=int, note=str | None, count=(int, None))
    assert table(plain, "note text, count int", cls)["a"] == cls(1, None)


def test_an_omitted_column_is_unset_in_pydantic(plain):
    store = table(plain, "count int", make("pydantic", n=int, count=(int | None, None)))
    assert store["a"].model_fields_set == {"n"}


def test_a_generated_column_is_read_without_a_class(plain):
    assert table(plain, GENERATED, Any)["a"] == {"n": 1, "twice": 2}


@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")  # the field itself has no column
def test_a_generated_column_is_read_through_an_alias(plain):
    cls = make("pydantic", n=int, double=(int, pydantic.Field(0, validation_alias="twice")))
    assert table(plain, GENERATED, cls)["a"].double == 2


def test_a_strict_class_can_leave_out_a_generated_column(plain):
    class Strict(pydantic.BaseModel, extra="forbid"):
        n: int

    assert table(plain, GENERATED, Strict)["a"] == Strict(n=1)
