"""Compile syntax trees of statements into requests, the protobuf messages that the client sends to the server.

The compiler does no I/O. Start with ``compile_statement`` in ``statements``.

- ``reads``, ``writes`` and ``administration`` compile the larger statements, and ``operands`` compiles the parts that
  many statements share.
- ``expressions`` turns an expression into a list of postfix steps: ``a + b`` becomes a, b, ADD.
- ``parameters`` reads the values of parameters, and ``templates`` inserts them into a request that is already compiled.
- ``bulk`` puts many writes into one message, and ``single_keys`` is a fast path for GET, PUT and UPSERT of one key.
- ``error_positions`` maps an error from the server back to a position in the text.

The server enforces the rules of the language, because other programs can send requests too. The compiler only rejects
what a request can't express.
"""

from kvql.compiler.parameters import Given, Parameters
from kvql.compiler.statements import compile_statement

__all__ = ["Given", "Parameters", "compile_statement"]
