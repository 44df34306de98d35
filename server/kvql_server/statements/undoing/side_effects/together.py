"""Skip the tables of an undo together if they are safe only together. ``moves`` does the same for rows."""

from __future__ import annotations

from kvql_server.statements.undoing.catalog.catalogs import Definitions, Id, Relation, Sides
from kvql_server.statements.undoing.driver.report import Conflict, Report


def follow_withdrawn(catalogs: Sides[Definitions], changed: list[Id], report: Report) -> None:
    """Withdraw the tables that need a withdrawn one, and note those whose rows must stay. Call this before a merge."""
    before, after, now = catalogs
    report.held.update([id for id in changed if id in report.withdrawn and id not in before.live])
    dropped = {id for id in changed if id in before.live and id not in after.live and id not in now.live}

    def withdraw(id: Id, name: str, reason: str) -> None:
        if id not in report.withdrawn:
            report.withdraw(id, Conflict(name, reason))

    for id in dropped & report.withdrawn.keys():
        table = before.live[id]
        successor = after.named.get(table.name)
        if successor is None or successor.id not in changed or table.record.view is not None:
            continue
        withdraw(successor.id, table.name, f"it has replaced a {table.record.noun} that cannot come back")
        # the rows of the successor were written for the successors of the parents
        for parent in _parents(before, table):
            if parent.id in dropped and parent.name in after.named:
                withdraw(parent.id, parent.name, f"it was replaced together with {table.title}")
    for id, table in before.live.items() if changed else ():
        for parent in _parents(before, table):
            is_missing = parent.id not in now.live and (parent.id not in dropped or parent.id in report.withdrawn)
            # without its foreign key, a row would belong to whichever row has its parent's key now
            if not is_missing or parent.id == id or (parent.id not in dropped and parent.name not in now.named):
                continue
            if id in dropped:
                withdraw(id, table.name, f"it references {parent.title}, which cannot come back")
            elif parent.name in now.named:
                report.held.add(id)


def _parents(catalog: Definitions, table: Relation) -> list[Relation]:
    return [catalog.named[key.parent] for key in table.record.foreign_keys if key.parent in catalog.named]


def displaced(catalogs: Sides[Definitions], report: Report) -> list[Relation]:
    """Return the tables that the commits have dropped, and that cannot come back because a name is in use. Parents
    come before their children."""
    before, after, now = catalogs
    dropped = [one for id, one in before.live.items() if id in now.dropped and id not in after.live]
    replaced = [one for one in dropped if one.name in now.named]
    if not any(report.has_withdrawn(one.id) or report.has_withdrawn(now.named[one.name].id) for one in replaced):
        return []
    return sorted(replaced, key=lambda one: one.id[1])
