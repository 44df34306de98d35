"""Read the pairs of one namespace by keys or by an index, sort lists of rows, and show plans.

Start with ``pairs``, which reads only the keys that can satisfy a condition. ``sorted_rows`` sorts rows, and
``explain`` builds the result of EXPLAIN. The steps below follow ``SELECT * WHERE email = 'ann@example.com'`` through an
index.

An index is a sorted list of *terms*, each with the key of its pair (ADR 32). A store in a folder also keeps it in
layers.

1. ``sql.scans.index_choice`` finds the index that has the fewest pairs for the condition. Many pairs are read faster
   by columns. An index in layers estimates this from the first entries of its blocks, which a server keeps in memory
   (``lsm.index_size_estimates``). If the search finds far more, the scan changes to columns.
2. ``transaction.index_use`` gets the keys from ``engines.index_entries``, and adds a guard for the terms that it has
   read.
3. ``sql.scans.indexed`` reads these pairs from the snapshot of the transaction. The condition is then checked as in a
   scan.
4. When a write is committed, ``engines.indexes`` changes the terms. Before that, ``engines.unique`` checks unique
   indexes.

In an index ``USING gin``, a pair has a term for each member and item (``expressions.gin_index_keys``). For ``@>``,
``sql.scans.gin_index_search`` offers one search for each member of the constant, and the rarest one is read. If the
first field can be a plain value, a pair also has an ordinary term. Times that are stored as strings are the subject of
``sql.scans.time_windows``.
"""
