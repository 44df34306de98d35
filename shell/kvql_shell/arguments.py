"""Parse the command line. This uses ``argparse``, which imports in only 10 ms: every ``kvql -c`` waits for that."""

from __future__ import annotations

import argparse
import os
import re
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NoReturn

import kvql
from kvql.language.names import nearest
from kvql_shell import exits
from kvql_shell.exits import Misuse
from kvql_shell.render import Format

if TYPE_CHECKING:
    from kvql_shell.command_line import CommandLine

SUBCOMMANDS: Final = {
    "run": "run a script",
    "check": "check scripts for errors without running them",
    "fmt": "format scripts",
    "migrate": "apply or undo migrations",
    "schema": "print the statements that recreate a store's schema",
    "ping": "test the connection and the login",
    "copy": "copy a namespace or a whole store, including from Redis",
    "ui": "open the web console for a store or a file",
    "lsp": "run the language server for an editor",
}
KEY_COMMANDS: Final = {
    "get": ("KEY...", "print the value of each key"),
    "put": ("KEY [VALUE]", "store a value under a new key"),
    "upsert": ("KEY [VALUE]", "store a value, replacing any existing one"),
    "delete": ("KEY...", "delete keys"),
    "has": ("KEY...", "check whether all the keys exist"),
    "keys": ("[PREFIX]", "list the keys that start with PREFIX"),
}
_KEY_COMMAND_LIST: Final = [
    f"  kvql TARGET {f'{name} {operands}':<19} {what}" for name, (operands, what) in KEY_COMMANDS.items()
]
_OPERAND_COUNTS: Final = {"KEY...": range(1, sys.maxsize), "KEY [VALUE]": (1, 2), "[PREFIX]": (0, 1)}
_SYNONYMS: Final = {"set": "upsert"}
"""A hint for this command couldn't run as printed, because hints never repeat a value."""
_EPILOG: Final = "\n".join(
    [
        "key commands (for details, run kvql TARGET get --help):",
        *_KEY_COMMAND_LIST,
        "  kvql TARGET exec -- COMMAND     run a program with the keys in its environment",
        "subcommands (to open a folder with one of these names, use a path like ./run):",
        *(f"  kvql {name:<7} {what}" for name, what in SUBCOMMANDS.items()),
        "to access a store from other machines, run: kvql-server start --data FOLDER",
        "",
    ]
)
_SHELL: Final = """\
Open the KVQL shell. TARGET can be a folder, :memory:, a server such as
kvql://user@host:7443/namespace, a Redis server such as redis://localhost:6379/0,
or a name from the configuration file, such as @prod. If you give --user but
no TARGET, kvql connects to localhost:7443.

TARGET can also be a data file. You can then query it without modifying it:
  kvql orders.csv -c 'SELECT city, count(*) GROUP BY city'

If you don't use -c or -f, kvql opens an interactive prompt, or runs the
statements from standard input if that isn't a terminal."""
_KEYS: Final = """\
Read or write keys without writing a statement:

{commands}

Each argument is exactly one key or value. upsert keeps the type of an existing
value. A new value is stored as a string, or as bytes if it isn't UTF-8, unless you
pass --json. If you omit VALUE, it is read from standard input.
Put -- before a key that starts with a dash, or a value that looks like an option.

If a key is missing, get, has and delete exit with code 7."""
_EXEC: Final = """\
Run COMMAND with one snapshot of TARGET's keys added to its environment:
  kvql ./settings exec --prefix web/ -- node server.js

The prefix is removed, and db/host becomes DB_HOST. Strings are passed unchanged,
and other values as JSON. Signals and the exit code pass through.

Nothing runs if no key matches, if two keys have the same name, or if a key would
set a variable that controls how programs are loaded, such as PATH."""
_RUN: Final = """\
Run a script of any size. Use - as FILE to read standard input.

Statements run in order, and each one is committed separately. The script stops
at the first error, including a syntax error. Earlier statements remain in
effect, and the last line of output tells you how many were run."""

_CHECK: Final = """\
Check scripts for errors without running them, and exit with code 4 if there are
any. If FILE is a folder, check all the .kvql and .sql files under it.

A numbered script, such as 002_orders.kvql, is checked in the context of the
earlier scripts in its folder. With --store, applied scripts are skipped."""

_SCHEMA: Final = """\
Print the statements that recreate TARGET's schemas, types, sequences, tables,
indexes and views, in dependency order. The store isn't modified."""

_FMT: Final = """\
Print scripts in the standard format. Only whitespace and the case of keywords
are changed. If FILE is a folder, format all the .kvql and .sql files under it."""

_COPY: Final = """\
Copy a namespace's pairs and definition from SOURCE to TARGET, and verify the
copy. Both are URLs that include a namespace, such as redis://localhost:6379/0
or kvql://ann@localhost/shop. A folder refers to its main namespace. SOURCE can
also be a data file that has keys, such as app.env. Several settings files are
merged recursively, and later files win: kvql copy base.yaml prod.yaml TARGET

If any pairs can't be copied exactly, they are saved to a file along with the
reason, and the exit code is 3. --user and --password-file apply to TARGET. Its
password also serves a SOURCE that has the same server and user."""

_MIGRATE: Final = """\
Apply the pending scripts in FOLDER to TARGET, in numerical order:
001_users.kvql, 002_orders.kvql, ...

Each script runs in its own transaction, which also records the script in a
table. Nothing runs if a script has changed since it was applied.

--undo reverts the most recently applied script and marks it as pending. If later
writes conflict with the undo, nothing is changed. Add --dry-run to test it."""

_UI: Final = """\
Open the web console in your browser. TARGET can be a folder, a data file such as
orders.csv, or the URL of a KVQL or Redis server. Press Ctrl-C to stop.

The console is only accessible from this machine, using the link that is printed.
Each link works once, and a new one is printed after you use it."""


@dataclass
class Arguments:
    """The parsed command line. ``command`` is the name of the subcommand, such as ``run``, or "" for the shell."""

    command: str = ""
    target: str | None = None
    files: list[str] = field(default_factory=list)
    texts: list[tuple[str, str]] = field(default_factory=list)
    """The texts to run: a pair ("-c", TEXT) or ("-f", FILE) for each such option, in the order of the command line."""
    key_command: str = ""
    """The name of a command such as ``get``, which the shell runs instead of any text."""
    operands: list[str] = field(default_factory=list)
    """The arguments of ``key_command``, or the program of ``exec`` with its arguments."""
    prefix: str = ""
    restart: bool = False
    cache: str | None = None
    max_stale: float | None = None
    stop_timeout: float = 10.0
    ttl: str | None = None
    json: bool = False
    default: str | None = None
    form: str | None = None
    no_header: bool = False
    set: list[str] = field(default_factory=list)
    set_json: list[str] = field(default_factory=list)
    set_file: list[str] = field(default_factory=list)
    folders: list[str] = field(default_factory=list)
    limit: list[str] = field(default_factory=list)
    carry_on: bool = False
    strict: bool = False
    preview: bool = False
    ca: str | None = None
    plain_text: bool = False
    read_only: bool = False
    user: str | None = None
    password_file: str | None = None
    password: str | None = None
    application_name: str | None = None
    comment: str | None = None
    create: bool = False
    start: str | None = None
    write: bool = False
    only_check: bool = False
    source: str = ""
    overlays: list[str] = field(default_factory=list)
    """The files that are merged into ``source``."""
    follow: bool = False
    replace: bool = False
    all: bool = False
    allow_empty: bool = False
    source_password_file: str | None = None
    rejected: str = "copy.rejected.jsonl"
    status: bool = False
    dry_run: bool = False
    exit_code: bool = False
    if_revision: str | None = None
    table: str = "kvql_migrations"
    sql: bool = False
    baseline: int | None = None
    accept: int | None = None
    undo: bool = False
    alone: bool = False
    port: int = 0
    no_browser: bool = False
    stdio: bool = False

    @property
    def for_server(self) -> list[str]:
        """The given options that only have an effect on a server."""
        values = {
            "--user": self.user,
            "--password": self.password,
            "--password-file": self.password_file,
            "--ca": self.ca,
            "--plain-text": self.plain_text or None,
        }
        return [option for option, value in values.items() if value is not None]


def parse(words: Sequence[str]) -> Arguments:
    """Parse the command line. Raise ``Misuse`` if it is invalid, and ``SystemExit`` after --help and --version."""
    first = words[0] if words else ""
    if first not in SUBCOMMANDS:
        if (options := _parse_exec(words) or _parse_key_command(words)) is not None:
            return options
        options = _shell().read(words, Arguments())
        name = options.target
        # after an option, the name of a store is no misplaced subcommand: kvql --read-only copy
        if name in SUBCOMMANDS and not os.path.isfile(os.path.join(name, "MANIFEST")):
            raise Misuse(
                f"'{options.target}' is a subcommand and must come first; for a folder, use ./{options.target}"
            )
        return options
    return _PARSERS[first]().read(words[1:], Arguments(first))


def _parse_exec(words: Sequence[str]) -> Arguments | None:
    """Parse a command line such as ``./shop exec -- env``. Return None if it has another command."""
    end = words.index("--") if "--" in words else len(words)
    if "exec" not in words[:end]:
        return None
    parser = _exec()
    options, rest = parser.parse_known_args(list(words[:end]), Arguments("exec"))
    if "exec" not in rest[:2] or rest[0].startswith("-") or (rest[0] in KEY_COMMANDS and not os.path.exists(rest[0])):
        return None
    if rest[0] == "exec" and end == len(words) and os.path.exists("exec"):  # an existing folder may have this name
        return None
    rest.remove("exec")
    options.operands = list(words[end + 1 :])
    if not options.operands:
        raise Misuse("put -- before the program to run; usage: kvql TARGET exec [--prefix P] -- COMMAND")
    if rest and not rest[0].startswith("-"):
        options.target = rest.pop(0)
    if rest:
        parser.refuse(rest, options, words[:end])
    if options.max_stale is not None and options.cache is None:
        raise Misuse("--max-stale requires --cache")
    return options


def _parse_key_command(words: Sequence[str]) -> Arguments | None:
    """Parse a command line such as ``./shop get apples``. Return None if it has no key command."""
    names = {*KEY_COMMANDS, *_SYNONYMS}
    if names.isdisjoint(map(str.lower, words)):
        return None
    parser = _key_commands()
    end = words.index("--") if "--" in words else len(words)
    options, unknown = parser.parse_known_args(list(words[:end]), Arguments())
    rest = [*unknown, *words[end + 1 :]]
    if not rest or (unknown and unknown[0].startswith("-")):
        return None
    if rest[0].lower() not in names or os.path.exists(rest[0]) or options.create:
        options.target = rest.pop(0)  # an existing folder may be called ``keys``
    if not rest or rest[0].lower() not in names:
        return None
    options.key_command = name = _SYNONYMS.get(rest[0].lower(), rest[0].lower())
    options.operands = rest[1:]
    # Only a value may start with a dash, as in -5. A mistyped option must never be stored.
    value_at = None
    if KEY_COMMANDS[name][0] == "KEY [VALUE]":
        value_at = 2 if options.target is None else 3
    for at, word in enumerate(unknown):
        is_value = at == value_at and len(options.operands) == 2
        if re.fullmatch(r"--[a-z][\w-]*(=.*)?" if is_value else r"--?[A-Za-z].*", word):
            from kvql_shell import foreign_options

            known = foreign_options.advice(word, parser.options, _command_line(options, words))
            raise Misuse(f"unknown option {_start_of(word)}; {known or 'if it is a key or a value, put -- before it'}")
    if options.form is not None:
        options.form = _format_option(parser, options, words)
    _check_operands(options, is_escaped=end < len(words))
    return options


def _check_operands(options: Arguments, *, is_escaped: bool) -> None:
    """Refuse operands and options that don't suit a key command. ``is_escaped`` means that the line contains ``--``."""
    name = options.key_command
    operands = options.operands
    synopsis = KEY_COMMANDS[name][0]
    is_write = synopsis == "KEY [VALUE]"
    if is_write and operands and not is_escaped and all(re.match(r"[A-Z][A-Z0-9_]*=[^=]", one) for one in operands):
        meant = _command_line(options).command(name, operands[0].partition("=")[0], "VALUE")
        raise Misuse(
            f"the key and the value are separate arguments, so use {meant}; if the key has an =, put -- before it"
        )
    if len(operands) not in _OPERAND_COUNTS[synopsis]:
        advice = "; put quotes around an argument that contains spaces" if operands else ""
        if is_write and len(operands) == 4 and operands[2].upper() == "EX" and operands[3].isdigit():
            advice = f"; instead of EX, use --ttl {operands[3]}"
        elif name == "get":
            advice = f"; to print all the pairs, use {_command_line(options).running('SHOW DATA')}"
        raise Misuse(f"usage: kvql TARGET {name} {synopsis}{advice}")
    if options.ttl is not None and not is_write:
        raise Misuse("--ttl only applies to put and upsert")
    if options.json and not is_write:
        raise Misuse("--json only applies to put and upsert; for JSON output, use --format json")
    if options.default is not None and (name != "get" or len(operands) > 1):
        raise Misuse("--default only applies to get with a single key")


def _command_line(options: Arguments, words: Sequence[str] = ()) -> CommandLine:
    from kvql_shell.command_line import CommandLine

    return CommandLine(options.target, options.key_command, options.operands, words)


def _format_option(parser: _Parser, options: Arguments, words: Sequence[str]) -> Format:
    """Return the format of ``--format``. The error for a settings format, such as ``env``, says how to export it."""
    assert options.form is not None
    try:
        return format_named(options.form)
    except Misuse as e:
        from kvql_shell import foreign_options

        prefix = options.operands[0] if options.operands else ""
        if known := foreign_options.for_format(options.form, _command_line(options, words), prefix):
            raise Misuse(f"unknown format {options.form}; {known}") from None
        parser.error(str(e))


def _start_of(argument: str) -> str:
    """Return an unknown argument up to its first space or ``=``. The rest may be a secret."""
    return re.sub(r"(?s)([\s=]).+", r"\1…", argument)


def format_named(name: str) -> Format:
    """Return the output format with this name. Raise ``Misuse`` if the name is unknown."""
    try:
        return Format(name.lower())
    except ValueError:
        meant = nearest(name, list(Format))
        hint = f" did you mean {meant}?" if meant else ""
        raise Misuse(f"unknown format {name};{hint} the formats are {', '.join(Format)}") from None


class _SingleValue(argparse.Action):
    """Store the value of an option, and refuse a different second one, which argparse would silently prefer."""

    _is_given = False

    def __call__(self, parser: argparse.ArgumentParser, namespace: Any, values: Any, option: str | None = None) -> None:
        # a later --format only changes how the result looks, and may override the one in a shell alias
        if option not in (None, "--format") and self._is_given and values != getattr(namespace, self.dest):
            advice = "; run the command once for each prefix" if option == "--prefix" else ""
            if advice and namespace.command == "exec":
                advice = (
                    "; let one command run the other: kvql TARGET exec --prefix A -- kvql TARGET exec --prefix B -- …"
                )
            raise Misuse(f"{option} can only be given once{advice}")
        self._is_given = True
        setattr(namespace, self.dest, values)


class _Parser(argparse.ArgumentParser):
    def __init__(self, name: str, description: str, epilog: str = "", *, add_help: bool = True) -> None:
        super().__init__(
            name,
            add_help=add_help,
            description=description,
            epilog=epilog + exits.HELP,
            formatter_class=argparse.RawDescriptionHelpFormatter,
            allow_abbrev=False,
            argument_default=argparse.SUPPRESS,
        )
        self.register("action", None, _SingleValue)

    @property
    def options(self) -> list[str]:
        """The long options that --help lists."""
        shown = [action for action in self._actions if action.help != argparse.SUPPRESS]
        return [option for action in shown for option in action.option_strings if option.startswith("--")]

    def error(self, message: str) -> NoReturn:
        raise Misuse(f"{message}\n{self.format_usage().strip()}\ntry: {self.prog} --help")

    def read(self, words: Sequence[str], options: Arguments) -> Arguments:
        """Fill in the options. Raise ``Misuse`` for a surplus word, with advice if the mistake is a usual one."""
        _, surplus = self.parse_known_args(list(words), options)
        if options.command == "copy" and surplus and not any(word.startswith("-") for word in surplus):
            # argparse can't collect several sources if there are options between them
            *options.overlays, options.target = options.target or "", *surplus
            return options
        if options.form is not None:
            options.form = _format_option(self, options, words)
        if surplus:
            self.refuse(surplus, options, words)
        return options

    def refuse(self, surplus: list[str], options: Arguments, words: Sequence[str]) -> NoReturn:
        """Raise ``Misuse`` for the words that the parser hasn't recognized."""
        from kvql_shell import foreign_options
        from kvql_shell.command_line import CommandLine

        first = surplus[0]
        message = f"unrecognized arguments: {_start_of(first)}"
        line = CommandLine(options.target, operands=surplus[1:], words=words)
        if "--set" in words and re.match(r"\w+=", first):
            raise Misuse(f"{message}; put --set before each parameter")
        if not options.command:
            _refuse_misplaced(first, line)
        if options.command in ("", "run"):
            known = foreign_options.advice(first, self.options, line)
        else:
            line = CommandLine(options.target, operands=[options.source], words=words)
            known = foreign_options.for_subcommand(options.command, first, self.options, line)
        if known:
            raise Misuse(f"{message}; {known}")
        if not options.command and not first.startswith("-") and (len(surplus) > 1 or " " in first):
            message += "; to run a statement, put it in quotes after -c"
        self.error(message)


def _refuse_misplaced(first: str, line: CommandLine) -> None:
    """Raise ``Misuse`` if a word that the shell hasn't recognized belongs somewhere else on the command line."""
    from kvql_shell import foreign_options

    if re.fullmatch(r"[^-].*\.(kvql|sql)", first) and line.target != "import":
        message = f"unrecognized arguments: {_start_of(first)}"
        raise Misuse(f"{message}; for a script, use kvql TARGET -f FILE, kvql check FILE or kvql fmt FILE")
    if first in KEY_COMMANDS and line.target != "kv":
        raise Misuse(f"{first} doesn't support all of these options; try: kvql TARGET {first} --help")
    if first in ("ping", "schema", "ui"):
        raise Misuse(f"{first} is a subcommand and must come first; use kvql {first} {line.shown_target}")
    name = line.target or ""
    if not name.isalpha() or os.path.exists(name):
        return
    # What the parser took for the target is a command, as in: kvql diff A B
    operands = [first, *line.operands]
    target = next(
        (one for one in operands if "://" in one or one.startswith(("@", "kvql+")) or os.path.isdir(one)), None
    )
    if target is not None:
        operands.remove(target)
    if known := foreign_options.advice(
        name, (), replace(line, target=target or os.environ.get("KVQL_URL"), operands=operands)
    ):
        raise Misuse(f"unknown command {name}; {known}")


class _Completion(argparse.Action):
    """Print the command that makes bash complete the words of this program. They come from the lists of options."""

    def __call__(self, parser: argparse.ArgumentParser, namespace: Any, values: Any, option: str | None = None) -> None:
        options = [option for make in (_shell, _key_commands, _exec, *_PARSERS.values()) for option in make().options]
        words = sorted({*SUBCOMMANDS, *KEY_COMMANDS, "exec", *Format, *options})
        sys.stdout.write(f"complete -o default -W '{' '.join(words)}' kvql\n")
        parser.exit()


def _connection(parser: _Parser) -> None:
    add = parser.add_argument
    add("--ca", metavar="FILE", help="the CA certificate to trust (or set KVQL_CA)")
    add("--plain-text", action="store_true", help="connect to a local server without TLS")
    user = add("--user", "--username", metavar="NAME", help="log in as this user instead of the one in TARGET")
    user.option_strings = ["--user"]  # both spellings work, but --help only shows this one
    add("--password-file", metavar="FILE", help="read the password from FILE, mode 0600 (or set KVQL_PASSWORD)")
    add("--password", help=argparse.SUPPRESS)


def _origin(parser: _Parser) -> None:
    add = parser.add_argument
    add("--application-name", metavar="NAME", help="the application name to record with each commit")
    add("--comment", metavar="TEXT", help="the default comment to record with each commit")


def _scripts(parser: _Parser) -> None:
    add = parser.add_argument
    add("--set", action="append", metavar="NAME=VALUE", help="set the parameter :NAME; may be repeated")
    add(
        "--set-json",
        action="append",
        metavar="NAME=JSON",
        help="set :NAME to JSON; @FILE reads a file and @- reads standard input",
    )
    add(
        "--set-file",
        action="append",
        metavar="NAME=FILE",
        help="set :NAME to the contents of FILE (- for standard input)",
    )
    add(
        "--files",
        dest="folders",
        action="append",
        type=_folder,
        metavar="FOLDER",
        help="also let scripts read files in FOLDER; may be repeated",
    )
    add("--strict", action="store_true", help="treat warnings about wrong results or rejected rows as errors")


def _folder(name: str) -> str:
    path = os.path.expanduser(name)
    if not os.path.isdir(path):
        raise argparse.ArgumentTypeError(f"{name!r} is not a folder")
    return path


def _guard(text: str) -> str:
    if not re.fullmatch(r"[0-9]{1,18}|[0-9]{21,38}", text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a value from --dry-run, or a revision number")
    return text


def _not_empty(text: str) -> str:
    if not text:
        raise argparse.ArgumentTypeError("the value is empty; check for an unset shell variable")
    return text


def _seconds(text: str) -> float:
    from kvql.values.intervals import parse_interval, to_interval_micros

    with suppress(kvql.Error):
        micros = to_interval_micros(parse_interval(f"{text}s" if text[-1:].isdigit() and ":" not in text else text))
        if micros > 0:
            return micros / 1_000_000
    raise argparse.ArgumentTypeError(f"{text!r} is not a duration, such as 60s, 15m or 7d")


def _statements(parser: _Parser) -> None:
    add = parser.add_argument
    add(
        "--format",
        dest="form",
        metavar="NAME",
        help=f"the output format: {', '.join(Format)}; default: table on a terminal, otherwise tsv",
    )
    add("--no-header", action="store_true", help="omit the column names (table, csv, tsv)")
    _scripts(parser)
    add("--read-only", action="store_true", help="open the store without modifying any files")
    add("--continue", dest="carry_on", action="store_true", help="continue after errors")
    add("--preview", action="store_true", help="run in one transaction, print the changes, and roll back")


def _own_store(parser: _Parser) -> None:
    parser.add_argument("--create", action="store_true", help="create the store if it doesn't exist")
    parser.add_argument(
        "--limit",
        action="append",
        metavar="NAME=VALUE",
        help="set a resource limit in embedded mode, such as memory_bytes=1GB or statement_timeout_s=30",
    )


def _shell() -> _Parser:
    parser = _Parser("kvql", _SHELL, _EPILOG)
    parser.add_argument("target", nargs="?", metavar="TARGET")
    text = partial(parser.add_argument, action="append", dest="texts")
    text("-c", type=lambda s: ("-c", s), metavar="TEXT", help="run the statements in TEXT and exit; may be repeated")
    text(
        "-f", type=lambda s: ("-f", s), metavar="FILE", help="run the statements in FILE (- is standard input) and exit"
    )
    _own_store(parser)
    _statements(parser)
    _origin(parser)
    _connection(parser)
    parser.add_argument("--completion", action=_Completion, nargs=0, help="print the Bash completion command")
    parser.add_argument("--version", action="version", version=f"kvql {kvql.__version__}", help="show the version")
    return parser


def _key_commands() -> _Parser:
    """Return a parser that only has long options, so that it leaves values such as ``-hello`` alone."""
    parser = _Parser("kvql TARGET COMMAND", _KEYS.format(commands="\n".join(_KEY_COMMAND_LIST)), add_help=False)
    add = parser.add_argument
    add("--help", action="help", help="show this help message and exit")
    add("--json", action="store_true", help="with put or upsert, read VALUE as JSON, such as 5, false or [1]")
    add("--default", metavar="TEXT", help="with get, print TEXT if the key doesn't exist")
    add("--ttl", metavar="DURATION", help="with put or upsert, make the pair expire after a time such as 60s")
    add("--format", dest="form", metavar="NAME", help="print rows in this format")
    add("--no-header", action="store_true", help="omit the column names (table, csv, tsv)")
    add("--read-only", action="store_true", help="open the store without modifying any files")
    _own_store(parser)
    _origin(parser)
    _connection(parser)
    return parser


def _exec() -> _Parser:
    parser = _Parser("kvql TARGET exec", _EXEC, add_help=False)
    parser.usage = "kvql TARGET exec [OPTION...] -- COMMAND [ARGUMENT...]"
    add = parser.add_argument
    add("--help", action="help", help="show this help message and exit")
    add("--prefix", type=_not_empty, metavar="P", help="only pass the keys that start with P")
    add("--restart", action="store_true", help="restart the program with SIGTERM after each change")
    add("--stop-timeout", type=_seconds, metavar="DURATION", help="kill it if stopping takes longer (default: 10s)")
    add("--cache", type=_not_empty, metavar="FILE", help="save the keys in FILE, and use it if the server is down")
    add("--max-stale", type=_seconds, metavar="DURATION", help="don't start from a cache file that is older than this")
    add("--read-only", action="store_true", help="open the store without modifying any files")
    _connection(parser)
    return parser


def _run() -> _Parser:
    parser = _Parser("kvql run", _RUN)
    parser.add_argument("files", nargs=1, metavar="FILE")
    parser.add_argument("target", nargs="?", metavar="TARGET")
    parser.add_argument(
        "--from",
        dest="start",
        metavar="LINE",
        help="resume at this line, skipping earlier statements except USE and LET",
    )
    _own_store(parser)
    _statements(parser)
    _origin(parser)
    _connection(parser)
    return parser


def _check() -> _Parser:
    parser = _Parser("kvql check", _CHECK)
    parser.add_argument("files", nargs="+", metavar="FILE")
    parser.add_argument("--store", dest="target", metavar="TARGET", help="also check names against this store")
    _numbered(parser)
    _connection(parser)
    return parser


def _records(parser: _Parser) -> None:
    parser.add_argument("--table", metavar="NAME", help="the table that records migrations (default: kvql_migrations)")


def _numbered(parser: _Parser) -> None:
    _records(parser)
    parser.add_argument("--alone", action="store_true", help="check each numbered script independently")


def _schema() -> _Parser:
    parser = _Parser("kvql schema", _SCHEMA)
    parser.add_argument("target", nargs="?", metavar="TARGET")
    _records(parser)
    _connection(parser)
    return parser


def _fmt() -> _Parser:
    parser = _Parser("kvql fmt", _FMT)
    parser.add_argument("files", nargs="+", metavar="FILE")
    parser.add_argument("-w", "--write", action="store_true", help="rewrite the files instead of printing them")
    parser.add_argument(
        "--check",
        dest="only_check",
        action="store_true",
        help="list the files that need formatting, and exit with code 4 if there are any",
    )
    return parser


def _migrate() -> _Parser:
    parser = _Parser("kvql migrate", _MIGRATE)
    parser.add_argument("files", nargs=1, metavar="FOLDER")
    parser.add_argument("target", nargs="?", metavar="TARGET")
    only = parser.add_mutually_exclusive_group().add_argument
    only("--status", action="store_true", help="list the scripts as applied, pending, changed or missing")
    only("--dry-run", action="store_true", help="run the pending scripts in one transaction, and roll it back")
    only("--preview", action="store_true", help="like --dry-run, but print the changes that the scripts would make")
    only("--baseline", type=int, metavar="NUMBER", help="record the scripts up to NUMBER without running them")
    only("--accept", type=int, metavar="NUMBER", help="accept a change to an applied script without running it")
    parser.add_argument("--undo", action="store_true", help="undo the last applied script, including its data changes")
    parser.add_argument("--sql", action="store_true", help="include numbered scripts that end in .sql")
    _records(parser)
    parser.add_argument(
        "--format", dest="form", choices=[str(f) for f in Format], metavar="NAME", help="the output format"
    )
    _scripts(parser)
    _own_store(parser)
    _origin(parser)
    _connection(parser)
    return parser


def _ping() -> _Parser:
    parser = _Parser("kvql ping", "Log in to TARGET, run one statement, and print how long each step took.")
    parser.add_argument("target", nargs="?", metavar="TARGET")
    _connection(parser)
    return parser


def _copy() -> _Parser:
    parser = _Parser("kvql copy", _COPY)
    parser.add_argument("source", metavar="SOURCE...")
    parser.add_argument("target", metavar="TARGET")
    add = parser.add_argument
    add("--follow", action="store_true", help="keep copying changes until you press Enter or send SIGTERM")
    add("--replace", action="store_true", help="overwrite TARGET, deleting pairs that aren't in SOURCE")
    add("--prefix", type=_not_empty, metavar="P", help="only copy, overwrite and delete keys that start with P")
    add("--all", action="store_true", help="copy every namespace that you can read, keeping its name")
    add("--allow-empty", action="store_true", help="allow an empty SOURCE; with --replace, this empties TARGET")
    add("--dry-run", action="store_true", help="print the differences without changing anything")
    add("--exit-code", action="store_true", help="with --dry-run, exit with code 6 if there are differences")
    add(
        "--format",
        dest="form",
        choices=[str(f) for f in Format],
        metavar="NAME",
        help="the output format for --dry-run",
    )
    add("--strict", action="store_true", help="copy everything in one commit, or nothing")
    add(
        "--if-revision",
        type=_guard,
        metavar="N",
        help="only apply the changes that --dry-run showed when it printed N, in one commit",
    )
    add("--source-password-file", metavar="FILE", help="read the password for SOURCE from FILE, mode 0600")
    add("--rejected", metavar="FILE", help="where to save rejected pairs (default: copy.rejected.jsonl)")
    _own_store(parser)
    _origin(parser)
    _connection(parser)
    return parser


def _ui() -> _Parser:
    parser = _Parser("kvql ui", _UI)
    add = parser.add_argument
    add("target", nargs="?", metavar="TARGET")
    add("--port", type=int, metavar="PORT", help="the port to listen on (default: any free port)")
    add("--no-browser", action="store_true", help="print the link without opening a browser")
    add("--read-only", action="store_true", help="open the store without modifying any files")
    _own_store(parser)
    _connection(parser)
    return parser


def _lsp() -> _Parser:
    parser = _Parser("kvql lsp", "Run a language server (LSP) on standard input and output.")
    add = parser.add_argument
    add("--store", dest="target", metavar="TARGET", help="also check and complete names from this store")
    add("--stdio", action="store_true", help="use standard input and output, which is the default")
    _numbered(parser)
    _connection(parser)
    return parser


_PARSERS: Final[dict[str, Callable[[], _Parser]]] = {
    "run": _run,
    "check": _check,
    "fmt": _fmt,
    "migrate": _migrate,
    "schema": _schema,
    "ping": _ping,
    "copy": _copy,
    "ui": _ui,
    "lsp": _lsp,
}
