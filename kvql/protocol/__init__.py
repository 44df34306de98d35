"""The parts of the protocol that the client and the server share. The messages themselves are in ``kvql.v1``.

Start with ``codec``, which converts values, rows and errors to protobuf messages and back.

- ``commands`` is the table of all commands and their properties.
- ``parameter_slots`` finds the parts of a request that change between executions, and ``fast_path_fields`` keeps a fast
  path from accepting a clause that it doesn't support.
- ``inputs`` carries the client's rows, such as those of a file, to the statement that reads them. ``object_columns``
  holds JSON objects column by column.
- ``phrases`` builds messages and hints from other messages.
- ``version`` has the version of the protocol, which a client checks on each connection.
- ``keepalive`` and ``grpc_threads`` configure gRPC.

``docs/internals/protocol.md`` describes the protocol.
"""
