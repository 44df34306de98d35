"""Connect to a server, or open a store in this process."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, TypedDict

from kvql import errors
from kvql.protocol.origin import first_claims
from kvql.support.imports import load
from kvql.transport.target import Target, parse_target, with_login

if TYPE_CHECKING:
    from kvql.client.sync import Client
    from kvql.transport.wire import Access


class ConnectOptions(TypedDict, total=False):
    """The arguments that pools and dicts pass on to ``connect``, for type checkers."""

    user: str | None
    password: str | None
    ca: str | os.PathLike[str] | None
    insecure: bool
    namespace: str | None
    files: str | os.PathLike[str] | None
    read_only: bool
    sync: str
    limits: Mapping[str, Any] | None
    max_value_bytes: int | str | None
    isolation: str
    application_name: str | None
    comment: str | None


class PoolOptions(ConnectOptions, total=False):
    isolation_level: str | None


def connect(
    target: str | os.PathLike[str],
    *,
    user: str | None = None,
    password: str | None = None,
    ca: str | os.PathLike[str] | None = None,
    namespace: str | None = None,
    insecure: bool = False,
    timeout: float = 10.0,
    files: str | os.PathLike[str] | None = None,
    read_only: bool = False,
    sync: str = "always",
    limits: Mapping[str, Any] | None = None,
    isolation: str = "serializable",
    application_name: str | None = None,
    comment: str | None = None,
    max_value_bytes: int | str | None = None,
) -> Client:
    """Connect to a server, or open a folder or ``:memory:``. ``kvql.connect`` describes the options and errors."""
    load("kvql.client.sync")  # only now, because protobuf is slow to load
    from kvql.client.sync import Client

    parsed, folder = parse_target(target), folder_of(files)
    check_folder_options(parsed, read_only, sync, limits)
    all_limits = with_value_limit(parsed, limits, max_value_bytes)
    reads_committed = is_read_committed(isolation)
    claims = first_claims(application_name, comment)
    if parsed.remote:
        access = access_of(parsed, user=user, password=password, ca=ca, insecure=insecure, timeout=timeout)
        client = Client.over_network(access, namespace or parsed.namespace or "")
    else:
        client = Client.in_process(
            place_of(parsed, user, password),
            namespace or parsed.namespace,
            read_only=read_only,
            sync=sync,
            timeout=timeout,
            limits=all_limits,
        )
    client.files = folder
    client.reads_committed = reads_committed
    try:
        client.claims = claims
    except errors.Error:
        client.close()
        raise
    return client


def is_read_committed(isolation: str) -> bool:
    level = str(isolation).lower()
    if level not in ("serializable", "repeatable read", "read committed"):
        raise errors.error(
            errors.INVALID, f"invalid isolation={isolation!r}", hint='pass "serializable" or "read committed"'
        )
    return level == "read committed"


def check_folder_options(target: Target, read_only: bool, sync: str, limits: object = None) -> None:
    if limits is not None and not isinstance(limits, Mapping):
        raise errors.error(errors.INVALID, "limits must be a dict", hint='pass limits={"memory_bytes": "1GB"}')
    if limits and target.remote:
        hint = "use the server settings with the same names, or pass timeout= to limit a statement's run time"
        raise errors.error(errors.NOT_SUPPORTED, "limits= is only supported in embedded mode", hint=hint)
    if sync not in ("always", "interval", "checkpoint"):
        raise errors.error(errors.INVALID, f"invalid sync={sync!r}", hint='pass "always", "interval" or "checkpoint"')
    if sync != "always" and target.kind not in ("folder", "memory"):
        raise errors.error(
            errors.NOT_SUPPORTED, "sync= is only supported for folders", hint="start the server with --sync"
        )
    if read_only and target.kind != "folder":
        hint = "on a server, log in as a user with read-only privileges"
        raise errors.error(errors.NOT_SUPPORTED, "only a folder can be opened read-only", hint=hint)


def with_value_limit(
    target: Target, limits: Mapping[str, Any] | None, max_value_bytes: int | str | None
) -> Mapping[str, Any] | None:
    """Add the argument ``max_value_bytes`` to the limits of an embedded store."""
    if max_value_bytes is None:
        return limits
    if target.kind not in ("folder", "memory"):
        hint = "use the server's max_value_bytes setting, or the table option with the same name"
        raise errors.error(errors.NOT_SUPPORTED, "max_value_bytes= is only supported in embedded mode", hint=hint)
    return {**(limits or {}), "max_value_bytes": max_value_bytes}


def folder_of(files: str | os.PathLike[str] | None) -> str | None:
    """Return the absolute path for the argument ``files``. Raise 58P01 if it is not a folder."""
    if files is not None and not os.path.isdir(files):
        raise errors.error(errors.NO_SUCH_FILE, f"files={os.fspath(files)!r} is not a folder")
    return None if files is None else os.path.abspath(files)


def place_of(target: Target, user: str | None, password: str | None) -> str:
    """Return what the server's package needs to open a store in this process. A folder's path is absolute."""
    if target.kind == "folder":
        return os.path.realpath(os.path.expanduser(target.place))
    return with_login(target.place, user, password) if target.kind == "redis" else target.place


def access_of(
    target: Target,
    *,
    user: str | None,
    password: str | None,
    ca: str | os.PathLike[str] | None,
    insecure: bool,
    timeout: float,
) -> Access:
    """Collect the address, the user and the password from the arguments, the target and the environment."""
    from kvql.transport.wire import Access

    return Access(
        target=target,
        user=user or target.user,
        password=next((p for p in (password, target.password) if p is not None), os.environ.get("KVQL_PASSWORD")),
        ca=absolute(ca_of(ca)),
        insecure=insecure,
        timeout_s=timeout,
    )


def ca_of(ca: str | os.PathLike[str] | None) -> str | None:
    """Return the path of the file with the trusted certificate authority, or None to trust the public ones.

    The current folder is never searched, because an attacker may have put a file there.
    """
    return (os.fspath(ca) if ca is not None else os.environ.get("KVQL_CA")) or None


def absolute(path: str | None) -> str | None:
    """Fix the path of a file that each reconnection reads. Links stay, because a renewal may replace them."""
    return path if path is None or os.path.isabs(path) else os.path.join(os.getcwd(), path)


@contextmanager
def options_of(function: str, options: Mapping[str, Any]) -> Iterator[None]:
    """Surround a call to which ``function`` passes its ``options``. The error for an unknown one names ``function``."""
    try:
        yield
    except TypeError as e:
        for name in options:
            if f"keyword argument {name!r}" in str(e):
                raise TypeError(f"{function}() got an unexpected keyword argument {name!r}") from None
        raise
