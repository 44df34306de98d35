"""Let explicit locks hold on all servers of a store (``docs/internals/format/mongodb.md``, "Locks").

A statement first takes its locks in the ``LockTable`` of its own server. It then commits them as a *claim*, a pair of
the system namespace. Every server follows these commits in one order, and enters the claims of the others into its own
table. So waiting, NOWAIT, SKIP LOCKED and the search for deadlocks need no second implementation.

Two servers can claim a lock at the same time. The later commit has lost, and its statement runs again.

Claims count while their server renews its *lease*, a pair that expires.

``records`` has the pairs, ``mirror`` shows those of other servers, ``publisher`` writes those of this one, and
``coordinator`` connects both to the sessions.
"""
