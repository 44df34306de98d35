"""The executor chooses extra steps by the fields of a request, and not by texts that happen to stand in it."""

import pytest
from kvql_server.request.feature_detection import may_change_sequences, names_an_enum

import kvql
from kvql.compiler import compile_statement
from kvql.v1 import kvql_pb2 as pb


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("INSERT INTO t (a) VALUES (nextval('s'))", True),
        ("INSERT INTO t (a) SELECT 1 + NEXTVAL('s')", True),
        ("UPDATE t SET a = DEFAULT", True),
        ("UPDATE t SET a = (SELECT setval('s', 1))", True),
        ("DELETE FROM t RETURNING pg_catalog.nextval('s')", True),
        ("INSERT INTO t (a) VALUES ('nextval')", False),
        ("UPDATE nextval SET a = 'default', setval = 1", False),
    ],
)
def test_changes_of_sequences(text, expected):
    request = compile_statement(kvql.parse(text)[0])
    assert may_change_sequences(request, request.WhichOneof("command")) is expected


def test_a_comment_names_no_enum():
    request = pb.Request(comment="enum:mood")
    field = request.create_namespace.fields.add(name="enum:a", type="text")
    assert not names_an_enum(request)
    field.type = "enum:mood"
    assert names_an_enum(request)
