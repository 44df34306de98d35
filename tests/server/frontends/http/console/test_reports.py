"""What the page reports is what has happened."""

import csv
import subprocess

import pytest
from playwright.sync_api import expect

from tests.server.frontends.http.ui import Ui
from tests.servers import BIN

pytestmark = pytest.mark.long
STOCK = (
    "CREATE TABLE stock (id int PRIMARY KEY, n int); INSERT INTO stock SELECT i, i FROM generate_series(1, 1500) AS i"
)


@pytest.fixture
def stock(admin, load_console):
    admin.run(STOCK)
    console = load_console()
    console.click("stock")
    expect(console["#summary"]).to_contain_text("of 1,500 rows")
    return console


def search(console, pattern):
    console["#pattern"].fill(pattern)
    console.press("Enter")


def test_history_recognizes_a_state_that_an_undo_has_restored(stock, admin):
    admin.run("UPDATE stock SET n = 0")
    admin.run(f"RESTORE REVISION {admin.query('SHOW HISTORY LIMIT 1').rows[0][0]}")
    stock.press("Alt+2")
    expect(stock["[aria-label='This commit']"]).to_contain_text("1,500 rows")
    stock["[type=range]"].press("ArrowLeft")
    expect(stock["[aria-label='Since then']"]).to_contain_text("and 1,450 more")
    expect(stock["[aria-label='Since then'] li"].first).to_contain_text("(id)=(1)")
    stock.press("ArrowLeft")
    expect(stock["[aria-label='Since then']"]).to_contain_text("This is the current state.")


def test_expiry_times_are_shown_and_can_be_restored(console, admin):
    console.run("UPDATE orders SET key.ttl = INTERVAL '1 hour' WHERE key = 'o1001'")
    expect(console["dialog li"]).to_contain_text("key.expires_at")
    console.answer()
    console.press("Alt+t")
    expect(console[".commit .changes"]).to_contain_text("key.expires_at")
    console.click("Undo")
    expect(console["dialog li"]).to_contain_text("key.expires_at")
    console.press("Escape", "Alt+2")
    expect(console["[aria-label='This commit'] li"]).to_contain_text("key.expires_at")
    console.press("ArrowLeft")
    expect(console["[aria-label='Since then'] .key"]).to_have_text(["o1001"])
    expect(console["#view-history .primary"]).to_be_enabled()


def test_a_row_is_found_by_its_number_and_shows_its_own_change(stock, admin):
    admin.run("UPDATE stock SET n = -n")
    search(stock, "1006*")
    expect(stock["[role=gridcell]"]).to_have_text(["1006", "-1006"])
    stock["#cell-0-0"].click()
    stock.click("Commits")
    expect(stock[".commit ins"]).to_have_text(["-1006"])


def test_the_timeline_undoes_a_whole_bulk_call(stock, admin):
    admin.run("UPDATE stock SET n = 0 WHERE id <= 4 BATCHES OF 2")
    stock.press("Alt+t")
    stock.click("Undo")
    stock["dialog .primary"].click()
    expect(stock["#toast"]).to_contain_text("undone")
    assert admin.query("SELECT count(*) FROM stock WHERE n = 0").rows == [[0]]


def test_writes_that_were_rolled_back_are_not_counted(console):
    update = "UPDATE orders SET total = 0 WHERE key = 'o1001'"
    console.run(f"BEGIN; {update}; ROLLBACK")
    console.answer()
    expect(console["#nothing"]).to_have_text("Rolled back")
    console.run(f"BEGIN; {update}; SAVEPOINT s; DELETE FROM orders; ROLLBACK TO s; COMMIT")
    console.answer()
    expect(console["#nothing"]).to_have_text("1 pair changed")
    expect(console["#messages"]).to_contain_text("1 write was rolled back")


def test_a_script_whose_dry_run_fails_cannot_be_applied(stock, admin):
    stock.run("DELETE FROM stock WHERE id = 1; INSERT INTO stock VALUES (2, 0)")
    expect(stock["dialog button"]).to_have_text(["Cancel Esc"])
    stock.answer("Escape")
    assert admin.query("SELECT count(*) FROM stock").rows == [[1500]]


def test_a_filter_works_on_repeated_names_and_keeps_the_order(stock):
    stock.run("SELECT id % 3 AS r, sum(n), sum(id * 2) FROM stock WHERE id <= 6 GROUP BY 1 ORDER BY 1")
    for _ in range(2):
        stock["[role=columnheader]"].nth(2).click()
    stock["#cell-1-2"].click()
    stock.click("Exclude this value")
    expect(stock["[role=gridcell]"]).to_have_text(["0", "9", "18", "1", "5", "10"])


def test_a_lost_reply_and_a_failed_logout_are_reported(admin, open_console):
    console = open_console(admin.port)

    def lose_reply(route):
        is_write = '"query":"DELETE' in route.request.post_data
        if is_write:
            route.fetch()
        route.abort() if is_write else route.continue_()

    console["#namespaces button"].first.click()
    console["#table"].get_by_text("o1001").click()
    console.page.route("**/v1/query", lose_reply)
    console["#inspector button:text-is('Delete')"].evaluate("button => (button.click(), button.click())")
    console["dialog button:has-text('Apply')"].click()
    expect(console["#inspector"]).to_contain_text("may have been committed")
    expect(console["dialog"]).to_have_count(0)
    console.page.route("**/v1/logout", lambda route: route.abort())
    console["#logout"].click()
    expect(console["dialog"]).to_contain_text("You are still logged in")


def test_panels_fit_small_screens(admin, open_console):
    phone = open_console(admin.port, viewport={"width": 390, "height": 760})
    phone["#namespaces button"].first.click()
    phone["#table"].get_by_text("o1001").click()
    expect(phone["#inspector button:text-is('Edit')"]).to_be_in_viewport()
    laptop = open_console(admin.port, viewport={"width": 1280, "height": 760})
    laptop.press("Alt+3")
    expect(laptop["[aria-label=Sessions] button"].first).to_be_visible()
    assert laptop["[aria-label=Sessions]"].evaluate("card => card.scrollWidth <= card.clientWidth")


def test_a_wide_file_shows_its_notices_and_keeps_its_columns(open_console, tmp_path):
    names = ["value", *[f"c{number}" for number in range(119)]]
    (tmp_path / "wide.csv").write_text("\n".join(map(",".join, [names, ["1"] * 120, ["2"] * 120])))
    with Ui(tmp_path / "wide.csv") as ui:
        console = open_console(ui.link()).ready()
        expect(console[".store-notices"]).to_contain_text("value.value")
        console.run("SELECT sum(value) FROM wide")
        assert console.rows() == [["3"]]
        console.run("SELECT value FROM wide")
        with console.page.expect_download() as download:
            console["#save-csv"].click()
        assert next(csv.reader(download.value.path().read_text().splitlines()))[1:] == names[1:]


def test_the_hint_for_a_file_in_another_encoding_fits_the_command(tmp_path):
    (tmp_path / "old.csv").write_bytes("name\ncafé\n".encode("windows-1252"))
    done = subprocess.run([BIN / "kvql", "ui", "--no-browser", tmp_path / "old.csv"], capture_output=True, text=True)
    assert done.returncode and "drop the file on the page" in done.stderr
