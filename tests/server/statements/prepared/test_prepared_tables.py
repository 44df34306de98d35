"""Prepared statements on tables with constraints answer as the executor does."""

import random
import sys
from contextlib import ExitStack
from subprocess import PIPE

import pytest
from kvql_server.statements.constraints import checking
from kvql_server.statements.prepared import policy
from kvql_server.statements.write import sequences

import kvql
from tests import clocks, preloaded
from tests.repetitions import enough
from tests.server.statements.prepared.test_prepared import BLOCKS, NEVER, NOW, Side
from tests.twin.roads.constraints import FILLING, OTHERS, SCHEMA, bound

CHANGES = (
    "CREATE UNIQUE INDEX d ON t (d)", "DROP INDEX d",
    "ALTER TABLE t ADD CONSTRAINT f FOREIGN KEY (n) REFERENCES p NOT VALID",
    "ALTER TABLE t DROP CONSTRAINT f", "TRUNCATE c", "TRUNCATE u", "SELECT setval('c_id_seq', 3)",
    "REVOKE READ ON NAMESPACE p FROM ann", "GRANT READ, WRITE ON NAMESPACE p WHERE KEY LIKE '000000000001%' TO ann",
    "SET CONSTRAINTS ALL DEFERRED", "ALTER TABLE c ALTER COLUMN n SET DEFAULT 2",
)  # fmt: skip


@pytest.mark.long
@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("seed", range(6))
def test_generated_statements_answer_alike_prepared_and_not(seed, monkeypatch):
    chance = random.Random(seed)
    clocks.freeze(monkeypatch, NOW)
    monkeypatch.setattr(policy, "SLOW_S", 60)
    clauses = {
        "action": ("", "ON DELETE CASCADE ON UPDATE CASCADE", "ON DELETE SET NULL")[seed % 3],
        "when": ("", "DEFERRABLE INITIALLY DEFERRED")[seed // 3 % 2],
        "match": ("MATCH FULL", "")[seed % 2],
    }
    with ExitStack() as stack:
        sides = [Side(":memory:", after, stack, monkeypatch) for after in (2, NEVER)]

        def compare(door, text, given=()):
            found, expected = [side.answer(door, text, given) for side in sides]
            assert found == expected, (door, text, given)
            return type(found) is str

        assert all(compare("program", text.format(**clauses)) for text in SCHEMA)
        assert compare("program", "INSERT INTO p (id) SELECT n FROM generate_series(100, 400) AS n")
        for _ in range(enough(4, soak=16)):
            assert all(compare("program", f"GRANT READ, WRITE ON NAMESPACE {name} TO ann") for name in "pctu")
            door, texts = chance.choice(["program", "ann"]), [*chance.sample(FILLING, 2), *chance.sample(OTHERS, 5)]
            for _ in range(70):
                is_inside, kind = compare(door, "SAVEPOINT s"), chance.random()
                if kind < 0.02:
                    is_well = compare("program", chance.choice(CHANGES))
                elif kind < 0.1:
                    is_well = compare(door, chance.choice(BLOCKS[1:4]) if is_inside else "BEGIN")
                else:
                    is_well = compare(door, *bound(chance.choice(texts), chance))
                if is_inside and not is_well:
                    compare(door, "ROLLBACK TO s")
            compare(door, "COMMIT")
            assert all(compare("program", f"SELECT key, value, key.revision FROM {name}") for name in "pctu")


@pytest.fixture
def two(tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as one, kvql.connect(tmp_path, autocommit=True) as other:
        one.executescript(";".join(SCHEMA[:2]).format(action="", when=""))
        for number in range(40):
            one.execute("INSERT INTO p (id, name) VALUES (?, ?)", [number, f"n{number}"])
        for number in range(10):
            one.execute(CHILD, [number])
            one.execute(ORPHAN, [39 - number])
        yield one, other


CHILD, ORPHAN = "INSERT INTO c (p) VALUES (?) RETURNING id", "DELETE FROM p WHERE id = ?"


@pytest.mark.parametrize("autocommit", [True, False])
def test_usual_writes_need_no_check(two, monkeypatch, autocommit):
    one, _ = two
    monkeypatch.setattr(checking, "check", lambda *_, **__: pytest.fail("the writes were checked"))
    one.autocommit = autocommit
    one.execute("INSERT INTO p (id, name) VALUES (?, ?)", [50, "new"])
    assert [one.execute(CHILD, [50]).fetchall() for _ in range(3)] == [[(11,)], [(12,)], [(13,)]]
    assert one.execute(ORPHAN, [20]).rowcount == 1


@pytest.mark.parametrize(("first", "second"), [(CHILD, ORPHAN), (ORPHAN, CHILD)])
def test_a_new_child_and_the_deletion_of_its_parent_conflict(two, first, second):
    one, other = two
    one.execute("BEGIN")
    one.execute(first, [20])
    other.execute(second, [20])
    with pytest.raises(kvql.Error) as raised:
        one.execute("COMMIT")
    assert raised.value.sqlstate == "40001"


@pytest.mark.parametrize("autocommit", [True, False])
@pytest.mark.parametrize("rows", ["(n) VALUES (?), (?)", "VALUES (DEFAULT, ?), (DEFAULT, ?)"])
def test_a_function_numbers_several_rows(two, monkeypatch, autocommit, rows):
    one, _ = two
    one.execute("CREATE TABLE g (id INTEGER GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n INTEGER)")
    one.autocommit = autocommit
    for number in range(1, 30, 2):
        if number == 21:
            monkeypatch.setattr(sequences, "fill", lambda *_: pytest.fail("the executor took the numbers"))
        assert one.execute(f"INSERT INTO g {rows} RETURNING *", [7, 8]).fetchall() == [(number, 7), (number + 1, 8)]
    assert one.execute("SELECT lastval()").fetchall() == [(30,)]


def test_open_transactions_take_different_numbers(two):
    for one in two:
        one.execute("BEGIN")
    assert [one.execute(CHILD, [1]).fetchone()[0] for one in two * 10] == [*range(11, 31)]
    two[0].execute("COMMIT")
    two[1].execute("ROLLBACK")
    assert two[1].execute(CHILD, [1]).fetchall() == [(31,)]


def test_defaults_are_computed_for_each_execution(two, monkeypatch):
    one, _ = two
    one.execute("CREATE TABLE e (id UUID PRIMARY KEY DEFAULT gen_random_uuid(), at TIMESTAMP DEFAULT now(), n INTEGER)")
    for number in range(20):
        clocks.freeze(monkeypatch, 2 * NOW + number)
        one.execute("INSERT INTO e (n) VALUES (?)", [number])
    assert [at.microsecond for (at,) in one.execute("SELECT at FROM e ORDER BY n")] == [*range(20)]


def test_a_row_without_a_parent_does_not_rely_on_its_definition(two):
    one, other = two
    one.execute("BEGIN")
    one.execute(CHILD, [None])
    other.execute("ALTER TABLE p ADD COLUMN more TEXT")
    one.execute("COMMIT")
    assert other.execute("SELECT id FROM c WHERE p IS NULL").fetchall() == [(11,)]


@pytest.mark.long
@pytest.mark.parametrize(
    "text",
    [
        "INSERT INTO e (n) VALUES (?) RETURNING id",
        "INSERT INTO e (n) VALUES (?) ON CONFLICT DO NOTHING RETURNING id",
        "INSERT INTO e (id, n) VALUES (nextval('e_id_seq'), ?) ON CONFLICT DO NOTHING RETURNING id",
    ],
)
@pytest.mark.parametrize("kind", enough(["PRIMARY KEY"], soak=["PRIMARY KEY", "UNIQUE"]))
def test_programs_that_race_for_numbers_do_not_conflict(tmp_path, text, kind):
    with kvql.connect(tmp_path, autocommit=True) as one:
        one.execute(f"CREATE TABLE e (id SERIAL {kind}, n INTEGER)")
        command = [sys.executable, "-c", RACER, tmp_path, text]
        racers = [preloaded.popen(command, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True) for _ in range(3)]
        assert [racer.stdout.readline() for racer in racers] == ["ready\n"] * 3
        for racer in racers:
            print(file=racer.stdin, flush=True)
        assert [racer.communicate()[1] for racer in racers] == [""] * 3
        assert one.execute("SELECT count(DISTINCT id) FROM e").fetchall() == [(300,)]


RACER = """
import sys, kvql
with kvql.connect(sys.argv[1], autocommit=False) as con:
    for number in range(100):
        con.execute(sys.argv[2], [number])
        con.commit()
        if not number:
            input("ready\\n")
"""


@pytest.mark.parametrize("where", ["id = 25", "name = 'n25'"])
@pytest.mark.parametrize(
    "text",
    [
        "SELECT n FROM p WHERE {}; INSERT INTO c (id) VALUES (nextval('c_id_seq'))",
        "INSERT INTO c (n, id) VALUES ((SELECT id FROM p WHERE {}), nextval('c_id_seq'))",
        "WITH s AS (SELECT id FROM p WHERE {}) INSERT INTO c (n, id) SELECT id, nextval('c_id_seq') FROM s",
    ],
)
def test_reads_stay_guarded_when_a_statement_begins_again_for_a_number(two, text, where):
    one, other = two
    for statement in ("BEGIN", *text.format(where).split(";")):
        one.execute(statement)
    other.execute(ORPHAN, [25])
    with pytest.raises(kvql.Error) as raised:
        one.execute("COMMIT")
    assert raised.value.sqlstate == "40001"
