"""Carry out requests from all kinds of clients, on any storage engine.

``Executor.execute`` takes a request, the user, and the lane of the request (requests of one lane run in order). It
finds the function in ``statements`` that carries out this kind of request. If the lane has an open transaction, the
function uses it. Otherwise it gets a new transaction, and is called again after a conflict with another commit. Before
the caller sends the answer, it must wait until all commits that the answer shows are durable.

No frontend commits. A repeated statement can do without a request (``direct``, ``repeated``), and short commands can
form a chain (``chains``), but their writes also pass through this package.
"""

from kvql_server.executor.executor import Executor, Steps
from kvql_server.request.context import Lane, Pages, Work, step
from kvql_server.request.errors import engine_error

__all__ = ["Executor", "Lane", "Pages", "Steps", "Work", "engine_error", "step"]
