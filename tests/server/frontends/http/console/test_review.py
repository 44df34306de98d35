"""The review page: see an account's unreviewed commits, then accept them, undo them or stop the account."""

import pytest
from playwright.sync_api import expect

from tests.server.frontends.http.client import Http, basic
from tests.server.frontends.http.ui import Ui

pytestmark = pytest.mark.long
PASSWORD = "a-long-password"


@pytest.fixture
def create_account(admin):
    """Return a function that creates an account with a budget, and returns its client."""
    admin.run("CREATE TABLE stock (id int PRIMARY KEY, n int, note text)")
    admin.run("INSERT INTO stock SELECT id, 0, '' FROM generate_series(1, 150) AS id")
    names = []

    def create(name):
        admin.run(f"""CREATE USER "{name}" PASSWORD '{PASSWORD}'; GRANT WRITE ON NAMESPACE stock TO "{name}" """)
        admin.run(f'GRANT CREATE ON SCHEMA public TO "{name}"')
        admin.run(f'ALTER USER "{name}" SET (max_unreviewed_rows = 500)')
        names.append(name)
        return Http(admin.port, basic(name, PASSWORD))

    yield create
    for name in names:
        admin.run(f'DROP USER "{name}"')


@pytest.fixture
def agent(create_account):
    return create_account("agent")


def update(client, *ids):
    client.run(";".join(f"UPDATE stock SET n = {one} WHERE id = {one}" for one in ids))


def changed(admin):
    return [one for (one,) in admin.query("SELECT id FROM stock WHERE n > 0 ORDER BY id").rows]


def confirm(console):
    console["dialog .primary"].click()
    expect(console["dialog"]).to_have_count(0)


@pytest.mark.guarantee("write-budgets")
def test_accept_leaves_out_commits_that_were_not_shown(console, agent):
    update(agent, *range(1, 23))
    console.press("Alt+a")
    expect(console[".diff ins"]).to_have_text([str(one) for one in range(1, 21)])
    expect(console[".budget"]).to_contain_text("22 of 500 rows used")
    console.click("Accept shown")
    confirm(console)
    expect(console[".diff ins"]).to_have_text(["21", "22"])
    update(agent, 23, 24)
    console.click("Accept shown")
    confirm(console)
    expect(console[".diff ins"]).to_have_text(["23", "24"])
    console["text=Accept up to here"].first.click()
    confirm(console)
    expect(console[".diff ins"]).to_have_text(["24"])


@pytest.mark.guarantee("write-budgets")
def test_undo_leaves_out_commits_that_were_not_shown(console, admin, agent):
    update(agent, 1)
    update(admin, 100)
    update(agent, *range(2, 23))
    console.press("Alt+a")
    console.click("Undo shown")
    expect(console["dialog"]).to_contain_text("newer commits that aren't on the page")
    confirm(console)
    expect(console[".undone"]).to_have_count(20)
    expect(console["text=Undo shown"]).to_be_disabled()
    expect(console[".budget"]).to_contain_text("22 of 500")
    assert changed(admin) == [21, 22, 100]
    console.click("Show newer")
    expect(console[".account li"]).to_have_count(22)
    update(agent, 23)
    console.click("Undo shown")
    confirm(console)
    assert changed(admin) == [23, 100]


def test_undo_keeps_what_was_accepted_or_redone_in_the_meantime(console, admin, agent):
    update(agent, 1, 2, 3)
    console.press("Alt+a")
    console["text=Undo this"].nth(1).click()
    confirm(console)
    expect(console[".undone"]).to_have_count(1)
    assert changed(admin) == [1, 3]
    update(admin, 2)
    [[oldest]] = admin.query("SELECT oldest_revision FROM pg_user_budgets").rows
    admin.run(f"ALTER USER agent ACCEPT CHANGES UNTIL REVISION {oldest}")
    console.click("Undo shown")
    confirm(console)
    assert changed(admin) == [1, 2]


def test_one_account_is_stopped_and_allowed_back(console, agent, create_account):
    job = create_account("night-job")
    console.press("Alt+a")
    expect(console[".account h2"]).to_have_text(["agent", "night-job"])
    expect(console["text=Accept shown"].last).to_be_disabled()
    console["text=Stop account"].last.click()
    confirm(console)
    expect(console[".account"].last).to_contain_text("STOPPED")
    assert job.send("POST", "/v1/login").status == 401
    update(agent, 1)
    console.click("Allow login")
    confirm(console)
    assert job.send("POST", "/v1/login").status == 200


def test_a_shortened_diff_is_pointed_out_and_can_be_expanded(console, agent):
    note = "<b>x</b>" * 50
    agent.run(f"UPDATE stock SET n = 1; UPDATE stock SET note = '{note}' WHERE id = 1")
    console.press("Alt+a")
    console.click("Accept shown")
    expect(console["dialog"]).to_contain_text("doesn't show the whole diff of 2 commits")
    console.press("Escape")
    console["text=Show more of this diff"].last.click()
    expect(console[".diff ins"].last).to_have_text(note)
    console["text=Show more of this diff"].first.click()
    expect(console[".diff ins"]).to_have_count(151)
    console.click("Accept shown")
    expect(console["dialog"]).not_to_contain_text("whole diff")


def test_the_differing_parts_of_a_long_text_are_shown(console, admin, agent):
    old = " ".join(f"word{number}" for number in range(1000))
    new = old.replace("word500 ", "<i>changed</i> ") + " 😀"
    admin.run("UPDATE stock SET note = ? WHERE id = 1", params=[old])
    agent.run("UPDATE stock SET note = ? WHERE id = 1", params=[new])
    console.press("Alt+a")
    expect(console[".diff del mark"]).to_have_text(["word500"])
    expect(console[".diff ins mark"]).to_have_text(["<i>changed</i>", "😀"])
    assert len(console[".diff ins"].inner_text()) < 200
    console.click("Accept shown")
    expect(console["dialog"]).not_to_contain_text("whole diff")


def test_white_space_stays_visible(console, admin, agent):
    admin.run("UPDATE stock SET note = CASE id WHEN 1 THEN ? ELSE 'a b' END", params=["a:\n  b: 1\n  c: 2"])
    agent.run(
        "UPDATE stock SET note = CASE id WHEN 1 THEN ? ELSE ? END WHERE id < 3", params=["a:\n  b: 1\nc: 2", "a\xa0b"]
    )
    console.press("Alt+a")
    expect(console[".diff ins"]).to_have_count(2)
    assert console[".diff del"].all_inner_texts() == ["a:↵\n  b: 1↵\n  c: 2", "a b"]
    assert console[".diff ins"].all_inner_texts() == ["a:↵\n  b: 1↵\nc: 2", "a\\u00a0b"]
    assert console[".diff del .spaces"].all_inner_texts() == ["  ", " "]


def test_rows_are_identified_by_their_primary_keys(console, admin, agent):
    admin.run("""CREATE TABLE lines (n int, sku text, product text, count int, PRIMARY KEY (n, sku));
        INSERT INTO lines VALUES (7, 'x/y:z', '<b>tea</b>', 1), (8, 'a', 'cup', 1);
        GRANT WRITE ON NAMESPACE lines TO agent""")
    agent.run("UPDATE lines SET count = 2 WHERE n = 7; DELETE FROM lines")
    console.press("Alt+a")
    expect(console[".diff .key"]).to_have_text(["(n, sku)=(7, x/y:z)", "(n, sku)=(7, x/y:z)", "(n, sku)=(8, a)"])
    expect(console[".diff .label"]).to_have_text(["<b>tea</b>", "<b>tea</b>", "cup"])


def test_the_members_of_new_and_deleted_collections_are_shown(console, agent):
    agent.run(
        """CREATE NAMESPACE work; USE work; PUSH 'it''s' {"task": "refund"}, 'last'; DELETE 'it''s';
        INSERT INTO MEMBERS OF work (key, member, score) VALUES ('board', 'ann', 12);
        PUSH long """
        + ", ".join(map(str, range(150)))
    )
    console.press("Alt+a")
    diffs = console[".diff"]
    members = ['{"collection": "list", "size": 2}', '{"task": "refund"}', "last"]
    expect(diffs.nth(1).locator("ins")).to_have_text(members)
    expect(diffs.nth(2).locator("del")).to_have_text(members)
    expect(diffs.nth(3).locator(".difference").last).to_have_text("ann12")
    expect(console[".diff .notice"]).to_have_count(0)
    console.click("Accept shown")
    expect(console["dialog"]).to_contain_text("doesn't show the whole diff of 1 commit")
    console.press("Escape")
    console.click("Show more of this diff")
    expect(diffs.nth(4).locator("ins")).to_have_count(151)
    agent.run("DROP NAMESPACE work")


def test_changes_that_cancel_out_are_reported(console, agent):
    update(agent, 1, 2)
    console.press("Alt+a")
    expect(console[".diff ins"]).to_have_text(["1", "2"])
    expect(console[".account .notice"]).to_have_count(0)
    agent.run("UPDATE stock SET n = 0 WHERE id = 1")
    console.click("Refresh")
    expect(console[".account .notice"]).to_contain_text("some changes cancel out")
    console.click("Accept shown")
    expect(console["dialog"]).to_contain_text("reverses a change to stock")


def test_definitions_expiry_times_and_dropped_tables_are_shown(console, agent):
    agent.run("CREATE NAMESPACE notes; USE notes; PUT k 'hello' TTL 1h; DROP NAMESPACE notes")
    console.press("Alt+a")
    expect(console[".diff"]).to_contain_text(["CREATE", "key.expires_at", "DROP"])


def test_lost_commits_can_be_accepted_after_a_warning(console, admin, agent):
    update(agent, 1)
    admin.run("DROP NAMESPACE stock PURGE")
    console.press("Alt+a")
    expect(console[".account"]).to_contain_text("the history no longer contains some changes from 1 unreviewed commit")
    console.click("Accept shown")
    expect(console["dialog"]).to_contain_text("the history no longer contains")
    confirm(console)
    expect(console[".account"]).to_contain_text("There is nothing to review.")


def test_an_account_sees_only_its_own_work(open_console, admin, agent, create_account):
    update(create_account("importer"), 1)
    update(agent, 2)
    console = open_console(admin.port, None, viewport={"width": 400, "height": 800})
    console.log_in("agent", PASSWORD).ready().press("Alt+a")
    expect(console[".diff ins"]).to_have_text(["2"])
    expect(console[".account button"]).to_have_count(0)
    assert console.page.evaluate("document.documentElement.scrollWidth") == 400


def test_a_store_without_users_explains_the_page(open_console):
    with Ui(":memory:") as ui:
        console = open_console(ui.link()).ready()
        console.press("Alt+a")
        expect(console["#view-review"]).to_contain_text("No accounts to review")


def test_undoing_one_commit_does_not_mention_the_commits_on_later_pages(console, agent):
    update(agent, *range(1, 23))
    console.press("Alt+a")
    console["text=Undo this"].first.click()
    expect(console["dialog"]).to_contain_text("1 change")
    expect(console["dialog"]).not_to_contain_text("newer commits")


def test_a_partial_undo_is_not_announced_as_complete(console, admin, agent):
    agent.run("UPDATE stock SET n = 1 WHERE id <= 2")
    update(admin, 2)
    console.press("Alt+a")
    console.click("Undo shown")
    confirm(console)
    expect(console["#toast"]).to_have_text("1 commit by agent partly undone")
    assert changed(admin) == [2]


def test_an_undo_keeps_the_place_and_marks_a_partly_undone_commit(console, admin, agent):
    update(agent, *range(1, 23))
    agent.run("UPDATE stock SET n = -1 WHERE id > 30")
    admin.run("UPDATE stock SET n = 7 WHERE id = 31")
    console.press("Alt+a")
    console.click("Show newer commits")
    console.click("Show more of this diff")
    expect(console[".diff ins"]).to_have_count(22 + 120)
    console["text=Undo this"].last.click()
    confirm(console)
    expect(console[".partly-undone"]).to_be_in_viewport()
    expect(console[".diff ins"]).to_have_count(22 + 120)
