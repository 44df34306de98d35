CREATE TABLE t (id integer PRIMARY KEY, a text, b varchar(9) COLLATE "C", c integer, d jsonb, e text[], f timestamptz, g text NOT NULL COLLATE "POSIX")
CREATE UNLOGGED TABLE u (a integer UNIQUE NULLS NOT DISTINCT, b text, c text, CONSTRAINT both_of UNIQUE NULLS NOT DISTINCT (b, c), UNIQUE NULLS DISTINCT (c)) WITH (fillfactor = 70, autovacuum_enabled = false)
CREATE INDEX ON t (a) INCLUDE (c, f)
CREATE UNIQUE INDEX covering ON t (c DESC) INCLUDE (a) NULLS NOT DISTINCT WITH (fillfactor = 80, deduplicate_items = off) WHERE c > 0
CREATE INDEX patterns ON t (a text_pattern_ops, b varchar_pattern_ops DESC, c int4_ops)
CREATE INDEX nulls ON t (a NULLS FIRST, b DESC NULLS LAST, c ASC NULLS LAST, f DESC NULLS FIRST)
CREATE INDEX collated ON t (a COLLATE "C" text_pattern_ops, b COLLATE "C", g COLLATE "C")
CREATE INDEX inverted ON t USING gin (d, e)
CREATE INDEX paths ON t USING gin (d jsonb_path_ops) WITH (fastupdate = off)
CREATE INDEX hashed ON t USING hash (a)
CREATE INDEX ranges ON t USING brin (f) WITH (pages_per_range = 32)
CREATE INDEX computed ON t (lower(a) text_pattern_ops, (c + 1) DESC) INCLUDE (id)
CREATE INDEX ordered ON t (c NULLS FIRST, length(a))
CREATE TYPE mood AS ENUM ($$it's$$, $q$b$q$)
CREATE TABLE v (role text CHECK (role IN ('a', 'b')), m mood)
CREATE TABLE alike (LIKE t INCLUDING ALL)

ALTER TABLE t RENAME COLUMN f TO moment
ALTER TABLE t ALTER COLUMN a TYPE text COLLATE "POSIX"
ALTER TABLE t ALTER COLUMN g TYPE text
ALTER TABLE t DROP COLUMN moment
ALTER TABLE u ADD CONSTRAINT later UNIQUE NULLS NOT DISTINCT (a, b)

SELECT indexname, indexdef FROM pg_indexes WHERE schemaname = 'public' ORDER BY 1
SELECT relname, relkind, relpersistence, reloptions, amname FROM pg_class c JOIN pg_am m ON m.oid = relam WHERE relnamespace = 2200 ORDER BY 1
SELECT indexrelid::regclass::text AS name, indnatts, indnkeyatts, indnullsnotdistinct, indoption::text, indcollation::text, pg_get_indexdef(indexrelid, indnatts, true) FROM pg_index JOIN pg_class c ON c.oid = indrelid WHERE relnamespace = 2200 ORDER BY 1
SELECT indexrelid::regclass::text AS name, n, opcname, opcdefault, opcintype FROM pg_index JOIN pg_class c ON c.oid = indrelid, unnest(indclass) WITH ORDINALITY k (class, n), pg_opclass o WHERE o.oid = class AND relnamespace = 2200 ORDER BY 1, 2
SELECT indexrelid::regclass::text AS name, n, attname FROM pg_index JOIN pg_class c ON c.oid = indrelid, unnest(indkey) WITH ORDINALITY k (number, n), pg_attribute WHERE attrelid = indrelid AND attnum = number AND relnamespace = 2200 ORDER BY 1, 2
SELECT relname, attnum, atttypid, attcollation FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE relname IN ('computed', 'collated', 'covering', 'ordered', 'alike') AND attnum > 0 ORDER BY 1, 2
SELECT attname FROM pg_attribute WHERE attrelid = 'computed'::regclass ORDER BY attnum
SELECT table_name, column_name, collation_name FROM information_schema.columns WHERE table_schema = 'public' ORDER BY 1, 2
SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE connamespace = 2200 ORDER BY 1
SELECT constraint_name, nulls_distinct FROM information_schema.table_constraints WHERE constraint_type = 'UNIQUE' AND table_schema = 'public' ORDER BY 1
