"""Name KVQL's equivalent for an option or a command of redis-cli, etcdctl, Consul, psql or a similar tool."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from kvql.errors import Error
from kvql.language.names import nearest, sql_table
from kvql.support.redaction import redact
from kvql.transport.target import parse_target
from kvql.values import quote

_ADVICE: Final = {
    "--json": "use --format json",
    "--csv": "use --format csv",
    "--raw --print-value-only": "use --format raw, or kvql TARGET get KEY",
    "-o --output -w --write-out": "use --format NAME, as in --format json",
    "-t --tuples-only --skip-column-names --noheader": "use --no-header",
    "-A --no-align": "use --format tsv",
    "-At -tA -Atq -qAt -Atc -tAc": "use --format tsv --no-header",
    "--dry-run --dryrun --diff": "to see the changes without making them, use kvql TARGET --preview -c STATEMENT",
    "--scan --pattern --keys-only -keys": "to list keys, use kvql TARGET keys [PREFIX]",
    "-e --execute --command --eval --query --sql": "to run a statement, use -c TEXT",
    "--file --pipe": "to run a script, use -f FILE",
    "-x --stdin": "to read a value from standard input, use kvql TARGET upsert KEY < FILE",
    "--ex --expire --expires --lease": "use --ttl DURATION with put or upsert",
    "--nx --if-not-exists": "use kvql TARGET put, which never replaces a value",
    "--host -p --port --endpoints -http-addr --url --uri -d --dbname --database --db -n --namespace": (
        "put the server and the namespace in the target, as in kvql://user@host:7443/namespace"
    ),
    "-a --pass -token --token": "set KVQL_PASSWORD, or use --password-file FILE",
    "-u -U": "use --user NAME",
    "--cacert --ca-file -ca-file": "use --ca FILE",
}
_PREFIX_OPTIONS: Final = ("--prefix", "-recurse", "--recurse", "--recursive", "-r")
_REDIS_COMMANDS: Final = "ttl pttl expire persist incr incrby decr decrby type rename mget dbsize"
"""The commands that are translated. None of them takes a value, which the advice would repeat."""


@dataclass(frozen=True)
class CommandLine:
    """The parts of a command line from which advice builds a command that runs as printed."""

    target: str | None
    key_command: str = ""
    operands: Sequence[str] = ()
    form: str | None = None

    @property
    def shown_target(self) -> str:
        """The target as a word for the shell, or a placeholder if it is missing or contains a password."""
        return shlex.quote(self.target) if self.target and redact(self.target) == self.target else "TARGET"

    @property
    def is_folder(self) -> bool:
        return bool(self.target) and not (self.target or "").startswith(("@", "kvql+")) and ":" not in self.shown_target

    @property
    def namespace(self) -> str:
        """The target's namespace as a statement spells it, or a placeholder. A guess could name other data."""
        with suppress(Error):
            if name := "main" if self.is_folder else parse_target(self.target or "").namespace:
                return sql_table(name)
        return "NAMESPACE_NAME"

    def running(self, statement: str) -> str:
        """Return the command that runs a statement on the target."""
        needs_escapes = not set(statement).isdisjoint('"$`\\!')
        text = shlex.quote(statement) if needs_escapes else f'"{statement}"'
        return f"kvql {self.shown_target} -c {text}"


def advice(word: str, own_options: Iterable[str], line: CommandLine) -> str | None:
    """Return what to use instead of an unknown word."""
    name, _, attached = word.partition("=")
    operands = [one for one in (attached, *line.operands) if one and not one.startswith("-")]
    if found := _for_option(name, operands, line) or _for_command(name.lower(), operands, line):
        return found
    for names, text in _ADVICE.items():
        if name in names.split():
            return text
    return similar(name, own_options)


def _for_option(name: str, operands: list[str], line: CommandLine) -> str | None:
    if name in ("-field", "--field") and line.key_command == "get":
        field, key = operands if len(operands) == 2 else ("FIELD", "KEY")
        return f"use {line.running(f'SELECT value ->> {quote(field)} WHERE key = {quote(key)}')} --format raw"
    if name not in _PREFIX_OPTIONS or line.key_command in ("put", "upsert"):
        return None
    prefix = operands[0] if operands else "PREFIX"
    where = f"WHERE key ^= {quote(prefix)}"
    if line.key_command == "delete":
        return f"to delete a prefix, use {line.running(f'DELETE FROM {line.namespace} {where}')}"
    if line.form == "env":
        export = line.running(f"EXPORT {where} TO 'settings.env'")
        program = f"kvql {line.shown_target} exec --prefix {shlex.quote(prefix)} -- COMMAND"
        return f"to write a .env file, use {export}; to set a program's variables, use {program}"
    return f"use kvql {line.shown_target} keys {shlex.quote(prefix)}, or {line.running(f'SELECT key, value {where}')}"


def _for_command(name: str, operands: list[str], line: CommandLine) -> str | None:
    first = operands[0] if operands else ""
    match name:
        case "export" | "dump" | "--export" | "--dump":
            from kvql.files.formats import is_named_like_data, of_settings

            is_file = is_named_like_data(first) or of_settings(first) or first.endswith(".kvql")
            where = f" WHERE key ^= {quote(first)}" if first and not is_file else ""
            return f"use {line.running(f'EXPORT{where} TO ' + quote(first if is_file else 'data.jsonl'))}"
        case "import" | "load" | "--import":
            path = quote(first.removeprefix("@") or "data.json")
            return f"use {line.running(f'IMPORT FROM {path}')}, or kvql copy FILE TARGET"
        case "watch" | "--watch":
            statement = f"WATCH WHERE key ^= {quote(first)}" if first else "WATCH"
            return f"use {line.running(statement)}, or kvql TARGET exec --restart -- COMMAND"
        case "history" if first:
            versions = f"SELECT key.revision, key.updated_at, value FROM HISTORY OF {line.namespace}"
            return f"use {line.running(f'{versions} WHERE key = {quote(first)} ORDER BY key.revision')}"
        case "history":
            return f"use {line.running('SHOW HISTORY')}"
        case "backup":
            folder = line.shown_target if line.is_folder else "STORE_FOLDER"
            return f"use kvql-server backup {folder} {shlex.quote(first or 'DESTINATION')}"
    if name not in _REDIS_COMMANDS.split():
        return None
    from kvql.hints.translation import of_command

    words = [json.dumps(one, ensure_ascii=False) for one in line.operands]
    found = of_command(" ".join([name, *words]), "main")
    return found if found is None or isinstance(found, str) else f"use {line.running(found.statement)}"


def similar(word: str, own_options: Iterable[str]) -> str | None:
    """Suggest the option that a misspelled one probably means."""
    names = [option.removeprefix("--") for option in own_options]
    meant = nearest(word.partition("=")[0].removeprefix("--"), names) if word.startswith("--") else None
    return f"did you mean --{meant}?" if meant else None
