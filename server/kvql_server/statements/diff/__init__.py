"""Compare two states: SHOW DIFF.

Start with the module ``statement``. Each form of SHOW DIFF finds the states to compare, and ``rows`` turns them into
the result::

    statement         FROM … TO: two namespaces, or one namespace at two times
    revisions         REVISION n TO m: every namespace before and after these commits
    filtered_commits  REVISION … WHERE: the same for each run of matching commits
    uncommitted       TRANSACTION: every namespace without and with the transaction's writes

``pairs`` finds the keys that may differ: in the history or among the transaction's writes where it can, and otherwise
by reading both states in key order. ``members`` reads collections, and ``definitions`` compares catalog records. The
values themselves are compared by ``kvql.values.differences``.
"""
