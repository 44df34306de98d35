"""Carry out the statements of the language. ``keys`` has those that name their keys, such as GET, and
``count_and_show`` has COUNT and SHOW. ``check_access`` checks the rights of another statement. The others are in
``read``, ``write`` and ``admin``.

Each statement has a function such as ``async def get(transaction, call) -> Result``. The function reads the client's
command in ``call.request``, and checks the access rights and the rules of the language. It reads and writes pairs only
through ``transaction``, and returns the result. It does not commit: the package ``executor`` does. If the commit
conflicts with another one, the function is called again with a new transaction.

PUT, UPDATE and UPSERT are an exception. Clients send many of them in one message, so ``write.put_batch_execution``
commits them itself.
"""
