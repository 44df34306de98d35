"""Start ``kvql-server`` as a fork of a process that has imported it, because imports are most of a server's start.

The server is a real child of the test, and runs the real entry point. It starts in the usual way in ``make soak``,
outside Linux, and if the test has changed a variable that could matter to an import. The forks share one seed for
``hash``; the test itself and the programs that it starts in other ways have their own.
"""

import ctypes
import gc
import inspect
import json
import os
import socket
import subprocess
import sys
import threading
from contextlib import contextmanager

_PR_SET_CHILD_SUBREAPER = 36
_PIPES = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
_READ_AFTER_IMPORTS = ("KVQL_", "PYTEST_", "NO_COLOR", "GRPC_VERBOSITY", "OPENBLAS_")


def _environment_of_imports():
    return {name: value for name, value in os.environ.items() if not name.startswith(_READ_AFTER_IMPORTS)}


@contextmanager
def _adopting_orphans():
    prctl = ctypes.CDLL(None).prctl
    prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    try:
        yield
    finally:
        prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


class Template:
    """The process that is forked. It starts with the first server, and ends when its socket closes."""

    def __init__(self):
        self._environment = _environment_of_imports()
        self._lock = threading.Lock()
        self._process = None

    def popen(self, command, **options):
        """Act as ``subprocess.Popen``. The options are ``cwd``, ``stdin``, ``stdout`` and ``stderr``."""
        if _environment_of_imports() != self._environment:
            return subprocess.Popen(command, **options)
        return _Forked(self, command, **options)

    def fork(self, command, folder, streams):
        """Start a server, and return its process id."""
        order = json.dumps([command, folder, dict(os.environ)], default=str)
        with self._lock:
            if self._process is None:
                self._start()
            with _adopting_orphans():
                socket.send_fds(self._socket, [order.encode()], streams)
                process_id = int(self._socket.recv(32))
                self._socket.recv(32)  # now its first parent has ended
        return process_id

    def _start(self):
        self._socket, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            # without -P, tests/kvql would hide the package kvql
            self._process = subprocess.Popen([sys.executable, "-P", __file__], stdin=theirs, stdout=subprocess.PIPE)
        assert self._socket.recv(32) == b"ready", "the server cannot be imported"

    def close(self):
        if self._process is not None:
            with self._process, self._socket:
                self._process.kill()


class _Forked(subprocess.Popen):
    def __init__(self, template, command, **options):
        self._template = template
        super().__init__(command, **options)

    def _execute_child(self, *arguments):
        given = inspect.signature(super()._execute_child).bind(*arguments).arguments
        streams = [given["p2cread"], given["c2pwrite"], given["errwrite"]]
        self.pid = self._template.fork(given["args"], given["cwd"], streams)
        self._child_created = True
        self._close_pipe_fds(*[given[name] for name in _PIPES])


def _import_server():
    from kvql_server import main

    gc.disable()
    os.environ.setdefault("GRPC_EXPERIMENTS", main.grpc_threads.experiments())
    main.imports.load("kvql_server.serving.running")
    main.imports.load_all()
    gc.freeze()
    gc.enable()


def _fork_for_each_order(orders):
    """Return only in a new server, with its order and its standard streams."""
    while True:
        orders.send(b"ready")
        order, streams, _, _ = socket.recv_fds(orders, 1 << 20, 3)
        if not order:
            sys.exit()
        if os.fork() == 0:
            server = os.fork()  # its parent ends at once, so that the test adopts it
            if server == 0:
                return json.loads(order), streams
            orders.send(b"%d" % server)
            os._exit(0)
        os.wait()
        for stream in streams:
            os.close(stream)


def _main():
    from kvql_server import start

    _import_server()
    with socket.socket(fileno=os.dup(0)) as orders:
        (command, folder, environment), streams = _fork_for_each_order(orders)
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    for name in [name for name in os.environ if name.startswith(_READ_AFTER_IMPORTS)]:
        del os.environ[name]
    os.environ.update(environment)
    os.chdir(folder)
    sys.argv = command
    start.main()


if __name__ == "__main__":
    _main()
