"""Summarize what the statements of a commit may have done to the keys of one table."""

from __future__ import annotations

from typing import NamedTuple

from kvql_server.catalog.records import first_name
from kvql_server.engines.base import Summary
from kvql_server.sql.history.recorded import statements_of, writes_to
from kvql_server.statements.purging.row_lifetimes import Past


class Abilities(NamedTuple):
    """The defaults stand for statements that are not known."""

    insert: bool = True
    delete: bool = True
    move: bool = True
    restore: bool = True
    only_restore: bool = False
    hide_move: bool = True
    """Whether they can change a key together with all other columns. Only facts show such a move."""
    copy: bool = False
    """Whether they can compute new rows from those of the same table."""

    @property
    def replace(self) -> bool:
        """Whether they can delete one row and insert another. Otherwise all arrivals, or all departures, are moves."""
        return self.insert and self.delete


def abilities_of(past: Past, commit: Summary) -> Abilities:
    writes = statements_of(commit.meta.statements)
    if not writes:
        return Abilities()
    names = {past.name, first_name(past.storage)}
    own = writes_to(commit.meta.statements, names)
    record = past.record
    key = {name.lower() for name in record.primary_key.columns} if record.primary_key else set()
    restores = any(one.restores for one in writes)
    moves = any(one.moves or not key.isdisjoint(map(str.lower, one.assigned)) for one in own)
    # a key also follows its parent, and the columns from which it is generated
    followers = [name for one in record.foreign_keys for name in one.columns]
    followers += [field.name for field in record.fields if field.generated]
    follows = not key.isdisjoint(map(str.lower, followers)) and any(one.assigned for one in writes)
    return Abilities(
        insert=restores or any(one.inserts for one in own),
        delete=restores or any(one.deletes for one in (writes if record.foreign_keys else own)),
        move=restores or moves,
        restore=restores,
        only_restore=all(one.restores and not one.is_cut for one in writes),
        hide_move=moves or follows or any(one.is_cut for one in own),
        copy=any(not names.isdisjoint(one.sources) for one in own),
    )
