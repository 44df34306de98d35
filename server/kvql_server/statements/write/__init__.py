"""Statements that write pairs: PUT, INSERT, UPDATE, DELETE FROM and RESTORE.

To follow a PUT, start with ``put_decoding``. Inside BEGIN … COMMIT, ``put_in_transaction`` executes it. Otherwise,
``put_batch_execution`` does, with ``put_autocommit`` and ``put_transactions``. The short forms of UPDATE and UPSERT
take the same path.

The SQL statements are in ``inserts``, ``updates`` and ``merge``, and ``row_writer`` stores the rows that they compute.
``views`` and ``collections`` handle writes to views and to the members of collections, and ``restore`` executes
RESTORE. ``pair_validation`` checks a pair before it is written, whichever statement writes it.

DRY RUN treats a statement with BATCHES as one commit. It skips ``max_keys`` and ``max_bytes`` inside a transaction, and
if an embedded store is read-only or another process is writing to it. DRY RUN ALTER never checks ``max_bytes``.
"""
