"""Read ``users.json``, the list of the first users.

At each start, the server creates those users of ``users.json`` that the store has never had. So users that were dropped
are not created again. The server also replaces plain passwords in the file by Argon2id hashes. All other changes of
users are statements.

A server erases old passwords, old signing keys and expired stored results from disk at the next checkpoint. Above 1
GiB, this takes an extra five minutes per GiB. In embedded mode, they are only erased along with other values.
"""

from __future__ import annotations

import json
import unicodedata
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from kvql import errors
from kvql.files.text import settings as text_of
from kvql.values import Json
from kvql_server.catalog import passwords, scram
from kvql_server.catalog.records import ADMIN, KNOWN, USER, Catalog, User, encode
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.model import validation
from kvql_server.system import private_file
from kvql_server.transaction import Transaction
from kvql_server.transaction.catalog_updates import change

_EXAMPLE: Final = '{"username": "ann", "password": "PASSWORD", "perms": []}'
_FIELDS: Final = {"username", "password", "perms"}
_SYSTEM: Final = "kvql-server"
ADMINISTRATOR: Final = "admin"
"""The name of the administrator that a server creates on its first start."""


class UsersFileError(Exception):
    """Raised if ``users.json`` cannot be used. The message says why."""


@dataclass(frozen=True, slots=True)
class Listed:
    """A user in the file ``users.json``."""

    name: str
    password: str
    perms: tuple[str, ...]

    @property
    def is_known_default(self) -> bool:
        """Whether the user has one of the default passwords that everybody knows. The password may be plain or
        hashed."""
        known = passwords.DEFAULTS.get(self.name)
        if known is None:
            return self.password in passwords.DEFAULTS.values()
        if scram.is_verifier(self.password):
            salt, keys = scram.parse(self.password)
            return scram.keys_of(known, salt) == keys
        return passwords.verify(known, self.password) if passwords.is_hash(self.password) else self.password == known


def read(path: Path) -> list[Listed]:
    """Return the users in ``users.json``. The list is empty if there is no such file. Raises UsersFileError if the file
    is invalid."""
    try:
        text = text_of(path.read_bytes())
    except FileNotFoundError:
        return []
    except (OSError, ValueError) as e:
        raise UsersFileError(f"cannot read {path}: {e}") from None
    try:
        rows = json.loads(text)
    except ValueError as e:
        raise UsersFileError(f"{path} is not valid JSON: {_json_mistake(text, e)}") from None
    if not isinstance(rows, list):
        raise UsersFileError(f"{path} must contain a list of users, such as [{_EXAMPLE}]")
    users = [_listed(path, place, row) for place, row in enumerate(rows, 1)]
    if len({user.name for user in users}) != len(users):
        raise UsersFileError(f"{path} contains a duplicate username")
    return users


def _json_mistake(text: str, error: ValueError) -> str:
    """Name the mistake where it is a common one. The decoder only says what it expected."""
    if not text.strip():
        return f"the file is empty; it must contain a list of users, such as [{_EXAMPLE}]"
    if not isinstance(error, json.JSONDecodeError):
        return str(error)
    found = text[error.pos : error.pos + 1]
    before = text[: error.pos].rstrip()
    after = text[error.pos + 1 :].lstrip()
    if (before.endswith(",") and found in ("]", "}")) or (found == "," and after.startswith(("]", "}"))):
        cause = "remove the comma before the closing bracket"
    elif found in ("#", "/"):
        cause = "JSON has no comments"
    elif found in ("'", "‘", "’", "“", "”", "„"):
        cause = f'use straight double quotes (") instead of {found}'
    elif not found.isascii():
        cause = f"unexpected {unicodedata.name(found, 'character').lower()} (U+{ord(found):04X})"
    else:
        return str(error)
    return f"line {error.lineno}, column {error.colno}: {cause}"


def _listed(path: Path, place: int, row: Any) -> Listed:
    if not isinstance(row, dict) or not _FIELDS >= set(row) >= {"username", "password"}:
        unknown = sorted(set(row) - _FIELDS) if isinstance(row, dict) else []
        raise UsersFileError(
            f'user {place} in {path} must be an object with only the fields "username", "password" and '
            f'optionally "perms", such as {_EXAMPLE}' + "".join([f"; it has {json.dumps(one)}" for one in unknown[:1]])
        )
    name, password, perms = row["username"], row["password"], row.get("perms", [])
    if not isinstance(name, str) or not isinstance(password, str) or not password:
        raise UsersFileError(f"user {place} in {path} must have a username and a non-empty password")
    try:
        validation.check_user_name(name)
        if scram.is_verifier(password):
            scram.parse(password)
    except errors.Error as e:
        raise UsersFileError(f"user {place} in {path}: {e.message}") from None
    if not isinstance(perms, list) or not all(isinstance(p, str) for p in perms) or not set(perms) <= {ADMIN}:
        raise UsersFileError(f'"perms" for user {place} in {path} must be [] or ["{ADMIN}"]')
    return Listed(name, password, tuple(perms))


def hash_in_place(path: Path, users: Sequence[Listed]) -> list[Listed]:
    """Replace plain passwords in ``users.json`` by hashes. Returns the users with their hashes."""
    hashed = [
        user
        if passwords.is_hash(user.password)
        else Listed(user.name, passwords.hash_password(user.password), user.perms)
        for user in users
    ]
    if hashed != list(users) or (path.exists() and path.stat().st_mode & 0o077):
        write(path, hashed)
    return hashed


def write(path: Path, users: Sequence[Listed]) -> None:
    """Write the users to ``users.json``, which only its owner can then read. After a crash, the file has either the old
    or the new content."""
    rows = [{"username": u.name, "password": u.password, "perms": list(u.perms)} for u in users]
    text = "[\n" + ",\n".join("  " + json.dumps(row, ensure_ascii=False) for row in rows) + "\n]\n"
    private_file.write(path, text.encode())


# ── the store's users ─────────────────────────────────────────────────────────────────────────────────────────────


async def apply(engine: ManagedEngine, listed: Sequence[Listed]) -> tuple[list[str], int]:
    """Create the users of ``users.json`` that the store has never had. Returns their names, and the revision that must
    be durable before the server goes on."""

    async def act(transaction: Transaction) -> list[str]:
        created = []
        for user in listed:
            if await transaction.get(SYSTEM_NAMESPACE, KNOWN + user.name) is None:
                put(transaction, user.name, User(user.password, user.perms))
                created.append(user.name)
        return created

    return await change(engine, _SYSTEM, act)


def put(transaction: Transaction, name: str, user: User) -> None:
    """Store the user, and remember the name, so that ``users.json`` does not create this user again after a drop."""
    transaction.put(SYSTEM_NAMESPACE, USER + name, encode(user), None)
    transaction.put(SYSTEM_NAMESPACE, KNOWN + name, Json.dump({}), None)


async def listing(engine: ManagedEngine) -> list[tuple[str, User]]:
    """Return the names and records of all users, sorted by name."""
    with closing(Transaction(engine, _SYSTEM, tracked=False)) as transaction:
        return await Catalog().users(transaction)
