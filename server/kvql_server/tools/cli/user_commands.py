"""Define the commands ``kvql-server users`` and ``kvql-server keys``. They work while the server runs, and while it is
stopped."""

from __future__ import annotations

import contextlib
import getpass
import os
import stat
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from kvql import errors
from kvql.errors import Error
from kvql.files.text import first_line
from kvql.language.names import quoted
from kvql_server.catalog import users as file
from kvql_server.catalog.users import ADMINISTRATOR, UsersFileError
from kvql_server.system import private_file
from kvql_server.system.exits import FAILED, FOLDER, USERS, StartError, fail, load_settings

if TYPE_CHECKING:
    from kvql_server.frontends.grpc.admin_client import Login
    from kvql_server.system.settings import Settings
    from kvql_server.tools.cli.administration import Run


@click.group()
def users() -> None:
    """Manage users. If the server is running, these commands log in to it as an administrator."""


@click.group()
def keys() -> None:
    """Manage the key that signs access tokens."""


# ── the store ─────────────────────────────────────────────────────────────────────────────────────────────────────


def _on_store(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that name the store, and those for the login if a server uses the store."""
    for option in (
        click.option("--data", help="Folder that holds the store (default: ./data)."),
        click.option("--engine", help="URL of a store in etcd or MongoDB."),
        click.option("--certs", help="Folder that holds the server's ca.pem (default: ./certs)."),
        click.option("--plain-text", is_flag=True, default=None, help="Connect without TLS, to a --plain-text server."),
        click.option("--login", "user", default=ADMINISTRATOR, show_default=True, help="Administrator to log in as."),
        click.option(
            "--login-password-file",
            metavar="FILE",
            help="File with the administrator's password (or set KVQL_LOGIN_PASSWORD).",
        ),
    ):
        command = option(command)
    return command


@contextlib.contextmanager
def _opened(user: str, login_password_file: str | None, **flags: Any) -> Iterator[Run]:
    """Return a context manager with the function that carries out statements. If one fails, it prints the error and
    ends the program with an exit code."""
    from kvql_server.frontends.grpc import admin_client
    from kvql_server.tools.cli import administration

    # only the commands that add users have --create; a new store is of no use to the others
    settings = load_settings({"create_store": False} | flags)

    def login() -> Login:
        certificates = None if settings.plain_text else Path(settings.certs)
        return admin_client.Login(user, _login_passwords(settings, user, login_password_file), certificates)

    try:
        with administration.opened(settings, login) as run:
            yield run
    except StartError as e:
        fail(str(e), e.code)
    except UsersFileError as e:
        fail(str(e), USERS)
    except OSError as e:
        fail(f"cannot use {e.filename or settings.data}: {e.strerror or e}", FOLDER)
    except Error as e:
        hint = e.hint
        if e.sqlstate == errors.LOGIN_FAILED:
            hint = "log in as an administrator with --login and --login-password-file, or stop the server first"
        fail(e.message, FAILED, hint=hint)


# ── passwords ─────────────────────────────────────────────────────────────────────────────────────────────────────


def _login_passwords(settings: Settings, user: str, file: str | None) -> Iterator[str]:
    """Yield the passwords with which to log in to a running server."""
    from kvql_server.catalog import first_start

    if file is not None:
        yield _password_in(file)
        return
    if "KVQL_LOGIN_PASSWORD" in os.environ:
        yield os.environ["KVQL_LOGIN_PASSWORD"]
        return
    made = Path(settings.data) / first_start.PASSWORD
    if user == ADMINISTRATOR and made.exists():
        yield _password_in(str(made))
    if sys.stdin.isatty():
        yield getpass.getpass(f"password for {user}: ")


def _new_password(file: str | None) -> str:
    """Return the new password of a user. If no password was given, exit the program with code 1."""
    password = _ask_password(file)
    if not password:
        fail("no password given; type or pipe one, or use --password-file FILE or KVQL_PASSWORD", FAILED)
    return password


def _ask_password(file: str | None) -> str:
    """Read a password from a file, an environment variable, the terminal or a pipe. It cannot be a command-line
    argument, because other users of the machine could see it."""
    if file is not None:
        return _password_in(file)
    if "KVQL_PASSWORD" in os.environ:
        return os.environ["KVQL_PASSWORD"]
    if not sys.stdin.isatty():
        try:
            return first_line(sys.stdin.buffer)
        except ValueError as e:
            fail(f"cannot read the password from standard input: {e}", FAILED)
    password = getpass.getpass("password: ")
    if getpass.getpass("enter it again: ") != password:
        fail("the passwords do not match", FAILED)
    return password


def _password_in(file: str) -> str:
    """Return the password in the first line of the file. If other users may read the file, exit with code 1."""
    try:
        with open(file, "rb") as opened:
            status = os.fstat(opened.fileno())
            if stat.S_ISREG(status.st_mode) and private_file.is_exposed(Path(file), status):
                fail(f"{file} is readable by other users; run: chmod 600 {file}", FAILED)
            return first_line(opened)
    except OSError as e:
        fail(f"cannot read {file}: {e.strerror}", FAILED)
    except ValueError as e:
        fail(f"cannot read {file}: {e}", FAILED)


# ── the commands ──────────────────────────────────────────────────────────────────────────────────────────────────

_create = click.option(
    "--create", "create_store", is_flag=True, default=None, help="Create a new store even if an earlier one is missing."
)
_password_file = click.option("--password-file", metavar="FILE", help="Read the new password from a file.")


@users.command("add")
@click.argument("name")
@click.option("--admin", is_flag=True, help="Make the user an administrator.")
@click.option("--can-create", is_flag=True, help="Let the user create namespaces, tables and schemas.")
@_password_file
@_create
@_on_store
def _add(name: str, admin: bool, can_create: bool, password_file: str | None, **store: Any) -> None:
    """Create a user."""
    from kvql_server.tools.cli import administration

    if name == ADMINISTRATOR and not admin:
        fail(f"user {name} would not have administrator privileges; add --admin, or choose another name", FAILED)
    password = _new_password(password_file)
    with _opened(**store) as run:
        administration.add(run, name, password, admin=admin, creates=can_create)
    click.echo(f"added {'administrator' if admin else 'user'} {name}")


@users.command("passwd")
@click.argument("name")
@_password_file
@_on_store
def _passwd(name: str, password_file: str | None, **store: Any) -> None:
    """Change a user's password. To reset a lost administrator password, stop the server first."""
    password = _new_password(password_file)
    with _opened(**store) as run:
        run(f"ALTER USER {quoted(name)} PASSWORD ?", password)
    click.echo(f"changed the password for {name}")


@users.command("drop")
@click.argument("name")
@_on_store
def _drop(name: str, **store: Any) -> None:
    """Remove a user. The user must not own any namespaces."""
    with _opened(**store) as run:
        run(f"DROP USER {quoted(name)}")
    click.echo(f"dropped user {name}")


@users.command("list")
@_on_store
def _list(**store: Any) -> None:
    """List the users and their permissions."""
    with _opened(**store) as run:
        for name, is_admin, *_ in run("SHOW USERS"):
            click.echo(f"{name}\t{'ADMIN' if is_admin else ''}")


@users.command("sync")
@_create
@_on_store
def _sync(**store: Any) -> None:
    """Create users and set permissions from users.json. Existing passwords aren't changed."""
    from kvql_server.tools.cli import administration

    path = Path(load_settings({"data": store["data"]}).data) / "users.json"
    with _opened(**store) as run:
        listed = file.hash_in_place(path, file.read(path))
        for note in administration.apply(run, listed, store["user"]):
            click.echo(note, err=True)
    click.echo(f"applied {path} to {len(listed)} users")


@keys.command("rotate")
@_on_store
def _rotate(**store: Any) -> None:
    """Replace the key that signs access tokens. Clients fetch new tokens automatically."""
    with _opened(**store) as run:
        run("ALTER SYSTEM ROTATE KEY")
    click.echo("rotated the signing key; access tokens signed with the old key will expire within a second")
