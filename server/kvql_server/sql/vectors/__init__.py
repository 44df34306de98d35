"""Evaluate expressions on whole columns of values, held in numpy arrays (vectorized execution).

Start with ``base``, which defines what all vectors share. ``kinds`` and ``dictionary`` hold the values, ``documents``
reads them from pairs, and ``concatenation`` joins vectors. ``expression_compiler`` turns an expression into the nodes
of ``batch_expressions``, which compute it with the ``kernels``. ``numbering`` and ``ordering`` find equal values and
sort them.

A result is always that of the code for single rows, in ``expressions``. Where arrays cannot give it, this code is
called for just these rows. All modules but ``base`` import numpy, so import them only for large scans.

The example here is ``SELECT city, count(*) WHERE status = 'paid' GROUP BY city``.

A scan of 10,000 pairs reads columns (ADR 30), and so does one of 750 when it is repeated often enough to pay for them.

1. ``planning`` makes the operators read, filter and group. EXPLAIN shows ``columns city, status``. The first time, a
   thread of the server imports numpy. A SELECT outside a transaction waits for this, and then begins again.
2. ``engines.column_cache.frame`` gives each changed pair a new row, and lists the rows of the snapshot in the order of
   their keys. They pass through the operators in batches of about 32,000. If the pairs are in layers, ``stored_frame``
   numbers their newest rows.
3. ``vectors.batch_expressions`` computes WHERE, node by node. ``vectors.documents`` decodes a field when it is first
   needed, and keeps it as a column. ``vectors.stored`` reads it from the columns in the layers instead (ADR 43).
4. The rows that cause an error or a notice go to the code for single rows (``operators.evaluation``), and their results
   are merged.
5. ``operators.columnar`` numbers the groups, and counts. An operator that would exceed ``spill_bytes`` uses a temporary
   file (``operators.spilling``): a sort merges sorted parts, and the others work on one hash partition at a time.

With ``FROM 'sales.csv'``, the client opens the file under the rules of IMPORT (``kvql.files.querying``), so a text that
reaches a port cannot read one. A first pass checks all rows. The request names an *input*: a store in process borrows
its pieces, and a server gets the named columns. ``operators.client_row_scans`` turns one piece at a time into vectors.
"""
