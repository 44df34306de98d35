"""An import into a secret namespace doesn't quote the file's cells."""

import pytest

import kvql

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")


@pytest.mark.parametrize("clauses", ["", "WITH (ignore_errors = true)", 'WITH (types = {"n": "integer"})'])
@pytest.mark.parametrize(
    "content",
    [
        "a,n\nx,1\ny,2\nz,it's 4711\nw,3\n",
        "a,n\nx,1\ny,2\nz,\\\t4711\nw,3\nv,\x014711\n",
        "a,n\nx,$4711.50\ny,$2\n",
        "a,n\nx,4711\ny,1\nTotal,4712\n",
        "a,n\nx,1/25/4711\ny,1/26/4711\n",
        "Password 4711\n\na,n\nx,1\ny,2\n\nSource: 4711\n",
        'a,n\nx,1\ny,"4711\n',
        "a,n\n4711,4711,4711\nx,1,2\n",
    ],
)
def test_cells_are_hidden(load, content, clauses):
    (load.folder / "a.csv").write_text(content)
    load.con.execute("CREATE NAMESPACE vault WITH (secret = TRUE)")
    try:
        shown = repr(load.con.execute(f"IMPORT FROM 'a.csv' INTO vault {clauses}").notices)
    except kvql.Error as e:
        shown = f"{e} {e!r} {e.hint}"
    assert "4711" not in shown.replace(str(load.folder), "")


def test_the_error_still_names_the_line_and_the_options(load):
    load.con.execute("CREATE NAMESPACE vault WITH (secret = TRUE)")
    shown = load.fails("a,n\nx,1\ny,2\nz,closed\nw,3\n", "INTO vault")
    assert "(hidden) on line 4 is not a number" in shown
    assert "null = …" in shown and 'types = {"n": "text"}' in shown
