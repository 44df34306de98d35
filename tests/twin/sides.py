"""Start PostgreSQL and KVQL, and run a case on one of them."""

from __future__ import annotations

import contextlib
import re
import tempfile
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

import psycopg
from psycopg import pq

from kvql import Connection, Error
from kvql.values.sql_types import named
from tests.postgres import cluster
from tests.servers import ADMIN, PASSWORD, Server
from tests.twin import spelling, tree
from tests.twin.model import Case
from tests.twin.vocabulary import type_name

TIMEOUT: Final = "57014"
LOST: Final = "XX-connection"
_LIMIT: Final = "SET statement_timeout = '20s'"
_OTHER_PLANS: Final = "SET enable_hashagg = off; SET enable_hashjoin = off"
_DROPS: Final = {"v": "VIEW", "r": "TABLE", "S": "SEQUENCE"}
_OBJECTS: Final = """
    SELECT relkind, relname FROM pg_class
    WHERE relnamespace = 'public'::regnamespace AND relkind IN ('v', 'r', 'S') ORDER BY relkind DESC"""


class Answer(NamedTuple):
    """The result of one statement. Values are in PostgreSQL's text format."""

    rows: tuple[tuple[str | None, ...], ...] = ()
    types: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    tag: str = ""
    """The command and its number of rows, such as ``UPDATE 2``."""
    error: str = ""
    """The SQLSTATE."""
    message: str = ""
    values: list[tuple[Any, ...]] | None = None
    """From Python's client: the rows as it returns them. ``tag`` is then only their number."""

    def column(self, place: int) -> Answer:
        rows = tuple((row[place],) for row in self.rows)
        return self._replace(rows=rows, types=(self.types[place],), names=(self.names[place],))

    def __str__(self) -> str:
        if self.error:
            return f"{self.error} {self.message}"
        if not self.types:
            return self.tag
        rows = ["|".join("NULL" if cell is None else cell for cell in row) for row in self.rows]
        columns = ", ".join(f"{name} {type}" for name, type in zip(self.names, self.types, strict=True))
        return f"({columns}) {rows}"[:600]


class Outcome(NamedTuple):
    answers: list[Answer]
    """One for each execution. The first error ends them in a transaction, and where it leaves a sequence undefined."""
    probes: list[Answer]
    effects: list[Answer]

    @property
    def has_failed(self) -> bool:
        return any(one.error for one in self.answers)


class Side:
    """A session with one of the two databases."""

    def __init__(self, options: dict[str, Any], *, backwards: bool = False, log: Path | None = None) -> None:
        """With ``backwards``, tables are filled in the opposite order, and PostgreSQL prefers other plans."""
        self._options = options
        self._backwards = backwards
        self._log = log
        self._made_types: dict[int, str] = {}
        self._connect()

    def _connect(self) -> None:
        self.connection = psycopg.connect(**self._options, autocommit=True)
        self.ask(f"{_LIMIT}; {_OTHER_PLANS}" if self._backwards else _LIMIT)

    def ask(self, text: str, parameters: list[tuple[str | None, str]] | None = None) -> Answer:
        raw = self.connection.pgconn
        if parameters is None:
            result = raw.exec_(text.encode())
        else:
            texts = [None if value is None else value.encode() for value, _ in parameters]
            result = raw.exec_params(text.encode(), texts, [named(type).oid if type else 0 for _, type in parameters])
        if raw.status != pq.ConnStatus.OK:
            self._connect()
            return Answer(error=LOST, message="the connection was lost")
        answer = _answer(result, self._type_name)
        return self._with_cause(answer) if answer.error == "XX000" else answer

    def _type_name(self, oid: int) -> str:
        """Name a type. That of a table's rows counts as ``record``."""
        if name := type_name(oid):
            return name
        if oid not in self._made_types:
            is_row = self.ask(f"SELECT 1 FROM pg_type WHERE oid = {oid} AND typtype = 'c'").rows
            self._made_types[oid] = "record" if is_row else "enum"
        return self._made_types[oid]

    def _with_cause(self, answer: Answer) -> Answer:
        """Replace the id of an internal error by the end of its traceback, which the server has logged."""
        _, has_id, number = answer.message.partition("id=")
        if self._log is None or not has_id:
            return answer
        lines = [line for line in self._log.read_text().splitlines() if number in line]
        frames = re.findall(r'(\w+\.py)\\?", line (\d+)', "".join(lines))
        if not frames:
            return answer
        exception = lines[-1].removesuffix('"').removesuffix("\\n").rpartition("\\n")[2]
        return answer._replace(message=f"in {frames[-1][0]}, line {frames[-1][1]}: {exception}")

    def run(self, case: Case) -> Outcome:
        for text in case.before:
            self.ask(text)
        if case.is_undone:
            self.ask("BEGIN")
        outcome = Outcome([], [], [])
        for execution in range(case.executions):
            if case.is_bound:
                outcome.answers.append(self.ask(*tree.render_bound(case.sql, execution)))
            else:
                outcome.answers.append(self.ask(tree.render(case.sql, execution, backwards=self._backwards)))
            if (case.is_undone or case.before) and outcome.has_failed:
                break
        if not (case.is_undone and outcome.has_failed):
            outcome.probes.extend(map(self.ask, case.probes))
        if not outcome.has_failed:
            outcome.effects.extend(map(self.ask, case.effects))
        if case.is_undone:
            self.ask("ROLLBACK")
        return outcome

    def clear(self) -> None:
        """Drop all that a scene has made."""
        self.ask("SET TimeZone = 'UTC'")
        drops = [f'DROP {_DROPS[str(kind)]} IF EXISTS "{name}" CASCADE' for kind, name in self.ask(_OBJECTS).rows]
        drops += [f'DROP TYPE "{name}"' for (name,) in self.ask("SELECT typname FROM pg_type WHERE typtype = 'e'").rows]
        for text in drops:
            answer = self.ask(text)
            if answer.error:
                raise RuntimeError(f"{text}: {answer}")


class Python(Side):
    """A session of Python's client, which has KVQL's own rules."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self._backwards = False

    def ask(self, text: str, parameters: list[tuple[Any, str]] | None = None) -> Answer:
        given = [spelling.of_bare(value) if type and value else value for value, type in parameters or ()]
        try:
            with warnings.catch_warnings(action="ignore"):
                cursor = self.connection.execute(text, given)
                values = cursor.fetchall() if cursor.description else []
        except Error as e:
            return Answer(error=e.sqlstate, message=e.message)
        names = tuple(column[0] for column in cursor.description or ())
        rows = tuple(tuple(None if value is None else repr(value) for value in row) for row in values)
        return Answer(rows, ("",) * len(names), names, str(cursor.rowcount), values=values)


class Ports(NamedTuple):
    """Sessions with one store of KVQL."""

    port: Side
    second: Side
    """Another session on the PostgreSQL port, for another time zone."""
    python: Python


def _answer(result: Any, name_of: Callable[[int], str]) -> Answer:
    if result.status == pq.ExecStatus.FATAL_ERROR:
        code = result.error_field(pq.DiagnosticField.SQLSTATE) or LOST.encode()
        message = result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY) or b""
        return Answer(error=code.decode(), message=message.decode(errors="replace"))
    places = range(result.nfields)
    rows = []
    for row in range(result.ntuples):
        cells = [result.get_value(row, place) for place in places]
        rows.append(tuple(None if cell is None else cell.decode(errors="replace") for cell in cells))
    types = tuple(name_of(result.ftype(place)) for place in places)
    names = tuple(result.fname(place).decode() for place in places)
    return Answer(tuple(rows), types, names, (result.command_status or b"").decode())


@contextlib.contextmanager
def postgres(programs: Path) -> Iterator[tuple[Side, Side]]:
    """Start PostgreSQL. The second side is another database, which shows whether a case has several right answers."""
    with cluster.started(programs) as started:
        sides = []
        for name in ("twin", "mirror"):
            started.run(f"CREATE DATABASE {name} TEMPLATE template0 LC_CTYPE 'C.UTF-8'")
            started.run(f"ALTER DATABASE {name} SET search_path = public, extensions")
            options = {"host": str(started._folder), "port": 5432, "user": "postgres", "dbname": name}
            side = Side(options, backwards=name == "mirror")
            side.ask("CREATE SCHEMA extensions")
            for extension in ("pgcrypto", "uuid-ossp"):
                side.ask(f'CREATE EXTENSION "{extension}" SCHEMA extensions')
            sides.append(side)
        with sides[0].connection, sides[1].connection:
            yield sides[0], sides[1]


@contextlib.contextmanager
def ports(number: int, password: str, own: Connection, log: Path | None = None) -> Iterator[Ports]:
    """Connect to the PostgreSQL port of the server that ``own`` uses."""
    options = {"host": "localhost", "port": number, "dbname": "kvql", "sslmode": "disable"}
    options |= {"user": ADMIN, "password": password}
    sessions = Ports(Side(options, log=log), Side(options, log=log), Python(own))
    try:
        yield sessions
    finally:
        sessions.port.connection.close()
        sessions.second.connection.close()


@contextlib.contextmanager
def kvql(checkout: Path | None = None) -> Iterator[Ports]:
    """Start a server of this checkout, or of another one that has its own ``.venv``."""
    with tempfile.TemporaryDirectory(prefix="kvql-twin-") as folder:
        server = Server(Path(folder), arguments=("--postgres", "localhost:0", "--isolation", "postgres"))
        if checkout:
            server.programs = checkout.resolve() / ".venv" / "bin"
        server.start()
        try:
            with server.connect() as own, ports(server.postgres_port, PASSWORD, own, server.logs[0]) as sessions:
                yield sessions
        finally:
            server.kill()
            server.stop()
