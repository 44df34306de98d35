"""Calls that would probably not work as intended raise an error or give a warning."""

import json
import warnings
from contextlib import closing

import pytest

import kvql


@pytest.fixture
def store():
    with kvql.open(":memory:", any_keys=True) as made:
        made.update({2: "number", "a": {"n": 2}})
        yield made


def test_update_refuses_a_ttl(store):
    with pytest.raises(TypeError, match='a key called "ttl"'):
        store.update({"b": 1}, ttl=60)
    assert ("b" in store, "ttl" in store) == (False, False)


@pytest.mark.parametrize("options", [{}, {"pickle": True}, {"type": int}])
def test_pop_refuses_a_collection(options):
    with warnings.catch_warnings(action="error"), kvql.open(":memory:", **options) as store:
        store.push("q", 1, 2)
        store["n"] = 3
        with store.transaction():
            with pytest.raises(kvql.Error, match="cannot return the members"):
                store.pop("q", None)
            assert (store.pop("n"), store.pop("n", None)) == (3, None)
        assert store.pull("q") == 1
        assert store.delete("q")


def test_pop_removes_values_that_are_not_collections(tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript(
            """
            PUT alike {"collection": "list", "size": 1}, none (NULL);
            CREATE TABLE t (key text PRIMARY KEY, value int);
            INSERT INTO t VALUES ('a', 1);
            CREATE VIEW v AS SELECT * FROM t;
            """
        )
    with warnings.catch_warnings(action="error"), kvql.open(tmp_path) as store:
        assert (store.pop("alike"), store.pop("none"), len(store)) == ({"collection": "list", "size": 1}, None, 0)
    with kvql.open(tmp_path, namespace="v") as view:
        assert (view.pop("a"), view.pop("a", None)) == (1, None)


@pytest.mark.parametrize("options", [{"pickle": True}, {"encoder": json.dumps, "decoder": json.loads}])
@pytest.mark.parametrize(
    ("condition", "order"), [("age > 10", None), ("value ->> 'age' = '31'", None), ("true", "age DESC")]
)
def test_find_refuses_the_fields_of_encoded_values(options, condition, order):
    with kvql.open(":memory:", **options) as store:
        store["ann"] = {"age": 31}
        with pytest.raises(kvql.Error, match=r"find\(\) cannot"):
            list(store.find(condition, order_by=order))
        assert list(store.find("key LIKE 'a%' AND key.ttl IS NULL", order_by="key DESC")) == [("ann", {"age": 31})]


def test_find_reads_what_it_can_of_encoded_values():
    with kvql.open(":memory:", encoder=json.dumps, decoder=json.loads) as store:
        assert list(store.find("age > 10")) == []
        store["ann"] = {"age": 31}
        assert list(store.find("(value::jsonb).age > 10")) == [("ann", {"age": 31})]
    with kvql.open(":memory:", encoder=dict, decoder=dict) as store:
        store["ann"] = {"age": 31}
        assert list(store.find("age > 10")) == [("ann", {"age": 31})]


@pytest.mark.parametrize(("condition", "parameters"), [("key = ?", [2]), ("KEY IN ('x', :n)", {"n": 2})])
def test_find_refuses_a_key_that_is_compared_with_a_number(store, condition, parameters):
    with pytest.raises(kvql.ProgrammingError, match="compares key with a number"):
        store.find(condition, parameters)


def test_other_calls_give_no_warning(store):
    with warnings.catch_warnings(action="error", category=kvql.ResultWarning):
        store.update({"ttl": 60}, other=1)
        assert len(list(store.find("key = ? AND n = ? AND key.version = 1", ["a", 2]))) == 1


def test_an_update_that_turns_json_text_into_a_document_says_how_to_keep_the_string():
    update = """UPDATE main SET value = jsonb_set(value::jsonb, '{plan}', '"pro"') WHERE key = ?"""
    with closing(kvql.connect(":memory:", autocommit=True)) as con:
        for number in range(10):  # a prepared statement is refused too
            con.execute("PUT ? ?", [f"k{number}", '{"plan": "free"}'])
            with pytest.raises(kvql.Error, match="contains JSON, and would be replaced with a document") as caught:
                con.execute(update, [f"k{number}"])
        con.execute("PUT plain 'text'")
        assert not con.execute(caught.value.hint.rpartition("write ")[2]).notices
        assert con.execute("GET k9").fetchall() == [("k9", '{"plan": "pro"}')]
        assert not con.execute("UPDATE main SET value = {} WHERE key = 'plain'").notices


def test_the_hint_does_not_suggest_a_statement_that_would_turn_documents_into_strings():
    with closing(kvql.connect(":memory:", autocommit=True)) as con:
        con.execute("PUT a ?, b ?", ['{"plan": "free"}', {"plan": "free"}])
        with pytest.raises(kvql.Error, match="contains JSON") as caught:
            con.execute("""UPDATE main SET value = jsonb_set(value::jsonb, '{plan}', '"pro"')""")
        assert caught.value.hint.endswith("exclude other pairs with key.type = 'TEXT'")


def test_the_hint_for_a_field_in_json_text_reads_that_field():
    with closing(kvql.connect(":memory:", autocommit=True)) as con:
        con.execute("PUT a ?", ['{"plan": "wrong", "value": {"plan": "right"}}'])
        with pytest.raises(kvql.ProgrammingError, match="strings that contain JSON") as caught:
            con.execute("SELECT value.value.plan")
        spellings = [advice.partition(" use ")[2] for advice in caught.value.hint.split("; ")]
        assert [con.execute(f"SELECT {one}").fetchall() for one in spellings] == [[("right",)], [(None,)]]


def test_a_string_that_contains_json_is_reported_among_documents():
    with closing(kvql.connect(":memory:", autocommit=True)) as con:
        con.execute("PUT a ?, b ?, c 'plain'", [{"percent": 10}, '{"percent": 5}'])
        with pytest.warns(kvql.ResultWarning, match="strings that contain JSON"):
            cursor = con.execute("SELECT key WHERE percent > 1")
            assert cursor.fetchall() == [("a",)]
        repair = cursor.notices[0].hint.partition(" with ")[2].partition(";")[0]
        con.execute(f"UPDATE main {repair}")
        assert con.execute("SELECT key WHERE percent > 1 ORDER BY key").fetchall() == [("a",), ("b",)]


def test_the_methods_of_other_clients_get_a_hint():
    with kvql.open(":memory:") as store:
        with pytest.raises(AttributeError, match=r"no attribute 'watch'; .* store\.on_change"):
            store.watch()
        assert not hasattr(store, "put") and "put" not in dir(store) and "set" in dir(store)
