"""Dates and numbers in unusual spellings are never sorted alphabetically, and the first hint converts them."""

import json
import re
from datetime import datetime

import pytest

import kvql

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")

TIMES = [datetime.fromisoformat(text) for text in ("2019-09-25 09:05", "2019-12-03 14:30", "2020-04-02 23:01")]


@pytest.fixture(params=["a.csv", "a.json"])
def write(request, load):
    """Return a function that writes cells to the column ``c``, with the last row first, and returns the source."""

    def write(cells):
        rows = [{"n": n, "c": cell} for n, cell in enumerate(cells)][::-1]
        as_csv = "n,c\n" + "".join(f'{row["n"]},"{row["c"]}"\n' for row in rows)
        (load.folder / request.param).write_text(as_csv if request.param == "a.csv" else json.dumps(rows), "utf-8")
        return f"'{request.param}'"

    return write


def values(load, query):
    return [row[0] for row in load.con.execute(query).fetchall()]


def hint_for(load, query):
    with pytest.raises(kvql.Error) as caught:
        load.con.execute(query)
    return caught.value.hint


@pytest.mark.parametrize(
    "pattern",
    ["%d. %m. %Y", "%a %m/%d/%Y", "%d.%m.%Y %H:%M Uhr", "%H:%M %d/%m/%Y", "%b '%y", "%d%b%y", "%Y.%m.%d", "%YM%m",
     "%Y%m%d %H:%M", "%d-%b-%y %I.%M.%S %p"],
)  # fmt: skip
def test_the_hint_converts_dates_in_an_unknown_format(load, write, pattern):
    source = write([time.strftime(pattern) for time in TIMES])
    query = "SELECT n FROM {} WHERE c > '2019-10-15' ORDER BY c"
    source = re.search(r"write ('a.\w+' WITH \(.*?\))", hint_for(load, query.format(source)))[1]
    assert values(load, query.format(source)) == [1, 2]


@pytest.mark.parametrize("pattern", ["%d%b%Y", "%d%b%Y:%H:%M:%S", "%B %d,%Y", "%b %e %Y %I:%M%p", "%d/%m/%Y - %H:%M"])
def test_common_spellings_of_dates_need_no_option(load, write, pattern):
    source = write([time.strftime(pattern) for time in TIMES])
    assert values(load, f"SELECT n FROM {source} WHERE c > '2019-10-15' ORDER BY c") == [1, 2]


def test_numbers_are_not_compared_with_a_date(load):
    (load.folder / "a.csv").write_text("n,c\n0,20190925\n1,20191203\n")
    query = "SELECT n FROM {} WHERE c > '2019-10-15'"
    source = hint_for(load, query.format("'a.csv'")).partition("write ")[2]
    assert values(load, query.format(source)) == [1]


@pytest.mark.parametrize(
    ("cells", "largest"),
    [
        ("1 Season|9 Seasons|12 Seasons", 12),
        ("900|950k|1.5M|12M", 12_000_000),
        ("Rs. 9|Rs. 950|Rs. 1,200", 1200),
        ("9,5 Mio|15,25 Mio|1.200,0 Mio", 1200),
        ("950 ft (290 m)|1,015 ft (309 m)|10,200 ft (3109 m)", 10_200),
    ],
)
@pytest.mark.parametrize("use", ["max(c) FROM {}", "n FROM {} WHERE c > 10"])
def test_the_hint_takes_the_numbers_out_of_the_cells(load, write, cells, largest, use):
    source = write(cells.split("|"))
    expression = re.search("use (TRY_CAST[^;]*)", hint_for(load, "SELECT " + use.format(source)))[1]
    assert values(load, f"SELECT max({expression}) FROM {source}") == [largest]


def test_the_hint_sorts_durations(load, write):
    source = write(["-1:15", "-0:45", "102:11"])
    expression = re.search("use (TRY_CAST[^;]*)", hint_for(load, f"FROM {source} ORDER BY c"))[1]
    assert values(load, f"SELECT n FROM {source} ORDER BY {expression}") == [0, 1, 2]


@pytest.mark.parametrize(
    "cells",
    ["2019.09.25|2019.12.03", "1 star|5 stars", "0-4|10-14|5-9", "10 High St|9 Elm Road", "1.10.3|1.9.2", "10A|9B|9C",
     "report_03_12_2020.pdf|report_25_09_2019.pdf", "2009/10|2010/11|2015/16",
     "105 Main St|12 Main St|9 Main St", "10th Ave|5th Ave", "100-A|12-A|9-A", "1.jpg|10.jpg|2.jpg",
     "123@qq.com|99@qq.com", "INV-2019-1|INV-2019-10|INV-2019-2", "v2023.1|v2023.10|v2023.2"],
)  # fmt: skip
def test_other_strings_sort_alphabetically(load, write, cells):
    cells = cells.split("|")
    assert values(load, f"SELECT c FROM {write(cells)} WHERE c >= '{cells[0]}' ORDER BY c") == cells


def test_such_cells_can_be_grouped_stored_and_sorted_as_text(load, write):
    source = write(["12 Seasons", "9 Seasons"])
    assert values(load, f"SELECT count(*) FROM {source} GROUP BY c") == [1, 1]
    assert values(load, f"SELECT n FROM {source} ORDER BY c::text") == [0, 1]
    load.con.execute(f"IMPORT FROM {source} INTO t")
    assert values(load, "SELECT c FROM t ORDER BY n") == ["12 Seasons", "9 Seasons"]


@pytest.mark.parametrize(
    ("name", "cells"),
    [("id", ["#100", "#9"]), ("seat_code", ["12A", "2A"]), ("sku", ["10", "9"]), ("zipcode", ["10001", "9021"])],
)
def test_codes_sort_the_same_in_a_query_and_after_an_import(load, name, cells):
    (load.folder / "a.json").write_text(json.dumps([{name: cell} for cell in cells]))
    load.con.execute("IMPORT FROM 'a.json' INTO t")
    for source in ("'a.json'", "t"):
        assert values(load, f"SELECT {name} FROM {source} ORDER BY {name}") == cells
        assert values(load, f"SELECT max({name}) FROM {source}") == cells[-1:]


def test_lakhs_and_ungrouped_crores_are_numbers(load):
    (load.folder / "a.csv").write_text('n,c\n1,"9,01,357"\n2,"1389,65,820"\n3,"807,17,283"\n')
    assert values(load, "SELECT c FROM 'a.csv' ORDER BY c") == [901_357, 80_717_283, 138_965_820]


def test_the_hint_converts_amounts_with_multipliers_beside_missing_ones(load):
    rows = "".join(f"{n},{cell}\n" for n, cell in enumerate(["$945M", "n/a", "$1.25B", "n/a", "$12.5M", "n/a"]))
    (load.folder / "a.csv").write_text(f"n,c\n{rows}")
    expression = re.search("use (.*); if", hint_for(load, "SELECT n FROM 'a.csv' ORDER BY c"))[1]
    assert values(load, f"SELECT n FROM 'a.csv' ORDER BY {expression} LIMIT 3") == [4, 0, 2]


def test_one_leading_zero_does_not_make_numbers_sort_as_text(load):
    (load.folder / "a.csv").write_text("c,area\n0772,0772\n99,1200\n22080,0080\n")
    assert "integer" in hint_for(load, "SELECT max(c) FROM 'a.csv'")
    assert values(load, """SELECT max(c) FROM 'a.csv' WITH (types = {"c": "integer"})""") == [22080]
    assert values(load, "SELECT area FROM 'a.csv' ORDER BY area") == ["0080", "0772", "1200"]


@pytest.mark.parametrize(
    "cells",
    ["45m|2h 5m|9h 30m|15h 1m", "50 mins|1 hr 5 mins|2 hrs", "59.123|1:02.100|1:10.000", "9:10|48:10|1:02:00|2:05:03",
     "0:45|3:05|1:02:00", "00:45|03:05|01:02:00", "0:45|12:30|1:02:00|6:10:00",
     "18:10|21:05|01:02:00", "-69:45:22|-05:10:52.8|+05:19:56.0|+70:43:12", "5'9|5'11|6'|6'2", "%9,4|%12,5|%100"],
)  # fmt: skip
def test_the_hint_sorts_values_with_several_units(load, write, cells):
    cells = cells.split("|")
    source = write(cells)
    expression = re.search("use (TRY_CAST[^;]*)", hint_for(load, f"FROM {source} ORDER BY c"))[1]
    assert values(load, f"SELECT n FROM {source} ORDER BY {expression}") == list(range(len(cells)))


@pytest.mark.parametrize(
    "cells", ["09:05|11:02:30|12:10", "05:30|05:45:30|23:10", "1h 05m|2h 10m", "01|0101|010121|02"]
)
def test_times_and_codes_that_are_in_order_as_strings_need_no_cast(load, write, cells):
    cells = cells.split("|")
    assert values(load, f"SELECT n FROM {write(cells)} ORDER BY c") == list(range(len(cells)))


@pytest.mark.parametrize("cells", ["09:00|09:00:00|09:00:30|17:45", "9:00|9:00:00|9:00:30|17:45:00"])
@pytest.mark.parametrize("time", ["09:00", "9:00", "09:00:00", "9am"])
def test_a_time_is_the_same_with_and_without_seconds(load, write, cells, time):
    source = write(cells.split("|"))
    assert values(load, f"SELECT n FROM {source} WHERE c = '{time}' ORDER BY n") == [0, 1]
    assert values(load, f"SELECT n FROM {source} WHERE c >= '{time}' ORDER BY n") == [0, 1, 2, 3]
    assert values(load, f"SELECT c FROM {source} WHERE c > '{time}' ORDER BY c") == cells.split("|")[2:]


def source_in(hint):
    return re.search(r"write ('a.\w+' WITH \(.*?\))", hint)[1]


@pytest.mark.parametrize(
    "cells",
    ["12.2019|1.2020|10.2020", "12.2019|01.2020|10.2020", "12312019|01152020|10132020",
     "Tue 12/31/2019|Wed 01/15/2020|Tue 10/13/2020"],
)  # fmt: skip
def test_after_the_hint_a_constant_can_be_written_like_the_cells(load, write, cells):
    cells = cells.split("|")
    source = source_in(hint_for(load, f"FROM {write(cells)} ORDER BY c"))
    expected = {
        "IS NOT NULL": [0, 1, 2],
        f"= '{cells[0]}'": [0],
        f"> '{cells[1]}'": [2],
        f"IN ('{cells[0]}', '{cells[2]}')": [0, 2],
        f"BETWEEN '{cells[0]}' AND '{cells[1]}'": [0, 1],
    }
    assert {test: values(load, f"SELECT n FROM {source} WHERE c {test} ORDER BY c") for test in expected} == expected


@pytest.mark.parametrize("gap", ["", '""', " ", " NA"])
def test_a_gap_does_not_turn_months_into_numbers(load, gap):
    (load.folder / "a.csv").write_text(f"n,c\n0,12.2019\n1,1.2020\n2,{gap}\n")
    assert "MM.YYYY" in hint_for(load, "FROM 'a.csv' ORDER BY c")
    assert values(load, "SELECT n FROM 'a.csv' WITH (decimal = '.') ORDER BY c") == [1, 0, 2]


@pytest.mark.parametrize(
    "condition", ["c >= '2004-01-01'", "c >= DATE '2004-01-01'", "c = '2005-09-15'", "c IN ('2005-09-15')"]
)
@pytest.mark.parametrize("cells", ["08312001|09152005", "Fri 08/31/2001|Thu 09/15/2005"])
def test_a_date_is_not_compared_with_dates_in_an_unknown_format(load, write, cells, condition):
    source = source_in(hint_for(load, f"FROM {write(cells.split('|'))} WHERE {condition}"))
    assert values(load, f"SELECT n FROM {source} WHERE {condition}") == [1]


@pytest.mark.parametrize(("cells", "condition"), [("0831x01,0915x05", ">"), ("20010831,20050915", "=")])
def test_a_date_parameter_is_not_compared_with_codes_or_numbers(load, cells, condition):
    (load.folder / "a.csv").write_text("c\n" + cells.replace(",", "\n") + "\n")
    with pytest.raises(kvql.Error, match="is compared with the date '2001-08-31'"):
        load.con.execute(f"FROM 'a.csv' WHERE c {condition} ?", ["2001-08-31"])


def test_text_can_be_searched_for_a_date(load, write):
    assert values(load, f"SELECT n FROM {write(['soon', 'later', '2020-01-05'])} WHERE c = '2020-01-05'") == [2]
    assert values(load, f"SELECT n FROM {write(['soon', 'in 2 days'])} WHERE c = '2020-01-05'") == []


@pytest.mark.parametrize("rows", [3, 30_000])
@pytest.mark.parametrize("gap", ["NA", "-", " ", '""'])
@pytest.mark.parametrize("cell", ["2009-05-23", "2009-05-23 13:30:00", "23/05/2009", "2009-05", "09:05"])
def test_a_gap_among_dates_is_null_however_late_it_comes(load, rows, gap, cell):
    (load.folder / "a.csv").write_text("n,c\n" + f"1,{cell}\n" * rows + f"2,{gap}\n")
    assert load.con.execute("SELECT min(c), max(c), count(c) FROM 'a.csv'").fetchall() == [(cell, cell, rows)]


@pytest.mark.parametrize(
    "cells",
    ["2009-05|2009-06|2009-07|soon", "08312001|09152005|NA", "3 seasons|4 seasons|n/a", "1|2|3|9|10" + "|shut" * 9],
)
def test_a_word_is_not_the_highest_value(load, cells):
    (load.folder / "a.csv").write_text("c\n" + cells.replace("|", "\n") + "\n")
    assert "c::text" in hint_for(load, "SELECT max(c) FROM 'a.csv'")


@pytest.mark.parametrize("cells", ["1.1998|1.2010|1.2045", "1.2020|2.2020|3.1415"])
def test_numbers_that_resemble_months_need_no_option(load, cells):
    (load.folder / "a.csv").write_text("c\n" + cells.replace("|", "\n") + "\n")
    assert list(map(str, values(load, "SELECT max(c) FROM 'a.csv'"))) == cells.split("|")[-1:]


def test_the_hint_converts_a_column_with_both_decimal_separators(load):
    (load.folder / "a.csv").write_text("n;c\n0;3,15 €\n1;2.99 €\n2;12,40 €\n", "utf-8")
    expression = re.search("use (CAST[^;]*)", hint_for(load, "SELECT sum(c) FROM 'a.csv'"))[1]
    assert list(map(str, values(load, f"SELECT sum({expression}) FROM 'a.csv'"))) == ["18.54"]


@pytest.mark.parametrize("sign", ["₦", "₦ ", "GH₵", "₸", "৳", "NT$", "￥"])
def test_every_currency_sign_is_read(load, sign):
    (load.folder / "a.csv").write_text(f'c\n{sign}99\n"{sign}1,483,000"\n{sign}7\n', "utf-8")
    assert values(load, "FROM 'a.csv' ORDER BY c") == [7, 99, 1_483_000]


@pytest.mark.parametrize("prefix", ["KES ", "Ksh ", "N", "TT$"])
def test_the_hint_sorts_amounts_in_an_unknown_currency(load, write, prefix):
    source = write([prefix + amount for amount in ("9,500", "12,000", "1,483,000")])
    expression = re.search("use (TRY_CAST[^;]*)", hint_for(load, f"FROM {source} ORDER BY c"))[1]
    assert values(load, f"SELECT n FROM {source} ORDER BY {expression}") == [0, 1, 2]


def test_the_hint_points_out_a_number_among_the_words_that_it_would_drop(load):
    (load.folder / "a.csv").write_text('c\n1\n2\n3\nundisclosed\n"14,342,000+"\n')
    assert "correct any that are values, such as '14,342,000+'" in hint_for(load, "SELECT sum(c) FROM 'a.csv'")


def test_months_with_a_dot_after_their_name_need_no_option(load, write):
    source = write(["Sep.2024", "Dic.2024", "Ene.2025", "Abr.2025"])
    assert values(load, f"SELECT n FROM {source} WHERE c >= '2024-12-01' ORDER BY c") == [1, 2, 3]


@pytest.mark.parametrize("cells", ["Sep2024|Dic2024|Ene2025|Abr2025", "2024_Okt|2024_Dez|2025_Jan|2025_Mai"])
def test_the_hint_converts_the_names_of_months_in_other_languages(load, write, cells):
    source = source_in(hint_for(load, f"FROM {write(cells.split('|'))} ORDER BY c"))
    assert values(load, f"SELECT n FROM {source} ORDER BY c") == [0, 1, 2, 3]


def test_no_hint_turns_a_whole_column_into_null(load):
    (load.folder / "a.csv").write_text("n,c\n0,about 5\n1,over 20\n")
    assert "TRY_CAST" not in hint_for(load, "SELECT n FROM 'a.csv' WHERE c > 5")


def test_times_of_day_may_omit_their_seconds(load):
    (load.folder / "a.csv").write_text("n,c\n2,10:15\n0,9:00\n3,24:00\n1,9:30:15\n")
    assert values(load, "SELECT n FROM 'a.csv' ORDER BY c") == [0, 1, 2, 3]


def test_a_counter_that_has_outgrown_its_zeros_is_not_sorted_as_text(load):
    (load.folder / "a.csv").write_text("c\n001\n002\n050\n099\n200\n1000\n")
    assert "integer" in hint_for(load, "SELECT max(c) FROM 'a.csv'")


@pytest.mark.parametrize("cells", ["February 29|March 29|April 5|May 10|October 25", "29-Feb|29-Mar|15-Apr|10-May"])
def test_the_hint_sorts_days_without_a_year(load, cells):
    cells = cells.split("|")
    (load.folder / "a.csv").write_text("c\n" + "\n".join(sorted(cells)))
    expression = re.search("use (strptime[^;]*)", hint_for(load, "FROM 'a.csv' ORDER BY c"))[1]
    assert values(load, f"SELECT c FROM 'a.csv' ORDER BY {expression}") == cells


@pytest.mark.parametrize("first", ["9:00", "09:00"])
def test_times_of_day_are_compared_with_a_typed_constant(load, first):
    (load.folder / "a.csv").write_text(f"n,c\n0,{first}\n1,10:00\n2,14:00\n")
    assert values(load, "SELECT n FROM 'a.csv' WHERE c > TIME '10:00'") == [2]
    assert values(load, "SELECT n FROM 'a.csv' WHERE c = TIME '10:00'") == [1]
    assert values(load, "SELECT n FROM 'a.csv' WHERE c::time >= TIME '10:00'") == [1, 2]
