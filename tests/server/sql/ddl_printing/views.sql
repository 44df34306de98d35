-- Queries for views. Each is declared in every dialect that accepts it.
SELECT id FROM race ORDER BY place LIMIT 1
SELECT id FROM race ORDER BY place DESC, id LIMIT 2
SELECT id, rank() OVER (ORDER BY place) AS r, lag(id) OVER w AS l FROM race WINDOW w AS (ORDER BY place DESC, id)
SELECT id, sum(id) OVER W AS s FROM race WINDOW w AS (ORDER BY place, id)
SELECT array_agg(id ORDER BY place, id) AS ids, string_agg(name, ',' ORDER BY place DESC, id) AS names FROM race
SELECT (array_agg(id ORDER BY id))[1] AS one FROM race
SELECT DISTINCT ON (team) team, id FROM race ORDER BY team, place, id
SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY place) AS p FROM race
SELECT laps[0] AS a, laps[1] AS b, laps[-1] AS c, laps[-2] AS d, laps[id] AS e, laps[id - 3] AS f FROM race
SELECT laps[1], tags[1], laps[1:2] AS part, (laps[1:2])[1] AS head FROM race
SELECT (string_to_array(name, 'n'))[1] AS a, (ARRAY[id, 7])[1] AS b, (laps || 5)[2] AS c FROM race
SELECT (ARRAY[7, 8, 9])[id] AS a, ('{4,5}'::int[])[1] AS b, (coalesce(laps, ARRAY[0, 0]))[1] AS c FROM race
SELECT (CASE WHEN id > 1 THEN laps END)[1] AS a, (SELECT laps FROM race WHERE id = 1)[1] AS b FROM race
SELECT (regexp_match(name, '(.)(.)'))[1] AS a FROM race
SELECT m[1] AS a FROM race, regexp_matches(name, '(.)(.)') AS m
SELECT l[1] AS a FROM (SELECT laps AS l FROM race) AS t
SELECT l[1] AS a FROM (SELECT laps FROM race) AS t (l)
WITH c AS (SELECT * FROM race) SELECT laps[1] AS a FROM c
WITH Best AS (SELECT id AS Nr FROM race) SELECT NR FROM BEST
WITH RECURSIVE c (n, a) AS (SELECT 1, ARRAY[5, 6] UNION ALL SELECT n + 1, a || a[1] FROM c WHERE n < 3) SELECT * FROM c
SELECT laps[1] AS a FROM base
SELECT * FROM base ORDER BY place, id LIMIT 1
SELECT * FROM race
SELECT race.*, 1 AS one FROM race
SELECT * EXCLUDE (laps, tags) FROM race
SELECT t.*, r.name FROM "Teams" t JOIN race r ON r.team = t.id
SELECT T.Id, TITLE FROM Teams t
SELECT "Title", "order" FROM "Teams" ORDER BY "Title" DESC LIMIT 1
SELECT "Title" AS "A b", id AS "select", "order" AS "Order" FROM "Teams" AS "T t" WHERE "T t".id > 0 ORDER BY "A b"
SELECT * FROM race NATURAL JOIN "Teams"
SELECT * FROM race JOIN "Teams" USING (id)
SELECT * FROM race FULL JOIN "Teams" USING (id)
SELECT id, name FROM race RIGHT JOIN "Teams" USING (id) WHERE id > 0
SELECT name, "Title" FROM race JOIN "Teams" ON team = "Teams".id
SELECT name, "Title" FROM race LEFT JOIN "Teams" ON team = "Teams".id AND place > 0
SELECT name FROM race WHERE EXISTS (SELECT * FROM "Teams" WHERE "Teams".id = team AND place > 0)
SELECT name FROM race WHERE team IN (SELECT id FROM "Teams" ORDER BY "Title" LIMIT 1)
SELECT name, (SELECT count(*) FROM "Teams" WHERE place > 1) AS n FROM race
SELECT to_json(t) AS doc FROM "Teams" t
SELECT id + 1 AS extra FROM race WHERE extra > 2
SELECT id * 2 AS twice FROM race WHERE twice > 2 ORDER BY twice + 1 DESC LIMIT 1
SELECT -id AS place FROM race ORDER BY place LIMIT 1
SELECT -id AS place FROM race ORDER BY race.place, id LIMIT 1
SELECT -id AS place FROM race ORDER BY place + 0, id LIMIT 1
SELECT team AS t, count(*) AS n FROM race GROUP BY t HAVING n > 0 ORDER BY t LIMIT 1
SELECT upper(name) AS name, count(*) FROM race GROUP BY name
SELECT 5 AS five, count(*) FROM race GROUP BY five
SELECT team, count(*) FROM race GROUP BY ALL
SELECT team, sum(place) AS place FROM race GROUP BY 1 ORDER BY 2, 1 LIMIT 1
SELECT team, sum(id) AS s FROM race GROUP BY ROLLUP (team)
SELECT sum(id) / count(*) AS mean, sum(place) / 4 AS part FROM race
SELECT round(id) / 2 AS half, floor(place) / 2 AS low FROM race
SELECT place FROM race UNION SELECT id FROM "Teams" ORDER BY place LIMIT 1
(SELECT place AS p FROM race ORDER BY 1 LIMIT 1) UNION ALL (SELECT team FROM race ORDER BY 1 DESC LIMIT 1)
VALUES (1, 'a'), (NULL, 'b') ORDER BY 1 LIMIT 1
SELECT * FROM (VALUES (1, ARRAY[1, 2]), (2, ARRAY[3, 4])) AS v (n, a) WHERE a[1] > 1
SELECT * FROM (SELECT id, place FROM race)
SELECT id, lap FROM race, unnest(laps) AS lap
SELECT race.id, u.* FROM race, unnest(laps) WITH ORDINALITY AS u (lap, nr)
SELECT * FROM generate_series(1, 3) AS g
SELECT r.id, b.n FROM race r, LATERAL (SELECT r.laps[1] AS n) AS b
SELECT id, e ->> 'sku' AS sku FROM race, jsonb_array_elements(doc -> 'items') AS e
SELECT id, e.sku FROM race, jsonb_array_elements(doc.items) AS e WHERE e.n > 1
SELECT id, doc.city, doc['size'] AS size, doc -> 'items' -> 0 ->> 'sku' AS sku FROM race
SELECT id, doc['items'][0]['n'] AS n FROM race
SELECT id FROM race WHERE doc.size > 2
SELECT id FROM race WHERE doc.city = 'Ulm' OR doc.size IN (1, 9)
SELECT id FROM race WHERE doc.city <> 'Ulm'
SELECT id FROM race WHERE doc -> 'city' = '"Ulm"'
SELECT id FROM race WHERE doc -> 'city' IS NULL
SELECT id FROM race WHERE doc.city IS MISSING
SELECT id FROM race WHERE doc.open AND doc.city LIKE 'U%'
SELECT id, doc.size + 1 AS next, upper(doc.city) AS city, doc.city || '!' AS loud, abs(doc.size) AS a FROM race
SELECT id, coalesce(doc.size, 0) AS size, (doc.size)::int AS n, (doc ->> 'size')::int AS m FROM race
SELECT sum(doc.size) AS total, count(doc.city) AS cities FROM race
SELECT id FROM race WHERE doc @> '{"city": "Ulm"}' OR doc @> {"size": 9}
SELECT {"id": (id), "l": [(place), 1]} AS o, [1, 2] AS l FROM race
SELECT id FROM race WHERE laps = [10, 20] OR id = ANY ([2, 9]) OR laps @> [50]
SELECT id FROM race WHERE laps = '{10,20}' OR 'c' = ANY (tags) OR id = '3'
SELECT day - DATE '2020-01-01' AS d FROM race WHERE id < 0
SELECT id FROM race WHERE day - DATE '2020-01-01' > 3
SELECT id FROM race WHERE day - DATE '2020-01-01' > 3d
SELECT day::text AS a, 'on ' || day AS b, concat(day, '!') AS c FROM race
SELECT id FROM race WHERE at > TIMESTAMP '2020-01-02 00:00:00' AND at + 36h > day + INTERVAL '1 month' - INTERVAL '30 days'
SELECT extract(hour FROM at AT TIME ZONE 'Europe/Berlin') AS h FROM race
SELECT extract(year FROM day) AS y, to_char(at, 'HH24') AS h, day < current_date AS past FROM race
SELECT name::char AS c, name::varchar(2) AS v, place::numeric(5, 1) AS n, id::text AS t FROM race
SELECT 1e3 / 7 AS f, 1.50 AS d, -2 ^ 2 AS p, - id AS m, id - -1 AS n, (id + 1) * 2 AS o, id - (1 - id) AS q FROM race
SELECT length(x'00ff') AS n, e'a\nb\\' AS t, 'it''s' AS q
SELECT id FROM race WHERE name ^= 'a' OR name ~ ('^b' || 'e') OR name NOT ILIKE '%Y' AND NOT place IS NULL
SELECT id FROM race WHERE (team, place) > (1, 0) OR place BETWEEN 1 AND 2 OR (place > 4) IS NOT TRUE
SELECT trim(name), position('n' IN name), substring(name FROM 2), id::bigint FROM race
SELECT id << 31 AS big FROM race
SELECT id, row_number() OVER (ORDER BY place, id) AS n FROM race ORDER BY n LIMIT 1 OFFSET 1
SELECT key, value FROM settings WHERE value > 'a' ORDER BY value LIMIT 1
SELECT id FROM race WHERE doc -> 'size' = '3' OR doc -> 'city' = 'Bern'
SELECT laps[2:] AS a, laps[1 : id] AS b, (day - DATE '2020-01-01')::int AS days FROM race
SELECT id, name SIMILAR TO 'a%' AS s, trim(BOTH 'a' FROM name) AS t, overlay(name PLACING 'x' FROM 1) AS o FROM race
SELECT id, ~ id + 1 AS n, id & 1 AS a, name IS DISTINCT FROM 'ann' AS d, make_interval(days => id) > '2 days' AS i FROM race
SELECT team, place, count(*) FILTER (WHERE id > 1) AS n FROM race GROUP BY GROUPING SETS ((team), (place), ())
SELECT id FROM race ORDER BY team FETCH FIRST 1 ROWS WITH TIES
SELECT id, max(place) OVER (ORDER BY team, id ROWS BETWEEN 1 PRECEDING AND CURRENT ROW) AS m FROM race
SELECT ARRAY(SELECT id FROM race ORDER BY place, id) AS ids, (ARRAY(SELECT id FROM race ORDER BY id))[1] AS one
SELECT id, row_number() OVER (ORDER BY place, id) AS n FROM race QUALIFY n = 1
SELECT x.* FROM race, jsonb_to_recordset(doc -> 'items') AS x (sku text, n int)
SELECT id, CASE doc.city WHEN 'Ulm' THEN 1 ELSE 0 END AS c, CASE WHEN id > 1 THEN doc.size ELSE 0 END AS s FROM race
SELECT id, doc.size BETWEEN 1 AND 3 AS b, 2 < doc.size AS l, 'Ulm' = doc.city AS e FROM race
SELECT max(doc.size) AS most FROM race
SELECT id FROM race ORDER BY doc.size DESC, id LIMIT 1
SELECT a.id, b.id AS other FROM race a JOIN (race b JOIN "Teams" t ON t.id = b.team) ON a.place = b.id
SELECT jsonb_build_object('d', day, 'n', name) AS o, jsonb_typeof(doc -> 'city') AS t FROM race WHERE id <> 2
