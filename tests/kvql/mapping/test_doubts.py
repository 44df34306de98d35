"""Calls that work as documented, but probably not as intended, give a warning and keep their results."""

import warnings
from contextlib import closing

import pytest

import kvql


@pytest.fixture
def store():
    with kvql.open(":memory:", any_keys=True) as made:
        made.update({2: "number", "a": {"n": 2}})
        yield made


def test_update_warns_that_ttl_is_a_key(store):
    with pytest.warns(kvql.ResultWarning, match='a key called "ttl"') as caught:
        store.update({"b": 1}, ttl=60)
    assert (caught[0].filename, store["ttl"], store.ttl("b")) == (__file__, 60, None)


@pytest.mark.parametrize(("condition", "parameters"), [("key = ?", [2]), ("KEY IN ('x', :n)", {"n": 2})])
def test_find_warns_about_a_key_that_is_compared_with_a_number(store, condition, parameters):
    with pytest.warns(kvql.ResultWarning, match="compares key with a number") as caught:
        assert list(store.find(condition, parameters)) == []
    assert caught[0].filename == __file__


def test_other_calls_give_no_warning(store):
    with warnings.catch_warnings(action="error", category=kvql.ResultWarning):
        store.update(ttl=60)
        store.update({"ttl": 60}, other=1)
        assert len(list(store.find("key = ? AND n = ? AND key.version = 1", ["a", 2]))) == 1


def test_an_update_that_turns_json_text_into_a_document_says_how_to_keep_the_string():
    update = """UPDATE main SET value = jsonb_set(value::jsonb, '{plan}', '"pro"') WHERE key = ?"""
    with closing(kvql.connect(":memory:", autocommit=True)) as con:
        for number in range(10):  # a prepared statement gives the notice too
            con.execute("PUT ? ?", [f"k{number}", '{"plan": "free"}'])
            with pytest.warns(kvql.SlipWarning, match="replaces JSON text with a document in 1 pair"):
                [notice] = con.execute(update, [f"k{number}"]).notices
        con.execute("""UPSERT k9 '{"plan": "free"}', plain 'text'""")
        assert not con.execute(notice.hint).notices
        assert con.execute("GET k9").fetchall() == [("k9", '{"plan": "pro"}')]
        assert not con.execute("UPDATE main SET value = {} WHERE key = 'plain'").notices


def test_the_hint_does_not_suggest_a_statement_that_would_turn_documents_into_strings():
    with closing(kvql.connect(":memory:", autocommit=True)) as con:
        con.execute("PUT a ?, b ?", ['{"plan": "free"}', {"plan": "free"}])
        with pytest.warns(kvql.SlipWarning, match="replaces JSON text with a document in 1 pair"):
            [notice] = con.execute("""UPDATE main SET value = jsonb_set(value::jsonb, '{plan}', '"pro"')""").notices
        assert notice.hint.endswith("exclude them with key.type = 'TEXT'")


def test_the_hint_for_a_field_in_json_text_reads_that_field():
    with closing(kvql.connect(":memory:", autocommit=True)) as con:
        con.execute("PUT a ?", ['{"plan": "wrong", "value": {"plan": "right"}}'])
        with pytest.raises(kvql.ProgrammingError, match="strings that contain JSON") as caught:
            con.execute("SELECT value.value.plan")
        spellings = [advice.partition(" use ")[2] for advice in caught.value.hint.split("; ")]
        assert [con.execute(f"SELECT {one}").fetchall() for one in spellings] == [[("right",)], [(None,)]]
