"""Make explicit locks apply on all the servers of a store (``docs/internals/format/mongodb.md``, "Locks").

A statement first takes its locks in the ``LockTable`` of its own server. It then commits them as a *claim*, a pair of
the system namespace. Every server follows these commits in one order, and enters the claims of the others into its own
table. So waiting, NOWAIT, SKIP LOCKED and the search for deadlocks need no second implementation.

If two servers claim a lock at the same time, the later commit loses, and its statement runs again. A server's claims
are only valid while it keeps renewing its *lease*, a pair that expires.

Start with ``coordinator``, which connects the sessions to the other modules. ``publisher`` commits this server's
claims, ``mirror`` enters those of other servers into the lock table, and ``records`` defines the pairs.

If a transaction locks more than 5,000 rows of a table, other servers treat all of that table's rows as locked. A view
can't take an advisory lock.
"""
