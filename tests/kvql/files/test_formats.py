"""The format of a file whose name does not state it."""

import gzip

import pytest

from kvql.errors import ResultWarning

SETTINGS = "host=db\nzones=a,b\nport=80\n"


@pytest.mark.parametrize("name", ["A.CFG", "a.conf.gz", "a.ini.example"])
def test_a_settings_file_is_not_taken_for_csv(load, name):
    content = gzip.compress(SETTINGS.encode()) if name.endswith(".gz") else SETTINGS
    error = load.fails(content, name=name)
    assert error.startswith("22023") and "settings file" in error and "convert it to JSON" in error
    assert load.con.execute("SHOW NAMESPACES").fetchall() == []


@pytest.mark.parametrize(
    ("name", "content", "clauses"),
    [
        ("a.yaml", '[{"a": 1, "b": 2}]', ""),
        ("a.conf", "a,b\n1,2\n", "FORMAT csv"),
        ("a.env", "a=b\n1=2\n", "WITH (delimiter = '=')"),
        ("a.conf.txt", "a,b\n1,2\n", ""),
    ],
)
def test_json_and_a_stated_format_are_read_under_any_name(load, name, content, clauses):
    done = load(content, clauses, name)
    assert done.values == [{"a": 1, "b": 2}]
    assert "assumed" not in done.notices


@pytest.mark.parametrize("name", [".env", ".env.production", "a.properties.example"])
def test_a_settings_file_is_known_by_its_name(load, name):
    (load.folder / name).write_text(SETTINGS)
    with load.opened(name) as file:
        assert file.pieces[0].values("value") == ["db", "a,b", "80"]


def test_a_guess_with_one_column_gets_a_notice(load):
    with pytest.warns(ResultWarning, match="assumed to be a CSV file, but it has only one column"):
        assert load(SETTINGS, name="a.txt").column("host=db") == ["zones=a,b", "port=80"]
    for statement in ("SELECT * FROM 'a.txt'", "DRY RUN IMPORT FROM 'a.txt'"):
        with pytest.warns(ResultWarning, match="only one column"):
            load.con.execute(statement)
    assert "assumed" not in load(SETTINGS, "FORMAT csv", "a.txt").notices
    assert "assumed" not in load(SETTINGS, name="a.csv").notices


@pytest.mark.parametrize(
    "content",
    [
        "a,b\n1,x\n",
        "sep=|\r\na|b\r\n1|x\r\n",
        "# host = db\n# port = 80\na\tb\n1\tx=y\n",
        'a,b\n1,"x\ny: 1\nz: 2\nw: 3"\n',
        "b|a\nhttp://x/?y=z|1\n",
        "b,a\nuser:7,1\n",
    ],
)
def test_a_table_is_read_under_the_name_of_a_settings_file(load, content):
    assert load(content, name="a.conf").column("a") == [1]


@pytest.mark.parametrize(
    "content",
    [
        "zones=a,b\nports=1,2\n",
        "export A\t= a,b\nexport B\t= 1,2\n",
        '# one, two\n"zones": a,b\n"ports": 1,2\n',
        "- a,b\n- c,d\n",
        "---\na: [1,\n  2,\n  3,\n  4]\n",
        "; one, two\n[db]\nzones = a,b\nports = 1,2\n",
        "Ciphers a,b\nPort 22\nUsePAM yes\n",
        "# one, two\n",
        "listen 80;\nroot a,b;\n",
    ],
)
def test_commas_make_no_table_of_settings(load, content):
    assert "settings file" in load.fails(content, name="a.conf")
