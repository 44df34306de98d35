"""The command ``kvql`` and its subcommands.

To keep ``kvql -c 'GET a'`` fast, import large modules only where they are needed: prompt_toolkit for a prompt, gRPC for
the address of a server, the parser for a statement.
"""

from __future__ import annotations

import errno
import os
import stat
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from kvql.errors import Error
from kvql.protocol.origin import first_claims
from kvql_shell import UNSET_AT_START, arguments, config, exits
from kvql_shell.arguments import Arguments
from kvql_shell.config import Config
from kvql_shell.display.output import Output
from kvql_shell.display.progress import Progress
from kvql_shell.exits import Misuse
from kvql_shell.render import terminal_text
from kvql_shell.session import Access, Session

if TYPE_CHECKING:
    from kvql.scripts.given_names import GivenNames
    from kvql_shell.commands.dispatch import Shell
    from kvql_shell.scripts.script import Runner


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command ``kvql`` and return its exit code.

    If ``argv`` is None, end the process with this code instead.
    """
    if argv is not None:
        return _main(argv)
    code = _main(sys.argv[1:])
    try:
        sys.stdout.flush()
        sys.stderr.flush()
    except BrokenPipeError:
        code = code or exits.PIPE_CLOSED
    # End the process at once, because all files and connections are closed. A normal exit of Python takes 50 ms longer.
    os._exit(code)


def _main(argv: Sequence[str]) -> int:
    _open_missing_streams()
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # hide the warnings that gRPC prints when the process forks
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")  # or numpy starts a busy thread for each core, for nothing
    try:
        options = arguments.parse(argv)
        code = _COMMANDS[options.command](options)
        sys.stdout.flush()
        return code
    except SystemExit as e:  # ``argparse`` raises SystemExit after --help and --version
        return int(e.code or 0)
    except KeyboardInterrupt:
        return exits.INTERRUPTED
    except Misuse as e:
        print(f"kvql: {e}", file=sys.stderr)
        return exits.USAGE
    except Error as e:  # this is an error of the connection; ``script.Runner`` has already printed errors of statements
        Output.standard(None).error(e)
        return exits.code(e)
    except OSError as e:
        if e.errno == errno.ENOMEM:
            raise
        # discard the rest of the output: the interpreter writes it at exit, and would raise a second error
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        # Windows reports a closed pipe with EINVAL
        if isinstance(e, BrokenPipeError) or (os.name == "nt" and e.errno == errno.EINVAL and not e.filename):
            return exits.PIPE_CLOSED
        print(f"kvql: {e.filename or 'standard output'}: {e.strerror}", file=sys.stderr)
        return exits.USAGE


def _open_missing_streams() -> None:
    """Replace standard streams that are closed, as after ``kvql >&-``, by the empty device."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode, encoding="utf-8"))  # noqa: SIM115 - open until the process ends


# ── kvql ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def _shell(options: Arguments) -> int:
    settings = config.load(os.environ)
    if options.key_command:
        return _key_command(options, settings)
    output = _output(options, settings, settings.pager)
    from kvql_shell.scripts import script, sources

    interactive = not options.texts and sys.stdin.isatty() and sys.stdout.isatty()
    if options.preview and not options.texts and sys.stdin.isatty():
        raise Misuse("--preview requires -f FILE or -c TEXT; at the prompt, use SHOW DIFF TRANSACTION")
    parameters = script.given_parameters(options)
    texts = [sources.argument(text) if option == "-c" else sources.opener(text) for option, text in options.texts]
    names = None if interactive else _checked_names(parameters, options.texts or [("-f", sources.STANDARD_INPUT)])
    file = _data_file(options, settings)
    if file is not None and not texts and _is_standard_input(file):
        raise Misuse(f'cannot read both data and statements from standard input; use -c: kvql {file} -c "SELECT …"')
    access = _access(options if file is None else replace(options, target=config.MEMORY), settings, output)
    if interactive:
        access = _for_person(access, output)
    with _session(access, options, output) as session:
        if file is not None:
            from kvql_shell.scripts.data_file import Opened

            session.file = Opened(file, session.client, output, is_strict=options.strict)
        if interactive:
            from kvql_shell.commands.dispatch import Shell

            return _prompt(
                Shell(
                    session,
                    output,
                    parameters,
                    vi=settings.editing_mode == "vi",
                    multi_line=settings.multi_line,
                    folders=options.folders,
                )
            )
        runner = _runner(session, options, output, parameters)
        runner.given_names = names
        for opener in texts or [sources.standard_input()]:
            with opener as text:
                if runner.run(text).ended:
                    break
        if session.file is not None and not options.preview:
            session.file.report_changes(output)
        return runner.end()


def _key_command(options: Arguments, settings: Config) -> int:
    from kvql_shell.subcommands import key_commands

    _check_named(options.target, "TARGET")
    if not config.target(options.target, os.environ, settings).named:
        raise Misuse(f"no target given; usage: kvql TARGET {options.key_command} …")
    output = _output(options, settings)
    file = _data_file(options, settings)
    is_write = options.key_command in ("put", "upsert")
    if file is not None and (is_write or options.key_command == "delete"):
        raise Misuse(f"{file} is a data file, which kvql {options.key_command} cannot modify")
    access = _access(options if file is None else replace(options, target=config.MEMORY), settings, output)
    if not (is_write or options.create):
        access.target.check_exists()  # a mistyped path must not look like a missing key
    # Read standard input before opening the store, which the command that feeds the pipe may need.
    statement = key_commands.statement_of(options, output)
    with _session(access, options, output) as session:
        if file is not None:
            from kvql_shell.scripts.data_file import Opened

            session.file = Opened(file, session.client, output)
        return key_commands.run(session.client, statement, options, output)


def _exec(options: Arguments) -> int:
    from kvql_shell.subcommands import exec_command, exec_environment

    settings = config.load(os.environ)
    _check_named(options.target, "TARGET")
    target = config.target(options.target, os.environ, settings)
    if not target.named:
        raise Misuse("no target given; usage: kvql TARGET exec -- COMMAND")
    output = Output.standard(None)
    file = _data_file(options, settings)
    access = _access(options if file is None else replace(options, target=config.MEMORY), settings, output)
    access.target.check_exists()
    inherited = exec_environment.inherited(os.environ, target)
    for name in UNSET_AT_START:
        inherited.pop(name, None)
    return exec_command.run(exec_command.open_settings(access, options, file, output), inherited, options, output)


def _data_file(options: Arguments, settings: Config) -> str | None:
    """Return the path of the regular file or pipe that the command line names instead of a store, or None."""
    path = os.path.expanduser(options.target or "")
    is_file = _is_file(path) and config.target(options.target, {}, settings).text == options.target
    return path if is_file and config.Target(path).parsed.kind == "folder" else None


def _is_file(path: str) -> bool:
    """Return whether a path is a regular file or a pipe, such as ``/dev/stdin`` or ``<(zcat a.gz)``."""
    try:
        mode = os.stat(path).st_mode
    except (OSError, ValueError):
        return False
    return stat.S_ISREG(mode) or stat.S_ISFIFO(mode)


def _is_standard_input(path: str) -> bool:
    try:
        return os.path.samestat(os.stat(path), os.fstat(sys.stdin.fileno()))
    except (OSError, ValueError):
        return False


def _prompt(shell: Shell) -> int:
    if terminal_text.is_dumb():
        from kvql_shell.prompt.plain import loop as plain_loop

        return plain_loop(shell)
    from kvql_shell.prompt.repl import loop

    return loop(shell)


# ── shared by several commands ────────────────────────────────────────────────────────────────────────────────────


def _access(options: Arguments, settings: Config, output: Output) -> Access:
    """Return the store's address, the user and the password.

    They come from the options, the environment and the configuration file.
    """
    from kvql.transport.target import SERVER_HINT

    _check_named(options.target, "TARGET")
    chosen = config.target(options.target, os.environ, settings)
    unused = ", ".join(options.for_server)
    ca = options.ca or os.environ.get("KVQL_CA") or settings.ca
    is_default_server = not chosen.named and options.target is None and bool(options.user)
    if is_default_server:
        from kvql_shell import default_server

        chosen = config.Target(default_server.URL)
        if not options.plain_text:
            ca = ca or default_server.certificate()
    if not chosen.named:
        if unused:
            raise Misuse(f"login options were given without a server to connect to ({unused}); {SERVER_HINT}")
        output.info("NOTICE: no target given: using an in-memory store, which is discarded on exit (see kvql --help)")
    if chosen.is_missing:
        if not options.create:
            from kvql_shell.guesses import refusal

            raise Misuse(refusal(chosen.text))
        chosen = config.Target(os.path.join(os.curdir, os.path.expanduser(chosen.text)))
    if chosen.parsed.kind == "folder" and _is_file(chosen.parsed.place):
        from kvql_shell.guesses import not_a_store

        raise Misuse(not_a_store(chosen.parsed.place, options.files[0] if options.files else None))
    if unused and chosen.parsed.kind in ("folder", "memory"):
        output.warning(f"{chosen.text} is not a server, so these login options are ignored: {unused}")
    is_redis = chosen.parsed.kind == "redis"
    if options.password is not None or (options.target == chosen.text and chosen.holds_password):
        other = "REDISCLI_AUTH" if is_redis else "KVQL_PASSWORD"
        output.warning(f"a password on the command line is visible to other users; use {other} or --password-file")
    # The default password is meant neither for a Redis, which has other users, nor for a URL that has its own.
    defaults = ({}, Config()) if is_redis or chosen.holds_password else (os.environ, settings)
    return Access(
        chosen,
        user=options.user,
        password=config.password(options.password_file, options.password, *defaults),
        ca=ca,
        is_default_server=is_default_server,
        plain_text=options.plain_text,
        read_only=options.read_only,
        limits={name: value for name, _, value in (one.partition("=") for one in options.limit)},
        tell=None if options.create else lambda text: output.info(f"NOTICE: {text}"),
        claims=first_claims(options.application_name, options.comment, f"kvql {options.command}".strip()),
    )


@contextmanager
def _session(access: Access, options: Arguments, output: Output, *, is_dry: bool = False) -> Iterator[Session]:
    """Connect to the store. A preview or a dry run doesn't create one, but uses an empty store in memory instead."""
    parsed = access.target.parsed
    if options.preview:
        from kvql_shell.scripts import preview

        preview.check_options(options, output)
    is_missing = (is_dry or options.preview) and access.target.is_new
    if is_missing:
        output.info(f"NOTICE: {parsed.place} does not contain a store yet")
        access = replace(access, target=config.Target(config.MEMORY))
    with closing(Session(access)) as session:
        if is_missing and parsed.namespace:
            session.client.namespace = parsed.namespace
        yield session


def _runner(
    session: Session, options: Arguments, output: Output, parameters: dict[str, Any], progress: Progress | None = None
) -> Runner:
    """Return a runner for the scripts on the command line. With ``--preview``, begin its transaction."""
    from kvql_shell.scripts.script import Runner

    kind = Runner
    if options.preview:
        from kvql_shell.scripts import preview

        kind = preview.ScriptPreview
        preview.begin(session.client)
    runner = kind(
        session.client,
        output,
        parameters,
        options.carry_on,
        progress,
        folders=options.folders,
        is_strict=options.strict,
    )
    runner.show_waiting()
    return runner


def _checked_names(parameters: dict[str, Any], texts: Sequence[tuple[str, str]]) -> GivenNames | None:
    """Refuse a misspelled name after ``--set``. ``texts`` has the option and the argument of each script."""
    if not parameters:
        return None
    from kvql.scripts.given_names import GivenNames
    from kvql.scripts.reading import Text

    names = GivenNames(parameters)
    for option, text in texts:
        if option == "-c":
            names.search(Text(iter((text,))))
        else:
            names.search_file(text)
    names.check()
    return names


def _for_person(access: Access, output: Output) -> Access:
    """Prepare the access of the prompt, the console or migrate: announce a new store, make none among other files."""
    from kvql.transport.target import has_other_files

    if access.read_only or not access.target.is_new:
        return access
    place = access.target.parsed.place
    if access.tell is not None and has_other_files(place):
        output.info(f"NOTICE: {place} contains files but is not a store; to read a data file, pass it as the target")
        return replace(access, tell=lambda text: None, may_mix=False)
    lacks = "does not contain a store" if os.path.exists(os.path.expanduser(place)) else "does not exist"
    output.info(f"NOTICE: {place} {lacks} yet; creating a new store there")
    return replace(access, tell=None)


def _output(options: Arguments, settings: Config, pager: str | None = None) -> Output:
    name = options.form or settings.format
    form = None if name is None else arguments.format_named(name)
    return Output.standard(form, header=not options.no_header, pager=pager)


# ── subcommands ───────────────────────────────────────────────────────────────────────────────────────────────────


def _run(options: Arguments) -> int:
    from kvql.support.redaction import redact
    from kvql_shell.scripts import script, skipping, sources

    (file,) = options.files
    if sources.is_target(file, other=options.target):
        target, other = redact(file), options.target or "FILE"
        raise Misuse(f"{target} is a target, but the script must come first: kvql run {other} {target}")
    settings = config.load(os.environ)
    output = _output(options, settings)
    output.messages = False
    parameters = script.given_parameters(options)
    start = None if options.start is None else skipping.place(options.start)
    opener = sources.opener(file)
    names = _checked_names(parameters, [("-f", file)])
    with _session(_access(options, settings, output), options, output) as session:
        with opener as text:
            watched = sys.stderr.isatty()
            progress = Progress(sys.stderr, shown=watched, bytes_total=sources.size(file))
            session.client.on_commit(progress.changed if watched else None)
            runner = _runner(session, options, output, parameters, progress)
            runner.given_names = names
            outcome = runner.run(text, start)
            progress.clear()
            code = runner.end()
            if options.preview:
                return code
            output.info(script.summary(outcome, progress.elapsed_s if watched else None))
            if outcome.rest is not None:
                output.info(f"HINT: to resume, run the same command with --from {skipping.shown(outcome.rest)}")
        return code


def _check(options: Arguments) -> int:
    from kvql_shell.subcommands import check_fmt_schema_ping

    output = Output.standard(None)
    files, access = check_fmt_schema_ping.scripts_in(options.files), _named_store(options, output)
    schema = None if access is None else check_fmt_schema_ping.schema_of(access, options.table)
    return check_fmt_schema_ping.check(files, output, schema, alone=options.alone)


def _schema(options: Arguments) -> int:
    from kvql_shell.subcommands import check_fmt_schema_ping

    output, settings = Output.standard(None), config.load(os.environ)
    _check_named(options.target, "TARGET")
    if not config.target(options.target, os.environ, settings).named:
        raise Misuse("no target given; usage: kvql schema TARGET")
    return check_fmt_schema_ping.print_schema(_for_reading(_access(options, settings, output)), output, options.table)


def _named_store(options: Arguments, output: Output) -> Access | None:
    """Return the access to the store of ``--store``, which is only read. No default target takes its place."""
    if options.target is None:
        if options.for_server:
            raise Misuse(f"login options require --store ({', '.join(options.for_server)})")
        return None
    return _for_reading(_access(options, config.load(os.environ), output))


def _for_reading(access: Access) -> Access:
    access.target.check_exists()
    return replace(access, read_only=access.target.parsed.kind == "folder")


def _fmt(options: Arguments) -> int:
    from kvql_shell.subcommands import check_fmt_schema_ping

    output = Output.standard(None)
    files = check_fmt_schema_ping.scripts_in(options.files)
    return max(
        [check_fmt_schema_ping.fmt(file, output, write=options.write, only_check=options.only_check) for file in files]
    )


def _migrate(options: Arguments) -> int:
    from kvql_shell.subcommands import migrate

    settings = config.load(os.environ)
    output = _output(options, settings)
    output.messages = False
    if options.undo and (options.status or options.baseline is not None or options.accept is not None):
        raise Misuse("--undo cannot be combined with --status, --baseline or --accept")
    migrations = migrate.find(options, output)
    _check_named(options.target, "TARGET")
    if (options.undo or not options.dry_run) and not config.target(options.target, os.environ, settings).named:
        raise Misuse("no target given; usage: kvql migrate FOLDER TARGET")
    access = _access(options, settings, output)
    if options.undo or options.baseline is not None or options.accept is not None:
        access.target.check_exists()
    is_dry = options.status or options.dry_run or options.preview
    with _session(access if is_dry else _for_person(access, output), options, output, is_dry=is_dry) as session:
        return migrate.Command(session.client, migrations, options, output).run()


def _ping(options: Arguments) -> int:
    from kvql_shell.subcommands import check_fmt_schema_ping

    output = Output.standard(None)
    access = _access(options, config.load(os.environ), output)
    access.target.check_exists()
    return check_fmt_schema_ping.ping(access)


def _check_named(argument: str | None, name: str) -> None:
    """Refuse an empty argument, for which the default target would be used."""
    if argument == "":
        raise Misuse(f"{name} is empty; check for an unset shell variable")


def _copy(options: Arguments) -> int:
    from kvql_shell.subcommands import copy_command

    settings = config.load(os.environ)
    output = _output(options, settings)
    copy_command.check_options(options)
    _check_named(options.source, "SOURCE")
    _check_named(options.target, "TARGET")
    named = config.target(options.source, os.environ, settings)
    is_remote = named.parsed.remote
    # --ca and --plain-text contain no secret, so they also serve the source
    own = replace(options, ca=None, plain_text=False) if is_remote else options
    is_server = config.target(options.target, os.environ, settings).text.startswith(("kvql://", "kvql+unix://"))
    access = replace(_access(options if is_server else own, settings, output), side="target")
    return copy_command.run(named, replace(access, tell=None), options, settings, output)


def _ui(options: Arguments) -> int:
    from kvql_shell.subcommands import ui

    output, settings = Output.standard(None), config.load(os.environ)
    serve, file = ui.server(options.port), _data_file(options, settings)
    access = _access(options if file is None else replace(options, target=config.MEMORY), settings, output)
    with closing(Session(_for_person(access, output))) as session:
        return ui.run(serve, session, file, output, opens=not options.no_browser)


def _lsp(options: Arguments) -> int:
    from importlib.util import find_spec

    if find_spec("pygls") is None:
        from kvql.support.packages import install_hint

        raise Misuse(f"the language server requires pygls; {install_hint('pygls')}")
    from kvql_shell.lsp.server import Server

    return Server(_named_store(options, Output.standard(None)), options.table, alone=options.alone).serve()


_COMMANDS: Final[dict[str, Callable[[Arguments], int]]] = {
    "": _shell,
    "exec": _exec,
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

if __name__ == "__main__":
    sys.exit(main())
