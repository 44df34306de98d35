"""Every type goes through every way of assigning, in three time zones, and ends as it does in a real PostgreSQL."""

from __future__ import annotations

import csv
import json
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from pathlib import Path
from random import Random
from typing import Any

import psycopg
import pytest
import redis

from tests import needs
from tests.postgres import cluster
from tests.postgres.assignments import VALUES, WAYS, ZONES, Assignment, outcome
from tests.repetitions import enough
from tests.server.frontends.postgres import port
from tests.servers import ADMIN, PASSWORDS, Server

pytestmark = pytest.mark.long
TOGETHER = 10
"""The number of columns that one statement assigns."""
SCRIPTS = [
    line for line in Path(__file__).with_name("assignments.sql").read_text().splitlines() if line[:2] not in ("", "--")
]
_NARROWER = {"bigint": "integer", "integer": "bigint", "text": "varchar(5)", "numeric(6,2)": "numeric"}
"""For cascades: the type of a child, where it differs from that of its parent."""


class Sides:
    """Connections to both systems, and a second one to PostgreSQL that chooses and encodes values."""

    def __init__(self, server: Server, ours: Any, theirs: Any, peer: Any) -> None:
        self.server = server
        self.ours = ours
        self.theirs = theirs
        self.peer = peer
        self.error_of = cache(self._error_of)
        columns = ", ".join([f'"{name}" {name}' for name in VALUES])
        peer.execute(f"CREATE TEMPORARY TABLE probe ({columns})")

    def set_zone(self, zone: str) -> None:
        for connection in (self.ours, self.theirs, self.peer):
            connection.execute(f"SET TimeZone = '{zone}'")

    def _error_of(self, value: str, target: str) -> str | None:
        try:
            self.peer.execute(f'INSERT INTO probe ("{target}") VALUES ({value})')
        except psycopg.Error as e:
            return e.sqlstate
        return None

    def differences(self, way: str, some: Sequence[Assignment]) -> Iterator[str]:
        """Yield the single assignments that end differently."""
        wanted, _ = outcome(self.theirs, self.peer, way, some)
        found, sent = outcome(self.ours, self.peer, way, some)
        if len(some) > 1 and (found != wanted or isinstance(wanted, str)):
            yield from self.differences(way, some[: len(some) // 2])
            yield from self.differences(way, some[len(some) // 2 :])
        elif found != wanted:
            yield f"{way}: {'; '.join(sent)[:600]}\n  {some[0]}\n  wanted {wanted}\n  found {found}"


@pytest.fixture(scope="module")
def sides() -> Iterator[Sides]:
    programs = cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)
    with cluster.started(programs) as real, port.started("--redis", "localhost:0") as own:
        folder = real.run("SHOW unix_socket_directories").strip()
        options: Any = {"autocommit": True, "prepare_threshold": 10**6}
        with (
            port.connect(own, **options) as ours,
            psycopg.connect(f"host={folder} port=5432 user=postgres dbname=postgres", **options) as theirs,
            psycopg.connect(f"host={folder} port=5432 user=postgres dbname=postgres", **options) as peer,
        ):
            yield Sides(own, ours, theirs, peer)


def chosen(sides: Sides, random: Random, way: str, source: str, is_wanted: Callable[[Any], bool]) -> list[Assignment]:
    """Return at most one assignment from a type, for which PostgreSQL's error ``is_wanted``."""
    text = random.choice(VALUES[source])
    is_text = any(word in way for word in ("quoted", "untyped parameters", "copy text", "copy csv"))
    for target in [_NARROWER.get(source, source)] if way == "cascade" else random.sample([*VALUES], len(VALUES)):
        if target.startswith("numeric") and any(word in text for word in ("NaN", "Infinity")):
            continue  # KVQL's numeric is always finite
        one = Assignment(text, source, target)
        typed_error = sides.error_of(one.typed, target)
        if typed_error != "42804" and is_wanted(sides.error_of(one.quoted, target) if is_text else typed_error):
            return [one]
    return []


@pytest.mark.timeout(400)
@pytest.mark.parametrize("zone", ZONES)
def test_every_type_in_every_way(sides: Sides, zone: str) -> None:
    sides.set_zone(zone)
    random, wrong = Random(zone), list[str]()
    for number, way in enumerate(WAYS):
        # types that never depend on the zone take each way in only one of them
        sources = [
            name
            for at, name in enumerate(VALUES, number)
            if name.startswith(("date", "timestamp")) or ZONES[at % len(ZONES)] == zone
        ]
        if way == "cascade":  # PostgreSQL has no foreign keys of json, nor of arrays with a length or precision
            sources = [name for name in sources if name != "json" and not name.endswith(")[]")]
        good = [one for source in sources for one in chosen(sides, random, way, source, lambda error: not error)]
        assert len(good) >= len(sources) - 3
        for at in range(0, len(good), TOGETHER):
            wrong += sides.differences(way, good[at : at + TOGETHER])
        for source in random.sample(sources, 3):
            for bad in chosen(sides, random, way, source, bool):
                wrong += sides.differences(way, [bad])
    if wrong:
        pytest.fail("\n".join(wrong), pytrace=False)


def rows_after(connection: Any, script: str) -> Any:
    """Return the rows of the last statement as texts, or the code of an error. Undo all changes."""
    try:
        with connection.transaction(force_rollback=True):
            result = [connection.execute(statement) for statement in script.split("; ")][-1].pgresult
            return [[result.get_value(row, at) for at in range(result.nfields)] for row in range(result.ntuples)]
    except psycopg.Error as e:
        return e.sqlstate


@pytest.mark.parametrize("zone", enough(["America/New_York"], soak=ZONES))
def test_scripts(sides: Sides, zone: str) -> None:
    sides.set_zone(zone)
    wanted = {script: rows_after(sides.theirs, script) for script in SCRIPTS}
    assert not any(rows in ("42601", "42703", "42P01") for rows in wanted.values())
    assert {script: rows_after(sides.ours, script) for script in SCRIPTS} == wanted


def _is_the_same_under_own_rules(name: str, text: str) -> bool:
    """KVQL's own rules count 24 hours as a day, ignore the precision of a timestamp, and always heed its offset. They
    have only nested JSON, and IMPORT reads a quoted NaN as NULL."""
    if text == "NaN":
        return False
    if name.startswith("interval"):
        return not any(part in text for part in ("48 hours", "36:00", "+02:00"))
    if name == "jsonb[]":
        return '"null"' not in text
    if name in ("json", "jsonb"):
        return text[0] in "{["
    return not name.startswith(("timestamp(", "timestamptz(")) and not (name == "timestamp" and "+" in text)


@pytest.mark.parametrize("name", VALUES)
def test_files_and_the_redis_port(sides: Sides, name: str, tmp_path: Path) -> None:
    sides.set_zone("UTC")
    server, texts, query = sides.server, VALUES[name], "SELECT id, c FROM db1 ORDER BY id"
    fit = [(at, text) for at, text in enumerate(texts) if _is_the_same_under_own_rules(name, text)]
    for connection in (sides.ours, sides.theirs):
        connection.execute(f"DROP TABLE IF EXISTS db1; CREATE TABLE db1 (id int PRIMARY KEY, n int, c {name})")
        connection.cursor().executemany("INSERT INTO db1 (id, c) VALUES (%s, %s)", enumerate(texts))
    wanted = rows_after(sides.theirs, query)
    with (tmp_path / "rows.csv").open("w", newline="") as file:
        csv.writer(file, quoting=csv.QUOTE_NONNUMERIC).writerows([("id", "c"), *fit])
    (tmp_path / "rows.jsonl").write_text("".join([json.dumps({"id": at, "c": text}) + "\n" for at, text in fit]))
    login: Any = {"username": ADMIN, "password": PASSWORDS[ADMIN], "ssl": True, "ssl_ca_certs": str(server.ca)}
    with redis.Redis("localhost", server.redis_port, db=1, **login) as hashes, server.connect(files=tmp_path) as own:

        def imported(file: str) -> Any:
            return fit and own.execute(f"IMPORT FROM '{file}' INTO db1")

        keeping: dict[str, Callable[[], Any]] = {
            "HSET of another column": lambda: [hashes.hset(f"{at:012}", "n", "1") for at in range(len(texts))],
            "EXPIRE": lambda: [hashes.expire(f"{at:012}", 10_000) for at in range(len(texts))],
            "UPDATE": lambda: own.execute("UPDATE db1 SET c = c WHERE c IS NOT NULL"),  # JSON's null is NULL here
            "UPDATE of the value": lambda: own.execute('UPDATE db1 SET value = value || {"n": 2}'),
        }
        writing: dict[str, Callable[[], Any]] = {
            "HSET": lambda: [hashes.hset(f"{at:012}", mapping={"id": at, "c": text}) for at, text in fit],
            "CSV": lambda: imported("rows.csv"),
            "JSON lines": lambda: imported("rows.jsonl"),
            "INSERT": lambda: own.executemany("INSERT INTO db1 (id, c) VALUES (?, ?)", fit),
        }
        for way, write in (keeping | writing).items():
            if way in writing:
                sides.ours.execute("DELETE FROM db1 WHERE id = ANY(%s::int[])", [[at for at, _ in fit]])
            write()
            assert rows_after(sides.ours, query) == wanted, way


@pytest.mark.parametrize("order", [1, -1], ids=["NULL first", "NULL last"])
def test_a_repeated_insert_converts_each_constant_by_its_own_type(sides, order):
    day = "2025-01-10"
    rows = [*[(day, None)] * 12, *[(day, 2.5)] * 12][::order]
    found = []
    for connection in (sides.ours, sides.theirs):
        connection.execute("DROP TABLE IF EXISTS again; CREATE TABLE again (id int PRIMARY KEY, day date, n numeric)")
        for number, row in enumerate(rows):
            connection.execute("INSERT INTO again (id, day, n) VALUES (%s, %s, %s)", [number, *row])
        found.append(connection.execute("SELECT id, day::text, n::text FROM again ORDER BY id").fetchall())
        connection.execute("DROP TABLE again")
    assert found[0] == found[1] and {n for _, _, n in found[0]} == {None, "2.5"}
