CREATE TYPE state AS ENUM ('created', 'retry', 'active', 'done')
CREATE TYPE state AS ENUM ('a')
CREATE TYPE "Interval" AS ENUM ('WEEK', 'DAY', 'it''s', '', 'a b', 'NULL')
CREATE TYPE nothing AS ENUM ()
CREATE TYPE long AS ENUM ('0123456789012345678901234567890123456789012345678901234567890123')
CREATE TABLE nope (a unheard)
CREATE TABLE job (id int PRIMARY KEY, state state NOT NULL DEFAULT 'created', every "public"."Interval", past state[] DEFAULT ARRAY[]::state[], name text CHECK (name <> 'retry'), CHECK (state <> 'retry' OR id < 100))
CREATE INDEX job_state ON job (state)
CREATE UNIQUE INDEX job_waiting ON job (name) WHERE state < 'active'
CREATE INDEX job_retry ON job (id) WHERE state = 'retry'::public.state
INSERT INTO job (id, name) VALUES (1, 'a') RETURNING *
INSERT INTO job VALUES (2, 'done', 'DAY', '{created,active}', 'a'), (3, 'active', 'WEEK', ARRAY['retry'::state], 'a'), (4, 'retry', '', NULL, 'b')
INSERT INTO job (id, state, name) VALUES (5, 'retry', 'a')
INSERT INTO job (id, state) VALUES (5, 'lost')
INSERT INTO job (id, past) VALUES (5, '{lost}')
INSERT INTO job (id, state) VALUES (5, 1)
INSERT INTO job (id, state) VALUES (5, 'DAY'::"Interval")
INSERT INTO job (id, every) VALUES (5, CAST('it''s'::text AS "public"."Interval")) RETURNING every::text
SELECT * FROM job ORDER BY state, id
SELECT id FROM job ORDER BY state DESC, id LIMIT 2
SELECT id FROM job ORDER BY state::text, id
SELECT id FROM job ORDER BY past, id
SELECT id FROM job WHERE state < 'active' ORDER BY 1
SELECT id FROM job WHERE state >= 'active'::state ORDER BY 1
SELECT id FROM job WHERE 'retry' < state ORDER BY 1
SELECT id FROM job WHERE state BETWEEN 'retry' AND 'active' ORDER BY 1
SELECT id FROM job WHERE state IN ('done', 'retry') ORDER BY 1
SELECT id FROM job WHERE state = ANY ('{done,retry}') ORDER BY 1
SELECT id FROM job WHERE state > ALL ('{created,retry}'::state[]) ORDER BY 1
SELECT id FROM job WHERE state > ALL (SELECT state FROM job WHERE id = 4) ORDER BY 1
SELECT id FROM job WHERE (state, id) > ('retry', 4) ORDER BY 1
SELECT id FROM job WHERE 'active' = ANY (past) OR past @> ARRAY['retry']::state[] ORDER BY 1
SELECT id FROM job WHERE state = 'lost'
SELECT id FROM job WHERE state = every
SELECT id FROM job WHERE state = 1
SELECT id FROM job WHERE state LIKE 'a%'
SELECT state::int FROM job
SELECT min(state), max(state), max(every), count(DISTINCT state) FROM job
SELECT state, count(*) FROM job GROUP BY state ORDER BY state
SELECT state, count(*) FROM job GROUP BY ROLLUP (state) ORDER BY state
SELECT DISTINCT state FROM job ORDER BY 1
SELECT array_agg(state ORDER BY state), array_agg(DISTINCT state), string_agg(state::text, ',' ORDER BY state) FROM job
SELECT id, rank() OVER (ORDER BY state), max(state) OVER (ORDER BY id), lag(state) OVER (ORDER BY id) FROM job ORDER BY 1
SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY state), mode() WITHIN GROUP (ORDER BY state) FROM job
SELECT greatest(state, 'retry'), coalesce(every, 'DAY'), nullif(state, 'done'), CASE WHEN id > 2 THEN state ELSE 'done' END AS c FROM job ORDER BY id
SELECT state FROM job UNION SELECT 'done' ORDER BY 1
SELECT a.id, b.id FROM job a JOIN job b ON a.state < b.state ORDER BY 1, 2
SELECT a.id, b.id FROM job a JOIN job b USING (state) ORDER BY 1, 2
SELECT one FROM job, unnest(past) one ORDER BY 1
SELECT past[1], array_append(past, 'done'), array_position(past, 'active'), state || '!' AS loud, to_jsonb(job) FROM job ORDER BY id
SELECT enum_range(NULL::state), enum_first(NULL::state), enum_last(NULL::state), enum_range('retry'::state, NULL), enum_range(NULL::"Interval")
SELECT unnest(enum_range(NULL::state)) ORDER BY 1 DESC
SELECT enum_first(NULL::nothing)
SELECT enum_range(1)
SELECT state 'done', 'DAY'::"Interval", pg_typeof('done'::state)::text
SELECT * FROM jsonb_to_recordset('[{"s": "active"}, {"s": "retry"}]') AS x(s state) ORDER BY 1
WITH moved AS (UPDATE job SET state = CASE WHEN id = 5 THEN 'done'::state ELSE state END RETURNING state) SELECT * FROM moved ORDER BY 1
PREPARE below (state) AS SELECT id, state FROM job WHERE state < $1 ORDER BY 1
EXECUTE below ('active')
CREATE VIEW waiting AS SELECT id, state FROM job WHERE state < 'active'::state
CREATE TABLE kinds (state state PRIMARY KEY)
INSERT INTO kinds SELECT unnest(enum_range(NULL::state))
ALTER TABLE job ADD FOREIGN KEY (state) REFERENCES kinds
ALTER TABLE job ADD FOREIGN KEY (every) REFERENCES kinds
DELETE FROM kinds WHERE state = 'done'
SELECT * FROM kinds WHERE state > 'created' ORDER BY state LIMIT 2
-- ALTER TYPE
ALTER TYPE state ADD VALUE 'zero' BEFORE 'created'
ALTER TYPE state ADD VALUE 'paused' AFTER 'retry'
ALTER TYPE state ADD VALUE 'archived'
ALTER TYPE state ADD VALUE 'archived'
ALTER TYPE state ADD VALUE IF NOT EXISTS 'archived'
ALTER TYPE state ADD VALUE 'x' AFTER 'lost'
ALTER TYPE unheard ADD VALUE 'x'
INSERT INTO kinds VALUES ('zero'), ('paused'), ('archived'), ('done') ON CONFLICT (state) DO NOTHING
INSERT INTO job (id, state) VALUES (6, 'zero'), (7, 'paused'), (8, 'archived')
INSERT INTO job (id, state, name) VALUES (9, 'paused', 'a')
EXECUTE below ('paused')
SELECT * FROM waiting ORDER BY state
ALTER TYPE state RENAME VALUE 'retry' TO 'again'
ALTER TYPE state RENAME VALUE 'created' TO 'new'
ALTER TYPE state RENAME VALUE 'new' TO 'done'
INSERT INTO job (id) VALUES (10)
INSERT INTO job (id, state) VALUES (200, 'again')
INSERT INTO job (id, name) VALUES (200, 'retry')
SELECT * FROM job ORDER BY state, id
SELECT id FROM job WHERE state = 'again'
SELECT * FROM kinds WHERE state = 'again'
BEGIN
ALTER TYPE state ADD VALUE 'never' BEFORE 'zero'
ROLLBACK
SELECT id FROM job WHERE state = 'done' ORDER BY 1
ALTER TYPE state RENAME TO phase
SELECT 'done'::state
SELECT * FROM waiting ORDER BY state, id
COMMENT ON TYPE phase IS 'of a job'
-- the catalog
SELECT typname, typtype, typcategory, typlen, typinput::text, obj_description(oid, 'pg_type'), pg_type_is_visible(oid) FROM pg_type WHERE typname IN ('phase', '_phase', 'Interval') ORDER BY 1
SELECT enumlabel FROM pg_enum WHERE enumtypid = 'phase'::regtype ORDER BY enumsortorder
SELECT '"Interval"'::regtype::text AS a, 'public.phase[]'::regtype::text AS b, to_regtype('state')::text AS c
SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'job'::regclass AND attnum > 0 ORDER BY attnum
SELECT column_name, data_type, udt_schema, udt_name, column_default FROM information_schema.columns WHERE table_name = 'job' ORDER BY ordinal_position
-- how migrations remove a label
BEGIN
ALTER TYPE "public"."Interval" RENAME TO "Interval_old"
CREATE TYPE "public"."Interval" AS ENUM ('DAY', 'WEEK', '', 'it''s')
ALTER TABLE job ALTER COLUMN every TYPE "public"."Interval" USING "every"::"text"::"public"."Interval"
DROP TYPE "public"."Interval_old"
COMMIT
SELECT every FROM job ORDER BY 1
ALTER TABLE job ALTER COLUMN every TYPE phase
ALTER TABLE job ALTER COLUMN every TYPE text
ALTER TABLE job ALTER COLUMN every TYPE "Interval"
ALTER TABLE job ALTER COLUMN every TYPE "Interval" USING every::"Interval"
ALTER TABLE job ADD COLUMN next phase NOT NULL DEFAULT 'done'::phase
ALTER TYPE phase RENAME VALUE 'done' TO 'finished'
CREATE TABLE copied AS SELECT id, state, next FROM job
CREATE TABLE alike (LIKE job INCLUDING DEFAULTS)
INSERT INTO alike (id) VALUES (1) RETURNING *
SELECT * FROM copied ORDER BY state, id
DROP TYPE phase
DROP TYPE unheard
DROP TYPE IF EXISTS unheard, nothing
DROP TABLE kinds CASCADE
DROP TYPE phase CASCADE
SELECT * FROM job ORDER BY id
SELECT * FROM waiting
