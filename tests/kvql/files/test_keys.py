"""The keys of imported rows, the namespace that gets them, and what happens to rows that cannot be written."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import kvql
from tests.kvql.files.importer import SKIP, Importer

PEOPLE = "id,First Name,timestamp\n1,Ann,7\n2,Bob,7\n"


def test_keys_are_generated_in_the_order_of_the_file(load: Importer) -> None:
    done = load("city,First Name\nUlm,Bob\nUlm,Ann\n")
    assert list(done.pairs) == ["000000000001", "000000000002"] and done.column("First Name") == ["Bob", "Ann"]
    assert "is unique\nto use it as the key, write IMPORT FROM 'a.csv' KEY \"First Name\"" in done.notices
    done = load("city\nUlm\nUlm\n", "ON CONFLICT DO NOTHING")
    assert "000000000003 to 000000000004\nto build keys from the data" in done.notices and len(done.pairs) == 4
    assert "ON CONFLICT has no effect" in done.notices


@pytest.mark.long
def test_generated_keys_after_rows_that_the_store_refuses(load: Importer) -> None:
    load.con.execute("CREATE NAMESPACE main (n INTEGER NOT NULL)")
    wrong = (3, 4100)
    done = load("".join(json.dumps({"n": None if n in wrong else n}) + "\n" for n in range(6100)), SKIP, "a.jsonl")
    assert done.column("n") == [n for n in range(6100) if n not in wrong]
    assert [row["line"] - 1 for row in load.rejected("a.jsonl")] == list(wrong)


@pytest.mark.parametrize(
    ("key", "keys"),
    [
        ("id", ["1", "2"]),
        ("ID", ["1", "2"]),
        ('"First Name"', ["Ann", "Bob"]),
        ("timestamp ON CONFLICT DO NOTHING", ["7"]),
        ("('p' || id)", ["p1", "p2"]),
        ("""('user:' || upper("First Name") || id) TTL 1h""", ["user:ANN1", "user:BOB2"]),
    ],
)
def test_the_clause_key(load: Importer, key: str, keys: list[str]) -> None:
    done = load(PEOPLE, f"KEY {key}")
    assert list(done.pairs) == keys
    assert len(done.values[0]) == (3 if key[0] == "(" else 2), "a column that is the key is no field"


def test_a_key_that_cannot_be_computed(load: Importer) -> None:
    assert "did you mean id?" in load.fails(PEOPLE, "KEY idd")
    assert "42883" in load.fails(PEOPLE, "KEY (id || id)")
    assert "22023 line 3: a key cannot be NULL" in load.fails("id,name\n1,Ann\n2,\n", "KEY (id || ':' || name)")


def test_a_key_stays_as_it_is_written(load: Importer) -> None:
    keys = ["1", "1,50", "1e5", "2", "NA"]
    assert load("key;value\n" + "".join(f"{key};1\n" for key in keys)) == (dict.fromkeys(keys, 1), "")


@pytest.mark.parametrize("key", ["mail", "(lower(mail))"])
@pytest.mark.parametrize("before", [0, 2100])
def test_a_new_namespace_allows_the_keys_of_the_file(load: Importer, key: str, before: int) -> None:
    done = load("mail\n" + "".join(f"k{n}\n" for n in range(before)) + "ann@example.com\ntwo words\n", f"KEY {key}")
    assert len(done.pairs) == before + 2 and "was created with keys = 'text'" in done.notices


def test_only_the_computed_keys_count_for_the_rule(load: Importer) -> None:
    assert load("name\nAnn Lee\n", "KEY (replace(name, ' ', '-'))") == ({"Ann-Lee": {"name": "Ann Lee"}}, "")


def test_an_existing_namespace_keeps_its_rule(load: Importer) -> None:
    load.con.execute("PUT a 1")
    done = load("key,value\nb,2\nann@example.com,3\n", SKIP)
    assert done.pairs == {"a": 1, "b": 2}
    assert "1 row was rejected: line 3: 22023 invalid key" in done.notices and "keys = 'text'" in done.notices


def test_an_invalid_namespace(load: Importer) -> None:
    assert "22023 invalid namespace name 'order/items'" in load.fails(PEOPLE, "INTO order/items")
    assert [path.name for path in load.folder.iterdir()] == ["a.csv"]


def test_rows_that_cannot_be_written(load: Importer) -> None:
    text = "key,value\na,1\nb,2\na,3\n"
    done = load(text, SKIP)
    assert done.pairs == {"a": 1, "b": 2} and "all rejected rows are in " in done.notices
    row = {"key": "a", "value": "3"}
    assert load.rejected() == [{"line": 4, "reason": "23505 key already exists: a", "text": "a,3", "row": row}]
    assert "23505 all 3 rows were rejected: line 2" in load.fails(text, SKIP)
    assert load(text, "ON CONFLICT DO NOTHING") == ({"a": 1, "b": 2}, "")
    assert load(text, "ON CONFLICT DO UPDATE SET value = excluded.value").pairs == {"a": 3, "b": 2}
    load.con.execute("BEGIN")
    assert "23505 line 3: key already exists" in load.fails("key,value\nc,1\na,1\n")


@pytest.mark.parametrize("wrong", ["k0,1", "x,1,2"])
@pytest.mark.parametrize("in_transaction", [False, True])
def test_strict(load: Importer, wrong: str, in_transaction: bool) -> None:
    if in_transaction:
        load.con.execute("BEGIN")
    load.con.execute("PUT a 1")
    text = "key,value\n" + "".join(f"k{n},{n}\n" for n in range(4500))
    error = load.fails(text + wrong, "WITH (strict = true)")
    assert "line 4502: " in error and "nothing was written" in error
    assert load.pairs() == {"a": 1}
    assert len(load(text, "WITH (strict = true)").pairs) == 4501


def test_a_quota_ends_the_import(load: Importer) -> None:
    load.con.execute("CREATE NAMESPACE main WITH (max_keys = 1)")
    assert "53400" in load.fails(PEOPLE) and load.pairs() == {}


def test_dry_run(load: Importer) -> None:
    (load.folder / "a.csv").write_text("Prices\nid;price\na;1,50\nb;2;3\n")
    rows = load.con.execute("DRY RUN IMPORT FROM 'a.csv' INTO prices KEY id").fetchall()
    assert set(rows) >= {
        ("file", "format", "csv"), ("file", "delimiter", "';'"), ("file", "skip", "1"), ("file", "decimal", "','"),
        ("key", None, "id"), ("column", "price", "decimal"), ("row", "a", '{"price": 1.50}'),
        ("count", "rows", "1"), ("count", "rejected", "1"),
    }  # fmt: skip
    assert "prices" not in [row[0] for row in load.con.execute("SHOW NAMESPACES")]
    assert [path.name for path in load.folder.iterdir()] == ["a.csv"]


def test_an_import_of_statements_only_writes_pairs(load: Importer) -> None:
    load.con.execute("CREATE NAMESPACE other")
    wrong = ["DROP NAMESPACE other PURGE", "SOURCE 'x.kvql'", "EXPORT TO 'x.csv'", "DELETE a"]
    wrong.append("INSERT INTO other VALUES ('b', 1)")
    assert load(";\n".join(["PUT a 1", *wrong, "UPSERT c 3"]), SKIP, "a.kvql").pairs == {"a": 1, "c": 3}
    assert len(load.rejected("a.kvql")) == len(wrong)
    assert load.con.execute("SELECT * FROM other").fetchall() == []


@pytest.mark.parametrize("options", ["", "WITH (strict = TRUE)"])
def test_the_hint_for_a_key_that_exists(tmp_path: Path, options: str) -> None:
    (tmp_path / "a.csv").write_text("key,value\na,2\n")
    with kvql.connect(":memory:", files=tmp_path, autocommit=True) as con:
        con.execute("PUT a 1")
        with pytest.raises(kvql.IntegrityError) as caught:
            con.execute(f"IMPORT FROM 'a.csv' INTO main {options}")
        clause = "ON CONFLICT DO UPDATE SET value = EXCLUDED.value"
        assert clause in caught.value.hint
        con.execute(f"IMPORT FROM 'a.csv' INTO main {clause}")
        assert con.execute("GET a").fetchall() == [("a", 2)]
