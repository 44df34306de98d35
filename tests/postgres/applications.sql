-- What applications send when they connect, migrate and read the catalog. Each line is one statement.
CREATE EXTENSION IF NOT EXISTS "uuid-ossp" WITH SCHEMA public
CREATE EXTENSION pgcrypto CASCADE
CREATE EXTENSION pg_trgm
CREATE EXTENSION btree_gin
CREATE EXTENSION btree_gist
CREATE EXTENSION unaccent
CREATE EXTENSION IF NOT EXISTS "plpgsql"
COMMENT ON EXTENSION pgcrypto IS 'hashes'
CREATE EXTENSION absent
DROP EXTENSION IF EXISTS absent CASCADE
SELECT extname, extversion FROM pg_extension WHERE extname <> 'plpgsql' ORDER BY 1
SELECT installed_version IS NOT NULL FROM pg_available_extensions WHERE name = 'pgcrypto'
DROP USER IF EXISTS nobody
DROP ROLE IF EXISTS nobody
DROP ROLE nobody
CREATE TABLE t (id serial PRIMARY KEY, ns integer ARRAY, ts character varying(5) array NOT NULL DEFAULT '{}', d date, i interval, twice int GENERATED ALWAYS AS (id * 2) STORED) WITH (OIDS=FALSE, autovacuum_enabled = false)
CREATE INDEX by_day ON t (d)
CREATE VIEW v AS SELECT id, i::text AS i, '01/02/2026'::date AS d FROM t
COMMENT ON COLUMN t.d IS 'a day'
-- names of types and functions
SELECT '"pg_catalog"."int4"'::regtype, 'pg_catalog."varchar"[]'::regtype, 'trigger'::regtype::oid, 2279::regtype
SELECT '{int,int8,NULL}'::regtype[]::oid[], '{int,"double precision"}'::regtype[]::text, ARRAY['t']::regclass[]::text[]
SELECT '{int,int8}'::regtype[], '{23}'::regtype[]
SELECT '{absent}'::regtype[]
SELECT attname FROM pg_attribute WHERE attrelid = 't'::regclass AND atttypid = ANY ('{int,int8}'::regtype[]) ORDER BY 1
SELECT 'array_in(cstring,oid,integer)'::regprocedure, 'chr(int4)'::regprocedure, to_regprocedure('chr(date)')
SELECT typname FROM pg_type WHERE typinput = 'array_in(cstring,oid,integer)'::regprocedure AND typelem = 23
SELECT 'chr'::regprocedure
-- styles
SET intervalstyle = iso_8601
SET datestyle = 'ISO, DMY'
SET datestyle = ISO
SHOW datestyle
SELECT i::text FROM unnest('{0,1 year 2 mons,-1 day +02:00,-1.5 s,100 days 36:00:10,0.000001 s,-14 mons -61 min}'::interval[]) AS i
SELECT '01/02/2026'::date, date '13.02.2026', timestamp '01/02/2026 03:00', 'Jan 2 2026'::date, '{01/02/2026}'::date[]
SELECT '02/13/2026'::date
INSERT INTO t (d, i) VALUES ('01/02/2026', 'P1DT2H'), ('03/02/2026', '-1 day +02:00')
UPDATE t SET d = '04/02/2026' WHERE d = '03/02/2026'
SELECT d, to_json(i), ARRAY[i]::text FROM t WHERE d >= '01/02/2026' ORDER BY id
SELECT * FROM v ORDER BY id
RESET ALL
SELECT d, i::text, '01/02/2026'::date FROM t ORDER BY id
-- transactions
COMMIT AND CHAIN
BEGIN READ ONLY
COMMIT AND CHAIN
DELETE FROM t
ROLLBACK AND CHAIN
SHOW transaction_read_only
END WORK AND NO CHAIN
BEGIN
DELETE FROM t WHERE id = 1
COMMIT AND CHAIN
DELETE FROM t
ROLLBACK
SELECT id, txid_current() = txid_current() FROM t
-- the catalog
SELECT relname, objsubid, description FROM pg_statio_all_tables s JOIN pg_description ON objoid = s.relid WHERE schemaname = 'public'
SELECT relname, indexrelname, indexrelid::regclass FROM pg_stat_user_indexes ORDER BY 2
SELECT relname FROM pg_statio_user_sequences
SELECT DISTINCT ev_class::regclass, rulename FROM pg_depend JOIN pg_rewrite r ON r.oid = objid WHERE refobjid = 't'::regclass
SELECT privilege_type, is_grantable, with_hierarchy FROM information_schema.role_table_grants WHERE table_name = 't' ORDER BY 1
SELECT count(*) FROM information_schema.column_privileges WHERE table_name = 't'
SELECT table_name FROM information_schema.view_table_usage WHERE view_name = 'v'
SELECT constraint_name FROM information_schema.constraint_table_usage WHERE table_name = 't'
SELECT column_name, dependent_column FROM information_schema.column_column_usage
SELECT collection_type_identifier, data_type FROM information_schema.element_types WHERE object_name = 't' ORDER BY 1
SELECT r.data_type, p.data_type FROM information_schema.routines r JOIN information_schema.parameters p USING (specific_name) WHERE routine_name = 'chr'
SELECT castcontext FROM pg_cast WHERE castsource = 23 AND casttarget IN (20, 21) ORDER BY casttarget
SELECT oprresult FROM pg_operator WHERE oprname IN ('+', '<') AND oprleft = 23 AND oprright = 23 ORDER BY 1
SELECT * FROM pg_timezone_names WHERE name = 'Asia/Tokyo'
SELECT * FROM pg_timezone_abbrevs WHERE abbrev IN ('CEST', 'EST') ORDER BY 1
PREPARE p (int) AS SELECT $1
SELECT statement, parameter_types FROM pg_prepared_statements WHERE name = 'p'
DECLARE c CURSOR WITH HOLD FOR SELECT 1
SELECT statement, is_holdable FROM pg_cursors WHERE name = 'c'
SELECT * FROM pg_policies
SELECT pg_has_role(relowner, 'USAGE'), has_column_privilege(oid, 'd', 'SELECT'), getdatabaseencoding() FROM pg_class WHERE relname = 't'
SELECT has_column_privilege('t', 'absent', 'SELECT')
SELECT cfgname FROM pg_ts_config WHERE NOT pg_ts_config_is_visible(oid)
