CREATE TABLE stock (id int PRIMARY KEY, shelf text, amount int); CREATE SEQUENCE q
INSERT INTO stock VALUES (1, 'a', 10), (2, 'a', 20), (3, 'b', 50), (4, 'a', 30)

SELECT setval('q', 1); SELECT count(*) FROM (SELECT nextval('q') FROM stock) s; SELECT currval('q') - 1 -- 4
SELECT setval('q', 1); SELECT count(*) FROM (SELECT (SELECT nextval('q') + id) FROM stock) s; SELECT currval('q') - 1 -- 4
SELECT setval('q', 1); SELECT EXISTS (SELECT nextval('q') FROM stock); SELECT currval('q') - 1 -- 0
SELECT setval('q', 1); SELECT EXISTS (SELECT 1 FROM stock WHERE nextval('q') > 0); SELECT currval('q') - 1 -- 1
SELECT setval('q', 1); WITH a AS (SELECT nextval('q') FROM stock) SELECT * FROM a LIMIT 1; SELECT currval('q') - 1 -- 1
SELECT setval('q', 1); SELECT nextval('q') FROM stock UNION ALL SELECT nextval('q') LIMIT 2; SELECT currval('q') - 1 -- 2
SELECT setval('q', 1); SELECT nextval('q') FROM stock LIMIT (SELECT 2); SELECT currval('q') - 1 -- 2
SELECT setval('q', 1); SELECT id FROM (SELECT id, nextval('q') FROM stock) a WHERE id = 3; SELECT currval('q') - 1 -- 1
SELECT setval('q', 1); SELECT nextval('q') % 2 FROM stock GROUP BY nextval('q') % 2; SELECT currval('q') - 1 -- 4
SELECT setval('q', 1); SELECT sum(id + 1) FILTER (WHERE nextval('q') > 3) FROM stock; SELECT currval('q') - 1 -- 4
SELECT setval('q', 1); SELECT CASE WHEN id = 2 THEN (SELECT nextval('q') + id) END, coalesce(id, (SELECT nextval('q'))) FROM stock; SELECT currval('q') - 1 -- 1

SELECT setval('q', 1); SELECT id, nextval('q') FROM stock ORDER BY amount DESC LIMIT 2 OFFSET 1 -- 4|3;2|4
SELECT setval('q', 1); SELECT DISTINCT ON (shelf) shelf, nextval('q') FROM stock ORDER BY shelf, id -- a|2;b|3
SELECT setval('q', 1); SELECT nextval('q'), (SELECT nextval('q') + 0 * id), currval('q') FROM stock WHERE id < 3 -- 2|3|3;4|5|5
SELECT setval('q', 1); SELECT n FROM stock s, LATERAL (SELECT nextval('q') AS n FROM stock WHERE shelf = s.shelf ORDER BY id LIMIT 1) x -- 2;3;4;5

SELECT id, (SELECT s.id FROM stock s WHERE s.shelf = stock.shelf) FROM stock ORDER BY amount DESC LIMIT 1 -- 3|3
SELECT DISTINCT ON (shelf) shelf, generate_series(1, 2) FROM stock ORDER BY shelf -- a|1;a|2;b|1;b|2
SELECT CASE WHEN amount > 10 THEN (SELECT 100 / (amount - 10)) END FROM stock ORDER BY id -- ;10;2;5
SELECT CASE amount WHEN 10 THEN 0 ELSE coalesce(nullif(id, 2), (SELECT 100 / (amount - 10))) END FROM stock ORDER BY id -- 0;10;3;4
SELECT id FROM stock WHERE amount = 10 OR 5 IN (SELECT 100 / (amount - 10)) ORDER BY id -- 1;4
SELECT CASE WHEN amount > 10 THEN (SELECT 100 / (amount - 10)) END, (SELECT 100 / (amount - 10)) FROM stock -- 22012
WITH c AS (SELECT 1 / (id - 4) AS n FROM stock) SELECT CASE WHEN id > 9 THEN (SELECT sum(n) FROM c) END, (SELECT sum(n) FROM c) FROM stock -- 22012
SELECT generate_series(1, generate_series(1, 2)), generate_series(5, 6) -- 1|5;1|6;2|6
SELECT setval('q', 1); SELECT nextval('q') FROM stock EXCEPT SELECT 3 ORDER BY 1 -- 2;4;5
SELECT 100 / (amount - 30) FROM stock ORDER BY id LIMIT 2 -- -5;-10
SELECT setval('q', 1); SELECT id FROM stock LIMIT nextval('q'); SELECT currval('q') -- 2

CREATE SEQUENCE restarted; ALTER SEQUENCE restarted RESTART 100; ALTER SEQUENCE restarted INCREMENT 5
SELECT last_value, is_called FROM restarted -- 100|f
SELECT nextval('restarted'), nextval('restarted'), setval('restarted', 7, false) -- 100|105|7
ALTER SEQUENCE restarted INCREMENT -1; SELECT nextval('restarted'), nextval('restarted') -- 7|6
