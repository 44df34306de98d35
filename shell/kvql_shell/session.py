"""The connection of a shell. The user can replace a broken one by a new one."""

from __future__ import annotations

import contextlib
import signal
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from kvql import ast, errors
from kvql.errors import Error
from kvql.protocol.origin import NO_CLAIMS, Claims
from kvql_shell import config
from kvql_shell.config import Target

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql_shell.scripts.data_file import Opened


@dataclass(slots=True)
class Access:
    """The address of a store and the login data.

    A password that the user has typed is kept here for the next connection.
    """

    target: Target
    user: str | None = None
    password: str | None = None
    ca: str | None = None
    plain_text: bool = False
    """Whether to connect without TLS."""
    read_only: bool = False
    limits: dict[str, str] | None = None
    side: str = ""
    """``source`` or ``target`` in a copy, where the user must know whose password is asked for."""
    tell: Callable[[str], None] | None = None
    """Prints a notice. With it, a store that does not exist is created only by the first write."""
    may_mix: bool = True
    """Whether that write may create the store among other files."""
    claims: Claims = NO_CLAIMS
    is_default_server: bool = False
    """Whether the user has given a login without a target. The shell then chooses the first namespace."""

    def ask_for_password(self) -> None:
        """Ask for the password if a server needs one and none was given."""
        target = self.target.parsed
        if target.remote and self.password is None and target.password is None:
            self.password = config.ask_password(self.user or target.user, self.side)

    def connect(self) -> Client:
        """Open a connection."""
        from kvql.client import connect

        target = self.target.parsed
        if self.tell is not None and not self.read_only and self.target.is_new:
            from kvql_shell import new_store

            client = new_store.connect(target, self.tell, may_mix=self.may_mix, limits=self.limits)
            client.claims = self.claims
            return client
        self.ask_for_password()
        try:
            client = connect(
                self.target.text,
                user=self.user,
                password=self.password,
                ca=self.ca,
                insecure=self.plain_text,
                read_only=self.read_only,
                limits=self.limits,
                application_name=self.claims.application,
                comment=self.claims.comment,
            )
        except Error as e:
            if self.side and e.sqlstate == errors.LOGIN_FAILED:
                e.message = f"cannot log in to the {self.side}: {e.message}"
                advice = f"give the {self.side}'s password with {config.password_option(self.side)} FILE"
                e.hint = f"{e.hint}; {advice}" if e.hint else advice
            raise
        if self.is_default_server:
            from kvql_shell.default_server import start_namespace

            client.namespace = start_namespace(client)
        return client


def _signal_again(number: int, handled: threading.Event) -> None:
    """Send a signal to the main thread soon, and repeat it until its handler has run.

    If a signal arrives just before a blocking call begins, Python runs the handler only after that call.
    """
    pause_s = 0.01
    while not handled.wait(pause_s):
        signal.pthread_kill(threading.main_thread().ident or 0, number)
        pause_s = 0.5


class Session:
    def __init__(self, access: Access) -> None:
        self.access = access
        self.client = access.connect()
        self.file: Opened | None = None
        """The data file whose rows are in the store, after ``kvql orders.csv``."""
        self._postpone_suspension()

    def _postpone_suspension(self) -> None:
        """Let Ctrl-Z wait until the running write has ended, because a suspended writer would block all others."""
        if not hasattr(signal, "SIGTSTP"):  # Windows
            return
        if self.access.target.parsed.kind != "folder" or threading.current_thread() is not threading.main_thread():
            return

        handled = threading.Event()

        def suspend(number: int, frame: object) -> None:
            nonlocal handled
            handled.set()
            if self.client._is_writing:
                handled = threading.Event()
                threading.Thread(target=_signal_again, args=(number, handled), daemon=True).start()
                return
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
            signal.signal(number, suspend)

        if signal.getsignal(signal.SIGTSTP) == signal.SIG_DFL:
            signal.signal(signal.SIGTSTP, suspend)

    def reopen(self) -> None:
        """Replace the connection by a new one, which uses the same namespace. An open transaction is rolled back."""
        namespace = self.client.namespace
        fresh = self.access.connect()
        with contextlib.suppress(Error):  # ignore errors when the old connection is closed, because it may be broken
            self.client.close()
        self.client = fresh
        if namespace and fresh.namespace != namespace:
            fresh.run(ast.Use(ast.Name(namespace)))

    def close(self) -> None:
        self.client.close()
        if self.file is not None:
            self.file.close()
