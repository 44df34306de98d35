CREATE TABLE n (id int PRIMARY KEY, b bigint, d numeric, r real, f float8)
INSERT INTO n VALUES (1, 1, 0.1, 0.1, 0.1), (2, 9007199254740993, 2.5, 2.5, 2.5), (3, 3, 19.99, 7, 9007199254740992)
CREATE TABLE w (id int PRIMARY KEY, c char(3), v varchar(5), t text); INSERT INTO w VALUES (1, 'a', 'a', 'a'), (2, 'bb', 'bb ', 'bb ')
CREATE TABLE m (d date, z timestamptz); INSERT INTO m VALUES ('2024-05-02', '2024-05-01 22:00+00')

SELECT x.id FROM n x JOIN n y ON x.d = y.f ORDER BY 1 -- 1;2
SELECT x.id FROM n x JOIN n y ON x.r = y.f ORDER BY 1 -- 2
SELECT x.id, y.id FROM n x JOIN n y ON x.b = y.f -- 2|3
SELECT x.id FROM n x JOIN n y ON x.d = (SELECT y.f) ORDER BY 1 -- 1;2
SELECT id FROM n x WHERE NOT EXISTS (SELECT 1 FROM n WHERE n.d = x.f) -- 3
SELECT f IN (SELECT d FROM n), (d, 1) IN (SELECT f, 1 FROM n), r = ANY (ARRAY[d]) FROM n ORDER BY id -- t|t|f;t|t|t;f|f|f
SELECT d::text FROM (SELECT d FROM n EXCEPT SELECT f FROM n) x -- 19.99
SELECT count(DISTINCT x) FROM (VALUES (0.1::float8), (0.1), (0.1::real)) v (x) -- 2
SELECT u::text FROM (SELECT b FROM n UNION SELECT r FROM n) x (u) ORDER BY x.u -- 0.1;1;2.5;3;7;9.007199e+15
SELECT u::text FROM (SELECT d FROM n) x (u) LEFT JOIN (SELECT r FROM n) y (u) USING (u) ORDER BY 1 -- 0.1;19.99;2.5
SELECT coalesce(r, f)::text, nullif(r, d)::text, lag(d, 1, f) OVER (ORDER BY id) = f FROM n ORDER BY id -- 0.10000000149011612|0.1|t;2.5||f;7|7|f
SELECT x.id FROM w x JOIN w y ON x.c = y.v ORDER BY 1 -- 1;2
SELECT c = v, c = t, v IN (SELECT c FROM w), pg_typeof(coalesce(v, t))::text FROM w WHERE id = 2 -- t|f|t|character varying
SELECT count(*) FROM m x JOIN m y ON x.d = (SELECT y.z) -- 1

CREATE INDEX ON n (r); CREATE INDEX ON n (f); CREATE INDEX ON w (c); CREATE INDEX ON w (v)
SELECT id FROM n WHERE r = 0.1 -- no rows
SELECT id FROM n WHERE r > 0.1 AND r < 2.5 -- 1
SELECT id FROM n WHERE r IN (0.1, 2.5) ORDER BY 1 -- 1;2
SELECT id FROM n WHERE r = 0.1 OR r = 2.5 -- 2
SELECT id FROM n WHERE f = 9007199254740993 -- 3
SELECT id FROM w WHERE v = 'bb'::char(3) -- 2
SELECT id FROM w WHERE c = 'bb '::varchar -- 2
SELECT id FROM w WHERE v = (SELECT 'bb'::char(3)) -- 2
SELECT x.id FROM w x JOIN w y ON y.v = x.c WHERE x.id = 2 -- 2

SELECT count(*) OVER (ORDER BY d RANGE '2.4' PRECEDING), count(*) OVER (ORDER BY r RANGE 2.4 PRECEDING), count(*) OVER (ORDER BY id ROWS '1' PRECEDING) FROM n ORDER BY id -- 1|1|1;2|2|2;1|1|2
SELECT count(*) OVER (ORDER BY z RANGE '1 day' PRECEDING), count(*) OVER (ORDER BY z::time RANGE '1 hour' PRECEDING) FROM (VALUES (timestamptz '2024-03-30 11:30'), ('2024-03-31 12:00')) v (z) ORDER BY z -- 1|1;1|2
SELECT (SELECT i::text) FROM (VALUES (interval '1 month'), ('720 hours')) v (i) -- 1 mon;720:00:00
SELECT id > ANY ('{NaN,-Infinity}'::real[]) FROM n WHERE id = 1 -- t
SELECT (x * x * x)::text FROM (VALUES (2147483647), (0.5)) v (x) -- 9903520300447984150353281023;0.125
SELECT x::text FROM (SELECT ARRAY['a'::varchar] UNION SELECT ARRAY['a'::text]) v (x) -- {a}
SELECT x::text FROM (VALUES ('key'), (NULL::bpchar)) v (x) -- key;
SELECT u::text FROM (SELECT c FROM w) x (u) RIGHT JOIN (SELECT v FROM w) y (u) USING (u) ORDER BY 1 -- a;bb
