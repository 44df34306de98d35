"""Short statements on tables with keys, sequences and foreign keys, and parameters for them."""

import re

from tests.twin.roads.documents import ODD

SCHEMA = (
    "CREATE TABLE p (id INTEGER PRIMARY KEY, name TEXT UNIQUE, n INTEGER CHECK (n < 9), up INTEGER REFERENCES p)",
    "CREATE TABLE c (id SERIAL PRIMARY KEY, p INTEGER REFERENCES p {action}, n INTEGER NOT NULL DEFAULT 1, "
    "name VARCHAR(2), at TIMESTAMP DEFAULT now(), UNIQUE (name, n) {when})",
    "CREATE TABLE t (name TEXT, n INTEGER, j JSON, d DECIMAL(5, 2), PRIMARY KEY (name, n))",
    "CREATE TABLE u (n INTEGER, name TEXT, other TEXT REFERENCES p (name), "
    "FOREIGN KEY (n, name) REFERENCES t (n, name) {match} {action} {when})",
)
# a parameter is an integer (#) or a text ($)
FILLING = (
    "INSERT INTO p VALUES (#, $, #, NULL)",
    "INSERT INTO c (p, name, n) VALUES (#, $, #) RETURNING id, at",
    "INSERT INTO t VALUES ($, #, '[1]', #)",
    "INSERT INTO u (n, name) VALUES (#, $) RETURNING key",
)
OTHERS = (
    "INSERT INTO p (id, name, up) VALUES (#, $, #), (#, $, NULL) ON CONFLICT (id) DO NOTHING",
    "INSERT INTO p (id, name) VALUES (#, $) ON CONFLICT (id) DO UPDATE SET name = excluded.name",
    "INSERT INTO p (id, name) VALUES (#, $) ON CONFLICT (name) DO UPDATE SET n = # RETURNING *",
    "INSERT INTO p (id, name) VALUES (#, $) ON CONFLICT DO NOTHING RETURNING id",
    "INSERT OR REPLACE INTO t (name, n, d) VALUES ($, #, #) RETURNING d, key.version",
    "INSERT OR REPLACE INTO p (id, name) VALUES (#, $)",
    "INSERT OR IGNORE INTO p (id, name) VALUES (#, $)",
    "INSERT INTO p (id) VALUES (#) TTL 1h",
    "INSERT INTO c (id, p, n) VALUES (#, #, DEFAULT)",
    "INSERT INTO c (name) VALUES ($)",
    "INSERT INTO c (p, name) VALUES (#, $), (#, NULL) RETURNING id",
    "INSERT INTO c (n, id) VALUES (#, DEFAULT), (DEFAULT, DEFAULT) RETURNING id",
    "INSERT INTO c (id, n) VALUES (DEFAULT, #), (#, #) RETURNING id",
    "INSERT INTO u (key, other, n) VALUES ($, $, #)",
    "INSERT INTO t (name, n, j) VALUES ($, #, $)",
    "UPDATE p SET id = # WHERE id = #",
    "UPDATE p SET name = $ WHERE id = #",
    "UPDATE p SET n = n + 1, up = # WHERE name = $",
    "UPDATE p SET n = # WHERE id = #",
    "UPDATE c SET name = $, n = # WHERE p = #",
    "UPDATE c SET p = # WHERE name = $",
    "UPDATE t SET n = n + 1 WHERE name = $",
    "UPDATE u SET name = $ WHERE n = #",
    "DELETE FROM p WHERE id = #",
    "DELETE FROM p WHERE id IN (#, #)",
    "DELETE FROM c WHERE p = #",
    "DELETE FROM t WHERE name = $ AND n = #",
    "INSERT INTO t (name, n) SELECT name, n + # FROM c WHERE p = # ON CONFLICT DO NOTHING",
    "INSERT INTO p (id, n) VALUES (#, (SELECT count(*) FROM c WHERE p = #))",
    "UPDATE p SET n = (SELECT count(*) FROM c WHERE c.p = p.id) WHERE id = # RETURNING n",
    "UPDATE c SET n = p.n FROM p WHERE p.id = c.p AND c.name = $ RETURNING p.name, c.n",
    "UPDATE p SET n = c.n FROM c WHERE p.id = c.p AND p.id = #",
    "DELETE FROM c WHERE id = (SELECT id FROM c WHERE name = $ ORDER BY n LIMIT 1) RETURNING id",
    "DELETE FROM t USING c WHERE c.p = # AND t.name = c.name",
    "SELECT lastval()",
    "SELECT * FROM p WHERE name = $",
    "SELECT id FROM p WHERE id > # AND id <= # ORDER BY id DESC LIMIT 2",
    "SELECT n FROM t WHERE name = $ AND n >= # ORDER BY n LIMIT 2",
    "SELECT * FROM t WHERE name BETWEEN $ AND $",
    "SELECT max(n) FROM t WHERE name = $",
    "SELECT c.id, p.name FROM c LEFT JOIN p ON p.id = c.p AND p.n > # WHERE c.name = $ AND c.n = # ORDER BY 1",
    "SELECT a.name, b.name FROM p a JOIN p b ON b.id = a.n WHERE a.id = #",
)
DEFINITIONS = (
    "CREATE UNIQUE INDEX d ON t (d)", "DROP INDEX d", "TRUNCATE u", "SELECT setval('c_id_seq', 30)",
    "ALTER TABLE t ADD CONSTRAINT f FOREIGN KEY (n) REFERENCES p NOT VALID", "ALTER TABLE t DROP CONSTRAINT f",
    "ALTER TABLE c ALTER COLUMN n SET DEFAULT 2", "ALTER TABLE p ADD COLUMN more INTEGER DEFAULT 7",
    "ALTER TABLE p ALTER COLUMN n TYPE numeric", "ALTER TABLE c DROP COLUMN at",
)  # fmt: skip
SHORT = (
    "EXPIRE $ 2s", "DELETE $", "GET $", "UPSERT $ (json_build_object('n', #, 'name', $))", "UPSERT $ {\"n\": 1}",
    "EXPIRE 3 2s", "DELETE 2", "UPDATE 1 {\"id\": 1, \"n\": 9}", "RENAME KEY $ TO $",
)  # fmt: skip


def bound(text, chance):
    usual = [chance.randrange(-1, 7) if one == "#" else chance.choice("abc:t5") for one in re.findall("[#$]", text)]
    return re.sub("[#$]", "?", text), [
        chance.choice([*ODD, *[None] * 9]) if chance.random() < 0.05 else one for one in usual
    ]
