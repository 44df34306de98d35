"""Turn a request back into a syntax tree, which ``kvql.printer`` can print. The server never gets the original text.

Start with ``statements``. It and ``expressions`` reverse the client's compiler. A style from ``styles`` decides what
happens to values, names and long parts: a hint needs them all, whereas the history must not contain any values.
``spelling`` handles expressions that are only displayed, as in EXPLAIN.
"""
