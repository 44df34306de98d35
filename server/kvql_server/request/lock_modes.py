"""Define the names and modes of locks, and which modes exclude each other.

Each mode is one bit. Those of tables and rows conflict as in PostgreSQL (manual, chapter 13.3, "Explicit Locking").
A store in MongoDB contains these names and numbers, so they must not change.

Besides the locks in ``docs/reference/locks.md``, statements take these:

- ON CONFLICT DO UPDATE locks the existing row, even if its condition is false.
- An INSERT waits for a transaction that is changing a row that it conflicts with. In a serializable transaction, it
  reports the duplicate (23505) at once instead.
- Inserting a child row prevents changes to its parent's unique columns. ACCESS EXCLUSIVE also blocks inserting child
  rows and deleting parent rows in related tables.
- Taking a value from a sequence conflicts with altering or dropping it.
- A transaction with many rows only locks their table if nobody else is writing to it. If its writes no longer fit in
  memory, it waits for that lock.
- The CONCURRENTLY forms wait for the transactions that have already written to the table.
- A query waits for its advisory locks before its row locks. A read-only transaction locks no rows, and creating or
  dropping a view doesn't block writes.

These rare cases differ from PostgreSQL:

- A row lock that conflicts only with a waiting request joins the queue, instead of being granted.
- An INSERT outside a transaction only claims its generated ID when it commits, so after a wait, it can deadlock with a
  transaction that has the same ID.
- A shared advisory lock can be upgraded while another session is waiting for it.
- DROP INDEX IF EXISTS keeps its lock on the table if the index is gone after the wait.
- Two CREATE INDEX statements on one table wait for each other, and renaming an index locks its table.
- A locking query with GROUP BY or DISTINCT locks all the rows that match its WHERE clause, instead of being rejected.

READ COMMITTED can also fail with 40001 if the privileges change on a table that the transaction has used, or if a write
that is too large for memory changes the child table of a deleted row. So can a large commit, if someone changes a
parent row that is referenced by columns other than its key.
"""

from __future__ import annotations

from typing import Any, Final, TypeAlias

from kvql_server.engines.index_entries import Index, entries_of

Name: TypeAlias = tuple[str, str, Any]
"""The kind of a lock, its storage, and the key, term or numbers."""
TABLE: Final = "table"
ROW: Final = "row"
TERM: Final = "term"
ADVISORY: Final = "advisory"
SEQUENCE: Final = "sequence"
IMMEDIATE: Final = "immediate"
"""The lock by which the BEGIN IMMEDIATE of one user exclude each other, even before a table exists."""

# tables; the other kinds but rows use SHARE and EXCLUSIVE too
ACCESS_SHARE: Final = 1 << 0
ROW_SHARE: Final = 1 << 1
ROW_EXCLUSIVE: Final = 1 << 2
SHARE_UPDATE_EXCLUSIVE: Final = 1 << 3
SHARE: Final = 1 << 4
SHARE_ROW_EXCLUSIVE: Final = 1 << 5
EXCLUSIVE: Final = 1 << 6
ACCESS_EXCLUSIVE: Final = 1 << 7
# advisory locks that outlive their transaction
SESSION_SHARE: Final = 1 << 8
SESSION_EXCLUSIVE: Final = 1 << 9
# rows
FOR_KEY_SHARE: Final = 1 << 10
FOR_SHARE: Final = 1 << 11
FOR_NO_KEY_UPDATE: Final = 1 << 12
FOR_UPDATE: Final = 1 << 13
WRITE: Final = 1 << 14
"""A write that keeps the row and its unique values."""
WRITE_KEY: Final = 1 << 15
OUTCOME: Final = 1 << 16
"""Waits for the end of a write to a row or term. It is never held."""
ALL_ROWS: Final = 1 << 17
"""A table's lock in place of those on very many rows. It is EXCLUSIVE, except that it admits PICKING."""
PICKING: Final = 1 << 18
"""ROW SHARE that does not wait for ALL_ROWS: for NOWAIT and SKIP LOCKED, and for the children of a deleted row."""
EARLIER_WRITERS: Final = 1 << 19
"""Waits for those who write a table now, and lets later writers pass. It is never held."""
# advisory locks that are kept while their statement runs again
RESERVED_SHARE: Final = 1 << 20
RESERVED_EXCLUSIVE: Final = 1 << 21
COUNT: Final = 22

STRENGTHS: Final = (FOR_KEY_SHARE, FOR_SHARE, FOR_NO_KEY_UPDATE, FOR_UPDATE)
"""The modes by ``pb.RowLock.Strength``."""
OF_TABLES: Final = {
    "ACCESS SHARE": ACCESS_SHARE,
    "ROW SHARE": ROW_SHARE,
    "ROW EXCLUSIVE": ROW_EXCLUSIVE,
    "SHARE UPDATE EXCLUSIVE": SHARE_UPDATE_EXCLUSIVE,
    "SHARE": SHARE,
    "SHARE ROW EXCLUSIVE": SHARE_ROW_EXCLUSIVE,
    "EXCLUSIVE": EXCLUSIVE,
    "ACCESS EXCLUSIVE": ACCESS_EXCLUSIVE,
}
WHOLE: Final = EXCLUSIVE | ACCESS_EXCLUSIVE | ALL_ROWS
"""The modes of a table that make locks on its rows unnecessary."""

_ALL: Final = ((1 << COUNT) - 1) & ~EARLIER_WRITERS
_AGAINST_SHARE: Final = (
    ROW_EXCLUSIVE | SHARE_UPDATE_EXCLUSIVE | SHARE_ROW_EXCLUSIVE | WHOLE | SESSION_EXCLUSIVE | RESERVED_EXCLUSIVE
)
_UPDATES: Final = FOR_NO_KEY_UPDATE | FOR_UPDATE | WRITE | WRITE_KEY
CONFLICTS: Final = {
    ACCESS_SHARE: ACCESS_EXCLUSIVE,
    ROW_SHARE: WHOLE,
    ROW_EXCLUSIVE: SHARE | SHARE_ROW_EXCLUSIVE | WHOLE,
    SHARE_UPDATE_EXCLUSIVE: SHARE_UPDATE_EXCLUSIVE | SHARE | SHARE_ROW_EXCLUSIVE | WHOLE,
    SHARE: _AGAINST_SHARE,
    SHARE_ROW_EXCLUSIVE: _AGAINST_SHARE | SHARE,
    EXCLUSIVE: _ALL & ~ACCESS_SHARE,
    ACCESS_EXCLUSIVE: _ALL,
    SESSION_SHARE: _AGAINST_SHARE,
    SESSION_EXCLUSIVE: _ALL,
    FOR_KEY_SHARE: FOR_UPDATE | WRITE_KEY,
    FOR_SHARE: _UPDATES,
    FOR_NO_KEY_UPDATE: _UPDATES | FOR_SHARE,
    FOR_UPDATE: _ALL,
    WRITE: _UPDATES | FOR_SHARE,
    WRITE_KEY: _ALL,
    OUTCOME: WRITE | WRITE_KEY,
    ALL_ROWS: _ALL & ~(ACCESS_SHARE | PICKING),
    PICKING: EXCLUSIVE | ACCESS_EXCLUSIVE,
    EARLIER_WRITERS: ROW_EXCLUSIVE,
    RESERVED_SHARE: _AGAINST_SHARE,
    RESERVED_EXCLUSIVE: _ALL,
}


def term_lock(storage: str, index: Index, term: str) -> Name:
    return TERM, storage, (index.name, entries_of(term)[0])
