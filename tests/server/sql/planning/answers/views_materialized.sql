CREATE TABLE sale (item text, cents int); INSERT INTO sale VALUES ('jug', 7), ('cup', 3), ('jug', 8), (NULL, 1)
CREATE MATERIALIZED VIEW total (name) AS SELECT item, sum(cents) AS cents FROM sale GROUP BY item ORDER BY 2 DESC
CREATE MATERIALIZED VIEW IF NOT EXISTS total AS SELECT 1
CREATE VIEW best AS SELECT name FROM total WHERE cents > 10
INSERT INTO sale VALUES ('cup', 20); SELECT * FROM total -- jug|15;cup|3;|1
REFRESH MATERIALIZED VIEW total; SELECT * FROM total -- cup|23;jug|15;|1

INSERT INTO total VALUES ('x', 1) -- 42809
UPDATE total SET cents = 0 -- 42809
DELETE FROM total -- 42809
WITH gone AS (DELETE FROM total RETURNING name) SELECT * FROM gone -- 42809
DELETE FROM best -- 55000
TRUNCATE total -- 42809
SELECT * FROM total FOR UPDATE -- 42809
ALTER TABLE total ADD COLUMN n int -- 42809
ALTER TABLE total DROP COLUMN name -- 42809
CREATE TABLE child (name text REFERENCES total (name)) -- 42809
DROP TABLE total -- 42809
DROP VIEW total -- 42809
DROP MATERIALIZED VIEW sale -- 42809
CREATE OR REPLACE VIEW total AS SELECT 1 -- 42809
REFRESH MATERIALIZED VIEW sale -- 0A000
REFRESH MATERIALIZED VIEW best -- 42809
CREATE MATERIALIZED VIEW sale AS SELECT 1 -- 42P07
DROP TABLE sale -- 2BP01
DROP MATERIALIZED VIEW total -- 2BP01
ALTER TABLE sale DROP COLUMN cents -- 2BP01
ALTER TABLE sale ALTER cents TYPE bigint -- 0A000

REFRESH MATERIALIZED VIEW CONCURRENTLY total -- 55000
CREATE UNIQUE INDEX by_name ON total (name)
REFRESH MATERIALIZED VIEW CONCURRENTLY total WITH NO DATA -- 42601
DELETE FROM sale WHERE item = 'jug'; INSERT INTO sale VALUES ('cup', 1), ('mug', 2), (NULL, 4)
REFRESH MATERIALIZED VIEW CONCURRENTLY total; SELECT * FROM total ORDER BY name -- cup|24;mug|2;|5
SELECT cents FROM total WHERE name = 'mug' -- 2
CREATE MATERIALIZED VIEW copied AS SELECT * FROM sale WHERE item = 'mug'; CREATE UNIQUE INDEX ON copied (item)
INSERT INTO sale VALUES ('mug', 3)
REFRESH MATERIALIZED VIEW copied -- 23505
REFRESH MATERIALIZED VIEW CONCURRENTLY copied -- 23505
UPDATE sale SET cents = 9 WHERE item = 'mug'
REFRESH MATERIALIZED VIEW CONCURRENTLY copied -- 21000
SELECT * FROM copied -- mug|2

REFRESH MATERIALIZED VIEW total WITH NO DATA
SELECT * FROM total -- 55000
SELECT * FROM best -- 55000
REFRESH MATERIALIZED VIEW CONCURRENTLY total -- 0A000
CREATE MATERIALIZED VIEW later AS SELECT count(*) AS n FROM total WITH NO DATA
REFRESH MATERIALIZED VIEW later -- 55000
SELECT matviewname, hasindexes, ispopulated FROM pg_matviews ORDER BY 1 -- copied|t|t;later|f|f;total|t|f
SELECT relkind, relispopulated FROM pg_class WHERE relname = 'total' -- m|f
SELECT count(*) FROM information_schema.tables WHERE table_name = 'total' -- 0
SELECT count(*) FROM information_schema.columns WHERE table_name = 'total' -- 0

ALTER TABLE sale ADD COLUMN day date; ALTER TABLE sale RENAME cents TO price; ALTER TABLE sale RENAME TO sold
ALTER MATERIALIZED VIEW total RENAME COLUMN name TO title; ALTER MATERIALIZED VIEW total RENAME TO totals
REFRESH MATERIALIZED VIEW totals; REFRESH MATERIALIZED VIEW later WITH DATA; SELECT * FROM later -- 3
SELECT title FROM totals WHERE title IN (SELECT name FROM best) ORDER BY 1 -- cup;mug
COMMENT ON MATERIALIZED VIEW totals IS 'by item'; SELECT obj_description('totals'::regclass, 'pg_class') -- by item
SELECT DISTINCT refobjid::regclass::text FROM pg_depend d JOIN pg_rewrite r ON r.oid = objid WHERE ev_class = 'totals'::regclass AND refclassid = 'pg_class'::regclass ORDER BY 1 -- sold;totals
DROP MATERIALIZED VIEW IF EXISTS copied, absent; DROP TABLE sold CASCADE; SELECT count(*) FROM pg_matviews -- 0
