"""Parse targets: the addresses of servers and stores.

==============================================  ======================================================================
``kvql://ann@localhost:7443/shop``              a server, with TLS; the port (7443) and the namespace are optional
``kvql://ann@db1:7443,db2:7443/shop``           servers with the same data; the client finds the one that leads
``kvql+unix://ann@/run/kvql.sock?ns=shop``      a server on a Unix socket
``data/shop``                                   a folder, opened in this process; the first namespace is ``main``
``shop``                                        the same; the shell creates a folder only if its name has a slash
``kvql+file:data/shop?ns=orders``               a folder, with another first namespace
``:memory:``                                    a store in memory, deleted when the connection closes
``redis://localhost:6379/0``                    a Redis or Valkey, read-only; its database 0 is the namespace ``db0``
``redis://localhost:6379/0?write=yes``          the same, for reading and writing
==============================================  ======================================================================
"""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress
from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from kvql import errors
from kvql.errors import Error
from kvql.support.patterns import lazy_pattern

PORT: Final = 7443
MEMORY: Final = ":memory:"
SERVER_HINT: Final = "to connect to a server, use kvql://user@host:7443/namespace"
_TARGETS: Final = "use kvql://user@host:7443/namespace, a folder, or :memory:"
Kind = Literal["server", "unix", "folder", "memory", "redis"]

_SCHEME: Final = lazy_pattern(r"([A-Za-z][A-Za-z0-9+.-]*)://")
_HOST_AND_PORT: Final = lazy_pattern(
    r"(?:[A-Za-z0-9-]+\.)*[A-Za-z0-9-]+:[0-9]{1,5}(?:/\w*)?|\[[0-9a-fA-F:]+\](?::[0-9]+)?"
)


class Target(Struct, frozen=True):
    """The parts of an address of a server or store. ``place`` is the host, the path of the socket, or the folder. For a
    Redis, it is the whole address."""

    kind: Kind
    place: str
    port: int = PORT
    user: str | None = None
    password: str | None = None
    namespace: str | None = None
    others: tuple[tuple[str, int], ...] = ()
    """The hosts and ports of further servers with the same data."""

    @property
    def places(self) -> tuple[Target, ...]:
        """One target for each server, in their order."""
        return (
            replace(self, others=()),
            *(replace(self, place=host, port=port, others=()) for host, port in self.others),
        )

    @property
    def addresses(self) -> frozenset[str]:
        """Normalized addresses. Two targets are the same store if they have one in common."""
        if self.kind == "memory":
            return frozenset()
        if self.kind == "server":
            return frozenset([f"{'localhost' if at.loopback else at.place.lower()}:{at.port}" for at in self.places])
        return frozenset([self.place if self.kind == "redis" else os.path.realpath(os.path.expanduser(self.place))])

    @property
    def remote(self) -> bool:
        return self.kind in ("server", "unix")

    @property
    def address(self) -> str:
        """The address as messages show it: ``localhost:7443``, or the path."""
        from kvql.support.redaction import redact

        if self.kind == "redis":
            return redact(self.place)
        if self.kind != "server":
            return self.place
        return f"[{self.place}]:{self.port}" if ":" in self.place else f"{self.place}:{self.port}"

    @property
    def label(self) -> str:
        """The words behind the namespace in the prompt. For a Redis, they say whether it is read-only."""
        if self.kind != "redis":
            return ""
        return " (redis)" if "write=yes" in self.place else " (redis, read-only)"

    @property
    def loopback(self) -> bool:
        """Whether the address always means this machine, such as ``localhost``."""
        return self.place == "localhost" or self.place == "::1" or bool(re.fullmatch(r"127(\.\d{1,3}){3}", self.place))


def parse_target(text: str | os.PathLike[str]) -> Target:
    """Parse the address of a server or store.

    Fail with 08001 if it is invalid, or is probably a server without ``kvql://``.
    """
    if isinstance(text, os.PathLike):
        return Target("folder", os.fspath(text))
    if not isinstance(text, str):
        raise errors.InterfaceError(
            f"the target must be str or a path, not {type(text).__name__}", sqlstate=errors.INVALID, hint=_TARGETS
        )
    if text == MEMORY:
        return Target("memory", MEMORY)
    if text.startswith("kvql+file:"):
        path, _, query = text[len("kvql+file:") :].partition("?")
        if not path:
            raise _invalid(text, "use kvql+file:PATH")
        from urllib.parse import unquote

        path = unquote(path)
        if sys.platform == "win32":  # a URL has slashes before the drive (RFC 8089, E.2)
            path = re.sub(r"^/+(?=[A-Za-z]:)", "", path)
        return Target("folder", path, namespace=_namespace(query, text))
    scheme = _SCHEME.match(text)
    if scheme is None:
        if not text:
            raise _invalid(text, _TARGETS)
        if _HOST_AND_PORT.fullmatch(text) and not os.path.exists(text):
            raise _invalid(text, f"use kvql://{text} for a server, or ./{text} for a folder")
        if _lacks_scheme(text):  # do not show the text, because it may contain a password
            raise errors.error(
                errors.CANNOT_CONNECT,
                "there is no such folder",
                hint=f"{SERVER_HINT}; to create a folder, start with ./",
            )
        return Target("folder", text)
    match scheme[1].lower():
        case "kvql":
            return _server(text)
        case "kvql+unix":
            return _unix(text)
        case "redis" | "rediss" | "redis+unix":
            return _redis(text)
    raise _invalid(text, f"{scheme[1]}:// is not supported; use kvql://user@host:7443/namespace")


def _lacks_scheme(text: str) -> bool:
    """Return whether a path starts with a login or with hosts, as in ``ann@db/shop``, rather than with a folder."""
    first = text.replace(os.sep, "/").partition("/")[0]
    is_address = "@" in first or any(map(_HOST_AND_PORT.fullmatch, first.split(",")))
    return is_address and not os.path.exists(os.path.expanduser(first))


def is_missing_name(text: str) -> bool:
    """Return whether ``text`` is a name without a slash, and no such folder exists.

    The shell creates no store for it, because it is probably a typing error. Users write ``./name`` to create one.
    """
    if text == MEMORY or text.startswith("kvql+file:") or "/" in text or os.sep in text:
        return False
    if _HOST_AND_PORT.fullmatch(text):
        return False
    return not os.path.exists(os.path.expanduser(text))


def lacks_store(folder: str) -> bool:
    """Return whether opening ``folder`` would create a store.

    Return false if opening it has something to report: a store that has lost files, a folder that cannot be read, or
    a place inside another store.
    """
    place = os.path.realpath(os.path.expanduser(folder))
    try:
        if any(name == "MANIFEST" or name.endswith((".kvl", ".kvc", ".kvt")) for name in os.listdir(place)):
            return False
    except OSError as e:
        if not isinstance(e, FileNotFoundError):
            return False
    while place != (outer := os.path.dirname(place)):
        place = outer
        with suppress(OSError), open(os.path.join(place, "MANIFEST"), "rb") as file:
            if file.read(1) == b"{":  # other programs have files of this name, too
                return False
    return True


def has_other_files(folder: str) -> bool:
    """Return whether a folder without a store contains files of the user. Hidden files do not count, nor those of a
    store that another program is just creating."""
    place = os.path.expanduser(folder)
    ours = ("LOCK", "WRITE", "MERGE", "SHARED", "CLOCK", "MANIFEST.tmp", "lost+found")
    with suppress(OSError):
        return any(name[0] != "." and name not in ours for name in os.listdir(place))
    return False


def _server(text: str) -> Target:
    from urllib.parse import unquote, urlsplit

    scheme, rest = text.split("://", 1)
    login, at, places = rest.partition("/")[0].rpartition("@")
    first, *further = places.split(",")
    try:
        parts = urlsplit(f"{scheme}://{login}{at}{first}{rest[len(login + at + places) :]}")
        (host, port), *others = [_place(each) for each in (first, *further)]
    except ValueError as e:
        raise _invalid(text, str(e).lower()) from None
    if not host or not all(name for name, _ in others):
        raise _invalid(text, "add a host, as in kvql://user@localhost:7443")
    namespace = unquote(parts.path[1:]).removesuffix("/") or None
    if parts.query or parts.fragment or (namespace and "/" in namespace):
        raise _invalid(text, "only /namespace can follow the host")
    return Target("server", host, port, _decoded(parts.username), _decoded(parts.password), namespace, tuple(others))


def _place(text: str) -> tuple[str, int]:
    """Split HOST:PORT. Raises ValueError if the port is not a number."""
    from urllib.parse import urlsplit

    parts = urlsplit(f"//{text}")
    return parts.hostname or "", PORT if parts.port is None else parts.port


def _unix(text: str) -> Target:
    from urllib.parse import unquote, urlsplit

    try:
        parts = urlsplit(text)
        user, password = parts.username, parts.password
    except ValueError as e:
        raise _invalid(text, str(e).lower()) from None
    if parts.hostname or len(parts.path) < 2:
        raise _invalid(text, "use three slashes before the path: kvql+unix:///run/kvql.sock")
    return Target(
        "unix",
        unquote(parts.path),
        user=_decoded(user),
        password=_decoded(password),
        namespace=_namespace(parts.query, text),
    )


def _redis(text: str) -> Target:
    """Find the login and the database in the address of a Redis. The server's package reads the rest of it."""
    from urllib.parse import parse_qsl, urlsplit

    try:
        parts = urlsplit(text)
        options = dict(parse_qsl(parts.query))
        database = int(options.get("db", "" if parts.scheme == "redis+unix" else parts.path.strip("/")) or 0)
    except ValueError:
        raise _invalid(text, "use redis://user@host:6379/0") from None
    return Target(
        "redis", text, user=_decoded(parts.username), password=_decoded(parts.password), namespace=f"db{database}"
    )


def with_login(address: str, user: str | None, password: str | None) -> str:
    """Return the address of a Redis with another user or password."""
    from urllib.parse import quote, unquote, urlsplit

    if user is None and password is None:
        return address
    parts = urlsplit(address)
    login = quote(user or unquote(parts.username or ""), safe="")
    secret = quote(password or unquote(parts.password or ""), safe="")
    return parts._replace(netloc=f"{login}:{secret}@{parts.netloc.rpartition('@')[2]}").geturl()


def _namespace(query: str, text: str) -> str | None:
    from urllib.parse import parse_qsl

    given = parse_qsl(query, keep_blank_values=True)
    if len({value for name, value in given if name == "ns"}) > 1:
        raise _invalid(text, "a target can name only one namespace")
    settings = dict(given)
    namespace = settings.pop("ns", None)
    if settings:
        raise _invalid(text, f'"{next(iter(settings))}" is not a valid option; use ?ns= to choose a namespace')
    return namespace


def _decoded(text: str | None) -> str | None:
    from urllib.parse import unquote

    return unquote(text) if text else None


def _invalid(text: str, hint: str) -> Error:
    # replace the password by "…", because error messages may be logged
    shown = re.sub(r"(//[^/@:]*):[^/@]*@", r"\1:…@", text)
    return errors.error(errors.CANNOT_CONNECT, f'invalid target: "{shown}"', hint=hint)
