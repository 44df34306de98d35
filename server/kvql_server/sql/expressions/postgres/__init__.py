"""Translate operators under PostgreSQL's rules, where every operand has an SQL type before any row is read.

These rules wrap KVQL's own translation: they convert the operands, let the code generator translate the operator, and
mark the result with its type. Only a few operators and functions need code of their own. An operand of unknown type,
such as a field with mixed values, keeps KVQL's rules.

Start with ``operators``. ``calls`` does the same for functions, and ``conversions`` converts the operands. ``jsons``,
``subscripts`` and ``addresses`` cover JSON, arrays and network addresses.
"""
