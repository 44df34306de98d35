"""The gateway, which serves public namespaces over HTTP from a copy in memory.

It is a client of the database, and runs as a separate process (``kvql-server gateway``, defined in ``command``). Start
with ``source``, which follows the public namespaces and keeps ``copies`` of them. ``answers`` turns URLs into
responses, and ``http`` sends them. ``memcached`` puts the values that nginx asks for into memcached.

Everything runs in one event loop, so a function without ``await`` is never interrupted. For example, no change can
arrive between reading a pair and passing it to memcached.
"""
