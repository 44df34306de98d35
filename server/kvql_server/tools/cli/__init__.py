"""The commands ``kvql-server users``, ``keys`` and ``health``.

Start with ``user_commands``, which defines the first two. They work whether or not the server is running, because
``administration`` either sends their statements to the server or opens the store itself. ``health`` checks whether the
server is ready, for container health checks.
"""
