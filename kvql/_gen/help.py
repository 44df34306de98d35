"""Made by tools/make_grammar.py from the comments in grammar/kvql.lark. Never edit."""

# rule: (its forms, one a line; what it does; an example)
STATEMENTS = {
    "put": (
        "PUT k v [, k2 v2 …] [TTL 60s]",
        'Insert pairs: all of them or none. Error "key already exists" if a key exists.',
        "PUT apples 5, pears 7;",
    ),
    "upsert": (
        "UPSERT k v [, k2 v2 …] [TTL 60s]",
        "Insert or replace pairs. Without TTL, the old time to live is removed. To count, write UPSERT visits (coalesce(value, 0) + 1): value is the old value, or NULL.",
        "UPSERT apples 6;",
    ),
    "update_key": (
        "UPDATE k v",
        'Replace the value of a key and keep its time to live. Error "key does not exist" if it is absent. To compute with the old value, write UPDATE visits (value + 1).',
        "PUT apples 5;\nUPDATE apples (value + 1);",
    ),
    "get": (
        "GET k [, k2 …]",
        'Show pairs. Error "key does not exist" if one of them is absent.',
        "PUT apples 5;\nGET apples;",
    ),
    "has": ("HAS k [, k2 …]", "Show for each key whether it exists. Never an error.", "HAS apples, pears;"),
    "delete_keys": (
        "DELETE k [, k2 …]",
        'Remove pairs and show them: all of them or none. Error "key does not exist" if one is absent.',
        "PUT apples 5;\nDELETE apples;",
    ),
    "count": (
        "COUNT [FROM ns] [LIKE pattern]",
        "Count the pairs of a namespace, or of the namespace in use.",
        "COUNT LIKE 'user:%';",
    ),
    "show_keys": (
        "SHOW KEYS [FROM ns] [LIKE pattern] [LIMIT n]",
        "List keys in order.",
        "SHOW KEYS LIKE 'user:%' LIMIT 10;",
    ),
    "show_data": (
        "SHOW DATA [FROM ns] [LIKE pattern] [LIMIT n]",
        "List pairs in the order of their keys.",
        "SHOW DATA LIMIT 10;",
    ),
    "show_namespaces": (
        "SHOW NAMESPACES",
        "List the namespaces that you may read, with their owners and sizes.",
        "SHOW NAMESPACES;",
    ),
    "use": (
        "USE ns",
        "Select the namespace for this session. The first write creates it if it does not exist.",
        "USE shop;",
    ),
    "rename_key": (
        "RENAME KEY k TO new",
        'Give a pair another key; it keeps its value and its time to live. Error "key already exists" if the new key is taken.',
        "PUT apples 5;\nRENAME KEY apples TO fruit;",
    ),
    "expire": (
        "EXPIRE k 60s",
        'Give a pair a time to live. Error "key does not exist" if it is absent.',
        "PUT token abc;\nEXPIRE token 15m;",
    ),
    "persist": (
        "PERSIST k",
        'Remove the time to live of a pair. Error "key does not exist" if it is absent.',
        "PUT token abc TTL 15m;\nPERSIST token;",
    ),
    "select": (
        "SELECT [DISTINCT [ON (e, …)]] * | ns.* | e [[AS] name] [, …] [FROM source [, …]] [WHERE e] [GROUP BY e, … | ALL] [HAVING e] [WINDOW w AS (…)] [ORDER BY e [DESC], …] [LIMIT n] [OFFSET n]\nSELECT … UNION | INTERSECT | EXCEPT [ALL] SELECT …\nWITH [RECURSIVE] name [(column, …)] AS (SELECT …) [, …] SELECT …\nVALUES (e, …) [, …]",
        "Find pairs: search, join, group and sort them. A source is a namespace, a query in brackets, a name of WITH, a function such as unnest(items), or a join: a [LEFT | RIGHT | FULL] JOIN b ON e. FROM ns AS OF REVISION n or TIMESTAMP t reads an earlier state, FROM HISTORY OF ns every change (key.event).",
        'PUT ann {"age": 41, "city": "Ulm"}, bob {"age": 25, "city": "Bonn"};\nSELECT key, age WHERE city = \'Ulm\' AND age > 30;\nSELECT city, count(*) GROUP BY city;',
    ),
    "insert": (
        "INSERT [INTO ns] [(key, value [, key.ttl])] VALUES (e, e), … | SELECT … [TTL d] [ON CONFLICT DO NOTHING | DO UPDATE SET col = e] [RETURNING …]",
        "Insert pairs, or the rows of a query. ON CONFLICT skips or changes keys that exist; EXCLUDED.value is the new value.",
        "INSERT INTO stock VALUES ('apples', 5), ('pears', 3 + 4);\nINSERT INTO orders VALUES ('o1', {\"customer\": \"Ann\", \"total\": 12.50});",
    ),
    "update": (
        "UPDATE ns [[AS] a] SET value = e, … [FROM source] [WHERE e] [BATCHES [OF n]] [RETURNING [OLD.|NEW.]col …]",
        "Change the matching pairs in one atomic step: value, key.ttl, or single fields of JSON values (address.city = 'Ulm', tags[0] = 'new'). With BATCHES, change them in many commits, for changes that are too large for one. FROM joins other sources.",
        "INSERT INTO people VALUES ('ann', {\"city\": \"Bonn\"});\nUPDATE people SET city = 'Ulm' WHERE city = 'Bonn';",
    ),
    "delete": (
        "DELETE FROM ns [[AS] a] [USING source] [WHERE e] [BATCHES [OF n]] [RETURNING …]",
        "Remove the matching pairs in one atomic step. With BATCHES, remove them in many commits. USING joins other sources.",
        "INSERT INTO stock VALUES ('pears', 0);\nDELETE FROM stock WHERE value = 0;",
    ),
    "truncate": (
        "TRUNCATE NAMESPACE ns",
        "Remove all pairs of a namespace.",
        "INSERT INTO stock VALUES ('pears', 0);\nTRUNCATE NAMESPACE stock;",
    ),
    "begin": (
        "BEGIN [READ ONLY]",
        "Start a transaction. Other sessions see its changes only after COMMIT: all of them or none.",
        "BEGIN;\nPUT apples 5;\nCOMMIT;",
    ),
    "commit": ("COMMIT", "End the transaction and write its changes.", "BEGIN;\nPUT apples 5;\nCOMMIT;"),
    "rollback": (
        "ROLLBACK [TO [SAVEPOINT] s]",
        "End the transaction and undo its changes, or undo only the changes since a savepoint.",
        "BEGIN;\nPUT apples 5;\nROLLBACK;",
    ),
    "savepoint": (
        "SAVEPOINT s",
        "Set a savepoint in the transaction. ROLLBACK TO returns to it.",
        "BEGIN;\nPUT apples 5;\nSAVEPOINT fruit;\nDELETE apples;\nROLLBACK TO fruit;\nCOMMIT;",
    ),
    "release": (
        "RELEASE [SAVEPOINT] s",
        "Remove a savepoint and keep the changes since.",
        "BEGIN;\nSAVEPOINT fruit;\nPUT apples 5;\nRELEASE fruit;\nCOMMIT;",
    ),
    "assert": (
        "ASSERT e [, 'message']",
        "Fail unless an expression is true. It can contain subqueries (SELECT …).",
        "ASSERT (SELECT count(*)) < 1000, 'too many pairs';",
    ),
    "watch": (
        "WATCH [ns] [WHERE e] [WITH INITIAL] [FROM REVISION n]",
        "Show changes as they happen, until cancelled. FROM REVISION continues an earlier watch without a gap. To go on working meanwhile, open the same store in a second window.",
        "WATCH WHERE value > 10 WITH INITIAL;",
    ),
    "restore": (
        "RESTORE k [, …] AS OF REVISION n | TIMESTAMP t\nRESTORE FROM ns [WHERE e] AS OF REVISION n | TIMESTAMP t",
        "Write an earlier state back as a new change, and delete pairs that were absent then. WHERE selects pairs by both states. For example, RESTORE FROM orders AS OF TIMESTAMP '5 minutes ago'. To see the earlier states and their revisions, write SELECT key, key.event, key.revision, value FROM HISTORY OF orders.",
        "PUT apples 5;\nLET before = now();\nUPDATE apples 500;\nRESTORE apples AS OF TIMESTAMP :before;",
    ),
    "explain": (
        "EXPLAIN [ANALYZE] statement",
        "Show how a statement reads its data. ANALYZE also executes the statement and shows the time of each stage.",
        "EXPLAIN SELECT key WHERE key ^= 'user:';",
    ),
    "dry_run": (
        "DRY RUN write",
        "Show the pairs before and after a write, without writing them.",
        "INSERT INTO stock VALUES ('pears', 0);\nDRY RUN DELETE FROM stock WHERE value = 0;",
    ),
    "check_access": (
        "CHECK ACCESS [AS u] statement",
        "Show whether you may run a statement, and which grant allows it. Administrators can ask for another user.",
        "CHECK ACCESS PUT apples 5;",
    ),
    "create_namespace": (
        "CREATE NAMESPACE [IF NOT EXISTS] n [(field type [NOT NULL] [DEFAULT e], …)] [WITH (values, keys, default_ttl, history, …)]",
        "Create a namespace, with optional declared fields and settings. TABLE is a synonym for NAMESPACE.",
        "CREATE NAMESPACE people (name TEXT, age INTEGER) WITH (history = '7d');",
    ),
    "alter_namespace": (
        "ALTER NAMESPACE n SET (setting = value, …)\nALTER NAMESPACE n OWNER TO u\nALTER NAMESPACE n ADD [COLUMN] [IF NOT EXISTS] field type [NOT NULL] [DEFAULT e] [, ADD …]",
        "Change settings of a namespace, give it to another user, or declare more fields. NULL resets a setting to its default.",
        "CREATE NAMESPACE people;\nALTER NAMESPACE people SET (default_ttl = '30d', history = '7d');",
    ),
    "drop_namespace": (
        "DROP NAMESPACE [IF EXISTS] n [PURGE]",
        "Remove a namespace with all its pairs. RESTORE NAMESPACE restores it, except after PURGE.",
        "CREATE NAMESPACE people;\nDROP NAMESPACE people;",
    ),
    "restore_namespace": (
        "RESTORE NAMESPACE n [AS m]",
        "Restore a dropped namespace. This is possible for as long as its history setting. AS gives it another name.",
        "CREATE NAMESPACE people;\nDROP NAMESPACE people;\nRESTORE NAMESPACE people;",
    ),
    "describe": (
        "DESCRIBE n",
        "Show a namespace's owner, fields, indexes and settings, and how far back its history reaches. If it has pairs, also show their number, and the types and usual values of their fields. These are estimated from a sample.",
        "INSERT INTO people VALUES ('ann', {\"age\": 41});\nDESCRIBE people;",
    ),
    "create_index": (
        "CREATE INDEX [IF NOT EXISTS] [i] ON n (field [, field …]) [WHERE e]\nCREATE UNIQUE INDEX [IF NOT EXISTS] [i] ON n (field [, field …]) [WHERE e]",
        "Find pairs by the fields of their JSON values without reading all pairs. UNIQUE refuses a second pair with the same values.",
        'INSERT INTO people VALUES (\'ann\', {"email": "ann@example.com"});\nCREATE UNIQUE INDEX ON people (email);',
    ),
    "drop_index": (
        "DROP INDEX [IF EXISTS] i ON n",
        "Remove an index. The pairs stay.",
        "CREATE NAMESPACE people;\nCREATE INDEX by_age ON people (age);\nDROP INDEX by_age ON people;",
    ),
    "create_user": (
        "CREATE USER u PASSWORD 'p'",
        "Create a user. Only administrators can manage users and roles.",
        "CREATE USER ann PASSWORD 'correct horse battery staple';",
    ),
    "alter_user": (
        "ALTER USER u PASSWORD 'p'\nALTER USER u SET (memory = '256MB', statements_per_second = 100)",
        "Change a user's password or limits. You may change your own password. All other logins of the user end.",
        "CREATE USER ann PASSWORD 'correct horse battery staple';\nALTER USER ann SET (statements_per_second = 100);",
    ),
    "drop_user": (
        "DROP USER u",
        "Remove a user and all rights of the user. Error if the user still owns namespaces.",
        "CREATE USER ann PASSWORD 'correct horse battery staple';\nDROP USER ann;",
    ),
    "create_role": (
        "CREATE ROLE r",
        "Create a role. Rights can be granted to it, and it can be granted to users.",
        "CREATE ROLE sales;",
    ),
    "drop_role": (
        "DROP ROLE r",
        "Remove a role. Its users lose the rights that they had by it.",
        "CREATE ROLE sales;\nDROP ROLE sales;",
    ),
    "grant": (
        "GRANT READ|WRITE|ADMIN [, …] ON NAMESPACE n|* [WHERE KEY LIKE 'pre%'] TO u|r\nGRANT r TO u",
        "Grant rights on a namespace to a user or a role, or grant a role to a user. WRITE includes READ. ADMIN includes WRITE, and ALTER, TRUNCATE, DROP and GRANT. WHERE KEY limits the rights to keys with a prefix. * means all namespaces.",
        "CREATE NAMESPACE orders;\nCREATE ROLE sales;\nGRANT READ ON NAMESPACE orders TO sales;",
    ),
    "revoke": (
        "REVOKE READ|WRITE|ADMIN [, …] ON NAMESPACE n|* [WHERE KEY LIKE 'pre%'] FROM u|r\nREVOKE r FROM u",
        "Revoke rights or a role. A notice says if the user still has a right in another way.",
        "CREATE NAMESPACE orders;\nCREATE ROLE sales;\nGRANT READ ON NAMESPACE orders TO sales;\nREVOKE READ ON NAMESPACE orders FROM sales;",
    ),
    "show_users": ("SHOW USERS", "List the users. Only administrators see others than themselves.", "SHOW USERS;"),
    "show_roles": ("SHOW ROLES", "List the roles and their users. Users see only their own roles.", "SHOW ROLES;"),
    "show_grants": (
        "SHOW GRANTS [FOR u]",
        "List the rights on your namespaces and your own ones, or those of one user or role. Administrators see all rights.",
        "SHOW GRANTS;",
    ),
    "show_sessions": ("SHOW SESSIONS", "List the sessions and their running statements.", "SHOW SESSIONS;"),
    "cancel": (
        "CANCEL s",
        "Cancel the running statements of a session, and roll its open transactions back.",
        "SHOW SESSIONS;\nCANCEL 7;",
    ),
    "rotate_key": (
        "ALTER SYSTEM ROTATE KEY",
        "Replace the key that signs access tokens. All clients log in again by themselves.",
        "ALTER SYSTEM ROTATE KEY;",
    ),
    "let": (
        "LET name = e",
        "Compute a value and use it as the parameter :name afterwards. It can contain subqueries (SELECT …).",
        "LET price = 3 * 1.25;\nSELECT :price * 4 AS total;",
    ),
    "source_file": (
        "SOURCE 'other.kvql'",
        "Run the statements of another file in the namespace in use. The path is relative to the file that contains the statement.",
        "PUT apples 5;\nEXPORT TO 'fruit.kvql';\nUSE copy;\nSOURCE 'fruit.kvql';",
    ),
    "import": (
        "IMPORT FROM 'f' [INTO ns] [FORMAT f] [KEY column | KEY (e)] [WITH (option = v, …)] [TTL d] [ON CONFLICT …]",
        "Insert the rows of a file of the client: CSV, TSV, JSON, JSON Lines, Excel, Parquet or KVQL. KEY says which column or expression is the key; the others become a JSON value. Without KEY, the key is the column `key`, or is generated. Rows that cannot be inserted are written to a file of rejected rows, with the reason. DRY RUN shows what was detected. The options are delimiter, header, skip, encoding, null, decimal, date_format, types, path, sheet, strict and escape_formulas.",
        "PUT apples 5;\nEXPORT TO 'fruit.csv';\nIMPORT FROM 'fruit.csv' INTO copy KEY key;",
    ),
    "export": (
        "EXPORT [ns] [WHERE e] TO 'f' [FORMAT csv|tsv|json|jsonl|kvql|parquet] [WITH (option = v, …)]",
        "Write pairs to a file of the client. A CSV file has a column for each field. A file in the format kvql is a script that inserts the pairs again.",
        "PUT apples 5;\nEXPORT TO 'fruit.csv';",
    ),
}
