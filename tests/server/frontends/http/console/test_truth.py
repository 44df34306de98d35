"""The page shows what a query answers, on sorted data with gaps and an outlier."""

import csv
from decimal import Decimal

import pytest
from playwright.sync_api import expect

from tests.server.executor.test_change_counts import CASCADE, FIRMS

pytestmark = pytest.mark.long
SALES = """
INSERT INTO sales SELECT 's' || (10000 + n), jsonb_build_object(
    'day', left((TIMESTAMP '2024-01-01' + n / 9 * INTERVAL '1 day')::text, 10), 'year', 2024 + n / 3294,
    'region', 'r' || n % CASE WHEN n > 2000 THEN 4 ELSE 2 END, 'product', 'p' || n % 3,
    'unit_price', CASE WHEN n = 5500 THEN 9000 ELSE 5 + n % 11 END, 'rating', CASE WHEN n % 10 = 0 THEN 1 + n % 3 END,
    'coupon', CASE WHEN n > 4500 THEN 'c' || n % 80 END, 'customer', jsonb_build_object('zip', 10115 + n % 7))
FROM generate_series(1, 6000) AS n"""


@pytest.fixture
def sales(admin, open_console):
    admin.run("DROP NAMESPACE orders; USE sales;" + SALES)
    return open_console(admin.port)


def bars(console):
    texts = console[".bars > *"].all_text_contents()
    return sorted(zip(texts[::3], [Decimal(text.replace(",", "")) for text in texts[2::3]], strict=True))


def test_a_chart_combines_only_what_the_user_chooses(sales, admin):
    assert "unit_price" not in sales[".cm-content"].text_content()
    for measure in ("round(avg(unit_price), 2)", "max(rating)", "count(DISTINCT coupon)"):
        text = f"SELECT region, product, {measure} AS m FROM sales GROUP BY 1, 2"
        sales.run(text)
        assert bars(sales) == sorted((f"{a} · {b}", m) for a, b, m in admin.query(text).rows if m is not None)
    sales["[name=split]"].select_option("nothing else")
    for chosen, function in {"sum": "sum", "mean": "avg", "minimum": "min", "maximum": "max"}.items():
        sales["[name=combine]"].select_option(f"{chosen} of")
        expect(sales["#picture h2"]).to_have_text(f"{chosen} of m by region")
        expected = admin.query(f"SELECT region, round({function}(m), 2) FROM ({text}) q GROUP BY 1").rows
        assert bars(sales) == sorted(map(tuple, expected))
    sales.run("SELECT product, sum(unit_price) AS revenue, min(year) AS year FROM sales GROUP BY 1")
    expect(sales["#picture h2"]).to_have_text("revenue by product")
    sales.run("SELECT day, rating FROM sales, generate_series(1, 2)")
    expect(sales[".plot text[text-anchor=end]"].last).to_have_text("3")
    assert sales[".plot .line"].count() == 0
    sales.run("SELECT day, count(*) FROM sales WHERE day < '2024-01-10' OR day > '2025-10-20' GROUP BY 1")
    assert sales[".plot .line"].get_attribute("d").count("M") == 2
    sales.run("SELECT unit_price FROM sales")
    expect(sales["#picture"]).to_be_hidden()


def test_summaries_cover_all_pairs_or_name_their_sample(sales, admin):
    [[first, last]] = admin.query("SELECT min(day), max(day) FROM sales").rows
    for name, texts in {
        "day": ["text", f"{first} \u2013 {last}"],
        "year": ["integer", "2024 \u2013 2025"],
        "region": ["text", "4 distinct"],
        "unit_price": ["integer", "5 \u2013 9,000"],
        "rating": ["integer · 90% NULL", "1 \u2013 3"],
        "coupon": ["text · 75% NULL", "80 distinct"],
        "customer.zip": ["integer", "10115 \u2013 10121"],
    }.items():
        expect(sales[f"[data-item='.{name}'] .muted"]).to_have_text(texts)
    sales["[data-item='.coupon']"].click()
    expect(sales["#picture"]).to_contain_text("the largest 60 of 81")
    admin.run("USE wide; INSERT INTO wide SELECT 'k' || n, n FROM generate_series(1, 100001) AS n")
    sales.page.reload()
    sales.ready().click("wide")
    expect(sales[".fields .note"]).to_contain_text("Based on a random sample of")


def test_sorting_filtering_paging_and_saving_work_on_all_rows(sales, admin):
    def begins_as(rest):
        expect(sales["#cell-0-0"]).to_have_text(admin.query(f"SELECT key FROM sales {rest}").rows[0][0])

    sales.click("sales")
    expect(sales["#summary"]).to_contain_text("1,000 of 6,000 rows")
    for way in ("", "DESC"):
        sales["[role=columnheader]:text-is('unit_price')"].click()
        begins_as(f"ORDER BY unit_price {way}, key")
    assert "9000" in sales.rows()[0]
    sales.click("Next page")
    begins_as("ORDER BY unit_price DESC, key OFFSET 1000")
    expect(sales["[role=rowheader]"].first).to_have_text("1001")
    cell = sales["[role=gridcell]:has-text('p1')"].first
    cell.hover()
    cell.locator(".only").click()
    expect(sales["#summary"]).to_contain_text("1,000 of 2,000 rows")
    with sales.page.expect_download() as download:
        sales["#save-csv"].click()
    saved = [[row["key"]] for row in csv.DictReader(download.value.path().read_text().splitlines())]
    assert saved == admin.query("SELECT key FROM sales WHERE product = 'p1' ORDER BY unit_price DESC, key").rows
    sales["#conditions button"].click()
    expect(sales["#summary"]).to_contain_text("of 6,000 rows")
    for pattern, count in (("s159?9", 10), ("s1_", 0), ("5999", 1)):
        sales["#pattern"].fill(pattern)
        sales.press("Enter")
        expect(sales[".grid"]).to_have_attribute("aria-rowcount", str(count + 1))


def test_a_typed_query_is_sorted_by_all_digits_and_filtered(console):
    console.run(r"SELECT * FROM (VALUES (9007199254740997, E'it''s\r\\'), (9007199254740996, NULL)) v (n, t) -- two")
    console.press("Alt+r", "s")
    assert [row[0] for row in console.rows()] == ["9007199254740996", "9007199254740997"]
    console["#cell-1-1"].click()
    console.click("Exclude this value")
    expect(console["[role=gridcell]"]).to_have_text(["9007199254740996", "NULL"])


def test_the_preview_counts_cascades(admin, console):
    admin.run(FIRMS)
    try:
        console.run("DELETE FROM firms WHERE id = 1")
        expect(console["dialog"]).to_contain_text("This changes 6 rows in 4 tables")
        expect(console["dialog"]).to_contain_text(CASCADE)
        expect(console["dialog .key"]).to_have_text("(id)=(1)")
        console.answer()
        expect(console["#messages"]).to_contain_text(CASCADE)
        expect(console["#summary"]).to_contain_text("6 rows changed")
        console.run("ALTER TABLE bills ALTER total TYPE integer")
        expect(console["dialog"]).to_contain_text("This changes 16 rows")
    finally:
        admin.run("DROP TABLE firms, bills, lines, notes")
