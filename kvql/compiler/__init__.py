"""Compile syntax trees of statements into requests, the protobuf messages that the client sends to the server.

The compiler sends nothing itself. ``statements`` is the main module. ``reads`` and ``writes`` compile the larger
statements, and ``operands`` the parts that many statements have. ``parameters`` reads the values of parameters.
``expressions`` turns an expression into a list of steps: ``a + b`` becomes a, b, ADD. ``bulk`` puts many writes into
one message. ``single_keys`` has a faster way for GET, PUT and UPSERT of one key. ``error_positions`` finds the position
in the text that an error of the server is about.

The server checks the rules of the language, because other programs can send requests, too. The compiler refuses only
what a request cannot express.
"""

from kvql.compiler.parameters import Given, Parameters
from kvql.compiler.statements import compile_statement

__all__ = ["Given", "Parameters", "compile_statement"]
