"""Generated data for the parser and the client. Don't edit these files.

``make grammar`` writes the parser's ``tables`` and the ``help`` for statements, from ``grammar/kvql.lark``.
``make reference`` writes ``functions`` and ``types`` from the server's definitions, and ``topics`` from the manual.
"""
