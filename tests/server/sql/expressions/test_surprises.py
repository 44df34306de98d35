"""On every path, a stored numeric string counts as its number beside a constant, and is refused beside a field."""

from contextlib import nullcontext

import pytest

import kvql
from kvql import errors
from kvql.errors import Reason
from tests.soak import columns

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")

COMPARISON = [(Reason.STRING_COMPARED_WITH_NUMBER, errors.UNKNOWN_FUNCTION)]
CASES = {
    "SELECT key FROM c WHERE zip = 75": [],
    "SELECT key FROM c WHERE name = 'n75' AND zip = 75": [],
    "SELECT key FROM c WHERE zip IN (75, 76) OR name = 'x'": [],
    "SELECT count(*) FROM c WHERE zip <> 75": [],
    "SELECT key FROM c WHERE zip = ANY (ARRAY[75, 76])": [],
    "SELECT key FROM c WHERE 75 = ANY (zips)": [],
    "SELECT key FROM c WHERE zip = n": COMPARISON,
    "SELECT CASE zip WHEN 75 THEN 1 END FROM c": [],
    "SELECT key FROM o WHERE zip = '75.0'": [],
    "SELECT key FROM o WHERE zip = '999'": [],
    "SELECT key FROM c WHERE zip = 999": [],
    "SELECT count(*) FROM o JOIN c ON c.zip = o.qty": [],
    "SELECT count(*) FROM o JOIN c ON c.zip = o.zip": COMPARISON,
    "SELECT count(*) FROM o FULL JOIN c USING (zip)": COMPARISON,
    "SELECT c.key FROM o JOIN c ON c.zip = o.zip WHERE o.key = 'k75'": COMPARISON,
    "SELECT o.key FROM c LEFT JOIN o ON c.zip = o.zip WHERE c.key = 'k75'": COMPARISON,
    "SELECT id FROM c JOIN typed ON id = zip WHERE c.key = 'k75'": COMPARISON,
    "SELECT count(*) FROM o WHERE zip NOT IN (SELECT zip FROM c)": COMPARISON,
    "SELECT key FROM c WHERE zip IN (SELECT id FROM typed)": COMPARISON,
    "SELECT key FROM c WHERE zip = (SELECT max(id) FROM typed)": COMPARISON,
    "SELECT count(*) FROM o WHERE (zip, qty) IN (SELECT zip, 2 FROM c)": COMPARISON,
    "SELECT key FROM o WHERE key = 'k75' AND EXISTS (SELECT 1 FROM c WHERE c.zip = o.zip)": COMPARISON,
    "SELECT zip FROM o EXCEPT SELECT zip FROM c": COMPARISON,
    "SELECT zip FROM c INTERSECT SELECT id FROM typed": COMPARISON,
    "SELECT zip FROM o UNION SELECT zip FROM c": [],
    "SELECT key FROM c WHERE zip = 70 + 5": [],
    "SELECT id FROM typed JOIN (SELECT zip AS z FROM c) s ON z = id": COMPARISON,
    "SELECT z FROM (SELECT zip AS z FROM c) s WHERE z IN (SELECT id FROM typed)": COMPARISON,
    "DELETE FROM c WHERE zip = n": COMPARISON,
    "SELECT zip FROM o UNION ALL SELECT zip FROM c": [],
    "SELECT key FROM c WHERE zip = '75.0'": [],
    "SELECT key FROM c WHERE name = 75": [],
    "SELECT key FROM c WHERE zip = 75::integer": [],
    "SELECT key FROM c WHERE zip IN (75, '75.0')": [],
    "SELECT count(*) FROM o JOIN c ON c.n = o.zip": [],
    "SELECT count(*) FROM o JOIN c ON c.zip::text = o.zip::text": [],
    "SELECT count(*) FROM o WHERE zip IN (SELECT name FROM c)": [],
}


@pytest.fixture
def con():
    """Only late rows are surprising, so that the first row, which vectors never compute, doesn't show them."""
    with kvql.connect(":memory:", autocommit=True) as connection:
        for n in range(10, 90):
            order = {"zip": n, "qty": 3 if n == 70 else 2, "price": {50: 7, 80: 7.5}.get(n, 8), "half": 0}
            code = f"{n}.0" if n > 70 else f"00-{n}"
            connection.execute("INSERT INTO o VALUES (?, ?)", (f"k{n}", order))
            connection.execute(
                "INSERT INTO c VALUES (?, ?)", (f"k{n}", {"zip": code, "zips": [code], "n": n, "name": f"n{n}"})
            )
        connection.execute("CREATE TABLE typed (id integer PRIMARY KEY)")
        connection.execute("INSERT INTO typed VALUES (75)")
        yield connection


def reasons(con, text, *parameters):
    try:
        cursor = con.execute(text, parameters)
        if cursor.description:
            cursor.fetchall()
    except kvql.ProgrammingError as error:
        return [(error.reason, error.sqlstate)]
    return [(notice.reason, notice.sqlstate) for notice in cursor.notices]


def hint_of(con, text):
    """Return the hint of a statement's error, or of its only notice."""
    try:
        cursor = con.execute(text)
        cursor.fetchall()
    except kvql.ProgrammingError as error:
        return error.hint
    [notice] = cursor.notices
    return notice.hint


@pytest.mark.guarantee("consistent-results")
@pytest.mark.long
@pytest.mark.parametrize("path", ["rows", "vectors", "indexes"])
def test_every_path_gives_the_same_notice(con, path):
    for fields in ("c (zip)", "c (name, zip)", "o (zip)") if path == "indexes" else ():
        con.execute(f"CREATE INDEX ON {fields}")
    wrong = {}
    with columns.forced(columns.SMALL) if path == "vectors" else nullcontext():
        for text, expected in CASES.items():
            for execution in range(1 if path == "vectors" else 12):  # the later ones are prepared
                if (found := reasons(con, text)) != expected:
                    wrong.setdefault(text, (execution, found))
    assert not wrong, "\n".join(map(str, wrong.items()))


def test_a_prepared_lookup_follows_the_data(con):
    con.execute("CREATE INDEX ON o (zip)")

    def found(code):
        return [key for (key,) in con.execute("SELECT key FROM o WHERE zip = ?", [code])]

    assert [found(code) for code in range(60, 72)] == [[f"k{code}"] for code in range(60, 72)]
    con.execute("""INSERT INTO o VALUES ('new', {"zip": "71.0"})""")
    assert sorted(found(71)) == ["k71", "new"]
    con.execute("DELETE FROM o WHERE key = 'new'")
    assert found(71) == ["k71"]


def test_many_writes_stop_at_the_one_that_is_refused(con):
    con.execute("UPDATE c SET zip = 'x' WHERE n < 85")
    with pytest.raises(kvql.ProgrammingError, match="numeric string with a number"):
        con.executemany("UPDATE c SET n = 0 WHERE key = ? AND zip <> n", [(f"k{n}",) for n in range(71, 90)])
    assert con.execute("SELECT n FROM c WHERE key = 'k85'").fetchall() == [(85,)]


@pytest.mark.parametrize(
    ("template", "written", "results"),
    [
        ("SELECT count(*) FROM o JOIN c ON {}", "c.zip = o.zip", [19, 0]),
        ("SELECT count(*) FROM o JOIN c ON {}", "coalesce(c.zip, 'none') = o.zip + 1", [19, 0]),
    ],
)
def test_following_a_hint_removes_the_notice(con, template, written, results):
    hint = hint_of(con, template.format(written))
    for advice, result in zip(hint.split("; "), results, strict=True):
        cursor = con.execute(template.format(advice.partition("use ")[2].replace(" and ", " = ")))
        assert (cursor.fetchall(), cursor.notices) == ([(result,)], [])


def test_an_ordering_compares_numeric_strings_as_numbers(con):
    assert con.execute("SELECT count(*) FROM c WHERE zip > 80").fetchall() == [(9,)]


@pytest.mark.parametrize("rows", ["key = 'k75'", "n >= 70"])
def test_the_hint_of_a_prepared_statement_shows_its_current_parameters(con, rows):
    for least in range(0, 24, 2):
        with pytest.raises(kvql.ProgrammingError) as raised:
            con.execute(f"SELECT zip = greatest(n, ?) FROM c WHERE {rows}", [least]).fetchall()
        assert f"TRY_CAST(greatest(n, {least}) AS numeric)" in raised.value.hint


@pytest.mark.parametrize("operator", ["EXCEPT", "WHERE zip IN"])
def test_a_hint_shows_the_expression_in_a_subquery(con, operator):
    assert "TRY_CAST(lower(zip) AS numeric)" in hint_of(con, f"SELECT zip FROM o {operator} (SELECT lower(zip) FROM c)")
