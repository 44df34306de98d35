"""Read and run scripts, for the shell and for ``executescript``.

``reading`` turns a text or a file into statements; ``kvql check`` and ``kvql fmt`` use it, too. ``runner`` carries them
out. It uses ``in_flight`` to match results with statements, ``variables`` for LET, and ``copy_rows`` for the rows of a
dump. ``programs`` checks the script of a Python program before it runs.
"""
