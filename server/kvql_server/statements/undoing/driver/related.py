"""Find the commits of earlier requests that an undo must merge again.

A row that an earlier step had to skip may only have waited for this one::

    7  DELETE FROM orders
    8  DELETE FROM customers
    9  RESTORE REVISION 7 ON CONFLICT MERGE     skips the orders, but records the request
       RESTORE REVISION 8 ON CONFLICT MERGE     restores the customers and their orders

Tables are *related* if a foreign key connects them, or if the commits of one undo have involved both.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from kvql_server.sql.history.undo_records import UndoRecord
from kvql_server.statements.show_history.undone import Requests
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.rights import Need


class Earlier(NamedTuple):
    revisited: set[int]
    """The commits of the undos that the statement withdraws."""
    left: set[int]
    """The requested commits on related tables that aren't completely undone."""
    complete: set[int]
    """The other requested commits on related tables."""
    unsettled: set[int]
    """The revisited commits that are still requested, and that an undo had to skip before. They may be left again."""


def storages_of(parts: Iterable[Commits], needs: Iterable[Need]) -> set[str]:
    """Return the tables that some commits have written, defined or copied from, also through the undos among them."""
    storages = {need.relation.storage for need in needs}
    for part in parts:
        named = part.catalogs.after.named
        storages.update([named[name].storage for name in part.traces.sources(part.last + 1) if name in named])
        undos = part.requests.undos.items() if part.has_undo else ()
        storages.update(*[record.storages for undo, record in undos if part.visits(undo)])
    return storages


async def find(commits: Commits, own: set[int], storages: set[str]) -> Earlier:
    requests = commits.requests
    earlier = Earlier(set(), set(), set(), set())
    if not any(undo not in own for undo in requests.undos):
        return earlier
    now = commits.catalogs.now.named
    links = {frozenset(record.storages) for record in requests.undos.values()}
    for table in now.values():
        links.update(
            [
                frozenset([table.storage, now[key.parent].storage])
                for key in table.record.foreign_keys
                if key.parent in now
            ]
        )
    related = set(storages)
    while linked := {link for link in links if not related.isdisjoint(link)}:
        await commits.call.work.turn()
        related.update(*linked)
        links -= linked
    undos = {undo for undo, one in requests.undos.items() if not one.is_repeatable or one.storages & related} - own
    for revision, request in requests.standing.items():
        if request.undo not in undos or revision in requests.undos or revision in requests.revived:
            continue
        left = requests.left.get(revision, set())
        if left and (requests.undos[request.undo].is_repeatable or left & related):
            earlier.left.add(revision)
        elif requests.undos[request.undo].is_repeatable:
            earlier.complete.add(revision)
    before, after, _ = commits.catalogs
    for undo in own & requests.undos.keys() if undos else ():
        reached = requests.reached_by(undo)
        # A constraint or a USING must go back together with its rows, but revisited commits are merged in a later part.
        if not (undos <= reached and undo in commits.definers and before.live != after.live):
            earlier.revisited.update(reached - requests.undos.keys() - own)
    skipped = {one for undo in undos for revisions in requests.undos[undo].skipped.values() for one in revisions}
    earlier.unsettled.update(skipped & earlier.revisited & requests.standing.keys())
    return earlier


def is_known(requests: Requests, record: UndoRecord) -> bool:
    """Return whether a record says nothing new, as when a job repeats an undo that keeps skipping the same rows."""
    before = requests.standing_at(requests.uncommitted)
    left = set[int]().union(*record.skipped.values())
    is_repeated = all(one in before and before[one].choice == choice for one, choice in record.choices.items())
    return is_repeated and left == record.mentioned & (requests.left.keys() | requests.revived.keys())
