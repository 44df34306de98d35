"""Completion and colours at the prompt."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest
from kvql_shell.prompt.completion import KvqlCompleter
from kvql_shell.prompt.fields import Field, fields
from kvql_shell.prompt.highlight import Highlighter
from prompt_toolkit.completion import CompleteEvent
from prompt_toolkit.document import Document

KEYS = ("apple", "apricot", "two words", "127.0.0.1", "from", "it's", "evil\x1b[31m")


class Known:
    """Names for completion, without a server."""

    def kind(self, name: str) -> str:
        return "namespace"

    def namespaces(self) -> list[str]:
        return ["shop", "main", "other"]

    def parts(self, table: str, kind: str) -> list[str]:
        return [f"{table}_{kind}"]

    def foreign_keys(self, table: str) -> list[Any]:
        return []

    def users(self) -> list[str]:
        return ["ann", "bob@example.com"]

    def keys(self, prefix: str, namespace: str | None = None) -> list[str]:
        return [k for k in ("order-1", "order-2") if namespace == "orders"] or [k for k in KEYS if k.startswith(prefix)]

    def fields(self, namespace: str | None, outer: Sequence[str] = ()) -> list[Field]:
        if outer:
            return [Field(f"{'_'.join(outer)}_name", "text", ())]
        if namespace == "orders":
            return [Field("customer", "text in 100 %: 'Bob' 60 %", ("'Bob'",)), Field("total", "integer in 9 %", ())]
        if namespace == "sheet":
            return [Field(name, "text in 100 %", ()) for name in ("First Name", "value.key", "Value", "a.b")]
        return [Field("color", "text in 100 %", ())]


def completions(text: str) -> list[tuple[str, str]]:
    """Return the text after each offered completion, and the kind of the completion."""
    document = Document(text)
    found = KvqlCompleter(Known()).get_completions(document, CompleteEvent(completion_requested=True))
    return [(text[: len(text) + c.start_position] + c.text, c.display_meta_text) for c in found]


def test_statements_at_the_start() -> None:
    words = {text for text, _ in completions("")}
    assert {"PUT", "GET", "SHOW", "SELECT", "BEGIN", "USE"} <= words


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("sh", "show"),
        ("ALTER TABLE shop DROP CONSTRAINT ", "ALTER TABLE shop DROP CONSTRAINT shop_constraint"),
        ("ALTER TABLE shop RENAME COLUMN sh", "ALTER TABLE shop RENAME COLUMN shop_field"),
        ("SHOW ", "SHOW NAMESPACES"),
        ("SHOW DIFF ", "SHOW DIFF VERBOSE"),
        ("SHOW DIFF VERBOSE T", "SHOW DIFF VERBOSE TRANSACTION"),
        ("SHOW DIFF REVISION ", "SHOW DIFF REVISION WHERE"),
        ("SELECT * FROM (SH", "SELECT * FROM (SHOW"),
        ("SELECT * FROM (SHOW DIFF REVISION 8) WHERE old", "SELECT * FROM (SHOW DIFF REVISION 8) WHERE old_value"),
        ("FROM (SHOW HISTORY VERBOSE) h WHERE h.ses", "FROM (SHOW HISTORY VERBOSE) h WHERE h.session"),
        ("USE s", "USE shop"),
        ("GET ap", "GET apricot"),
        ("DELETE t", "DELETE 'two words'"),
        ("GET 'two w", "GET 'two words'"),
        ("GET 127.0", "GET 127.0.0.1"),
        ("DELETE fr", "DELETE 'from'"),
        ("GET 'it''", "GET 'it''s'"),
        ("PUT a 1; GET a", "PUT a 1; GET apple"),
        ("PUT a 1 ", "PUT a 1 TTL"),
        ("SELECT key, value ", "SELECT key, value FROM"),
        ("SELECT key WHERE k = 1 ord", "SELECT key WHERE k = 1 order"),
        ("SELECT key FROM history of shop WHERE ev", "SELECT key FROM history of shop WHERE key.event"),
        ("SELECT key FROM history of shop WHERE key.ev", "SELECT key FROM history of shop WHERE key.event"),
        ("SELECT key.", "SELECT key.created_at"),
        ("SELECT key.tt", "SELECT key.ttl"),
        ("SELECT tt", "SELECT key.ttl"),
        ("UPDATE shop SET key.t", "UPDATE shop SET key.ttl"),
        ("SELECT key FROM shop AS OF ", "SELECT key FROM shop AS OF REVISION"),
        ("GRANT READ ON NAMESPACE shop TO a", "GRANT READ ON NAMESPACE shop TO ann"),
        ("DROP USER b", 'DROP USER "bob@example.com"'),
        ("SHOW GRANTS FOR ", "SHOW GRANTS FOR ann"),
        ("SELECT co", "SELECT color"),
        ("SELECT key FROM orders WHERE ", "SELECT key FROM orders WHERE customer"),
        ("SELECT key FROM orders WHERE customer = ", "SELECT key FROM orders WHERE customer = 'Bob'"),
        ("SELECT key FROM orders WHERE customer = 'b", "SELECT key FROM orders WHERE customer = 'Bob'"),
        ("SELECT key FROM orders WHERE customer IN ('x', B", "SELECT key FROM orders WHERE customer IN ('x', 'Bob'"),
        ("UPDATE orders SET to", "UPDATE orders SET total"),
        ("SELECT color WHERE key = '", "SELECT color WHERE key = 'apple'"),
        ("SELECT color WHERE key = ap", "SELECT color WHERE key = 'apple'"),
        ("SELECT color WHERE KEY IN ('x', 'two", "SELECT color WHERE KEY IN ('x', 'two words'"),
        ("DELETE FROM orders WHERE key = '", "DELETE FROM orders WHERE key = 'order-1'"),
        ("SELECT cou", "SELECT count("),
        ("SELECT key FROM orders WHERE customer.", "SELECT key FROM orders WHERE customer.customer_name"),
        ("SELECT key FROM orders WHERE value.customer.", "SELECT key FROM orders WHERE value.customer.customer_name"),
        ("SELECT key FROM orders o WHERE o.customer.c", "SELECT key FROM orders o WHERE o.customer.customer_name"),
        ("SELECT key FROM orders o WHERE o.", "SELECT key FROM orders o WHERE o.total"),
        ("UPDATE orders SET customer[2].", "UPDATE orders SET customer[2].customer_name"),
        ("UPDATE orders SET customer[2].a[i + 1].", "UPDATE orders SET customer[2].a[i + 1].customer_a_name"),
        ("SELECT key FROM sheet WHERE f", 'SELECT key FROM sheet WHERE "First Name"'),
        ('SELECT key FROM sheet WHERE "F', 'SELECT key FROM sheet WHERE "First Name"'),
        ("SELECT key FROM sheet WHERE a", 'SELECT key FROM sheet WHERE "a.b"'),
        ("SELECT key FROM sheet WHERE V", 'SELECT key FROM sheet WHERE "Value"'),
        ("SELECT key FROM sheet WHERE v", "SELECT key FROM sheet WHERE value.key"),
        ("SELECT key WHERE upp", "SELECT key WHERE upper("),
    ],
)
def test_completions(text: str, wanted: str) -> None:
    assert any(t.startswith(wanted) for t, _ in completions(text)), completions(text)


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("SELECT o.| FROM sheet s, orders o", {"customer", "total"}),
        ("SELECT s.c| FROM (SELECT a.city, count(*), 1 AS cost, 2 n FROM t a) s", {"city", "count", "cost"}),
        ("SELECT v.| FROM (VALUES (1, 2)) AS v (a, b)", {"a", "b"}),
        ("SELECT item.| FROM orders, unnest(lines) AS item", {"lines_name"}),
        ("SELECT p.| FROM orders o, unnest(o.lines) l JOIN LATERAL unnest(l.parts) p ON true", {"lines_parts_name"}),
        ("WITH spent (who, amount) AS (SELECT 1, 2) SELECT s.| FROM spent s", {"who", "amount"}),
        ("SELECT * FROM orders o WHERE EXISTS (SELECT 1 FROM shop WHERE color = o.|", {"customer", "total"}),
        ("SELECT * FROM (shop a JOIN orders b ON true) WHERE b.|", {"customer", "total"}),
        ("SELECT customer[*].parts[*].| FROM orders", {"customer_parts_name"}),
        ("UPDATE orders REMOVE total, customer[*].|", {"customer_name"}),
        ("UPDATE orders REMOVE customer.|", {"customer_name"}),
        ("UPDATE orders SET i.| = 1 FOR i IN lines END", {"lines_name"}),
        ("UPDATE orders REMOVE i FOR i IN customer[*].|", {"customer_name"}),
        ("UPDATE orders SET i.n = 1 FOR i IN a END REMOVE i FOR i IN b[*].c[*] WHEN abs(i.|", {"b_c_name"}),
        ("UPDATE shop SET color = o.| FROM orders o", {"customer", "total"}),
    ],
)
def test_fields_behind_an_alias(text: str, wanted: set[str]) -> None:
    assert offered(text) == wanted


@pytest.mark.parametrize(
    ("text", "wanted", "unwanted"),
    [
        ("SELECT | FROM orders o", "o", "color"),
        ("SELECT * FROM shop WHERE key IN (SELECT | FROM orders)", "total", "color"),
        ("SELECT (SELECT 1 FROM orders), | FROM shop", "color", "total"),
        ("SELECT 1 FROM shop UNION SELECT | FROM orders", "total", "color"),
        ("SELECT extract(year FROM born), | FROM orders", "total", "color"),
        ("WITH spent AS (SELECT sum(total) amount FROM orders) SELECT | FROM spent", "amount", "total"),
        ("WITH spent AS (SELECT 1) SELECT * FROM |", "spent", "color"),
        ("UPDATE orders REMOVE |", "total", "color"),
        ("UPDATE orders REMOVE t|", "total", "color"),
        ("UPDATE orders REMOVE to|", "total", "color"),
        ("UPDATE orders SET total = 1 REMOVE |", "total", "color"),
        ("UPDATE orders REM|", "REMOVE", "color"),
        ("UPDATE orders REMOVE line FOR line IN |", "total", "color"),
        ("UPDATE orders REMOVE line FOR line IN lines WHEN |", "line", "color"),
        ("UPDATE orders REMOVE line FOR line IN lines END WHERE |", "total", "line"),
        ("SELECT count(*) |", "OVER", "ROWS"),
        ("SELECT born a|", "at time zone", "at"),
    ],
)
def test_names_of_the_query_at_the_cursor(text: str, wanted: str, unwanted: str) -> None:
    assert offered(text) & {wanted, unwanted} == {wanted}


def offered(text: str) -> set[str]:
    """Return the completions at the mark ``|``."""
    document = Document(text.replace("|", ""), text.index("|"))
    return {c.text for c in KvqlCompleter(Known()).get_completions(document, CompleteEvent(completion_requested=True))}


def test_inner_fields_replace_the_outer_ones() -> None:
    assert completions("UPDATE orders SET customer[2].") == [("UPDATE orders SET customer[2].customer_name", "text")]


def test_a_word_that_is_complete_has_no_completion() -> None:
    """prompt_toolkit would select it and remove it at the same time."""
    assert completions("GET apple") == completions("USE shop") == []


def test_a_long_text_before_the_cursor() -> None:
    """To search all of it for the name of a field would take minutes."""
    assert completions(f"SELECT key WHERE color = '{'x' * 100_000}' AND ")[0][0].endswith("' AND color")


def test_no_keyword_is_offered_for_a_value() -> None:
    """Tab must not insert one. But UPDATE with a namespace needs SET."""
    assert completions("PUT apple ") == completions("UPDATE apple ") == []
    assert completions("UPDATE shop ") == [("UPDATE shop SET", "keyword")]


def test_names_come_before_keywords_in_an_expression() -> None:
    kinds = [what for _, what in completions("SELECT key FROM orders WHERE c")]
    assert (kinds[0], kinds[-1]) == ("text in 100 %: 'Bob' 60 %", "keyword")
    assert [text for text, _ in completions("SELECT ")][:3] == ["SELECT color", "SELECT key", "SELECT value"]
    assert completions("DELETE ")[0][1] == "keyword"


def test_no_completion_after_the_end_of_a_statement() -> None:
    """With a menu open, the arrow keys would not select from the history."""
    completer = KvqlCompleter(Known())
    for text in ("", " ", "COUNT;", "COUNT; ", "DELETE FROM shop\n"):
        assert not list(completer.get_completions(Document(text), CompleteEvent(text_inserted=True)))


def test_event_is_offered_for_the_history_only() -> None:
    for text in ("SELECT key FROM shop WHERE ev", "SELECT key FROM shop WHERE key.ev"):
        assert not any(what == "metadata" for _, what in completions(text))


@pytest.mark.parametrize(
    "text",
    [
        "",
        "G",
        "SHOW ",
        "CREATE ",
        "PUT a 1 ",
        "SELECT * ",
        "SELECT key FROM shop ",
        "DELETE ",
        "BEGIN ",
        "DROP NAMESPACE ",
        "GRANT ",
        "REVOKE READ ON ",
        "CHECK ACCESS ",
    ],
)
def test_every_keyword_that_is_offered_parses(text: str) -> None:
    """The text with the keyword may be incomplete, but must not be wrong."""
    from kvql.parser import read_statements

    offered = [t for t, what in completions(text) if what == "keyword"]
    assert offered
    for taken in offered:
        for parsed in read_statements(iter((taken,))):
            error = parsed.error
            if error is not None and error.span is not None:
                assert error.span.start >= len(taken.rstrip()), f"{taken!r}: {error}"


def test_hostile_names_are_shown_harmless() -> None:
    document = Document("GET ev")
    found = list(KvqlCompleter(Known()).get_completions(document, CompleteEvent()))
    assert found[0].display_text == "evil\\x1b[31m"


def test_highlighting_keeps_the_text_and_never_fails() -> None:
    for text in ("GET select", "PUT a 'x\ny'; -- note\nCOUNT", "SELECT 'unfinished\nGET", "\x00\x1b ((", ""):
        line = Highlighter().lex_document(Document(text))
        parts: list[Any] = [line(i) for i in range(text.count("\n") + 1)]
        assert "\n".join("".join(piece[1] for piece in fragments) for fragments in parts) == text


def test_a_keyword_is_one_only_where_it_is_one() -> None:
    styles = {text: style for style, text, *_ in Highlighter().lex_document(Document("GET select"))(0)}
    assert "keyword" in styles["GET"]
    assert "keyword" not in styles["select"]


def test_files_and_their_columns(tmp_path: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "sales.csv").write_text("Unit Price;city\n1;Ulm\n")
    (tmp_path / "script.py").touch()
    assert completions("SELECT 1 FROM s") == [
        ("SELECT 1 FROM shop", "namespace"),
        ("SELECT 1 FROM 'sales.csv'", "file"),
    ]
    for before in ("FROM ", "SUMMARIZE ", "SELECT 1 FROM shop JOIN ", "FROM read_csv(", "COPY (SELECT 1) TO "):
        assert completions(f"{before}'sa") == [(f"{before}'sales.csv'", "file")]
    for before in (
        "FROM 'sales.csv' WHERE ",
        "FROM read_csv('s*.csv') s WHERE s.",
        "FROM 'sales.csv' WITH (skip = 0) s, shop WHERE s.",
    ):
        assert (f'{before}"Unit Price"', "column") in completions(f"{before}Un")
    document = Document("SELECT ci FROM 'sales.csv'", len("SELECT ci"))
    assert next(iter(KvqlCompleter(Known()).get_completions(document, CompleteEvent()))).text == "city"
    assert all(
        kind != "column" or text.endswith(("key", "value")) for text, kind in completions("FROM 'no.csv' WHERE ")
    )


def test_a_date_column_is_described_by_its_type() -> None:
    described = [("field", "day", "date"), ("values", "day", "text in 100 %: '2026-01-01T00:00:00Z' 100 %")]
    assert [one.text for one in fields(described)] == ["date"]


def test_try_cast_is_offered():
    assert "SELECT TRY_CAST" in [text.rstrip("( ") for text, _ in completions("SELECT TRY_C")]
