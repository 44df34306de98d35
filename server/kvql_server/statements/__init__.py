"""Execute the statements of the language.

Each statement has a function such as ``async def get(transaction, call) -> Result``. The function reads the client's
command from ``call.request``, and checks the user's privileges and the rules of the language. It reads and writes pairs
only through ``transaction``, and returns the result. It does not commit: the package ``executor`` does. If the commit
conflicts with another one, the function is called again with a new transaction.

PUT, UPDATE and UPSERT are an exception. Clients send many of them in one message, so ``write.put_batch_execution``
commits them itself.

Start with ``keys``, which has the statements that name their keys, such as GET. ``count_and_show`` has COUNT and the
simple forms of SHOW, and ``check_access`` checks the privileges for another statement. The rest is in subpackages:

- ``read`` has SELECT, ``write`` the statements that change pairs, and ``admin`` those for definitions and users.
- ``constraints`` checks writes against the constraints of their tables.
- ``prepared`` compiles statements that are run repeatedly.
- ``show_history``, ``diff``, ``undoing`` and ``purging`` list, compare, undo and erase past changes.
- ``watching`` streams changes to the clients of WATCH.
"""
