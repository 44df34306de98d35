"""Each key of the prompt in each state of the editor, on a pseudo-terminal."""

from __future__ import annotations

import pytest

from tests.shell.terminal import Terminal

ENTER, ALT_ENTER, TAB, UP, DOWN, LEFT = "\r", "\x1b\r", "\t", "\x1b[A", "\x1b[B", "\x1b[D"
LINE_BREAK, SEARCH, CANCEL, ABORT, MARK, END = "\x0f", "\x12", "\x03", "\x07", "\x00", "\x1b[F"
ESCAPE, SHIFT_LEFT = "\x1b", "\x1b[1;2D"
HISTORY = ["PUT apple 1, apricot 2", "SELECT 400 + 11 AS pear;", "SELECT abs(-322) AS peach;", "SELECT 'it''s' AS b;"]


def paste(text):
    return f"\x1b[200~{text}\x1b[201~"


class Shows(str):
    """A step that waits until the screen shows this text."""


MENU = ["GET ap", Shows("apricot  key")]
CHOICE = [*MENU, DOWN, Shows("> GET apple")]
TWO_LINES = ["SELECT 1 +", ENTER, "2"]

# Each case has its steps, and the entry that must be the first to run.
BOTH = {
    "entry: Enter": (["SELECT 1", ENTER], "SELECT 1"),
    "entry: Ctrl-O": (["SELECT 1", LINE_BREAK, "+ 2", ENTER], "SELECT 1\n+ 2"),
    "entry: Ctrl-O in the middle": (["SELECT 1+2;", LEFT * 3, LINE_BREAK, ENTER], "SELECT 1\n+2;"),
    "recalled entry: Ctrl-O": ([UP, LINE_BREAK, "GET apple", ENTER], HISTORY[3] + "\nGET apple"),
    "two lines: Enter": ([*TWO_LINES, ENTER], "SELECT 1 +\n2"),
    "two lines: Ctrl-O": ([*TWO_LINES, LINE_BREAK, "+ 3", ENTER], "SELECT 1 +\n2\n+ 3"),
    "two lines: Up": ([*TWO_LINES, UP, END, " 5 +", ENTER], "SELECT 1 + 5 +\n2"),
    "two lines: Tab": (["SELECT 1 +", ENTER, TAB, "2", ENTER], "SELECT 1 +\n\t2"),
    "two lines: Ctrl-C": ([*TWO_LINES, CANCEL, "SELECT 3", ENTER], "SELECT 3"),
    "search: Enter": ([SEARCH, "400", ENTER, ENTER], HISTORY[1]),
    "search: Enter after an open bracket": ([SEARCH, "abs(", ENTER, ENTER], HISTORY[2]),
    "search: Ctrl-R": ([SEARCH, "AS pe", SEARCH, SEARCH, ENTER, ENTER], HISTORY[1]),
    "search: a quote": ([SEARCH, "t''s", ENTER, ENTER], HISTORY[3]),
    "search: a paste": ([SEARCH, paste("400"), ENTER, ENTER], HISTORY[1]),
    "search: Ctrl-O": ([SEARCH, "400", LINE_BREAK, "GET apple", ENTER], HISTORY[1] + "\nGET apple"),
    "search: Ctrl-G": (["SELECT 7", SEARCH, "400", ABORT, ENTER], "SELECT 7"),
    "menu: Enter": ([*MENU, ENTER], "GET ap"),
    "menu: Up": ([*MENU, UP, ENTER], HISTORY[3]),
    "menu: Ctrl-O": ([*MENU, LINE_BREAK, ", b", ENTER], "GET ap\n, b"),
    "menu: Ctrl-R": ([*MENU, SEARCH, "400", ENTER, ENTER], HISTORY[1]),
    "choice: Enter": ([*CHOICE, ENTER, ", b", ENTER], "GET apple, b"),
    "choice: Tab": ([*CHOICE, TAB, ENTER, ENTER], "GET apricot"),
    "choice: Ctrl-O": ([*CHOICE, LINE_BREAK, ", b", ENTER], "GET apple\n, b"),
}
EMACS = {
    "entry: Alt-Enter": (["PUT a", ALT_ENTER], "PUT a"),
    "search: Up": ([SEARCH, "AS pe", UP, UP, ENTER, ENTER], HISTORY[1]),
    "search: End": ([SEARCH, "400", END, " GET apple", ENTER], HISTORY[1] + " GET apple"),
    "search: Ctrl-E": ([SEARCH, "400", "\x05", " GET apple", ENTER], HISTORY[1] + " GET apple"),
    "search: Left": ([SEARCH, "400", LEFT, " 1 +", ENTER], "SELECT 1 + 400 + 11 AS pear;"),
    "search: Alt-Enter": ([SEARCH, "400", ALT_ENTER], HISTORY[1]),
    "selection: Enter": (["SELECT 12", SHIFT_LEFT, ENTER], "SELECT 12"),
    "selection: Ctrl-O": (["SELECT 1 +2", SHIFT_LEFT * 2, LINE_BREAK, ENTER], "SELECT 1 \n+2"),
    "selection: a quote": (["SELECT 'ab", SHIFT_LEFT, "'", ENTER], "SELECT 'a'"),
    "selection: a paste": (["SELECT 12", SHIFT_LEFT, paste("3"), ENTER], "SELECT 13"),
    "selection: Up": ([*TWO_LINES, SHIFT_LEFT, UP, " ", ENTER], " SELECT 1 +\n2"),
    "region: Enter": (["SELECT 12", MARK, LEFT, ENTER], "SELECT 12"),
}
VI = {
    "commands: Enter": (["SELECT 12", ESCAPE, "0", ENTER], "SELECT 12"),
    "commands: Enter without ;": (["DELETE FROM ab", ESCAPE, ENTER, ";", ENTER], "DELETE FROM ab\n;"),
    "commands: Ctrl-O": (["SELECT 12", ESCAPE, "0", LINE_BREAK, "+ 3", ENTER], "SELECT 12\n+ 3"),
    "commands: Up": ([ESCAPE, "0", UP, ENTER], HISTORY[3]),
    "commands: search": ([ESCAPE, "/400", ENTER, ENTER], HISTORY[1]),
    "replacing one: a quote": (["SELECT 'ab", ESCAPE, "r'", ENTER], "SELECT 'a'"),
    "replacing: a quote": (["SELECT 'ab", ESCAPE, "R'", ENTER], "SELECT 'a'"),
    "after an operator: Enter": (["SELECT 12", ESCAPE, "d", ENTER, ESCAPE, "A3", ENTER], "SELECT 123"),
    "selection: Enter": (["SELECT 12", ESCAPE, "V", ENTER], "SELECT 12"),
}  # fmt: skip
CASES = [("emacs", name, case) for name, case in (BOTH | EMACS).items()]
CASES += [("vi", name, case) for name, case in (BOTH | VI).items()]


def stored(entry):
    """Return an entry as the history file has it."""
    return "".join(f"+{line}\n" for line in entry.split("\n"))


@pytest.mark.long
@pytest.mark.parametrize(("mode", "name", "case"), CASES, ids=[f"{mode}, {name}" for mode, name, _ in CASES])
def test_key_in_state(terminal, tmp_path, mode, name, case):
    steps, entry = case
    history, config = tmp_path / "history", tmp_path / "config.toml"
    earlier = "".join(f"\n#\n{stored(one)}" for one in HISTORY[:-1])
    history.write_text(earlier)
    config.write_text(f'editing_mode = "{mode}"\n')
    t: Terminal = terminal(":memory:", KVQL_HISTORY=str(history), KVQL_CONFIG=str(config))
    t.wait_for("@main >")
    for prompts, statement in enumerate((HISTORY[0], HISTORY[3]), 2):
        t.keys(paste(statement) + ENTER)
        t.wait_for("@main >", prompts)
    t.keys("x")  # the editor loads the history in the background, before it shows this key
    t.wait_for("@main > x")
    t.keys("\x7f")
    before = history.read_text()
    for step in steps:
        if isinstance(step, Shows):
            t.wait_for(step)
        else:
            t.keys(step)
    t.keys(paste("SELECT 20 + 22 AS the_end;") + ENTER)
    t.wait_for("      42")
    first = history.read_text().removeprefix(before).split("\n\n#")[0]
    if entry == HISTORY[3]:  # the history stores no entry twice in a row
        assert t.text().count(" it's\n") == 2
    else:
        assert first.partition("\n+")[2].rstrip("\n") == stored(entry)[1:].rstrip("\n")
