"""Read scripts that follow the rules of PostgreSQL or SQLite, such as the output of ``pg_dump`` and ``.dump``.

Start with ``reader``, which splits a script into statements and turns the rows of COPY into INSERTs. ``postgres`` and
``sqlite`` translate the syntax that is specific to each system.
"""
