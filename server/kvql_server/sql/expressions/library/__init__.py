"""The runtime library of the query language: its operators, casts, aggregates, text patterns and sort order.

Generated code calls these functions on plain values. They don't depend on a request, except that pattern searches check
its deadline. Start with ``operators``.

- ``types`` has one record for each SQL type. ``casts`` finds the function for a cast, ``assigning`` converts a value
  for a column, and ``operand_coercion`` converts it to the type of the other operand.
- ``ordering`` defines how values are sorted and grouped.
- ``functions`` is the registry of functions, and ``signatures`` describes their parameters. The functions themselves
  are defined in ``sql.functions``.
- ``accumulators``, ``sums`` and ``statistics`` compute aggregates.
- ``like`` and ``match`` match LIKE patterns and regular expressions in linear time.
- ``type_mismatch_detection``, ``date_string_comparisons`` and ``surprises`` detect results that may be wrong.
"""
