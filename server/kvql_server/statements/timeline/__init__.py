"""List the commits of a store: SHOW HISTORY.

The engine keeps a history for each storage, and one for the definitions. ``merging`` joins them by revision. ``sight``
decides what the user may see, ``commits`` describes one commit, and ``condition`` tests WHERE, with the ``keys`` of a
commit if it names them.
"""
