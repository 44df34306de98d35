"""At the prompt, commands of other tools are run if they only read, and otherwise offered as a suggestion."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from kvql import parser
from tests.shell.scripts.test_overwriting import Prompt, prompt
from tests.shell.terminal import Terminal

__all__ = ["prompt"]  # a fixture

PAIRS = """
DELETE FROM main;
PUT user:1 {"name": "Ann", "age": 31}, user:2 {"name": "Bo"}, greeting hello, visits 7, logo x'89ff00',
    config/app/host db1, config/app/port 5432, config/apple 1, config/db/user root, tags ["a", "b"];
PUT session:1 x, session:2 y TTL 1h;
PUSH jobs a, b, c, a;
INSERT MEMBERS (key, key.type, member) VALUES ('team', 'SET', 'ann');
INSERT MEMBERS (key, key.type, member, value) VALUES ('big', 'HASH', 'f', 'v');
INSERT MEMBERS (key, score, member) VALUES ('board', 5, 'ann'), ('board', 9, 'bo');
"""
READS = {
    "KEYS user:*": "user:1 user:2",
    "KEYS config/*;": "config/app/host config/app/port config/apple config/db/user",
    "KEYS /*": "",
    "SCAN 0 MATCH config/* TYPE string COUNT 9": "config/app/host config/app/port config/apple config/db/user",
    "SCAN 0 TYPE hash": "big user:1 user:2",
    "redis-cli --scan --pattern 'session:*'": "session:1 session:2",
    "TTL greeting": "\\N",
    "EXISTS greeting none": "greeting true none false",
    "STRLEN logo": "3",
    "STRLEN visits": "1",
    "DBSIZE": "16",
    "HGET user:1 name": "Ann",
    "HGET big f": "v",
    "HGETALL big": "f v",
    "LRANGE jobs 0 -1": "a b c a",
    "LRANGE jobs -2 -1": "c a",
    "LRANGE jobs 1 -2": "b c",
    "LRANGE jobs -3 -2": "b c",
    "LLEN tags": "2",
    "MEMORY USAGE jobs": "4",
    "SMEMBERS team": "ann",
    "TYPE tags": "JSON",
    "ZRANGEBYSCORE board 6 +inf WITHSCORES": "bo 9",
    "ZREVRANK board ann": "1",
    "get config/app/ --prefix": "config/app/host db1 config/app/port 5432",
    "get --prefix --keys-only config/db": "config/db/user",
    "get config/apple --print-value-only": "1",
    "get -w simple config/apple": "config/apple 1",
    "consul kv get config/app/host": "config/app/host db1",
    "kv get -keys config/": "config/app/ config/apple config/db/",
    "get -recurse config/db/": "config/db/user root",
    "ls config/": "config/app/ 2 11 0 config/apple 1 8 0 config/db/ 1 4 0",
    "ls -R config/app/": "config/app/host config/app/port",
}
"""Each command, with the cells of its result."""
WRITES = {
    'SET greeting "hi there"': ("GET greeting", "greeting hi there"),
    "SET greeting a, b": ("GET greeting", "greeting a, b"),
    r'SET blob "\x00\xff\x10"': ("SELECT key.type, key.size WHERE key = 'blob'", "BYTES 3"),
    r'SET word "caf\xc3\xa9"': ("GET word", "word café"),
    r'PUT blob "\xff"': ("SELECT key.type, key.size WHERE key = 'blob'", "BYTES 1"),
    "SET ann@example.com 1": ("GET ann@example.com", "ann@example.com 1"),
    "put app.name shop": ("GET app.name", "app.name shop"),
    "put user:1.age 32": ("SELECT age WHERE key = 'user:1'", "32"),
    "put greeting hi": ("GET greeting", "greeting hi"),
    'put greeting "a b"': ("GET greeting", "greeting a b"),
    "INCRBY visits 5": ("GET visits", "visits 12"),
    "EXPIRE user:* 60": ("SELECT key WHERE key.ttl <= 60s", "user:1 user:2"),
    "EXPIRE session:1 60 NX": ("SELECT key WHERE key.ttl <= 60s", ""),
    "PERSIST session:*": ("SELECT key WHERE key.ttl IS NOT NULL", ""),
    "DEL greeting none": ("HAS greeting", "greeting false"),
    "KEYS user:* | xargs redis-cli DEL": ("COUNT", "14"),
    "LPUSH jobs x y": ("LRANGE jobs 0 -1", "y x a b c a"),
    "LPUSH new x y": ("LRANGE new 0 -1", "y x"),
    "LTRIM jobs -2 -1": ("LRANGE jobs 0 -1", "c a"),
    "LREM jobs -1 a": ("LRANGE jobs 0 -1", "a b c"),
    "RPUSH tags c": ("LLEN tags", "3"),
    "HSET big g w": ("HLEN big", "2"),
    "SPOP team": ("HAS team", "team false"),
    "del --prefix config/app/": ("tree config/", "config/apple config/db/user"),
    "delete config/app/ -recurse": ("tree config/", "config/apple config/db/user"),
    "rm -r config/app": ("tree config/", "config/apple config/db/user"),
    "consul kv delete -recurse config/app": ("tree config/", "config/db/user"),
    "kv put config/app/port 1": ("GET config/app/port", "config/app/port 1"),
    "kv put -cas -modify-index=1 visits 0": ("GET visits", "visits 7"),
    "kv put -cas -modify-index=0 new 1": ("GET new", "new 1"),
    "kv put -base64 new aGVsbG8=": ("GET new", "new hello"),
    "kv put -base64 new /wA=": ("SELECT key.type, key.size WHERE key = 'new'", "BYTES 2"),
    "put new 1 --ttl 60": ("SELECT key WHERE key.ttl <= 60s", "new"),
    "delete greeting --dry-run": ("HAS greeting", "greeting true"),
    "delete config/apple --from-key": ("SHOW KEYS", "big board config/app/host config/app/port"),
    "RENAME PREFIX config/app/* TO web/*": ("tree web/", "web/host web/port"),
    "RENAME config/app/* web/*": ("tree web/", "web/host web/port"),
    "RENAME session:* old:*": ("SELECT key WHERE key.ttl IS NOT NULL", "old:1 old:2"),
    "RENAME KEY config/app TO web": ("tree web/", "web/host web/port"),
    "RENAME KEY greeting TO visits": ("GET visits", "visits hello"),
    "mv config/app web": ("tree web/", "web/host web/port"),
    "mv config/apple old/": ("tree old/", "old/apple"),
    "cp -r config/app web": ("tree web*", "web/host web/port"),
    "COPY jobs jobs:old": ("LLEN jobs:old", "4"),
    "COPY greeting visits REPLACE": ("GET visits", "visits hello"),
    "COPY user:1 TO user:9": ("HGET user:9 name", "Ann"),
    "MOVE greeting 1": ("SHOW KEYS FROM db1", "greeting"),
    "UPSER visits 8": ("GET visits", "visits 8"),
}
"""Each command, with a query and its cells after the suggestion has run."""


@pytest.fixture
def filled(prompt: Prompt) -> Prompt:
    prompt.answer = True
    assert "ERROR" not in prompt.run(PAIRS)
    prompt.run("\\format tsv")
    return prompt


def cells(prompt: Prompt, entry: str) -> str:
    """Run an entry with Enter, and return its rows without the translation and the header."""
    assert prompt.shell.is_ready(entry)
    lines = prompt.run(entry).splitlines()
    assert not any(line.startswith("ERROR") for line in lines), lines
    is_translated = lines[0].startswith(("SELECT ", "GET ", "HAS ", "SHOW ", "COUNT"))
    return " ".join(lines[1 + is_translated :]).replace("\t", " ")


def contents(prompt: Prompt) -> list[Any]:
    client = prompt.shell.session.client
    return list(client.run("SELECT key, key.revision FROM main").rows)


@pytest.mark.parametrize("command", READS)
def test_an_exact_read_runs(filled: Prompt, command: str) -> None:
    assert cells(filled, command) == READS[command]
    assert filled.shell.offer() == ""


@pytest.mark.guarantee("hints")
@pytest.mark.parametrize("command", WRITES)
def test_a_write_is_only_offered(filled: Prompt, command: str) -> None:
    before = contents(filled)
    assert filled.shell.is_ready(command)
    assert "ERROR" in filled.run(command)
    assert contents(filled) == before
    offer = filled.shell.offer()
    assert filled.shell.is_ready(offer)
    assert "ERROR" not in filled.run(offer)
    query, expected = WRITES[command]
    assert cells(filled, query) == expected


@pytest.mark.parametrize("verb", ["RENAME", "COPY"])
def test_the_offer_after_a_prefix_conflict_overwrites_nothing(filled: Prompt, verb: str) -> None:
    error = filled.run(f"{verb} PREFIX 'session:' TO 'user:'")
    assert "DO NOTHING to skip existing keys, or ON CONFLICT DO UPDATE" in error
    assert "2 keys skipped" in filled.run(filled.shell.offer())
    assert cells(filled, "SELECT name WHERE key LIKE 'user:%'") == "Ann Bo"


@pytest.mark.parametrize("command", ["DEL config/app/*", "DELETE config/app/*", "DELETE config/app", "rm config/app/*"])
def test_deleting_a_pattern_is_previewed_first(filled: Prompt, command: str) -> None:
    filled.run(command)
    assert "config/app/port" in filled.run(filled.shell.offer())
    assert len(contents(filled)) == 16
    filled.run(filled.shell.offer())
    assert cells(filled, "tree config/") == "config/apple config/db/user"


@pytest.mark.parametrize(
    ("entry", "offer"),
    [
        ("GET user:*", "SELECT * FROM main WHERE key LIKE 'user:%'"),
        ("GET config/*", "SELECT * FROM main WHERE key LIKE 'config/%'"),
        ("GET config/db", "SELECT * FROM main WHERE key ^= 'config/db/'"),
        ("SHOW KEYS LIKE config/*;", "SHOW KEYS LIKE 'config/%'"),
        ("SHOW KEYS LIKE user:*", "SHOW KEYS LIKE user:%"),
        ("GET visits AS OF REVISION 3", "SELECT * FROM main AS OF REVISION 3 WHERE key = 'visits'"),
        ("SELCT 1", "SELECT 1"),
        ("SHOW GRANTS TO ann", "SHOW GRANTS FOR ann"),
        ("KEYS * | wc -l", "SHOW KEYS \\| wc -l"),
        ("get user: --prefix | wc -l", "SELECT * FROM main WHERE key ^= 'user:' \\| wc -l"),
        ("watch --prefix user:", "WATCH main WHERE key ^= 'user:'"),
        ("kv put -base64 new hello", ""),
        ("GET logo > logo.png", "GET logo \\| cat > logo.png"),
        ("put a 1 --ttl 60", "PUT a 1 TTL 60s"),
        ("DBSIZE; SELECT 2", "USE db2"),
        ("SELECT 2", ""),
        ("GET none", ""),
        ("SELECT valeu FROM main", ""),
        ("DEL a | sort", ""),
        ("DEL a /*", ""),
        ("CREATE USER ann 'secret'", ""),
    ],
)
def test_what_is_offered(filled: Prompt, entry: str, offer: str) -> None:
    filled.run(entry)
    assert filled.shell.offer() == offer
    filled.run("COUNT")
    assert filled.shell.offer() == ""


@pytest.mark.parametrize("command", ["LLEN greeting", "SMEMBERS jobs", "HGET jobs size", "STRLEN team", "LPUSH team x"])
def test_a_command_for_another_type_is_an_error(filled: Prompt, command: str) -> None:
    assert "but the type of this key is" in filled.run(command)
    assert filled.shell.offer() == ""


def test_the_largest_keys_include_collections(filled: Prompt) -> None:
    filled.run("PUSH long (repeat('x', 5000))")
    assert cells(filled, "redis-cli --bigkeys").startswith("long LIST 5000 user:1 JSON")


def test_a_translation_sees_the_open_transaction_and_keeps_it_open(filled: Prompt) -> None:
    filled.run("BEGIN; PUT new [1, 2]")
    assert cells(filled, "LLEN new") == "2"
    filled.run("USE empty; RPUSH l a")
    assert filled.shell.offer() == "PUSH l 'a'"
    assert filled.shell.session.client.transaction_state == "open"


def test_an_error_shows_the_translation_that_failed(filled: Prompt) -> None:
    assert "key does not exist: none\nLINE 1: GET none\n" in filled.run("HGETALL none; PUT later 1")
    assert cells(filled, "HAS later") == "later false"


@pytest.mark.guarantee("hints")
def test_files_get_the_error_and_saved_sessions_the_translation(filled: Prompt) -> None:
    Path("keys.kvql").write_text("KEYS user:*;")
    for entry in ("\\i keys.kvql", "SOURCE 'keys.kvql'"):
        assert "ERROR 42601" in filled.run(entry)
        assert filled.shell.offer() == ""
    filled.run("KEYS user:*")
    filled.run("\\save session.kvql")
    assert "SELECT key WHERE key LIKE 'user:%';" in Path("session.kvql").read_text()


@pytest.mark.parametrize("option", ["--ignore-lease", "--lease=1234abcd"])
def test_an_unsupported_option_is_refused(filled: Prompt, option: str) -> None:
    assert "has no exact equivalent" in filled.run(f"put new 1 {option}")
    assert cells(filled, "HAS new") == "new false"
    filled.run(f"put new 1 -- {option[2:]}")
    assert cells(filled, "HAS new") == "new true"


def test_a_script_refuses_an_option_too(filled: Prompt) -> None:
    Path("put.kvql").write_text("put new 1 --ignore-lease")
    assert "--ignore-lease would have no effect" in filled.run("\\i put.kvql")
    assert cells(filled, "HAS new") == "new false"


@pytest.mark.parametrize("command", ["kv put -cas -modify-index=0 greeting hi", "MSETNX new 1 greeting hi"])
def test_a_command_that_only_creates_never_overwrites(filled: Prompt, command: str) -> None:
    before = contents(filled)
    filled.run(command)
    assert "key already exists" in filled.run(filled.shell.offer())
    assert contents(filled) == before


def test_prev_kv_shows_the_previous_value(filled: Prompt) -> None:
    filled.run("put greeting hi --prev-kv")
    assert "hello" in filled.run(filled.shell.offer())
    assert cells(filled, "GET greeting") == "greeting hi"


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ('[\n\t{\n\t\t"key": "visits",\n\t\t"flags": 0,\n\t\t"value": "aGk="\n\t}\n]', "hi"),
        ('[{"key": "visits", "value": "aGk="}]', "aGk="),
        ('[{"key": "visits", "value": {"flags": 1}}]', '{"flags": 1}'),
    ],
)
def test_only_the_exports_of_consul_are_decoded(filled: Prompt, records: str, expected: str) -> None:
    Path("dump.json").write_text(records)
    filled.run("consul kv import @dump.json")
    assert "ERROR" not in filled.run(filled.shell.offer())
    assert cells(filled, "GET visits") == f"visits {expected}"


def test_storing_the_name_of_a_file_is_refused(filled: Prompt) -> None:
    Path("cert").write_text("x")
    assert "ERROR" not in filled.run("put handle @ann")
    for word in ("@a.csv", "@cert"):
        assert "@ does not read a file" in filled.run(f"put cert {word}")
    assert "ERROR" not in filled.run("put cert '@cert'")


@pytest.mark.parametrize("text", ["KEYS config/*", "GET config/*", "SHOW KEYS LIKE config/*;", "DEL a/*/b"])
def test_a_pattern_is_not_a_comment(text: str) -> None:
    assert parser.is_complete(text)


@pytest.mark.parametrize("text", ["GET a /*", "COUNT /*", "SELCT 1 /* a;", "SELCT 1/*", "SELECT 4/*", "DEL a /* b"])
def test_an_open_comment_waits_and_says_so(prompt: Prompt, text: str) -> None:
    assert not prompt.shell.is_ready(text)
    assert prompt.shell.endings.reason_to_wait(text) == "waiting for */ to close the comment"


@pytest.mark.skipif(sys.platform == "win32", reason="the commands need a POSIX shell")
@pytest.mark.parametrize(
    ("query", "program", "received"),
    [
        ("GET logo", "cat", b"\x89\xff\x00"),
        ("GET greeting", "cat", b"hello\n"),
        ("GET user:2", "./jq", b'{"name": "Bo"}\n'),
        ("GET user:2", "./jq .address.value", b'{"name": "Bo"}\n'),
        ("GET user:2", "./jq -r .value.name", b'{"key": "user:2", "value": {"name": "Bo"}}\n'),
        ("GET user:2", "./jq '{key, value}'", b'{"key": "user:2", "value": {"name": "Bo"}}\n'),
        ("GET greeting", "./jq .", b'{"key": "greeting", "value": "hello"}\n'),
        ("SELECT name WHERE key = 'user:2'", "./jq", b'{"name": "Bo"}\n'),
        ("SHOW DATA LIKE 'session:%'", "cat", b"session:1\tx\nsession:2\ty\n"),
        ("KEYS user:*", "cat", b"user:1\nuser:2\n"),
        ("KEYS config/db/*", "cat", b"config/db/user\n"),
        ("LRANGE jobs 0 1", "cat", b"a\nb\n"),
        ("get --prefix --keys-only user:", "cat", b"user:1\nuser:2\n"),
        ("get user: --prefix --keys-only", "cat", b"user:1\nuser:2\n"),
        ("SHOW KEYS LIKE 'user:1'", "./less", b"  key\n--------\n user:1\n(1 row)\n"),
    ],
)
def test_a_program_receives_data_and_a_pager_the_table(
    filled: Prompt, query: str, program: str, received: bytes
) -> None:
    for name in ("jq", "less"):
        Path(name).write_text("#!/bin/sh\nexec cat\n")
        Path(name).chmod(0o755)
    filled.run("\\format table")
    entry = f"{query} \\| {program} > out"
    assert filled.shell.is_ready(entry)
    assert "ERROR" not in filled.run(entry)
    assert Path("out").read_bytes() == received


@pytest.mark.long
def test_the_suggestion_needs_the_right_arrow_key(terminal: Callable[..., Terminal]) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("PUT config/a 1, config/b 2, other 3\r")
    t.wait_for("3 pairs put")
    t.keys("\x1b[200~DEL config/a\n\n\x1b[201~\r")
    t.wait_for("> DELETE FROM main WHERE key IN ('config/a');")
    t.keys("\rKEYS config/*\r")
    t.wait_for("(2 rows)")
    t.keys("DEL config/b\r")
    t.wait_for("> DELETE FROM main WHERE key IN ('config/b');")
    t.keys("\x1b[C\r")
    t.wait_for("1 pair deleted")
    t.keys("GET a /* note\r")
    t.wait_for("waiting for */ to close the comment")
