"""Fork repeatedly while connections are in use: ``python -m tests.kvql.client.forking URL CA FORKS``.

This is a separate program because half of its children exit normally, which frees the objects that they inherited.
Another thread runs statements, and a watch is always open. Every second fork happens in a transaction. Each child
connects and writes; some children fork again.
"""

from __future__ import annotations

import gc
import os
import signal
import sys
import threading
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import kvql

PATIENCE_S = 60


def in_child(work: Callable[[], None], *, finalized: bool = False) -> None:
    """Run ``work`` in a forked child. Fail if it fails, crashes or hangs."""
    child = os.fork()
    if child:
        _, status = os.waitpid(child, 0)
        assert status == 0, f"the child ended with {os.waitstatus_to_exitcode(status)}"
        return
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.alarm(PATIENCE_S)
    try:
        work()
    except BaseException as e:  # noqa: BLE001 - the parent must get any error, and the child must exit
        print(f"in the child: {e!r}", file=sys.stderr, flush=True)
        os._exit(1)
    if not finalized:
        os._exit(0)
    gc.collect()
    sys.exit()


@contextmanager
def statements(connect: Callable[[], Any]) -> Iterator[list[int]]:
    """Run statements in another thread, and count them in the list."""
    count, finished, failures = [0], threading.Event(), []

    def work() -> None:
        try:
            with connect() as connection:
                while not finished.is_set():
                    connection.execute("UPSERT thread ?", [count[0]])
                    count[0] += 1
        except kvql.Error as e:
            failures.append(e)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield count
    finally:
        finished.set()
        thread.join()
    assert not failures, failures


def main(url: str, ca: str, forks: int) -> None:
    def connect() -> Any:
        return kvql.connect(url, ca=ca, namespace="forks", autocommit=True)

    connection, watching = connect(), connect()
    connection.execute("UPSERT parent 0")
    watch = watching.watch("WATCH WHERE key = 'parent'")

    def child(number: int) -> None:
        if sys.platform == "linux":
            assert len(os.listdir("/proc/self/task")) == 1, "gRPC has started threads for the parent's connections"
        for busy in [watching, connection] if number % 2 else [watching]:
            try:
                busy.execute("UPSERT parent 'from a child'")
                raise AssertionError("the parent's connection was used")
            except kvql.InterfaceError as e:
                assert e.hint == "open a separate connection in each process"
        if not number % 2:
            assert connection.get("parent") == number
            connection.close()
        watch.close()
        with connect() as own:
            own.execute("PUT ? 1", [f"child{number}"])
            if number % 5 == 0:
                in_child(lambda: grandchild(number))
            assert own.get(f"child{number}") == 1

    def grandchild(number: int) -> None:
        with connect() as own:
            own.execute("PUT ? 1", [f"grandchild{number}"])

    with statements(connect) as count:
        for number in range(1, forks + 1):
            before = count[0]
            if number % 2:
                connection.execute("BEGIN")
            connection.execute("UPDATE parent ?", [number])
            in_child(lambda: child(number), finalized=number % 4 < 2)  # noqa: B023 - called at once
            if number % 2:
                connection.execute("COMMIT")
            event = watch.next(PATIENCE_S)
            assert event is not None and event.value == number, event
            while count[0] == before:  # the thread's connection must still work
                pass
    children = connection.execute("SELECT count(*) WHERE key ^= 'child' OR key ^= 'grandchild'").fetchone()
    assert children == (forks + forks // 5,), children
    watching.close()
    connection.close()
    print(f"{forks} forks, {forks // 5} of them forked again, {count[0]:,} statements beside them")


if __name__ == "__main__":
    warnings.filterwarnings("ignore", "This process .* is multi-threaded", DeprecationWarning)
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]))
