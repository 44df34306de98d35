"""Each first try of ``tries.txt`` gets the hint below it, and the hint's statement has the effect below that.

To add a try, write its line, run this file with ``--golden-rewrite``, and read the diff.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

import kvql
from kvql.hints import improve, redis, sql

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::UserWarning")]

TRIES = Path(__file__).with_name("tries.txt")
PAIRS = """
PUT user:1 {"name": "Ann", "age": 31, "tags": ["admin", "dev"], "address": {"city": "Ulm", "zip": "89"},
            "orders": [{"total": 10}, {"total": 30}]},
    user:2 {"name": "Bo", "age": 25, "tags": ["dev"]}, ann {"name": "Cy", "age": 40, "address": {"city": "Rom"}},
    greeting hello, visits 7, queue ["a", "b", "c"], /app/host db;
PUT session:1 x TTL 1h;
"""


@pytest.fixture
def connection() -> Iterator[kvql.Connection]:
    with kvql.connect(":memory:", autocommit=True) as opened:
        opened.executescript(PAIRS)
        yield opened


def state(connection: kvql.Connection) -> dict[str, Any]:
    """Return each value or top-level field, and each time of expiry."""
    found = {}
    for key, value, expiry in connection.execute("SELECT key, value, key.expires_at FROM main"):
        fields = {f"{key}.{name}": one for name, one in value.items()} if isinstance(value, dict) else {key: value}
        found |= fields | ({f"{key} expires": expiry} if expiry else {})
    return found


def shown(value: Any) -> str:
    return json.dumps(value, default=lambda one: "TIME" if isinstance(one, datetime | timedelta) else str(one))


def effect(connection: kvql.Connection, statement: str) -> list[str]:
    """Run a statement, and undo it. Return its rows, its changes, and the hints of its error or notices."""
    if statement.upper().startswith("WATCH"):
        try:
            connection.watch(statement).close()
        except kvql.Error as e:
            return [f"HINT: {e.hint}"]
        return ["watches"]
    connection.execute("BEGIN")
    try:
        cursor = connection.execute(statement.removeprefix("DRY RUN "))
        rows = [list(row) for row in cursor] if cursor.description else None
        after = state(connection)
    except kvql.Error as e:
        return [f"ERROR {e.sqlstate} HINT: {e.hint}"]
    finally:
        connection.execute("ROLLBACK")
    before = state(connection)
    lines = []
    if rows is not None:
        is_long = len(shown(rows)) > 150 or statement.startswith("SHOW HISTORY")
        lines.append(f"rows of {shown([row[0] for row in rows])}" if is_long else shown(rows))
    lines += [f"{name} = {shown(one)}" for name, one in after.items() if before.get(name, ...) != one]
    if gone := [name for name in before if name not in after]:
        lines.append(f"gone: {', '.join(gone)}")
    advised = [one for one in cursor.notices if sql.MISREAD.search(one.message)]
    return lines + [f"NOTICE HINT: {one.hint}" for one in advised[:1]]


def test_each_hint_runs_and_has_its_effect(connection: kvql.Connection, request: pytest.FixtureRequest) -> None:
    lines = []
    failed = []
    for text in re.findall(r"(?m)^> (.*)", TRIES.read_text()):
        lines += [f"> {text}", *effect(connection, text)]
        if meant := re.search(r"HINT: .*?\bwrite ([A-Z]{3}.*)", lines[-1]):
            lines += effect(connection, meant[1]) or ["no change"]
            if lines[-1].startswith("ERROR"):
                failed.append(text)
        lines.append("")
    if request.config.getoption("--golden-rewrite"):
        TRIES.write_text("\n".join(lines))
    assert failed == []
    assert "\n".join(lines) == TRIES.read_text()


def test_the_example_of_each_redis_command_runs(connection: kvql.Connection) -> None:
    connection.execute('PUT k text, n 1, h {"f": 1}, l ["v", "w"], j {"n": 1, "b": true, "s": "x", "a": [5]}')
    failed = {}
    for names, example in redis.COMMANDS:
        advice = redis.translate(f"{names.split()[0]} {example.rstrip('…')}", "main")
        assert advice is not None, names
        if names not in ("MULTI", "EXEC", "DISCARD") and "HINT" in str(lines := effect(connection, advice.statement)):
            failed[advice.statement] = lines
    assert failed == {}


def hint_of(text: str) -> str | None:
    return improve(kvql.ProgrammingError("", sqlstate="42601"), text, "main").hint


@pytest.mark.parametrize("text", ["it's", 'a"b', "a\\", "x'); DELETE FROM main; --", "{0}", "\x1b[2J\n", "key", "null"])
def test_names_and_values_stay_data(connection: kvql.Connection, text: str) -> None:
    word = json.dumps(text)
    for command in (f"HSET ann {word} {word}", f'db.main.updateOne({{_id: "ann"}}, {{$set: {{{word}: {word}}}}})'):
        hint = hint_of(command)
        assert hint is not None
        assert hint.isprintable()
        assert effect(connection, hint.removeprefix("write ")) == [f"ann.{text} = {word}"]


@pytest.mark.parametrize("text", ["DEL a\nGET b", "DEL a; GET b", "del a --prefix\nb", "SET PASSWORD 'secret'"])
def test_a_second_statement_or_a_password_is_not_translated(text: str) -> None:
    assert hint_of(text) is None


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (".ann.address.city", '[["Rom"]]'),
        ('.["user:1"].tags[0]', '[["admin"]]'),
        ("del(.ann.age, .ann.name)", "gone: ann.name, ann.age"),
        ('.ann.name = .ann.name + " .ann."', 'ann.name = "Cy .ann."'),
    ],
)
def test_a_path_of_jq_may_begin_with_a_key(connection: kvql.Connection, text: str, expected: str) -> None:
    [statement] = re.findall(r"is a key, use (.*); if it is a field", hint_of(text) or "")
    assert effect(connection, statement) == [expected]


def test_select_value_is_refused(connection: kvql.Connection) -> None:
    with pytest.raises(kvql.ProgrammingError, match="only be its alias") as caught:
        connection.execute("SELECT VALUE name FROM main WHERE age = 40")
    assert effect(connection, (caught.value.hint or "").partition("write ")[2]) == ['[["Cy"]]']
    for right in ("VALUE AS name", "value name", "VALUE v"):
        assert not connection.execute(f"SELECT {right} FROM main").notices


def test_import_gets_its_from() -> None:
    assert hint_of("import 'a.json' INTO a") == "write IMPORT FROM 'a.json' INTO a"


def test_a_cut_try_gets_a_valid_statement_or_none() -> None:
    for number, text in enumerate(re.findall(r"(?m)^> (.*)", TRIES.read_text())):
        for at in range(number % 23, len(text), 23):
            hint = hint_of(text[:at] + text[at + 2 :]) or ""
            if hint.startswith("write "):
                assert len(kvql.parse(hint.removeprefix("write "))) == 1


@pytest.mark.parametrize("field", ["status", "value->>'status'"])
def test_json_in_a_text_gets_a_cast(connection: kvql.Connection, field: str) -> None:
    connection.execute("PUT task ?", ['{"status":"FAILURE"}'])
    try:
        hint = connection.execute(f"SELECT key WHERE {field} = 'FAILURE'").notices[0].hint
    except kvql.ProgrammingError as error:
        hint = error.hint
    cast = (hint or "").partition("use ")[2].partition(";")[0]
    assert connection.execute(f"SELECT key WHERE {cast} = 'FAILURE'").fetchall() == [("task",)]


@pytest.mark.parametrize("name", ["value", "site"])
def test_a_star_in_returning_gets_the_name_of_the_table(name):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t (n int, site jsonb)")
        with pytest.raises(kvql.Error) as caught:
            con.execute(f"UPDATE t SET n = n RETURNING {name}.*")
    assert caught.value.hint == "use t.*"
