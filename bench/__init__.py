"""Benchmarks: ``make bench ROW=…`` compares KVQL with other databases (its peers).

ROW is the name of a benchmark; ``__main__`` lists all of them. Each module measures one kind of work. ``record`` writes
the results into ``docs/benchmarks.md``, which also describes the method.
"""

import os

# Switch off gRPC's fork handlers. Otherwise they can end a new process, such as redis-server, before it starts.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
