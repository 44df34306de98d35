"""Put scripts into the standard format, for ``kvql fmt`` and for editors.

Only white space and the letter case of keywords change. ``words`` chooses these for each word, ``layout`` breaks the
lines, and ``script`` verifies that the result has the same syntax trees.
"""
