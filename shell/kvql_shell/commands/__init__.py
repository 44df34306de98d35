r"""Run what the user enters at the prompt: statements, and the shell's own commands, such as ``\d`` and ``undo``.

Start with ``dispatch``, which runs each entry. ``statement_termination`` decides whether Enter ends a statement, and
``input_splitting`` separates the statements and commands in a pasted text. The larger commands have their own modules:

- ``contents``, ``describe_table`` and ``schema`` implement ``\d``, ``\di`` and ``\schema``.
- ``diff``, ``edit`` and ``last`` implement the commands with those names, and ``repeat`` implements ``\watch``.
- ``save`` writes the statements that ``session_log`` has recorded to a script.
- ``undo`` reverts the changes that ``undo_list`` has recorded.
"""
