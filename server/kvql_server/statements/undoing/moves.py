"""Keep DO NOTHING from losing or doubling a row whose primary key the commits have changed.

The history shows such a row as deleted under one key, and as inserted under another. Its other columns connect the two.
If the undo skips one of these keys, it must skip the other, too.
"""

from __future__ import annotations

from typing import Final

from kvql_server.statements.undoing.commits import Commits
from kvql_server.statements.undoing.report import Conflict, Report
from kvql_server.statements.undoing.rows import PairUndo, is_successor
from kvql_server.statements.undoing.values import Rows

_ROW_BYTES: Final = 400


async def skip_together(commits: Commits, report: Report, undo: PairUndo) -> None:
    if not undo.skipped or not undo.target.keyed or not isinstance(undo.values, Rows):
        return
    work = commits.call.work
    sources: dict[int, list[str]] = {}
    destinations: dict[int, list[str]] = {}
    contents: dict[str, list[int]] = {}
    # the arrivals come first, because a large deletion has none
    for is_before, found in ((False, destinations), (True, sources)):
        async for page in commits.changes(undo.id[0]):
            for change in page:
                entry = change.previous if is_before else change.entry
                if entry is None or (change.previous and change.entry and is_successor(change.previous, change.entry)):
                    continue
                content = undo.values.fingerprint(entry, is_before=is_before)
                if not is_before or content in destinations:
                    work.take(_ROW_BYTES)
                    found.setdefault(content, []).append(change.key)
                    contents.setdefault(change.key, []).append(content)
    waiting = list(undo.skipped)
    while waiting:
        await work.turn()
        for content in contents.pop(waiting.pop(), ()):
            for key in sources.pop(content) + destinations[content] if content in sources else ():
                if key not in undo.skipped:
                    undo.skipped.add(key)
                    waiting.append(key)
                    report.withdraw(
                        (undo.id, key), Conflict(undo.name, "its row has moved to or from a skipped key", key)
                    )
