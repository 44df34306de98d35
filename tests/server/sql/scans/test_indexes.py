"""Indexes give the rows that a scan gives, and a unique index holds whatever happens."""

from __future__ import annotations

import asyncio
import random
import re
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines.index_entries import END, PART
from kvql_server.sql.expressions import index_terms
from kvql_server.sql.expressions.library.ordering import group_key, order_key

import kvql
import kvql.aio
from kvql import errors
from kvql.values import Json
from tests.folders import as_server
from tests.golden import harness
from tests.repetitions import enough
from tests.server.busy import BusyStore
from tests.server.with_indexes import forced
from tests.servers import ADMIN, PASSWORD, WAIT_S, Server

SHOWS_INDEXES = re.compile("EXPLAIN|DESCRIBE|pg_indexes|SHOW CREATE", re.IGNORECASE)
OF_OTHER_ROWS = re.compile("^NOTICE: .* would give a different result as a timestamp\nHINT: .*\n", re.MULTILINE)
"""A notice about a pair that does not match, which an index does not read."""
OF_SKIPPED_FIELDS = re.compile("^NOTICE: no row has a field .*\n(?:HINT: .*\n)?", re.MULTILINE)
"""After OR, only the pairs that fail the first condition are asked for a field."""
COMPARED = re.compile(r"\b([a-z]\w*(?:\.[a-z]\w*)*) *(?:[<>=^]|IN|LIKE|BETWEEN)", re.IGNORECASE)
MISSPELT = re.compile(r"column (\S+) does not exist: no row has it")
WRITERS = 64
ADDRESSES = 300


# ── the same rows with and without indexes ────────────────────────────────────────────────────────────────────────

DOCUMENTS = (
    '{"a": 1, "b": "x"}', '{"a": 1.0, "b": "y"}', '{"a": true, "b": null}', '{"a": "1"}', '{"b": ["x"]}',
    '{"a": {"b": 1}}', '{"a": 2, "b": "xy"}', '{"a": -2.5, "b": "x"}', '{"a": 1e2, "b": "é"}', "[1]", "{}",
)  # fmt: skip
CONSTANTS = (
    "1", "1.00", "'1'", "TRUE", "2", "-2.5", "100", "'x'", "'y'", "'xy'", "'é'", "0", "''", '{"b": 1}', '["x"]',
)  # fmt: skip


@pytest.fixture(params=["memory", "hashtable"])
def connection(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Any]:
    target = ":memory:" if request.param == "memory" else str(tmp_path)
    with kvql.connect(target, autocommit=True) as made:
        made.execute("CREATE NAMESPACE plain")
        made.execute("CREATE NAMESPACE indexed")
        for fields in ("a", "b", "value", "a, b", "a.b"):
            made.execute(f"CREATE INDEX ON indexed ({fields})")
        made.execute("CREATE INDEX ON indexed (b) WHERE a = 1")
        made.execute("CREATE INDEX ON indexed (a) WHERE a IS NOT NULL AND key <> 'k5'")
        yield made


def condition(chance: random.Random) -> str:
    field = chance.choice(("a", "b", "value", "a.b", "value.a"))
    some = [chance.choice(CONSTANTS) for _ in range(3)]
    texts = [one for one in some if one[0] == "'"] or ["'x'"]
    first = chance.choice(
        (
            f"{field} = {some[0]}",
            f"{field} IN ({', '.join(some)})",
            f"{some[0]} = {field}",
            f"{field} {chance.choice(('<', '<=', '>', '>='))} {some[0]}",
            f"{field} BETWEEN {some[0]} AND {some[1]}",
            f"{field} ^= {texts[0]}",
            f"{field} LIKE '{texts[0][1:-1]}%'",
            f"a = {some[0]} AND b > {some[1]}",
        )
    )
    more = ("", "", f" AND b = {some[1]}", f" AND a > {some[1]}", " AND key > 'k3'", " AND b IS NOT NULL")
    return first + chance.choice(more)


def answers(connection: Any, asked: str, parameters: Sequence[Any] = ()) -> list[Any]:
    """Return what both namespaces answer: rows and notices, or the error. An index reads no pairs without a match, so
    it does not notice that a field exists in no pair."""
    out: list[Any] = []
    for namespace in ("plain", "indexed"):
        if is_inside := connection.transaction_state != "none":
            connection.execute("SAVEPOINT before_answer")  # an error in one namespace must not fail the other
        try:
            cursor = connection.execute(asked.replace(" NS", f" {namespace}"), parameters)
            rows = cursor.fetchall() if cursor.description else cursor.rowcount
            notices = [notice.message for notice in cursor.notices if "has a field" not in notice.message]
            out.append((repr(rows), notices))
        except kvql.Error as e:
            out.append((f"ERROR {e.sqlstate}", e.message.replace(namespace, "ns")))
            if is_inside:
                connection.execute("ROLLBACK TO SAVEPOINT before_answer")
    return out


def statement(chance: random.Random) -> str:
    key, value, where = f"k{chance.randrange(9)}", chance.choice((*DOCUMENTS, *CONSTANTS)), condition(chance)
    kind = chance.random()
    if kind < 0.4:
        return f"INSERT INTO NS VALUES ('{key}', {value}) ON CONFLICT DO UPDATE SET value = excluded.value"
    if kind < 0.45:
        return f"DELETE FROM NS WHERE key = '{key}'"
    if kind < 0.47:
        return "TRUNCATE NAMESPACE NS"
    if kind < 0.55:
        return f"UPDATE NS SET value = 7::int WHERE {where} RETURNING key"
    order = chance.choice(("", " ORDER BY key DESC", " ORDER BY b", " LIMIT 2"))
    if kind > 0.8:
        field, direction = chance.choice(("a", "b", "value", "a, b", "a.b")), chance.choice(("", " DESC"))
        limit = f"LIMIT {chance.randrange(1, 5)} OFFSET {chance.randrange(3)}"
        where = chance.choice(("", f"WHERE {where}", f"WHERE a = {chance.choice(CONSTANTS)}"))
        return f"SELECT key, value FROM NS {where} ORDER BY {field.replace(',', direction + ',')}{direction} {limit}"
    return f"SELECT key, value, a FROM NS WHERE {where}{order}"


@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(1, soak=4)))
@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
def test_random_statements_give_the_same_answers(connection: Any, seed: int) -> None:
    chance, inside, found = random.Random(seed), False, 0
    for _ in range(300):
        if chance.random() < 0.1:
            connection.execute(chance.choice(("COMMIT", "ROLLBACK")) if inside else "BEGIN")
            inside = not inside
        asked = statement(chance)
        plain, indexed = answers(connection, asked)
        if " AND " in asked:  # the index does not read all pairs that would cause notices
            plain, indexed = plain[:1], indexed[:1]
        # nor must it refuse because of a pair that the other condition excludes
        is_spared = " AND " in asked and plain[0] == "ERROR 42883" and indexed[0] == "[]"
        assert plain == indexed or is_spared, asked
        found += plain[0].startswith("[(")
        if inside and plain[0].startswith("ERROR"):
            connection.execute("ROLLBACK")
            inside = False
    assert found > 20


VALUES: dict[str, tuple[Any, ...]] = {
    "at": tuple([datetime(2026, 1, 1, tzinfo=UTC) + timedelta(seconds=s) for s in (-1, 0, 0.5, 1, 1e6)]),
    "share": (0.1, 1.5, -2.25, 1e300, 0.0, -0.0, 3.0),
    "data": (b"", b"\0", b"ab", b"abc", b"\xff"),
    "number": (0, 1, 2, 3),
}


@pytest.mark.long
def test_declared_fields_give_the_same_answers() -> None:
    """JSON stores times and bytes as text, but an index finds them as what they are."""
    chance = random.Random(1)
    with kvql.connect(":memory:", autocommit=True) as connection:
        for namespace in ("plain", "indexed"):
            connection.execute(f"CREATE NAMESPACE {namespace} (at TIMESTAMP, share FLOAT, data BYTES, number INTEGER)")
        for fields in ("at", "share", "data", "number, at"):
            connection.execute(f"CREATE INDEX ON indexed ({fields})")
        for _ in range(300):
            row = [chance.choice((None, *some)) for some in VALUES.values()]
            for namespace in ("plain", "indexed"):
                connection.execute(f"INSERT INTO {namespace} (at, share, data, number) VALUES (?, ?, ?, ?)", row)
        for _ in range(enough(120, soak=500)):
            field = chance.choice(("at", "share", "data"))
            other = chance.choice((field, field, field, "number"))
            operator = chance.choice(("=", "<", "<=", ">", ">=", "^="))
            asked = f"SELECT {field} FROM NS WHERE {field} {operator} ?"
            if chance.random() < 0.5:
                asked += f" ORDER BY {field} {chance.choice(('', 'DESC'))} LIMIT 5"
            plain, indexed = answers(connection, asked, [chance.choice(VALUES[other])])
            assert plain == indexed, asked


def without_other_rows(block):
    """Return the output of a statement without the notices about pairs that an index does not read."""
    shown = OF_OTHER_ROWS.sub("", block.shown())
    return OF_SKIPPED_FIELDS.sub("", shown) if " OR " in block.statement else shown


@pytest.mark.long
@pytest.mark.parametrize("path", harness.scripts(), ids=lambda path: f"{path.parent.name}/{path.stem}")
def test_golden_scripts_answer_as_without_indexes(path: Path, tmp_path: Path) -> None:
    """Index every field that a condition names. Only statements that show the indexes may differ."""
    script = harness.read(path)
    if script.server or path.parent.name == "indexes" or path.stem == "quotas":
        pytest.skip("needs a server, has indexes of its own, or shows the memory of a namespace")
    if path.match("statements/collections.kvql"):
        pytest.skip("creates a hash with INSERT MEMBERS, which a namespace with indexes rejects")

    def blocks(folder: Path) -> list[tuple[str, str]]:
        with kvql.connect(str(folder), autocommit=True) as first:
            made = harness.through_api(script, lambda _: kvql.Connection(first._client.sibling(), autocommit=True))
        shown = [(block.statement, without_other_rows(block)) for block in made]
        # the preview of an undo lists the indexes that come back with a column
        return [one for one in shown if not SHOWS_INDEXES.search(one[0]) and " comes back" not in one[1]]

    expected = blocks(tmp_path / "pairs")
    names = COMPARED.findall(script.text)
    unqualified = [name.partition(".")[2] for name in names if "." in name]
    # An indexed field always exists, so an index would make a misspelt name valid.
    misspelt = {name for _, shown in expected for name in MISSPELT.findall(shown)}
    with forced([name for name in (*names, *unqualified, "value") if name not in misspelt]):
        assert blocks(tmp_path / "indexes") == expected


def test_the_same_statement_with_other_constants(connection: Any) -> None:
    """From the second time on, the plan of a statement is used again. It must not keep an index that was dropped."""
    connection.execute("USE indexed")
    connection.executemany("PUT ? ?", [(f"k{n}", {"a": n % 50, "b": str(n)}) for n in range(200)])

    def keys(value: int) -> list[Any]:
        return [key for (key,) in connection.execute("SELECT key WHERE a = ?", [value]).fetchall()]

    for value in (1, 2, 3, 77, 4):
        assert keys(value) == [f"k{n}" for n in sorted(range(200), key=str) if n % 50 == value]
    connection.execute("UPDATE k1 ?", [{"a": 2}])
    assert "k1" in keys(2) and "k1" not in keys(1)
    for _, name, _ in connection.execute("DESCRIBE indexed").fetchall():
        if name is not None and name.startswith("indexed_"):
            connection.execute(f"DROP INDEX {name} ON indexed")
    connection.execute("UPDATE k1 ?", [{"a": 3}])
    assert "k1" in keys(3) and "k1" not in keys(2)


def some_value(chance: random.Random) -> Any:
    """Return a text or a number. Some characters have a meaning in the terms of an index."""
    text = "".join(chance.choices("\0\1\2\3\t\x10\x11 a~é", k=chance.randrange(4)))
    digits, exponent = chance.choice((0, 1, 2, 10, 19, 20, 99, 2**53 + 1)), chance.choice((-40, -2, -1, 0, 1, 18, 70))
    number = Decimal(digits).scaleb(exponent) * chance.choice((1, -1))
    return chance.choice((text, text, "x" * 200 + text, number, float(number), digits, -digits, True, None))


def test_terms_are_equal_and_sorted_as_the_values() -> None:
    chance = random.Random(1)
    for _ in range(5_000):
        one, other = some_value(chance), some_value(chance)
        first, second = index_terms.part(one), index_terms.part(other)
        assert (first == second) == (group_key(one) == group_key(other)), (one, other)
        if index_terms.CUT not in first + second:
            assert (first + END < second + END) == (order_key(one) < order_key(other)), (one, other)
            assert (first + PART < second + PART) == (order_key(one) < order_key(other)), (one, other)


def test_a_field_whose_name_is_not_ascii(connection: Any) -> None:
    rows = ", ".join([f"""('k{number}', {{"größe": {number}}})""" for number in range(150)])
    for namespace in ("plain", "indexed"):
        connection.execute(f"INSERT INTO {namespace} VALUES {rows}")
    connection.execute("CREATE UNIQUE INDEX ON indexed (größe)")
    for condition in ("größe = 149", "größe > 120", "größe IS NULL"):
        plain, indexed = answers(connection, f"SELECT key, größe FROM NS WHERE {condition}")
        assert plain == indexed
    assert connection.execute("SELECT count(größe) FROM plain").fetchone() == (150,)
    with pytest.raises(kvql.Error, match="violates unique constraint"):
        connection.execute("""INSERT INTO indexed VALUES ('again', {"größe": 7})""")


# ── unique ────────────────────────────────────────────────────────────────────────────────────────────────────────


async def write(server: Server, confirmed: dict[str, str], seed: int) -> None:
    """Put pairs with random addresses over one connection, from many tasks, until the server dies."""
    url = f"kvql://{ADMIN}@localhost:{server.port}/people"
    chance = random.Random(seed)

    async def one(connection: Any, number: int) -> None:
        for step in range(10_000):
            key, address = f"{seed}-{number}-{step}", f"a{chance.randrange(ADDRESSES)}"
            try:
                if chance.random() < 0.3 and confirmed:
                    old = chance.choice(list(confirmed))
                    confirmed.pop(old, None)  # whether it is still there is not known until the answer arrives
                    await connection.execute("DELETE ?", [old])
                await connection.execute("PUT ? ?", [key, Json(f'{{"address": "{address}"}}')])
                confirmed[key] = address
            except kvql.Error as e:
                if e.sqlstate not in (errors.KEY_EXISTS, errors.NO_SUCH_KEY):
                    return
            if number == 0 and step == 40:
                server.kill()

    async with await kvql.aio.connect(url, password=PASSWORD, ca=str(server.ca), autocommit=True) as connection:
        await asyncio.wait_for(asyncio.gather(*[one(connection, number) for number in range(WRITERS)]), WAIT_S)


@pytest.mark.guarantee("constraints")
@pytest.mark.long
def test_a_unique_index_holds_under_many_writers_and_after_a_kill(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvql.transport.repeats.RETURN_S", 0.3)  # the server starts again only after the writers end
    server = Server(tmp_path).start()
    confirmed: dict[str, str] = {}
    try:
        with server.connect() as admin:
            admin.execute("CREATE NAMESPACE people")
            admin.execute("CREATE UNIQUE INDEX ON people (address)")
        for seed in range(2):
            asyncio.run(write(server, confirmed, seed))
            server.start()
            with server.connect("people") as admin:
                pairs = dict(admin.execute("SELECT key, address FROM people").fetchall())
                assert len(set(pairs.values())) == len(pairs) > 0
                assert confirmed.items() <= pairs.items()
                with pytest.raises(kvql.Error, match="violates unique constraint"):
                    admin.execute("PUT again ?", [{"address": next(iter(pairs.values()))}])
    finally:
        server.stop()


# ── others ────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
def test_creating_an_index_lets_others_run(tmp_path: Path) -> None:
    engine = as_server(tmp_path)
    busy = BusyStore(engine=engine)
    for at in range(0, 30_000, 5_000):
        cells = [cell for n in range(at, at + 5_000) for cell in (f"k{n:05}", {"n": n})]
        busy.run(f"PUT {', '.join(['? ?'] * 5_000)}", cells)
    busy.run("CREATE UNIQUE INDEX ON t (n)")
    assert busy.gap_s < 0.1
    assert busy.rows("SELECT key FROM t WHERE n = 29999") == [("k29999",)]
    busy.run("UPDATE t SET n = n + 1")
    assert busy.gap_s < 0.1
    assert busy.refused("UPDATE t SET n = 5 WHERE n IN (6, 7)").sqlstate == errors.KEY_EXISTS
    engine.close_now()
