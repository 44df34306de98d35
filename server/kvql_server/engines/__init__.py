"""The storage engines, and the interface through which the rest of the server uses them.

An engine stores pairs, provides snapshots, and commits transactions atomically. It knows nothing about privileges or
the query language. Start with ``base``, which defines this contract. ``admin_interface`` adds history, statistics and
maintenance, and ``peers`` adds what is needed when several servers share a store. ``opening`` opens each kind of store.

- ``hashtable`` is the default engine. It keeps its files in a folder (``disk``) or in ``etcd``, or runs in memory.
- ``mongodb`` keeps a store in MongoDB, for any number of servers.
- ``foreign`` works on the pairs of another database, such as Redis.

The other modules are building blocks for the engines. The main ones are ``indexes`` and ``unique`` for secondary
indexes, ``journal`` for the recent changes that WATCH and AS OF read, ``commit_feed`` for delivering commits to
watchers, and ``bulk`` for very large commits. ``column_cache`` lets queries read a table by columns.
"""
