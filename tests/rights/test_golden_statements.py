"""The statements of the golden scripts give a user with rights on some keys the same answers, whatever the other keys.

See ``test_hidden_pairs``. These statements use more functions and types.
"""

from __future__ import annotations

import random
import re
from pathlib import Path
from typing import Any, Final

import pytest

import kvql
from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from tests.fuzz.statements import golden
from tests.repetitions import enough
from tests.rights.people import add_user, answer
from tests.server.timed import Session, TimedStore

VALUES: Final = (
    "1", "2.5", "'text'", "true", "NULL", "(1e3)", "(now())", "(x'1f')", "7 TTL 1h", '{"name": "bob", "age": null}',
    '{"name": "ann", "age": 31, "address": {"city": "Ulm"}, "tags": [1, "two", null]}',
)  # fmt: skip
ROWS: Final = ("'ann', 1, 1.5", "'bob', 2, NULL", "'eve', 30, 2.25")
OWN: Final = ("shop", "people")
LEFT_OUT: Final = ("watch", "transaction", "use", "create_namespace", "drop_namespace")
BY_CHANCE: Final = re.compile(r"random\(|TABLESAMPLE(?!.*REPEATABLE)")
"""Matches the statements whose answers differ from run to run."""


def session(hidden: tuple[str, str]) -> Session:
    """Return ann's session in a store. She may write the keys that begin with k. Other pairs are in ``hidden``."""
    store = TimedStore("memory", Path())
    store("CREATE NAMESPACE shop; CREATE NAMESPACE aside")
    for name in ("people", "others"):
        store(f"CREATE NAMESPACE {name} (name varchar(20), age integer NOT NULL, price numeric(10, 2))")
    for number, value in enumerate(VALUES):
        store.clock.advance(1)
        store(f"USE shop; PUT k{number} {value}; USE {hidden[0]}; PUT a{number} {value}; PUT z{number} {value}")
    for number, row in enumerate(ROWS):
        store(f"INSERT INTO people (key, name, age, price) VALUES ('k{number}', {row})")
        store(f"INSERT INTO {hidden[1]} (name, age, price) VALUES ({row})")
    ann = store.session(add_user(store.engine, "ann"), "shop")
    for name in OWN:
        store(f"GRANT WRITE ON NAMESPACE {name} WHERE KEY LIKE 'k%' TO ann")
    return ann


def requests(rng: random.Random, count: int) -> list[pb.Request]:
    """Return statements of the golden scripts. They use the namespaces of ann."""
    found: list[pb.Request] = []
    while len(found) < count:
        line = rng.choice(golden())
        if BY_CHANCE.search(line):
            continue
        try:
            request = compile_statement(kvql.parse(line)[0])
        except (Error, IndexError):
            continue
        kind = request.WhichOneof("command")
        if kind is None or kind in LEFT_OUT:
            continue
        command: Any = getattr(request, kind)
        for used in (command, *getattr(command, "subqueries", ()), *request.queries):
            if getattr(used, "namespace", ""):
                used.namespace = rng.choice(OWN)
            for source in getattr(used, "sources", ()):
                source.name = source.name and rng.choice(OWN)
        request.namespace = rng.choice(OWN)
        found.append(request)
    return found


@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(3, soak=8)))
def test_hidden_pairs_change_no_answer(seed: int) -> None:
    full, visible = session(OWN), session(("aside", "others"))
    for request in requests(random.Random(seed), 200):
        assert answer(full, request) == answer(visible, request), request


def test_generated_keys_do_not_reveal_how_many_there_are() -> None:
    text = "INSERT INTO people (name, age) VALUES ('x', 1)"
    errors = [session(hidden).refusal(text) for hidden in (OWN, ("aside", "others"))]
    assert str(errors[0]) == str(errors[1]) and errors[0].sqlstate == "42501"
