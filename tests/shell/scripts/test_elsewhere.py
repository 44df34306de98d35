"""The hints for a key that is in another namespace, and for a key that was written as a namespace."""

from __future__ import annotations

import io
from collections.abc import Callable
from contextlib import closing

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.script_check.script import Checker
from kvql_shell.session import Access, Session

import kvql
from kvql.scripts.reading import Text
from tests.servers import PASSWORDS, Server


def typed(target: str, entry: str, **login: str) -> str:
    """Type an entry at a prompt, and return all that the shell prints."""
    out = io.StringIO()
    shell = Shell(Session(Access(Target(target), **login)), Output(out, out, Format.TABLE, Style()))
    shell.ask = lambda question: True
    shell.run(entry)
    shell.session.close()
    return out.getvalue()


@pytest.mark.parametrize("statement", ["GET apples", "DELETE apples", "UPDATE apples 6", "BEGIN; GET apples"])
def test_the_hint_names_the_namespace(statement: str) -> None:
    shown = typed(":memory:", f"INSERT INTO shop VALUES ('apples', 5); USE other; PUT a 1; {statement}")
    assert "HINT: this key exists in namespace shop; to switch to it, run USE shop\n" in shown


def test_an_update_of_a_key_as_if_it_were_a_namespace() -> None:
    shown = typed(":memory:", """USE notes; PUT big {"title": "a"}; UPDATE big SET title = 'b', lines.n = 1;""")
    assert "if big is a key, write UPDATE notes SET title = 'b', lines.n = 1 WHERE key = 'big'\n" in shown


@pytest.mark.parametrize("mistake", ["GET s7 AS OF REVISION 1", "SHOW DATA AS OF REVISION 1"])
def test_an_earlier_state_in_a_statement_that_shows_only_the_newest(mistake: str) -> None:
    """The hint can be typed as it is."""
    shown = typed(":memory:", f"USE prices; PUT s7 5; UPDATE s7 999; {mistake}")
    hint = shown.rpartition("HINT: use ")[2].partition("\n")[0]
    assert hint.startswith("SELECT * FROM prices AS OF REVISION 1")
    assert " s7  |     5\n" in typed(":memory:", f"USE prices; PUT s7 5; UPDATE s7 999; {hint}")


def test_the_hint_names_the_namespace_in_use() -> None:
    shown = typed(":memory:", "USE notes; PUT big {}; UPDATE 'big' SET title = 'b'")
    assert "HINT: if big is a key, write UPDATE notes SET title = 'b' WHERE key = 'big'\n" in shown


def test_a_key_that_is_nowhere_and_one_that_other_namespaces_refuse() -> None:
    assert "USE " not in typed(":memory:", "PUT a 1; GET apples")
    entry = "CREATE NAMESPACE hosts WITH (keys = 'text'); INSERT INTO hosts VALUES ('127.0.0.1', 1); USE hosts;"
    assert "USE " not in typed(":memory:", f"INSERT INTO a VALUES ('b', 1); {entry} GET '127.0.0.2'")


def test_only_keys_that_the_user_may_read(server_of: Callable[[str], Server]) -> None:
    server = server_of("memory")
    server.drop_namespaces()
    with server.connect() as admin:
        admin.execute("INSERT INTO secret VALUES ('apples', 1)")
        admin.execute("CREATE NAMESPACE partly WITH (keys = 'text')")
        admin.execute("INSERT INTO partly VALUES ('apples', 1), ('pears', 2)")
        admin.execute("GRANT READ ON NAMESPACE partly WHERE KEY LIKE 'pe%' TO user")
    login = {"user": "user", "password": PASSWORDS["user"], "ca": str(server.ca)}
    assert "USE " not in typed(f"{server.url}/own", "USE own; UPSERT a 1; GET apples", **login)
    assert "run USE partly" in typed(f"{server.url}/own", "USE own; GET pears", **login)


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("HDEL k a", "UPDATE shop REMOVE a WHERE key = 'k'"),
        ("SELECT json_extract(value, '$.a') FROM shop", "SELECT a FROM shop"),
    ],
)
def test_a_first_try_gets_one_hint_everywhere(text: str, meant: str) -> None:
    script = f"USE shop; PUT k {{}}; {text}; USE other"
    assert f"HINT: write {meant}\n" in typed(":memory:", script)
    with closing(Checker()) as checker:
        assert [one.error.hint for one in checker.mistakes(Text(iter([script])))] == [f"write {meant}"]
    with kvql.connect(":memory:", autocommit=True) as connection, pytest.raises(kvql.Error) as raised:
        connection.executescript(script)
    assert raised.value.hint == f"write {meant}"


def test_an_option_that_is_read_as_a_comment() -> None:
    assert "write PUT k v TTL 60s\n" in typed(":memory:", "PUT k v --ttl=60")
    assert "\nSELECT * FROM main WHERE key ^= 'a'\n key | value\n" in typed(":memory:", "PUT ab 1; GET a --prefix")
    assert "HINT" not in typed(":memory:", "PUT k ' --ttl=60' --revised")
