"""Made by tools/make_grammar.py from the comments in grammar/kvql.lark. Never edit."""

# rule: (its forms, one a line; what it does; an example)
STATEMENTS = {
    "put": (
        "PUT k v [, k2 v2 …] [TTL 60s]",
        'Insert one or more pairs. If any of the keys is already in use, nothing is inserted and you get the error "key already exists". Add a TTL (time to live) to make the pairs expire after that duration.',
        "PUT apples 5, pears 7;",
    ),
    "upsert": (
        "UPSERT k v [, k2 v2 …] [TTL 60s]",
        "Insert pairs, replacing any that already exist. If you don't specify a TTL, the namespace's default_ttl applies, and if there is none, the pair never expires. To increment a counter, use UPSERT visits (coalesce(value, 0) + 1). In this expression, value is the old value, or NULL if the key is new.",
        "UPSERT apples 6;",
    ),
    "update_key": (
        "UPDATE k v",
        'Replace the value of an existing key, keeping its TTL. If the key is missing, you get the error "key does not exist". You can compute the new value from the old one, as in UPDATE visits (value + 1).',
        "PUT apples 5;\nUPDATE apples (value + 1);",
    ),
    "get": (
        "GET k [, k2 …]",
        'Look up pairs by key. If a key is missing, you get the error "key does not exist".',
        "PUT apples 5;\nGET apples;",
    ),
    "has": (
        "HAS k [, k2 …]",
        "Check whether each of the keys exists. If the namespace doesn't exist, you get an error.",
        "HAS apples, pears;",
    ),
    "delete_keys": (
        "DELETE k [, k2 …]",
        'Delete pairs by key, and show what was deleted. If any of the keys is missing, nothing is deleted and you get the error "key does not exist".',
        "PUT apples 5;\nDELETE apples;",
    ),
    "count": (
        "COUNT [FROM ns] [LIKE pattern]",
        "Count the pairs in a namespace. Add LIKE to count only the keys that match a pattern. If the namespace doesn't exist, you get an error.",
        "COUNT LIKE 'user:%';",
    ),
    "show_keys": (
        "SHOW KEYS [FROM ns] [LIKE pattern] [LIMIT n]",
        "List keys in sorted order.",
        "SHOW KEYS LIKE 'user:%' LIMIT 10;",
    ),
    "show_data": (
        "SHOW DATA [FROM ns] [LIKE pattern] [LIMIT n]",
        "List keys and their values, sorted by key.",
        "SHOW DATA LIMIT 10;",
    ),
    "show_namespaces": (
        "SHOW NAMESPACES",
        "List the namespaces that you can read, with the owner and the number of pairs in each.",
        "SHOW NAMESPACES;",
    ),
    "show_tables": ("SHOW TABLES", "List the namespaces, tables and views that you can read.", "SHOW TABLES;"),
    "use": (
        "USE ns",
        "Set the current namespace for this session. If the namespace doesn't exist yet, the first PUT creates it.",
        "USE shop;",
    ),
    "rename_key": (
        "RENAME KEY k TO new",
        'Rename a key, keeping its value and TTL. If the new key is already in use, you get the error "key already exists".',
        "PUT apples 5;\nRENAME KEY apples TO fruit;",
    ),
    "expire": (
        "EXPIRE k 60s",
        'Set a pair\'s TTL (time to live), so that it expires after the given duration. If the key is missing, you get the error "key does not exist".',
        "PUT token abc;\nEXPIRE token 15m;",
    ),
    "persist": (
        "PERSIST k",
        'Remove a pair\'s TTL (time to live), so that it never expires. If the key is missing, you get the error "key does not exist".',
        "PUT token abc TTL 15m;\nPERSIST token;",
    ),
    "push": (
        "PUSH k v [, …]",
        "Append items to the list k, creating the list if it doesn't exist. To read the items with SELECT, use MEMBERS OF.",
        'PUSH mail {"to": "ann"}, {"to": "bob"};',
    ),
    "pop": (
        "POP k [WAIT 5s]",
        "Remove and return the first item of the list k. If the list is empty, no row is returned. Add WAIT 5s to wait up to five seconds for an item. You can't use WAIT in a transaction.",
        'PUSH mail {"to": "ann"};\nPOP mail WAIT 5s;',
    ),
    "take": (
        "TAKE FROM q [FOR 30s] [WAIT 5s]",
        "Take the job that has been due the longest, and return its id, job and tries columns. The job is hidden from other workers for 30 seconds, or for the duration that you specify with FOR. Delete the job's row when the work is done. Add WAIT 5s to wait up to five seconds for a job.",
        "CREATE QUEUE jobs;\nTAKE FROM jobs FOR 1m;",
    ),
    "select": (
        "SELECT [DISTINCT [ON (e, …)]] * [EXCLUDE (column, …)] | ns.* | value.* | e [[AS] name] [, …] [FROM source [, …] [[LEFT] JOIN source ON e …]] [WHERE e] [GROUP BY e, … | ALL] [HAVING e] [WINDOW w AS (…)] [QUALIFY e] [ORDER BY e [DESC], …] [LIMIT n] [OFFSET n]\nSELECT … UNION | INTERSECT | EXCEPT [ALL] SELECT …\nWITH [RECURSIVE] name [(column, …)] AS (SELECT …) [, …] SELECT …\nVALUES (e, …) [, …]",
        "Search, join, group and sort data. A source can be a namespace, view, subquery, WITH query, or a function such as unnest(items). In the shell and in scripts, it can also be a file, as in FROM 'sales.csv'. SELECT value.* returns one column for each field. To read an earlier state, add AS OF REVISION n or AS OF TIMESTAMP t after the source. FROM HISTORY OF ns returns past changes, with the kind of each change in key.event. FROM t TABLESAMPLE BERNOULLI (10) reads a random 10% of the rows. FROM MEMBERS OF ns returns the members of lists, sets and other collections, with the columns key, member, score and value.",
        'PUT ann {"age": 41, "city": "Ulm"}, bob {"age": 25, "city": "Bonn"};\nSELECT key, age WHERE city = \'Ulm\' AND age > 30;\nSELECT city, count(*) GROUP BY city;',
    ),
    "from_first": (
        "FROM source [WHERE e] [ORDER BY e [DESC], …] [LIMIT n] [OFFSET n]",
        "Show all the columns of a namespace or file. This is short for SELECT * FROM source.",
        "INSERT INTO stock VALUES ('apples', 5);\nFROM stock;",
    ),
    "summarize": (
        "SUMMARIZE ns | 'file' | SELECT …",
        "Show each column's type, percentage of NULLs, minimum, maximum and number of distinct values. This statement reads every row.",
        'INSERT INTO people VALUES (\'ann\', {"age": 41}), (\'bob\', {"age": 25, "city": "Bonn"});\nSUMMARIZE people;',
    ),
    "insert": (
        "INSERT [INTO ns] [(key, value [, key.ttl])] VALUES (e, e), … | SELECT … [TTL d] [ON CONFLICT [(column | e, …)] DO NOTHING | DO UPDATE SET col = e] [RETURNING …]",
        "Insert pairs, or the rows returned by a query. Use ON CONFLICT to skip or update pairs that already exist. In DO UPDATE, EXCLUDED.value is the value that you tried to insert. To add members to collections, use INSERT INTO MEMBERS OF ns (key, key.type, member, score, value). For the current namespace, you can shorten this to INSERT MEMBERS (…).",
        "INSERT INTO stock VALUES ('apples', 5), ('pears', 3 + 4);\nINSERT INTO orders VALUES ('o1', {\"customer\": \"Ann\", \"total\": 12.50});",
    ),
    "merge": (
        "MERGE INTO ns [[AS] a] USING source ON e WHEN [NOT] MATCHED [AND e] THEN action [WHEN …]",
        "Update, delete or insert rows in a table, depending on whether they match the rows of a source. The action after THEN can be UPDATE SET …, DELETE, INSERT [(column, …)] VALUES (…) or DO NOTHING.",
        "INSERT INTO stock VALUES ('pears', 1);\nMERGE INTO stock USING (VALUES ('pears')) AS sold (name) ON stock.key = sold.name WHEN MATCHED THEN DELETE;",
    ),
    "update": (
        "UPDATE ns [[AS] a] [SET value = e, …] [REMOVE path, …] [FROM source] [WHERE e] [BATCHES [OF n]] [RETURNING [OLD.|NEW.]col …]",
        "Change the matching pairs atomically. You can set value, key.ttl, or JSON fields, as in address.city = 'Ulm' or tags[0] = 'new'. REMOVE deletes fields and array items. SET items[*].qty = 0 changes every item of an array, while SET i.qty = 0 FOR i IN items WHEN i.qty < 0 END changes only the matching items. Use BATCHES to split a large update into several commits, and FROM to join other tables. If there is no WHERE clause, an alias must be introduced with AS, as in UPDATE shop AS s. To change the members of collections, use UPDATE MEMBERS OF ns.",
        "INSERT INTO people VALUES ('ann', {\"city\": \"Bonn\"});\nUPDATE people SET city = 'Ulm' WHERE city = 'Bonn';",
    ),
    "delete": (
        "DELETE FROM ns [[AS] a] [USING source] [WHERE e] [BATCHES [OF n]] [RETURNING …]",
        "Delete the matching pairs atomically. Use BATCHES to split a large delete into several commits, and USING to join other tables. If there is no WHERE clause, an alias must be introduced with AS, as in DELETE FROM shop AS s. To delete members of collections, use DELETE FROM MEMBERS OF ns.",
        "INSERT INTO stock VALUES ('pears', 0);\nDELETE FROM stock WHERE value = 0;",
    ),
    "purge_rows": (
        "PURGE FROM ns WHERE e",
        "Permanently erase the matching pairs and all their earlier versions, both from the history and from every file of the store. This cannot be undone. Pairs that were already deleted are also erased if their last version matches. Unrelated pairs keep their history.",
        "INSERT INTO people VALUES ('ann', 'ann@example.com');\nPURGE FROM people WHERE key = 'ann';",
    ),
    "truncate": (
        "TRUNCATE [NAMESPACE] ns [, …] [RESTART IDENTITY] [CASCADE]",
        "Delete all the pairs in a namespace. RESTART IDENTITY resets a table's sequences. CASCADE also empties any tables that reference a truncated table through a foreign key.",
        "INSERT INTO stock VALUES ('pears', 0);\nTRUNCATE NAMESPACE stock;",
    ),
    "begin": (
        "BEGIN [READ ONLY]",
        "Start a transaction. Other sessions see none of its changes until you commit, and then see all of them at once.",
        "BEGIN;\nPUT apples 5;\nCOMMIT;",
    ),
    "commit": ("COMMIT", "End the transaction and save its changes.", "BEGIN;\nPUT apples 5;\nCOMMIT;"),
    "rollback": (
        "ROLLBACK [TO [SAVEPOINT] s]",
        "End the transaction and discard its changes. ROLLBACK TO discards only the changes made since a savepoint, and leaves the transaction open.",
        "BEGIN;\nPUT apples 5;\nROLLBACK;",
    ),
    "savepoint": (
        "SAVEPOINT s",
        "Mark a point in the transaction that you can return to with ROLLBACK TO.",
        "BEGIN;\nPUT apples 5;\nSAVEPOINT fruit;\nDELETE apples;\nROLLBACK TO fruit;\nCOMMIT;",
    ),
    "release": (
        "RELEASE [SAVEPOINT] s",
        "Remove a savepoint and all later savepoints, keeping the changes made since then.",
        "BEGIN;\nSAVEPOINT fruit;\nPUT apples 5;\nRELEASE fruit;\nCOMMIT;",
    ),
    "assert": (
        "ASSERT e [, 'message']",
        "Raise an error unless the expression is true. The expression can contain subqueries.",
        "ASSERT (SELECT count(*)) < 1000, 'too many pairs';",
    ),
    "watch": (
        "WATCH [[MEMBERS OF] ns] [WHERE e] [WITH INITIAL] [FROM REVISION n]",
        "Show changes as they happen, until you cancel the statement. WITH INITIAL shows the existing pairs first. FROM REVISION resumes an earlier watch without missing any changes. To run other statements while you watch, open a second shell.",
        "WATCH WHERE value > 10 WITH INITIAL;",
    ),
    "restore": (
        "RESTORE k [, …] AS OF REVISION n | TIMESTAMP t\nRESTORE FROM ns [WHERE e] AS OF REVISION n | TIMESTAMP t [BATCHES [OF n]]",
        "Restore pairs to an earlier state, as in RESTORE FROM orders AS OF TIMESTAMP '5 minutes ago'. The changes are made in a new commit. Pairs that didn't exist at that time are deleted. WHERE selects a pair if either its earlier or its current state matches. To list the earlier states and their revisions, run SELECT key, key.event, key.revision, value FROM HISTORY OF orders.",
        "PUT apples 5;\nLET before = now();\nUPDATE apples 500;\nRESTORE apples AS OF TIMESTAMP :before;",
    ),
    "show_history": (
        "SHOW HISTORY [VERBOSE] [OF ns] [WHERE e] [LIMIT n]",
        "List commits, newest first. Each row shows the revision, time, user, changes to each table, comment and statements. VERBOSE adds the application, session and system_user columns. You can filter on any of these columns, and on the row counts inserted, updated, deleted, expired and erased. To find the commits that changed one row, filter on its key, as in WHERE key = 'apples' or OF orders WHERE id = 2. To undo a commit, use RESTORE REVISION. To group or join the rows, use the statement as a table: SELECT … FROM (SHOW HISTORY VERBOSE) AS h.",
        "SHOW HISTORY LIMIT 20;\nSHOW HISTORY WHERE deleted > 100 AND time > now() - 3d;\nSHOW HISTORY VERBOSE WHERE application = 'shop 2.1';",
    ),
    "show_diff": (
        "SHOW DIFF [VERBOSE] FROM ns [AS OF …] [TO ns2 [AS OF …]] [LIKE pattern] [LIMIT n]\nSHOW DIFF [VERBOSE] REVISION n [TO m] [WHERE e] [LIMIT n]\nSHOW DIFF [VERBOSE] REVISION WHERE e [LIMIT n]\nSHOW DIFF [VERBOSE] TRANSACTION [LIMIT n]",
        "Compare two states, and list each path or member that differs. If you omit TO, the first state is compared with the current one. SHOW DIFF REVISION compares the states before and after the given commits, across all the namespaces that you can read. WHERE selects commits, as in SHOW HISTORY, and leaves out the changes of all others. SHOW DIFF TRANSACTION shows the uncommitted changes of the current transaction. VERBOSE adds rows for changed expiry times and definitions. To filter or count the rows, use the statement as a table: SELECT … FROM (SHOW DIFF REVISION 8) AS d.",
        'PUT web {"port": 80};\nUPDATE web {"port": 8443};\nLET release = (SELECT key.revision WHERE key = \'web\');\nSHOW DIFF REVISION :release;',
    ),
    "restore_revision": (
        "RESTORE REVISION n [TO m] [WHERE e] [COUNTERS (t.c [, …])] [ON CONFLICT MERGE | KEEP LATER | DO NOTHING | DO UPDATE]\nRESTORE REVISION WHERE e [COUNTERS …] [ON CONFLICT …]",
        "Undo commit n, or commits n to m, across all namespaces. The undo is saved as a single new commit. WHERE selects which commits to undo, as in SHOW HISTORY. Without a revision, it searches the whole history. If a value has changed again since then, the undo fails unless you add ON CONFLICT. MERGE keeps a later SET total = 6, and reapplies a later SET total = total + 1 to the restored value. KEEP LATER keeps every value that was changed later. DO NOTHING skips conflicting rows, and DO UPDATE overwrites the later changes. COUNTERS subtracts the amounts that the commits added to the listed columns. Use DRY RUN to preview the result.",
        "PUT apples 5;\nUPDATE apples 500;\nLET mistake = (SELECT key.revision WHERE key = 'apples');\nRESTORE REVISION :mistake;",
    ),
    "explain": (
        "EXPLAIN [ANALYZE] statement",
        "Show the query plan, which describes how a statement reads its data. EXPLAIN ANALYZE also runs the statement and shows how long each stage took.",
        "EXPLAIN SELECT key WHERE key ^= 'user:';",
    ),
    "dry_run": (
        "DRY RUN write\nDRY RUN ALTER TABLE …",
        "Show what a write would change, without changing anything.",
        "INSERT INTO stock VALUES ('pears', 0);\nDRY RUN DELETE FROM stock WHERE value = 0;",
    ),
    "check_access": (
        "CHECK ACCESS [AS u] statement",
        "Show whether you are allowed to run a statement, and which grant allows it. Administrators can add AS to check another user's permissions.",
        "CHECK ACCESS PUT apples 5;",
    ),
    "create_namespace": (
        "CREATE NAMESPACE [IF NOT EXISTS] n [(field type [NOT NULL] [DEFAULT e], …)] [WITH (values, keys, default_ttl, history, …)]",
        "Create a namespace. You can optionally declare its fields and specify its settings.",
        "CREATE NAMESPACE people (name TEXT, age INTEGER) WITH (history = '7d');",
    ),
    "alter_namespace": (
        "ALTER NAMESPACE n SET (setting = value, …)\nALTER NAMESPACE n OWNER TO u\nALTER NAMESPACE n ADD [COLUMN] [IF NOT EXISTS] field type [NOT NULL] [DEFAULT e] [, ADD …]",
        "Change a namespace's settings, transfer it to another owner, or declare more fields. To reset a setting to its default, set it to NULL.",
        "CREATE NAMESPACE people;\nALTER NAMESPACE people SET (default_ttl = '30d', history = '7d');",
    ),
    "drop_namespace": (
        "DROP NAMESPACE [IF EXISTS] n [PURGE]",
        "Delete a namespace and all its pairs. You can bring it back with RESTORE NAMESPACE, unless you add PURGE.",
        "CREATE NAMESPACE people;\nDROP NAMESPACE people;",
    ),
    "restore_namespace": (
        "RESTORE NAMESPACE n [AS m]",
        "Restore a dropped namespace. This is possible for as long as the namespace kept its history: with 7 days of history, you have 7 days after the DROP. Use AS to restore it under a different name.",
        "CREATE NAMESPACE people;\nDROP NAMESPACE people;\nRESTORE NAMESPACE people;",
    ),
    "describe": (
        "DESCRIBE [SELECT * FROM] n | 'file'",
        "Show a namespace's owner, fields, indexes and settings, and how far back its history goes. If the namespace contains pairs, the result also includes their number, and the types and typical values of their fields. The types and values are estimated from a sample. For a file, DESCRIBE shows the columns, their types and the number of rows.",
        "INSERT INTO people VALUES ('ann', {\"age\": 41});\nDESCRIBE people;",
    ),
    "show_create": (
        "SHOW CREATE TABLE | VIEW | NAMESPACE n",
        "Show the statements that would recreate a table, view or namespace, including its constraints, indexes, settings and comments.",
        "CREATE TABLE people (id SERIAL PRIMARY KEY, name TEXT NOT NULL);\nSHOW CREATE TABLE people;",
    ),
    "create_index": (
        "CREATE INDEX [IF NOT EXISTS] [i] ON n (field [, field …]) [WHERE e]\nCREATE UNIQUE INDEX [IF NOT EXISTS] [i] ON n (field [, field …]) [WHERE e]",
        "Create an index, so that queries can find pairs by their fields without reading the whole namespace. A unique index also prevents two pairs from having the same values in those fields.",
        'INSERT INTO people VALUES (\'ann\', {"email": "ann@example.com"});\nCREATE UNIQUE INDEX ON people (email);',
    ),
    "drop_index": (
        "DROP INDEX [IF EXISTS] i [ON n]",
        "Remove an index. The data is not affected.",
        "CREATE NAMESPACE people;\nCREATE INDEX by_age ON people (age);\nDROP INDEX by_age ON people;",
    ),
    "create_user": (
        "CREATE USER u PASSWORD 'p'",
        "Create a user. Only administrators can manage users and roles.",
        "CREATE USER ann PASSWORD 'correct horse battery staple';",
    ),
    "alter_user": (
        "ALTER USER u PASSWORD 'p'\nALTER USER u SET (memory = '256MB', statements_per_second = 100)\nALTER USER u NOLOGIN\nALTER USER u LOGIN",
        "Change a user's password or limits. Any user can change their own password. Changing a password logs the user out of every client except the one that made the change. NOLOGIN ends all the user's sessions and rejects new ones, until you run LOGIN.",
        "CREATE USER ann PASSWORD 'correct horse battery staple';\nALTER USER ann SET (statements_per_second = 100);",
    ),
    "accept_changes": (
        "ALTER USER u ACCEPT CHANGES [UNTIL REVISION n]",
        "Mark a user's commits as reviewed, so that they no longer count towards `max_unreviewed_rows`. UNTIL REVISION accepts only the commits up to and including that revision.",
        "CREATE USER agent PASSWORD 'correct horse battery staple';\nALTER USER agent SET (max_unreviewed_rows = 1000);\nALTER USER agent ACCEPT CHANGES;",
    ),
    "drop_user": (
        "DROP USER [IF EXISTS] u",
        "Remove a user and their privileges. This fails if the user still owns any namespaces, schemas or types.",
        "CREATE USER ann PASSWORD 'correct horse battery staple';\nDROP USER ann;",
    ),
    "create_role": (
        "CREATE ROLE r",
        "Create a role, which is a named set of privileges that you can grant to users.",
        "CREATE ROLE sales;",
    ),
    "drop_role": (
        "DROP ROLE [IF EXISTS] r",
        "Remove a role. Its members lose the privileges that they had through it.",
        "CREATE ROLE sales;\nDROP ROLE sales;",
    ),
    "grant": (
        "GRANT READ|WRITE|ADMIN [, …] ON NAMESPACE n|* [WHERE KEY LIKE 'pre%'] TO u|r\nGRANT r TO u",
        "Grant privileges on a namespace to a user or role, or grant a role to a user. WRITE includes READ. ADMIN includes WRITE, and also allows ALTER, TRUNCATE, DROP and GRANT. Add WHERE KEY to limit the privileges to keys with a given prefix. Use * to grant them on all namespaces.",
        "CREATE NAMESPACE orders;\nCREATE ROLE sales;\nGRANT READ ON NAMESPACE orders TO sales;",
    ),
    "revoke": (
        "REVOKE READ|WRITE|ADMIN [, …] ON NAMESPACE n|* [WHERE KEY LIKE 'pre%'] FROM u|r\nREVOKE r FROM u",
        "Revoke privileges or a role. When you revoke a privilege on a specific namespace, a notice warns you if the user still has it in another way, such as through a role.",
        "CREATE NAMESPACE orders;\nCREATE ROLE sales;\nGRANT READ ON NAMESPACE orders TO sales;\nREVOKE READ ON NAMESPACE orders FROM sales;",
    ),
    "show_users": (
        "SHOW USERS",
        "List the users. Administrators see all users, and other users see only themselves.",
        "SHOW USERS;",
    ),
    "show_roles": (
        "SHOW ROLES",
        "List roles and their members. Unless you are an administrator, you see only your own memberships.",
        "SHOW ROLES;",
    ),
    "show_grants": (
        "SHOW GRANTS [FOR u]",
        "List the privileges granted to you, and all grants on the namespaces where you have ADMIN. Add FOR to show only one user or role. Administrators see all grants.",
        "SHOW GRANTS;",
    ),
    "show_sessions": (
        "SHOW SESSIONS",
        "List the open sessions, and the kind of statement that each one is running.",
        "SHOW SESSIONS;",
    ),
    "show_status": (
        "SHOW STATUS",
        "Show the server's statistics on statements, execution times, commits and memory. Only administrators can run this statement.",
        "SHOW STATUS;",
    ),
    "show_settings": (
        "SHOW SETTINGS",
        "List the server's settings, where each value comes from, and whether it can be reloaded with SIGHUP. Only administrators can run this statement.",
        "SHOW SETTINGS;",
    ),
    "cancel": (
        "CANCEL s",
        "Cancel a session's running statements, and roll back its open transactions. Use SHOW SESSIONS to find the session's number.",
        "SHOW SESSIONS;\nCANCEL 7;",
    ),
    "rotate_key": (
        "ALTER SYSTEM ROTATE KEY",
        "Replace the key that signs access tokens, which clients use to prove that they have logged in. KVQL's own clients get new tokens automatically. Only administrators can run this statement.",
        "ALTER SYSTEM ROTATE KEY;",
    ),
    "vacuum": (
        "VACUUM",
        "Rewrite the store's files immediately. This removes old values from disk if they are no longer part of the history.",
        "VACUUM;",
    ),
    "create_table": (
        "CREATE TABLE [IF NOT EXISTS] t (column type [NOT NULL] [DEFAULT e] [constraint], … [, constraint …]) [WITH (…)]\nCREATE TABLE [IF NOT EXISTS] t AS SELECT … | FROM source",
        "Create a table, which is a namespace with declared columns. The available constraints are PRIMARY KEY, UNIQUE, CHECK (e) and REFERENCES t.",
        "CREATE TABLE users (id SERIAL PRIMARY KEY, email TEXT UNIQUE);",
    ),
    "alter_table": (
        "ALTER TABLE [IF EXISTS] t ADD column type … | ADD constraint | DROP [CONSTRAINT] name [CASCADE] [, …]\nALTER TABLE t ALTER column TYPE type [USING e] | SET DEFAULT e | DROP DEFAULT | SET NOT NULL | DROP NOT NULL\nALTER TABLE t RENAME [column] TO name | SET SCHEMA s",
        "Change a table's columns, constraints or name.",
        "CREATE TABLE users (name TEXT);\nALTER TABLE users ADD UNIQUE (name);",
    ),
    "drop_table": (
        "DROP TABLE | [MATERIALIZED] VIEW | SEQUENCE [IF EXISTS] name [, …] [CASCADE]",
        "Remove tables, views or sequences. CASCADE also removes dependent views, foreign keys and column defaults.",
        "DROP TABLE IF EXISTS order_items;",
    ),
    "drop_absent": (
        "DROP TRIGGER | FUNCTION | PROCEDURE | DOMAIN | … IF EXISTS name …",
        "Do nothing, apart from printing a notice. These statements are accepted for compatibility, although KVQL has no triggers, stored functions or domains.",
        "DROP FUNCTION IF EXISTS total(integer);",
    ),
    "create_view": (
        "CREATE [OR REPLACE] VIEW v [(column, …)] AS SELECT … [WITH [LOCAL | CASCADED] CHECK OPTION]",
        "Save a query under a name. If you add CHECK OPTION, a write through the view fails when the new row wouldn't appear in the view.",
        "CREATE VIEW answer AS SELECT 42 AS n;",
    ),
    "create_materialized_view": (
        "CREATE MATERIALIZED VIEW [IF NOT EXISTS] v [(column, …)] AS SELECT … [WITH [NO] DATA]",
        "Store the result of a query in a read-only table, which you can update with REFRESH. Add WITH NO DATA to create the view without running the query.",
        "CREATE MATERIALIZED VIEW answer AS SELECT 42 AS n;",
    ),
    "refresh_view": (
        "REFRESH MATERIALIZED VIEW [CONCURRENTLY] v [WITH [NO] DATA]",
        "Update a materialized view by running its query again. CONCURRENTLY writes only the rows that have changed, and requires a unique index on the view.",
        "CREATE MATERIALIZED VIEW clock AS SELECT now() AS at;\nREFRESH MATERIALIZED VIEW clock;",
    ),
    "create_queue": (
        "CREATE QUEUE [IF NOT EXISTS] q",
        "Create a job queue, which is a table with the columns id, job, due, tries, max_tries and error. Use INSERT to add a job, and TAKE to claim one for a worker.",
        "CREATE QUEUE jobs;",
    ),
    "create_sequence": (
        "CREATE SEQUENCE [IF NOT EXISTS] s [START n] [INCREMENT n] [MINVALUE n] [MAXVALUE n] [CYCLE] [OWNED BY t.column]",
        "Create a sequence, which generates a new number each time you call nextval('s').",
        "CREATE SEQUENCE invoices START 1000;",
    ),
    "alter_sequence": (
        "ALTER SEQUENCE [IF EXISTS] s RESTART [n] | RENAME TO name | option …",
        "Change a sequence. The options are the same as for CREATE SEQUENCE.",
        "CREATE SEQUENCE invoices;\nALTER SEQUENCE invoices RESTART 1000;",
    ),
    "comment_on": (
        "COMMENT ON TABLE | VIEW | SEQUENCE | INDEX | SCHEMA | TYPE name | COLUMN t.column | CONSTRAINT c ON t | INDEX i ON t IS 'text' | NULL",
        "Attach a comment to a table, column or other object.",
        "CREATE TABLE users (name TEXT);\nCOMMENT ON COLUMN users.name IS 'as in the passport';",
    ),
    "set_constraints": (
        "SET CONSTRAINTS ALL | name [, …] DEFERRED | IMMEDIATE",
        "Choose when the current transaction checks DEFERRABLE constraints. DEFERRED checks them at COMMIT, and IMMEDIATE checks them after each statement.",
        "BEGIN;\nSET CONSTRAINTS ALL DEFERRED;\nCOMMIT;",
    ),
    "lock": (
        "LOCK TABLE t [, …] [IN mode MODE] [NOWAIT]",
        "Lock tables until the end of the transaction. In the default mode, other writers have to wait. With NOWAIT, the statement raises an error (55P03) instead of waiting for the lock.",
        "BEGIN;\nCREATE TABLE stock (n INTEGER);\nLOCK TABLE stock IN EXCLUSIVE MODE;\nCOMMIT;",
    ),
    "pragma": (
        "PRAGMA foreign_keys = OFF | ON\nPRAGMA rules = postgres | sqlite | kvql",
        "Change how later statements are run. After PRAGMA foreign_keys = OFF, foreign keys are checked only at COMMIT. PRAGMA rules sets the SQL dialect for the rest of a script.",
        "PRAGMA foreign_keys = OFF;",
    ),
    "create_schema": (
        "CREATE SCHEMA [IF NOT EXISTS] s [AUTHORIZATION u]",
        "Create a schema, which is a group of tables, views, sequences and types. To refer to an object in a schema, prefix it with the schema's name, as in sales.orders.",
        "CREATE SCHEMA sales;\nCREATE TABLE sales.orders (id INTEGER);",
    ),
    "alter_schema": (
        "ALTER SCHEMA s RENAME TO name | OWNER TO u",
        "Change a schema's name or owner.",
        "CREATE SCHEMA sales;\nALTER SCHEMA sales RENAME TO trade;",
    ),
    "drop_schema": (
        "DROP SCHEMA [IF EXISTS] s [, …] [CASCADE] [PURGE]",
        "Remove schemas. CASCADE also removes the objects in them, and any views and columns elsewhere that depend on those objects.",
        "DROP SCHEMA IF EXISTS sales CASCADE;",
    ),
    "grant_schema": (
        "GRANT USAGE|CREATE|ALL [, …] ON SCHEMA s TO u|r|PUBLIC\nGRANT READ|WRITE|ADMIN|ALL [, …] ON ALL TABLES IN SCHEMA s TO u|r",
        "Grant privileges on a schema, or on all the tables that it currently contains. Use REVOKE … FROM to revoke them.",
        "CREATE SCHEMA sales;\nCREATE ROLE clerks;\nGRANT CREATE ON SCHEMA sales TO clerks;",
    ),
    "create_type": (
        "CREATE TYPE t AS ENUM ('label', …)",
        "Create an enum type. Its values are the labels that you list, and they sort in that order.",
        "CREATE TYPE size AS ENUM ('small', 'medium', 'large');",
    ),
    "alter_type": (
        "ALTER TYPE t ADD VALUE [IF NOT EXISTS] 'label' [BEFORE | AFTER 'other'] | RENAME VALUE 'old' TO 'new'\nALTER TYPE t RENAME TO name | SET SCHEMA s | OWNER TO u",
        "Add or rename a label of an enum type, or change the type's name, schema or owner.",
        "CREATE TYPE size AS ENUM ('small', 'large');\nALTER TYPE size ADD VALUE 'medium' AFTER 'small';",
    ),
    "drop_type": (
        "DROP TYPE [IF EXISTS] t [, …] [CASCADE]",
        "Remove enum types. CASCADE also removes the columns and views that use them.",
        "DROP TYPE IF EXISTS size;",
    ),
    "create_temporary": (
        "CREATE TEMPORARY TABLE [IF NOT EXISTS] t [(column type, …)] [ON COMMIT DROP | DELETE ROWS] [AS SELECT …]\nCREATE TEMPORARY VIEW | SEQUENCE …",
        "Create a table that is visible only to this session, and is dropped when the session ends. You can shorten TEMPORARY to TEMP.",
        "CREATE TEMPORARY TABLE picked AS SELECT 42 AS id;",
    ),
    "let": (
        "LET name = e\nLET name DEFAULT e",
        "Set a variable, which later statements can refer to as :name. With DEFAULT, a variable that is already set keeps its value, even if that value is NULL.",
        "LET price = 3 * 1.25;\nSELECT :price * 4 AS total;",
    ),
    "source_file": (
        "SOURCE 'other.kvql'",
        "Run the statements in another file. The path is relative to the calling script.",
        "PUT apples 5;\nEXPORT TO 'fruit.kvql';\nUSE copy;\nSOURCE 'fruit.kvql';",
    ),
    "import": (
        "IMPORT FROM 'f' [INTO ns] [FORMAT f] [KEY column | KEY (e)] [WITH (option = v, …)] [TTL d] [ON CONFLICT …]",
        "Load rows from a local file. The supported formats are CSV, TSV, JSON, JSON Lines, Excel, Parquet, KVQL, .env, .properties, TOML and YAML. With KEY id, the id column becomes the key, and the other columns become a JSON document. KEY (e) computes the key from an expression. If you omit KEY, IMPORT uses the table's primary key or the keys in the file (such as a key column), or else numbers the rows. Rejected rows are saved with the reason in a file such as orders.csv.rejected.jsonl. Use DRY RUN to preview the import. Common options are delimiter, header, skip, encoding, null, decimal, date_format, types, path, sheet and strict.",
        "PUT apples 5;\nEXPORT TO 'fruit.csv';\nIMPORT FROM 'fruit.csv' INTO copy KEY key;",
    ),
    "export": (
        "EXPORT [ns] [WHERE e] TO 'f' [FORMAT f] [WITH (option = v, …)]\nEXPORT (SELECT …) TO 'f' [FORMAT f] [WITH (option = v, …)]",
        "Write pairs, or the result of a query, to a local file. When you export documents as CSV, each field becomes a column. The formats are csv, tsv, json, jsonl, parquet, xlsx, env, properties, toml, yaml and kvql, which writes a script that recreates the pairs. The options are delimiter, header, sheet, escape_formulas, layout and bare. With bare = TRUE, a JSON file contains only the values, without their keys.",
        "PUT apples 5;\nEXPORT TO 'fruit.csv';",
    ),
    "copy": (
        "COPY ns | (SELECT …) TO 'f' [[WITH] (FORMAT f, HEADER [false], DELIMITER ';', …)]",
        "Write a local file, like EXPORT but with PostgreSQL's syntax. A CSV file starts with the column names, unless you specify HEADER false.",
        "PUT apples 5;\nCOPY (SELECT key, value * 2 AS twice) TO 'fruit.csv' (FORMAT csv, HEADER);",
    ),
    "copy_from": (
        "COPY t [(column, …)] FROM 'f' [[WITH] (FORMAT f, HEADER [false], DELIMITER ';', NULL 'NA', …)]",
        "Load the rows of a local file into a table. If any row fails, nothing is inserted. You can use the same options as for IMPORT, but without the equals sign, as in (SKIP 1).",
        "CREATE TABLE fruit (name TEXT, stock INTEGER);\nCOPY (SELECT 'apples', 5) TO 'fruit.csv' (HEADER false);\nCOPY fruit (name, stock) FROM 'fruit.csv';",
    ),
}
