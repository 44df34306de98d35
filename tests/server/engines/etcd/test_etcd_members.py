"""Answers of etcd that only some releases give, or only rarely. An etcd in memory gives them here, over gRPC."""

from __future__ import annotations

import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from typing import Any, Final

import grpc
import pytest
from click.testing import CliRunner
from kvql_server.engines import base
from kvql_server.engines.base import Put
from kvql_server.engines.etcd import address
from kvql_server.engines.etcd import etcd_pb2 as pb
from kvql_server.engines.etcd.cluster import Cluster
from kvql_server.engines.etcd.files import EtcdFiles
from kvql_server.engines.etcd.members import ANSWERS, EtcdMember
from kvql_server.engines.hashtable import HashTableEngine, assembly
from kvql_server.main import main
from kvql_server.system.clock import ManualClock

from tests.hash_tables import commit
from tests.server.engines.fake_etcd import FakeEtcd

Code = grpc.StatusCode
DENIED: Final = (Code.PERMISSION_DENIED, "permission denied")


class Served(grpc.GenericRpcHandler):
    """A member of an etcd in memory, on a port of this machine. It has no page with metrics."""

    def __init__(self, etcd: FakeEtcd) -> None:
        self.etcd = etcd
        self.refusals: dict[str, tuple[grpc.StatusCode, str]] = {}
        """The error with which the member refuses a method."""
        self.tokens: dict[str, tuple[grpc.StatusCode, str]] = {}
        """The error with which it refuses a token. The tokens of logins are "1", "2" and so on."""
        self.logins = 0
        self.server = grpc.server(ThreadPoolExecutor(2), handlers=[self])
        self.place = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        self.server.start()

    def service(self, handler_call_details: Any) -> Any:
        return grpc.unary_unary_rpc_method_handler(partial(self._answer, handler_call_details.method.split("/")[-1]))

    def _answer(self, method: str, data: bytes, context: Any) -> bytes:
        token = dict(context.invocation_metadata()).get("token", "")
        if refusal := self.refusals.get(method) or (method != "Authenticate" and self.tokens.get(token)):
            context.abort(refusal[0], f"etcdserver: {refusal[1]}")
        if method == "Authenticate":
            self.logins += 1
            return pb.AuthenticateResponse(token=str(self.logins)).SerializeToString()
        return bytes(self.etcd.call(method, getattr(pb, f"{method}Request").FromString(data)).SerializeToString())


@pytest.fixture
def member() -> Iterator[Served]:
    made = Served(FakeEtcd())
    yield made
    made.server.stop(None)


def at(*members: Served, options: str = "") -> address.Address:
    places = ",".join(one.place for one in members)
    return address.read(f"etcd://{places}/store?lease=60&{options}", {address.PASSWORD: "secret"})


def connected(found: address.Address) -> closing[Cluster]:
    return closing(Cluster([EtcdMember(place, found) for place in found.members]))


def opened(found: address.Address) -> tuple[HashTableEngine, EtcdFiles]:
    files = EtcdFiles.at(found)
    return assembly.with_checkpoints(found.name, files=files, clock=ManualClock()), files


@pytest.mark.parametrize("options", ["", "user=kvql"])
@pytest.mark.parametrize("refusal", [
    (Code.FAILED_PRECONDITION, "rpc not supported for learner"), (Code.UNAVAILABLE, "rpc not supported for learner"),
    (Code.FAILED_PRECONDITION, "not capable"), (Code.FAILED_PRECONDITION, "not leader"),
    (Code.UNAVAILABLE, "no leader"), (Code.RESOURCE_EXHAUSTED, "too many requests"),
])  # fmt: skip
def test_the_next_member_answers_if_one_cannot(member: Served, refusal: Any, options: str) -> None:
    first = Served(member.etcd)
    first.refusals = dict.fromkeys(ANSWERS, refusal)
    engine, _ = opened(at(first, member, options=options))
    assert commit(engine, Put("a", "k", 1)) == 1
    engine.close_now()
    first.server.stop(None)


@pytest.mark.parametrize("refusal", [
    (Code.UNAUTHENTICATED, "invalid auth token"), (Code.INVALID_ARGUMENT, "revision of auth store is old"),
    (Code.UNKNOWN, "revision of auth store is old"), (Code.INVALID_ARGUMENT, "user name is empty"),
])  # fmt: skip
def test_tokens_that_end_one_after_the_other(member: Served, refusal: Any) -> None:
    member.tokens = dict.fromkeys("123", refusal)
    with connected(at(member, options="user=kvql")) as cluster:
        assert cluster.get(b"k") is None
    assert member.logins == 4


def test_logins_are_turned_on_for_a_client_with_a_certificate(member: Served) -> None:
    """Without a token, etcd then takes the name in the certificate for the user."""
    member.refusals["Authenticate"] = (Code.FAILED_PRECONDITION, "authentication is not enabled")
    with connected(at(member, options="user=kvql")) as cluster:
        assert cluster.get(b"k") is None
        member.refusals, member.tokens = {}, {"": DENIED}
        assert cluster.get(b"k") is None
        member.tokens["1"] = DENIED
        with pytest.raises(PermissionError, match="permission denied"):
            cluster.get(b"k")
    assert member.logins == 1


def test_a_missing_user_is_named(member: Served) -> None:
    member.tokens[""] = (Code.INVALID_ARGUMENT, "user name is empty")
    with connected(at(member)) as cluster, pytest.raises(PermissionError, match=r"add \?user=NAME"):
        cluster.get(b"k")


@pytest.mark.parametrize(("options", "shown"), [("", " 0 bytes"), ("quota=99000000", " 0 of 99,000,000 bytes")])
def test_an_etcd_without_a_quota(member: Served, monkeypatch: pytest.MonkeyPatch, options: str, shown: str) -> None:
    monkeypatch.setattr(member.etcd, "status", lambda request: pb.StatusResponse(db_size=5 << 20, db_size_quota=-1))
    engine, files = opened(at(member, options=options))
    assert commit(engine, Put("a", "k", "x" * 2_000_000)) == 1
    assert (files.space.left > 1 << 40) == (not options)
    engine.close_now()
    assert shown in CliRunner().invoke(main, ["status", f"etcd://{member.place}/store?{options}"]).output


@pytest.mark.long
def test_an_etcd_that_hides_its_size(member: Served, caplog: pytest.LogCaptureFixture) -> None:
    """The store opens, and its own files still count."""
    member.refusals["Status"] = DENIED
    engine, files = opened(at(member, options="user=kvql&quota=20000000"))
    written = 0
    with pytest.raises(base.StoreFull):
        for written in range(20):
            commit(engine, Put("a", f"k{written}", random.Random(written).randbytes(900_000)))
            files.space.refresh()
    assert written > 2
    assert caplog.text.count("cannot determine the size of the etcd database") == 1
    engine.close_now()
