"""Statements that read the namespace ``far`` in each place where a source can stand.

The answer of each changes if ``far`` gets the pair of ``EXTRA``. Only ``near`` is written.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from kvql.errors import Error
from tests.server.timed import Session, TimedStore

EXTRA: Final = "INSERT INTO far VALUES ('a', 1)"
STATEMENTS: Final = (
    "SELECT (SELECT count(*) FROM far)",
    "SELECT (SELECT value FROM far WHERE key = 'a') FROM near",
    "SELECT (SELECT count(*) FROM far WHERE far.value = near.value) FROM near",
    "SELECT (SELECT (SELECT max(key) FROM far WHERE key <= n.key)) FROM near n",
    "SELECT ARRAY(SELECT key FROM far ORDER BY key)",
    "SELECT key FROM near WHERE key IN (SELECT key FROM far)",
    "SELECT key FROM near WHERE value < ALL (SELECT value FROM far)",
    "SELECT key FROM near WHERE NOT EXISTS (SELECT 1 FROM far WHERE far.key = near.key)",
    "SELECT count(*) FROM near HAVING count(*) > (SELECT count(*) + 1 FROM far)",
    "SELECT key FROM near n ORDER BY (SELECT count(*) FROM far WHERE key = n.key), key",
    "SELECT sum(value + (SELECT count(*) FROM far)) OVER () FROM near",
    "SELECT n.key FROM near n JOIN far f ON f.key = n.key",
    "SELECT n.key FROM near n JOIN far f USING (value)",
    "SELECT f.key FROM near n RIGHT JOIN far f ON f.value < n.value",
    "SELECT f.key FROM near n FULL JOIN far f ON f.key = n.key",
    "SELECT count(*) FROM near, far",
    "SELECT m.key FROM near n LEFT JOIN near m ON m.key = n.key AND m.key IN (SELECT key FROM far)",
    "SELECT key FROM (SELECT * FROM (SELECT * FROM far) a) b",
    "SELECT f.key FROM near n, LATERAL (SELECT key FROM far WHERE value <= n.value ORDER BY key LIMIT 1) f",
    "SELECT * FROM generate_series(1, (SELECT count(*) FROM far))",
    "VALUES ((SELECT count(*) FROM far))",
    "WITH f AS (SELECT key FROM far) SELECT count(*) FROM f a, f b",
    "WITH far AS (SELECT * FROM far) SELECT count(*) FROM far",
    "WITH RECURSIVE r (n) AS (SELECT 3 UNION SELECT value FROM r JOIN far ON value = n - 1) SELECT n FROM r",
    "SELECT key FROM near UNION ALL SELECT key FROM far",
    "SELECT key FROM near INTERSECT SELECT key FROM far",
    "SELECT key FROM near EXCEPT SELECT key FROM far",
    "ASSERT NOT EXISTS (SELECT 1 FROM near WHERE key = 'a' AND key IN (SELECT key FROM far))",
    "INSERT INTO near VALUES ('new', (SELECT count(*) FROM far)) RETURNING *",
    "INSERT INTO near SELECT n.key || 'x', 1 FROM near n JOIN far f USING (value) RETURNING key",
    "UPDATE near SET value = (SELECT count(*) FROM far) RETURNING value",
    "UPDATE near SET value = 0 RETURNING (SELECT count(*) FROM far)",
    "UPDATE near n SET value = 0 FROM far f WHERE f.key = n.key RETURNING n.key",
    "DELETE FROM near n USING far f WHERE f.value = n.value RETURNING n.key",
    "DRY RUN DELETE FROM near WHERE key NOT IN (SELECT key FROM far)",
    "WITH f AS (SELECT key FROM far) DELETE FROM near WHERE key IN (SELECT key FROM f) RETURNING key",
)
PAIRS: Final = "INSERT INTO near VALUES ('a', 1), ('b', 2), ('c', 3); INSERT INTO far VALUES ('b', 2)"


def filled() -> TimedStore:
    store = TimedStore("memory", Path())
    store(PAIRS)
    return store


def outcome(session: Session, statement: str) -> list[tuple[Any, ...]] | str:
    """Return the rows of a statement, or the SQLSTATE of its error."""
    try:
        return session(statement)
    except Error as e:
        return e.sqlstate
