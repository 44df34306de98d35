"""Short statements on the documents of the namespaces ``n`` and ``m``, and parameters for them."""

import re
from datetime import timedelta
from decimal import Decimal

from kvql.values import Json, from_micros

SELECTS = (
    "SELECT value FROM n WHERE key = ?",
    "SELECT key, value FROM n WHERE key IN (?, ?, 'k3') ORDER BY key DESC",
    "SELECT * FROM n WHERE key >= ? AND key < ? LIMIT 2",
    "SELECT key FROM n WHERE key LIKE ? AND value > ? ORDER BY value, key LIMIT 3 OFFSET 1",
    "SELECT key, total * 2 AS double FROM n WHERE key ^= ? AND total > ?",
    "SELECT name FROM n WHERE total = ? OR name = ? OR key = ?",
    "SELECT key, value FROM n WHERE value = ?",
    "SELECT DISTINCT total FROM n WHERE key BETWEEN ? AND ? ORDER BY 1",
    "SELECT key FROM n WHERE name LIKE ? OR name ~ ? ",
    "SELECT value + 1 FROM n WHERE key = 'k' || ?",
    "SELECT value FROM n WHERE key = ?::text AND value < ? + 1",
    "SELECT key FROM n WHERE key.updated_at <= now() AND key.version < ? AND key LIKE ? ESCAPE ?",
    "SELECT count(*) FROM n WHERE key = ?",
    "SELECT key, name AS total FROM n WHERE total = ?",
    "SELECT key, value FROM n WHERE total > ? ORDER BY total, key LIMIT 2",
    "SELECT key FROM n WHERE total / ? > 1 AND key < ?",
    "SELECT CASE WHEN total > 1 THEN name ELSE key END FROM n WHERE (? OR key = ?) AND NOT ?",
    "SELECT value['total'] FROM n WHERE value[?] = ? AND key = ?",
    "SELECT missing, key.ttl FROM n WHERE key = ? AND due::timestamp < ?",
    "GET ?",
    "SELECT nmae, due, tags[1] FROM n WHERE key = ?",
    "SELECT version, due FROM n WHERE key > ? LIMIT 2",
    "SELECT key, due FROM n WHERE total IN (?, ?) AND total < ?",
    "SELECT key FROM n WHERE name = ? AND total >= ? ORDER BY total LIMIT 2",
    "SELECT key FROM n WHERE name LIKE ? AND due > ?",
    "GET ?, ?",
    "HAS ?",
    "SELECT key, total FROM n WHERE total = ?",
    "SELECT key FROM n WHERE total BETWEEN ? AND ? ORDER BY total DESC LIMIT ?",
    "SELECT key FROM n ORDER BY key DESC LIMIT ? OFFSET ?",
    "SELECT count(*), sum(total), min(name) FROM n WHERE key >= ?",
    "SELECT count(*) FROM n",
    "SELECT name, count(*), avg(total) FROM n WHERE key < ? GROUP BY name HAVING count(*) > ? ORDER BY 2, 1",
    "SELECT total % 2, string_agg(key, ? ORDER BY key DESC) FROM n GROUP BY total % 2",
    "SELECT n.total, m.name FROM n JOIN m ON m.key = n.name WHERE n.key = ?",
    "SELECT m.key, n.key FROM m LEFT JOIN n ON n.name = m.key AND n.total > ? WHERE m.key = ?",
    "SELECT m.key, n.key FROM m, n WHERE n.total = m.total AND m.key IN (?, ?) ORDER BY 1, 2",
    "SELECT key FROM m WHERE key = ? AND EXISTS (SELECT 1 FROM n WHERE n.name = m.key)",
    "SELECT (SELECT max(total) FROM n WHERE n.name = m.key) FROM m WHERE key = ?",
    "SELECT value FROM m WHERE key = (SELECT name FROM n WHERE key = ?)",
    "SELECT key FROM m WHERE key NOT IN (SELECT total FROM n WHERE key = ?)",
    "SELECT key, rank() OVER (ORDER BY total) FROM n WHERE key > ? ORDER BY key",
    "WITH one AS (SELECT total FROM n WHERE key = ?) SELECT total FROM one UNION ALL SELECT ?",
    "SELECT tag FROM n, json_array_elements_text(tags) AS tag WHERE key = ?",
)
WRITES = (
    "PUT ? ?",
    "PUT ? ? TTL 2s",
    "PUT ? ?, ? ?",
    "UPSERT ? ?",
    "UPSERT ? ? COMMENT 'why'",
    "UPSERT ? ? TTL 1s",
    "EXPIRE ? 2s",
    "RENAME KEY ? TO ?",
    "DELETE ?, ?",
    "INSERT INTO n VALUES (?, ?) TTL 2s",
    "UPDATE n SET key.ttl = 1s WHERE key = ?",
    "UPSERT ? ? TTL 1h",
    "UPSERT ? ?, ? ?",
    "UPDATE ? ?",
    "DELETE ?",
    "EXPIRE ? 1h",
    "PERSIST ?",
    "INSERT INTO n VALUES (?, ?)",
    "INSERT INTO n (value) VALUES (?) RETURNING key",
    "INSERT INTO n (key, total, name) VALUES (?, ?, ?), (?, 1, 'a') ON CONFLICT DO NOTHING RETURNING key",
    "INSERT INTO n VALUES (?, ?) ON CONFLICT (key) DO UPDATE SET total = n.total + excluded.total "
    "WHERE n.total < ? RETURNING total, key.version",
    "INSERT INTO m VALUES (?, ?) ON CONFLICT (key) DO UPDATE SET value = excluded.value",
    "UPDATE n SET total = total + 1 WHERE name = ? RETURNING key, total, key.ttl",
    "DELETE FROM n WHERE total = ? RETURNING *",
    "UPDATE n SET value = ? WHERE key = ?",
    "UPDATE n SET value = value + ?, key.ttl = ? WHERE key IN (?, 'k1')",
    "UPDATE n SET total = coalesce(total, ?) * ?, name = ? WHERE key = ? AND total > ?",
    "UPDATE n SET key.ttl = key.ttl WHERE key = ?",
    "UPDATE n SET tags[0] = ?, value['a'] = ? WHERE key = ?",
    "UPDATE n SET value = missing WHERE key = ?",
    "UPSERT k1 (coalesce(value, ?) + ?)",
    "UPSERT k2 (total * ?), k3 (value || ?)",
    "UPDATE k4 (CASE WHEN key.ttl IS NULL THEN ?::text ELSE upper(name) END)",
    "UPSERT k5 (json_build_object('total', ?, 'due', now()))",
    "INSERT INTO n SELECT ?, value FROM m WHERE key = ?",
    "INSERT OR REPLACE INTO n VALUES (?, ?)",
    "UPDATE n SET total = (SELECT max(total) FROM m WHERE m.key = n.name) WHERE key = ?",
    "UPDATE n SET total = m.totl FROM m WHERE m.key = n.name AND n.key = ?",
    "DELETE FROM n WHERE key IN (SELECT name FROM m WHERE key = ?) RETURNING key",
    "DELETE FROM n WHERE key = ?",
    "DELETE FROM n WHERE key IN (?, ?) AND missing IS NULL AND value <> ?",
)
DEFINITIONS = (
    "ALTER NAMESPACE n SET (default_ttl = '2h')", "ALTER NAMESPACE n SET (default_ttl = NULL)", "TRUNCATE NAMESPACE m",
    "CREATE INDEX a ON n (total)", "DROP INDEX a", "CREATE UNIQUE INDEX c ON n (due)", "DROP INDEX c",
    "ALTER NAMESPACE n SET (max_keys = 8)", "ALTER TABLE n ADD CHECK (total < 4) NOT VALID",
)  # fmt: skip
KEYS = [f"k{number}" for number in range(8)]
ODD = (
    "a%", "%", "", "_", "two words", "x" * 5000, "2026-01-02T03:04:05Z", "5", "value + 1", '{"a": 1}', "\0", "ü", -3,
    2**62, None, True, Decimal("1.0"), Decimal("1.00"), 1.5, -0.0, float("nan"), b"\x00", from_micros(10**15),
    Json('{"a":1}'), [1, 2], timedelta(minutes=1),
)  # fmt: skip


def document(chance):
    made = {"total": chance.randrange(5), "name": chance.choice(KEYS), "tags": ["a", "b"][: chance.randrange(3)]}
    return made if chance.random() < 0.9 else {"total": "3", "due": "2026-01-02T03:04:05Z"}


def parameters(text, chance):
    """Choose values that mostly suit the places of the parameters."""
    out = []
    for found in re.finditer(r"\?", text):
        before, after = text[: found.start()].rstrip(), text[found.end() :]
        if chance.random() < 0.06:
            out.append(chance.choice(ODD))
        elif before.endswith("ttl ="):
            out.append(timedelta(minutes=chance.randrange(1, 4)))
        elif re.search(r"(PUT|UPSERT|UPDATE|,) \?$|n VALUES \(\?,$|m VALUES \(\?,$|\(value\) VALUES \($", before) and (
            "key," not in before
        ):
            out.append(document(chance))
        elif re.search(r"(total|value|version|LIMIT|OFFSET|\*\))[^a-z?]*(\? AND)?$|[*+/]$|VALUES \(\?,$", before):
            out.append(chance.randrange(5))
        else:
            out.append("\\" if before.endswith("ESCAPE") and not after else chance.choice(KEYS))
    return out
