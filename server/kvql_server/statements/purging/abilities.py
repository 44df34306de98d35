"""Read from the statements of a commit what it can have done to the keys of one table."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from kvql.names import quoted
from kvql_server.catalog.records import first_name
from kvql_server.engines.base import Summary
from kvql_server.model import statement_lines
from kvql_server.statements.purging.lives import Past

_ONLY_MOVING: Final = ("UPDATE ", "RENAME", "ALTER ", "CREATE INDEX ", "CREATE UNIQUE INDEX ", "COMMENT ")
"""These statements create and remove a key only to move its row."""
_NOT_INSERTING: Final = (*_ONLY_MOVING, "DELETE ", "TRUNCATE ")
_NOT_DELETING: Final = (*_ONLY_MOVING, "INSERT INTO ", "PUT ", "UPSERT ", "COPY ", "CREATE ")


class Abilities(NamedTuple):
    """The defaults stand for statements that are not known."""

    insert: bool = True
    delete: bool = True
    move: bool = True
    restore: bool = True
    only_restore: bool = False


def abilities_of(past: Past, commit: Summary) -> Abilities:
    lines = statement_lines.parsed(commit.meta.statements)
    texts = [line.text for line in lines]
    if not texts or statement_lines.CUT in texts:
        return Abilities()
    names = {past.name, first_name(past.storage)}
    # without a statement of its own, the table was reached by a foreign key, or had a third name
    own = [line.text for line in lines if not line.names or not names.isdisjoint(line.names)]
    if all(names.isdisjoint(line.names) for line in lines):
        own = texts
    deleting = texts if past.record.foreign_keys else own
    restores = any(text.startswith("RESTORE ") for text in texts)
    return Abilities(
        insert=restores or not all(text.startswith(_NOT_INSERTING) for text in own),
        delete=restores or not all(text.startswith(_NOT_DELETING) for text in deleting),
        move=restores or any(_may_move(past, text) for text in own),
        restore=restores,
        only_restore=all(text.startswith("RESTORE ") for text in texts),
    )


def _may_move(past: Past, text: str) -> bool:
    primary = past.record.primary_key
    columns = "|".join([re.escape(quoted(name)) for name in primary.columns] if primary else ["key"])
    assignment = rf" SET (?:(?! WHERE ).)*?(?<![\w\"])(?:{columns}) = "
    return text.startswith(("RENAME", "ALTER ")) or re.search(assignment, text, re.IGNORECASE) is not None
