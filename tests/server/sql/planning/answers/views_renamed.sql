CREATE TABLE pot (id int PRIMARY KEY, size int, label text); INSERT INTO pot VALUES (1, 3, 'jug'), (2, 9, 'cup')
CREATE TABLE lid (id int, colour text); INSERT INTO lid VALUES (1, 'red')
CREATE VIEW whole AS SELECT * FROM pot
CREATE VIEW joined AS SELECT * FROM pot JOIN lid USING (id)
CREATE VIEW nested AS SELECT pot.label FROM pot WHERE EXISTS (SELECT FROM lid WHERE lid.id = pot.id AND size < 5)
CREATE VIEW grouped AS SELECT id, label, sum(size) AS total FROM pot GROUP BY id ORDER BY size DESC
CREATE VIEW above AS WITH big AS (SELECT w.label FROM whole w WHERE size > 5) SELECT label FROM big
CREATE VIEW as_json AS SELECT to_jsonb(pot) ->> 'width' AS w FROM pot WHERE id = 1

ALTER TABLE pot RENAME TO vessel; CREATE TABLE pot (id int, size int, label text)
SELECT * FROM whole ORDER BY id -- 1|3|jug;2|9|cup
SELECT * FROM nested -- jug
DROP TABLE pot
DROP TABLE vessel -- 2BP01
SELECT pg_get_viewdef('nested') LIKE '%vessel.label%', pg_get_viewdef('nested') LIKE '%pot%' -- t|f
ALTER TABLE vessel RENAME size TO width; SELECT * FROM as_json -- 3
ALTER TABLE vessel RENAME label TO size; ALTER TABLE vessel RENAME id TO number
SELECT id, size, label FROM whole WHERE size = 9 -- 2|9|cup
SELECT * FROM joined -- 1|3|jug|red
SELECT * FROM grouped -- 2|cup|9;1|jug|3
ALTER TABLE lid RENAME colour TO width; SELECT * FROM nested -- jug
SELECT column_name FROM information_schema.view_column_usage WHERE view_name = 'nested' AND table_name = 'vessel' ORDER BY 1 -- number;size;width
ALTER TABLE vessel DROP COLUMN width -- 2BP01
ALTER TABLE vessel ALTER width TYPE text -- 0A000

ALTER VIEW whole RENAME COLUMN label TO title; ALTER TABLE whole RENAME size TO label; ALTER VIEW whole RENAME TO big
SELECT * FROM above -- cup
SELECT title, label FROM big WHERE id = 1 -- jug|3
ALTER VIEW big RENAME title TO id -- 42701
UPDATE big SET title = 'mug' WHERE label = 9 RETURNING * -- 2|9|mug
CREATE SCHEMA store_room; ALTER TABLE vessel SET SCHEMA store_room; ALTER TABLE store_room.vessel RENAME TO lid
SELECT * FROM joined -- 1|3|jug|red
SELECT * FROM nested -- jug
SELECT store_room.lid.size FROM store_room.lid WHERE number = 1 -- jug
DROP SCHEMA store_room CASCADE; SELECT count(*) FROM pg_views WHERE schemaname = 'public' -- 0
