"""The option ``keys = 'text'`` restricts the keys of a namespace, in every statement and while the option changes."""

from __future__ import annotations

import io
import unicodedata
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from kvql_server.catalog.auth import Principal
from kvql_server.engines.base import Put, Transaction
from kvql_server.executor import Work, step
from kvql_server.model import validation
from kvql_server.model.validation import KeyRule
from kvql_server.system.settings import Settings
from kvql_shell.render import Format, Style, write_rows

import kvql
from kvql import ast
from kvql.protocol.codec import encode_values
from kvql.v1 import kvql_pb2 as pb
from tests.repetitions import enough
from tests.server.busy import GAP_MAX_S, BusyStore
from tests.server.frontends.grpc.test_watch_wire import Watch, watch
from tests.server.here import use_settings
from tests.server.model.test_validation import commands
from tests.server.support import Wire, command, get, put
from tests.server.timed import ENGINES, TimedStore

GOOD = [
    "127.0.0.1", "ann@example.com", "two words.txt", "a  b", ".", "..", "k" * 512, "ä" * 256, "a.b.c", "%_", "it's",
    "\u2764\ufe0f", "\U0001f469\u200d\U0001f4bb.png", "\u0645\u06cc\u200c\u062e\u0648\u0627\u0647\u0645.pdf",
]  # fmt: skip
BAD = {
    "empty": "", "a space": " ", "space first": " a", "space last": "a ", "tab": "a\tb", "newline": "a\nb",
    "newline last": "a\n", "no-break space": "a\u00a0b", "em space": "a\u2003b", "ideographic space": "a\u3000b",
    "nul": "a\0b", "c1 control": "a\x85b", "right-to-left override": "a\u202eb", "isolate": "a\u2066b",
    "right-to-left mark": "a\u200fb", "zero-width space": "a\u200bb", "byte order mark": "\ufeffa",
    "soft hyphen": "a\u00adb", "word joiner": "a\u2060b", "hangul filler": "a\u3164b", "tag": "a\U000e0041b",
    "joiner behind a letter": "a\u200db", "joiner first": "\u200cb", "513 bytes": "k" * 511 + " k",
}  # fmt: skip


@pytest.fixture(params=ENGINES)
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[TimedStore]:
    made = TimedStore(request.param, tmp_path)
    yield made
    made.close()


# ── which keys ────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.fixture
def texts(admin: Wire) -> Wire:
    """Connect the administrator, with a namespace ``shop`` that has this option."""
    options = pb.CreateNamespaceCommand(namespace="shop", option_names=["keys"], option_values=encode_values(["text"]))
    admin.execute(pb.Request(create_namespace=options))
    return admin


@pytest.mark.parametrize("key", BAD.values(), ids=BAD)
def test_a_bad_key_is_refused_by_every_command(texts: Wire, key: str) -> None:
    texts.execute(put([("here", 1)]))
    for name, request in commands(key).items():
        error = texts.refusal(request)
        assert (error.sqlstate, error.part, error.hint) == ("22023", pb.PART_KEY, None), name
    for many in (["a", key, "b"], ["a", "b c", key]):
        assert texts.refusal(put([(each, 1) for each in many])).item == many.index(key) + 1
    assert texts.rows(command("SHOW KEYS", "shop")) == [("here",)]


def test_good_keys_are_kept_as_they_are(texts: Wire) -> None:
    texts.execute(put([(key, key) for key in GOOD]))
    assert texts.rows(command("SHOW KEYS", "shop")) == [(key,) for key in sorted(GOOD)]
    for key in GOOD:
        assert texts.rows(get(key)) == [(key, key)]


@given(st.lists(st.one_of(st.sampled_from([*GOOD, *BAD.values()]), st.text(max_size=4)), min_size=1, max_size=4))
def test_the_bulk_check_agrees_with_the_single_one(keys: list[str]) -> None:
    for text in (False, True):
        wrong = [validation.key_error(key, 1, KeyRule(text)) is not None for key in keys]
        assert [validation.keys_are_valid([key], text) for key in keys] == [not each for each in wrong]
        assert validation.keys_are_valid(keys, text) == (not any(wrong))


PIECES = st.one_of(
    st.characters(exclude_categories=["Cs", "Cc", "Cf", "Zl", "Zp", "Zs"]),
    st.sampled_from(" .'\"\\;,()[]{}?:-/*%_@#"),
    st.sampled_from(["--", "/*", "''", "FROM", "ann@example.com", "10.0.0.1", " TTL 5s", "null", "5"]),
)


@pytest.mark.long
@settings(deadline=None)
@given(st.lists(PIECES, min_size=1, max_size=12).map("".join).map(str.strip), st.sampled_from(["x", 1, "two words"]))
def test_every_allowed_key_comes_back_from_its_statements(key: str, value: Any) -> None:
    """Write keys with parameters, with printed statements, and with ``--format kvql`` into another namespace."""
    if not validation.keys_are_valid([key], text=True):
        return
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE NAMESPACE main WITH (keys = 'text')")
        con.execute("CREATE NAMESPACE copy WITH (keys = 'text')")
        con.execute("PUT ? ?", [key, value])
        assert con.execute(kvql.unparse(ast.Get((ast.Literal(key),)))).fetchall() == [(key, value)]
        out = io.StringIO()
        write_rows(Format.KVQL, ("key", "value"), iter(con.execute("SHOW DATA").fetchall()), out, Style())
        con.execute("USE copy")
        con.execute(out.getvalue())
        assert con.execute("SHOW DATA").fetchall() == [(key, value)]
        assert con.execute(kvql.unparse(ast.DeleteKeys((ast.Literal(key),)))).fetchall() == [(key, value)]


def test_no_format_character_but_joiners_is_allowed() -> None:
    allowed = [
        c
        for c in map(chr, range(0x110000))
        if unicodedata.category(c) == "Cf" and validation.keys_are_valid([f"\u0645{c}\u0645"], text=True)
    ]
    visible = [c for c in allowed if c not in "\u200c\u200d"]
    # these format characters are visible, before numbers or verses
    assert all(unicodedata.name(c).split()[0] in ("ARABIC", "SYRIAC", "KAITHI", "EGYPTIAN") for c in visible), visible


# ── changing the rule ─────────────────────────────────────────────────────────────────────────────────────────────


def test_a_key_that_others_put_meanwhile_is_a_conflict(store: TimedStore) -> None:
    store("CREATE NAMESPACE s WITH (keys = 'text'); USE s; PUT a 1")
    one, other = store.session(namespace="s"), store.session(namespace="s")
    one("BEGIN; ALTER NAMESPACE s SET (keys = 'word')")
    other("PUT 127.0.0.1 1")
    assert one.refusal("COMMIT").sqlstate == "40001"
    assert one.refusal("ALTER NAMESPACE s SET (keys = 'word')").message == (
        "cannot set keys = 'word', because existing key '127.0.0.1' would be invalid"
    )
    other("DELETE 127.0.0.1; BEGIN; PUT 127.0.0.1 1")
    one("ALTER NAMESPACE s SET (keys = 'word')")
    assert other.refusal("COMMIT").sqlstate == "40001"
    assert store("SHOW KEYS FROM s") == [("a",)]


def test_a_transaction_obeys_the_option_that_it_sets(store: TimedStore) -> None:
    store("USE s; PUT a 1")
    store("BEGIN; ALTER NAMESPACE s SET (keys = 'text'); PUT a.b 1; SAVEPOINT x; DELETE a.b")
    store("ALTER NAMESPACE s SET (keys = 'word')")
    assert store.first.refusal("PUT a.b 1").sqlstate == "22023"
    store("ROLLBACK TO x; UPDATE a.b 2")
    assert store.first.refusal("ALTER NAMESPACE s SET (keys = NULL)").sqlstate == "22023"
    store("ROLLBACK TO x; UPDATE a.b 3; COMMIT")
    assert store("SHOW DATA FROM s") == [("a", 1), ("a.b", 3)]


def test_an_existing_forbidden_key_prevents_the_option(store: TimedStore) -> None:
    """The pair is from an older version, which allowed such characters."""
    store("USE s; PUT a 1")
    step(store.engine.commit_many([Transaction((), [Put(store.storage("s"), "a\u200bb", 1)])]))
    error = store.first.refusal("ALTER NAMESPACE s SET (keys = 'text')")
    assert "cannot set keys = 'text', because existing key" in error.message
    store("DELETE FROM s; ALTER NAMESPACE s SET (keys = 'text')")


@pytest.mark.long
def test_checking_all_keys_yields_to_others(monkeypatch: pytest.MonkeyPatch) -> None:
    part = enough(5_000, soak=50_000)
    busy = BusyStore()
    busy.run("CREATE NAMESPACE s WITH (keys = 'text')")
    busy.lane.namespace = "s"
    for start in range(0, 4 * part, part):
        busy.run(put([(f"10.0.{n}", 1) for n in range(start, start + part)], "s"))
    busy.run("DELETE FROM s WHERE key <> '10.0.7'")
    for start in range(0, 4 * part, part):
        busy.run(put([(f"k{n}", 1) for n in range(start, start + part)], "s"))
    assert "'10.0.7'" in busy.refused("ALTER NAMESPACE s SET (keys = 'word')").message
    busy.run("DELETE 10.0.7")
    turn = mock.create_autospec(Work.turn, side_effect=Work.turn)
    monkeypatch.setattr(Work, "turn", turn)
    busy.run("ALTER NAMESPACE s SET (keys = 'word')")
    assert turn.call_count >= 4 * part // 4_096
    assert busy.gap_s < GAP_MAX_S


# ── earlier states and older pairs ────────────────────────────────────────────────────────────────────────────────


def test_restore_does_not_bring_back_forbidden_keys(store: TimedStore) -> None:
    store("CREATE NAMESPACE s WITH (keys = 'text'); USE s; PUT 10.0.0.1 1, c 1")
    then = store.revision
    store("DELETE 10.0.0.1; ALTER NAMESPACE s SET (keys = 'word')")
    for statement in ("RESTORE 10.0.0.1 AS OF REVISION ?", "RESTORE FROM s AS OF REVISION ?"):
        error = store.first.refusal(statement, [then])
        assert (error.sqlstate, error.hint) == ("22023", "to allow such keys: ALTER NAMESPACE s SET (keys = 'text')")
    assert store("SELECT key FROM s AS OF REVISION ? WHERE key = '10.0.0.1'", [then]) == [("10.0.0.1",)]
    store("ALTER NAMESPACE s SET (keys = 'text'); RESTORE FROM s AS OF REVISION ?", [then])
    assert store("SHOW KEYS FROM s") == [("10.0.0.1",), ("c",)]


def test_a_watch_resumes_after_any_key(texts: Wire) -> None:
    """The connection breaks during a commit whose keys are no longer allowed."""
    start = Watch(texts, watch())
    texts.execute(put([("a.b", 1), ("c d", 1)]))
    at = start.rows(2)[0][1]
    texts.execute(command("DELETE a.b, 'c d'", "shop"))
    texts.execute(command("ALTER NAMESPACE shop SET (keys = 'word')"))
    again = Watch(texts, watch(from_revision=at, after_key="a.b"))
    assert again.rows(1)[0][:3] == ("PUT", at, "c d")
    start.call.cancel()
    again.call.cancel()


# ── hints and settings ────────────────────────────────────────────────────────────────────────────────────────────


def test_the_hint_reveals_nothing_about_other_users(store: TimedStore) -> None:
    store("PUT a 1")
    assert store.first.refusal("PUT 127.0.0.1 1").hint == "to allow such keys: ALTER NAMESPACE main SET (keys = 'text')"
    store("CREATE NAMESPACE hers WITH (keys = 'text')")
    from kvql_server.catalog.records import USER, User, encode
    from kvql_server.engines.base import SYSTEM_NAMESPACE, Put, Transaction

    step(store.engine.commit_many([Transaction((), (Put(SYSTEM_NAMESPACE, USER + "bob", encode(User(""))),))]))
    bob = store.session(Principal("bob"), "hers")
    for statement in ("PUT 127.0.0.1 1", "UPSERT 127.0.0.1 1", "BEGIN; PUT 127.0.0.1 1"):
        assert (
            bob.refusal(f"USE free; {statement}").hint
            == "to allow such keys: CREATE NAMESPACE free WITH (keys = 'text')"
        )
    bob("ROLLBACK")
    for statement in ("PUT 127.0.0.1 1", "UPSERT a 1, 127.0.0.1 2"):
        assert bob.refusal(f"USE hers; {statement}").sqlstate == "42501"
    for name in ("hers", "free"):
        for statement in ("GET 127.0.0.1", "HAS 127.0.0.1", "DELETE 127.0.0.1", "UPDATE 127.0.0.1 5", "EXPIRE a.b 5s"):
            assert bob.refusal(f"USE {name}; {statement}").message == f"namespace {name} does not exist"


def test_the_servers_setting_applies_to_new_namespaces(store: TimedStore) -> None:
    store("USE old; PUT a 1; CREATE NAMESPACE words WITH (keys = 'word')")
    use_settings(store.executor, Settings(keys="text"))
    store.executor.access = type(store.executor.access)(store.executor.catalog, store.executor.settings, "main")
    assert store.first.refusal("USE main; GET a.b").sqlstate == "02000"
    store(
        "PUT a.b 1; CREATE NAMESPACE made; USE made; PUT a.b 1; CREATE NAMESPACE n WITH (keys = NULL); USE n; PUT a.b 1"
    )
    store("INSERT INTO i VALUES ('a.b', 1)")
    for name in ("old", "words"):
        assert store.first.refusal(f"USE {name}; PUT a.b 1").sqlstate == "22023"
    store("ALTER NAMESPACE words SET (keys = NULL); USE words; PUT a.b 1")
    assert store("DESCRIBE words")[:3] == [("owner", None, "admin"), ("setting", "keys", "text"), ("pairs", None, "1")]
    use_settings(store.executor, Settings())
    store.executor.access = type(store.executor.access)(store.executor.catalog, store.executor.settings, "main")
    store("USE made; PUT c.d 1")


def test_the_setting_in_process(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KVQL_SERVER_KEYS", "text")
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("PUT 127.0.0.1 1")
    monkeypatch.setenv("KVQL_SERVER_KEYS", "nonsense")
    with pytest.raises(kvql.Error, match="setting keys must be one of word, text"):
        kvql.connect(":memory:")


@pytest.mark.parametrize("key", ["a\u200bb", "\ufeffa", "a\u00adb", "a\u3164b"])
def test_invisible_characters_of_older_versions(store: TimedStore, key: str) -> None:
    """New keys cannot contain them, but existing pairs can be read, changed and deleted."""
    store("PUT here 1")
    storage = store.storage("main")
    step(store.engine.commit_many([Transaction((), [Put(storage, key, 1), Put(storage, f"{key}2", 1)])]))
    if store.kind == "hashtable":
        store.reopen()
    assert store("GET ?", [key]) == [(key, 1)]
    assert store("HAS ?, here", [key]) == [(key, True), ("here", True)]
    store("UPDATE ? 2; UPDATE main SET value = 3 WHERE key = ?", [key, key])
    store("EXPIRE ? 1h", [key])
    assert store("DELETE ?", [key]) == [(key, 3)]
    for statement in ("PUT ? 1", "PUT a 1, ? 1", "UPSERT ? 1", "INSERT INTO main VALUES (?, 1)"):
        error = store.first.refusal(statement, [key])
        assert error.sqlstate == "22023" and "a key cannot contain invisible characters (U+" in error.message
    assert {row[0] for row in store("SHOW KEYS")} == {"here", f"{key}2"}
