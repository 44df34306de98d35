"""The KVQL database: the ``kvql-server`` command, and the embedded store that runs the same code in an application.

Start with ``docs/internals/architecture.md``, which follows an UPDATE through the code, and then read ``executor``.
These are the main layers, from top to bottom. A layer may only import those below it::

    frontends      accept requests over gRPC, HTTP, the Redis and PostgreSQL protocols, or in this process
    executor       gives each request a transaction, commits it, and retries it after a conflict
    statements     implements each kind of statement
    sql            plans and runs queries, and evaluates expressions
    collections    stores lists, sets, sorted sets, large hashes and streams as pairs
    request        holds the context of a running statement, the sessions and the locks
    catalog        records namespaces, users and privileges
    transaction    tracks what a transaction reads and writes
    engines        store the pairs and their history
    model          has the rules for keys, names and values
    system         has the settings, the clock, logging and operating system calls

``main`` defines the command line. ``serving`` starts and stops a server, and ``tools`` has the commands for operators,
such as ``verify`` and ``backup``.
"""
