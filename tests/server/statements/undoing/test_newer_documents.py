"""Undoing a migration reports the documents that were added in its shape, and no others."""

from contextlib import closing

import pytest

from kvql.errors import DOUBT, Reason
from tests.server.statements.undoing.twins import Store

USERS = """INSERT INTO main SELECT 'user' || n, {"id": 1, "name": "x", "age": "7", "tags": [{"label": "a"}]}
    FROM generate_series(1, 300) AS n; PUT cart1 {"items": 2}"""
OF_USERS = "WHERE key LIKE 'user%'"
OLD = '{"id": 2, "name": "y", "age": "8", "tags": []}'


@pytest.fixture(params=["folder", pytest.param("memory", marks=pytest.mark.long)])
def store(request, tmp_path):
    with closing(Store(tmp_path if request.param == "folder" else None, USERS)) as made:
        yield made


def reported(store, *commits):
    notices = store.first.result(f"{store.release(commits)} ON CONFLICT MERGE").notices
    return [one for one in notices if one.reason == Reason.NEWER_DOCUMENTS]


@pytest.mark.parametrize(
    ("migration", "document", "traits"),
    [
        ("SET full_name = name REMOVE name", '{"id": 2, "full_name": "y", "age": "8"}', "without name, with full_name"),
        ("REMOVE name", '{"id": 2, "age": "8", "tags": []}', "without name"),
        ("SET plan = 'free'", '{"id": 2, "name": "y", "age": "8", "plan": "pro"}', "with plan"),
        ("SET age = age::int", '{"id": 2, "name": "y", "age": 8}', "with a number in age"),
        ("REMOVE t.label FOR t IN tags END", '{"id": 2, "name": "y", "tags": [{}]}', "without tags[*].label"),
    ],
)
def test_documents_in_the_new_shape_are_counted(store, migration, document, traits):
    later = [f"PUT user901 {document}, user902 {document}, user903 {document}", "DELETE user903"]
    others = f'PUT user904 {OLD}, cart2 {{"items": 1}}, counter 5'
    [notice] = reported(store, f"!UPDATE main {migration} {OF_USERS}", *later, others)
    assert "inserted 2 documents" in notice.message
    assert notice.message.endswith(f"({traits}): key user901, key user902")
    assert notice.sqlstate == DOUBT


def test_a_migration_in_many_commits_beside_a_new_release(store):
    new = '{"id": 2, "full_name": "y", "age": "8", "tags": []}'
    store(f"PUT user0 {new}, user100a {new}")
    rename = "!UPDATE main SET full_name = name REMOVE name WHERE value ? 'name' AND key {}".format
    [notice] = reported(store, rename("< 'user2'"), f"PUT user901 {new}", rename(">= 'user2'"), f"PUT user902 {new}")
    assert "inserted 2 documents" in notice.message


def test_a_json_column_and_json_in_a_string(store):
    store("""CREATE TABLE t (id int PRIMARY KEY, body jsonb); INSERT INTO t VALUES (1, '{"a": 1, "n": 1}')""")
    [notice] = reported(store, "!UPDATE t SET body = body - 'a'", """INSERT INTO t VALUES (2, '{"n": 2}')""")
    assert notice.message.endswith("1 row in the shape that is being undone (without body.a): (id)=(2)")
    store("""CREATE NAMESPACE texts; INSERT INTO texts VALUES ('a', '{"a": 1}'), ('b', '{"a": 2}')""")
    [notice] = reported(
        store, """!UPDATE texts SET value = '{"b": 1}'""", """INSERT INTO texts VALUES ('c', '{"b": 3}')"""
    )
    assert notice.message.endswith("(without a, with b): key c")


@pytest.mark.parametrize(
    "commits",
    [
        [f"!UPDATE main SET name = '' {OF_USERS}", f"PUT user901 {OLD}"],
        [f"!UPDATE main SET name = NULL {OF_USERS}", 'PUT user901 {"id": 2, "name": null, "age": "8"}'],
        [f"!UPDATE main REMOVE name {OF_USERS}", f"PUT user901 {OLD}"],
        [f"!UPDATE main REMOVE name {OF_USERS}", '!PUT user901 {"id": 2, "age": "8", "tags": []}', "PUT a 1"],
        ["!UPDATE main REMOVE name WHERE key = 'user1'", 'PUT user901 {"id": 2, "age": "8", "tags": []}'],
    ],
)
def test_other_undos_get_no_notice(store, commits):
    assert reported(store, *commits) == []


def test_an_optional_field_is_not_a_shape(store):
    store("UPDATE main SET nick = 'n' WHERE key LIKE 'user%1'")
    assert reported(store, "!UPDATE main REMOVE nick", f"PUT user901 {OLD}") == []
