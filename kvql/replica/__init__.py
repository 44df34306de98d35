"""Keep a copy of a namespace in an application's memory, so that reads don't have to go to the server (ADR 65).

Start with ``copies``, which holds the pairs, and ``feed``, which applies the server's commits to them. The gateway runs
both in its event loop. For ``kvql.open(url, replica=True)``, ``local_reads`` runs them in a thread and decides whether
a read may use the copy, and ``pairs`` decodes the values. ``cache_file`` saves the copy for a start without a server.

``listeners`` calls the ``Store.on_change`` callbacks, in another thread. ``threads`` restarts both kinds of thread
after a fork, and ``one_state`` gives ``dict(store)`` a consistent view.

Only ``listeners``, ``one_state``, ``options`` and ``threads`` can be imported without gRPC.

The replica recognises a restored store by its id, by a lower revision, or by comparing the pairs of its own revision. A
store with the same id, such as a backup that is restored for the second time, may have passed that revision. If it also
lacks the history of that revision, or has other rights or another namespace of that name, the replica loads its pairs
and reports only ``reloaded``.
"""
