"""Compile the expressions of a statement to Python functions.

A client sends an expression as a flat list of steps. The module ``decoding`` checks the steps and makes ``trees`` of
them, and ``encoding`` writes steps. Apart from these and ``sql.costing``, no module reads the flat list. The ``binder``
turns a tree into a ``typed_tree``, which the analyses read. It asks the class ``Builder`` for the type and the Python
code of each node, which form an ``Item``. The class ``Scope`` finds out which column or field a name means.

The module ``conditions`` translates comparisons and logic, ``calls`` functions, and ``value_operators`` all other
operators. ``result_types`` has the rules for their types. The module ``comparands`` converts the constants of
comparisons, and ``fields`` reads fields of JSON values. ``python_code_writer`` collects the Python code, and
``batch_function_builder`` creates functions from it, which process many pairs at once. These functions call those in
``runtime`` and ``library``.
"""

from kvql_server.sql.expressions.batch_function_builder import notices, page_function, test_function
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.code_generator import Builder
from kvql_server.sql.expressions.conditions import condition_of, like_path
from kvql_server.sql.expressions.runtime import compiled_like
from kvql_server.sql.expressions.scope import Scope

__all__ = [
    "Builder",
    "Item",
    "Scope",
    "compiled_like",
    "condition_of",
    "like_path",
    "notices",
    "page_function",
    "test_function",
]
