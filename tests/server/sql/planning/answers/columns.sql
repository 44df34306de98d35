CREATE TABLE s (id int PRIMARY KEY, key text, value int); INSERT INTO s VALUES (1, 'theme', 1), (2, 'stale', 2)
ALTER TABLE s RENAME key TO name; ALTER TABLE s DROP value
DELETE FROM s WHERE key <> 'theme' -- 42703
SELECT s.value FROM s -- 42703
UPDATE s SET name = key -- 42703
UPDATE s SET name = name RETURNING value -- 42703
INSERT INTO s (id, key) VALUES (3, 'x') -- 42703
INSERT INTO s VALUES (1) ON CONFLICT (id) DO UPDATE SET name = excluded.key -- 42703
CREATE INDEX ON s (value) -- 42703
SELECT (SELECT key FROM s WHERE id = 1) FROM (SELECT 'outer' AS key) o -- outer
ALTER TABLE s ADD key int DEFAULT 4; SELECT key FROM s -- 4;4

CREATE TABLE p (id int, "madeAt" int); INSERT INTO p VALUES (1, 7)
ALTER TABLE p DROP COLUMN IF EXISTS madeat; SELECT * FROM p -- 1|7
ALTER TABLE p ADD COLUMN IF NOT EXISTS madeat int; UPDATE p SET madeat = 0 RETURNING * -- 1|7|0
ALTER TABLE p ALTER madeat TYPE text, ALTER "madeAt" TYPE numeric(5, 1); SELECT madeat, "madeAt" FROM p -- 0|7.0
ALTER TABLE p RENAME id TO "MADEAT"; ALTER TABLE p DROP madeat; CREATE VIEW both_cases AS SELECT * FROM p; SELECT * FROM both_cases -- 1|7.0

CREATE TABLE outside (x int, key int, unread int); CREATE TABLE inside (x int, inside int, unread int)
CREATE VIEW both_sides AS SELECT outside.key FROM outside WHERE EXISTS (SELECT 1 FROM inside WHERE x = 1 AND inside IS NULL)
ALTER TABLE inside DROP x -- 2BP01
ALTER TABLE inside DROP inside -- 2BP01
ALTER TABLE outside DROP key -- 2BP01
ALTER TABLE outside DROP x; ALTER TABLE inside DROP unread; SELECT count(*) FROM both_sides -- 0
CREATE TABLE wide (x int, y int, z int, unread int)
CREATE VIEW by_nature AS SELECT count(*) FROM wide NATURAL JOIN inside; ALTER TABLE wide DROP unread
ALTER TABLE wide DROP x -- 2BP01
DROP VIEW by_nature; CREATE VIEW by_place AS SELECT q FROM (SELECT * FROM wide) AS w (p, q)
ALTER TABLE wide DROP x -- 2BP01
DROP VIEW by_place; CREATE VIEW by_star AS SELECT count(*) FROM (SELECT DISTINCT * FROM wide) AS w
ALTER TABLE wide DROP z -- 2BP01
ALTER TABLE wide RENAME z TO last; SELECT * FROM by_star -- 0
SELECT 0.5::float8 > 0 FROM both_sides GROUP BY GROUPING SETS (0.5::float8, ()) HAVING 0.5::float8 > 0 -- t
SELECT 1, true::bool FROM both_sides GROUP BY CUBE (2) HAVING true::bool -- 1|
