"""Generate random scripts of bulk statements for ``bulk``.

A script is a list of steps, each of which is a list with the name of a method of ``bulk_player.Player`` and its
arguments. It depends only on the seed, so any number of stores can run it.

Values are written as JSON texts here. Each column has a pool of valid values, followed after ``|`` by some that are
wrong or need a conversion.
"""

import csv
import io
import json
import random
import re

SCHEMA = """
CREATE TABLE orders (id bigint PRIMARY KEY, n int NOT NULL, total numeric(8, 2), note text, tags jsonb)
CREATE INDEX ON orders (n)
CREATE INDEX ON orders (lower(note), total)
CREATE TABLE numbers (id int PRIMARY KEY, n int, small smallint, big bigint, f float, r real, amount numeric, ok bool)
CREATE INDEX ON numbers (amount)
CREATE TABLE kinds (note text, id int, n int, code varchar(5), pad char(3), day date, PRIMARY KEY (note, id))
ALTER TABLE kinds ADD at timestamptz, ADD doc json, ADD ints int[], ADD local timestamp, ADD u uuid
CREATE INDEX ON kinds (day) WHERE n > 3
CREATE TABLE people (id int PRIMARY KEY, n int CHECK (n < 900), mail text UNIQUE, note text DEFAULT 'none')
CREATE TABLE buyers (n int PRIMARY KEY)
INSERT INTO buyers SELECT * FROM generate_series(0, 45)
CREATE TABLE lines (k serial PRIMARY KEY, id int, n int REFERENCES buyers ON DELETE CASCADE, note text)
CREATE TABLE events (id int, n int, twice int GENERATED ALWAYS AS (n * 2) STORED, note text NOT NULL DEFAULT 'é')
CREATE NAMESPACE docs
CREATE INDEX ON docs (n)
CREATE NAMESPACE timed WITH (default_ttl = '5h')
CREATE UNIQUE INDEX ON timed (mail)
CREATE NAMESPACE plain
USE docs
""".strip().splitlines()
GRANTS = [
    "GRANT WRITE ON NAMESPACE docs WHERE KEY LIKE 'k1%' TO other",
    *[f"GRANT WRITE ON NAMESPACE {table} TO other" for table in ("orders", "lines", "timed")],
]
COLUMNS = {
    "orders": ["id", "n", "total", "note", "tags"],
    "numbers": ["id", "n", "small", "big", "f", "r", "amount", "ok"],
    "kinds": ["note", "id", "n", "code", "pad", "day", "at", "doc", "ints", "local", "u"],
    "people": ["id", "n", "mail", "note"],
    "lines": ["id", "n", "note"],
    "events": ["id", "n", "note"],
    "docs": ["id", "n", "note", "amount", "tags", "day", 'a "b"'],
    "timed": ["id", "n", "mail", "note"],
}
DOCUMENTS = ("docs", "timed")
TABLES = (*COLUMNS, "plain")
_TEXTS = r""""a" "B" "" "é" "😀" "a,b" "\"n\": 1" "x\ny" "\t\\" "it's" "~" "null" "\u0001" "\u2028" "%s" "\u00e9\/" """
_JSON = r"""{"a":1} {"n":{"note":[1,2.50]}} [] [1,"é\n"] {} {"b":1e2,"a":null} null"""
_POOLS = {
    "n": '0 1 2 3 4 5 7 12 20 33 | null -1 950 2147483647 99999999999 1.5 "7" "x" 1e1 -0 true',
    "total": '0 1.5 2.25 899.99 -3.10 0.00 null | 1.005 1e2 -0.0 1000000 "2.5" "x"',
    "note": f'{_TEXTS} | null 5 true "\\u0000" "{"long" * 400}" {{"a":1}}',
    "tags": f'{_JSON} | 5 "x" true {{"a":1,"a":2}}',
    "doc": f'{_JSON} | 1.0 "x"',
    "small": "0 -5 32767 null | 40000 1.0",
    "big": "0 -9223372036854775808 9007199254740993 12 null | 9223372036854775808 1e3",
    "f": '0.5 1.0 3 1e30 1e-7 -2.25 0.1 10000000000000000 0.00001 null | -0.0 1e400 "NaN" 0.1234567890123456789',
    "r": "0.5 0.1 2 null | 16777217 1e39",
    "amount": "0 1.50 1.5 -7 0.0000001 12345678901234567890.123 100 null | 1E+3 -0 0.000000000 1e-30",
    "ok": 'true false null | 1 "yes" "perhaps"',
    "code": '"a" "ééééé" "a\\"b" "" null | "toolong" "abcde\\u0020" 12',
    "pad": '"a" "abc" "é" null | "abcd"',
    "day": '"2024-02-29" "1999-12-31" "0001-01-01" null | "2023-02-29" "2024-1-5" "2024-01-05T10:00:00"',
    "at": '"2024-01-05T10:00:00Z" "2024-06-01T00:00:00.25+02:00" "1960-01-01T00:00:00+00:00" null | "2024-01-05" "x"',
    "local": '"2024-01-05 10:00:00" "2000-02-29T23:59:59.500000Z" "2024-01-05" null | "1900-02-29" "24:00" 5',
    "u": '"a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11" null | "A0EEBC999C0B4EF8BB6D6BB9BD380A11" "a0"',
    "ints": '[1,2] [] [null] null | ["x"] "{3}" 4',
    'a "b"': '1 "x" null [1] | 0.10',
}
_SETS = {
    None: """n = n + 1; n = (n + {n}) % 40; n = 100 / (id - {id}); n = n * 100000000; n = NULL;
        n = id % 7, note = 'u{n}';
        id = id + 5000; id = id + 1; id = 9000 - id; n = (SELECT count(*) FROM buyers) - 9; n = n; key.ttl = 3h;
        key.ttl = NULL; n = CASE WHEN id % 2 = 0 THEN {n} ELSE n END; value = value || '{{"n": 6}}'::json""",
    "orders": """total = total + {n}; total = total * 5000; total = n / 3.0; note = note || e'"é\\n'; note = NULL;
        tags = json_build_object('n', n, 'note', note); tags = NULL, total = 1; note = upper(note), n = length(note);
        note = repeat('w', id % 5 * 300); total = DEFAULT; tags = to_jsonb(note)""",
    "numbers": """big = big + 1; big = big - {n}; f = f * 1.1; f = n; r = f; amount = amount * 2; amount = f;
        ok = NOT ok; r = r / 3; small = n;
        small = small + 1; amount = amount / 3; f = 'NaN'; big = id, f = id / 4.0, amount = id / 8.0; ok = n > 3""",
    "kinds": """day = day + {n}; at = at + interval '1 day'; code = note; pad = left(note, 3); doc = to_json(ints);
        ints = ARRAY[n, id]; note = note || 'k'; day = at; code = n; doc = '{{"b":  1e2}}'""",
    "people": "mail = mail || 'x'; mail = 'm' || id % {k}; mail = NULL; mail = 'm' || (id + 1); note = DEFAULT",
    "lines": "note = note || n; k = k + 1000",
    "events": "note = NULL; note = id || note",
    "docs": """tags = n; tags.a = n / 8.0; more{d} = n; note = note || 'z'; amount = 0.5::float * n;
        amount = amount + 1; day = id; note = id || 'x', n = id % 9; amount = n > 3; n = amount;
        "a ""b\""" = note; note = tags; day = '2024-01-0{d}'::date; key = key || 'm'; value = value - 'note';
        note = NULL, more{d} = json_build_object('n', id); value = n; key.expires_at = now() - 1h""",
    "timed": "mail = mail || 'x'; mail = 'm' || id % {k}; note = 'y{n}'; key.ttl = 7h, n = 1",
}
_ROUNDS = {"single": 9, "transaction": 7, "overtaken": 4, "vectors": 4, "copy": 3, "upkeep": 2, "expiry": 0.5}
_FILTERS = ["TRUE"] * 5 + ["id % 2 = 0", "id % 7 > 0", "id > {id}", "id < {id}", "n < 6", "n = 3", "id = {id}"]
_GIVEN = {
    "total": "i / 4.0",
    "note": "'é, \"' || i % 9",
    "tags": "json_build_object('a', i % 3)",
    "mail": "'m' || i",
    "n": "i % 40",
    "f": "i / 7.0",
    "amount": "i / 8.0",
    "ok": "i % 2 = 0",
    "day": "'2024-01-01'::date + i % 50",
    "code": "nullif(i % 5, 0)::text",
    "id": "i",
}
_CHANGES = """
INSERT INTO plain SELECT 'p' || id, total FROM orders WHERE id % 2 = {n} % 2 ON CONFLICT DO NOTHING
INSERT INTO plain SELECT 'q' || i, repeat('v', i % 7 * {k}) FROM generate_series({k}, {k} + 60) i
INSERT INTO plain SELECT key || 'x{n}', value FROM docs LIMIT 150 TTL 2h
INSERT INTO docs SELECT 'o' || key, value FROM orders ON CONFLICT DO UPDATE SET n = EXCLUDED.n
INSERT INTO orders SELECT id + 20000 * {d}, n, total, note, tags FROM orders WHERE id < 20000 LIMIT 200
INSERT INTO events (id, n, note) SELECT id, n, note FROM orders ORDER BY id DESC LIMIT 120
UPDATE plain SET value = {n} WHERE key < 'q'
UPDATE orders SET note = o.note FROM people AS o WHERE o.id = orders.id
DELETE FROM plain WHERE key > 'p{n}'
DELETE FROM buyers WHERE n = {n} + 20
TRUNCATE {table}
ALTER TABLE {typed} ALTER n TYPE bigint USING n + {d}
ALTER TABLE {typed} ADD IF NOT EXISTS extra int DEFAULT {n}
ALTER TABLE {typed} DROP IF EXISTS extra
UPDATE {table} SET extra = id
UPDATE docs SET value = to_json(n) WHERE id = {id}
MERGE INTO {table} AS t USING buyers AS b ON t.n = b.n WHEN MATCHED THEN UPDATE SET n = (b.n + 1) % 20
ALTER TABLE numbers ALTER r TYPE float
CREATE INDEX ON {table} (note, n)
CREATE UNIQUE INDEX once ON {table} (id)
DROP INDEX IF EXISTS once ON {table}
""".strip().splitlines()
_OTHERS = """
UPDATE {table} SET n = 8 WHERE id = {id}
UPDATE {table} SET n = 9 WHERE id IN (102, {id})
DELETE FROM {table} WHERE id = {id}
PURGE FROM {table} WHERE id % 10 = 0
PURGE FROM docs WHERE key LIKE 'k%{d}'
INSERT INTO docs VALUES ('k{id}', '{{"n": 3, "note": "other"}}'::json) ON CONFLICT DO UPDATE SET n = 3
INSERT INTO {typed} (id, n) VALUES ({id}, 3)
INSERT INTO {typed} (id, n) VALUES (70000 + {k}, 3)
CREATE INDEX ON {table} (note)
CREATE UNIQUE INDEX ON {table} (id)
ALTER TABLE {typed} ADD IF NOT EXISTS extra int DEFAULT 1
VACUUM
""".strip().splitlines()
"""These write only a few rows. On a server, more would get a bulk commit, which may fail the open transaction."""


class Generator:
    """Makes the script for one seed. With ``is_served``, it also uses COPY and a user with limited privileges."""

    def __init__(self, seed, *, is_served):
        self._random = random.Random(seed)
        self._is_served = is_served
        self._tables = ["orders", *self._random.sample([*COLUMNS, "docs", "docs"], 2)]
        self._table = self._tables[0]
        self._highest = dict.fromkeys(COLUMNS, 100)

    def script(self, rounds):
        steps = [["prepare", SCHEMA + GRANTS * self._is_served]]
        for table in sorted(set(self._tables)):
            self._table = table
            steps += [self._insert_select(self._ids("ascending", 180), ""), ["look", [self._table]]]
        used = set(self._tables)
        for _ in range(rounds):
            self._table = self._random.choice(self._tables)
            some = self._round()
            texts = " ".join(str(step[1]) for step in some if len(step) > 1)
            named = [table for table in TABLES if table == self._table or re.search(rf"\b{table}\b", texts)]
            used.update(named)
            steps += [*some, ["look", named]]
            if self._chance(0.08):
                steps += [["restore", self._random.choice([1, 2]), self._table], ["look", [self._table]]]
            elif self._chance(0.25):
                conflict = self._random.choice(["", "", "ON CONFLICT MERGE", "ON CONFLICT DO UPDATE"])
                steps += [["undo", self._random.choice([1, 1, 2]), conflict], ["look", sorted(used)]]
        return [*steps, ["reopen"], ["look", list(TABLES), True]]

    def _chance(self, share):
        return self._random.random() < share

    def _filled(self, text):
        choose = self._random.randint
        typed = "orders" if self._table in DOCUMENTS else self._table
        numbers = {"n": choose(1, 25), "k": choose(30, 900), "d": choose(1, 3)}
        return text.format(table=self._table, typed=typed, id=choose(100, self._highest[self._table]), **numbers)

    def _round(self):
        kind = self._random.choices(list(_ROUNDS), list(_ROUNDS.values()))[0]
        if kind == "transaction":
            steps = self._transaction()
        elif kind == "copy" and self._is_served and self._table not in DOCUMENTS:
            return [self._copy()]
        elif kind == "vectors":  # a scan reads columns only if few rows have changed since the last save
            steps = [["run", "VACUUM"], self._update(is_simple=True), self._update(is_simple=True)]
        elif kind == "overtaken":
            steps = self._overtaken()
        elif kind == "upkeep":
            return [self._random.choice([["reopen"], ["run", "VACUUM"], ["run", self._filled(_OTHERS[3])]])]
        elif kind == "expiry":
            expiry = self._filled("UPDATE {table} SET key.ttl = 1ms WHERE id % 3 = 0")
            return [["run", expiry], ["wait", 0.01], self._change()]
        else:
            steps = [self._change()]
        return [["log_in", "other"], *steps, ["log_in", "admin"]] if self._is_served and self._chance(0.15) else steps

    def _transaction(self):
        level = self._random.choice(["SERIALIZABLE"] * 4 + ["REPEATABLE READ", "READ COMMITTED"])
        steps = [["run", f"BEGIN ISOLATION LEVEL {level}"]]
        has_savepoints = self._chance(0.7)
        for number in range(self._random.choice([1, 1, 2, 3, 4])):
            if self._chance(0.15):
                self._table = self._random.choice(self._tables)
            change = self._change()
            if not has_savepoints:
                steps.append(change)
                continue
            steps += [["run", f"SAVEPOINT s{number}"], change, ["recover", f"ROLLBACK TO s{number}"]]
            if self._chance(0.2):
                steps.append(["run", f"ROLLBACK TO s{number}"])
            if self._chance(0.3):
                steps.append(["read", self._table])
        if self._chance(0.5) and level != "READ COMMITTED":  # its locks would make the other process wait
            steps.append(["run_elsewhere", self._filled(self._random.choice(_OTHERS))])
        return [*steps, ["run", "ROLLBACK" if self._chance(0.05) else "COMMIT"], ["recover", "ROLLBACK"]]

    def _overtaken(self):
        """Let another process commit between one large statement and its COMMIT, which can often still succeed."""
        level = self._random.choice(["SERIALIZABLE", "REPEATABLE READ"])
        self._table = self._random.choice([self._table, "orders"])  # not all tables have their new rows sealed early
        inserts = self._insert_select(self._ids("ascending", 150), "")
        change = self._random.choice([inserts, inserts, self._import(), self._many(), self._update(is_simple=True)])
        other = ["run_elsewhere", self._filled(self._random.choice(_OTHERS))]
        return [["run", f"BEGIN ISOLATION LEVEL {level}"], change, other, ["run", "COMMIT"], ["recover", "ROLLBACK"]]

    def _change(self):
        makers = [self._import, self._insert_select, self._many, self._update, self._delete, self._other_change]
        return self._random.choices(makers, [5, 3, 3, 8, 2.5, 2])[0]()

    def _other_change(self):
        return ["run", self._filled(self._random.choice(_CHANGES))]

    def _update(self, *, is_simple=False):
        choices = _SETS[self._random.choice([None, self._table, self._table])].split(";")
        change = self._random.choice(choices).strip()
        if is_simple:
            return ["run", self._filled(f"UPDATE {{table}} SET {change} WHERE {self._random.choice(_FILTERS[:7])}")]
        end = self._random.choice(["", "", "", "", " COMMENT 'why'", " RETURNING id, n"])
        return ["run", self._filled(f"UPDATE {{table}} SET {change} WHERE {self._random.choice(_FILTERS)}{end}")]

    def _delete(self):
        return ["run", self._filled(f"DELETE FROM {{table}} WHERE {self._random.choice(_FILTERS[5:])}")]

    # ── new rows ──────────────────────────────────────────────────────────────────────────────────────────────

    def _ids(self, order=None, count=None):
        """Return the ids for some new rows. Usually none of them exists yet."""
        order = order or self._random.choice(["ascending"] * 3 + ["shuffled"] * 2 + ["between", "old", "repeated"])
        count = count or self._random.choice([12, 40, 90, 150, 270])
        start = self._highest[self._table] + 1
        if order in ("between", "old"):  # the usual ids are even
            start = self._random.randrange(100, start + 1, 2) + (order == "between") - 1
        ids = list(range(start + 1, start + 1 + 2 * count, 2))
        self._highest[self._table] = max(self._highest[self._table], ids[-1] + ids[-1] % 2)
        if order == "repeated":
            ids[self._random.randrange(count)] = ids[0]
        if order == "shuffled" or (order != "ascending" and self._chance(0.5)):
            self._random.shuffle(ids)
        return ids

    def _rows(self):
        """Return the names of some columns, and rows with a JSON text for each."""
        names = [name for name in COLUMNS[self._table] if name in ("id", "n") or self._chance(0.9)]
        if self._chance(0.2):
            self._random.shuffle(names)
        pools = {name: _POOLS.get(name, "").partition(" | ") for name in names}
        usual = {name: re.findall(r'"(?:\\.|[^"\\])*"(?= |$)|\S+', pool[0]) for name, pool in pools.items()}
        for name, pool in usual.items():  # a fast path may accept only some of the values
            usual[name] = self._random.sample(pool, 2) if pool and self._chance(0.4) else pool
        rows = []
        for one in self._ids():
            own = {"id": str(one), "mail": f'"m{one}"'}
            rows.append([own.get(name) or self._random.choice(usual[name]) for name in names])
        for _ in range(self._random.choice([0, 0, 0, 1, 1, 3])):
            at = self._random.randrange(len(names))
            odd = pools[names[at]][2].split() or ["null", "-4", '"m102"']
            self._random.choice(rows)[at] = self._random.choice(odd)
        return names, rows

    def _conflict(self):
        target = {"kinds": "(note, id)", "lines": "(k)", "orders": "(id)", "numbers": "(id)", "people": "(id)"}
        update = f"ON CONFLICT {target.get(self._table, '')} DO UPDATE SET n = EXCLUDED.n + {self._table}.n"
        return self._random.choice(["", "", "", "ON CONFLICT DO NOTHING", update])

    def _import(self):
        names, rows = self._rows()
        clauses = self._random.choice(["KEY ('k' || id)", "KEY id", "KEY id", ""]) if self._table in DOCUMENTS else ""
        clauses += self._random.choice(["", "", "", " TTL 2h"]) + " WITH (ignore_errors = true)"
        if self._chance(0.5):
            file = "rows.csv"
            content = _csv([names]) + _csv([list(map(_cell, row)) for row in rows])
        else:
            file = "rows.jsonl"
            members = [[f"{json.dumps(name)}:{text}" for name, text in zip(names, row, strict=True)] for row in rows]
            for _ in range(self._random.choice([0, 0, 0, 1, 20])):
                self._random.choice(members)[-1:] = self._random.choice([[], [], [], ['"extra":1'], ["oops"]])
            content = "".join("{" + ",".join(row) + "}\n" for row in members)
        return ["run_import", f"IMPORT FROM '{file}' INTO {self._table} {clauses} {self._conflict()}", file, content]

    def _insert_select(self, ids=None, conflict=None):
        ids = ids or self._ids()
        conflict = self._conflict() if conflict is None else conflict
        source = f"unnest(ARRAY{ids}) AS i"
        given = {name: _GIVEN[name] for name in COLUMNS[self._table] if name in _GIVEN}
        if self._table in DOCUMENTS:
            members = ", ".join(f"'{name}', {value}" for name, value in given.items())
            query = f"SELECT 'k' || i, json_build_object({members})"
        else:
            query = f"({', '.join(given)}) SELECT {', '.join(given.values())}"
        return ["run", f"INSERT INTO {self._table} {query} FROM {source} WHERE TRUE {conflict}"]

    def _many(self):
        names, rows = self._rows()
        if self._table not in DOCUMENTS:
            marks = ", ".join("?" * len(names))
            text = f"INSERT INTO {self._table} ({', '.join(names)}) VALUES ({marks}) {self._conflict()}"
            return ["run_many", text, [f"[{','.join(row)}]" for row in rows]]
        pairs = []
        for row in rows:
            members = ",".join(f"{json.dumps(name)}:{text}" for name, text in zip(names, row, strict=True))
            pairs.append(f'["k{_cell(row[names.index("id")])}", {{{members}}}]')
        is_blind = self._table == "docs" and self._chance(0.6)
        return ["run_many", "UPSERT ? ?" if is_blind else f"INSERT INTO {self._table} VALUES (?, ?)", pairs]

    def _copy(self):
        names, rows = self._rows()
        cells = [[_cell(text) for text in row] for row in rows]
        for row in cells if "ints" in names else ():
            row[names.index("ints")] = row[names.index("ints")].replace("[", "{").replace("]", "}")
        return ["copy", f"COPY {self._table} ({', '.join(names)}) FROM STDIN (FORMAT csv)", _csv(cells)]


def _cell(text):
    if text.startswith('"'):
        return json.loads(text).replace("\0", "")
    return "" if text == "null" else text


def _csv(rows):
    out = io.StringIO()
    csv.writer(out, lineterminator="\n").writerows(rows)
    return out.getvalue()
