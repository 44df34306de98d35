"""The table of commands is complete, and agrees with the protocol, the language and the executor."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import get_args

import pytest
from kvql_server.executor.handlers import HANDLERS, function_of
from kvql_server.sql.history import statement_text
from kvql_server.statements.check_access import needs_of

from kvql import ast, errors
from kvql.compiler import compile_statement
from kvql.parser import parse
from kvql.protocol.commands import COMMANDS
from kvql.v1 import kvql_pb2 as pb

EXAMPLES = sorted((Path(__file__).parents[2] / "docs" / "reference" / "examples").glob("*.kvql"))


def compiled() -> dict[type, tuple[ast.Statement, str]]:
    """Return a statement for each kind of command, taken from the reference's examples, with the command."""
    found: dict[type, tuple[ast.Statement, str]] = {}
    for path in EXAMPLES:
        for statement in parse(path.read_text(encoding="utf-8")):
            try:
                command = compile_statement(statement).WhichOneof("command")
            except errors.Error:
                continue
            if command is not None and not isinstance(statement, ast.Explain | ast.DryRun):
                found.setdefault(type(statement), (statement, command))
    return found


def test_the_table_has_the_commands_of_the_protocol() -> None:
    assert set(COMMANDS) == {field.name for field in pb.Request.DESCRIPTOR.oneofs_by_name["command"].fields}


def test_each_command_is_carried_out() -> None:
    assert set(HANDLERS) == set(COMMANDS) - {"transaction", "text"}
    assert all(callable(function_of(command)) for command in HANDLERS)


def test_each_statement_is_named_beside_its_command() -> None:
    named = {name: command for command, known in COMMANDS.items() for name in known.statements}
    assert named == {kind.__name__: command for kind, (_, command) in compiled().items()}


@pytest.mark.parametrize(("statement", "command"), compiled().values(), ids=lambda x: x if isinstance(x, str) else "")
def test_statements_that_can_follow_explain_are_explained(statement: ast.Statement, command: str) -> None:
    assert bool(COMMANDS[command].explain) == isinstance(statement, get_args(ast.Data))
    assert (COMMANDS[command].writes and bool(COMMANDS[command].explain)) == isinstance(statement, get_args(ast.Write))


def test_each_command_is_a_query_or_a_write_or_belongs_to_the_session() -> None:
    assert not [name for name, known in COMMANDS.items() if known.query and known.writes]
    others = {name for name, known in COMMANDS.items() if not (known.query or known.writes)}
    assert others == {"use", "transaction", "text", "assertion", "watch", "cancel", "vacuum", "set_constraints", "lock"}


def test_each_write_of_data_has_a_text_in_the_history():
    def text(statement):
        call = SimpleNamespace(request=compile_statement(statement), lane=SimpleNamespace(namespace="main"))
        return statement_text.recorded(call)

    writes = [statement for statement, _ in compiled().values() if isinstance(statement, get_args(ast.Write))]
    assert len(writes) > 10
    assert [one for one in writes if not text(one)] == [], "print it in kvql_server/sql/history/statement_text"


@pytest.mark.parametrize("command", [name for name, known in COMMANDS.items() if known.right and known.explain])
def test_check_access_sees_each_key_of_a_command(command):
    request = pb.Request()
    message = getattr(request, command)
    message.SetInParent()
    of_texts = [one for one in message.DESCRIPTOR.fields if one.type == one.TYPE_STRING]
    fields = [one for one in of_texts if one.name.endswith(("key", "keys"))]
    message.MergeFrom(type(message)(**{one.name: [one.name] if one.is_repeated else one.name for one in fields}))
    seen = {key for needs in needs_of(SimpleNamespace(namespace=str), request) for key in needs.keys}
    assert seen == {one.name for one in fields}, "call the fields key, new_key or keys"
