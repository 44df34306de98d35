"""The timeline: find a commit, see its rows, and undo it."""

import pytest
from playwright.sync_api import expect

from tests.server.frontends.http.client import Http, basic

pytestmark = pytest.mark.long
MISTAKE = "UPDATE orders SET total = 0 WHERE key <= 'o1003' COMMENT 'Friday'"
TOTALS = "SELECT total FROM orders WHERE key <= 'o1003'"


def test_a_commit_is_found_and_undone(console, admin):
    before = admin.query(TOTALS).rows
    # the fixture has created the orders, and each namespace that it erased before that has left a line too
    earlier = len(admin.query("SHOW HISTORY").rows)
    admin.run(MISTAKE)
    admin.run(";".join(f"PUT k{number} 1" for number in range(60)), namespace="other")
    console.press("Alt+t")
    console.click("Show older")
    expect(console[".commits li"]).to_have_count(earlier + 61)
    console["[aria-label='Kind of change']"].select_option("Definitions")
    expect(console[".commits li"]).to_have_count(earlier + 1)
    console["[aria-label='Kind of change']"].select_option("All changes")
    console["[aria-label=Day]"].fill("2001-01-01")
    expect(console[".commits"]).to_have_text("No commits were found.")
    console["[aria-label=Day]"].fill("")
    console["[aria-label='Find commits']"].fill("friday admin")
    expect(console[".commits .counts"]).to_have_text(["orders3 updated"])
    expect(console[".commit ins"]).to_have_text(["0"] * 3)
    console.click("Undo")
    expect(console["dialog del"]).to_have_text(["0"] * 3)
    assert admin.query(TOTALS).rows == [[0]] * 3
    console["dialog .primary"].click()
    expect(console["#toast"]).to_contain_text("undone")
    assert admin.query(TOTALS).rows == before


@pytest.mark.parametrize("choice", ["Keep", "Overwrite"])
def test_the_preview_shows_conflicts(console, admin, choice):
    before = admin.query(TOTALS).rows
    admin.run(f"{MISTAKE}; UPDATE orders SET total = 7 WHERE key = 'o1001'")
    console.press("Alt+t")
    console[".commits button"].nth(1).click()
    console.click("Undo")
    expect(console[".conflicts .key"]).to_have_text(["o1001"])
    console.click(choice)
    console["dialog .primary"].click()
    expect(console[".commit pre"]).to_contain_text("RESTORE REVISION")
    assert admin.query(TOTALS).rows == ([[7], *before[1:]] if choice == "Keep" else before)


def test_a_filter_leads_to_one_undo(console, admin):
    admin.run("CREATE TABLE stock (id int PRIMARY KEY, n int, seen int); INSERT INTO stock VALUES (1, 5, 0), (2, 5, 0)")
    for number in range(60):
        admin.run(f"UPDATE stock SET n = {number}, seen = 1 WHERE id = {number % 2 + 1}", application_name="<i>shop's")
        admin.run(f"PUT k{number} 1", namespace="other", application_name="good")
    admin.run("UPDATE stock SET seen = 2 WHERE id = 1")
    console.press("Alt+t")
    console[".commits button"].nth(2).click()
    console.click("application: <i>shop's")
    expect(console[".commits .application"]).to_have_text(["<i>shop's"] * 50)
    console.click("Undo these")
    expect(console["dialog h2"]).to_have_text("Undo 60 commits")
    expect(console["dialog"]).to_contain_text("60 by admin with application")
    console.click("Merge by cell")
    expect(console["dialog .statement"]).to_contain_text("ON CONFLICT MERGE")
    expect(console["dialog .finding"]).to_have_text(["not undone: seen was changed later"])
    console["dialog .primary"].click()
    expect(console["#toast"]).to_contain_text("60 commits partly undone")
    assert admin.query("SELECT * FROM stock").rows == [[1, 5, 2], [2, 5, 0]]
    assert admin.query("COUNT", namespace="other").rows == [[60]]
    assert admin.query("SHOW HISTORY VERBOSE LIMIT 1").rows[0][6] == "kvql console"


def test_a_row_leads_to_its_commits(console, admin):
    admin.run(f"{MISTAKE}; UPDATE orders SET total = 7 WHERE key = 'o1001'; DELETE FROM orders WHERE key = 'o1002'")
    console["#namespaces button"].first.click()
    console["#table"].get_by_text("o1001").click()
    console.click("Commits")
    expect(console[".commits .counts"]).to_contain_text(["1 updated", "3 updated", "inserted"])
    console["[aria-label=Key]"].fill("o1002")
    expect(console[".commits .counts"]).to_contain_text(["1 deleted", "3 updated", "inserted"])


def test_merge_is_preselected(console, admin):
    admin.run("CREATE TABLE people (id int PRIMARY KEY, name text, seen int); INSERT INTO people VALUES (1, 'Ann', 0)")
    admin.run("UPDATE people SET name = 'wrong', seen = 1; UPDATE people SET seen = 2")
    console.press("Alt+t")
    console[".commits button"].nth(1).click()
    console.click("Undo")
    expect(console["dialog [aria-pressed=true]"]).to_have_text("Merge by cell")
    expect(console["dialog ins"]).to_have_text(["Ann"])
    expect(console[".conflicts"]).to_have_count(0)  # only DO NOTHING would skip the row
    console["dialog .primary"].click()
    expect(console["#toast"]).to_contain_text("undone")
    assert admin.query("SELECT * FROM people").rows == [[1, "Ann", 2]]


def test_the_user_filter_matches_only_that_user(console, admin):
    admin.run("CREATE TABLE visits (user_agent text); INSERT INTO visits (user_agent) VALUES ('admin')")
    for name in ("agent", "agent2"):
        admin.run(f"CREATE USER {name} PASSWORD 'a-long-password'; GRANT WRITE ON NAMESPACE visits TO {name}")
        Http(admin.port, basic(name, "a-long-password")).run(f"INSERT INTO visits VALUES ('{name}');" * 2)
    console.press("Alt+t")
    expect(console["datalist [value=agent2]"]).to_have_count(1)
    admin.run("DROP USER agent; DROP USER agent2")
    console["[aria-label=User]"].fill("o'brien")
    expect(console[".commits"]).to_have_text("No commits were found.")
    console["[aria-label=User]"].fill("agent")
    console.click("Undo these")
    console["dialog .primary"].click()
    expect(console["#toast"]).to_have_text("2 commits undone")
    assert admin.query("SELECT user_agent FROM visits ORDER BY 1").rows == [["admin"], ["agent2"], ["agent2"]]
