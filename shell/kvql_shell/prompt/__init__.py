"""The interactive prompt, with line editing, highlighting, completion and history. It is built on prompt_toolkit.

Start with ``repl``, which reads each entry and passes it to the package ``commands``. ``plain`` replaces it on
terminals that can't move the cursor.

- ``highlight`` colours the input, and ``inline_syntax_help`` shows how the statement can continue.
- ``completion`` offers keywords and names. It gets the names from the store through ``names``, and uses ``scope``,
  ``fields`` and ``joins`` to complete the parts of a query.
- ``key_bindings`` adds the shell's own keys, and ``history`` saves the entries without their passwords.
"""
