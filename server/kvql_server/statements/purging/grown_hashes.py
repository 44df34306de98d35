"""Link the two lives of a hash that has grown.

The Redis port stores a small hash as a document. When it outgrows ``max_hash_bytes``, one commit deletes the document
and creates a collection under its key. The history shows two lives, and a condition can read only the first.
"""

from __future__ import annotations

from typing import Final

from kvql.values import Json
from kvql_server.collections.heads import HASH, Head
from kvql_server.model import commit_statement_format
from kvql_server.model.validation import is_head
from kvql_server.statements.purging.row_lifetimes import Life, Past

_GROWING: Final = frozenset({"HSET", "HMSET", "HSETNX", "HINCRBY", "HINCRBYFLOAT", "HDEL", commit_statement_format.CUT})
_REMOVING: Final = frozenset({"DEL", "UNLINK", "FLUSHDB", "FLUSHALL", "RENAME", "RENAMENX", "MOVE", "COPY"})


async def has_grown(past: Past, earlier: Life, later: Life) -> bool | None:
    """Return whether two lives of one key are the forms of one hash. Return None if their commit may as well have
    replaced one hash by another."""
    document = earlier.last.value
    head = later.states[0].entry.value
    if earlier.end != later.first or not is_head(head) or Head.of(head).kind != HASH:
        return False
    if type(document) is not Json or is_head(document) or not document.text.startswith("{"):
        return False
    commit = await past.commit(later.first)
    if commit is None or not commit.meta.statements:
        return None
    if earlier.last.expires_at is not None and earlier.last.expires_at <= commit.meta.time:
        return False
    commands = {line.text for line in commit_statement_format.parsed(commit.meta.statements)}
    if commands.isdisjoint(_GROWING):
        return False
    return True if commands.isdisjoint(_REMOVING) else None
