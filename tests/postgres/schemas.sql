CREATE SCHEMA shop
CREATE SCHEMA shop
CREATE SCHEMA IF NOT EXISTS shop
CREATE SCHEMA public
CREATE SCHEMA IF NOT EXISTS public
CREATE SCHEMA pg_mine
CREATE SCHEMA "Tenant-1" AUTHORIZATION CURRENT_USER
CREATE TABLE nowhere.t (a int)
SELECT * FROM nowhere.t
SELECT * FROM shop.nothing
INSERT INTO shop.nothing VALUES (1)
DROP TABLE IF EXISTS nowhere.t
DROP TABLE IF EXISTS nowhere.t, shop.nothing CASCADE
CREATE TYPE shop.size AS ENUM ('s', 'm', 'l')
CREATE TABLE orders (id serial PRIMARY KEY, note text UNIQUE)
CREATE TABLE shop.orders (id serial PRIMARY KEY, note text UNIQUE, size shop.size DEFAULT 'm', CHECK (orders.id > 0))
CREATE TABLE "Tenant-1"."Lines" (id int GENERATED ALWAYS AS IDENTITY, of_order int REFERENCES shop.orders ON DELETE CASCADE)
CREATE INDEX by_note ON orders (note)
CREATE INDEX by_note ON shop.orders (note)
CREATE INDEX by_note ON shop.orders (id)
CREATE INDEX ON shop.orders (size)
INSERT INTO orders (note) VALUES ('public')
INSERT INTO shop.orders (note) VALUES ('a'), ('b') RETURNING shop.orders.id, orders.note, orders.*
INSERT INTO shop.orders (id, note) VALUES (1, 'x') ON CONFLICT (id) DO UPDATE SET note = shop.orders.note || orders.note || excluded.note RETURNING note
INSERT INTO "Tenant-1"."Lines" (of_order) VALUES (1), (2) RETURNING "Tenant-1"."Lines"."id"
INSERT INTO "Tenant-1"."Lines" (of_order) VALUES (7)
SELECT shop.orders.id, orders.note, shop.orders.*, orders.*, to_jsonb(orders) FROM shop.orders ORDER BY shop.orders.id
SELECT shop.orders.note, public.orders.note FROM shop.orders JOIN public.orders ON shop.orders.id = public.orders.id
SELECT id FROM shop.orders WHERE EXISTS (SELECT 1 FROM "Tenant-1"."Lines" WHERE "Lines".of_order = shop.orders.id) ORDER BY 1
SELECT id FROM shop.orders WHERE id = 1 FOR UPDATE OF orders
UPDATE shop.orders SET note = upper(shop.orders.note) WHERE shop.orders.id = 1 RETURNING shop.orders.note
UPDATE "shop"."orders" SET note = orders.note || l.id FROM "Tenant-1"."Lines" l WHERE l.of_order = shop.orders.id
MERGE INTO shop.orders USING (VALUES (1)) v (n) ON orders.id = n WHEN MATCHED THEN UPDATE SET size = 'l'
DELETE FROM shop.orders WHERE shop.orders.id = 2
SELECT * FROM "Tenant-1"."Lines"
SELECT nextval('shop.orders_id_seq'), currval('"shop"."orders_id_seq"'), pg_get_serial_sequence('"Tenant-1"."Lines"', 'id')
COMMENT ON COLUMN shop.orders.note IS 'free text'
COMMENT ON SCHEMA shop IS 'the shop'
COMMENT ON INDEX shop.by_note IS 'quick'
-- the search path
SET search_path TO nowhere, shop, "Tenant-1", public
SHOW search_path
SELECT current_schema, current_schema(), current_schemas(true)
SELECT note FROM orders
SELECT note FROM public.orders
SELECT * FROM "Lines"
WITH orders AS (SELECT 1 AS n) SELECT * FROM orders
INSERT INTO orders (note, size) SELECT note, 's'::size FROM public.orders RETURNING *
SELECT nextval('orders_id_seq') AS a, nextval('public.orders_id_seq') AS b, nextval('orders_id_seq'::regclass) AS c
SELECT setval(pg_get_serial_sequence('orders', 'id'), 50)
CREATE SEQUENCE tickets
CREATE TABLE tree (id int PRIMARY KEY DEFAULT nextval('tickets'), up int REFERENCES tree, size size)
ALTER SEQUENCE tickets OWNED BY tree.id
INSERT INTO tree (up) VALUES (1) RETURNING id
CREATE VIEW notes AS SELECT orders.note FROM orders WHERE size > 's'::size UNION SELECT note FROM public.orders
SELECT 'orders'::regclass::text AS a, 'public.orders'::regclass::text AS b, pg_table_is_visible('public.orders'::regclass), 'shop.size'::regtype::text AS c
PREPARE counted AS SELECT count(*) FROM orders
EXECUTE counted
BEGIN
LOCK TABLE tree
SET LOCAL search_path = public
EXECUTE counted
COMMIT
EXECUTE counted
ALTER INDEX by_note RENAME TO by_text
ALTER TABLE tree RENAME TO forest
ANALYZE forest
SET search_path = "Tenant-1"
SELECT * FROM orders
DROP TABLE IF EXISTS orders
SET search_path = nowhere
CREATE TABLE t (a int)
SELECT * FROM orders
SELECT current_schema()
SELECT set_config('search_path', 'information_schema', false)
SELECT count(*) FROM tables WHERE table_name = 'orders'
RESET search_path
SELECT notes.note, shop.notes.note FROM shop.notes ORDER BY 1
-- the catalog
SELECT nspname, obj_description(oid, 'pg_namespace') FROM pg_namespace WHERE oid >= 16384 ORDER BY 1
SELECT schema_name FROM information_schema.schemata WHERE schema_name !~ '^pg_' ORDER BY 1
SELECT table_schema, table_name, table_type FROM information_schema.tables WHERE table_schema NOT IN ('pg_catalog', 'information_schema') ORDER BY 1, 2
SELECT table_name, column_name, column_default, udt_schema FROM information_schema.columns WHERE table_schema = 'shop' ORDER BY 1, 2
SELECT schemaname, tablename, indexname, indexdef FROM pg_indexes WHERE schemaname <> 'pg_catalog' ORDER BY 1, 3
SELECT relname, relkind FROM pg_class WHERE relnamespace = 'shop'::regnamespace ORDER BY 1
SELECT conname, connamespace::regnamespace::text, pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'f' ORDER BY 1
SELECT constraint_schema, unique_constraint_schema, unique_constraint_name FROM information_schema.referential_constraints ORDER BY 1
SELECT sequence_schema, sequence_name FROM information_schema.sequences ORDER BY 1, 2
SELECT has_schema_privilege('shop', 'CREATE'), to_regclass('forest')::text AS a, to_regclass('shop.forest')::text AS b
-- moving and dropping
DROP INDEX by_text
DROP INDEX shop.by_text
ALTER TABLE orders SET SCHEMA shop
ALTER TABLE shop.forest SET SCHEMA nowhere
ALTER TABLE shop.forest SET SCHEMA public
SELECT nextval('tickets')
ALTER SCHEMA shop RENAME TO "Tenant-1"
ALTER SCHEMA shop RENAME TO store
SELECT * FROM store.notes ORDER BY 1
INSERT INTO store.orders (note) VALUES ('moved') RETURNING *, pg_typeof(size)::text
INSERT INTO "Tenant-1"."Lines" (of_order) VALUES (51)
TRUNCATE store.orders CASCADE
DROP SCHEMA store
DROP SCHEMA shop
DROP SCHEMA IF EXISTS shop, store CASCADE
SELECT * FROM forest
INSERT INTO "Tenant-1"."Lines" (of_order) VALUES (7)
BEGIN
CREATE SCHEMA brief
CREATE TABLE brief.t (a int)
ROLLBACK
CREATE TABLE brief.t (a int)
DROP SCHEMA public CASCADE
CREATE SCHEMA public
GRANT ALL ON SCHEMA public TO public
SELECT * FROM orders
