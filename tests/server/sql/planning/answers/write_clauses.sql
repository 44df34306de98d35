CREATE TABLE u (id int PRIMARY KEY, name text); INSERT INTO u VALUES (1, 'ann'), (2, 'bob')
CREATE TABLE p (id int PRIMARY KEY, uid int, tags text[], y char(3), n numeric(4, 1))

INSERT INTO p VALUES (1, 1, '{a}', 'a', 1), (2, 2, '{b}', NULL, 2) RETURNING (SELECT name FROM u WHERE u.id = uid), (SELECT count(*) FROM p) -- ann|0;bob|0
UPDATE p SET uid = 2 WHERE id = 1 RETURNING (SELECT name FROM u WHERE u.id = uid), (SELECT count(*) FROM p x WHERE x.uid = p.uid) -- bob|1
INSERT INTO p VALUES (1, 1, '{b,a}') ON CONFLICT (id) DO UPDATE SET tags = ARRAY(SELECT DISTINCT unnest(p.tags || excluded.tags) ORDER BY 1) RETURNING tags::text -- {a,b}
INSERT INTO p VALUES (1, 0), (2, 3) ON CONFLICT (id) DO UPDATE SET uid = (SELECT 3 / excluded.uid) WHERE excluded.uid > 0 RETURNING id, uid -- 2|1
INSERT INTO p VALUES (3, 1) RETURNING (SELECT name FROM u WHERE u.id >= uid) -- 21000
UPDATE p SET tags[(SELECT max(id) FROM u)] = 'c' WHERE id = 1 RETURNING tags::text, 'u'::regclass -- {a,c}|u
WITH c AS (UPDATE p SET id = id WHERE id = 1 RETURNING *) SELECT coalesce(y, ''::bpchar), y || '.', n FROM c -- a  |a.|1.0
WITH c AS (UPDATE p SET id = id WHERE id = 1 RETURNING 'u'::regclass AS r) SELECT r, r = 'u'::regclass FROM c -- u|t
WITH a AS (UPDATE p SET id = id WHERE id = 1 RETURNING uid + 1 AS more), b AS (UPDATE u SET id = id FROM a WHERE id = 1 RETURNING more, name) SELECT * FROM b -- 3|ann
CREATE VIEW v AS SELECT id, uid AS author FROM p
INSERT INTO v VALUES (3, 1) RETURNING (SELECT name FROM u WHERE u.id = author) -- ann
INSERT INTO v VALUES (3, 2) ON CONFLICT (id) DO UPDATE SET author = (SELECT v.author + excluded.author) RETURNING author -- 3

CREATE SEQUENCE s START 2
MERGE INTO u USING (SELECT nextval('s') AS id FROM generate_series(1, 2)) x ON u.id = x.id WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (id, 'new')
SELECT * FROM u ORDER BY id -- 1|ann;3|new
MERGE INTO p USING u ON p.id = u.id WHEN MATCHED AND u.id = 3 THEN DO NOTHING WHEN MATCHED THEN UPDATE SET tags[u.id] = name, uid = (SELECT 4 / (3 - u.id))
SELECT tags::text, uid FROM p WHERE id = 1 -- {ann,c}|2
MERGE INTO p USING u ON p.id = 1 WHEN MATCHED AND u.id = 1 THEN DELETE WHEN MATCHED THEN UPDATE SET uid = 0 -- 21000
