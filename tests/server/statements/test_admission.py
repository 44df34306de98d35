"""Each rule of a namespace holds for each way of writing, and each option follows its record."""

import pytest
from kvql_server.model import validation

import kvql
from kvql import errors
from kvql.language.namespace_options import OPTIONS
from tests.server.statements import row_writes

MANY = 40
"""Enough rows for the code that checks a whole batch at once."""


def run(text):
    return lambda con, key, value: con.execute(text, {"k": key, "v": value})


def filler(number):
    return f"filler{number}", "x"


def put_many(con, key, value):
    con.executemany("UPSERT ? ?", [(key, value), *map(filler, range(MANY))])


def insert_many(con, key, value):
    rows = [(key, value), *map(filler, range(MANY))]
    con.execute(f"INSERT INTO t VALUES {', '.join(['(?, ?)'] * len(rows))}", [cell for row in rows for cell in row])


def in_transaction(con, key, value):
    with con.transaction():
        con.execute("PUT ? ?", [key, value])


def imported(con, key, value):
    with open("pairs.csv", "w") as file:
        file.write(f"key,value\n{key},{value}\n")
    con.execute("IMPORT FROM 'pairs.csv' INTO t")


def prepared(text):
    """Run a statement often enough for its fast path, and then with the key and the value."""

    def write(con, key, value):
        for number in range(12):
            con.execute(text, filler(number))
            con.execute("DELETE ?", [filler(number)[0]])
        con.execute(text, [key, value])

    return write


WAYS = {
    "PUT": run("PUT :k :v"),
    "UPSERT": run("UPSERT :k :v"),
    "INSERT": run("INSERT INTO t VALUES (:k, :v)"),
    "INSERT SELECT": run("INSERT INTO t SELECT :k, :v"),
    "ON CONFLICT": run("INSERT INTO t VALUES (:k, :v) ON CONFLICT DO UPDATE SET value = excluded.value"),
    "MERGE": run("MERGE INTO t USING (SELECT :k AS k) s ON t.key = s.k WHEN NOT MATCHED THEN INSERT VALUES (s.k, :v)"),
    "executemany": put_many,
    "many rows": insert_many,
    "transaction": in_transaction,
    "IMPORT": imported,
    "prepared UPSERT": prepared("UPSERT ? ?"),
    "prepared INSERT": prepared("INSERT INTO t VALUES (?, ?)"),
}
RULES = {
    # the option, then a key and a value that break it, and the code of the error
    "keys = 'word'": ("a.b", "x", errors.INVALID),
    "values = 'word'": ("a", "two words", errors.INVALID),
    "max_value_bytes = 100": ("a", "x" * 101, errors.INVALID),
    "max_bytes = '20kB'": ("a", "x" * 30_000, "53400"),
    "max_keys = 0": ("a", "x", "53400"),
}


@pytest.fixture
def con(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with kvql.connect(":memory:", autocommit=True, files=".") as con:
        con.execute("CREATE NAMESPACE t WITH (keys = 'text')")
        con.execute("USE t")
        yield con


def keys(con, table="t"):
    return [key for (key,) in con.execute(f"SELECT key FROM {table}")]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("rule", RULES)
def test_a_rule_holds_for_each_way_of_writing(con, rule, way):
    key, value, code = RULES[rule]
    con.execute(f"ALTER NAMESPACE t SET ({rule})")
    with pytest.raises(kvql.Error) as caught:
        WAYS[way](con, key, value)
    assert caught.value.sqlstate == code
    assert key not in keys(con)
    con.execute(f"ALTER NAMESPACE t SET ({rule.split()[0]} = NULL)")
    con.execute("ALTER NAMESPACE t SET (keys = 'text')")
    WAYS[way](con, key, value)
    assert key in keys(con)


@pytest.mark.parametrize("way", WAYS)
def test_the_default_ttl_applies_to_each_way_of_writing(con, way):
    con.execute("ALTER NAMESPACE t SET (default_ttl = '1h')")
    WAYS[way](con, "a", "x")
    assert con.execute("SELECT key FROM t WHERE key = 'a' AND key.expires_at > now()").fetchall() == [("a",)]


TABLE = "CREATE TABLE p (id text PRIMARY KEY, n integer); INSERT INTO p VALUES ('a', 1)"
OTHER_NEW_KEYS = {
    # the statements that prepare, and the one that creates the key `bad`
    "RENAME KEY": ("PUT a 1", "RENAME KEY a TO bad"),
    "RENAME KEY of a list": ("PUSH a 1", "RENAME KEY a TO bad"),
    "PUSH": ("PUT a 1", "PUSH bad 1"),
    "RESTORE FROM": ("PUT bad 1; DELETE bad", "RESTORE FROM t AS OF REVISION 2"),
    "RESTORE REVISION": ("PUT bad 1; DELETE bad; ALTER NAMESPACE t SET (max_keys = 9)", "RESTORE REVISION 3"),
    "a primary key": (TABLE, "INSERT INTO p VALUES ('bad', 2)"),
    "many primary keys": (TABLE, f"INSERT INTO p SELECT 'bad' || n, n FROM generate_series(1, {MANY}) AS n"),
    "a changed primary key": (TABLE, "UPDATE p SET id = 'bad'"),
    "a converted primary key": (TABLE, "ALTER TABLE p ALTER COLUMN id TYPE text USING 'bad' || id"),
}


def add_a_rule_for_keys(monkeypatch):
    """Refuse keys that begin with ``bad``, in the two places that the recipe for a new option names."""
    admits, key_error = validation.KeyRule.admits, validation.key_error

    def new_admits(rule, keys, *rest, **options):
        return not any(key.startswith("bad") for key in keys) and admits(rule, keys, *rest, **options)

    def new_error(key, item, rule):
        return errors.error(errors.INVALID, "a bad key") if key.startswith("bad") else key_error(key, item, rule)

    monkeypatch.setattr(validation.KeyRule, "admits", new_admits)
    monkeypatch.setattr(validation, "key_error", new_error)


@pytest.mark.parametrize("way", WAYS)
def test_a_new_rule_for_keys_reaches_each_way_of_writing(con, way, monkeypatch):
    add_a_rule_for_keys(monkeypatch)
    with pytest.raises(kvql.Error, match="a bad key"):
        WAYS[way](con, "bad", "x")


@pytest.mark.parametrize("way", OTHER_NEW_KEYS)
def test_a_new_rule_for_keys_reaches_every_other_new_key(con, way, monkeypatch):
    preparation, statement = OTHER_NEW_KEYS[way]
    con.executescript(preparation)
    add_a_rule_for_keys(monkeypatch)
    with pytest.raises(kvql.Error, match="a bad key"):
        con.execute(statement)


def add_a_rule_for_values(monkeypatch):
    """Refuse values that contain 666, in the one place that the recipe for a new option names. Like a real option,
    the rule only applies if it was built from the namespace's record."""
    check = validation.ValueRule.check

    def new_check(rule, values, item=0):
        if rule.limit is not validation.LARGEST_LIMIT and any("666" in str(value) for value in values):
            raise errors.error(errors.INVALID, "a bad value")
        check(rule, values, item)

    monkeypatch.setattr(validation.ValueRule, "check", new_check)


@pytest.mark.parametrize("way", WAYS)
def test_a_new_rule_for_values_reaches_each_way_of_writing(con, way, monkeypatch):
    add_a_rule_for_values(monkeypatch)
    with pytest.raises(kvql.Error, match="a bad value"):
        WAYS[way](con, "a", "x666")


@pytest.mark.guarantee("constraints")
@pytest.mark.parametrize("way", row_writes.WAYS)
def test_a_new_rule_for_values_reaches_each_way_of_writing_rows(con, way, monkeypatch):
    con.executescript(row_writes.SETUP)
    add_a_rule_for_values(monkeypatch)
    if way == "cascade":  # only the child's row may break the rule
        check = validation.ValueRule.check
        monkeypatch.setattr(
            validation.ValueRule, "check", lambda rule, *rest: len(rule.fields) > 1 and check(rule, *rest)
        )
    with pytest.raises(kvql.Error, match="action of foreign key .* failed" if way == "cascade" else "a bad value"):
        row_writes.WAYS[way](con, 666)


DOCUMENTS = """INSERT INTO t SELECT 'k' || n, '{"n": 1, "tags": [1]}'::jsonb FROM generate_series(1, 300) n"""
OTHER_VALUES = {
    # the statements that prepare, and the one that stores 666
    "UPDATE of a key": ("PUT a 1", "UPDATE a 666"),
    "many documents": (DOCUMENTS, "UPDATE t SET n = CASE key WHEN 'k99' THEN 666 ELSE 2 END"),
    "many arrays": (DOCUMENTS, "UPDATE t SET x = CASE key WHEN 'k99' THEN 666 ELSE 2 END FOR x IN tags END"),
    "PUSH": ("PUT a 1", "PUSH b 666"),
    "a member": ("PUSH b 1", "UPDATE MEMBERS OF t SET value = 666"),
    "CREATE TABLE AS": ("PUT a 1", "CREATE TABLE c AS SELECT n FROM generate_series(600, 700) n"),
    "RESTORE FROM": ("PUT a 666; DELETE a", "RESTORE FROM t AS OF REVISION 2"),
    "RESTORE REVISION": ("PUT a 666; DELETE a; ALTER NAMESPACE t SET (max_keys = 9)", "RESTORE REVISION 3"),
}


@pytest.mark.guarantee("constraints")
@pytest.mark.parametrize("way", OTHER_VALUES)
def test_a_new_rule_for_values_reaches_every_other_value(con, way, monkeypatch):
    preparation, statement = OTHER_VALUES[way]
    con.executescript(preparation)
    add_a_rule_for_values(monkeypatch)
    with pytest.raises(kvql.Error, match="a bad value"):
        con.execute(statement)


SAMPLES = {"switch": "TRUE", "count": "7", "size": "4096", "duration": "'30 seconds'", "content types": "'name'"}


@pytest.mark.parametrize("option", OPTIONS.values(), ids=OPTIONS)
def test_an_option_is_displayed_and_exported_as_its_record_says(con, option):
    value = SAMPLES.get(option.kind) or f"'{option.choices[0]}'"
    con.execute("ALTER NAMESPACE t SET (max_keys = 100)")  # eviction needs a limit
    con.execute(f"ALTER NAMESPACE t SET ({option.name} = {value})")
    con.execute("PUT a 1")
    con.execute("EXPORT t TO 't.kvql'")
    con.execute("IMPORT FROM 't.kvql' INTO copy")

    def displayed(table):
        rows = con.execute(f"DESCRIBE {table}").fetchall()
        return [text.lower() for kind, name, text in rows if (kind, name) == ("setting", option.name)]

    assert displayed("t") == [value.strip("'").lower()]
    assert displayed("copy") == (displayed("t") if option.is_carried else [])
