"""A text file is UTF-8, has a UTF-16 byte order mark, or needs the ``encoding`` option. KVQL never guesses."""

from __future__ import annotations

import sys

import pytest

import kvql
from tests.kvql.files.importer import Importer

FILES = {
    "a.csv": "key,value\r\ncity,{}\r\n",
    "a.json": '[{{"key": "city", "value": "{}"}}]',
    "a.jsonl": '{{"key": "city", "value": "{}"}}\n',
    "a.kvql": "UPSERT city '{}';\n",
    "a.properties": "city={}\n",
    "a.yaml": "city: {}\n",
}


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("clauses", ["", "WITH (encoding = 'latin-1')"])
def test_a_byte_order_mark_decides(load: Importer, name: str, encoding: str, clauses: str) -> None:
    content = ("\ufeff" + FILES[name].format("Rīga")).encode(encoding)
    assert load(content, clauses, name).pairs == {"city": "Rīga"}


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("encoding", ["cp1257", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be"])
def test_another_encoding_needs_the_option(load: Importer, name: str, encoding: str) -> None:
    content = FILES[name].format("Rīga").encode(encoding)
    error = load.fails(content, "", name)
    assert error.startswith("42601")
    assert ("invalid UTF-8: byte 0xee" if encoding == "cp1257" else "NUL character") in error
    assert "WITH (encoding = …)" in error
    assert load.pairs() == {}
    assert load(content, f"WITH (encoding = '{encoding}')", name).pairs == {"city": "Rīga"}


@pytest.mark.parametrize("statement", ["FROM 'a.csv'", "COPY t FROM 'a.csv' (FORMAT csv)", "COPY t FROM 'a.csv'"])
@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32"])
def test_a_header_without_ascii_letters_gives_no_nul(load: Importer, statement: str, encoding: str) -> None:
    (load.folder / "a.csv").write_bytes("город\nОмск\n".encode(encoding))
    load.con.execute("CREATE TABLE t (city text)")
    with pytest.raises(kvql.Error, match="NUL character"):
        load.con.execute(statement)


@pytest.mark.parametrize(
    ("encoding", "text"), [("latin-1", "a\x80é"), ("shift_jis", "a\u301c"), ("cp437", "Köln"), ("mac_roman", "Köln")]
)
def test_the_option_names_a_python_codec(load: Importer, encoding: str, text: str) -> None:
    content = FILES["a.csv"].format(text).encode(encoding)
    assert load(content, f"WITH (encoding = '{encoding}')").pairs == {"city": text}


def test_the_byte_order_mark_of_utf_32_is_not_data(load: Importer) -> None:
    content = "\ufeffkey,value\na,b\n".encode("utf-32-le")
    assert load(content, "WITH (encoding = 'utf-32-le')").pairs == {"a": "b"}


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("encoding", ["utf-16", "utf-32", "ascii", "cp1252"])
def test_a_wrong_option_is_an_error(load: Importer, name: str, encoding: str) -> None:
    content = FILES[name].format("Rīga").encode("utf-16-le")
    assert load.fails(content, f"WITH (encoding = '{encoding}')", name).startswith("42601")


def test_an_export_with_a_nul_character_can_be_imported(load: Importer) -> None:
    load.con.execute("PUT a ?", ["x\0y"])
    load.con.execute("EXPORT TO 'a.csv'")
    load.clear()
    assert load((load.folder / "a.csv").read_bytes()).pairs == {"a": "x\0y"}


def test_a_missing_package_is_named(load: Importer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "webencodings", None)
    with pytest.raises(ModuleNotFoundError, match="reading a text file requires the webencodings package"):
        load("a,b\n1,2\n")
