CREATE TABLE t (id int PRIMARY KEY, note text)
INSERT INTO t VALUES (1, 'lasting')
SELECT * FROM pg_temp.t
DROP TABLE IF EXISTS pg_temp.t
CREATE TEMP TABLE t AS SELECT id + 1 AS id, 'brief' AS note FROM t
CREATE TEMPORARY TABLE t (a int)
CREATE TEMPORARY TABLE IF NOT EXISTS t (a int)
CREATE TEMPORARY TABLE public.u (a int)
SELECT t.* FROM t
SELECT * FROM pg_temp.t
INSERT INTO public.t SELECT * FROM t
SELECT * FROM public.t ORDER BY 1
SELECT pg_temp.t.id FROM pg_temp.t
SELECT pg_temp.t.*, public.t.id FROM pg_temp.t, public.t ORDER BY 3
UPDATE public.t SET id = public.t.id FROM pg_temp.t WHERE public.t.id = pg_temp.t.id RETURNING pg_temp.t.*
CREATE INDEX ON t (id)
ALTER TABLE t ADD COLUMN n int DEFAULT 5
UPDATE t SET n = t.n + 1 RETURNING *
SELECT * FROM json_populate_record(NULL::t, '{"n": 1}')
SELECT * FROM json_populate_record(NULL::public.t, '{"id": 1}')
CREATE VIEW v AS SELECT id FROM t
CREATE VIEW public.w AS SELECT id FROM t
CREATE TEMP SEQUENCE s
SELECT nextval('s'), * FROM v
SELECT relname, relpersistence, pg_table_is_visible(oid) FROM pg_class WHERE relnamespace = pg_my_temp_schema() ORDER BY 1
SELECT table_type FROM information_schema.tables WHERE table_name = 't' ORDER BY 1
SELECT current_schema(), 'pg_temp.t'::regclass::text AS a, 'public.t'::regclass::text AS b
CREATE TEMP TABLE child (id int REFERENCES public.t)
CREATE LOCAL TEMP TABLE tree (id serial PRIMARY KEY, up int REFERENCES tree) ON COMMIT PRESERVE ROWS
CREATE TABLE child (id int REFERENCES tree)
INSERT INTO tree (up) VALUES (1), (1) RETURNING id
INSERT INTO tree (up) VALUES (9)
ALTER TABLE tree SET SCHEMA public
ALTER TABLE tree RENAME TO bush
DROP TABLE t CASCADE
SELECT * FROM t ORDER BY 1
BEGIN
CREATE TEMP TABLE staged (LIKE t INCLUDING ALL) ON COMMIT DROP
INSERT INTO staged VALUES (2, 'new'), (3, 'new')
INSERT INTO t SELECT * FROM staged ON CONFLICT (id) DO UPDATE SET note = excluded.note
COMMIT
SELECT * FROM staged
SELECT * FROM t ORDER BY 1
CREATE TEMP TABLE staged ON COMMIT DROP AS SELECT 1 AS n
SELECT * FROM staged
CREATE TEMP TABLE emptied (n int PRIMARY KEY) ON COMMIT DELETE ROWS
BEGIN
INSERT INTO emptied VALUES (1)
SELECT * FROM emptied
COMMIT
INSERT INTO emptied VALUES (1)
SELECT * FROM emptied
BEGIN
DROP TABLE bush
CREATE TEMP TABLE undone (n int)
ROLLBACK
SELECT * FROM undone
SELECT count(*) FROM bush
DISCARD TEMP
SELECT * FROM bush
SELECT nextval('s')
CREATE TEMP TABLE bush (n int)
DISCARD ALL
SELECT * FROM bush
