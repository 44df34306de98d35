"""Other programs read the same values from an exported settings file."""

import json
import random
import subprocess
import tomllib

import dotenv
import javaproperties
import pytest
from ruamel.yaml import YAML

import kvql
from kvql.errors import ResultWarning

READERS = {
    "env": lambda path: dotenv.dotenv_values(path, interpolate=False),
    "properties": lambda path: javaproperties.loads(path.read_bytes()),
    "toml": lambda path: tomllib.loads(path.read_text("utf-8")),
    "yaml": lambda path: YAML(typ="safe", pure=True).load("%YAML 1.1\n---\n" + path.read_text("utf-8")),
    "json": lambda path: json.loads(path.read_bytes()),
}
PIECES = [
    "007",
    "1.10",
    "no",
    "${HOME}",
    "null",
    "<<",
    "1e3",
    "2026-01-05",
    *"\n\r\t '\"\\#=:`-né😀\x85\u2028\ufeff\x7f",
]


def export(load, pairs, form):
    load.con.executemany("PUT ? ?", list(pairs.items()))
    notices = load.con.execute(f"EXPORT TO 'a.{form}' WITH (layout = 'members')").notices
    return "\n".join(notice.message for notice in notices)


def texts():
    rng = random.Random(1)
    return ["", *PIECES, *["".join(rng.choices(PIECES, k=rng.randint(2, 6))) for _ in range(200)]]


@pytest.mark.guarantee("imports-and-exports")
@pytest.mark.filterwarnings("ignore::kvql.errors.ResultWarning")
@pytest.mark.parametrize("form", READERS)
def test_odd_texts_survive(load, form):
    pairs = {f"k{at}": text for at, text in enumerate(texts())}
    assert "IMPORT" not in export(load, pairs, form)
    assert READERS[form](load.folder / f"a.{form}") == pairs


@pytest.mark.parametrize("form", ["toml", "yaml", "json"])
def test_documents_survive(load, form):
    pairs = {"a": dict.fromkeys(texts(), 1), "b": [[], {}, [{"c": True}], 1e-7, -0.5], "no": 2**62, "007": False}
    assert export(load, pairs, form) == ""
    assert READERS[form](load.folder / f"a.{form}") == pairs


def test_a_shell_reads_an_env_file_or_the_key_is_named(load):
    pairs = {"a": "${HOME} `x`\n\\n", "b": "it's \"\\", "c": "'$HOME"}
    with pytest.warns(ResultWarning, match="part of these settings: c"):
        assert "which would change these settings: a\n" in export(load, pairs, "env")
    printed = subprocess.check_output(["sh", "-c", '. ./a.env; printf %s "$a$b"'], cwd=load.folder, text=True)
    assert printed == pairs["a"] + pairs["b"]


def test_other_types_are_named(load):
    assert "a (INTEGER becomes TEXT), b (BYTES becomes TEXT)" in export(load, {"a": 1, "b": b"a"}, "properties")


def test_a_query_gives_keys_and_values(load):
    load.con.execute("EXPORT (SELECT 'a', {\"b\": 1.10}) TO 'a.yml'")
    assert (load.folder / "a.yml").read_text() == "a:\n  b: 1.10\n"


@pytest.mark.parametrize(("statement", "message"), [
    ("(SELECT 'a', {\"b\": [null]}) TO 'a.toml'", r"the null in a\.b\[0\]"),
    ("(SELECT 'a', NULL) TO 'a.env'", "the NULL in a"),
    ("(SELECT 'a=b', 'c') TO 'a.env'", "the key a=b"),
    ("(SELECT 'a', 1 UNION SELECT 'a', 2) TO 'a.yaml'", "duplicate key a"),
    ("(SELECT NULL, 1) TO 'a.yaml'", "must be a non-empty string"),
    ("(SELECT 1) TO 'a.yaml'", "two columns"),
    ("TO 'a.json' WITH (layout = 'record')", "only supports layout = 'members'"),
    ("TO 'a.env'", "collections cannot be exported"),
    ("TO 'a.toml' FORMAT csv", "only write data files"),
])  # fmt: skip
def test_what_a_format_cannot_contain_gives_no_file(load, statement, message):
    load.con.execute("PUSH jobs 1")
    with pytest.raises(kvql.Error, match=message):
        load.con.execute(f"EXPORT {statement}")
    assert list(load.folder.iterdir()) == []


@pytest.mark.parametrize("name", ["a.env", "a.properties"])
def test_a_format_without_types_gets_a_document_as_json(load, name):
    load.con.execute(f"""EXPORT (SELECT 'a', {{"b": [1.50, "x"]}}) TO '{name}'""")
    load.con.execute(f"IMPORT FROM '{name}' INTO back")
    assert load.con.execute("SELECT value FROM back").fetchall() == [('{"b": [1.50, "x"]}',)]


def test_a_connection_replaces_no_settings_file(load):
    (load.folder / "a.toml").write_text("# mine")
    with pytest.raises(kvql.Error, match="not allowed to overwrite a settings file"):
        export(load, {"a": 1}, "toml")
    assert (load.folder / "a.toml").read_text() == "# mine"


@pytest.mark.parametrize("name", ["kvql/config.toml", "kvql/Config.TOML", "named.toml"])
def test_a_connection_does_not_create_the_configuration_of_the_shell(load, monkeypatch, name):
    monkeypatch.setenv("KVQL_CONFIG", str(load.folder / "named.toml"))
    (load.folder / "kvql").mkdir()
    with pytest.raises(kvql.Error, match="shell's configuration file"):
        load.con.execute(f"EXPORT (SELECT 'pager', 'cat') TO '{name}'")
    assert not (load.folder / name).exists()
