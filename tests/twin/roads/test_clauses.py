"""No road ignores a clause of a write, and SHOW HISTORY shows it."""

from __future__ import annotations

from collections import Counter
from functools import cache
from types import SimpleNamespace
from typing import get_args

import pytest
from kvql_server.sql.history import statement_text

import kvql
from kvql import ast
from kvql.compiler import compile_statement
from kvql.protocol.fast_path_fields import Handled
from kvql.v1 import kvql_pb2 as pb
from tests.repetitions import enough
from tests.twin.roads import clauses, comparing
from tests.twin.roads.roads import SENDING

NODES = (
    *get_args(ast.ShortWrite), *get_args(ast.RowWrite), ast.Pair, ast.OnConflict, ast.Assignment, ast.MergeClause,
    ast.Truncate, ast.Restore, ast.RestoreRevision,
)  # fmt: skip
MESSAGES = (
    pb.WriteCommand, pb.DeleteCommand, pb.RenameCommand, pb.ExpireCommand, pb.InsertCommand, pb.UpdateRowsCommand,
    pb.DeleteRowsCommand, pb.MergeCommand, pb.OnConflict, pb.Assignment, pb.MergeClause, pb.TruncateCommand,
    pb.RestoreCommand, pb.RestoreRevisionCommand,
)  # fmt: skip
OF_RUNS = {
    "InsertCommand.separate_rows",
    "InsertCommand.strictly_separate",
    "WriteCommand.statement_sizes",
    "WriteCommand.each",
    "WriteCommand.tell_revisions",
}
"""The fields that only the roads set."""
DISTINCT = ("prepared", "executemany", "shell, server", "tasks, server", "prepared, port")
"""One road for each way to take a write apart. ``make soak`` also takes the others."""
NOT_IN_HISTORY = {
    "InsertCommand.returning", "UpdateRowsCommand.returning", "MergeCommand.returning",
    "WriteCommand.values", "RenameCommand.key", "RenameCommand.new_key", "ExpireCommand.key",
    "UpdateRowsCommand.lease_ms", "UpdateRowsCommand.job_wait_ms",
}  # fmt: skip
"""RETURNING changes nothing outside WITH, and these keys and values are always ``?``. TAKE is shown as its UPDATE."""


def trees():
    return [
        kvql.parse_statement(clauses.sent(line, 0, has_parameters=False).text.replace(" @", " 1"))
        for line in range(len(clauses.CLAUSES))
    ]


def set_fields(message):
    """Yield each field that is set in the parts of a write, with its message."""
    for field, value in message.ListFields():
        if isinstance(message, MESSAGES):
            yield message, field.name
        if field.message_type is not None:
            for part in value if field.is_repeated else [value]:
                yield from set_fields(part)


def test_each_field_of_a_node_has_a_case():
    nodes = [node for tree in trees() for node in tree.find_all(*NODES)]
    used = {
        (type(node), name) for node in nodes for name in node._fields if getattr(node, name) != node._defaults.get(name)
    }
    missing = [f"{kind.__name__}.{name}" for kind in NODES for name in kind._fields if (kind, name) not in used]
    assert not missing, "add a line to CLAUSES"


def test_each_field_of_a_message_has_a_case():
    used = {f"{type(part).__name__}.{name}" for tree in trees() for part, name in set_fields(compile_statement(tree))}
    fields = {f"{kind.__name__}.{field.name}" for kind in MESSAGES for field in kind.DESCRIPTOR.fields}
    assert fields - used == OF_RUNS, "add a line to CLAUSES"


def test_each_field_of_a_message_changes_the_text_in_the_history():
    def line(request):
        return statement_text.recorded(SimpleNamespace(request=request, lane=SimpleNamespace(namespace="other")))

    fields, shown = set(), set()
    for tree in trees():
        for at, _ in enumerate(set_fields(compile_statement(tree))):
            request = compile_statement(tree)
            before = line(request)
            part, name = list(set_fields(request))[at]
            part.ClearField(name)
            fields.add(f"{type(part).__name__}.{name}")
            if line(request) != before:
                shown.add(f"{type(part).__name__}.{name}")
    assert fields - shown == NOT_IN_HISTORY, "print the field in kvql_server/sql/expressions/decompiler"


sharing_the_cache = pytest.mark.xdist_group("clauses")


@cache
def expected(has_parameters, general):
    case = clauses.case(has_parameters=has_parameters, is_postgres=general.is_postgres)
    return case, comparing.carry_out(case, general, Counter())


@pytest.mark.long
@sharing_the_cache
@pytest.mark.parametrize("has_parameters", [False, True])
def test_the_cases_succeed(has_parameters):
    case, seen = expected(has_parameters, SENDING[0].general)
    both = [(sent, one["error"]) for sent, one in zip(case.statements, seen.outcomes, strict=True) if one["error"]]
    failed = [f"{sent} {error}" for sent, error in both if not (sent.verb == "MERGE" and "RETURNING" in sent.text)]
    assert not failed, "\n".join(failed)
    assert not any(one["error"] for one in seen.contents.values())


@pytest.mark.long
@sharing_the_cache
@pytest.mark.parametrize(
    "road", enough([one for one in SENDING if one.name in DISTINCT], soak=SENDING), ids=lambda road: road.name
)
def test_each_road_carries_out_each_clause(road):
    taken = Counter()
    for has_parameters in enough(road.forms[-1:], soak=road.forms):
        case, seen = expected(has_parameters, road.general)
        found = comparing.compare(case, road, seen, taken)
        assert found is None, str(found)
    assert comparing.never_taken([road], taken) == []


@pytest.mark.parametrize(
    ("text", "is_covered"),
    [("PUT a 1", True), ("PUT a 1 TTL 1h", True), ("PUT a 1 COMMENT 'c'", False), ("GET a", False)],
)
def test_only_listed_fields_are_covered(text, is_covered):
    tree = kvql.parse_statement(text)
    assert Handled(Put="pairs ttl").covers(tree) is is_covered
    assert Handled(Request="write").covers(compile_statement(tree)) is is_covered
