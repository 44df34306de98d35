"""ROW=forum: the small queries of a web application, against PostgreSQL: after a restart, warm, and between writes."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, Final

from bench import sides
from bench.forum_data import AFTERWARDS, TABLES, Forum
from bench.measure import Figure, compare, mean_of

METHOD: Final = (
    f"{sides.METHOD} 300,000 rows in six tables. Every other query has parameters, and each run has other values. All "
    "first runs follow one restart. A write is one commit to three tables."
)
ROUNDS: Final = 5
_WARMING: Final = 4
_QUERIES: Final = {
    "a thread by its key": "SELECT * FROM threads WHERE id = :thread",
    "a login with its member": """SELECT m.login, m.settings, l.begun FROM logins l JOIN members m ON m.id = l.member
        WHERE l.token = CAST(:token AS uuid)""",
    "a member by an expression": "SELECT id, login FROM members WHERE lower(mail) = :mail",
    "the newest messages": "SELECT id, content, sent FROM messages ORDER BY sent DESC LIMIT 20",
    "the newest threads of a section": """SELECT id, title FROM threads WHERE section = :section
        ORDER BY opened DESC LIMIT 20""",
    "the newest open threads": "SELECT id, title FROM threads WHERE state = 'open' ORDER BY opened DESC LIMIT 20",
    "the messages of the busiest member": "SELECT id, content FROM messages WHERE member = 1 ORDER BY id DESC LIMIT 20",
    "the most liked messages": "SELECT id, likes FROM messages ORDER BY likes DESC, id LIMIT 10",
    "a later page": "SELECT id, title FROM threads ORDER BY opened DESC LIMIT 20 OFFSET 200",
    "a page after a time": """SELECT id, content FROM messages WHERE sent > CAST(:moment AS timestamptz)
        ORDER BY sent, id LIMIT 20""",
    "a page after a row": """SELECT id, content FROM messages
        WHERE sent >= (SELECT sent FROM messages WHERE id = :message) ORDER BY sent LIMIT 20""",
    "a thread with its writers": """SELECT x.content, m.login FROM messages x JOIN members m ON m.id = x.member
        WHERE x.thread = :thread ORDER BY x.sent""",
    "the newest messages of open threads": """SELECT x.id, t.title FROM messages x JOIN threads t ON t.id = x.thread
        WHERE t.state = 'open' ORDER BY x.sent DESC LIMIT 20""",
    "threads with their last message": """SELECT t.title, x.content FROM threads t, LATERAL (SELECT content
        FROM messages WHERE thread = t.id ORDER BY sent DESC LIMIT 1) x ORDER BY t.opened DESC LIMIT 20""",
    "threads with their number of messages": """SELECT id, (SELECT count(*) FROM messages WHERE thread = t.id)
        FROM threads t WHERE section = :section ORDER BY opened DESC LIMIT 20""",
    "threads with their likes, by groups": """SELECT t.id, sum(x.likes) FROM threads t
        LEFT JOIN messages x ON x.thread = t.id GROUP BY t.id ORDER BY t.id DESC LIMIT 20""",
    "threads with a liked message": """SELECT id FROM threads t WHERE section = :section
        AND EXISTS (SELECT 1 FROM messages WHERE thread = t.id AND likes > 5) ORDER BY opened DESC LIMIT 20""",
    "threads without a bookmark": """SELECT id FROM threads t
        WHERE NOT EXISTS (SELECT 1 FROM bookmarks WHERE thread = t.id) ORDER BY id DESC LIMIT 20""",
    "the bookmarks of a member": """SELECT t.title, s.title FROM bookmarks b JOIN threads t ON t.id = b.thread
        JOIN sections s ON s.id = t.section WHERE b.member = :member""",
    "the messages of some threads": "SELECT id, thread FROM messages WHERE thread = ANY (CAST(:threads AS bigint[]))",
    "the count of a section": "SELECT count(*), max(opened) FROM threads WHERE section = :section",
    "the first two messages of some threads": """SELECT id FROM (SELECT id,
        row_number() OVER (PARTITION BY thread ORDER BY sent) AS place FROM messages
        WHERE thread = ANY (CAST(:threads AS bigint[]))) AS numbered WHERE place <= 2""",
    "paths with a prefix": "SELECT id, path FROM threads WHERE CAST(path AS text) LIKE :prefix",
    "a word in a title": "SELECT id FROM threads WHERE title ILIKE :word ORDER BY id DESC LIMIT 20",
    "a member of a document": "SELECT id, title FROM threads WHERE details @> CAST(:details AS jsonb)",
    "an item of an array": "SELECT id, title FROM threads WHERE keywords @> ARRAY[CAST(:keyword AS text)]",
    "a view by its second table": "SELECT id, title FROM headlines WHERE login = :login",
    "all that a member has written": """SELECT * FROM (SELECT member, title, opened FROM threads
        UNION ALL SELECT member, content, sent FROM messages) AS written WHERE member = :member""",
    "a tree of answers": """WITH RECURSIVE below AS (SELECT id FROM messages WHERE id = :message
        UNION ALL SELECT x.id FROM messages x JOIN below ON x.answers = below.id)
        SELECT id, content FROM below JOIN messages USING (id)""",
    "the threads below a section": """SELECT s.title, count(*) FROM sections s JOIN threads t ON t.section = s.id
        WHERE s.above = :top GROUP BY s.id""",
}


def measure(members: int = 10_000) -> list[Figure]:
    forum = Forum(members)
    random = Random(2)
    numbers = count(forum.messages + 1)

    def run(at: int, text: str) -> dict[str, float]:
        return sides.ask_both(both, *_filled(text, forum.values(random), has_parameters=bool(at % 2)))

    def figure(name: str, rounds: list[dict[str, float]]) -> Figure:
        return compare(name, "ms", rounds, more_is_better=False)

    with tempfile.TemporaryDirectory() as folder, sides.started() as both:
        forum.write(Path(folder))
        loads = {way: side.load(TABLES, Path(folder), AFTERWARDS) for way, side in both.items()}
        for side in both.values():
            side.restart()
        first = [figure(name, [run(at, text)]) for at, (name, text) in enumerate(_QUERIES.items())]
        warm, between = [], []
        for at, (name, text) in enumerate(_QUERIES.items()):
            for _ in range(_WARMING):
                run(at, text)
            both["kvql"].settle()
            warm.append(figure(name, [run(at, text) for _ in range(ROUNDS)]))
            rounds = []
            for _ in range(ROUNDS):
                _write(both, forum.values(random), numbers)
                rounds.append(run(at, text))
            between.append(figure(name, rounds))
    return [
        compare("load", "s", [loads], more_is_better=False),
        mean_of("warm queries, mean", warm),
        mean_of("queries between writes, mean", between),
        mean_of("first queries after a restart, mean", first),
        min(warm, key=lambda one: one.ratio("PostgreSQL")),
    ]


def _filled(text: str, values: dict[str, Any], *, has_parameters: bool) -> tuple[str, list[Any]]:
    """Replace each ``:name`` by a parameter or a literal."""
    parameters: list[Any] = []

    def replaced(found: re.Match[str]) -> str:
        value = values[found[1]]
        if has_parameters:
            parameters.append(value)
            return f"${len(parameters)}"
        if isinstance(value, list):
            return f"ARRAY{value}"
        return f"'{value}'" if isinstance(value, str) else str(value)

    return re.sub(r":(\w+)", replaced, text), parameters


def _write(both: dict[str, sides.Side], values: dict[str, Any], numbers: Iterator[int]) -> None:
    number = next(numbers)
    sent = f"timestamptz '2030-01-01 00:00+00' + interval '{number} seconds'"
    for side in both.values():
        side.connection.execute(
            f"""INSERT INTO messages VALUES ({number}, {values["thread"]}, {values["member"]}, NULL, 'yes', 0, {sent});
            UPDATE threads SET visits = visits + 1 WHERE id = {values["thread"]};
            UPDATE members SET points = points + 1 WHERE id = {values["member"]}"""
        )
