"""Results on screens of every width: what is cut or hidden, and how the user sees it."""

from __future__ import annotations

import io
from datetime import UTC, timedelta
from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from kvql_shell.render import Format, Style
from kvql_shell.render.brief import brief, on_one_line
from kvql_shell.render.differences import Change
from kvql_shell.render.fit import BORDER, CUT, clip, fit
from kvql_shell.render.fitted import Table
from kvql_shell.render.screen_excerpt import ROWS_MAX, excerpt, write_whole
from kvql_shell.render.terminal_text import safe, width
from kvql_shell.render.watch_events import Live

from kvql.values import Json

TEXT = st.text(st.sampled_from("abc 名é🎉👩\u200d👩\u0301\x1b\n\u202eשלום"), max_size=60)
SCALARS = (
    st.none() | st.booleans() | st.integers() | st.decimals(allow_nan=False, allow_infinity=False, places=2) | TEXT
)
ITEMS = st.recursive(SCALARS, lambda inner: st.lists(inner, max_size=4) | st.dictionaries(TEXT, inner, max_size=4))
OBJECTS = st.dictionaries(st.sampled_from(["a", "key", "value", "city", "名前", "long name " * 3, ""]), ITEMS).map(
    Json.dump
)
OTHERS = st.timedeltas(timedelta(0), timedelta(9999)) | st.floats() | st.binary() | st.datetimes(timezones=st.just(UTC))
VALUES = OBJECTS | SCALARS | OTHERS
SCREENS = st.integers(20, 120)


def shown(rows: list[tuple[Any, ...]], columns: int = 60, names: tuple[str, ...] = ("key", "value")) -> str:
    return excerpt(Format.TABLE, names, rows, Style(), columns).text


def whole(rows: list[tuple[Any, ...]], columns: int = 60, form: Format = Format.TABLE) -> str:
    written: list[str] = []
    write_whole(form, ("key", "value"), rows, written.append, Style(), columns)
    return "".join(written)


# ── widths ────────────────────────────────────────────────────────────────────────────────────────────────────────────


@given(st.lists(st.tuples(st.integers(0, 200), st.integers(0, 40)), min_size=1, max_size=30), SCREENS)
@settings(deadline=None)
def test_a_line_fits_and_hidden_columns_leave_a_mark(sizes: list[tuple[int, int]], columns: int) -> None:
    natural = [size for size, _ in sizes]
    least = [min(size) for size in sizes]
    places = fit(natural, least, columns)
    assert sum(w for _, w in places) + BORDER * (len(places) - 1) + 2 <= columns
    chosen = [i for i, _ in places if i is not None]
    assert chosen[0] == 0 and chosen == sorted(set(chosen))
    assert (len(chosen) < len(sizes)) == ((None, width(CUT)) in places)
    assert all(i == 0 or least[i] <= w <= natural[i] for i, w in places if i is not None)


def test_the_middle_columns_are_hidden_first() -> None:
    assert [i for i, _ in fit([10] * 9, [10] * 9, 60)] == [0, 1, None, 7, 8]
    assert fit([5, 50, 6], [5, 10, 6], 40) == [(0, 5), (1, 21), (2, 6)], "the longest is cut first"


@given(TEXT, st.integers(1, 70))
@settings(deadline=None)
def test_a_text_that_is_cut_ends_in_a_mark(text: str, columns: int) -> None:
    text = safe(text)
    cut = clip(text, columns)
    assert width(cut) <= columns
    assert cut == text or (cut.endswith(CUT) and text.startswith(cut[:-1]))


# ── results ───────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
@given(st.lists(st.tuples(TEXT, VALUES), max_size=5), SCREENS)
@settings(deadline=None)
def test_no_line_of_a_table_is_wider_than_the_screen(rows: list[tuple[Any, ...]], columns: int) -> None:
    text = shown(rows, columns)
    if " | " not in text.partition("\n")[0] and rows:
        return  # rows over several lines: only they may contain a long text in one piece
    assert all(width(line) <= columns for line in text.splitlines())
    assert len(text.splitlines()) == len(rows) + 2


@pytest.mark.long
@given(st.lists(st.tuples(TEXT, OBJECTS), min_size=2, max_size=4), SCREENS)  # with more rows, fields could be rare
@settings(deadline=None)
def test_nothing_is_lost_without_a_sign(rows: list[tuple[Any, ...]], columns: int) -> None:
    part = excerpt(Format.TABLE, ("key", "value"), rows, Style(), columns)
    texts = [text for key, value in rows for text in (safe(key), *map(plain, value.load().values()))]
    if not (part.columns or part.cut or part.text.startswith("-[")):  # a table from which nothing is missing
        assert all(text in part.text for text in texts)
    everything = whole(rows, columns)
    assert all(text in everything for text in texts)


def plain(value: Any) -> str:
    """Return a value as a table shows it. Numbers may get separators, so return only the end of them."""
    text = "NULL" if value is None else brief(value, 1000)
    return text[-3:] if isinstance(value, int | Decimal) else text


def test_the_fields_of_objects_are_columns_in_the_order_of_their_first_use() -> None:
    rows = [("a", Json.parse('{"b": 1, "a": null}')), ("b", Json.parse('{"c": "x", "b": 2.50}'))]
    assert shown(rows) == (
        " key |  b   |  a   | c\n-----+------+------+---\n a   |    1 | NULL | \n b   | 2.50 |      | x\n"
    )


def test_values_that_are_no_objects_keep_their_column() -> None:
    rows = [("a", Json.parse('{"n": 1}')), ("b", Json.parse('{"n": 2}')), ("c", 3), ("d", None)]
    assert shown(rows) == (
        " key | value | n\n-----+-------+---\n a   |       | 1\n b   |       | 2\n c   |     3 |  \n d   |  NULL |  \n"
    )
    mostly_others = [("a", Json.parse('{"n": 1}')), ("b", 2), ("c", Json.parse("[1]"))]
    assert '{"n": 1}' in shown(mostly_others)


def test_a_field_with_the_name_of_a_column() -> None:
    rows = [("a", Json.parse('{"key": 1, "value": 2}'))]
    assert shown(rows).splitlines()[0] == " key | value.key | value.value"


def test_rare_fields_share_the_last_column_which_is_hidden_first() -> None:
    rows: list[tuple[Any, ...]] = [(f"k{i}", Json.dump({"n": i, f"only{i}": i})) for i in range(9)]
    assert shown(rows).splitlines()[0] == " key | n | other fields"
    assert shown(rows).splitlines()[3] == ' k1  | 1 | {"only1": 1}'
    assert "other" not in shown(rows, 20)
    assert excerpt(Format.TABLE, ("key", "value"), rows, Style(), 20).columns == "2 of 3 columns"


def test_later_rows_of_a_whole_result_may_have_other_fields() -> None:
    rows = [(f"k{i}", Json.dump({"n": i})) for i in range(6000)]
    assert "other fields" not in whole(rows[:10])
    text = whole([*rows, ("new", Json.dump({"n": 1, "new": "x"})), ("text", "plain")])
    assert text.splitlines()[0] == "  key  |  n   | other fields"
    assert text.endswith(' new   |    1 | {"new": "x"}\n text  |      | plain\n')


def test_a_thousand_columns_and_fields() -> None:
    part = excerpt(Format.TABLE, [f"c{i}" for i in range(1000)], [tuple(range(1000))] * 2, Style(), 60)
    assert part.columns == "9 of 1,000 columns"
    document = Json.dump({f"field{i}": i for i in range(1000)})
    text = shown([("a", document), ("b", document)], 110)
    assert text.startswith(" key | field0 | field1")
    assert all(width(line) <= 110 for line in text.splitlines())


def test_text_without_width() -> None:
    assert shown([("\u0301" * 9, 1), ("\u0301", 2)], names=("", "n")).splitlines()[2:] == [" … | 1", " \u0301  | 2"]


def test_one_huge_cell() -> None:
    rows = [("a", "x" * 1_000_000), ("b", Json.dump(["y" * 1_000_000]))]
    assert all(width(line) <= 60 for line in shown(rows).splitlines())
    assert len(shown([rows[0]])) < 20 * 60 + 200
    assert rows[0][1] in whole(rows) and len(whole(rows)) < 2_100_000, "other lines are not padded to its width"


def test_numbers_are_never_cut() -> None:
    rows = [("x" * 50, 12_345_678_901, "y" * 50)] * 2
    assert " 12,345,678,901 " in shown(rows, 60, ("key", "n", "text"))
    assert shown(rows, 30, ("key", "n", "text")).splitlines()[2].count("…") >= 1


# ── changes ───────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("old", "new", "text"),
    [
        ({"a": 1, "b": "x"}, {"a": 2, "b": "x"}, "a: 1 → 2"),
        ({"a": 1, "b": "x"}, {"b": "x", "c": [1]}, "- a: 1, + c: [1]"),
        ({"a": 5}, {"a": "5"}, 'a: 5 → "5"'), ({"a": True}, {"a": 1}, "a: true → 1"), (1, 1, "unchanged"),
        ({"a": 1}, None, '{"a": 1} → NULL'), (None, {"a": 1}, '{"a": 1}'), (5, 6, "5 → 6"),
    ],
)  # fmt: skip
def test_the_difference_between_two_values(old: Any, new: Any, text: str) -> None:
    assert str(Change(*[Json.dump(value) if isinstance(value, dict) else value for value in (old, new)])) == text


def test_a_dry_run_shows_the_fields_that_change() -> None:
    names = ("change", "key", "old_value", "new_value")
    rows = [("UPDATE", "a", Json.dump({"city": "Ulm", "n": 1}), Json.dump({"city": "Ulm", "n": 2}))]
    assert shown(rows, 60, names) == " change | key | changes\n--------+-----+----------\n UPDATE | a   | n: 1 → 2\n"
    rows.append(("DELETE", "b", Json.dump({"n": 3}), None))
    assert shown(rows, 60, names).endswith(' DELETE | b   | {"n": 3}\n')


def test_a_dry_run_of_a_delete_shows_the_fields_that_are_lost() -> None:
    names = ("change", "key", "old_value", "new_value")
    rows: list[tuple[Any, ...]] = [("DELETE", "a", Json.dump({"city": "Ulm", "n": 1}), None)] * 2
    assert shown(rows, 60, names).splitlines()[::2] == [" change | key | city | n", " DELETE | a   | Ulm  | 1"]
    assert shown([("DELETE", "a", 5, None)], 60, names).splitlines()[0] == " change | key | old_value"
    new = [("PUT", "a", None, rows[0][2]), ("INSERT", "a", None, rows[0][2])]
    assert shown(new, 60, names).splitlines()[::3] == [" change | key | city | n", " INSERT | a   | Ulm  | 1"]
    table = Table(names, rows, Style(), more=True)
    assert "5 → 6" in table.line(("UPDATE", "b", 5, 6)), "a later row can be another change"


def test_the_events_of_a_watch_fit_on_the_screen() -> None:
    out = io.StringIO()
    live = Live(Format.TABLE, ("event", "revision", "key", "old_value", "value", "by"), out, Style(), 60)
    live.write([[("UPDATE", 17, "order:0001", Json.dump({"n": 1, "s": "x" * 99}), Json.dump({"n": 2}), "ann")]])
    live.write([[("LIVE", 17, None, None, None, None)]])
    live.finish()
    assert out.getvalue() == (
        "  event  |     key      |         changes          |   by\n"
        "---------+--------------+--------------------------+--------\n"
        " UPDATE  | order:0001   | n: 1 → 2                 | ann\n"
        "         |              | - s: xxxxxxxxxxxxxxxxxx… | \n"
        " LIVE    |              |                          | \n"
        "(2 events)\n"
    )


# ── single rows and JSON values ───────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
@given(OBJECTS, SCREENS)
@settings(deadline=None)
def test_a_json_value_over_several_lines(value: Json, columns: int) -> None:
    text = whole([("a", value)], columns, Format.VERTICAL)
    for name in value.load():
        assert safe(name) in text
    part = excerpt(Format.VERTICAL, ("key", "value"), [("a", value)], Style(), columns)
    assert len(part.text.splitlines()) <= ROWS_MAX


def test_a_json_value_stays_on_its_line_if_it_fits() -> None:
    value = Json.parse(
        '{"price": {"net": 1.50}, "stock": [{"n": 1, "at": "Ulm"}, {"n": 2, "at": "Gent"}], "tags": [1, 2]}'
    )
    assert shown([("a", value)], 40) == (
        "-[ row 1 ]---------------\n"
        "key   | a\n"
        'price | {"net": 1.50}\n'
        "stock | [\n"
        '  {"n": 1, "at": "Ulm"},\n'
        '  {"n": 2, "at": "Gent"}\n'
        "]\n"
        "tags  | [1, 2]\n"
    )


def test_a_long_list_is_shown_in_part() -> None:
    value = Json.dump({"n": list(range(10_000))})
    text = shown([("a", value)], 40)
    assert "  0, 1, 2, 3" in text and "more\n" in text and len(text) < 1000
    assert "9999" in whole([("a", value)], 40)


def test_deeply_nested_values() -> None:
    value: Any = "x" * 100
    for _ in range(99):
        value = {"inner": value}
    text = shown([("a", Json.dump(value))], 40)
    assert len(text.splitlines()) <= ROWS_MAX


# ── values ────────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (timedelta(minutes=38, seconds=53.84135), "38m 53s"), (timedelta(days=2, hours=5), "2d 5h"),
        (timedelta(0), "0s"), (timedelta(seconds=0.25), "0.25s"), (timedelta(seconds=-90), "-1m 30s"),
        (1234567, "1,234,567"), (Decimal("-12345.678901"), "-12,345.678901"), (999, "999"), (-0.5, "-0.5"),
        (1e300, "1e+300"), (float("nan"), "NaN"), (True, "true"),
    ],
)  # fmt: skip
def test_short_texts(value: object, text: str) -> None:
    assert brief(value, 100, separators=True) == text


def test_numbers_that_people_copy_have_no_separators() -> None:
    names = ("key", "key.revision", "customer_id", "year", "total")
    text = shown([("a", 123456, 123456, 2026, 123456)] * 2, 80, names)
    assert text.splitlines()[2].split() == ["a", "|", "123456", "|", "123456", "|", "2026", "|", "123,456"]


@pytest.mark.long
@given(ITEMS)
@settings(deadline=None)
def test_json_on_one_line_is_exact(value: Any) -> None:
    made = Json.dump([value])
    assert Json.parse(on_one_line(made.load(), 1 << 30)) == made
