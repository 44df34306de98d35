"""Run prepared statements, and other short operations that can skip the general path (ADR 31).

``statements.prepared`` generates the functions, and decides when. This package finds the function for an execution:

- ``cache_lookup``, for a request on the general path. The first execution of a SQL statement always comes this way;
- ``fast_requests``, for a request over gRPC or HTTP;
- ``bound_statements``, for a statement that a PostgreSQL client binds again;
- ``embedded``, for a text that a program repeats on its own store.

The last three pass the function to ``fast_path``, which is the place to start reading. Inside a transaction, the
function runs through ``in_transaction``. ``autocommit_writes`` chooses how PUT, UPDATE and UPSERT commit, and
``deferred_counters`` saves syncs for new ids.
"""
