"""Runs the examples of ``docs/guides/redis.md`` in their order, and checks the commands in the reference."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
from pathlib import Path
from textwrap import dedent, fill

import pytest
import redis
from kvql_server.frontends.redis.commands import COMMANDS

from kvql.hints import redis as translator
from tests.docs.test_documents import ROOT, logged_in, transcript
from tests.golden.harness import KVQL
from tests.server.frontends.redis.redis_server import redis_server
from tests.servers import ADMIN, PASSWORD, PASSWORDS, Server

PAGE = (ROOT / "docs/guides/redis.md").read_text(encoding="utf-8")
BLOCKS = re.findall(r"^ *```(redis-cli|kvql-server|sh)(?: user=(\w+))?\n(.*?)^ *```", PAGE, re.MULTILINE | re.DOTALL)
START, COPY = "kvql-server start ", "kvql copy "
SHOWN = {
    "GET",
    "MGET",
    "SET",
    "SETEX",
    "SETNX",
    "INCRBY",
    "DEL",
    "EXISTS",
    "KEYS",
    "EXPIRE",
    "TTL",
    "HGET",
    "HSET",
    "HDEL",
}
"""The reference translates these commands, and only names the others."""


def typed(text: str, url: str) -> str:
    """Run the commands of a session with redis-cli, and return the session with the real output."""
    out = []
    for command in re.findall(r"^> (.*)", text, re.MULTILINE):
        done = subprocess.run(
            ["redis-cli", "--no-raw", "-u", url], input=command, capture_output=True, text=True, check=True
        )
        out.append(f"> {command}\n{done.stdout}")
    return "\n".join(out).strip()


@pytest.mark.long
@pytest.mark.skipif(
    shutil.which("redis-server") is None, reason="redis-server is missing; on Debian: apt-get install redis-server"
)
def test_the_page_works_as_printed(tmp_path: Path) -> None:
    blocks = [(label, user, dedent(text).strip()) for label, user, text in BLOCKS]
    start, copy = (next(text for *_, text in blocks if text.startswith(word)) for word in (START, COPY))
    arguments = start.removeprefix(START).replace("6380", "0").split()
    server, passwords = Server(tmp_path / "server", arguments=tuple(arguments)).start(), dict(PASSWORDS)
    new = ""
    try:
        for label, user, text in blocks:
            if label == "kvql-server":
                assert transcript(text, logged_in(server, user, passwords[user]), tmp_path) == text
                passwords |= re.findall(r"USER (\w+) PASSWORD '([^']*)'", text)
                new = f"redis://shop:{passwords['shop']}@127.0.0.1:{server.redis_port}"
            elif label == "redis-cli":
                assert typed(text, new) == text
            elif text == copy:
                copies(copy, server, new, passwords["shop"])
    finally:
        server.stop()


def copies(command: str, server: Server, new: str, password: str) -> None:
    """Copy pairs from a redis-server to KVQL with the command of the page, and delete the copies."""
    with redis_server(server.ca.parent) as port:
        url = f"rediss://{ADMIN}:{PASSWORD}@localhost:{port}/0?ssl_ca_certs={server.ca}"
        old, copied = redis.from_url(url), redis.from_url(new)
        old.mset({f"order:{number}": number for number in range(2_500)} | {"photo": b"\xff\0", "json": '{"a": 1}'})
        old.hset("ann", mapping={"city": "Ulm", "age": 31})
        old.expire("ann", 5_000)
        arguments = shlex.split(command.replace("redis://127.0.0.1:6379/0", shlex.quote(url)))
        arguments[3] = f"{server.url.replace(ADMIN, 'shop')}/main"
        subprocess.run(
            [KVQL, *arguments[1:]],
            input="\n",
            text=True,
            check=True,
            env={"KVQL_PASSWORD": password, "KVQL_CA": str(server.ca), "KVQL_CONFIG": "/dev/null"},
        )
        assert copied.mget("order:0", "order:2499", "photo", "json") == [b"0", b"2499", b"\xff\0", b'{"a": 1}']
        assert copied.hgetall("ann") == old.hgetall("ann")
        assert 4_000 < copied.ttl("ann") <= 5_000
        copied.flushdb()


def commands() -> str:
    """Return the list of commands as the page must contain it."""
    rows = []
    plain = [command.name for command in COMMANDS.values() if not command.of_collections]
    shown = [(names, example) for names, example in translator.COMMANDS if SHOWN.intersection(names.split())]
    for names, example in shown:
        served = [f"{name} {example}".rstrip(" …") for name in names.split() if name in plain]
        if served:
            advice = translator.for_value(served[0], "main")
            assert advice is not None
            rows.append(f"| `{'`, `'.join(served)}` | `{advice.statement}` |".replace("||", r"\|\|"))
    translated = {name for names, _ in shown for name in names.split()}
    alone = [f"`{name}`" for name in plain if name not in translated]
    others = fill(f"Other commands: {', '.join(alone)}.", 120)
    names = [f"`{command.name}`" for command in COMMANDS.values() if command.of_collections]
    collections = fill(f"For collections: {', '.join(names)}.", 120)
    return "\n".join(["| Redis | KVQL |", "|---|---|", *rows, "", others, "", collections, ""])


def test_the_list_of_commands_is_complete() -> None:
    reference = (ROOT / "docs/reference/redis.md").read_text(encoding="utf-8")
    assert reference.endswith(commands()), f"the reference must end with:\n{commands()}"
