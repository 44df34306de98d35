"""Serve Redis clients, using the Redis protocol (RESP2 and RESP3).

``server`` is the entry point, and ``listener`` accepts connections. Start reading at ``connection``, which receives
requests and sends the replies, and at ``commands``, the table of all commands. ``session`` runs a logged-in user's
commands through the package ``executor``, so KVQL's rules, privileges and limits all apply.

The commands are grouped by subject, in modules such as ``strings``, ``keys``, ``hashes``, ``lists``, ``sets``,
``sorted_sets`` and ``streams``. Those for collections read their arguments here, and leave the members to
``kvql_server.collections``. ``multi`` implements transactions, ``publishing`` and ``channels`` implement publish and
subscribe, and the package ``scripts`` runs Lua.

These are the steps of ``INCR visits``:

1. ``requests`` splits the received bytes into commands, and ``connection`` looks up ``INCR`` in ``commands``.
2. ``connection`` first offers the command to the fast path, ``short``. Commands that have arrived together go to the
   engine in one call, each as a separate commit.
3. If the fast path declines, ``session`` gives the command's function to the executor, which calls it with a
   transaction and retries it after a conflict. Reads that have arrived together share a transaction, and consecutive
   SETs without conditions become one ``WriteCommand`` (``set_command_batching``).
4. On either path, the function reads and writes through ``pairs``, which applies the same rules and privileges as
   KVQL's own statements.
5. The reply is sent once its commit is on disk.

A command such as BLPOP that finds nothing returns ``Blocked``. The session then waits in
``statements.watching.waiters``, without a transaction, and repeats the command when its key has changed.

A Lua script runs in a child process, and sends its commands back to ``redis.scripts.evaluation``, which carries them
out in one transaction (ADR 41). PUBLISH only records a message; after the commit, ``redis.publishing`` gives it to the
subscribers.

``frontends.shared.backend`` has what the protocols share: logins, the list of sessions, durability and the audit log.
"""
