CREATE TABLE team (id int PRIMARY KEY, name text); INSERT INTO team VALUES (1, 'a'), (2, 'b'), (3, NULL)
CREATE TABLE player (id int PRIMARY KEY, team int, doc jsonb); INSERT INTO player VALUES (1, 1, '{"id": 7}'), (2, 1, NULL), (3, 2, '3')
CREATE TABLE pair (id int PRIMARY KEY, key text, value int); INSERT INTO pair VALUES (1, 'k', 10)

SELECT id FROM team WHERE EXISTS (SELECT 1 FROM player WHERE player.team = team.id) ORDER BY 1 -- 1;2
SELECT (SELECT count(*) FROM player WHERE player.id = doc.id) FROM team doc -- 1;1;1
SELECT team.id FROM player -- 42P01
UPDATE player SET id = team.id -- 42P01
CREATE VIEW busy AS SELECT id FROM team WHERE id IN (SELECT team FROM player WHERE team = team.id); SELECT * FROM busy ORDER BY 1 -- 1;2
MERGE INTO player p USING team ON p.team = team.id WHEN NOT MATCHED THEN INSERT VALUES (team.id + 50); DELETE FROM player WHERE id > 50 RETURNING id -- 53
UPDATE team SET name = name WHERE NOT EXISTS (SELECT 1 FROM player WHERE player.team = team.id) RETURNING id -- 3
SELECT key.key, key.value, value.name FROM pair key JOIN team value ON value.id = key.id -- k|10|a
UPDATE team key SET name = key.name WHERE key.id = 1 RETURNING key.name -- a
UPDATE pair AS old SET value = old.value + 1 RETURNING old.value -- 11
SELECT value FROM team, jsonb_array_elements_text('[5]') item WHERE id = 1 -- 5
SELECT (SELECT team FROM (SELECT 1 AS x) team) FROM player WHERE id = 3 -- 2
SELECT * FROM (SELECT id, id AS other FROM team) x JOIN pair USING (id) -- 1|1|k|11

SELECT (SELECT id FROM (SELECT 5 AS "Id") x), (SELECT t.id FROM pair "T") FROM team t WHERE id = 2 -- 2|2
SELECT * FROM (SELECT 5 AS "Id") x NATURAL JOIN pair -- 5|1|k|11
WITH "Team" AS (SELECT 1), "X" AS (SELECT 2), x AS (SELECT 3) SELECT * FROM team, "X", x WHERE id = 1 -- 1|a|2|3

SELECT count(DISTINCT s) FROM (SELECT id + 0, 7 + 0 FROM team) s -- 3
SELECT ROW(t.*, 5)::text, t IS NULL, t IS NOT NULL FROM team t ORDER BY id -- (1,a,5)|f|t;(2,b,5)|f|t;(3,,5)|f|f
SELECT count(*) FROM team a, (SELECT id AS x, name AS y FROM team) b WHERE a = b -- 3
SELECT a FROM (SELECT -id AS z, id AS a FROM team) s ORDER BY s -- 3;2;1
SELECT 7 AS k, 7, count(*) FROM team GROUP BY ROLLUP (k) ORDER BY 1 -- 7|7|3;|7|3
SELECT a, b FROM (SELECT id AS a, id AS b FROM pair) x GROUP BY ROLLUP (a, b) ORDER BY 1, 2 -- 1|1;1|;|
SELECT CASE WHEN id = 1 THEN 9 ELSE id END FROM team ORDER BY id -- 2;3;9
SELECT x.* FROM team, LATERAL (SELECT team.* FROM player WHERE id = 3) x WHERE x.id = 1 -- 1|a
SELECT id % 2 AS madeat, count(*) FROM (SELECT id, id AS "madeAt" FROM team) x GROUP BY madeat ORDER BY 1 -- 0|1;1|2
SELECT count(*), t IS NOT NULL FROM team t GROUP BY t ORDER BY t -- 1|t;1|t;1|f
SELECT int8, id FROM (SELECT ('{1}'::int8[])[1], (SELECT id FROM pair UNION SELECT 1)) x -- 1|1
SELECT id AS a, id AS b, id FROM pair GROUP BY GROUPING SETS (a, 2) ORDER BY 1 -- 1||1;|1|
SELECT '1'::int, '1'::int FROM pair GROUP BY ROLLUP ('1'::int) HAVING grouping('1'::int) = 1 -- |1
SELECT version FROM (SELECT key.version FROM (VALUES (0)) key (version)) x -- 0

CREATE TABLE lone (id int, key int); INSERT INTO lone VALUES (1, 2)
SELECT value.absent FROM lone AS value -- 42703
SELECT key.absent FROM lone AS key -- 42703
SELECT key.key, value.id FROM lone AS key, lone AS value -- 2|1

WITH team AS (SELECT 7 AS id) SELECT team.id, t.id FROM team, public.team t WHERE t.id = 1 -- 7|1
WITH team AS (SELECT 7 AS id), later AS (SELECT id FROM public.team) SELECT count(*) FROM later -- 3
WITH RECURSIVE pair AS (SELECT id FROM public.pair UNION SELECT id + 1 FROM pair WHERE id < 2) SELECT * FROM pair -- 1;2
CREATE VIEW beside AS WITH lone AS (SELECT 7 AS id) SELECT lone.id AS n, l.* FROM lone, public.lone l; SELECT * FROM beside -- 7|1|2
ALTER TABLE lone RENAME key TO k; SELECT * FROM beside -- 7|1|2

UPDATE lone SET k = (t IS NOT NULL)::int FROM team t WHERE t.id = 3 RETURNING k, t IS NULL, t IS NOT NULL -- 0|f|f
DELETE FROM lone USING team a, (SELECT 1 AS x, 'a'::text AS y) b WHERE a.id = 1 RETURNING a = b, a <> b -- t|f
SELECT x.version FROM (VALUES (4)) key (version), LATERAL (SELECT key.version FROM pair) x -- 4
SELECT x.version FROM (SELECT (SELECT key.version FROM (VALUES (4)) key (version))) x -- 4

CREATE TABLE lists (id int, value int[], tags text[])
SELECT value.absent FROM lists AS value -- 42703
DELETE FROM lists WHERE tags.id IS NULL -- 42P01
SELECT value.id FROM lists -- 42P01
DELETE FROM lists WHERE value.id IS NULL -- 42P01
SELECT key.absent FROM pair -- 42P01

SELECT to_jsonb(r) IS NULL, count(r) FROM pair LEFT JOIN jsonb_to_record('{}') r (a int) ON false GROUP BY 1 -- t|0
SELECT count(e), count(*) FROM team LEFT JOIN jsonb_each('{"a": 1}') e ON id = 1 -- 1|3
SELECT to_jsonb(n.*)::text FROM generate_series(4, 4) n -- 4
SELECT pi() IS NULL, floor(pi())::int, pi()::int FROM pair GROUP BY ROLLUP (pi()) -- f|3|3;f|3|3
SELECT count(a), count(*) FROM (SELECT ARRAY[-1] AS a FROM pair GROUP BY ROLLUP (ARRAY[-1])) s -- 1|2

CREATE TABLE grown (id int PRIMARY KEY, y jsonb); INSERT INTO grown VALUES (1); ALTER TABLE grown ADD n int
UPDATE grown AS value SET y = to_jsonb(value) RETURNING y ? 'n', to_jsonb(value) ? 'n' -- t|t
UPDATE grown AS key SET y = to_jsonb(key) RETURNING y ->> 'id' -- 1
INSERT INTO grown AS key VALUES (1) ON CONFLICT (id) DO UPDATE SET y = to_jsonb(key) RETURNING y ? 'n' -- t
UPDATE grown SET y = to_jsonb(grown) - 'y' RETURNING y::text, grown IS NOT NULL, row_to_json(grown.*) ->> 'id' -- {"n": null, "id": 1}|f|1
INSERT INTO grown VALUES (2) RETURNING to_jsonb(grown)::text -- {"n": null, "y": null, "id": 2}
INSERT INTO grown VALUES (2) ON CONFLICT (id) DO UPDATE SET n = 1 WHERE grown IS DISTINCT FROM excluded RETURNING n -- no rows
INSERT INTO grown VALUES (2) ON CONFLICT (id) DO UPDATE SET n = 1 WHERE ROW(grown.*) = ROW(excluded.*) RETURNING n -- no rows
INSERT INTO grown VALUES (2) ON CONFLICT (id) DO UPDATE SET y = to_jsonb(excluded.*) RETURNING y ->> 'id' -- 2
UPDATE grown AS "N" SET y = NULL WHERE id = 2 RETURNING to_jsonb("N") ->> 'id' -- 2
UPDATE grown AS n SET n = 3 WHERE id = 2 RETURNING to_jsonb(n)::text, to_jsonb(n.*) ->> 'id' -- 3|2
UPDATE grown SET y = NULL FROM (SELECT 2 AS a, NULL::jsonb AS b, 3 AS c) s WHERE id = a RETURNING grown = s, to_jsonb(s.*) ->> 'c' -- t|3
DELETE FROM grown WHERE id = 2 RETURNING to_jsonb(grown)::text -- {"n": 3, "y": null, "id": 2}
CREATE TABLE wrapped (id int, value jsonb); INSERT INTO wrapped VALUES (1, '{"x": 1}')
SELECT value.x FROM wrapped AS value -- 42703
SELECT * FROM (SELECT id AS made, id AS "Made" FROM wrapped) s JOIN (SELECT 1 AS "Made") z USING ("Made") -- 1|1
