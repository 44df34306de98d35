"""Keep a copy of a namespace in the memory of a program (ADR 65).

``copies`` has the pairs, and ``feed`` brings them the commits of a server. The gateway uses both in its event loop.
``local_reads`` runs them in a thread for ``kvql.open(url, replica=True)``, and decides whether a read may use the copy;
``pairs`` decodes its values. ``listeners`` calls the functions of ``Store.on_change``. ``threads`` lets both kinds of
threads survive a fork. ``one_state`` helps ``dict(store)``.

Only ``listeners``, ``one_state``, ``options`` and ``threads`` can be imported without gRPC.
"""
