"""Find the other key of each renamed pair that a condition names.

After ``RENAME KEY cart TO basket``, the conditions ``key = 'cart'`` and ``key = 'basket'`` mean the same pair.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from typing import Final, TypeAlias

from kvql_server.engines.base import Compacted
from kvql_server.sql.history import row_facts
from kvql_server.statements.show_history.named_keys import NamedKeys
from kvql_server.statements.undoing.driver.commits import Commits

_KEY_BYTES: Final = 100
RenamedKeys: TypeAlias = dict[int, list[tuple[str, str]]]
"""For each commit, the tables and keys that the condition doesn't name itself."""


async def find(commits: Commits, named: NamedKeys) -> RenamedKeys:
    found: RenamedKeys = defaultdict(list)
    tables = [one for name, one in commits.catalogs.now.named.items() if name in named.by_table]
    for revision in named.other_keys:
        for table in tables:
            with suppress(Compacted):  # the table keeps less history than the others
                keys = await _other_ends(commits, table.storage, revision, named.by_table[table.name])
                found[revision] += [(table.name, key) for key in keys]
    return found


async def _other_ends(commits: Commits, storage: str, revision: int, keys: set[str]) -> set[str]:
    """Return the keys to or from which a commit has moved these keys, unless another pair has used them too."""
    ends: set[str] = set()
    async for move in row_facts.moves(commits.transaction.snapshot, storage, revision - 1, revision, commits.work):
        if move.old_key in keys or move.new_key in keys:
            commits.work.take(_KEY_BYTES)
            ends |= {move.old_key, move.new_key} - keys
    if ends:
        changes = commits.changes_between(storage, revision - 1, revision)
        ends -= {one.key async for one in changes if one.previous and one.entry and one.key in ends}
    return ends
