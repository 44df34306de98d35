"""Read the verifiers that PostgreSQL's tools send in place of a new password, and compute their keys (RFC 5802).

KVQL does not use SCRAM for logins. Clients send the password itself on every port, and its keys are compared.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
import stringprep
import unicodedata
from typing import Final

from kvql import errors

ITERATIONS: Final = 4096
"""PostgreSQL's default. With other numbers, the time of a failed login would reveal that a user exists."""
_ANY_VERIFIER: Final = re.compile(r"SCRAM-SHA-[\w-]+\$-?\d+:.*|md5[0-9a-f]{32}", re.DOTALL)
_SALT: Final = r"(?:[A-Za-z0-9+/]{4}){0,63}[A-Za-z0-9+/]{2}(?:[A-Za-z0-9+/][A-Za-z0-9+/=]|==)"
_KEY: Final = r"[A-Za-z0-9+/]{43}="
_VERIFIER: Final = re.compile(rf"SCRAM-SHA-256\$([0-9]{{1,10}}):({_SALT})\$({_KEY}):({_KEY})")
_HINT: Final = f"supply the plaintext password, or its SCRAM-SHA-256 verifier with {ITERATIONS} iterations"


def is_verifier(text: str) -> bool:
    """Return whether a new password is meant as a verifier, even as one that ``parse`` refuses."""
    return _ANY_VERIFIER.fullmatch(text.strip()) is not None


def parse(text: str) -> tuple[bytes, bytes]:
    """Return the salt and the keys of a verifier. Raise 22023 if it cannot be used for logins."""
    text = text.strip()
    if text.startswith("md5"):
        raise errors.error(errors.INVALID, "MD5-hashed passwords are not supported", hint=_HINT)
    found = _VERIFIER.fullmatch(text)
    if found is None:
        raise errors.error(errors.INVALID, "the password is not a valid SCRAM-SHA-256 verifier", hint=_HINT)
    if int(found[1]) != ITERATIONS:
        message = f"a SCRAM verifier must have {ITERATIONS} iterations, not {found[1]}"
        raise errors.error(errors.INVALID, message, hint=_HINT)
    salt = base64.b64decode(found[2])
    keys = base64.b64decode(found[3]) + base64.b64decode(found[4])
    if keys == keys_of("", salt):
        raise errors.error(errors.INVALID, "the SCRAM verifier was generated from an empty password")
    return salt, keys


def keys_of(password: str, salt: bytes) -> bytes:
    """Return StoredKey, followed by ServerKey."""
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, ITERATIONS)
    client_key = hmac.digest(salted, b"Client Key", "sha256")
    return hashlib.sha256(client_key).digest() + hmac.digest(salted, b"Server Key", "sha256")


def spellings(password: str) -> list[str]:
    """Return the texts from which a tool may have made the verifier of a password.

    libpq normalizes a password by SASLprep (RFC 4013), unless it has a character that SASLprep prohibits.
    """
    spaced = [" " if stringprep.in_table_c12(one) else one for one in password]
    visible = "".join(one for one in spaced if not stringprep.in_table_b1(one))
    normalized = unicodedata.normalize("NFKC", visible)
    return [password] if normalized == password else [normalized, password]
