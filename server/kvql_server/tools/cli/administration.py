"""Run statements of an administrator on the store in a folder, for the commands ``kvql-server users`` and ``keys``.

If a server has opened the store, they are sent to it. Otherwise this process opens the store and carries them out
itself. So there is one implementation of each rule.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.language.names import quoted
from kvql.protocol.codec import encode_values
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Principal
from kvql_server.catalog.users import Listed
from kvql_server.engines import base
from kvql_server.executor import Executor, Lane
from kvql_server.frontends.shared import text_statements
from kvql_server.request.pages import pages_of
from kvql_server.system.clock import SystemClock
from kvql_server.system.settings import Settings

if TYPE_CHECKING:
    from kvql_server.frontends.grpc.admin_client import Login

Run = Callable[..., list[tuple[Any, ...]]]
"""Carries out the statements of a text, and returns all their rows. Its other arguments are the parameters."""
_SYSTEM: Final = Principal("kvql-server", local=True)


@contextmanager
def opened(settings: Settings, login: Callable[[], Login]) -> Iterator[Run]:
    """Return a context manager with the function that carries out statements. ``login`` is called if a server uses the
    store. Raises ``StartError`` if the store cannot be used."""
    from kvql_server.engines.disk.os_files import lock_holder
    from kvql_server.frontends.grpc import admin_client
    from kvql_server.serving import store

    clock, engine, url = SystemClock(), None, None
    if settings.in_mongodb:  # no server has to know
        with asyncio.Runner() as runner:
            engine = runner.run(store.open_mongodb(settings, clock))
            with _stopped(settings, engine, clock, runner) as run:
                yield run
        return
    if not settings.in_etcd:
        holder = lock_holder(settings.data)
        url = holder.url if holder.held else None
    if url is None:
        try:
            engine = store.open_engine(settings, clock, _find_server)
        except _ServerFound as e:
            url = e.url
    if url is not None:
        with admin_client.connected(url, login()) as connection:
            yield connection.run
    else:
        with asyncio.Runner() as runner, _stopped(settings, engine, clock, runner) as run:
            yield run


class _ServerFound(Exception):
    def __init__(self, url: str) -> None:
        super().__init__(url)
        self.url = url


def _find_server(leader: Any, _lives: bool) -> None:
    """Do not wait until the server ends that has opened the store, but connect to it."""
    if leader.url:
        raise _ServerFound(leader.url)


@contextmanager
def _stopped(settings: Settings, engine: Any, clock: SystemClock, runner: asyncio.Runner) -> Iterator[Run]:
    """Use the store of a stopped server."""
    from kvql_server.serving import store

    executor = Executor(engine, clock, settings)

    async def carry_out(statements: str, parameters: Sequence[Any]) -> list[tuple[Any, ...]]:
        request = pb.Request(text=pb.TextCommand(text=statements, parameters=encode_values(parameters)))
        lane, work = Lane(), executor.work()
        rows: list[tuple[Any, ...]] = []
        try:
            for one in text_statements.requests(request):
                result = await text_statements.carry_out(executor, one, lane, _SYSTEM, work)
                rows += [row async for page in pages_of(result) for row in page]
        finally:
            lane.rollback()
        await engine.synced(work.revision)
        return rows

    try:
        try:
            runner.run(executor.start())
            yield lambda statements, *parameters: runner.run(carry_out(statements, parameters))
        finally:
            runner.run(engine.close())
    except base.EngineError as e:
        raise store.engine_failed(e) from e


# ── what the commands do ──────────────────────────────────────────────────────────────────────────────────────────


def add(run: Run, name: str, password: str, *, admin: bool, creates: bool = False) -> None:
    """Create a user. ``password`` may be an Argon2id hash."""
    statements = [f"CREATE USER {quoted(name)} PASSWORD ?"]
    if admin:
        statements.append(_right(name, admin=True))
    if creates:
        statements.append(_creation(name))
    run("; ".join(["BEGIN", *statements, "COMMIT"] if statements[1:] else statements), password)


def _creation(name: str) -> str:
    return f"GRANT CREATE ON SCHEMA public TO {quoted(name)}"


def apply(run: Run, listed: Sequence[Listed], login: str) -> list[str]:
    """Create the users of ``users.json`` that are missing, and give all of them the permissions in the file. Passwords
    of existing users do not change. ``login`` is the administrator who does this. Returns messages about users that
    were not created, or who remain administrators."""
    existing = {name for name, *_ in run("SHOW USERS")}
    notes = []
    # Create users and grant rights before revoking any, so that there is always an administrator. Revoke the right of
    # ``login`` last, because this user makes all other changes.
    for user in sorted(listed, key=lambda user: (user.name in existing and not user.perms, user.name == login)):
        try:
            if user.name in existing:
                run(_right(user.name, admin=bool(user.perms)))
            else:
                add(run, user.name, user.password, admin=bool(user.perms))
                run(_creation(user.name))
        except Error as e:
            if e.sqlstate == errors.NOT_SUPPORTED:  # on this server, only administrators create namespaces
                continue
            if e.sqlstate != errors.DUPLICATE_USER:
                raise
            notes.append(f"not created: {e.message}")
    ordinary = {user.name for user in listed if not user.perms}
    for name, is_admin, *_ in run("SHOW USERS"):
        if is_admin and name in ordinary:
            notes.append(f"{name} is still an administrator through a role; to see which, run SHOW ROLES")
    return notes


def _right(name: str, *, admin: bool) -> str:
    return f"{'GRANT' if admin else 'REVOKE'} ADMIN ON NAMESPACE * {'TO' if admin else 'FROM'} {quoted(name)}"
