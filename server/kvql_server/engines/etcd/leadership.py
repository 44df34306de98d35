"""Make sure that only one server writes to a store in etcd, and that each of its writes is carried out exactly once.

The server that writes is the *owner*. Four things protect the store:

- Every write compares the key ``owner`` with the random token that this server has put there. If another server has
  taken over, the write changes nothing.
- Every write compares a number and replaces it by another one. If an answer is lost, the write is sent again; the
  number then shows whether it was carried out. A copy that the network delivers later changes nothing.
- Every write, and every renewal of the lease, checks that no such number has fallen. If one has, etcd was restored from
  a snapshot, and lacks something that this server has in memory. The server then stops.
- The key ``leader`` belongs to a lease, which this server renews. Each time, it also changes the key ``beat``. Another
  server takes over only after ``leader`` has gone, and ``beat`` has not changed for the length of a lease. So while the
  lease lasts, no answer of this server is out of date. The lease alone is not enough: a member of etcd that hung may
  end leases that were renewed meanwhile (https://github.com/etcd-io/etcd/issues/15247).
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import logging
import os
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any, Final, NoReturn

import msgspec

from kvql_server.engines import base, formats
from kvql_server.engines.etcd import etcd_pb2 as pb
from kvql_server.engines.etcd.cluster import Cluster, delete, get, is_above, is_absent, is_value, put
from kvql_server.engines.store_lock import Lock

_log: Final = logging.getLogger(__name__)

LEADER: Final = b"leader"
BEAT: Final = b"beat"
GATEWAYS: Final = b"gateways"
LOG, REST = b"log", b"rest"
"""The two sequences of writes. The log has its own one, so that commits need not wait for a checkpoint."""
_SAFE: Final = 0.9
"""The part of the lease in which this server answers. The rest allows for clocks that run at different speeds."""
_PATIENCE_S: Final = 60.0
"""The time, in seconds, after which a write fails if etcd does not answer it."""
_CLOSING_S: Final = 5.0
"""The same, while the server closes the store."""
_ALONE_S: Final = 5.0
"""The time, in seconds, after which this server stops if its lease has ended and etcd does not answer. Its clients can
then connect to the next leader."""
_RENEW: Final = 5
"""The number of times that the lease is renewed while it lasts."""
_REPLACED: Final = "another server has taken over the store {}"
_RESTORED: Final = "etcd was restored from a backup, so the store {} is missing recent writes; restart the server"


class Leader(msgspec.Struct, frozen=True):
    """The content of the key ``leader``. The token also proves to this server that another one belongs to the store."""

    token: str = ""
    url: str = ""


class Leadership(Lock):
    """The right of this server to write to the store."""

    has_standbys = True

    def __init__(
        self,
        cluster: Cluster,
        prefix: bytes,
        store: str,
        lease_s: int,
        on_renewed: Callable[[], None],
        beat: bytes | None = None,
    ) -> None:
        """Become the owner of the store. Raises :class:`base.Locked` if another server is, and
        :class:`base.NewerFormat` if a newer release has written the store. ``store`` names it in messages.
        ``on_renewed`` is called now, and each time the lease was renewed. If this server has waited until the lease of
        the server before has certainly ended, ``beat`` is the last value of that key."""
        self._cluster = cluster
        self._store = store
        self._lease_s = lease_s
        self._leader, self._owner, self._format = prefix + LEADER, prefix + b"owner", prefix + b"format"
        self._gateways = prefix + GATEWAYS
        self._beat, self._beats = prefix + BEAT, itertools.count(1)
        self._sequences = {name: _Sequence(prefix + b"written/" + name) for name in (LOG, REST)}
        self._content = Leader(os.urandom(16).hex())
        self.secret = self._content.token
        self._token = self.secret.encode()
        self._lease = 0
        self.held_until = 0.0
        self.lost: str | None = None
        self._reaches_etcd = True
        """Whether etcd has answered when the lease was to be renewed last. A server that only hung goes on."""
        self._released = threading.Event()
        self._on_renewed = on_renewed
        on_renewed()
        self._take_over(beat)
        self._thread = threading.Thread(target=self._renew, name="kvql-lease", daemon=True)
        self._thread.start()

    # ── taking over ───────────────────────────────────────────────────────────────────────────────────────────

    def _take_over(self, beat: bytes | None) -> None:
        found = self._cluster.get(self._format)
        if found is not None and (not found.isdigit() or int(found) > formats.ETCD):
            raise base.NewerFormat.of(self._store, found.decode(errors="replace"), formats.ETCD)
        starts = [put(sequence.key, _encoded(sequence.last)) for sequence in self._sequences.values()]
        if not self._lead(
            [is_absent(self._leader), *([] if beat is None else [is_value(self._beat, beat)])],
            [put(self._format, str(formats.ETCD).encode()), put(self._owner, self._token), *starts],
        ):
            raise base.Locked(self._taken())
        if found is not None and int(found) < formats.ETCD:
            _log.warning(formats.UPGRADED, self._store, int(found), formats.ETCD)

    def _lead(self, conditions: Sequence[pb.Compare], writes: Sequence[pb.RequestOp]) -> bool:
        """Get a lease, and put the key ``leader`` under it if the conditions hold. Return whether this server leads."""
        began = time.monotonic()
        lease = self._cluster.call("LeaseGrant", pb.LeaseGrantRequest(ttl=self._lease_s))
        leader = put(self._leader, msgspec.json.encode(self._content), lease.id)
        beat = put(self._beat, self._next_beat())
        request = pb.TxnRequest(compare=conditions, success=[leader, beat, *writes], failure=[get(self._leader)])
        try:
            answer = self._cluster.call("Txn", request)
        except OSError as e:
            if e.errno != errno.ENOENT:
                raise
            return self._lead(conditions, writes)  # the lease had ended before it was used
        if not answer.succeeded:
            found = answer.responses[0].response_range.kvs
            # an earlier attempt, whose answer was lost, may have put the key there
            if not found or found[0].lease != lease.id:
                self._revoke(lease.id)
                return False
        if lease.ttl > self._lease_s and not self._lease:
            _log.warning(
                "etcd granted a lease of %d s instead of %d s because of its election timeout, "
                "so failovers will take longer",
                lease.ttl,
                self._lease_s,
            )
        self._lease = lease.id
        self._hold(began, lease.ttl)
        return True

    def _hold(self, began: float, granted_s: int) -> None:
        """Allow answers for the length of the lease. etcd may grant more than was requested, but other servers wait
        only for the time in ``beat``."""
        self.held_until = began + min(granted_s, self._lease_s) * _SAFE

    def _taken(self) -> str:
        url = find_leader(self._cluster, self._leader).url
        where = f" at {url}; connect to it" if url else "; wait for it to stop"
        return f"another server has opened the store {self._store}{where}"

    def announce(self, url: str, command: str = "") -> None:
        """Tell others at which address this server answers. They may be on other machines, where ``command`` fails."""
        self._content = Leader(self.secret, url)
        self.write(REST, put(self._leader, msgspec.json.encode(self._content), self._lease))

    def show_gateways(self, reports: bytes) -> None:
        self.write(REST, put(self._gateways, reports, self._lease))

    # ── the lease ─────────────────────────────────────────────────────────────────────────────────────────────

    def _renew(self) -> None:
        while not self._released.wait(self._lease_s / _RENEW) and self.lost is None:
            began = time.monotonic()
            try:
                left_s = self._cluster.call(
                    "LeaseKeepAlive", pb.LeaseKeepAliveRequest(id=self._lease), self._lease_s
                ).ttl
                self._reaches_etcd = True
                self._show_life()
                if left_s > 0:
                    self._hold(began, left_s)
                    self._on_renewed()
                elif self._lead([is_value(self._owner, self._token)], []):
                    _log.warning("the lease on %s had expired, but this server is now the leader again", self._store)
                else:
                    self._lose(_REPLACED)
            except OSError as e:
                self._reaches_etcd = False
                _log.warning("cannot renew the lease on %s, so this server cannot handle requests: %s", self._store, e)

    def _show_life(self) -> None:
        """Change the key ``beat``, so that no other server takes over for the length of a lease."""
        try:
            self._as_owner([], [put(self._beat, self._next_beat())], self._lease_s)
        except OSError as e:
            if e.errno != errno.ENOSPC:  # while etcd refuses all writes, no other server can take over either
                raise

    def _next_beat(self) -> bytes:
        return b"%d %d" % (self._lease_s, next(self._beats))

    def _lose(self, why: str) -> NoReturn:
        self.held_until = 0.0
        if self.lost is None:
            self.lost = why.format(self._store)
            _log.critical("%s", self.lost)
        raise OSError(errno.ESTALE, self.lost)

    def check(self) -> None:
        """Raise OSError if another server has taken over, or could have done so for some seconds."""
        if self.lost is None and not self._reaches_etcd and time.monotonic() > self.held_until + _ALONE_S:
            self.lost = "etcd is not responding, and another server may have taken over"
            self._cluster.close()  # end the calls that wait for an answer
        if self.lost is not None:
            raise OSError(errno.ESTALE, self.lost)

    def hurry(self) -> None:
        self._cluster.patience_s = _CLOSING_S

    def release(self) -> None:
        """End the lease, so that another server can take over at once."""
        if not self._released.is_set():
            self._released.set()
            self._thread.join()
            self.held_until = 0.0
            with contextlib.suppress(OSError):  # if the key stays, the next server waits for the length of a lease
                ended = pb.TxnRequest(compare=[is_value(self._owner, self._token)], success=[delete(self._beat)])
                self._cluster.call("Txn", ended, 1.0)
            self._revoke(self._lease)
            self._cluster.close()

    def _revoke(self, lease: int) -> None:
        try:
            self._cluster.call("LeaseRevoke", pb.LeaseRevokeRequest(id=lease), 1.0)
        except OSError as e:
            _log.info("could not release the lease on %s, so it will be left to expire: %s", self._store, e)

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def write(self, name: bytes, *operations: pb.RequestOp) -> None:
        """Carry out the operations together, exactly once, after all earlier ones of the same sequence. Raises OSError
        if another server has taken over, if etcd is full or was restored, or if it has not answered for a minute."""
        sequence = self._sequences[name]
        with sequence.mutex:
            mine = next(sequence.numbers)
            writes = [put(sequence.key, _encoded(mine)), *operations]
            # an earlier write, which was given up without an answer, may have been carried out after all
            while sequence.last != mine:
                found = self._as_owner([is_value(sequence.key, _encoded(sequence.last))], writes, _PATIENCE_S)
                sequence.last = mine if found is None else found[sequence.key]

    def _as_owner(
        self, conditions: Sequence[pb.Compare], writes: Sequence[pb.RequestOp], patience_s: float
    ) -> dict[bytes, int] | None:
        """Write, and return None. If a condition does not hold, return the number in the key of each sequence instead.
        Raises OSError unless this server owns the store, and etcd has all writes that it has confirmed."""
        confirmed = {sequence.key: sequence.last for sequence in self._sequences.values()}
        kept = [is_above(key, _encoded(last - 1)) for key, last in confirmed.items() if last]
        request = pb.TxnRequest(
            compare=[is_value(self._owner, self._token), *kept, *conditions],
            success=writes,
            failure=[get(self._owner), *map(get, confirmed)],
        )
        answer = self._cluster.call("Txn", request, patience_s)
        if answer.succeeded:
            return None
        owner, *numbers = map(_value, answer.responses)
        if owner != self._token:
            self._lose(_REPLACED if owner else _RESTORED)
        found = {key: int(number or -1) for key, number in zip(confirmed, numbers, strict=True)}
        if any(found[key] < last for key, last in confirmed.items()):
            self._lose(_RESTORED)
        return found


def find_leader(cluster: Cluster, key: bytes) -> Leader:
    """Return the server that has opened the store. Its URL is "" if it is not known."""
    found = cluster.get(key)
    try:
        return Leader() if found is None else msgspec.json.decode(found, type=Leader)
    except msgspec.DecodeError:
        return Leader()


class _Sequence:
    """Writes that are carried out one after the other. ``key`` contains the number of the last one."""

    def __init__(self, key: bytes) -> None:
        self.key = key
        self.last = 0
        self.numbers = itertools.count(1)
        self.mutex = threading.Lock()


def _encoded(number: int) -> bytes:
    """Return a number in a form whose bytes have the order of the numbers."""
    return b"%016d" % number


def _value(response: Any) -> bytes:
    found = response.response_range.kvs
    return bytes(found[0].value) if found else b""
