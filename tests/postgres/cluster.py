"""Run a PostgreSQL of our own in a temporary folder, and send it batches of statements through psql."""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from decimal import Decimal
from pathlib import Path
from typing import Any

HOW_TO_INSTALL = "PostgreSQL is not installed; install Debian's package postgresql, or put its initdb into PATH"
_SETTINGS = "listen_addresses = ''\nfsync = off\njit = off\ntimezone = 'UTC'\n"
# The exception at the end undoes the change. Rows are converted to JSON so that their values keep their types.
_ANSWER = """
CREATE FUNCTION answer(change text, query text) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    found jsonb := '[]';
    one record;
BEGIN
    IF change <> '' THEN EXECUTE change; END IF;
    FOR one IN EXECUTE query LOOP
        found := found || jsonb_build_array((SELECT jsonb_agg(value) FROM json_each(to_json(one))));
    END LOOP;
    RAISE SQLSTATE 'KV000';
EXCEPTION
    WHEN SQLSTATE 'KV000' THEN RETURN found;
    WHEN OTHERS OR query_canceled THEN RETURN to_jsonb(SQLSTATE || ' ' || SQLERRM);
END $$;
"""


def programs() -> Path | None:
    """Return the folder with PostgreSQL's programs. Debian does not put it into PATH."""
    found = [shutil.which("initdb"), *sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"), reverse=True)]
    return next((Path(path).resolve().parent for path in found if path), None)


class Cluster:
    def __init__(self, programs: Path, folder: Path) -> None:
        self._programs, self._folder = programs, folder
        self._user: dict[str, Any] = {}
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root
            nobody = pwd.getpwnam("nobody")
            self._user = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
            os.chown(folder, nobody.pw_uid, nobody.pw_gid)

    def call(self, program: str, *arguments: str | Path, text: str = "") -> str:
        done = subprocess.run(
            [self._programs / program, *arguments],
            input=text,
            capture_output=True,
            encoding="utf-8",
            cwd=self._folder,
            env={"PATH": os.defpath, "PGCLIENTENCODING": "UTF8"},  # no PG… variable may lead to another server
            check=False,
            **self._user,
        )
        if done.returncode:
            raise RuntimeError(f"{program} failed: {done.stderr}")
        return done.stdout

    def run(self, script: str) -> str:
        return self.call("psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-h", self._folder, "-U", "postgres", text=script)

    def answers(self, cases: Sequence[tuple[str, str]]) -> list[list[list[Any]] | str]:
        """For each change and query, return the rows of the query after the change, or an error. Undo each change."""
        script = "".join(f"SELECT answer($t${change}$t$, $t${query}$t$);\n" for change, query in cases)
        return [json.loads(line, parse_float=Decimal) for line in self.run(script).splitlines()]


@contextlib.contextmanager
def started(programs: Path, *, limit_s: int = 120) -> Iterator[Cluster]:
    """Start a server that listens only on a Unix socket in its own folder. Its texts sort by code points, as KVQL's.

    ``limit_s`` ends a statement that hangs. It is long, so that a busy machine gets the same answers as an idle one.
    """
    with tempfile.TemporaryDirectory(prefix="kvql-pg-") as name:
        cluster, data = Cluster(programs, Path(name)), Path(name, "data")
        cluster.call("initdb", "--no-sync", "--auth=trust", "--username=postgres", "--locale=C", "-E", "UTF8", data)
        with (data / "postgresql.conf").open("a", encoding="utf-8") as file:
            file.write(f"{_SETTINGS}statement_timeout = '{limit_s}s'\nunix_socket_directories = '{name}'\n")
        cluster.call("pg_ctl", "-D", data, "-l", data / "log", "start")
        try:
            cluster.run(_ANSWER)
            yield cluster
        finally:
            cluster.call("pg_ctl", "-D", data, "-m", "immediate", "stop")
