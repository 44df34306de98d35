"""``kvql.Cache``: a persistent dict that evicts pairs when it is full, and can memoize functions.

A cache is a ``Store`` on a namespace with ``evict = TRUE``. The eviction itself happens in the store
(``kvql_server.executor.limits.eviction``), so most of this package is about memoization.

Start with ``store``, which defines ``Cache``. ``memoizing`` wraps a function, and ``call`` has the steps of one call:

- ``naming`` gives the function a name that is the same in every process, and ``keys`` turns the call into a key, such
  as ``shop.price('tea', 2)``.
- After a miss, ``claims`` lets one caller compute the result, and ``waiting`` decides how long the others wait for it.
- ``results`` converts the result, which is only stored if it would be read back unchanged.

``namespace`` creates the cache's namespace, and ``invalidation`` deletes the old value of a key whose update has
failed.
"""
