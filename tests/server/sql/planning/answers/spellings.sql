CREATE TABLE pot (id int PRIMARY KEY, shelf int, price numeric, label text, n int DEFAULT 0)
CREATE UNIQUE INDEX ON pot (coalesce(shelf, -1)) WHERE id > -5; INSERT INTO pot (id) VALUES (1)
INSERT INTO pot (id) VALUES (2) ON CONFLICT (COALESCE(shelf, '-1'::integer)) WHERE (id > '-5'::integer) DO UPDATE SET n = 1 RETURNING id, n -- 1|1
INSERT INTO pot (id) VALUES (2) ON CONFLICT (COALESCE(shelf, '-2'::integer)) WHERE id > -5 DO NOTHING -- 42P10
INSERT INTO pot (id) VALUES (2) ON CONFLICT (COALESCE(shelf, -1)) WHERE id > '-6'::integer DO NOTHING -- 42P10
CREATE UNIQUE INDEX ON pot (COALESCE(price, '-1.5'::numeric), COALESCE(label, '7'::text))
INSERT INTO pot (id, shelf) VALUES (2, 2) ON CONFLICT (coalesce(price, -1.5), coalesce(label, '7')) DO UPDATE SET n = 2 RETURNING id, n -- 1|2

CREATE MATERIALIZED VIEW kept (a) USING heap WITH (fillfactor = 70) TABLESPACE pg_default AS SELECT id FROM pot
SELECT a FROM kept -- 1
SELECT count(pot.id) FROM ONLY pot TABLESAMPLE SYSTEM (100) -- 1
SELECT count(p.id) FROM ONLY pot AS p TABLESAMPLE BERNOULLI (0) REPEATABLE (1) -- 0
SELECT 1e23::float8::text, 33554448::real::text, 1e22::float8::text -- 9.999999999999999e+22|3.3554448e+07|1e+22
SELECT row_to_json(v)::jsonb::text FROM (VALUES (1e15::float8)) v (x) -- {"x": 1000000000000000}
SELECT "case"::text FROM (SELECT CASE WHEN true THEN '{}' ELSE ('{2,2}'::int[])[1:1] END) s -- {}
SELECT to_number('12-', 'FM99PL'), to_number('12-', '999PL'), to_number('12-', '99MI') -- 12|-12|-12
