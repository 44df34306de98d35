"""A user with rights on some keys gets the same answers as if there were no other keys.

Two stores run the same statements. In the first, a namespace has pairs that the user may not read. In the second, the
same pairs are in another namespace. So revisions and times are equal too, and every difference reveals something.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from kvql_server.catalog.auth import LOCAL
from kvql_server.executor import Lane, step
from kvql_server.statements.watching.watcher import Watching

from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.parser import parse
from kvql.protocol.codec import encode_values
from kvql.v1 import kvql_pb2 as pb
from tests.repetitions import enough
from tests.rights.people import add_user, answer
from tests.server.timed import Session, TimedStore

HIDDEN = ("a1", "B1", "c", "c1", "d")
VISIBLE = ("b", "b1", "b2", "ba")
KEYS = st.sampled_from((*HIDDEN, *VISIBLE))
VALUES = st.sampled_from(
    ("0", "1", "2", "7", "1.5", "true", "x", "'1 + 1'", '{"city": "Ulm", "age": 3}', '{"wages": 9}', "NULL")
)
GRANTS = (
    ("GRANT READ ON NAMESPACE shop WHERE KEY LIKE 'b%' TO ann",),
    ("GRANT WRITE ON NAMESPACE shop WHERE KEY LIKE 'b%' TO ann",),
    (
        "GRANT READ ON NAMESPACE shop WHERE KEY LIKE 'b%' TO ann",
        "GRANT WRITE ON NAMESPACE shop WHERE KEY LIKE 'b1%' TO ann",
        "GRANT WRITE ON NAMESPACE * WHERE KEY LIKE 'b2%' TO ann",
    ),
    ("CREATE ROLE staff", "GRANT WRITE ON NAMESPACE shop WHERE KEY LIKE 'b%' TO staff", "GRANT staff TO ann"),
)

CONDITIONS = st.one_of(
    st.sampled_from(
        (
            "TRUE", "value > 1", "value = 7", "10 / value > 3", "value::integer > 0", "typeof(value) = 'INTEGER'",
            "city = 'Ulm'", "cty = 'Ulm'", "wages > 1", "wagess > 1", "key LIKE '%1'", "key LIKE 'b%'", "key ^= 'a'",
            "key > 'a2'", "key <= 'b2'", "key BETWEEN 'a' AND 'c'", "key.version > 1", "key.ttl IS NOT NULL",
            "NOT key = 'b1'", "value IS NULL", "age.x = 1", "key.revision > 9",
        )
    ),
    st.builds("key = '{}'".format, KEYS),
    st.builds("key IN ('{}', '{}', '{}')".format, KEYS, KEYS, KEYS),
    st.builds("key = '{}' OR key > '{}'".format, KEYS, KEYS),
)  # fmt: skip
SOURCES = st.sampled_from(
    ("shop", "shop", "shop", "HISTORY OF shop", "shop AS OF REVISION {r}", "shop AS OF TIMESTAMP now() - 3s")
)
SELECTED = st.sampled_from(
    (
        "*", "key, value", "key, key.version, key.revision, key.updated_at, key.updated_by", "count(*)",
        "min(key), max(key), count(*), min(value)", "DISTINCT value", "string_agg(key, ',')", "10 / value",
        "value + 1", "city", "cty", "wagess", "typeof(value), count(*)", "count(DISTINCT typeof(value))",
        "sum(value::integer)", "key.expires_at", "value.city, value.age",
    )
)  # fmt: skip
TAILS = st.sampled_from(
    (
        "", "", "", " ORDER BY value", " ORDER BY key DESC", " ORDER BY value DESC, key LIMIT 2", " LIMIT 1",
        " LIMIT 2 OFFSET 1", " GROUP BY ALL", " GROUP BY typeof(value) HAVING count(*) > 1", " ORDER BY 1 LIMIT 1",
        " ORDER BY key DESC LIMIT 1", " ORDER BY key.revision",
    )
)  # fmt: skip
JOINS = st.builds(
    "SELECT {} FROM shop s {} shop t ON t.key = {}{}".format,
    st.sampled_from(("*", "s.key, t.key, t.value", "count(*), count(t.key)", "DISTINCT t.value", "t.city, t.wagess")),
    st.sampled_from(("JOIN", "LEFT JOIN")),
    st.sampled_from(("s.key", "'a' || s.value", "'b' || s.value", "s.city", "s.value", "'b1' AND t.value > 1")),
    st.sampled_from(("", "", " WHERE s.value > 1", " WHERE t.key IS NULL", " AS OF REVISION {r}", " LIMIT 2")),
)
INNER = st.builds("(SELECT {} FROM {} WHERE {})".format, st.sampled_from(("key", "value", "cty")), SOURCES, CONDITIONS)
NESTED = st.builds(
    str.format,
    st.sampled_from(
        (
            "SELECT key FROM shop WHERE key NOT IN {}", "SELECT key, {} FROM shop", "SELECT count(*) FROM shop, {} t",
            "WITH t (x) AS {} SELECT x, rank() OVER (ORDER BY x) FROM t", "SELECT value FROM shop EXCEPT {}",
            "SELECT s.key, x FROM shop s FULL JOIN {} t (x) ON x = s.value", "DELETE FROM shop WHERE key IN {}",
            "UPDATE shop s SET value = x FROM {} t (x) WHERE s.key ^= 'b' RETURNING s.key, x",
        )
    ),
    INNER,
)  # fmt: skip
SELECTS = st.one_of(
    st.builds("SELECT {} FROM {} WHERE {}{}".format, SELECTED, SOURCES, CONDITIONS, TAILS),
    st.builds("SELECT {} FROM {}{}".format, SELECTED, SOURCES, TAILS),
    JOINS,
    NESTED,
)
SHORT_READS = st.one_of(
    st.builds("GET {}".format, KEYS),
    st.builds("GET {}, {}".format, KEYS, KEYS),
    st.builds("HAS {}, {}".format, KEYS, KEYS),
    st.sampled_from(
        (
            "COUNT", "COUNT LIKE '%1'", "COUNT LIKE 'a%'", "SHOW KEYS", "SHOW DATA", "SHOW DATA LIMIT 2",
            "SHOW KEYS LIKE '%1'", "SHOW DATA LIKE 'b%'", "SHOW PREFIXES", "SELECT sum(keys) FROM (SHOW PREFIXES)",
        )
    ),
)  # fmt: skip
WRITES = st.one_of(
    st.builds("{} {} {}".format, st.sampled_from(("PUT", "UPSERT", "UPDATE")), KEYS, VALUES),
    st.builds("PUT {} {}, {} {}".format, KEYS, VALUES, KEYS, VALUES),
    st.builds("UPDATE {} (value + 1)".format, KEYS),
    st.builds("UPSERT {} (coalesce(value, 0) + 1)".format, KEYS),
    st.builds("DELETE {}".format, KEYS),
    st.builds("DELETE {}, {}".format, KEYS, KEYS),
    st.builds("RENAME KEY {} TO {}".format, KEYS, KEYS),
    st.builds(
        "{} {} TO {}{}".format,
        st.sampled_from(("COPY KEY", "COPY PREFIX", "RENAME PREFIX")),
        st.one_of(KEYS, st.just("''")),
        KEYS,
        st.sampled_from(("", " ON CONFLICT DO NOTHING", " ON CONFLICT DO UPDATE")),
    ),
    st.builds("EXPIRE {} 5s".format, KEYS),
    st.builds("PERSIST {}".format, KEYS),
    st.builds(
        "INSERT INTO shop VALUES ('{}', 5), ('{}', 6){}".format,
        KEYS,
        KEYS,
        st.sampled_from(
            (
                "",
                " ON CONFLICT DO NOTHING RETURNING *",
                " ON CONFLICT DO UPDATE SET value = 2 RETURNING OLD.value, *",
                " ON CONFLICT DO UPDATE SET value = value + excluded.value WHERE cty = 1",
            )
        ),
    ),
    st.builds(
        "UPDATE shop SET {} WHERE {}{}".format,
        st.sampled_from(("value = 1", "value = value + 1", "city = 'Bonn'", "value = 10 / value", "key.ttl = 9s")),
        CONDITIONS,
        st.sampled_from(("", " RETURNING OLD.value, *")),
    ),
    st.builds("DELETE FROM shop WHERE {}{}".format, CONDITIONS, st.sampled_from(("", " RETURNING *"))),
    st.builds(
        "INSERT INTO shop SELECT {}, value FROM {} WHERE {}{}".format,
        st.sampled_from(("key || '1'", "'b' || value", "key")),
        SOURCES,
        CONDITIONS,
        st.sampled_from(("", " ON CONFLICT DO NOTHING RETURNING *", " ON CONFLICT DO UPDATE SET value = 2")),
    ),
    st.builds("RESTORE {}, {} AS OF REVISION {{r}}".format, KEYS, KEYS),
    st.builds("RESTORE FROM shop WHERE {} AS OF REVISION {{r}}".format, CONDITIONS),
    st.sampled_from(("UPDATE shop SET value = 3", "DELETE FROM shop", "RESTORE FROM shop AS OF REVISION {r}")),
)  # fmt: skip
OTHERS = st.one_of(
    st.sampled_from(
        (
            "DESCRIBE shop", "SHOW NAMESPACES", "USE shp; USE shop", "SELECT * FROM shp", "TRUNCATE NAMESPACE shop",
            "ALTER NAMESPACE shop SET (history = '1m')", "DROP NAMESPACE shop", "SHOW GRANTS", "SHOW USERS",
            "ALTER NAMESPACE shop SET (keys = 'text')", "CREATE NAMESPACE shop", "SELECT 1 / 0",
            "GRANT READ ON NAMESPACE shop TO ann", "DRY RUN TRUNCATE NAMESPACE shop",
        )
    ),
    st.builds("ASSERT (SELECT count(*) FROM shop WHERE {}) = 3".format, CONDITIONS),
    st.builds("ASSERT (SELECT value FROM shop WHERE key = '{}') = 1".format, KEYS),
    st.builds("CHECK ACCESS GET {}".format, KEYS),
)  # fmt: skip
STATEMENTS = st.one_of(
    SHORT_READS,
    SELECTS,
    SELECTS,
    WRITES,
    WRITES,
    OTHERS,
    st.builds("{} {}".format, st.sampled_from(("EXPLAIN", "EXPLAIN ANALYZE")), SHORT_READS | SELECTS | WRITES),
    st.builds("DRY RUN {}".format, WRITES),
)


def _run(mode: int, pairs: list[tuple[str, int]], each: bool, stop: bool) -> pb.Request:
    """Return many writes in one message, as ``executemany`` and many tasks of one client send them."""
    write = pb.WriteCommand(mode=mode, keys=[key for key, _ in pairs], each=each, tell_revisions=True)
    write.values.CopyFrom(encode_values([value for _, value in pairs]))
    if not each and len(pairs) > 2:
        write.statement_sizes.extend([2, len(pairs) - 2])
    return pb.Request(write=write, on_error=int(stop))


RUNS = st.one_of(
    st.builds(
        _run,
        st.sampled_from((pb.WRITE_MODE_PUT, pb.WRITE_MODE_UPDATE, pb.WRITE_MODE_UPSERT)),
        st.lists(st.tuples(KEYS, st.integers(0, 9)), min_size=1, max_size=5),
        st.booleans(),
        st.booleans(),
    ),
    st.builds(
        lambda keys, stop: pb.Request(get=pb.GetCommand(keys=keys, each=True), on_error=int(stop)),
        st.lists(KEYS, min_size=1, max_size=4),
        st.booleans(),
    ),
)
KEYED = st.builds(
    lambda text, key: pb.Request(text=pb.TextCommand(text=text), idempotency_key=key),
    WRITES.filter(lambda text: "{r}" not in text),
    st.sampled_from((b"one", b"two")),
)
"""Writes that the server carries out once. A repeated one gets the first answer."""
OWNERS = st.one_of(
    st.builds("UPSERT {} {}".format, KEYS, VALUES),
    st.builds("UPSERT {} {} TTL 4s".format, KEYS, VALUES),
    st.builds("DELETE FROM {{ns}} WHERE key = '{}'".format, KEYS),
)
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("ann"), STATEMENTS),
        st.tuples(st.just("ann"), STATEMENTS),
        st.tuples(st.just("ann"), STATEMENTS),
        st.tuples(st.just("ann"), RUNS),
        st.tuples(st.just("ann"), KEYED),
        st.tuples(st.just("owner"), OWNERS),
        st.tuples(st.just("owner"), OWNERS),
        st.tuples(st.just("ann"), st.sampled_from(("BEGIN", "COMMIT", "COMMIT", "ROLLBACK"))),
        st.tuples(st.just("wait"), st.integers(1, 3)),
    ),
    min_size=4,
    max_size=14,
)


class World:
    """A store with the namespaces ``shop`` and ``aside``. ``hidden`` is where pairs are that ann may not read."""

    def __init__(self, hidden: str, grants: Iterable[str]) -> None:
        self.store = TimedStore("memory", Path())
        self.hidden = hidden
        self.ann = self.store.session(add_user(self.store.engine, "ann"), "shop")
        self.owner = {name: Session(self.store, LOCAL, name) for name in ("shop", "aside")}
        self.store("CREATE NAMESPACE shop; CREATE NAMESPACE aside")
        for text in grants:
            self.store(text)
        for number, key in enumerate(sorted((*HIDDEN, *VISIBLE))):
            self.store.clock.advance(1)
            self.own(f"PUT {key} {number}")

    def own(self, text: str) -> None:
        """Let the owner write a pair."""
        hidden = not any(re.search(rf"\b{key}\b", text) for key in VISIBLE)
        where = self.hidden if hidden else "shop"
        self.owner[where](text.replace("{ns}", where))

    def step(self, who: str, what: Any, revision: int) -> Any:
        if who == "wait":
            self.store.clock.advance(what)
            self.store.engine.tick()
        elif who == "owner":
            self.own(what)
        elif isinstance(what, str):
            return answer(self.ann, what.replace("{r}", str(revision)))
        else:
            return answer(self.ann, what)
        return self.store.revision


CASES = {"grants": st.sampled_from(GRANTS), "steps": STEPS, "back": st.integers(0, 12)}


def compare(grants: tuple[str, ...], steps: list[tuple[str, Any]], back: int) -> None:
    """Run the same steps in both stores. Raise an AssertionError for the first different answer."""
    full, visible = World("shop", grants), World("aside", grants)
    for who, what in steps:
        revision = full.store.revision - back
        answers = [world.step(who, what, revision) for world in (full, visible)]
        assert answers[0] == answers[1] or _tells_a_revision(str(what)), what


test_hidden_pairs_change_no_answer = pytest.mark.long(
    settings(max_examples=enough(80, soak=200), deadline=None, suppress_health_check=list(HealthCheck))(
        given(**CASES)(compare)
    )
)


@pytest.mark.long
@given(right=st.sampled_from(("READ", "WRITE")), steps=STEPS, back=st.integers(0, 12))
@example(right="READ", steps=[("ann", "SELECT * FROM HISTORY OF shop WHERE key IN ('a1', 'b')")], back=0)
@settings(max_examples=enough(80, soak=200), deadline=None, suppress_health_check=list(HealthCheck))
def test_the_other_pairs_are_read_and_written_as_usual(right: str, steps: list[tuple[str, Any]], back: int) -> None:
    """Compare with a user who has the same right on the whole namespace, in which there are only the visible pairs.

    DESCRIBE is left out: it shows the size of a namespace only to users who may read all keys.
    """
    full = World("shop", [f"GRANT {right} ON NAMESPACE shop WHERE KEY LIKE 'b%' TO ann"])
    visible = World("aside", [f"GRANT {right} ON NAMESPACE shop TO ann"])
    for who, what in steps:
        if isinstance(what, pb.Request) and what.HasField("write") and not set(what.write.keys) <= set(VISIBLE):
            continue
        if isinstance(what, pb.Request) and what.HasField("get") and not set(what.get.keys) <= set(VISIBLE):
            continue
        revision = full.store.revision - back
        answered = full.step(who, what, revision)
        if who == "ann" and answered[-1][0] == "42501":
            if full.ann.lane.transaction is not None:
                visible.step(who, "SELECT 1 / 0", revision)
        elif not str(what).startswith(("SHOW GRANTS", "CHECK ACCESS", "DESCRIBE")) and not _tells_a_revision(str(what)):
            assert _counted(answered) == _counted(visible.step(who, what, revision)), what


@pytest.mark.long
@pytest.mark.parametrize("index", ["(n)", "(tags)", "USING gin (tags)"])
def test_slips_count_no_hidden_pairs(index: str) -> None:
    worlds = [World(hidden, GRANTS[1]) for hidden in ("shop", "aside")]
    for world in worlds:
        world.store(f"CREATE INDEX ON shop {index}")
        world.own('UPSERT b1 {"tags": ["x"], "city": "Ulm"}')
        world.own('UPSERT c1 {"tags": ["x"], "city": "Ulm"}')
    for text in ("COUNT LIKE '*1'", "SELECT key WHERE city LIKE 'U*'", "DELETE FROM shop WHERE tags = 'x'"):
        full, visible = [answer(world.ann, text) for world in worlds]
        assert full == visible
        assert re.search("1 (key|document)", repr(full))


def _counted(answers: Any) -> Any:
    """Count the rows where the server does not say their number before they are read. It knows the number if it reads a
    single key, and of several keys this user may read only one."""
    if not isinstance(answers, tuple):
        return answers
    return [
        (one[0], one[1], len(one[1]), *one[3:]) if isinstance(one[0], list) and one[2] < 0 else one for one in answers
    ]


def _tells_a_revision(what: str) -> bool:
    """Return whether a statement shows the revision of a time. The revisions of hidden pairs are no secret."""
    return what.startswith("EXPLAIN") and "AS OF TIMESTAMP" in what


WATCHES = st.builds(
    "WATCH shop{}{}".format,
    st.just("") | st.builds(" WHERE {}".format, CONDITIONS.filter(lambda text: "ttl" not in text)),
    st.sampled_from(("", " WITH INITIAL", " FROM REVISION {r}", " WITH INITIAL FROM REVISION {r}")),
)


class Watch:
    """A watch of ann. ``events`` returns those that are there, and the error that has ended it."""

    def __init__(self, world: World, text: str) -> None:
        self._error: tuple[Any, ...] | None = None
        executor, request = world.store.executor, compile_statement(parse(text)[0])
        try:
            result = step(executor.execute(request, Lane("shop"), world.ann.principal, executor.work()))
            assert isinstance(result.rows, Watching)
            self._rows = result.rows
        except Error as e:
            self._error = (e.sqlstate, e.message, e.hint)

    def events(self) -> list[Any]:
        out: list[Any] = []
        try:
            while self._error is None and (shown := step(self._rows.watcher.page())) is not None:
                out += shown.rows
        except Error as e:
            self._error = (e.sqlstate, e.message, e.hint)
        return [*out, self._error]


def compare_events(grants: tuple[str, ...], steps: list[tuple[str, Any]], back: int, text: str) -> None:
    """Watch the namespace while the same steps run in both stores. Raise an AssertionError for different events."""

    async def run() -> None:
        worlds = World("shop", grants), World("aside", grants)
        revision = worlds[0].store.revision - back
        watches = [Watch(world, text.replace("{r}", str(revision))) for world in worlds]
        for who, what in steps:
            for world in worlds:
                world.step(who, what, revision)
            await asyncio.sleep(0)  # the engine wakes watches by the event loop
            seen = [watch.events() for watch in watches]
            assert seen[0] == seen[1], what

    asyncio.run(run())


test_hidden_pairs_cause_no_events = pytest.mark.long(
    settings(max_examples=enough(60, soak=150), deadline=None, suppress_health_check=list(HealthCheck))(
        given(**CASES, text=WATCHES)(compare_events)
    )
)
