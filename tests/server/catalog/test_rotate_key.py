"""The key that signs access tokens is replaced while the server runs. Clients go on with their refresh tokens."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from kvql_server.catalog import tokens
from kvql_server.catalog.auth import LOCAL
from kvql_server.executor import Lane
from kvql_server.transaction import Transaction

import kvql.aio
from kvql.v1 import kvql_pb2 as pb
from tests.folders import as_server
from tests.server.here import Here
from tests.server.support import Wire, command, error_of, get, put
from tests.servers import BIN, PASSWORDS, WAIT_S, Server, wait_until
from tests.shell.conftest import environment
from tests.shell.terminal import Terminal

ROTATE = command("ALTER SYSTEM ROTATE KEY", "")


@pytest.fixture(scope="module")
def stored(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Start a server with a store on disk, which can be backed up."""
    made = Server(tmp_path_factory.mktemp("server")).start()
    yield made
    made.stop()


def forged(backup: Path, user: str) -> str:
    """Sign an access token with the key of a backup."""

    async def key() -> tuple[str, Any]:
        engine = as_server(backup)
        transaction = Transaction(engine, "test", tracked=False)
        (found,) = (await tokens._keys(transaction)).items()
        transaction.close()
        await engine.close()
        return found

    kid, record = asyncio.run(key())
    private = Ed25519PrivateKey.from_private_bytes(tokens.b64decode(record.load()["private"]))
    now = int(time.time())
    claims = {"sub": user, "iss": "kvql", "aud": record.load()["audience"], "iat": now, "exp": now + 600, "jti": "1"}
    return jwt.encode(claims, private, "EdDSA", headers={"kid": kid})


@pytest.mark.long
def test_a_token_signed_with_the_key_of_a_backup(stored: Server, tmp_path: Path) -> None:
    admin, thief = Wire(stored), Wire(stored, log_in=False)
    subprocess.run([str(BIN / "kvql-server"), "backup", str(stored.data), str(tmp_path / "old")], check=True)
    thief.tokens = pb.Tokens(access_token=forged(tmp_path / "old", "admin"))
    assert thief.rows(command("SELECT 1")) == [(1,)], "the key of a backup lets everybody in"
    session = thief.session()
    assert session.ask(command("SELECT 1", id=1)).HasField("done")
    admin.execute(ROTATE)
    assert session.failure().sqlstate == "28000"
    assert thief.refusal(command("SELECT 1")).sqlstate == "28000"
    admin.close()
    thief.close()


@pytest.mark.long
@pytest.mark.parametrize("is_backup", [True, False])
def test_tokens_only_work_on_the_store_that_issued_them(tmp_path: Path, is_backup: bool) -> None:
    original, copy = Server(tmp_path / "original"), Server(tmp_path / "copy")
    try:
        first = Wire(original.start())
        first.close()
        original.stop()
        shutil.copytree(original.ca.parent, copy.ca.parent)
        if is_backup:
            subprocess.run([str(BIN / "kvql-server"), "backup", str(original.data), str(copy.data)], check=True)
        else:
            shutil.copytree(original.data, copy.data)
        second = Wire(copy.start())
        second.close()
        for server, own, foreign in ((original.start(), first, second), (copy, second, first)):
            wire = Wire(server, log_in=False)
            wire.tokens = own.tokens
            assert wire.rows(command("SELECT 1")) == [(1,)]
            wire.tokens = foreign.tokens
            assert wire.refusal(command("SELECT 1")).sqlstate == "28000"
            with pytest.raises(grpc.RpcError):
                wire.stub.Refresh(pb.RefreshRequest(refresh_token=foreign.tokens.refresh_token))
            assert wire.stub.Refresh(pb.RefreshRequest(refresh_token=own.tokens.refresh_token)).access_token
            wire.close()
        assert len({jwt.get_unverified_header(one.tokens.access_token)["kid"] for one in (first, second)}) == 2
    finally:
        for server in (original, copy):
            if server.process is not None:
                server.stop()


@pytest.mark.long
def test_only_administrators_replace_the_key(stored: Server) -> None:
    user = Wire(stored, "user")
    assert user.refusal(ROTATE).sqlstate == "42501"
    user.close()


def test_a_refresh_token_gives_a_token_of_the_new_key(stored: Server) -> None:
    admin, user = Wire(stored), Wire(stored, "user")
    admin.execute(ROTATE)
    user.tokens = user.stub.Refresh(pb.RefreshRequest(refresh_token=user.tokens.refresh_token))
    user.execute(put([("a", 1)], "refreshed"))
    assert user.rows(get("a", namespace="refreshed")) == [("a", 1)]
    admin.close()
    user.close()


def ended(wire: Wire) -> bool:
    """Return whether the access token has ended."""
    try:
        wire.rows(command("SELECT 1"))
    except grpc.RpcError as e:
        return error_of(e).sqlstate == "28000"
    return False


@pytest.mark.long
def test_an_idle_connection_goes_on(stored: Server) -> None:
    admin = Wire(stored)
    with stored.connect("idle", "user") as connection:
        connection.execute("PUT a 0")
        for number in range(1, 4):
            admin.execute(ROTATE)
            wait_until(lambda: ended(admin))
            connection.execute("UPDATE a ?", (number,))
            assert connection.execute("SELECT value FROM idle").fetchall() == [(number,)]
            admin.tokens = admin.stub.Refresh(pb.RefreshRequest(refresh_token=admin.tokens.refresh_token))
    admin.close()


@pytest.mark.long
async def test_a_busy_connection_sends_a_new_token(here: Here, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each task counts up its own key. No update is lost, and none is carried out twice."""
    monkeypatch.setattr(tokens, "GRACE_US", 3_600_000_000)  # wait for the client, however slow the machine is
    service, url = here.service, f"kvql://ann@localhost:{here.port}/busy"
    async with await kvql.aio.connect(url, password="word", insecure=True) as connection:
        stop = False

        async def count(key: str) -> int:
            done = 0
            await connection.execute("PUT ? 0", (key,))
            while not stop:
                await connection.execute("UPDATE busy SET value = value + 1 WHERE key = ?", (key,))
                done += 1
            return done

        await connection.execute("SELECT 1")
        sessions = set(service._sessions)
        tasks = [asyncio.create_task(count(f"k{number}")) for number in range(64)]
        for _ in range(3):
            await service.executor.execute(ROTATE, Lane(), LOCAL, service.executor.work())
            await service._look_after_calls()
            async with asyncio.timeout(WAIT_S):
                while any(call.claims.kid != service.tokens._kid for call in service._calls):
                    await asyncio.sleep(0.01)
            service.tokens._grace_ends = 0
            await service._look_after_calls()
        assert service._sessions == sessions, "the session goes on, and its transactions with it"
        stop = True
        counted = await asyncio.gather(*tasks)
        rows = await (await connection.execute("SELECT value FROM busy ORDER BY length(key), key")).fetchall()
        assert [value for (value,) in rows] == counted


@pytest.mark.long
def test_an_open_shell_goes_on(stored: Server, tmp_path: Path) -> None:
    admin = Wire(stored)
    target = [f"kvql://user@localhost:{stored.port}/shell", "--ca", str(stored.ca)]
    shell = Terminal(target, environment(tmp_path, KVQL_PASSWORD=PASSWORDS["user"]), tmp_path)
    shell.wait_for("user@shell")
    shell.keys("PUT a 1\r")
    shell.wait_for("1 pair put")
    admin.execute(ROTATE)
    wait_until(lambda: ended(admin))
    shell.keys("UPDATE a 2\r")
    shell.wait_for("1 pair updated")
    shell.control_d()
    assert shell.leave() == 0
    admin.close()
