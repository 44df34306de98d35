"""Set up a new server on its first start: create an administrator and certificates, and print how to connect.

This happens only if the server cannot be reached from other machines. The file with the password is written first, then
the certificates, and the user last. So if this is interrupted, the next start can complete it. The password is never
printed.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import secrets
import shlex
import shutil
import sys
from pathlib import Path
from typing import Final
from urllib.parse import quote

from kvql.errors import Error
from kvql.files.text import first_line
from kvql_server.catalog import passwords, users
from kvql_server.catalog.records import ADMIN
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.system import certs, private_file
from kvql_server.system.settings import Settings

_LOG: Final = logging.getLogger("kvql.server")
PASSWORD: Final = "admin-password"
"""The name of the file with the first administrator's password. It is in the data folder."""


async def complete(
    engine: ManagedEngine, settings: Settings, *, tls: bool, is_new_store: bool = False
) -> tuple[list[str], int]:
    """Create an administrator if the store has no users, and certificates if they are missing.

    Returns the names of the created users, and the revision that must be durable before the server goes on.
    Certificates are only created while the file with the first password exists. Clients trust an existing CA, so it is
    only replaced in a fresh checkout: one with a new store, and neither private key.
    Raises UsersFileError, CertificateError or OSError.
    """
    file = Path(settings.data) / PASSWORD
    first_users = []
    if not await users.listing(engine):
        if not file.exists():
            # create the folder, because a store that is kept in memory has none
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            private_file.write(file, f"{secrets.token_urlsafe(15)}\n".encode())
        try:
            hashed = passwords.hash_password(_read(file))
        except Error as e:
            raise users.UsersFileError(f"{file}: {e.message}") from None
        first_users.append(users.Listed(users.ADMINISTRATOR, hashed, (ADMIN,)))
    folder = Path(settings.certs)
    if tls and file.exists() and certs.are_missing(folder):
        had_authority = certs.has_authority(folder)
        is_checkout = is_new_store and not (folder / certs.CA_KEY).exists()
        are_new = certs.make(folder, ("localhost",), keep_authority=not is_checkout)
        if are_new and had_authority:
            _LOG.warning(
                "the CA in %s was replaced, because ca.key and server.key were both missing and the store is new; "
                "clients need the new ca.pem",
                folder,
            )
        elif are_new and not first_users:
            _LOG.warning(
                "no certificates were found in %s, so new ones were created; clients need the new ca.pem", folder
            )
    return await users.apply(engine, first_users) if first_users else ([], 0)


def _read(file: Path) -> str:
    """Return the password in the file. Raises UsersFileError if the file belongs to another user, or others can read
    it."""
    with os.fdopen(os.open(file, os.O_RDONLY | os.O_NOFOLLOW), "rb") as opened:
        status = os.fstat(opened.fileno())
        if private_file.is_foreign(status) or private_file.is_exposed(file, status):
            raise users.UsersFileError(f"{file} can be read by others, or belongs to another user; remove it")
        try:
            return first_line(opened)
        except ValueError as e:
            raise users.UsersFileError(f"cannot read {file}: {e}") from None


def commands_needed(settings: Settings) -> list[str]:
    """Return the shell commands that a user must run before clients on other machines can connect to the server. The
    list is empty if the server has certificates."""
    data, folder = Path(settings.data).absolute(), Path(settings.certs).absolute()
    if not certs.are_missing(folder):
        return []
    renew = "--renew " if certs.has_authority(folder) else ""
    out = [f"kvql-server certs {renew}--host NAME --out {shlex.quote(str(folder))}"]
    if not any((data / name).exists() for name in ("MANIFEST", "users.json")):
        out.append(add_user(settings))
    return out


def add_user(settings: Settings) -> str:
    """Return the shell command that creates the first administrator."""
    store = ["--data", str(Path(settings.data).absolute())]
    if settings.in_etcd or settings.in_mongodb:
        store = ["--engine", settings.engine]
    return shlex.join(["kvql-server", "users", "add", users.ADMINISTRATOR, "--admin", *store])


async def connect_command(engine: ManagedEngine, settings: Settings, url: str) -> str | None:
    """Return the shell command with which an administrator connects from this machine, or None if there is no
    administrator."""
    administrators = {name: user for name, user in await users.listing(engine) if user.is_admin and user.can_login}
    if not administrators:
        return None
    name = users.ADMINISTRATOR if users.ADMINISTRATOR in administrators else next(iter(administrators))
    file = Path(settings.data) / PASSWORD
    known = False
    # if the file with the password cannot be read, the command that is returned will ask for the password
    with contextlib.suppress(OSError, users.UsersFileError):
        known = await asyncio.to_thread(passwords.verify, _read(file), administrators[name].hash)
    return shell_command(url, name, Path(settings.certs), file if known else None)


def shell_command(url: str, user: str, certificates: Path, password: Path | None, namespace: str = "main") -> str:
    """Return the ``kvql`` command with all arguments that are needed to log in to the server at ``url``."""
    words = [command("kvql")]
    if url.startswith("kvql+unix:"):
        words += [f"{url}?ns={namespace}", "--user", user]
    else:
        authority = str((certificates / certs.CA).absolute())
        words += [f"kvql://{quote(user, safe='')}@{url.removeprefix('kvql://')}/{namespace}", "--ca", authority]
    if password is not None:
        words += ["--password-file", str(password.absolute())]
    return shlex.join(words)


def command(name: str) -> str:
    """Return how to call a program, such as ``kvql``: by its name, or by its path if the shell would not find it."""
    beside = Path(sys.executable).with_name(name)
    return name if shutil.which(name) == str(beside) or not beside.exists() else str(beside)
