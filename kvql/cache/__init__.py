"""``kvql.Cache``: a dict that evicts (``store``), and keeps the results of functions (``memoizing``)."""
