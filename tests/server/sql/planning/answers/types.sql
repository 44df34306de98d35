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

CREATE TABLE spans (id int PRIMARY KEY, a interval[]); CREATE INDEX ON spans (a)
INSERT INTO spans VALUES (1, ARRAY['24:00'::interval]), (2, ARRAY['1 day'::interval]), (3, '{1 mon,NULL}'), (4, '{30 days,NULL}'), (5, NULL)
SELECT ARRAY['1 day'::interval] = ARRAY['24:00'::interval], ROW('1 day'::interval) = ROW('24:00'::interval) -- t|t
SELECT id FROM spans WHERE a = '{1 day}' ORDER BY id -- 1;2
SELECT id FROM spans WHERE a >= '{720:00,NULL}' ORDER BY id -- 3;4
SELECT count(*) FROM (SELECT DISTINCT a FROM spans) s -- 3
SELECT count(*) FROM (SELECT DISTINCT ROW(id / 5, a[1]) FROM spans) s -- 3
SELECT DISTINCT ON (a) id, a::text AS t FROM spans ORDER BY a, id -- 1|{24:00:00};3|{"1 mon",NULL};5|
SELECT count(DISTINCT a) FROM spans -- 2
SELECT min(id), count(*), cardinality(a) FROM spans GROUP BY a ORDER BY 1 -- 1|2|1;3|2|2;5|1|
SELECT count(*) OVER (PARTITION BY a), rank() OVER (ORDER BY a) FROM spans ORDER BY id -- 2|1;2|1;2|3;2|3;1|5
SELECT count(*) FROM spans x JOIN spans y USING (a) -- 8
SELECT id FROM spans WHERE a IN (SELECT a FROM spans WHERE id = 1) ORDER BY id -- 1;2
SELECT count(*) FROM (SELECT a FROM spans UNION SELECT a FROM spans) s -- 3
SELECT a::text FROM (SELECT a FROM spans WHERE id = 1 INTERSECT SELECT a FROM spans WHERE id = 2) s -- {24:00:00}
SELECT count(*) FROM (SELECT a FROM spans EXCEPT SELECT a FROM spans WHERE id IN (2, 4)) s -- 1

CREATE TABLE sized (i int, a numeric(6,2), b numeric(8,3), c numeric); INSERT INTO sized VALUES (1, 1, 1, 1.0)
SELECT u::text FROM (SELECT i FROM sized) x (u) JOIN (SELECT a FROM sized) y (u) USING (u) -- 1
SELECT u::text FROM (SELECT a FROM sized) x (u) JOIN (SELECT b FROM sized) y (u) USING (u) -- 1.00
SELECT u::text FROM (SELECT a FROM sized) x (u) JOIN (SELECT c FROM sized) y (u) USING (u) -- 1.0
SELECT age(z, '2024-05-01 12:00+05')::text, age('2024-05-03 00:00+00', d)::text FROM m -- 15:00:00|1 day 02:00:00
SELECT age(timestamptz '2024-03-31 01:30', timestamp '2024-03-31 02:30')::text -- -02:00:00
SELECT age(timestamp '2024-03-31 02:30', date '2024-03-31')::text, age(timestamp '2024-01-02', '2024-01-01 00:00+05')::text -- 02:30:00|1 day
SELECT pg_typeof(nullif('a'::varchar, 'b'))::text, pg_typeof(NULL - 'a'::text)::text -- text|jsonb
SELECT date('2024-01-01 23:00-05'::text)::text, date(timestamptz '2024-01-01 23:00-05')::text -- 2024-01-01|2024-01-02
SELECT date_part('epoch', interval '1 year 2 mons 3 days 04:05:06.789') -- 37015506.789000005
SELECT '-1.56 s'::interval(0)::text, (interval '1.56' second(1))::text, 'a b' ~ ANY (ARRAY['a\b']) -- -00:00:02|00:00:01.6|f
SELECT 'a b' ~ ANY (SELECT 'a\b'), ROW(NULL::int) = ROW(1), ROW(1) < ROW(2) -- f||t
SELECT scale(0.000001 ^ 2.5), scale(100.0 ^ 1.5), scale(0.01 ^ 0.5), scale(10000.0 ^ 0.5) -- 31|13|17|14
SELECT pg_typeof(json '1' || NULL)::text, pg_typeof(jsonb '1' || NULL)::text, json 'null' || json 'null'::text -- text|jsonb|nullnull
SELECT width_bucket(x, 0, 1, 100), width_bucket(x::numeric, 0, 1, 100), width_bucket(x / 1e300, 1, -1.5, 100) FROM (VALUES (0.29::float8)) v (x) -- 29|30|41
SELECT width_bucket(9007199254740992, 0, 9007199254740993, 10) -- 11
SELECT jsonb_object_agg(x, x)::text, jsonb_build_object(1e7::real, 1)::text FROM (VALUES ('-0'::float8), (1e-7)) v (x) -- {"-0": 0, "1e-07": 0.0000001}|{"1e+07": 1}
SELECT (ARRAY[i + 1.5, i::float8]::int[])::text, (ARRAY[date '2024-01-01', timestamp '2024-01-01']::text[])[1] FROM sized -- {3,1}|2024-01-01
SELECT (ARRAY[[i * 9007199254740993, 1::float8]]::numeric[])::text FROM sized -- {{9007199254740993,1}}
SELECT (i * 33554448)::real::int, 5e18::real::bigint FROM sized -- 33554448|4999999990253223936
SELECT grouping(i::int, i), grouping(i::bigint) FROM sized GROUP BY GROUPING SETS ((i::int, i::bigint), (i)) ORDER BY 2 -- 0|0;0|1
SELECT (ARRAY['pg_class'::regclass, 1259::oid]::text[])::text, (ARRAY[1::int8, 2]::int8[])::text -- {pg_class,1259}|{1,2}
SELECT pg_typeof(max(t))::text, min(t) FROM (VALUES ('int4'::regtype), ('bool')) v (t) -- oid|16
SELECT array_upper(a, 1), array_upper(a, 2), array_lower(a, 2), (SELECT count(*) FROM generate_subscripts(a, 2)) FROM (VALUES ('{"[1, 2]"}'::jsonb[])) v (a) -- 1|||0
SELECT array_fill(x, '{2}')::text, array_fill(1, '{2,0}')::text FROM (VALUES ('[]'::jsonb)) v (x) -- {[],[]}|{}
SELECT date_bin('5 hours', date '2024-04-01', timestamp '2024-03-01')::text -- 2024-03-31 20:00:00
SELECT '#' SIMILAR TO '[#%]' ESCAPE '#', '1' SIMILAR TO '[#d]' ESCAPE '#', ']' SIMILAR TO '[a#]]' ESCAPE '#', '\' SIMILAR TO '[\]' ESCAPE '' -- f|t|t|t
SELECT to_number('1.5-', '99.S'), to_number('12-', '99S'), to_number('1-', '99MI'), to_number('1st2', '9th9') -- 1|-12|-1|12
SELECT array_append(ARRAY[0.1::real], 16777217::float8)::text, to_jsonb(ARRAY[1::real] || 2147483647)::text -- {0.10000000149011612,16777217}|[1, 2147483600]
SELECT scale(ln(exp(100.0))), scale(ln(22026.9)), scale(ln(22027.0)), scale(log(22026.9, 2.0)) -- 15|16|15|16
SELECT scale(round(0, 20) ^ 0.5), scale(round(0, 20) ^ 2) -- 16|20
SELECT * FROM pg_options_to_table('{a=1,"NULL"}'::text[]) -- a|1;NULL|
SELECT * FROM pg_options_to_table('{a=1,NULL}'::text[]) -- 22004
