"""A store with some data, and the connections of a limited user on every port."""

from __future__ import annotations

from contextlib import ExitStack, contextmanager

import psycopg
import redis

import kvql
from tests.server.frontends.http.client import HTTP, Http, basic
from tests.server.frontends.postgres.port import connect
from tests.servers import PASSWORDS

USER = "user"
LIMIT = 10
PORTS = ("--redis", "localhost:0", *HTTP)
SETUP = f"""
    CREATE TABLE people (id serial PRIMARY KEY, name text, credit int DEFAULT 10);
    CREATE TABLE orders (id int PRIMARY KEY, person int REFERENCES people ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE notes (id int PRIMARY KEY, body text);
    CREATE VIEW rich AS SELECT id, credit FROM people WHERE credit > 5;
    CREATE SEQUENCE tickets;
    CREATE TYPE mood AS ENUM ('sad', 'happy');
    CREATE NAMESPACE main WITH (keys = 'text');
    CREATE NAMESPACE cache WITH (max_keys = 100, evict = TRUE, history = '1h');
    CREATE NAMESPACE brief WITH (history = '0s');
    INSERT INTO people (name) SELECT 'p' || i FROM generate_series(1, 30) i;
    INSERT INTO orders SELECT i, CASE WHEN i <= 20 THEN 1 ELSE i END FROM generate_series(1, 30) i;
    INSERT INTO notes VALUES (1, 'a'), (2, 'b'), (3, 'c');
    INSERT INTO cache VALUES ('a', 1);
    INSERT INTO brief VALUES ('a', 1);
    INSERT INTO main SELECT 'k' || i, i FROM generate_series(1, 15) i;
    PUSH long {", ".join(map(str, range(30)))};
    PUSH short 1, 2, 3;
    ALTER TABLE people OWNER TO user;
    ALTER TABLE notes OWNER TO user;
    ALTER VIEW rich OWNER TO user;
    ALTER SEQUENCE tickets OWNER TO user;
    ALTER TYPE mood OWNER TO user;
    ALTER NAMESPACE main OWNER TO user;
    ALTER NAMESPACE cache OWNER TO user;
    ALTER NAMESPACE brief OWNER TO user;
    ALTER USER user SET (max_changed_rows = {LIMIT});
"""


@contextmanager
def administrator(server):
    """Fill the store and limit the user. Yield the administrator's connection."""
    with server.connect("main") as admin:
        admin.executescript(SETUP)
        try:
            yield admin
        finally:
            admin.execute("ALTER USER user SET (max_changed_rows = NULL)")
            admin.execute("REVOKE ADMIN ON NAMESPACE * FROM user")
            server.drop_namespaces()


class Ports:
    """The limited user's connections. ``run`` returns the message of an error, or None."""

    NAMES = ("grpc", "postgres", "http", "redis")

    def __init__(self, server, stack: ExitStack):
        self.grpc = stack.enter_context(server.connect("main", USER))
        self.postgres = stack.enter_context(connect(server, USER))
        self.postgres.execute("USE main")
        self.http = Http(server.http_port, basic(USER))
        login = {"username": USER, "password": PASSWORDS[USER], "ssl": True, "ssl_ca_certs": str(server.ca)}
        self.redis = stack.enter_context(redis.Redis("localhost", server.redis_port, **login))

    def run(self, port, text):
        if port == "http":
            reply = self.http.query(text, namespace="main")
            return None if reply.status == 200 else reply.json["error"]["message"]
        send = {
            "grpc": self.grpc.executescript,
            "postgres": self.postgres.execute,
            "redis": lambda text: self.redis.execute_command("KVQL", text),
        }[port]
        try:
            send(text)
        except (kvql.Error, psycopg.Error, redis.ResponseError) as e:
            if "BEGIN" in text:
                send("ROLLBACK")
            return str(e)
        return None

    def roll_back(self):
        """End any open transaction. An HTTP request can't leave one behind."""
        self.grpc.execute("ROLLBACK")
        self.postgres.execute("ROLLBACK")
        self.redis.execute_command("KVQL", "ROLLBACK")


def newest(admin):
    return admin.execute("SHOW HISTORY LIMIT 1").fetchone()[0]


def state(admin):
    """Return all data and definitions, apart from the counters of sequences and empty namespaces."""

    def ask(text):
        return sorted(map(repr, admin.execute(text)))

    seen = {}
    for name, kind, *_ in admin.execute("SHOW TABLES").fetchall():
        if kind == "namespace":
            rows = ask(f"SELECT key, value, key.ttl IS NULL FROM {name}")
            rows += ask(f"SELECT key, member, score, value FROM MEMBERS OF {name}")
        else:
            rows = ask(f"SELECT * FROM {name}")
        if rows or kind != "namespace":
            seen[name] = rows, ask(f"SHOW CREATE TABLE {name}")
    seen["sequences"] = ask("SELECT * FROM information_schema.sequences")
    seen["enums"] = ask("SELECT typname, enumlabel FROM pg_type t JOIN pg_enum e ON e.enumtypid = t.oid")
    seen["schemas"] = ask("SELECT nspname FROM pg_namespace WHERE nspname NOT LIKE 'pg_temp%'")
    seen["users"] = ask("SELECT rolname, rolconfig FROM pg_roles")
    return seen
