"""Execute the statements that manage definitions, users, privileges and the server.

Each module handles one group of statements. Start with ``namespaces`` for a typical one. ``indexes`` creates and drops
indexes, and ``dropped`` drops and restores namespaces. ``users``, ``roles`` and ``grants`` manage access, and
``describing``, ``status`` and ``sessions`` report on the store and the server.

``statements.admin.tables`` changes the definitions. Its ``catalog_lookup`` finds them by their content, such as the
sequences of a table, so that no step decodes the whole catalog. In a folder and in MongoDB, most changes of columns
write no rows, and ``transaction.schema_converting_snapshot`` gives older rows today's columns (ADR 53).
``sql.system_catalog`` computes ``pg_catalog`` and ``information_schema`` from the definitions, for ordinary queries. It
keeps these rows for each user until a fingerprint of the definitions and rights changes. ``sql.ddl_printing`` prints
definitions for the rules of their reader: for this catalog, DESCRIBE, SHOW CREATE TABLE and copies (ADR 46).

A table of a schema is the namespace ``schema.table``. If a session has a search path or temporary tables, or a
statement names an enum, ``sql.resolving`` first puts full names and the labels of enums into the request (ADR 60).
``statements.admin.schemas`` defines these objects, and ``executor.commands.temp_schema_cleanup`` drops the temporary
tables of ended sessions.
"""
