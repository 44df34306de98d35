"""A limited user runs random statements of every kind through every port, and an administrator undoes them all."""

import os
import random
from contextlib import suppress

import psycopg
import pytest
import redis

import kvql
from tests.server.executor.limits.accounts import LIMIT, Ports, newest, state
from tests.server.executor.limits.test_changed_rows import TOO_LARGE
from tests.server.executor.limits.test_reversibility import IRREVERSIBLE

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("random limited user")]

SEEDS = int(os.environ.get("KVQL_LIMITED_SEEDS", "8"))
STEPS = 120
STATEMENTS = """
    INSERT INTO people (name) SELECT 'n' || i FROM generate_series(1, {n}) i
    INSERT INTO {table} (id) SELECT i FROM generate_series({id}, {id} + {n}) i ON CONFLICT DO NOTHING
    INSERT INTO {table} VALUES ({id}, 'v{n}')
    UPDATE people SET credit = credit + {n} WHERE id BETWEEN {id} AND {id} + {n}
    UPDATE people SET id = id + 100 WHERE id = {id}
    UPDATE {table} SET body = 'b{id}' WHERE id <= {n}
    UPDATE {table} SET id = id + 50 WHERE id = {n}
    UPDATE rich SET credit = {id} WHERE id <= {n}
    UPDATE people SET name = 'batch' WHERE id <= {n} BATCHES OF 3
    DELETE FROM people WHERE id = {id}
    DELETE FROM {table} WHERE id > {n}
    MERGE INTO {table} t USING people p ON t.id = p.id WHEN MATCHED THEN UPDATE SET body = p.name
    WITH gone AS (DELETE FROM people WHERE id = {id} RETURNING id, name) INSERT INTO {table} SELECT * FROM gone
    TRUNCATE {table}
    TRUNCATE NAMESPACE spare
    INSERT INTO spare VALUES ('{key}', {n})
    UPSERT {key} {n}
    UPSERT {key} {n} TTL 1h
    PUT {key} 'new'
    DELETE {key}
    RENAME KEY {key} TO {other}
    EXPIRE {key} 1h
    PUSH {key} {n}, {id}
    POP {key}
    CREATE TABLE {table} (id serial PRIMARY KEY, body text)
    CREATE TABLE {table} AS SELECT id, name AS body FROM people WHERE id <= {n}
    CREATE NAMESPACE spare WITH (keys = 'text')
    ALTER NAMESPACE spare SET (keys = 'word')
    DROP NAMESPACE spare
    DROP TABLE {table} CASCADE
    RESTORE NAMESPACE {table}
    ALTER TABLE {table} RENAME TO {renamed}
    ALTER TABLE {table} ADD COLUMN extra int DEFAULT {n}
    ALTER TABLE {table} ADD COLUMN feeling mood DEFAULT 'sad'
    ALTER TABLE {table} DROP COLUMN {column} CASCADE
    ALTER TABLE {table} RENAME COLUMN {column} TO remark
    ALTER TABLE {table} ALTER body TYPE int USING length(body::text)
    ALTER TABLE {table} ALTER {column} SET NOT NULL
    ALTER TABLE {table} ALTER {column} SET DEFAULT '{n}'
    ALTER TABLE {table} ADD CONSTRAINT small CHECK (id < 500)
    ALTER TABLE {table} ADD CONSTRAINT owned FOREIGN KEY (id) REFERENCES people ON DELETE CASCADE
    ALTER TABLE {table} DROP CONSTRAINT {table}_pkey
    ALTER TABLE {table} ADD PRIMARY KEY (id)
    CREATE UNIQUE INDEX by_body ON {table} (body)
    DROP INDEX by_body
    CREATE OR REPLACE VIEW rich AS SELECT id, credit FROM people WHERE credit > {n}
    DROP VIEW rich
    CREATE MATERIALIZED VIEW few AS SELECT id FROM {table}
    REFRESH MATERIALIZED VIEW few
    COMMENT ON TABLE {table} IS 'c{n}'
    CREATE SEQUENCE tickets
    DROP SEQUENCE tickets
    SELECT nextval('tickets')
    CREATE SCHEMA side
    CREATE TABLE side.t AS SELECT {n} AS id
    DROP SCHEMA side CASCADE
    CREATE TYPE mood AS ENUM ('calm')
    ALTER TYPE mood ADD VALUE 'm{n}'
    DROP TYPE mood CASCADE
    CREATE QUEUE mail
    INSERT INTO mail (job) VALUES ('{n}')
    TAKE FROM mail FOR 1m
    RESTORE FROM {table} AS OF REVISION {revision}
    RESTORE REVISION {revision}
""".strip().splitlines()
COMMANDS = """
    SET {key} {n}
    SET {key} {n} EX 1000
    INCR {key}
    DEL {key} {other}
    RENAME {key} {other}
    COPY {key} {other} REPLACE
    EXPIRE {key} 1000
    PERSIST {key}
    RPUSH {key} {values}
    LTRIM {key} 0 {n}
    LPOP {key} {n}
    SADD {key} {values}
    SPOP {key}
    ZADD {key} {n} a {id} b
    ZREMRANGEBYRANK {key} 0 {n}
    HSET {key} f{n} {id}
    XADD {key} * f {n}
    FLUSHDB
""".strip().splitlines()
LUA = "for i = 1, ARGV[1] do redis.call('SET', 'lua' .. i, ARGV[1]) end"


class Agent:
    def __init__(self, seed, ports, admin):
        self.random = random.Random(seed)
        self.ports = ports
        self.admin = admin
        self.first = newest(admin) + 1
        self.log = []

    def fill(self, templates):
        choice = self.random.choice
        keys = ["k1", "k2", "long", "short", "x", "y", "z"]
        tables = ["notes", "notes", "drafts"]
        n = self.random.randint(1, LIMIT + 4)
        return choice(templates).strip().format(
            n=n, id=self.random.randint(1, 35), key=choice(keys), other=choice(keys), table=choice(tables),
            renamed=choice(tables), column=choice(["body", "extra"]), values=" ".join(map(str, range(n))),
            revision=self.random.randint(self.first, max(self.first, newest(self.admin))),
        )  # fmt: skip

    def step(self):
        kind = self.random.random()
        port = self.random.choice(Ports.NAMES)
        if kind < 0.55:
            self.run(port, self.fill(STATEMENTS))
        elif kind < 0.65:
            self.run(port, f"BEGIN; {self.fill(STATEMENTS)}; {self.fill(STATEMENTS)}; COMMIT")
        elif kind < 0.75:
            self.run(port, self.random.choice(IRREVERSIBLE + TOO_LARGE))
        elif kind < 0.95:
            self.send([self.fill(COMMANDS).split() for _ in range(self.random.choice([1, 1, 3]))])
        elif kind < 0.98:
            self.send([["EVAL", LUA, 0, self.fill(["{n}"])]])
        else:
            self.copy(int(self.fill(["{n}"])))

    def run(self, port, text):
        self.log.append(f"{port}: {text} -- {self.ports.run(port, text)}")

    def send(self, commands):
        self.log.append(f"redis: {commands}")
        with suppress(redis.ResponseError), self.ports.redis.pipeline(transaction=len(commands) > 1) as pipe:
            for command in commands:
                pipe.execute_command(*command)
            pipe.execute()

    def copy(self, count):
        self.log.append(f"COPY of {count} rows")
        with suppress(psycopg.Error), self.ports.postgres.cursor().copy("COPY people (name) FROM STDIN") as copy:
            for number in range(count):
                copy.write_row([f"c{number}"])


def changed_rows(admin, revision):
    """Count the rows that a commit changed, independently of the server's own count."""
    try:
        rows = admin.execute(f"SHOW DIFF REVISION {revision}")
    except kvql.Error as e:
        # if a commit has changed no rows at all, the namespace without history is the only candidate
        assert "namespace brief keeps no history" in e.hint
        return 0
    names = [column[0] for column in rows.description]
    return len({(row[names.index("namespace")], row[names.index("key")]) for row in rows})


def members(admin):
    """Return the members of all collections, for a count that doesn't depend on the history."""
    return {row[:2]: row[2:] for row in admin.execute("SELECT key, member::text, score, value FROM MEMBERS OF main")}


@pytest.mark.guarantee("write-budgets")
@pytest.mark.parametrize("seed", range(SEEDS))
def test_no_commit_exceeds_the_limit_and_all_can_be_undone(admin, ports, seed):
    if seed % 4 == 3:  # in these runs nobody else writes, because an administrator could undo their commits
        admin.execute("GRANT ADMIN ON NAMESPACE * TO user")
    admin.execute("CREATE TABLE diary AS SELECT 0 AS day")
    original = state(admin)
    agent = Agent(seed, ports, admin)
    after = members(admin)
    for step in range(STEPS):
        if seed % 4 < 2 and step % 7 == 3:  # other people keep working
            admin.execute("UPDATE diary SET day = day + 1")
            original["diary"][0][:] = map(repr, admin.execute("SELECT * FROM diary"))
        agent.step()
        before, after = after, members(admin)
        changed = [place for place in before.keys() | after.keys() if before.get(place) != after.get(place)]
        assert len(changed) <= LIMIT, agent.log[-1]
    print(*agent.log, sep="\n")  # pytest shows this after a failure
    commits = admin.execute(f"SHOW HISTORY WHERE revision >= {agent.first} AND user = 'user'").fetchall()
    assert len(commits) > STEPS // 5
    for revision, *rest in commits:
        assert changed_rows(admin, revision) <= LIMIT, rest
    admin.execute(f"RESTORE REVISION {agent.first} TO {newest(admin)} WHERE user = 'user'")
    assert state(admin) == original
