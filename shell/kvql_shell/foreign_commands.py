"""Name KVQL's equivalent for a command of redis-cli, etcdctl, Consul, git or a similar tool."""

from __future__ import annotations

import json
import os
import shlex
from dataclasses import replace
from typing import Final

from kvql import ast
from kvql.files.formats import is_named_like_data, of_settings
from kvql.language.names import sql_table
from kvql.printer.words import word
from kvql.values import quote
from kvql_shell.command_line import CommandLine

_KEY_COMMANDS: Final = {
    **dict.fromkeys(("delete", "del", "rm", "remove", "unset", "unlink"), "delete"),
    **dict.fromkeys(("ls", "list", "tree"), "keys"),
    **dict.fromkeys(("get", "cat", "read"), "get"),
    "exists": "has",
}
_WRITES: Final = {
    **dict.fromkeys(("put", "set", "write", "update", "getset"), "upsert"),
    **dict.fromkeys(("add", "create", "setnx"), "put"),
}
_STATEMENTS: Final = {
    **dict.fromkeys(("namespaces", "databases", "tables"), "SHOW NAMESPACES"),
    **dict.fromkeys(("info", "status", "stats"), "SHOW STATUS"),
    "count": "COUNT",
    "users": "SHOW USERS",
}
_TRANSLATED: Final = """
    ttl pttl expire persist incr incrby decr decrby type rename mget dbsize scan strlen flushdb
    hget hgetall hkeys hdel lrange llen lpop smembers scard
"""
"""The commands of redis-cli that the translators of the prompt handle. None takes a value, which they would repeat."""
_ETCDCTL: Final = ("user list", "role list", "endpoint status", "member list", "snapshot save")


def key_command_for(name: str) -> str:
    """Return the key command that another tool's command stands for, or an empty string."""
    return _KEY_COMMANDS.get(name.lower(), "")


def advice(name: str, line: CommandLine) -> str | None:
    """Return what to use instead of an unknown command. ``line.operands`` are the words that follow it."""
    name = name.lower().removeprefix("--")
    if name == "kv":
        return f"leave it out, as in {line.command('get', 'KEY')}"
    operands = [one for one in line.operands if not one.startswith("-")]
    for kind in (_for_keys, _for_files, _for_history, _for_services):
        if found := kind(name, operands, line):
            return found
    return _translated(name, line)


def _for_keys(name: str, operands: list[str], line: CommandLine) -> str | None:
    key = operands[0] if operands else "KEY"
    if name in _KEY_COMMANDS:
        meant = _KEY_COMMANDS[name]
        return f"use {line.command(meant, *(operands if operands or meant == 'keys' else [key]))}"
    if name in _WRITES:
        return f"use {line.command(_WRITES[name], key, 'VALUE')}"
    if name in _STATEMENTS and not operands:
        return f"use {line.running(_STATEMENTS[name])}"
    match name, operands:
        case "setex", [_, seconds, _] if seconds.isdigit():
            return f"use {line.command('upsert', key, 'VALUE', '--ttl', f'{seconds}s')}"
        case "mset", [_, _, *_]:
            return f"use {line.running('UPSERT ' + ', '.join([f'{_word(one)} VALUE' for one in operands[::2]]))}"
        case "hset", [_, field, _]:
            return _translated("hset", replace(line, operands=[key, field, "VALUE"]))
        case "cp" | "copy" | "mv" | "move", [_, new]:
            verb = "COPY" if name in ("cp", "copy") else "RENAME"
            return f"use {line.running(f'{verb} KEY {_word(key)} TO {_word(new)}')}"
        case "cas", _:
            return compare_and_set(key, line)
        case "edit", _:
            return f"run {line.command()}, and type \\edit {_word(key)}"
    return None


def compare_and_set(key: str, line: CommandLine, revision: str = "") -> str:
    """Return the advice for a write that must fail unless a key has a certain value, or this revision."""
    column, expected = ("key.revision", revision) if revision else ("value::text", ":old::text")
    check = f"ASSERT (SELECT {column} WHERE key = {quote(key)}) = {expected}"
    command = line.running(f"BEGIN; {check}; UPDATE {_word(key)} :new; COMMIT")
    return f"to compare and set, use {command}{'' if revision else ' --set old=OLD'} --set new=NEW"


def _for_files(name: str, operands: list[str], line: CommandLine) -> str | None:
    first = operands[0] if operands else ""
    match name:
        case "export" | "dump" | "save":
            path, prefix = (first, "") if is_file_name(first) else ("data.json", first)
            command = export(line, path, prefix)
            return f"to write the namespace {line.namespace} to a file, use {command}"
        case "import" | "load":
            return f"use {merging_import(line, first.removeprefix('@') or 'data.json')}"
        case "restore" if os.path.isfile(first):
            return f"use {merging_import(line, first)}"
        case "backup":
            folder = line.shown_target if line.is_folder else "STORE_FOLDER"
            return f"use kvql-server backup {folder} {shlex.quote(first or 'DESTINATION')}"
        case "diff" | "compare" if len(operands) == 2 and all(map(str.isidentifier, operands)):
            old, new = map(sql_table, operands)
            return f"to compare two namespaces, use {line.running(f'SHOW DIFF FROM {old} TO {new}')}"
        case "diff" | "compare" if first:
            other = CommandLine(first).shown_target
            return f"to see how {other} differs, use kvql copy {other} {line.shown_target} --replace --dry-run"
        case "sync" | "promote" | "cp" | "clone" if first:
            return f"use kvql copy {line.shown_target} {CommandLine(first).shown_target}"
    return None


def is_file_name(text: str) -> bool:
    """Return whether a name has the extension of a file that EXPORT can write."""
    return is_named_like_data(text) or of_settings(text) is not None or text.endswith(".kvql")


def export(line: CommandLine, path: str, prefix: str = "", form: str = "") -> str:
    where = f" WHERE key ^= {quote(prefix)}" if prefix else ""
    return line.running(f"EXPORT{where} TO {quote(path)}" + (f" FORMAT {form}" if form else ""))


def merging_import(line: CommandLine, path: str) -> str:
    """Return the command that adds the pairs of a file, overwrites existing ones, and deletes nothing."""
    conflict = "" if path.endswith(".kvql") else " ON CONFLICT DO UPDATE SET value = excluded.value"
    return line.running(f"IMPORT FROM {quote(path)}{conflict}")


def _for_history(name: str, operands: list[str], line: CommandLine) -> str | None:
    first = operands[0] if operands else ""
    versions = f"FROM HISTORY OF {line.namespace} WHERE key = {quote(first)}"
    match name:
        case "history" | "log" | "blame" | "versions" if first:
            columns = "key.revision, key.updated_at, key.updated_by, value"
            return f"use {line.running(f'SELECT {columns} {versions} ORDER BY key.revision')}"
        case "history" | "log":
            return f"use {line.running('SHOW HISTORY')}"
        case "diff":
            latest = f"LET n = (SELECT revision FROM (SHOW HISTORY OF {line.namespace} LIMIT 1))"
            return f"to see the last change, use {line.running(f'{latest}; SHOW DIFF REVISION :n')}"
        case "undo" | "rollback" | "revert" | "restore" if first.isdigit():
            return f"to undo that commit, use {line.running(f'RESTORE REVISION {first}')}"
        case "undo" | "rollback" | "revert" | "restore" if first and not os.path.exists(first):
            before = f"LET n = (SELECT max(key.revision) - 1 {versions})"
            return f"for its previous value, use {line.running(f'{before}; RESTORE {_word(first)} AS OF REVISION :n')}"
        case "undo" | "rollback" | "revert" | "restore" if not first:
            own = f"SHOW HISTORY OF {line.namespace} WHERE user = current_user LIMIT 1"
            statements = f"LET n = (SELECT revision FROM ({own})); RESTORE REVISION :n"
            return f"to undo your last change, use {line.running(statements)}"
    return None


def _for_services(name: str, operands: list[str], line: CommandLine) -> str | None:
    first = operands[0] if operands else ""
    match name:
        case "watch" | "monitor" | "subscribe" | "tail":
            statement = f"WATCH WHERE key ^= {quote(first)}" if first else "WATCH"
            return f"use {line.running(statement)}, or {line.command('exec', '--restart', '--', 'COMMAND')}"
        case "run" if "--" in line.words:
            return f"use {line.command('exec', '--', *(operands[:1] or ['COMMAND']))}{' …' * (len(operands) > 1)}"
        case "env" | "printenv":
            return as_variables(line, first)
        case "lock":
            # among the settings, the key would become a variable, and restart the programs that use them
            locks = line.in_namespace("locks")
            take = locks.command("put", first or "NAME", "held", "--ttl", "10m")
            release = locks.command("delete", first or "NAME")
            return f"put fails if the key exists, so use {take} && {{ COMMAND; {release}; }}"
        case "txn" | "multi" | "transaction":
            return f"use {line.running('BEGIN; STATEMENTS; COMMIT')}"
    return None


def as_variables(line: CommandLine, prefix: str) -> str:
    """Return the advice for somebody who wants the keys as environment variables."""
    # Unlike a .env file, the output of export -p is always quoted correctly for the shell.
    program = line.command("exec", *(["--prefix", prefix] if prefix else []), "--", "sh", "-c", "export -p")
    printed = export(line, "/dev/stdout", prefix, "env")
    return f'to print a .env file, use {printed}; to set the variables in your shell, use eval "$({program})"'


def _translated(name: str, line: CommandLine) -> str | None:
    from kvql.hints.translation import of_command

    if " ".join([name, *line.operands[:1]]) in _ETCDCTL:
        text = " ".join([name, *line.operands])
    elif name in _TRANSLATED.split() or (name == "hset" and line.operands[-1:] == ["VALUE"]):
        text = " ".join([name, *[json.dumps(one, ensure_ascii=False) for one in line.operands]])
    else:
        return None
    found = of_command(text, line.namespace)
    return found if found is None or isinstance(found, str) else f"use {line.running(found.statement)}"


def _word(key: str) -> str:
    return word(ast.Literal(key))
