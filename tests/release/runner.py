"""Run programs under the KVQL of one tree, and record what each step gives: ``python runner.py TREE PLAN``.

The tree is first on PYTHONPATH. So ``tests`` is that tree's package too, and its helpers fit its code. The plan
names the tree whose server to start, which may be another one.

A Python program can ``import given`` to use ``empty_server``, ``new_server``, ``call_in_release`` and ``PASSWORD``.
"""

import ast
import asyncio
import faulthandler
import inspect
import json
import os
import pickle
import re
import runpy
import subprocess
import sys
import tempfile
import types
import warnings
from contextlib import ExitStack, chdir, closing, contextmanager
from functools import cached_property, partial
from pathlib import Path
from unittest import mock

import pytest

import kvql
from tests.golden import harness
from tests.servers import ADMIN, BIN, PASSWORD, PASSWORDS, Server

_HANGS_AFTER_S = 600
_DEFINITIONS = (ast.Import, ast.ImportFrom, ast.ClassDef, ast.FunctionDef)


class Runner:
    def __init__(self, stack, folder, server_path, release_path):
        """The two paths are values for PYTHONPATH."""
        self._server_path = server_path
        self._release_path = release_path
        self._stack = stack
        self._folder = folder
        self.steps = []

    @cached_property
    def _server(self):
        return self._new_server()

    def _new_server(self, **variables):
        """Start a server with these environment variables, which hold its settings."""
        folder = Path(tempfile.mkdtemp(dir=self._folder))
        with mock.patch.dict(os.environ, variables, PYTHONPATH=self._server_path):
            server = Server(folder, arguments=("--redis", "127.0.0.1:0")).start()
        self._stack.callback(server.stop)
        return server

    def _empty_server(self):
        self._server.drop_namespaces()
        return self._server

    def _call_in_release(self, source, function):
        """Call a program's function in a process that runs the release, and has only the program's definitions."""
        definitions = [node for node in ast.parse(source).body if isinstance(node, _DEFINITIONS)]
        # pickles and memoized functions record the name of their module
        Path("program.py").write_text(ast.unparse(ast.Module(definitions, [])), "utf-8")
        Path("given.py").touch()
        command = [sys.executable, "-c", f"import program; program.{function.__name__}()"]
        environment = os.environ | {"PYTHONPATH": self._release_path}
        done = subprocess.run(command, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr

    @contextmanager
    def step(self, text):
        """Record the exception and the warnings of a block, which adds the result. See ``differences.Step``."""
        step = {"text": text}
        with warnings.catch_warnings(record=True, action="always") as caught:
            warnings.simplefilter("ignore", ResourceWarning)  # its time depends on the garbage collector
            try:
                yield step
            except (Exception, pytest.fail.Exception) as e:  # noqa: BLE001 - it is an outcome
                step["error"] = f"{type(e).__name__} {getattr(e, 'sqlstate', '')}".strip()
                step["message"] = str(e)
        step["warnings"] = sorted({one.category.__name__ for one in caught})
        self.steps.append(step)

    def python(self, source):
        """Run each statement as the prompt of ``python -m asyncio`` does, and go on after an exception."""
        sys.modules["given"] = types.SimpleNamespace(
            empty_server=self._empty_server,
            new_server=self._new_server,
            call_in_release=partial(self._call_in_release, source),
            PASSWORD=PASSWORD,
        )
        module = sys.modules["program"] = types.ModuleType("program")
        lines = source.splitlines()
        with closing(asyncio.new_event_loop()) as loop:
            for node in ast.parse(source).body:
                if isinstance(node, ast.Expr):
                    code = compile(ast.Expression(node.value), "program", "eval", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
                else:
                    code = compile(ast.Module([node], []), "program", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
                with self.step("\n".join(lines[node.lineno - 1 : node.end_lineno])) as step:
                    value = eval(code, vars(module))  # noqa: S307 - our own programs
                    if code.co_flags & inspect.CO_COROUTINE:
                        value = loop.run_until_complete(value)
                    if isinstance(value, kvql.Cursor):
                        value = value.description, value.description and value.fetchall(), value.rowcount
                    step["result"] = repr(value)

    def example(self, source):
        """Run a program of the manual. It checks its results itself."""
        Path("example.py").write_text(source, "utf-8")
        with mock.patch("sys.argv", ["example.py"]), self.step(source):
            runpy.run_path(os.path.abspath("example.py"), run_name="__main__")

    def golden(self, path):
        script = harness.read(Path(path))
        self._script(script, lambda _: kvql.connect("store", autocommit=True))

    def golden_on_server(self, path):
        script = harness.read(Path(path))
        server = self._empty_server()

        def connect(name):
            if not (script.server or script.sessions):
                return server.connect("main")
            is_other = script.users and name != ADMIN
            return server.connect(user=name, password=harness.PASSWORD) if is_other else server.connect()

        self._script(script, connect)

    def session(self, source):
        setup, text = source
        with closing(kvql.connect(":memory:", autocommit=True)) as connection:
            for statement in kvql.parse(setup):
                connection.execute(statement)
            self._script(harness.Script(Path("session"), text), lambda _: connection)

    def operations(self, sessions):
        server = self._empty_server()
        passwords = dict(PASSWORDS)
        for user, text in sessions:
            connection = server.connect(user=user, password=passwords[user])
            self._script(harness.Script(Path("session"), text), lambda _, made=connection: made)
            passwords |= re.findall(r"USER (\w+) PASSWORD '([^']*)'", text)

    def _script(self, script, connect):
        execute = harness._execute

        def recorded(connection, text, parameters):
            block = harness.Block(text)
            with self.step(text) as step:
                block = execute(connection, text, parameters)
                step["printed"] = block.shown()
            return block

        with mock.patch.object(harness, "_execute", recorded):
            harness.through_api(script, connect)

    def console(self, text):
        for part in re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]:
            command, _, shown = part.partition("\n")
            if command.startswith("cat ") and not Path(command[4:]).exists():
                Path(command[4:]).write_text(shown, "utf-8")
            with self.step(command) as step:
                done = subprocess.run(["sh", "-c", command], input="", capture_output=True, encoding="utf-8")
                output = re.sub(r" in [0-9.]+ s\b", "", done.stdout)
                step["result"] = f"exit code {done.returncode}\n{output}"

    def redis(self, commands):
        from tests.server.frontends.redis.generated import Link, comparable

        with closing(Link(self._empty_server().redis_port)) as link:
            assert link.ask(["AUTH", ADMIN, PASSWORD]) == [("+", b"OK")]
            for number, words in enumerate(commands):
                if number == len(commands) // 2:
                    link.ask(["HELLO", 3])
                with self.step(repr(b" ".join(words))) as step:
                    [(kind, reply)] = link.ask(words)
                    step["result"] = repr(reply.split()[0] if kind == "-" else comparable(words, (kind, reply)))


def main(tree, plan):
    assert Path(kvql.__file__).is_relative_to(tree), f"{kvql.__file__} is not the code of {tree}"
    examples, paths, programs = pickle.loads(plan.read_bytes())  # noqa: S301 - from our parent
    os.environ["PATH"] = f"{BIN}{os.pathsep}{os.environ['PATH']}"
    outcomes = []
    with ExitStack() as stack:
        runner = Runner(stack, plan.parent, *paths)
        for number, (kind, source) in enumerate(programs):
            faulthandler.dump_traceback_later(_HANGS_AFTER_S, exit=True)
            folder = plan.parent / str(number)
            folder.mkdir()
            (folder / "examples").symlink_to(examples)
            runner.steps = []
            with chdir(folder), mock.patch.dict(os.environ, HOME=str(folder)), runner.step("the whole program"):
                getattr(runner, kind)(source)
            outcomes.append(runner.steps)
    plan.with_suffix(".json").write_text(json.dumps(outcomes))


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
