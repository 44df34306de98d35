"""The command ``kvql TARGET exec``: run a program with one snapshot of the keys in its environment.

Without ``--restart``, the program replaces this process, so its signals and its exit code need no forwarding. With it,
``exec_supervisor`` stays in between, and asks the ``Settings`` for changes.
"""

from __future__ import annotations

import os
import signal
import sys
import warnings
from collections.abc import Mapping
from contextlib import closing
from typing import TYPE_CHECKING, Any, Protocol

from kvql import ast, errors
from kvql.language.names import prefix_pattern
from kvql.values import Json
from kvql_shell import config, exits
from kvql_shell.exits import Misuse
from kvql_shell.session import Access, Session
from kvql_shell.subcommands import exec_environment

if TYPE_CHECKING:
    from kvql_shell.arguments import Arguments
    from kvql_shell.display.output import Output

Pairs = list[tuple[str, Any]]


class Settings(Protocol):
    namespace: str

    def read(self) -> Pairs | None:
        """Return the pairs under the prefix, all from one revision, or None if they are known to be unchanged."""

    def close(self) -> None: ...


class _Queried:
    """Settings that are read with a statement."""

    def __init__(self, session: Session, prefix: str) -> None:
        self._session = session
        self.namespace = session.client.namespace
        self._statement = ast.ShowData(pattern=ast.Literal(prefix_pattern(prefix)))

    def read(self) -> Pairs:
        return [(row[0], row[1]) for row in self._session.client.run(self._statement).rows]

    def close(self) -> None:
        self._session.close()


class _Replicated:
    """Settings from a replica, which survives outages and can start from a cache file."""

    def __init__(self, access: Access, options: Arguments) -> None:
        from kvql.client.opening import access_of
        from kvql.replica.local_reads import Replica
        from kvql.replica.options import MAX_BYTES, checked_options

        target = access.target.parsed
        if target.namespace is None:
            raise Misuse("the target has no namespace; add one to its URL, as in kvql://web@localhost:7443/shop")
        self.namespace = target.namespace
        self._password_file = options.password_file
        access.ask_for_password()
        self._login = access_of(
            target, user=access.user, password=access.password, ca=access.ca, insecure=access.plain_text, timeout=10
        )
        limits = checked_options(options.max_stale, MAX_BYTES, options.cache or True)
        self._replica = Replica(self._login, self.namespace, limits, options.prefix)
        self._version: tuple[int, int] | None = None
        try:
            self._replica.open()
        except BaseException:
            self.close()
            raise

    def read(self) -> Pairs | None:
        try:
            self._replica.count()  # any read reports an outage or a refusal
        except errors.Error as e:
            self._version = None  # return the pairs after the recovery, even if they are the same
            if e.sqlstate == errors.LOGIN_FAILED and self._password_file and os.path.isfile(self._password_file):
                self._login.password = config.password_file(self._password_file)  # it may have been rotated
            raise
        revision, _, restores = self._replica.state() or (0, 0.0, 0)
        if (revision, restores) == self._version:  # during an outage, an expiring key must not cause a restart either
            return None
        pairs = self._replica.in_order()
        if pairs is None:
            message = f"{self.namespace} cannot be replicated, so it doesn't support --restart or --cache"
            raise errors.error(errors.NOT_SUPPORTED, message)
        self._version = revision, restores
        return [(key, Json(pair.value) if pair.is_json else pair.value) for key, pair in pairs]

    def close(self) -> None:
        from kvql.replica import threads

        self._replica.stop()
        if not self._replica.is_offline:  # otherwise there is nobody to log out from
            threads.join(self._replica)


def open_settings(access: Access, options: Arguments, file: str | None, output: Output) -> Settings:
    """Connect to the target. ``file`` is the data file that was named instead of a store, if any."""
    if access.target.parsed.remote and (options.restart or options.cache):
        warnings.simplefilter("always", errors.ReplicaWarning)
        warnings.showwarning = lambda message, *_, **__: output.warning(str(message))
        return _Replicated(access, options)
    if file is not None and options.restart:
        raise Misuse(f"{file} is a data file, so --restart cannot watch it; copy it to a store with kvql copy")
    session = Session(access)
    if file is not None:
        from kvql_shell.scripts.data_file import Opened

        session.file = Opened(file, session.client, output)
    return _Queried(session, options.prefix)


def run(settings: Settings, inherited: Mapping[str, str], options: Arguments, output: Output) -> int:
    """Run the program, and close ``settings``. This only returns if the program hasn't replaced the process."""
    command = options.operands

    def read_environment() -> dict[str, str] | None:
        pairs = settings.read()
        if pairs is None:
            return None
        environment = {**inherited, **exec_environment.variables(pairs, options.prefix, settings.namespace)}
        exec_environment.check_size(command, environment)
        return environment

    try:
        with closing(settings):
            first = read_environment()
            assert first is not None, "the first read always returns the pairs"
            if options.restart or os.name != "posix":  # on Windows, exec doesn't keep the process
                from kvql_shell.subcommands.exec_supervisor import Supervisor

                supervisor = Supervisor(command, options.stop_timeout, output)
                return supervisor.run(first, read_environment if options.restart else lambda: None)
        sys.stderr.flush()
        for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these, and the program would inherit that
            signal.signal(number, signal.SIG_DFL)
        os.execvpe(command[0], command, first)
    except OSError as e:
        print(f"kvql: cannot run {command[0]}: {e.strerror}", file=sys.stderr)
        return exits.NO_PROGRAM if isinstance(e, FileNotFoundError) else exits.CANNOT_RUN
