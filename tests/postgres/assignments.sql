-- Each line is a script. Its last statement must give the same rows or error as in PostgreSQL.
CREATE TABLE t (a timestamptz DEFAULT 'now', b date DEFAULT 'today'); INSERT INTO t DEFAULT VALUES; SELECT a = now(), b = current_date FROM t
CREATE TABLE t (a timestamptz DEFAULT timestamptz '2025-01-10 09:00' + interval '1 day'); SET timezone='UTC'; INSERT INTO t DEFAULT VALUES; SELECT * FROM t
CREATE TABLE t (a timestamptz DEFAULT timestamp '2025-01-10 09:00'); SET timezone='Asia/Tokyo'; INSERT INTO t DEFAULT VALUES; SELECT * FROM t
CREATE TABLE t (a timestamptz DEFAULT coalesce(NULL::timestamptz, '2025-01-10 09:00')); SET timezone='UTC'; INSERT INTO t DEFAULT VALUES; SELECT * FROM t
CREATE TABLE t (a timestamptz[] DEFAULT ARRAY['2025-01-10 09:00']::timestamptz[]); SET timezone='UTC'; INSERT INTO t DEFAULT VALUES; SELECT * FROM t
CREATE TABLE t (a timestamptz CHECK (a >= '2025-01-10 09:00')); INSERT INTO t VALUES ('2025-01-10 08:00')
CREATE TABLE t (a timestamptz CHECK (a BETWEEN '2025-01-10 09:00' AND '2025-01-10 10:00')); INSERT INTO t VALUES ('2025-01-10 09:30'); SELECT * FROM t
CREATE TABLE t (a timestamptz CHECK (a IN ('2025-01-10 09:00', '2025-01-10 10:00'))); INSERT INTO t VALUES ('2025-01-10 09:00'); SELECT * FROM t
CREATE TABLE t (a timestamptz, d date, CHECK (a::date = d)); INSERT INTO t VALUES ('2025-01-10 22:00', '2025-01-10'); SELECT * FROM t
CREATE TABLE t (a timestamptz, d date, CHECK (a >= d)); INSERT INTO t VALUES ('2025-01-09 22:00', '2025-01-10'); SELECT * FROM t
CREATE TABLE t (a timestamptz, b bool GENERATED ALWAYS AS (a > '2025-01-10 09:00') STORED); INSERT INTO t VALUES ('2025-01-10 08:00'); SELECT * FROM t
CREATE TABLE t (n int, a timestamptz, d date GENERATED ALWAYS AS (a) STORED); INSERT INTO t VALUES (1, '2025-01-10 22:00'); SET timezone='UTC'; UPDATE t SET n = 2; SELECT * FROM t
CREATE TABLE t (n int, a timestamptz, d date GENERATED ALWAYS AS (a) STORED); INSERT INTO t VALUES (1, '2025-01-10 22:00'); SET timezone='UTC'; UPDATE t SET a = a; SELECT * FROM t
CREATE TABLE t (n int, d int GENERATED ALWAYS AS (n*2) STORED); INSERT INTO t VALUES (1); UPDATE t SET n = 4, d = DEFAULT; UPDATE t SET d = DEFAULT; ALTER TABLE t ALTER d TYPE text; INSERT INTO t VALUES (3); SELECT * FROM t ORDER BY 1
CREATE TABLE t (a timestamptz[], n int[], s text[], i interval[], b bytea[]); INSERT INTO t DEFAULT VALUES; UPDATE t SET a[1] = timestamp '2025-01-10 09:00', n[1] = 2.5::float8, s[1] = date '2025-01-10', i[1] = interval '1 hour', b[1] = '\x00'::bytea; UPDATE t SET a[2] = '2025-01-10 10:00', n[2] = '3', s[2] = 5, i[2] = NULL; SELECT * FROM t
CREATE TABLE t (j jsonb[]); INSERT INTO t DEFAULT VALUES; UPDATE t SET j[1] = '"[1]"'; UPDATE t SET j[2] = '{"a":1}'; UPDATE t SET j[3] = 'null'; SELECT * FROM t
CREATE TABLE t (j varchar(2)[]); INSERT INTO t DEFAULT VALUES; UPDATE t SET j[1] = 'abc'
CREATE TABLE t (j int[]); INSERT INTO t VALUES ('{1}'); UPDATE t SET j[3] = 3; SELECT * FROM t
CREATE TABLE t (j int[]); INSERT INTO t VALUES ('{{1,2},{3,4}}'); UPDATE t SET j[1][2] = 7.6; SELECT * FROM t
CREATE TABLE t (j int[]); INSERT INTO t VALUES ('{{1,2},{3,4}}'); UPDATE t SET j[1] = 7
CREATE TABLE t (j int[]); INSERT INTO t VALUES ('{{1,2},{3,4}}'); UPDATE t SET j[1][3] = 7
CREATE TABLE t (j int[]); INSERT INTO t VALUES ('{{1,2},{3,4}}'); UPDATE t SET j[1][1][1] = 7
CREATE TABLE t (i interval); INSERT INTO t VALUES ('2024-02-29')
CREATE TABLE t (a timestamptz[]); INSERT INTO t VALUES ('{}'); MERGE INTO t USING (SELECT timestamp '2025-01-10 09:00' v) s ON true WHEN MATCHED THEN UPDATE SET a[1] = v; SELECT * FROM t
CREATE TABLE t (id serial, n int); INSERT INTO t (n) VALUES (1); MERGE INTO t USING (SELECT 1) s ON true WHEN MATCHED THEN UPDATE SET id = DEFAULT; SELECT * FROM t
CREATE TABLE t (a timestamptz, d date); INSERT INTO t SELECT 'now', 'today'; SELECT a = now(), d = current_date FROM t
CREATE TABLE t (a timestamptz, d date); INSERT INTO t VALUES ('now', 'today'); SELECT a = now(), d = current_date FROM t
CREATE TABLE t (a timestamptz); MERGE INTO t USING (SELECT 1) s ON false WHEN NOT MATCHED THEN INSERT VALUES ('now'); SELECT a = now() FROM t
CREATE TABLE t (a text, b timestamptz); INSERT INTO t SELECT d, d FROM (VALUES (date '2025-01-10'), (NULL)) v(d); INSERT INTO t SELECT date '2025-01-11', date '2025-01-11' UNION ALL SELECT NULL, timestamp '2025-01-11 03:00'; SELECT * FROM t ORDER BY 1, 2
CREATE TABLE t (a text, b timestamptz); INSERT INTO t SELECT max(d), min(d) FROM (VALUES (date '2025-01-10')) v(d); INSERT INTO t SELECT lag(d,0) OVER (), CASE WHEN true THEN d + 1 END FROM (VALUES (date '2025-01-10')) v(d); SELECT * FROM t ORDER BY 2
CREATE TABLE t (a timestamp, d date, c time, s text); INSERT INTO t SELECT g, g, g, g FROM generate_series(timestamptz '2025-01-10 22:00', '2025-01-11 22:00', '1 day') g; SELECT * FROM t
CREATE TABLE t (a timestamp DEFAULT now(), d date DEFAULT now(), c time DEFAULT now(), s text DEFAULT current_date, n text DEFAULT 5, j jsonb DEFAULT '5', k jsonb DEFAULT '"x"'); INSERT INTO t DEFAULT VALUES; SELECT a = localtimestamp, d = current_date, c = localtime, s = current_date::text, n, j, k FROM t
CREATE TABLE p (a timestamp PRIMARY KEY); CREATE TABLE t (a timestamp DEFAULT timestamptz '2025-01-10 14:00Z' REFERENCES p ON DELETE SET DEFAULT); INSERT INTO p VALUES ('2025-01-10 09:00'), ('2026-01-01'); INSERT INTO t VALUES ('2026-01-01'); DELETE FROM p WHERE a > '2025-06-01'; SELECT * FROM t
CREATE TABLE p (a int PRIMARY KEY); CREATE TABLE t (a smallint REFERENCES p ON UPDATE CASCADE); INSERT INTO p VALUES (1); INSERT INTO t VALUES (1); UPDATE p SET a = 70000
CREATE TABLE t (x int, y int, PRIMARY KEY (x, y), CHECK (x <> y)); INSERT INTO t VALUES (1,2),(2,1); ALTER TABLE t ALTER x TYPE text USING y, ALTER y TYPE text USING x + 10; SELECT * FROM t ORDER BY 1
CREATE TABLE t (x text DEFAULT 'a' NOT NULL); INSERT INTO t VALUES (''); ALTER TABLE t ALTER x TYPE int USING nullif(x,'')::int, ALTER x DROP NOT NULL, ALTER x DROP DEFAULT, ALTER x SET DEFAULT 3; INSERT INTO t DEFAULT VALUES; SELECT * FROM t ORDER BY 1
CREATE TABLE t (x int, y int); INSERT INTO t VALUES (1,2); ALTER TABLE t DROP y, ALTER x TYPE bigint USING x + y, ADD g int GENERATED ALWAYS AS (x * 2) STORED; SELECT * FROM t
CREATE TABLE t (x int, y int); INSERT INTO t VALUES (1,2); ALTER TABLE t ALTER x TYPE bigint USING x + y, DROP y, ADD y text DEFAULT 'n'; SELECT * FROM t
CREATE TABLE t (x int); ALTER TABLE t ALTER x TYPE date USING x
CREATE TABLE t (x int); INSERT INTO t VALUES (1); ALTER TABLE t ALTER x TYPE timestamptz USING '2025-01-10 09:00'; SELECT * FROM t
CREATE TABLE t (x text); INSERT INTO t VALUES ('[1]'); ALTER TABLE t ALTER x TYPE jsonb USING to_jsonb(x); SELECT * FROM t
CREATE TABLE t (x timestamp); INSERT INTO t VALUES ('2025-01-10 09:00'); ALTER TABLE t ALTER x TYPE timestamptz USING x AT TIME ZONE 'UTC'; SELECT * FROM t
CREATE TABLE t (x timestamp PRIMARY KEY); INSERT INTO t VALUES ('2025-01-10 09:00'), ('2025-01-10 14:00'); ALTER TABLE t ALTER x TYPE timestamptz; SELECT * FROM t WHERE x = '2025-01-10 09:00'
CREATE TABLE t (x timestamptz DEFAULT '2025-01-10 22:00'); ALTER TABLE t ALTER x TYPE text; INSERT INTO t DEFAULT VALUES; SELECT * FROM t
CREATE TABLE t (x timestamp DEFAULT now()); ALTER TABLE t ALTER x TYPE timestamptz; INSERT INTO t DEFAULT VALUES; SELECT x = now() FROM t
CREATE TABLE t (x numeric DEFAULT '2.5'); ALTER TABLE t ALTER x TYPE int; INSERT INTO t DEFAULT VALUES; SELECT * FROM t
CREATE TABLE t (x int); INSERT INTO t VALUES (1); ALTER TABLE t ADD a date DEFAULT 'today', ADD b timestamptz NOT NULL DEFAULT '2025-01-10', ADD c smallserial; SELECT a = current_date, b, c FROM t
CREATE TABLE s (a timestamptz DEFAULT '2025-01-10 09:00'); SET timezone='UTC'; CREATE TABLE t (LIKE s INCLUDING DEFAULTS); INSERT INTO t DEFAULT VALUES; SELECT * FROM t
CREATE TABLE t AS SELECT date '2025-01-10' a, timestamp '2025-01-10 09:00' b, '2025-01-10 09:00'::timestamptz c, '"[1]"'::jsonb j, 'x' s, 0.1::real r, NULL n; SELECT * FROM t
CREATE TABLE t (id int PRIMARY KEY, a timestamptz, s text, d date); INSERT INTO t VALUES (1, NULL, NULL, NULL); INSERT INTO t VALUES (1, '2025-01-10 22:00', NULL, '2025-01-01') ON CONFLICT (id) DO UPDATE SET d = excluded.a, s = excluded.d, a = excluded.d; SELECT * FROM t
CREATE TABLE t (a text, b timestamptz); INSERT INTO t DEFAULT VALUES; UPDATE t SET (a, b) = (SELECT date '2025-01-10', date '2025-01-10'); SELECT * FROM t
CREATE TABLE t (a text, b timestamptz); INSERT INTO t DEFAULT VALUES; UPDATE t SET (a, b) = ROW(date '2025-01-10', date '2025-01-10'); SELECT * FROM t
CREATE TABLE t (a text, b text, c text, d varchar(30)); INSERT INTO t VALUES (1e22::float8, true, ROW(1,'a'), ARRAY[date '2025-01-10']); INSERT INTO t VALUES (ARRAY[1,2], ARRAY['a'], 1.50, interval '1 hour'); SELECT * FROM t ORDER BY 1
CREATE TABLE t (a timestamptz[], b text[], c numeric(3,1)[]); INSERT INTO t VALUES (ARRAY[timestamp '2025-01-10 09:00'], ARRAY[date '2025-01-10'], ARRAY[1.25]); INSERT INTO t SELECT array_agg(d), array_agg(d), array_agg(0.25::float8) FROM (SELECT date '2025-01-10' d) s; SELECT * FROM t
CREATE TABLE t (a int); INSERT INTO t VALUES (1); UPDATE t SET a = 'x' WHERE false
CREATE TABLE t (a int); UPDATE t SET a = now()
CREATE TABLE t (a text); CREATE TABLE s (j jsonb); INSERT INTO s VALUES ('{"a":"x","b":null,"c":[1]}'); INSERT INTO t SELECT j->'a' FROM s; INSERT INTO t SELECT j->'b' FROM s; INSERT INTO t SELECT j->>'a' FROM s; SELECT * FROM t ORDER BY 1
CREATE TABLE t (c char(3), v varchar(3), t text); INSERT INTO t VALUES ('a', 'a  ', 'a'::char(3)); UPDATE t SET v = c; SELECT c, v || '.', t || '.' FROM t
CREATE TABLE s (a date, j jsonb); CREATE TABLE t (a text, b timestamptz, j json); INSERT INTO s VALUES ('2025-01-10', '"[1]"'); CREATE VIEW v AS SELECT * FROM s; INSERT INTO t SELECT a, a, j FROM v; SELECT * FROM t
CREATE TABLE t (a timestamptz); PREPARE q(timestamp) AS INSERT INTO t VALUES ($1); EXECUTE q(timestamptz '2025-01-10 09:00'); DEALLOCATE q; SELECT * FROM t
CREATE TABLE t (a timestamp, b timestamptz, c date, d text); INSERT INTO t VALUES (TIMESTAMP '2025-01-10 22:00', DATE '2025-01-10', TIMESTAMPTZ '2025-01-10 22:00', INTERVAL '1 day'); SELECT * FROM t
CREATE TABLE t (a text, b text, c text[], d timestamptz[]); INSERT INTO t VALUES (ARRAY[true, false], ARRAY[1.5, NULL], ARRAY[1, 2], '{"2025-01-10 09:00"}'); SELECT * FROM t
CREATE TABLE t (a char(3)[] DEFAULT '{abc}'); ALTER TABLE t ALTER a TYPE text[]; INSERT INTO t DEFAULT VALUES; SELECT * FROM t
CREATE TABLE t (a timestamptz, d date); INSERT INTO t VALUES ('2025-01-10 22:00', '2025-01-10'); ALTER TABLE t ADD CHECK (a::date = d); SELECT * FROM t
CREATE TABLE t (a int[]); INSERT INTO t VALUES ('{1}'); UPDATE t SET a[2000000000] = 1
CREATE TABLE t (a date[]); UPDATE t SET a = ARRAY[true]
CREATE TABLE t (a timestamptz); INSERT INTO t VALUES ('2025-01-10 09:00'); CREATE VIEW v AS SELECT count(*) FROM t WHERE a = '2025-01-10 09:00'; SET timezone='Asia/Tokyo'; SELECT * FROM v
CREATE TABLE t (a timestamptz); INSERT INTO t VALUES ('2025-01-10 09:00'); CREATE VIEW v AS SELECT timestamptz '2025-01-10 09:00' x, '2025-01-10 10:00' y, timestamp '2025-01-10 11:00' z, '{2025-01-10}'::timestamptz[] w; SET timezone='Asia/Tokyo'; SELECT * FROM v
CREATE TABLE t (a timestamptz); INSERT INTO t VALUES ('2025-01-10 09:00'); CREATE VIEW v AS SELECT a > '2025-01-10 10:00' late, count(*) FROM t GROUP BY a > '2025-01-10 10:00'; SET timezone='Asia/Tokyo'; SELECT * FROM v
CREATE TABLE t (a timestamptz); INSERT INTO t VALUES ('2025-01-10 09:00'); CREATE VIEW v AS WITH w AS (SELECT a FROM t WHERE a IN ('2025-01-10 09:00', '2025-01-11')) SELECT count(*) FROM w JOIN t ON t.a = w.a AND t.a < '2025-01-10 09:30' WHERE EXISTS (SELECT 1 FROM t u WHERE u.a = t.a AND u.a BETWEEN '2025-01-10 08:00' AND '2025-01-10 10:00'); SET timezone='Asia/Tokyo'; SELECT * FROM v
CREATE TABLE t (a timestamptz); INSERT INTO t VALUES ('2025-01-10 09:00'); CREATE VIEW v AS SELECT '2025-01-10' x, count(*) FROM t WHERE a > '2025-01-10'; SET timezone='Asia/Tokyo'; SELECT * FROM v
SELECT lag(a, 1, date '2024-06-01') OVER (ORDER BY n), lead(a::date, 1, a) OVER (ORDER BY n) FROM (VALUES (1, timestamptz '2025-01-10 09:00'), (2, '2025-01-11 09:00')) t(n, a) ORDER BY n
