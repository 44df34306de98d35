"""Settings files become pairs, and no value changes in silence."""

import sys
from decimal import Decimal

import pytest

from kvql.errors import ResultWarning

TEXTS = {"code": "007", "version": "1.10", "flag": "no", "home": "${HOME}", "lines": "a\nb", "empty": ""}
FILES = {
    "a.env": '# é\nexport code=007\nversion = 1.10 # x\nflag=no\nhome="${HOME}"\nlines="a\nb"\nempty=\n',
    "a.properties": "! é\ncode=007\nversion : 1.10\nflag=n\\u006f\nhome=${HOME}\nlines=a\\n\\\n  b\nempty=\n",
    "a.toml": 'code="007"\nversion=\'1.10\'\nflag="no" # 0x1\nhome="${HOME}"\nlines="""a\nb"""\nempty=""',
    "a.yml": "---\ncode: '007'\nversion: !!str 1.10\nflag: 'no'\nhome: ${HOME}\nlines: |-\n  a\n  b\nempty: ''\n---\n",
}


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize(("end", "encoding"), [("\n", "utf-8"), ("\r\n", "utf-16"), ("\r", "utf-8-sig")])
def test_texts_stay_as_they_are(load, name, end, encoding):
    assert load(FILES[name].replace("\n", end).encode(encoding), name=name) == (TEXTS, "")
    assert load.asked(name) == [{"key": key, "value": value} for key, value in TEXTS.items()]


def test_no_member_has_a_special_meaning(load):
    done = load("id: 1.10\nkey: ~\ndata: [{a: 1}]\nvalue: {value: {$numberInt: '1'}}\n", name="a.yaml")
    assert done == (
        {"id": Decimal("1.10"), "key": None, "data": [{"a": 1}], "value": {"value": {"$numberInt": "1"}}},
        "",
    )
    assert str(done.pairs["id"]) == "1.10"


def test_aliases_are_expanded_and_merged(load):
    done = load("a: &a {x: 1, y: 1}\nb: &b {y: 2, z: 2}\nc: {x: 3, <<: [*a, *b]}\nd: {'<<': *a}\n", name="a.yaml")
    assert done.values[2:] == [{"x": 3, "y": 1, "z": 2}, {"<<": {"x": 1, "y": 1}}]


def test_an_array_of_tables_is_not_taken_for_json(load):
    assert load('[["a"]]\n0x1 = 1\n[1_0]\n', name="a.toml") == ({"1_0": {}, "a": [{"0x1": 1}]}, "")


def test_what_older_yaml_reads_differently_is_named(load):
    done = load("a: no\nb: {200: 22:22}\n", name="a.yaml")
    assert done.values == ["no", {"200": "22:22"}]
    assert (
        "not in YAML 1.1: line 1, line 2" in done.notices
        and "these keys are converted to strings: 200 (line 2)" in done.notices
    )


@pytest.mark.parametrize(("name", "content", "value", "named"), [
    ("a.yaml", "a:\n- 0o7\n- 1e3", [7, 1000], "not stored exactly as written: line 2, line 3"),
    ("a.toml", "a = [\n[0o17], 1_000]", [[15], 1000], "not stored exactly as written: line 2"),
    ("a.toml", "a.b = 2026-01-05 09:00:00Z", {"b": "2026-01-05T09:00:00Z"}, "are read as strings: a.b"),
    ("a.properties", "a=C:\\data", "C:data", "dropped, as in Java: a (line 1)"),
    ("a.properties", "\na title: b", "title: b", "read as settings: a (line 2)"),
    ("a.json", '{"a": {"b": 1, "b": 2}}', {"b": 2}, "last value of each duplicate key is kept: b"),
    ("a.json", '{"a": 1e3}', 1000, "not stored exactly as written: line 1"),
])  # fmt: skip
def test_a_change_is_named(load, name, content, value, named):
    with pytest.warns(ResultWarning):
        done = load(content, "WITH (layout = 'members', strict = true)", name)
    assert done.pairs == {"a": value}
    assert named in done.notices


def test_a_table_under_such_a_name_stays_a_table(load):
    with pytest.warns(ResultWarning, match="read as csv"):
        assert load("a,b\n1,2\n", name="a.env").values == [{"a": 1, "b": 2}]


@pytest.mark.parametrize("name", ["a.env", "a.properties"])
def test_the_last_duplicate_wins_unless_the_import_is_strict(load, name):
    assert "duplicate key a (lines 1 and 3)" in load.fails("a=1\n\na=2\n", "WITH (strict = true)", name)
    with pytest.warns(ResultWarning, match=r"a \(lines 1 and 3\)"):
        assert load("a=1\n\na=2\n", name=name).pairs == {"a": "2"}


BOMB = "a0: &a0 x\n" + "".join(f"a{n + 1}: &a{n + 1} [{f'*a{n}, ' * 10}]\n" for n in range(20))
WRONG = [
    ("env", 'a=1\n\nb="secret\n', "42601 line 3: not a valid setting"),
    ("env", "a=1\nb\n", "42601 line 2"),
    ("env", "a=1\nb=\0", "42601 line 2: the file contains the character U+0000"),
    ("properties", "a=1\nb=C:\\users", "42601 line 2: invalid escape"),
    ("properties", "a=\\ud800", "22023 line 1: string contains a lone surrogate"),
    ("properties", "a=" + "b\\\n" * 3000, "54001 line 1"),
    ("toml", "a=1\na=2\n", "42601 line 2: invalid TOML: cannot overwrite a value"),
    ("toml", "a=1\nb=007", "42601 line 2"),
    ("toml", "a=1\nb={c=-inf}", "22003 line 2: infinity and NaN cannot be represented as JSON numbers"),
    ("toml", "a=1e999999999", "22003 line 1"),
    ("toml", "a=" + "1" * 5000, "22003"),
    ("toml", "a." * 200 + "a=1", "54001 line 1"),
    ("toml", "a=" + "[" * 50_000, "54001"),
    ("yaml", "a:\n  1: x\n  '1': y", "22023 line 3: duplicate key 1 (first defined on line 2)"),
    ("yaml", "a: 1\n---\nb: 2", "22023 line 3: multiple YAML documents"),
    ("yaml", "a", "22023 line 1: the YAML document is neither a mapping nor a list"),
    ("yaml", "- a", "22023 line 1: the YAML list contains single values instead of records"),
    ("yaml", "- a: 1\n---\n- a: 2", "22023 line 3: multiple YAML documents"),
    ("yaml", "a: 1\nb: c: d", "42601 line 2"),
    ("yaml", "a:\n\tb: 1", "42601 line 2: invalid YAML at column 1: found character '\\t'"),
    ("yaml", "a: [1 }", "42601 line 1: invalid YAML at column 7: expected ',' or ']', while parsing"),
    ("yaml", "a: \x01", "42601 line 1"),
    ("yaml", 'a: "\\UFFFFFFFF"', "42601"),
    ("yaml", "%YAML 1.9\n---\na: 1", "42601"),
    ("yaml", "a: !!python/object/apply:os.getcwd []", "0A000 line 1: the tag !!python"),
    ("yaml", "a: !!int x", "0A000 line 1"),
    ("yaml", "a: {{ name }}", "22023 line 1: a key must be a string"),
    ("yaml", "a: .nan", "22003 line 1"),
    ("yaml", "a: &a 1\nb: &a [*a]", "22023 line 2: the alias after *"),
    ("yaml", "a:\n" + "- " * 5000, "54001 line 2"),
    ("yaml", BOMB, "54001 line 8: YAML aliases expand"),
]


@pytest.mark.guarantee("imports-and-exports")
@pytest.mark.parametrize(("form", "content", "start"), WRONG, ids=range(len(WRONG)))
def test_a_wrong_file_writes_nothing(load, form, content, start):
    assert load.fails(content, f"FORMAT {form}").startswith(start)
    assert load.con.execute("SHOW NAMESPACES").fetchall() == []


def test_the_size_is_limited(load):
    assert load.fails("#" * (16 * 2**20 + 1), name="a.env").startswith("54001")


def test_a_missing_library_names_the_extra(load, monkeypatch):
    monkeypatch.delitem(sys.modules, "kvql.files.settings.env_format", raising=False)
    monkeypatch.setitem(sys.modules, "dotenv.parser", None)
    assert "pip install javaproperties python-dotenv" in load.fails("a=1", name="a.env")


PEOPLE = """\
# people
- id: 1
  born: 1990-02-03
  home: &home {zip: '007'}

- {id: 2, born: '1985-11-30', home: *home, fee: 1.50}
"""
AS_JSON = """[{"id": 1, "born": "1990-02-03", "home": {"zip": "007"}},
{"id": 2, "born": "1985-11-30", "home": {"zip": "007"}, "fee": 1.50}]"""


@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_a_yaml_list_has_the_rows_of_a_json_array(load, end):
    expected = load(AS_JSON, "KEY id", name="a.json")
    load.con.execute("TRUNCATE main")
    assert len(expected.pairs) == 2
    assert load(PEOPLE.replace("\n", end), "KEY id", name="a.yaml") == expected
    assert load.asked("a.yaml") == load.asked("a.json")


def test_a_rejected_item_of_a_yaml_list_has_its_line(load):
    with pytest.warns(ResultWarning, match="line 5"):
        done = load("-\n  a: 1, 2\n  b: 3, 4\n\n- 5, 6\n", "WITH (ignore_errors = true)", "a.yaml")
    assert done.values == [{"a": "1, 2", "b": "3, 4"}]


def test_codes_in_yaml_stay_strings(load):
    done = load("mode: 0644\nzip: 01234\nphone: +4930123\nzero: 0\n", "WITH (strict = true)", "a.yaml")
    assert done.pairs == {"mode": "0644", "zip": "01234", "phone": "+4930123", "zero": 0}


@pytest.mark.parametrize(
    ("name", "content"),
    [("a.yaml", "a:\xa01\n"), ("a.yaml", "a:\n\xa0\xa0b: 1\n"), ("a.toml", "a\xa0= 1\n"), ("a.toml", "a =\xa01\n")],
)
def test_a_no_break_space_is_named(load, name, content):
    assert "has a no-break space (U+00A0)" in load.fails(content, name=name)
