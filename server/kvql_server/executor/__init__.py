"""Carry out requests from all kinds of clients, on any storage engine.

Read the modules in this order:

- ``pipeline`` has the stages that every statement passes through, on every path: authorize, run, commit and finish.
  ``rules`` has the rules that it applies, and ``statement_audit`` and ``statement_metrics`` record the outcome.
- ``executor`` takes a request, resolves its names, and chooses a *scope* in which to run it.
- ``handlers`` has one record for each command: its function in ``statements``, and the steps that it needs.
- ``lifecycle`` is the life of every statement: begin, run, check and count, lock, commit.
- The scope carries out the steps that differ: ``autocommit`` outside BEGIN … COMMIT, and ``in_explicit_transaction``
  inside.
- ``retry_policy`` decides from plain values when a statement is repeated, blocks other writers, or runs alone.
- ``interface`` describes the executor to its parts, which never import ``executor`` itself.

The rest is grouped into subpackages:

- ``transactions`` has the scopes, and carries out BEGIN, COMMIT and savepoints.
- ``locking`` decides which locks a statement needs, and takes them.
- ``limits`` checks every commit against the quotas and the size of the store.
- ``prepared`` runs prepared statements, and has the fast path.
- ``commands`` has the commands that wait or commit more than once, and EXPLAIN and DRY RUN.

A statement runs first and locks afterwards (``locking``), because only then are its rows known. Suppose that a server
gets ``UPDATE shop SET n = n + 1 WHERE key = 'a'``, while an open transaction has changed ``n`` from 1 to 5:

1. The lane has no transaction, and the command writes. So the scope is ``Autocommit``, which begins a transaction.
2. The statement reads 1 from its snapshot, and writes 2. ``finish_write`` checks the constraints, and counts one row.
3. ``Autocommit.lock`` asks for row ``a``, and waits until the other transaction has committed.
4. The commit fails, because its guard on ``a`` no longer holds. For a short statement, the policy answers ``REPEAT``.
5. The second attempt still has the lock. It reads 5, and commits 6. Then the scope releases the lock.

Inside BEGIN … COMMIT, step 3 tests the guards itself. Only this statement is undone and repeated, on a newer snapshot
(``locking_and_retry``), and the lock stays until the transaction ends (``transactions``).

Two kinds of write commit without ``lifecycle``: those on the ``fast_path``, and batches of PUT, UPDATE or UPSERT
(``autocommit_writes``). The docstring of ``lifecycle.finish_write`` lists the writes that they accept. Like all others,
they go through ``Pipeline.commit``. Modules that only some statements need are loaded through ``on_demand``.
"""

from kvql.support.stepping import step
from kvql_server.executor.executor import Executor
from kvql_server.executor.handlers import Steps
from kvql_server.request.errors import engine_error
from kvql_server.request.pages import Pages
from kvql_server.request.running_request import Work
from kvql_server.request.session_state import Lane

__all__ = ["Executor", "Lane", "Pages", "Steps", "Work", "engine_error", "step"]
