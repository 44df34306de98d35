"""Small utilities for the client, the shell and the server. Each module can be read on its own.

- For imports, ``imports`` loads modules by name, and ``packages`` tells the user how to install a missing package.
- For fast start-up, ``patterns`` compiles regular expressions on first use, and ``records`` has a cheaper
  ``NamedTuple``.
- For text that users see, ``redaction`` removes passwords, ``visible`` escapes control characters, and ``warning``
  attributes a warning to the application's own line of code.
- ``recent`` is a dict of limited size for caches, and ``stepping`` runs coroutines without an event loop.
"""
