"""Each part of the console, used with the keyboard where it has keys."""

import json
from decimal import Decimal

import pytest
from playwright.sync_api import expect

from tests.repetitions import enough

pytestmark = pytest.mark.long


def test_the_editor_colours_completes_and_shows_errors_in_place(console):
    console.write("SELECT '🙂'; GET select; SELEKT 1; SELECT 2")
    expect(console[".cm-line .is-key"]).to_have_text("select")
    expect(console[".wrong"]).to_have_text("SELEKT")
    for begun, typed, whole in [
        ("SELECT * FROM o", "r", "orders"),
        ("SELECT qu", "a", "quantity"),
        ("GET o150", "", "o1500"),
    ]:
        console.write(begun)
        console.page.keyboard.type(typed) if typed else console.press("Control+Space")
        expect(console["li[aria-selected] .cm-completionLabel"]).to_have_text(whole)
    console["li[aria-selected]"].click()
    expect(console[".cm-content"]).to_have_text("GET o1500")
    console.run("SELECT '🙂';\nSELECT lowr(city) FROM orders")
    expect(console[".in-place"]).to_have_text("function lowr does not exist")
    assert "".join(console[".wrong"].all_text_contents()) == "lowr(city)"
    expect(console["#messages"]).to_contain_text("did you mean lower?")
    assert console.rows() == [["🙂"]]


def test_a_large_table_draws_only_what_is_seen(console):
    count = enough(20_000, soak=200_000)
    console.run(
        f"SELECT n AS key, jsonb_build_object('a', n % 7, 'b', 'x' || n) AS value FROM generate_series(1, {count}) n"
    )
    expect(console["#summary"]).to_contain_text(f"{count:,} rows")
    console.press("Alt+r", "End")
    assert console.rows()[-1] == [str(count), str(count % 7), f"x{count}"] and len(console.rows()) < 50
    for step in (-100, -2000, 300):
        console[".grid"].evaluate(
            "(grid, step) => { grid.scrollTop += step; grid.dispatchEvent(new Event('scroll')) }", step
        )
        keys = [int(row[0]) for row in console.rows()]
        assert keys == list(range(keys[0], keys[0] + len(keys))) and 15 < len(keys) < 50
    console.press("s", "s", "Home")
    assert console.rows()[0][0] == str(count)


def test_a_statement_can_be_stopped(console, admin):
    console.write("SELECT count(*) FROM generate_series(1, 10000000000) AS n WHERE n % 7 = 9")
    console.press("Control+Enter")
    console["#stop"].wait_for()
    console.answer("Escape")
    expect(console["#messages"]).to_contain_text("stopped")


def test_values_keep_their_digits_in_the_tree_and_in_downloads(console, admin):
    admin.run('PUT a {"id": 9007199254740993, "x": {"y": [1.50, "=1+1"]}, "f": "=A1,2"}, b {}', namespace="docs")
    console.run("SELECT * FROM docs")
    assert console.rows()[0][:2] == ["a", "9007199254740993"] and console.rows()[1][-1] == "{}"
    console.press("Alt+r", "Enter")
    assert console["#inspector .leaf .value"].all_text_contents() == ["a", "9007199254740993", "1.50", "=1+1", "=A1,2"]
    saved = []
    for button in ("#save-csv", "#save-json"):
        with console.page.expect_download() as download:
            console[button].click()
        saved.append(download.value.path().read_text())
    assert saved[0].splitlines()[1].startswith('a,9007199254740993,"[1.50, ""=1+1""]","\'=A1,2"')
    value = {"id": 9007199254740993, "x": {"y": [Decimal("1.50"), "=1+1"]}, "f": "=A1,2"}
    assert json.loads(saved[1], parse_float=Decimal) == [{"key": "a", "value": value}, {"key": "b", "value": {}}]


def test_the_chart_is_chosen_from_the_data(console):
    assert console[".bars > *"].all_text_contents()[:3] == ["Lyon", "", "4,970.40"]
    console.run("SELECT date_trunc('month', day::timestamp), status, sum(total) FROM orders GROUP BY 1, 2")
    expect(console[".plot .line"]).to_have_count(4)
    console.run("SELECT total FROM orders")
    console.press("Alt+c")
    expect(console["[name=kind]"]).to_have_value("Histogram")
    console[".bin"].first.hover()
    expect(console[".tip"]).to_have_text("0 to under 10181 rows")
    odd = "(1, 'NaN'::float), (2, NULL), (3, 1e308), (4, -1e308), (5, 0)"
    for text in (f"SELECT * FROM (VALUES {odd}) v", "SELECT 1, TIMESTAMP '0001-01-01'", "SELECT * FROM orders"):
        console.run(text)
        if console["#picture"].is_hidden():
            console.press("Alt+c")
        for kind in console["[name=kind] option"].all_text_contents():
            console["[name=kind]"].select_option(kind)
            console["#picture :is(.bars, svg, .empty)"].wait_for()


def test_the_plan_of_a_table_speaks_of_rows(load_console, admin):
    admin.run("CREATE TABLE stock (id int PRIMARY KEY)")
    console = load_console()
    console.run("SELECT * FROM stock, orders", "Control+Shift+Enter")
    expect(console[".plan"]).to_contain_text("every row of table stock")
    expect(console[".plan"]).to_contain_text("of namespace orders")


def test_the_plan_is_a_picture(console, admin):
    console.run(
        "SELECT * FROM orders o JOIN (SELECT city FROM orders GROUP BY 1) c USING (city)", "Control+Shift+Enter"
    )
    expect(console[".plan li > ol .stage b"]).to_have_text(["read", "group", "project"])
    expect(console[".stage.slowest"].first).to_be_visible()
    console.run("DELETE FROM orders", "Control+Shift+Enter")
    expect(console[".stage b"].last).to_have_text("delete")
    assert admin.query("SELECT count(*) FROM orders").rows == [[500]]


def test_a_change_shows_its_dry_run_first(console, admin):
    text = "USE stock; PUT a 1; UPDATE a (value + 1) -- one more\n; DELETE FROM orders WHERE city = 'Ulm'"
    console.run(text)
    expect(console["dialog h2"]).to_have_text("This changes 13 pairs in 2 tables")
    expect(console["dialog li"].nth(1)).to_have_text("UPDATEa1→2")
    console.answer("Escape")
    assert admin.query("SHOW NAMESPACES").rows == [["orders", "admin", 500]]
    console.run(text)
    console.answer()
    expect(console["#namespaces .namespace"]).to_have_text(["orders489", "stock1"])
    console.run("DROP NAMESPACE stock")
    expect(console["dialog pre"]).to_have_text("DROP NAMESPACE stock")
    console.answer("Escape")
    console.run("  PUT b 1, a 1")
    expect(console[".wrong"]).to_have_text("a")
    console.run("USE orders;")
    expect(console["#in-use"]).to_have_text("in orders")


def test_namespaces_show_their_fields(console, admin):
    expect(console[".field"].nth(1)).to_have_text("citytext9 distinct")
    expect(console[".field"].nth(1).locator("rect")).to_have_count(9)
    admin.run('PUT a {"key": 1, "a \\"b": "x", "select": 2}', namespace="select")
    console.page.reload()
    console.ready().press("Alt+n", "s", "e", "l", "Enter")
    expect(console["[role=columnheader]"]).to_have_text(["#", "key", "value.key", 'a "b', "select"])
    for at, value in enumerate(["1", "x", "2"]):
        console[".field"].nth(at).click()
        expect(console["[role=gridcell]"]).to_have_text([value, "1"])


def test_a_dropped_file_is_previewed_and_imported(console, admin):
    console.drop("März 2025.csv", "Nr.;Preis\n1;12,50\n2;7\n1;3\n".encode("cp1252"))
    expect(console["dialog th"]).to_have_text(["key", "Nr.integer", "Preisdecimal"])
    assert len(admin.query("SHOW NAMESPACES").rows) == 1
    console["dialog input[placeholder]"].fill("WITH (ignore_errors = true)")
    console["dialog select"].select_option("Nr.")
    console["dialog button.primary"].click()
    expect(console["dialog .content"]).to_contain_text("key already exists: 1")
    assert admin.query("SELECT sum(Preis) FROM Marz2025").rows == [[Decimal("19.50")]]
    console.press("Escape")
    expect(console["#in-use"]).to_have_text("in Marz2025")
    console.drop("large.csv", b"%PDF-1.4")
    expect(console["dialog [role=alert]"]).to_be_visible()
    expect(console["dialog button.primary"]).to_be_disabled()


def test_live_changes_have_old_and_new_values(console, admin):
    console[".watching"].wait_for()
    console["#live-pause"].click()
    admin.run("UPDATE orders SET city = 'Oslo' WHERE key = 'o1001'")
    console["#live-pause"].click()
    expect(console["#events li"]).to_have_text(["UPDATEo1001admincityGhent→Oslo"])
    admin.run("DELETE FROM orders")
    expect(console["#live-count"]).to_have_text("last 100 of 501")


def test_the_history_has_differences_and_restores(console, admin):
    admin.run("UPDATE orders SET city = 'Oslo' WHERE key = 'o1001' COMMENT 'moved'; DELETE o1002", namespace="orders")
    console.press("Alt+2")
    expect(console["#view-history .primary"]).to_be_disabled()
    console.press("ArrowLeft")
    expect(console["[aria-label='This commit'] li"]).to_have_text(["UPDATEo1001cityGhent→Oslo"])
    console["[aria-label='Restore o1002']"].click()
    console["dialog button:has-text('Apply')"].click()
    expect(console[".ends"]).to_contain_text("4 commits")
    console["[type=range]"].press("Home")
    expect(console["[aria-label='Since then'] .key"]).to_have_text(["o1001"])
    console["#view-history .primary"].click()
    expect(console["dialog li"]).to_have_text(["UPDATEo1001cityOslo→Ghent"])
    console.press("Enter")
    expect(console["#toast"]).to_have_text("1 pair restored")
    expect(console[".ends"]).to_contain_text("5 commits")
    assert admin.query("SELECT count(*), count(*) FILTER (WHERE city = 'Oslo') FROM orders").rows == [[500, 0]]


def test_the_history_shows_an_inserted_item_and_a_changed_member(console, admin):
    admin.run(
        """PUSH mail ann, bob; PUT web {"hosts": ["a", "c"]}; BEGIN; UPDATE web {"hosts": ["a", "b", "c"]};
        UPDATE MEMBERS OF orders SET value = 'zoe' WHERE value = 'bob'; COMMIT""",
        namespace="orders",
    )
    console.press("Alt+2")
    expect(console["[aria-label='This commit'] li"]).to_have_text(["UPDATEmailvalue[1]bob→zoe", "UPDATEwebhosts[1]b"])


def test_an_empty_object_has_no_fields(admin, load_console):
    admin.run("UPDATE orders SET cache = {}")
    console = load_console()
    names = """async () => {
        const { profileOf } = await import("/console/views/profile.js");
        return (await profileOf("orders")).fields.map(({ name }) => name);
    }"""
    assert [name for name in console.page.evaluate(names) if "cache" in name] == ["cache"]


def test_the_status_has_rates_latency_and_sessions(console):
    console.press("Alt+3")
    expect(console[".tiles dd"].first).to_have_text("500")
    expect(console[".course .line"]).to_have_count(3)
    expect(console["[aria-label=Sessions] tbody tr"].first).to_contain_text("127.0.0.1")
    expect(console[".kinds"]).to_contain_text("select")


def test_a_key_works_as_soon_as_a_dialog_is_closed(console):
    console["#help"].click()
    # the browser removes the dialog only in a later task
    console["dialog"].evaluate("""dialog => {
        dialog.close();
        document.body.dispatchEvent(new KeyboardEvent("keydown", {code: "Digit3", altKey: true, bubbles: true}));
    }""")
    assert console["#view-status"].is_visible()
