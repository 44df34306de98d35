"""The catalog: the definitions of namespaces, users and privileges, and the code that authenticates users.

The catalog's records are pairs in an internal system namespace, so they are transactional, durable and included in
backups like any other data. Start with ``records``, which defines them, and the ``Catalog`` that reads and caches them.
The statements that change definitions are in ``statements.admin``.

- ``auth`` decides which privileges a user has on a namespace.
- ``passwords`` hashes passwords, ``tokens`` keeps clients logged in, and ``throttle`` limits failed logins.
- ``first_start`` creates a new server's administrator, and ``users`` reads ``users.json``.
- ``schemas`` has the records of schemas and enums, and ``column_history`` finds the columns that a table used to have.
"""
