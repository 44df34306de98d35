"""The front ends, which accept requests in each protocol and pass them to the executor.

A front end handles connections, logins and encoding. It never commits anything itself, so the same rules, privileges
and limits apply to every protocol. Start with ``grpc``, whose requests ``docs/internals/architecture.md`` follows.

- ``grpc`` serves KVQL's own clients.
- ``local`` opens an embedded store in the application's process.
- ``postgres`` and ``redis`` serve the clients of those databases.
- ``http`` serves the JSON API and the web console.
- ``shared`` has the code that these front ends have in common.

``gateway`` is different: it is a separate process, which is itself a client of the server. It serves public namespaces
over HTTP from a copy in memory.
"""
