"""The URL of a store in MongoDB. No test here connects."""

from __future__ import annotations

import pytest
from kvql_server.engines.base import BadAddress
from kvql_server.engines.mongodb import address


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("mongodb://localhost", "write the URL as"),
        ("mongodb://localhost/", "the database needs a name"),
        ("mongodb://localhost/admin", "the database needs a name"),
        ("mongodb://localhost/a.b", "the database needs a name"),
        ("mongodb://localhost:x/shop", "is not HOST:PORT"),
        ("mongodb://localhost,/shop", "is not HOST:PORT"),
        ("mongodb://ann:secret@localhost/shop", "password in the URL"),
        ("mongodb://localhost/shop?w=1", "no option 'w'"),
        ("mongodb://localhost/shop?tls=yes", "true or false"),
        ("mongodb://ann@localhost/shop", "needs a password"),
        ("mongodb://localhost/shop?ca=/missing", "cannot read /missing"),
        ("mongodb://localhost,db.example/shop", "needs TLS and a login"),
        ("mongodb://db.example/shop?tls=true", "needs TLS and a login"),
        ("mongodb+srv://db.example/shop", "needs TLS and a login"),
    ],
)
def test_a_wrong_url(url, message):
    with pytest.raises(BadAddress, match=message) as raised:
        address.read(url, {})
    assert "secret" not in str(raised.value)


def test_another_machine_needs_both(tmp_path):
    environment = {address.PASSWORD: "secret"}
    with pytest.raises(BadAddress, match="needs TLS and a login"):
        address.read("mongodb://ann@db.example/shop", environment)
    found = address.read("mongodb://ann@db.example,[::1]:1/shop?tls=true", environment)
    assert (found.name, found.options["password"]) == ("mongodb://db.example,[::1]:1/shop", "secret")
    assert "secret" not in repr(found)
    (tmp_path / "password").write_text("other\n")
    found = address.read(f"mongodb://db.example/shop?user=ann&tls=true&password_file={tmp_path}/password", environment)
    assert found.options["password"] == "other"
