CREATE TABLE pot (id serial PRIMARY KEY, size int DEFAULT 7, label text UNIQUE, secret text DEFAULT 's', doc jsonb)
CREATE TABLE lid (pot int, secret text); INSERT INTO lid VALUES (1, 'red'), (3, 'blue')
CREATE VIEW big (name, width, no, twice) AS SELECT label, size, id, size * 2 FROM pot WHERE size > 5

INSERT INTO big VALUES ('jug', 9) RETURNING * -- jug|9|1|18
INSERT INTO big (width, name) VALUES (2, 'cup'), (DEFAULT, 'mug') RETURNING no, twice + 1, big.name -- 2|5|cup;3|15|mug
INSERT INTO big SELECT 'vase', 20 RETURNING no -- 4
INSERT INTO big VALUES ('x', 1, 9, 2) -- 0A000
INSERT INTO big (secret) VALUES ('x') -- 42703
UPDATE big SET twice = 1 -- 0A000
UPDATE big SET width = 1 WHERE secret = 's' -- 42703
DELETE FROM big RETURNING secret -- 42703
UPDATE big SET width = twice WHERE name <> 'vase' RETURNING name, width -- jug|18;mug|14
UPDATE big b SET (name, width) = (upper(b.name), 7) WHERE b.no = 4 RETURNING b.* -- VASE|7|4|14
UPDATE big SET name = secret FROM lid WHERE pot = no AND no = 1 RETURNING * -- red|18|1|36|1|red
UPDATE big SET width = (SELECT count(*) + twice FROM lid WHERE pot = no) WHERE no = 3 RETURNING width -- 29
UPDATE big SET width = 30 WHERE EXISTS (SELECT FROM lid JOIN lid big2 ON lid.pot = big.no WHERE big2.pot = 3) RETURNING no -- 1;3
DELETE FROM big WHERE no IN (SELECT pot FROM lid big WHERE big.secret = 'blue') RETURNING name -- mug
DELETE FROM big WHERE name = 'cup' RETURNING no -- no rows
INSERT INTO big VALUES ('red', 11) ON CONFLICT (name) DO UPDATE SET width = excluded.twice + big.width RETURNING no, width -- 1|52
INSERT INTO big AS b VALUES ('cup', 11) ON CONFLICT (name) DO UPDATE SET width = 3 WHERE b.twice = 4 RETURNING width -- 3
INSERT INTO big VALUES ('red', 1) ON CONFLICT DO NOTHING RETURNING no -- no rows
INSERT INTO big VALUES ('red', 1) -- 23505
WITH gone AS (DELETE FROM big WHERE no = 4 RETURNING name) SELECT name, (SELECT count(*) FROM pot) FROM gone -- VASE|3
WITH n AS (SELECT 'bowl' AS name) INSERT INTO big (name) SELECT name FROM n RETURNING width -- 7
SELECT label, size, secret FROM pot ORDER BY id -- red|52|s;cup|3|s;bowl|7|s

CREATE VIEW papers AS SELECT doc AS paper, id FROM pot
UPDATE papers SET paper = '{"a": 1}' WHERE id = 1; UPDATE papers SET paper['b'] = '2' WHERE paper ->> 'a' = '1' RETURNING paper ->> 'b' -- 2

CREATE SEQUENCE tickets START 100
ALTER VIEW big ALTER COLUMN width SET DEFAULT 40; ALTER VIEW big ALTER no SET DEFAULT nextval('tickets')
INSERT INTO big (name) VALUES ('a'), ('b') RETURNING no, width -- 100|40;101|40
INSERT INTO big VALUES ('c', DEFAULT, 50) RETURNING no, width -- 50|40
INSERT INTO big (name) SELECT DISTINCT 'd' FROM lid RETURNING no, width -- 102|40
INSERT INTO big DEFAULT VALUES RETURNING no, width -- 103|40
UPDATE big SET width = DEFAULT WHERE no = 1 RETURNING width -- 40
ALTER VIEW big ALTER width DROP DEFAULT; INSERT INTO big (name) VALUES ('e') RETURNING width -- 7
UPDATE big SET width = DEFAULT WHERE name = 'e' RETURNING width IS NULL -- t

CREATE VIEW local_check AS SELECT no, width FROM big WHERE width < 100 WITH LOCAL CHECK OPTION
CREATE VIEW full_check AS SELECT no, width FROM big WHERE width < 100 WITH CHECK OPTION
CREATE VIEW on_top AS SELECT width AS w, no FROM local_check WHERE no > 0
INSERT INTO local_check VALUES (200, 1) RETURNING width -- 1
INSERT INTO local_check VALUES (201, 100) -- 44000
INSERT INTO full_check VALUES (201, 1) -- 44000
INSERT INTO full_check VALUES (201, 6), (202, NULL) -- 44000
INSERT INTO on_top VALUES (100, 201) -- 44000
INSERT INTO on_top VALUES (6, -1) RETURNING w -- 6
UPDATE full_check SET width = width + 60 -- 44000
UPDATE full_check SET no = 300, width = 5 WHERE no = 50 -- 44000
UPDATE full_check SET no = 300 WHERE no = 50 RETURNING * -- 300|40
INSERT INTO full_check VALUES (300, 8) ON CONFLICT (no) DO UPDATE SET width = 0 -- 44000
SELECT count(*) FROM pot WHERE id IN (201, 202) OR size > 60 -- 0
CREATE VIEW covered WITH (check_option = local) AS SELECT id FROM pot p WHERE EXISTS (SELECT FROM lid WHERE pot = p.id)
INSERT INTO covered VALUES (400) -- 44000
INSERT INTO covered VALUES (3) RETURNING id -- 3
DELETE FROM covered RETURNING id -- 1;3
ALTER VIEW covered RESET (check_option); INSERT INTO covered VALUES (400) RETURNING id -- 400
ALTER VIEW covered SET (check_option = 'cascaded', security_invoker); INSERT INTO covered VALUES (401) -- 44000
ALTER TABLE pot SET (check_option = local) -- 22023
CREATE UNIQUE INDEX ON pot (lower(label)); INSERT INTO big VALUES ('BOWL', 8) ON CONFLICT (lower(name)) DO UPDATE SET width = 8 RETURNING name -- bowl

CREATE VIEW summed AS SELECT sum(size) AS total FROM pot
CREATE VIEW paired AS SELECT id FROM pot, lid
CREATE VIEW first_ones AS SELECT id FROM pot LIMIT 1
CREATE VIEW computed AS SELECT id + 1 AS n FROM pot
CREATE VIEW over_sum AS SELECT total FROM summed
INSERT INTO summed VALUES (1) -- 55000
DELETE FROM paired -- 55000
UPDATE first_ones SET id = 1 -- 55000
DELETE FROM over_sum -- 55000
INSERT INTO computed VALUES (1) -- 55000
DELETE FROM computed WHERE n = 301 RETURNING n -- 301
CREATE VIEW wrong AS SELECT DISTINCT id FROM pot WITH CHECK OPTION -- 0A000
CREATE VIEW wrong WITH (check_option = never) AS SELECT id FROM pot -- 22023
SELECT table_name, is_updatable, is_insertable_into, check_option FROM information_schema.views WHERE table_name IN ('computed', 'full_check', 'local_check', 'over_sum') ORDER BY 1 -- computed|NO|NO|NONE;full_check|YES|YES|CASCADED;local_check|YES|YES|LOCAL;over_sum|NO|NO|NONE
SELECT is_updatable FROM information_schema.columns WHERE table_name = 'big' ORDER BY ordinal_position -- YES;YES;YES;NO
