"""Offer the store to Redis clients, in the Redis protocol (RESP2 and RESP3).

``server`` is the entry point, and ``listener`` accepts connections. ``connection`` receives requests, which
``requests`` has split into arguments, and sends the replies. ``session`` carries out the commands of a logged-in user
with the package ``executor``, so all rules, rights and limits are those of KVQL. ``commands`` has the table of all
commands. ``chains`` carries out pipelines, ``publishing`` and ``channels`` publish and subscribe, and the package
``scripts`` runs Lua. The commands for collections read their arguments here, and leave the members to
``kvql_server.collections``.

These are the steps of ``INCR visits``:

1. ``frontends.redis.requests`` splits the received bytes into commands. ``connection`` finds ``INCR`` in the table of
   ``commands``.
2. ``frontends.redis.session`` gives its function to the executor, which calls it with a transaction and repeats it
   after a conflict. Commands that only read share a transaction if they have arrived together; SETs without conditions
   become one ``WriteCommand``. Short commands that only read, such as ``GET``, do without the executor: they cannot
   conflict, wait or be cancelled. Other short commands of a pipeline form a *chain*, which ``executor.chains`` commits.
3. The function reads and writes through ``frontends.redis.pairs``, which uses the rules and rights of KVQL's own
   statements.
4. The reply is sent when its commit is on the disk.

A command such as BLPOP that finds nothing returns ``Blocked``. The session then waits in
``statements.watching.waiters``, without a transaction, and repeats the command when its key has changed.

A Lua script runs in a child process, and sends its commands back to ``redis.scripts.evaluation``, which carries them
out in one transaction (ADR 41). PUBLISH only records a message; after the commit, ``redis.publishing`` gives it to the
subscribers.

``frontends.shared.backend`` has what the protocols share: logins, the list of sessions, durability and the audit log.
"""
