"""The shell and the script runner of KVQL. Both are ordinary clients.

``main`` reads the ``arguments``, and opens the ``session``. The package ``scripts`` runs the statements of a text,
``render`` turns their results into text, and ``display`` prints it.

At a terminal, ``prompt`` is the editor, and ``commands`` runs each entry: a statement, or a command of the shell.
"""
