"""Hash and verify passwords with Argon2id.

Argon2id is slow on purpose: tens of milliseconds and 19 MiB for each password. So it runs in a few threads, and logins
are refused if too many are waiting. The answer for an unknown user takes as long as for a wrong password, so that
attackers cannot find out which users exist. Correct passwords are remembered until the server stops, because every run
of the command `kvql -c` logs in again.

If a password is given as a SCRAM verifier, Argon2id hashes the verifier's keys, so that it is as hard to guess as any
other. The stored text is then ``$scram$``, the verifier's salt in hexadecimal, and this hash.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import re
import secrets
from concurrent import futures  # ``ThreadPoolExecutor`` cannot be imported while Python exits
from functools import partial
from typing import Final, NamedTuple

from kvql import errors
from kvql.support.packages import needed_for
from kvql.support.recent import Recent
from kvql_server.catalog import scram

with needed_for("hashing passwords"):
    import argon2
    from argon2.exceptions import InvalidHashError, VerificationError

PASSWORD_BYTES_MAX: Final = 1024
# the minimum that OWASP recommends for Argon2id: 19 MiB of memory, two passes, one thread
_HASHER: Final = argon2.PasswordHasher(time_cost=2, memory_cost=19_456, parallelism=1)
_NOBODY: Final = "$argon2id$v=19$m=19456,t=2,p=1$y4stqYd/P0KZ7dUb+Tzwog$aKchV/Pel82Thhlw9x2AeMojkuPnLzzZTuzSuzk7vDA"
"""A hash with the same parameters, which is verified if the user does not exist."""
PREFIX: Final = "$argon2id$"
_OF_SCRAM: Final = re.compile(r"\$scram\$((?:[0-9a-f]{2}){1,192})(\$.*)")
DEFAULTS: Final = {"admin": "password", "user": "userpassword"}
"""Well-known users and passwords. A server that other machines can reach refuses to start with them."""


def hash_password(password: str) -> str:
    """Return the salted hash of the password. If the text is already such a hash, return it unchanged, as PostgreSQL
    does. Raises error 22023 if the password is empty, too long, or a verifier that cannot be used."""
    if is_hash(password):
        # refuse a hash with other parameters, because it could need too much memory at each login
        if _HASHER.check_needs_rehash(_split(password)[1]):
            raise errors.error(errors.INVALID, "the password hash uses unsupported Argon2id parameters")
        return password
    if not password or len(password.encode()) > PASSWORD_BYTES_MAX:
        raise errors.error(errors.INVALID, f"password must be between 1 and {PASSWORD_BYTES_MAX:,} bytes long")
    if scram.is_verifier(password):
        salt, keys = scram.parse(password)
        return f"$scram${salt.hex()}{_HASHER.hash(keys)}"
    return _HASHER.hash(password)


def _split(hashed: str) -> tuple[bytes, str]:
    """Return the salt for SCRAM, which is empty unless the password came as a verifier, and the Argon2id hash."""
    found = _OF_SCRAM.fullmatch(hashed)
    return (b"", hashed) if found is None else (bytes.fromhex(found[1]), found[2])


def is_hash(text: str) -> bool:
    """Return whether the text is an Argon2id hash, not a plain password."""
    _, text = _split(text)
    if not text.startswith(PREFIX):
        return False
    try:
        argon2.extract_parameters(text)
    except InvalidHashError:
        return False
    return True


def verify(password: str, hashed: str | None) -> bool:
    """Return whether the password matches the hash. If the user does not exist (``hashed`` is None), this takes equally
    long, so that attackers learn nothing."""
    if len(password.encode()) > PASSWORD_BYTES_MAX:
        password = ""
    salt, expected = _split(_NOBODY if hashed is None else hashed)
    for spelling in scram.spellings(password):
        keys = scram.keys_of(spelling, salt)  # for every user, so that a wrong password always takes the same time
        if _matches(expected, keys if salt else password.encode()):
            return hashed is not None
    return False


def _matches(expected: str, secret: bytes) -> bool:
    try:
        return _HASHER.verify(expected, secret)
    except (VerificationError, InvalidHashError):
        return False


class _Login(NamedTuple):
    """Identifies the logins that can share a check.

    The user name is included because unknown users have no hash to tell them apart. If two unknown names shared a
    check and two existing names didn't, the response time would reveal which users exist.
    """

    user: str
    hashed: str | None
    quick_hash: bytes


class Verifier:
    """Verifies passwords in threads. Remembers correct passwords, so that later logins are fast."""

    KNOWN_MAX: Final = 1000
    """The maximum number of correct passwords that are remembered. The one that was not used for longest is removed
    first."""

    def __init__(self, threads: int, queue_max: int) -> None:
        self._pool = futures.ThreadPoolExecutor(threads, thread_name_prefix="kvql-login")
        self._checks: dict[_Login, asyncio.Future[bool]] = {}
        """The checks that are queued or running."""
        self._checks_max = queue_max
        self._known: Recent[str, bytes] = Recent(self.KNOWN_MAX)
        """Maps the stored hash of each correct password, which is slow to verify, to a fast hash. The next login is
        verified with the fast hash."""
        self._key = secrets.token_bytes(32)

    async def verify(self, password: str, hashed: str | None, user: str = "") -> bool:
        """Return whether the password matches the hash, which is None for a user that does not exist.

        Concurrent logins with the same user name and password share one check, and one place in the queue. Raises error
        53400 if too many different logins are waiting.
        """
        quick = hashlib.blake2b(password.encode()[: PASSWORD_BYTES_MAX + 1], key=self._key).digest()
        if hashed is not None and hmac.compare_digest(self._known.get(hashed, b""), quick):
            self._known.move_to_end(hashed)
            return True
        login = _Login(user, hashed, quick)
        check = self._checks.get(login)
        if check is None:
            if len(self._checks) >= self._checks_max:
                raise errors.busy("too many logins at once", hint="try again in a few seconds")
            check = asyncio.get_running_loop().run_in_executor(self._pool, verify, password, hashed)
            check.add_done_callback(partial(self._finish, login))
            self._checks[login] = check
        # a caller that is cancelled must not cancel the check for the others
        return await asyncio.shield(check)

    def fingerprint(self, password: str, hashes: list[str]) -> bytes:
        """Return a keyed digest that identifies the check of a password against some stored hashes."""
        return hashlib.blake2b("\0".join([*hashes, "", password]).encode(), key=self._key, digest_size=16).digest()

    def _finish(self, login: _Login, check: asyncio.Future[bool]) -> None:
        del self._checks[login]
        is_correct = not check.cancelled() and check.exception() is None and check.result()
        if is_correct and login.hashed is not None:
            self._known[login.hashed] = login.quick_hash

    def close(self) -> None:
        self._pool.shutdown(wait=False, cancel_futures=True)
