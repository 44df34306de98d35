"""The tables of a discussion forum, and their rows. A few members write much, and most threads are open."""

from __future__ import annotations

import csv
import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random
from typing import Any, Final
from uuid import UUID

TABLES: Final = {
    "members": """id bigint PRIMARY KEY, login varchar(60) NOT NULL UNIQUE, mail text NOT NULL, points integer NOT NULL,
        settings jsonb NOT NULL""",
    "sections": "id bigint PRIMARY KEY, above bigint REFERENCES sections, title text NOT NULL",
    "threads": """id bigint PRIMARY KEY, section bigint NOT NULL REFERENCES sections,
        member bigint NOT NULL REFERENCES members, path varchar(90) NOT NULL UNIQUE, title text NOT NULL,
        state varchar(12) NOT NULL, visits integer NOT NULL, opened timestamptz NOT NULL, details jsonb NOT NULL,
        keywords text[] NOT NULL""",
    "messages": """id bigint PRIMARY KEY, thread bigint NOT NULL REFERENCES threads,
        member bigint NOT NULL REFERENCES members, answers bigint REFERENCES messages, content text NOT NULL,
        likes integer NOT NULL, sent timestamptz NOT NULL""",
    "bookmarks": "member bigint REFERENCES members, thread bigint REFERENCES threads, PRIMARY KEY (member, thread)",
    "logins": "token uuid PRIMARY KEY, member bigint NOT NULL REFERENCES members, begun timestamptz NOT NULL",
}
_INDEXES: Final = (
    "members (lower(mail))", "sections (above)", "threads (section, opened)", "threads (member)", "threads (opened)",
    "threads (state)", "threads (path varchar_pattern_ops)", "threads USING gin (details)",
    "threads USING gin (keywords)", "messages (thread, sent)", "messages (member)", "messages (answers)",
    "messages (sent, id)", "messages (likes DESC, id)", "bookmarks (thread)", "logins (member)",
)  # fmt: skip
AFTERWARDS: Final = (
    *[f"CREATE INDEX ON {one}" for one in _INDEXES],
    "CREATE VIEW headlines AS SELECT t.id, t.title, t.opened, m.login FROM threads t JOIN members m ON m.id = t.member",
)
_SECTIONS: Final = 120
_TOP_SECTIONS: Final = 10
_IN_THREAD: Final = 4
_FIRST_DAY: Final = datetime(2022, 6, 1, tzinfo=UTC)
_AGE: Final = timedelta(days=900)
_WORDS: Final = [
    f"{head}{middle}{tail}" for head in "cdhjmvwz" for middle in ("ab", "el", "ino", "ur") for tail in "aeioy"
]


class Forum:
    """A forum with thirty rows for each of its members."""

    def __init__(self, members: int) -> None:
        self.members = members
        self.threads = 4 * members
        self.messages = _IN_THREAD * self.threads

    def write(self, folder: Path) -> None:
        random = Random(1)
        for table in TABLES:
            with (folder / f"{table}.csv").open("w", newline="", encoding="utf-8") as file:
                csv.writer(file).writerows(getattr(self, f"_{table}")(random))

    def values(self, random: Random) -> dict[str, Any]:
        """Return the values that one page of the forum asks for, by the names that the queries have for them."""
        member = random.randint(self.members // 10, self.members)
        thread = random.randint(self.threads // 10, self.threads)
        return {
            "member": member,
            "login": f"member{member}",
            "mail": f"member{member}@example.com",
            "token": str(_token(member)),
            "section": random.randint(_TOP_SECTIONS + 1, _SECTIONS),
            "top": random.randint(1, _TOP_SECTIONS),
            "thread": thread,
            "threads": random.sample(range(1, self.threads), 20),
            "prefix": f"thread-{thread // 10}%",
            "details": json.dumps({"case": thread}),
            "keyword": f"keyword{thread // 8}",
            "message": _IN_THREAD * (thread - 1) + 1,
            "word": f"%{random.choice(_WORDS)}%",
            "moment": str(_FIRST_DAY + _AGE * random.uniform(0.1, 0.9)),
        }

    def _writer(self, random: Random) -> int:
        return random.randint(1, random.choices((1, max(self.members // 100, 1), self.members), (1, 2, 7))[0])

    def _members(self, random: Random) -> Iterator[tuple[Any, ...]]:
        for id in range(1, self.members + 1):
            settings = json.dumps({"language": random.choice(("en", "de", "ja")), "page": 20})
            yield id, f"member{id}", f"Member{id}@example.com", random.randrange(3_000), settings

    def _sections(self, random: Random) -> Iterator[tuple[Any, ...]]:
        for id in range(1, _SECTIONS + 1):
            yield id, id % _TOP_SECTIONS + 1 if id > _TOP_SECTIONS else None, _text(random, 2)

    def _threads(self, random: Random) -> Iterator[tuple[Any, ...]]:
        for id in range(1, self.threads + 1):
            head = id, random.randint(_TOP_SECTIONS + 1, _SECTIONS), self._writer(random), f"thread-{id}"
            state = "open" if random.random() < 0.7 else "solved"
            opened = _FIRST_DAY + _AGE * id / self.threads
            details = json.dumps({"case": id, "client": random.choice(("app", "browser"))})
            keywords = f"{{keyword{id // 8},{random.choice(_WORDS)}}}"
            yield *head, _text(random, 5), state, random.randrange(50_000), opened, details, keywords

    def _messages(self, random: Random) -> Iterator[tuple[Any, ...]]:
        for id in range(1, self.messages + 1):
            thread, position = divmod(id - 1, _IN_THREAD)
            head = id, thread + 1, self._writer(random), id - 1 if position else None
            sent = _FIRST_DAY + _AGE * id / self.messages
            yield *head, _text(random, random.randint(4, 30)), int(random.expovariate(0.3)), sent

    def _bookmarks(self, random: Random) -> Iterator[tuple[Any, ...]]:
        for member in range(1, self.members + 1):
            yield from [(member, thread) for thread in random.sample(range(1, self.threads + 1), 5)]

    def _logins(self, random: Random) -> Iterator[tuple[Any, ...]]:
        for number in range(1, 4 * self.members + 1):
            yield _token(number), random.randint(1, self.members), _FIRST_DAY + _AGE * random.random()


def _text(random: Random, words: int) -> str:
    return " ".join(random.choices(_WORDS, k=words))


def _token(number: int) -> UUID:
    return UUID(int=Random(number).getrandbits(128))
