"""Read and run scripts, for the shell and for ``executescript``.

Start with ``runner``, which runs the statements of a script. It gets them from ``reading``, which ``kvql check`` and
``kvql fmt`` use too. It relies on ``in_flight`` to match results to statements, on ``variables`` for LET, and on
``copy_rows`` for the rows of a dump. Before it starts, ``given_names`` looks for misspelled parameters.

For ``executescript``, ``programs`` checks the script before it runs, and ``pipelining`` decides which statements can be
sent before the earlier results have arrived.
"""
