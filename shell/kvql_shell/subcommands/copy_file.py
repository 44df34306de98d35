"""Read files as the source of ``kvql copy``: import them into a store in memory, whole or not at all.

If the target rejects one of the file's pairs, nothing is deleted. Several files can't be merged into a table.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from kvql import ast
from kvql.client import Client, connect
from kvql.errors import KEY_EXISTS, Error
from kvql.files import formats
from kvql.files.definitions import creation
from kvql.files.definitions.model import Definition
from kvql.files.encoded_exports import ETCD_START
from kvql.files.host import namespaces
from kvql.files.importing import import_keyed
from kvql.files.source import Source
from kvql.files.text import preview
from kvql.language.namespace_options import SECRET
from kvql.protocol import phrases
from kvql.values import Json
from kvql.values.json_text import is_object
from kvql.values.limits import LARGE_VALUE_BYTES_MAX
from kvql_shell import config
from kvql_shell.display.output import Output
from kvql_shell.exits import Misuse
from kvql_shell.interrupt import Interrupt
from kvql_shell.scripts import transfer
from kvql_shell.subcommands import copy_definition


def load(path: str, memory: Client, target: Client | None, output: Output) -> None:
    """Give ``memory`` the pairs of a file. ``target`` is None if its store does not exist yet."""
    table = Definition(memory.namespace)
    if target is not None and target.foreign is None and target.namespace in namespaces(target):
        table = copy_definition.of(target)
        memory.namespace = target.namespace
    # with the target's columns, the rows get the keys, types and defaults that they will have there
    room = _options(keys="text", max_value_bytes=LARGE_VALUE_BYTES_MAX)
    if SECRET in table.options:  # otherwise errors would quote the values that don't fit their columns
        room += _options(secret=True)
    creation.create(memory, table, room, checks=False)
    try:
        with (
            Interrupt(memory.cancel) as interrupt,
            transfer.watched(memory, output, interrupt) as host,
            Source(host, ast.Literal(path)) as source,
        ):
            report = import_keyed(host, _statement(path, source))
    except Error as e:
        e.message = phrases.with_path(e.message, path)
        if e.sqlstate == KEY_EXISTS:  # the hint of IMPORT names ON CONFLICT
            e.hint = "remove one of the duplicates from the file"
        raise
    if report is None or _has_numbered_rows(memory):
        raise Misuse(f"{path} has no keys, so its rows cannot be compared; give it a column named key, or use IMPORT")
    for notice in report.result.notices:
        output.notice(notice)


def merge(path: str, memory: Client, output: Output) -> None:
    """Add the pairs of another file. Objects are merged field by field, and other values replace earlier ones."""
    if copy_definition.described(memory).fields:
        raise Misuse(f"{memory.namespace} is a table; files can only be merged into a namespace without columns")
    earlier = {row[0]: row[1] for row in memory.run(ast.ShowData()).rows}
    with connect(config.MEMORY) as overlay:
        load(path, overlay, memory, output)
        for key, value, *_ in overlay.run(ast.ShowData()).rows:
            if is_object(value) and is_object(earlier.get(key)):
                value = Json.dump(_merged(earlier[key].load(), value.load()))
            memory.run(ast.Upsert((ast.Pair(ast.Literal(key), ast.Literal(value)),)))


def _merged(earlier: Any, later: Any) -> Any:
    if type(earlier) is not dict or type(later) is not dict:
        return later
    return earlier | {name: _merged(earlier.get(name), value) for name, value in later.items()}


def definition(memory: Client) -> Definition:
    """Return the definition that the target needs for the pairs of a file: only a rule for its keys."""
    keys = list(memory.run("SHOW KEYS").rows)
    are_plain = all(key.isascii() and key.isalnum() for (key,) in keys)
    return Definition() if are_plain else copy_definition.with_text_keys("")


def _statement(path: str, source: Source) -> ast.Import:
    form = formats.of_source(source, ast.Import(path=ast.Literal(path)), None, False)
    if form == formats.KVQL:
        raise Misuse(f"{path} contains statements; to run them: kvql run {path} TARGET")
    options = _options(strict=True)
    start = preview(source.head()).lstrip() if form == formats.JSON else ""
    if ETCD_START.match(start):
        options += _options(path="kvs")
    elif start.startswith("{"):
        options += _options(layout="members")
    return ast.Import(path=ast.Literal(path), options=options)


def _options(**values: str | int) -> tuple[ast.Option, ...]:
    return tuple([ast.Option(ast.Name(name), ast.Literal(value)) for name, value in values.items()])


def _has_numbered_rows(memory: Client) -> bool:
    """Return whether a sequence has filled a column that the file lacks."""
    with suppress(Error):
        return bool(list(memory.run("SELECT lastval()").rows))
    return False
