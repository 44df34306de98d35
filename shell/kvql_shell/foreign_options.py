"""Name KVQL's equivalent for an option of redis-cli, etcdctl, Consul, envconsul, psql or a similar tool."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Final

from kvql.language.names import nearest
from kvql.values import quote
from kvql_shell import foreign_commands
from kvql_shell.command_line import CommandLine

_LOGIN_ADVICE: Final = {
    "--host -h -p --port --endpoints -http-addr -consul-addr --url --uri": (
        "put the server and the namespace in the target, as in kvql://user@host:7443/namespace"
    ),
    "-a --pass -token --token": "set KVQL_PASSWORD, or use --password-file FILE",
    "-u -U": "use --user NAME",
    "--cacert --ca-file -ca-file": "use --ca FILE",
}
_ADVICE: Final = {
    "--json": "use --format json",
    "--csv": "use --format csv",
    "--raw --print-value-only": "use --format raw, or kvql TARGET get KEY",
    "-o --output -w --write-out -format": "use --format NAME, as in --format json",
    "-t --tuples-only --skip-column-names --noheader": "use --no-header",
    "-A --no-align": "use --format tsv",
    "-At -tA -Atq -qAt -Atc -tAc": "use --format tsv --no-header",
    "-q --quiet --silent": "leave it out; in a pipe, kvql only prints rows",
    "-y --yes": "leave it out; kvql only asks for confirmation at its prompt",
    "-m --message --reason": "use --comment TEXT",
    "--dry-run --dryrun --diff --preview": (
        "to see the changes without making them, use kvql TARGET --preview -c STATEMENT"
    ),
    "--scan --pattern --keys-only -keys": "to list keys, use kvql TARGET keys [PREFIX]",
    "-e --execute --command --eval --query --sql": "to run a statement, use -c TEXT",
    "--file --pipe": "to run a script, use -f FILE",
    "-x --stdin": "to read a value from standard input, use kvql TARGET upsert KEY < FILE",
    "--ex --expire --expires --lease": "use --ttl DURATION with put or upsert",
    "--nx --if-not-exists": "use kvql TARGET put, which never replaces a value",
    "--type --int --bool --number": "to store a number, a boolean or a document, use --json",
    **_LOGIN_ADVICE,
}
_ADVICE_BY_COMMAND: Final = {
    "exec": {
        "--upcase -upcase --sanitize -sanitize --no-prefix -no-prefix -once --once --override --overload": (
            "leave it out, because that is the default"
        ),
        "-prefix": "use --prefix P",
        "--watch -watch --reload": "use --restart",
        "--pristine -pristine --clean --no-inherit": "to start with an empty environment, put env -i before kvql",
        "--env-file --file -f -e": "use the file as the target, as in kvql app.env exec -- COMMAND",
        **_LOGIN_ADVICE,
    },
    "copy": {
        "--force -f --prune --delete --sync --mirror": "use --replace, which also deletes the keys that SOURCE lacks",
        "--preview --diff --check": "use --replace --dry-run",
        **_LOGIN_ADVICE,
    },
}
_PREFIX_OPTIONS: Final = ("--prefix", "-recurse", "--recurse", "--recursive", "-r", "--all", "--values")
_NAMESPACE_OPTIONS: Final = ("-n", "--ns", "--namespace", "-namespace", "-d", "--db", "--dbname", "--database", "--env")
_MERGE_OPTIONS: Final = ("--merge", "--overwrite", "--upsert", "--update", "--no-delete")
_CAS_OPTIONS: Final = (
    "-cas",
    "--cas",
    "-modify-index",
    "--if-revision",
    "--if-value",
    "--if",
    "--expect",
    "--prev-value",
)


def advice(word: str, own_options: Iterable[str], line: CommandLine) -> str | None:
    """Return what to use instead of an unknown word, in the shell or a key command."""
    name = word.partition("=")[0]
    if name == "kv" and line.operands:  # consul kv get KEY
        return advice(line.operands[0], own_options, replace(line, operands=line.operands[1:]))
    if not word.startswith("-") or name in ("--export", "--dump", "--import", "--watch"):
        return _for_command(name, line)
    return for_key_option(word, line) or _listed(name, _ADVICE) or similar(name, own_options)


def _for_command(name: str, line: CommandLine) -> str | None:
    option = next((one for one in line.operands if one.startswith("-")), None)
    meant = foreign_commands.key_command_for(name)
    # an option may change which keys are meant, as in: del --prefix old/
    if option and meant and (found := for_key_option(option, replace(line, key_command=meant))):
        return found
    return foreign_commands.advice(name, line)


def for_subcommand(command: str, word: str, own_options: Iterable[str], line: CommandLine) -> str | None:
    """Return what to use instead of an unknown option of a command such as ``copy``."""
    name = word.partition("=")[0]
    if name in _NAMESPACE_OPTIONS and command in _ADVICE_BY_COMMAND:
        target = line.in_namespace(_value_of([name], line) or "NAME").shown_target
        return f"put the namespace in the target, as in {target}"
    if name in _MERGE_OPTIONS and command == "copy":
        return merging(line.operands[0], line)
    return _listed(name, _ADVICE_BY_COMMAND.get(command, {})) or similar(name, own_options)


def merging(source: str, line: CommandLine) -> str:
    """Return the advice for a copy that must keep the keys that only the target has."""
    steps = []
    if not foreign_commands.is_file_name(source):
        steps.append(foreign_commands.export(CommandLine(source), "pairs.jsonl"))
    steps.append(foreign_commands.merging_import(line, "pairs.jsonl" if steps else source))
    return f"to keep the target's other keys, use {' && '.join(steps)}"


def _listed(name: str, table: dict[str, str]) -> str | None:
    return next((text for names, text in table.items() if name in names.split()), None)


def _value_of(names: Sequence[str], line: CommandLine) -> str:
    """Return the value of the first of these options on the command line, or an empty string."""
    for word, following in pairwise([*line.words, ""]):
        name, has_value, value = word.partition("=")
        if name in names:
            return value if has_value else following
    return ""


def _operands(line: CommandLine, *valued: str) -> list[str]:
    """Return the operands without unknown options. The options in ``valued`` take the next word as their value."""
    return [word for before, word in pairwise(["", *line.operands]) if word[:1] != "-" and before not in valued]


def for_key_option(word: str, line: CommandLine) -> str | None:
    """Return the advice for an option that chooses which keys to read or write, or None for any other option."""
    name, _, attached = word.partition("=")
    if name in _NAMESPACE_OPTIONS:
        return _for_namespace(name, line)
    if line.key_command in ("put", "upsert"):
        return _for_write(name, line)
    if name in _PREFIX_OPTIONS:
        return for_prefix(attached or next(iter(_operands(line)), ""), line)
    key = next(iter(_operands(line, name)), "KEY")
    where = f"WHERE key = {quote(key)}"
    value = _value_of([name], line)
    match line.key_command, name:
        case "get", "-field" | "--field":
            return f"use {line.running(f'SELECT value ->> {quote(value)} {where}')} --format raw"
        case "get", "--rev" | "--revision" | "--as-of" if value.isdigit():
            return (
                f"use {line.running(f'SELECT value FROM {line.namespace} AS OF REVISION {value} {where}')} --format raw"
            )
        case "get", "-detailed" | "--detailed" | "--metadata":
            columns = "key, value, key.revision, key.updated_at, key.updated_by, key.ttl"
            return f"use {line.running(f'SELECT {columns} WHERE key = ' + quote(next(iter(_operands(line)), key)))}"
        case "delete", "-f" | "--force" | "--if-exists" | "--ignore-missing":
            keys = ", ".join(map(quote, _operands(line) or ["KEY"]))
            return f"to ignore missing keys, use {line.running(f'DELETE FROM {line.namespace} WHERE key IN ({keys})')}"
    return None


def _for_namespace(option: str, line: CommandLine) -> str:
    chosen = line.in_namespace(_value_of([option], line) or "NAME")
    if not line.key_command:
        return f"put the namespace in the target, as in {chosen.shown_target}"
    operands = _operands(line, option)
    if line.key_command in ("put", "upsert") and operands[1:]:
        operands[1:] = ["VALUE"]
    return f"the namespace is part of the target, so use {chosen.command(line.key_command, *operands)}"


def _for_write(option: str, line: CommandLine) -> str | None:
    key = next(iter(_operands(line, "--file", "-f", "--from-file", *_CAS_OPTIONS[2:])), "KEY")
    if option in ("--file", "-f", "--from-file"):
        return f"use {line.command(line.key_command, key)} < {shlex.quote(_value_of([option], line) or 'FILE')}"
    if option == "--secret":
        statement = f"ALTER NAMESPACE {line.namespace} SET (secret = TRUE)"
        return f"to make all the values in the namespace secret, use {line.running(statement)}"
    if option not in _CAS_OPTIONS:
        return None
    revision = _value_of(["-modify-index", "--if-revision"], line)
    if revision == "0":
        return f"put fails if the key exists, so use {line.command('put', key, 'VALUE')}"
    return foreign_commands.compare_and_set(key, line, revision if revision.isdigit() else "")


def for_prefix(prefix: str, line: CommandLine) -> str:
    """Return the advice for a key command that is meant for all the keys with a prefix."""
    where = f" WHERE key ^= {quote(prefix)}" if prefix else ""
    if line.key_command == "delete":
        # without a prefix, the statement would delete everything
        statement = f"DELETE FROM {line.namespace} WHERE key ^= {quote(prefix or 'PREFIX')}"
        return f"to delete a prefix, use {line.running(statement)}"
    if found := for_format(_value_of(["--format"], line), line, prefix):
        return found
    keys = line.command("keys", *filter(None, [prefix]))
    if (line.key_command == "keys" and "--values" not in line.words) or {"--keys-only", "-keys"} & {*line.words}:
        return f"use {keys}"
    return f"use {line.running(f'SELECT key, value{where}')}, or {keys}"


def for_format(name: str, line: CommandLine, prefix: str = "") -> str | None:
    """Return the advice for an output format that only EXPORT can write, or None for any other name."""
    form = "env" if name.lower() in ("dotenv", "shell", "sh", "export") else name.lower()
    if form not in ("env", "yaml", "toml", "properties"):
        return None
    if "-c" in line.words:
        return f"put a query with two columns inside EXPORT (…) TO '/dev/stdout' FORMAT {form}"
    if form == "env":
        return foreign_commands.as_variables(line, prefix)
    return f"use {foreign_commands.export(line, '/dev/stdout', prefix, form)}"


def similar(word: str, own_options: Iterable[str]) -> str | None:
    """Suggest the option that a misspelled one probably means."""
    names = [option.removeprefix("--") for option in own_options]
    name = word.partition("=")[0]
    if name[1:] in names:  # Go programs accept a single dash
        return f"did you mean -{name}?"
    meant = nearest(name.removeprefix("--"), names) if word.startswith("--") else None
    return f"did you mean --{meant}?" if meant else None
