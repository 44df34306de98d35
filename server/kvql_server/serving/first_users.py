"""Create the users with which a server starts, and refuse known passwords if other machines can reach it."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Any, Final

from kvql_server.catalog import first_start, passwords, users
from kvql_server.system import audit, certs, exits
from kvql_server.system.config import address, is_loopback
from kvql_server.system.exits import StartError
from kvql_server.system.settings import Settings

_LOG: Final = logging.getLogger("kvql.server")


def is_public(settings: Settings) -> bool:
    """Return whether other machines can reach the server."""
    places = {"listen": settings.listen, "redis": settings.redis, "http": settings.http, "postgres": settings.postgres}
    return not all(is_loopback(*address(place, name)) for name, place in places.items() if place)


def read_users(settings: Settings, *, public: bool) -> list[users.Listed]:
    """Read the users in users.json, and replace plain passwords in it by hashes. Raises StartError if other machines
    can reach the server (``public``) and a user has a default password."""
    path = Path(settings.data) / "users.json"
    try:
        listed = users.read(path)
        for user in listed:
            plain = not passwords.is_hash(user.password)
            if (plain or public) and user.is_known_default:
                if public:
                    raise users.UsersFileError(
                        f"user {user.name} in {path} has a well-known password; "
                        f"before accepting remote connections, change it with: kvql-server users passwd {user.name}"
                    )
                _LOG.warning("user %s has a well-known password; change it with kvql-server users passwd", user.name)
        return users.hash_in_place(path, listed)
    except users.UsersFileError as e:
        raise StartError(str(e), exits.USERS) from e
    except OSError as e:
        raise StartError(f"cannot rewrite {path}: {e.strerror or e}", exits.USERS) from e


async def make_users(engine: Any, settings: Settings, port: int, *, is_new_store: bool) -> None:
    """Create the users that are listed in users.json. If only this machine can reach the server and there is no user,
    create an administrator and certificates."""
    public = is_public(settings)
    listed = read_users(settings, public=public)
    if public:
        await _refuse_known_passwords(engine)
    created, revision = await users.apply(engine, listed)
    if not public:
        tls = port >= 0 and not settings.plain_text
        made, at = await _first_start(engine, settings, tls=tls, is_new_store=is_new_store)
        created, revision = created + made, max(revision, at)
    await engine.synced(revision)
    certs.mark_as_used(Path(settings.certs))
    for name in created:
        audit.event("create_user", "ok", actor="kvql-server", what=name)
    if not await users.listing(engine):
        servers = "all servers" if settings.in_etcd else "the server"  # a standby would take over, and ask for a login
        _LOG.warning("no users exist yet; stop %s and run: %s", servers, first_start.add_user(settings))


async def _first_start(engine: Any, settings: Settings, *, tls: bool, is_new_store: bool) -> tuple[list[str], int]:
    try:
        return await first_start.complete(engine, settings, tls=tls, is_new_store=is_new_store)
    except users.UsersFileError as e:
        raise StartError(str(e), exits.USERS) from e
    except certs.CertificateError as e:
        raise StartError(str(e), exits.CERTIFICATES) from e
    except OSError as e:
        raise StartError(f"cannot write {e.filename}: {e.strerror or e}", exits.FOLDER) from e


async def _refuse_known_passwords(engine: Any) -> None:
    for name, user in await users.listing(engine):
        known = passwords.DEFAULTS.get(name)
        if known is not None and any(passwords.verify(known, one.hash) for one in user.by_password()):
            raise StartError(
                f"user {name} still has a well-known password; "
                f"before accepting remote connections, change it with: kvql-server users passwd {name}",
                exits.USERS,
            )
