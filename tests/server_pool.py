"""Let the modules of tests use one server after another, because its start costs more than most modules.

A server is lent again only if a module has left no trace in it, so the order of the modules does not matter. Only the
outcomes of requests stay, so two modules must not use the same idempotency key.
"""

from __future__ import annotations

import re
import signal
from contextlib import contextmanager

import kvql
from tests.servers import PASSWORDS, Server

_LASTING = re.compile(r" ERROR |WARNING kvql.audit (?:login|refresh)|rotate|alter_user|drop_user")
"""Lines of a server's log about changes that no statement shows, such as the delay after a wrong password."""


def state_of(server):
    """Return all that differs between a new server and a used one without namespaces."""
    with server.connect() as con:
        users = con.execute("SHOW USERS").fetchall()
        grants = [con.execute(f'SHOW GRANTS FOR "{name}"').fetchall() for name in PASSWORDS]
        sessions = len(con.execute("SHOW SESSIONS").fetchall())
        commits = con.execute("SHOW HISTORY LIMIT 1").fetchall()  # erased namespaces, views and types leave lines
    return users, grants, sessions, commits, [_LASTING.findall(log.read_text()) for log in server.logs]


class ServerPool:
    def __init__(self, new_folder):
        self._new_folder = new_folder
        self._idle = {}

    @contextmanager
    def lend(self, engine):
        """Yield a server without namespaces, on a folder (``hashtable``) or in ``memory``."""
        if engine in self._idle:
            server, when_new = self._idle.pop(engine)
            server.process.send_signal(signal.SIGCONT)
        else:
            server = Server(self._new_folder(f"server-{engine}"), engine).start()
            when_new = state_of(server)
        try:
            yield server
        finally:
            if engine not in self._idle and self._emptied(server) == when_new:
                self._idle[engine] = server, when_new
                server.process.send_signal(signal.SIGSTOP)  # the ticks of idle servers add up in a long run
            else:
                server.stop()

    def _emptied(self, server):
        """Drop all namespaces, and return the server's state, or None if it cannot be used."""
        if server.process.poll() is not None:
            return None
        try:
            server.drop_namespaces()
            return state_of(server)
        except kvql.Error:
            return None

    def close(self):
        for server, _ in self._idle.values():
            server.process.send_signal(signal.SIGCONT)
            server.stop()
