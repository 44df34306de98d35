"""The table of hosts in ``docs/reference/limits.md``: ``service.py`` runs under each of the real programs."""

from __future__ import annotations

import json
import os
import signal
import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from typing import Any

import pytest

from tests.hosts.deployment import NAMES, Deployment, need
from tests.servers import WAIT_S, wait_until

pytestmark = pytest.mark.long

UWSGI = "start_uwsgi.py --need-app --processes 2 --http-socket fd://{fd} --module service:wsgi"
GUNICORN = "-m gunicorn --workers 2 --bind fd://{fd} service:wsgi"
WEB_SERVERS = {
    "uwsgi": f"{UWSGI} --master --threads 3",
    "uwsgi without master": UWSGI,
    "uwsgi lazy": f"{UWSGI} --master --lazy-apps",
    "uwsgi with gevent": f"{UWSGI} --master --gevent 20 --gevent-monkey-patch",
    "threads": f"{GUNICORN} --threads 4",
    "threads preloaded": f"{GUNICORN} --threads 4 --preload",
    "gevent": f"{GUNICORN} -k gevent",
    "gevent preloaded": f"{GUNICORN} -k gevent --preload",
    "gevent patched and preloaded": f"{GUNICORN} -k gevent --preload --config patch.py",
    "uvicorn": "-m uvicorn --fd {fd} service:asgi",
}


@contextmanager
def serving(deployment: Deployment, command: str) -> Iterator[Callable[[list[str]], list[Any]]]:
    """Start a web server. Yield a function that sends requests, eight at a time."""
    is_uwsgi = command.startswith(UWSGI)
    if is_uwsgi or "gevent" in command:
        need("pyuwsgi" if is_uwsgi else "gevent")
    (deployment.folder / "start_uwsgi.py").write_text("import pyuwsgi, sys; pyuwsgi.run(sys.argv[1:])")
    (deployment.folder / "patch.py").write_text("from gevent import monkey; monkey.patch_all()")

    def get(name: str) -> Any:
        with closing(HTTPConnection(*listener.getsockname(), timeout=WAIT_S)) as connection:
            connection.request("GET", f"/{name}")
            return json.load(connection.getresponse())

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(8) as pool:
        arguments = command.format(fd=listener.fileno()).split()
        stop = signal.SIGINT if is_uwsgi else signal.SIGTERM
        with deployment.running(*arguments, stop=stop, pass_fds=[listener.fileno()]):
            yield lambda names: list(pool.map(get, names))


def have_followed(deployment: Deployment, count: int) -> set[int]:
    """Change the flag until so many processes have reported it, without any request. Return their ids."""

    def is_done() -> bool:
        deployment.remote["flag"] = "old"
        return len(deployment.followers("old")) >= count

    wait_until(is_done)
    return deployment.followers("old")


@pytest.mark.guarantee("shared-folders")
@pytest.mark.parametrize("name", WEB_SERVERS)
def test_web_servers(name: str, deployment: Deployment) -> None:
    with serving(deployment, WEB_SERVERS[name]) as visit_all:
        visit_all([""])
        # a worker that still starts could miss the signal to end; gunicorn's master follows, too, if it preloads
        have_followed(deployment, 1 if name == "uvicorn" else 3 if "preloaded" in name else 2)
        deployment.use(visit_all)
    deployment.check_visits()


MORE_FOR_UWSGI = """
import threading, uwsgi
assert not [thread for thread in threading.enumerate() if "kvql" in thread.name], "a worker could wait for the GIL"
uwsgi.post_fork_hook = lambda: open(f"hook in {os.getpid()}", "w").close()
"""


@pytest.mark.guarantee("shared-folders")
def test_idle_and_new_workers_of_uwsgi(deployment: Deployment) -> None:
    with (deployment.folder / "service.py").open("a") as file:
        file.write(MORE_FOR_UWSGI)
    with serving(deployment, f"{UWSGI} --master") as visit_all:
        workers = have_followed(deployment, 2)
        deployment.remote["flag"] = "new"
        wait_until(lambda: len(list(deployment.folder.glob("hook in *"))) == 2)
        for worker in workers:
            if os.path.exists("/proc"):
                files = [os.path.realpath(entry) for entry in os.scandir(f"/proc/{worker}/fd")]
                assert str(deployment.folder / "store" / "WRITE") not in files
            os.kill(worker, signal.SIGKILL)
        wait_until(lambda: len(list(deployment.folder.glob("hook in *"))) > 2)
        # the master still has the old flag
        assert {flag for _, flag in visit_all(NAMES)} == {"new"}
        wait_until(lambda: len(deployment.followers("new") - workers) == 2)
    deployment.check_visits()


TASKS = """
import celery, json, os, service
app = celery.Celery(broker="memory://")
app.conf.broker_transport_options = {"polling_interval": 0.05}
app.conf.worker_prefetch_multiplier = 0  # this broker is looked at only every two seconds after a full prefetch

@app.task
def visit(name):
    with open(name, "w") as file:
        json.dump(service.visit(name), file)
    os.rename(name, f"{name}.json")

@celery.signals.worker_ready.connect
def send(**details):
    for name in NAMES:
        visit.delay(name)
"""


@pytest.mark.guarantee("shared-folders")
def test_celery(deployment: Deployment) -> None:
    def results(names: list[str]) -> list[Any]:
        paths = [deployment.folder / f"{name}.json" for name in names]
        wait_until(lambda: all(path.exists() for path in paths))
        return [json.loads(path.read_text()) for path in paths]

    (deployment.folder / "tasks.py").write_text(f"import celery.signals\nNAMES = {NAMES}\n{TASKS}")
    with deployment.running("-m", "celery", "-A", "tasks", "worker", "--concurrency", "2"):
        deployment.use(results)
    deployment.check_visits()


POOL = """
import multiprocessing, os, sys, time, service

if __name__ == "__main__":
    pool = multiprocessing.get_context(sys.argv[1]).Pool(2)
    answers = pool.map(service.visit, sys.argv[2:])
    service.client["flag"] = "new"
    while not all(os.path.exists(f"saw new in {worker}") for worker, _ in answers):
        time.sleep(0.01)
    pool.close()
    pool.join()
"""


@pytest.mark.guarantee("shared-folders")
@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_multiprocessing(method: str, deployment: Deployment) -> None:
    deployment.run(POOL, method, *NAMES)
    deployment.check_visits()


NOTEBOOK = """
import sys
from jupyter_client.manager import run_kernel

with run_kernel(startup_timeout=600) as kernel:
    for cell in sys.argv[1:]:
        reply = kernel.execute_interactive(cell)["content"]
        assert reply["status"] == "ok", reply
"""


@pytest.mark.guarantee("shared-folders")
def test_jupyter(deployment: Deployment) -> None:
    need("ipykernel")
    deployment.run(
        NOTEBOOK,
        "import asyncio, kvql, service",
        f"for name in {NAMES}: service.visit(name)",
        "con = await kvql.aio.connect(service.URL)",
        "await con.execute(\"UPSERT flag 'new'\")",
        "while service.replica['flag'] != 'new': await asyncio.sleep(0.01)",
    )
    deployment.check_visits()
