"""Read the URL of a store in etcd: ``etcd://HOST:PORT,HOST:PORT/PREFIX?OPTION=VALUE``.

etcd raises ``lease`` to at least 1.5 times its ``--election-timeout``. If etcd has no quota (``--quota-backend-
bytes=-1``), ``quota`` is the only limit. The password is read at startup, so the servers must be restarted after it has
changed.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final
from urllib.parse import parse_qsl, unquote, urlsplit

from kvql.files.text import settings as text_of
from kvql_server.engines.base import BadAddress
from kvql_server.system.config import is_loopback

SCHEME: Final = "etcd"
PASSWORD: Final = "KVQL_ETCD_PASSWORD"
_FILES: Final = ("ca", "cert", "key", "password_file")
_OPTIONS: Final = (*_FILES, "user", "lease", "quota")
_PORT: Final = 2379
_LEASE_S: Final = 5
_QUOTA_BYTES: Final = 2 << 30
"""The size that etcd allows its database by default."""


@dataclass(frozen=True, slots=True)
class Address:
    """Where a store is in etcd, and how to connect."""

    members: tuple[str, ...]
    """HOST:PORT of each member of the cluster."""
    prefix: bytes
    """The first bytes of all keys of the store."""
    ca: str | None = None
    """The file with the certificates that sign those of the members. None: the public authorities that gRPC
    knows."""
    cert: str | None = None
    key: str | None = None
    user: str = ""
    password: str = field(default="", repr=False)
    tls: bool = False
    lease_s: int = _LEASE_S
    """The number of seconds after which another server may take over from one that does not answer."""
    quota_bytes: int = 0
    """The size that etcd allows its database, or 0 if the URL does not state it. See :func:`quota_of`."""

    @property
    def name(self) -> str:
        """The URL without options, for messages."""
        return f"{SCHEME}://{','.join(self.members)}/{self.prefix.decode().rstrip('/')}"


def read(url: str, environment: Mapping[str, str] = os.environ) -> Address:
    """Read the URL of a store. Raises BadAddress if it is wrong, or if others could read the store."""
    # take the members out first: newer versions of urlsplit refuse a list that contains an IPv6 address
    found = re.fullmatch(rf"{SCHEME}://([^/?#]+)(.*)", url, re.DOTALL | re.IGNORECASE)
    if found is None:
        raise BadAddress(f"expected etcd://HOST:PORT,HOST:PORT/PREFIX, not {url!r}")
    places, parts = found[1], urlsplit(f"{SCHEME}://members{found[2]}")
    if "@" in places:
        raise BadAddress(
            "the URL must not contain a password, because other users of this machine could see it; "
            f"use ?user=NAME, and set {PASSWORD}"
        )
    prefix = unquote(parts.path).strip("/")
    if not prefix:
        raise BadAddress("the URL has no prefix; use etcd://HOST:PORT/PREFIX, with a different prefix for each store")
    options = dict(parse_qsl(parts.query, keep_blank_values=True))
    for name in options:
        if name not in _OPTIONS:
            raise BadAddress(f"unknown option {name!r}; the options are {', '.join(_OPTIONS)}")
    members = tuple(_member(member) for member in places.split(","))
    address = Address(
        members=members,
        prefix=prefix.encode() + b"/",
        ca=options.get("ca"),
        cert=options.get("cert"),
        key=options.get("key"),
        user=options.get("user", ""),
        password=_password(options, environment),
        tls=bool(options.keys() & {"ca", "cert"}),
        lease_s=_number(options, "lease", _LEASE_S),
        quota_bytes=_number(options, "quota", 0),
    )
    _check(address)
    return address


def quota_of(reported: int, stated: int) -> int | None:
    """Return the size that etcd's database may reach, or None if it has no limit. ``reported`` is etcd's own answer: 0
    before release 3.6, and negative if its quota is turned off. ``stated`` is the quota in the URL, or 0."""
    if reported > 0:
        return reported
    return stated or (None if reported < 0 else _QUOTA_BYTES)


def _member(text: str) -> str:
    host, colon, port = text.rpartition(":")
    if not colon or text.endswith("]"):
        host, port = text, str(_PORT)
    if not host or not port.isdecimal() or int(port) > 65535:
        raise BadAddress(f"expected HOST:PORT, not {text!r}")
    return f"{host}:{port}"


def _password(options: Mapping[str, str], environment: Mapping[str, str]) -> str:
    path = options.get("password_file")
    if path is None:
        return environment.get(PASSWORD, "")
    try:
        return text_of(Path(path).read_bytes()).rstrip("\n")
    except (OSError, ValueError) as e:
        raise BadAddress(f"cannot read the password file {path}: {e}") from None


def _number(options: Mapping[str, str], name: str, default: int) -> int:
    text = options.get(name)
    if text is None:
        return default
    if not text.isdecimal() or not int(text):
        raise BadAddress(f"option {name} must be a positive integer, not {text!r}")
    return int(text)


def _check(address: Address) -> None:
    if (address.cert is None) != (address.key is None):
        raise BadAddress("the cert and key options must be used together")
    if address.user and not address.password:
        raise BadAddress(
            f"no password given for user {address.user}; set {PASSWORD}, or add password_file=FILE to the URL"
        )
    if all(is_loopback(member.rpartition(":")[0].strip("[]"), 0) for member in address.members):
        return
    # the store holds the key that signs access tokens, and the hashes of passwords
    if not address.tls:
        raise BadAddress("a remote etcd server requires TLS; specify its CA certificate with ?ca=FILE")
    if not address.user and address.cert is None:
        raise BadAddress(
            "a remote etcd server requires authentication; "
            "add user=NAME to the URL, or use a client certificate (cert=FILE and key=FILE)"
        )
