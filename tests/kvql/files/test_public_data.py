"""The spellings of published data files: each is read in its one reasonable way, or the hint settles it."""

import re
from decimal import Decimal

import pytest
from kvql_server.sql.operators import client_row_scans

import kvql

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")


def write(load, cells, column="c"):
    """Write the columns ``n`` and ``c``, with the last row first."""
    rows = [f"{n}\t{cell}\n" for n, cell in enumerate(cells)]
    (load.folder / "a.tsv").write_text(f"n\t{column}\n" + "".join(reversed(rows)), encoding="utf-8")


def values(load, query):
    return [row[0] for row in load.con.execute(query).fetchall()]


def first_option(load, query):
    with pytest.raises(kvql.Error) as caught:
        load.con.execute(query)
    assert caught.value.reason == "undecided_column"
    return re.search(r"WITH \(.*?\)(?=;|$| or )", caught.value.hint)[0]


@pytest.mark.parametrize(
    ("cells", "stored"),
    [
        ("12/3/99|1/15/26|2/20/26", "1999-12-03"),
        ("31/05/24|1/6/24", "2024-05-31"),
        ("31-May-24|1-Jun-24", "2024-05-31"),
        ("|".join(f"{day}/01/26" for day in range(11, 21)), "2026-01-11"),
        ("Dec 2025|Jan 2026|February 2026", "2025-12-01"),
        ("2025 NOV|2025 DEC|2026 APR", "2025-11-01"),
        ("9. März 2025|10. Oktober 2025|1. Jan. 2026", "2025-03-09"),
        ("9 juin 2025|1er août 2025|5 janv. 2026", "2025-06-09"),
        ("9 de diciembre de 2025|5 de enero de 2026", "2025-12-09"),
        ("2025年9月5日|2025年10月1日", "2025-09-05"),
        ("1/15/2026 9:00 AM EST|1/15/2026 1:00 p.m. EST", "2026-01-15T09:00:00-05:00"),
        ("2025-11-02 01:30 EDT|2025-11-02 01:10 EST", "2025-11-02T05:30:00Z"),
        ("Wed Oct 10 20:19:24 +0000 2018|Fri Nov 02 08:00:00 +0000 2018", "2018-10-10T20:19:24+00:00"),
        ("30/Sep/2000:13:55:36 -0700|10/Oct/2000:13:55:36 -0700", "2000-09-30T13:55:36-07:00"),
        ("01/07/1980|01/10/1980|01/01/1981|01/04/1981", "1980-07-01"),
        ("07/01/1980|10/01/1980|01/01/1981|04/01/1981", "1980-07-01"),
    ],
    ids=lambda text: text[:20],
)
def test_dates_sort_chronologically_in_the_file_and_in_the_store(load, cells, stored):
    cells = cells.split("|")
    write(load, cells)
    assert values(load, "SELECT c FROM 'a.tsv' ORDER BY c") == cells
    assert values(load, f"SELECT count(*) FROM 'a.tsv' WHERE c > '{stored}'") == [len(cells) - 1]
    load.con.execute("IMPORT FROM 'a.tsv' INTO t")
    assert values(load, "SELECT n FROM t ORDER BY c") == list(range(len(cells)))
    assert values(load, "SELECT min(c) FROM t") == [stored]


@pytest.mark.parametrize(
    ("column", "cells", "first"),
    [
        ("c", "12/2025|01/2026", "2025-12-01"),
        ("c", "Dec-25|Jan-26", "2025-12-01"),
        ("c", "1/15/55|1/15/75|1/15/05", "1955-01-15"),
        ("born", "1/15/75|1/15/05", "1975-01-15"),
        ("c", "14-01-01|14-02-01|15-01-01", "2014-01-01"),
        ("c", "05/02/2024|2024-03-09|4 Apr 2024", "2024-02-05"),
        ("order_date", "45994|46037", "2025-12-03"),
        ("c", "01|9|12", 1),
        ("c", "500+|10,000+|1,000,000+", 500),
        ("c", "9*|12 [1]|35|120|150", 9),
        ("c", "9 kg|12.5 kg|120 kg", Decimal(9)),
        ("c", "1 day|2 days|10 days", Decimal(1)),
    ],
)
def test_the_first_hint_settles_an_unclear_column(load, column, cells, first):
    write(load, cells.split("|"), column)
    query = f"SELECT min({column}) FROM 'a.tsv'"
    assert values(load, f"{query} {first_option(load, query)}") == [first]


@pytest.mark.parametrize(
    "cells",
    [
        "2026-01-05 09:00 IST|2026-01-05 11:00 BST",
        "5 tammikuuta 2026|10 helmikuuta 2026",
        "2/12/2013|3/2/2013|3/23/2013|41406",
        "$950K|$1.2M",
    ],
)
def test_cells_that_would_sort_wrongly_as_text_are_undecided(load, cells):
    write(load, cells.split("|"))
    query = "SELECT min(c) FROM 'a.tsv'"
    assert values(load, f"{query} {first_option(load, query)}") == [min(cells.split("|"))]


def test_a_late_year_can_make_the_century_unclear(load):
    write(load, ["1/15/55"] + ["1/15/26"] * 120_000)
    assert "from 1930" in first_option(load, "SELECT min(c) FROM 'a.tsv'")


@pytest.mark.parametrize("cells", ["SEP-1234|MAR-1001", "DEC-2001|DEC-2002", "12/2026|13/2026", "500 ml|1 l", "4K|8K"])
def test_codes_and_labels_are_stored_unchanged(load, cells):
    write(load, cells.split("|"))
    load.con.execute("IMPORT FROM 'a.tsv' INTO t")
    assert values(load, "SELECT c FROM t ORDER BY n") == cells.split("|")


@pytest.mark.parametrize("marker", ["?", ".", "..", ":", "**", "n.d.", "<NA>"])
def test_a_marker_is_null_among_numbers_and_does_not_make_a_header(load, marker):
    load(f"1,{marker},x\n2,9.5,{marker}\n3,120,y\n")
    rows = load.con.execute("SELECT column2, column3 FROM 'a.csv'").fetchall()
    assert rows == [(None, "x"), (Decimal("9.5"), marker), (120, "y")]


@pytest.mark.parametrize(
    "notes", ["Source: ONS, 2024\nAll figures are rounded.", ",\nNotes:,\n1. Provisional,", "\n* Excludes the islands"]
)
@pytest.mark.parametrize("end", ["\n", ""])
def test_the_notes_below_a_table_are_skipped(load, notes, end):
    done = load(f"year,n\n2023,1\n2024,2\n{notes}{end}")
    assert done.column("year") == [2023, 2024] and "skipped the notes below the table" in done.notices
    assert values(load, "SELECT max(year) FROM 'a.csv'") == [2024]


@pytest.mark.parametrize(
    "summary",
    [
        ",,\n,17.2,AVG\n,8.6,MAX",
        "\nAverage,5.7,",
        "\nAverage,5.7,\n\nMax,8.6,",
        "\nGrand Total,6.1,",
        "Total,17.2,\nMean,5.7,",
        "Average,5.7,",
        "League average,5.73,",
        "Mean,5.73,\nMax,8.6,",
        "Max,8.6,\nMean,5.73,\nTotal,17.2,",
        "\nMedian,5.7,\n\nSource: ONS",
    ],
)
def test_a_summary_below_a_table_needs_the_option_for_totals(load, summary):
    (load.folder / "a.csv").write_text(f"city,km,kind\nA,5.7,x\nB,8.6,y\nC,2.9,x\n{summary}\n")
    with pytest.raises(kvql.Error, match=r"line [56] looks like") as caught:
        load.con.execute("SELECT sum(km) FROM 'a.csv'")
    assert "totals = false" in caught.value.hint
    assert values(load, "SELECT sum(km) FROM 'a.csv' WITH (totals = false)") == [Decimal("17.2")]


def test_ordinals_are_undecided_if_they_would_sort_wrongly(load):
    write(load, ["1st", "2nd", "3rd"])
    assert values(load, "SELECT c FROM 'a.tsv' GROUP BY c ORDER BY c") == ["1st", "2nd", "3rd"]
    write(load, ["1st", "2nd", "10th", "K"])
    with pytest.raises(kvql.Error, match="cells such as '10th'"):
        values(load, "SELECT c FROM 'a.tsv' ORDER BY c")
    write(load, ["1st", "2nd", "100th"])
    option = first_option(load, "SELECT c FROM 'a.tsv' ORDER BY c")
    assert values(load, f"SELECT c FROM 'a.tsv' {option} ORDER BY c") == [1, 2, 100]


def test_a_total_of_nested_subtotals_is_refused(load):
    message = load.fails("name,n\nFruit,30\napple,10\npear,20\nVeg,12\nleek,5\nkale,7\nTotal,42\n")
    assert "line 8 looks like a total" in message and "2 times as much" in message


@pytest.mark.parametrize(
    "rows",
    [
        "Good,5\nPoor,3\nAverage,9",
        "Ann,1\n\nMax,2",
        "a,Y\n\nb,N\nAverage,Y",
        "a,Low\n\nb,High\n\nc,Average",
        "Average,1\nGood,7\n\nAverage,3",
    ],
)
def test_a_row_that_may_be_data_is_not_a_summary(load, rows):
    assert len(load(f"name,n\n{rows}\n").values) == len(rows.split())


@pytest.mark.parametrize("rows", ["Note: call Bob,", "Source: a,\nTea,3", "\nRice,"])
def test_a_row_that_may_be_data_is_not_a_note(load, rows):
    assert len(load(f"name,n\na,1\nb,2\n{rows}\n").values) == 2 + len(rows.strip().splitlines())


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.json", '// export\n[{"url": "http://a/*b*/", /* one\n two */ "n": 1} // first\n]'),
        ("a.json", '```json\n[{"url": "http://a/*b*/", "n": 1}]\n```\n'),
        ("a.jsonl", '// export\n{"url": "http://a/*b*/", "n": 1}\n'),
    ],
)
def test_json_can_have_comments(load, name, text):
    assert load(text, name=name).values == [{"url": "http://a/*b*/", "n": 1}]


def test_a_comment_in_json_keeps_the_line_numbers_and_must_be_closed(load):
    assert "line 4" in load.fails('/* a\nb */\n[{"n": 1},\n/* {"n": 2}]', name="a.json")


def test_zero_padded_digits_are_numbers_where_a_number_is_needed(load):
    write(load, ["01", "07", "12", "NA"])
    assert values(load, "SELECT c FROM 'a.tsv' WHERE c = 1 OR c = '12' ORDER BY c") == ["01", "12"]
    assert values(load, "SELECT sum(c) FROM 'a.tsv' WHERE 6 < c AND c BETWEEN 1 AND 12 AND c IN (1, 7, 12)") == [19]


def test_an_undecided_column_can_be_searched_for_a_label_with_digits(load):
    write(load, ["500 ml", "1 l"])
    assert values(load, "SELECT n FROM 'a.tsv' WHERE c = '1 l'") == [1]


@pytest.mark.parametrize("cells", ["5 kg|500 g", "1.200 kg|950 kg"])
def test_a_numeric_type_does_not_drop_units_if_that_could_change_the_values(load, cells):
    write(load, cells.split("|"))
    with pytest.raises(kvql.DataError, match="invalid input syntax"):
        load.con.execute("SELECT sum(c) FROM 'a.tsv' WITH (types = 'c decimal')")


def test_the_first_hint_skips_an_unlabelled_note(load):
    message = load.fails("a,b\n1,2\n3,4\nEnd of report\n")
    assert "ignore_errors = true" in message and "fill" not in message


def hint_for(load, query):
    with pytest.raises(kvql.Error) as caught:
        load.con.execute(query)
    return caught.value.hint


@pytest.mark.parametrize("use", ["count(*) FROM 'a.tsv' WHERE {} < 1900", "sum({}) FROM 'a.tsv'"])
def test_text_is_not_skipped_where_a_number_is_needed(load, use):
    write(load, ["1850", "1902", "1916", "1881/1894 (1980)", "1904/1946/1959"], "Year founded")
    hint = hint_for(load, "SELECT " + use.format('"Year founded"'))
    casts = re.findall(r"TRY_CAST.*?numeric\)", hint)
    answers = [values(load, "SELECT " + use.format(cast))[0] for cast in casts]
    assert answers == ([2, 1] if use.startswith("count") else [9453, 5668])


def test_a_code_can_be_found_by_its_number(load):
    write(load, ["330911", "PC 17599", "2668"])
    assert values(load, "SELECT n FROM 'a.tsv' WHERE c = 2668") == [2]
    assert "TRY_CAST" in hint_for(load, "SELECT n FROM 'a.tsv' WHERE c <> 2668")


def test_the_hint_for_a_short_header_shows_what_each_option_gives(load):
    (load.folder / "a.csv").write_text("month,ppm\n1958-03,315.7,-1\n1958-04,317.4,-1\n")
    query = "SELECT month::text FROM 'a.csv'"
    choices = re.findall(r"if month is '(.*?)'.*?(WITH \(.*?\))", hint_for(load, query))
    assert [cell for cell, _ in choices] == ["1958-03", "315.7"]
    assert all(values(load, f"{query} {option}")[0] == cell for cell, option in choices)
    assert values(load, "SELECT sum(column3) FROM 'a.csv' WITH (fill = true)") == [-2]


def test_fill_does_not_accept_one_row_that_is_too_long(load):
    assert "found 3 cells" in load.fails("name,n\nAnn,1\nLee, Jo,2\n", "WITH (fill = true)")


def test_rows_can_omit_a_last_column_that_is_always_empty(load):
    start = "day;a;b;closed\n1;35;16;\n2;83;43;\n"
    assert "found 3 cells" in load.fails(start + "3;16;\n4;15;\n")
    assert load(start + "3;168;0\n4;155;7\n").column("b") == [16, 43, 0, 7]


def test_the_hint_settles_a_file_that_mixes_encodings(load):
    (load.folder / "a.csv").write_bytes(b"n,note\n1,Kai\xd5s\n" + "2,“blond”\n".encode())
    query = "SELECT sum(n) FROM 'a.csv'"
    option = re.search(r"mixes several.*?(WITH \(.*?\))", hint_for(load, query))[1]
    assert values(load, f"{query} {option}") == [3]


@pytest.mark.parametrize(("name", "columnar_rows"), [("a.tsv", 0), ("a.tsv", 10_000), ("a.jsonl", 10_000)])
@pytest.mark.parametrize(
    "cells",
    ["2025-10|2026-01|2026-04", "Oct 2025|Jan 2026|Apr 2026", "Q4 2025|Q1 2026|Q2 2026", "2025Q4|2026Q1|2026Q2"],
)
def test_a_period_is_compared_by_its_first_day(load, monkeypatch, name, columnar_rows, cells):
    monkeypatch.setattr(client_row_scans, "COLUMNAR_ROWS", columnar_rows)
    cells = cells.split("|")
    write(load, cells)
    load.con.execute("EXPORT (FROM 'a.tsv' WITH (date_format = '')) TO 'a.jsonl'")
    assert values(load, f"SELECT c FROM '{name}' ORDER BY c") == cells
    for constant in ("2026-01", "2026-01-01", "Jan 2026", "Q1 2026"):
        query = (
            f"SELECT c = ?1, c >= ?1, c <= ?1, c IN (?1, '1999-00'), c BETWEEN '2026' AND ?1 FROM '{name}' ORDER BY n"
        )
        rows = load.con.execute(query, [constant]).fetchall()
        assert rows == [(n == 1, n >= 1, n <= 1, n == 1, n == 1) for n in range(3)], constant
    assert values(load, f"SELECT n FROM '{name}' WHERE c > '2026-01-15'") == [2]
    assert values(load, f"SELECT n FROM '{name}' WHERE c = DATE '2026-01-01'") == [1]
    assert values(load, f"SELECT n FROM '{name}' WHERE extract(month FROM c) = 4") == [2]


@pytest.mark.parametrize("cells", ["2011-12|2010-11|2012-13", "Q4 2025|Q1 2026", "2026-01|2026-02|2026-02-01"])
def test_periods_are_found_and_stored_as_they_are_written(load, cells):
    cells = cells.split("|")
    write(load, cells)
    assert [values(load, f"SELECT c FROM 'a.tsv' WHERE c = '{cell}'") for cell in cells] == [[cell] for cell in cells]
    load.con.execute("IMPORT FROM 'a.tsv' INTO t")
    assert values(load, "SELECT c FROM t ORDER BY n") == cells


@pytest.mark.parametrize("cells", ["12am|9am|10:30am|12pm|9pm", "9 AM|11 AM|1 PM", "Jan 5, 2026 9am|Jan 5, 2026 1pm"])
def test_hours_without_minutes_sort_chronologically(load, cells):
    cells = cells.split("|")
    write(load, cells)
    assert values(load, "SELECT c FROM 'a.tsv' ORDER BY c") == cells
    assert values(load, f"SELECT count(*) FROM 'a.tsv' WHERE c > '{cells[0]}'") == [len(cells) - 1]
