// The review page: shows each account's budget and unreviewed commits, with buttons to accept, undo and stop.
//
// An account may keep writing during a review. The page therefore never refreshes on a timer, and each button's
// statement names the revisions that were on the page when the button was drawn.

import { commit, query, rows } from "../base/api.js";
import { byId, dialog, el, fill, latest, message, toast } from "../base/dom.js";
import { store } from "../base/store.js";
import { literal, numberOf } from "../base/values.js";
import { counted, duration, number, quoted } from "../base/words.js";
import { CommitDiff } from "./diff.js";
import { commitOf, tableCounts } from "./timeline.js";
import { undo } from "./undo.js";

const PAGE = 20;
const BUDGETS = `SELECT usename, can_login, max_unreviewed_rows, unreviewed_rows, unreviewed_commits,
  oldest_revision, newest_revision, extract(epoch FROM oldest_age)
FROM pg_catalog.pg_user_budgets ORDER BY usename`;
/** The errors from a foreign store such as Redis, which has no budgets. */
const UNSUPPORTED = ["0A000", "3F000", "42P01"];
const CHANGES_CANCEL_OUT = "changes_cancel_out";

const view = byId("view-review");
const reload = latest();
let cards = [];

export const showReview = () => load(new Map());

/** Reads everything again, but keeps the loaded commits, the expanded diffs and the scroll positions. */
async function refreshInPlace() {
  const top = view.scrollTop;
  await load(new Map(cards.map((card) => [card.name, card.place])));
  view.scrollTop = top;
}

/** `places` has the earlier `AccountCard.place` of some accounts. */
async function load(places) {
  const signal = reload();
  view.setAttribute("aria-busy", true);
  cards = [];
  let content;
  try {
    // the diffs need to know the tables that an account has created since the page was loaded
    const [accounts] = await Promise.all([readAccounts(signal), store.written()]);
    // an account can see its own work, but a limited user can't manage users
    const canManage = !accounts.some(({ name }) => name === store.about?.user);
    cards = accounts.map((account) => new AccountCard(account, canManage, signal));
    content = cards.length ? cards.map((card) => card.element) : introduction();
  } catch (error) {
    content = message(error);
  }
  if (signal.aborted) return;
  const refresh = el("button", { onclick: showReview }, "Refresh");
  fill(view, el("div.card.bar", el("span.muted", "Unreviewed changes, oldest first"), refresh), content);
  // the cards are already visible, so you can stop an account without waiting for its diffs
  await Promise.all(cards.map((card) => card.loadPage(places.get(card.name))));
  if (!signal.aborted) view.setAttribute("aria-busy", false);
}

async function readAccounts(signal) {
  try {
    const found = await rows(BUDGETS, { signal });
    return found.map(([name, canLogin, ...figures]) => {
      const [budget, used, commitCount, oldest, newest, ageSeconds] = figures.map(numberOf);
      return { name, canLogin, budget, used, commitCount, oldest, newest, ageSeconds };
    });
  } catch (error) {
    if (UNSUPPORTED.includes(error.sqlstate)) return [];
    throw error;
  }
}

function introduction() {
  return el(
    "div.card.empty",
    el("b", "No accounts to review"),
    el("p", "On a KVQL server, administrators can review any account that has a budget. To set one, run:"),
    el("code", "ALTER USER agent SET (max_unreviewed_rows = 1000);"),
  );
}

class AccountCard {
  #account;
  #canManage;
  #signal;
  /** The commits on the page, oldest first. */
  #commits = [];
  #hasMore;
  /** The server's notices about the account's history, such as a warning that some of it has been lost. */
  #notices = [];
  /** The server's notice if some of the changes on the page cancel out. */
  #reversals = [];
  #header = el("div.bar");
  #messages = el("div");
  #list = el("ol", { tabindex: 0, "aria-label": "Unreviewed commits, oldest first" });
  #footer = el("div.bar");

  constructor(account, canManage, signal) {
    this.#account = account;
    this.#canManage = canManage;
    this.#signal = signal;
    this.#hasMore = account.commitCount > 0;
    const parts = [this.#header, this.#messages, this.#list, this.#footer];
    this.element = el("section.card.account", { "aria-label": `Account ${account.name}` }, parts);
    this.#drawHeader();
  }

  get name() {
    return this.#account.name;
  }

  /** What the user has loaded and scrolled to. */
  get place() {
    return {
      scales: new Map(this.#commits.map(({ revision, diff }) => [revision, diff.scale])),
      top: this.#list.scrollTop,
    };
  }

  /** Adds the next commits to the card. If that fails, the card shows the error and still offers to stop the account. */
  async loadPage(place) {
    fill(this.#footer, el("span.muted", "Loading…"));
    let failure = null;
    try {
      if (this.#hasMore) await this.#appendCommits(place?.scales ?? new Map());
    } catch (error) {
      failure = message(error);
    }
    fill(this.#messages, this.#warnings(), failure);
    this.#drawHeader();
    this.#drawFooter();
    if (place) this.#list.scrollTop = place.top;
  }

  #condition(first, last) {
    return `user = ${literal(this.#account.name)} AND unreviewed() AND revision >= ${first} AND revision <= ${last}`;
  }

  async #appendCommits(scales) {
    const signal = this.#signal;
    const previous = this.#commits.at(-1);
    const first = previous ? previous.revision + 1 : this.#account.oldest;
    // the list doubles each time, so a long run takes only a few clicks to load
    const size = Math.max(PAGE, this.#commits.length, scales.size);
    const history = `SHOW HISTORY VERBOSE WHERE ${this.#condition(first, this.#account.newest)}`;
    const [found] = await query(`SELECT * FROM (${history}) AS h ORDER BY revision LIMIT ${size + 1}`, { signal });
    const commits = found.rows.slice(0, size).map(commitOf);
    const select = (state) => (commits.length ? this.#revisionsWhere(state, first, commits.at(-1).revision) : []);
    const [undone, partlyUndone] = await Promise.all([select("undone()"), select("partly_undone()")]);
    for (const one of commits) {
      one.isUndone = undone.includes(one.revision);
      one.isPartlyUndone = partlyUndone.includes(one.revision);
      one.diff = new CommitDiff(one.revision);
      await one.diff.load(signal, scales.get(one.revision));
    }
    if (commits.length) this.#reversals = await this.#findReversals(commits.at(-1).revision);
    // the first query covers all the commits, so later pages would only repeat its notices
    if (!previous) this.#notices = found.notices ?? [];
    this.#hasMore = found.rows.length > size;
    this.#commits.push(...commits);
    this.#list.append(...commits.map((commit) => this.#item(commit)));
  }

  async #revisionsWhere(state, first, last) {
    const text = `SHOW HISTORY WHERE ${this.#condition(first, last)} AND ${state}`;
    return (await rows(text, { signal: this.#signal })).map(([revision]) => revision);
  }

  /** Asks for the combined diff of the commits up to `last`, because only that reports changes which cancel out. */
  async #findReversals(last) {
    const diff = `SHOW DIFF VERBOSE REVISION WHERE ${this.#condition(this.#account.oldest, last)}`;
    try {
      const [{ notices = [] }] = await query(`SELECT count(*) FROM (${diff}) AS d`, { signal: this.#signal });
      const hint = "Other applications may have used the values in the meantime.";
      return notices.filter(({ reason }) => reason === CHANGES_CANCEL_OUT).map((notice) => ({ ...notice, hint }));
    } catch (error) {
      return [{ message: "The page couldn't check for changes that cancel out.", hint: error.message }];
    }
  }

  #warnings() {
    return [...this.#notices, ...this.#reversals].map((notice) => message(notice, "notice"));
  }

  #drawHeader() {
    const { name, canLogin, budget, used, commitCount, ageSeconds } = this.#account;
    const age = commitCount > 0 && ` · oldest commit ${duration(Math.max(1, Math.round(ageSeconds)))} ago`;
    fill(
      this.#header,
      el("h2.cut", name),
      !canLogin && el("span.badge.removed", "STOPPED"),
      el("meter", { value: used, max: budget, high: budget * 0.8, "aria-label": "Budget used" }),
      el("span.muted.budget", `${number(used)} of ${counted(budget, "row")} used`, age),
      this.#canManage && this.#buttons(),
    );
  }

  #buttons() {
    const { canLogin, newest } = this.#account;
    const pending = this.#commits.filter((commit) => !commit.isUndone);
    // commits that have left the history can't be listed, but they use up the budget until they are accepted
    const last = this.#hasMore ? this.#commits.at(-1)?.revision : newest;
    return [
      el("button.primary", { disabled: !last, onclick: () => this.#accept(last) }, "Accept shown…"),
      el("button", { disabled: !pending.length, onclick: () => this.#undoShown(pending) }, "Undo shown…"),
      canLogin
        ? el("button.danger", { onclick: () => this.#stop() }, "Stop account…")
        : el("button", { onclick: () => this.#allowLogin() }, "Allow login…"),
    ];
  }

  #drawFooter() {
    const { commitCount } = this.#account;
    const progress = `Showing ${number(this.#commits.length)} of ${counted(commitCount, "unreviewed commit")}`;
    fill(
      this.#footer,
      el("span.muted", commitCount ? progress : "There is nothing to review."),
      this.#hasMore && el("button", { onclick: () => this.loadPage() }, "Show newer commits"),
    );
  }

  #item(commit) {
    const { revision, time, application, statements, comment, tables, isUndone, isPartlyUndone, diff } = commit;
    const title = el(
      "div.bar",
      el("h3", `Revision ${revision}`),
      isUndone && el("span.badge.defined.undone", "UNDONE"),
      isPartlyUndone && el("span.badge.changed.partly-undone", "PARTLY UNDONE"),
      el("span.muted.cut", time, application && ` · ${application}`),
      this.#canManage && [
        el("button", { onclick: () => this.#accept(revision) }, "Accept up to here…"),
        el("button", { disabled: isUndone, onclick: () => this.#undo([commit]) }, "Undo this…"),
      ],
    );
    const summary = [statements && el("code", statements), comment && el("span.muted", `“${comment}”`)];
    return el("li", title, el("div.about", summary, tableCounts(tables)), diff.element);
  }

  #accept(last) {
    const commits = this.#commits.filter(({ revision }) => revision <= last);
    const incomplete = commits.filter(({ diff }) => !diff.isComplete).length;
    const caution = { message: `The page doesn't show the whole diff of ${counted(incomplete, "commit")}.` };
    const what = commits.length ? counted(commits.length, "commit") : "the lost commits";
    this.#alterUser(`ACCEPT CHANGES UNTIL REVISION ${last}`, `Accept ${what} by`, "Accept", "Changes accepted", [
      el("p", "Accepted commits no longer count towards the budget. Any that you have undone stay undone."),
      incomplete > 0 && message(caution, "notice"),
      this.#warnings(),
    ]);
  }

  #undoShown(commits) {
    const caution = this.#hasMore && {
      message: "The account has newer commits that aren't on the page, and they won't be undone.",
      hint: "To include them, cancel and click “Show newer commits”.",
    };
    this.#undo(commits, caution);
  }

  #undo(commits, caution) {
    const condition = this.#condition(commits[0].revision, commits.at(-1).revision);
    const what = `${counted(commits.length, "commit")} by ${this.#account.name}`;
    undo(what, `RESTORE REVISION WHERE ${condition}`, refreshInPlace, caution);
  }

  #stop() {
    const effect = el("p", "This ends the account's sessions and rejects its logins. Its commits aren't undone.");
    this.#alterUser("NOLOGIN", "Stop", "Stop", "Account stopped", effect);
  }

  #allowLogin() {
    const effect = el("p", "The account will be able to log in again and use the rest of its budget.");
    this.#alterUser("LOGIN", "Allow login for", "Allow", "Login allowed", effect);
  }

  /** Asks for confirmation, runs ALTER USER with a clause, and reloads the page. */
  #alterUser(clause, title, buttonLabel, successText, explanation) {
    const { name } = this.#account;
    const statement = `ALTER USER ${quoted(name)} ${clause}`;
    const content = el("div.content", el("pre.statement", statement), explanation);
    const apply = el("button.primary", { onclick: run }, buttonLabel);
    const cancel = el("button", { autofocus: true, onclick: () => made.close() }, "Cancel ", el("kbd", "Esc"));
    const bar = el("div.bar", el("span.muted", "Nothing has changed yet."), cancel, apply);
    const made = dialog("dialog", `${title} ${name}`, content, bar);

    async function run() {
      apply.disabled = true;
      try {
        await commit(statement);
      } catch (error) {
        fill(content, message(error));
        if (!made.open) toast(error.message);
        return;
      }
      made.close();
      toast(successText);
      await showReview();
    }
  }
}
