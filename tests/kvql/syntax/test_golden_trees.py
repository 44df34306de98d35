"""``find_all``, ``transform`` and ``usage`` know every table that the server finds in the request of a statement."""

from __future__ import annotations

import re
from contextlib import suppress

import pytest
from google.protobuf.message import Message

import kvql
from kvql import ast
from kvql.compiler import compile_statement
from kvql.parser import read_statements
from kvql.protocol.commands import COMMANDS
from kvql.v1 import kvql_pb2 as pb
from tests.golden import harness

IN_USE = "namespace in use"
WITH_NAMES = (
    pb.CreateViewCommand, pb.CreateSequenceCommand, pb.AlterCommand, pb.DropCommand, pb.CommentCommand, pb.LockCommand,
    pb.RefreshViewCommand,
)  # fmt: skip
WITHOUT_TABLES = (
    ast.AcceptChanges,
    ast.CreateUser, ast.AlterUser, ast.DropUser, ast.CreateRole, ast.DropRole, ast.Grant, ast.GrantRole,
    ast.GrantSchema, ast.CreateSchema, ast.CreateType, ast.RotateKey, ast.Lock, ast.SetConstraints,
)  # fmt: skip


def trees(path):
    text = re.sub(r"(?m)^\w+: ", "", path.read_text(encoding="utf-8"))
    return [one.statement for one in read_statements((text,)) if one.statement is not None]


def messages(message):
    yield message
    for _, value in message.ListFields():
        for one in [value] if isinstance(value, Message | str | bytes | int | float) else value:
            if isinstance(one, Message):
                yield from messages(one)


def requests(path):
    """Yield each statement that reaches a server, with its request."""
    for tree in trees(path):
        for value in ("a", 1):
            with suppress(kvql.Error):
                yield tree, compile_statement(tree, {one.name: value for one in tree.find_all(ast.Param)} or None)
                break


def queried(request):
    """Return the tables after FROM, JOIN and USING."""
    names = set()
    for one in messages(request):
        if isinstance(one, pb.Source) and one.kind in (pb.Source.NAMESPACE, pb.Source.HISTORY, pb.Source.MEMBERS):
            names.add(one.name)
        elif isinstance(one, pb.SelectCommand | pb.Join) and one.namespace:
            names.add(one.namespace)
    return names


def named(request):
    """Return the tables, views and sequences in all other fields."""
    names = set()
    for one in messages(request):
        is_table = getattr(one, "kind", "") not in ("INDEX", "SCHEMA", "TYPE")
        if isinstance(one, pb.Request | pb.UseCommand | pb.GrantCommand | pb.Input) or not is_table:
            continue
        fields = ["namespace", "others", "parent", "like", "table"]
        if isinstance(one, WITH_NAMES):
            fields += ["name", "names"]
        for value in [getattr(one, field, "") for field in fields]:
            names.update([] if isinstance(value, bool) else [value] if isinstance(value, str) else value)
    if request.WhichOneof("command") == "restore_namespace" and request.restore_namespace.name:
        return {request.restore_namespace.name}
    return names - {""}


def renamed(node):
    """Handle both classes, as a program for an earlier release does."""
    if isinstance(node, ast.Source | ast.Join):
        return node.replace(namespace=ast.Name(node.namespace.text + "_x"))
    return node


def differences(tree, request):
    sources = [one.namespace.text for one in tree.find_all(ast.Source)]
    queues = [one.namespace.text for one in tree.find_all(ast.Take)]  # only its expansion has a query
    of_with = {one.name.text.lower() for one in tree.find_all(ast.NamedQuery)}
    if not {name for name in sources if name.lower() not in of_with} <= queried(request) <= {*sources, *queues}:
        yield "find_all", sources, queried(request)
    if [one.namespace.text for one in tree.transform(renamed).find_all(ast.Source)] != [f"{one}_x" for one in sources]:
        yield "transform", sources
    used = kvql.usage(tree, namespace=IN_USE)
    listed, seen = (used.reads | used.writes) - {IN_USE, "*"}, queried(request) | named(request)
    if isinstance(tree, ast.RestoreRevision):  # its "*" includes the tables of COUNTERS
        seen = queried(request)
    # the new name of a table and the argument of nextval are no fields for tables
    has_more = tree.find(ast.Alteration) or any(one.name in ("nextval", "setval") for one in tree.find_all(ast.Call))
    if not queried(request) <= used.reads or not (listed >= seen if has_more else listed == seen):
        yield "usage", used, seen
    command = request.WhichOneof("command")
    is_other = isinstance(tree, WITHOUT_TABLES) or getattr(tree, "kind", "") in ("SCHEMA", "TYPE")
    is_other |= bool(getattr(tree, "absent", ""))
    if COMMANDS[command].writes and not used.writes and not is_other:
        yield "writes nothing", command


@pytest.mark.long
def test_every_golden_statement():
    pairs = [pair for path in harness.scripts() for pair in requests(path)]
    found = [(kvql.unparse(tree), *one) for tree, request in pairs for one in differences(tree, request)]
    assert len(pairs) > 5000
    assert not found, "\n".join(map(str, found))


@pytest.mark.parametrize(
    "text",
    [
        "RESTORE REVISION 5",
        "DROP SCHEMA s CASCADE",
        "SOURCE 'f'",
        "ALTER SCHEMA s RENAME TO t",
        "TRUNCATE t CASCADE",
        "ALTER TABLE t DROP COLUMN c CASCADE",
        "SELECT nextval(:name)",
    ],
)
def test_unknown_writes(text):
    used = kvql.usage(kvql.parse(text))
    assert "*" in used.writes
    assert not used.is_complete


def test_a_joined_table_can_become_a_query():
    def wrap(node):
        if isinstance(node, ast.Source) and node.namespace.text == "b":
            return ast.Derived(kvql.parse_statement("SELECT 1"), node.alias)
        return node

    text = "SELECT 1 FROM a LEFT JOIN {} x ON true JOIN c ON false AS OF REVISION 3"
    assert kvql.parse_statement(text.format("b")).transform(wrap) == kvql.parse_statement(text.format("(SELECT 1)"))


def test_each_table_of_a_join_can_get_the_same_time():
    def earlier(node):
        return node.replace(as_of=ast.AsOf(ast.Literal(3))) if isinstance(node, ast.Source) else node

    text = "SELECT 1 FROM a JOIN b ON true"
    assert kvql.parse_statement(text).transform(earlier) == kvql.parse_statement(f"{text} AS OF REVISION 3")


def test_a_function_that_renames_the_joins_of_a_source_renames_each_table_once():
    def renamed(node):
        return node.replace(namespace=ast.Name(f"old_{node.namespace.text}"))

    def rename(node):
        return renamed(node).replace(joins=list(map(renamed, node.joins))) if isinstance(node, ast.Source) else node

    query = kvql.parse_statement("SELECT 1 FROM a JOIN b x ON true LEFT JOIN c ON false").transform(rename)
    assert query == kvql.parse_statement("SELECT 1 FROM old_a JOIN old_b x ON true LEFT JOIN old_c ON false")


def test_a_text_is_no_tuple():
    query = ast.Select((ast.Item(ast.Column("name")),))
    with pytest.raises(TypeError, match=r"such as \('name',\)"):
        kvql.unparse(query)
    with kvql.connect(":memory:") as con, pytest.raises(kvql.InterfaceError, match="pass a tuple"):
        con.execute(query)
