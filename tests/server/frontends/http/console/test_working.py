"""Changing pairs without typing a statement; earlier queries, their addresses, and help."""

from urllib.parse import urlencode

import pytest
from playwright.sync_api import expect

from kvql.language import manual
from tests.servers import ADMIN, PASSWORD

pytestmark = pytest.mark.long


def open_row(console, action, row=0):
    console[f"#cell-{row}-0"].click()
    console.click(action)


def write_document(console, text):
    console[".document .cm-content"].focus()
    console.press("Control+a")
    console.page.keyboard.insert_text(text)


def apply(console):
    """Confirm a change, and wait until the rows were read again."""
    old = console["#cell-0-0"].element_handle()
    console.click("Apply")
    old.wait_for_element_state("hidden")
    console["#results[aria-busy=false]"].wait_for()


def test_a_pair_is_added_edited_expired_and_deleted(console, admin):
    def stored():
        return admin.query("SELECT value, key.ttl > INTERVAL '119 minutes' FROM orders WHERE key = 'a'").rows

    console.run("SELECT * FROM orders")
    console.click("Add")
    console["[name=key]"].fill("a")
    write_document(console, "{'); DELETE FROM orders; --")
    console.click("Preview")
    expect(console["dialog [role=alert]"]).to_contain_text("22P02")
    write_document(console, '{"n": 1}')
    console.click("Preview")
    apply(console)
    assert stored() == [[{"n": 1}, None]]
    open_row(console, "Expire")
    console["[name=amount]"].fill("2")
    console.click("Preview")
    apply(console)
    open_row(console, "Edit")
    write_document(console, '{"n": "it\'s"}')
    assert console[".document"].bounding_box()["height"] > 500
    console.press("Control+Enter")
    expect(console[".statement"]).to_contain_text("WHERE key = 'a' AND key.revision = ")
    apply(console)
    assert stored() == [[{"n": "it's"}, True]]
    open_row(console, "Delete")
    apply(console)
    assert stored() == []


def test_a_change_by_somebody_else_is_not_overwritten(console, admin):
    console.run("SELECT key, city FROM orders")
    open_row(console, "Edit")
    console.click("Preview")
    console[".statement"].wait_for()
    admin.run("UPDATE orders SET city = 'Oslo' WHERE key = 'o1001'")
    for button in ("Apply", "Preview"):
        console.click(button)
        expect(console["dialog [role=alert]"]).to_contain_text("somebody else has changed")
    assert admin.query("SELECT city FROM orders WHERE key = 'o1001'").rows == [["Oslo"]]
    console.click("Cancel")
    console["#cell-0-0"].click()
    expect(console["#inspector"]).to_contain_text("Oslo")
    for text in ("SELECT city AS key FROM orders", "SELECT * FROM HISTORY OF orders"):
        console.run(text)
        expect(console["#add"]).to_be_hidden()


def test_a_value_of_each_type_passes_the_form_unchanged(console, admin):
    values = [r"E' a\r\nb\\'", "9007199254740993", "1.50", "'NaN'::float", "x'00ff'", "NULL", "now()", '{"a": [1.0]}']
    rows = ", ".join(f"('k{n}', {value})" for n, value in enumerate(values))
    admin.run(f"USE kinds; INSERT INTO kinds VALUES {rows}")
    before = admin.query("SELECT value, key.version + 1 FROM kinds", values="exact").rows
    console.run("SELECT * FROM kinds")
    for row in range(len(values)):
        open_row(console, "Edit", row)
        console.click("Preview")
        apply(console)
    assert admin.query("SELECT value, key.version FROM kinds", values="exact").rows == before


def test_a_table_of_a_schema_with_an_enum(load_console, admin):
    admin.run(
        """CREATE SCHEMA app; CREATE TYPE app."State" AS ENUM ('new', 'done');
        CREATE TABLE app.jobs (id serial PRIMARY KEY, state app."State"); INSERT INTO app.jobs (state) VALUES ('new')"""
    )
    console = load_console()
    console.click("app.jobs")
    expect(console["[role=gridcell]"]).to_have_text(["1", "new"])  # without the encoded key
    open_row(console, "Edit")
    expect(console["dialog"]).to_contain_text('app."State"')
    console["[name=state]"].fill("lost")
    console.click("Preview")
    expect(console["dialog [role=alert]"]).to_contain_text("the valid labels are new, done")
    console["[name=state]"].fill("done")
    console.click("Preview")
    apply(console)
    assert admin.query("SELECT state FROM app.jobs").rows == [["done"]]


def test_tables_and_views(load_console, admin):
    admin.run(
        """CREATE TABLE my_items (id serial PRIMARY KEY, key text, value int CHECK (value > 0));
        INSERT INTO my_items (key, value) VALUES ('a', 1); CREATE VIEW twice AS SELECT 2 * value AS n FROM my_items"""
    )
    console = load_console()
    console.click("my_items")
    expect(console[".fields"]).to_contain_text("PRIMARY KEY (id)")
    console.click("Add")
    console.page.get_by_label("value").fill("5")
    console.click("Preview")
    apply(console)
    open_row(console, "Edit")
    console["[name=key]"].fill("b")
    console["[name=value]"].fill("3")
    console.click("Preview")
    apply(console)
    assert admin.query("SELECT key, value FROM my_items").rows == [["b", 3], [None, 5]]
    console.click("twice")
    expect(console["[role=gridcell]"]).to_have_text(["6", "10"])
    expect(console["#add"]).to_be_hidden()
    expect(console["#live-note"]).to_contain_text("A view has no changes of its own")


def test_a_row_is_edited_by_column(load_console, admin):
    admin.run(
        r"""CREATE TABLE people (id int PRIMARY KEY, "Full name" text NOT NULL, note text, empty text, born date,
            tags text[], info jsonb, photo bytea, pay numeric(22, 2), twice int GENERATED ALWAYS AS (2 * id) STORED);
        INSERT INTO people VALUES (1, E'a\r\nb', 'x', NULL, '1990-01-05', ARRAY['a'], '{"n": 1}', x'00', 1.50)"""
    )
    console = load_console()
    console.click("people")
    expect(console["[role=gridcell]"]).to_contain_text(["1990-01-05"])
    expect(console[".field"].filter(has_text="born")).to_have_text("borndate1990-01-05")
    open_row(console, "Edit")
    expect(console["[name=born]"]).to_have_value("1990-01-05")
    expect(console["[name=twice]"]).to_be_disabled()
    console.click("Preview")
    expect(console["dialog [role=alert]"]).to_contain_text("no column was changed")
    console["[name=born]"].fill("soon")
    console.click("Preview")
    expect(console["dialog [role=alert]"]).to_contain_text("soon")
    typed = {"born": "2001-02-03", "tags": '["it\'s", "b"]', "info": '{"n": 2}', "photo": r"\x01ff"}
    for name, text in (typed | {"id": "4", "pay": "12345678901234567890.10"}).items():
        console[f"[name={name}]"].fill(text)
    console.page.get_by_label("note is NULL").check()
    console.page.get_by_label("empty is NULL").uncheck()
    console.click("Preview")
    expect(console[".statement"]).not_to_contain_text("Full name")
    apply(console)
    columns = "note, empty, born = '2001-02-03', tags, info, encode(photo, 'hex'), pay::text, twice"
    assert admin.query(f'SELECT "Full name", {columns} FROM people').rows == [
        ["a\r\nb", None, "", True, ["it's", "b"], {"n": 2}, "01ff", "12345678901234567890.10", 8]
    ]


def test_earlier_queries_outlast_the_tab_but_not_the_login(console, admin):
    token = console.page.evaluate("JSON.parse(sessionStorage['kvql.tokens']).refresh_token")
    for text in ("SELECT 41 + 1", f"SELECT '{token}'", "SELECT 'Password secret'"):
        console.run(text)
        assert ("query=" in console.page.url) == (text == "SELECT 41 + 1")
    kept = console.page.evaluate("JSON.stringify(localStorage)")
    assert token not in kept and "secret" not in kept
    console.page.evaluate("sessionStorage.clear()")
    console.page.reload()
    console.log_in(ADMIN, PASSWORD).ready().press("Alt+q", "4", "1")
    expect(console[".earlier button"]).to_contain_text(["in orders · 1 row"])
    console.press("Enter")
    expect(console[".cm-content"]).to_have_text("SELECT 41 + 1")
    console["#logout"].click()
    console["dialog.login"].wait_for()
    assert console.page.evaluate("localStorage.length") == 0 and "#" not in console.page.url


def test_an_address_runs_nothing(open_console, admin):
    text = "DELETE FROM orders WHERE city <> 'a&token=b'"
    console = open_console(f"http://127.0.0.1:{admin.port}/#{urlencode({'namespace': 'orders', 'query': text})}")
    sent = []
    console.page.on("request", lambda request: request.url.endswith("/query") and sent.append(request.post_data))
    expect(console.log_in(ADMIN, PASSWORD).ready()[".cm-content"]).to_have_text(text)
    assert sent and not any("DELETE" in body for body in sent)


def test_help_is_that_of_the_shell(console):
    for topic in ("", "select", "23505"):
        console.run(f"help {topic}")
        assert console[".help"].text_content().startswith(manual.answer(topic))
    console.run("help selekt")
    expect(console[".help"]).to_contain_text("did you mean SELECT?")


def test_an_import_names_the_key_that_it_has_found(console):
    console.drop("a.csv", b"key,n\na,1\n")
    expect(console["dialog option:checked"]).to_have_text("key (detected)")


def test_a_query_that_writes_asks_first(console, admin):
    console.run("WITH gone AS (DELETE FROM orders RETURNING key) SELECT count(*) FROM gone")
    expect(console["dialog h2"]).to_have_text("This changes 500 pairs")
    console.answer("Escape")
    assert admin.query("SELECT count(*) FROM orders").rows == [[500]]


def test_a_collection_leads_to_its_members(console, admin):
    admin.run("INSERT INTO MEMBERS OF orders (key, member, score) VALUES ('best', 'ann', 2), ('best', 'bob', 1)")
    console["#namespaces button"].first.click()
    console["#table"].get_by_text("best").click()
    console.click("Members")
    expect(console["#table"]).to_contain_text("score")
    assert [row[-2:] for row in console.rows()] == [["bob", "1"], ["ann", "2"]]


def test_the_values_of_a_secret_namespace_appear_only_on_request(load_console, admin):
    admin.run("CREATE NAMESPACE vault WITH (secret = TRUE); INSERT INTO vault VALUES ('db', 'hunter1')")
    admin.run("UPDATE vault SET value = 'hunter2'")
    console = load_console()
    console.click("vault")
    expect(console["#cell-0-1"]).to_contain_text("(hidden)")
    console["#cell-0-0"].click()
    expect(console["#inspector"]).to_contain_text("Show value")
    assert "hunter" not in console.page.content()
    console.click("Show value")
    expect(console["#inspector"]).to_contain_text("hunter2")
    console.run("SELECT key FROM vault WHERE value = 'hunter2'")
    assert "hunter" not in console.page.url + console.page.evaluate("JSON.stringify(localStorage)")
    console.page.locator("[data-view=history]").click()
    changes = console.page.get_by_role("region", name="This commit")
    expect(changes).to_contain_text("(hidden)")
    expect(changes).not_to_contain_text("hunter")
