"""Compile the expressions of a statement to Python functions.

Start with ``binder`` and ``code_generator``. An expression goes through these stages:

1. A client sends it as a flat list of steps. ``decoding`` checks the steps and builds a tree (``trees``), and
   ``encoding`` writes steps. Apart from these two and ``sql.costing``, no module reads the flat list.
2. ``binder`` turns the tree into a ``typed_tree``, which all analyses read. ``scope`` finds the column or field that a
   name refers to.
3. For each node, the binder asks ``code_generator.Builder`` for the type and the Python code, which together form an
   ``Item``. ``conditions`` translates comparisons and logic, ``calls`` functions, and ``value_operators`` all other
   operators. ``result_types`` has the rules for their types, ``comparands`` converts the constants of comparisons, and
   ``fields`` reads the fields of JSON values.
4. ``python_code_writer`` collects the code, and ``batch_function_builder`` turns it into functions that process many
   pairs at once. The generated code calls the functions in ``runtime`` and ``library``.

``access_path`` and ``index_predicates`` work out which keys and index entries a condition needs. Among the subpackages,
``postgres`` applies PostgreSQL's typing rules, ``likely_mistakes`` finds statements that probably don't do what
was meant, and ``decompiler`` turns a request back into a syntax tree.

To add an operator, follow ``docs/internals/recipes.md``. There is more to edit if the operator:

- names its result column: ``column_name`` in ``kvql/compiler/operands.py``.
- carries a name, or is a kind of cast: ``NAMED`` in ``trees``, and ``cast_rules`` for a cast.
- determines a parameter's type, as ``$1 > 5`` does: ``_wanted`` in ``sql.type_inference.parameters``.
- takes two numbers, times or Booleans: ``_ALIKE`` in the same module. In the operator's handler, call
  ``comparands.meet`` to convert a literal such as ``'5'``.
- searches or builds long strings: ``_COSTS`` in ``sql.costing``.
- searches a string, and should skip other types: ``_SEARCHES`` in ``code_generator``, and ``_search`` in
  ``postgres.operators``. Follow the ``like`` handler and ``runtime.matches``. ``_search`` only decodes ``bytea`` for
  LIKE, so extend it or reject that type.
- can never fail: ``_never_raises`` in ``typed_tree``.
- needs a new precedence level: the grammar, and ``Level`` in ``kvql/printer/expressions.py``, whose numbers must stay
  consecutive. Also update how the next looser operator prints its operands.
- should work with ANY and ALL: the ``each`` alternatives in the grammar, and ``quantifiers``.
- behaves differently in PostgreSQL's dialect: ``_RULES`` in ``postgres.operators``, and
  ``sql.ddl_printing.translation``.

You shouldn't have to edit index selection, grouping, ON CONFLICT, the vectorised operators or undo, because they read
the typed tree. If one of them needs a new fact, add it to ``TypedNode``.

**A binary symbol** such as ``<->`` can be sent as a call to the function with that name, so it needs no node and no
change to the protocol. It gets the precedence of ``||``, and doesn't support ANY or ALL, so this route doesn't suit a
comparison. Add the symbol to ``CONCAT`` in the grammar and to ``OPERATORS`` in ``kvql/ast/expressions.py``, and run
``make grammar``. Then add a function with ``aliases=["<->"]`` and a signature for each type of operand, and continue
from step 10 of the recipe.

**An arithmetic operator** with the precedence of ``+`` or ``*`` needs no node either, because ``a * b / c`` is a single
``Chain``. For an imaginary ``a DIV b``, do step 5 of the recipe, then these steps, and then continue from step 10:

1. Add the rule below to the grammar, and use ``mul_op`` instead of ``MUL_OP`` in ``mul_expr``. Give the keyword a
   lookahead, and run ``make grammar``::

       ?mul_op: MUL_OP
           | _DIV -> keyword  // word=_DIV

2. Add ``"DIV"`` to ``_CHAINS`` in ``kvql/printer/expressions.py`` and ``to_syntax_tree``, and to ``_CHAIN`` in
   ``kvql/compiler/expressions.py``. In the printer's ``Chain`` case, add parentheses as the grammar describes under
   "Keywords with a condition".
3. Add a handler to ``value_operators``, which takes its type from ``result_types.of_arithmetic``, and uses
   ``_quoted_number`` for literals such as ``'5'``. Write its helper in ``library.operators``, with ``modulo`` as your
   model.
4. Add the operator to ``_ARITHMETIC`` in ``postgres.operators`` and ``sql.type_inference.parameters``. On the
   PostgreSQL port, its ``pg_typeof`` should now match that of ``-``.
"""

from kvql_server.sql.expressions.batch_function_builder import notices, page_function, refuse_mistakes, test_function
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
    "refuse_mistakes",
    "test_function",
]
