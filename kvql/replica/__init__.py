"""Keep a copy of a namespace in the memory of a program (ADR 65).

``copies`` has the pairs, and ``feed`` brings them the commits of a server. The gateway uses both in its event loop.
``local_reads`` runs them in a thread for ``kvql.open(url, replica=True)``, and decides whether a read may use the copy;
``pairs`` decodes its values. ``listeners`` calls the functions of ``Store.on_change``. ``threads`` lets both kinds of
threads survive a fork. ``one_state`` helps ``dict(store)``.

Only ``listeners``, ``one_state``, ``options`` and ``threads`` can be imported without gRPC.

The replica recognises a restored store by its id, by a lower revision, or by comparing the pairs of its own revision. A
store with the same id, such as a backup that is restored for the second time, may have passed that revision. If it also
lacks the history of that revision, or has other rights or another namespace of that name, the replica loads its pairs
and reports only ``reloaded``.
"""
