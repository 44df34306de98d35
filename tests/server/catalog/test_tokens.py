"""Login and tokens: every call needs a valid token. Also tests refresh and logout."""

from __future__ import annotations

import asyncio
import base64
import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import grpc
import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from kvql_server.catalog import users
from kvql_server.catalog.passwords import hash_password
from kvql_server.catalog.records import Catalog, User
from kvql_server.catalog.tokens import Revocations, Tokens
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.disk import clock_file
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.system import uptime
from kvql_server.transaction import Transaction

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from tests.machine import DAY_S, Machine
from tests.server.engines.oracle import Oracle
from tests.server.support import Wire, get, put, refused
from tests.servers import PASSWORDS, Server

CALLS: dict[str, Callable[[Any, Any], Any]] = {
    "Execute": lambda stub, metadata: stub.Execute(get("a"), metadata=metadata),
    "Select": lambda stub, metadata: list(stub.Select(get("a"), metadata=metadata)),
    "Watch": lambda stub, metadata: list(stub.Watch(pb.Request(watch=pb.WatchCommand()), metadata=metadata)),
    "Session": lambda stub, metadata: list(
        stub.Session(iter([pb.ClientBatch(requests=[get("a")])]), metadata=metadata)
    ),
    "Logout": lambda stub, metadata: stub.Logout(pb.LogoutRequest(), metadata=metadata),
}


def test_every_call_is_in_the_list() -> None:
    methods = {m.name for m in pb.DESCRIPTOR.services_by_name["Kvql"].methods}
    assert methods == {*CALLS, "Hello", "Login", "Refresh"}


@pytest.mark.parametrize("name", CALLS)
@pytest.mark.parametrize(
    "metadata",
    [(), (("authorization", ""),), (("authorization", "Bearer "),), (("authorization", "Bearer x.y.z"),),
     (("authorization", "Basic YTpi"),)],
)  # fmt: skip
def test_no_call_without_a_token(wires: dict[str, Wire], name: str, metadata: Any) -> None:
    assert refused(lambda: CALLS[name](wires["user"].stub, metadata)).sqlstate == "28000"


@pytest.mark.parametrize("name", CALLS)
def test_a_changed_token_is_refused(wires: dict[str, Wire], name: str) -> None:
    head, body, signature = wires["user"].tokens.access_token.split(".")
    claims = json.loads(base64.urlsafe_b64decode(body + "=="))
    claims["sub"] = "admin"
    forged = base64.urlsafe_b64encode(json.dumps(claims).encode()).rstrip(b"=").decode()
    for token in (
        f"{head}.{forged}.{signature}",
        f"{head}.{body}.",
        f"{head}.{body}",
        f"{head}.{body}.{signature[:-4]}AAAA",
    ):
        metadata = (("authorization", f"Bearer {token}"),)
        assert refused(lambda m=metadata: CALLS[name](wires["user"].stub, m)).sqlstate == "28000"


STORE = "0123456789abcdef"

# ── forgeries, against the class that checks them, because they need its keys ─────────────────────────────────────


@pytest.fixture
def tokens() -> Iterator[Tokens]:
    engine = Oracle()
    engine.store_id = STORE
    made = Tokens(engine, Catalog(), 900, 3600)
    asyncio.run(made.load())
    yield made
    asyncio.run(engine.close())


def claims(**changed: Any) -> dict[str, Any]:
    now = int(time.time())
    out = {"sub": "ann", "iss": "kvql", "aud": STORE, "iat": now, "exp": now + 900, "jti": "1", "family": ""} | changed
    return {name: value for name, value in out.items() if value is not None}


def signed(tokens: Tokens, said: dict[str, Any], key: Any = None, algorithm: str = "EdDSA", **headers: Any) -> str:
    private = tokens._private if key is None else key
    return jwt.encode(said, private, algorithm, headers={"kid": tokens._kid, **headers})


def refuses(tokens: Tokens, token: str) -> bool:
    try:
        tokens.verify(token)
    except Error as e:
        return e.sqlstate == "28000"
    return False


def test_a_valid_token_is_accepted(tokens: Tokens) -> None:
    assert tokens.verify(signed(tokens, claims())).user == "ann"


@pytest.mark.parametrize(
    "changed",
    [*[{name: None} for name in ("exp", "iat", "sub", "iss", "aud", "jti")], {"iss": "kvq"}, {"iss": "kvql-x"},
     {"aud": "other"}, {"aud": [STORE, "other"]}, {"sub": 5}, {"jti": 5}, {"exp": "soon"}, {"exp": [1]},
     {"exp": int(time.time()) - 60}, {"iat": int(time.time()) + 3600}, {"family": 1}],
)  # fmt: skip
def test_wrong_claims(tokens: Tokens, changed: dict[str, Any]) -> None:
    said = claims(**changed)
    body = base64.urlsafe_b64encode(json.dumps(said).encode()).rstrip(b"=")
    head = base64.urlsafe_b64encode(json.dumps({"alg": "EdDSA", "typ": "JWT", "kid": tokens._kid}).encode()).rstrip(
        b"="
    )
    assert tokens._private is not None
    signature = base64.urlsafe_b64encode(tokens._private.key.sign(head + b"." + body)).rstrip(b"=")
    assert refuses(tokens, b".".join((head, body, signature)).decode())


def test_another_key(tokens: Tokens) -> None:
    assert refuses(tokens, signed(tokens, claims(), Ed25519PrivateKey.generate()))


@pytest.mark.parametrize("algorithm", ["none", "None", "NONE", "nOnE"])
def test_no_algorithm(tokens: Tokens, algorithm: str) -> None:
    head = base64.urlsafe_b64encode(json.dumps({"alg": algorithm, "typ": "JWT", "kid": tokens._kid}).encode()).rstrip(
        b"="
    )
    body = base64.urlsafe_b64encode(json.dumps(claims()).encode()).rstrip(b"=")
    assert refuses(tokens, b".".join((head, body, b"")).decode())


def test_the_public_key_as_a_shared_secret(tokens: Tokens) -> None:
    raw = tokens._public[tokens._kid].key.public_bytes(Encoding.Raw, PublicFormat.Raw)
    assert refuses(tokens, jwt.encode(claims(), raw, "HS256", headers={"kid": tokens._kid}))


@pytest.mark.parametrize(
    "headers",
    [{"kid": "../../etc/passwd"}, {"kid": "'; --"}, {"kid": "x" * 3000}, {"crit": ["exp"]}, {"jku": "http://localhost/"},
     {"jwk": {"kty": "OKP"}}, {"x5c": ["AA"]}],
    ids=lambda h: next(iter(h)),
)  # fmt: skip
def test_strange_headers(tokens: Tokens, headers: dict[str, Any]) -> None:
    assert refuses(tokens, signed(tokens, claims(), **headers))


def test_a_verified_token_still_expires() -> None:
    """A token that was verified before must still expire, even if the system clock is set back a day."""
    machine = Machine(time.time_ns() // 1000)
    tokens = Tokens(Oracle(), Catalog(), 900, 3600, machine.clock())
    asyncio.run(tokens.load())
    token = signed(tokens, claims(aud=tokens.audience))
    tokens.verify(token)
    machine.wrong_s = -DAY_S
    machine.wait(800)
    tokens.verify(token)
    machine.wait(200)
    assert refuses(tokens, token)


@pytest.mark.skipif(not uptime.boot(), reason="this system cannot detect a reboot")
def test_tokens_follow_the_real_time_just_after_a_reboot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    machine = Machine(time.time_ns() // 1000)
    engine = Oracle()

    def started() -> Tokens:
        clock = machine.clock()
        clock_file.start(clock, OsFiles(), str(tmp_path), 0, may_write=True)
        tokens = Tokens(engine, Catalog(), 900, 3600, clock)
        asyncio.run(tokens.load())
        return tokens

    def logged_in(*, ends: bool = False) -> str:
        login, _ = asyncio.run(tokens.log_in("ann", User("x")))
        if ends:
            asyncio.run(tokens.log_out(tokens.verify(login.access_token), login.refresh_token))
        return login.access_token

    tokens = started()
    old = logged_in()
    monkeypatch.setattr(uptime, "boot", lambda: "another boot")
    machine.begun += DAY_S * 1_000_000
    tokens = started()
    assert refuses(tokens, old)
    new = logged_in()
    ended = logged_in(ends=True)
    machine.wait(70)  # the store's time has caught up by now
    logged_in(ends=True)  # this forgets the revocations that have expired
    tokens.verify(new)
    assert refuses(tokens, ended)


def test_a_wrong_system_clock_does_not_revive_an_ended_login() -> None:
    machine = Machine(time.time_ns() // 1000)
    tokens = Tokens(Oracle(), Catalog(), 900, 3600, machine.clock())

    async def ended() -> str:
        login, _ = await tokens.log_in("ann", User("x"))
        await tokens.log_out(tokens.verify(login.access_token), login.refresh_token)
        return login.access_token

    asyncio.run(tokens.load())
    first = asyncio.run(ended())
    machine.wrong_s = DAY_S
    machine.wait(1)
    asyncio.run(ended())
    machine.wrong_s = 0
    machine.wait(1)
    assert refuses(tokens, first)


def test_keys_outlive_a_restart() -> None:
    engine = Oracle()
    first, second = Tokens(engine, Catalog(), 900, 3600), Tokens(engine, Catalog(), 900, 3600)
    asyncio.run(first.load())
    asyncio.run(second.load())
    assert second.verify(signed(first, claims(aud=first.audience))).user == "ann"
    assert isinstance(User("x").perms, tuple)


def test_a_token_with_too_long_a_lifetime_is_refused(tokens: Tokens) -> None:
    assert refuses(tokens, signed(tokens, claims(exp=int(time.time()) + 901)))


# ── the cost of a logout ──────────────────────────────────────────────────────────────────────────────────────────


class Watched(float):
    """An expiry time that counts how often it is compared."""

    looks = 0

    def __gt__(self, other: float) -> bool:
        Watched.looks += 1
        return float(self) > other

    def __lt__(self, other: float) -> bool:
        Watched.looks += 1
        return float(self) < other

    __ge__, __le__ = __gt__, __lt__


@pytest.mark.long
@pytest.mark.parametrize("left_s", [-10.0, 600.0], ids=["ended", "under way"])
def test_a_logout_after_300_000_others_checks_only_few(tokens: Tokens, left_s: float) -> None:
    """The event loop can do nothing else during this search."""
    revoked = tokens._revoked._until_s
    revoked.update((f"{number:032x}", Watched(time.time() + left_s)) for number in range(300_000))

    async def once() -> int:
        login, _ = await tokens.log_in("ann", User("x"))
        before = Watched.looks
        await tokens.log_out(tokens.verify(login.access_token), login.refresh_token)
        assert refuses(tokens, login.access_token)
        return Watched.looks - before

    for _ in range(30):
        assert 1 <= asyncio.run(once()) <= Revocations.DROPPED_MAX
    assert len(revoked) == 300_030 - (30 * Revocations.DROPPED_MAX if left_s < 0 else 0)


async def test_a_logout_stores_one_pair_until_access_tokens_expire() -> None:
    engine, catalog = Oracle(), Catalog()
    tokens = Tokens(engine, catalog, 900, 3600)
    await tokens.load()
    await users.apply(engine, [users.Listed("ann", hash_password("word"), ())])
    record = User((await users.listing(engine))[0][1].hash)
    for _ in range(3):
        login, _ = await tokens.log_in("ann", record)
        for _ in range(3):
            fresh, _, _ = await tokens.refresh(login.refresh_token)
            assert fresh is not None
            login = fresh
        await tokens.log_out(tokens.verify(login.access_token), "")
        with pytest.raises(Error):
            await tokens.refresh(login.refresh_token)
    transaction = Transaction(engine, "test")
    left = [
        (key, entry.expires_at - transaction.time)
        async for page in transaction.scan(SYSTEM_NAMESPACE, "token/", None)
        for key, entry in page
        if key.startswith("token/")
    ]
    transaction.close()
    assert [key.rpartition("/")[0] for key, _ in left] == ["token/revoked"] * 3
    assert all(ends <= 910 * 1_000_000 for _, ends in left)
    again = Tokens(engine, catalog, 900, 3600)
    await again.load()
    assert refuses(again, login.access_token), "a restart makes no ended login good again"
    await engine.close()


# ── login, refresh, logout over the wire ──────────────────────────────────────────────────────────────────────────


def test_wrong_user_and_wrong_password_give_the_same_answer(server: Server) -> None:
    wire = Wire(server, log_in=False)
    errors = [
        refused(lambda r=r: wire.stub.Login(r))
        for r in (pb.LoginRequest(user="other", password="wrong"), pb.LoginRequest(user="nobody", password="wrong"))
    ]
    assert {(e.sqlstate, e.message, e.hint) for e in errors} == {("28P01", "wrong user or password", None)}
    for strange in (
        pb.LoginRequest(),
        pb.LoginRequest(user="other"),
        pb.LoginRequest(user="x" * 5000, password="y" * 5000),
    ):
        assert refused(lambda r=strange: wire.stub.Login(r)).sqlstate == "28P01"
    wire.close()


def test_guessing_is_slowed_down(server: Server) -> None:
    wire = Wire(server, log_in=False)
    guesses = [pb.LoginRequest(user="victim", password=f"guess {number}") for number in range(7)]
    seen = [refused(lambda guess=guess: wire.stub.Login(guess)) for guess in guesses]
    assert seen[0].sqlstate == "28P01"
    assert seen[-1].sqlstate == "53400"
    assert seen[-1].hint is not None
    assert "try again in" in seen[-1].hint
    wire.stub.Login(pb.LoginRequest(user="user", password=PASSWORDS["user"]))
    wire.close()


def test_refresh_rotates_and_a_second_use_revokes_all(server: Server) -> None:
    wire = Wire(server, "user")
    first = wire.tokens
    second = wire.stub.Refresh(pb.RefreshRequest(refresh_token=first.refresh_token))
    wire.tokens = second
    wire.execute(put([("r", 1)], "refreshed"))
    assert refused(lambda: wire.stub.Refresh(pb.RefreshRequest(refresh_token=first.refresh_token))).sqlstate == "28000"
    assert refused(lambda: wire.stub.Refresh(pb.RefreshRequest(refresh_token=second.refresh_token))).sqlstate == "28000"
    assert wire.refusal(get("r", namespace="refreshed")).sqlstate == "28000"
    for token in ("", "x", first.access_token, "x" * 100_000):
        assert refused(lambda t=token: wire.stub.Refresh(pb.RefreshRequest(refresh_token=t))).sqlstate == "28000"
    wire.close()


def test_logout_revokes_the_token(server: Server) -> None:
    wire = Wire(server, "user")
    session = wire.session()
    session.ask(put([("x", 1)], "loggedout", id=1))
    wire.stub.Logout(pb.LogoutRequest(refresh_token=wire.tokens.refresh_token), metadata=wire.metadata())
    assert wire.refusal(get("x", namespace="loggedout")).sqlstate == "28000"
    assert session.failure().sqlstate == "28000"
    assert (
        refused(lambda: wire.stub.Refresh(pb.RefreshRequest(refresh_token=wire.tokens.refresh_token))).sqlstate
        == "28000"
    )
    wire.close()


def test_another_users_refresh_token_cannot_be_revoked(server: Server) -> None:
    one, two = Wire(server, "user"), Wire(server, "other")
    request = pb.LogoutRequest(refresh_token=two.tokens.refresh_token)
    assert refused(lambda: one.stub.Logout(request, metadata=one.metadata())).sqlstate == "28000"
    two.stub.Refresh(pb.RefreshRequest(refresh_token=two.tokens.refresh_token))
    one.close()
    two.close()


def test_a_session_accepts_new_tokens_of_its_user_only(server: Server) -> None:
    one, two = Wire(server, "user"), Wire(server, "other")
    session = one.session()
    fresh = one.stub.Refresh(pb.RefreshRequest(refresh_token=one.tokens.refresh_token))
    session.send(put([("y", 1)], "inplace", id=1), access_token=fresh.access_token)
    assert session.receive(1)[1].WhichOneof("outcome") == "done"
    session.send(get("y", id=2, namespace="inplace"), access_token=two.tokens.access_token)
    assert session.failure().sqlstate == "28000"
    one.close()
    two.close()


def test_health_needs_no_token(server: Server) -> None:
    from grpc_health.v1 import health_pb2, health_pb2_grpc

    wire = Wire(server, log_in=False)
    stub = health_pb2_grpc.HealthStub(wire.channel)
    assert stub.Check(health_pb2.HealthCheckRequest()).status == health_pb2.HealthCheckResponse.SERVING
    unknown = wire.channel.unary_unary("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo")
    with pytest.raises(grpc.RpcError) as failure:
        unknown(b"")
    assert failure.value.code() is grpc.StatusCode.UNIMPLEMENTED
    wire.close()
