"""Serve the clients of PostgreSQL, with version 3.0 of its protocol (``docs/clients/postgres.md``).

``server`` accepts a client, and ``connection`` logs it in and moves its bytes. ``dialogue`` answers its messages: it
makes ``prepared`` statements and ``portals``, and leaves SET, cursors and the like to ``commands``. ``session`` has the
transaction, and calls the executor; ``repeating`` is the short way for repeated statements.
``wire``, ``values``, ``rows`` and ``copy_formats`` do no I/O.
"""
