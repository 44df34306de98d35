"""Define the functions of the query language, with a module for each subject. They behave like those of PostgreSQL.

Each function has one record (``expressions.library.functions``), which follows the code that implements it. Some
operators, such as ``->>``, are functions with that name. The functions that read the catalog are in ``system_catalog``.

Start with ``texts`` or ``numbers`` for typical scalar functions. The other main subjects are ``times``, ``arrays``,
``documents`` and ``json_builders``. ``aggregates``, ``windows`` and ``set_returning`` define the functions that read or
return several rows.

The time of every function grows at most linearly with the length of its arguments, or is limited. A function that
would create a text longer than ``lengths.TEXT_BYTES_MAX`` raises error 53400.
"""
