"""Send a call to the members of an etcd cluster, one after the other, until one answers."""

from __future__ import annotations

import errno
import math
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from google.protobuf.message import Message

from kvql_server.engines.etcd import etcd_pb2 as pb
from kvql_server.engines.etcd.members import Member, NoAnswer

PATIENCE_S: Final = 15.0
"""The time, in seconds, after which a call fails if no member answers."""
_FIRST_S: Final = 1.0
"""The time that the first member has to answer. Each further attempt has twice as much, up to ``_LAST_S``."""
_LAST_S: Final = 8.0
_REST_S: Final = 1.0
"""The time for which a member that has not answered is asked only if no other one is left."""
_PAUSE_S: Final = 0.02
_LEADER_S: Final = 0.2
"""The time that each member has to answer whether it leads etcd."""
GREATER: Final = 1
"""A value of ``Compare.result``. etcd compares values as bytes."""


class Cluster:
    """The members of an etcd cluster. Any thread may use it."""

    def __init__(self, members: Sequence[Member]) -> None:
        self._members = members
        self._resting = [0.0] * len(members)
        """For each member, the time until which other members are asked first."""
        self._at = 0
        self._revision = 0
        """The newest revision of etcd that an answer has shown."""
        self._mutex = threading.Lock()
        self._closing = threading.Event()
        self.patience_s = math.inf
        """The time, in seconds, after which all calls fail, even if they would wait longer."""

    def call(self, method: str, request: Message, patience_s: float = PATIENCE_S) -> Any:
        """Return the first answer. Raises OSError if etcd refuses the request, or if no member has answered after
        ``patience_s`` seconds.

        The request may have been carried out several times, or once without an answer.
        """
        began, timeout_s = time.monotonic(), _FIRST_S
        while True:
            at = self._next()
            try:
                answer = self._ask(self._members[at], method, request, timeout_s)
            except NoAnswer as e:
                now = time.monotonic()
                self._resting[at] = now + _REST_S
                if self._closing.is_set() or now > began + min(patience_s, self.patience_s):
                    raise OSError(errno.ETIMEDOUT, f"no etcd member is responding (last error: {e})") from None
                timeout_s = min(2 * timeout_s, _LAST_S)
                if min(self._resting) > now:
                    self._closing.wait(_PAUSE_S)
            else:
                self._resting[at], self._at = 0.0, at
                return answer

    def _ask(self, member: Member, method: str, request: Message, timeout_s: float) -> Any:
        """Call one member, and refuse a read that is older than an earlier answer. A member that was paused may give
        one (https://github.com/etcd-io/etcd/issues/20418), and a new leader would then miss the end of the log."""
        known = self._revision
        answer = member.call(method, request, timeout_s)
        if method in ("Range", "Txn"):
            revision = answer.header.revision
            if method == "Range" and revision < known:
                raise NoAnswer(f"stale read at revision {revision}, expected at least {known}")
            with self._mutex:
                # Each Txn contains a write, so the members agree on its answer. If that is older, etcd was restored.
                self._revision = revision if revision < known else max(self._revision, revision)
        return answer

    def _next(self) -> int:
        """Return the member that answered last, or the next one if it rests. If all rest, the one that began first."""
        now, count = time.monotonic(), len(self._members)
        for at in range(self._at, self._at + count):
            if self._resting[at % count] <= now:
                return at % count
        return self._resting.index(min(self._resting))

    def status(self, patience_s: float) -> pb.StatusResponse:
        """Return the state of a member. If it does not lead etcd, send further calls to the one that does: the others
        pass each write on to it, which takes longer."""
        status: pb.StatusResponse = self.call("Status", pb.StatusRequest(), patience_s)
        for at, member in enumerate(self._members if not _leads(status) else ()):
            with suppress(NoAnswer, OSError):
                if _leads(member.call("Status", pb.StatusRequest(), _LEADER_S)):
                    self._at = at
                    break
        return status

    def range(self, key: bytes, end: bytes, *, limit: int = 0, revision: int = 0, keys_only: bool = False) -> Any:
        """Return the keys from ``key`` up to ``end``, which is exclusive. Without ``revision``, return the newest
        values."""
        return self.call(
            "Range", pb.RangeRequest(key=key, range_end=end, limit=limit, revision=revision, keys_only=keys_only)
        )

    def get(self, key: bytes) -> bytes | None:
        found = self.call("Range", pb.RangeRequest(key=key)).kvs
        return found[0].value if found else None

    def close(self) -> None:
        """Close the connections. Calls that wait for an answer fail soon."""
        self._closing.set()
        for member in self._members:
            member.close()


def _leads(status: pb.StatusResponse) -> bool:
    return status.leader == status.header.member_id


def put(key: bytes, value: bytes, lease: int = 0) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value, lease=lease))


def get(key: bytes) -> pb.RequestOp:
    return pb.RequestOp(request_range=pb.RangeRequest(key=key))


def delete(key: bytes, end: bytes = b"") -> pb.RequestOp:
    """Delete ``key``, or all keys from ``key`` up to ``end``, which is exclusive."""
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key, range_end=end))


def is_absent(key: bytes) -> pb.Compare:
    return pb.Compare(target=pb.Compare.CREATE, key=key, create_revision=0)


def is_value(key: bytes, value: bytes) -> pb.Compare:
    return pb.Compare(target=pb.Compare.VALUE, key=key, value=value)


def is_above(key: bytes, value: bytes) -> pb.Compare:
    return pb.Compare(result=GREATER, target=pb.Compare.VALUE, key=key, value=value)


def after(prefix: bytes) -> bytes:
    """Return the end of the range of keys that begin with ``prefix``. Its last byte must not be 255."""
    return prefix[:-1] + bytes([prefix[-1] + 1])
