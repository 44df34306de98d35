"""Generate a schema, an accident, and later writes that do or do not depend on it.

Each column belongs either to the accident or to the later writes. The accident deletes only rows with low ids, whose
children have low ids too, and later writes leave these rows alone.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import count
from random import Random

ROWS, LOW = 8, 3
VALUES = {
    "integer": "{n}",
    "numeric(9,2)": "{n}.25",
    "double precision": "{n}e-9",
    "text": "'é \"{n}\"'",
    "date": "DATE '2026-01-01' + {n}",
    "jsonb": """'{{"n": [{n}, null]}}'""",
    "integer[]": "ARRAY[{n}, 2]",
}


@dataclass
class Table:
    name: str
    harmed: dict[str, str]
    """The columns that the accident may change, with their types."""
    good: dict[str, str]
    parent: str = ""
    is_harmed_whole: bool = False


class Story:
    def __init__(self, seed: int) -> None:
        self._random = Random(seed)
        self._numbers = count(100)
        self._tables: list[Table] = []
        self.setup = "; ".join(["PUT first 1", *[self._create(f"t{n}") for n in range(self._random.randint(1, 3))]])
        witness = self._tables[0].name
        steps = [f"UPDATE {witness} SET mark = 1 WHERE id = {ROWS}", f"INSERT INTO {witness} (id) VALUES (99)"]
        steps += [self._harm() for _ in range(self._random.randint(1, 4))]
        self.accident = "; ".join(["BEGIN", *steps, "COMMIT"] if self._random.random() < 0.5 else steps)
        self.later = [self._good_write() for _ in range(self._random.randint(1, 6))]
        self.dependent, self.named = self._random.choice(
            [
                (f"UPDATE {witness} SET mark = 2 WHERE id = {ROWS}", f"{witness} (id)=({ROWS})"),
                (f"UPDATE {witness} SET mark = 2 WHERE id = 99", f"{witness} (id)=(99)"),
                (f"CREATE TABLE d (n int REFERENCES {witness}); INSERT INTO d VALUES (99)", f"{witness} (id)=(99)"),
            ]
        )

    def _value(self, kind: str) -> str:
        return "NULL" if self._random.random() < 0.15 else VALUES[kind].format(n=next(self._numbers))

    def _column(self, name: str, kind: str) -> str:
        rules = ["", f"DEFAULT ({self._value(kind)})", f"CHECK ({name}::text <> 'bad')"]
        return f"{name} {kind} {self._random.choice(rules + ['UNIQUE'] * (kind in ('integer', 'text')))}"

    def _create(self, name: str) -> str:
        random = self._random
        harmed, good = [
            {f"{side}{n}": random.choice(list(VALUES)) for n in range(random.randint(2, 3))} for side in "hg"
        ]
        table = Table(name, harmed, good, random.choice([name, *[one.name for one in self._tables]]))
        self._tables.append(table)
        columns = dict(random.sample([*(harmed | good).items()], len(harmed | good)))
        parts = [
            "id int PRIMARY KEY",
            f"up int REFERENCES {table.parent} ON DELETE {random.choice(['CASCADE', 'SET NULL'])}",
        ]
        parts += [self._column(*column) for column in columns.items()]
        ups = {id: random.randint(1 if id <= LOW else LOW + 1, ROWS) for id in range(1, ROWS + 1)}
        rows = [f"({id}, {up}, {', '.join(map(self._value, columns.values()))}, 0)" for id, up in ups.items()]
        return (
            f"CREATE TABLE {name} ({', '.join(parts)}, mark int); INSERT INTO {name} VALUES {', '.join(rows)}; "
            f"CREATE INDEX {name}_h ON {name} (h0, id); CREATE VIEW {name}_v AS SELECT id, mark FROM {name}"
        )

    def _table(self) -> Table:
        return self._random.choice([table for table in self._tables if not table.is_harmed_whole])

    def _harm(self) -> str:
        random, table = self._random, self._table()
        name = table.name
        if table is self._tables[-1] and table is not self._tables[0] and random.random() < 0.3:
            table.is_harmed_whole = True
            return random.choice([f"TRUNCATE {name}", f"DROP TABLE {name} CASCADE", f"DELETE FROM {name}"])
        if table.harmed and random.random() < 0.65:
            return self._change_column(name, table.harmed, 1)
        return random.choice(
            [
                f"DELETE FROM {name} WHERE id <= {random.randint(1, LOW)}",
                f"INSERT INTO {name} (id, up) VALUES ({next(self._numbers)}, {ROWS})",
                f"DROP INDEX IF EXISTS {name}_h; DROP VIEW IF EXISTS {name}_v",
                f"ALTER TABLE {name} DROP CONSTRAINT IF EXISTS {name}_up_fkey",
            ]
        )

    def _good_write(self) -> str:
        table = self._table()
        if table.good and self._random.random() < 0.75:
            return self._change_column(table.name, table.good, LOW + 1)
        return f"INSERT INTO {table.name} (id, up) VALUES ({next(self._numbers)}, {ROWS})"

    def _change_column(self, table: str, columns: dict[str, str], first_id: int) -> str:
        random = self._random
        name = random.choice(list(columns))
        new = f"{name[0]}{next(self._numbers)}"
        match random.choice(["update", "update", "clear", "add", "drop", "rename", "retype"]):
            case "add":
                columns[new] = random.choice(list(VALUES))
                return f"ALTER TABLE {table} ADD {self._column(new, columns[new])}"
            case "drop":
                del columns[name]
                return f"ALTER TABLE {table} DROP {name}"
            case "rename":
                columns[new] = columns.pop(name)
                return f"ALTER TABLE {table} RENAME {name} TO {new}"
            case "retype":
                columns[name] = "numeric(9,2)" if columns[name] == "integer" else "text"
                return f"ALTER TABLE {table} ALTER {name} TYPE {columns[name]}"
            case "clear":
                return f"UPDATE {table} SET {name} = NULL WHERE id BETWEEN {first_id} AND {ROWS}"
        return f"UPDATE {table} SET {name} = {self._value(columns[name])} WHERE id = {random.randint(first_id, ROWS)}"
