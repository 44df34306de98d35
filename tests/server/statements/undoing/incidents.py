"""Generate an incident: the commits of a bad release between good ones, with counters, migrations and reused ids.

The texts of the bad commits begin with ``!``. Unless an incident is ``entangled``, the good commits use only rows that
they would also find without the bad ones, so a twin that gets only the good ones shows the right result.
"""

from __future__ import annotations

from itertools import count
from random import Random

ACCOUNTS, ITEMS = 6, 10
SETUP = f"""
PUT hits 0, config {{"a": 0, "b": 0, "n": 0}};
CREATE TABLE accounts (
    id int PRIMARY KEY, email text NOT NULL UNIQUE, plan text, note text, legacy text, items int NOT NULL,
    balance numeric(9,2), updated_at int, size int GENERATED ALWAYS AS (length(plan) + items) STORED);
CREATE TABLE items (id int PRIMARY KEY, account int NOT NULL REFERENCES accounts, label text, updated_at int);
INSERT INTO accounts SELECT n, 'a' || n, 'pro', NULL, 'old' || n, 0, 0, 0 FROM generate_series(1, {ACCOUNTS}) AS n;
INSERT INTO items SELECT n, 1 + n % {ACCOUNTS - 2}, 'i' || n, 0 FROM generate_series(1, {ITEMS}) AS n;
UPDATE accounts SET items = (SELECT count(*) FROM items WHERE account = accounts.id)
"""


class Incident:
    def __init__(self, seed: int, *, is_entangled: bool = False, length: int = 40) -> None:
        self._random = random = Random(seed)
        self._is_entangled = is_entangled
        self._numbers = count(100)
        self._names = {name: name for name in ("accounts", "plan", "note", "items", "balance")}
        """The present names of the table of accounts and of its columns."""
        self._accounts = set(range(1, ACCOUNTS + 1))
        self._items = {id: 1 + id % (ACCOUNTS - 2) for id in range(1, ITEMS + 1)}
        self._shared = {("accounts", id) for id in self._accounts} | {("items", id) for id in self._items}
        """The rows that the twin has too."""
        self._free: dict[tuple[str, int], bool] = {}
        """The ids that were used once, each with whether the twin still has its row."""
        self._taken_in_twin: set[tuple[str, int]] = set()
        """The ids that are in use again, although the twin still has their first rows."""
        self._referenced: set[int] = set()
        """The accounts that may have more items in the twin."""
        self.harmed: set[tuple[str, int]] = set()
        """The rows that bad commits have written."""
        self.inserted: set[str] = set()
        """The labels of the items that good commits have inserted, and nobody has changed since."""
        self._labels: dict[int, str] = {}
        self._copied: set[int] = set()
        """The items that bad commits have copied. If a good one deletes such an item, the undo keeps its last copy."""
        self._has_legacy = True
        self._is_bad = False
        self.commits: list[str] = []
        actions = [self._edit] * 4 + [self._pay] * 2 + [self._add_item, self._remove_item] * 2
        actions += [self._add_account, self._remove_account, self._move_item, self._replace_item, self._pairs]
        actions += [self._migrate, self._there_and_back]
        while len(self.commits) < length or not any(text.startswith("!") for text in self.commits):
            self._is_bad = random.random() < 0.45
            if statements := random.choice(actions)():
                text = f"BEGIN; {statements}; COMMIT"
                self.commits.append(f"!{text}" if self._is_bad else text)

    @property
    def counters(self) -> str:
        table, items, balance = [self._names[name] for name in ("accounts", "items", "balance")]
        return f"COUNTERS ({table}.{items}, {table}.{balance}, main.value, main.n)"

    def _any(self, table: str) -> int | None:
        ids = self._accounts if table == "accounts" else self._items
        usable = [id for id in sorted(ids) if self._is_bad or self._is_entangled or (table, id) in self._shared]
        return self._random.choice(usable) if usable else None

    def _new_id(self, table: str) -> int:
        """Return an id, often one that was used before."""
        may_collide = self._is_bad or self._is_entangled
        free = [id for (name, id), in_twin in self._free.items() if name == table and (may_collide or not in_twin)]
        id = self._random.choice(free) if free and self._random.random() < 0.6 else next(self._numbers)
        if self._free.pop((table, id), False):
            self._taken_in_twin.add((table, id))
        if not self._is_bad:
            self._shared.add((table, id))
        self._wrote(table, id)
        return id

    def _removed(self, table: str, id: int) -> None:
        in_twin = (self._is_bad and (table, id) in self._shared) or (table, id) in self._taken_in_twin
        self._free[table, id] = in_twin
        self._shared.discard((table, id))
        self._wrote(table, id)

    def _wrote(self, table: str, id: int) -> None:
        if self._is_bad:
            self.harmed.add((table, id))

    def _update(self, id: int, column: str, value: str) -> str:
        self._wrote("accounts", id)
        assignments = f"{self._names[column]} = {value}, updated_at = {next(self._numbers)}"
        return f"UPDATE {self._names['accounts']} SET {assignments} WHERE id = {id}"

    def _count(self, id: int, column: str, amount: object) -> str:
        return self._update(id, column, f"{self._names[column]} + {amount}")

    def _edit(self) -> str:
        if (id := self._any("accounts")) is None:
            return ""
        value = self._random.choice(["'free'", "NULL"]) if self._is_bad else f"'v{next(self._numbers)}'"
        return self._update(id, self._random.choice(["plan", "note"]), value)

    def _there_and_back(self) -> str:
        """Let good commits give a cell the very value that the bad ones write."""
        if self._is_bad or (id := self._any("accounts")) is None:
            return ""
        self.commits.append(self._update(id, "plan", "'trial'"))
        return self._update(id, "plan", "'free'")

    def _pay(self) -> str:
        id = self._any("accounts")
        return "" if id is None else self._count(id, "balance", self._random.choice(["0.25", "-0.25", "10.10"]))

    def _add_account(self) -> str:
        id = self._new_id("accounts")
        self._accounts.add(id)
        names = self._names
        columns = f"id, email, {names['items']}, {names['balance']}"
        return f"INSERT INTO {names['accounts']} ({columns}) VALUES ({id}, 'n{next(self._numbers)}', 0, 0)"

    def _remove_account(self) -> str:
        id = self._any("accounts")
        if id is None or id in self._items.values() or (not self._is_bad and id in self._referenced):
            return ""
        self._accounts.remove(id)
        self._removed("accounts", id)
        return f"DELETE FROM {self._names['accounts']} WHERE id = {id}"

    def _add_item(self) -> str:
        if (account := self._any("accounts")) is None:
            return ""
        id = self._new_id("items")
        return f"{self._insert_item(id, account)}; {self._count(account, 'items', 1)}"

    def _insert_item(self, id: int, account: int) -> str:
        self._items[id] = account
        label = self._labels[id] = f"l{next(self._numbers)}"
        if not self._is_bad:
            self.inserted.add(label)
        return f"INSERT INTO items (id, account, label) VALUES ({id}, {account}, '{label}')"

    def _delete_item(self, id: int) -> str:
        self.inserted.discard(self._labels.get(id, ""))
        account = self._items.pop(id)
        if self._is_bad:
            self._referenced.add(account)
        self._removed("items", id)
        return f"DELETE FROM items WHERE id = {id}"

    def _remove_item(self) -> str:
        id = self._any("items")
        if id is None or not (self._is_bad or self._is_entangled or ("items", id) not in self.harmed):
            return ""
        if id in self._copied and not (self._is_bad or self._is_entangled):
            return ""
        account = self._items[id]
        return f"{self._delete_item(id)}; {self._count(account, 'items', -1)}"

    def _move_item(self) -> str:
        id, account = self._any("items"), self._any("accounts")
        if id is None or account is None or account == self._items[id]:
            return ""
        if not (self._is_bad or self._is_entangled or ("items", id) not in self.harmed):
            return ""
        old, self._items[id] = self._items[id], account
        if self._is_bad:
            self._referenced.add(old)
        self._wrote("items", id)
        moved = f"UPDATE items SET account = {account}, updated_at = {next(self._numbers)} WHERE id = {id}"
        return f"{moved}; {self._count(old, 'items', -1)}; {self._count(account, 'items', 1)}"

    def _replace_item(self) -> str:
        if (id := self._any("items")) is None:
            return ""
        if not self._is_bad:
            self.inserted.discard(self._labels.get(id, ""))
            return f"UPDATE items SET label = 'e{next(self._numbers)}' WHERE id = {id}"
        account = self._items[id]
        deleted = self._delete_item(id)
        if self._free.pop(("items", id)):
            self._taken_in_twin.add(("items", id))
        return f"{deleted}; {self._insert_item(id, account)}"

    def _pairs(self) -> str:
        member = self._random.choice("ab")
        return self._random.choice(
            [
                "UPDATE hits (value + 3)",
                "UPDATE main SET n = n + 2 WHERE key = 'config'",
                f"UPDATE main SET {member} = {next(self._numbers)} WHERE key = 'config'",
            ]
        )

    def _migrate(self) -> str:
        table, number = self._names["accounts"], next(self._numbers)
        if self._is_bad:
            choices = [
                f"ALTER TABLE {table} ADD bad{number} int DEFAULT 7",
                f"CREATE TABLE copy{number} AS SELECT id, label FROM items",
                f"CREATE INDEX bad{number} ON items (label)",
                f"ALTER TABLE {table} DROP legacy" if self._has_legacy else "",
            ]
            chosen = self._random.choice(choices)
            if chosen.startswith("CREATE TABLE"):
                self._copied.update(self._items)
            if "DROP" in chosen:
                self._has_legacy = False
            return chosen
        name = self._random.choice(list(self._names))
        match self._random.choice(["add", "rename", "rename", "retype", "check"]):
            case "add":
                return f"ALTER TABLE {self._random.choice([table, 'items'])} ADD good{number} int DEFAULT 19"
            case "retype":
                return f"ALTER TABLE {table} ALTER {self._names['balance']} TYPE numeric({number},2)"
            case "check":
                return f"ALTER TABLE {table} ADD CONSTRAINT c{number} CHECK (email <> '')"
        old, self._names[name] = self._names[name], f"{name}{number}"
        return f"ALTER TABLE {table} RENAME {'' if name == 'accounts' else old} TO {self._names[name]}"
