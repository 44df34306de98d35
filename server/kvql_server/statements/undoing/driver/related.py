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

from kvql_server.engines.base import Compacted
from kvql_server.sql.history.undo_records import UndoRecord
from kvql_server.statements.show_history.undone import Requests
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.rights import Need


class Earlier(NamedTuple):
    revisited: set[int]
    """The commits of the undos that the statement withdraws."""
    left: set[int]
    """The requested commits on related tables that aren't completely undone."""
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
    """Return what an undo of the commits ``own``, which involve these storages, must merge besides them."""
    requests = commits.requests
    withdrawn = own & requests.undos.keys()
    if not (withdrawn or requests.left):
        return Earlier(set(), set(), set())
    related, undos = await _related(commits, own, storages)
    left = set()
    for revision in _requested_by(undos, requests) & requests.left.keys():
        if requests.undos[requests.standing[revision].undo].is_repeatable or requests.left[revision] & related:
            left.add(revision)
    revisited: set[int] = set()
    for undo in withdrawn if undos else ():
        reached = requests.reached_by(undo)
        originals = reached - requests.undos.keys() - own
        # NOT NULL or a USING must go back together with its rows, but revisited commits are merged in a later part.
        has_definitions = undo in commits.definers and commits.changes_definitions
        if not (has_definitions and (undos <= reached or await _is_full_redo(commits, undo, originals))):
            revisited |= originals
    skipped = {one for undo in undos for revisions in requests.undos[undo].skipped.values() for one in revisions}
    return Earlier(revisited, left, skipped & revisited & requests.standing.keys())


async def complete(commits: Commits, own: set[int], storages: set[str]) -> set[int]:
    """Return the commits on related tables that earlier requests have undone completely."""
    requests = commits.requests
    _, undos = await _related(commits, own, storages)
    repeatable = {undo for undo in undos if requests.undos[undo].is_repeatable}
    return _requested_by(repeatable, requests) - requests.left.keys()


async def _related(commits: Commits, own: set[int], storages: set[str]) -> tuple[set[str], set[int]]:
    """Return the storages that are related to these, and the other undos that may have involved one of them."""
    undos = commits.requests.undos
    now = commits.catalogs.now.named
    links = {frozenset(record.storages) for record in undos.values()}
    for table in now.values():
        parents = [now[key.parent].storage for key in table.record.foreign_keys if key.parent in now]
        links.add(frozenset([table.storage, *parents]))
    related = set(storages)
    while linked := {link for link in links if not related.isdisjoint(link)}:
        await commits.work.turn()
        related.update(*linked)
        links -= linked
    return related, {undo for undo, one in undos.items() if not one.is_repeatable or one.storages & related} - own


def _requested_by(undos: set[int], requests: Requests) -> set[int]:
    """Return the commits that these undos can merge again. No undo retries what a RESTORE has brought back."""
    requested = {revision for revision, request in requests.standing.items() if request.undo in undos}
    return requested - requests.undos.keys() - requests.revived.keys()


async def _is_full_redo(commits: Commits, undo: int, originals: set[int]) -> bool:
    """Return whether an undo has written every row of the ``originals``, and withdrawing it requests them again.

    Merging the rows of such a redo already takes these commits out, so they need no visit of their own.
    """
    if not originals <= commits.requests.standing.keys():
        return False
    try:
        for storage in commits.requests.undos[undo].storages:
            redone = await commits.requests.changed_keys(storage, undo)
            for revision in originals:
                if not await commits.requests.changed_keys(storage, revision) <= redone:
                    return False
    except Compacted:
        return False
    return True


def is_known(requests: Requests, record: UndoRecord) -> bool:
    """Return whether a record says nothing new, as when a job repeats an undo that keeps skipping the same rows."""
    before = requests.standing_at(requests.uncommitted)
    left = set[int]().union(*record.skipped.values())
    is_repeated = all(one in before and before[one].choice == choice for one, choice in record.choices.items())
    return is_repeated and left == record.mentioned & (requests.left.keys() | requests.revived.keys())
