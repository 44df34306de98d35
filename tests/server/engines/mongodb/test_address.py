"""The URL of a store in MongoDB. No test here connects."""

from __future__ import annotations

import pytest
from kvql_server.engines.base import BadAddress
from kvql_server.engines.mongodb import address


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("mongodb://localhost", "the URL must have the form"),
        ("mongodb://localhost/", "the database name must"),
        ("mongodb://localhost/admin", "the database name must"),
        ("mongodb://localhost/a.b", "the database name must"),
        ("mongodb://localhost:x/shop", "expected HOST:PORT"),
        ("mongodb://localhost,/shop", "expected HOST:PORT"),
        ("mongodb://ann:secret@localhost/shop", "must not contain a password"),
        ("mongodb://localhost/shop?w=1", "unknown option 'w'"),
        ("mongodb://localhost/shop?tls=yes", "true or false"),
        ("mongodb://ann@localhost/shop", "no password given"),
        ("mongodb://localhost/shop?ca=/missing", "cannot read /missing"),
        ("mongodb://localhost,db.example/shop", "requires TLS and authentication"),
        ("mongodb://db.example/shop?tls=true", "requires TLS and authentication"),
        ("mongodb+srv://db.example/shop", "requires TLS and authentication"),
    ],
)
def test_a_wrong_url(url, message):
    with pytest.raises(BadAddress, match=message) as raised:
        address.read(url, {})
    assert "secret" not in str(raised.value)


def test_another_machine_needs_both(tmp_path):
    environment = {address.PASSWORD: "secret"}
    with pytest.raises(BadAddress, match="requires TLS and authentication"):
        address.read("mongodb://ann@db.example/shop", environment)
    found = address.read("mongodb://ann@db.example,[::1]:1/shop?tls=true", environment)
    assert (found.name, found.options["password"]) == ("mongodb://db.example,[::1]:1/shop", "secret")
    assert "secret" not in repr(found)
    (tmp_path / "password").write_text("other\n")
    found = address.read(f"mongodb://db.example/shop?user=ann&tls=true&password_file={tmp_path}/password", environment)
    assert found.options["password"] == "other"
