CREATE TABLE stock (id int PRIMARY KEY, amount int DEFAULT 5); INSERT INTO stock VALUES (1, 10), (2, 20), (3, 30)
CREATE TABLE sale (id int, note text); INSERT INTO sale VALUES (1, 'one'), (3, NULL)

UPDATE stock SET amount = DEFAULT FROM sale WHERE sale.id = stock.id AND note = 'one' RETURNING amount -- 5
UPDATE stock SET amount = DEFAULT FROM sale s WHERE s.id = stock.id AND s.id = 1 RETURNING * -- 1|5|1|one
UPDATE stock SET amount = 6 FROM sale s WHERE s.id = stock.id AND s.id = 1 RETURNING s.*, stock.* -- 1|one|1|6
UPDATE stock SET amount = 7 FROM (VALUES (2, 'x')) v (id, amount) WHERE v.id = stock.id RETURNING * -- 2|7|2|x
UPDATE stock SET amount = 8 FROM sale WHERE sale.id = stock.id RETURNING other.* -- 42P01
DELETE FROM stock USING sale WHERE sale.id = stock.id AND note IS NULL RETURNING * -- 3|30|3|
WITH gone AS (DELETE FROM stock USING (SELECT 2 AS n) s WHERE n = id RETURNING *) SELECT n, amount FROM gone -- 2|7

CREATE SEQUENCE one; CREATE SEQUENCE two
SELECT nextval('one'), nextval('two') -- 1|1
SELECT setval('one', 50); SELECT lastval() -- 1
SELECT setval('two', 60); SELECT lastval() -- 60

CREATE TABLE tag (id int PRIMARY KEY, n int DEFAULT 9, label text)
INSERT INTO tag VALUES (1, (SELECT 2.5), 1), (2, 2.5::float8, 'a') RETURNING * -- 1|3|1;2|2|a
INSERT INTO tag VALUES ((SELECT max(id) + 1 FROM tag), DEFAULT) RETURNING * -- 3|9|
INSERT INTO tag (id, n) VALUES (4, DEFAULT), (5, (SELECT count(*) FROM tag)) RETURNING n -- 9;3
WITH w AS (SELECT 7 AS k) INSERT INTO tag (id) VALUES ((SELECT k FROM w)), (1) ON CONFLICT (id) DO UPDATE SET n = (SELECT k FROM w) RETURNING id, n -- 7|9;1|7
WITH w AS (INSERT INTO tag (id) VALUES ((SELECT 8)), (9) RETURNING id) SELECT sum(id) FROM w -- 17
INSERT INTO tag (id) VALUES (10), ((SELECT id FROM tag)) -- 21000

CREATE TABLE lacking (id int, j jsonb); INSERT INTO lacking (id) VALUES (1), (2)
ALTER TABLE lacking ADD UNIQUE NULLS NOT DISTINCT (j) -- 23505
UPDATE lacking SET j = '[1]'; CREATE INDEX ON lacking (j); ALTER TABLE lacking ALTER j TYPE float8 USING id
SELECT id FROM lacking WHERE j = 2 -- 2

CREATE TABLE doc (id int PRIMARY KEY, j jsonb); INSERT INTO doc VALUES (1, NULL), (2, '{"a": 1}'), (3, '[1]')
UPDATE doc SET j['0']['1'] = '5' WHERE id = 1 RETURNING j::text -- {"0": [null, 5]}
UPDATE doc SET j[0] = '5' WHERE id = 2 RETURNING j::text -- {"0": 5, "a": 1}
UPDATE doc SET j['2']['b'] = '5' WHERE id = 3 RETURNING j::text -- [1, null, {"b": 5}]
UPDATE doc SET j['-1'] = '6' WHERE id = 3 RETURNING j::text -- [1, null, 6]
UPDATE doc SET j[-9] = '6' WHERE id = 3 -- 22023
UPDATE doc SET j['a']['b'] = '6' WHERE id = 2 -- 22023

CREATE TABLE pair (id int, j jsonb, value int, n int DEFAULT 3, PRIMARY KEY (j, id)); INSERT INTO pair VALUES (1, '{"a": 1}', 1, 1)
MERGE INTO pair USING (SELECT 1) AS s (x) ON id = x WHEN MATCHED THEN UPDATE SET j['b'] = '1'; SELECT jsonb_typeof(j -> 'b') FROM pair -- number
ALTER TABLE pair ADD FOREIGN KEY (j, id) REFERENCES pair (j, id); SELECT id FROM pair -- 1
UPDATE pair SET value = value + pair.value, n = DEFAULT WHERE EXISTS (SELECT FROM pair WHERE false); SELECT n FROM pair -- 1

CREATE TABLE rate (id numeric PRIMARY KEY); CREATE TABLE rated (rate numeric REFERENCES rate ON UPDATE CASCADE)
INSERT INTO rate VALUES (1.0); INSERT INTO rated VALUES (1.0); UPDATE rate SET id = 1.000; SELECT rate::text FROM rated -- 1.000

CREATE TABLE whole (a int, b int, UNIQUE (a, b)); CREATE TABLE half (a int, b int, note text); INSERT INTO half VALUES (1, NULL), (1, 2)
ALTER TABLE half ADD FOREIGN KEY (a, b) REFERENCES whole (a, b) MATCH FULL NOT VALID
UPDATE half SET note = 'x' WHERE b IS NULL -- 23503
UPDATE half SET note = 'x' WHERE b = 2 RETURNING note -- x

CREATE TABLE owner (id int PRIMARY KEY, code int UNIQUE); INSERT INTO owner VALUES (1, 1), (2, 2), (3, 3), (4, 4)
CREATE TABLE owned (n int, id int REFERENCES owner ON DELETE CASCADE, code int REFERENCES owner (code) ON DELETE SET NULL)
CREATE TABLE held (id int REFERENCES owner ON DELETE RESTRICT); CREATE TABLE named (id int REFERENCES owner)
INSERT INTO owned VALUES (1, 1, NULL), (2, NULL, 2), (4, 4, 4); INSERT INTO held VALUES (3); INSERT INTO named VALUES (1)
WITH gone AS (DELETE FROM owner WHERE id = 1 RETURNING *) INSERT INTO owner SELECT * FROM gone
MERGE INTO owner USING (VALUES (2), (9)) v (x) ON id = x WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (9, 2)
SELECT * FROM owned ORDER BY n -- 2||;4|4|4
WITH gone AS (DELETE FROM owner WHERE id = 3 RETURNING *) INSERT INTO owner SELECT * FROM gone -- 23503
