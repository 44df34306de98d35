"""List values of every type, and every way in which a statement can assign a value to a column.

A way gets some assignments, one for each of the columns ``c0``, ``c1`` … and leaves their results in the table ``t``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from psycopg import RawCursor
from psycopg.adapt import Dumper
from psycopg.pq import Format

ZONES = ("UTC", "America/New_York", "Asia/Kathmandu")
_MOMENTS = ("2025-01-10 22:30:00.5678", "2025-03-09 02:30", "2025-11-02 01:30", "2025-07-01 00:10:59.9999+09")
VALUES = {
    "boolean": ("true", "f"),
    "smallint": ("7", "-32768", "0"),
    "integer": ("1", "70000", "-2147483648"),
    "bigint": ("12", "9007199254740993"),
    "numeric": ("2.5", "-0.005", "1.10", "12345678901234567890.123456789", "100"),
    "numeric(6,2)": ("1234.565", "3"),
    "real": ("0.1", "2.5", "16777216", "1e-7", "NaN"),
    "double precision": ("0.1", "2.5", "1e22", "0.30000000000000004", "3", "1e-7", "-Infinity"),
    "text": ("plain", "", "[1]", '"x"', "12", "ab   ", "it's \\ ü", "null", "2025-01-10 09:00"),
    "varchar(5)": ("abc", "ab   "),
    "char(4)": ("ab", "abcd"),
    "bytea": ("\\x00ff", "abc", ""),
    "date": ("2025-01-10", "2025-03-09", "0099-12-31", "infinity"),
    "time": ("09:00", "23:59:58.5678"),
    "time(1)": ("09:00:00.25",),
    "timestamp": (*_MOMENTS, "-infinity"),
    "timestamp(0)": _MOMENTS[:1],
    "timestamptz": (*_MOMENTS, "infinity"),
    "timestamptz(2)": _MOMENTS[3:],
    "interval": ("1 year 2 months", "3 days 04:05:06.5", "-90 minutes", "48 hours", "-1 day +02:00"),
    "uuid": ("A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11",),
    "inet": ("192.168.0.1", "10.1.0.0/16"),
    "json": ('{"a": [1, 2.50]}', '"x"', '"[1]"', "5", "true", "null"),
    "jsonb": ('{"bb": 1, "a": null}', '"x"', '"[1]"', '"5"', "1.50", "false", "[]", "null"),
    "integer[]": ("{1,NULL,70000}", "{}", "{{1,2},{3,4}}"),
    "numeric(4,1)[]": ("{1.25,2}",),
    "double precision[]": ("{0.1,2.5,1e22}", "{NaN,Infinity}"),
    "boolean[]": ("{t,f}",),
    "text[]": ('{a,"b c","[1]",NULL,"null"}', "{1,2}"),
    "varchar(3)[]": ("{abc,d}",),
    "bytea[]": ('{"\\\\x00ff"}',),
    "date[]": ("{2025-01-10,NULL}", "{-infinity}"),
    "time[]": ("{09:00}",),
    "timestamp[]": ('{"2025-01-10 22:30","2025-03-09 02:30"}',),
    "timestamptz[]": ('{"2025-01-10 22:30","2025-07-01 00:10+09"}',),
    "interval[]": ('{"1 mon","36:00"}', "{02:00}"),
    "uuid[]": ("{A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11}",),
    "jsonb[]": ('{"{\\"a\\": 1}","\\"x\\"","\\"[1]\\"",5}', '{"null",NULL}'),
}
"""Texts that spell values, by their type."""
MANY = 40
"""The number of rows from which all statements convert whole columns."""
REPEATS = 12
"""The number of executions after which the server has prepared a function for a statement."""


class Assignment(NamedTuple):
    text: str
    source: str
    target: str

    @property
    def quoted(self) -> str:
        return "'" + self.text.replace("'", "''") + "'"

    @property
    def typed(self) -> str:
        return f"{self.quoted}::{self.source}"


class Trial:
    """Sends the statements of one way. ``peer`` is a connection to PostgreSQL, which encodes values for both sides."""

    def __init__(self, connection: Any, peer: Any, assignments: Sequence[Assignment]) -> None:
        self.connection = connection
        self.peer = peer
        self.assignments = assignments
        self.sent: list[str] = []

    def expanded(self, text: str) -> str:
        """Repeat each part between « and » for all assignments."""
        before, found, rest = text.partition("«")
        if not found:
            return text
        part, _, after = rest.partition("»")
        parts = [
            part.format(c=f"c{at}", s=f"s{at}", p=f"${at + 1}", typed=one.typed, quoted=one.quoted, **one._asdict())
            for at, one in enumerate(self.assignments)
        ]
        return before + ", ".join(parts) + self.expanded(after)

    def run(self, *statements: str) -> None:
        for text in map(self.expanded, statements):
            self.sent.append(text)
            self.connection.execute(text)

    def encoded(self, *, binary: bool) -> tuple[list[bytes], list[int]]:
        """Return the values as a client sends them, and the numbers of their types."""
        result = self.peer.execute(self.expanded("SELECT «{typed}»"), binary=binary).pgresult
        places = range(result.nfields)
        return [result.get_value(0, at) for at in places], [result.ftype(at) for at in places]

    def bind(self, statement: str, *, binary: bool = False, typed: bool = True, pipeline: bool = False) -> None:
        """Prepare a statement, and execute it several times with the values as its parameters."""

        cursor, row = RawCursor(self.connection), list[Any]()
        for data, oid in zip(*self.encoded(binary=binary), strict=True):
            members = {"oid": oid if typed else 0, "format": Format(binary), "dump": lambda _, value: bytes(value)}
            kind = type("Encoded", (bytes,), {})
            cursor.adapters.register_dumper(kind, type("AsItIs", (Dumper,), members))
            row.append(kind(data))
        self.sent.append(text := self.expanded(statement))
        if pipeline:
            cursor.executemany(text, [row] * REPEATS)
        else:
            for _ in range(REPEATS):
                cursor.execute(text, row, prepare=True)

    def copy(self, form: str) -> None:
        """Load what PostgreSQL writes for the values. Only in the binary form must they have the column's type."""
        values = "«{typed}::{target}»" if form == "binary" else "«{typed}»"
        with self.peer.cursor().copy(self.expanded(f"COPY (SELECT {values}) TO STDOUT (FORMAT {form})")) as source:
            data = b"".join(source)
        self.sent.append(text := self.expanded(f"COPY t («{{c}}») FROM STDIN (FORMAT {form})"))
        with self.connection.cursor().copy(text) as target:
            target.write(data)


Way = Callable[[Trial], None]
_TABLE = "CREATE TABLE t (id int, «{c} {target}»)"
_ROW = (_TABLE, "INSERT INTO t (id) VALUES (1)")
_KEYED = ("CREATE TABLE t (id int PRIMARY KEY, «{c} {target}»)", "INSERT INTO t (id) VALUES (1)")
_SOURCE = ("CREATE TABLE src (id int, «{s} {source}»)", "INSERT INTO src VALUES (1, «{typed}»)")
_OLD = ("CREATE TABLE t (id int, «{c} {source}»)", "INSERT INTO t VALUES (1, «{typed}»)")
_DEFAULTS = "CREATE TABLE t (id int, «{c} {target} DEFAULT {typed}»)"
_NULLS = "INSERT INTO t VALUES (1, «NULL»)"
_FILLED = (_TABLE, "INSERT INTO t («{c}») VALUES («{typed}»)")
_ELSEWHERE = "SET LOCAL TimeZone = 'Australia/Adelaide'"
_MERGE = "MERGE INTO t USING src ON t.id = src.id WHEN"
_SERIES = f"generate_series(1, {MANY}) n"


def _script(*statements: str) -> Way:
    return lambda trial: trial.run(*statements)


def _bound(before: Sequence[str], statement: str, **options: bool) -> Way:
    def way(trial: Trial) -> None:
        trial.run(*before)
        trial.bind(statement, **options)

    return way


def _copied(form: str) -> Way:
    def way(trial: Trial) -> None:
        trial.run(_TABLE)
        trial.copy(form)

    return way


def _cascade(trial: Trial) -> None:
    """Give each column a parent with the last value of its type, and change the parent."""
    for at, one in enumerate(trial.assignments):
        trial.run(f"CREATE TABLE p{at} (k {one.source} UNIQUE)")
    trial.run("CREATE TABLE t (id int, «{c} {target}»)", "INSERT INTO t (id) VALUES (1)")
    for at, one in enumerate(trial.assignments):
        first = one._replace(text=VALUES[one.source][-1])
        trial.run(
            f"INSERT INTO p{at} VALUES ({first.typed})",
            f"UPDATE t SET c{at} = {first.typed}",
            f"ALTER TABLE t ADD FOREIGN KEY (c{at}) REFERENCES p{at} (k) ON UPDATE CASCADE",
            f"UPDATE p{at} SET k = {one.typed}",
        )


WAYS: dict[str, Way] = {
    "values": _script(*_FILLED),
    "quoted values": _script(_TABLE, "INSERT INTO t VALUES (1, «{quoted}»)"),
    "many values": _script(_TABLE, "INSERT INTO t VALUES " + ", ".join(["(1, «{typed}»)"] * 8)),
    "many quoted values": _script(_TABLE, "INSERT INTO t VALUES " + ", ".join(["(1, «{quoted}»)"] * 8)),
    "subquery in values": _script(*_SOURCE, _TABLE, "INSERT INTO t VALUES (1, «(SELECT {s} FROM src)»)"),
    "select": _script(*_SOURCE, _TABLE, "INSERT INTO t SELECT * FROM src"),
    "select many": _script(*_SOURCE, _TABLE, f"INSERT INTO t SELECT n, «{{s}}» FROM src, {_SERIES}"),
    "select quoted": _script(_TABLE, "INSERT INTO t SELECT 1, «{quoted}»"),
    "insert in with": _script(
        *_SOURCE, _TABLE, "WITH w AS (INSERT INTO t SELECT * FROM src RETURNING id) SELECT * FROM w"
    ),
    "moved rows": _script(*_SOURCE, _TABLE, "WITH w AS (DELETE FROM src RETURNING *) INSERT INTO t SELECT * FROM w"),
    "conflict": _script(*_KEYED, "INSERT INTO t (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET «{c} = {typed}»"),
    "excluded": _script(
        *_KEYED, "INSERT INTO t VALUES (1, «{typed}») ON CONFLICT (id) DO UPDATE SET «{c} = excluded.{c}»"
    ),
    "text parameters": _bound([_TABLE], "INSERT INTO t VALUES (1, «{p}»)"),
    "untyped parameters": _bound([_TABLE], "INSERT INTO t VALUES (1, «{p}»)", typed=False),
    "binary parameters": _bound([_TABLE], "INSERT INTO t VALUES (1, «{p}»)", binary=True),
    "executemany": _bound([_TABLE], "INSERT INTO t VALUES (1, «{p}»)", binary=True, pipeline=True),
    "parameters of select": _bound([_TABLE], "INSERT INTO t SELECT 1, «{p}»"),
    "parameters of update": _bound(_KEYED, "UPDATE t SET «{c} = {p}» WHERE id = 1", binary=True),
    "untyped parameters of update": _bound(_KEYED, "UPDATE t SET «{c} = {p}» WHERE id = 1", typed=False),
    "parameters of merge": _bound(
        _ROW, "MERGE INTO t USING (SELECT 1) s ON true WHEN MATCHED THEN UPDATE SET «{c} = {p}»"
    ),
    "execute": _script(_TABLE, "PREPARE p («{source}») AS INSERT INTO t VALUES (1, «{p}»)", "EXECUTE p («{quoted}»)"),
    "execute untyped": _script(_TABLE, "PREPARE p AS INSERT INTO t VALUES (1, «{p}»)", "EXECUTE p («{typed}»)"),
    "update": _script(*_ROW, "UPDATE t SET «{c} = {typed}»"),
    "update quoted": _script(*_ROW, "UPDATE t SET «{c} = {quoted}»"),
    "update from": _script(*_SOURCE, *_ROW, "UPDATE t SET «{c} = {s}» FROM src"),
    "update row": _script(*_SOURCE, *_ROW, "UPDATE t SET (id, «{c}») = (SELECT id, «{s}» FROM src)"),
    "update many": _script(
        "CREATE TABLE t («{s} {source}», «{c} {target}»)",
        f"INSERT INTO t SELECT «{{typed}}», «NULL::{{target}}» FROM {_SERIES}",
        "UPDATE t SET «{c} = {s}»",
    ),
    "update another column": _script(*_FILLED, _ELSEWHERE, "UPDATE t SET id = 2"),
    "update to itself": _script(*_FILLED, _ELSEWHERE, "UPDATE t SET «{c} = {c}»"),
    "merge insert": _script(*_SOURCE, _TABLE, f"{_MERGE} NOT MATCHED THEN INSERT VALUES (1, «{{s}}»)"),
    "merge insert quoted": _script(*_SOURCE, _TABLE, f"{_MERGE} NOT MATCHED THEN INSERT VALUES (1, «{{quoted}}»)"),
    "merge update": _script(*_SOURCE, *_ROW, f"{_MERGE} MATCHED THEN UPDATE SET «{{c}} = {{s}}»"),
    "merge update quoted": _script(*_SOURCE, *_ROW, f"{_MERGE} MATCHED THEN UPDATE SET «{{c}} = {{quoted}}»"),
    "merge default": _script(*_SOURCE, _DEFAULTS, _NULLS, f"{_MERGE} MATCHED THEN UPDATE SET «{{c}} = DEFAULT»"),
    "default": _script(_DEFAULTS, _ELSEWHERE, "INSERT INTO t (id) VALUES (1)"),
    "quoted default": _script(
        "CREATE TABLE t («{c} {target} DEFAULT {quoted}»)", _ELSEWHERE, "INSERT INTO t DEFAULT VALUES"
    ),
    "prepared default": _bound([_DEFAULTS, _ELSEWHERE], "INSERT INTO t (id) VALUES (num_nulls(«{p}»))"),
    "set default": _script(
        _TABLE, "ALTER TABLE t «ALTER {c} SET DEFAULT {typed}»", _NULLS, "UPDATE t SET «{c} = DEFAULT»"
    ),
    "add column": _script("CREATE TABLE t AS SELECT 1 AS id", "ALTER TABLE t «ADD {c} {target} DEFAULT {typed}»"),
    "generated": _script(
        "CREATE TABLE t («{s} {source}», «{c} {target} GENERATED ALWAYS AS ({s}) STORED»)",
        "INSERT INTO t VALUES («{typed}»)",
    ),
    "add generated": _script(
        *_SOURCE, "ALTER TABLE src «ADD {c} {target} GENERATED ALWAYS AS ({s}) STORED»", "ALTER TABLE src RENAME TO t"
    ),
    "type": _script(*_OLD, "ALTER TABLE t «ALTER {c} TYPE {target}»"),
    "type using": _script(*_OLD, "ALTER TABLE t «ALTER {c} TYPE {target} USING {c}»"),
    "type using cast": _script(*_OLD, "ALTER TABLE t «ALTER {c} TYPE {target} USING {c}::{target}»"),
    "type with default": _script(
        "CREATE TABLE t («{c} {source} DEFAULT {quoted}»)",
        "ALTER TABLE t «ALTER {c} TYPE {target}»",
        _ELSEWHERE,
        "INSERT INTO t DEFAULT VALUES",
    ),
    "create as": _script(*_SOURCE, "CREATE TABLE t AS SELECT «{s}::{target} AS {c}» FROM src"),
    "copy text": _copied("text"),
    "copy csv": _copied("csv"),
    "copy binary": _copied("binary"),
    "cascade": _cascade,
    "cascade beside": _script(
        "CREATE TABLE p (id int PRIMARY KEY)",
        "CREATE TABLE t (id int REFERENCES p ON UPDATE CASCADE, «{c} {target}»)",
        "INSERT INTO p VALUES (1)",
        "INSERT INTO t VALUES (1, «{typed}»)",
        "UPDATE p SET id = 2",
    ),
}


def outcome(connection: Any, peer: Any, way: str, assignments: Sequence[Assignment]) -> tuple[Any, list[str]]:
    """Return the types and the different rows that a way leaves, or the code of its error; and its statements."""
    trial = Trial(connection, peer, assignments)
    try:
        with connection.transaction(force_rollback=True):
            WAYS[way](trial)
            cursor = connection.execute(trial.expanded("SELECT «{c}» FROM t"))
            result, types = cursor.pgresult, [column.type_display for column in cursor.description]
            rows = {tuple([result.get_value(row, at) for at in range(len(types))]) for row in range(result.ntuples)}
            return (types, result.ntuples, rows), trial.sent
    except connection.Error as e:
        assert e.sqlstate, (e, trial.sent)
        return e.sqlstate, trial.sent
    finally:
        if way in ("execute", "execute untyped"):
            connection.execute("DEALLOCATE ALL")
