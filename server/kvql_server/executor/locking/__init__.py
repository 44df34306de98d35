"""Decide which locks a statement needs, and take them. The lock manager itself is in ``request.locks``.

A statement runs first and locks afterwards, because only then are its rows known. Start with the first module here:

- ``statement_locks`` locks the rows and tables that a statement has written.
- ``definition_locks`` chooses the lock mode for a change to a table's definition.
- ``key_queues`` and ``write_block`` hold back other writers, so that a statement that keeps conflicting can finish.
"""
