"""Keep a store in MongoDB, for any number of servers at the same time (ADR 39; ``docs/internals/format/mongodb.md``).

One collection, the log, orders all commits: a commit is the insert of the next record. Safety rests only on the unique
number of a record, its *slot*. The sharded collections ``pairs`` and ``history`` are derived from the log afterwards.

Start with ``engine``, which implements the engine interface. ``records`` defines the format, and ``database`` the calls
that reach MongoDB through ``driver``. Each server keeps the newest records in memory, as its *window*
(``recent_log_cache``), which ``log`` fills. ``reading`` combines the window with the collections. To commit,
``commit_validation`` checks the guards and combines commits into a group, ``sequencer`` appends the group to the log,
and ``applying`` writes the collections. After a PURGE, ``purges`` hides the erased states from readers, and ``erasing``
removes them from the database.
"""

from __future__ import annotations

from importlib.util import find_spec
from typing import TYPE_CHECKING

from kvql.support.packages import install_hint
from kvql_server.engines.base import BadAddress
from kvql_server.engines.mongodb import address

if TYPE_CHECKING:
    from kvql_server.engines.mongodb.database import Database


def connected(url: str) -> Database:
    """Return the database that a URL names. Raises BadAddress if the URL is wrong, or PyMongo is missing."""
    found = address.read(url)
    if find_spec("pymongo") is None:
        raise BadAddress(f"the MongoDB engine requires the pymongo package; {install_hint('pymongo')}")
    from kvql_server.engines.mongodb.driver import Driver

    return Driver(found)
