"""Read the URL of a store in MongoDB: ``mongodb://HOST:PORT,HOST:PORT/DATABASE?OPTION=VALUE``."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import parse_qsl, unquote, urlsplit

from kvql.files.text import first_line
from kvql_server.engines.base import BadAddress
from kvql_server.system.config import is_loopback

PASSWORD: Final = "KVQL_MONGODB_PASSWORD"
_URL: Final = re.compile(r"mongodb(\+srv)?://(?:([^/?#]*)@)?([^/?#@]+)/([^/?#]*)(?:\?(.*))?", re.DOTALL)
_FILES: Final = {"ca": "tlsCAFile", "cert": "tlsCertificateKeyFile"}
_NAMES: Final = {"user": "username", "replicaSet": "replicaSet", "authSource": "authSource"}
_OPTIONS: Final = (*_FILES, *_NAMES, "password_file", "tls")
_RESERVED: Final = ("admin", "config", "local")


@dataclass(frozen=True, slots=True)
class Address:
    servers: str
    """The URL without database and options."""
    database: str
    options: dict[str, Any] = field(repr=False)
    """The arguments for PyMongo's client."""

    @property
    def name(self) -> str:
        """The URL without options, for messages."""
        return f"{self.servers}/{self.database}"


def read(url: str, environment: Mapping[str, str] = os.environ) -> Address:
    """Read the URL of a store. Raises BadAddress if it is wrong, or if others could read the store."""
    found = _URL.fullmatch(url)
    if found is None:
        raise BadAddress("the URL must have the form mongodb://HOST:PORT,HOST:PORT/DATABASE")
    by_dns, user, hosts, database, query = found.groups("")
    if ":" in user:
        raise BadAddress(
            "the URL must not contain a password, because other processes could see it; "
            f"use password_file=FILE, or set {PASSWORD}"
        )
    if not re.fullmatch(r"[A-Za-z0-9_-]{1,38}", database) or database in _RESERVED:
        raise BadAddress(
            "the database name must consist of 1 to 38 letters, "
            f"digits, underscores or hyphens, and must not be one of {', '.join(_RESERVED)}"
        )
    given = dict(parse_qsl(query, keep_blank_values=True)) | ({"user": unquote(user)} if user else {})
    options = _options(given, environment)
    is_local = set(map(_is_loopback, hosts.split(","))) == {True} and not by_dns
    options["tls"] = given.get("tls", "true" if by_dns or given.keys() & _FILES else "false") == "true"
    if not is_local and not (options["tls"] and ("username" in options or "cert" in given)):
        raise BadAddress(
            "a remote MongoDB server requires TLS and authentication; "
            "add ?user=NAME&password_file=FILE to the URL, along with ca=FILE or tls=true"
        )
    return Address(f"mongodb{by_dns}://{hosts}", database, options)


def _options(given: dict[str, str], environment: Mapping[str, str]) -> dict[str, Any]:
    if unknown := given.keys() - _OPTIONS:
        raise BadAddress(f"unknown option {min(unknown)!r}; the options are {', '.join(_OPTIONS)}")
    if given.get("tls", "true") not in ("true", "false"):
        raise BadAddress("the tls option must be true or false")
    options: dict[str, Any] = {name: given[short] for short, name in (_FILES | _NAMES).items() if short in given}
    try:
        for name in given.keys() & _FILES:
            os.stat(given[name])
        password = environment.get(PASSWORD)
        if "password_file" in given:
            with open(given["password_file"], "rb") as file:
                password = first_line(file)
    except OSError as e:
        raise BadAddress(f"cannot read {e.filename}: {e.strerror}") from None
    except ValueError as e:
        raise BadAddress(f"cannot read the password: {e}") from None
    if "user" in given:
        if not password:
            raise BadAddress(
                f"no password given for user {given['user']}; add password_file=FILE to the URL, or set {PASSWORD}"
            )
        return {"authSource": "admin", **options, "password": password}
    if "password_file" in given:
        raise BadAddress("password_file requires a user; add user=NAME to the URL")
    return options | ({"authMechanism": "MONGODB-X509"} if "cert" in given else {})


def _is_loopback(place: str) -> bool:
    try:
        parts = urlsplit(f"//{place}")
        host, _ = parts.hostname or "", parts.port
    except ValueError:
        host = ""
    if not host:
        raise BadAddress(f"expected HOST:PORT, not {place!r}")
    return is_loopback(host, 0)
