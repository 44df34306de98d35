CREATE TABLE p (id int PRIMARY KEY, a char(3), b char(5), t text); CREATE INDEX ON p (t)
INSERT INTO p VALUES (1, 'a', 'a', 'a'), (2, NULL, 'b', 'b '), (3, NULL, NULL, 'x')
CREATE VIEW w AS SELECT id, a AS x FROM p UNION ALL SELECT id + 10, b FROM p

SELECT concat(coalesce(a, b, 'x '), '.'), coalesce(a, b, 'x ') || '.', coalesce(a, b, 'x ') = t FROM p ORDER BY id -- a  .|a.|t;b    .|b.|f;x .|x.|t
SELECT octet_length(CASE WHEN id = 1 THEN a ELSE b END), octet_length(lag(a, 1, 'z ') OVER (ORDER BY id)) FROM p ORDER BY id -- 3|2;5|3;|
SELECT octet_length(x), length(x), x LIKE 'a', x = ANY ('{a}'), nullif(x, 'a') IS NULL FROM w WHERE x = 'a' ORDER BY id -- 3|1|f|t|t;5|1|f|t|t
SELECT count(DISTINCT x), string_agg(DISTINCT x, ','), cardinality(array_agg(DISTINCT x)), jsonb_array_length(jsonb_agg(DISTINCT x)) FROM w -- 2|a,b|3|3
SELECT w.id FROM w JOIN p ON x = t ORDER BY 1 -- 1;11
SELECT id FROM p WHERE t IN (SELECT x FROM w) -- 1
SELECT id FROM p WHERE t = ANY (ARRAY['a '::bpchar]) -- 1
SELECT octet_length(t) FROM (SELECT t FROM p WHERE id = 1 UNION ALL SELECT x FROM w WHERE id = 11) s -- 1;1
SELECT (ARRAY[a] || b)::text, ARRAY[a, b]::text[]::text, ARRAY[a] @> ARRAY[b] FROM p WHERE id = 1 -- {"a  ","a    "}|{a,a}|t
INSERT INTO p (id, t) SELECT id, x FROM w WHERE id = 11 RETURNING octet_length(t) -- 1

CREATE TABLE i (a interval[] PRIMARY KEY, b interval[] UNIQUE, c interval[])
INSERT INTO i VALUES ('{1 day}', '{1 mon}', '{1 day}'), ('{2 days}', '{2 mons}', '{24:00}')
INSERT INTO i VALUES ('{24:00}') -- 23505
INSERT INTO i VALUES ('{25:00}', '{30 days}') -- 23505
CREATE UNIQUE INDEX ON i ((c || c)) -- 23505
CREATE TABLE k (a interval[] REFERENCES i); INSERT INTO k VALUES ('{48:00}')
DELETE FROM i WHERE a = '{48:00}' -- 23503
SELECT count(*) FROM i GROUP BY ROLLUP (c) -- 2;2
SELECT cardinality(array_agg(DISTINCT c)), count(nullif(c, '{1 day}')), bool_and(ROW(c[1]) = ANY (ARRAY[ROW(interval '1 day')])) FROM i -- 1|0|t
WITH RECURSIVE r (x) AS (SELECT '{1 day}'::interval[] UNION SELECT '{24:00}'::interval[] FROM r) SELECT count(*) FROM r -- 1
SELECT mode() WITHIN GROUP (ORDER BY x) = '{1 day}' FROM (VALUES ('{1 day}'::interval[]), ('{24:00}'), ('{1 s}')) v (x) -- t

SELECT length(max(x)), length(greatest(min(x), E'a\t')) FROM (VALUES ('a'::char(3)), (E'a\t'::char(2))) v (x) -- 2|2
SELECT x LIKE ANY ('{a}'), x ~ ANY ('{" $"}'), x::bytea::text, '{"a": 1}'::jsonb ?| ARRAY[x], (ARRAY[[x]])[1][1] = x FROM w WHERE id = 1 -- f|t|\x612020|t|t
SELECT octet_length(greatest('a '::text, x)), octet_length(least('a '::text, x)) FROM w WHERE id = 1 -- 2|1

SELECT count(DISTINCT s), cardinality(array_agg(DISTINCT s)), jsonb_array_length(jsonb_agg(DISTINCT s)) FROM (SELECT x FROM w) s -- 3|3|3
SELECT count(*) FROM (SELECT DISTINCT s FROM (SELECT x FROM w) s) q -- 3
SELECT count(*) FROM (VALUES ('1 day'::interval), ('24:00')) s GROUP BY s -- 2
SELECT count(DISTINCT s) FROM p LEFT JOIN (SELECT x FROM w) s ON s.x = p.b -- 2

CREATE TABLE m (id int PRIMARY KEY, v varchar(3), c char(3), t text); CREATE INDEX ON m (v)
INSERT INTO m VALUES (1, 'a ', 'a', 'z'), (2, 'b ', 'a', 'b '), (3, 'c ', 'a', 'c'), (4, 'd ', NULL, 'd')
SELECT v IN (c, t), v NOT IN (t, c), CASE v WHEN c THEN 1 WHEN t THEN 2 END FROM m ORDER BY id -- t|f|1;t|f|2;f|t|;||
SELECT v BETWEEN c AND t, v NOT BETWEEN c AND t FROM m ORDER BY id -- t|f;t|f;f|t;f|t
SELECT id FROM m WHERE v IN ('a'::char(2), 'b '::text) -- 2
SELECT x IN (f, n), x BETWEEN f AND n FROM (VALUES (9007199254740993, 1::float8, 9007199254740992)) v (x, f, n) -- f|f
SELECT x IN (z, y), nullif(x, z)::text FROM (VALUES (timestamp '2024-03-31 02:30', timestamptz '2020-01-01', timestamp '2024-03-31 03:30')) v (x, z, y) -- f|2024-03-31 02:30:00
SELECT nullif(x, x::timestamptz) IS NULL, nullif(x::date, x::date::timestamptz) IS NULL FROM (VALUES (timestamp '2024-03-31 02:30'), (NULL)) v (x) -- t|t;t|t

CREATE TABLE codes (id int, a char(3)[], c char(2), v varchar(4)[], n bigint); INSERT INTO codes VALUES (1, '{b}', 'b', '{x}', 9007199254740993)
SELECT min(a)::text, array_agg(a)::text, (percentile_disc(ARRAY[0.5]) WITHIN GROUP (ORDER BY c))::text FROM codes -- {"b  "}|{{"b  "}}|{"b "}
SELECT least('{b,B}', a)::text, greatest(a, '{"b     "}')::text, concat(greatest(c, a[1]), least(a[1], c), '.') FROM codes -- {"b  "}|{"b  "}|b b  .
SELECT (c || v)::text, array_prepend(c, v)::text, ARRAY[[(c)], [(a[1])]]::text FROM codes -- {"b ",x}|{"b ",x}|{{"b "},{"b  "}}
SELECT id FROM (VALUES (1, interval '1 day'), (2, '24 hours')) t (id, i) ORDER BY ROW(ARRAY[i], id) -- 1;2
SELECT CASE n + 0 WHEN 9007199254740992 THEN 'a' WHEN 0.5::float8 THEN 'b' ELSE 'c' END FROM codes -- c
SELECT count(DISTINCT s) FROM (VALUES (NULL::jsonb), ('null')) s (a) -- 2
SELECT count(*) OVER (PARTITION BY s) FROM (VALUES (NULL::jsonb), ('null')) s (a) -- 1;1
SELECT x IN (r, x), (SELECT x IN (r, x)), 0.1 IN (0.5::real, (SELECT 0.1)) FROM (VALUES (0.1, 0.5::real)) v (x, r) -- t|f|f
SELECT concat(a, '.'), a = 'x', b::text FROM jsonb_to_record('{"a": "x ", "b": ["y "]}') AS r (a bpchar, b bpchar[]) -- x .|t|{"y "}
