"""Keep the files of a store in etcd instead of a folder. The engine itself is the one in ``hashtable``.

Start with ``files``, which stores the files as keys, and ``leadership``, which protects their writes.

- ``address`` reads the URL of the store.
- ``members`` sends calls to one member of the etcd cluster, and ``cluster`` to the first member that answers.
- ``metrics`` reads the size of etcd's database where the usual call is only for the user root.
- ``leadership`` makes sure that only one server writes to the store, and that each write is carried out once.
- ``space`` refuses writes before etcd is full.
- ``files`` implements the operations of ``disk.files``. ``docs/internals/format/etcd.md`` describes the keys.
- ``extents`` compresses the parts of the log.
- ``new_store`` writes a copy of another store.
- ``standby_status`` publishes which servers stand by.
- ``advice`` warns operators about faults of their etcd.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from typing import Any, Final

from kvql_server.engines import base
from kvql_server.engines.etcd import advice
from kvql_server.engines.etcd.address import Address, read
from kvql_server.engines.etcd.files import EtcdFiles
from kvql_server.engines.etcd.leadership import Leader
from kvql_server.engines.etcd.members import member_state
from kvql_server.engines.etcd.new_store import NewStore
from kvql_server.engines.etcd.standby_status import Standby
from kvql_server.engines.hashtable import HashTableEngine, assembly, recovery
from kvql_server.engines.hashtable.follower import Follower
from kvql_server.engines.hashtable.store import Store
from kvql_server.system.clock import Clock

__all__ = ["Address", "EtcdFiles", "Leader", "NewStore", "find_server", "member_state", "open_store", "read"]

_log: Final = logging.getLogger(__name__)

_LOOK_S: Final = 0.1
"""The interval, in seconds, at which a server that stands by looks for new commits, and for the leader."""
_TIDY_S: Final = 1.0
_BEHIND_S: Final = 1.0
"""The time, in seconds, by which a server may be behind the leader without an entry in the log."""


def open_store(
    address: Address,
    *,
    clock: Clock,
    on_leader: Callable[[Leader, bool], None] = lambda leader, lives: None,
    own_url: Callable[[], str] = lambda: "",
    keep_history: Callable[[Store], None] = lambda store: None,
    on_follow: Callable[[tuple[int, float]], None] = lambda followed: None,
    before_creation: Callable[[], None] = lambda: None,
    **options: Any,
) -> HashTableEngine:
    """Open the store at this address, or create it. ``options`` are those of ``assembly.with_checkpoints``.

    If another server has opened it, stand by: follow its commits, and take over as soon as it has ended.
    Meanwhile, call ``on_leader`` each time another server leads, has announced its URL, or has first shown that it
    lives; the second argument says whether it has. ``own_url`` returns the URL of this server, as soon as it is known.
    ``keep_history`` sets how much history the copy of the store keeps. ``on_follow`` gets the last revision that was
    read, and when it was the newest one. ``before_creation`` is called if there is no store, and may raise an error.
    """
    files = EtcdFiles.at(address)
    advice.watch(address)
    try:
        follower = Follower(files, address.name)
        while True:
            try:
                # After an error, stand by first. That writes to etcd, which shows whether its revision went back.
                if follower.revision or files.is_locked():
                    _stand_by(files, follower, clock, on_leader, own_url, keep_history, on_follow)
                if not recovery.has_store(files.names(address.name)):
                    before_creation()
                return assembly.with_checkpoints(address.name, follower=follower, clock=clock, **options)
            except base.Locked:
                pass  # another server was faster
            except OSError as e:
                if not follower.revision:
                    raise
                _log.warning("cannot replicate from the leader, retrying: %s", e)
                time.sleep(_TIDY_S)
    except BaseException:
        files.close()
        raise


def _stand_by(
    files: EtcdFiles,
    follower: Follower,
    clock: Clock,
    on_leader: Callable[[Leader, bool], None],
    own_url: Callable[[], str],
    keep_history: Callable[[Store], None],
    on_follow: Callable[[tuple[int, float]], None],
) -> None:
    """Follow the commits of the server that has opened the store, until it ends."""
    leader, tidied_s, began_s, followed, newer = None, 0.0, time.monotonic(), -1, ""
    reported = None
    with files.show_standby(lambda: Standby(own_url(), follower.revision, time.monotonic() - began_s)):
        while files.is_locked():
            if (found := files.leader()) != leader:
                leader = found
                where = leader.url or "another server"
                _log.info("standing by at revision %d; the leader is %s", follower.revision, where)
            if reported != (found, files.has_seen_life):
                reported = found, files.has_seen_life
                on_leader(*reported)
            began_s, last = time.monotonic(), files.last_write()
            try:
                if last != followed and follower.follow():
                    followed = last
                on_follow((follower.revision, began_s))
            except base.NewerFormat as e:  # calls can still be forwarded
                if newer != str(e):
                    newer = str(e)
                    _log.error("this server cannot take over: %s", newer)
            if (behind_s := time.monotonic() - began_s) > _BEHIND_S:
                _log.info(
                    "this standby was %.0f s behind the leader, and is now at revision %d", behind_s, follower.revision
                )
            if time.monotonic() > tidied_s + _TIDY_S:
                keep_history(follower.store)
                for _ in follower.store.tidy(clock.now()):
                    pass
                tidied_s = time.monotonic()
            time.sleep(_LOOK_S)
    on_leader(Leader(), False)
    _log.info("the leader has stopped; taking over at revision %d", follower.revision)
