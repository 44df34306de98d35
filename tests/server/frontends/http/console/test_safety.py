"""The console with hostile data, few rights, a lost connection and an expired token; and for people with poor sight."""

import json
import re

import pytest
from playwright.sync_api import expect

from tests import needs
from tests.docs.test_documents import ROOT
from tests.server.frontends.http.client import HTTP, Http, basic
from tests.server.frontends.http.console.conftest import ORDERS
from tests.servers import ADMIN, PASSWORD, Server

pytestmark = pytest.mark.long
AXE = ROOT / "tools" / "console" / "node_modules" / "axe-core" / "axe.min.js"
MARKUP = "<img src=x onerror=alert(1)></script>"
TURNED = "abc\u202egnp.exe"


@pytest.mark.guarantee("http-responses")
def test_hostile_data_stays_text(console, admin):
    def check(selector):
        expect(console[selector]).to_contain_text(MARKUP)
        expect(console[selector]).to_contain_text("abc\\u202egnp")
        assert console["img"].count() == 1 and "\u202e" not in console["body"].evaluate("body => body.outerHTML")

    console[".watching"].wait_for()
    value = {MARKUP: TURNED, TURNED: MARKUP, "__proto__": {"$json": 1}, "constructor": MARKUP}
    admin.run("ALTER NAMESPACE orders SET (keys = 'text')")
    admin.run("PUT ? ? COMMENT ?", params=[MARKUP, value, MARKUP + TURNED], namespace="orders")
    check("#events")
    check("#side")
    console.run("SELECT * FROM orders WHERE key < 'a'")
    check("#table")
    console.press("Alt+r", "Enter")
    check("#inspector")
    console.run("SELECT value[k], 1 FROM orders, jsonb_object_keys(value) AS k WHERE orders.key < 'a'")
    check("#picture")
    console.run("SELECT key.comment::integer FROM orders LIMIT 1")
    expect(console["#messages"]).to_contain_text("<img src=x")
    console.run("DELETE FROM orders WHERE key < 'a'")
    check("dialog")
    console.answer("Escape")
    console.press("Alt+2")
    check("#view-history")
    console.press("Alt+t")
    check(".commit .changes")
    console.click("Undo")
    check("dialog")
    console.press("Escape")
    console.drop(f"{MARKUP}.json", json.dumps([value]).encode())
    check("dialog .content")


def test_the_policy_refuses_markup_and_other_hosts(console):
    policy = console.page.reload().headers["content-security-policy"]
    assert "default-src 'none'" in policy and "connect-src 'self';" in policy and "unsafe" not in policy
    with pytest.raises(Exception, match="TrustedHTML"):
        console.page.evaluate("document.body.innerHTML = '<b>'")
    assert console.context.cookies() == []
    console.ready().faults.clear()


def test_a_user_with_few_rights(open_console, admin):
    admin.run("USE secret; PUT a 1")
    console = open_console(admin.port, "user")
    expect(console["#nothing"]).to_contain_text("No data yet")
    admin.run("GRANT READ ON NAMESPACE orders WHERE key LIKE 'o100%' TO user; USE orders; DELETE o1001")
    console.page.reload()
    expect(console.ready()["#namespaces .namespace"]).to_have_text(["orders8"])
    console.run("DELETE o1002")
    expect(console["#messages"]).to_contain_text("42501")
    console.press("Alt+2")
    expect(console["[aria-label='This commit'] .key"]).to_have_text(["o1001"])
    console.press("Alt+3")
    expect(console["#view-status"]).to_contain_text("only administrators")
    expect(console["[aria-label=Sessions] tbody td:nth-child(2)"].first).to_have_text("user")
    console["#logout"].click()
    console.log_in("user", "wrong")
    expect(console["dialog"]).to_contain_text("wrong user or password")
    assert console["#namespaces .namespace"].count() == 0


def test_a_lost_connection_and_expired_tokens(open_console, tmp_path, monkeypatch):
    monkeypatch.setenv("KVQL_SERVER_TOKEN_LIFETIME_S", "1")
    server = Server(tmp_path, arguments=HTTP).start()
    try:
        admin = Http(server.http_port, basic())
        admin.run("PUT a 1", namespace="shop")
        console = open_console(admin.port)
        console[".watching"].wait_for()
        token = console.page.evaluate("JSON.parse(sessionStorage['kvql.tokens']).access_token")
        server.kill()
        console["#offline"].wait_for()
        console.run("GET a")
        expect(console["#messages"]).to_contain_text("08006")
        server.arguments = ("--http", f"127.0.0.1:{admin.port}")
        server.start()
        admin.run("UPDATE a 2", namespace="shop")
        expect(console["#events li"]).to_have_text(["UPDATEaadmin1→2"])
        expect(console["#offline"]).to_be_hidden()
        # the page renews an expired token by itself
        while Http(admin.port, f"Bearer {token}").send("GET", "/v1/me").status != 401:
            console.page.wait_for_timeout(250)
        console.run("GET a")
        assert console.rows() == [["a", "2"]]
        # after a new password it cannot, and asks for it
        admin.run(f"ALTER USER {ADMIN} PASSWORD '{PASSWORD}2'")
        expect(console["dialog"]).to_contain_text("Your session has expired")
        console.log_in(ADMIN, f"{PASSWORD}2")
        expect(console["dialog"]).to_have_count(0)
        expect(console[".cm-content"]).to_have_text("GET a")
        Http(admin.port, basic(ADMIN, f"{PASSWORD}2")).run("UPDATE a 3", namespace="shop")
        expect(console["#events li"]).to_have_count(2)
    finally:
        server.stop()


@pytest.mark.parametrize("theme", ["light", "dark"])
def test_axe_finds_nothing_serious(open_console, admin, theme):
    if not AXE.exists():
        needs.missing("axe-core is not installed; run: make check-console")
    other = "dark" if theme == "light" else "light"
    console, found = open_console(admin.port, None, color_scheme=other, reduced_motion="reduce"), []
    console.page.evaluate(AXE.read_text())

    def look(selector):
        console[selector].first.wait_for()
        for one in console.page.evaluate("axe.run({resultTypes: ['violations']})")["violations"]:
            if one["impact"] in ("serious", "critical"):
                found.append((selector, one["id"], [(n["target"], n["failureSummary"]) for n in one["nodes"][:3]]))

    look("dialog form")
    console.log_in(ADMIN, PASSWORD).ready()["#theme"].click()
    assert console["html"].evaluate("root => getComputedStyle(root).colorScheme") == theme
    console[".watching"].wait_for()
    admin.run("PUT a 1; DELETE o1001; UPDATE orders SET city = 'x' WHERE key = 'o1002'", namespace="orders")
    look("#events li:nth-child(3)")
    console.run("SELECT *, true, NULL, now(), nothing FROM orders LIMIT 3; -- a comment\nSELECT 'a' + 1")
    console.press("Alt+r", "Enter")
    look("#inspector")
    console[".namespace"].click()
    console["#pattern"].wait_for()
    console.press("Alt+r", "Enter")
    console.click("Edit")
    look("textarea")
    console.press("Escape")
    console.click("Add")
    look(".document .cm-line")
    console.press("Escape")
    console.click("Earlier")
    look(".earlier button")
    console.press("Escape")
    console.run("SELECT city FROM orders GROUP BY 1", "Control+Shift+Enter")
    console.write("SELECT c")
    console.press("Control+Space")
    look(".cm-tooltip-autocomplete")
    console.run("DROP NAMESPACE IF EXISTS a; DELETE o1003")
    look("dialog li")
    console.answer("Escape")
    console.drop("orders.csv", ORDERS[:300])
    look("dialog .list")
    console.press("Escape", "Alt+2")
    look("#view-history[aria-busy=false]")
    console.press("Alt+t")
    look(".commit .changes")
    console.click("Undo")
    look("dialog .changes")
    admin.run("CREATE USER agent PASSWORD 'a-long-password'; GRANT WRITE ON NAMESPACE orders TO agent")
    admin.run("ALTER USER agent SET (max_unreviewed_rows = 10)")
    Http(admin.port, basic("agent", "a-long-password")).run("DELETE o1004", namespace="orders")
    console.press("Escape", "Alt+a")
    look(".diff del")
    admin.run("DROP USER agent")
    console.click("Accept shown")
    look("dialog .statement")
    console.press("Escape", "Alt+3")
    look(".course svg")
    assert found == []


def test_a_narrow_screen_needs_no_scrolling_sideways(open_console, admin):
    console = open_console(admin.port, viewport={"width": 400, "height": 800})
    for key, shown in (("Alt+1", ".bars"), ("Alt+2", ".changes"), ("Alt+t", ".commit li"), ("Alt+3", ".kinds")):
        console.press(key)
        console[f"main {shown}"].first.wait_for()
        assert console.page.evaluate("document.documentElement.scrollWidth") == 400


def test_the_manual_has_the_keys_of_the_page(console):
    console["#help"].click()
    keys = re.findall(r"Alt(\w)", " ".join(console["dialog td:first-child"].all_text_contents()))
    assert set(keys) == set(re.findall(r"Alt\+(\w)", (ROOT / "docs/guides/console.md").read_text()))
