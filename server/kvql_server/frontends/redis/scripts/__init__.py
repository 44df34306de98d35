"""Run the Lua scripts of Redis clients (ADR 41).

Scripts run in child processes. The server itself must never import ``lupa``, because Lua can abort or hang its process
when it reaches its memory limit.

Start with ``evaluation``, which implements EVAL and SCRIPT, and runs the commands that a script calls. ``pool`` keeps
each user's scripts and processes. ``process`` is the server's side of one process, while ``child`` and the Lua files
run inside it.
"""
