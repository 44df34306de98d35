"""A verifier in place of a password works, or is refused."""

from __future__ import annotations

import json
from base64 import b64encode
from pathlib import Path

import pytest
from kvql_server.catalog import passwords, scram, users

from kvql.errors import Error


def verifier(password: str) -> str:
    keys = scram.keys_of(password, b"salt")
    return f"SCRAM-SHA-256$4096:c2FsdA==${b64encode(keys[:32]).decode()}:{b64encode(keys[32:]).decode()}"


def listing(folder: Path, password: str) -> Path:
    path = folder / "users.json"
    path.write_text(json.dumps([{"username": "admin", "password": password}]))
    return path


GOOD = verifier("password")


def test_the_file_of_users_gets_a_hash_in_place_of_the_verifier(tmp_path: Path) -> None:
    path = listing(tmp_path, GOOD)
    assert users.read(path)[0].is_known_default
    [user] = users.hash_in_place(path, users.read(path))
    assert GOOD[-44:] not in path.read_text()
    assert users.hash_in_place(path, users.read(path)) == [user]
    assert passwords.hash_password(user.password) == user.password
    assert passwords.verify("password", user.password)
    assert not passwords.verify("Password", user.password)


@pytest.mark.parametrize("text", [
    "md5" + "0a" * 16, GOOD[:-5], GOOD.replace("4096", "2000000000"), GOOD.replace("4096", "0"), verifier(""),
    GOOD.replace("256", "1"), GOOD.replace("c2FsdA==", ""), GOOD.replace("c2FsdA==", "c2FsdA"),
])  # fmt: skip
def test_an_unusable_verifier_is_refused(tmp_path: Path, text: str) -> None:
    with pytest.raises(Error, match="verifier") as raised:
        passwords.hash_password(text)
    assert raised.value.sqlstate == "22023"
    with pytest.raises(users.UsersFileError, match="verifier"):
        users.read(listing(tmp_path, text))


@pytest.mark.parametrize("password", ["md5 is old", "SCRAM-SHA-256$ecret", "$scram$00$\u2168"])
def test_a_similar_text_is_a_password(password: str) -> None:
    assert passwords.verify(password, passwords.hash_password(password))
