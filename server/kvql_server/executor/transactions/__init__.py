"""Run a statement in a transaction: its own (autocommit), or the one that BEGIN has opened.

Each way to do this is a *scope*, which supplies the steps that ``executor.lifecycle`` calls. Start with ``autocommit``.

- ``autocommit`` gives each attempt of a statement a new transaction.
- ``control`` carries out BEGIN, COMMIT, ROLLBACK and savepoints. ``in_explicit_transaction`` and ``locking_and_retry``
  run what lies between.
- ``harmless_conflicts`` lets a transaction accept changes that don't concern it.
- ``groups`` commits consecutive writes together when several servers share a store.
"""
