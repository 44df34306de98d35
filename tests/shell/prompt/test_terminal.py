"""Sessions on a pseudo-terminal."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path

import pexpect
import pytest
from kvql_shell.prompt.inline_syntax_help import syntax

from tests.servers import WAIT_S
from tests.shell.terminal import Terminal

Environ = Callable[..., dict[str, str]]


@pytest.mark.long
def test_a_typed_session(terminal: Callable[..., Terminal], tmp_path: Path) -> None:
    t = terminal(":memory:")
    t.wait_for('type "help"')
    t.wait_for("@main >")
    t.keys("PUT a 1\r")
    t.wait_for("1 pair put")
    t.keys("PUT a 2\r")
    t.wait_for("ERROR 23505")
    assert "            ^" in t.text()
    t.keys("PUT b\r'two\r")
    t.wait_for("... 'two")
    t.keys("lines'\r")
    t.wait_for("1 pair put")
    t.keys("SHOW DATA\r")
    t.wait_for("two\\nlines")
    t.wait_for("(2 rows)")
    t.keys("USE shop\rBEGIN\r")
    t.wait_for("@shop* >")
    t.keys("ROLLBACK\r")
    t.wait_for("transaction rolled back")
    t.control_d()
    assert t.leave() == 0
    history = tmp_path / ".local" / "state" / "kvql" / "history"
    assert "SHOW DATA" in history.read_text()
    assert history.stat().st_mode & 0o077 == 0


@pytest.mark.long
def test_completion_menu(terminal: Callable[..., Terminal]) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("PUT apple 1, apricot 2\r")
    t.wait_for("2 pairs put")
    t.keys("GET ap")
    t.wait_for("apricot  key")  # a line of the completion menu
    t.keys("\t\t")
    t.wait_for("> GET apricot")
    t.keys("\r\r")  # with several completions, the first Enter only closes the menu
    t.wait_for("(1 row)")
    t.keys("HAS apr")
    t.wait_for("apricot  key")
    t.keys("\t")
    t.wait_for("> HAS apricot")
    t.keys("\r")  # the only completion: Enter runs the entry
    t.wait_for("true")
    t.keys("DELETE ap")
    t.wait_for("apricot  key")
    t.keys("\x1b[B")
    t.wait_for("> DELETE apple")
    t.keys("\r")  # after an arrow key, Enter only closes the menu
    t.keys(", apricot\r")
    t.wait_for("(2 rows deleted)")


@pytest.mark.long
def test_a_quote_that_tab_has_closed(terminal: Callable[..., Terminal]) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("""PUT a {"city": "Ulm"}, b {"city": "Ulm"}\r""")
    t.wait_for("2 pairs put")
    t.keys("SELECT key WHERE city = 'U")
    t.wait_for("'Ulm'  ")
    t.keys("\t")
    t.wait_for("city = 'Ulm'")
    t.keys("';\r")  # the user types the quote too, without looking
    t.wait_for("(2 rows)")
    t.keys("PUT c 'open\r")
    t.wait_for("waiting for the closing '")
    t.keys("'\r")
    t.wait_for("1 pair put")


@pytest.mark.long
def test_the_last_line_shows_the_syntax_of_the_statement(terminal: Callable[..., Terminal]) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("dry run delete ")
    t.wait_for("\nDELETE k [, k2 …]   DELETE FROM ns [[AS] a]")
    t.keys("from main")
    t.wait_for("\nDELETE FROM ns [[AS] a]")
    t.keys("\x03")
    t.wait_for("@main >", times=2)
    assert "DELETE FROM ns" not in t.text()


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("selec", ""), ("get ", "GET k [, k2 …]"), ("PUT a 5; get ", "GET k [, k2 …]"), ("nonsense ", ""),
        ("select a, b from orders where to", "… [WHERE e] [GROUP BY e, … | ALL] [HAVING e] [WINDOW w AS (…"),
        ("explain select a from b order by ", "… [ORDER BY e [DESC], …] [LIMIT n] [OFFSET n]   SELECT … UN…"),
    ],
)  # fmt: skip
def test_the_syntax_begins_with_the_clause_that_the_user_types(text: str, shown: str) -> None:
    assert syntax(text, 60) == shown


@pytest.mark.long
def test_control_c_clears_the_line_and_cancels_the_statement(terminal: Callable[..., Terminal], tmp_path: Path) -> None:
    many = tmp_path / "many.kvql"
    many.write_text("".join(f"PUT k{i:06} {'x' * 60};\n" for i in range(60_000)))
    t = terminal("./store")
    t.wait_for("@main >")
    t.keys("GET nothing at all\x03")
    t.wait_for("@main >", times=2)
    t.keys("COUNT\r")
    t.wait_for("(1 row)")
    t.keys("exit\r")
    assert t.leave() == 0
    loaded = pexpect.run(
        f"{sys.executable} -m kvql_shell.main run {many} store", env=t.child.env, cwd=str(tmp_path), timeout=WAIT_S
    )
    assert b"60000 statements executed" in loaded
    t = terminal("store")
    t.wait_for("@main >")
    t.keys("\\format tsv\r")  # a table would show the first rows only
    t.wait_for("format: tsv")
    t.keys("SHOW DATA\r")
    t.wait_for_raw(b"k000100")
    t.keys("\x03")
    t.wait_for("\nERROR 57014")  # ^C is on a line of its own
    t.keys("COUNT\r")
    t.wait_for("60000")
    t.control_d()
    assert t.leave() == 0


@pytest.mark.long
def test_a_pasted_script(terminal: Callable[..., Terminal]) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    script = "".join(f"PUT key{i} {i};\n" for i in range(200)) + "COUNT;"
    t.keys(f"\x1b[200~{script}\x1b[201~")
    t.wait_for("COUNT;")
    t.keys("\r")
    t.wait_for("   200")
    assert len(t.raw) < 40 * len(script)
    t.keys("exit\r")
    assert t.leave() == 0


@pytest.mark.long
def test_a_folder_that_is_made(terminal: Callable[..., Terminal], tmp_path: Path) -> None:
    """The shell announces a new store, so that the user notices a typing error in the path."""
    t = terminal("./shop")
    t.wait_for("@main >")
    assert "NOTICE: ./shop does not exist yet; creating a new store there" in t.text()
    t.keys("exit\r")
    assert t.leave() == 0
    t = terminal("shop")
    t.wait_for("@main >")
    assert "NOTICE" not in t.text()
    t.keys("exit\r")
    assert t.leave() == 0


@pytest.mark.long
def test_the_end_of_a_watch_is_a_line_of_its_own(terminal: Callable[..., Terminal]) -> None:
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("WATCH main WITH INITIAL\r")
    t.wait_for("waiting for changes; press Ctrl-C to stop\n")
    t.wait_for("LIVE")
    t.keys("\x03")
    t.wait_for("\n(1 event)")
    t.keys("exit\r")
    assert t.leave() == 0


@pytest.mark.long
def test_no_colour(terminal: Callable[..., Terminal]) -> None:
    t = terminal(":memory:", NO_COLOR="1")
    t.wait_for("@main >")
    t.keys("PUT a (NULL); GET a; GET b\r")
    t.wait_for("ERROR 02000")
    assert b"\x1b[31m" not in t.raw
    assert b"\x1b[2mNULL" not in t.raw
    t.control_d()
    assert t.leave() == 0


@pytest.mark.long
def test_a_dumb_terminal(terminal: Callable[..., Terminal]) -> None:
    t = terminal(":memory:", TERM="dumb")
    t.wait_for("@main >")
    t.keys("PUT a\r1\rGET a;\r")
    t.wait_for("(1 row)")
    assert b"\x1b[" not in t.raw
    t.keys("\x03")
    t.keys("exit\r")
    assert t.leave() == 0


PAGER = """\
import os, signal, sys
signal.signal(signal.SIGINT, lambda *_: os.write(1, b"interrupted\\n") and os._exit(0))
print(len(sys.stdin.readlines()), "lines", flush=True)
while True:
    signal.pause()
"""


@pytest.mark.long
def test_control_c_in_the_pager_does_not_end_the_shell(terminal: Callable[..., Terminal], tmp_path: Path) -> None:
    pager = tmp_path / "pager.py"
    pager.write_text(PAGER)
    t = terminal(":memory:", PAGER=f"{sys.executable} {pager}")
    t.wait_for("@main >")
    pairs = ", ".join(f"key{i:03} {i}" for i in range(100))
    t.keys(f"\x1b[200~PUT {pairs}\x1b[201~\r")
    t.wait_for("100 pairs put")
    t.keys("SHOW DATA\r")
    t.wait_for("(35 of 100 rows)  \\last shows them all")
    t.keys("\\last\r")
    t.wait_for("103 lines")
    t.keys("\x03")
    t.wait_for("interrupted")
    t.keys("COUNT\r")
    t.wait_for("(1 row)")
    t.keys("exit\r")
    assert t.leave() == 0


@pytest.mark.long
def test_an_error_in_a_long_line(terminal: Callable[..., Terminal]) -> None:
    """The terminal never wraps the line with the mistake, so that the caret stands below the right word."""
    t = terminal(":memory:")
    t.wait_for("@main >")
    t.keys("SELECT city, count(*) AS n, sum(total) AS turnover, avg(total) AS mean form orders WHERE total > 500\r")
    t.wait_for("HINT: did you mean FROM?")
    line, caret = t.text()[t.text().index("LINE 1: ...") :].split("\n")[:2]
    assert line[caret.index("^") : caret.rindex("^") + 1] == "form"
