"""Facts about the language that the parser, the shell and the server must agree on.

The modules cover separate topics, so start with the one that you need:

- ``dialects`` names each difference between KVQL's own rules and PostgreSQL's.
- ``names`` has the names of columns and metadata, and ``full_names`` joins and splits schema-qualified names.
  ``generated_names`` chooses names for indexes, constraints and sequences.
- ``functions`` tells a client what it needs to know about each function, and ``function_hints`` suggests replacements
  for the functions that KVQL doesn't have.
- ``namespace_options`` defines the options of CREATE NAMESPACE and ALTER NAMESPACE.
- ``manual`` provides the text of ``help`` in the shell and the console.
"""
