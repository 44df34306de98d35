"""An etcd in memory that loses requests and answers, and delivers some requests a second time, later.

Each :class:`FakeMember` behaves like ``members.EtcdMember``. All members of a cluster share one :class:`FakeEtcd`.
"""

from __future__ import annotations

import errno
import itertools
import random
import threading
import time
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from google.protobuf.message import Message
from kvql_server.engines.etcd import etcd_pb2 as pb
from kvql_server.engines.etcd.cluster import GREATER
from kvql_server.engines.etcd.members import NoAnswer


@dataclass
class Faults:
    """How often, out of 1, a request or its answer is lost, and how often a request arrives again later."""

    requests: float = 0.0
    answers: float = 0.0
    again: float = 0.0


class FakeEtcd:
    """The keys, leases and revisions of a cluster."""

    def __init__(self, seed: int = 0, faults: Faults | None = None) -> None:
        self.random = random.Random(seed)
        self.faults = faults or Faults()
        self.keys: dict[bytes, pb.KeyValue] = {}
        self.past: dict[int, dict[bytes, pb.KeyValue]] = {}
        """The keys at each revision that a client has asked for."""
        self.leases: dict[int, tuple[float, int]] = {}
        """For each lease, the time at which it ends, and its length in seconds."""
        self.revision = 1
        self.quota = 2 << 30
        self.garbage = 0
        """The size of the old values. A real etcd keeps them until it is compacted, and its file never shrinks."""
        self.leader = 1
        self.down = False
        self.calls = self.lost = self.repeated = 0
        self._late: list[tuple[str, bytes]] = []
        self._numbers = itertools.count(1)
        self._mutex = threading.RLock()

    def member(self, number: int = 1) -> FakeMember:
        return FakeMember(self, number)

    def call(self, method: str, request: Message) -> Any:
        with self._mutex:
            if self.down:
                raise NoAnswer("the cluster is down")
            self.calls += 1
            self._deliver_late()
            if self.random.random() < self.faults.requests:
                raise NoAnswer("the request was lost")
            answer = getattr(self, method.lower())(request)
            if method == "Txn" and self.random.random() < self.faults.again:
                self._late.append((method, request.SerializeToString()))
            if self.random.random() < self.faults.answers:
                self.lost += 1
                raise NoAnswer("the answer was lost")
            return answer

    def _deliver_late(self) -> None:
        while self._late and self.random.random() < 0.5:
            _, data = self._late.pop(0)
            self.txn(pb.TxnRequest.FromString(data))
            self.repeated += 1

    def end_leases(self, now: float | None = None) -> None:
        """End the leases that nobody has renewed. With ``now``, as if it were that time."""
        for lease, (ends, _) in list(self.leases.items()):
            if ends <= (time.monotonic() if now is None else now):
                del self.leases[lease]
                for key in [key for key, kv in self.keys.items() if kv.lease == lease]:
                    del self.keys[key]

    # ── the methods of etcd ───────────────────────────────────────────────────────────────────────────────────

    def range(self, request: pb.RangeRequest) -> pb.RangeResponse:
        self.end_leases()
        if not request.range_end:  # a client finds out the revision by reading one key
            self.past.setdefault(self.revision, dict(self.keys))
        if request.revision and request.revision not in self.past:
            raise OSError(errno.ENODATA, "compacted")
        keys = self.past[request.revision] if request.revision else self.keys
        found = [keys[key] for key in _within(keys, request.key, request.range_end)]
        more = 0 < request.limit < len(found)
        answer = pb.RangeResponse(
            header=pb.Header(revision=self.revision), kvs=found[: request.limit or None], more=more
        )
        for kv in answer.kvs if request.keys_only else ():
            kv.ClearField("value")
        return answer

    def txn(self, request: pb.TxnRequest) -> pb.TxnResponse:
        self.end_leases()
        succeeded = all(map(self._holds, request.compare))
        answer = pb.TxnResponse(succeeded=succeeded)
        self._check(request.success)
        self.revision += succeeded
        answer.header.revision = self.revision
        for operation in request.success if succeeded else request.failure:
            response = answer.responses.add()
            match operation.WhichOneof("request"):
                case "request_range":
                    response.response_range.CopyFrom(self.range(operation.request_range))
                case "request_put":
                    self._put(operation.request_put)
                case _:
                    gone = operation.request_delete_range
                    for key in _within(self.keys, gone.key, gone.range_end):
                        self.garbage += len(self.keys.pop(key).value)
        return answer

    def _holds(self, compare: pb.Compare) -> bool:
        kv = self.keys.get(compare.key)
        if compare.target == pb.Compare.CREATE:
            return compare.create_revision == (0 if kv is None else kv.create_revision)
        if compare.result == GREATER:
            return kv is not None and kv.value > compare.value
        return kv is not None and kv.value == compare.value

    def _check(self, operations: Any) -> None:
        """Refuse what etcd refuses."""
        puts = [operation.request_put for operation in operations if operation.HasField("request_put")]
        deletes = [one.request_delete_range for one in operations if one.HasField("request_delete_range")]
        assert len({put.key for put in puts}) == len(puts), "duplicate key given in txn request"
        for gone in deletes:
            assert not any(gone.key <= put.key < (gone.range_end or gone.key + b"\0") for put in puts), "duplicate key"
        assert sum(len(put.value) for put in puts) < 1_500_000, "request is too large"
        if self._size() + sum(len(put.value) for put in puts) > self.quota:
            raise OSError(errno.ENOSPC, "the etcd database has reached its quota")

    def _put(self, put: pb.PutRequest) -> None:
        if put.lease and put.lease not in self.leases:
            raise OSError(errno.ENOENT, "requested lease not found")
        old = self.keys.get(put.key)
        created = self.revision if old is None else old.create_revision
        self.garbage += 0 if old is None else len(old.value)
        self.keys[put.key] = pb.KeyValue(
            key=put.key, value=put.value, lease=put.lease, create_revision=created, mod_revision=self.revision
        )

    def leasegrant(self, request: pb.LeaseGrantRequest) -> pb.LeaseGrantResponse:
        lease = next(self._numbers)
        self.leases[lease] = time.monotonic() + request.ttl, request.ttl
        return pb.LeaseGrantResponse(id=lease, ttl=request.ttl)

    def leasekeepalive(self, request: pb.LeaseKeepAliveRequest) -> pb.LeaseKeepAliveResponse:
        self.end_leases()
        if request.id not in self.leases:
            return pb.LeaseKeepAliveResponse(id=request.id, ttl=0)
        ttl = self.leases[request.id][1]
        self.leases[request.id] = time.monotonic() + ttl, ttl
        return pb.LeaseKeepAliveResponse(id=request.id, ttl=ttl)

    def leaserevoke(self, request: pb.LeaseRevokeRequest) -> pb.LeaseRevokeResponse:
        if request.id in self.leases:
            self.leases[request.id] = 0.0, 0
            self.end_leases()
        return pb.LeaseRevokeResponse()

    def status(self, request: pb.StatusRequest) -> pb.StatusResponse:
        return pb.StatusResponse(
            leader=self.leader,
            version="3.4.23",
            db_size=self._size(),
            db_size_in_use=self._size(),
            db_size_quota=self.quota,
        )

    def _size(self) -> int:
        return self.garbage + sum(len(key) + len(kv.value) for key, kv in self.keys.items())


def _within(keys: Iterable[bytes], key: bytes, end: bytes) -> list[bytes]:
    return sorted(one for one in keys if (key <= one < end if end else one == key))


class FakeMember:
    """One member of the cluster."""

    def __init__(self, etcd: FakeEtcd, number: int) -> None:
        self._etcd = etcd
        self._number = number
        self.calls: list[str] = []

    def call(self, method: str, request: Message, timeout_s: float) -> Any:
        self.calls.append(method)
        answer = self._etcd.call(method, request)
        if method == "Status":
            answer.header.member_id = self._number
        return answer

    def close(self) -> None:
        pass
