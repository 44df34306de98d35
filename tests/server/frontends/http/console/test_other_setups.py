"""The console also works over HTTPS, and in Firefox."""

import pytest
from playwright.sync_api import expect

from tests.server.frontends.http.console.firefox import firefox
from tests.servers import ADMIN, PASSWORDS

pytestmark = pytest.mark.long
ZEROS = "SELECT count(*) FROM orders WHERE total = 0"


def test_a_change_over_https(admin, open_console):
    # the browser doesn't know the test's CA
    console = open_console(f"https://localhost:{admin.port}/", ignore_https_errors=True)
    console.log_in(ADMIN, PASSWORDS[ADMIN]).ready()
    console[".watching"].wait_for()
    console.run("UPDATE orders SET total = 0 WHERE key = 'o1001'")
    console.answer()
    expect(console["#events .key"]).to_have_text(["o1001"])
    assert admin.query(ZEROS).rows == [[1]]


def test_an_undo_in_firefox(admin, tmp_path):
    admin.run("UPDATE orders SET total = 0 WHERE key = 'o1001'")
    with firefox(tmp_path) as browser:
        browser.send("WebDriver:Navigate", url=f"http://127.0.0.1:{admin.port}/")
        browser.type("[name=username]", ADMIN)
        browser.type("[name=password]", PASSWORDS[ADMIN])
        browser.click("dialog .primary")
        assert browser.text("body.ready [role=gridcell]")
        browser.click("[data-view=timeline]")
        assert browser.text(".commit ins") == "0"
        browser.click(".commit .primary")
        browser.click("dialog .primary:enabled")
        assert "undone" in browser.text("#toast p")
    assert admin.query(ZEROS).rows == [[0]]
