"""The subcommands of ``kvql``. ``kvql_shell.main`` imports each module only when its command is used.

- ``check_fmt_schema_ping`` has ``kvql check``, ``fmt``, ``schema`` and ``ping``.
- ``migrate`` and ``ui`` implement the commands with those names.
- ``key_commands`` runs a single operation on keys, such as ``kvql ./shop get apples``.

Most of the other modules belong to ``kvql copy``. Start with ``copy_command``, which chooses the namespaces. For each
one, ``copy_namespace`` copies the definition (``copy_definition``) and then the pairs (``copying``).
``copy_transactions`` combines the writes into one commit.
"""
