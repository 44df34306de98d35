"""Run the statement WATCH, which sends a client every change of a namespace.

Start with ``watcher``, which sends events for as long as the client listens. ``commit_parts`` reads the changes of each
commit, and ``events`` turns them into events. ``running_watches`` limits the number of running watches, and lets them
share their work.

``WATCH shop WHERE value > 5`` begins in ``statements.read.watch``, which checks the right to read and compiles the
condition. The result is a stream without an end. ``watching.watcher`` reads new commits from the engine
(``sql.history.commits``), turns them into events (``watching.events``), and checks the user's rights again before it
sends any. If the condition limits the keys, only commits that change one of them wake the watch
(``engines.interests``). On the client, ``kvql.transport.watch`` resumes the watch after a broken connection, and
``kvql.client.events`` returns each event with its position (ADR 19).

A copy of a namespace is a watch, too. ``kvql.replica.feed`` gives whole commits to ``kvql.replica.copies``, for the
gateway and for ``kvql.open(url, replica=True)``. In a program, ``local_reads`` runs it in a thread, and answers the
reads of the ``Store`` (ADR 65).
"""
