"""Format scripts in the standard style, for ``kvql fmt`` and for editors.

Only white space and the case of keywords change. Start with ``script``, which formats a whole script and verifies that
the result has the same syntax trees. ``words`` chooses the spelling and spacing of each word, and ``layout`` breaks the
lines.
"""
