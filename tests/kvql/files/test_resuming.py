"""An import doesn't depend on its batches, and after a failure its hint stores each remaining row exactly once."""

import json
import random
import re

import pytest

import kvql
from kvql.files import importing, writes
from tests.kvql.files.importer import SKIP

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")

ROWS = 60
STAFF = "CREATE TABLE t (id int PRIMARY KEY, boss int REFERENCES t)"


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(writes, "ROWS_MAX", 5)


def ids(load):
    return [one for (one,) in load.con.execute("SELECT id FROM t ORDER BY id")]


def statements_in(hint):
    return re.findall(r"IMPORT FROM [^;]*", hint)


@pytest.mark.parametrize("held_bytes_max", [0, 1 << 20])
@pytest.mark.parametrize(
    ("name", "good", "bad"),
    [
        ("a.csv", "{},1", "7,1,1"),
        ("a.csv", "{},1", "7,x"),
        ("a.csv", "{},1", ",1"),
        ("a.jsonl", '{{"id": {}}}', "{oops"),
        ("a.kvql", "PUT k{} 1;", "PUT;"),
    ],
)
def test_an_unreadable_row_fails_before_anything_is_written(load, monkeypatch, held_bytes_max, name, good, bad):
    monkeypatch.setattr(importing, "_HELD_BYTES_MAX", held_bytes_max)
    lines = [*["id,n"] * (name == "a.csv"), *map(good.format, range(ROWS)), bad]
    clauses = "KEY id WITH (types = 'n integer')" if name == "a.csv" else ""
    failure = load.fails("\n".join(lines), clauses, name)
    assert f"line {len(lines)}: " in failure and "nothing was written" in failure
    assert load.pairs() == {}
    load.con.execute(statements_in(failure)[-1])
    assert len(load.pairs()) == ROWS and len(load.rejected(name)) == 1


@pytest.mark.parametrize(
    ("key", "clauses"), [("id", "KEY id"), ("id", "KEY ('k' || id)"), ("key", "")], ids=["column", "computed", "key"]
)
@pytest.mark.parametrize(
    "bad",
    ['{"n": 1}', '{"K": "x", "n": 1} {}', '{"K": "x", "n": 1, "m": [1,]}', '{"K": "x", "n": Infinity}', "[1]",
     r'{"K": "x", "n": 1, "\ud800": 1}', '{"K": "x", "n": 1, "m": ' + "[" * 9999 + "]" * 9999 + "}"],
    ids=range(7),
)  # fmt: skip
def test_the_quick_check_of_json_lines_misses_no_unreadable_row(load, monkeypatch, key, clauses, bad):
    monkeypatch.setattr(importing, "_HELD_BYTES_MAX", 0)
    lines = [json.dumps({key: f"k{n}", "n": n}) for n in range(ROWS)]
    failure = load.fails("\n".join([*lines, bad.replace("K", key)]), clauses, "a.jsonl")
    assert f"line {ROWS + 1}: " in failure and "nothing was written" in failure
    assert load.pairs() == {}


@pytest.mark.parametrize("name", ["a.csv", "a.json", "a.jsonl"])
@pytest.mark.parametrize("table", ["TABLE t (k serial PRIMARY KEY, id int)", "NAMESPACE t"])
def test_the_hint_resumes_after_a_quota(load, name, table):
    rows = [{"id": one} for one in range(ROWS)]
    texts = {"a.csv": "\n".join(["id", *map(str, range(ROWS))]), "a.json": json.dumps(rows)}
    load.con.executescript(f"CREATE {table}; ALTER NAMESPACE t SET (max_keys = 33)")
    failure = load.fails(texts.get(name, "\n".join(map(json.dumps, rows))), "INTO t", name)
    assert f"{len(ids(load))} " in failure and ids(load)
    load.con.execute("ALTER NAMESPACE t SET (max_keys = 1000)")
    load.con.execute(*statements_in(failure))
    assert ids(load) == list(range(ROWS))


def test_an_import_stops_at_the_row_that_the_store_rejects(load):
    load.con.execute("CREATE TABLE t (id int CHECK (id NOT IN (23, 40)))")
    failure = load.fails("\n".join(["id", *map(str, range(ROWS))]), "INTO t")
    assert "line 25: " in failure and "23 rows written, up to line 24" in failure
    assert ids(load) == list(range(23))
    load.con.execute(statements_in(failure)[-1])
    assert ids(load) == [one for one in range(ROWS) if one not in (23, 40)]
    assert [row["line"] for row in load.rejected()] == [25, 42]


@pytest.mark.parametrize("clauses", ["", SKIP, "WITH (strict = true)"])
@pytest.mark.parametrize("boss", [lambda one: ROWS - 1, lambda one: (one + 1) % ROWS, lambda one: one * 7 % ROWS])
def test_rows_can_refer_to_later_rows(load, clauses, boss):
    load.con.execute(STAFF)
    load("id,boss\n" + "".join(f"{one},{boss(one)}\n" for one in range(ROWS)), f"INTO t {clauses}")
    assert ids(load) == list(range(ROWS))


def test_an_export_can_refill_a_table_that_refers_to_itself(load):
    load.con.execute(STAFF)
    load("id,boss\n" + "".join(f"{one},{(one + 9) % ROWS}\n" for one in range(ROWS)), "INTO t")
    load.con.executescript("EXPORT t TO 't.kvql'; TRUNCATE t; IMPORT FROM 't.kvql' INTO t")
    assert ids(load) == list(range(ROWS))


@pytest.mark.parametrize("seed", range(3))
def test_only_the_rows_without_a_boss_are_rejected(load, seed):
    rng = random.Random(seed)
    bosses = {one: rng.randrange(ROWS + 5) for one in range(ROWS)}
    kept = set(bosses)
    while orphans := {one for one in kept if bosses[one] not in kept}:
        kept -= orphans
    kept.add(99)
    text = "id,boss\n99,\n" + "".join(f"{one},{boss}\n" for one, boss in bosses.items())
    load.con.execute(STAFF)
    with pytest.raises(kvql.IntegrityError) as failure:
        load(text, "INTO t")
    load.con.execute(statements_in(failure.value.hint)[-1])
    assert ids(load) == sorted(kept)
