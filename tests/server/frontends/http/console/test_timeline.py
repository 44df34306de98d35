"""The timeline: find a commit, see its rows, and undo it."""

import pytest
from playwright.sync_api import expect

pytestmark = pytest.mark.long
MISTAKE = "UPDATE orders SET total = 0 WHERE key <= 'o1003' COMMENT 'Friday'"
TOTALS = "SELECT total FROM orders WHERE key <= 'o1003'"


def test_a_commit_is_found_and_undone(console, admin):
    before = admin.query(TOTALS).rows
    admin.run(MISTAKE)
    admin.run(";".join(f"PUT k{number} 1" for number in range(60)), namespace="other")
    console.press("Alt+t")
    console.click("Show older")
    expect(console[".commits li"]).to_have_count(62)
    console["[aria-label='Kind of change']"].select_option("Definitions")
    expect(console[".commits li"]).to_have_count(2)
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
