"""The code that the front ends have in common: connections, logins, sessions, text statements and results.

Start with ``backend``, which provides logins, the list of sessions and durability to every protocol.

- ``listener`` accepts Redis, PostgreSQL and HTTP connections, and ``session`` is the base class for their sessions.
  ``stream`` receives the bytes of Redis and PostgreSQL clients.
- ``text_statements`` parses and runs the statements that arrive as text.
- ``answers`` encodes a result as protobuf messages.
"""
