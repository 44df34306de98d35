"""The query engine: turn a query into rows.

``planning`` builds a tree of ``operators``, which pass batches of rows to each other and evaluate ``expressions``.
Start with ``planning``, whose docstring follows a query through its phases. The statements that call the planner are in
``kvql_server.statements``.

- ``scans`` reads a namespace by its keys or through an index, and ``history`` reads its earlier states.
- ``functions`` defines the built-in functions.
- ``vectors`` evaluates expressions on whole columns with numpy, for large scans.
- ``type_inference`` finds the types of a statement's columns and parameters without running it.
- ``system_catalog`` provides ``pg_catalog`` and ``information_schema``, and ``ddl_printing`` prints definitions.
- ``resolving`` replaces the names in a request with full names, and ``context`` holds the state of one statement.
"""
