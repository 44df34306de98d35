"""COPY and RENAME of keys and prefixes, compared with a dictionary, and their privileges, limits and conflicts."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import kvql
from tests.repetitions import enough
from tests.rights.people import add_user
from tests.server.timed import TimedStore
from tests.servers import Server
from tests.spilling import spill_early

State = dict[tuple[str, str], tuple[Any, ...]]
"""The type, value, expiry time and members of each key, by namespace and key."""
NAMESPACES = ("one", "two")


def state_of(connection: Any) -> State:
    state: State = {}
    for name in NAMESPACES:
        members = connection.execute(f"SELECT key, member, score, value FROM MEMBERS OF {name}").fetchall()
        pairs = connection.execute(f"SELECT key, key.type, value, key.expires_at FROM {name}").fetchall()
        assert {row[0] for row in members} <= {row[0] for row in pairs}
        for key, *rest in pairs:
            state[name, key] = (*rest, [row[1:] for row in members if row[0] == key])
    return state


def expected(state: State, verb: str, old: str, new: str, target: str, action: str) -> State | None:
    """Return the state after a statement on a prefix in namespace one, or None if it must fail."""
    moves = {
        (name, key): (target, new + key[len(old) :]) for name, key in state if name == "one" and key.startswith(old)
    }
    if any(not key for _, key in moves.values()):
        return None
    while True:  # a skipped key stays, and can be in the way of another one
        vacated = {source for source, to in moves.items() if verb == "RENAME" and source != to}
        blocked = [source for source, to in moves.items() if to in state and to not in vacated]
        if not blocked or action == "UPDATE":
            break
        if not action:
            return None
        for source in blocked:
            del moves[source]
    kept = {place: pair for place, pair in state.items() if place not in vacated}
    return kept | {to: state[source] for source, to in moves.items()}


def word(chance: random.Random, shortest: int, longest: int) -> str:
    return "".join(chance.choices("aab", k=chance.randint(shortest, longest)))


def add_pairs(connection: Any, chance: random.Random) -> None:
    for name in reversed(NAMESPACES):
        connection.execute(f"USE {name}")
        for _ in range(4):
            key = word(chance, 1, 4)
            number = chance.randrange(1000)
            connection.execute(f"DELETE FROM {name} WHERE key = ?", [key])
            statement = chance.choice(
                (
                    "PUT :key :number",
                    "PUT :key ('text ' || :number)",
                    "PUSH :key :number, x",
                    "INSERT MEMBERS (key, member, score) VALUES (:key, 'm', :number)",
                )
            )
            connection.execute(statement, {"key": key, "number": number})
            if chance.random() < 0.4:
                connection.execute(f"EXPIRE ? {number + 1}h", [key])


def run_against_model(connection: Any, seed: int, rounds: int) -> None:
    chance = random.Random(seed)
    for name in NAMESPACES:
        connection.execute(f"CREATE NAMESPACE {name} WITH (history = '1h')")
    for _ in range(rounds):
        is_block = chance.random() < 0.4
        if is_block:  # the statement must also see the pairs that aren't committed yet
            connection.execute("BEGIN")
        add_pairs(connection, chance)
        before = state_of(connection)
        verb = chance.choice(("RENAME", "RENAME", "COPY"))
        old = word(chance, 0, 2)
        new = word(chance, 0, 2)
        target = chance.choice(("one", "one", "two"))
        action = chance.choice(("", "NOTHING", "UPDATE"))
        statement = f"{verb} PREFIX '{old}' TO '{new}' INTO {target}" + (action and f" ON CONFLICT DO {action}")
        after = expected(before, verb, old, new, target, action)
        if after is None:
            with pytest.raises(kvql.Error, match=r"already exists|cannot be empty"):
                connection.execute(statement)
            if is_block:
                connection.execute("ROLLBACK")
            else:
                assert state_of(connection) == before, statement
            continue
        connection.execute(statement)
        assert state_of(connection) == after, statement
        if is_block:
            connection.execute("COMMIT")
            assert state_of(connection) == after, statement
        elif after != before:
            [(revision, *_)] = connection.execute("SHOW HISTORY LIMIT 1").fetchall()
            connection.execute("RESTORE REVISION ?", [revision])
            assert state_of(connection) == before, f"the undo of {statement}"
        connection.execute(f"DELETE FROM {target} WHERE length(key) > 5")


@pytest.mark.guarantee("exact-writes")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(2, soak=20)))
@pytest.mark.parametrize("spills", [False, True])
def test_random_statements(seed: int, spills: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    if spills:
        spill_early(monkeypatch, 1)
    with closing(kvql.connect(tmp_path / "store" if spills else ":memory:", autocommit=True)) as connection:
        run_against_model(connection, seed, 8 if spills else 30)


@pytest.mark.guarantee("exact-writes")
@pytest.mark.long
@pytest.mark.parametrize("engine", ["hashtable", "etcd", "mongodb"])
def test_random_statements_on_a_server(engine: str, server_of: Callable[[str], Server]) -> None:
    server = server_of(engine)
    server.drop_namespaces()
    with closing(server.connect("one")) as connection:
        run_against_model(connection, 7, 8)


@pytest.fixture
def store(tmp_path: Path) -> Iterator[TimedStore]:
    with closing(TimedStore("hashtable", tmp_path)) as made:
        made("PUT a:1 1, a:2 2, b:1 3, secret 4; CREATE NAMESPACE other")
        yield made


def test_a_copy_needs_read_and_a_rename_needs_write(store: TimedStore) -> None:
    ann = store.session(add_user(store.engine, "ann"))
    store("GRANT READ ON NAMESPACE main WHERE KEY LIKE 'a:%' TO ann")
    assert ann.refusal("COPY PREFIX '' INTO other").sqlstate in ("3F000", "42501")
    store("GRANT WRITE ON NAMESPACE other WHERE KEY LIKE 'a:%' TO ann")
    assert ann.refusal("RENAME PREFIX '' INTO other").sqlstate == "42501"
    assert ann.refusal("COPY PREFIX a: TO c: INTO other").sqlstate == "42501"
    assert ann.refusal("COPY KEY secret TO a:3 INTO other").sqlstate == "42501"
    assert [row[0] for row in ann("CHECK ACCESS RENAME PREFIX a: INTO other")] == [False, True]
    assert [row[0] for row in ann("CHECK ACCESS COPY PREFIX a: TO c: INTO other")] == [True, False]
    assert ann.result("COPY PREFIX '' INTO other").row_count == 2
    assert ann("SHOW PREFIXES") == [("a:", 2, 16, 0)]

    store("TRUNCATE other; GRANT WRITE ON NAMESPACE main WHERE KEY LIKE 'a:1%' TO ann")
    assert ann.refusal("RENAME PREFIX a: INTO other").sqlstate == "42501"
    assert store("COUNT FROM other") == [(0,)]
    assert ann.result("RENAME PREFIX a:1 INTO other").row_count == 1


def test_quotas_and_unique_indexes_of_the_target(store: TimedStore) -> None:
    store("ALTER NAMESPACE other SET (max_bytes = 1)")
    assert store.first.refusal("RENAME PREFIX a: INTO other").sqlstate == "53400"
    store("CREATE UNIQUE INDEX ON main (value)")
    assert store.first.refusal("COPY PREFIX a: TO c:").sqlstate == "23505"
    assert store.first.result("RENAME PREFIX a: TO c:").row_count == 2


@pytest.mark.parametrize("rival", ["PUT a:3 1", "UPDATE a:1 9", "PUT c:1 1"])
def test_a_concurrent_change_is_a_conflict(store: TimedStore, rival: str) -> None:
    other = store.session()
    other("BEGIN; RENAME PREFIX a: TO c:")
    store(rival)
    assert other.refusal("COMMIT").sqlstate == "40001"


def test_purge_follows_a_renamed_prefix() -> None:
    with closing(kvql.connect(":memory:", autocommit=True)) as connection:
        connection.executescript("PUT a:1 1, a:2 2; RENAME PREFIX a: TO c:; PURGE FROM main WHERE key = 'c:1'")
        assert set(connection.execute("SELECT key FROM HISTORY OF main")) == {("a:2",), ("c:2",)}


def test_a_group_of_prefixes_can_span_many_pages(store: TimedStore) -> None:
    store("INSERT INTO other SELECT 'p' || n % 3 || ':' || n, 'ab' FROM generate_series(1, 9000) AS n")
    assert store("SHOW PREFIXES FROM other") == [(f"p{n}:", 3000, 6000, 0) for n in range(3)]
    assert len(store("SHOW PREFIXES FROM other LIKE 'p1:%' LIMIT 2500")) == 2500


@pytest.mark.parametrize("statement", ["COPY PREFIX ''", "RENAME PREFIX ''", "COPY KEY 'a.b'", "RENAME KEY 'a.b'"])
def test_a_new_target_allows_the_same_keys_as_the_source(statement: str) -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE NAMESPACE main WITH (keys = 'text', default_ttl = '1h')")
        con.execute("PUT 'a.b' 1")
        con.execute(f"{statement} INTO fresh")
        con.execute("INSERT INTO fresh (key, value) VALUES ('c d', 2)")
        rows = con.execute("SELECT key, key.ttl IS NULL FROM fresh").fetchall()
        assert rows == [("a.b", False), ("c d", True)]


def test_other_targets_keep_their_rule_for_keys() -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript("PUT a 1; COPY PREFIX '' INTO plain; ALTER NAMESPACE main SET (keys = 'text')")
        with pytest.raises(kvql.DataError, match="cannot contain dots"):
            con.execute("COPY PREFIX '' TO 'x.' INTO plain")
