-- Each line has statements for the tables of documents.py. The result of the last one is compared.

-- null is a value
SELECT 'null'::jsonb, 'null'::json, ' null '::jsonb IS NULL, jsonb 'null' = 'null', CAST(NULL AS jsonb) IS NULL
SELECT * FROM docs ORDER BY id
SELECT * FROM notes ORDER BY id
SELECT id FROM docs WHERE j->'a' <> '5'::jsonb ORDER BY id
SELECT id FROM docs WHERE NOT (j->'a' = '5') ORDER BY id
SELECT id FROM docs WHERE k IS NULL ORDER BY id
SELECT id FROM docs WHERE k = 'null' ORDER BY id
SELECT id FROM docs WHERE k IS NOT DISTINCT FROM 'null' ORDER BY id
SELECT count(j->'a'), count(j), count(j->>'a'), count(j['a']), count(j #> '{b,a}') FROM docs
SELECT id, coalesce(j->'a', '1'), coalesce(j, 'null'), nullif(j, 'null') FROM docs ORDER BY id
SELECT id, CASE j WHEN 'null' THEN 1 WHEN '"5"' THEN 2 WHEN '5' THEN 3 END FROM docs ORDER BY id
SELECT id, num_nulls(j, j->'a'), num_nonnulls(j, j->'a') FROM docs ORDER BY id
SELECT id, p, p IS NULL, json_typeof(p), p->'a', p->0, p #>> '{}', p::jsonb, p::text FROM notes ORDER BY id
SELECT '{"a": null}'::json->'a', '[null]'::json->0, '{"a": null}'::json#>'{a}', json_extract_path('{"a": null}', 'a')
SELECT '{"a": null}'::jsonb->>'a', 'null'::jsonb #>> '{}', jsonb_extract_path_text('{"a": null}', 'a')
SELECT id, j->(id % 2), j->(CASE WHEN id > 0 THEN 'a' END), j->>(id % 2) FROM docs ORDER BY id
SELECT id, j::text || '!', 'is ' || (j->'a')::text, j::varchar(3), quote_nullable(j), concat_ws(',', j, k) FROM docs ORDER BY id
SELECT id, (j, k) = ('null'::jsonb, 'null'::jsonb), (j, k) IS NULL FROM docs ORDER BY id
SELECT jsonb_set('{"a": 1}', '{a}', NULL), jsonb_set('{"a": 1}', '{a}', 'null'), jsonb_set('{"a": 1}', '{a}', '{}'::jsonb->'x')
SELECT jsonb_set('{"a": 1}', '{a}', to_jsonb('[1]'::text)), jsonb_insert('[1]', '{0}', 'null'), jsonb_set('{}', '{a}', to_jsonb(NULL::int))
SELECT jsonb_path_match('null', '$'), jsonb_path_exists('null', '$'), 'null'::jsonb @@ '$ == null', 'null'::jsonb @? '$.a'
SELECT jsonb_path_query('{"a": 1}', '$.a > "x"'), jsonb_path_query_first('[]', '$[*]'), jsonb_path_query_first('[null]', '$[*]')
SELECT 'null'::jsonb ? 'null', '"a"'::jsonb ? 'a', 'null'::jsonb ?& '{}', '[null]'::jsonb @> 'null', 'null'::jsonb @> 'null'
SELECT json_strip_nulls('null'), jsonb_strip_nulls('null'), jsonb_strip_nulls('"[null]"'), jsonb_pretty('null')
SELECT jsonb_build_object('null'::jsonb, 1)
SELECT 'null'::jsonb::integer
SELECT '"5"'::jsonb::integer
SELECT 'true'::jsonb::integer
SELECT '1'::jsonb::boolean
SELECT '2.5'::jsonb::integer, '2.5'::jsonb::real, '1e2'::jsonb::bigint, 'true'::jsonb::boolean, NULL::jsonb::integer
SELECT 'nul'::jsonb
SELECT ''::jsonb
INSERT INTO docs VALUES (50, '"\u0000null"')

-- a string is never parsed again
SELECT to_jsonb('[1]'::text), to_jsonb('null'::text), to_json('"x"'::text), to_jsonb('[1]'::text)::jsonb, to_jsonb('5'::text)::json
SELECT jsonb_array_length(to_jsonb('[1]'::text))
SELECT jsonb_array_elements('"[1]"')
SELECT json_array_elements('"[1]"')
SELECT * FROM jsonb_each('"{\"a\": 1}"')
SELECT * FROM jsonb_array_elements('{}')
SELECT * FROM jsonb_to_record('"{\"a\": 1}"') AS x (a integer)
SELECT * FROM jsonb_to_recordset('"[{\"a\": 1}]"') AS x (a integer)
SELECT * FROM jsonb_to_recordset('null') AS x (a integer)
SELECT * FROM jsonb_to_record('{"a": null, "b": "[1]", "c": "[1]", "d": null}') AS x (a jsonb, b jsonb, c text, d text)
SELECT jsonb_path_query('"[1]"', '$[*]'), jsonb_path_query('[null, "[1]"]', '$[*]')
SELECT t::jsonb, to_jsonb(t), t::jsonb = j, to_jsonb(t) = j FROM notes ORDER BY id

-- rows and groups
SELECT value, value IS NULL, jsonb_typeof(value), value = 'null' FROM jsonb_array_elements('[null, "[1]", 5]')
SELECT value, value IS NULL FROM json_array_elements('[null, "[1]", 5]')
SELECT value, value IS NULL FROM jsonb_array_elements_text('[null, "null"]')
SELECT key, value, value IS NULL FROM jsonb_each('{"a": null, "b": "null"}')
SELECT d.id, e.value, e.value IS NULL FROM docs d LEFT JOIN LATERAL jsonb_path_query(d.j, '$.a') AS e (value) ON true ORDER BY 1
SELECT j FROM docs WHERE id <> 2 ORDER BY j, id
SELECT j FROM docs WHERE id <> 2 ORDER BY 1 DESC NULLS LAST
SELECT id FROM docs ORDER BY k, id LIMIT 5
SELECT k FROM docs WHERE k IS NOT NULL ORDER BY k LIMIT 4
SELECT DISTINCT j->'a' FROM docs ORDER BY 1
SELECT DISTINCT ON (j->'a') id, j->'a' FROM docs ORDER BY j->'a', id
SELECT j->'a', count(*) FROM docs GROUP BY 1 ORDER BY 1
SELECT j->'b', count(*), grouping(j->'b') FROM docs GROUP BY ROLLUP (j->'b') ORDER BY 3, 1
SELECT jsonb_agg(j->'a' ORDER BY j->'a'), jsonb_agg(DISTINCT j->'b'), jsonb_object_agg(id, j->'b') FROM docs
SELECT mode() WITHIN GROUP (ORDER BY k), percentile_disc(0.2) WITHIN GROUP (ORDER BY k) FROM docs
SELECT id, count(j) OVER (PARTITION BY j->'a'), first_value(j) OVER (ORDER BY id), lead(j, 1, 'null') OVER (ORDER BY id) FROM docs ORDER BY id
SELECT j->'a' FROM docs INTERSECT SELECT k FROM docs WHERE k::text <> '5.0' ORDER BY 1
SELECT j->'a' FROM docs EXCEPT SELECT 'null' ORDER BY 1
SELECT * FROM (VALUES ('null'::jsonb), ('"[1]"'), (NULL), ('[1]')) AS v (j) ORDER BY 1
WITH RECURSIVE r (n, j) AS (SELECT 1, '[[null]]'::jsonb UNION ALL SELECT n + 1, j->0 FROM r WHERE n < 5) SELECT * FROM r
WITH RECURSIVE r (n, j) AS (SELECT 1, j FROM notes WHERE id = 1 UNION ALL SELECT n + 1, j FROM r WHERE n < 3) SELECT n, j, j::text FROM r
SELECT a.id, b.id FROM docs a JOIN docs b ON a.j->'a' = b.k WHERE a.id = 23 ORDER BY 1, 2
SELECT a.id, b.id FROM docs a JOIN docs b USING (k) WHERE a.id = 0 ORDER BY 1, 2
SELECT id FROM docs d WHERE EXISTS (SELECT FROM docs WHERE k = d.j->'b') ORDER BY id
SELECT id FROM docs WHERE j->'a' NOT IN (SELECT j FROM notes) ORDER BY id
SELECT to_jsonb(d), row_to_json(d)::jsonb FROM docs d WHERE id IN (0, 13, 40) ORDER BY id
SELECT to_jsonb(n) FROM notes n ORDER BY id
CREATE VIEW members AS SELECT id, j->'a' AS a FROM docs; SELECT id, a, a IS NULL FROM members ORDER BY id

-- arrays of JSON
SELECT id, ja[1], ja[1] IS NULL, ja[2], ja[2] IS NULL, ja[3], ja[3]::text, ja[1:3], cardinality(ja) FROM notes ORDER BY id
SELECT id, item, item IS NULL FROM notes, unnest(ja) WITH ORDINALITY AS u (item, n) ORDER BY id, n
SELECT id, 'null' = ANY (ja), '"[1]"' = ANY (ja), j = ANY (ja), ja @> ARRAY['null'::jsonb], array_position(ja, 'null') FROM notes ORDER BY id
SELECT id, array_append(ja, 'null'), array_remove(ja, 'null'), array_remove(ja, NULL), ja || 'null'::jsonb FROM notes ORDER BY id
SELECT id, to_jsonb(ja), array_to_json(ja)::jsonb, ja::text, ja::text[], array_to_string(ja, '|', '-'), jsonb_build_array(ja) FROM notes ORDER BY id
SELECT ARRAY(SELECT j FROM docs WHERE id IN (0, 13, 40) ORDER BY id), ARRAY(SELECT jsonb_array_elements('[null, 1]'))
SELECT ARRAY['null', '"x"', NULL]::jsonb[], '{"null",NULL,"\"[1]\""}'::jsonb[], ARRAY['null'::jsonb]::json[]
SELECT id FROM docs WHERE j = ANY ('{"null","\"5\""}') ORDER BY id

-- other operators and clauses
SELECT id, json_build_object('a', j, 'b', j->'a')::jsonb, json_build_array(j->'x')::jsonb FROM docs ORDER BY id
SELECT json_agg(j->'a' ORDER BY id)::jsonb, json_object_agg(id, j ORDER BY id)::jsonb, jsonb_agg(j) FILTER (WHERE j = 'null') FROM docs
SELECT jsonb_agg(d ORDER BY id), json_agg(d ORDER BY id)::jsonb FROM docs d
SELECT to_jsonb(s) FROM (SELECT j->'a' AS a, j AS b, ARRAY[j] AS c FROM docs ORDER BY id) s
SELECT id FROM docs WHERE (j->'a')::text = 'null' ORDER BY id
SELECT id FROM docs WHERE j->'a' IN ('null', '5') ORDER BY id
SELECT id FROM docs WHERE j #> '{b,a}' = 'null'::jsonb ORDER BY id
SELECT id FROM docs WHERE j = to_jsonb('5'::text) OR j = to_jsonb(10) ORDER BY id
SELECT id FROM docs WHERE j::text = '"[1]"' ORDER BY id
SELECT id FROM docs WHERE (j, k) < ('true'::jsonb, 'null'::jsonb) ORDER BY id
SELECT id FROM docs WHERE (j, k) IN (SELECT j, k FROM docs) ORDER BY id
SELECT id FROM docs WHERE j < ANY (ARRAY['"x"'::jsonb, 'null']) ORDER BY id
SELECT id FROM docs WHERE j <> ALL (ARRAY['"5"', 'null']::jsonb[]) ORDER BY id
SELECT id FROM docs WHERE 'null' = j->'a' ORDER BY id
SELECT id FROM docs WHERE '"x"' > j ORDER BY id
SELECT id FROM docs WHERE '"x"' IN (j, k) ORDER BY id
SELECT id FROM docs WHERE '"5"' IN (SELECT j) ORDER BY id
SELECT id FROM docs WHERE j BETWEEN SYMMETRIC '10' AND '"x"' ORDER BY id
SELECT a.id, b.id FROM docs a JOIN docs b ON a.j < b.k WHERE a.id < 3 ORDER BY 1, 2
SELECT a.id, b.id FROM docs a FULL JOIN notes b USING (j) ORDER BY 1, 2
SELECT j FROM docs a FULL JOIN notes b USING (j) WHERE a.id IS DISTINCT FROM 2 ORDER BY 1
SELECT id, count(*) OVER (ORDER BY j), dense_rank() OVER (ORDER BY j DESC NULLS LAST) FROM docs ORDER BY id
SELECT id FROM docs ORDER BY j FETCH FIRST 3 ROWS WITH TIES
SELECT id FROM docs ORDER BY jsonb_build_array(j), id
SELECT id FROM docs ORDER BY j || k, id
SELECT id FROM docs ORDER BY to_jsonb(id::text) DESC
SELECT id FROM docs ORDER BY jsonb_build_object('a', j), id
SELECT id FROM docs ORDER BY (SELECT j), id
SELECT array_agg(DISTINCT j->'a') FROM docs
SELECT array_agg(j) OVER (ORDER BY id) FROM docs WHERE id < 3
SELECT string_agg(j::text, ',' ORDER BY j, id) FROM docs
SELECT j FROM notes UNION ALL SELECT NULL UNION ALL SELECT 'null' UNION ALL SELECT '"x"'
SELECT NULL UNION ALL SELECT j FROM notes
SELECT x, x IS NULL FROM unnest(ARRAY['null', '"[1]"', NULL]::jsonb[]) x
SELECT x, y FROM unnest(ARRAY['null'::jsonb], ARRAY['"a"'::jsonb, 'null']) u(x, y)
SELECT * FROM jsonb_populate_record(NULL::docs, '{"id": 1, "j": null, "k": "[1]"}')
SELECT * FROM json_to_record('{"a": "[1]", "b": [null], "c": "x"}') AS x (a json, b jsonb[], c jsonb)
SELECT x IS NULL, x FROM jsonb_extract_path('{"a": null}', 'a') x
SELECT x FROM to_jsonb('[1]'::text) x
SELECT x, x->'a' FROM jsonb_array_elements('[{"a": null}, null, "x"]') WITH ORDINALITY t(x, n)
SELECT e->>0, e #>> '{}', e::text FROM jsonb_array_elements('[null, "x", 1]') e
SELECT jsonb_typeof(NULL), jsonb_typeof('null'), json_typeof('null'), json_typeof('{"a":null}'::json->'a'), jsonb_typeof('{}'::jsonb->'a')
SELECT md5(j::text), length(j::text), j::text LIKE 'n%' FROM docs ORDER BY id
SELECT '{"a": 1}'::jsonb || 'null', 'null' || '[1]'::jsonb, 'null'::jsonb || 'null', '"a"'::jsonb || '"b"', NULL || 'null'::jsonb
SELECT j || t FROM notes ORDER BY id
SELECT '{"a": null, "b": 1}'::jsonb - ARRAY['a'], '[null, "null"]'::jsonb - 'null', '[null, 1]'::jsonb - 0, '{"a":1}'::jsonb - '{a}'::text[], '{"a":1}'::jsonb - NULL::text
SELECT '{"a":1}'::jsonb - 0
SELECT '"a"'::jsonb - 0
SELECT jsonb_object('{a,NULL}'), jsonb_object('{a}', '{null}'), to_jsonb(ARRAY['null', NULL]), to_jsonb('null'::text) = 'null'
SELECT jsonb_path_query_array('{"a": null}', '$.a ? (@ == $x)', '{"x": null}'), jsonb_path_exists(to_jsonb('[1]'::text), '$[0] ? (@ == 1)')
SELECT jsonb_path_query_first(j, 'strict $.a', '{}', true), jsonb_path_query_array(j, 'strict $.a', '{}', true) FROM docs ORDER BY id
SELECT jsonb_path_query(j, '$.a', '{}', true) FROM docs ORDER BY id
SELECT jsonb_array_length('null')
SELECT json_array_length('"[1]"')
SELECT jsonb_array_length('[null]'), json_array_length(NULL)
SELECT jsonb_object_keys('null')
SELECT 'null'::json::text, ' null '::json, 'null'::text::json IS NULL, 'null'::varchar::jsonb, 'NULL'::jsonb
SELECT 5::text::jsonb, '"5"'::jsonb #>> '{}', ('"5"'::jsonb #>> '{}')::jsonb, ('"[1]"'::jsonb->>0)::jsonb
SELECT num_nonnulls('null'::jsonb), 'null'::jsonb IS DISTINCT FROM NULL, 'null'::jsonb ISNULL, 'null'::jsonb NOTNULL
SELECT array_cat(ja, ja), array_replace(ja, 'null', '1'), array_prepend('null', ja), array_positions(ja, NULL), array_fill('null'::jsonb, '{2}'), ja && ARRAY['null'::jsonb], ja = ja FROM notes ORDER BY id
SELECT 'null'::jsonb || ja, ja || '[1]'::jsonb, ja || NULL::jsonb, ja[1]->0 FROM notes ORDER BY id
SELECT column_default FROM information_schema.columns WHERE table_name = 'notes' AND column_name = 'j'
SELECT jsonb_set_lax('{"a": 1}', '{a}', NULL), jsonb_set_lax('{"a": 1}', '{a}', NULL, true, 'delete_key'), jsonb_set_lax('{"a": 1}', '{a}', 'null', true, 'delete_key'), jsonb_set_lax('{"a": 1}', '{a}', NULL, null_value_treatment => 'return_target')
SELECT (jsonb_each('{"a": null, "b": "[1]"}')).value, (jsonb_each('{"a": null, "b": "[1]"}')).key
SELECT (ROW(j, 1)).f1 FROM docs WHERE id IN (13, 40)

-- writes
UPDATE notes SET ja = ARRAY[j, p::jsonb, j->'x'] RETURNING ja
UPDATE notes SET ja = '{"null","\"x\""}' RETURNING ja
UPDATE notes SET ja = ARRAY['null', '"[1]"']::jsonb[] RETURNING ja
UPDATE notes SET t = ja RETURNING t
UPDATE docs SET j = coalesce(j, 'null'), k = nullif(k, 'null') RETURNING *
UPDATE docs SET j = CASE WHEN id < 3 THEN 'null' WHEN id < 9 THEN '"[1]"' ELSE j END RETURNING *
UPDATE docs SET k = 'null' WHERE j <> '5' RETURNING id
UPDATE docs SET k = 'null' WHERE NOT j = '"5"' RETURNING id
DELETE FROM docs WHERE j NOT IN ('5', 'true', '"x"') RETURNING id
DELETE FROM docs WHERE '5'::jsonb <> '"5"'::jsonb AND id = 1 RETURNING id
UPDATE docs SET j['a'] = '{"b": null}', k = '"x"' WHERE id = 22 RETURNING j
UPDATE docs SET j[(id % 2)::text] = '"x"' WHERE id = 22 RETURNING j
INSERT INTO docs VALUES (50, 'x')
INSERT INTO docs VALUES (50, '')
INSERT INTO docs SELECT g + 50, 'null', to_jsonb('[' || g || ']') FROM generate_series(1, 60) g; SELECT * FROM docs ORDER BY id
INSERT INTO docs SELECT * FROM (VALUES (50, 'null'::jsonb), (51, '"[1]"')) v RETURNING *
INSERT INTO docs SELECT * FROM unnest(ARRAY[50, 51], ARRAY['null', '"[1]"']::jsonb[]) RETURNING *
INSERT INTO docs VALUES (1, 'null') ON CONFLICT (id) DO UPDATE SET j = coalesce(EXCLUDED.j, '1') WHERE EXCLUDED.j IS NOT NULL RETURNING *
INSERT INTO docs VALUES (1, '"[1]"') ON CONFLICT (id) DO UPDATE SET j = docs.j || EXCLUDED.j RETURNING *
INSERT INTO notes (id, j) VALUES (4, '5.0')
UPDATE docs SET j = j->'a'; SELECT id, j, j IS NULL FROM docs ORDER BY id
UPDATE docs SET k = j, j = k; SELECT * FROM docs ORDER BY id
UPDATE docs SET id = id + 100; SELECT * FROM docs ORDER BY id
UPDATE notes SET t = 'other'; SELECT * FROM notes ORDER BY id
UPDATE notes SET t = j, p = j; SELECT * FROM notes ORDER BY id
UPDATE notes SET t = p; SELECT * FROM notes ORDER BY id
UPDATE notes SET j = 'null' WHERE id = 1 RETURNING j, j IS NULL
UPDATE notes SET j = 'null'
UPDATE notes SET j = NULL WHERE id = 1
UPDATE notes SET j = DEFAULT WHERE id = 1 RETURNING j
UPDATE notes SET ja[2] = 'null', ja[3] = '"[2]"', ja[4] = NULL WHERE id = 1 RETURNING ja
UPDATE docs SET j['n'] = '5', j['s'] = '"x"', j['z'] = 'null', j['q'] = '"[1]"', j['y'] = NULL WHERE id IN (22, 23, 40); SELECT j FROM docs ORDER BY id
UPDATE docs SET j['a'] = k, j['b']['c'] = to_jsonb('[1]'::text) WHERE id IN (22, 24, 42); SELECT j FROM docs ORDER BY id
UPDATE docs SET j['a'] = '1' WHERE id = 0 RETURNING j
UPDATE docs SET j['a'] = '1' WHERE id = 13 RETURNING j
UPDATE docs SET j[0] = 'null', j[1] = '"[1]"' WHERE id IN (16, 17, 40); SELECT j FROM docs ORDER BY id
UPDATE docs SET (j, k) = (SELECT 'null'::jsonb, '"[1]"'::jsonb) WHERE id = 1 RETURNING *
UPDATE docs SET j = n.j, k = n.p FROM notes n WHERE n.id = docs.id; SELECT * FROM docs ORDER BY id
DELETE FROM docs WHERE j->'a' <> '5' RETURNING id, j->'a'
INSERT INTO notes (id) VALUES (4) RETURNING *
INSERT INTO notes (id) VALUES (4), (5)
INSERT INTO notes (id, j) VALUES (4, 'null'), (5, '"null"') RETURNING j
INSERT INTO notes (id, j) VALUES (4, '"[1]"')
INSERT INTO notes (id, j) VALUES (4, 'null'); INSERT INTO notes (id, j) VALUES (5, 'null') ON CONFLICT (j) DO UPDATE SET p = EXCLUDED.j RETURNING *
INSERT INTO notes (id, j) VALUES (1, '"[2]"') ON CONFLICT (id) DO UPDATE SET j = EXCLUDED.j, p = notes.j RETURNING *
INSERT INTO docs SELECT id + 100, j, j->'a' FROM docs; SELECT * FROM docs ORDER BY id
INSERT INTO docs SELECT 100, 'null', '"[1]"' RETURNING *
INSERT INTO docs VALUES (100, to_jsonb('[1]'::text), '{"a": null}'::jsonb->'a'), (101, (SELECT j FROM notes WHERE id = 1), 'null'::jsonb) RETURNING *
INSERT INTO notes (id, j, t) SELECT id + 10, to_jsonb(id + 10), j FROM docs; SELECT t FROM notes ORDER BY id
MERGE INTO notes n USING docs d ON n.id = d.id WHEN MATCHED THEN UPDATE SET p = d.j WHEN NOT MATCHED AND d.id < 16 THEN INSERT (id, j, p) VALUES (d.id, d.j, '"x"'); SELECT * FROM notes ORDER BY id
CREATE TABLE copied AS SELECT id, j, j->'a' AS a FROM docs; SELECT *, j IS NULL, a IS NULL FROM copied ORDER BY id

-- definitions
ALTER TABLE notes ALTER t TYPE jsonb USING to_jsonb(t); SELECT t FROM notes ORDER BY id
ALTER TABLE notes ALTER t TYPE jsonb USING t::jsonb; SELECT t FROM notes ORDER BY id
ALTER TABLE notes ALTER p TYPE jsonb; SELECT p FROM notes ORDER BY id
ALTER TABLE docs ALTER j TYPE text; SELECT j FROM docs ORDER BY id
ALTER TABLE docs ALTER j TYPE json; SELECT j::jsonb FROM docs ORDER BY id
ALTER TABLE docs RENAME j TO other; SELECT * FROM docs ORDER BY id
ALTER TABLE docs ADD a jsonb NOT NULL DEFAULT 'null', ADD b jsonb DEFAULT '"[1]"', ADD c jsonb DEFAULT 'null'::jsonb; INSERT INTO docs (id) VALUES (50); SELECT a, b, c FROM docs WHERE id IN (1, 50)
ALTER TABLE docs ADD a jsonb GENERATED ALWAYS AS (j->'a') STORED, ADD b boolean GENERATED ALWAYS AS (j IS NULL) STORED; SELECT a, b FROM docs ORDER BY id
DELETE FROM docs WHERE j IS NULL; ALTER TABLE docs ALTER j SET NOT NULL; SELECT count(*) FROM docs
ALTER TABLE docs ADD CHECK (j <> 'null')
ALTER TABLE notes ADD CHECK (jsonb_typeof(j) <> 'null'); INSERT INTO notes (id) VALUES (4)
ALTER TABLE notes ADD CHECK (j->'a' IS NULL); INSERT INTO notes VALUES (4, '{"a": null}')
CREATE UNIQUE INDEX ON notes ((j->'a')); INSERT INTO notes VALUES (4, '{"a": null}'), (5, '{"a": null, "b": 1}')
CREATE UNIQUE INDEX ON notes ((j->>'a')); INSERT INTO notes VALUES (4, '{"a": null}'), (5, '{"a": null, "b": 1}') RETURNING id
CREATE INDEX ON docs ((j->'a')); SELECT id FROM docs WHERE j->'a' = 'null' ORDER BY id
CREATE INDEX ON docs ((j->'a')); SELECT id FROM docs WHERE j->'a' IS NULL ORDER BY id
CREATE INDEX ON docs ((j->'a')); SELECT j->'a' FROM docs ORDER BY j->'a' LIMIT 3
CREATE INDEX ON docs (id) WHERE j IS NOT NULL; SELECT id FROM docs WHERE j IS NOT NULL AND id < 3 ORDER BY id
CREATE TABLE keyed (j jsonb PRIMARY KEY); INSERT INTO keyed VALUES ('null'), ('"null"'), ('"5"'), ('5'); SELECT j FROM keyed WHERE j IN ('null', '"5"') ORDER BY j
CREATE TABLE keyed (j jsonb PRIMARY KEY); INSERT INTO keyed VALUES ('null'), ('"null"'); SELECT j FROM keyed WHERE j = 'null'
CREATE TABLE child (j jsonb REFERENCES notes (j)); INSERT INTO child VALUES ('null')
CREATE TABLE child (j jsonb REFERENCES notes (j) ON UPDATE CASCADE); INSERT INTO child VALUES ('5'), ('[1]'); UPDATE notes SET j = 'null' WHERE id = 3; UPDATE notes SET j = '"[2]"' WHERE id = 2; SELECT j FROM child ORDER BY j
ALTER TABLE notes ALTER ja TYPE text[]; SELECT ja FROM notes ORDER BY id
ALTER TABLE notes ALTER ja TYPE jsonb USING to_jsonb(ja); SELECT ja FROM notes ORDER BY id
ALTER TABLE docs ALTER j TYPE jsonb[] USING ARRAY[j]; SELECT j FROM docs ORDER BY id
ALTER TABLE docs ALTER j TYPE integer USING j::integer
CREATE TABLE c (j jsonb DEFAULT '{"a": null}'::jsonb->'a', n int); INSERT INTO c (n) VALUES (1) RETURNING j
