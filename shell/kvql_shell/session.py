"""The connection of a shell. The user can replace a broken one by a new one."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from typing import TYPE_CHECKING

from kvql.errors import Error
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
    share: bool = False
    """Whether other shells and programs of the user can use the same folder."""

    def connect(self) -> Client:
        """Open a connection. Ask for the password if a server needs one and none was given."""
        from kvql.client import connect

        target = self.target.parsed
        if target.remote and self.password is None and target.password is None:
            self.password = config.ask_password(self.user or target.user)
        return connect(
            self.target.text,
            user=self.user,
            password=self.password,
            ca=self.ca,
            insecure=self.plain_text,
            share=self.share,
        )


class Session:
    def __init__(self, access: Access) -> None:
        self.access = access
        self.client = access.connect()
        self.file: Opened | None = None
        """The data file whose rows are in the store, after ``kvql orders.csv``."""

    def reopen(self) -> None:
        """Replace the connection by a new one, which uses the same namespace. An open transaction is rolled back."""
        namespace = self.client.namespace
        fresh = self.access.connect()
        with contextlib.suppress(Error):  # ignore errors when the old connection is closed, because it may be broken
            self.client.close()
        self.client = fresh
        if namespace and fresh.namespace != namespace:
            from kvql import ast

            fresh.run(ast.Use(ast.Name(namespace)))

    def close(self) -> None:
        self.client.close()
