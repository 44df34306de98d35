"""Benchmarks: ``make bench ROW=…`` compares KVQL with other databases (its peers).

ROW is the name of a benchmark; ``__main__`` lists all of them. Each module measures one kind of work. ``record`` keeps
the results in ``figures.json``, and ``page`` writes ``docs/reference/benchmarks.md`` from them.
"""

import os

# Switch off gRPC's fork handlers. Otherwise they can end a new process, such as redis-server, before it starts.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
